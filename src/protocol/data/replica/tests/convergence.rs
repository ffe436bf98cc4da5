//! Honest towns: whatever happens, everybody ends with the same, and knows it.

use super::network::*;
use super::*;
use crate::protocol::data::store::StoreEvent;

fn all(sim: &ReplicaSim) -> Vec<usize> {
    (0..sim.bots.len()).collect()
}

const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn two_replicas_sync_with_each_other() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.put(0, "a", "from the first");
    sim.put(1, "b", "from the second");
    sim.link(0, 1);
    let elapsed = sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    assert!(elapsed < Duration::from_secs(2), "{elapsed:?}");
    assert_eq!(sim.replica(0).status().entries, 2);
}

#[test]
fn slow_link_does_not_count_as_responder_failure() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.speed = 5_000;
    (0..2_000).for_each(|key| sim.put(0, &format!("{key}"), "value"));
    // The other one never asks, so all has to be given.
    sim.bots[1].interceptor = Some(Box::new(|_, message| {
        if matches!(message, DataMessage::SyncRequest(_)) {
            Vec::new()
        } else {
            [message].into()
        }
    }));
    sim.link(0, 1);
    let start = sim.now;
    while sim.replica(1).status().entries < 2_000 {
        sim.run_for(Duration::from_secs(1));
        assert!(
            sim.replica(0)
                .peers
                .values()
                .all(|peer| peer.aborted_sessions == 0),
            "{:?}",
            sim.now.since(start)
        );
        assert!(
            sim.now.since(start) < Duration::from_secs(300),
            "{}",
            sim.describe()
        );
    }
    assert!(
        sim.now.since(start) > Duration::from_secs(60),
        "the line is slow enough to show it"
    );
}

#[test]
fn tree_syncs_and_stays_synced_by_push() {
    for seed in 0..5 {
        let mut sim = ReplicaSim::new(15, seed);
        for bot in 0..15 {
            sim.put(bot, "name", format!("bot {bot}"));
        }
        sim.connect_tree(0..15, 2);
        let all_bots = all(&sim);
        sim.run_until_synced(&all_bots, SYNC_TIMEOUT);
        for bot in 0..15 {
            sim.put(bot, "mood", format!("fine, {bot}"));
        }
        sim.run_for(Duration::from_secs(1));
        assert!(sim.is_synced(&all_bots), "{}", sim.describe());
    }
}

#[test]
fn sole_member_is_synced_but_unlinked_member_is_not() {
    let mut sim = ReplicaSim::new(1, 1);
    sim.run_for(Duration::from_secs(1));
    assert_eq!(
        sim.replica(0).status().state,
        SyncState::Synchronised { confirmations: 0 }
    );
    sim.members.push(1);
    let (now, members) = (sim.clock(0), sim.member_list());
    sim.replica(0).set_members(now, members);
    assert_eq!(sim.replica(0).status().state, SyncState::NoPeers);
}

#[test]
fn sole_member_queries_roots_when_second_member_is_added() {
    let mut sim = ReplicaSim::new(2, 1);
    let alone = Members::new([identity(0).id()]);
    let now = sim.clock(0);
    sim.replica(0).set_members(now, alone);
    sim.link(0, 1);
    sim.run_for(Duration::from_secs(5));
    assert_eq!(
        sim.replica(0).status().state,
        SyncState::Synchronised { confirmations: 0 }
    );
    let (now, members) = (sim.clock(0), sim.member_list());
    sim.replica(0).set_members(now, members);
    sim.flush(0);
    sim.run_for(Duration::from_secs(15));
    assert_eq!(
        sim.replica(0).status().state,
        SyncState::Synchronised { confirmations: 1 }
    );
}

#[test]
fn i6_new_member_with_one_link_syncs_within_three_seconds() {
    let mut sim = ReplicaSim::new(6, 2);
    sim.connect_tree(0..5, 1);
    for bot in 0..5 {
        (0..100).for_each(|key| sim.put(bot, &format!("{key}"), format!("value {key} of {bot}")));
    }
    sim.run_for(SYNC_TIMEOUT);
    sim.link(4, 5);
    let elapsed = sim.run_until_synced(&[0, 1, 2, 3, 4, 5], SYNC_TIMEOUT);
    assert!(elapsed < Duration::from_secs(3), "{elapsed:?}");
    let events = &sim.bots[5].events;
    let states: Vec<&SyncState> = events
        .iter()
        .filter_map(|event| match event {
            DataEvent::State(state) => Some(state),
            _ => None,
        })
        .collect();
    let from = identity(4).id();
    let [
        first @ ..,
        SyncState::Synchronised {
            confirmations: 3..=5,
        },
    ] = &states[..]
    else {
        panic!("{states:?}")
    };
    assert_eq!(
        first,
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
fn ring_forwards_each_entry_once() {
    let mut sim = ReplicaSim::new(8, 3);
    sim.connect_tree(0..8, 1);
    sim.link(7, 0);
    sim.run_until_synced(&all(&sim), SYNC_TIMEOUT);
    sim.run_for(Duration::from_secs(10));
    let before = sim.carried;
    sim.put(3, "key", "value");
    sim.run_for(Duration::from_secs(2));
    let length =
        sim.replica(3)
            .store()
            .get(UnixMillis(START), "notes", Some(&identity(3).id()), "key");
    assert!(length.is_some() && sim.is_synced(&all(&sim)));
    // Seven bots get it, and two that meet tell it each other.
    assert!(
        (8 * 150..9 * 250).contains(&(sim.carried - before)),
        "{}",
        sim.carried - before
    );
}

#[test]
fn healed_partition_merges_writes_and_emits_merged_event() {
    for seed in 0..6 {
        let mut sim = ReplicaSim::new(12, seed);
        sim.connect_tree(0..6, 2);
        sim.connect_tree(6..12, 2);
        let link = sim.link(0, 6);
        let all_bots = all(&sim);
        sim.run_until_synced(&all_bots, SYNC_TIMEOUT);
        sim.cut(link);
        let keys_per_bot = [3, 40, 400][seed as usize % 3];
        for bot in 0..12 {
            (0..keys_per_bot)
                .for_each(|key| sim.put(bot, &format!("{key}"), format!("{seed} {key} of {bot}")));
        }
        sim.run_for(Duration::from_secs(300));
        // Elsewhere than before.
        sim.link(3, 9);
        let elapsed = sim.run_until_synced(&all_bots, Duration::from_secs(120));
        assert_eq!(
            sim.replica(0).status().entries,
            12 * keys_per_bot,
            "{elapsed:?}"
        );
        let is_reported = |bot: usize| {
            sim.bots[bot]
                .events
                .iter()
                .any(|event| matches!(event, DataEvent::Merged(_)))
        };
        assert!(is_reported(3) || is_reported(9));
    }
}

#[test]
fn new_members_sync_under_continuous_writes() {
    for seed in 0..4 {
        let mut sim = ReplicaSim::new(14, seed);
        sim.connect_tree(0..10, 3);
        sim.run_until_synced(&(0..10).collect::<Vec<_>>(), SYNC_TIMEOUT);
        let mut written = 0;
        for step in 0..600 {
            for _ in 0..5 {
                // Few keys: most entries take the place of another one a moment ago.
                let (bot, key) = (sim.random.below(10) as usize, sim.random.below(20));
                written += 1;
                sim.put(bot, &format!("{key}"), format!("{written}"));
            }
            if step % 100 == 50 && step < 400 {
                sim.link(sim.bots.len() - 1 - step / 100, step / 100);
            }
            sim.run_for(Duration::from_millis(100));
        }
        let late: Vec<SyncState> = (10..14)
            .map(|bot| sim.replica(bot).status().state)
            .collect();
        assert!(
            late.iter()
                .all(|state| matches!(state, SyncState::Synchronised { .. })),
            "{seed}: {late:?}"
        );
        sim.run_for(Duration::from_secs(2));
        assert!(sim.is_synced(&all(&sim)), "{seed} {}", sim.describe());
    }
}

#[test]
fn neighbour_without_data_protocol_is_not_counted_as_mismatch() {
    let mut sim = ReplicaSim::new(4, 1);
    sim.bots[3].interceptor = Some(Box::new(|_, _| Vec::new()));
    sim.link(0, 3);
    sim.run_for(Duration::from_secs(60));
    assert_eq!(sim.replica(0).status().state, SyncState::NoPeers);
    sim.link(0, 1);
    sim.link(1, 2);
    sim.put(0, "key", "value");
    let elapsed = sim.run_until_synced(&[0, 1, 2], Duration::from_secs(10));
    let status = sim.replica(0).status();
    assert_eq!(
        (status.state, status.mismatches),
        (SyncState::Synchronised { confirmations: 2 }, 0),
        "{elapsed:?}"
    );
}

/// One clock is ten minutes ahead of the first, and half a minute more of the others: they take its entries some seconds later.
#[test]
fn clock_skew_at_deferral_limit_does_not_prevent_sync() {
    let mut sim = ReplicaSim::new(4, 6);
    for (bot, ahead) in [60_000, 30_000, 0, 650_000].into_iter().enumerate() {
        sim.bots[bot].skew = ahead;
    }
    for (one, other) in [(1, 0), (2, 0), (3, 0), (2, 1)] {
        sim.link(one, other);
    }
    let mut synced_samples = [0; 3];
    for round in 0..300 {
        sim.put(3, &format!("{}", round % 50), format!("{round}"));
        sim.run_for(Duration::from_secs(4));
        for (bot, count) in synced_samples.iter_mut().enumerate() {
            *count += u32::from(matches!(
                sim.replica(bot).status().state,
                SyncState::Synchronised { .. }
            ));
        }
    }
    assert!(
        synced_samples.iter().all(|count| *count >= 280),
        "in step at so many of 300 looks: {synced_samples:?}"
    );
}

/// What is dated some minutes ahead is in both trees; but one of the two has just begun, and does not know what it had before that.
#[test]
fn restarted_replica_with_equal_root_does_not_resync_repeatedly() {
    let mut sim = ReplicaSim::new(3, 1);
    sim.bots[2].skew = 7 * 60_000;
    sim.connect_tree(0..3, 1);
    (0..5).for_each(|key| sim.put(2, &format!("{key}"), "from a clock that is ahead"));
    sim.run_for(Duration::from_secs(30));
    sim.crash(0, usize::MAX);
    sim.start(0);
    sim.run_for(Duration::from_secs(10));
    sim.link(0, 1);
    sim.run_for(Duration::from_secs(10));
    assert_eq!(sim.replica(0).status().root, sim.replica(1).status().root);
    let before = sim.carried;
    sim.run_for(Duration::from_secs(100));
    assert!(sim.carried - before < 5_000, "{}", sim.carried - before);
}

#[test]
fn old_entry_lost_from_disk_is_restored_by_sync() {
    let mut sim = ReplicaSim::new(4, 1);
    sim.connect_tree(0..4, 1);
    sim.put(1, "old", "something rare");
    let all_bots = all(&sim);
    sim.run_until_synced(&all_bots, SYNC_TIMEOUT);
    sim.run_for(Duration::from_secs(5 * 24 * 3_600));
    sim.crash(0, usize::MAX);
    let is_kept = |value: &Bytes| !value.windows(4).any(|part| part == b"rare");
    let before = sim.bots[0].disk.len();
    sim.bots[0].disk.retain(|_, value| is_kept(value));
    assert!(sim.bots[0].disk.len() < before);
    sim.start(0);
    sim.link(0, 1);
    sim.run_until_synced(&all_bots, SYNC_TIMEOUT);
}

#[test]
fn bot_with_wrong_clock_does_not_report_synced() {
    for skew in [-3 * 24 * 3_600 * 1000, 3 * 3_600 * 1000] {
        let mut sim = ReplicaSim::new(4, 1);
        sim.bots[3].skew = skew;
        sim.connect_tree(0..4, 2);
        (0..4).for_each(|bot| sim.put(bot, "name", format!("bot {bot}")));
        sim.run_for(Duration::from_secs(5_000));
        assert!(sim.is_synced(&[0, 1, 2]), "{}", sim.describe());
        let (correct, skewed) = (sim.replica(0).status(), sim.replica(3).status());
        assert_ne!(correct.root, skewed.root);
        assert!(
            !matches!(skewed.state, SyncState::Synchronised { .. }),
            "{skewed:?}"
        );
        // The owner of the slow one sees what waits, that of the fast one that others do not agree.
        let is_reported = |event: &DataEvent| match event {
            DataEvent::Store(StoreEvent::Deferred(_)) => skew < 0,
            DataEvent::Diverged(_) => skew > 0,
            _ => false,
        };
        assert!(
            sim.bots[3].events.iter().any(is_reported),
            "{skew} {:?}",
            sim.bots[3].events
        );
        // Nobody goes on comparing for nothing.
        assert!(sim.carried < 150_000, "{} bytes", sim.carried);
    }
}

/// An update that declares one more namespace comes to one bot after the other.
#[test]
fn minority_with_extra_namespace_is_synced() {
    let mut sim = ReplicaSim::new(10, 5);
    sim.with_extras = vec![8, 9];
    for bot in [8, 9] {
        sim.crash(bot, 0);
        sim.start(bot);
    }
    for bot in 0..9 {
        sim.link(bot, bot + 1);
    }
    for bot in [8, 9] {
        let now = sim.clock(bot);
        sim.replica(bot)
            .put(now, "extras", "name", "text".into(), None)
            .expect("there is room");
        sim.flush(bot);
    }
    sim.run_for(Duration::from_secs(300));
    for bots in [&[0, 1, 2, 3, 4, 5, 6, 7][..], &[8, 9]] {
        assert!(sim.is_synced(bots), "{}", sim.describe());
    }
}
