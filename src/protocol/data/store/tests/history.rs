//! Tests of the history of overwritten values, and of removals with a cutoff (E-3, E-11).

use alloc::format;

use super::*;
use crate::protocol::data::Governance;
use crate::protocol::data::store::history::{
    MAX_TAIL_ENTRIES, MAX_VERSIONS, MAX_VERSIONS_BYTES, MIN_AUTHOR_LIMIT,
};
use crate::storage::StorageItem;

#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) items: BTreeMap<Bytes, Bytes>,
    pub(super) loads: usize,
}

fn is_page(key: &[u8]) -> bool {
    key.starts_with(StorageItem::HISTORY_PREFIX.as_bytes())
}

impl Disk {
    /// Executes the store's next action. Returns it, or `None` if there is none.
    fn step(&mut self, store: &mut EntryStore) -> Option<StoreAction> {
        let action = store.poll()?;
        match &action {
            StoreAction::Persist { key, value } if value.is_empty() => _ = self.items.remove(key),
            StoreAction::Persist { key, value } => {
                self.items.insert(key.clone(), value.clone());
            }
            StoreAction::Load { key } => {
                self.loads += 1;
                store.handle_loaded(key, self.items.get(key));
            }
            StoreAction::Announce(_) | StoreAction::Notify(_) => {}
        }
        Some(action)
    }

    /// Executes all actions of the store, and returns its events.
    pub(super) fn run(&mut self, store: &mut EntryStore) -> Vec<StoreEvent> {
        let actions = core::iter::from_fn(|| self.step(store));
        let events = actions.filter_map(|action| match action {
            StoreAction::Notify(event) => Some(event),
            _ => None,
        });
        events.collect()
    }

    /// Starts a store as a host does, without the contents of the pages.
    pub(super) fn restart(&mut self, now: UnixMillis, policy: DataPolicy) -> EntryStore {
        let items = self.items.clone().into_iter().map(|(key, value)| {
            let value = if is_page(&key) { "x".into() } else { value };
            (key, value)
        });
        let crypto = Arc::new(InsecureCrypto);
        let (mut store, corrupted) =
            EntryStore::restore(crypto, identity(1), community(), now, items);
        assert_eq!(corrupted, [""; 0]);
        store.set_policy(now, policy);
        self.run(&mut store);
        store
    }

    pub(super) fn read(
        &mut self,
        store: &mut EntryStore,
        namespace: Namespace,
        key: &str,
    ) -> Vec<SignedEntry> {
        store.read_history(7, namespace, None, key);
        match self.run(store).pop() {
            Some(StoreEvent::History { ticket: 7, entries }) => entries,
            other => panic!("expected a history, but got {other:?}"),
        }
    }

    pub(super) fn pages(&self) -> Vec<Bytes> {
        self.items
            .keys()
            .filter(|key| is_page(key))
            .cloned()
            .collect()
    }

    /// Returns the size of the values that a start reads.
    fn resident_bytes(&self) -> usize {
        let items = self.items.iter().filter(|(key, _)| !is_page(key));
        items.map(|(_, value)| value.len()).sum()
    }
}

/// Returns the values of `key` in a history that has no pages.
fn history(store: &mut EntryStore, key: &str) -> Vec<Option<String>> {
    let entries = Disk::default().read(store, TOPICS, key);
    entries
        .iter()
        .map(|signed| signed.value().map(value_text))
        .collect()
}

pub(super) fn history_usage(store: &EntryStore) -> QuotaUsage {
    let shelves = store.history.shelves.values();
    shelves.fold(QuotaUsage::default(), |sum, shelf| sum + shelf.usage)
}

fn history_bytes(store: &EntryStore) -> u64 {
    history_usage(store).bytes
}

/// Lets bot 4 write `value` under the keys 0 to `keys` − 1, at the time `after(ms)`.
pub(super) fn write_keys(store: &mut EntryStore, keys: usize, ms: u64, value: &Option<Value>) {
    let entry = |key| signed_at(4, after(ms), TOPICS, &format!("{key}"), value);
    merge_at(store, after(ms), &Vec::from_iter((0..keys).map(entry)));
}

pub(super) fn kilobyte(byte: u8) -> Option<Value> {
    Value::from_bytes(&[byte; 1_000])
}

#[test]
fn overwritten_and_deleted_values_are_recoverable_for_retention_period() {
    for (voting_days, retention_days) in [(7, 30), (10, 40)] {
        let mut store = store(1);
        let voting_period = Duration::from_millis(voting_days * DAY);
        store.set_policy(
            T0,
            DataPolicy {
                governance: Governance::Voted { voting_period },
                ..policy(&[1, 2])
            },
        );
        put(&mut store, T0, TOPICS, "a", "first");
        put(&mut store, T0, TOPICS, "a", "second");
        merge_at(
            &mut store,
            T0,
            &[signed_at(2, after(1), TOPICS, "a", &None)],
        );
        let end = after(retention_days * DAY);
        store.handle_timeout(UnixMillis(end.0 - 1));
        assert_eq!(
            history(&mut store, "a"),
            [None, Some("second".into()), Some("first".into())]
        );
        assert_eq!(store.wake_at(), Some(end));
        store.handle_timeout(end);
        assert_eq!(history(&mut store, "a"), [None, Some("second".into())]);
        assert_eq!(store.wake_at(), None);
    }
}

#[test]
fn flood_of_overwrites_keeps_history_bounded_and_spares_long_standing_value() {
    for length in [10, 60_000] {
        let mut store = store(1);
        let first = signed_at(4, T0, TOPICS, "a", &some_inline("long-standing"));
        merge_at(&mut store, T0, core::slice::from_ref(&first));
        let junk = |n: u8| {
            signed_at(
                4,
                after(DAY + u64::from(n)),
                TOPICS,
                "a",
                &Value::from_bytes(&alloc::vec![n; length]),
            )
        };
        merge_at(&mut store, after(DAY), &Vec::from_iter((0..=100).map(junk)));
        let kept = Disk::default().read(&mut store, TOPICS, "a");
        assert!(kept.len() <= 1 + MAX_VERSIONS && history_bytes(&store) <= MAX_VERSIONS_BYTES);
        assert_eq!(
            (&kept[..2], kept.last()),
            (&[junk(100), junk(99)][..], Some(&first))
        );
        // Evicted entries release their blobs.
        assert!(store.blob_refs.iter().count() < kept.len());
    }
}

#[test]
fn flood_of_tombstones_keeps_number_of_history_entries_bounded() {
    let mut store = store(1);
    set_quota(&mut store, Quota::new(4, 1 << 30));
    let flood = (0..2 * MIN_AUTHOR_LIMIT.max_entries)
        .map(|n| signed_at(4, after(n), TOPICS, &format!("{n}"), &None));
    merge_at(&mut store, T0, &Vec::from_iter(flood));
    // Eviction removes whole pages.
    let limit = MIN_AUTHOR_LIMIT.max_entries;
    let range = limit - MAX_TAIL_ENTRIES as u64..=limit;
    assert!(range.contains(&history_usage(&store).entries));
}

#[test]
fn one_author_cannot_evict_history_of_another() {
    let mut store = store(1);
    let quota = Quota::new(100, 2 << 20);
    set_quota(&mut store, quota);
    put(&mut store, T0, TOPICS, "a", "first");
    put(&mut store, T0, TOPICS, "a", "second");
    let (own_bytes, value) = (history_bytes(&store), Value::from_bytes(&[7; 60_000]));
    for n in 0..200 {
        merge_at(
            &mut store,
            after(n),
            &[signed_at(4, after(n), TOPICS, &format!("{n}"), &value)],
        );
    }
    assert!((quota.max_bytes / 2..=quota.max_bytes).contains(&(history_bytes(&store) - own_bytes)));
    assert_eq!(
        history(&mut store, "a"),
        [Some("second".into()), Some("first".into())]
    );
}

#[test]
fn cutoff_restores_values_that_author_collected_or_counted_afterwards() {
    let mut store = store(1);
    let before = [
        signed_at(4, T0, NOTES, "a", &some_inline("x")),
        signed_at(4, T0, KARMA, "a", &shard(7, 1)),
    ];
    merge_at(&mut store, T0, &before);
    let root = store.root();
    let later = [
        signed_at(4, after(2), KARMA, "a", &shard(7, -1_000)),
        floor_at(4, after(3), EntryVersion::at(after(1))),
    ];
    merge_at(&mut store, T0, &later);
    assert_eq!(
        (
            store.get(T0, NOTES, Some(&id(4)), "a"),
            store.counter(KARMA, "a")
        ),
        (None, -1_000)
    );

    store.set_policy(T0, policy_without_4(Some(after(1))));
    assert_eq!((store.root(), store.counter(KARMA, "a")), (root, 1));
    assert_eq!(Disk::default().read(&mut store, KARMA, "a"), before[1..]);
    for signed in &later {
        assert_eq!(
            store.merge(T0, signed),
            MergeOutcome::Rejected(RejectReason::AfterCutoff)
        );
    }
    assert_consistent(&store);
}

#[test]
fn cutoff_of_zero_voids_entries_of_any_date() {
    let mut store = store(1);
    merge_at(
        &mut store,
        T0,
        &[UnixMillis(0), T0]
            .map(|at| signed_at(4, at, NOTES, &format!("{}", at.0), &some_inline("x"))),
    );
    store.set_policy(T0, policy_without_4(None));
    assert_eq!(store.len(), 2);
    store.set_policy(T0, policy_without_4(Some(UnixMillis(0))));
    assert_eq!(store.len(), 0);
}

#[test]
fn history_stays_in_storage_and_a_read_loads_only_the_pages_of_its_key() {
    let (mut store, mut disk) = (store(1), Disk::default());
    for version in 0..=10 {
        write_keys(&mut store, 200, version.into(), &kilobyte(version));
    }
    disk.run(&mut store);
    let mut store = disk.restart(T0, policy(&[1, 2, 3, 4]));
    assert_eq!(disk.loads, 0);
    assert!(disk.resident_bytes() < (200 + MAX_TAIL_ENTRIES) * 1_250);

    let values = disk.read(&mut store, TOPICS, "7");
    let values = Vec::from_iter(values.iter().map(SignedEntry::value));
    assert_eq!(values, Vec::from_iter((0..=10).rev().map(kilobyte)));
    assert!(
        disk.loads <= 10 && disk.pages().len() > 50,
        "{}",
        disk.loads
    );
}

#[test]
fn pages_are_pruned_with_their_blobs_and_hide_their_expired_entries_until_then() {
    let (mut store, mut disk) = (store(1), Disk::default());
    write_keys(&mut store, 1, 0, &Value::from_bytes(&[1; 2_000]));
    write_keys(&mut store, 1, 1, &some_inline("current"));
    for ms in [10 * DAY, 10 * DAY + 1] {
        let entry = |key| signed_at(4, after(ms), NOTES, &format!("{key}"), &some_inline("x"));
        merge_at(&mut store, after(ms), &Vec::from_iter((0..300).map(entry)));
    }
    disk.run(&mut store);
    let mut store = disk.restart(after(29 * DAY), policy(&[1, 2, 3, 4]));
    for (day, versions, pages) in [(29, 2, 1), (31, 1, 1), (41, 1, 0)] {
        store.handle_timeout(after(day * DAY));
        assert_eq!(
            disk.read(&mut store, TOPICS, "0").len(),
            versions,
            "day {day}"
        );
        assert_eq!(
            [disk.pages().len(), store.blob_refs.iter().count()],
            [pages; 2]
        );
    }
}

#[test]
fn flood_over_many_keys_evicts_its_own_pages_and_spares_long_standing_values() {
    let (mut store, mut disk) = (store(1), Disk::default());
    set_quota(&mut store, Quota::new(300, 1 << 20));
    write_keys(&mut store, 300, 0, &some_inline("long-standing"));
    for round in 0..10 {
        write_keys(&mut store, 300, DAY + round, &some_inline("junk"));
    }
    assert!(history_usage(&store).entries <= 4 * 300);
    disk.run(&mut store);
    store.set_policy(after(DAY), policy_without_4(Some(after(1))));
    disk.run(&mut store);
    let values = store.scan(after(DAY), TOPICS, "", None);
    let values = Vec::from_iter(values.map(|item| value_text(item.value)));
    assert_eq!(values, ["long-standing"; 300]);
}

#[test]
fn crash_while_entries_move_to_and_from_pages_ends_in_same_state_after_restart() {
    let (mut store, mut disk) = (store(1), Disk::default());
    write_keys(&mut store, 280, 0, &some_inline("old"));
    let old_root = store.root();
    write_keys(&mut store, 280, 9, &some_inline("void"));
    let new_root = store.root();
    disk.run(&mut store);
    let cases = [
        (policy_without_4(Some(T0)), old_root),
        (policy(&[1, 2, 3, 4]), new_root),
    ];
    store.set_policy(after(9), cases[0].0.clone());
    let mut steps = 0;
    while let Some(action) = disk.step(&mut store) {
        steps += 1;
        let is_rare = matches!(action, StoreAction::Persist { key, .. }
            if !key.starts_with(b"data/entry/") && !key.starts_with(b"data/history/entry/"));
        for (policy, root) in cases.iter().filter(|_| is_rare || steps % 150 == 0) {
            let mut disk = disk.clone();
            let mut reloaded = disk.restart(after(9), policy.clone());
            assert_eq!(reloaded.root(), *root, "step {steps}");
            let shelves = reloaded.history.shelves.values();
            assert_eq!(
                disk.pages().len(),
                shelves.map(|shelf| shelf.pages.len()).sum::<usize>()
            );
        }
    }
    // The old and the voided values fill one page each.
    assert_eq!((store.root(), disk.loads), (old_root, 2));
}

#[test]
fn voided_flood_is_not_loaded_at_a_start_and_can_be_purged() {
    let (mut store, mut disk) = (store(1), Disk::default());
    put(&mut store, T0, TOPICS, "a", "first");
    put(&mut store, T0, TOPICS, "a", "second");
    write_keys(&mut store, 2_000, 0, &kilobyte(0));
    let removal = policy_without_4(Some(UnixMillis(0)));
    store.set_policy(T0, removal.clone());
    disk.run(&mut store);
    disk.loads = 0;
    let mut store = disk.restart(T0, removal);
    assert!(disk.loads == 0 && disk.resident_bytes() < MAX_TAIL_ENTRIES * 1_300);
    assert_eq!(disk.clone().restart(T0, policy(&[1, 4])).len(), 2_001);

    store.purge_history(7, id(4));
    let events = disk.run(&mut store);
    assert!(matches!(
        events[..],
        [StoreEvent::HistoryPurged {
            entries: 2_000,
            bytes: 2_000_000..,
            ..
        }]
    ));
    assert!(disk.pages().is_empty() && disk.resident_bytes() < 1_000);
    assert_eq!(disk.restart(T0, policy(&[1, 4])).len(), 1);
    assert_eq!(history(&mut store, "a").len(), 2);
}

#[test]
fn purge_does_not_overtake_the_return_of_entries() {
    let (mut store, mut disk) = (store(1), Disk::default());
    write_keys(&mut store, 400, 0, &some_inline("x"));
    store.set_policy(T0, policy_without_4(Some(UnixMillis(0))));
    disk.run(&mut store);
    store.set_policy(T0, policy(&[1, 2, 3, 4]));
    store.purge_history(7, id(4));
    disk.run(&mut store);
    assert_eq!((store.len(), disk.pages().len()), (400, 0));
}

#[test]
fn damaged_page_is_reported_once_and_costs_only_its_entries() {
    let (mut store, mut disk) = (store(1), Disk::default());
    for version in 0..4 {
        write_keys(&mut store, 300, version.into(), &kilobyte(version));
    }
    disk.run(&mut store);
    let page = disk.pages().remove(0);
    disk.items.insert(page.clone(), "damaged".into());
    store.read_history(7, TOPICS, None, "0");
    assert!(matches!(
        &disk.run(&mut store)[..],
        [StoreEvent::HistoryDamaged, StoreEvent::History { entries, .. }] if entries.len() == 3
    ));
    assert!(!disk.items.contains_key(&page));
}

#[test]
fn entry_of_a_page_does_not_return_without_its_blob() {
    let (mut store, mut disk) = (store(1), Disk::default());
    let values = [1, 2, 3].map(|byte| Value::from_bytes(&[byte; 2_000]));
    for (ms, value) in (0..).zip(&values) {
        write_keys(&mut store, 300, ms, value);
    }
    let kept = values[0].clone().expect("value is short enough");
    store.discard_blobs(|hash| *hash != kept.hash());
    disk.run(&mut store);
    let current = Vec::from_iter(store.scan(T0, TOPICS, "", None).map(|item| item.value));
    assert_eq!(current, alloc::vec![kept.clone(); 300]);
    let store = disk.restart(T0, policy(&[1, 2, 3, 4]));
    assert!(store.blob_refs.iter().eq([&kept.hash()]));
}

#[test]
fn collection_does_not_overtake_the_return_of_own_entries() {
    let (mut store, mut disk) = (synchronised_store(4), Disk::default());
    put(&mut store, T0, NOTES, "garbage", "x");
    let tombstone = store.delete(T0, NOTES, "garbage").expect("key exists");
    write_keys(&mut store, 400, 9, &some_inline("x"));
    // The renewal survives the cutoff, and a floor that voids it lies above the voided values.
    let versions = [EntryVersion::at(after(10)), tombstone.since()];
    let renewal = renewed(4, versions, None, (NOTES, "garbage"), &None);
    merge_at(&mut store, after(10), &[renewal]);
    store.set_policy(after(10), policy_without_4(Some(after(1))));
    disk.run(&mut store);

    store.set_policy(after(10), policy(&[1, 2, 3, 4]));
    run_for_days(&mut store, 31, after(10));
    disk.run(&mut store);
    run_for_days(&mut store, 1, after(10));
    assert_eq!(store.scan(after(10), TOPICS, "", None).count(), 400);
}

#[test]
fn voided_entries_survive_a_start_in_the_wrong_year() {
    let (mut store, mut disk) = (store(1), Disk::default());
    write_keys(&mut store, 400, 0, &some_inline("old"));
    write_keys(&mut store, 400, 1, &some_inline("void"));
    let (root, removal) = (store.root(), policy_without_4(Some(UnixMillis(0))));
    store.set_policy(T0, removal.clone());
    disk.run(&mut store);

    let next_year = after(365 * DAY);
    let mut store = disk.restart(next_year, removal);
    store.handle_timeout(next_year);
    assert_eq!(history_usage(&store).entries, 400);
    assert_eq!(store.wake_at(), None);
    store.set_policy(next_year, policy(&[1, 2, 3, 4]));
    disk.run(&mut store);
    assert_eq!(store.root(), root);
}

/// Reads a namespace as it was at the time `at`, with pages of `limit` keys.
pub(super) fn read_past(
    disk: &mut Disk,
    store: &mut EntryStore,
    namespace: Namespace,
    at: UnixMillis,
    limit: usize,
) -> Vec<PastKey> {
    let mut all: Vec<PastKey> = Vec::new();
    loop {
        let query = PastQuery {
            namespace,
            prefix: String::new(),
            at,
            after: all.last().map(|past| past.key.clone()),
            limit,
        };
        store.read_past(7, query);
        let Some(StoreEvent::Past { ticket: 7, keys }) = disk.run(store).pop() else {
            panic!("expected a page");
        };
        assert!(keys.len() <= limit + 1);
        let is_last = keys.len() <= limit;
        all.extend(keys.into_iter().take(limit));
        if is_last {
            return all;
        }
    }
}

#[test]
fn past_is_read_from_pages_by_times_of_arrival_even_if_it_is_void() {
    let (mut store, mut disk) = (store(1), Disk::default());
    store.set_policy(T0, policy(&[1, 4]));
    let keys = MAX_TAIL_ENTRIES + 50;
    write_keys(&mut store, keys, 10, &kilobyte(1));
    // These arrive later than their dates say.
    let forged = |key| signed_at(4, after(11), TOPICS, &format!("{key}"), &kilobyte(2));
    merge_at(
        &mut store,
        after(30),
        &Vec::from_iter((0..keys).map(forged)),
    );
    write_keys(&mut store, keys, 40, &None);
    disk.run(&mut store);
    assert!(!disk.pages().is_empty());
    let mut store = disk.restart(after(50), policy(&[1]));
    assert!(store.is_empty());

    for (ms, value) in [
        (9, None),
        (10, kilobyte(1)),
        (29, kilobyte(1)),
        (30, kilobyte(2)),
        (40, None),
    ] {
        let past = read_past(&mut disk, &mut store, TOPICS, after(ms), 100);
        let entries = past.iter().flat_map(|past| &past.entries);
        let values = Vec::from_iter(entries.filter_map(SignedEntry::value));
        let expected = Vec::from_iter((0..keys).filter_map(|_| value.clone()));
        assert!(values == expected, "{} values at {ms} ms", values.len());
    }
}

#[test]
fn past_total_of_a_counter_follows_its_shards_and_deletions() {
    let (mut store, mut disk) = (store(1), Disk::default());
    store.increment(after(10), KARMA, "tea", 5).unwrap();
    store.choose_shards(99);
    store.increment(after(20), KARMA, "tea", 2).unwrap();
    // A burst does not displace the version that stood for longer.
    for _ in 0..2 * MAX_VERSIONS {
        store.increment(after(30), KARMA, "tea", -1).unwrap();
    }
    store.delete(after(40), KARMA, "tea").unwrap();
    store.increment(after(50), KARMA, "tea", 1).unwrap();
    for (ms, total) in [
        (10, Some(5)),
        (25, Some(7)),
        (30, Some(-121)),
        (40, None),
        (50, Some(1)),
    ] {
        let past = read_past(&mut disk, &mut store, KARMA, after(ms), 1);
        let found = past[0].total.filter(|_| !past[0].entries.is_empty());
        assert_eq!(found, total, "at {ms} ms");
    }
}
