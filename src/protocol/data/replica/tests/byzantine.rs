//! Members that lie: whatever they say, the honest ones end with the same, and know it.

use alloc::rc::Rc;
use core::cell::RefCell;

use super::network::*;
use super::*;
use crate::crypto::InsecureCrypto;
use crate::protocol::data::entry::UnsignedEntry;
use crate::protocol::data::{EntryVersion, Root, Value};
use crate::wire::FixedReader;

const SYNC_TIMEOUT: Duration = Duration::from_secs(90);

/// Signs another head than its replica has.
fn forge_summaries(
    bot: usize,
    change: impl Fn(&mut Random, &mut RootSummary) + 'static,
) -> Interceptor {
    Box::new(move |random, message| {
        let signer = InsecureCrypto.signer(identity(bot).seed());
        [match message {
            DataMessage::RootReport(claim) if claim.member == identity(bot).id() => {
                let mut head = claim.summary;
                change(random, &mut head);
                DataMessage::RootReport(RootReport::new(
                    &community(),
                    &*signer,
                    claim.query,
                    claim.member,
                    head,
                ))
            }
            DataMessage::Status(mut head) => {
                change(random, &mut head);
                DataMessage::Status(head)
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
fn attacks(bot: usize) -> Vec<(&'static str, Interceptor)> {
    let newest = forge_summaries(bot, |random, head| {
        head.newest = EntryVersion(u64::MAX);
        head.entries = 1 << 40;
        head.root = random_root(random);
        head.has_newer_entries = true;
    });
    let old: Rc<RefCell<Option<RootSummary>>> = Rc::default();
    let rolled_back = forge_summaries(bot, move |_, head| {
        let cut = head.cutoff;
        *head = *old.borrow_mut().get_or_insert(*head);
        head.cutoff = cut;
    });
    let other = forge_summaries(bot, |random, head| head.root = random_root(random));
    let silent: Interceptor = Box::new(|_, message| match message {
        DataMessage::SyncResponse(_) => Vec::new(),
        other => [other].into(),
    });
    let newest_and_silent: Interceptor = {
        let mut newest = forge_summaries(bot, |random, head| {
            head.newest = EntryVersion(u64::MAX);
            head.root = random_root(random);
        });
        Box::new(move |random, message| match message {
            DataMessage::SyncResponse(_) | DataMessage::SyncRequest(_) => Vec::new(),
            other => newest(random, other),
        })
    };
    let garbled: Interceptor = Box::new(|random, message| match message {
        DataMessage::SyncResponse(answer) if random.below(3) == 0 => {
            let mut answer = answer.to_vec();
            let at = random.below(answer.len() as u64) as usize;
            answer[at] ^= 1 << random.below(8);
            [DataMessage::SyncResponse(answer.into())].into()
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
fn honest(sim: &ReplicaSim, byzantine: usize) -> Vec<usize> {
    (0..sim.bots.len())
        .filter(|bot| *bot != byzantine)
        .collect()
}

/// One liar at any place of a small town, from the beginning; later a newcomer, a partition, and everybody writes.
#[test]
fn i8_honest_members_sync_despite_byzantine_member() {
    for (kind, (name, _)) in attacks(0).into_iter().enumerate() {
        for bots in [3, 4, 7] {
            for byzantine in [0, 1, bots - 1] {
                // A liar between two honest ones can cut them off from each other: it is linked with one only.
                let mut sim = ReplicaSim::new(bots, kind as u64);
                sim.bots[byzantine].interceptor = Some(attacks(byzantine).remove(kind).1);
                let others = honest(&sim, byzantine);
                for pair in others.windows(2) {
                    sim.link(pair[0], pair[1]);
                }
                sim.link(others[0], byzantine);
                for bot in 0..bots {
                    sim.put(bot, "name", format!("bot {bot}"));
                }
                sim.run_for(Duration::from_secs(1));
                let context = format!("{name}, {byzantine} of {bots}");
                let syncs_in_time = |sim: &mut ReplicaSim| {
                    (0..900).any(|_| {
                        sim.run_for(Duration::from_millis(100));
                        sim.is_synced(&others)
                    })
                };
                assert!(syncs_in_time(&mut sim), "{context}: {}", sim.describe());
                let last = *others.last().unwrap();
                sim.crash(last, 0);
                for bot in &others[..others.len() - 1] {
                    (0..30).for_each(|key| sim.put(*bot, &format!("{key}"), "later"));
                }
                sim.run_for(Duration::from_secs(30));
                sim.start(last);
                // Back by the liar and by an honest one.
                sim.link(byzantine, last);
                sim.link(others[0], last);
                assert!(
                    syncs_in_time(&mut sim),
                    "{context}, later: {}",
                    sim.describe()
                );
            }
        }
    }
}

#[test]
fn root_query_is_verified_and_forwarded_once() {
    let mut sim = ReplicaSim::new(3, 1);
    sim.link(0, 1);
    sim.link(1, 2);
    sim.run_until_synced(&[0, 1, 2], SYNC_TIMEOUT);
    sim.run_for(Duration::from_secs(20));
    let ann = identity(0);
    let signer = InsecureCrypto.signer(ann.seed());
    let poll = |at, nonce| {
        RootQuery::new(
            &community(),
            &*signer,
            ann.id(),
            UnixMillis(at),
            EntryVersion(1),
            [nonce; 8],
        )
    };
    let wall = sim.clock(1).wall.0;
    let now = sim.clock(1);
    let link = *sim
        .replica(1)
        .peers
        .iter()
        .find(|(_, peer)| peer.id == ann.id())
        .unwrap()
        .0;
    let receive = |sim: &mut ReplicaSim, poll: RootQuery| {
        let result = sim
            .replica(1)
            .handle_message(now, link, DataMessage::RootQuery(poll));
        let other = *sim
            .replica(1)
            .peers
            .keys()
            .find(|other| **other != link)
            .unwrap();
        let forwarded = core::iter::from_fn(|| sim.replica(1).next_message(now.instant, other));
        (
            result,
            forwarded
                .filter(|message| matches!(message, DataMessage::RootQuery(_)))
                .count(),
        )
    };
    let read = |poll: &[u8]| RootQuery::decode(&mut FixedReader::new(poll)).unwrap();
    let mut forged = poll(wall, 1).to_bytes();
    forged[50] ^= 1;
    assert_eq!(
        receive(&mut sim, read(&forged)),
        (Err(DataMessageError::InvalidSignature), 0)
    );
    assert_eq!(receive(&mut sim, poll(wall, 1)), (Ok(()), 1));
    assert_eq!(receive(&mut sim, poll(wall, 1)), (Ok(()), 0));
    // An older one is no question any more.
    assert_eq!(receive(&mut sim, poll(wall - 1, 2)), (Ok(()), 0));
    assert_eq!(receive(&mut sim, poll(wall + 1, 3)), (Ok(()), 1));
    assert_eq!(
        receive(&mut sim, poll(wall + 2, 4)),
        (Err(DataMessageError::Dropped), 0)
    );
    let mut non_member = poll(wall + 3, 5).to_bytes();
    non_member[..32].copy_from_slice(identity(99).id().as_bytes());
    assert_eq!(
        receive(&mut sim, read(&non_member)),
        (Err(DataMessageError::Dropped), 0)
    );
}

/// Two bots that both have one's newest poll, and told each other so, would never stop.
#[test]
fn latest_root_query_is_deduplicated_at_any_age() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    sim.run_for(Duration::from_secs(600));
    let (now, requester) = (sim.clock(1), identity(0).id());
    let poll = *sim
        .replica(1)
        .query_router
        .newest(&requester)
        .expect("it asked");
    let back = link_to(&mut sim, 1, 0);
    assert_eq!(
        sim.replica(1)
            .handle_message(now, back, DataMessage::RootQuery(poll)),
        Ok(())
    );
    assert_eq!(sim.replica(1).next_message(now.instant, back), None);
}

/// The other end of a bot's link to a peer.
fn link_to(sim: &mut ReplicaSim, bot: usize, peer: usize) -> LinkId {
    let key = identity(peer).id();
    *sim.replica(bot)
        .peers
        .iter()
        .find(|(_, peer)| peer.id == key)
        .expect("they are linked")
        .0
}

#[test]
fn corrupted_blob_is_rejected_and_fetched_from_another_peer() {
    let value = Bytes::from(vec![7; 40_000]);
    let hash = ValueHash(*blake3::hash(&value).as_bytes());
    let changed: Interceptor = Box::new(|_, message| match message {
        DataMessage::BlobFragment {
            value,
            offset: at,
            bytes,
        } if at > 0 => {
            let mut bytes = bytes.to_vec();
            bytes[9] ^= 1;
            [DataMessage::BlobFragment {
                value,
                offset: at,
                bytes: bytes.into(),
            }]
            .into()
        }
        other => [other].into(),
    });
    // Its first part again and again: it is never late, and never done.
    let repeated: Interceptor = Box::new(|_, message| match message {
        DataMessage::BlobFragment {
            value,
            offset: at,
            bytes,
        } if at == 0 => [
            DataMessage::BlobFragment {
                value,
                offset: at,
                bytes: bytes.clone(),
            },
            DataMessage::BlobFragment {
                value,
                offset: at,
                bytes,
            },
        ]
        .into(),
        other => [other].into(),
    });
    for (interceptor, refusal) in [
        (changed, DataMessageError::InvalidSignature),
        (repeated, DataMessageError::Malformed),
    ] {
        let mut sim = ReplicaSim::new(3, 1);
        sim.link(0, 1);
        sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
        sim.put(0, "long", value.clone());
        sim.run_for(Duration::from_secs(5));
        sim.bots[1].interceptor = Some(interceptor);
        sim.link(1, 2);
        sim.run_for(Duration::from_secs(5));
        assert_eq!(sim.bots[2].refusals, [refusal]);
        sim.link(0, 2);
        sim.run_for(Duration::from_secs(5));
        let now = sim.clock(2);
        sim.replica(2).load_blob(now, hash);
        sim.flush(2);
        sim.run_for(Duration::from_secs(1));
        let loaded = DataEvent::Blob {
            hash,
            value: Some(value.clone()),
        };
        assert!(sim.bots[2].events.contains(&loaded), "{refusal:?}");
    }
}

#[test]
fn responder_bounds_flood_of_sync_requests() {
    let mut sim = ReplicaSim::new(3, 1);
    sim.link(0, 1);
    for key in 0..2_000 {
        sim.put(1, &format!("{key}"), "value");
    }
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    let (now, byzantine) = (sim.clock(1), link_to(&mut sim, 1, 0));
    // With another number of entries each time, so each has an answer of its own.
    let compare = |number: u32| [&[1, 0][..], &number.to_be_bytes(), &[7; 8]].concat();
    let accepted = (0..10_000).filter(|number| {
        let request = DataMessage::SyncRequest(compare(*number).into());
        sim.replica(1)
            .handle_message(now, byzantine, request)
            .is_ok()
    });
    assert_eq!(accepted.count(), 128);
    // Whoever asks all the time keeps nobody else from being told.
    sim.link(1, 2);
    sim.run_until_synced(&[1, 2], SYNC_TIMEOUT);
}

#[test]
fn stalling_responder_is_abandoned_after_ten_minutes() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.put(1, "tea", "hot");
    sim.bots[1].interceptor = Some(Box::new(|_, message| {
        if matches!(message, DataMessage::Status(_) | DataMessage::RootReport(_)) {
            [message].into()
        } else {
            Vec::new()
        }
    }));
    sim.link(0, 1);
    while sim.replica(0).session.is_none() {
        sim.run_for(Duration::from_millis(100));
    }
    let (start, byzantine) = (sim.now, link_to(&mut sim, 0, 1));
    let failures = |sim: &mut ReplicaSim| {
        sim.replica(0)
            .peers
            .get(&byzantine)
            .expect("it is linked")
            .aborted_sessions
    };
    while failures(&mut sim) == 0 && sim.now.since(start) < Duration::from_secs(3_600) {
        let (now, unsolicited) = (
            sim.clock(0),
            DataMessage::SyncResponse([0, 0, 0, 0, 1, 0, 0, 0, 0].to_vec().into()),
        );
        assert_eq!(
            sim.replica(0).handle_message(now, byzantine, unsolicited),
            Ok(())
        );
        sim.flush(0);
        sim.run_for(Duration::from_secs(20));
    }
    assert!(
        (600..=620).contains(&sim.now.since(start).as_secs()),
        "{:?}",
        sim.now.since(start)
    );
}

/// Keys of one member that a bot can read.
fn count_keys(sim: &mut ReplicaSim, bot: usize, author: usize) -> usize {
    let (now, author) = (sim.clock(bot), identity(author).id());
    sim.replica(bot)
        .store()
        .list(now.wall, "notes")
        .filter(|(owner, ..)| *owner == Some(author))
        .count()
}

/// It says that it has everything, and has nothing of others; and it passes no question on.
fn restart_as_empty_byzantine(sim: &mut ReplicaSim, byzantine: usize) {
    sim.crash(byzantine, 0);
    let (now, members) = (sim.clock(byzantine), sim.member_list());
    let nothing = crate::protocol::data::Quota {
        entries: 0,
        ..Default::default()
    };
    let spaces = Namespaces::default()
        .declare(
            "notes",
            crate::protocol::data::MergePolicy::PerAuthor,
            nothing,
        )
        .expect("a good name");
    let (mut replica, _) = Replica::restore(
        Arc::new(InsecureCrypto),
        &identity(byzantine),
        community(),
        spaces,
        [9; 32],
        now,
        [],
    );
    replica.set_members(now, members);
    sim.bots[byzantine].replica = Some(replica);
    let mut claim_synced = forge_summaries(byzantine, |_, head| head.is_synchronised = true);
    let own = identity(byzantine).id();
    sim.bots[byzantine].interceptor = Some(Box::new(move |random, message| match message {
        DataMessage::RootQuery(poll) if poll.requester != own => Vec::new(),
        other => claim_synced(random, other),
    }));
}

/// One of five lies, as the hub of all or as the only one that a bot finds after a restart; another one is away.
#[test]
fn byzantine_member_cannot_remove_or_resurrect_entries() {
    let mut sim = ReplicaSim::new(5, 8);
    let (byzantine, offline) = (4, 3);
    for bot in 0..4 {
        sim.link(bot, byzantine);
    }
    for bot in 0..4 {
        (0..10).for_each(|key| sim.put(bot, &format!("{key}"), "text"));
    }
    sim.run_until_synced(&[0, 1, 2, 3, 4], SYNC_TIMEOUT);
    let now = sim.clock(0);
    sim.replica(0)
        .delete(now, "notes", "3")
        .expect("it is there");
    sim.flush(0);
    sim.run_for(Duration::from_secs(60));
    sim.crash(offline, 0);
    let has_all = |sim: &mut ReplicaSim, bots: &[usize]| {
        for bot in bots {
            assert_eq!(
                [0, 1, 2, 3].map(|author| count_keys(sim, *bot, author)),
                [9, 10, 10, 10],
                "{bot}"
            );
        }
    };
    restart_as_empty_byzantine(&mut sim, byzantine);
    for bot in 0..3 {
        sim.link(bot, byzantine);
    }
    sim.run_for(Duration::from_secs(1_800));
    has_all(&mut sim, &[0, 1, 2]);
    // One starts anew, and finds the liar alone.
    sim.crash(1, 0);
    sim.start(1);
    sim.link(1, byzantine);
    sim.run_for(Duration::from_secs(1_800));
    has_all(&mut sim, &[1]);
    // It is found out and gone; the one that was away is back with what it has.
    sim.crash(byzantine, 0);
    sim.start(offline);
    sim.connect_tree(0..4, 1);
    sim.run_until_synced(&[0, 1, 2, 3], SYNC_TIMEOUT);
    has_all(&mut sim, &[0, 1, 2, 3]);
}

#[test]
fn replayed_entry_is_not_resurrected_after_tombstone_collection() {
    let mut sim = ReplicaSim::new(4, 1);
    sim.connect_tree(0..4, 1);
    sim.put(0, "key", "old");
    sim.run_until_synced(&[0, 1, 2, 3], SYNC_TIMEOUT);
    let (now, tree_key) = (
        sim.clock(0),
        crate::protocol::data::TreeKeyHasher::new(&community()).tree_key(
            "notes",
            &identity(0).id(),
            "key",
        ),
    );
    let header = sim
        .replica(0)
        .store
        .signed_entry(&tree_key)
        .expect("it was written");
    sim.replica(0)
        .delete(now, "notes", "key")
        .expect("it is there");
    sim.flush(0);
    for _ in 0..5 {
        sim.run_for(Duration::from_secs(24 * 3_600));
    }
    let (now, byzantine) = (sim.clock(1), link_to(&mut sim, 1, 0));
    let root = sim.replica(1).store.root();
    let entry = DataMessage::Entry {
        signed: header.bytes().clone(),
        value: Bytes::new(),
    };
    let _ = sim.replica(1).handle_message(now, byzantine, entry);
    assert_eq!(
        (sim.replica(1).store.root(), count_keys(&mut sim, 1, 0)),
        (root, 0)
    );
}

/// An entry may name somebody else's value with a length that it does not have: nobody but its author is to blame.
#[test]
fn entry_with_wrong_blob_length_does_not_block_blob_or_close_link() {
    let value: Bytes = (0..5_000_u32).map(|at| at as u8).collect();
    let hash = ValueHash(*blake3::hash(&value).as_bytes());
    let mut sim = ReplicaSim::new(4, 1);
    sim.link(0, 1);
    sim.run_for(Duration::from_secs(5));
    // Bot 3 lies: it is never linked, and what it signs is brought by bot 0.
    let wrong = Value::Blob {
        length: 4_000,
        hash,
    };
    for key in 0..8 {
        let name = alloc::format!("{key}");
        let version = EntryVersion::at(sim.clock(3).wall);
        let draft = UnsignedEntry {
            author: identity(3).id(),
            version,
            since: version,
            expiry: None,
            namespace: "notes",
            key: &name,
            value: Some(&wrong),
        };
        let header = draft.sign(&community(), &*InsecureCrypto.signer(identity(3).seed()));
        let now = sim.clock(0);
        let entry = DataMessage::Entry {
            signed: header.bytes().clone(),
            value: Bytes::new(),
        };
        let link = *sim.replica(0).peers.keys().next().expect("it is linked");
        sim.replica(0)
            .handle_message(now, link, entry)
            .expect("a good entry");
        sim.flush(0);
    }
    sim.put(0, "long", value);
    sim.run_for(Duration::from_secs(5));
    // Everything is there before the newcomer, who asks for it in any order.
    sim.link(1, 2);
    sim.run_for(Duration::from_secs(60));
    for bot in 0..3 {
        assert!(
            sim.replica(bot).blobs.has(&hash),
            "{bot}: {}",
            sim.describe()
        );
        assert_eq!(sim.bots[bot].refusals, [], "{bot}");
    }
}
