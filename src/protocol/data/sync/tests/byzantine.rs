//! Tests of sync sessions with Byzantine peers and adversarially chosen keys.

use proptest::prelude::*;

use super::super::encoding::{RequestTag, SyncRequest, SyncResponse, encode_entries};
use super::*;
use crate::protocol::data::tree::{KeyFingerprint, SketchShape, SubtreeHash};

/// Runs a test sync session against a simulated Byzantine responder, whose responses are honest
/// ones rewritten by `tamper`.
///
/// Returns the outcome, the number of requests, and the initiator's store.
fn run_against(
    mut tamper: impl FnMut(&SyncRequest, SyncResponse) -> SyncResponse,
) -> (SyncOutcome, usize, TestStore) {
    let mut initiator = TestStore::new((0..3_000).map(|number| entry(number, 1)));
    let mut responder =
        TestStore::new((300..3_300).map(|number| entry(number, 1 + u64::from(number % 10 == 0))));
    let (mut session, mut outbound, mut requests) = (Initiator::default(), Vec::new(), 0);
    session.start(&mut initiator, 0, &mut outbound);
    loop {
        let mut inbound = Vec::new();
        for bytes in core::mem::take(&mut outbound) {
            requests += 1;
            let request =
                SyncRequest::decode(&bytes).expect("message from an honest peer is valid");
            let mut honest = Vec::new();
            let uploaded = serve(&mut responder, &bytes, &mut honest)
                .expect("message from an honest peer is valid");
            responder.merge(uploaded);
            for honest in honest {
                let (tag, honest) =
                    SyncResponse::decode(&honest).expect("message from an honest peer is valid");
                inbound.push(tamper(&request, honest).encode(tag));
            }
        }
        let mut outcome = None;
        for response in inbound {
            if let Ok(progress) = session.handle_response(&mut initiator, &response, &mut outbound)
            {
                // D-10: despite the tampering, every received entry is in the responder's tree.
                for ReceivedEntry { entry, .. } in &progress.received {
                    assert_eq!(responder.tree.get(&entry.key), Some(*entry));
                }
                initiator.merge(progress.received);
                outcome = outcome.or(progress.outcome);
            }
        }
        if let Some(outcome) = outcome {
            return (outcome, requests, initiator);
        }
    }
}

#[test]
fn sync_converges_despite_tampered_iblt_responses() {
    // Tamper with every response to a sketch, but leave the responses to list requests intact.
    let mut tampered = 0;
    let (outcome, requests, initiator) = run_against(|request, mut response| {
        if let (
            SyncRequest::Compare { cells, .. },
            SyncResponse::Difference {
                absent, entries, ..
            },
        ) = (request, &mut response)
            && !cells.is_empty()
        {
            tampered += 1;
            if tampered % 2 == 0 {
                absent.clear()
            } else {
                entries.clear()
            }
        }
        response
    });
    assert_eq!(outcome, SyncOutcome::Converged);
    assert_eq!(initiator.entries().len(), 3_300);
    assert!(tampered > 10 && requests < 3_000, "{tampered} {requests}");
}

#[test]
fn sync_session_with_byzantine_responder_terminates() {
    let hash = SubtreeHash([0xff; 32]);
    let too_many = |count| move |_: &SyncRequest, _| SyncResponse::TooManyDifferences { count };
    let estimator = |byte| {
        move |request: &SyncRequest, response| match request {
            SyncRequest::Compare {
                prefix: Prefix::ALL,
                ..
            } => SyncResponse::Estimate {
                hash,
                estimator: [byte; 256],
            },
            _ => response,
        }
    };
    let wrong_hash = |_: &SyncRequest, mut response| {
        if let SyncResponse::Difference { hash, .. } = &mut response {
            hash.0[31] ^= 1;
        }
        response
    };
    let hidden = |request: &SyncRequest, response| match request {
        SyncRequest::Compare { prefix, cells, .. }
            if !cells.is_empty() && *prefix != Prefix::ALL =>
        {
            SyncResponse::Difference {
                hash: SubtreeHash([3; 32]),
                absent: vec![],
                entries: Bytes::new(),
            }
        }
        _ => response,
    };
    let outcomes = [
        run_against(too_many(u32::MAX)),
        run_against(too_many(0)),
        run_against(estimator(0)),
        run_against(estimator(0xff)),
        run_against(wrong_hash),
        run_against(hidden),
    ];
    for (index, (outcome, requests, _)) in outcomes.iter().enumerate() {
        std::println!("attack {index}: {outcome:?} after {requests} requests");
        assert_eq!(*outcome, SyncOutcome::Aborted);
        assert!(*requests <= initiator::MAX_REQUESTS as usize);
    }
}

#[test]
fn sync_finds_entries_crafted_to_collide_in_iblt_sketches() {
    // First two entries with the same fingerprint and weight, then many keys with a common prefix.
    let twin = |last: u8| {
        let mut key = test_hash(b"twin", 0);
        key[31] = last;
        TreeEntry {
            key: TreeKey(key),
            version: EntryVersion(1),
            hash: EntryHash([5; 32]),
        }
    };
    let common = || (0..5_000).map(|number| entry(number, 1));
    let mut initiator = TestStore::new(common().chain([twin(1)]));
    let mut responder = TestStore::new(common().chain([twin(2)]));
    assert_eq!(
        initiator
            .tree
            .sketch_cells(&Prefix::ALL, SketchShape::LONGEST),
        responder
            .tree
            .sketch_cells(&Prefix::ALL, SketchShape::LONGEST)
    );
    assert_eq!(
        run_session(&mut initiator, &mut responder, 0).0,
        SyncOutcome::Converged
    );
    assert_eq!(initiator.entries(), responder.entries());
    let crowd = |from: u16| {
        (from..from + 1_500).map(|number| {
            // A 64-bit common prefix is more than an attacker could find by brute force.
            let mut key = test_hash(b"crowd", number.into());
            key[..8].fill(7);
            TreeEntry {
                key: TreeKey(key),
                version: EntryVersion(1),
                hash: EntryHash(test_hash(b"crowd", number.into())),
            }
        })
    };
    let mut initiator = TestStore::new(common().chain(crowd(0)));
    let mut responder = TestStore::new(common().chain(crowd(700)));
    assert_eq!(
        run_session(&mut initiator, &mut responder, 0).0,
        SyncOutcome::Converged
    );
    assert_eq!(initiator.entries(), responder.entries());
}

fn any_prefix() -> impl Strategy<Value = Prefix> {
    (any::<[u8; 32]>(), 0..=255_u16).prop_map(|(key, bits)| Prefix::new(&TreeKey(key), bits))
}

fn any_request() -> impl Strategy<Value = SyncRequest> {
    let cells = prop::sample::select(&[0, 1, 12, 36, 144][..])
        .prop_flat_map(|count| prop::collection::vec(any::<u64>(), count));
    (
        prop_oneof![any_prefix(), Just(Prefix::ALL)],
        any::<u32>(),
        cells,
    )
        .prop_map(|(prefix, count, cells)| {
            let prefix = if cells.is_empty() {
                prefix
            } else {
                Prefix::new(prefix.first(), prefix.bits().min(31))
            };
            SyncRequest::Compare {
                prefix,
                count,
                cells,
            }
        })
}

fn any_response() -> impl Strategy<Value = SyncResponse> {
    let hash = any::<[u8; 32]>().prop_map(SubtreeHash);
    let entries = || {
        prop::collection::vec(any::<([u8; 32], u64, [u8; 32])>(), 0..20).prop_map(|entries| {
            let entries = entries.into_iter().map(|(key, version, hash)| TreeEntry {
                key: TreeKey(key),
                version: EntryVersion(version),
                hash: EntryHash(hash),
            });
            encode_entries(
                &TestStore::new([]),
                &entries.collect::<Vec<_>>(),
                MAX_SYNC_MESSAGE_LEN,
            )
            .expect("size is within the limit")
        })
    };
    let fingerprints = prop::collection::btree_set(any::<u32>(), 0..20);
    prop_oneof![
        any::<u32>().prop_map(|count| SyncResponse::TooManyDifferences { count }),
        (hash.clone(), any::<[[u8; 32]; 8]>()).prop_map(|(hash, bytes)| SyncResponse::Estimate {
            hash,
            estimator: bytes.concat().try_into().expect("estimator has 256 bytes"),
        }),
        (hash, fingerprints, entries()).prop_map(|(hash, absent, entries)| {
            SyncResponse::Difference {
                hash,
                absent: absent.into_iter().map(KeyFingerprint).collect(),
                entries,
            }
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn sync_requests_and_responses_round_trip_through_encoding(request in any_request(), response in any_response()) {
        prop_assert_eq!(SyncRequest::decode(&request.encode()), Ok(request));
        let tag = RequestTag([1, 2, 3, 4]);
        prop_assert_eq!(
            SyncResponse::decode(&response.encode(tag)),
            Ok((tag, response))
        );
    }

    #[test]
    fn random_sync_request_gets_bounded_response_and_adds_no_entries(
        request in any_request(),
        bytes in prop::collection::vec(any::<u8>(), 0..100),
        size in prop_oneof![Just(10_u64), Just(2_000), Just(5_000)],
    ) {
        let mut responder = TestStore::new((0..size).map(|number| entry(number, 1)));
        let mut out = Vec::new();
        prop_assert_eq!(
            serve(&mut responder, &request.encode(), &mut out),
            Ok(Vec::new())
        );
        prop_assert!(out.len() == 1 && out[0].len() <= MAX_SYNC_MESSAGE_LEN);
        let _ = serve(&mut responder, &bytes, &mut out);
    }

    #[test]
    fn arbitrary_sync_responses_cannot_inject_unverified_entries(
        responses in prop::collection::vec(any_response(), 1..30),
        size in 0..2_000_u64,
    ) {
        let mut initiator = TestStore::new((0..size).map(|number| entry(number, 1)));
        let (mut session, mut outbound, mut responses) = (
            Initiator::default(),
            Vec::new(),
            responses.into_iter().cycle(),
        );
        session.start(&mut initiator, 0, &mut outbound);
        for _ in 0..200 {
            let Some(request) = outbound.pop() else { break };
            let response = responses.next().expect("a cycle never ends");
            if let Ok(progress) = session.handle_response(
                &mut initiator,
                &response.encode(RequestTag::of(&request)),
                &mut outbound,
            ) {
                prop_assert_eq!(progress.received, Vec::new());
            }
            prop_assert!(outbound.len() <= 64);
        }
    }
}
