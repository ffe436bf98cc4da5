//! Tests of reading a namespace as it was at an earlier time.

use super::history::{past, read_past};
use super::*;
use crate::protocol::data::store::history::{MAX_TAIL_ENTRIES, MAX_VERSIONS};

/// Returns what the only key of `namespace` had at the time `after(ms)`.
fn past_key(store: &mut EntryStore, namespace: Namespace, ms: u64) -> PastKey {
    store.read_past(7, past(namespace, "", ms));
    let Some(StoreEvent::Past { mut keys, .. }) = events(store).pop() else {
        panic!("expected a page");
    };
    keys.remove(0)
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
