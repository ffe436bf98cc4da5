//! Tests of voiding more entries than one step handles.

use super::*;
use crate::protocol::data::store::exclusion::EXCLUSION_STEP_ENTRIES;

const KEYS: usize = EXCLUSION_STEP_ENTRIES + 500;
/// The key of the flood whose change is reported last.
const LAST_KEY: &str = "999";

fn removal() -> DataPolicy {
    policy_without_4(Some(UnixMillis(0)))
}

/// Returns a store that has begun to void a flood of bot 4, its disk, and its root before that.
fn voiding() -> (EntryStore, Disk, Root) {
    let mut store = store(1);
    write_keys(&mut store, KEYS, 0, &some_inline("flood"));
    let root = store.root();
    let disk = disk_of(&mut store);
    store.set_policy(T0, removal());
    (store, disk, root)
}

/// Runs the remaining steps, and returns all events.
fn finish(store: &mut EntryStore, disk: &mut Disk) -> Vec<StoreEvent> {
    while let Some(delay) = store.next_exclusion_step() {
        store.add_running_time(delay);
        store.handle_timeout(T0);
    }
    assert_consistent(store);
    disk.run(store)
}

#[test]
fn flood_leaves_the_tree_at_once_and_is_stored_and_reported_in_steps() {
    let (mut store, mut disk, _) = voiding();
    assert!(store.is_empty());
    assert_eq!(store.count(TOPICS, ""), 0);

    // Other inputs at the same time run no further step.
    store.handle_timeout(T0);
    assert_eq!(disk.run(&mut store).len(), EXCLUSION_STEP_ENTRIES);
    assert_eq!(finish(&mut store, &mut disk).len(), 500);
    assert_eq!(history_usage(&store).entries, KEYS as u64);
    assert!(disk.restart(T0, DataPolicy::default()).is_empty());
}

#[test]
fn voided_shard_leaves_the_total_of_its_counter() {
    let mut store = store(1);
    receive(&mut store, 3, 0, KARMA, "a", shard(7, 1));
    receive(&mut store, 4, 0, KARMA, "a", shard(7, 10));
    store.set_policy(T0, removal());
    assert_eq!(
        Vec::from_iter(store.scan_counters(KARMA, "", None)),
        [("a", 1)]
    );
}

#[test]
fn voided_value_uncovers_the_one_that_it_overwrote() {
    let mut store = store(1);
    receive(&mut store, 3, 0, TOPICS, "a", some_inline("older"));
    receive(&mut store, 4, 1, TOPICS, "a", some_inline("flood"));
    store.set_policy(T0, removal());
    assert_eq!(store.count(TOPICS, ""), 1);
    assert_eq!(text(store.get(T0, TOPICS, None, "a")).unwrap(), "older");
}

#[test]
fn most_voided_entries_go_straight_into_pages() {
    let (mut store, ..) = voiding();
    assert!(writes_to(&mut store, "data/history/entry/") <= 256);
}

#[test]
fn restart_between_two_steps_resumes_the_voiding_and_loses_no_entry() {
    let (mut store, mut disk, root) = voiding();
    disk.run(&mut store);
    assert_eq!(disk.clone().restart(T0, everyone()).root(), root);

    let mut store = disk.restart(T0, removal());
    assert!(store.is_empty());
    finish(&mut store, &mut disk);
    assert_eq!(history_usage(&store).entries, KEYS as u64);
    assert_eq!(disk.restart(T0, everyone()).root(), root);
}

#[test]
fn readmission_between_two_steps_brings_all_entries_back() {
    let (mut store, mut disk, root) = voiding();
    disk.run(&mut store);
    store.set_policy(T0, everyone());
    finish(&mut store, &mut disk);
    assert_eq!(store.root(), root);
    assert_eq!(disk.restart(T0, everyone()).root(), root);
}

#[test]
fn purge_waits_for_the_last_step() {
    let (mut store, mut disk, _) = voiding();
    store.purge_history(7, id(4));
    disk.run(&mut store);
    finish(&mut store, &mut disk);
    assert!(disk.restart(T0, everyone()).is_empty());
}

#[test]
fn write_between_two_steps_is_reported_after_the_voiding_of_its_key() {
    let (mut store, mut disk, _) = voiding();
    disk.run(&mut store);
    put(&mut store, T0, TOPICS, LAST_KEY, "new");

    let events = finish(&mut store, &mut disk).into_iter();
    let changes = events.filter_map(|event| match event {
        StoreEvent::Changed(change) if change.key == LAST_KEY => Some((change.value, change.cause)),
        _ => None,
    });
    let expected = [
        (None, ChangeCause::Policy),
        (some_inline("new"), ChangeCause::LocalWrite),
    ];
    assert_eq!(Vec::from_iter(changes), expected);
}

#[test]
fn value_that_is_voided_with_the_one_that_it_hides_is_reported_once() {
    let mut both = policy(&[1, 2]);
    let cutoff = Some(RemovalCutoff::from_time(UnixMillis(0)));
    both.former_members = [(id(3), cutoff), (id(4), cutoff)].into();

    // The two authors are removed together, or the second between two steps.
    for policies in [vec![both.clone()], vec![removal(), both]] {
        let mut store = store(1);
        let older = signed_at(3, T0, TOPICS, LAST_KEY, &some_inline("older"));
        merge_at(&mut store, T0, &[older]);
        write_keys(&mut store, 2 * KEYS, 1, &some_inline("flood"));
        let mut disk = disk_of(&mut store);
        for policy in policies {
            store.set_policy(T0, policy);
        }

        let events = finish(&mut store, &mut disk).into_iter();
        let changes = events.filter_map(|event| match event {
            StoreEvent::Changed(change) if change.key == LAST_KEY => {
                Some((change.value, change.author))
            }
            _ => None,
        });
        assert_eq!(Vec::from_iter(changes), [(None, id(4))]);
    }
}
