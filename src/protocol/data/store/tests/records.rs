//! What is left after a crash.

use alloc::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::model::header;
use super::*;

type StoreDisk = BTreeMap<Bytes, Bytes>;

/// Does what a store asks; returns the own entries that may leave now.
fn keep(disk: &mut StoreDisk, actions: impl IntoIterator<Item = StoreAction>) -> Vec<EntryHeader> {
    let mut left = Vec::new();
    for action in actions {
        match action {
            StoreAction::Persist { key, value } => {
                assert!(
                    key.len() <= 64
                        && key
                            .iter()
                            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || *c == b'/')
                );
                if value.is_empty() {
                    drop(disk.remove(&key))
                } else {
                    drop(disk.insert(key, value))
                }
            }
            StoreAction::Announce(header) => left.push(header),
            StoreAction::Notify(_) => {}
        }
    }
    left
}

fn restored(seed: u8, records: impl IntoIterator<Item = (Bytes, Bytes)>) -> (Store, Vec<String>) {
    let crypto = Arc::new(ToyCrypto);
    let (mut store, damaged) =
        Store::restore(crypto, identity(seed), community(), namespaces(), records);
    assert_eq!(
        drain(&mut store),
        [],
        "a restart writes nothing when nothing was cut off"
    );
    store.set_members(Members::new([1, 2, 3, 4].map(id)));
    (store, damaged)
}

/// A store with something of everything, and its disk.
fn full() -> (Store, StoreDisk) {
    let (mut store, mut disk) = (store(1), StoreDisk::new());
    for (seed, at, namespace) in [
        (2, 0, "notes"),
        (3, 5, "topics"),
        (2, DAY, "notes"),
        (4, 7, "bans"),
    ] {
        let _ = store.merge(T0, &said(seed, after(at), namespace, "key", &is("x")));
    }
    store
        .write(T0, "notes", "mine", inside("x"), None)
        .expect("within its budget");
    store
        .write(
            after(DAY),
            "notes",
            "early",
            inside("x"),
            Some(after(9 * DAY)),
        )
        .expect("within its budget");
    store
        .write(T0, "notes", "early", inside("now"), None)
        .expect("within its budget");
    store
        .set_override(
            "notes",
            Some(&id(2)),
            "key",
            Some(Value::of(&[7; 40]).expect("short")),
        )
        .expect("a good name");
    store
        .set_override("topics", None, "key", None)
        .expect("a good name");
    store
        .set_override("topics", None, "own", Some(inside("x")))
        .expect("a good name");
    store.handle_tick(T0);
    keep(&mut disk, drain(&mut store));
    (store, disk)
}

fn everything(store: &mut Store) -> impl PartialEq + core::fmt::Debug + use<> {
    let parked: Vec<_> = store
        .parked
        .iter()
        .map(|(ticket, parked)| (*ticket, parked.header.clone(), parked.is_void))
        .collect();
    let why = ["notes", "topics", "bans"].map(|name| {
        (
            store.why(T0, name, None, "key"),
            store.why(T0, name, Some(&id(2)), "key"),
        )
    });
    (
        store.root(),
        parked,
        store.overrides.clone(),
        store.newest,
        why,
    )
}

#[test]
fn a_store_comes_back_from_its_records_in_any_order() {
    let (mut store, disk) = full();
    let whole = everything(&mut store);
    let (mut again, damaged) = restored(1, disk.clone());
    assert_eq!((everything(&mut again), damaged), (whole, Vec::new()));
    check(&again);
    let (mut again, _) = restored(1, disk.into_iter().rev());
    assert_eq!(again.root(), store.root());
}

#[test]
fn damaged_records_are_named_and_the_others_are_kept() {
    let (store, disk) = full();
    for (key, value) in &disk {
        for at in 0..value.len() {
            let (mut disk, mut bytes) = (disk.clone(), value.to_vec());
            bytes[at] ^= 0x40;
            disk.insert(key.clone(), bytes.into());
            let (again, damaged) = restored(1, disk);
            assert_eq!(
                damaged,
                [String::from_utf8(key.to_vec()).expect("text")],
                "byte {at}"
            );
            assert!(again.len() + 1 >= store.len());
        }
    }
}

#[test]
fn another_bots_records_are_not_taken() {
    let (_, disk) = full();
    let (store, damaged) = restored(2, disk.clone());
    assert_eq!((store.len(), damaged.len()), (0, disk.len()));
}

#[test]
fn a_smaller_budget_holds_from_the_next_start_on() {
    let (mut store, mut disk) = (store(1), StoreDisk::new());
    for key in ["a", "b", "c", "d", "e"] {
        assert_eq!(
            store.merge(T0, &said(2, T0, "notes", key, &is("x"))),
            Verdict::New
        );
    }
    keep(&mut disk, drain(&mut store));
    let smaller = Namespaces::default()
        .declare(
            "notes",
            Rule::Own,
            Quota {
                entries: 1,
                ..SMALL
            },
        )
        .expect("a good name");
    let (crypto, me) = (Arc::new(ToyCrypto), identity(1));
    let (mut again, _) = Store::restore(crypto, me, community(), smaller, disk.clone());
    assert_eq!(
        (again.len(), headers(&again)),
        (2, headers(&store)[..2].to_vec())
    );
    keep(&mut disk, drain(&mut again));
    assert_eq!(disk.len(), 2);
}

#[test]
fn records_of_other_machines_are_left_alone() {
    let records = [
        ("ledger/genesis", "x"),
        ("data/value/00", "x"),
        ("data", "x"),
        ("data/entry/00", ""),
    ];
    let records = records.map(|(key, value)| (Bytes::from(key), Bytes::from(value)));
    assert_eq!(restored(1, records).1, [""; 0]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// What has left, or was taken from others, is there again after a crash behind any write; the tree is then that of a store that saw
    /// the same.
    #[test]
    fn nothing_that_was_promised_is_lost_behind_any_write(headers in vec(header(), 1..20), own in vec((0..20_usize, 0..4_u8), 0..6)) {
        let (mut store, mut disk) = (store(1), StoreDisk::new());
        let mut promised: Vec<EntryHeader> = Vec::new();
        for (at, header) in headers.iter().enumerate() {
            let _ = store.merge(T0, header);
            for (_, key) in own.iter().filter(|(when, _)| *when == at) {
                let _ = store.write(T0, "notes", &alloc::format!("own {key}"), inside("x"), None);
            }
            for action in drain(&mut store) {
                promised.extend(keep(&mut disk, [action]));
                let (again, damaged) = restored(1, disk.clone());
                prop_assert_eq!(damaged, Vec::<String>::new());
                for header in &promised {
                    let entry = again.entry_of(header);
                    let found = again.tree.get(&entry.key).expect("it was promised");
                    prop_assert!(found.version >= entry.version);
                }
            }
            let (mut again, _) = restored(1, disk.clone());
            prop_assert_eq!(again.root(), store.root());
        }
    }
}
