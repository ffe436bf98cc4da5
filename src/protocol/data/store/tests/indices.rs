//! Tests that counts, sorted logs and the kept pages of a scan of the past equal a full scan.

use alloc::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;

use super::history::{past, read_past};
use super::model::{any_entry, any_floor_entry};
use super::*;
use crate::protocol::data::store::history::{RetiredEntry, ShelfId};
use crate::protocol::data::store::past::{PastRead, PastScans};

/// The first three are also keys of [`any_entry`] and [`write_keys`].
const KEYS: [&str; 7] = ["key 1", "key 2", "10", "a/1", "a/2", "a/", "a/b/1"];

#[derive(Clone, Debug)]
enum Step {
    Merge(SignedEntry),
    Write(&'static str, Option<u64>),
    Delete(&'static str),
    SetDay(u64),
    SetPolicy(DataPolicy),
    Collect,
    Purge,
}

fn any_step() -> impl Strategy<Value = Step> {
    let key = || proptest::sample::select(&KEYS[..]);
    let policies = [everyone(), policy_without_4(Some(after(15)))];
    prop_oneof![
        8 => any_entry().prop_map(Step::Merge),
        1 => any_floor_entry().prop_map(Step::Merge),
        6 => (key(), proptest::option::of(1..5_u64)).prop_map(|(key, days)| Step::Write(key, days)),
        2 => key().prop_map(Step::Delete),
        3 => prop_oneof![4 => 0..8_u64, 1 => Just(40)].prop_map(Step::SetDay),
        2 => proptest::sample::select(policies.to_vec()).prop_map(Step::SetPolicy),
        1 => Just(Step::Collect),
        1 => Just(Step::Purge),
    ]
}

/// Applies `step`. The store may refuse a write.
fn apply(store: &mut EntryStore, step: Step) {
    let now = store.index.clock();
    match step {
        Step::Merge(signed) => _ = store.merge(now, &signed),
        Step::Write(key, days) => {
            let expiry = days.map(|days| UnixMillis(now.0 + days * DAY));
            _ = store.write(now, TOPICS, key, inline("x"), expiry);
        }
        Step::Delete(key) => _ = store.delete(now, TOPICS, key),
        Step::SetDay(day) => store.handle_timeout(after(day * DAY)),
        Step::SetPolicy(policy) => store.set_policy(now, policy),
        Step::Collect => run_for_days(store, 31, now),
        Step::Purge => store.purge_history(7, id(4)),
    }
}

/// Returns a store in which 400 values of the time `after(10)` are overwritten, and most of them
/// are in pages.
fn overwritten() -> (EntryStore, Disk) {
    let mut store = synchronised_store(1);
    write_keys(&mut store, 400, 10, &some_inline("old"));
    write_keys(&mut store, 400, 20, &some_inline("new"));
    let disk = disk_of(&mut store);
    (store, disk)
}

fn query(ms: u64, limit: usize) -> PastQuery {
    PastQuery {
        after: Some("1".into()),
        limit,
        ..past(TOPICS, "", ms)
    }
}

/// Asserts that each log has the records that a full scan finds.
fn assert_logs_match_scan(store: &mut EntryStore) {
    for prefix in ["", "a/", "a/b/"] {
        let is_record = |signed: &&SignedEntry| {
            let id = signed.key().strip_prefix(prefix);
            let winner = store.get_entry(store.index.clock(), TOPICS, None, signed.key());
            winner == Some(*signed) && id.is_some_and(|id| !id.is_empty() && !id.contains('/'))
        };
        let mut expected = Vec::from_iter(store.index.iter().filter(is_record).cloned());
        expected.sort_by_key(|signed| (signed.since(), String::from(signed.key())));

        let records = store.records(TOPICS, prefix);
        let found = (0..records.len()).filter_map(|position| records.get(position).cloned());
        assert_eq!(Vec::from_iter(found), expected, "{prefix:?}");
    }
}

/// Asserts that each counter has the sum of its visible shards, and is ranked by it.
fn assert_totals_match_shards(store: &EntryStore) {
    let mut expected = BTreeMap::<&str, i64>::new();
    for signed in store
        .index
        .iter()
        .filter(|signed| !store.index.is_hidden(signed))
    {
        if let Some(shard) = signed.counter_shard() {
            *expected.entry(signed.key()).or_default() += shard.total;
        }
    }
    let mut expected = Vec::from_iter(expected);
    assert_eq!(
        Vec::from_iter(store.scan_counters(KARMA, "", None)),
        expected
    );

    // All keys have both prefixes.
    for (prefix, lowest) in [("", false), ("", true), ("key", false), ("key", true)] {
        expected.sort_by_key(|&(key, total)| (if lowest { total } else { !total }, key));
        assert_eq!(store.top_counters(KARMA, prefix, 9, lowest), expected);
        assert_eq!(store.count(KARMA, prefix), expected.len());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn indices_agree_with_a_full_scan(steps in vec((any_step(), 0..8_u8), 1..40)) {
        let (mut store, mut disk) = overwritten();
        for (step, choice) in steps {
            apply(&mut store, step);
            disk.run(&mut store);
            assert_consistent(&store);
            assert_logs_match_scan(&mut store);
            assert_totals_match_shards(&store);

            let keys = BTreeSet::from_iter(store.index.iter().map(SignedEntry::key));
            let now = store.index.clock();
            let values = keys.iter().filter_map(|key| store.get(now, TOPICS, None, key));
            prop_assert_eq!(store.count(TOPICS, ""), values.count());

            // The first read mostly continues the scan of the previous step, whose range may end
            // within the page. The second loads every page again.
            store.recall.past_scans.shrink_to(usize::from(choice) * 5_000);
            let query = query(if choice == 0 { 20 } else { 10 }, 50);
            store.read_past(7, query.clone());
            let resumed = disk.run(&mut store);
            store.recall.past_scans = PastScans::default();
            store.read_past(7, query);
            prop_assert_eq!(resumed, disk.run(&mut store));
        }
        assert_totals_match_shards(&disk.restart(store.index.clock(), store.policy.clone()));
    }
}

#[test]
fn scan_of_the_past_loads_each_page_once_and_keeps_none_afterwards() {
    let (mut store, mut disk) = overwritten();
    let past = read_past(&mut disk, &mut store, TOPICS, after(10), 7);
    assert_eq!(past.iter().flat_map(|key| &key.entries).count(), 400);
    assert_eq!(disk.loads, disk.pages().len());
    assert_eq!(store.recall.past_scans.kept_bytes(), 0);

    store.read_past(7, query(10, 7));
    disk.run(&mut store);
    for (seconds, is_kept) in [(59, true), (1, false)] {
        store.add_running_time(Duration::from_secs(seconds));
        store.handle_timeout(after(20));
        assert_eq!(store.recall.past_scans.kept_bytes() > 0, is_kept);
    }
}

/// Reads the page of the time `after(ms)` that follows `keys`, and appends its seven keys to them.
fn read_on(store: &mut EntryStore, disk: &mut Disk, ms: u64, keys: &mut Vec<PastKey>) {
    let after = keys.last().map(|past| past.key.clone());
    store.read_past(
        7,
        PastQuery {
            after,
            ..query(ms, 7)
        },
    );
    let Some(StoreEvent::Past { keys: page, .. }) = disk.run(store).pop() else {
        panic!("expected a page");
    };
    keys.extend(page.into_iter().take(7));
}

#[test]
fn overlapping_scans_of_the_past_each_load_a_page_once() {
    let (mut store, mut disk) = overwritten();
    let (mut first, mut second) = (Vec::new(), Vec::new());
    while second.len() < 400 {
        read_on(&mut store, &mut disk, 10, &mut first);
        read_on(&mut store, &mut disk, 11, &mut second);
    }
    assert_eq!(disk.loads, 2 * disk.pages().len());
    assert_eq!(
        first,
        read_past(&mut disk, &mut store, TOPICS, after(10), 400)
    );
    assert_eq!(first, second);
}

#[test]
fn scan_of_the_past_loads_the_pages_once_for_each_range_that_fits_in_memory() {
    let (mut store, mut disk) = overwritten();
    let mut keys = Vec::new();
    read_on(&mut store, &mut disk, 10, &mut keys);
    let memory = store.recall.past_scans.kept_bytes() * 2 / 5;
    while keys.len() < 400 {
        store.recall.past_scans.shrink_to(memory);
        read_on(&mut store, &mut disk, 10, &mut keys);
    }
    assert_eq!(disk.loads, 3 * disk.pages().len());
    assert_eq!(
        keys,
        read_past(&mut disk, &mut store, TOPICS, after(10), 400)
    );
}

#[test]
fn scans_of_the_past_together_keep_at_most_64_mib() {
    let retired = RetiredEntry {
        retired_at: after(50),
        lifetime_ms: 50,
        signed: signed_at(4, T0, TOPICS, "a", &kilobyte(1)),
    };
    let author = id(4);
    let page = alloc::vec![retired; 32];
    let mut scans = PastScans::default();
    for ms in 0..20 {
        let mut read = PastRead::new(query(ms, 1));
        scans.resume(&mut read, Duration::ZERO, |_, _, _| true);
        for row in 0..256 {
            scans.keep_page(ShelfId { author, level: 0 }, row, &page);
            assert!(scans.kept_bytes() <= 64 << 20);
        }
    }
    assert!(scans.kept_bytes() > 63 << 20);
}
