//! Tests of counters (E-13).

use super::*;
use crate::protocol::data::store::counter::{MAX_COUNTED_SHARDS, MAX_OWN_SHARDS};

/// Adds `amount` to the counter `key` in the run that has the number `run`.
fn add(store: &mut EntryStore, now: UnixMillis, run: u64, amount: i64) -> Result<(), WriteError> {
    store.choose_shards(run * 1_000);
    store.increment(now, KARMA, "key", amount).map(|_| ())
}

fn counted_shards(store: &EntryStore) -> u64 {
    let path = index::key_path(KARMA, "key", None);
    store.index.visible_under(&path).count() as u64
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
