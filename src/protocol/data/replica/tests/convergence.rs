//! Tests that honest replicas converge, and that they report their sync state correctly.

use super::*;
use crate::protocol::data::store::StoreEvent;

const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

fn is_synchronised(sim: &mut ReplicaSim, bot: usize) -> bool {
    let state = sim.replica(bot).status().state;
    matches!(state, SyncState::Synchronised { .. })
}

#[test]
fn two_replicas_sync_with_each_other() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.put(0, "a", "from the first");
    sim.put(1, "b", "from the second");
    sim.link(0, 1);
    let elapsed = sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    assert!(elapsed < 2 * SECOND, "{elapsed:?}");
    assert_eq!(sim.replica(0).status().entries, 2);
}

#[test]
fn sync_session_does_not_time_out_merely_because_link_is_slow() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.bandwidth = 5_000;
    for key in 0..2_000 {
        sim.put(0, &format!("{key}"), "value");
    }
    // Bot 1 never initiates a session, so bot 0 has to upload all entries.
    sim.filter_sent(1, |message| !matches!(message, DataMessage::SyncRequest(_)));
    sim.link(0, 1);
    while sim.replica(1).status().entries < 2_000 {
        sim.run_for(SECOND);
        let replica = sim.replica(0);
        for link in replica.requests.keys() {
            assert_eq!(replica.roots.aborted_sessions(*link), 0);
        }
        assert!(sim.net.now() < 300 * SECOND, "{}", sim.describe());
    }
    assert!(
        sim.net.now() > 60 * SECOND,
        "the upload was too fast to risk a timeout"
    );
}

#[test]
fn replicas_in_tree_topology_sync_and_stay_synced_by_push() {
    for seed in 0..5 {
        let mut sim = ReplicaSim::new(15, seed);
        for bot in 0..15 {
            sim.put(bot, "name", format!("bot {bot}"));
        }
        sim.connect_tree(0..15, 2);
        sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
        for bot in 0..15 {
            sim.put(bot, "mood", format!("fine, {bot}"));
        }
        sim.run_for(SECOND);
        assert!(sim.is_synced(&sim.all_bots()), "{}", sim.describe());
    }
}

#[test]
fn replica_without_peers_reports_synced_only_if_community_has_one_member() {
    let mut sim = ReplicaSim::new(1, 1);
    sim.run_for(SECOND);
    assert_eq!(
        sim.replica(0).status().state,
        SyncState::Synchronised { confirmations: 0 }
    );
    sim.change_policy(&[0], |policy| policy.members.extend([identity(1).id()]));
    assert_eq!(sim.replica(0).status().state, SyncState::NoPeers);
}

#[test]
fn sole_member_queries_merkle_roots_when_second_member_is_added() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.change_policy(&[0], |policy| policy.members = [identity(0).id()].into());
    sim.link(0, 1);
    sim.run_for(5 * SECOND);
    assert_eq!(
        sim.replica(0).status().state,
        SyncState::Synchronised { confirmations: 0 }
    );
    sim.change_policy(&[0], |policy| policy.members.extend([identity(1).id()]));
    sim.run_for(15 * SECOND);
    assert_eq!(
        sim.replica(0).status().state,
        SyncState::Synchronised { confirmations: 1 }
    );
}

#[test]
fn new_member_with_one_link_syncs_within_three_seconds() {
    let mut sim = ReplicaSim::new(6, 2);
    sim.connect_tree(0..5, 1);
    for bot in 0..5 {
        for key in 0..100 {
            sim.put(bot, &format!("{key}"), format!("value {key} of {bot}"));
        }
    }
    sim.run_for(SYNC_TIMEOUT);
    sim.link(4, 5);
    let elapsed = sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    assert!(elapsed < 3 * SECOND, "{elapsed:?}");

    let events = &sim.bots[5].events;
    let states: Vec<&SyncState> = events
        .iter()
        .filter_map(|event| match event {
            DataEvent::State(state) => Some(state),
            _ => None,
        })
        .collect();
    let [
        earlier @ ..,
        SyncState::Synchronised {
            confirmations: 3..=5,
        },
    ] = &states[..]
    else {
        panic!("{states:?}")
    };
    let from = identity(4).id();
    assert_eq!(
        earlier,
        [
            &SyncState::Querying,
            &SyncState::Fetching { from },
            &SyncState::Confirming
        ]
    );
    let merged = MergeReport {
        added: 500,
        ..MergeReport::default()
    };
    assert!(events.contains(&DataEvent::Merged(merged)), "{events:?}");
}

#[test]
fn replicas_in_ring_topology_forward_each_entry_once() {
    let mut sim = ReplicaSim::new(8, 3);
    sim.connect_tree(0..8, 1);
    sim.link(7, 0);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    sim.run_for(10 * SECOND);
    let before = sim.net.stats.bytes;
    sim.put(3, "key", "value");
    sim.run_for(2 * SECOND);
    let (store, author) = (sim.replica(3).store(), identity(3).id());
    let value = store.get(UnixMillis(START), NOTES, Some(&author), "key");
    assert!(value.is_some());
    assert!(sim.is_synced(&sim.all_bots()));
    // Seven copies reach the other bots, and up to two more cross where the two directions meet.
    let bytes = sim.net.stats.bytes - before;
    assert!((8 * 150..9 * 250).contains(&bytes), "{bytes} bytes");
}

#[test]
fn healed_partition_merges_writes_and_emits_merged_event() {
    heal_partition(0..2);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn healed_partition_merges_writes_and_emits_merged_event_for_more_seeds() {
    heal_partition(2..6);
}

fn heal_partition(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let mut sim = ReplicaSim::new(12, seed);
        sim.connect_tree(0..6, 2);
        sim.connect_tree(6..12, 2);
        let bridge = sim.link(0, 6);
        sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
        sim.disconnect(bridge);
        let keys_per_bot = [3, 40, 400][seed as usize % 3];
        for bot in 0..12 {
            for key in 0..keys_per_bot {
                sim.put(bot, &format!("{key}"), format!("{seed} {key} of {bot}"));
            }
        }
        sim.run_for(300 * SECOND);
        // The two sides reconnect through a different pair of bots.
        sim.link(3, 9);
        sim.run_until_synced(&sim.all_bots(), 120 * SECOND);
        assert_eq!(sim.replica(0).status().entries, 12 * keys_per_bot);
        let mut events = [3, 9].into_iter().flat_map(|bot| &sim.bots[bot].events);
        assert!(events.any(|event| matches!(event, DataEvent::Merged(_))));
    }
}

#[test]
fn new_members_sync_under_continuous_writes() {
    join_under_continuous_writes(0..1);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn new_members_sync_under_continuous_writes_for_more_seeds() {
    join_under_continuous_writes(1..4);
}

fn join_under_continuous_writes(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let mut sim = ReplicaSim::new(14, seed);
        sim.connect_tree(0..10, 3);
        sim.run_until_synced(&Vec::from_iter(0..10), SYNC_TIMEOUT);
        let mut writes = 0;
        for step in 0..600 {
            for _ in 0..5 {
                // With so few keys, most writes replace a recent entry.
                let (bot, key) = (sim.net.rng.usize(..10), sim.net.rng.u8(..20));
                writes += 1;
                sim.put(bot, &format!("{key}"), format!("{writes}"));
            }
            // Bots 13 down to 10 connect at intervals of ten seconds.
            if step % 100 == 50 && step < 400 {
                sim.link(13 - step / 100, step / 100);
            }
            sim.run_for(Duration::from_millis(100));
        }
        for bot in 10..14 {
            assert!(is_synchronised(&mut sim, bot), "{}", sim.describe());
        }
        sim.run_for(2 * SECOND);
        assert!(sim.is_synced(&sim.all_bots()), "{}", sim.describe());
    }
}

#[test]
fn non_replicating_neighbour_is_not_counted_as_merkle_root_mismatch() {
    let mut sim = ReplicaSim::new(4, 1);
    sim.filter_sent(3, |_| false);
    sim.link(0, 3);
    sim.run_for(60 * SECOND);
    assert_eq!(sim.replica(0).status().state, SyncState::NoPeers);
    sim.link(0, 1);
    sim.link(1, 2);
    sim.put(0, "key", "value");
    sim.run_until_synced(&[0, 1, 2], 10 * SECOND);
    let status = sim.replica(0).status();
    assert_eq!(status.state, SyncState::Synchronised { confirmations: 2 });
    assert_eq!(status.mismatches, 0);
}

/// Tests that replicas synchronise although a writer's clock is about ten minutes fast, so that
/// some bots briefly refuse its entries as future-dated while another applies them at once.
#[test]
fn clock_skew_near_ten_minute_limit_does_not_prevent_sync() {
    let mut sim = ReplicaSim::new(4, 6);
    for (bot, offset_ms) in [60_000, 30_000, 0, 650_000].into_iter().enumerate() {
        sim.net.set_clock_offset_ms(bot, offset_ms);
    }
    for (from, to) in [(1, 0), (2, 0), (3, 0), (2, 1)] {
        sim.link(from, to);
    }
    let mut synced_samples = [0; 3];
    for round in 0..300 {
        sim.put(3, &format!("{}", round % 50), format!("{round}"));
        sim.run_for(4 * SECOND);
        for (bot, count) in synced_samples.iter_mut().enumerate() {
            *count += u32::from(is_synchronised(&mut sim, bot));
        }
    }
    assert!(
        synced_samples.iter().all(|count| *count >= 280),
        "synchronised in {synced_samples:?} of 300 samples"
    );
}

/// Tests that a restarted bot does not keep resyncing with an identical replica when both hold
/// future-dated entries, which the restarted bot can no longer exclude from its Merkle root.
#[test]
fn restarted_replica_with_equal_merkle_root_does_not_resync_repeatedly() {
    let mut sim = ReplicaSim::new(3, 1);
    sim.net.set_clock_offset_ms(2, 7 * 60_000);
    sim.connect_tree(0..3, 1);
    for key in 0..5 {
        sim.put(2, &format!("{key}"), "from a clock that is ahead");
    }
    sim.run_for(30 * SECOND);
    sim.crash_keeping_writes(0, |_| true);
    sim.start(0);
    sim.run_for(10 * SECOND);
    sim.link(0, 1);
    sim.run_for(10 * SECOND);
    assert_eq!(sim.replica(0).status().root, sim.replica(1).status().root);
    let before = sim.net.stats.bytes;
    sim.run_for(100 * SECOND);
    let bytes = sim.net.stats.bytes - before;
    assert!(bytes < 5_000, "{bytes} bytes");
}

#[test]
fn old_entry_lost_from_disk_is_restored_by_sync() {
    let mut sim = ReplicaSim::new(4, 1);
    sim.connect_tree(0..4, 1);
    sim.put(1, "old", "something rare");
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    sim.run_for(5 * 24 * 3_600 * SECOND);
    sim.crash_keeping_writes(0, |_| true);
    let items = &mut sim.net.disk_mut(0).items;
    let before = items.len();
    items.retain(|_, value| !value.windows(4).any(|bytes| bytes == b"rare"));
    assert!(items.len() < before);
    sim.start(0);
    sim.link(0, 1);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
}

#[test]
fn bot_with_wrong_clock_does_not_report_synced() {
    for skew_ms in [-3 * 24 * 3_600 * 1000, 3 * 3_600 * 1000] {
        let mut sim = ReplicaSim::new(4, 1);
        sim.net.set_clock_offset_ms(3, skew_ms);
        sim.connect_tree(0..4, 2);
        for bot in 0..4 {
            sim.put(bot, "name", format!("bot {bot}"));
        }
        sim.run_for(5_000 * SECOND);
        assert!(sim.is_synced(&[0, 1, 2]), "{}", sim.describe());
        assert_ne!(sim.replica(0).status().root, sim.replica(3).status().root);
        assert!(!is_synchronised(&mut sim, 3), "{}", sim.describe());
        // A bot that is behind reports future entries, and one that is ahead reports divergence.
        let events = &sim.bots[3].events;
        let is_expected = |event: &DataEvent| match event {
            DataEvent::Store(StoreEvent::FutureEntry(_)) => skew_ms < 0,
            DataEvent::Diverged(_) => skew_ms > 0,
            _ => false,
        };
        assert!(events.iter().any(is_expected), "{skew_ms} ms: {events:?}");
        // Sync sessions that make no progress must back off.
        let bytes = sim.net.stats.bytes;
        assert!(bytes < 150_000, "{bytes} bytes");
    }
}

/// A slow clock gives a STATUS an old as-of date, at which the roots match. The responder of a
/// failed session then sees no reason for another one, so the initiator has to retry.
#[test]
fn bot_with_a_slow_clock_retries_a_session_that_did_not_converge() {
    for is_aborted in [false, true] {
        let mut sim = ReplicaSim::new(2, 1);
        sim.net.set_clock_offset_ms(1, -8 * 3_600 * 1000);
        if is_aborted {
            sim.filter_sent(0, |message| {
                !matches!(message, DataMessage::SyncResponse(_))
            });
        }
        sim.put(0, "name", "text");
        sim.link(0, 1);
        sim.run_for(600 * SECOND);
        assert_eq!(sim.replica(1).status().entries, 0);

        sim.net.set_clock_offset_ms(1, 0);
        sim.filter_sent(0, |_| true);
        sim.run_until_synced(&sim.all_bots(), 900 * SECOND);
        assert_eq!(sim.replica(1).status().entries, 1);
    }
}

/// The responder neither starts a session nor announces its root again, so only the initiator's
/// retry can deliver the entry.
#[test]
fn initiator_retries_an_aborted_session() {
    // A bot that is still catching up would try again for that reason alone.
    let mut sim = ReplicaSim::new(2, 1);
    sim.link(0, 1);
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    sim.run_for(60 * SECOND);

    // The pushed entry is lost. A minute later, the root announcement starts a session, whose
    // response is lost too.
    sim.filter_sent(0, |message| matches!(message, DataMessage::Status(_)));
    sim.put(0, "name", "text");
    sim.run_for(70 * SECOND);
    sim.filter_sent(0, |message| matches!(message, DataMessage::SyncResponse(_)));

    // The retry follows the response timeout of 30 s and the first backoff of 40 s.
    sim.run_for(50 * SECOND);
    assert_eq!(sim.replica(1).status().entries, 0);
    sim.run_for(20 * SECOND);
    assert_eq!(sim.replica(1).status().entries, 1);
}

/// Sets the clocks of `bots` a day ahead while `write` runs, and then corrects them.
fn with_fast_clocks(sim: &mut ReplicaSim, bots: &[usize], write: impl Fn(&mut ReplicaSim)) {
    for offset_ms in [24 * 3_600 * 1000, 0] {
        for bot in bots {
            sim.net.set_clock_offset_ms(*bot, offset_ms);
            sim.with(*bot, Replica::redate);
        }
        sim.run_for(70 * SECOND);
        if offset_ms > 0 {
            write(sim);
            sim.run_for(20 * SECOND);
        }
    }
}

#[test]
fn replicas_converge_after_two_clocks_were_fast() {
    for is_simultaneous in [false, true] {
        let mut sim = ReplicaSim::new(4, 1);
        sim.connect_tree(0..4, 3);
        for bot in 0..4 {
            sim.put(bot, "name", format!("bot {bot}"));
        }
        sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
        let write = |sim: &mut ReplicaSim| {
            sim.put(1, "short", "text");
            sim.put(1, "long", "text".repeat(1_000));
        };
        if is_simultaneous {
            with_fast_clocks(&mut sim, &[0, 1], write);
        } else {
            with_fast_clocks(&mut sim, &[1], write);
            with_fast_clocks(&mut sim, &[0], |_| {});
        }
        sim.run_until_synced(&sim.all_bots(), 10 * SYNC_TIMEOUT);
        assert_eq!(sim.replica(0).status().entries, 6);
    }
}

/// Tests that replicas report being synchronised while a new member is added to a fixed list, and
/// only two bots know of it so far.
#[test]
fn replicas_report_synced_although_few_accept_entries_of_extra_member() {
    let mut sim = ReplicaSim::new(11, 5);
    sim.change_policy(&Vec::from_iter(0..8), |policy| {
        policy.members.retain(|member| *member != identity(10).id())
    });
    sim.connect_tree(0..10, 1);
    sim.put(10, "name", "text");
    let link = sim.link(9, 10);
    sim.run_for(30 * SECOND);
    sim.disconnect(link);
    sim.run_for(300 * SECOND);
    assert!(sim.is_synced(&Vec::from_iter(0..8)), "{}", sim.describe());
    assert!(sim.is_synced(&[8, 9]), "{}", sim.describe());
    assert_eq!([7, 8].map(|bot| sim.replica(bot).status().entries), [0, 1]);
}
