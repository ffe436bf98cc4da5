//! Clocks that are wrong: nobody is locked out, and nothing is lost.

use super::*;

/// Hands over what a store has to say, and returns what became of it.
fn tell(now: UnixMillis, from: &mut Store, to: &mut Store) -> Vec<Verdict> {
    let headers = announced(from);
    headers.iter().map(|header| to.merge(now, header)).collect()
}

fn read(store: &Store, now: UnixMillis, key: &str) -> Option<String> {
    text(store.get(now, "notes", Some(&id(1)), key))
}

#[test]
fn versions_of_no_time_are_refused() {
    let mut store = store(1);
    for (version, verdict) in [
        (EntryVersion(1 << 63), Verdict::Refused),
        (EntryVersion(u64::MAX), Verdict::Refused),
        (EntryVersion((1 << 63) - 1), Verdict::Parked),
    ] {
        let header = said_until(2, version, None, "notes", "key", &is("value"));
        assert_eq!(store.merge(T0, &header), verdict, "{version:?}");
    }
    assert_eq!((store.len(), store.newest()), (0, EntryVersion(0)));
}

#[test]
fn an_entry_of_tomorrow_waits_for_its_time() {
    let (mut store, tomorrow) = (store(1), after(DAY));
    let header = said(2, tomorrow, "notes", "key", &is("early"));
    assert_eq!(store.merge(T0, &header), Verdict::Parked);
    assert_eq!(store.merge(T0, &header), Verdict::Parked);
    assert_eq!(
        events(&mut store),
        [StoreEvent::Parked(header.clone())],
        "once"
    );
    assert!(store.is_empty() && store.parked().eq([&header]));
    let due = UnixMillis(tomorrow.0 - crate::protocol::data::MAX_AHEAD_MS);
    assert_eq!(store.wake_at(), Some(due));
    store.handle_tick(UnixMillis(due.0 - 1));
    assert_eq!(drain(&mut store), []);
    store.handle_tick(due);
    assert_eq!(events(&mut store), [StoreEvent::Released(header.clone())]);
    assert_eq!(
        (headers(&store), store.parked().count()),
        (Vec::from([header]), 0)
    );
    check(&store);
}

#[test]
fn an_entry_within_ten_minutes_is_taken_at_once() {
    let mut store = store(1);
    let last = after(crate::protocol::data::MAX_AHEAD_MS);
    assert_eq!(
        store.merge(T0, &said(2, last, "notes", "a", &is("x"))),
        Verdict::New
    );
    let too_late = said(2, UnixMillis(last.0 + 1), "notes", "b", &is("x"));
    assert_eq!(store.merge(T0, &too_late), Verdict::Parked);
    let own = store
        .write(T0, "notes", "mine", inside("x"), None)
        .expect("within its budget");
    assert!(
        own.version() > EntryVersion::at(last),
        "what this bot writes is newer than all that it has seen"
    );
}

#[test]
fn who_floods_with_the_future_is_the_only_one_who_waits() {
    let mut store = store(1);
    for minute in (0..500).rev() {
        let header = said(
            2,
            after(DAY + minute * MINUTE),
            "notes",
            &alloc::format!("{minute}"),
            &is("x"),
        );
        assert_eq!(store.merge(T0, &header), Verdict::Parked);
    }
    assert_eq!(store.parked().count(), MAX_WAITING);
    let first: Vec<_> = store
        .parked()
        .map(|header| header.version().time())
        .collect();
    assert_eq!(
        first.first(),
        Some(&after(DAY)),
        "the first ones to be due stay"
    );
    let honest = said(3, after(DAY), "notes", "key", &is("x"));
    assert_eq!(store.merge(T0, &honest), Verdict::Parked);
    assert_eq!(store.parked().count(), MAX_WAITING + 1);
    // Every record that was written and is not needed any more was taken away again.
    let mut records = alloc::collections::BTreeMap::new();
    for action in drain(&mut store) {
        if let StoreAction::Persist { key, value } = action {
            if value.is_empty() {
                drop(records.remove(&key))
            } else {
                drop(records.insert(key, value))
            }
        }
    }
    assert_eq!(records.len(), MAX_WAITING + 1);
}

#[test]
fn a_corrected_clock_does_not_lock_its_owner_out() {
    let (mut owner, mut other) = (store(1), store(2));
    // The owner's clock is a day ahead.
    let wrong = after(DAY);
    owner
        .write(wrong, "notes", "changed", inside("old"), None)
        .expect("within its budget");
    owner
        .write(wrong, "notes", "kept", inside("same"), None)
        .expect("within its budget");
    owner
        .write(wrong, "notes", "deleted", inside("gone"), None)
        .expect("within its budget");
    assert_eq!(tell(T0, &mut owner, &mut other), [Verdict::Parked; 3]);
    // It is corrected: everything is said again, at the right time.
    let now = after(MINUTE);
    owner.handle_tick(now);
    assert_eq!(tell(now, &mut owner, &mut other), [Verdict::New; 3]);
    owner
        .write(now, "notes", "changed", inside("new"), None)
        .expect("within its budget");
    owner.delete(now, "notes", "deleted").expect("it is there");
    assert_eq!(tell(now, &mut owner, &mut other), [Verdict::Replaced; 2]);
    assert_eq!(owner.root(), other.root());
    let values =
        |store: &Store, now| ["changed", "kept", "deleted"].map(|key| read(store, now, key));
    let right = [Some("new".into()), Some("same".into()), None];
    assert_eq!(values(&other, now), right);
    // The next day the old entries' time comes at the others; the owner has the last word.
    let due = after(DAY);
    other.handle_tick(due);
    owner.handle_tick(due);
    assert_eq!(tell(due, &mut owner, &mut other), [Verdict::Replaced; 3]);
    assert_eq!(
        (values(&owner, due), values(&other, due)),
        (right.clone(), right)
    );
    assert_eq!((owner.root(), owner.parked().count()), (other.root(), 0));
    check(&owner);
    check(&other);
}

#[test]
fn a_single_key_can_be_written_with_a_corrected_clock_before_anything_else_happens() {
    let (mut owner, mut other) = (store(1), store(2));
    owner
        .write(after(DAY), "notes", "key", inside("old"), None)
        .expect("within its budget");
    assert_eq!(tell(T0, &mut owner, &mut other), [Verdict::Parked]);
    owner
        .write(T0, "notes", "key", inside("new"), None)
        .expect("within its budget");
    assert_eq!(tell(T0, &mut owner, &mut other), [Verdict::New]);
    assert_eq!(
        (read(&owner, T0, "key"), owner.root()),
        (Some("new".into()), other.root())
    );
}

#[test]
fn who_could_not_be_heard_for_its_clock_is_told_so() {
    let mut store = store(1);
    assert_eq!(
        store.merge(T0, &said(2, T0, "topics", "topic", &is("theirs"))),
        Verdict::New
    );
    let behind = UnixMillis(T0.0 - 26 * MINUTE);
    assert_eq!(
        store.write(behind, "topics", "topic", inside("mine"), None),
        Err(WriteError::Clock)
    );
    assert_eq!(
        store.delete(behind, "topics", "topic"),
        Err(WriteError::Clock)
    );
    assert!(
        store
            .write(
                UnixMillis(T0.0 - 9 * MINUTE),
                "topics",
                "topic",
                inside("mine"),
                None
            )
            .is_ok()
    );
    assert_eq!(
        text(store.get(T0, "topics", None, "topic")),
        Some("mine".into())
    );
}

#[test]
fn a_clock_that_fell_back_to_1970_changes_nothing() {
    let mut store = store(1);
    assert_eq!(
        store.merge(T0, &said(2, T0, "notes", "theirs", &is("x"))),
        Verdict::New
    );
    store
        .write(T0, "notes", "mine", inside("x"), None)
        .expect("within its budget");
    let (root, _) = (store.root(), drain(&mut store));
    store.handle_tick(UnixMillis(1000));
    assert_eq!((store.root(), drain(&mut store)), (root, Vec::new()));
}

#[test]
fn what_was_over_before_a_clock_fell_behind_does_not_come_back() {
    let mut owner = store(1);
    let first = owner
        .write(T0, "notes", "key", inside("first"), None)
        .expect("within its budget");
    owner
        .delete(after(DAY), "notes", "key")
        .expect("it is there");
    // The clock falls back by years, and the owner goes on.
    let wrong = UnixMillis(T0.0 / 2);
    owner.handle_tick(wrong);
    owner
        .write(wrong, "notes", "key", inside("last"), None)
        .expect("within its budget");
    // Somebody still has what was deleted.
    assert_eq!(owner.merge(wrong, &first), Verdict::Older);
    let right = after(2 * DAY);
    owner.handle_tick(right);
    assert_eq!(read(&owner, right, "key"), Some("last".into()));
    check(&owner);
}

#[test]
fn what_was_said_over_another_word_stands_when_a_clock_falls_behind_it() {
    let mut owner = store(1);
    for author in [3, 4] {
        // They say nothing new by which the clock could be told to be behind.
        let old = said(author, UnixMillis(T0.0 - DAY), "notes", "key", &is("old"));
        assert_eq!(owner.merge(T0, &old), Verdict::New);
    }
    assert_eq!(
        owner.merge(T0, &said(2, T0, "topics", "key", &is("theirs"))),
        Verdict::New
    );
    owner
        .delete(after(2 * MINUTE), "topics", "key")
        .expect("it is there");
    owner.handle_tick(UnixMillis(T0.0 - 30 * MINUTE));
    let right = after(DAY);
    owner.handle_tick(right);
    assert_eq!(text(owner.get(right, "topics", None, "key")), None);
    check(&owner);
}

/// A clock is ahead while a key is written twice: the first value waits at the others, too, and its time comes first.
#[test]
fn all_that_a_clock_dated_into_the_future_is_over_when_its_time_comes() {
    let (mut owner, mut other) = (store(1), store(2));
    for hour in 0..2 {
        owner
            .write(
                after(DAY + hour * 60 * MINUTE),
                "notes",
                "key",
                inside(&alloc::format!("{hour}")),
                None,
            )
            .expect("good");
        assert_eq!(tell(T0, &mut owner, &mut other), [Verdict::Parked]);
    }
    owner.handle_tick(T0);
    owner
        .write(after(MINUTE), "notes", "key", inside("right"), None)
        .expect("within its budget");
    tell(after(MINUTE), &mut owner, &mut other);
    for hour in 0..3 {
        let now = after(DAY + hour * 60 * MINUTE);
        other.handle_tick(now);
        owner.handle_tick(now);
        for header in headers(&other) {
            let _ = owner.merge(now, &header);
        }
        tell(now, &mut owner, &mut other);
        assert_eq!(
            (read(&owner, now, "key"), read(&other, now, "key")),
            (Some("right".into()), Some("right".into()))
        );
        assert_eq!(owner.root(), other.root());
    }
    check(&owner);
    check(&other);
}

/// Two bots on one machine.
#[test]
fn a_clock_that_was_ahead_is_noticed_though_another_one_was_too() {
    let mut owner = store(1);
    let right = said(3, T0, "notes", "key", &is("right"));
    assert_eq!(owner.merge(T0, &right), Verdict::New);
    let wrong = after(3 * DAY);
    owner
        .write(wrong, "notes", "key", inside("mine"), None)
        .expect("within its budget");
    assert_eq!(
        owner.merge(wrong, &said(2, wrong, "notes", "key", &is("ahead"))),
        Verdict::New
    );
    announced(&mut owner);
    owner.handle_tick(after(MINUTE));
    let again = announced(&mut owner);
    assert_eq!(
        again
            .iter()
            .map(|header| header.version().time())
            .collect::<Vec<_>>(),
        [after(MINUTE)]
    );
}
