//! What holds under a key, whose word it is, and why.

use super::*;
use crate::protocol::data::sync::{Found, SyncSide};

fn merge(store: &mut Store, headers: &[EntryHeader]) {
    for header in headers {
        assert!(
            matches!(store.merge(T0, header), Verdict::New | Verdict::Replaced),
            "{header:?}"
        );
    }
}

#[test]
fn of_a_shared_key_the_newest_word_holds() {
    let mut store = store(1);
    let read = |store: &Store| text(store.get(T0, "topics", None, "topic"));
    merge(
        &mut store,
        &[said(2, UnixMillis(1000), "topics", "topic", &is("first"))],
    );
    merge(
        &mut store,
        &[said(3, UnixMillis(3000), "topics", "topic", &is("third"))],
    );
    merge(
        &mut store,
        &[said(4, UnixMillis(2000), "topics", "topic", &is("second"))],
    );
    assert_eq!(read(&store), Some("third".into()));
    merge(
        &mut store,
        &[said(2, UnixMillis(4000), "topics", "topic", &None)],
    );
    assert_eq!((read(&store), store.list(T0, "topics").count()), (None, 0));
    merge(
        &mut store,
        &[renewed(
            3,
            [5000, 3000].map(|ms| EntryVersion::at(UnixMillis(ms))),
            None,
            ["topics", "topic"],
            &is("third"),
        )],
    );
    assert_eq!(
        read(&store),
        None,
        "who signs again what it said before overrules nobody"
    );
    let why = store
        .why(T0, "topics", None, "topic")
        .expect("much was said");
    let said: Vec<_> = why
        .said
        .iter()
        .map(|header| (header.author(), header.version().time().0))
        .collect();
    assert_eq!(said, [(id(2), 4000), (id(3), 5000), (id(4), 2000)]);
}

#[test]
fn enough_members_have_to_say_the_same() {
    let mut store = store(1);
    let read = |store: &Store| store.get(T0, "bans", None, "troll");
    merge(&mut store, &[said(1, T0, "bans", "troll", &is("a week"))]);
    assert_eq!(read(&store), None);
    merge(&mut store, &[said(2, T0, "bans", "troll", &is("a day"))]);
    assert_eq!(read(&store), None, "two say different things");
    merge(&mut store, &[said(3, T0, "bans", "troll", &is("a week"))]);
    let week = Reading {
        value: inside("a week"),
        by: By::Members(2),
        applies: true,
    };
    assert_eq!(read(&store), Some(week.clone()));
    merge(&mut store, &[said(4, T0, "bans", "troll", &is("a day"))]);
    let smallest = [inside("a day"), inside("a week")]
        .into_iter()
        .min_by_key(Value::hash);
    assert_eq!(
        read(&store).map(|reading| reading.value),
        smallest,
        "two and two"
    );
    merge(&mut store, &[said(4, after(1), "bans", "troll", &None)]);
    assert_eq!(read(&store), Some(week.clone()));
    assert_eq!(
        store.list(T0, "bans").collect::<Vec<_>>(),
        [(None, "troll", week)]
    );
    store.set_members(Members::new([1, 2, 4].map(id)).with_former(id(3), T0));
    assert_eq!(
        (read(&store), store.len()),
        (None, 4),
        "a former member's word does not count for it"
    );
}

#[test]
fn each_member_has_keys_of_its_own() {
    let mut store = store(1);
    merge(
        &mut store,
        &[
            said(2, T0, "notes", "b", &is("two")),
            said(3, T0, "notes", "b", &is("three")),
        ],
    );
    merge(&mut store, &[said(2, T0, "notes", "a", &is("two"))]);
    assert_eq!(store.get(T0, "notes", None, "b"), None);
    assert_eq!(
        text(store.get(T0, "notes", Some(&id(3)), "b")),
        Some("three".into())
    );
    let mut owners = [id(2), id(3)];
    owners.sort_unstable();
    let all: Vec<_> = store
        .list(T0, "notes")
        .map(|(owner, key, _)| (owner.expect("each has one"), key))
        .collect();
    assert_eq!(all, [(id(2), "a"), (owners[0], "b"), (owners[1], "b")]);
}

#[test]
fn a_value_ends_and_is_told_once() {
    let mut store = store(1);
    store.handle_tick(T0);
    let (end, version) = (after(1000), EntryVersion::at(T0));
    let header = said_until(2, version, Some(end), "topics", "topic", &is("for now"));
    merge(
        &mut store,
        &[
            said(3, UnixMillis(T0.0 - 1), "topics", "topic", &is("before")),
            header.clone(),
        ],
    );
    assert!(store.get(after(999), "topics", None, "topic").is_some());
    assert_eq!(
        store.get(end, "topics", None, "topic"),
        None,
        "what it has taken the place of does not come back"
    );
    assert_eq!(store.wake_at(), Some(end));
    drain(&mut store);
    store.handle_tick(after(999));
    assert_eq!(drain(&mut store), []);
    store.handle_tick(end);
    store.handle_tick(after(1001));
    assert_eq!(
        drain(&mut store),
        [StoreAction::Notify(StoreEvent::Expired(header))]
    );
    assert_eq!((store.wake_at(), store.len()), (None, 2));
}

#[test]
fn the_owner_has_the_last_word_here() {
    let mut store = store(1);
    merge(&mut store, &[said(2, T0, "topics", "topic", &is("theirs"))]);
    let before = store.root();
    store
        .set_override("topics", None, "topic", Some(inside("mine")))
        .expect("a good name");
    store
        .set_override("topics", None, "other", Some(inside("alone")))
        .expect("a good name");
    let mine = |value| Reading {
        value: inside(value),
        by: By::Owner,
        applies: true,
    };
    let theirs = Reading {
        value: inside("theirs"),
        by: By::Member(id(2), EntryVersion::at(T0)),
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
    let why = store.why(T0, "topics", None, "topic").expect("it is there");
    assert_eq!(
        (why.holds, why.community),
        (Some(mine("mine")), Some(theirs.clone()))
    );
    store
        .set_override("topics", None, "topic", None)
        .expect("a good name");
    assert_eq!(
        (
            store.get(T0, "topics", None, "topic"),
            store.list(T0, "topics").count()
        ),
        (None, 1)
    );
    store.clear_override("topics", None, "topic");
    assert_eq!(store.get(T0, "topics", None, "topic"), Some(theirs));
    assert_eq!(store.root(), before, "nobody else sees it");
    assert_eq!(
        store.set_override("nowhere", None, "topic", None),
        Err(WriteError::Namespace)
    );
    assert_eq!(
        store.set_override("topics", None, "", None),
        Err(WriteError::Key)
    );
    assert_eq!(
        store.set_override("topics", None, "x", Some(inside(&"x".repeat(33)))),
        Err(WriteError::Value)
    );
}

#[test]
fn a_bot_that_decides_by_itself_does_not_apply() {
    let mut store = store(1);
    merge(&mut store, &[said(2, T0, "topics", "topic", &is("theirs"))]);
    for (mode, applies) in [
        (Mode::Notify, false),
        (Mode::Ignore, false),
        (Mode::Apply, true),
    ] {
        store.set_mode("topics", mode);
        assert_eq!(
            store
                .get(T0, "topics", None, "topic")
                .map(|reading| reading.applies),
            Some(applies)
        );
    }
    assert_eq!(
        store
            .get(T0, "topics", Some(&id(2)), "topic")
            .map(|reading| reading.applies),
        Some(false)
    );
}

#[test]
fn every_entry_tells_who_said_it_and_proves_it() {
    let mut store = store(1);
    let (old, new) = (
        said(2, T0, "notes", "key", &is("old")),
        said(2, after(1), "notes", "key", &is("new")),
    );
    assert_eq!(store.merge(after(5000), &old), Verdict::New);
    assert_eq!(store.merge(after(9000), &new), Verdict::Replaced);
    let early = said(2, after(DAY), "notes", "key", &is("early"));
    assert_eq!(store.merge(T0, &early), Verdict::Parked);
    let why = store
        .why(T0, "notes", Some(&id(2)), "key")
        .expect("it is there");
    assert_eq!(
        (why.rule, why.said, why.waiting),
        (Rule::Own, Vec::from([new.clone()]), Vec::from([early]))
    );
    assert!(new.is_genuine(&community(), &ToyCrypto));
    assert_eq!(store.why(T0, "notes", Some(&id(3)), "key"), None);
    let own = store
        .write(T0, "notes", "mine", inside("x"), None)
        .expect("within its budget");
    let why = store
        .why(T0, "notes", Some(&id(1)), "mine")
        .expect("it is there");
    assert_eq!(why.said, [own]);
}

#[test]
fn the_root_of_a_moment_ago_is_known() {
    let at = |ms, key, text| said(2, after(ms), "notes", key, &is(text));
    let headers = [
        at(1, "a", "one"),
        at(2, "b", "two"),
        at(3, "a", "three"),
        at(4, "a", "four"),
        at(5, "c", "five"),
    ];
    // What was known late is of its own time: of each key it comes in order.
    for order in [[0, 1, 2, 3, 4], [4, 0, 2, 3, 1], [0, 4, 2, 1, 3]] {
        let mut later = store(1);
        order
            .iter()
            .for_each(|at| merge(&mut later, &headers[*at..=*at]));
        for count in 0..=headers.len() {
            let mut store = store(1);
            merge(&mut store, &headers[..count]);
            assert_eq!(
                later.root_at(EntryVersion::at(after(count as u64))),
                Some(store.root()),
                "{count}"
            );
        }
    }
}

#[test]
fn the_root_of_long_ago_is_not_known() {
    let mut store = store_with(1, Arc::new(ToyCrypto), &[1, 2]);
    for ms in 0..=log::KEPT_CHANGES as u64 {
        merge(&mut store, &[said(2, after(ms), "notes", "key", &is("x"))]);
    }
    assert_eq!(store.root_at(EntryVersion::at(UnixMillis(T0.0 - 1))), None);
    assert!(store.root_at(EntryVersion::at(T0)).is_some());
}

#[test]
fn a_comparison_reads_the_headers_that_are_there_now() {
    let mut store = store(1);
    let [old, new] =
        [(0, "x"), (9, "y")].map(|(ms, value)| said(2, after(ms), "notes", "key", &is(value)));
    merge(&mut store, &[old.clone(), new.clone()]);
    let [gone, there] = [&old, &new].map(|header| store.entry_of(header));
    // Whoever wanted the old one gets what took its place.
    for entry in [gone, there] {
        assert_eq!(SyncSide::header(&store, &entry).as_ref(), Some(new.bytes()));
    }
    let two = [&new.bytes()[..], old.bytes()].concat();
    assert_eq!(
        store.read_first(&two),
        Some(Found {
            entry: there,
            header: new.bytes().clone()
        })
    );
}
