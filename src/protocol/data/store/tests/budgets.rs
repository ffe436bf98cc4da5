//! What one member may take: never the others' share.

use super::*;

#[test]
fn a_flood_of_one_author_stays_within_its_share_whatever_the_order() {
    let headers: Vec<EntryHeader> = (0..200)
        .map(|n| said(2, after(n), "notes", &alloc::format!("{n}"), &is("flood")))
        .collect();
    let honest = said(3, T0, "notes", "key", &is("honest"));
    let mut roots = Vec::new();
    for backwards in [false, true] {
        let crypto = Arc::new(Counting::default());
        let mut store = store_with(1, crypto.clone(), &[1, 2, 3]);
        assert_eq!(store.merge(T0, &honest), Verdict::New);
        let order: Vec<&EntryHeader> = if backwards {
            headers.iter().rev().collect()
        } else {
            headers.iter().collect()
        };
        let verdicts: Vec<Verdict> = order.iter().map(|header| store.merge(T0, header)).collect();
        assert!(
            verdicts
                .iter()
                .all(|verdict| matches!(verdict, Verdict::New | Verdict::Refused))
        );
        assert_eq!(store.len(), 1 + 2 * SMALL.entries as usize);
        assert!(
            crypto.checks() < 60,
            "most are refused before their signature costs anything: {}",
            crypto.checks()
        );
        check(&store);
        roots.push(store.root());
    }
    assert_eq!(roots[0], roots[1]);
}

#[test]
fn a_bot_keeps_to_its_budget_by_itself() {
    let mut store = store(1);
    let write = |store: &mut Store, key: &str, length: usize| {
        let value = Value::of(&alloc::vec![7; length]).expect("short");
        store.write(T0, "notes", key, value, None).map(|_| ())
    };
    for key in ["a", "b", "c", "d"] {
        assert_eq!(write(&mut store, key, 50), Ok(()));
    }
    assert_eq!(
        write(&mut store, "e", 1),
        Err(WriteError::Entries(4)),
        "four keys"
    );
    assert_eq!(write(&mut store, "a", 250), Ok(()), "400 bytes");
    assert_eq!(write(&mut store, "a", 251), Err(WriteError::Bytes(400)));
    for (deleted, key) in ["a", "b", "c", "d"].into_iter().zip(["e", "f", "g", "h"]) {
        store.delete(T0, "notes", deleted).expect("it is there");
        assert_eq!(write(&mut store, key, 50), Ok(()));
    }
    store.delete(T0, "notes", "e").expect("it is there");
    assert_eq!(
        write(&mut store, "i", 1),
        Err(WriteError::Deleted(8)),
        "what was deleted is still carried"
    );
    assert_eq!(write(&mut store, "a", 1), Ok(()));
    assert_eq!(store.len(), 2 * SMALL.entries as usize);
}

#[test]
fn writes_are_counted_by_the_hour() {
    let namespaces = Namespaces::default().declare(
        "notes",
        Rule::Own,
        Quota {
            writes_per_hour: 3,
            ..SMALL
        },
    );
    let namespaces = namespaces.expect("a good name");
    let mut store = Store::new(Arc::new(ToyCrypto), identity(1), community(), namespaces);
    store.set_members(Members::new([id(1)]));
    let mut write = |at| {
        store
            .write(after(at), "notes", "key", inside("x"), None)
            .map(|_| ())
    };
    assert_eq!(
        [write(0), write(1), write(2), write(3)],
        [Ok(()), Ok(()), Ok(()), Err(WriteError::Often(3))]
    );
    assert_eq!(
        [write(60 * MINUTE - 1), write(60 * MINUTE)],
        [Err(WriteError::Often(3)), Ok(())]
    );
}

#[test]
fn what_cannot_be_written_changes_nothing() {
    let mut store = store(1);
    let now = T0;
    let long = Value::Outside {
        length: 65_025,
        hash: crate::protocol::data::ValueHash([0; 32]),
    };
    for (namespace, key, value, end, error) in [
        ("nowhere", "key", inside("x"), None, WriteError::Namespace),
        ("notes", "", inside("x"), None, WriteError::Key),
        ("notes", "a\nb", inside("x"), None, WriteError::Key),
        (
            "notes",
            &"k".repeat(129),
            inside("x"),
            None,
            WriteError::Key,
        ),
        (
            "notes",
            "key",
            inside(&"x".repeat(33)),
            None,
            WriteError::Value,
        ),
        ("notes", "key", long, None, WriteError::Value),
        ("notes", "key", inside("x"), Some(now), WriteError::Expired),
    ] {
        assert_eq!(store.write(now, namespace, key, value, end), Err(error));
    }
    assert_eq!(store.delete(now, "notes", "key"), Err(WriteError::Nothing));
    store.set_members(Members::new([id(2)]));
    assert_eq!(
        store.write(now, "notes", "key", inside("x"), None),
        Err(WriteError::NotAMember)
    );
    assert_eq!((store.len(), drain(&mut store)), (0, Vec::new()));
}

#[test]
fn nobody_carries_more_bytes_than_twice_what_a_member_may_declare() {
    let mut store = store(1);
    let value = |byte: u8, length| Some(Value::of(&alloc::vec![byte; length]).expect("short"));
    let some = said(2, T0, "notes", "some", &value(1, 500));
    let more = said(2, T0, "notes", "more", &value(2, 300));
    assert_eq!(store.merge(T0, &some), Verdict::New);
    assert!(store.wants_value(&some));
    assert_eq!(store.merge(T0, &more), Verdict::New);
    assert!(store.wants_value(&some), "800 bytes");
    assert_eq!(
        store.merge(T0, &said(2, T0, "notes", "one", &is("x"))),
        Verdict::New
    );
    assert!(
        !store.wants_value(&some) && !store.wants_value(&more),
        "801 bytes"
    );
    let honest = said(3, T0, "notes", "some", &value(3, 100));
    assert_eq!(store.merge(T0, &honest), Verdict::New);
    assert!(store.wants_value(&honest));
    store.set_mode("notes", Mode::Ignore);
    assert!(!store.wants_value(&honest));
}

#[test]
fn strangers_and_undeclared_namespaces_leave_no_trace() {
    let mut store = store(1);
    for header in [
        said(9, T0, "notes", "key", &is("x")),
        said(2, T0, "nowhere", "key", &is("x")),
    ] {
        assert_eq!(store.merge(T0, &header), Verdict::Refused, "{header:?}");
    }
    for at in [T0, after(DAY)] {
        let forged = forged(&said(2, at, "notes", "key", &is("x")));
        assert_eq!(store.merge(T0, &forged), Verdict::Forged);
    }
    assert_eq!((store.len(), drain(&mut store)), (0, Vec::new()));
}
