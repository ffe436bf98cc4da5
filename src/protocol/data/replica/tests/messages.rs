//! Vectors of every message, as the manual's page on shared data describes them, and what one does
//! in which a bit was changed.

use bytes::BytesMut;
use serde_json::{Value as Json, json};

use super::*;
use crate::crypto::{RustCrypto, sha256};
use crate::protocol::data::entry::UnsignedEntry;
use crate::protocol::data::replica::query_routing::is_sampled;
use crate::protocol::data::{EntryVersion, MergePolicy, Quota as Share, Root, TreeKeyHasher};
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
    let quota = Share {
        entries: 4,
        bytes: 1 << 20,
        writes_per_hour: 1_000,
    };
    let namespaces = Namespaces::default()
        .declare("notes", MergePolicy::PerAuthor, quota)
        .expect("a good name");
    let (mut bot, _) = Replica::restore(
        Arc::new(RustCrypto),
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

fn signed_entry(seed: u8, version: u64, key: &str, value: &[u8]) -> SignedEntry {
    let value = Value::from_bytes(value).expect("short");
    let version = EntryVersion(version);
    let draft = UnsignedEntry {
        author: id(seed),
        version,
        since: version,
        expiry: None,
        namespace: "notes",
        key,
        value: Some(&value),
    };
    draft.sign(&community(), &*RustCrypto.signer(&[seed; 32]))
}

const VERSION: u64 = WALL << 16 | 1;
/// Too long for a header.
const BLOB: &[u8] = &[7; 40];

fn inline_entry() -> SignedEntry {
    signed_entry(1, VERSION, "key", b"text")
}

fn blob_entry() -> SignedEntry {
    signed_entry(1, VERSION, "long", BLOB)
}

fn root_query(seed: u8, at: u64, nonce: u8) -> RootQuery {
    let signer = RustCrypto.signer(&[seed; 32]);
    RootQuery::new(
        &community(),
        &*signer,
        id(seed),
        UnixMillis(at),
        EntryVersion(VERSION),
        [nonce; 8],
    )
}

fn summaries() -> [(&'static str, RootSummary); 3] {
    let summary = RootSummary {
        cutoff: EntryVersion(VERSION),
        root: Some(Root(sha256(&[b"a root"]))),
        entries: 1_000,
        newest: EntryVersion(VERSION + 5),
        is_synchronised: true,
        has_newer_entries: false,
    };
    let lost = RootSummary {
        root: None,
        has_newer_entries: true,
        ..summary
    };
    let empty = RootSummary {
        cutoff: EntryVersion(u64::MAX),
        root: Some(bot(1).store.root()),
        entries: 0,
        newest: EntryVersion(0),
        is_synchronised: false,
        has_newer_entries: false,
    };
    [
        ("synchronised", summary),
        ("has newer entries, root unknown", lost),
        ("empty", empty),
    ]
}

fn root_report(seed: u8, query: RootQueryId, summary: RootSummary) -> RootReport {
    RootReport::new(
        &community(),
        &*RustCrypto.signer(&[seed; 32]),
        query,
        id(seed),
        summary,
    )
}

/// What gives an entry in a comparison.
fn push_request(header: &SignedEntry) -> Bytes {
    [&[2][..], header.bytes()].concat().into()
}

/// What is left of what a bot heard from member 1: its data, what it wants of its host, and what it
/// tells member 2 of others.
fn drain_effects(bot: &mut Replica) -> (Root, Vec<DataAction>, Vec<DataMessage>) {
    let actions = core::iter::from_fn(|| bot.poll());
    let actions = actions
        .filter(|action| !matches!(action, DataAction::HasMessages(_) | DataAction::Notify(_)))
        .collect();
    bot.handle_persisted(now(), u64::MAX);
    let sent = core::iter::from_fn(|| bot.next_message(now().instant, LinkId(2)));
    let is_forwarded = |sent: &DataMessage| {
        matches!(
            sent,
            DataMessage::Entry { .. } | DataMessage::RootQuery(_) | DataMessage::RootReport(_)
        )
    };
    let sent = sent.filter(is_forwarded).collect();
    (bot.store.root(), actions, sent)
}

/// Member 3, who has just begun and has links to the others.
fn receiver() -> Replica {
    let mut bot = bot(3);
    for peer in [1, 2] {
        bot.handle_link_up(now(), LinkId(peer.into()), id(peer));
        receive(&mut bot, peer, DataMessage::Status(summaries()[2].1));
    }
    drain_effects(&mut bot);
    bot
}

fn receive(bot: &mut Replica, peer: u8, message: DataMessage) {
    bot.handle_message(now(), LinkId(peer.into()), message)
        .expect("a good message");
    drain_effects(bot);
}

/// The question of a comparison that a bot has just begun with member 1.
fn sync_request(bot: &mut Replica) -> Bytes {
    let sent = core::iter::from_fn(|| bot.next_message(now().instant, LinkId(1)));
    let requests = sent.filter_map(|sent| {
        if let DataMessage::SyncRequest(request) = sent {
            Some(request)
        } else {
            None
        }
    });
    requests.last().expect("it asks")
}

/// What member 1 answers, who has an entry.
fn sync_response(request: &Bytes) -> Bytes {
    let (mut responder, mut out) = (bot(1), Vec::new());
    assert_eq!(
        responder.store.merge(now().wall, &inline_entry()),
        MergeOutcome::New
    );
    crate::protocol::data::sync::respond(&mut responder.store, request, &mut out)
        .expect("an honest question");
    out.remove(0)
}

/// A message by its name, as member 1 says it, and what member 3 has heard before.
type Example = (&'static str, DataMessage, fn(&mut Replica));

fn examples() -> Vec<Example> {
    const NO_SETUP: fn(&mut Replica) = |_| ();
    let start_sync: fn(&mut Replica) = |bot| bot.start_session(LinkId(1));
    let mut initiator = receiver();
    start_sync(&mut initiator);
    let response = sync_response(&sync_request(&mut initiator));
    let (hash, length) =
        crate::protocol::data::replica::blobs::blob_ref(&blob_entry()).expect("it is long");
    assert_eq!(length as usize, BLOB.len());
    let entry = |header: &SignedEntry, value| DataMessage::Entry {
        signed: header.bytes().clone(),
        value,
    };
    let long = Bytes::from_static(BLOB);
    vec![
        ("status", DataMessage::Status(summaries()[0].1), NO_SETUP),
        ("entry", entry(&inline_entry(), Bytes::new()), NO_SETUP),
        (
            "entry with its blob",
            entry(&blob_entry(), long.clone()),
            NO_SETUP,
        ),
        (
            "root-query",
            DataMessage::RootQuery(root_query(1, WALL, 1)),
            NO_SETUP,
        ),
        (
            "root-report",
            DataMessage::RootReport(root_report(
                1,
                root_query(2, WALL, 2).id(),
                summaries()[0].1,
            )),
            |bot| {
                receive(bot, 2, DataMessage::RootQuery(root_query(2, WALL, 2)));
            },
        ),
        (
            "sync-request",
            DataMessage::SyncRequest(push_request(&inline_entry())),
            NO_SETUP,
        ),
        (
            "sync-response",
            DataMessage::SyncResponse(response),
            start_sync,
        ),
        (
            "blob-request",
            DataMessage::BlobRequest {
                entry: TreeKeyHasher::new(&community()).tree_key_of(&blob_entry()),
                value: hash,
            },
            |bot| {
                receive(
                    bot,
                    1,
                    DataMessage::Entry {
                        signed: blob_entry().bytes().clone(),
                        value: Bytes::from_static(BLOB),
                    },
                );
            },
        ),
        (
            "blob-fragment",
            DataMessage::BlobFragment {
                value: hash,
                offset: 0,
                bytes: long,
            },
            |bot| {
                receive(
                    bot,
                    1,
                    DataMessage::Entry {
                        signed: blob_entry().bytes().clone(),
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
fn data_message_with_flipped_bit_has_no_effect() {
    for (name, message, before) in examples() {
        let ready = || {
            let mut bot = receiver();
            before(&mut bot);
            drain_effects(&mut bot);
            bot
        };
        let baseline = drain_effects(&mut ready());
        let good = encoded(&message);
        for bit in 0..8 * good.len() {
            let mut changed = good.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            if let Ok(message) = DataMessage::decode(&changed.into()) {
                let mut bot = ready();
                let _ = bot.handle_message(now(), LinkId(1), message);
                assert_eq!(drain_effects(&mut bot), baseline, "{name}, bit {bit}");
            }
        }
        let mut bot = ready();
        assert_eq!(
            bot.handle_message(now(), LinkId(1), message),
            Ok(()),
            "{name}"
        );
        // A head is only a hint.
        assert_eq!(
            drain_effects(&mut bot) == baseline,
            name == "status",
            "{name}"
        );
    }
}

fn summary_json(summary: &RootSummary) -> Json {
    json!({
        "cutoff": summary.cutoff.0,
        "root": summary.root.map(|root| hex(&root.0)),
        "entries": summary.entries,
        "newest": summary.newest.0,
        "synchronised": summary.is_synchronised,
        "has_newer": summary.has_newer_entries,
    })
}

fn summary_vectors() -> Vec<Json> {
    let heads = summaries().map(|(name, summary)| {
        assert_eq!(
            RootSummary::decode(&mut FixedReader::new(&summary.to_bytes())),
            Ok(summary),
            "{name}"
        );
        json!({ "name": name, "summary": hex(&summary.to_bytes()), "fields": summary_json(&summary) })
    });
    heads.into()
}

fn root_query_vectors() -> Vec<Json> {
    let queries = [1, 2].map(|seed| {
        let query = root_query(seed, WALL, seed);
        let drawn = |members: u8| -> Vec<u8> {
            (1..=members)
                .filter(|seed| is_sampled(&query.id(), &id(*seed), members.into()))
                .collect()
        };
        assert_eq!(drawn(32).len(), 32);
        let drawn = [33, 100].map(|members| json!({ "members": members, "seeds": drawn(members) }));
        json!({
            "seed": seed,
            "timestamp": query.timestamp.0,
            "cutoff": query.cutoff.0,
            "nonce": hex(&query.nonce),
            "query": hex(&query.to_bytes()),
            "id": hex(&query.id().0),
            "sampled": drawn,
        })
    });
    queries.into()
}

/// Messages that member 3 does not take from member 1, having heard member 2's poll.
fn refused_vectors() -> Vec<Json> {
    let all = examples();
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
    let entry = |header: &SignedEntry| raw(42, &[header.bytes(), &[]]);
    let (hash, _) =
        crate::protocol::data::replica::blobs::blob_ref(&blob_entry()).expect("it is long");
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
    let unknown = root_report(1, RootQueryId([9; 16]), summaries()[0].1);
    let non_member_report = root_report(9, root_query(2, WALL, 2).id(), summaries()[0].1);
    let mut corrupted_push = push_request(&inline_entry()).to_vec();
    corrupted_push[9] ^= 1;
    let non_member_query = root_query(9, WALL, 1);
    let mut ahead = summaries()[0].1.to_bytes();
    ahead[0] = 8 | 3;
    let mut rootless = summaries()[0].1.to_bytes();
    rootless[0] = 1;
    let cases = [
        ("missing array item", raw(47, &[&[1; 32]])),
        (
            "extra array item",
            raw(41, &[&summaries()[0].1.to_bytes(), &[]]),
        ),
        ("trailing byte", [of("root-query"), vec![0]].concat()),
        (
            "non-minimal integer encoding",
            [&[0x82, 0x19, 0, 41][..], &of("status")[3..]].concat(),
        ),
        (
            "indefinite-length array",
            [&[0x9f][..], &of("status")[1..], &[0xff]].concat(),
        ),
        (
            "text string instead of byte string",
            with("sync-request", 3, &[0x78]),
        ),
        ("root summary of 56 bytes", raw(41, &[&[0; 56]])),
        ("root summary with an unknown flag", raw(41, &[&ahead])),
        (
            "root summary with a root but no root flag",
            raw(41, &[&rootless]),
        ),
        ("root query of 121 bytes", raw(43, &[&[0; 121]])),
        ("empty sync request", raw(45, &[&[]])),
        ("sync request of 16,129 bytes", raw(45, &[&[2; 16_129]])),
        ("blob fragment at offset 2^32", value(1 << 32, &[1])),
        ("16,385 bytes", value(0, &[7; 16_385 - 41])),
        ("malformed entry", raw(42, &[&[0; 120], &[]])),
        ("entry with a mismatching blob", last("entry with its blob")),
        (
            "inline entry with an attached blob",
            raw(42, &[inline_entry().bytes(), b"text"]),
        ),
        ("upload with a forged entry", raw(45, &[&corrupted_push])),
        ("a forged entry", {
            let mut header = inline_entry().bytes().to_vec();
            *header.last_mut().expect("a signature") ^= 1;
            raw(42, &[&header, &[]])
        }),
        ("a forged root query", last("root-query")),
        ("a forged root report", last("root-report")),
        (
            "entry of a non-member",
            entry(&signed_entry(9, VERSION, "key", b"text")),
        ),
        (
            "an entry of version 2^63",
            entry(&signed_entry(1, 1 << 63, "key", b"text")),
        ),
        (
            "root query of a non-member",
            raw(43, &[&non_member_query.to_bytes()]),
        ),
        (
            "superseded root query",
            raw(43, &[&root_query(2, WALL - 1, 3).to_bytes()]),
        ),
        (
            "root report of a non-member",
            raw(44, &[&non_member_report.to_bytes()]),
        ),
        (
            "root report for an unknown query",
            raw(44, &[&unknown.to_bytes()]),
        ),
        ("unrequested blob fragment", of("blob-fragment")),
    ];
    let vectors = cases.map(|(name, message)| {
        let mut bot = receiver();
        receive(&mut bot, 2, DataMessage::RootQuery(root_query(2, WALL, 2)));
        let before = drain_effects(&mut bot);
        let result = DataMessage::decode(&message.clone().into())
            .map_err(|_| DataMessageError::Malformed)
            .and_then(|message| bot.handle_message(now(), LinkId(1), message));
        let reason = match result {
            Err(DataMessageError::Malformed) => "bad message",
            Err(DataMessageError::InvalidSignature) => "bad signature",
            Ok(()) | Err(DataMessageError::Dropped) => "dropped",
        };
        assert_eq!(drain_effects(&mut bot), before, "{name}");
        json!({ "name": name, "message": hex(&message), "reason": reason })
    });
    vectors.into()
}

#[test]
fn data_messages_match_vectors() {
    let messages: Vec<Json> = examples()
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
            "summaries": summary_vectors(),
            "queries": root_query_vectors(),
            "refused": refused_vectors(),
        }),
    );
}
