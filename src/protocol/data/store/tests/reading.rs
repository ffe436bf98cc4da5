//! Tests of reads: merge kinds, scans, expiry, provenance and Merkle roots as of past versions.

use super::*;
use crate::protocol::data::sync::{ReceivedEntry, SyncStore};

fn merge(store: &mut EntryStore, entries: &[SignedEntry]) {
    merge_at(store, T0, entries);
}

#[test]
fn last_writer_wins_compares_write_timestamps_not_arrival_order() {
    let mut store = store(1);
    let read = |store: &EntryStore| text(store.get(T0, TOPICS, None, "topic"));
    merge(
        &mut store,
        &[signed_at(
            2,
            UnixMillis(1000),
            TOPICS,
            "topic",
            &some_inline("first"),
        )],
    );
    merge(
        &mut store,
        &[signed_at(
            3,
            UnixMillis(3000),
            TOPICS,
            "topic",
            &some_inline("third"),
        )],
    );
    merge(
        &mut store,
        &[signed_at(
            4,
            UnixMillis(2000),
            TOPICS,
            "topic",
            &some_inline("second"),
        )],
    );
    assert_eq!(read(&store), Some("third".into()));
    merge(
        &mut store,
        &[signed_at(2, UnixMillis(4000), TOPICS, "topic", &None)],
    );
    assert_eq!(
        (read(&store), store.scan(T0, TOPICS, "", None).count()),
        (None, 0)
    );
    merge(
        &mut store,
        &[renewed(
            3,
            [5000, 3000].map(|ms| EntryVersion::at(UnixMillis(ms))),
            None,
            (TOPICS, "topic"),
            &some_inline("third"),
        )],
    );
    assert_eq!(
        read(&store),
        None,
        "a renewal must not override a later deletion"
    );
    let provenance = store
        .provenance(T0, TOPICS, None, "topic")
        .expect("key has entries");
    let writes: Vec<_> = provenance
        .entries
        .iter()
        .map(|signed| (signed.author(), signed.version().time().0))
        .collect();
    assert_eq!(writes, [(id(2), 4000), (id(3), 5000), (id(4), 2000)]);
}

#[test]
fn value_takes_effect_only_when_threshold_of_voters_wrote_it() {
    let mut store = store(1);
    let read = |store: &EntryStore| store.endorsed(T0, BANS, "troll", 2);
    merge(
        &mut store,
        &[signed_at(1, T0, BANS, "troll", &some_inline("a week"))],
    );
    assert_eq!(read(&store), None);
    merge(
        &mut store,
        &[signed_at(2, T0, BANS, "troll", &some_inline("a day"))],
    );
    assert_eq!(read(&store), None, "different values must not add up");
    merge(
        &mut store,
        &[signed_at(3, T0, BANS, "troll", &some_inline("a week"))],
    );
    let week = ResolvedValue {
        value: inline("a week"),
        source: ValueSource::Voters(2),
    };
    assert_eq!(read(&store), Some(week.clone()));
    merge(
        &mut store,
        &[signed_at(4, T0, BANS, "troll", &some_inline("a day"))],
    );
    let smallest = [inline("a day"), inline("a week")]
        .into_iter()
        .min_by_key(Value::hash);
    assert_eq!(
        read(&store).map(|resolved| resolved.value),
        smallest,
        "a tie must go to the smallest hash"
    );
    merge(&mut store, &[signed_at(4, after(1), BANS, "troll", &None)]);
    assert_eq!(read(&store), Some(week.clone()));
    assert_eq!(
        store
            .scan_endorsed(T0, BANS, "", None, 2)
            .collect::<Vec<_>>(),
        [("troll", week)]
    );
    store.set_policy(
        T0,
        DataPolicy {
            voters: [1, 2, 4].map(id).into(),
            ..policy(&[1, 2, 3, 4])
        },
    );
    assert_eq!(
        (read(&store), store.len()),
        (None, 4),
        "a member without a vote must not count towards the threshold"
    );
}

#[test]
fn each_author_has_own_value_for_same_key_in_per_author_namespace() {
    let mut store = store(1);
    merge(
        &mut store,
        &[
            signed_at(2, T0, NOTES, "b", &some_inline("two")),
            signed_at(3, T0, NOTES, "b", &some_inline("three")),
        ],
    );
    merge(
        &mut store,
        &[signed_at(2, T0, NOTES, "a", &some_inline("two"))],
    );
    assert_eq!(store.get(T0, NOTES, None, "b"), None);
    assert_eq!(
        text(store.get(T0, NOTES, Some(&id(3)), "b")),
        Some("three".into())
    );
    let mut authors = [id(2), id(3)];
    authors.sort_unstable();
    let all: Vec<_> = store
        .scan(T0, NOTES, "", None)
        .map(|item| {
            (
                item.author.expect("per-author values have an author"),
                item.key,
            )
        })
        .collect();
    assert_eq!(all, [(id(2), "a"), (authors[0], "b"), (authors[1], "b")]);
}

#[test]
fn namespaces_with_same_name_and_different_merge_kinds_are_unrelated() {
    let (mut store, other) = (store(1), Namespace::per_author("topics"));
    put(&mut store, T0, TOPICS, "key", "shared");
    put(&mut store, T0, other, "key", "own");
    assert_eq!(
        text(store.get(T0, TOPICS, None, "key")),
        Some("shared".into())
    );
    assert_eq!(
        text(store.get(T0, other, Some(&id(1)), "key")),
        Some("own".into())
    );
    assert_eq!(store.counter(Namespace::counter("topics"), "key"), 0);
}

#[test]
fn paged_scan_returns_each_value_under_prefix_once() {
    let mut store = store(1);
    let keys = ["a", "a/", "a/1", "a/1 ", "a/10", "a/\u{10ffff}", "a0"];
    for namespace in [NOTES, TOPICS] {
        for author in [2, 3] {
            merge(
                &mut store,
                &keys.map(|key| signed_at(author, T0, namespace, key, &some_inline("x"))),
            );
        }
        put(&mut store, T0, namespace, "a/0", "own");
        // In a map the deletion hides both values, and otherwise only that of its author.
        merge(
            &mut store,
            &[signed_at(2, after(1), namespace, "a/10", &None)],
        );
    }
    for (namespace, expected) in [
        (TOPICS, &["a/", "a/0", "a/1", "a/1 ", "a/\u{10ffff}"][..]),
        (
            NOTES,
            &[
                "a/",
                "a/",
                "a/0",
                "a/1",
                "a/1",
                "a/1 ",
                "a/1 ",
                "a/10",
                "a/\u{10ffff}",
                "a/\u{10ffff}",
            ],
        ),
    ] {
        let (mut cursor, mut found) = (None, Vec::new());
        while let Some(item) = store.scan(T0, namespace, "a/", cursor.as_ref()).next() {
            found.push(item.key);
            cursor = Some(item.cursor());
        }
        assert_eq!(found, expected);
        assert!(
            store
                .scan(T0, namespace, "a/", None)
                .map(|item| item.key)
                .eq(found)
        );
        // A cursor outside the prefix selects everything or nothing.
        assert_eq!(
            store
                .scan(T0, namespace, "a0", cursor.as_ref())
                .next()
                .map(|item| item.key),
            Some("a0")
        );
        assert_eq!(store.scan(T0, namespace, "a/1", cursor.as_ref()).count(), 0);
    }
}

#[test]
fn scan_visits_no_deleted_or_expired_keys() {
    let mut store = store(1);
    for key in 0..100 {
        let key = alloc::format!("{key}");
        let expiry = (key.len() == 1).then(|| after(1));
        merge(
            &mut store,
            &[signed_with_expiry(
                2,
                EntryVersion::at(T0),
                expiry,
                TOPICS,
                &key,
                &some_inline("x"),
            )],
        );
        if expiry.is_none() {
            store.delete(T0, TOPICS, &key).expect("key exists");
        }
    }
    put(&mut store, after(1), TOPICS, "last", "x");
    assert_eq!(
        store.scan_keys(TOPICS, "", None).collect::<Vec<_>>(),
        ["last"]
    );
}

#[test]
fn reads_skip_expired_values_before_the_timer_has_run() {
    let mut store = store(1);
    store
        .write(T0, NOTES, "a", inline("x"), Some(after(1)))
        .unwrap();
    for (now, count) in [(T0, 1), (after(1), 0)] {
        assert_eq!(store.effective_entries(now, NOTES, "", None).count(), count);
        assert_eq!(store.endorsements(now, NOTES, "a").count(), count);
    }
}

#[test]
fn reads_skip_reserved_namespaces_and_those_of_another_kind() {
    let mut store = store(1);
    put(&mut store, T0, TOPICS, "a", "x");
    put(&mut store, T0, Namespace::MAIL, "a", "x");
    assert_eq!(Vec::from_iter(store.namespaces()), [TOPICS]);
    assert_eq!(store.endorsements(T0, TOPICS, "a").count(), 0);
    assert_eq!(store.scan_counters(TOPICS, "", None).count(), 0);
    assert_eq!(store.get(T0, Namespace::MAIL, None, "a"), None);
}

#[test]
fn key_provenance_lists_only_current_writes() {
    let mut store = store(1);
    let (old, new) = (
        signed_at(2, T0, NOTES, "key", &some_inline("old")),
        signed_at(2, after(1), NOTES, "key", &some_inline("new")),
    );
    assert_eq!(store.merge(after(5000), &old), MergeOutcome::New);
    assert_eq!(store.merge(after(9000), &new), MergeOutcome::Replaced);
    let provenance = store
        .provenance(T0, NOTES, Some(&id(2)), "key")
        .expect("key exists");
    assert_eq!(provenance.entries, core::slice::from_ref(&new));
    assert!(new.verify(&community(), &InsecureCrypto));
    assert_eq!(store.provenance(T0, NOTES, Some(&id(3)), "key"), None);
    let own = put(&mut store, T0, NOTES, "mine", "x");
    let provenance = store
        .provenance(T0, NOTES, Some(&id(1)), "mine")
        .expect("key exists");
    assert_eq!(provenance.entries, [own]);
}

#[test]
fn merkle_root_as_of_recent_version_matches_root_at_that_time() {
    let at = |ms, key, text| signed_at(2, after(ms), NOTES, key, &some_inline(text));
    let signed_entries = [
        at(1, "a", "one"),
        at(2, "b", "two"),
        at(3, "a", "three"),
        at(4, "a", "four"),
        at(5, "c", "five"),
    ];
    // Arrival order across keys does not matter. The versions of each key arrive in order.
    for order in [[0, 1, 2, 3, 4], [4, 0, 2, 3, 1], [0, 4, 2, 1, 3]] {
        let mut later = store(1);
        for index in order {
            merge(&mut later, &signed_entries[index..=index]);
        }
        for count in 0..=signed_entries.len() {
            let mut store = store(1);
            merge(&mut store, &signed_entries[..count]);
            assert_eq!(
                later.root_at(EntryVersion::at(after(count as u64))),
                Some(store.root()),
                "{count}"
            );
        }
    }
}

#[test]
fn merkle_root_as_of_version_older_than_undo_log_is_unavailable() {
    let mut store = store_with(1, Arc::new(InsecureCrypto), &[1, 2]);
    for ms in 0..=undo_log::MAX_LOGGED_CHANGES as u64 {
        merge(
            &mut store,
            &[signed_at(2, after(ms), NOTES, "key", &some_inline("x"))],
        );
    }
    assert_eq!(store.root_at(EntryVersion::at(UnixMillis(T0.0 - 1))), None);
    assert!(store.root_at(EntryVersion::at(T0)).is_some());
}

#[test]
fn earlier_roots_are_unknown_after_a_policy_has_moved_entries() {
    let mut store = store(1);
    receive(&mut store, 4, 9, NOTES, "a", None);
    for (ms, policy, newest) in [(1, policy(&[1, 2]), 1), (20, everyone(), 20)] {
        receive(&mut store, 2, ms, NOTES, "a", None);
        store.set_policy(T0, policy);
        assert_eq!(store.newest(), date(newest));
        assert_eq!(store.root_at(date(ms - 1)), None);
        assert_eq!(store.root_at(date(newest)), Some(store.root()));
    }
}

#[test]
fn late_change_does_not_make_a_full_undo_log_reach_further_back() {
    let mut log = UndoLog::default();
    let overflowing = (10..).take(undo_log::MAX_LOGGED_CHANGES + 1);
    for ms in overflowing.chain([0]) {
        log.append(date(ms), TreeKey([0; 32]), None);
    }
    assert!(log.undo(date(9)).is_none());
    assert!(log.undo(date(10)).is_some());
}

#[test]
fn sync_request_for_replaced_entry_yields_its_replacement() {
    let mut store = store(1);
    let [old, new] = [(0, "x"), (9, "y")]
        .map(|(ms, value)| signed_at(2, after(ms), NOTES, "key", &some_inline(value)));
    merge(&mut store, &[old.clone(), new.clone()]);
    let [replaced, current] = [&old, &new].map(|signed| store.tree_entry(signed));
    // A request for the replaced entry yields its replacement.
    for entry in [replaced, current] {
        assert_eq!(&SyncStore::encode_entry(&store, &entry), new.bytes());
    }
    let two = [&new.bytes()[..], old.bytes()].concat();
    assert_eq!(
        store.decode_entry(&two),
        Some(ReceivedEntry {
            entry: current,
            payload: new.bytes().clone()
        })
    );
}
