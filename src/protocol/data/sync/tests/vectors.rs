//! Generates the test vector file `data-sync.json` for Merkle-tree sync sessions. The specification
//! describes it under "Sync session vectors".

use serde_json::{Value, json};

use super::super::encoding::{RequestTag, SyncRequest, SyncResponse, encode_entries};
use super::*;
use crate::protocol::data::tree::{KeyFingerprint, SketchShape, SubtreeHash};
use interbot_testkit::vectors::{check, hex};

/// Returns entry `number` of the deterministic set that the Merkle tree test vectors use.
fn numbered(number: u64) -> TreeEntry {
    let (key, hash) = (
        TreeKey(test_hash(b"key", number)),
        EntryHash(test_hash(b"header", number)),
    );
    TreeEntry {
        key,
        version: EntryVersion(number),
        hash,
    }
}

fn older(number: u64) -> TreeEntry {
    TreeEntry {
        version: EntryVersion(0),
        hash: EntryHash(test_hash(b"older", number)),
        ..numbered(number)
    }
}

/// Returns the sync responder's store for the test vectors, with the test entries 0 to 299.
fn responder_store() -> TestStore {
    TestStore::new((0..300).map(numbered))
}

/// Returns the JSON test vector for one sync request and the response to it.
fn exchange(name: &str, responder: &mut TestStore, request: &SyncRequest) -> Value {
    let (bytes, mut responses) = (request.encode(), Vec::new());
    assert_eq!(SyncRequest::decode(&bytes).as_ref(), Ok(request));
    assert_eq!(serve(responder, &bytes, &mut responses), Ok(Vec::new()));
    json!({ "name": name, "request": hex(&bytes), "response": hex(&responses[0]) })
}

fn exchanges() -> Vec<Value> {
    let prefix = |bits| Prefix::new(&TreeKey([0xa5; 32]), bits);
    let cells = |store: &TestStore, prefix: &Prefix, count| {
        SketchShape::with_cells(count)
            .map_or(vec![], |shape| store.tree.sketch_cells(prefix, shape))
    };
    let compare = |store: &mut TestStore, prefix: Prefix, count| SyncRequest::Compare {
        prefix,
        count: store.tree.subtree_hash(&prefix).count(),
        cells: cells(store, &prefix, count),
    };
    // The initiator lacks 3 and 4, has an older 5 and a newer 6, and also has 300 and 301.
    let mut initiator = responder_store();
    for number in [3, 4, 5] {
        initiator.tree.remove(&numbered(number).key);
    }
    for entry in [
        older(5),
        TreeEntry {
            version: EntryVersion(7),
            ..numbered(6)
        },
        numbered(300),
        numbered(301),
    ] {
        initiator.tree.insert(entry);
    }
    let mut missing_one = responder_store();
    missing_one.tree.remove(&numbered(77).key);
    let mut first = TestStore::new((0..290).map(numbered));
    let responder = &mut responder_store();
    vec![
        exchange(
            "equal trees",
            responder,
            &compare(&mut responder.clone(), prefix(0), 1),
        ),
        exchange(
            "one entry is missing",
            responder,
            &compare(&mut missing_one, prefix(0), 1),
        ),
        exchange(
            "single cell fails, entry counts differ slightly",
            responder,
            &compare(&mut first, prefix(0), 1),
        ),
        exchange(
            "single cell fails, entry counts are equal",
            responder,
            &compare(&mut initiator, prefix(0), 1),
        ),
        exchange(
            "sketch of 12 cells is too short",
            responder,
            &compare(&mut first, prefix(0), 12),
        ),
        exchange(
            "all kinds of differences",
            responder,
            &compare(&mut initiator, prefix(0), 24),
        ),
        exchange(
            "equal subtree",
            responder,
            &compare(&mut initiator, prefix(2), 12),
        ),
        exchange(
            "differing subtree",
            responder,
            &compare(&mut initiator, prefix(1), 18),
        ),
        exchange(
            "subtree sketch is too short",
            responder,
            &compare(&mut TestStore::new([]), prefix(2), 12),
        ),
        exchange(
            "list of a subtree",
            responder,
            &compare(&mut first, prefix(2), 0),
        ),
        exchange(
            "list too long",
            &mut TestStore::new((0..1_000).map(numbered)),
            &compare(&mut initiator, prefix(0), 0),
        ),
        exchange(
            "flush request",
            responder,
            &SyncRequest::decode(&super::super::flush_request()).expect("request is valid"),
        ),
    ]
}

fn upload_vector() -> Value {
    let (entries, mut uploads) = ([numbered(8), numbered(7)], Vec::new());
    super::super::encoding::upload(&responder_store(), &entries, &mut uploads);
    let uploaded =
        serve(&mut responder_store(), &uploads[0], &mut Vec::new()).expect("input is valid");
    assert_eq!(
        (uploaded.len(), uploaded[0].entry, uploaded[1].entry),
        (2, entries[0], entries[1])
    );
    json!(hex(&uploads[0]))
}

fn invalid_requests() -> Vec<Value> {
    let count = [0, 0, 0, 7];
    let request = |fields: &[&[u8]]| fields.concat();
    [
        ("empty", vec![]),
        ("kind 0", request(&[&[0, 0], &count])),
        ("kind 3", request(&[&[3, 0], &count])),
        ("truncated entry count", request(&[&[1, 0], &count[1..]])),
        ("half a cell", request(&[&[1, 0], &count, &[1; 12]])),
        ("two cells", request(&[&[1, 0], &count, &[1; 8 * 2]])),
        (
            "prefix with a set padding bit",
            request(&[&[1, 3, 0b1011_0000], &count]),
        ),
        ("a prefix that is too short", request(&[&[1, 9, 0xff]])),
        ("upload of a truncated entry", vec![2; 37]),
    ]
    .map(|(name, bytes)| {
        let mut out = Vec::new();
        assert!(
            serve(&mut responder_store(), &bytes, &mut out).is_err() && out.is_empty(),
            "{name}"
        );
        json!({ "name": name, "request": hex(&bytes) })
    })
    .into()
}

/// Returns test vectors of invalid responses to the first sync request of an initiator with an
/// empty Merkle tree.
fn invalid_responses() -> Vec<Value> {
    let hash = SubtreeHash([7; 32]);
    let difference = |absent, entries: &[TreeEntry]| {
        let entries =
            encode_entries(&responder_store(), entries, 1_000).expect("size is within the limit");
        SyncResponse::Difference {
            hash,
            absent,
            entries,
        }
        .encode(RequestTag([0; 4]))[4..]
            .to_vec()
    };
    let mut two = [numbered(1), numbered(2)];
    two.sort_by(|a, b| b.cmp(a));
    let (mut initiator, mut outbound) = (TestStore::new([]), Vec::new());
    let mut session = Initiator::default();
    session.start(&mut initiator, 0, &mut outbound);
    let invalid = [
        ("empty", vec![]),
        ("kind 4", vec![4]),
        (
            "TooManyDifferences with a trailing byte",
            vec![1, 0, 0, 0, 9, 0],
        ),
        ("truncated Estimate", vec![2; 100]),
        (
            "absent fingerprints out of order",
            difference(vec![KeyFingerprint(2), KeyFingerprint(1)], &[]),
        ),
        (
            "duplicate absent fingerprint",
            difference(vec![KeyFingerprint(1), KeyFingerprint(1)], &[]),
        ),
        ("entries out of order", difference(vec![], &two)),
        ("duplicate entry", difference(vec![], &[two[0], two[0]])),
        (
            "truncated entry",
            [&difference(vec![], &[])[..], &[1; 36]].concat(),
        ),
    ];
    let invalid = invalid.map(|(name, body)| {
        let (response, before) = (
            [&RequestTag::of(&outbound[0]).0[..], &body].concat(),
            outbound.clone(),
        );
        assert_eq!(
            session.handle_response(&mut initiator, &response, &mut outbound),
            Err(DecodeError),
            "{name}"
        );
        assert_eq!(outbound, before);
        json!({ "name": name, "response": hex(&response) })
    });
    vec![json!({ "request": hex(&outbound[0]), "responses": invalid })]
}

#[test]
fn sync_session_test_vectors_are_up_to_date() {
    let value = json!({
        "exchanges": exchanges(),
        "upload": upload_vector(),
        "refused_requests": invalid_requests(),
        "refused_responses": invalid_responses(),
    });
    check("data-sync.json", &value);
}
