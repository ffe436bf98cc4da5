//! Tests that the key-value store enforces per-member quotas, both on local writes and on received
//! entries (E-4).

use super::*;

#[test]
fn store_keeps_same_entries_of_over_quota_author_in_any_arrival_order() {
    let signed_entries: Vec<SignedEntry> = (0..200)
        .map(|n| {
            signed_at(
                2,
                after(n),
                "notes",
                &alloc::format!("{n}"),
                &some_inline("flood"),
            )
        })
        .collect();
    let honest = signed_at(3, T0, "notes", "key", &some_inline("honest"));
    let mut roots = Vec::new();
    for backwards in [false, true] {
        let crypto = Arc::new(CountingCrypto::default());
        let mut store = store_with(1, crypto.clone(), &[1, 2, 3]);
        assert_eq!(store.merge(T0, &honest), MergeOutcome::New);
        let order: Vec<&SignedEntry> = if backwards {
            signed_entries.iter().rev().collect()
        } else {
            signed_entries.iter().collect()
        };
        let outcomes: Vec<MergeOutcome> =
            order.iter().map(|signed| store.merge(T0, signed)).collect();
        assert!(
            outcomes
                .iter()
                .all(|outcome| matches!(outcome, MergeOutcome::New | MergeOutcome::Rejected))
        );
        assert_eq!(store.len(), 1 + 2 * SMALL_QUOTA.entries as usize);
        assert!(
            crypto.verifications() < 60,
            "most entries must be rejected before verification, but {} were verified",
            crypto.verifications()
        );
        assert_consistent(&store);
        roots.push(store.root());
    }
    assert_eq!(roots[0], roots[1]);
}

#[test]
fn local_writes_respect_quota() {
    let mut store = store(1);
    let write = |store: &mut EntryStore, key: &str, length: usize| {
        let value = Value::from_bytes(&alloc::vec![7; length]).expect("length is within the limit");
        store.write(T0, "notes", key, value, None).map(|_| ())
    };
    for key in ["a", "b", "c", "d"] {
        assert_eq!(write(&mut store, key, 50), Ok(()));
    }
    assert_eq!(
        write(&mut store, "e", 1),
        Err(WriteError::EntryQuotaExceeded(4)),
        "four keys"
    );
    assert_eq!(write(&mut store, "a", 250), Ok(()), "400 bytes");
    assert_eq!(
        write(&mut store, "a", 251),
        Err(WriteError::ByteQuotaExceeded(400))
    );
    for (deleted, key) in ["a", "b", "c", "d"].into_iter().zip(["e", "f", "g", "h"]) {
        store.delete(T0, "notes", deleted).expect("key exists");
        assert_eq!(write(&mut store, key, 50), Ok(()));
    }
    store.delete(T0, "notes", "e").expect("key exists");
    assert_eq!(
        write(&mut store, "i", 1),
        Err(WriteError::TombstoneQuotaExceeded(8)),
        "tombstones must count towards the limit"
    );
    assert_eq!(write(&mut store, "a", 1), Ok(()));
    assert_eq!(store.len(), 2 * SMALL_QUOTA.entries as usize);
}

#[test]
fn write_rate_limit_resets_hourly() {
    let namespaces = Namespaces::default().declare(
        "notes",
        MergePolicy::PerAuthor,
        Quota {
            writes_per_hour: 3,
            ..SMALL_QUOTA
        },
    );
    let namespaces = namespaces.expect("arguments are valid");
    let mut store = EntryStore::new(
        Arc::new(InsecureCrypto),
        identity(1),
        community(),
        namespaces,
    );
    store.set_members(Members::new([id(1)]));
    let mut write = |at| {
        store
            .write(after(at), "notes", "key", inline("x"), None)
            .map(|_| ())
    };
    assert_eq!(
        [write(0), write(1), write(2), write(3)],
        [
            Ok(()),
            Ok(()),
            Ok(()),
            Err(WriteError::WriteRateExceeded(3))
        ]
    );
    assert_eq!(
        [write(60 * MINUTE - 1), write(60 * MINUTE)],
        [Err(WriteError::WriteRateExceeded(3)), Ok(())]
    );
}

#[test]
fn failed_write_leaves_store_unchanged() {
    let mut store = store(1);
    let now = T0;
    let long = Value::Blob {
        length: 65_025,
        hash: crate::protocol::data::ValueHash([0; 32]),
    };
    for (namespace, key, value, expiry, error) in [
        (
            "nowhere",
            "key",
            inline("x"),
            None,
            WriteError::UnknownNamespace,
        ),
        ("notes", "", inline("x"), None, WriteError::InvalidKey),
        ("notes", "a\nb", inline("x"), None, WriteError::InvalidKey),
        (
            "notes",
            &"k".repeat(129),
            inline("x"),
            None,
            WriteError::InvalidKey,
        ),
        (
            "notes",
            "key",
            inline(&"x".repeat(1_025)),
            None,
            WriteError::ValueTooLarge,
        ),
        ("notes", "key", long, None, WriteError::ValueTooLarge),
        (
            "notes",
            "key",
            inline("x"),
            Some(now),
            WriteError::AlreadyExpired,
        ),
    ] {
        assert_eq!(store.write(now, namespace, key, value, expiry), Err(error));
    }
    assert_eq!(store.delete(now, "notes", "key"), Err(WriteError::NotFound));
    store.set_members(Members::new([id(2)]));
    assert_eq!(
        store.write(now, "notes", "key", inline("x"), None),
        Err(WriteError::NotAMember)
    );
    assert_eq!((store.len(), drain(&mut store)), (0, Vec::new()));
}

#[test]
fn invalid_entries_leave_store_unchanged() {
    let mut store = store(1);
    for signed in [
        signed_at(9, T0, "notes", "key", &some_inline("x")),
        signed_at(2, T0, "nowhere", "key", &some_inline("x")),
    ] {
        assert_eq!(
            store.merge(T0, &signed),
            MergeOutcome::Rejected,
            "{signed:?}"
        );
    }
    for at in [T0, after(DAY)] {
        let forged = forged(&signed_at(2, at, "notes", "key", &some_inline("x")));
        assert_eq!(store.merge(T0, &forged), MergeOutcome::InvalidSignature);
    }
    assert_eq!((store.len(), drain(&mut store)), (0, Vec::new()));
}
