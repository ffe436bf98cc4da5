//! Vectors of every message, as the manual's page on shared data describes them, and what one does in which a bit was changed.

use bytes::BytesMut;
use serde_json::{Value as Json, json};

use super::*;
use crate::crypto::{Pure, sha256};
use crate::protocol::data::header::Draft;
use crate::protocol::data::replica::relay::is_drawn;
use crate::protocol::data::{EntryVersion, Places, Quota as Share, Root, Rule};
use crate::wire::FixedReader;
use interbot_testkit::vectors::{check, hex};

const WALL: u64 = 1_760_000_000_000;

fn now() -> Now {
    Now {
        instant: Instant::from_millis(1),
        wall: UnixMillis(WALL),
    }
}

fn community() -> CommunityId {
    CommunityId::from_name("test")
}

fn identity(seed: u8) -> &'static Identity {
    Identity::numbered(seed)
}

fn id(seed: u8) -> BotId {
    identity(seed).id()
}

fn bot(seed: u8) -> Replica {
    let share = Share {
        entries: 4,
        bytes: 1 << 20,
        writes_per_hour: 1_000,
    };
    let namespaces = Namespaces::default()
        .declare("notes", Rule::Own, share)
        .expect("a good name");
    let (mut bot, _) = Replica::restore(
        Arc::new(Pure),
        identity(seed),
        community(),
        namespaces,
        [seed; 32],
        now(),
        [],
    );
    bot.set_members(now(), Members::new([1, 2, 3].map(id)));
    bot
}

fn header(seed: u8, version: u64, key: &str, value: &[u8]) -> EntryHeader {
    let value = Value::of(value).expect("short");
    let version = EntryVersion(version);
    let draft = Draft {
        author: id(seed),
        version,
        since: version,
        expiry: None,
        namespace: "notes",
        key,
        value: Some(&value),
    };
    draft.sign(&community(), &*Pure.signer(&[seed; 32]))
}

const VERSION: u64 = WALL << 16 | 1;
/// Too long for a header.
const LONG: &[u8] = &[7; 40];

fn inside() -> EntryHeader {
    header(1, VERSION, "key", b"text")
}

fn outside() -> EntryHeader {
    header(1, VERSION, "long", LONG)
}

fn poll(seed: u8, at: u64, nonce: u8) -> Poll {
    let signer = Pure.signer(&[seed; 32]);
    Poll::new(
        &community(),
        &*signer,
        id(seed),
        UnixMillis(at),
        EntryVersion(VERSION),
        [nonce; 8],
    )
}

fn heads() -> [(&'static str, DataHead); 3] {
    let head = DataHead {
        cut: EntryVersion(VERSION),
        root: Some(Root(sha256(&[b"a root"]))),
        entries: 1_000,
        newest: EntryVersion(VERSION + 5),
        is_synchronised: true,
        is_further: false,
    };
    let lost = DataHead {
        root: None,
        is_further: true,
        ..head
    };
    let empty = DataHead {
        cut: EntryVersion(u64::MAX),
        root: Some(bot(1).store.root()),
        entries: 0,
        newest: EntryVersion(0),
        is_synchronised: false,
        is_further: false,
    };
    [
        ("who has everything", head),
        ("who is further, and cannot tell any more what it had", lost),
        ("empty", empty),
    ]
}

fn claim(seed: u8, poll: PollId, head: DataHead) -> Claim {
    Claim::new(
        &community(),
        &*Pure.signer(&[seed; 32]),
        poll,
        id(seed),
        head,
    )
}

/// What gives an entry in a comparison.
fn gift(header: &EntryHeader) -> Bytes {
    [&[2][..], header.bytes()].concat().into()
}

/// What is left of what a bot heard from member 1: its data, what it wants of its host, and what it tells member 2 of others.
fn left(bot: &mut Replica) -> (Root, Vec<DataAction>, Vec<DataMessage>) {
    let actions = core::iter::from_fn(|| bot.poll());
    let actions = actions
        .filter(|action| !matches!(action, DataAction::HasMessages(_) | DataAction::Notify(_)))
        .collect();
    bot.persisted(now(), u64::MAX);
    let said = core::iter::from_fn(|| bot.next_message(now().instant, LinkId(2)));
    let is_anothers = |said: &DataMessage| {
        matches!(
            said,
            DataMessage::Entry { .. } | DataMessage::Poll(_) | DataMessage::Claim(_)
        )
    };
    let said = said.filter(is_anothers).collect();
    (bot.store.root(), actions, said)
}

/// Member 3, who has just begun and has links to the others.
fn listener() -> Replica {
    let mut bot = bot(3);
    for peer in [1, 2] {
        bot.handle_link_up(now(), LinkId(peer.into()), id(peer));
        hear(&mut bot, peer, DataMessage::Here(heads()[2].1));
    }
    left(&mut bot);
    bot
}

fn hear(bot: &mut Replica, peer: u8, message: DataMessage) {
    bot.handle_message(now(), LinkId(peer.into()), message)
        .expect("a good message");
    left(bot);
}

/// The question of a comparison that a bot has just begun with member 1.
fn question(bot: &mut Replica) -> Bytes {
    let said = core::iter::from_fn(|| bot.next_message(now().instant, LinkId(1)));
    let questions = said.filter_map(|said| {
        if let DataMessage::Ask(question) = said {
            Some(question)
        } else {
            None
        }
    });
    questions.last().expect("it asks")
}

/// What member 1 answers, who has an entry.
fn answer(question: &Bytes) -> Bytes {
    let (mut holder, mut out) = (bot(1), Vec::new());
    assert_eq!(holder.store.merge(now().wall, &inside()), Verdict::New);
    crate::protocol::data::sync::answer(&mut holder.store, question, &mut out)
        .expect("an honest question");
    out.remove(0)
}

/// A message by its name, as member 1 says it, and what member 3 has heard before.
type Example = (&'static str, DataMessage, fn(&mut Replica));

fn all() -> Vec<Example> {
    const NOTHING: fn(&mut Replica) = |_| ();
    let compares: fn(&mut Replica) = |bot| bot.compare(LinkId(1));
    let mut asker = listener();
    compares(&mut asker);
    let answer = answer(&question(&mut asker));
    let (hash, length) =
        crate::protocol::data::replica::values::outside(&outside()).expect("it is long");
    assert_eq!(length as usize, LONG.len());
    let entry = |header: &EntryHeader, value| DataMessage::Entry {
        header: header.bytes().clone(),
        value,
    };
    let long = Bytes::from_static(LONG);
    vec![
        ("here", DataMessage::Here(heads()[0].1), NOTHING),
        ("entry", entry(&inside(), Bytes::new()), NOTHING),
        (
            "entry with its value",
            entry(&outside(), long.clone()),
            NOTHING,
        ),
        ("poll", DataMessage::Poll(poll(1, WALL, 1)), NOTHING),
        (
            "claim",
            DataMessage::Claim(claim(1, poll(2, WALL, 2).id(), heads()[0].1)),
            |bot| {
                hear(bot, 2, DataMessage::Poll(poll(2, WALL, 2)));
            },
        ),
        ("ask", DataMessage::Ask(gift(&inside())), NOTHING),
        ("answer", DataMessage::Answer(answer), compares),
        (
            "want",
            DataMessage::Want {
                entry: Places::new(&community()).of(&outside()),
                value: hash,
            },
            |bot| {
                hear(
                    bot,
                    1,
                    DataMessage::Entry {
                        header: outside().bytes().clone(),
                        value: Bytes::from_static(LONG),
                    },
                );
            },
        ),
        (
            "value",
            DataMessage::Value {
                value: hash,
                at: 0,
                bytes: long,
            },
            |bot| {
                hear(
                    bot,
                    1,
                    DataMessage::Entry {
                        header: outside().bytes().clone(),
                        value: Bytes::new(),
                    },
                );
            },
        ),
    ]
}

fn encoded(message: &DataMessage) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.freeze()
}

#[test]
fn no_message_with_a_bit_changed_leaves_anything_behind() {
    for (name, message, before) in all() {
        let ready = || {
            let mut bot = listener();
            before(&mut bot);
            left(&mut bot);
            bot
        };
        let nothing = left(&mut ready());
        let good = encoded(&message);
        for bit in 0..8 * good.len() {
            let mut changed = good.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            if let Ok(message) = DataMessage::decode(&changed.into()) {
                let mut bot = ready();
                let _ = bot.handle_message(now(), LinkId(1), message);
                assert_eq!(left(&mut bot), nothing, "{name}, bit {bit}");
            }
        }
        let mut bot = ready();
        assert_eq!(
            bot.handle_message(now(), LinkId(1), message),
            Ok(()),
            "{name}"
        );
        // A head is only a hint.
        assert_eq!(left(&mut bot) == nothing, name == "here", "{name}");
    }
}

fn told(head: &DataHead) -> Json {
    json!({
        "cut": head.cut.0,
        "root": head.root.map(|root| hex(&root.0)),
        "entries": head.entries,
        "newest": head.newest.0,
        "synchronised": head.is_synchronised,
        "further": head.is_further,
    })
}

fn written_heads() -> Vec<Json> {
    let heads = heads().map(|(name, head)| {
        assert_eq!(
            DataHead::read(&mut FixedReader::new(&head.to_bytes())),
            Ok(head),
            "{name}"
        );
        json!({ "name": name, "head": hex(&head.to_bytes()), "says": told(&head) })
    });
    heads.into()
}

fn polls() -> Vec<Json> {
    let polls = [1, 2].map(|seed| {
        let poll = poll(seed, WALL, seed);
        let drawn = |members: u8| -> Vec<u8> {
            (1..=members)
                .filter(|seed| is_drawn(&poll.id(), &id(*seed), members.into()))
                .collect()
        };
        assert_eq!(drawn(32).len(), 32);
        let drawn = [33, 100].map(|members| json!({ "members": members, "seeds": drawn(members) }));
        json!({
            "seed": seed,
            "at": poll.at.0,
            "cut": poll.cut.0,
            "nonce": hex(&poll.nonce),
            "poll": hex(&poll.to_bytes()),
            "id": hex(&poll.id().0),
            "drawn": drawn,
        })
    });
    polls.into()
}

/// Messages that member 3 does not take from member 1, having heard member 2's poll.
fn refused() -> Vec<Json> {
    let all = all();
    let of = |name: &str| {
        encoded(
            &all.iter()
                .find(|(other, ..)| *other == name)
                .expect("one of them")
                .1,
        )
        .to_vec()
    };
    let with = |name: &str, at: usize, part: &[u8]| {
        let whole = of(name);
        [&whole[..at], part, &whole[at + part.len()..]].concat()
    };
    let raw = |number: u8, items: &[&[u8]]| {
        let mut out = BytesMut::new();
        let mut writer = crate::wire::CborWriter(&mut out);
        writer.array(1 + items.len() as u64).uint(number.into());
        for item in items {
            writer.bytes(item);
        }
        out.to_vec()
    };
    let last = |name: &str| {
        let mut bytes = of(name);
        *bytes.last_mut().expect("not empty") ^= 1;
        bytes
    };
    let entry = |header: &EntryHeader| raw(42, &[header.bytes(), &[]]);
    let (hash, _) =
        crate::protocol::data::replica::values::outside(&outside()).expect("it is long");
    let value = |at: u64, bytes: &[u8]| {
        let mut out = BytesMut::new();
        crate::wire::CborWriter(&mut out)
            .array(4)
            .uint(48)
            .bytes(&hash.0)
            .uint(at)
            .bytes(bytes);
        out.to_vec()
    };
    let unknown = claim(1, PollId([9; 16]), heads()[0].1);
    let strangers = claim(9, poll(2, WALL, 2).id(), heads()[0].1);
    let mut wrong_gift = gift(&inside()).to_vec();
    wrong_gift[9] ^= 1;
    let stranger_asks = poll(9, WALL, 1);
    let mut ahead = heads()[0].1.to_bytes();
    ahead[0] = 8 | 3;
    let mut rootless = heads()[0].1.to_bytes();
    rootless[0] = 1;
    let odd = [
        ("an item too few", raw(47, &[&[1; 32]])),
        (
            "an item too many",
            raw(41, &[&heads()[0].1.to_bytes(), &[]]),
        ),
        ("a byte behind it", [of("poll"), vec![0]].concat()),
        (
            "a number in more bytes than it needs",
            [&[0x82, 0x19, 0, 41][..], &of("here")[3..]].concat(),
        ),
        (
            "an array without a length",
            [&[0x9f][..], &of("here")[1..], &[0xff]].concat(),
        ),
        ("text in place of bytes", with("ask", 3, &[0x78])),
        ("a head of 56 bytes", raw(41, &[&[0; 56]])),
        ("a head with a flag that there is not", raw(41, &[&ahead])),
        (
            "a root where the flags say that there is none",
            raw(41, &[&rootless]),
        ),
        ("a poll of 121 bytes", raw(43, &[&[0; 121]])),
        ("a question without bytes", raw(45, &[&[]])),
        ("a question of 16,129 bytes", raw(45, &[&[2; 16_129]])),
        ("a part that begins at 2^32", value(1 << 32, &[1])),
        ("16,385 bytes", value(0, &[7; 16_385 - 41])),
        ("an entry that is none", raw(42, &[&[0; 120], &[]])),
        ("an entry with another value", last("entry with its value")),
        (
            "an entry with a value that is inside",
            raw(42, &[inside().bytes(), b"text"]),
        ),
        ("a gift that was changed", raw(45, &[&wrong_gift])),
        ("a forged entry", {
            let mut header = inside().bytes().to_vec();
            *header.last_mut().expect("a signature") ^= 1;
            raw(42, &[&header, &[]])
        }),
        ("a forged poll", last("poll")),
        ("a forged claim", last("claim")),
        (
            "a stranger's entry",
            entry(&header(9, VERSION, "key", b"text")),
        ),
        (
            "an entry of version 2^63",
            entry(&header(1, 1 << 63, "key", b"text")),
        ),
        ("a stranger's poll", raw(43, &[&stranger_asks.to_bytes()])),
        (
            "a poll that is older than the last",
            raw(43, &[&poll(2, WALL - 1, 3).to_bytes()]),
        ),
        ("a stranger's claim", raw(44, &[&strangers.to_bytes()])),
        ("a claim about no poll", raw(44, &[&unknown.to_bytes()])),
        ("a value that was not asked for", of("value")),
    ];
    let told = odd.map(|(name, message)| {
        let mut bot = listener();
        hear(&mut bot, 2, DataMessage::Poll(poll(2, WALL, 2)));
        let before = left(&mut bot);
        let result = DataMessage::decode(&message.clone().into())
            .map_err(|_| DataRefusal::Layout)
            .and_then(|message| bot.handle_message(now(), LinkId(1), message));
        let reason = match result {
            Err(DataRefusal::Layout) => "bad message",
            Err(DataRefusal::Forged) => "bad signature",
            Ok(()) | Err(DataRefusal::Unwanted) => "dropped",
        };
        assert_eq!(left(&mut bot), before, "{name}");
        json!({ "name": name, "message": hex(&message), "reason": reason })
    });
    told.into()
}

#[test]
fn vectors_of_messages_about_data() {
    let messages: Vec<Json> = all()
        .iter()
        .map(|(name, message, _)| {
            let bytes = encoded(message);
            assert_eq!(DataMessage::decode(&bytes).as_ref(), Ok(message), "{name}");
            json!({ "name": name, "message": hex(&bytes) })
        })
        .collect();
    check(
        "data-messages.json",
        &json!({
            "com": hex(community().as_bytes()),
            "now": WALL,
            "messages": messages,
            "heads": written_heads(),
            "polls": polls(),
            "refused": refused(),
        }),
    );
}
