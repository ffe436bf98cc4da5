//! Tests of the replication, storage and deletion of blobs.

use interbot_testkit::network::Simulation;

use super::network::*;
use super::*;
use crate::protocol::data::MAX_VALUE_LEN;
use crate::protocol::data::replica::blobs::storage_key;
use crate::protocol::data::sync::SyncStore;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a deterministic test value of `length` bytes, derived from `seed`.
fn blob(seed: u8, length: usize) -> Bytes {
    (0..length)
        .map(|i| (i as u8).wrapping_mul(seed).wrapping_add((i / 256) as u8))
        .collect()
}

fn hash_of(blob: &[u8]) -> ValueHash {
    ValueHash(*blake3::hash(blob).as_bytes())
}

/// Returns `true` if `blob` is durable on the disk of `bot`.
fn has_blob(sim: &ReplicaSim, bot: usize, blob: &Bytes) -> bool {
    sim.net.disk(bot).items.get(&storage_key(&hash_of(blob))) == Some(blob)
}

fn ignore_notes(sim: &mut ReplicaSim, bot: usize) {
    sim.with(bot, |replica, now| {
        replica.set_local_policy(now, "notes", LocalPolicy::Ignore);
    });
}

#[test]
fn blobs_of_every_length_replicate_by_push_and_by_sync() {
    let mut sim = ReplicaSim::new(6, 1);
    sim.bandwidth = 200_000;
    sim.connect_tree(0..5, 1);
    sim.run_until_synced(&[0, 1, 2, 3, 4], 60 * SECOND);
    let lengths = [
        1_024,
        1_025,
        15_000,
        16_100,
        16_128,
        16_200,
        40_000,
        MAX_VALUE_LEN,
    ];
    let values: Vec<Bytes> = (1..).zip(lengths).map(|(i, len)| blob(i, len)).collect();
    for value in &values {
        sim.put(0, &format!("{}", value.len()), value.clone());
    }
    sim.run_for(30 * SECOND);
    // Bot 5 has missed the pushes.
    sim.link(4, 5);
    sim.run_for(30 * SECOND);
    for bot in 0..6 {
        // The first value is short enough to be stored inline.
        for value in &values[1..] {
            assert!(has_blob(&sim, bot, value), "bot {bot}: {}", sim.describe());
        }
        assert_eq!(sim.replica(bot).status().missing_blobs, 0);
    }
    assert_eq!(sim.replica(5).store.tree().len(), 8);
}

#[test]
fn blob_of_future_dated_entry_is_fetched_when_entry_becomes_due() {
    let mut sim = ReplicaSim::new(2, 5);
    let value = blob(3, 5_000);
    sim.link(0, 1);
    // The clock of bot 1 is behind, so it defers the entry as dated in the future.
    sim.net.set_clock_offset_ms(1, -3_600_000);
    sim.run_for(5 * SECOND);
    sim.put(0, "long", value.clone());
    sim.run_for(60 * SECOND);
    assert!(!has_blob(&sim, 1, &value));
    assert_eq!(sim.replica(1).store.deferred().count(), 1);
    sim.net.set_clock_offset_ms(1, 0);
    sim.with(1, Replica::handle_timeout);
    sim.run_for(60 * SECOND);
    assert!(has_blob(&sim, 1, &value), "{}", sim.describe());
}

#[test]
fn bot_relays_but_does_not_store_blobs_of_namespace_it_ignores() {
    let mut sim = ReplicaSim::new(4, 2);
    sim.connect_tree(0..4, 1);
    ignore_notes(&mut sim, 1);
    ignore_notes(&mut sim, 2);
    sim.run_until_synced(&sim.all_bots(), 60 * SECOND);
    let (short, long) = (blob(1, 5_000), blob(2, 50_000));
    sim.put(0, "short", short.clone());
    sim.put(0, "long", long.clone());
    sim.run_for(20 * SECOND);
    for value in [short, long] {
        let stored = [0, 1, 2, 3].map(|bot| has_blob(&sim, bot, &value));
        assert_eq!(stored, [true, false, false, true], "{} bytes", value.len());
    }
}

#[test]
fn unreferenced_blobs_are_deleted_from_storage() {
    let mut sim = ReplicaSim::new(1, 3);
    let version = |round: usize| blob(round as u8, 2_000 + round);
    for round in 0..1_000 {
        sim.put(0, "key", version(round));
        sim.put(0, "other", blob(7, 1_500));
    }
    sim.run_for(SECOND);
    let items = sim.net.disk(0).items.len();
    assert!(items < 120, "{items} storage items");
    assert!(has_blob(&sim, 0, &blob(7, 1_500)));
    assert!(has_blob(&sim, 0, &version(999)));

    // A restart deletes the remaining unreferenced blobs.
    sim.start(0);
    sim.run_for(SECOND);
    let keys = sim.net.disk(0).items.keys();
    assert_eq!(keys.filter(|key| key.starts_with(b"data/blob/")).count(), 2);
}

#[test]
fn loading_corrupted_blob_refetches_it() {
    let mut sim = ReplicaSim::new(2, 4);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], 60 * SECOND);
    let value = blob(3, 20_000);
    let hash = hash_of(&value);
    sim.put(0, "key", value.clone());
    sim.run_for(5 * SECOND);
    let items = &mut sim.net.disk_mut(1).items;
    items.insert(storage_key(&hash), Bytes::from_static(b"corrupted"));
    // The first load fetches the blob from the peer, and the second reads the repaired copy.
    for _ in 0..2 {
        sim.bots[1].events.clear();
        sim.with(1, |replica, now| replica.load_blob(now, hash));
        sim.run_for(5 * SECOND);
        let loaded = DataEvent::Blob {
            hash,
            value: Some(value.clone()),
        };
        assert_eq!(sim.bots[1].events, [loaded]);
        assert!(has_blob(&sim, 1, &value));
    }

    // A blob that no entry refers to is reported as missing immediately.
    let hash = ValueHash([1; 32]);
    sim.with(1, |replica, now| replica.load_blob(now, hash));
    let not_found = DataEvent::Blob { hash, value: None };
    assert_eq!(sim.bots[1].events.last(), Some(&not_found));
}

#[test]
fn blob_replicates_after_offline_author_returns() {
    let mut sim = ReplicaSim::new(4, 5);
    sim.bandwidth = 500_000;
    sim.connect_tree(0..4, 1);
    sim.run_until_synced(&sim.all_bots(), 60 * SECOND);
    ignore_notes(&mut sim, 2);
    // The author crashes after its entry has reached all bots, but before its blob has left.
    let value = blob(1, MAX_VALUE_LEN);
    sim.put(0, "long", value.clone());
    while sim.replica(3).status().missing_blobs == 0 {
        sim.run_for(Duration::from_millis(1));
    }
    sim.crash_keeping_writes(0, |_| true);
    sim.run_for(1_000 * SECOND);
    assert!(!has_blob(&sim, 1, &value));

    sim.start(0);
    sim.link(0, 1);
    // Bot 3 is not a neighbour of the author. It retries within two minutes, and then gets a
    // response within ten seconds.
    sim.run_for(130 * SECOND);
    let stored = [1, 2, 3].map(|bot| has_blob(&sim, bot, &value));
    assert_eq!(stored, [true, false, true], "{}", sim.describe());
}
