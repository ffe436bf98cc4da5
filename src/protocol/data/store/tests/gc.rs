//! Tests of garbage collection with GC floors, the versions up to which an author declares its
//! entries void (E-8 to E-10, E-12).

use super::*;

#[test]
fn gc_bounds_tombstones_and_keeps_live_values() {
    let [mut author, mut other] = [1, 2].map(store);
    let (mut max_len, mut first) = (0, None);
    for day in 0..365 {
        let now = after(day * DAY);
        for key in 10 * day..10 * day + 10 {
            if key >= 90 {
                // Delete the oldest keys, so that 90 remain.
                author
                    .delete(now, NOTES, &alloc::format!("{}", key - 90 + 20))
                    .expect("key exists");
            }
            author
                .write(
                    now,
                    NOTES,
                    &alloc::format!("{}", key + 20),
                    inline("x"),
                    None,
                )
                .expect("write is within the quota");
        }
        if day == 0 {
            author
                .write(now, NOTES, "first", inline("x"), None)
                .expect("write is within the quota");
        }
        collect(&mut author, now);
        for signed in announced(&mut author) {
            first = first.or(Some(signed.clone()));
            let _ = other.merge(now, &signed);
        }
        assert_eq!(author.root(), other.root(), "{day}");
        max_len = max_len.max(author.len());
    }
    let now = after(365 * DAY);
    // 91 values, and the tombstones of the retention period and of the time until a renewal pays.
    assert!(max_len < 91 + 300 + 100, "{max_len}");
    assert_eq!(
        (
            other.scan(now, NOTES, "", None).count(),
            text(other.get(now, NOTES, Some(&id(1)), "first"))
        ),
        (91, Some("x".into()))
    );
    // A replayed entry from below the floor is not resurrected.
    let first = first.expect("entries were announced");
    assert_eq!(
        (other.merge(now, &first), author.merge(now, &first)),
        (MergeOutcome::Superseded, MergeOutcome::Superseded)
    );
    assert_consistent(&other);
}

/// Returns the store of bot 1 in a community with bot 2. Bot 1 has deleted the keys `0` to `6`,
/// which puts it under pressure.
fn store_under_pressure() -> EntryStore {
    let mut store = store_with(1, Arc::new(InsecureCrypto), &[1, 2]);
    set_quota(&mut store, SMALL_QUOTA);
    for key in ["0", "1", "2", "3", "4", "5", "6"] {
        put(&mut store, T0, TOPICS, key, "x");
        store.delete(T0, TOPICS, key).expect("key exists");
    }
    store
}

fn acknowledgement(at: UnixMillis, version: EntryVersion) -> SignedEntry {
    signed_at(
        2,
        at,
        Namespace::GC,
        MARKER_KEY,
        &marker_value(EntryVersion(0), version),
    )
}

fn own_entries(store: &EntryStore) -> u64 {
    store.index.total_usage(&id(1)).entries
}

#[test]
fn tombstone_of_shared_key_is_kept_until_all_members_acknowledge_it() {
    let mut store = store_under_pressure();
    assert!(store.take_confirmation_request());
    let now = after(400 * DAY);
    collect(&mut store, now);
    assert_eq!(own_entries(&store), 7);
    let (acknowledged, confirmed) = (store.newest(), store.newest());
    merge_at(&mut store, now, &[acknowledgement(now, acknowledged)]);
    store.collect_garbage(now, confirmed);
    assert_eq!(
        own_entries(&store),
        7,
        "the confirmed root must cover the acknowledgement"
    );
    collect(&mut store, now);
    assert_eq!(
        own_entries(&store),
        5,
        "only as much is collected as relieves the pressure"
    );
}

#[test]
fn garbage_collection_keeps_tombstone_that_hides_another_authors_value() {
    let mut store = store_under_pressure();
    let old = signed_at(2, UnixMillis(T0.0 - 1), TOPICS, "0", &some_inline("old"));
    let marker = acknowledgement(after(1), store.newest());
    merge_at(&mut store, T0, &[old, marker]);
    for _ in 0..2 {
        collect(&mut store, after(DAY));
    }
    assert_eq!(
        (
            own_entries(&store),
            store.get(after(DAY), TOPICS, None, "0")
        ),
        (5, None)
    );
}

#[test]
fn member_acknowledges_only_while_another_is_under_pressure() {
    let mut entries = announced(&mut store_under_pressure());
    let mut other = store_with(2, Arc::new(InsecureCrypto), &[1, 2]);
    set_quota(&mut other, SMALL_QUOTA);
    let last = entries.split_off(12);
    merge_at(&mut other, T0, &entries);
    collect(&mut other, T0);
    assert_eq!(announced(&mut other), []);
    merge_at(&mut other, T0, &last);
    collect(&mut other, T0);
    assert_eq!(
        other.index.marker(&id(2)).map(|marker| marker.acknowledged),
        Some(last[1].version())
    );
}

#[test]
fn hidden_value_is_kept_for_retention_period_even_if_tombstone_is_backdated() {
    let mut store = store(1);
    put(&mut store, T0, TOPICS, "a", "precious");
    merge_at(
        &mut store,
        after(100 * DAY),
        &[signed_at(4, after(1), TOPICS, "a", &None)],
    );
    for (day, kept) in [(129, 1), (130, 0)] {
        collect(&mut store, after(day * DAY));
        assert_eq!(own_entries(&store), kept, "day {day}");
    }
}

#[test]
fn floor_is_raised_only_after_renewals_are_confirmed() {
    let mut store = store(1);
    put(&mut store, T0, NOTES, "needed", "x");
    for key in (0..50).map(|key| alloc::format!("{key}")) {
        put(&mut store, T0, NOTES, &key, "x");
        store.delete(T0, NOTES, &key).expect("key exists");
    }
    let (now, confirmed) = (after(31 * DAY), store.newest());
    for _ in 0..2 {
        store.collect_garbage(now, confirmed);
        assert_eq!(own_entries(&store), 51);
        assert!(store.take_confirmation_request());
    }
    collect(&mut store, now);
    assert_eq!(
        (own_entries(&store), store.take_confirmation_request()),
        (1, false)
    );
}

#[test]
fn long_expired_value_becomes_tombstone_that_hides_older_write() {
    let mut store = store(1);
    assert!(
        store
            .write(T0, TOPICS, "a", inline("x"), Some(after(1)))
            .is_ok()
    );
    let now = after(31 * DAY);
    collect(&mut store, now);
    assert!(matches!(&stored_entries(&store)[..], [signed] if signed.is_tombstone()));
    merge_at(
        &mut store,
        now,
        &[signed_at(
            2,
            UnixMillis(T0.0 - 1),
            TOPICS,
            "a",
            &some_inline("older"),
        )],
    );
    assert_eq!(store.get(now, TOPICS, None, "a"), None);
}

#[test]
fn write_dated_before_garbage_collection_cutoff_fails_with_clock_error() {
    let mut store = store(1);
    put(&mut store, T0, NOTES, "a", "x");
    store.delete(T0, NOTES, "a").expect("key exists");
    collect(&mut store, after(31 * DAY));
    assert_eq!(
        store.write(UnixMillis(T0.0 - DAY), NOTES, "a", inline("x"), None),
        Err(WriteError::ClockBehind)
    );
    // Within the tolerated skew, the version is raised above the floor.
    let signed = put(&mut store, UnixMillis(T0.0 - MINUTE), NOTES, "a", "x");
    assert!(!store.is_below_floor(&signed));
}
