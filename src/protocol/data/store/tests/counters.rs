//! Tests of counters (E-13).

use super::*;
use crate::protocol::data::store::counter::{MAX_COUNTED_SHARDS, MAX_OWN_SHARDS};

fn add(
    store: &mut EntryStore,
    now: UnixMillis,
    shard_id: u64,
    amount: i64,
) -> Result<(), WriteError> {
    store
        .increment(now, KARMA, "key", shard_id, amount)
        .map(|_| ())
}

#[test]
fn folding_keeps_total_and_bounds_shards_of_bot_that_restarts_daily() {
    let [mut author, mut other] = [1, 2].map(store);
    for day in 1..=200 {
        let now = after(day * DAY);
        // Every 70 days, the bot adds to a shard that was folded in the meantime.
        assert_eq!(add(&mut author, now, 1 + day % 70, 1), Ok(()));
        collect(&mut author, now);
        merge_at(&mut other, now, &announced(&mut author));
        assert_eq!(
            [&author, &other].map(|store| store.counter(KARMA, "key")),
            [day as i64; 2]
        );
        assert!(other.len() <= 35, "{} entries on day {day}", other.len());
    }
    assert_consistent(&other);
}

#[test]
fn bot_in_crash_loop_stops_adding_shards_until_it_can_fold_them() {
    let mut store = store(1);
    for shard_id in 1..=MAX_OWN_SHARDS as u64 {
        assert_eq!(add(&mut store, T0, shard_id, 1), Ok(()));
    }
    assert_eq!(add(&mut store, T0, 999, 1), Err(WriteError::TooManyShards));
    assert!(store.take_confirmation_request());
    collect(&mut store, T0);
    assert_eq!(add(&mut store, T0, 999, 1), Ok(()));
    assert_eq!(store.counter(KARMA, "key"), MAX_OWN_SHARDS as i64 + 1);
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
fn counters_can_only_be_incremented_and_are_scanned_by_key() {
    let mut store = store(1);
    assert_eq!(
        store.increment(T0, NOTES, "key", 7, 1),
        Err(WriteError::WrongMergeKind)
    );
    for (key, shard_id) in [("a", 7), ("a", 8), ("ab", 7), ("b", 7)] {
        assert!(store.increment(T0, KARMA, key, shard_id, 1).is_ok());
    }
    assert_eq!(
        store.delete(T0, KARMA, "a"),
        Err(WriteError::WrongMergeKind)
    );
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
    let mut store = store(1);
    for shard_id in 1..=3 {
        assert_eq!(
            add(&mut store, after(shard_id * 31 * DAY), shard_id, 1),
            Ok(())
        );
    }
    collect(&mut store, after(93 * DAY));
    assert_eq!(
        store.index.visible_usage(&id(1)).entries,
        2,
        "two shards must have been folded"
    );
    store.handle_timeout(T0);
    assert_eq!(add(&mut store, T0, 3, 1), Ok(()));
    for now in [T0, after(100 * DAY)] {
        store.handle_timeout(now);
        assert_eq!(store.counter(KARMA, "key"), 4);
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
        assert_eq!(store.index.visible_usage(&id(2)).entries, visible);
        assert_eq!(store.counter(KARMA, "key"), total as i64);
    }
}

#[test]
fn own_shards_beyond_counted_limit_are_folded_instead_of_collected() {
    let mut store = store(1);
    // The bot recovers shards from its peers that it had lost locally.
    let recovered = (1..=300).map(|n| signed_at(1, after(n), KARMA, "key", &shard(n, 1)));
    merge_at(&mut store, T0, &Vec::from_iter(recovered));
    for day in [31, 32] {
        collect(&mut store, after(day * DAY));
        assert_eq!(store.counter(KARMA, "key"), 300);
    }
    assert_consistent(&store);
}
