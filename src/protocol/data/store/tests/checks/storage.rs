//! What the store writes, deletes and loads.

use super::*;
use crate::protocol::data::store::history::{
    MAX_TAIL_ENTRIES, MAX_VERSIONS, RetiredEntry, excess_version,
};
use crate::protocol::data::store::persist::{CHECKED_POLICY_KEY, PAGE_PREFIX, row_key};
use crate::storage::DATA_RESTORED_KEY;

/// Returns a store whose history has one page, with versions of bot 4's keys 0 to 7.
fn paged() -> (EntryStore, Disk) {
    let mut store = store(1);
    for ms in 0..MAX_TAIL_ENTRIES as u64 / 8 + 2 {
        write_keys(&mut store, 8, ms, &kilobyte(0));
    }
    let disk = disk_of(&mut store);
    assert_eq!(disk.pages().len(), 1);
    (store, disk)
}

fn past(namespace: Namespace, prefix: &str, ms: u64) -> PastQuery {
    PastQuery {
        namespace,
        prefix: prefix.into(),
        at: after(ms),
        after: None,
        limit: 1,
    }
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
fn entry_that_was_set_aside_returns_at_the_first_start_after_its_date() {
    let (mut store, mut disk) = paged();
    receive(&mut store, 2, DAY, NOTES, "a", None);
    store.redate(T0);
    store.persist_checked_policy();
    disk.run(&mut store);
    assert_eq!(disk.restart(T0, everyone()).len(), 8);
    assert_eq!(disk.restart(after(DAY), everyone()).len(), 9);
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
fn page_of_the_past_has_only_its_namespace_and_prefix_and_one_further_key() {
    let mut store = store(1);
    for (namespace, key) in [
        (NOTES, "b0"),
        (TOPICS, "a"),
        (TOPICS, "b1"),
        (TOPICS, "b2"),
        (TOPICS, "b3"),
    ] {
        put(&mut store, T0, namespace, key, "x");
        store.delete(after(1), namespace, key).unwrap();
    }
    for (after, expected) in [(None, ["b1", "b2"]), (Some("b1".into()), ["b2", "b3"])] {
        store.read_past(
            7,
            PastQuery {
                after,
                ..past(TOPICS, "b", 0)
            },
        );
        let Some(StoreEvent::Past { keys, .. }) = events(&mut store).pop() else {
            panic!("expected a page");
        };
        assert_eq!(
            Vec::from_iter(keys.iter().map(|past| past.key.as_str())),
            expected
        );
        assert!(keys.iter().all(|past| past.total.is_none()));
    }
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
fn start_silently_removes_the_entries_below_a_stored_floor() {
    let mut store = store(1);
    receive(&mut store, 2, 0, NOTES, "a", some_inline("x"));
    let mut disk = disk_of(&mut store);
    merge_at(&mut store, T0, &[floor_at(2, after(1), date(0))]);
    // The deletion of the entry is lost.
    disk.items.extend(disk_of(&mut store).items);

    let restarted = disk.restart(T0, DataPolicy::default());
    assert_eq!(stored_entries(&restarted), stored_entries(&store));
    assert_consistent(&restarted);
}

#[test]
fn mark_of_a_restore_is_deleted_once_the_store_is_synchronised() {
    let mut disk = Disk::default();
    disk.items.insert(DATA_RESTORED_KEY.into(), "x".into());
    let mut store = disk.restart(T0, everyone());
    assert!(store.is_restored());
    for writes in [1, 0] {
        store.set_synchronised();
        assert_eq!(writes_to(&mut store, "data/"), writes);
    }
}

#[test]
fn mark_of_a_restore_is_written_in_case_the_host_has_not_stored_it() {
    let mark = (DATA_RESTORED_KEY.into(), "x".into());
    let crypto = Arc::new(InsecureCrypto);
    let (mut store, _) = EntryStore::restore(crypto, identity(1), community(), T0, [mark]);
    assert!(disk_of(&mut store).restart(T0, everyone()).is_restored());
}

#[test]
fn running_time_is_stored_hourly_if_there_are_spare_entries() {
    let mut store = store(1);
    run_for_days(&mut store, 1, T0);
    assert_eq!(drain(&mut store), []);

    add_tombstones(&mut store, T0, 0..1);
    let mut store = disk_of(&mut store).restart(T0, everyone());
    for (ms, writes) in [(HOUR - 1, 0), (1, 1), (1, 0)] {
        store.add_running_time(Duration::from_millis(ms));
        store.handle_timeout(T0);
        assert_eq!(writes_to(&mut store, "data/note/time"), writes);
    }
}

#[test]
fn note_is_written_only_if_it_changes_and_deleted_with_its_write() {
    let mut store = store(1);
    for (author, ms, value, writes) in [
        (1, 0, some_inline("x"), 0),
        (2, 5, some_inline("y"), 1),
        (2, 6, some_inline("z"), 0),
        (2, 7, None, 1),
        (1, 1, None, 2),
        (1, 9, some_inline("x"), 1),
    ] {
        receive(&mut store, author, ms, TOPICS, "a", value);
        assert_eq!(writes_to(&mut store, "data/note/"), writes, "at {ms} ms");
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
fn start_rebuilds_visibility_timers_notes_and_the_next_row() {
    let mut store = store(1);
    for key in ["a", "b", "c", "d"] {
        put(&mut store, T0, TOPICS, key, "x");
        receive(&mut store, 2, MINUTE, TOPICS, key, some_inline("y"));
    }
    for (ms, key, value) in [
        (1, "a", shard(7, 1)),
        (2, "a", None),
        (1, "b", shard(7, 1)),
        (2, "b", shard(0, 1)),
    ] {
        receive(&mut store, 2, ms, KARMA, key, value);
    }
    receive(&mut store, 2, 0, NOTES, "deleted", None);
    store
        .write(T0, NOTES, "a", inline("x"), Some(after(DAY)))
        .unwrap();

    let mut disk = disk_of(&mut store);
    disk.items.retain(|key, _| !key.starts_with(b"data/note/"));
    let restarted = disk.restart(T0, everyone());
    assert_consistent(&restarted);
    assert_eq!(restarted.wake_at(), Some(after(DAY)));
    assert_eq!(restarted.next_row, store.next_row);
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
fn past_omits_a_value_that_had_expired() {
    let mut store = store(1);
    store
        .write(T0, NOTES, "a", inline("x"), Some(after(1)))
        .unwrap();
    for (ms, values) in [(0, 1), (1, 0)] {
        store.read_past(7, past(NOTES, "", ms));
        assert!(matches!(
            &events(&mut store)[..],
            [StoreEvent::Past { keys, .. }] if keys[0].entries.len() == values
        ));
    }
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

/// Returns what the only key of `namespace` had at the time `after(ms)`.
fn past_key(store: &mut EntryStore, namespace: Namespace, ms: u64) -> PastKey {
    store.read_past(7, past(namespace, "", ms));
    let Some(StoreEvent::Past { mut keys, .. }) = events(store).pop() else {
        panic!("expected a page");
    };
    keys.remove(0)
}

#[test]
fn past_has_the_value_of_each_author_but_only_the_newest_shard() {
    let mut store = store(1);
    for (author, ms) in [(2, 0), (3, 1)] {
        receive(&mut store, author, ms, NOTES, "a", some_inline("x"));
        receive(&mut store, author, ms, KARMA, "a", shard(7, 5));
    }
    assert_eq!(past_key(&mut store, NOTES, 1).entries.len(), 2);

    let counter = past_key(&mut store, KARMA, 1);
    let newest = signed_at(3, after(1), KARMA, "a", &shard(7, 5));
    assert_eq!(counter.entries, [newest]);
    assert_eq!(counter.total, Some(10));
}

#[test]
fn past_has_the_newer_version_for_a_time_that_the_clock_has_shown_twice() {
    let mut store = store(1);
    put(&mut store, T0, NOTES, "a", "first");
    put(&mut store, after(9), NOTES, "a", "second");
    let third = put(&mut store, after(1), NOTES, "a", "third");
    assert_eq!(past_key(&mut store, NOTES, 5).entries, [third]);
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

fn retired(ms: u64, lifetime_ms: u64) -> RetiredEntry {
    RetiredEntry {
        retired_at: after(ms + lifetime_ms),
        lifetime_ms,
        signed: signed_at(4, after(ms), NOTES, "a", &None),
    }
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
