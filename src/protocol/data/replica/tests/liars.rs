//! Members that lie: whatever they say, the honest ones end with the same, and know it.

use alloc::rc::Rc;
use core::cell::RefCell;

use super::town::*;
use super::*;
use crate::crypto::ToyCrypto;
use crate::protocol::data::header::Draft;
use crate::protocol::data::{EntryVersion, Root, Value};
use crate::wire::FixedReader;

const SOON: Duration = Duration::from_secs(90);

/// Signs another head than its replica has.
fn claims(bot: usize, change: impl Fn(&mut Random, &mut DataHead) + 'static) -> Twist {
    Box::new(move |random, message| {
        let signer = ToyCrypto.signer(identity(bot).seed());
        [match message {
            DataMessage::Claim(claim) if claim.member == identity(bot).id() => {
                let mut head = claim.head;
                change(random, &mut head);
                DataMessage::Claim(Claim::new(
                    &community(),
                    &*signer,
                    claim.poll,
                    claim.member,
                    head,
                ))
            }
            DataMessage::Here(mut head) => {
                change(random, &mut head);
                DataMessage::Here(head)
            }
            other => other,
        }]
        .into()
    })
}

fn random_root(random: &mut Random) -> Option<Root> {
    let mut root = [0; 32];
    random.fill(&mut root);
    Some(Root(root))
}

/// The ways to lie about one's data, each by the one message that it changes.
fn lies(bot: usize) -> Vec<(&'static str, Twist)> {
    let newest = claims(bot, |random, head| {
        head.newest = EntryVersion(u64::MAX);
        head.entries = 1 << 40;
        head.root = random_root(random);
        head.is_further = true;
    });
    let old: Rc<RefCell<Option<DataHead>>> = Rc::default();
    let rolled_back = claims(bot, move |_, head| {
        let cut = head.cut;
        *head = *old.borrow_mut().get_or_insert(*head);
        head.cut = cut;
    });
    let other = claims(bot, |random, head| head.root = random_root(random));
    let silent: Twist = Box::new(|_, message| match message {
        DataMessage::Answer(_) => Vec::new(),
        other => [other].into(),
    });
    let newest_and_silent: Twist = {
        let mut newest = claims(bot, |random, head| {
            head.newest = EntryVersion(u64::MAX);
            head.root = random_root(random);
        });
        Box::new(move |random, message| match message {
            DataMessage::Answer(_) | DataMessage::Ask(_) => Vec::new(),
            other => newest(random, other),
        })
    };
    let garbled: Twist = Box::new(|random, message| match message {
        DataMessage::Answer(answer) if random.below(3) == 0 => {
            let mut answer = answer.to_vec();
            let at = random.below(answer.len() as u64) as usize;
            answer[at] ^= 1 << random.below(8);
            [DataMessage::Answer(answer.into())].into()
        }
        other => [other].into(),
    });
    [
        ("it has the newest", newest),
        ("it is where it was", rolled_back),
        ("it has something else", other),
        ("it answers no question", silent),
        ("it has the newest and says nothing more", newest_and_silent),
        ("its answers are garbled", garbled),
    ]
    .into()
}

/// Who is in the town but for the liar.
fn honest(town: &ReplicaTown, liar: usize) -> Vec<usize> {
    (0..town.bots.len()).filter(|bot| *bot != liar).collect()
}

/// One liar at any place of a small town, from the beginning; later a newcomer, a partition, and everybody writes.
#[test]
fn i8_no_liar_keeps_the_others_from_being_synchronised() {
    for (kind, (name, _)) in lies(0).into_iter().enumerate() {
        for bots in [3, 4, 7] {
            for liar in [0, 1, bots - 1] {
                // A liar between two honest ones can cut them off from each other: it is linked with one only.
                let mut town = ReplicaTown::new(bots, kind as u64);
                town.bots[liar].twist = Some(lies(liar).remove(kind).1);
                let others = honest(&town, liar);
                for pair in others.windows(2) {
                    town.link(pair[0], pair[1]);
                }
                town.link(others[0], liar);
                for bot in 0..bots {
                    town.put(bot, "name", format!("bot {bot}"));
                }
                town.run(Duration::from_secs(1));
                let context = format!("{name}, {liar} of {bots}");
                let is_agreed = |town: &mut ReplicaTown| {
                    (0..900).any(|_| {
                        town.run(Duration::from_millis(100));
                        town.is_agreed(&others)
                    })
                };
                assert!(is_agreed(&mut town), "{context}: {}", town.describe());
                let last = *others.last().unwrap();
                town.crash(last, 0);
                for bot in &others[..others.len() - 1] {
                    (0..30).for_each(|key| town.put(*bot, &format!("{key}"), "later"));
                }
                town.run(Duration::from_secs(30));
                town.start(last);
                // Back by the liar and by an honest one.
                town.link(liar, last);
                town.link(others[0], last);
                assert!(
                    is_agreed(&mut town),
                    "{context}, later: {}",
                    town.describe()
                );
            }
        }
    }
}

#[test]
fn nobody_asks_in_anothers_name_and_a_poll_is_passed_on_once() {
    let mut town = ReplicaTown::new(3, 1);
    town.link(0, 1);
    town.link(1, 2);
    town.agree(&[0, 1, 2], SOON);
    town.run(Duration::from_secs(20));
    let ann = identity(0);
    let signer = ToyCrypto.signer(ann.seed());
    let poll = |at, nonce| {
        Poll::new(
            &community(),
            &*signer,
            ann.id(),
            UnixMillis(at),
            EntryVersion(1),
            [nonce; 8],
        )
    };
    let wall = town.clock(1).wall.0;
    let now = town.clock(1);
    let link = *town
        .replica(1)
        .peers
        .iter()
        .find(|(_, peer)| peer.key == ann.id())
        .unwrap()
        .0;
    let hear = |town: &mut ReplicaTown, poll: Poll| {
        let result = town
            .replica(1)
            .handle_message(now, link, DataMessage::Poll(poll));
        let other = *town
            .replica(1)
            .peers
            .keys()
            .find(|other| **other != link)
            .unwrap();
        let passed = core::iter::from_fn(|| town.replica(1).next_message(now.instant, other));
        (
            result,
            passed
                .filter(|message| matches!(message, DataMessage::Poll(_)))
                .count(),
        )
    };
    let read = |poll: &[u8]| Poll::read(&mut FixedReader::new(poll)).unwrap();
    let mut forged = poll(wall, 1).to_bytes();
    forged[50] ^= 1;
    assert_eq!(
        hear(&mut town, read(&forged)),
        (Err(DataRefusal::Forged), 0)
    );
    assert_eq!(hear(&mut town, poll(wall, 1)), (Ok(()), 1));
    assert_eq!(hear(&mut town, poll(wall, 1)), (Ok(()), 0));
    // An older one is no question any more.
    assert_eq!(hear(&mut town, poll(wall - 1, 2)), (Ok(()), 0));
    assert_eq!(hear(&mut town, poll(wall + 1, 3)), (Ok(()), 1));
    assert_eq!(
        hear(&mut town, poll(wall + 2, 4)),
        (Err(DataRefusal::Unwanted), 0)
    );
    let mut stranger = poll(wall + 3, 5).to_bytes();
    stranger[..32].copy_from_slice(identity(99).id().as_bytes());
    assert_eq!(
        hear(&mut town, read(&stranger)),
        (Err(DataRefusal::Unwanted), 0)
    );
}

/// Two bots that both have one's newest poll, and told each other so, would never stop.
#[test]
fn the_newest_poll_of_a_bot_is_known_however_old_it_is() {
    let mut town = ReplicaTown::new(2, 1);
    town.link(0, 1);
    town.agree(&[0, 1], SOON);
    town.run(Duration::from_secs(600));
    let (now, asker) = (town.clock(1), identity(0).id());
    let poll = *town.replica(1).relay.newest(&asker).expect("it asked");
    let back = link(&mut town, 1, 0);
    assert_eq!(
        town.replica(1)
            .handle_message(now, back, DataMessage::Poll(poll)),
        Ok(())
    );
    assert_eq!(town.replica(1).next_message(now.instant, back), None);
}

/// The other end of a bot's link to a peer.
fn link(town: &mut ReplicaTown, bot: usize, peer: usize) -> LinkId {
    let key = identity(peer).id();
    *town
        .replica(bot)
        .peers
        .iter()
        .find(|(_, peer)| peer.key == key)
        .expect("they are linked")
        .0
}

#[test]
fn a_value_that_is_not_its_hash_comes_from_another() {
    let value = Bytes::from(vec![7; 40_000]);
    let hash = ValueHash(*blake3::hash(&value).as_bytes());
    let changed: Twist = Box::new(|_, message| match message {
        DataMessage::Value { value, at, bytes } if at > 0 => {
            let mut bytes = bytes.to_vec();
            bytes[9] ^= 1;
            [DataMessage::Value {
                value,
                at,
                bytes: bytes.into(),
            }]
            .into()
        }
        other => [other].into(),
    });
    // Its first part again and again: it is never late, and never done.
    let begun: Twist = Box::new(|_, message| match message {
        DataMessage::Value { value, at, bytes } if at == 0 => [
            DataMessage::Value {
                value,
                at,
                bytes: bytes.clone(),
            },
            DataMessage::Value { value, at, bytes },
        ]
        .into(),
        other => [other].into(),
    });
    for (twist, refusal) in [(changed, DataRefusal::Forged), (begun, DataRefusal::Layout)] {
        let mut town = ReplicaTown::new(3, 1);
        town.link(0, 1);
        town.agree(&[0, 1], SOON);
        town.put(0, "long", value.clone());
        town.run(Duration::from_secs(5));
        town.bots[1].twist = Some(twist);
        town.link(1, 2);
        town.run(Duration::from_secs(5));
        assert_eq!(town.bots[2].refusals, [refusal]);
        town.link(0, 2);
        town.run(Duration::from_secs(5));
        let now = town.clock(2);
        town.replica(2).load(now, hash);
        town.attend(2);
        town.run(Duration::from_secs(1));
        let brought = DataEvent::Value {
            hash,
            value: Some(value.clone()),
        };
        assert!(town.bots[2].events.contains(&brought), "{refusal:?}");
    }
}

#[test]
fn ten_thousand_comparisons_at_once_cost_a_holder_little() {
    let mut town = ReplicaTown::new(3, 1);
    town.link(0, 1);
    for key in 0..2_000 {
        town.put(1, &format!("{key}"), "value");
    }
    town.agree(&[0, 1], SOON);
    let (now, liar) = (town.clock(1), link(&mut town, 1, 0));
    // With another number of entries each time, so each has an answer of its own.
    let compare = |number: u32| [&[1, 0][..], &number.to_be_bytes(), &[7; 8]].concat();
    let taken = (0..10_000).filter(|number| {
        let question = DataMessage::Ask(compare(*number).into());
        town.replica(1).handle_message(now, liar, question).is_ok()
    });
    assert_eq!(taken.count(), 128);
    // Whoever asks all the time keeps nobody else from being told.
    town.link(1, 2);
    town.agree(&[1, 2], SOON);
}

#[test]
fn a_holder_that_answers_drop_by_drop_is_left_after_ten_minutes() {
    let mut town = ReplicaTown::new(2, 1);
    town.put(1, "tea", "hot");
    town.bots[1].twist = Some(Box::new(|_, message| {
        if matches!(message, DataMessage::Here(_) | DataMessage::Claim(_)) {
            [message].into()
        } else {
            Vec::new()
        }
    }));
    town.link(0, 1);
    while town.replica(0).session.is_none() {
        town.run(Duration::from_millis(100));
    }
    let (began, liar) = (town.now, link(&mut town, 0, 1));
    let failures = |town: &mut ReplicaTown| {
        town.replica(0)
            .peers
            .get(&liar)
            .expect("it is linked")
            .failures
    };
    while failures(&mut town) == 0 && town.now.since(began) < Duration::from_secs(3_600) {
        let (now, to_no_question) = (
            town.clock(0),
            DataMessage::Answer([0, 0, 0, 0, 1, 0, 0, 0, 0].to_vec().into()),
        );
        assert_eq!(
            town.replica(0).handle_message(now, liar, to_no_question),
            Ok(())
        );
        town.attend(0);
        town.run(Duration::from_secs(20));
    }
    assert!(
        (600..=620).contains(&town.now.since(began).as_secs()),
        "{:?}",
        town.now.since(began)
    );
}

/// Keys of one member that a bot can read.
fn count(town: &mut ReplicaTown, bot: usize, author: usize) -> usize {
    let (now, author) = (town.clock(bot), identity(author).id());
    town.replica(bot)
        .store()
        .list(now.wall, "notes")
        .filter(|(owner, ..)| *owner == Some(author))
        .count()
}

/// It says that it has everything, and has nothing of others; and it passes no question on.
fn let_lie(town: &mut ReplicaTown, liar: usize) {
    town.crash(liar, 0);
    let (now, members) = (town.clock(liar), town.all());
    let nothing = crate::protocol::data::Quota {
        entries: 0,
        ..Default::default()
    };
    let spaces = Namespaces::default()
        .declare("notes", crate::protocol::data::Rule::Own, nothing)
        .expect("a good name");
    let (mut replica, _) = Replica::restore(
        Arc::new(ToyCrypto),
        &identity(liar),
        community(),
        spaces,
        [9; 32],
        now,
        [],
    );
    replica.set_members(now, members);
    town.bots[liar].replica = Some(replica);
    let mut boast = claims(liar, |_, head| head.is_synchronised = true);
    let own = identity(liar).id();
    town.bots[liar].twist = Some(Box::new(move |random, message| match message {
        DataMessage::Poll(poll) if poll.asker != own => Vec::new(),
        other => boast(random, other),
    }));
}

/// One of five lies, as the hub of all or as the only one that a bot finds after a restart; another one is away.
#[test]
fn no_member_takes_away_what_others_wrote_or_brings_back_what_they_deleted() {
    let mut town = ReplicaTown::new(5, 8);
    let (liar, away) = (4, 3);
    for bot in 0..4 {
        town.link(bot, liar);
    }
    for bot in 0..4 {
        (0..10).for_each(|key| town.put(bot, &format!("{key}"), "text"));
    }
    town.agree(&[0, 1, 2, 3, 4], SOON);
    let now = town.clock(0);
    town.replica(0)
        .delete(now, "notes", "3")
        .expect("it is there");
    town.attend(0);
    town.run(Duration::from_secs(60));
    town.crash(away, 0);
    let has_all = |town: &mut ReplicaTown, bots: &[usize]| {
        for bot in bots {
            assert_eq!(
                [0, 1, 2, 3].map(|author| count(town, *bot, author)),
                [9, 10, 10, 10],
                "{bot}"
            );
        }
    };
    let_lie(&mut town, liar);
    for bot in 0..3 {
        town.link(bot, liar);
    }
    town.run(Duration::from_secs(1_800));
    has_all(&mut town, &[0, 1, 2]);
    // One starts anew, and finds the liar alone.
    town.crash(1, 0);
    town.start(1);
    town.link(1, liar);
    town.run(Duration::from_secs(1_800));
    has_all(&mut town, &[1]);
    // It is found out and gone; the one that was away is back with what it has.
    town.crash(liar, 0);
    town.start(away);
    town.grow_tree(0..4, 1);
    town.agree(&[0, 1, 2, 3], SOON);
    has_all(&mut town, &[0, 1, 2, 3]);
}

#[test]
fn what_was_deleted_long_ago_is_brought_back_by_nobody() {
    let mut town = ReplicaTown::new(4, 1);
    town.grow_tree(0..4, 1);
    town.put(0, "key", "old");
    town.agree(&[0, 1, 2, 3], SOON);
    let (now, place) = (
        town.clock(0),
        crate::protocol::data::Places::new(&community()).key_id("notes", &identity(0).id(), "key"),
    );
    let header = town
        .replica(0)
        .store
        .header(&place)
        .expect("it was written");
    town.replica(0)
        .delete(now, "notes", "key")
        .expect("it is there");
    town.attend(0);
    for _ in 0..5 {
        town.run(Duration::from_secs(24 * 3_600));
    }
    let (now, liar) = (town.clock(1), link(&mut town, 1, 0));
    let root = town.replica(1).store.root();
    let entry = DataMessage::Entry {
        header: header.bytes().clone(),
        value: Bytes::new(),
    };
    let _ = town.replica(1).handle_message(now, liar, entry);
    assert_eq!(
        (town.replica(1).store.root(), count(&mut town, 1, 0)),
        (root, 0)
    );
}

/// An entry may name somebody else's value with a length that it does not have: nobody but its author is to blame.
#[test]
fn a_wrong_length_keeps_nobody_from_a_value_and_closes_no_link() {
    let value: Bytes = (0..5_000_u32).map(|at| at as u8).collect();
    let hash = ValueHash(*blake3::hash(&value).as_bytes());
    let mut town = ReplicaTown::new(4, 1);
    town.link(0, 1);
    town.run(Duration::from_secs(5));
    // Bot 3 lies: it is never linked, and what it signs is brought by bot 0.
    let wrong = Value::Outside {
        length: 4_000,
        hash,
    };
    for key in 0..8 {
        let name = alloc::format!("{key}");
        let version = EntryVersion::at(town.clock(3).wall);
        let draft = Draft {
            author: identity(3).id(),
            version,
            since: version,
            expiry: None,
            namespace: "notes",
            key: &name,
            value: Some(&wrong),
        };
        let header = draft.sign(&community(), &*ToyCrypto.signer(identity(3).seed()));
        let now = town.clock(0);
        let entry = DataMessage::Entry {
            header: header.bytes().clone(),
            value: Bytes::new(),
        };
        let link = *town.replica(0).peers.keys().next().expect("it is linked");
        town.replica(0)
            .handle_message(now, link, entry)
            .expect("a good entry");
        town.attend(0);
    }
    town.put(0, "long", value);
    town.run(Duration::from_secs(5));
    // Everything is there before the newcomer, who asks for it in any order.
    town.link(1, 2);
    town.run(Duration::from_secs(60));
    for bot in 0..3 {
        assert!(
            town.replica(bot).values.has(&hash),
            "{bot}: {}",
            town.describe()
        );
        assert_eq!(town.bots[bot].refusals, [], "{bot}");
    }
}
