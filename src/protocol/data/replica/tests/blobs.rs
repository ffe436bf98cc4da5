//! Long values get to everybody who wants them.

use super::network::*;
use super::*;
use crate::protocol::data::replica::blobs::storage_key;
use crate::protocol::data::sync::SyncStore;

const LONG: usize = crate::protocol::data::MAX_VALUE_LEN;

fn value(seed: u8, length: usize) -> Bytes {
    (0..length)
        .map(|at| (at as u8).wrapping_mul(seed).wrapping_add((at / 256) as u8))
        .collect()
}

/// Whether a bot has a value on its disk.
fn has_blob(sim: &ReplicaSim, bot: usize, value: &Bytes) -> bool {
    let key = storage_key(&ValueHash(*blake3::hash(value).as_bytes()));
    sim.bots[bot].disk.get(&key) == Some(value)
}

#[test]
fn blobs_of_every_length_replicate_by_push_and_by_sync() {
    let mut sim = ReplicaSim::new(6, 1);
    sim.speed = 200_000;
    sim.connect_tree(0..5, 1);
    sim.run_until_synced(&[0, 1, 2, 3, 4], Duration::from_secs(60));
    let lengths = [32, 33, 15_000, 16_100, 16_128, 16_200, 40_000, LONG];
    for (seed, length) in (1..).zip(lengths) {
        sim.put(0, &format!("{length}"), value(seed, length));
    }
    sim.run_for(Duration::from_secs(30));
    sim.link(4, 5);
    sim.run_for(Duration::from_secs(30));
    for bot in 0..6 {
        let is_stored = (1..)
            .zip(lengths)
            .skip(1)
            .map(|(seed, length)| has_blob(&sim, bot, &value(seed, length)));
        assert!(
            is_stored.into_iter().all(|is_stored| is_stored),
            "{bot}: {}",
            sim.describe()
        );
        assert_eq!(sim.replica(bot).status().missing_blobs, 0);
    }
    assert_eq!(sim.replica(5).store.tree().len(), 8);
}

/// Its author's clock is ahead, or this bot's is behind: the entry waits here for its time.
#[test]
fn blob_of_deferred_entry_is_fetched_when_entry_is_applied() {
    let mut sim = ReplicaSim::new(2, 5);
    sim.link(0, 1);
    sim.bots[1].skew = -3_600_000;
    sim.run_for(Duration::from_secs(5));
    sim.put(0, "long", value(3, 5_000));
    sim.run_for(Duration::from_secs(60));
    assert!(!has_blob(&sim, 1, &value(3, 5_000)) && sim.replica(1).store.deferred().count() == 1);
    sim.bots[1].skew = 0;
    let now = sim.clock(1);
    sim.replica(1).handle_timeout(now);
    sim.flush(1);
    sim.run_for(Duration::from_secs(60));
    assert!(has_blob(&sim, 1, &value(3, 5_000)), "{}", sim.describe());
}

#[test]
fn bot_ignoring_namespace_relays_blobs_without_storing_them() {
    let mut sim = ReplicaSim::new(4, 2);
    sim.connect_tree(0..4, 1);
    for bot in [1, 2] {
        let now = sim.clock(bot);
        sim.replica(bot)
            .set_local_policy(now, "notes", LocalPolicy::Ignore);
    }
    sim.run_until_synced(&[0, 1, 2, 3], Duration::from_secs(60));
    sim.put(0, "short", value(1, 5_000));
    sim.put(0, "long", value(2, 50_000));
    sim.run_for(Duration::from_secs(20));
    let kept = |bot| {
        [
            has_blob(&sim, bot, &value(1, 5_000)),
            has_blob(&sim, bot, &value(2, 50_000)),
        ]
    };
    assert_eq!(
        [0, 1, 2, 3].map(kept),
        [[true; 2], [false; 2], [false; 2], [true; 2]]
    );
}

#[test]
fn unreferenced_blobs_are_deleted_from_storage() {
    let mut sim = ReplicaSim::new(1, 3);
    for round in 0..1_000_u32 {
        sim.put(0, "key", value(round as u8, 100 + round as usize));
        sim.put(0, "other", value(7, 1_000));
    }
    sim.run_for(Duration::from_secs(1));
    assert!(sim.bots[0].disk.len() < 120, "{}", sim.bots[0].disk.len());
    assert!(has_blob(&sim, 0, &value(7, 1_000)) && has_blob(&sim, 0, &value(999_u32 as u8, 1_099)));
    sim.crash(0, 0);
    sim.start(0);
    sim.run_for(Duration::from_secs(1));
    let blob_keys = sim.bots[0]
        .disk
        .keys()
        .filter(|key| key.starts_with(b"data/blob/"));
    assert_eq!(blob_keys.count(), 2);
}

#[test]
fn loading_corrupted_blob_refetches_it() {
    let mut sim = ReplicaSim::new(2, 4);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], Duration::from_secs(60));
    let text = value(3, 20_000);
    let hash = ValueHash(*blake3::hash(&text).as_bytes());
    sim.put(0, "key", text.clone());
    sim.run_for(Duration::from_secs(5));
    let key = storage_key(&hash);
    sim.bots[1].disk.insert(key, Bytes::from_static(b"rust"));
    for _ in 0..2 {
        sim.bots[1].events.clear();
        let now = sim.clock(1);
        sim.replica(1).load_blob(now, hash);
        sim.flush(1);
        sim.run_for(Duration::from_secs(5));
        assert_eq!(
            sim.bots[1].events,
            [DataEvent::Blob {
                hash,
                value: Some(text.clone())
            }]
        );
        assert!(has_blob(&sim, 1, &text));
    }
    let now = sim.clock(1);
    sim.replica(1).load_blob(now, ValueHash([1; 32]));
    sim.flush(1);
    let not_found = DataEvent::Blob {
        hash: ValueHash([1; 32]),
        value: None,
    };
    assert_eq!(sim.bots[1].events.last(), Some(&not_found));
}

#[test]
fn blob_replicates_after_offline_author_returns() {
    let mut sim = ReplicaSim::new(4, 5);
    sim.speed = 500_000;
    sim.connect_tree(0..4, 1);
    sim.run_until_synced(&[0, 1, 2, 3], Duration::from_secs(60));
    let now = sim.clock(2);
    sim.replica(2)
        .set_local_policy(now, "notes", LocalPolicy::Ignore);
    sim.put(0, "long", value(1, LONG));
    while sim.replica(3).status().missing_blobs == 0 {
        sim.run_for(Duration::from_millis(1));
    }
    sim.crash(0, usize::MAX);
    sim.run_for(Duration::from_secs(1_000));
    assert!(!has_blob(&sim, 1, &value(1, LONG)));
    sim.start(0);
    sim.link(0, 1);
    // Who is not its neighbour asks again within two minutes, and is answered within ten seconds.
    sim.run_for(Duration::from_secs(130));
    assert_eq!(
        [1, 2, 3].map(|bot| has_blob(&sim, bot, &value(1, LONG))),
        [true, false, true],
        "{}",
        sim.describe()
    );
}
