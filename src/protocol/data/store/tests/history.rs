//! Tests of the history of overwritten values, and of removals with a cutoff (E-3, E-11).

use super::*;
use crate::protocol::data::Governance;
use crate::protocol::data::store::history::{
    MAX_TAIL_ENTRIES, MAX_VERSIONS, MAX_VERSIONS_BYTES, MIN_AUTHOR_LIMIT, RetiredEntry,
    excess_version,
};
use crate::protocol::data::store::persist::{CHECKED_POLICY_KEY, PAGE_PREFIX, row_key};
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

pub(super) fn past(namespace: Namespace, prefix: &str, ms: u64) -> PastQuery {
    PastQuery {
        namespace,
        prefix: prefix.into(),
        at: after(ms),
        after: None,
        limit: 1,
    }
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

/// Returns a store whose history has one page, with versions of bot 4's keys 0 to 7.
pub(super) fn paged() -> (EntryStore, Disk) {
    let mut store = store(1);
    for ms in 0..MAX_TAIL_ENTRIES as u64 / 8 + 2 {
        write_keys(&mut store, 8, ms, &kilobyte(0));
    }
    let disk = disk_of(&mut store);
    assert_eq!(disk.pages().len(), 1);
    (store, disk)
}

fn retired(ms: u64, lifetime_ms: u64) -> RetiredEntry {
    RetiredEntry {
        retired_at: after(ms + lifetime_ms),
        lifetime_ms,
        signed: signed_at(4, after(ms), NOTES, "a", &None),
    }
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
fn page_is_loaded_only_for_its_keys_its_author_and_its_times() {
    let (mut store, mut disk) = paged();
    assert!(disk.items[&disk.pages()[0]].len() < 32 * 1024);
    store.read_history(7, TOPICS, None, "other");
    store.read_history(7, TOPICS, Some(id(2)), "0");
    store.read_past(7, past(TOPICS, "", MINUTE));
    disk.run(&mut store);
    assert_eq!(disk.loads, 0);

    for key in 0..8 {
        store.read_history(7, TOPICS, None, &format!("{key}"));
    }
    store.handle_loaded(&"unrelated".into(), None);
    assert_eq!((disk.run(&mut store).len(), disk.loads), (8, 8));
}

#[test]
fn page_that_expires_while_it_is_loaded_is_not_damaged() {
    let (mut store, mut disk) = paged();
    store.read_history(7, TOPICS, None, "0");
    store.handle_timeout(after(31 * DAY));
    store.handle_loaded(&disk.pages()[0], None);
    assert!(matches!(
        disk.run(&mut store)[..],
        [StoreEvent::History { .. }]
    ));
    assert!(disk.pages().is_empty() && store.history.shelves.is_empty());
}

#[test]
fn pages_are_searched_only_if_the_policy_admits_other_entries() {
    let (mut store, mut disk) = paged();
    disk.restart(T0, everyone());
    let changes: [fn(&mut DataPolicy); 5] = [
        |policy| policy.voters.clear(),
        |policy| policy.quota.max_bytes += 1,
        |policy| policy.members.extend([id(5)]),
        |policy| policy.readers.extend([(id(5), RemovalCutoff::VoidsAll)]),
        |policy| policy.former_members.extend([(id(6), None)]),
    ];
    let mut policy = everyone();
    for (loads, change) in changes.into_iter().enumerate() {
        change(&mut policy);
        store.set_policy(T0, policy.clone());
        disk.run(&mut store);
        assert_eq!(disk.loads, loads);
    }
}

#[test]
fn searches_are_merged_and_recorded_only_when_all_are_complete() {
    let (mut store, mut disk) = paged();
    for entries in 100..104 {
        set_quota(&mut store, Quota::new(entries, 1 << 20));
    }
    // The record is deleted, stays so after the first search, and is written after the second.
    assert_eq!(writes_to(&mut store, CHECKED_POLICY_KEY), 1);
    let page = disk.pages().remove(0);
    let value = disk.items.remove(&page);
    for writes in [0, 1] {
        store.handle_loaded(&page, value.as_ref());
        assert_eq!(writes_to(&mut store, CHECKED_POLICY_KEY), writes);
    }
}

#[test]
fn history_is_not_pruned_while_the_clock_or_the_policy_is_unknown() {
    for (doubts_clock, policy) in [(true, everyone()), (false, DataPolicy::default())] {
        let mut store = store(1);
        for ms in [0, 1] {
            write_keys(&mut store, 1, ms, &None);
        }
        store.doubts_clock = doubts_clock;
        store.set_policy(T0, policy);
        store.handle_timeout(after(31 * DAY));
        assert_eq!((store.len(), history_usage(&store).entries), (1, 1));
        assert_eq!(store.wake_at(), None);
    }
}

#[test]
fn history_is_pruned_from_its_oldest_entry_except_for_voided_ones() {
    let mut store = store(1);
    write_keys(&mut store, 1, 0, &None);
    store.set_policy(T0, policy(&[1]));
    for day in 0..3 {
        put(&mut store, after(day * DAY), NOTES, "a", "x");
    }
    for (day, kept) in [(31, 2), (32, 1)] {
        assert_eq!(store.wake_at(), Some(after(day * DAY)));
        store.handle_timeout(after(day * DAY));
        assert_eq!(history_usage(&store).entries, kept);
    }
}

#[test]
fn history_of_a_key_is_limited_over_all_shelves() {
    let mut store = store(1);
    for ms in (0..40).chain((1..40).map(|minutes| minutes * MINUTE)) {
        write_keys(&mut store, 1, ms, &None);
    }
    assert_eq!(Disk::default().read(&mut store, TOPICS, "0").len(), 1 + 64);
    assert_eq!(Disk::default().read(&mut store, NOTES, "0"), []);
}

#[test]
fn renewal_keeps_its_time_of_arrival_and_has_no_history() {
    let mut store = store(1);
    receive(&mut store, 2, 0, NOTES, "a", None);
    let renewal = renewed(2, [date(DAY), date(0)], None, (NOTES, "a"), &None);
    let key = store.tree_entry(&renewal).key;
    merge_at(&mut store, after(DAY), &[renewal]);
    assert_eq!(store.index.find_stored(&key).unwrap().received_at, T0);
    assert_eq!(history_usage(&store).entries, 0);
}

#[test]
fn start_deletes_orphaned_pages_and_items_with_impossible_rows() {
    for (row, reported) in [(7, 0), (1 << 63, 1)] {
        let items = [
            (row_key(PAGE_PREFIX, row), Bytes::from("x")),
            (row_key(PAGE_PREFIX, 8), Bytes::new()),
        ];
        let (mut store, corrupted) = EntryStore::restore(
            Arc::new(InsecureCrypto),
            identity(1),
            community(),
            T0,
            items,
        );
        assert_eq!(corrupted.len(), reported);
        assert_eq!(writes_to(&mut store, PAGE_PREFIX), 1);
    }
}

#[test]
fn blob_is_released_with_its_last_reference_unless_it_gets_another() {
    let mut refs = BlobRefs::default();
    let hash = ValueHash([1; 32]);
    refs.set(b"a", [hash]);
    refs.set(b"a", None);
    refs.set(b"b", [hash]);
    refs.set(b"c", [hash]);
    for (key, released) in [(b"b", None), (b"c", Some(hash))] {
        refs.set(key, None);
        assert_eq!(refs.pop_released(), released);
    }
}

#[test]
fn lost_blobs_leave_the_tree_and_the_history_and_uncover_an_earlier_value() {
    let mut store = store(1);
    let values = [1, 2, 3].map(|byte| Value::from_bytes(&[byte; 2_000]).unwrap());
    for (ms, value) in (0..).zip(&values) {
        write_keys(&mut store, 1, ms, &Some(value.clone()));
    }
    let mut store = disk_of(&mut store).restart(T0, everyone());
    assert_eq!(store.blob_refs.iter().count(), 3);

    store.discard_blobs(|hash| *hash != values[0].hash());
    assert_eq!(store.get(T0, TOPICS, None, "0").unwrap().value, values[0]);
    assert_eq!(store.blob_refs.iter().count(), 1);
}

#[test]
fn history_lists_the_selected_key_and_author_newest_first() {
    let mut store = store(1);
    // The history has a minimum size, however small the quota is.
    set_quota(&mut store, Quota::new(1, 200));
    for ms in 0..5 {
        write_keys(&mut store, 2, ms, &None);
        receive(&mut store, 2, ms, TOPICS, "0", None);
    }
    store.read_history(7, TOPICS, Some(id(4)), "0");
    let entries = [4, 3, 2, 1, 0]
        .map(|ms| signed_at(4, after(ms), TOPICS, "0", &None))
        .into();
    assert_eq!(
        events(&mut store),
        [StoreEvent::History { ticket: 7, entries }]
    );
}

#[test]
fn entry_does_not_return_if_it_is_replaced_or_loses_its_blob_during_the_search() {
    let (mut store, mut disk) = paged();
    receive(&mut store, 2, 0, NOTES, "a", some_inline("x"));
    receive(&mut store, 2, 0, NOTES, "b", Value::from_bytes(&[0; 2_000]));
    store.set_policy(T0, policy(&[1, 4]));
    assert_consistent(&store);
    disk.run(&mut store);

    store.set_policy(T0, everyone());
    receive(&mut store, 2, 1, NOTES, "a", None);
    store.discard_blobs(|_| true);
    disk.run(&mut store);
    assert_eq!(store.scan(T0, NOTES, "", None).count(), 0);
}

#[test]
fn entry_that_has_left_the_tree_twice_counts_as_one_version() {
    let mut store = store(1);
    write_keys(&mut store, 1, 0, &None);
    for policy in [policy(&[1]), everyone()] {
        store.set_policy(after(MINUTE), policy);
    }
    for ms in 0..MAX_VERSIONS as u64 {
        write_keys(&mut store, 1, HOUR + ms, &None);
    }

    let versions = Disk::default().read(&mut store, TOPICS, "0");
    assert_eq!(versions.len(), 1 + MAX_VERSIONS);
}

#[test]
fn reinstatement_writes_no_entry_that_another_would_evict_or_void() {
    for (floor, kept) in [(0, 8), (27, 4)] {
        let mut store = store(1);
        set_quota(&mut store, SMALL_QUOTA);
        for ms in 0..32 {
            receive(&mut store, 4, ms, NOTES, &format!("{ms}"), None);
        }
        merge_at(&mut store, T0, &[floor_at(4, after(32), date(floor))]);
        let original = store.policy.clone();
        store.set_policy(T0, DataPolicy::fixed([id(1)], SMALL_QUOTA));
        drain(&mut store);

        // The marker returns too.
        store.set_policy(T0, original);
        assert_eq!(store.len(), kept + 1);
        assert_eq!(writes_to(&mut store, "data/"), kept + 1);
    }
}

#[test]
fn newest_admissible_version_returns_from_whichever_shelf() {
    let mut store = store(1);
    for (ms, value) in [(0, "old"), (DAY, "new"), (DAY + HOUR, "future")] {
        write_keys(&mut store, 1, ms, &some_inline(value));
    }
    let now = after(DAY);
    store.redate(now);

    let store = disk_of(&mut store).restart(now, everyone());
    assert_eq!(text(store.get(now, TOPICS, None, "0")).unwrap(), "new");
}

#[test]
fn shelves_are_separated_at_a_minute_an_hour_and_a_day() {
    let lifetimes = [MINUTE - 1, MINUTE, HOUR - 1, HOUR, DAY - 1, DAY];
    let levels = lifetimes.map(|lifetime| retired(0, lifetime).level());
    assert_eq!(levels, [0, 1, 1, 2, 2, 3]);
}

#[test]
fn briefest_version_is_pruned_unless_it_is_the_newest() {
    let versions = Vec::from_iter((0..=MAX_VERSIONS as u64).map(|ms| retired(ms, MINUTE - ms)));
    let pruned = excess_version(versions.iter().enumerate());
    assert_eq!(pruned, Some(MAX_VERSIONS - 1));
}

#[test]
fn start_rebuilds_the_history_from_items_in_any_order() {
    let mut store = store(1);
    for ms in 0..4 {
        write_keys(&mut store, 1, ms, &None);
    }

    let items = disk_of(&mut store).items.into_iter().rev();
    let crypto = Arc::new(InsecureCrypto);
    let (restarted, _) = EntryStore::restore(crypto, identity(1), community(), T0, items);
    assert_eq!(restarted.history.shelves, store.history.shelves);
}

#[test]
fn page_outlasts_the_tail_of_its_shelf() {
    let (mut store, _) = paged();
    let (id, shelf) = store.history.shelves.clone().pop_first().unwrap();
    for entry in shelf.tail {
        store.forget(id, entry.row);
    }
    assert!(store.history.has_pages());
}

#[test]
fn loss_of_an_unused_blob_causes_no_write_and_no_search() {
    let (mut store, _) = paged();
    store.discard_blobs(|_| true);
    assert_eq!(drain(&mut store), []);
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
