//! Tests that the store enforces per-member quotas, both on local writes and on received
//! entries (E-4).

use super::gc::has_collected;
use super::*;
use crate::protocol::data::store::write::LocalWrite;

/// Tests a flood of values and tombstones, each in a namespace of its own.
#[test]
fn store_keeps_same_entries_of_over_quota_author_in_any_arrival_order() {
    let signed_entries: Vec<SignedEntry> = (0..200)
        .map(|n| {
            signed_at(
                2,
                after(n),
                Namespace::per_author(&alloc::format!("tiny-{n}")),
                &alloc::format!("{n}"),
                &some_inline("flood").filter(|_| n % 2 == 0),
            )
        })
        .collect();
    let honest = signed_at(3, T0, NOTES, "key", &some_inline("honest"));
    let mut roots = Vec::new();
    for backwards in [false, true] {
        let crypto = Arc::new(CountingCrypto::default());
        let mut store = store_with(1, crypto.clone(), &[1, 2, 3]);
        set_quota(&mut store, SMALL_QUOTA);
        assert_eq!(store.merge(T0, &honest), MergeOutcome::New);
        let order: Vec<&SignedEntry> = if backwards {
            signed_entries.iter().rev().collect()
        } else {
            signed_entries.iter().collect()
        };
        let outcomes: Vec<MergeOutcome> =
            order.iter().map(|signed| store.merge(T0, signed)).collect();
        assert!(outcomes.iter().all(|outcome| matches!(
            outcome,
            MergeOutcome::New | MergeOutcome::Rejected(RejectReason::OverQuota)
        )));
        assert_eq!(store.len(), 1 + 2 * SMALL_QUOTA.max_entries as usize);
        // Entries that are too old to be kept are rejected before their signatures are verified.
        assert_eq!(crypto.verifications(), if backwards { 9 } else { 201 });
        assert_consistent(&store);
        roots.push(store.root());
    }
    assert_eq!(roots[0], roots[1]);
}

#[test]
fn full_share_admits_an_old_marker_but_no_old_entry() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    write_keys(&mut store, 8, 9, &None);
    assert_eq!(
        store.merge(T0, &signed_at(4, after(1), NOTES, "a", &None)),
        MergeOutcome::Rejected(RejectReason::OverQuota)
    );
    merge_at(&mut store, T0, &[floor_at(4, after(1), date(0))]);
}

#[test]
fn replaced_entry_makes_room_only_once() {
    let mut store = store(1);
    receive(&mut store, 2, 0, NOTES, "a", some_inline("x"));
    let size = store.index.total_usage(&id(2)).bytes;
    set_quota(&mut store, Quota::new(100, size));
    receive(&mut store, 2, 9, NOTES, "b", some_inline("x"));
    assert_eq!(
        store.merge(
            T0,
            &signed_at(2, after(1), NOTES, "a", &some_inline("longer"))
        ),
        MergeOutcome::Rejected(RejectReason::OverQuota)
    );
}

#[test]
fn local_writes_respect_quota_over_all_namespaces() {
    let mut store = store(1);
    set_quota(&mut store, Quota::new(4, 1_000));
    let write = |store: &mut EntryStore, namespace, key: &str, length: usize| {
        store
            .write(T0, namespace, key, inline(&"x".repeat(length)), None)
            .map(|_| ())
    };
    for key in ["a", "b", "c", "d"] {
        assert_eq!(write(&mut store, NOTES, key, 50), Ok(()));
    }
    assert_eq!(
        write(&mut store, TOPICS, "e", 1),
        Err(WriteError::EntryQuotaExceeded(4))
    );
    // Each of these entries has 132 bytes besides its value.
    assert_eq!(write(&mut store, NOTES, "a", 322), Ok(()));
    assert_eq!(
        write(&mut store, NOTES, "a", 323),
        Err(WriteError::ByteQuotaExceeded(1_000))
    );
    for (deleted, key) in ["a", "b", "c", "d"].into_iter().zip(["e", "f", "g", "h"]) {
        store.delete(T0, NOTES, deleted).expect("key exists");
        assert_eq!(write(&mut store, NOTES, key, 50), Ok(()));
    }
    store.delete(T0, NOTES, "e").expect("key exists");
    assert_eq!(write(&mut store, NOTES, "i", 1), Ok(()));
    assert_eq!(
        Vec::from_iter(store.scan_keys(NOTES, "", None)),
        ["f", "g", "h", "i"]
    );
    assert_consistent(&store);
}

#[test]
fn deletion_counts_until_the_live_entry_that_it_hides_is_collected() {
    let mut store = store(1);
    set_quota(&mut store, Quota::new(1, 1 << 20));
    let values = ["a", "b"].map(|key| signed_at(2, T0, TOPICS, key, &some_inline("x")));
    merge_at(&mut store, T0, &values);
    let tombstone = store.delete(T0, TOPICS, "a").expect("key exists");
    assert_eq!(
        Vec::from_iter(store.held_usage()),
        [(id(2), QuotaUsage::of(&tombstone))]
    );
    assert_eq!(
        store.delete(T0, TOPICS, "b"),
        Err(WriteError::EntryQuotaExceeded(1))
    );
    merge_at(
        &mut store,
        T0,
        &[floor_at(2, after(1), values[0].version())],
    );
    assert_eq!(store.counted_usage(), QuotaUsage::default());
    // A late or backdated value is hidden too, but must not use this bot's quota.
    let late = signed_at(3, T0, TOPICS, "a", &some_inline("late"));
    merge_at(&mut store, T0, &[late]);
    assert_eq!(store.counted_usage(), QuotaUsage::default());
    assert_eq!(store.get(T0, TOPICS, None, "a"), None);
}

#[test]
fn deletion_still_counts_after_its_value_was_evicted_ahead_of_a_renewal() {
    for is_renewed in [true, false] {
        let mut store = store(1);
        set_quota(&mut store, SMALL_QUOTA);
        let value = signed_at(2, T0, TOPICS, "a", &some_inline("x"));
        merge_at(&mut store, T0, core::slice::from_ref(&value));
        store.delete(T0, TOPICS, "a").expect("key exists");
        // A session delivers these in an arbitrary order, and then the marker.
        let others = (1..=8).map(|n| signed_at(2, after(n), NOTES, &alloc::format!("{n}"), &None));
        merge_at(&mut store, T0, &Vec::from_iter(others));
        if is_renewed {
            let versions = [EntryVersion::at(after(9)), value.since()];
            let renewal = renewed(2, versions, None, (TOPICS, "a"), &value.value());
            merge_at(&mut store, T0, &[renewal]);
        }
        merge_at(
            &mut store,
            T0,
            &[floor_at(2, after(10), EntryVersion::at(after(2)))],
        );
        assert_eq!(store.counted_usage().entries, u64::from(is_renewed));
    }
}

#[test]
fn expired_value_counts_while_it_hides_the_value_that_it_overwrote() {
    let mut store = store(1);
    let old = signed_at(2, T0, TOPICS, "a", &some_inline("old"));
    merge_at(&mut store, T0, &[old]);
    for key in ["a", "b"] {
        let result = store.write(T0, TOPICS, key, inline("x"), Some(after(1)));
        assert!(result.is_ok());
    }
    store.handle_timeout(after(1));
    let held = store.held_usage();
    let held = Vec::from_iter(held.map(|(member, usage)| (member, usage.entries)));
    assert_eq!(
        (store.counted_usage().entries, held),
        (1, [(id(2), 1)].into())
    );
}

#[test]
fn keys_that_others_deleted_or_overwrote_or_that_expired_free_the_quota() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    for key in ["a", "b", "c"] {
        put(&mut store, T0, TOPICS, key, "x");
    }
    assert!(
        store
            .write(T0, TOPICS, "d", inline("x"), Some(after(9)))
            .is_ok()
    );
    merge_at(
        &mut store,
        T0,
        &[
            signed_at(2, after(1), TOPICS, "a", &None),
            signed_at(2, after(1), TOPICS, "b", &some_inline("y")),
        ],
    );
    for key in ["e", "f", "g"] {
        put(&mut store, after(9), TOPICS, key, "x");
    }
    // Taking a key back counts again.
    assert_eq!(
        store.write(after(9), TOPICS, "b", inline("x"), None),
        Err(WriteError::EntryQuotaExceeded(4))
    );
    assert_consistent(&store);
}

#[test]
fn bot_over_lowered_quota_can_overwrite_and_delete_but_not_add() {
    let mut store = store(1);
    for key in ["a", "b", "c", "d", "e", "f"] {
        put(&mut store, T0, NOTES, key, "x");
    }
    set_quota(&mut store, SMALL_QUOTA);
    put(&mut store, T0, NOTES, "a", "y");
    assert!(store.delete(T0, NOTES, "b").is_ok());
    assert_eq!(
        store.write(T0, NOTES, "g", inline("x"), None),
        Err(WriteError::EntryQuotaExceeded(4))
    );
}

#[test]
fn there_is_no_room_for_a_write_that_would_evict_needed_entries() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    for key in 0..8 {
        receive(&mut store, 1, 0, NOTES, &format!("{key}"), some_inline("x"));
    }
    for (key, fits) in [("0", true), ("8", false)] {
        let signed = signed_at(1, T0, NOTES, key, &some_inline("x"));
        assert_eq!(store.make_room(T0, &LocalWrite::renewal(&signed)), fits);
    }
}

#[test]
fn deletion_counts_for_a_value_that_arrives_later_only_before_the_first_synchronisation() {
    for (mut store, counts) in [(store(1), true), (synchronised_store(1), false)] {
        receive(&mut store, 1, 1, TOPICS, "a", None);
        receive(&mut store, 2, 0, TOPICS, "a", some_inline("x"));
        assert_eq!(store.counted_usage().entries, u64::from(counts));
        assert_eq!(store.held_usage().count(), usize::from(counts));
    }
}

/// E-10.5
#[test]
fn backdated_value_uses_no_quota_of_an_intact_bot_that_gets_replayed_or_forged_own_entries() {
    let mut store = store(1);
    let replaced = put(&mut store, after(1), TOPICS, "a", "x");
    store.delete(after(2), TOPICS, "a").unwrap();
    let deletion = stored_entries(&store).remove(0);
    let forgery = forged(&signed_at(1, after(3), TOPICS, "b", &None));

    assert_eq!(store.merge(T0, &replaced), MergeOutcome::Superseded);
    assert_eq!(store.merge(T0, &deletion), MergeOutcome::Duplicate);
    assert_eq!(store.merge(T0, &forgery), MergeOutcome::InvalidSignature);
    receive(&mut store, 2, 0, TOPICS, "a", some_inline("backdated"));
    assert_eq!(store.counted_usage().entries, 0);
}

/// E-10.5
#[test]
fn evicted_own_entry_is_no_sign_of_lost_state() {
    let mut store = store(1);
    let evicted = put(&mut store, T0, NOTES, "oldest", "x");
    add_tombstones(&mut store, after(1), 0..8);
    set_quota(&mut store, SMALL_QUOTA);
    let refusal = MergeOutcome::Rejected(RejectReason::OverQuota);
    assert_eq!(store.merge(after(1), &evicted), refusal);

    // The collection that makes room also voids the entry.
    put(&mut store, after(2), NOTES, "newest", "x");
    assert_eq!(store.merge(after(2), &evicted), MergeOutcome::Superseded);
    assert!(!store.is_restored());
}

#[test]
fn bot_at_its_quota_can_neither_reuse_a_spare_entry_nor_hide_a_value() {
    let mut store = store(1);
    put(&mut store, T0, NOTES, "a", "x");
    put(&mut store, T0, TOPICS, "a", "x");
    receive(&mut store, 2, 1, TOPICS, "a", some_inline("y"));
    set_quota(&mut store, Quota::new(1, 1 << 20));
    let error = Err(WriteError::EntryQuotaExceeded(1));
    assert_eq!(store.write(T0, TOPICS, "a", inline("z"), None), error);
    assert_eq!(store.delete(T0, TOPICS, "a"), error);
}

#[test]
fn member_holds_only_the_deletions_that_hide_its_live_entries() {
    for (ms, value) in [(1, None), (9, some_inline("later"))] {
        let mut store = store(1);
        receive(&mut store, 2, 0, TOPICS, "a", some_inline("x"));
        store
            .write(after(2), TOPICS, "a", inline("y"), Some(after(3)))
            .unwrap();
        assert_eq!(store.held_usage().count(), 0);
        store.handle_timeout(after(3));
        assert_eq!(store.held_usage().count(), 1);
        merge_at(
            &mut store,
            after(9),
            &[signed_at(2, after(ms), TOPICS, "a", &value)],
        );
        assert_eq!(store.held_usage().count(), 0);
    }
}

#[test]
fn renewal_does_not_make_a_spare_deletion_count() {
    let mut store = synchronised_store(1);
    receive(&mut store, 1, 1, TOPICS, "a", None);
    receive(&mut store, 2, 0, TOPICS, "a", some_inline("x"));
    merge_at(
        &mut store,
        T0,
        &[renewed(1, [date(2), date(1)], None, (TOPICS, "a"), &None)],
    );
    assert_eq!(store.counted_usage().entries, 0);
}

#[test]
fn expired_value_that_hides_a_late_arrival_neither_counts_nor_is_garbage() {
    let mut store = synchronised_store(1);
    store
        .write(after(1), TOPICS, "a", inline("x"), Some(after(2)))
        .unwrap();
    receive(&mut store, 2, 0, TOPICS, "a", some_inline("older"));
    store.handle_timeout(after(2));
    assert_eq!(store.counted_usage().entries, 0);

    run_for_days(&mut store, 100, after(2));
    assert!(!has_collected(&store));
}

#[test]
fn failed_write_leaves_store_unchanged() {
    let mut store = store(1);
    let now = T0;
    let long = Value::Blob {
        length: 65_025,
        hash: crate::protocol::data::ValueHash([0; 32]),
    };
    for (namespace, key, value, expiry, error) in [
        (KARMA, "key", inline("x"), None, WriteError::WrongMergeKind),
        (NOTES, "", inline("x"), None, WriteError::InvalidKey),
        (NOTES, "a\nb", inline("x"), None, WriteError::InvalidKey),
        (
            NOTES,
            &"k".repeat(513),
            inline("x"),
            None,
            WriteError::InvalidKey,
        ),
        (
            NOTES,
            "key",
            inline(&"x".repeat(1_025)),
            None,
            WriteError::ValueTooLarge,
        ),
        (NOTES, "key", long, None, WriteError::ValueTooLarge),
        (
            NOTES,
            "key",
            inline("x"),
            Some(now),
            WriteError::AlreadyExpired,
        ),
    ] {
        assert_eq!(store.write(now, namespace, key, value, expiry), Err(error));
    }
    assert_eq!(store.delete(now, NOTES, "key"), Err(WriteError::NotFound));
    store.set_policy(now, policy(&[2]));
    assert_eq!(
        store.write(now, NOTES, "key", inline("x"), None),
        Err(WriteError::NotAMember)
    );
    assert_eq!((store.len(), drain(&mut store)), (0, Vec::new()));
}

#[test]
fn value_must_suit_its_representation() {
    let blob = |length| Value::Blob {
        length,
        hash: ValueHash([0; 32]),
    };
    for (value, is_valid) in [
        (inline(&"x".repeat(1_024)), true),
        (inline(&"x".repeat(1_025)), false),
        (blob(1_024), false),
        (blob(1_025), true),
        (blob(65_024), true),
        (blob(65_025), false),
    ] {
        assert_eq!(
            store(1).write(T0, NOTES, "a", value, None).is_ok(),
            is_valid
        );
    }
}

#[test]
fn invalid_entries_leave_store_unchanged() {
    let mut store = store(1);
    let foreign = signed_at(9, T0, NOTES, "key", &some_inline("x"));
    assert_eq!(
        store.merge(T0, &foreign),
        MergeOutcome::Rejected(RejectReason::UnknownAuthor)
    );
    for at in [T0, after(DAY)] {
        let forged = forged(&signed_at(2, at, NOTES, "key", &some_inline("x")));
        assert_eq!(store.merge(T0, &forged), MergeOutcome::InvalidSignature);
    }
    assert_eq!((store.len(), drain(&mut store)), (0, Vec::new()));
}

#[test]
fn blobs_count_towards_byte_limit_of_tree() {
    let mut store = store(1);
    set_quota(&mut store, Quota::new(100, 5_000));
    let entry = |ms, key| signed_at(2, after(ms), NOTES, key, &Value::from_bytes(&[7; 4_000]));
    let entries = [entry(1, "a"), entry(2, "b"), entry(3, "c")];
    merge_at(&mut store, T0, &entries);
    assert_eq!(
        store.scan_keys(NOTES, "", None).collect::<Vec<_>>(),
        ["b", "c"]
    );
    assert!(!store.would_keep(T0, &entries[0]) && store.would_keep(T0, &entry(4, "a")));
}
