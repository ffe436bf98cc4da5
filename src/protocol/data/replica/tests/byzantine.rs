//! Tests that honest replicas converge, and stay within their limits, despite a Byzantine member.

use alloc::rc::Rc;
use core::cell::Cell;

use interbot_testkit::network::{Interceptor, Rng};

use super::*;
use crate::protocol::data::{EntryVersion, TreeKeyHasher};
use crate::wire::FixedReader;

const SYNC_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns a message interceptor for a simulated attack, which makes `bot` lie about its replica by
/// applying `modify` to each Merkle root summary that it sends.
fn forge_summaries(
    bot: usize,
    mut modify: impl FnMut(&mut Rng, &mut RootSummary) + 'static,
) -> Interceptor<DataMessage> {
    let identity = identity(bot);
    let signer = InsecureCrypto.signer(identity.seed());
    Box::new(move |rng, mut message| {
        match &mut message {
            DataMessage::RootReport(report) if report.member == identity.id() => {
                let mut summary = report.summary;
                modify(rng, &mut summary);
                *report =
                    RootReport::new(&community(), &*signer, report.query, report.member, summary);
            }
            DataMessage::Status(summary) => modify(rng, summary),
            _ => {}
        }
        vec![message]
    })
}

fn random_root(rng: &mut Rng) -> Option<Root> {
    let mut root = [0; 32];
    rng.fill(&mut root);
    Some(Root(root))
}

/// Returns the simulated attacks in which a Byzantine `bot` lies about its replicated data, each
/// with a description.
fn attacks(bot: usize) -> Vec<(&'static str, Interceptor<DataMessage>)> {
    let claim_newest = forge_summaries(bot, |rng, summary| {
        summary.newest = EntryVersion(u64::MAX);
        summary.entries = 1 << 40;
        summary.root = random_root(rng);
        summary.has_newer_entries = true;
    });
    let mut first_summary = None;
    let repeat_first = forge_summaries(bot, move |_, summary| {
        *summary = RootSummary {
            as_of: summary.as_of,
            ..*first_summary.get_or_insert(*summary)
        };
    });
    let random_roots = forge_summaries(bot, |rng, summary| summary.root = random_root(rng));
    let never_respond: Interceptor<DataMessage> = Box::new(|_, message| match message {
        DataMessage::SyncResponse(_) => Vec::new(),
        other => vec![other],
    });
    let mut forge = forge_summaries(bot, |rng, summary| {
        summary.newest = EntryVersion(u64::MAX);
        summary.root = random_root(rng);
    });
    let claim_newest_and_never_sync: Interceptor<DataMessage> =
        Box::new(move |rng, message| match message {
            DataMessage::SyncResponse(_) | DataMessage::SyncRequest(_) => Vec::new(),
            other => forge(rng, other),
        });
    let corrupt_responses: Interceptor<DataMessage> = Box::new(|rng, message| match message {
        DataMessage::SyncResponse(response) if rng.u8(..3) == 0 => {
            let mut response = response.to_vec();
            let index = rng.usize(..response.len());
            response[index] ^= 1 << rng.u8(..8);
            vec![DataMessage::SyncResponse(response.into())]
        }
        other => vec![other],
    });
    vec![
        ("claims the newest data", claim_newest),
        ("repeats its first root", repeat_first),
        ("reports random roots", random_roots),
        ("never responds", never_respond),
        (
            "claims the newest data, never syncs",
            claim_newest_and_never_sync,
        ),
        ("corrupts responses", corrupt_responses),
    ]
}

/// Returns the id of the link from `bot` to `peer`.
fn link_to(sim: &ReplicaSim, bot: usize, peer: usize) -> LinkId {
    let mut links = sim.net.links();
    let found = links.find(|(_, ends)| ends.contains(&bot) && ends.contains(&peer));
    let (link, _) = found.expect("bots are not linked");
    LinkId(link.0)
}

/// Returns how many of the keys written by `author` can be read from the replica of the simulated
/// `bot`.
fn count_keys(sim: &mut ReplicaSim, bot: usize, author: usize) -> usize {
    let (now, author) = (sim.clock(bot), Some(identity(author).id()));
    let keys = sim.replica(bot).store().scan(now.wall, NOTES, "", None);
    keys.filter(|item| item.author == author).count()
}

fn delete(sim: &mut ReplicaSim, bot: usize, key: &str) {
    sim.with(bot, |replica, now| replica.delete(now, NOTES, key))
        .unwrap();
}

/// Tests that honest replicas synchronise, both at startup and after missing writes, for each
/// simulated attack by a Byzantine member and several positions of that member in the network.
#[test]
fn honest_members_sync_despite_byzantine_member() {
    for attack in 0..attacks(0).len() {
        for bots in [3, 4, 7] {
            for byzantine in [0, 1, bots - 1] {
                let (name, interceptor) = attacks(byzantine).remove(attack);
                std::println!("bot {byzantine} of {bots} {name}");
                let mut sim = ReplicaSim::new(bots, attack as u64);
                sim.intercept(byzantine, interceptor);
                // The honest bots form a chain of their own. A Byzantine bot in the middle of it
                // could simply partition them.
                let honest: Vec<usize> = (0..bots).filter(|bot| *bot != byzantine).collect();
                for pair in honest.windows(2) {
                    sim.link(pair[0], pair[1]);
                }
                sim.link(honest[0], byzantine);
                for bot in 0..bots {
                    sim.put(bot, "name", format!("bot {bot}"));
                }
                sim.run_for(SECOND);
                sim.run_until_synced(&honest, SYNC_TIMEOUT);

                let (&last, others) = honest.split_last().unwrap();
                sim.crash(last);
                for bot in others {
                    for key in 0..30 {
                        sim.put(*bot, &format!("{key}"), "later");
                    }
                }
                sim.run_for(30 * SECOND);
                sim.start(last);
                sim.link(byzantine, last);
                sim.link(honest[0], last);
                sim.run_until_synced(&honest, SYNC_TIMEOUT);
            }
        }
    }
}

/// Tests that a bot does not search a neighbour's tree for entries that exist only in the count
/// which the neighbour has announced.
#[test]
fn inflated_entry_count_causes_few_sync_requests() {
    let (honest, byzantine) = (0, 1);
    let mut sim = ReplicaSim::new(2, 1);
    let inflate_count = forge_summaries(byzantine, |rng, summary| {
        summary.entries = u64::MAX;
        summary.root = random_root(rng);
    });
    sim.intercept(byzantine, inflate_count);

    let requests = Rc::new(Cell::new(0));
    let counter = requests.clone();
    let count_requests: Interceptor<DataMessage> = Box::new(move |_, message| {
        if matches!(message, DataMessage::SyncRequest(_)) {
            counter.set(counter.get() + 1);
        }
        vec![message]
    });
    sim.intercept(honest, count_requests);

    sim.put(honest, "tea", "hot");
    sim.put(byzantine, "tea", "cold");
    sim.link(honest, byzantine);
    sim.run_for(600 * SECOND);

    assert!((1..300).contains(&requests.get()), "{requests:?}");
    assert!(sim.is_synced(&[honest, byzantine]), "{}", sim.describe());
}

#[test]
fn merkle_root_query_is_verified_and_forwarded_once() {
    let mut sim = ReplicaSim::new(3, 1);
    sim.connect_tree(0..3, 1);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    sim.run_for(20 * SECOND);
    let requester = identity(0);
    let signer = InsecureCrypto.signer(requester.seed());
    let query = |timestamp, nonce| {
        RootQuery::new(
            &community(),
            &*signer,
            requester.id(),
            UnixMillis(timestamp),
            EntryVersion(1),
            [nonce; 8],
        )
    };
    let decode = |bytes: &[u8]| RootQuery::decode(&mut FixedReader::new(bytes)).unwrap();
    let now = sim.clock(1);
    let (upstream, downstream) = (link_to(&sim, 1, 0), link_to(&sim, 1, 2));
    // Passes a query to bot 1. Returns the result, and how many queries it forwards to bot 2.
    let mut receive = |query: RootQuery| {
        let replica = sim.replica(1);
        let result = replica.handle_message(now, upstream, DataMessage::RootQuery(query));
        let forwarded = core::iter::from_fn(|| replica.next_message(now.instant, downstream))
            .filter(|message| matches!(message, DataMessage::RootQuery(_)))
            .count();
        (result, forwarded)
    };
    let wall = now.wall.0;
    let dropped = (Err(DataMessageError::Dropped), 0);

    let mut forged = query(wall, 1).encoded();
    forged[50] ^= 1;
    let invalid = (Err(DataMessageError::InvalidSignature), 0);
    assert_eq!(receive(decode(&forged)), invalid);
    assert_eq!(receive(query(wall, 1)), (Ok(()), 1));
    assert_eq!(receive(query(wall, 1)), (Ok(()), 0), "duplicate");
    assert_eq!(receive(query(wall - 1, 2)), (Ok(()), 0), "superseded");
    assert_eq!(receive(query(wall + 1, 3)), (Ok(()), 1));
    assert_eq!(receive(query(wall + 2, 4)), dropped, "rate limited");
    let mut from_non_member = query(wall + 3, 5).encoded();
    from_non_member[..32].copy_from_slice(identity(99).id().as_bytes());
    assert_eq!(receive(decode(&from_non_member)), dropped, "non-member");
}

/// Tests that a member's latest flooded query is dropped as a duplicate however old it is.
/// Otherwise two bots that have both seen the query would bounce it between them forever.
#[test]
fn latest_merkle_root_query_is_deduplicated_however_old() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    sim.run_for(600 * SECOND);
    let (now, link) = (sim.clock(1), link_to(&sim, 1, 0));
    let replica = sim.replica(1);
    let query = replica.queries.own_query().unwrap();
    let result = replica.handle_message(now, link, DataMessage::RootQuery(query));
    assert_eq!(result, Ok(()));
    assert_eq!(replica.next_message(now.instant, link), None);
}

#[test]
fn flood_of_sync_requests_uses_bounded_resources_at_responder() {
    let mut sim = ReplicaSim::new(3, 1);
    sim.link(0, 1);
    for key in 0..2_000 {
        sim.put(1, &format!("{key}"), "value");
    }
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    let (now, link) = (sim.clock(1), link_to(&sim, 1, 0));
    // Each request states a different entry count, so each needs its own response.
    let accepted = (0..10_000_u32).filter(|entries| {
        let request = [&[1, 0][..], &entries.to_be_bytes(), &[7; 8]].concat();
        let request = DataMessage::SyncRequest(request.into());
        sim.replica(1).handle_message(now, link, request).is_ok()
    });
    assert_eq!(accepted.count(), 128);
    // The flood does not keep the responder from serving another peer.
    sim.link(1, 2);
    sim.run_until_synced(&[1, 2], SYNC_TIMEOUT);
}

/// Makes bot 1 stall the session that bot 0 has started on `link`, and returns the time until bot 0
/// aborts it.
fn stall_session(sim: &mut ReplicaSim, link: LinkId) -> Duration {
    sim.filter_sent(1, |message| {
        matches!(message, DataMessage::Status(_) | DataMessage::RootReport(_))
    });
    let start = sim.net.now();
    // A response that matches no request keeps the session from timing out for inactivity.
    while sim.replica(0).roots.aborted_sessions(link) == 0 && sim.net.now() - start < 3_600 * SECOND
    {
        let response = DataMessage::SyncResponse(vec![0, 0, 0, 0, 1, 0, 0, 0, 0].into());
        let result = sim.with(0, |replica, now| {
            replica.handle_message(now, link, response)
        });
        assert_eq!(result, Ok(()));
        sim.run_for(20 * SECOND);
    }
    sim.net.now() - start
}

#[test]
fn sync_session_with_stalling_peer_is_aborted_after_ten_minutes() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.put(1, "tea", "hot");
    let link = LinkId(sim.link(0, 1).0);
    while sim.replica(0).session.is_none() {
        sim.run_for(Duration::from_millis(1));
    }
    let elapsed = stall_session(&mut sim, link);
    assert!((600..=620).contains(&elapsed.as_secs()), "{elapsed:?}");
}

#[test]
fn sync_session_extended_by_entries_with_one_blob_is_aborted_after_twenty_minutes() {
    let mut sim = ReplicaSim::new(2, 1);
    // Each entry earns the time for a blob that is transferred only once.
    let value = Bytes::from(vec![7; 65_000]);
    for key in 0..1_500 {
        sim.put(1, &format!("{key}"), value.clone());
    }
    let link = LinkId(sim.link(0, 1).0);
    while sim.replica(0).store().len() < 1_200 {
        sim.run_for(Duration::from_millis(1));
    }
    let elapsed = stall_session(&mut sim, link);
    assert!((1_180..=1_220).contains(&elapsed.as_secs()), "{elapsed:?}");
}

/// Restarts the simulated `bot` as a Byzantine member that stores no entries, claims to be
/// synchronised, and drops other members' queries for Merkle roots.
fn restart_as_empty_byzantine(sim: &mut ReplicaSim, bot: usize) {
    sim.crash(bot);
    sim.net.disk_mut(bot).items.clear();
    sim.bots[bot].policy.quota = Quota::new(0, 0);
    sim.start(bot);
    let mut claim_synced = forge_summaries(bot, |_, summary| summary.is_synchronised = true);
    let own_id = identity(bot).id();
    sim.intercept(
        bot,
        Box::new(move |rng, message| match message {
            DataMessage::RootQuery(query) if query.requester != own_id => Vec::new(),
            other => claim_synced(rng, other),
        }),
    );
}

/// Tests that a Byzantine member can neither remove entries nor resurrect deleted ones,
/// even as the hub of a star topology or the only peer of a restarted bot.
#[test]
fn byzantine_member_cannot_remove_or_resurrect_entries() {
    let assert_complete = |sim: &mut ReplicaSim, bots: &[usize]| {
        for bot in bots {
            let counts = [0, 1, 2, 3].map(|author| count_keys(sim, *bot, author));
            assert_eq!(counts, [9, 10, 10, 10], "bot {bot}");
        }
    };
    let mut sim = ReplicaSim::new(5, 8);
    let (offline, byzantine) = (3, 4);
    for bot in 0..4 {
        sim.link(bot, byzantine);
    }
    for bot in 0..4 {
        for key in 0..10 {
            sim.put(bot, &format!("{key}"), "text");
        }
    }
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    delete(&mut sim, 0, "3");
    sim.run_for(60 * SECOND);
    sim.crash(offline);

    restart_as_empty_byzantine(&mut sim, byzantine);
    for bot in 0..3 {
        sim.link(bot, byzantine);
    }
    sim.run_for(1_800 * SECOND);
    assert_complete(&mut sim, &[0, 1, 2]);

    sim.start(1);
    sim.link(1, byzantine);
    sim.run_for(1_800 * SECOND);
    assert_complete(&mut sim, &[1]);

    // The Byzantine member leaves, and the offline member returns with its stored state.
    sim.crash(byzantine);
    sim.start(offline);
    sim.connect_tree(0..4, 1);
    sim.run_until_synced(&[0, 1, 2, 3], SYNC_TIMEOUT);
    assert_complete(&mut sim, &[0, 1, 2, 3]);
}

#[test]
fn replayed_entry_is_not_resurrected_after_tombstone_collection() {
    let mut sim = ReplicaSim::new(4, 1);
    sim.connect_tree(0..4, 1);
    sim.put(0, "key", "old");
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    let tree_key = TreeKeyHasher::new(&community()).tree_key(NOTES, &identity(0).id(), "key");
    let old_entry = sim.replica(0).store.signed_entry(&tree_key).unwrap();
    delete(&mut sim, 0, "key");
    sim.run_for(10 * SECOND);
    let two_retention_periods = 61 * 24 * 3_600 * SECOND;
    sim.replica(0).store.add_running_time(two_retention_periods);
    sim.run_for(2 * 3_600 * SECOND);
    assert_eq!(
        sim.replica(1).store.signed_entry(&tree_key),
        None,
        "the tombstone must have been collected"
    );

    let (now, link) = (sim.clock(1), link_to(&sim, 1, 0));
    let root = sim.replica(1).store.root();
    let replayed = DataMessage::Entry {
        signed: old_entry.bytes().clone(),
        value: Bytes::new(),
    };
    let _ = sim.replica(1).handle_message(now, link, replayed);
    assert_eq!(sim.replica(1).store.root(), root);
    assert_eq!(count_keys(&mut sim, 1, 0), 0);
}
