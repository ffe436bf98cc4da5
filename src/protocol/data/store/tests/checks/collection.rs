//! When garbage is collected and counters are folded, and what counts against the quota.

use super::*;
use crate::protocol::data::store::counter::MAX_OWN_SHARDS;
use crate::protocol::data::store::gc::STEP_ENTRIES;
use crate::protocol::data::store::write::LocalWrite;

fn has_collected(store: &EntryStore) -> bool {
    store.index.floor(&id(1)) > EntryVersion(0)
}

/// Gives the counter `a` one shard from each of `runs` earlier runs of bot 1.
fn add_old_shards(store: &mut EntryStore, runs: u64, total: i64) {
    for run in 1..=runs {
        receive(store, 1, run, KARMA, "a", shard(100 + run, total));
    }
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

/// The tombstone passes the quota, because it frees the shard. But it needs a tree key of its own.
#[test]
fn deleting_a_counter_fails_if_the_tree_is_full_of_needed_entries() {
    let size = signed_at(1, T0, KARMA, "0", &shard(7, 1)).size();
    for (quota, error) in [
        (SMALL_QUOTA, WriteError::EntryQuotaExceeded(4)),
        (
            Quota::new(100, 4 * size),
            WriteError::ByteQuotaExceeded(4 * size),
        ),
    ] {
        let mut store = store(1);
        for key in 0..8 {
            store.increment(T0, KARMA, &format!("{key}"), 1).unwrap();
        }
        set_quota(&mut store, quota);
        assert_eq!(store.delete(T0, KARMA, "7"), Err(error));
        assert_eq!(store.scan_counters(KARMA, "", None).count(), 8);
    }
}

#[test]
fn write_into_the_reserve_collects_only_if_it_grows() {
    let mut store = full_store();
    set_quota(&mut store, Quota::new(15, 1 << 20));
    for (value, collects) in [("y", false), ("longer", true)] {
        put(&mut store, T0, TOPICS, "0", value);
        assert_eq!(has_collected(&store), collects);
    }
}

#[test]
fn bot_that_may_not_know_all_its_entries_does_not_collect() {
    let doubts: [fn(&mut EntryStore); 2] = [
        |store| store.queue_reinstatement(ChangeCause::Repair),
        // It only seemed to be the sole member.
        |store| {
            let quota = store.policy.quota;
            store.set_policy(
                T0,
                DataPolicy {
                    quota,
                    ..policy(&[1])
                },
            );
            store.set_policy(
                T0,
                DataPolicy {
                    quota,
                    ..everyone()
                },
            );
        },
    ];
    for doubt in doubts {
        let mut store = full_store();
        doubt(&mut store);
        put(&mut store, T0, TOPICS, "new", "x");
        run_for_days(&mut store, 31, T0);
        assert!(!has_collected(&store));
    }
}

#[test]
fn routine_waits_for_the_next_day_and_for_future_entries() {
    let mut store = synchronised_store(1);
    add_old_shards(&mut store, 3, 1);
    put(&mut store, after(HOUR), NOTES, "a", "x");
    drain(&mut store);
    for (days, now, bases) in [(0, after(HOUR), 0), (1, T0, 0), (0, after(HOUR), 1)] {
        run_for_days(&mut store, days, now);
        assert_eq!(announced(&mut store).len(), bases);
    }
}

#[test]
fn routine_renews_values_only_for_enough_garbage() {
    // A tombstone takes about 140 bytes.
    for (kilobytes, tombstones, collects) in
        [(0, 1, true), (1, 20, false), (8, 35, true), (10, 35, false)]
    {
        let mut store = synchronised_store(1);
        for key in 0..kilobytes {
            store
                .write(
                    T0,
                    NOTES,
                    &format!("{key}"),
                    inline(&"x".repeat(1_000)),
                    None,
                )
                .unwrap();
        }
        add_tombstones(&mut store, T0, 0..tombstones);
        run_for_days(&mut store, 100, T0);
        assert_eq!(has_collected(&store), collects, "{kilobytes} kB");
    }
}

#[test]
fn routine_moves_the_floor_into_the_future_only_if_it_is_there_already() {
    for (floor, kept) in [(date(0), 1), (date(HOUR), 0)] {
        let mut store = synchronised_store(1);
        let versions = [date(DAY), date(0)];
        let marker = renewed(
            1,
            versions,
            None,
            (Namespace::GC, MARKER_KEY),
            &marker_value(floor),
        );
        let tombstone = renewed(1, versions, None, (NOTES, "a"), &None);
        merge_at(&mut store, T0, &[marker, tombstone]);
        run_for_days(&mut store, 31, T0);
        assert_eq!(own_entries(&store), kept);
    }
}

#[test]
fn long_collection_pauses_between_steps_and_ends_with_the_right_to_write() {
    let mut store = synchronised_store(1);
    for ms in 0..=STEP_ENTRIES as u64 {
        receive(&mut store, 1, ms, NOTES, &format!("{ms}"), None);
    }
    // A marker that voids more than one step counts as early without being examined.
    assert!(store.is_early_marker(T0, &floor_at(1, after(MINUTE), date(MINUTE - 1))));

    store.add_running_time(Duration::from_millis(31 * DAY));
    for _ in 0..2 {
        store.handle_timeout(T0);
    }
    assert_eq!(
        store.next_collection_step(),
        Some(Duration::from_millis(250))
    );
    store.queue_reinstatement(ChangeCause::Repair);
    assert_eq!(store.next_collection_step(), None);

    let former_members = [(id(1), None)].into();
    store.set_policy(
        T0,
        DataPolicy {
            former_members,
            ..policy(&[2])
        },
    );
    disk_of(&mut store);
    store.add_running_time(Duration::from_secs(1));
    store.handle_timeout(T0);
    assert_eq!(
        (own_entries(&store), store.next_collection_step()),
        (1, None)
    );
}

#[test]
fn marker_is_early_only_if_it_is_admissible_and_voids_a_needed_entry() {
    let mut store = store(1);
    receive(&mut store, 2, 1, TOPICS, "a", None);
    let marker = floor_at(2, after(2), date(1));
    assert!(!store.is_early_marker(T0, &marker));

    receive(&mut store, 3, 0, TOPICS, "a", some_inline("x"));
    assert!(store.is_early_marker(T0, &marker));
    assert!(!store.is_early_marker(T0, &floor_at(2, after(DAY), date(1))));
    let lookalike = signed_at(2, after(2), NOTES, MARKER_KEY, &marker_value(date(1)));
    assert!(!store.is_early_marker(T0, &lookalike));
}

#[test]
fn marker_needs_its_key_no_expiry_and_a_floor_below_its_version() {
    for (key, expiry, floor) in [
        ("other", None, 0),
        (MARKER_KEY, Some(after(DAY)), 0),
        (MARKER_KEY, None, 1),
    ] {
        let marker = signed_with_expiry(
            2,
            date(1),
            expiry,
            Namespace::GC,
            key,
            &marker_value(date(floor)),
        );
        assert_eq!(
            store(1).merge(T0, &marker),
            MergeOutcome::Rejected(RejectReason::InvalidMarker)
        );
    }
}

#[test]
fn counter_is_folded_only_if_that_is_useful_and_safe() {
    let past = UnixMillis(T0.0 - HOUR);
    for (runs, total, now, is_deleted, bases) in [
        (3, 1, T0, false, 1),
        (2, 1, T0, false, 0),
        (3, i64::MAX, T0, false, 0),
        (3, 1, past, false, 0),
        (4, 1, T0, true, 0),
    ] {
        let mut store = store(1);
        add_old_shards(&mut store, runs, total);
        store.increment(after(9), KARMA, "a", -1).unwrap();
        if is_deleted {
            // This hides only the first shard.
            receive(&mut store, 2, 2, KARMA, "a", None);
        }
        drain(&mut store);
        for bases in [bases, 0] {
            assert!(!store.fold_counters(now));
            assert_eq!(announced(&mut store).len(), bases);
        }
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
fn increment_that_needs_a_new_shard_counts_against_the_quota() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    add_old_shards(&mut store, 4, 1);
    assert_eq!(
        store.increment(T0, KARMA, "a", 1),
        Err(WriteError::EntryQuotaExceeded(4))
    );
}

#[test]
fn counter_is_not_folded_in_a_full_tree() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    add_old_shards(&mut store, 8, 1);
    store.fold_counters(T0);
    assert_eq!(announced(&mut store), []);
}

#[test]
fn folded_shards_are_spare_and_not_folded_again() {
    let mut store = store(1);
    add_old_shards(&mut store, 2, 1);
    for run in 3..6 {
        receive(&mut store, 1, run, KARMA, "a", shard(100 + run, 1));
        store.fold_counters(T0);
        assert_eq!(store.counter(KARMA, "a"), run as i64);
        assert_eq!(store.counted_usage().entries, 2);
        assert_consistent(&store);
    }
}

#[test]
fn many_counters_are_folded_in_steps() {
    let mut store = store(1);
    for key in 0..=STEP_ENTRIES {
        for run in 1..=3 {
            receive(
                &mut store,
                1,
                run,
                KARMA,
                &format!("{key}"),
                shard(100 + run, 1),
            );
        }
    }
    store.set_synchronised();
    for (ms, bases) in [(249, STEP_ENTRIES), (1, 1)] {
        store.add_running_time(Duration::from_millis(ms));
        store.handle_timeout(T0);
        assert_eq!(announced(&mut store).len(), bases);
    }
}

#[test]
fn step_spares_the_entries_above_the_planned_floor() {
    let mut store = synchronised_store(1);
    add_tombstones(&mut store, T0, 0..1);
    for key in 0..STEP_ENTRIES {
        receive(&mut store, 1, 9, NOTES, &format!("{key}"), some_inline("x"));
    }
    store.set_policy(T0, policy(&[1, 2]));
    run_for_days(&mut store, 31, T0);
    assert_eq!(store.index.floor(&id(1)).time(), T0);
}

#[test]
fn overwritten_value_is_no_garbage_because_of_an_older_deletion() {
    let mut store = synchronised_store(1);
    receive(&mut store, 3, 0, TOPICS, "a", None);
    put(&mut store, after(1), TOPICS, "a", "x");
    receive(&mut store, 2, 2, TOPICS, "a", some_inline("y"));
    run_for_days(&mut store, 100, T0);
    assert!(!has_collected(&store));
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

/// Returns a store that has taken the first of the two steps of a routine collection.
fn collecting() -> EntryStore {
    let mut store = synchronised_store(1);
    for ms in 0..=STEP_ENTRIES as u64 {
        receive(&mut store, 1, ms, NOTES, &format!("{ms}"), None);
    }
    store.add_running_time(Duration::from_millis(31 * DAY));
    store.handle_timeout(after(MINUTE));
    drain(&mut store);
    store
}

#[test]
fn routine_waits_for_the_collection_in_progress() {
    let mut store = collecting();
    for run in 1..=3 {
        receive(&mut store, 1, MINUTE + run, KARMA, "a", shard(100 + run, 1));
    }

    for expected in [Namespace::GC, KARMA] {
        run_for_days(&mut store, 1, after(HOUR));
        let written = Vec::from_iter(announced(&mut store).iter().map(SignedEntry::namespace));
        assert_eq!(written, [expected]);
    }
}

/// E-9.1
#[test]
fn step_does_not_lower_the_floor_of_a_forgotten_marker() {
    let mut store = collecting();
    let now = after(HOUR);
    merge_at(&mut store, now, &[floor_at(1, now, date(MINUTE))]);
    run_for_days(&mut store, 0, now);
    assert_eq!(store.index.floor(&id(1)), date(MINUTE));
}

/// E-10.2
#[test]
fn write_continues_a_collection_for_room_only_if_the_share_is_full() {
    const QUOTA: u64 = 1_100;
    const RESERVE: u64 = QUOTA / 4;
    let step = STEP_ENTRIES as u64;
    let mut store = synchronised_store(1);
    set_quota(&mut store, Quota::new(QUOTA, 1 << 20));

    // The oldest entries are needed, so the first step frees nothing.
    for ms in 1..=2 * QUOTA - RESERVE {
        let value = (ms <= step).then(|| inline("x"));
        receive(&mut store, 1, ms, NOTES, &format!("{ms}"), value);
    }
    add_tombstones(&mut store, after(MINUTE), 0..RESERVE as usize);
    assert_eq!(store.index.floor(&id(1)), date(step));

    // The second step voids no more than was planned.
    put(&mut store, after(MINUTE), NOTES, "beyond the share", "x");
    assert_eq!(store.index.floor(&id(1)), date(step + RESERVE));
}

#[test]
fn routine_collects_spare_entries_only_to_free_the_reserve() {
    for (quota, collects) in [(16, false), (15, true)] {
        let mut store = full_store();
        set_quota(&mut store, Quota::new(quota, 1 << 20));
        run_for_days(&mut store, 1, T0);
        assert_eq!(has_collected(&store), collects);
    }
}

#[test]
fn each_deletion_has_its_own_retention_period() {
    for (second_key, floor) in [("a", EntryVersion(0)), ("b", date(0))] {
        let mut store = synchronised_store(1);
        receive(&mut store, 1, 0, NOTES, "a", None);
        run_for_days(&mut store, 20, T0);
        receive(&mut store, 1, 1, NOTES, second_key, None);

        for (days, floor) in [(29, floor), (1, date(1))] {
            run_for_days(&mut store, days, after(MINUTE));
            assert_eq!(store.index.floor(&id(1)), floor);
        }
    }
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
fn run_keeps_a_shard_of_its_own_up_to_the_limit_which_excludes_the_base() {
    let mut store = store(1);
    receive(&mut store, 1, 0, KARMA, "a", shard(0, 100));
    add_old_shards(&mut store, MAX_OWN_SHARDS as u64 - 1, 100);
    let first = store.increment(after(MINUTE), KARMA, "a", 1).unwrap();

    receive(&mut store, 1, HOUR, KARMA, "a", shard(99, 100));
    let second = store.increment(after(HOUR), KARMA, "a", 1).unwrap();
    let totals = [first, second].map(|signed| signed.counter_shard().unwrap().total);
    assert_eq!(totals, [1, 2]);
}
