//! Tests of the store under clock skew and clock corrections (E-5 to E-7).

use super::*;
use crate::protocol::data::store::deferred::MAX_DEFERRED_PER_AUTHOR;

/// Merges the new entries that the store `from` has queued for its neighbours into the store `to`,
/// and returns the outcomes.
fn transfer(now: UnixMillis, from: &mut EntryStore, to: &mut EntryStore) -> Vec<MergeOutcome> {
    let signed_entries = announced(from);
    signed_entries
        .iter()
        .map(|signed| to.merge(now, signed))
        .collect()
}

fn read(store: &EntryStore, now: UnixMillis, key: &str) -> Option<String> {
    text(store.get(now, NOTES, Some(&id(1)), key))
}

#[test]
fn entry_version_with_reserved_top_bit_is_rejected() {
    let mut store = store(1);
    for (version, outcome) in [
        (
            EntryVersion(1 << 63),
            MergeOutcome::Rejected(RejectReason::VersionOutOfRange),
        ),
        (
            EntryVersion(u64::MAX),
            MergeOutcome::Rejected(RejectReason::VersionOutOfRange),
        ),
        (EntryVersion((1 << 63) - 1), MergeOutcome::Deferred),
    ] {
        let signed = signed_with_expiry(2, version, None, NOTES, "key", &some_inline("value"));
        assert_eq!(store.merge(T0, &signed), outcome, "{version:?}");
    }
    assert_eq!((store.len(), store.newest()), (0, EntryVersion(0)));
}

#[test]
fn future_dated_entry_is_held_back_until_its_timestamp_is_due() {
    let (mut store, tomorrow) = (store(1), after(DAY));
    let signed = signed_at(2, tomorrow, NOTES, "key", &some_inline("early"));
    assert_eq!(store.merge(T0, &signed), MergeOutcome::Deferred);
    assert_eq!(store.merge(T0, &signed), MergeOutcome::Deferred);
    assert_eq!(
        events(&mut store),
        [StoreEvent::Deferred(signed.clone())],
        "a duplicate must not emit a second event"
    );
    assert!(store.is_empty() && store.deferred().eq([&signed]));
    let due = UnixMillis(tomorrow.0 - crate::protocol::data::MAX_AHEAD_MS);
    assert_eq!(store.wake_at(), Some(due));
    store.handle_timeout(UnixMillis(due.0 - 1));
    assert_eq!(drain(&mut store), []);
    store.handle_timeout(due);
    assert_eq!(events(&mut store), [StoreEvent::Released(signed.clone())]);
    assert_eq!(
        (stored_entries(&store), store.deferred().count()),
        (Vec::from([signed]), 0)
    );
    assert_consistent(&store);
}

#[test]
fn entry_dated_within_clock_skew_limit_is_accepted() {
    let mut store = store(1);
    let last = after(crate::protocol::data::MAX_AHEAD_MS);
    assert_eq!(
        store.merge(T0, &signed_at(2, last, NOTES, "a", &some_inline("x"))),
        MergeOutcome::New
    );
    let too_late = signed_at(2, UnixMillis(last.0 + 1), NOTES, "b", &some_inline("x"));
    assert_eq!(store.merge(T0, &too_late), MergeOutcome::Deferred);
}

#[test]
fn fast_clock_of_another_member_advances_only_writes_to_its_keys() {
    let mut store = store(1);
    let ahead = signed_at(2, after(9 * MINUTE), TOPICS, "a", &some_inline("theirs"));
    merge_at(&mut store, T0, &[ahead]);
    let times =
        ["b", "a", "c"].map(|key| put(&mut store, T0, TOPICS, key, "mine").version().time());
    assert_eq!(times, [T0, after(9 * MINUTE), T0]);
    assert_eq!(text(store.get(T0, TOPICS, None, "a")), Some("mine".into()));
}

#[test]
fn deferred_future_dated_entries_are_capped_per_author() {
    let mut store = store(1);
    for minute in (0..500).rev() {
        let signed = signed_at(
            2,
            after(DAY + minute * MINUTE),
            NOTES,
            &alloc::format!("{minute}"),
            &some_inline("x"),
        );
        assert_eq!(store.merge(T0, &signed), MergeOutcome::Deferred);
    }
    assert_eq!(store.deferred().count(), MAX_DEFERRED_PER_AUTHOR);
    let first: Vec<_> = store
        .deferred()
        .map(|signed| signed.version().time())
        .collect();
    assert_eq!(
        first.first(),
        Some(&after(DAY)),
        "the earliest deferred entries must be kept"
    );
    let honest = signed_at(3, after(DAY), NOTES, "key", &some_inline("x"));
    assert_eq!(store.merge(T0, &honest), MergeOutcome::Deferred);
    assert_eq!(store.deferred().count(), MAX_DEFERRED_PER_AUTHOR + 1);
    // The storage items of evicted entries were deleted.
    let mut items = alloc::collections::BTreeMap::new();
    for action in drain(&mut store) {
        if let StoreAction::Persist { key, value } = action {
            if value.is_empty() {
                items.remove(&key);
            } else {
                items.insert(key, value);
            }
        }
    }
    assert_eq!(items.len(), MAX_DEFERRED_PER_AUTHOR + 1);
}

#[test]
fn own_future_dated_entries_are_rewritten_after_clock_correction() {
    let (mut author, mut other) = (store(1), store(2));
    // The author's clock is one day fast.
    let wrong_time = after(DAY);
    author
        .write(wrong_time, NOTES, "changed", inline("old"), None)
        .expect("write is within the quota");
    author
        .write(wrong_time, NOTES, "kept", inline("same"), None)
        .expect("write is within the quota");
    author
        .write(wrong_time, NOTES, "deleted", inline("gone"), None)
        .expect("write is within the quota");
    assert_eq!(
        transfer(T0, &mut author, &mut other),
        [MergeOutcome::Deferred; 3]
    );
    // After the correction, the author rewrites all entries with current versions.
    let now = after(MINUTE);
    author.set_synchronised();
    assert_eq!(author.redate(now), 3);
    assert_eq!(
        transfer(now, &mut author, &mut other),
        [MergeOutcome::New; 3]
    );
    author
        .write(now, NOTES, "changed", inline("new"), None)
        .expect("write is within the quota");
    author.delete(now, NOTES, "deleted").expect("key exists");
    assert_eq!(
        transfer(now, &mut author, &mut other),
        [MergeOutcome::Replaced; 2]
    );
    assert_eq!(author.root(), other.root());
    let values =
        |store: &EntryStore, now| ["changed", "kept", "deleted"].map(|key| read(store, now, key));
    let right = [Some("new".into()), Some("same".into()), None];
    assert_eq!(values(&other, now), right);
    // A day later the original entries become due at the peer, and the author supersedes them.
    let due = after(DAY);
    other.handle_timeout(due);
    author.handle_timeout(due);
    assert_eq!(
        transfer(due, &mut author, &mut other),
        [MergeOutcome::Replaced; 3]
    );
    assert_eq!(
        (values(&author, due), values(&other, due)),
        (right.clone(), right)
    );
    assert_eq!(
        (author.root(), author.deferred().count()),
        (other.root(), 0)
    );
    assert_consistent(&author);
    assert_consistent(&other);
}

#[test]
fn write_after_clock_correction_replaces_future_entry() {
    let (mut author, mut other) = (store(1), store(2));
    author
        .write(after(DAY), NOTES, "key", inline("old"), None)
        .expect("write is within the quota");
    assert_eq!(
        transfer(T0, &mut author, &mut other),
        [MergeOutcome::Deferred]
    );
    author
        .write(T0, NOTES, "key", inline("new"), None)
        .expect("write is within the quota");
    assert_eq!(transfer(T0, &mut author, &mut other), [MergeOutcome::New]);
    assert_eq!(
        (read(&author, T0, "key"), author.root()),
        (Some("new".into()), other.root())
    );
}

#[test]
fn write_fails_with_clock_error_if_future_dated_entry_would_override_it() {
    let mut store = store(1);
    assert_eq!(
        store.merge(
            T0,
            &signed_at(2, T0, TOPICS, "topic", &some_inline("theirs"))
        ),
        MergeOutcome::New
    );
    let behind = UnixMillis(T0.0 - 26 * MINUTE);
    assert_eq!(
        store.write(behind, TOPICS, "topic", inline("mine"), None),
        Err(WriteError::ClockBehind)
    );
    assert_eq!(
        store.delete(behind, TOPICS, "topic"),
        Err(WriteError::ClockBehind)
    );
    assert!(
        store
            .write(
                UnixMillis(T0.0 - 9 * MINUTE),
                TOPICS,
                "topic",
                inline("mine"),
                None
            )
            .is_ok()
    );
    assert_eq!(
        text(store.get(T0, TOPICS, None, "topic")),
        Some("mine".into())
    );
}

#[test]
fn timers_leave_stored_entries_unchanged_when_the_clock_is_set_back() {
    let mut store = synchronised_store(1);
    put(&mut store, T0, NOTES, "mine", "x");
    let (root, _) = (store.root(), drain(&mut store));
    store.handle_timeout(UnixMillis(1000));
    assert_eq!((store.root(), drain(&mut store)), (root, Vec::new()));
}

#[test]
fn clock_rollback_does_not_resurrect_deleted_value() {
    let mut author = synchronised_store(1);
    let first = author
        .write(T0, NOTES, "key", inline("first"), None)
        .expect("write is within the quota");
    author.delete(after(DAY), NOTES, "key").expect("key exists");
    // The clock jumps back by years, and the author keeps writing.
    let wrong_time = UnixMillis(T0.0 / 2);
    author.redate(wrong_time);
    author
        .write(wrong_time, NOTES, "key", inline("last"), None)
        .expect("write is within the quota");
    // A peer replays the deleted value.
    assert_eq!(author.merge(wrong_time, &first), MergeOutcome::Superseded);
    let right = after(2 * DAY);
    author.handle_timeout(right);
    assert_eq!(read(&author, right, "key"), Some("last".into()));
    assert_consistent(&author);
}

#[test]
fn lww_tombstone_survives_clock_rollback() {
    let mut store = store(1);
    for author in [3, 4] {
        // Most authors have only old entries, so E-7.4 does not detect the slow clock.
        let old = signed_at(
            author,
            UnixMillis(T0.0 - DAY),
            NOTES,
            "key",
            &some_inline("old"),
        );
        assert_eq!(store.merge(T0, &old), MergeOutcome::New);
    }
    assert_eq!(
        store.merge(T0, &signed_at(2, T0, TOPICS, "key", &some_inline("theirs"))),
        MergeOutcome::New
    );
    store
        .delete(after(2 * MINUTE), TOPICS, "key")
        .expect("key exists");
    store.redate(UnixMillis(T0.0 - 30 * MINUTE));
    let right = after(DAY);
    store.handle_timeout(right);
    assert_eq!(text(store.get(right, TOPICS, None, "key")), None);
    assert_consistent(&store);
}

/// Tests that two writes made with a fast clock, and overwritten after the clock was corrected,
/// stay overwritten at a peer as each of them becomes due.
#[test]
fn future_dated_writes_do_not_resurface_after_being_overwritten() {
    let (mut author, mut other) = (synchronised_store(1), store(2));
    for hour in 0..2 {
        author
            .write(
                after(DAY + hour * 60 * MINUTE),
                NOTES,
                "key",
                inline(&alloc::format!("{hour}")),
                None,
            )
            .expect("input is valid");
        assert_eq!(
            transfer(T0, &mut author, &mut other),
            [MergeOutcome::Deferred]
        );
    }
    author.redate(T0);
    author
        .write(after(MINUTE), NOTES, "key", inline("right"), None)
        .expect("write is within the quota");
    transfer(after(MINUTE), &mut author, &mut other);
    for hour in 0..3 {
        let now = after(DAY + hour * 60 * MINUTE);
        other.handle_timeout(now);
        author.handle_timeout(now);
        for signed in stored_entries(&other) {
            let _ = author.merge(now, &signed);
        }
        transfer(now, &mut author, &mut other);
        assert_eq!(
            (read(&author, now, "key"), read(&other, now, "key")),
            (Some("right".into()), Some("right".into()))
        );
        assert_eq!(author.root(), other.root());
    }
    assert_consistent(&author);
    assert_consistent(&other);
}

/// Tests that a bot rewrites its future-dated entries after its fast clock is corrected, even if
/// one peer had the same wrong clock, as two bots on one computer would.
#[test]
fn future_dated_writes_are_repaired_even_if_one_peer_clock_was_also_fast() {
    let mut author = store(1);
    let right = signed_at(3, T0, NOTES, "key", &some_inline("right"));
    assert_eq!(author.merge(T0, &right), MergeOutcome::New);
    let wrong_time = after(3 * DAY);
    author
        .write(wrong_time, NOTES, "key", inline("mine"), None)
        .expect("write is within the quota");
    assert_eq!(
        author.merge(
            wrong_time,
            &signed_at(2, wrong_time, NOTES, "key", &some_inline("ahead"))
        ),
        MergeOutcome::New
    );
    announced(&mut author);
    assert!(!author.is_clock_behind(after(MINUTE)));
    author.redate(after(MINUTE));
    let again = announced(&mut author);
    assert_eq!(
        again
            .iter()
            .map(|signed| signed.version().time())
            .collect::<Vec<_>>(),
        [after(MINUTE)]
    );
}

#[test]
fn order_of_counter_shards_and_tombstones_survives_clock_rollback() {
    let mut store = store(1);
    // Half of the other authors have only old entries, so E-7.4 does not detect the slow clock.
    let old = signed_at(3, UnixMillis(T0.0 - 9 * DAY), NOTES, "key", &None);
    let tombstone = signed_at(2, T0, KARMA, "added", &None);
    let increment = signed_at(2, T0, KARMA, "deleted", &shard(7, 1));
    merge_at(&mut store, T0, &[old, tombstone, increment]);
    assert!(store.increment(after(1), KARMA, "added", 5).is_ok());
    assert!(store.delete(after(1), KARMA, "deleted").is_ok());
    store.redate(UnixMillis(T0.0 - DAY));
    assert_eq!(store.counter(KARMA, "added"), 5);
    assert_eq!(store.counter(KARMA, "deleted"), 0);
    assert_consistent(&store);
}

#[test]
fn deferred_entries_are_dropped_once_their_author_writes_with_a_correct_clock() {
    let mut store = store(1);
    let [first, second, third] =
        [1, 2, 3].map(|days| signed_at(2, after(days * DAY), NOTES, "key", &some_inline("x")));
    for signed in [&first, &second, &third] {
        assert_eq!(store.merge(T0, signed), MergeOutcome::Deferred);
    }
    // Neither a forgery nor an entry that becomes due shows that the clock has been corrected.
    let current = signed_at(2, after(DAY), NOTES, "other", &some_inline("x"));
    let outcome = store.merge(after(DAY), &forged(&current));
    assert_eq!(outcome, MergeOutcome::InvalidSignature);
    store.handle_timeout(after(DAY));
    assert_eq!(store.merge(after(2 * DAY), &second), MergeOutcome::Replaced);
    assert!(store.deferred().any(|signed| *signed == third));

    assert_eq!(store.merge(after(2 * DAY), &current), MergeOutcome::New);
    assert!(store.deferred().all(|signed| *signed != third));
    assert_consistent(&store);
}

#[test]
fn future_entries_in_the_tree_give_way_unless_the_local_clock_seems_slow() {
    for is_slow in [false, true] {
        let mut store = store(1);
        let (ahead, value) = (after(DAY), some_inline("x"));
        let other = signed_at(3, if is_slow { ahead } else { T0 }, NOTES, "key", &value);
        let marker = floor_at(2, ahead, EntryVersion::at(after(DAY / 2)));
        let future = signed_at(2, ahead, NOTES, "collected", &value);
        merge_at(&mut store, ahead, &[other.clone(), marker, future]);

        let current = signed_at(2, T0, NOTES, "key", &value);
        let outcome = store.merge(T0, &current);
        if is_slow {
            assert_eq!((outcome, store.len()), (MergeOutcome::Superseded, 3));
        } else {
            let mut expected = super::store(1);
            merge_at(&mut expected, T0, &[other, current]);
            assert_eq!(store.root(), expected.root());
        }
        assert_consistent(&store);
    }
}

#[test]
fn root_at_a_cutoff_includes_the_entries_that_were_rewritten_after_a_fast_clock() {
    let mut store = store(1);
    put(&mut store, after(DAY), NOTES, "key", "value");
    store.redate(T0);
    let root = store.root();
    put(&mut store, after(2 * MINUTE), NOTES, "later", "value");
    assert_eq!(store.root_at(EntryVersion::at(after(MINUTE))), Some(root));
}

#[test]
fn blob_is_fetched_for_an_entry_that_fits_once_the_future_entries_are_dropped() {
    let (mut store, value) = (store(1), some_inline("x"));
    let quota = Quota {
        max_entries: 1,
        ..Quota::default()
    };
    set_quota(&mut store, quota);
    let future = ["a", "b"].map(|key| signed_at(2, after(DAY), NOTES, key, &value));
    merge_at(&mut store, T0, &[signed_at(3, T0, NOTES, "key", &value)]);
    merge_at(&mut store, after(DAY), &future);
    let current = signed_at(2, T0, NOTES, "c", &value);
    assert!(store.would_keep(T0, &current));
    assert_eq!(store.merge(T0, &current), MergeOutcome::New);
    assert_consistent(&store);
}
