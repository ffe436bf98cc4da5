//! Tests of counters (E-13).

use super::*;
use crate::protocol::data::store::counter::{MAX_COUNTED_SHARDS, MAX_OWN_SHARDS};
use crate::protocol::data::store::gc::STEP_ENTRIES;

/// Adds `amount` to the counter `key` in the run that has the number `run`.
fn add(store: &mut EntryStore, now: UnixMillis, run: u64, amount: i64) -> Result<(), WriteError> {
    store.choose_shards(run * 1_000);
    store.increment(now, KARMA, "key", amount).map(|_| ())
}

fn counted_shards(store: &EntryStore) -> u64 {
    let path = index::key_path(KARMA, "key", None);
    store.index.visible_under(&path).count() as u64
}

/// Gives the counter `a` one shard from each of `runs` earlier runs of bot 1.
pub(super) fn add_old_shards(store: &mut EntryStore, runs: u64, total: i64) {
    for run in 1..=runs {
        receive(store, 1, run, KARMA, "a", shard(100 + run, total));
    }
}

#[test]
fn folding_keeps_total_and_bounds_shards_of_bot_that_restarts_daily() {
    let [mut author, mut other] = [1, 2].map(synchronised_store);
    for day in 1..=200 {
        let now = after(day * DAY);
        assert_eq!(add(&mut author, now, day, 1), Ok(()));
        run_for_days(&mut author, 1, now);
        merge_at(&mut other, now, &announced(&mut author));
        assert_eq!(
            [&author, &other].map(|store| store.counter(KARMA, "key")),
            [day as i64; 2]
        );
        assert!(other.len() <= 36, "{} entries on day {day}", other.len());
        assert!(author.counted_usage().entries <= 3);
    }
    assert_consistent(&other);
}

#[test]
fn copy_of_a_running_bot_does_not_fold_the_shard_of_the_original() {
    let [mut original, mut copy] = [1, 1].map(store);
    for run in 1..=3 {
        assert_eq!(add(&mut original, T0, run, 1), Ok(()));
    }
    merge_at(&mut copy, T0, &announced(&mut original));
    copy.choose_shards(9_000);
    copy.set_synchronised();
    assert_eq!(counted_shards(&copy), 2, "two shards must have been folded");

    assert_eq!(add(&mut original, after(1), 3, 1), Ok(()));
    merge_at(&mut original, after(1), &announced(&mut copy));
    assert_eq!(original.counter(KARMA, "key"), 4);
}

#[test]
fn bot_that_is_never_synchronised_reuses_its_newest_shard() {
    let mut store = store(1);
    for run in 1..=300 {
        assert_eq!(add(&mut store, T0, run, 1), Ok(()));
        run_for_days(&mut store, 1, T0);
    }
    assert_eq!(
        (store.counter(KARMA, "key"), store.len()),
        (300, MAX_OWN_SHARDS)
    );
}

#[test]
fn deleted_counter_starts_at_zero_and_its_tombstone_outlasts_the_shards() {
    let [mut ann, mut bob] = [1, 2].map(synchronised_store);
    assert_eq!(ann.delete(T0, KARMA, "key"), Err(WriteError::NotFound));
    assert_eq!(add(&mut bob, after(MINUTE), 1, 5), Ok(()));
    merge_at(&mut ann, T0, &announced(&mut bob));
    assert_eq!(add(&mut ann, T0, 1, 1), Ok(()));
    assert!(ann.delete(T0, KARMA, "key").is_ok());
    assert_eq!(ann.scan_counters(KARMA, "", None).count(), 0);
    merge_at(&mut bob, T0, &announced(&mut ann));
    assert!(bob.increment(T0, KARMA, "key", 2).is_ok());
    for _ in 0..4 {
        run_for_days(&mut ann, 30, T0);
        run_for_days(&mut bob, 30, T0);
        merge_at(&mut ann, T0, &announced(&mut bob));
        merge_at(&mut bob, T0, &announced(&mut ann));
        assert_eq!(
            [&ann, &bob].map(|store| store.counter(KARMA, "key")),
            [2; 2]
        );
        assert_consistent(&ann);
    }
    assert_eq!(ann.len(), 1 + 2, "one shard and the markers remain");
}

#[test]
fn removal_of_vandal_restores_counter_that_was_incremented_after_its_deletion() {
    let mut store = synchronised_store(1);
    assert_eq!(add(&mut store, T0, 1, 1), Ok(()));
    merge_at(
        &mut store,
        T0,
        &[signed_at(4, after(1), KARMA, "key", &None)],
    );
    for (run, amount) in [(1, 10), (2, 100), (3, 1_000), (4, 0)] {
        assert_eq!(add(&mut store, T0, run, amount), Ok(()));
    }
    // Folding now would cover the deleted shard.
    run_for_days(&mut store, 1, T0);
    assert_eq!(store.counter(KARMA, "key"), 1_110);
    store.set_policy(T0, policy_without_4(Some(UnixMillis(0))));
    assert_eq!(store.counter(KARMA, "key"), 1_111);
    assert_consistent(&store);
}

#[test]
fn bot_at_its_quota_can_delete_its_own_counter() {
    let mut store = store(1);
    set_quota(&mut store, Quota::new(1, 1 << 20));
    assert_eq!(add(&mut store, T0, 1, 1), Ok(()));
    assert!(store.delete(T0, KARMA, "key").is_ok());
}

#[test]
fn flood_of_shards_counts_only_newest_of_their_author() {
    let mut store = store(1);
    let flood = (1..=300).map(|n| signed_at(2, after(n), KARMA, "key", &shard(n, 1)));
    merge_at(&mut store, T0, &Vec::from_iter(flood));
    merge_at(
        &mut store,
        T0,
        &[1, 3, 4].map(|author| signed_at(author, T0, KARMA, "key", &shard(7, 1_000))),
    );
    assert_eq!(
        store.counter(KARMA, "key"),
        3_000 + MAX_COUNTED_SHARDS as i64
    );
}

#[test]
fn increment_that_overflows_fails_and_sum_of_received_shards_saturates() {
    let mut store = store(1);
    merge_at(
        &mut store,
        T0,
        &[2, 3].map(|author| signed_at(author, T0, KARMA, "key", &shard(7, i64::MAX))),
    );
    assert_eq!(store.counter(KARMA, "key"), i64::MAX);
    assert_eq!(add(&mut store, T0, 7, 1), Err(WriteError::CounterOverflow));
    assert_eq!(add(&mut store, T0, 7, i64::MIN), Ok(()));
    assert_eq!(store.counter(KARMA, "key"), i64::MAX - 1);
    assert_eq!(add(&mut store, T0, 7, -1), Err(WriteError::CounterOverflow));
}

#[test]
fn neither_the_total_nor_the_own_shard_may_overflow() {
    for (others, own) in [(i64::MAX, 0), (-9, i64::MAX)] {
        let mut store = store(1);
        receive(&mut store, 2, 0, KARMA, "a", shard(7, others));
        store.increment(T0, KARMA, "a", own).unwrap();
        assert_eq!(
            store.increment(T0, KARMA, "a", 1),
            Err(WriteError::CounterOverflow)
        );
    }
}

#[test]
fn sum_saturates_below_zero() {
    let mut store = store(1);
    for author in [2, 3] {
        receive(&mut store, author, 0, KARMA, "a", shard(7, i64::MIN));
    }
    assert_eq!(store.counter(KARMA, "a"), i64::MIN);
}

#[test]
fn only_counters_can_be_incremented_and_they_are_scanned_by_key() {
    let mut store = store(1);
    assert_eq!(
        store.increment(T0, NOTES, "key", 1),
        Err(WriteError::WrongMergeKind)
    );
    for (key, run) in [("a", 7), ("a", 8), ("ab", 7), ("b", 7)] {
        store.choose_shards(run);
        assert!(store.increment(T0, KARMA, key, 1).is_ok());
    }
    assert_eq!(
        Vec::from_iter(store.scan_counters(KARMA, "a", None)),
        [("a", 2), ("ab", 1)]
    );
    assert_eq!(
        Vec::from_iter(store.scan_counters(KARMA, "", Some("a"))),
        [("ab", 1), ("b", 1)]
    );
}

#[test]
fn increments_made_with_fast_clock_count_once_after_correction() {
    let mut store = synchronised_store(1);
    for run in 1..=4 {
        assert_eq!(add(&mut store, after(run * 23 * DAY), run, 1), Ok(()));
    }
    run_for_days(&mut store, 1, after(93 * DAY));
    assert_eq!(
        counted_shards(&store),
        3,
        "two shards must have been folded"
    );
    store.redate(T0);
    assert_eq!(add(&mut store, T0, 4, 1), Ok(()));
    for now in [T0, after(100 * DAY)] {
        store.handle_timeout(now);
        assert_eq!(store.counter(KARMA, "key"), 5);
    }
}

#[test]
fn counter_with_a_future_shard_cannot_be_deleted() {
    let mut store = store(1);
    receive(&mut store, 2, HOUR, KARMA, "a", shard(7, 5));
    assert_eq!(store.delete(T0, KARMA, "a"), Err(WriteError::ClockBehind));
}

#[test]
fn increment_fails_only_if_a_future_entry_would_hide_it() {
    for (author, value, fails) in [
        (2, None, true),
        (1, shard(0, 5), true),
        (1, shard(7, 5), false),
        (2, shard(0, 5), false),
    ] {
        let mut store = store(1);
        receive(&mut store, author, HOUR, KARMA, "a", value);
        let error = store.increment(T0, KARMA, "a", 1).err();
        assert_eq!(error, fails.then_some(WriteError::ClockBehind));
    }
}

#[test]
fn counter_write_is_dated_after_only_the_entries_that_it_must_override() {
    let mut store = store(1);
    receive(&mut store, 2, 9 * MINUTE, KARMA, "a", shard(7, 5));
    assert_eq!(
        store.increment(T0, KARMA, "a", 1).unwrap().since().time(),
        T0
    );
    store.delete(T0, KARMA, "a").unwrap();
    store.increment(T0, KARMA, "a", 2).unwrap();
    assert_eq!(store.counter(KARMA, "a"), 2);
}

#[test]
fn base_that_uncovers_flood_of_shards_makes_only_counted_ones_visible() {
    let mut store = store(1);
    let flood = (1..=600).map(|n| signed_at(2, after(n), KARMA, "key", &shard(n, 1)));
    merge_at(&mut store, T0, &Vec::from_iter(flood));
    let limit = MAX_COUNTED_SHARDS as u64;
    for (version, since, visible, total) in [
        (601, 600, 1, 1_000),
        (602, 0, limit, limit),
        (603, 601 - limit, limit, limit - 1 + 1_000),
        (604, 600 - limit, limit, limit),
    ] {
        let versions = [version, since].map(|ms| EntryVersion::at(after(ms)));
        let base = renewed(2, versions, None, (KARMA, "key"), &shard(0, 1_000));
        merge_at(&mut store, T0, &[base]);
        assert_eq!(counted_shards(&store), visible);
        assert_eq!(store.counter(KARMA, "key"), total as i64);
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

#[test]
fn own_shards_beyond_counted_limit_are_folded_instead_of_collected() {
    let mut store = synchronised_store(1);
    store.choose_shards(1_000);
    // The bot recovers shards from its peers that it had lost locally.
    let recovered = (1..=300).map(|n| signed_at(1, after(n), KARMA, "key", &shard(n, 1)));
    merge_at(&mut store, T0, &Vec::from_iter(recovered));
    for day in [31, 32] {
        run_for_days(&mut store, day, after(day * DAY));
        assert_eq!(store.counter(KARMA, "key"), 300);
    }
    assert_consistent(&store);
}

#[test]
fn scan_of_counters_is_limited_by_its_prefix_and_its_cursor() {
    let mut store = store(1);
    let greatest = format!("b{}", String::from(char::MAX).repeat(127));
    for key in ["a", "b", "b1", &greatest, "c"] {
        store.increment(T0, KARMA, key, 1).unwrap();
    }
    let all = ["b", "b1", &greatest];
    for (cursor, skipped) in [(None, 0), (Some("a"), 0), (Some("b"), 1), (Some("c"), 3)] {
        let found = store.scan_counters(KARMA, "b", cursor).map(|(key, _)| key);
        assert_eq!(Vec::from_iter(found), all[skipped..], "{cursor:?}");
    }
}

#[test]
fn equal_totals_are_ranked_by_key_in_both_directions() {
    let mut store = store(1);
    for (key, amount) in [
        ("kd", 1),
        ("kc", 5),
        ("kb", 1),
        ("ka", 4),
        ("ke", 3),
        ("ka", 1),
    ] {
        store.increment(T0, KARMA, key, amount).unwrap();
    }
    for prefix in ["", "k"] {
        let top = |lowest| store.top_counters(KARMA, prefix, 4, lowest);
        assert_eq!(top(false), [("ka", 5), ("kc", 5), ("ke", 3), ("kb", 1)]);
        assert_eq!(top(true), [("kb", 1), ("kd", 1), ("ke", 3), ("ka", 5)]);
    }
}
