//! Generates the test vector file `data-entries.json` for signed entries. The
//! specification describes it under "Entry vectors".

use serde_json::{Value as Json, json};

use super::*;
use interbot_testkit::vectors::{check, hex};

/// The time from which the timestamps in the test vectors are counted, in Unix milliseconds.
pub(super) const BASE_MS: u64 = 1_760_000_000_000;

pub(super) fn sign(
    seed: u8,
    version: EntryVersion,
    expiry: Option<UnixMillis>,
    names: (Namespace, &str),
    value: &Option<Value>,
) -> SignedEntry {
    sign_renewed(seed, [version; 2], expiry, names, value)
}

/// Signs an entry for the test vectors, with real Ed25519. The original write time `since`
/// is earlier than `version` for a re-signed entry.
pub(super) fn sign_renewed(
    seed: u8,
    [version, since]: [EntryVersion; 2],
    expiry: Option<UnixMillis>,
    (namespace, key): (Namespace, &str),
    value: &Option<Value>,
) -> SignedEntry {
    let unsigned = UnsignedEntry {
        author: id(seed),
        version,
        since,
        expiry,
        namespace,
        key,
        value: value.as_ref(),
    };
    unsigned.sign(&community(), &*RustCrypto.signer(&[seed; 32]))
}

/// Returns valid entries for the test vectors, covering every kind of entry and every
/// length limit.
fn entries() -> Vec<(&'static str, SignedEntry)> {
    let (version, expiry) = (
        EntryVersion((BASE_MS << 16) + 3),
        Some(UnixMillis(BASE_MS + 1)),
    );
    let value =
        |length| Some(Value::from_bytes(&alloc::vec![7; length]).expect("within the limit"));
    let names = (NOTES, "key");
    let long_key = "ü".repeat(256);
    let long = (
        Namespace::map("a-z_0123456789.abcdefghijklmno:q"),
        &long_key[..],
    );
    [
        ("empty value", sign(1, version, None, names, &value(0))),
        (
            "value with expiry",
            sign(1, version, expiry, names, &value(5)),
        ),
        (
            "longest inline value",
            sign(
                2,
                EntryVersion(0),
                None,
                (Namespace::map("a"), "b"),
                &value(1_024),
            ),
        ),
        (
            "shortest blob",
            sign(2, version, expiry, names, &value(1_025)),
        ),
        (
            "all fields at their maximum",
            sign(
                3,
                EntryVersion((1 << 63) - 1),
                Some(UnixMillis(u64::MAX)),
                long,
                &value(65_024),
            ),
        ),
        ("tombstone", sign(1, version, None, names, &None)),
        (
            "counter",
            sign(1, version, None, (KARMA, "key"), &shard(7, -2)),
        ),
        (
            "counter tombstone",
            sign(1, version, None, (KARMA, "key"), &None),
        ),
        (
            "GC marker",
            sign(
                1,
                version,
                None,
                (Namespace::GC, MARKER_KEY),
                &marker_value(EntryVersion(1)),
            ),
        ),
        (
            "renewed",
            sign_renewed(
                1,
                [version, EntryVersion(BASE_MS << 16)],
                expiry,
                names,
                &value(5),
            ),
        ),
    ]
    .into()
}

pub(super) fn namespace_json(namespace: Namespace) -> Json {
    json!({ "kind": namespace.kind() as u8, "name": namespace.name() })
}

fn entry_vector((name, signed): &(&str, SignedEntry)) -> Json {
    let value = signed
        .value()
        .map(|value| json!({ "length": value.length(), "hash": hex(&value.hash().0) }));
    assert_eq!(
        SignedEntry::decode(signed.bytes().clone()).as_ref(),
        Ok(signed),
        "{name}"
    );
    assert!(signed.verify(&community(), &RustCrypto), "{name}");
    json!({
        "name": name,
        "entry": hex(signed.bytes()),
        "author": hex(signed.author().as_bytes()),
        "version": signed.version().0,
        "since": signed.since().0,
        "expiry": signed.expiry().map(|expiry| expiry.0),
        "namespace": namespace_json(signed.namespace()),
        "key": signed.key(),
        "value": value,
        "signed": hex(&signed.signed_bytes(&community())),
        "hash": hex(&signed.hash(&community()).0),
        "tree_key": hex(&TreeKeyHasher::new(&community()).tree_key_of(signed).0),
    })
}

/// Returns test vectors of entries that must be rejected, each for one defect. Malformed
/// entries are validly signed, so that only the defect causes rejection.
fn invalid_entries() -> Vec<Json> {
    let all = entries();
    let of = |name: &str| {
        all.iter()
            .find(|(other, _)| *other == name)
            .expect("vector with this name exists")
            .1
            .bytes()
            .to_vec()
    };
    let (short, blob, deleted) = (
        of("value with expiry"),
        of("shortest blob"),
        of("tombstone"),
    );
    // In these entries the namespace is at 59..64, the key at 65..68, and the value starts at 68.
    let signed = |body: &[u8]| {
        let message = [b"interbot entry 1\0", &community().as_bytes()[..], body].concat();
        [body, &RustCrypto.signer(&[1; 32]).sign(&message)[..]].concat()
    };
    let unsigned = |bytes: &[u8]| bytes[..bytes.len() - 64].to_vec();
    let with = |bytes: &[u8], offset: usize, patch: &[u8]| {
        let body = unsigned(bytes);
        signed(&[&body[..offset], patch, &body[offset + patch.len()..]].concat())
    };
    let with_key_length = |namespace: &[u8], length: &[u8], key: &[u8]| {
        let names = [&[namespace.len() as u8], namespace, length, key].concat();
        signed(&[&unsigned(&short)[..58], &names, &[0, 0][..]].concat())
    };
    let named = |namespace: &[u8], key: &[u8]| with_key_length(namespace, &[key.len() as u8], key);
    assert!(SignedEntry::decode(with_key_length(b"n", &[0x80, 128], &[b'k'; 128]).into()).is_ok());
    assert!(SignedEntry::decode(named(b"notes", b"key").into()).is_ok());
    let mut last = short.clone();
    *last.last_mut().expect("entry is not empty") ^= 1;
    let elsewhere = {
        let message = [
            b"interbot entry 1\0",
            &CommunityId::from_name("elsewhere").as_bytes()[..],
            &unsigned(&short),
        ]
        .concat();
        [
            unsigned(&short),
            RustCrypto.signer(&[1; 32]).sign(&message).to_vec(),
        ]
        .concat()
    };
    let mut wrong_author = short.clone();
    wrong_author[1..33].copy_from_slice(id(2).as_bytes());
    let cases = [
        ("empty input", Vec::new()),
        ("one byte short", short[..short.len() - 1].to_vec()),
        ("trailing byte", [&short[..], &[0]].concat()),
        ("flags 3", with(&short, 0, &[3])),
        ("flags 4", with(&deleted, 0, &[4])),
        ("flags 5", with(&deleted, 0, &[5])),
        (
            "since greater than version",
            with(&short, 41, &((BASE_MS << 16) + 4).to_be_bytes()),
        ),
        (
            "tombstone with expiry",
            with(&deleted, 49, &1_u64.to_be_bytes()),
        ),
        (
            "tombstone with value",
            signed(&[unsigned(&deleted), [0].into()].concat()),
        ),
        (
            "blob of 1,024 bytes",
            with(&blob, 68, &1_024_u32.to_be_bytes()),
        ),
        (
            "blob of 65,025 bytes",
            with(&blob, 68, &65_025_u32.to_be_bytes()),
        ),
        (
            "inline value of 1,025 bytes",
            signed(&[&unsigned(&short)[..68], &[4, 1], &[7; 1_025][..]].concat()),
        ),
        ("merge kind 3", with(&short, 57, &[3])),
        (
            "counter with a value of 5 bytes",
            with(&with(&short, 49, &[0; 8]), 57, &[2]),
        ),
        (
            "counter with expiry",
            with(&of("counter"), 49, &1_u64.to_be_bytes()),
        ),
        (
            "counter shard with the id of the tombstone",
            with(&of("counter"), 70, &[0xff; 8]),
        ),
        (
            "reserved namespace with another merge kind",
            with(&of("GC marker"), 57, &[0]),
        ),
        ("empty namespace", named(b"", b"key")),
        ("a namespace of 33 bytes", named(&[b'a'; 33], b"key")),
        ("a namespace in upper case", named(b"Notes", b"key")),
        ("empty key", named(b"notes", b"")),
        ("a namespace that starts with _", named(b"_notes", b"key")),
        (
            "a key of 513 bytes",
            with_key_length(b"notes", &[0x82, 1], &[b'k'; 513]),
        ),
        (
            "a key of 127 bytes with a length of two bytes",
            with_key_length(b"notes", &[0x80, 127], &[b'k'; 127]),
        ),
        ("a key with a newline", named(b"notes", b"a\nb")),
        ("a key with U+0085", named(b"notes", "a\u{85}b".as_bytes())),
        ("a key that is not UTF-8", named(b"notes", &[0xff])),
        ("a bit of the signature flipped", last),
        ("signed for another community", elsewhere),
        ("wrong author", wrong_author),
    ];
    let vectors = cases.map(|(name, bytes)| {
        let reason = match SignedEntry::decode(bytes.clone().into()) {
            Err(_) => "malformed",
            Ok(entry) if !entry.verify(&community(), &RustCrypto) => "signature",
            Ok(_) => panic!("invalid entry was accepted: {name}"),
        };
        json!({ "name": name, "entry": hex(&bytes), "reason": reason })
    });
    vectors.into()
}

const UNION_QUOTA: Quota = Quota::new(4, 5_000);

/// Returns test vectors: sets of entries, each with the Merkle root that results from merging them
/// in any order.
fn unions() -> Vec<Json> {
    let at = |ms| EntryVersion::at(UnixMillis(BASE_MS + ms));
    let write = |seed, ms, names, text| sign(seed, at(ms), None, names, &some_inline(text));
    let some = [
        write(1, 0, (NOTES, "a"), "old"),
        write(1, 1, (NOTES, "a"), "new"),
        write(2, 2, (TOPICS, "a"), "two"),
        write(3, 3, (TOPICS, "a"), "three"),
        sign(2, at(4), None, (NOTES, "b"), &None),
    ];
    let ties = [
        write(1, 5, (NOTES, "tie"), "one"),
        write(1, 5, (NOTES, "tie"), "other"),
    ];
    let keys: Vec<String> = (0..10).map(|n| alloc::format!("{n}")).collect();
    let flood: Vec<SignedEntry> = keys
        .iter()
        .map(|key| write(1, 6, (NOTES, key), "x"))
        .collect();
    let removed = [
        write(4, 0, (NOTES, "a"), "before the cutoff"),
        write(4, 2 * DAY, (NOTES, "a"), "void, so it replaces nothing"),
        sign_renewed(
            4,
            [at(3 * DAY), at(0)],
            None,
            (NOTES, "b"),
            &some_inline("renewed after the cutoff"),
        ),
        sign(
            4,
            EntryVersion(at(DAY).0 + 5),
            None,
            (NOTES, "c"),
            &some_inline("in the last millisecond"),
        ),
        write(4, DAY + 1, (NOTES, "d"), "void"),
    ];
    let floor = sign(
        1,
        at(8),
        None,
        (Namespace::GC, MARKER_KEY),
        &marker_value(at(6)),
    );
    // Tombstones count towards the limit, and each author has one limit for all namespaces.
    let tombstones = keys
        .iter()
        .take(3)
        .map(|key| sign(1, at(7), None, (NOTES, key), &None));
    let others = keys.iter().flat_map(|key| {
        [
            write(1, 6, (TOPICS, key), "x"),
            write(2, 6, (NOTES, key), "x"),
        ]
    });
    let many: Vec<SignedEntry> = flood
        .iter()
        .cloned()
        .chain(tombstones)
        .chain(others)
        .collect();
    let blob = Value::from_bytes(&[7; 4_000]);
    let large = (0..3).map(|ms| sign(1, at(ms), None, (NOTES, &keys[ms as usize]), &blob));
    let below_and_above = [
        write(1, 6, (NOTES, "x"), "below"),
        write(1, 7, (NOTES, "y"), "above"),
        floor,
    ];
    let policy = DataPolicy {
        quota: UNION_QUOTA,
        ..policy_without_4(Some(UnixMillis(BASE_MS + DAY)))
    };
    [
        ("empty store", [].into()),
        ("writes and a tombstone", some.to_vec()),
        ("two entries with equal versions", ties.to_vec()),
        ("ten keys exceed the entry limit", flood),
        (
            "ten keys of two authors in two namespaces, three deleted",
            many,
        ),
        ("three blobs exceed the byte limit", large.collect()),
        (
            "GC floor",
            some.iter().cloned().chain(below_and_above).collect(),
        ),
        ("a former member with a cutoff", removed.to_vec()),
    ]
    .into_iter()
    .map(|(name, signed_entries): (&str, Vec<SignedEntry>)| {
        let now = UnixMillis(BASE_MS + 4 * DAY);
        let roots = [false, true].map(|is_backwards| {
            let mut store = EntryStore::new(Arc::new(RustCrypto), identity(1), community());
            store.set_policy(now, policy.clone());
            let mut order: Vec<&SignedEntry> = signed_entries.iter().collect();
            if is_backwards {
                order.reverse();
            }
            for signed in order {
                let _ = store.merge(now, signed);
            }
            (store.root(), store.len())
        });
        assert_eq!(roots[0], roots[1], "{name}");
        let (root, entries) = roots[0];
        let signed_entries: Vec<String> = signed_entries
            .iter()
            .map(|signed| hex(signed.bytes()))
            .collect();
        json!({ "name": name, "inputs": signed_entries, "entries": entries, "root": hex(&root.0) })
    })
    .collect()
}

#[test]
fn signed_entry_test_vectors_are_up_to_date() {
    let entries: Vec<Json> = entries().iter().map(entry_vector).collect();
    check(
        "data-entries.json",
        &json!({
            "com": hex(community().as_bytes()),
            "entries": entries,
            "refused": invalid_entries(),
            "unions": {
                "cutoff": BASE_MS + DAY,
                "max_entries": UNION_QUOTA.max_entries,
                "max_bytes": UNION_QUOTA.max_bytes,
                "cases": unions(),
            },
            "scenarios": super::scenarios::scenarios(),
        }),
    );
}
