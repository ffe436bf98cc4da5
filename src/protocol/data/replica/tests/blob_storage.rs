//! When blobs are written, read and deleted.

use super::blobs::{SYNC_TIMEOUT, blob, blob_bytes, chain, has_blob, load, read, value_of};
use super::*;
use crate::protocol::data::MAX_VALUE_LEN;
use crate::storage::BLOB_PREFIX;

fn actions(out: &mut DataOutbox) -> Vec<DataAction> {
    from_fn(|| out.pop()).collect()
}

fn deleted_keys(out: &mut DataOutbox) -> Vec<Bytes> {
    let deleted = |action| match action {
        DataAction::Persist { key, value, .. } if value.is_empty() => Some(key),
        _ => None,
    };
    actions(out).into_iter().filter_map(deleted).collect()
}

/// Returns an index with one blob, that blob, and its storage key.
fn stored() -> (BlobIndex, BlobRef, Bytes) {
    let mut index = BlobIndex::default();
    let blob = blob_of_zeros(2_000);
    index.store(blob, &zeros(2_000), &mut DataOutbox::default());
    let key = index.storage_key(&blob.hash).unwrap();
    (index, blob, key)
}

/// Returns the storage key under which `bot` has `value`.
fn key_of(sim: &mut ReplicaSim, bot: usize, value: &[u8]) -> Bytes {
    let blobs = &sim.replica(bot).blobs;
    blobs.storage_key(&value_of(value).hash()).unwrap()
}

#[test]
fn blob_is_neither_written_nor_read_twice() {
    let (mut index, blob, key) = stored();
    let out = &mut DataOutbox::default();
    index.store(blob, &zeros(2_000), out);
    index.load(blob, out);
    index.load(blob, out);
    index.handle_loaded(&key, Some(zeros(2_000)), out);
    assert_eq!(actions(out), [DataAction::Load { key }]);
}

#[test]
fn released_blob_is_deleted_after_thirty_seconds_unless_it_is_referenced_again() {
    for is_referenced in [false, true] {
        let (mut index, blob, _) = stored();
        let out = &mut DataOutbox::default();
        index.release(at(0), &blob.hash);
        index.collect(at(29_999), |_| false, out);
        assert_eq!(index.wake_at(at(29_999)), Some(at(30_000)));
        index.collect(at(30_000), |_| is_referenced, out);
        assert_eq!(deleted_keys(out).is_empty(), is_referenced);
    }
}

#[test]
fn blob_is_not_deleted_while_it_is_read() {
    let (mut index, blob, key) = stored();
    let out = &mut DataOutbox::default();
    index.release(at(0), &blob.hash);
    index.load(blob, out);
    index.collect(at(30_000), |_| false, out);
    assert!(deleted_keys(out).is_empty());
    assert_eq!(index.wake_at(at(30_000)), None);

    index.handle_loaded(&key, Some(zeros(2_000)), out);
    index.collect(at(30_000), |_| false, out);
    assert_eq!(deleted_keys(out), [key]);
}

#[test]
fn released_blobs_are_limited_to_512_kib_or_half_of_the_others() {
    for (live, kept) in [(0, 16), (40, 20)] {
        let mut index = BlobIndex::default();
        let out = &mut DataOutbox::default();
        for number in 0..live + 30 {
            let blob = numbered_blob(number, 32_768);
            index.store(blob, &zeros(1), out);
            if number >= live {
                index.release(at(0), &blob.hash);
            }
        }
        index.collect(at(0), |_| false, out);
        assert_eq!(deleted_keys(out).len(), 30 - kept);
    }
}

#[test]
fn start_deletes_the_second_copy_of_a_blob() {
    let (mut index, blob, first) = stored();
    let out = &mut DataOutbox::default();
    index.release(at(0), &blob.hash);
    index.collect(at(30_000), |_| false, out);
    index.store(blob, &zeros(2_000), out);
    let second = index.storage_key(&blob.hash).unwrap();
    actions(out);

    let mut found = RestoredBlobs::default();
    assert!(!found.insert(&first, b""), "an empty item has been deleted");
    assert!(found.insert(&first, b"x") && found.insert(&second, b"x"));
    BlobIndex::default().restore(found, [&blob.hash].into_iter(), out);
    assert_eq!(deleted_keys(out), [first]);
}

#[test]
fn repaired_blob_reaches_the_application_only_if_that_is_waiting() {
    for is_awaited in [false, true] {
        let (mut index, blob, key) = stored();
        let out = &mut DataOutbox::default();
        let hash = blob.hash;
        index.load(blob, out);
        if is_awaited {
            index.load_for_application(hash, out);
        }
        index.handle_loaded(&key, Some(zeros(1)), out);
        assert!(actions(out).contains(&DataAction::Notify(DataEvent::BlobCorrupted { hash })));

        index.complete_repair(hash, &zeros(2_000), out);
        assert_eq!(actions(out).len(), usize::from(is_awaited));
    }
}

#[test]
fn own_blob_is_pending_until_its_last_fragment_is_sent_or_for_thirty_seconds() {
    let (mut index, blob, _) = stored();
    index.add_pending(at(0), blob);
    assert_eq!(
        [29_999, 30_000].map(|ms| index.pending_count(at(ms))),
        [1, 0]
    );

    index.on_message_sent(&push_of(&entry(0, 0, "a", &zeros(2_000))));
    for (offset, pending) in [(0, 1), (1_000, 0)] {
        index.on_message_sent(&DataMessage::Blobs(vec![fragment(blob, offset, 1_000)]));
        assert_eq!(index.pending_count(at(0)), pending);
    }
}

#[test]
fn pending_blobs_that_have_timed_out_are_forgotten() {
    let mut index = BlobIndex::default();
    for ms in [0, 1, 30_000] {
        index.add_pending(at(ms), numbered_blob(ms as u32, 2_000));
    }
    // At the time 0, every blob that is still remembered counts.
    assert_eq!(index.pending_count(at(0)), 2);
}

#[test]
fn damaged_blob_costs_only_its_entry_and_starts_a_round_if_it_has_one() {
    for is_referenced in [true, false] {
        let mut bot = Bot::synchronised();
        let replica = &mut bot.replica;
        for (key, len) in [("a", 2_000), ("b", 3_000), ("b", 4_000)] {
            replica.put(bot.now, NOTES, key, zeros(len), None).unwrap();
        }
        if !is_referenced {
            replica.delete(bot.now, NOTES, "a").unwrap();
            replica.purge_history(bot.now, 7, id(0));
        }
        let hash = blob_of_zeros(2_000).hash;
        let key = replica.blobs.storage_key(&hash).unwrap();
        replica.load_blob(bot.now, hash);
        replica.handle_loaded(bot.now, &key, None);
        assert_eq!(
            replica.store().scan(bot.now.wall, NOTES, "", None).count(),
            1
        );
        let in_history = blob_of_zeros(3_000).hash;
        assert_eq!(replica.store.blob_refs.contains(&in_history), is_referenced);
        assert_eq!(bot.is_synchronised(), !is_referenced);
    }
}

#[test]
fn overwritten_blobs_are_collected_by_size() {
    let mut sim = chain(2, 2);
    // Many small entries must not delay the collection of a few large blobs.
    for key in 0..1_000 {
        sim.put(0, &format!("{key}"), "short");
    }
    let constant = blob(0, 2_000);
    for round in 1..=200 {
        sim.put(0, "hot", blob(round, MAX_VALUE_LEN));
        sim.put(0, "constant", constant.clone());
        sim.run_for(Duration::from_millis(50));
        for bot in 0..2 {
            // The history keeps 16 earlier values of the key (E-11).
            assert!(
                blob_bytes(&sim, bot) < (24 + 16) * MAX_VALUE_LEN,
                "bot {bot}, round {round}"
            );
        }
    }
    assert!(
        read(&mut sim, 1, 0, "hot").is_some(),
        "overwrites starve the neighbour"
    );
    sim.run_for(60 * SECOND);
    for bot in 0..2 {
        assert!(has_blob(&sim, bot, &constant) && has_blob(&sim, bot, &blob(200, MAX_VALUE_LEN)));
        let replica = sim.replica(bot);
        let referenced: usize = replica
            .store
            .blob_refs
            .iter()
            .map(|hash| replica.blobs.get(hash).unwrap().length as usize)
            .sum();
        assert_eq!(blob_bytes(&sim, bot), referenced);
    }
}

#[test]
fn restart_deletes_orphaned_blobs_and_discards_entries_without_blobs() {
    let mut sim = chain(2, 2);
    let (lost, orphan) = (blob(1, 5_000), blob(2, 5_000));
    sim.put(0, "key", lost.clone());
    sim.run_for(SECOND);
    let key = key_of(&mut sim, 1, &lost);
    sim.crash(1);
    let items = &mut sim.net.disk_mut(1).items;
    items.remove(&key).unwrap();
    items.insert(format!("{BLOB_PREFIX}{:052}", 0).into(), orphan);
    sim.start(1);
    sim.run_for(SECOND);
    assert_eq!(
        (read(&mut sim, 1, 0, "key"), blob_bytes(&sim, 1)),
        (None, 0)
    );
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    assert_eq!(load(&mut sim, 1, value_of(&lost).hash()), [Some(lost)]);
}

#[test]
fn corrupted_blob_in_storage_is_refetched_or_its_entry_discarded() {
    let mut sim = chain(2, 2);
    let value = blob(3, 20_000);
    let hash = value_of(&value).hash();
    let corrupt = |sim: &mut ReplicaSim| {
        let key = key_of(sim, 1, &value);
        sim.net
            .disk_mut(1)
            .items
            .insert(key, Bytes::from_static(b"corrupted"));
    };
    sim.put(0, "key", value.clone());
    sim.run_for(5 * SECOND);
    corrupt(&mut sim);
    assert_eq!(load(&mut sim, 1, hash), [Some(value.clone())]);
    assert!(has_blob(&sim, 1, &value));
    assert_eq!(read(&mut sim, 1, 0, "key"), Some(value_of(&value)));

    sim.crash(0);
    sim.run_for(SECOND);
    corrupt(&mut sim);
    assert_eq!(load(&mut sim, 1, hash), [None]);
    assert_eq!(read(&mut sim, 1, 0, "key"), None);
    assert_eq!(load(&mut sim, 1, ValueHash([1; 32])), [None]);
}

#[test]
fn blobs_are_stored_in_the_order_of_their_arrival_across_restarts() {
    let mut sim = ReplicaSim::new(1, 1);
    let values = Vec::from_iter((0..20).map(|seed| blob(seed, 2_000)));
    for (key, value) in values.iter().enumerate() {
        sim.put(0, &format!("{key}"), value.clone());
        sim.run_for(SECOND);
        sim.crash(0);
        sim.start(0);
    }
    assert!(
        values
            .iter()
            .map(|value| key_of(&mut sim, 0, value))
            .is_sorted()
    );
}
