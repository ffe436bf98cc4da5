//! When blobs are written, read and deleted.

use super::*;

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
