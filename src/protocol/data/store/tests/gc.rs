//! Tests of garbage collection with GC floors, the versions up to which an author declares its
//! entries void (E-8 to E-10).

use super::counters::add_old_shards;
use super::*;
use crate::protocol::data::store::gc::STEP_ENTRIES;

pub(super) fn has_collected(store: &EntryStore) -> bool {
    store.index.floor(&id(1)) > EntryVersion(0)
}

#[test]
fn gc_bounds_tombstones_and_keeps_live_values() {
    let [mut author, mut other] = [1, 2].map(synchronised_store);
    let (mut max_len, mut first) = (0, None);
    for day in 0..365 {
        let now = after(day * DAY);
        for key in 10 * day..10 * day + 10 {
            if key >= 90 {
                // Delete the oldest keys, so that 90 remain.
                author
                    .delete(now, NOTES, &format!("{}", key - 90 + 20))
                    .expect("key exists");
            }
            author
                .write(now, NOTES, &format!("{}", key + 20), inline("x"), None)
                .expect("write is within the quota");
        }
        if day == 0 {
            author
                .write(now, NOTES, "first", inline("x"), None)
                .expect("write is within the quota");
        }
        run_for_days(&mut author, 1, now);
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

fn own_entries(store: &EntryStore) -> u64 {
    store.index.total_usage(&id(1)).entries
}

/// Writes and deletes one key for each of `numbers`, which leaves a spare tombstone.
pub(super) fn add_tombstones(
    store: &mut EntryStore,
    now: UnixMillis,
    numbers: core::ops::Range<usize>,
) {
    for key in numbers.map(|number| format!("temporary {number}")) {
        put(store, now, TOPICS, &key, "x");
        store.delete(now, TOPICS, &key).expect("key exists");
    }
}

/// Returns a store with a quota of 16 that has 12 old values, and 16 spare tombstones.
fn full_store() -> EntryStore {
    let mut store = synchronised_store(1);
    set_quota(&mut store, Quota::new(16, 1 << 20));
    for key in 0..12 {
        put(&mut store, T0, TOPICS, &format!("{key}"), "x");
    }
    add_tombstones(&mut store, T0, 0..16);
    store
}

fn count_values(store: &EntryStore, now: UnixMillis) -> usize {
    store.scan(now, TOPICS, "", None).count()
}

#[test]
fn hidden_value_is_kept_for_retention_period_even_if_tombstone_is_backdated() {
    let mut store = synchronised_store(1);
    put(&mut store, T0, TOPICS, "a", "precious");
    let now = after(100 * DAY);
    run_for_days(&mut store, 100, now);
    merge_at(
        &mut store,
        now,
        &[signed_at(4, after(1), TOPICS, "a", &None)],
    );
    // Only the running time counts, whatever the wall clock shows.
    for (days, kept) in [(29, 1), (1, 0)] {
        run_for_days(&mut store, days, after(1_000 * DAY));
        assert_eq!(own_entries(&store), kept);
    }
}

#[test]
fn retention_period_starts_again_after_an_interruption() {
    let mut store = synchronised_store(1);
    put(&mut store, T0, TOPICS, "a", "precious");
    for (ms, value) in [(1, None), (2, some_inline("copy")), (3, None)] {
        merge_at(
            &mut store,
            T0,
            &[signed_at(4, after(ms), TOPICS, "a", &value)],
        );
        run_for_days(&mut store, if value.is_some() { 100 } else { 20 }, T0);
        assert_eq!(own_entries(&store), 1);
    }
}

#[test]
fn bot_that_has_not_been_synchronised_collects_only_when_its_tree_is_full() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    add_tombstones(&mut store, T0, 0..8);
    run_for_days(&mut store, 100, T0);
    assert_eq!(own_entries(&store), 8);
    add_tombstones(&mut store, T0, 8..9);
    assert_eq!(own_entries(&store), 6 + 1);
}

#[test]
fn bot_restores_the_reserve_for_a_backup_once_it_is_synchronised() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    add_tombstones(&mut store, T0, 0..8);
    store.set_synchronised();
    assert_eq!(own_entries(&store), 6);
}

#[test]
fn full_tree_collects_the_entries_that_have_been_spare_for_longest() {
    let mut store = full_store();
    let vandalism = (0..12).map(|key| signed_at(4, after(1), TOPICS, &format!("{key}"), &None));
    merge_at(&mut store, T0, &Vec::from_iter(vandalism));
    drain(&mut store);
    add_tombstones(&mut store, after(2), 16..17);
    assert_eq!(own_entries(&store), 24 + 1);
    let namespaces = Vec::from_iter(announced(&mut store).iter().map(SignedEntry::namespace));
    let expected = [&[TOPICS; 12][..], &[Namespace::GC, TOPICS, TOPICS]].concat();
    assert_eq!(namespaces, expected, "renewals precede the marker");

    add_tombstones(&mut store, after(2), 17..23);
    store.set_policy(after(2), policy_without_4(Some(UnixMillis(0))));
    assert_eq!(count_values(&store, after(2)), 12);
    assert_consistent(&store);
}

#[test]
fn slow_clock_does_not_change_which_entries_a_full_tree_collects() {
    let mut store = synchronised_store(1);
    set_quota(&mut store, Quota::new(16, 1 << 20));
    for key in 0..12 {
        put(&mut store, T0, TOPICS, &format!("{key}"), "x");
    }

    // Ten days later the tree fills up with tombstones, and then a vandal deletes the values.
    add_tombstones(&mut store, after(10 * DAY), 0..16);
    let now = after(10 * DAY + 1_000);
    let vandalism = (0..12).map(|key| signed_at(4, now, TOPICS, &format!("{key}"), &None));
    merge_at(&mut store, now, &Vec::from_iter(vandalism));

    // By the slow clock the tombstones are future entries, but the values are not.
    put(&mut store, after(7 * DAY), NOTES, "new", "x");
    assert_eq!(own_entries(&store), 24 + 1);

    store.set_policy(now, policy_without_4(Some(UnixMillis(0))));
    assert_eq!(count_values(&store, now), 12);
    assert_consistent(&store);
}

#[test]
fn full_tree_keeps_tombstone_that_hides_another_authors_value() {
    let mut store = synchronised_store(1);
    set_quota(&mut store, SMALL_QUOTA);
    merge_at(
        &mut store,
        T0,
        &[signed_at(2, T0, TOPICS, "a", &some_inline("x"))],
    );
    store.delete(T0, TOPICS, "a").expect("key exists");
    add_tombstones(&mut store, T0, 0..50);
    run_for_days(&mut store, 100, T0);
    assert_eq!(count_values(&store, T0), 0);
}

#[test]
fn large_value_makes_room_in_bytes() {
    let mut store = store(1);
    set_quota(&mut store, Quota::new(1_000, 10_000));
    add_tombstones(&mut store, T0, 0..100);
    for now in [T0, after(1), after(2)] {
        let value = Value::from_bytes(&[7; 9_000]).expect("value is not too long");
        let expiry = Some(UnixMillis(now.0 + 1));
        assert!(
            store
                .write(now, TOPICS, &format!("{now:?}"), value, expiry)
                .is_ok()
        );
        assert!(store.index.total_usage(&id(1)).bytes <= 20_000);
        assert_eq!(count_values(&store, now), 1);
    }
}

#[test]
fn lowering_the_quota_evicts_and_collects_nothing() {
    let mut store = full_store();
    let policy = DataPolicy {
        quota: Quota::new(1, 1),
        highest_quota: Some(store.policy.quota),
        ..store.policy.clone()
    };
    store.set_policy(T0, policy);
    store.delete(T0, TOPICS, "0").expect("key exists");
    assert_eq!((own_entries(&store), count_values(&store, T0)), (28, 11));
}

#[test]
fn large_collection_proceeds_in_steps_that_change_no_value() {
    let [mut author, mut other] = [1, 2].map(synchronised_store);
    let count = STEP_ENTRIES + 100;
    for key in 0..count {
        put(&mut author, T0, TOPICS, &format!("{key}"), "x");
    }
    add_tombstones(&mut author, T0, 0..count);
    merge_at(&mut other, T0, &announced(&mut author));
    author.add_running_time(Duration::from_millis(30 * DAY));
    for step_len in [STEP_ENTRIES + 1, 100 + 1, 1] {
        author.handle_timeout(T0);
        let step = announced(&mut author);
        assert_eq!(step.len(), step_len);
        let (marker, renewals) = step.split_last().expect("a step ends with a marker");
        assert_eq!(other.is_early_marker(T0, marker), !renewals.is_empty());
        merge_at(&mut other, T0, renewals);
        assert!(!other.is_early_marker(T0, marker));
        merge_at(&mut other, T0, core::slice::from_ref(marker));
        assert_eq!(count_values(&other, T0), count);
        author.add_running_time(author.next_collection_step().unwrap_or_default());
    }
    assert_eq!((other.len(), other.root()), (count + 1, author.root()));
}

#[test]
fn deleted_value_is_collected_after_two_retention_periods_whatever_that_costs() {
    let mut store = synchronised_store(1);
    for key in 0..10 {
        put(&mut store, T0, TOPICS, &format!("{key}"), "x");
    }
    merge_at(
        &mut store,
        T0,
        &[signed_at(2, after(1), TOPICS, "9", &None)],
    );
    for (days, kept) in [(59, 10), (1, 9)] {
        run_for_days(&mut store, days, T0);
        assert_eq!(own_entries(&store), kept);
    }
}

#[test]
fn deleted_value_with_a_future_version_is_collected_after_two_retention_periods() {
    // The value is written with a fast clock, and keeps its version when it is redated.
    let mut store = synchronised_store(1);
    put(&mut store, after(3_650 * DAY), TOPICS, "a", "x");
    assert_eq!(store.redate(T0).own, 1);

    let now = after(MINUTE);
    merge_at(&mut store, now, &[signed_at(2, now, TOPICS, "a", &None)]);
    for (days, kept) in [(59, 1), (1, 0)] {
        run_for_days(&mut store, days, now);
        assert_eq!(own_entries(&store), kept);
    }
}

#[test]
fn values_that_look_expired_survive_a_collection_with_fast_clock() {
    let mut store = full_store();
    for key in (0..12).map(|key| format!("{key}")) {
        assert!(
            store
                .write(T0, TOPICS, &key, inline("x"), Some(after(DAY)))
                .is_ok()
        );
    }
    add_tombstones(&mut store, after(365 * DAY), 16..23);
    run_for_days(&mut store, 29, after(394 * DAY));
    store.handle_timeout(after(1));
    assert_eq!(count_values(&store, after(1)), 12);
    assert_consistent(&store);
}

#[test]
fn collection_with_fast_clock_is_harmless_even_when_its_marker_becomes_due() {
    let (mut author, mut other) = (full_store(), store(2));
    merge_at(&mut other, T0, &announced(&mut author));
    // Enough is written for the floor to lie in the future.
    let next_year = after(365 * DAY);
    add_tombstones(&mut author, next_year, 16..40);
    let future = announced(&mut author);
    let marker = future
        .iter()
        .rfind(|signed| signed.namespace() == Namespace::GC);
    let marker = marker.expect("the tree was full");
    assert!(Marker::of(marker).is_some_and(|marker| marker.floor.time() == next_year));

    author.redate(after(1));
    put(&mut author, after(1), TOPICS, "later", "x");
    merge_at(&mut other, after(1), &announced(&mut author));
    assert_eq!(
        (count_values(&other, after(1)), other.root()),
        (13, author.root())
    );

    // A member has kept the marker, and replays it.
    assert_eq!(other.merge(next_year, marker), MergeOutcome::Superseded);
    assert_eq!(author.merge(next_year, marker), MergeOutcome::Superseded);
    assert_eq!(
        (count_values(&other, next_year), other.root()),
        (13, author.root())
    );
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
fn author_without_a_marker_has_no_floor() {
    merge_at(
        &mut store(1),
        T0,
        &[signed_at(2, UnixMillis(0), NOTES, "a", &None)],
    );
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
fn write_dated_before_the_floor_gets_a_version_above_it() {
    let mut store = synchronised_store(1);
    put(&mut store, T0, NOTES, "a", "x");
    store.delete(T0, NOTES, "a").expect("key exists");
    run_for_days(&mut store, 31, after(31 * DAY));
    for (key, now) in [("a", T0.0 - DAY), ("b", T0.0 - MINUTE)] {
        let signed = put(&mut store, UnixMillis(now), NOTES, key, "x");
        assert!(signed.since().time() < T0 && !store.is_below_floor(&signed));
    }
    assert_consistent(&store);
}
