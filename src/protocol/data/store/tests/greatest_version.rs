//! Tests that a member which signs the greatest possible version harms only its own entries (E-5).

use super::*;
use crate::protocol::data::clock::LAST_USABLE_VERSION;

const GREATEST: EntryVersion = EntryVersion(VERSION_LIMIT.0 - 1);

/// Signs an entry of the test bot `seed` that has the greatest version, and is dated `at`.
fn greatest(
    seed: u8,
    at: UnixMillis,
    names: (Namespace, &str),
    value: &Option<Value>,
) -> SignedEntry {
    renewed(seed, [GREATEST, EntryVersion::at(at)], None, names, value)
}

fn greatest_floor(seed: u8, at: UnixMillis) -> SignedEntry {
    let floor = marker_value(EntryVersion(GREATEST.0 - 1));
    greatest(seed, at, (Namespace::GC, MARKER_KEY), &floor)
}

/// Returns a value, a tombstone, a shard and a counter's tombstone of bot 4, and its marker.
fn attack(at: UnixMillis) -> [SignedEntry; 5] {
    [
        greatest(4, at, (TOPICS, "written"), &some_inline("theirs")),
        greatest(4, at, (TOPICS, "deleted"), &None),
        greatest(4, at, (KARMA, "written"), &shard(7, 100)),
        greatest(4, at, (KARMA, "deleted"), &None),
        greatest_floor(4, at),
    ]
}

#[test]
fn greatest_version_gives_no_advantage_over_other_authors() {
    let mut store = synchronised_store(1);
    merge_at(&mut store, T0, &attack(T0));
    assert_eq!(store.newest(), EntryVersion::at(T0));
    assert!(!store.may_have_future_entries(T0) && !store.has_future_entry_of_others(T0));
    assert_eq!(store.root_at(EntryVersion::at(T0)), Some(store.root()));

    let now = after(1);
    put(&mut store, now, TOPICS, "written", "mine");
    put(&mut store, now, TOPICS, "deleted", "mine");
    assert!(store.delete(now, KARMA, "written").is_ok());
    assert!(store.increment(now, KARMA, "deleted", 5).is_ok());
    for signed in announced(&mut store) {
        assert_eq!((signed.version().time(), signed.since().time()), (now, now));
    }

    // Nothing changes when time passes and garbage is collected.
    for days in [0, 90] {
        let now = after(1 + days * DAY);
        run_for_days(&mut store, days, now);
        for key in ["written", "deleted"] {
            assert_eq!(text(store.get(now, TOPICS, None, key)), Some("mine".into()));
        }
        let totals = ["written", "deleted"].map(|key| store.counter(KARMA, key));
        assert_eq!(totals, [0, 5]);
    }
    assert_consistent(&store);
}

#[test]
fn removal_voids_entries_and_floors_with_the_greatest_version() {
    let honest = [
        signed_at(2, T0, TOPICS, "written", &some_inline("honest")),
        signed_at(2, T0, TOPICS, "deleted", &some_inline("honest")),
        signed_at(2, T0, KARMA, "deleted", &shard(7, 1)),
    ];
    let before_cutoff = [
        signed_at(4, after(1), TOPICS, "written", &some_inline("replaced")),
        signed_at(4, after(1), NOTES, "key", &some_inline("below the floor")),
    ];
    // A cutoff of 0 also voids an attack that is backdated.
    for (cutoff, attacked_at, kept) in [
        (after(MINUTE), after(MINUTE + 1), &before_cutoff[..]),
        (UnixMillis(0), after(MINUTE + 1), &[]),
        (UnixMillis(0), UnixMillis(0), &[]),
    ] {
        let (mut attacked, mut expected) = (store(1), store(1));
        let now = after(2 * MINUTE);
        for entries in [&honest[..], &before_cutoff, &attack(attacked_at)] {
            merge_at(&mut attacked, now, entries);
        }
        attacked.set_policy(now, policy_without_4(Some(cutoff)));
        for signed in attack(attacked_at) {
            let outcome = attacked.merge(now, &signed);
            assert_eq!(outcome, MergeOutcome::Rejected(RejectReason::AfterCutoff));
        }

        merge_at(&mut expected, now, &honest);
        merge_at(&mut expected, now, kept);
        assert_eq!(stored_entries(&attacked), stored_entries(&expected));
        assert_consistent(&attacked);
    }
}

#[test]
fn flood_with_the_greatest_version_evicts_only_entries_of_its_author() {
    let value = some_inline("x");
    let flood = (0..100).map(|key| greatest(4, T0, (TOPICS, &alloc::format!("{key}")), &value));
    let flood: Vec<SignedEntry> = flood.collect();
    let honest = signed_at(2, T0, TOPICS, "honest", &value);
    let orders = [flood.clone(), flood.into_iter().rev().collect()];
    let roots = orders.map(|flood| {
        let mut store = store(1);
        set_quota(&mut store, SMALL_QUOTA);
        merge_at(&mut store, T0, core::slice::from_ref(&honest));
        for signed in &flood {
            let _ = store.merge(T0, signed);
        }
        let entries = [2, 4].map(|seed| store.index.total_usage(&id(seed)).entries);
        assert_eq!(entries, [1, 2 * SMALL_QUOTA.max_entries]);
        assert_consistent(&store);
        store.root()
    });
    assert_eq!(roots[0], roots[1]);
}

#[test]
fn bot_whose_key_has_signed_the_greatest_version_reads_but_signs_nothing() {
    let value = greatest(1, T0, (NOTES, "key"), &some_inline("stolen"));
    for stolen in [value, greatest_floor(1, T0)] {
        let mut store = store(1);
        put(&mut store, after(1), NOTES, "key", "mine");
        put(&mut store, after(DAY), NOTES, "early", "mine");
        drain(&mut store);
        let theirs = signed_at(2, T0, TOPICS, "key", &some_inline("theirs"));
        merge_at(&mut store, after(1), &[stolen, theirs]);

        let result = store.write(after(2), NOTES, "key", inline("lost"), None);
        assert_eq!(result, Err(WriteError::VersionsExhausted));
        store.redate(after(2));
        store.set_synchronised();
        run_for_days(&mut store, 90, after(90 * DAY));
        assert_eq!(announced(&mut store), []);
        assert!(store.get(after(90 * DAY), TOPICS, None, "key").is_some());
        assert_consistent(&store);
    }
}

#[test]
fn collection_that_reaches_the_last_usable_version_completes() {
    let mut store = synchronised_store(1);
    set_quota(&mut store, SMALL_QUOTA);
    put(&mut store, T0, NOTES, "kept", "x");
    let dates = [
        EntryVersion(LAST_USABLE_VERSION.0 - 1),
        EntryVersion::at(T0),
    ];
    for key in 0..7 {
        let key = alloc::format!("{key}");
        merge_at(
            &mut store,
            T0,
            &[renewed(1, dates, None, (NOTES, &key), &None)],
        );
    }
    put(&mut store, T0, NOTES, "last", "x");
    for key in ["kept", "last"] {
        assert!(store.get(T0, NOTES, Some(&id(1)), key).is_some());
    }
    let result = store.write(T0, NOTES, "more", inline("x"), None);
    assert_eq!(result, Err(WriteError::VersionsExhausted));
    assert_consistent(&store);
}

#[test]
fn absurd_clock_does_not_use_up_the_versions() {
    let mut store = store(1);
    // The host passes microseconds, or the last millisecond that a version can express.
    for absurd in [UnixMillis(T0.0 * 1_000), GREATEST.time()] {
        let result = store.write(absurd, NOTES, "key", inline("x"), None);
        assert_eq!(result, Err(WriteError::VersionsExhausted));
    }
    let signed = put(&mut store, T0, NOTES, "key", "x");
    assert_eq!(signed.version().time(), T0);
}
