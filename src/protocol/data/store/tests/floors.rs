//! Tests of garbage collection with GC floors, the versions up to which an author declares its
//! entries void (E-8 to E-10).

use super::*;

#[test]
fn gc_bounds_tombstones_and_keeps_live_values() {
    let quota = Quota {
        entries: 100,
        bytes: 10_000,
        writes_per_hour: 1_000,
    };
    let namespaces = Namespaces::default()
        .declare("notes", MergePolicy::PerAuthor, quota)
        .expect("arguments are valid");
    let crypto = Arc::new(InsecureCrypto);
    let [mut author, mut other] = [1, 2].map(|seed| {
        let mut store = EntryStore::new(
            crypto.clone(),
            identity(seed),
            community(),
            namespaces.clone(),
        );
        store.set_members(Members::new([id(1), id(2)]));
        store
    });
    let (mut max_len, mut first) = (0, None);
    for day in 0..365 {
        let now = after(day * DAY);
        for key in 10 * day..10 * day + 10 {
            if key >= 90 {
                // Delete the oldest keys, so that 90 remain.
                author
                    .delete(now, "notes", &alloc::format!("{}", key - 90 + 20))
                    .expect("key exists");
            }
            author
                .write(
                    now,
                    "notes",
                    &alloc::format!("{}", key + 20),
                    inline("x"),
                    None,
                )
                .expect("write is within the quota");
        }
        if day == 0 {
            author
                .write(now, "notes", "first", inline("x"), None)
                .expect("write is within the quota");
        }
        author.collect_garbage(now);
        for signed in announced(&mut author) {
            first = first.or(Some(signed.clone()));
            let _ = other.merge(now, &signed);
        }
        assert_eq!(author.root(), other.root(), "{day}");
        max_len = max_len.max(author.len());
    }
    let now = after(365 * DAY);
    assert!(max_len < 180, "{max_len}");
    assert_eq!(
        (
            other.list(now, "notes").count(),
            text(other.get(now, "notes", Some(&id(1)), "first"))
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

#[test]
fn garbage_collection_keeps_tombstone_that_hides_another_authors_value() {
    let mut store = store(1);
    let old = signed_at(2, T0, "topics", "a", &some_inline("old"));
    assert_eq!(store.merge(T0, &old), MergeOutcome::New);
    store.delete(after(1), "topics", "a").expect("key exists");
    store.collect_garbage(after(3 * DAY));
    assert_eq!(
        (store.len(), store.get(after(3 * DAY), "topics", None, "a")),
        (2, None)
    );
    assert_eq!(
        store.merge(
            after(4 * DAY),
            &signed_at(2, after(4 * DAY), "topics", "a", &None)
        ),
        MergeOutcome::Replaced
    );
    store.collect_garbage(after(5 * DAY));
    assert_eq!(
        store.len(),
        2,
        "only the floor and the other author's tombstone must remain"
    );
}

#[test]
fn invalid_garbage_collection_markers_are_rejected() {
    let mut store = store(1);
    let now = after(9 * DAY);
    let floor = EntryVersion::at(after(7 * DAY));
    let at = EntryVersion::at(now);
    for signed in [
        floor_at(2, now, "notes", EntryVersion(floor.0 + (1 << 16))),
        floor_at(2, now, "nowhere", floor),
        floor_at(2, now, "floor", floor),
        floor_at(2, UnixMillis(now.0 + 11 * MINUTE), "notes", floor),
        signed_at(2, now, "floor", "notes", &some_inline("short")),
        signed_at(2, now, "floor", "notes", &None),
        signed_with_expiry(
            2,
            at,
            Some(after(99 * DAY)),
            "floor",
            "notes",
            &Some(u64_value(floor.0)),
        ),
    ] {
        assert_eq!(
            store.merge(now, &signed),
            MergeOutcome::Rejected,
            "{signed:?}"
        );
    }
    assert_eq!((store.len(), store.deferred().count()), (0, 0));
    assert_eq!(
        store.merge(now, &floor_at(2, now, "notes", floor)),
        MergeOutcome::New
    );
}

#[test]
fn write_dated_before_garbage_collection_cutoff_fails_with_clock_error() {
    let mut store = store(1);
    store
        .write(T0, "notes", "a", inline("x"), None)
        .expect("write is within the quota");
    store.delete(T0, "notes", "a").expect("key exists");
    store.collect_garbage(after(3 * DAY));
    assert_eq!(
        store.write(UnixMillis(T0.0 - DAY), "notes", "a", inline("x"), None),
        Err(WriteError::ClockBehind)
    );
    assert!(
        store
            .write(after(2 * DAY), "notes", "a", inline("x"), None)
            .is_ok()
    );
}
