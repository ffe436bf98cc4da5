//! Tests of the events that report changed values.

use super::*;

/// Drains the store, and returns the key, value, author and cause of each change.
fn changes(store: &mut EntryStore) -> Vec<(String, Option<String>, BotId, ChangeCause)> {
    let changes = drain(store).into_iter().filter_map(|action| match action {
        StoreAction::Notify(StoreEvent::Changed(change)) => Some((
            change.key,
            change.value.map(value_text),
            change.author,
            change.cause,
        )),
        _ => None,
    });
    changes.collect()
}

#[track_caller]
fn assert_change(store: &mut EntryStore, value: Option<&str>, author: u8, cause: ChangeCause) {
    assert_eq!(
        changes(store),
        [("key".into(), value.map(Into::into), id(author), cause)]
    );
}

#[test]
fn each_change_of_value_is_reported_with_author_and_cause() {
    let mut store = store(1);
    put(&mut store, T0, TOPICS, "key", "mine");
    assert_change(&mut store, Some("mine"), 1, ChangeCause::LocalWrite);
    merge_at(
        &mut store,
        T0,
        &[signed_at(
            4,
            after(1),
            TOPICS,
            "key",
            &some_inline("theirs"),
        )],
    );
    assert_change(&mut store, Some("theirs"), 4, ChangeCause::RemoteWrite);
    merge_at(
        &mut store,
        T0,
        &[signed_at(4, after(2), TOPICS, "key", &None)],
    );
    assert_change(&mut store, None, 4, ChangeCause::RemoteWrite);
    // Voiding the tombstone uncovers bot 1's value only in passing, which is not reported.
    store.set_policy(T0, policy_without_4(Some(after(1))));
    assert_change(&mut store, Some("theirs"), 4, ChangeCause::Policy);
    store.delete(T0, TOPICS, "key").expect("key exists");
    assert_change(&mut store, None, 1, ChangeCause::LocalWrite);
}

#[test]
fn losing_write_renewal_and_marker_emit_no_change() {
    let (mut store, version) = (store(1), |ms| EntryVersion::at(after(ms)));
    merge_at(
        &mut store,
        T0,
        &[signed_at(2, after(5), TOPICS, "key", &some_inline("x"))],
    );
    drain(&mut store);
    let silent = [
        signed_at(3, after(4), TOPICS, "key", &some_inline("older")),
        renewed(
            2,
            [version(9), version(5)],
            None,
            (TOPICS, "key"),
            &some_inline("x"),
        ),
        floor_at(3, after(9), version(4)),
    ];
    merge_at(&mut store, T0, &silent);
    assert_eq!(changes(&mut store), []);
}

#[test]
fn expiry_is_reported_once_and_does_not_reveal_older_value() {
    let (mut store, expiry) = (store(1), after(1000));
    let entries = [
        signed_at(
            3,
            UnixMillis(T0.0 - 1),
            TOPICS,
            "key",
            &some_inline("before"),
        ),
        signed_with_expiry(
            2,
            EntryVersion::at(T0),
            Some(expiry),
            TOPICS,
            "key",
            &some_inline("for now"),
        ),
    ];
    merge_at(&mut store, T0, &entries);
    assert!(store.get(after(999), TOPICS, None, "key").is_some());
    assert_eq!(
        (store.get(expiry, TOPICS, None, "key"), store.wake_at()),
        (None, Some(expiry))
    );
    drain(&mut store);
    store.handle_timeout(after(999));
    assert_eq!(drain(&mut store), []);
    store.handle_timeout(expiry);
    store.handle_timeout(after(1001));
    assert_change(&mut store, None, 2, ChangeCause::Expiry);
    assert_eq!((store.wake_at(), store.len()), (None, 2));
    // The value returns if the wall clock is set back.
    store.handle_timeout(T0);
    assert_change(&mut store, Some("for now"), 2, ChangeCause::Expiry);
    assert_consistent(&store);
}

#[test]
fn change_of_voters_is_reported_only_if_it_can_change_a_value() {
    let mut store = store(1);
    store.set_policy(T0, policy(&[1, 2]));
    put(&mut store, T0, NOTES, "a", "x");
    set_quota(&mut store, SMALL_QUOTA);
    store.set_policy(T0, DataPolicy::default());
    store.set_policy(T0, policy(&[1, 2]));
    assert_eq!(events(&mut store), []);
    store.set_policy(T0, everyone());
    assert_eq!(events(&mut store), [StoreEvent::VotersChanged]);
}

#[test]
fn overwritten_value_leaves_no_timer() {
    let mut store = store(1);
    for expiry in [Some(after(1)), None] {
        store.write(T0, NOTES, "a", inline("x"), expiry).unwrap();
        assert_eq!(store.index.next_expiry(), expiry);
    }
}

#[test]
fn repair_removes_and_reports_only_the_affected_value() {
    let repairs: [fn(&mut EntryStore); 3] = [
        |store| _ = store.discard_blobs(|_| true),
        |store| _ = store.redate(T0),
        |store| store.set_policy(T0, policy(&[1])),
    ];
    for repair in repairs {
        let mut store = store(1);
        put(&mut store, T0, NOTES, "kept", "x");
        receive(
            &mut store,
            2,
            DAY,
            NOTES,
            "a",
            Value::from_bytes(&[0; 2_000]),
        );
        drain(&mut store);
        repair(&mut store);
        let events = Disk::default().run(&mut store);
        assert!(matches!(&events[0], StoreEvent::Changed(change) if change.key == "a"));
        assert_eq!(store.len(), 1);
    }
}

#[test]
fn marker_is_not_reported_as_a_value() {
    let mut store = store(1);
    merge_at(&mut store, T0, &[floor_at(2, after(1), date(0))]);
    assert_eq!(Disk::default().run(&mut store), []);
}

#[test]
fn increment_and_deletion_are_reported_with_new_total() {
    let mut store = store(1);
    merge_at(
        &mut store,
        T0,
        &[signed_at(2, T0, KARMA, "key", &shard(7, 5))],
    );
    assert!(store.increment(T0, KARMA, "key", -2).is_ok());
    assert!(store.delete(T0, KARMA, "key").is_ok());
    let event = |total, author, cause| {
        StoreEvent::CounterChanged(CounterChange {
            namespace: KARMA,
            key: "key".into(),
            total,
            is_deleted: total == 0,
            author: id(author),
            cause,
        })
    };
    assert_eq!(
        events(&mut store),
        [
            event(5, 2, ChangeCause::RemoteWrite),
            event(3, 1, ChangeCause::LocalWrite),
            event(0, 1, ChangeCause::LocalWrite)
        ]
    );
}
