//! Tests of reads: merge policies, expiry, local overrides, provenance and Merkle roots as of past
//! versions.

use super::*;
use crate::protocol::data::sync::{ReceivedEntry, SyncStore};

fn merge(store: &mut EntryStore, signed_entries: &[SignedEntry]) {
    for signed in signed_entries {
        assert!(
            matches!(
                store.merge(T0, signed),
                MergeOutcome::New | MergeOutcome::Replaced
            ),
            "{signed:?}"
        );
    }
}

#[test]
fn last_writer_wins_compares_write_timestamps_not_arrival_order() {
    let mut store = store(1);
    let read = |store: &EntryStore| text(store.get(T0, "topics", None, "topic"));
    merge(
        &mut store,
        &[signed_at(
            2,
            UnixMillis(1000),
            "topics",
            "topic",
            &some_inline("first"),
        )],
    );
    merge(
        &mut store,
        &[signed_at(
            3,
            UnixMillis(3000),
            "topics",
            "topic",
            &some_inline("third"),
        )],
    );
    merge(
        &mut store,
        &[signed_at(
            4,
            UnixMillis(2000),
            "topics",
            "topic",
            &some_inline("second"),
        )],
    );
    assert_eq!(read(&store), Some("third".into()));
    merge(
        &mut store,
        &[signed_at(2, UnixMillis(4000), "topics", "topic", &None)],
    );
    assert_eq!((read(&store), store.list(T0, "topics").count()), (None, 0));
    merge(
        &mut store,
        &[renewed(
            3,
            [5000, 3000].map(|ms| EntryVersion::at(UnixMillis(ms))),
            None,
            ["topics", "topic"],
            &some_inline("third"),
        )],
    );
    assert_eq!(
        read(&store),
        None,
        "a renewal must not override a later deletion"
    );
    let provenance = store
        .provenance(T0, "topics", None, "topic")
        .expect("key has entries");
    let writes: Vec<_> = provenance
        .entries
        .iter()
        .map(|signed| (signed.author(), signed.version().time().0))
        .collect();
    assert_eq!(writes, [(id(2), 4000), (id(3), 5000), (id(4), 2000)]);
}

#[test]
fn value_takes_effect_only_when_threshold_of_current_members_wrote_it() {
    let mut store = store(1);
    let read = |store: &EntryStore| store.get(T0, "bans", None, "troll");
    merge(
        &mut store,
        &[signed_at(1, T0, "bans", "troll", &some_inline("a week"))],
    );
    assert_eq!(read(&store), None);
    merge(
        &mut store,
        &[signed_at(2, T0, "bans", "troll", &some_inline("a day"))],
    );
    assert_eq!(read(&store), None, "different values must not add up");
    merge(
        &mut store,
        &[signed_at(3, T0, "bans", "troll", &some_inline("a week"))],
    );
    let week = ResolvedValue {
        value: inline("a week"),
        source: ValueSource::Members(2),
        applies: true,
    };
    assert_eq!(read(&store), Some(week.clone()));
    merge(
        &mut store,
        &[signed_at(4, T0, "bans", "troll", &some_inline("a day"))],
    );
    let smallest = [inline("a day"), inline("a week")]
        .into_iter()
        .min_by_key(Value::hash);
    assert_eq!(
        read(&store).map(|resolved| resolved.value),
        smallest,
        "a tie must go to the smallest hash"
    );
    merge(
        &mut store,
        &[signed_at(4, after(1), "bans", "troll", &None)],
    );
    assert_eq!(read(&store), Some(week.clone()));
    assert_eq!(
        store.list(T0, "bans").collect::<Vec<_>>(),
        [(None, "troll", week)]
    );
    store.set_members(Members::new([1, 2, 4].map(id)).with_former(id(3), T0));
    assert_eq!(
        (read(&store), store.len()),
        (None, 4),
        "a former member must not count towards the threshold"
    );
}

#[test]
fn each_author_has_own_value_for_same_key_in_per_author_namespace() {
    let mut store = store(1);
    merge(
        &mut store,
        &[
            signed_at(2, T0, "notes", "b", &some_inline("two")),
            signed_at(3, T0, "notes", "b", &some_inline("three")),
        ],
    );
    merge(
        &mut store,
        &[signed_at(2, T0, "notes", "a", &some_inline("two"))],
    );
    assert_eq!(store.get(T0, "notes", None, "b"), None);
    assert_eq!(
        text(store.get(T0, "notes", Some(&id(3)), "b")),
        Some("three".into())
    );
    let mut authors = [id(2), id(3)];
    authors.sort_unstable();
    let all: Vec<_> = store
        .list(T0, "notes")
        .map(|(author, key, _)| (author.expect("per-author values have an author"), key))
        .collect();
    assert_eq!(all, [(id(2), "a"), (authors[0], "b"), (authors[1], "b")]);
}

#[test]
fn expiry_of_stored_value_is_reported_exactly_once() {
    let mut store = store(1);
    store.handle_timeout(T0);
    let (expiry, version) = (after(1000), EntryVersion::at(T0));
    let signed = signed_with_expiry(
        2,
        version,
        Some(expiry),
        "topics",
        "topic",
        &some_inline("for now"),
    );
    merge(
        &mut store,
        &[
            signed_at(
                3,
                UnixMillis(T0.0 - 1),
                "topics",
                "topic",
                &some_inline("before"),
            ),
            signed.clone(),
        ],
    );
    assert!(store.get(after(999), "topics", None, "topic").is_some());
    assert_eq!(
        store.get(expiry, "topics", None, "topic"),
        None,
        "expiry must not reveal the older value"
    );
    assert_eq!(store.wake_at(), Some(expiry));
    drain(&mut store);
    store.handle_timeout(after(999));
    assert_eq!(drain(&mut store), []);
    store.handle_timeout(expiry);
    store.handle_timeout(after(1001));
    assert_eq!(
        drain(&mut store),
        [StoreAction::Notify(StoreEvent::Expired(signed))]
    );
    assert_eq!((store.wake_at(), store.len()), (None, 2));
}

#[test]
fn local_override_hides_replicated_value() {
    let mut store = store(1);
    merge(
        &mut store,
        &[signed_at(2, T0, "topics", "topic", &some_inline("theirs"))],
    );
    let before = store.root();
    store
        .set_override("topics", None, "topic", Some(inline("mine")))
        .expect("arguments are valid");
    store
        .set_override("topics", None, "other", Some(inline("alone")))
        .expect("arguments are valid");
    let mine = |value| ResolvedValue {
        value: inline(value),
        source: ValueSource::LocalOverride,
        applies: true,
    };
    let remote = ResolvedValue {
        value: inline("theirs"),
        source: ValueSource::Member(id(2), EntryVersion::at(T0)),
        applies: true,
    };
    assert_eq!(store.get(T0, "topics", None, "topic"), Some(mine("mine")));
    let all: Vec<_> = store.list(T0, "topics").collect();
    assert_eq!(
        all,
        [
            (None, "topic", mine("mine")),
            (None, "other", mine("alone"))
        ]
    );
    let provenance = store
        .provenance(T0, "topics", None, "topic")
        .expect("key exists");
    assert_eq!(
        (provenance.effective, provenance.replicated),
        (Some(mine("mine")), Some(remote.clone()))
    );
    store
        .set_override("topics", None, "topic", None)
        .expect("arguments are valid");
    assert_eq!(
        (
            store.get(T0, "topics", None, "topic"),
            store.list(T0, "topics").count()
        ),
        (None, 1)
    );
    store.clear_override("topics", None, "topic");
    assert_eq!(store.get(T0, "topics", None, "topic"), Some(remote));
    assert_eq!(store.root(), before, "overrides must not affect the root");
    assert_eq!(
        store.set_override("nowhere", None, "topic", None),
        Err(WriteError::UnknownNamespace)
    );
    assert_eq!(
        store.set_override("topics", None, "", None),
        Err(WriteError::InvalidKey)
    );
    assert_eq!(
        store.set_override("topics", None, "x", Some(inline(&"x".repeat(1_025)))),
        Err(WriteError::ValueTooLarge)
    );
}

#[test]
fn replicated_value_is_auto_applied_only_if_namespace_policy_allows_it() {
    let mut store = store(1);
    merge(
        &mut store,
        &[signed_at(2, T0, "topics", "topic", &some_inline("theirs"))],
    );
    for (policy, applies) in [
        (LocalPolicy::Notify, false),
        (LocalPolicy::Ignore, false),
        (LocalPolicy::Apply, true),
    ] {
        store.set_local_policy("topics", policy);
        assert_eq!(
            store
                .get(T0, "topics", None, "topic")
                .map(|resolved| resolved.applies),
            Some(applies)
        );
    }
    assert_eq!(
        store
            .get(T0, "topics", Some(&id(2)), "topic")
            .map(|resolved| resolved.applies),
        Some(false)
    );
}

#[test]
fn key_provenance_lists_current_and_future_dated_writes() {
    let mut store = store(1);
    let (old, new) = (
        signed_at(2, T0, "notes", "key", &some_inline("old")),
        signed_at(2, after(1), "notes", "key", &some_inline("new")),
    );
    assert_eq!(store.merge(after(5000), &old), MergeOutcome::New);
    assert_eq!(store.merge(after(9000), &new), MergeOutcome::Replaced);
    let early = signed_at(2, after(DAY), "notes", "key", &some_inline("early"));
    assert_eq!(store.merge(T0, &early), MergeOutcome::Deferred);
    let provenance = store
        .provenance(T0, "notes", Some(&id(2)), "key")
        .expect("key exists");
    assert_eq!(
        (
            provenance.merge_policy,
            provenance.entries,
            provenance.deferred
        ),
        (
            MergePolicy::PerAuthor,
            Vec::from([new.clone()]),
            Vec::from([early])
        )
    );
    assert!(new.verify(&community(), &InsecureCrypto));
    assert_eq!(store.provenance(T0, "notes", Some(&id(3)), "key"), None);
    let own = store
        .write(T0, "notes", "mine", inline("x"), None)
        .expect("write is within the quota");
    let provenance = store
        .provenance(T0, "notes", Some(&id(1)), "mine")
        .expect("key exists");
    assert_eq!(provenance.entries, [own]);
}

#[test]
fn merkle_root_as_of_recent_version_matches_root_at_that_time() {
    let at = |ms, key, text| signed_at(2, after(ms), "notes", key, &some_inline(text));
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
            &[signed_at(2, after(ms), "notes", "key", &some_inline("x"))],
        );
    }
    assert_eq!(store.root_at(EntryVersion::at(UnixMillis(T0.0 - 1))), None);
    assert!(store.root_at(EntryVersion::at(T0)).is_some());
}

#[test]
fn sync_request_for_replaced_entry_yields_its_replacement() {
    let mut store = store(1);
    let [old, new] = [(0, "x"), (9, "y")]
        .map(|(ms, value)| signed_at(2, after(ms), "notes", "key", &some_inline(value)));
    merge(&mut store, &[old.clone(), new.clone()]);
    let [replaced, current] = [&old, &new].map(|signed| store.tree_entry(signed));
    // A request for the replaced entry yields its replacement.
    for entry in [replaced, current] {
        assert_eq!(
            SyncStore::encode_entry(&store, &entry).as_ref(),
            Some(new.bytes())
        );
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
