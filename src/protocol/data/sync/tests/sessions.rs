//! Tests of Merkle-tree sync sessions between honest peers, including interruptions and concurrent
//! writes.

use proptest::prelude::*;

use super::*;

fn assert_converges(
    initiator: &mut TestStore,
    responder: &mut TestStore,
    diff_estimate: u32,
) -> Cost {
    let (outcome, cost) = run_session(initiator, responder, diff_estimate);
    assert_eq!(
        (outcome, initiator.entries()),
        (SyncOutcome::Converged, responder.entries())
    );
    cost
}

#[test]
fn syncing_equal_merkle_trees_takes_one_small_round_trip() {
    let mut store = TestStore::new((0..5_000).map(|number| entry(number, 1)));
    let cost = assert_converges(&mut store.clone(), &mut store, 0);
    assert_eq!(
        cost,
        Cost {
            request_bytes: 14,
            response_bytes: 38,
            round_trips: 1,
            received: 0
        }
    );
    let empty = TestStore::new([]);
    assert_eq!(
        assert_converges(&mut empty.clone(), &mut empty.clone(), 0).round_trips,
        1
    );
}

#[test]
fn sync_resolves_single_differing_entry_with_first_response() {
    let responder = TestStore::new((0..5_000).map(|number| entry(number, 2)));
    let mut missing_one = responder.clone();
    missing_one.tree.remove(&entry(77, 2).key);
    let mut older = missing_one.clone();
    older.tree.insert(entry(77, 1));
    assert_eq!(
        assert_converges(&mut missing_one, &mut responder.clone(), 0),
        Cost {
            request_bytes: 14,
            response_bytes: 110,
            round_trips: 1,
            received: 1
        }
    );
    assert_eq!(
        assert_converges(&mut older, &mut responder.clone(), 0),
        Cost {
            request_bytes: 14,
            response_bytes: 110,
            round_trips: 1,
            received: 1
        }
    );
}

#[test]
fn syncing_all_entries_to_empty_merkle_tree_has_low_byte_overhead() {
    let responder = TestStore::new((0..20_000).map(|number| entry(number, 1)));
    let cost = assert_converges(&mut TestStore::new([]), &mut responder.clone(), 0);
    assert_eq!(cost.received, 20_000);
    assert!(
        cost.request_bytes + cost.response_bytes < 20_000 * 72 * 104 / 100,
        "{cost:?}"
    );
    // The same holds if the responder is the empty side.
    let cost = assert_converges(&mut responder.clone(), &mut TestStore::new([]), 0);
    assert!(
        cost.request_bytes + cost.response_bytes < 20_000 * 72 * 106 / 100,
        "{cost:?}"
    );
}

#[test]
fn sync_session_ends_when_store_rejects_entries() {
    let (mut initiator, mut responder) = (
        TestStore::new((0..100).map(|n| entry(n, 1))),
        TestStore::new((10..120).map(|n| entry(n, 1))),
    );
    initiator.rejected.insert(entry(110, 1));
    assert_eq!(
        run_session(&mut initiator, &mut responder, 0).0,
        SyncOutcome::Converged
    );
    assert_eq!(initiator.entries().len(), 119);
    let mut initiator = TestStore::new((0..130).map(|n| entry(n, 1)));
    responder.rejected.insert(entry(125, 1));
    assert_eq!(
        run_session(&mut initiator, &mut responder, 0).0,
        SyncOutcome::Diverged
    );
    assert_eq!(responder.entries().len(), 129);
}

#[test]
fn next_sync_session_completes_an_interrupted_one() {
    let initiator = TestStore::new((0..2_000).map(|number| entry(number, 1)));
    let responder =
        TestStore::new((150..2_600).map(|number| entry(number, 1 + u64::from(number % 9 == 0))));
    let mut union = initiator.clone();
    for entry in responder.tree.iter() {
        union.tree.insert(entry);
    }
    let mut messages = 0;
    loop {
        let (mut initiator, mut responder) = (initiator.clone(), responder.clone());
        let (mut session, mut outbound, mut remaining, mut finished) =
            (Initiator::default(), Vec::new(), messages, false);
        session.start(&mut initiator, 0, &mut outbound);
        'cut: while !outbound.is_empty() {
            let mut inbound = Vec::new();
            for request in core::mem::take(&mut outbound) {
                if remaining == 0 {
                    break 'cut;
                }
                remaining -= 1;
                let uploaded = serve(&mut responder, &request, &mut inbound)
                    .expect("message from an honest peer is valid");
                responder.merge(uploaded);
            }
            for response in inbound {
                if remaining == 0 {
                    break 'cut;
                }
                remaining -= 1;
                let progress = session
                    .handle_response(&mut initiator, &response, &mut outbound)
                    .expect("message from an honest peer is valid");
                initiator.merge(progress.received);
                finished |= progress.outcome.is_some();
            }
        }
        assert_converges(&mut initiator, &mut responder, 0);
        assert_eq!(
            initiator.entries(),
            union.entries(),
            "interrupted after {messages} messages"
        );
        if finished {
            break;
        }
        // Interrupt after each of the first 30 messages, and then after every seventh.
        messages += if messages < 30 { 1 } else { 7 };
    }
    assert!(messages > 30);
}

#[test]
fn interrupted_bulk_sync_resumes_instead_of_restarting() {
    let mut responder = TestStore::new((0..100_000).map(|number| entry(number, 1)));
    // A bulk transfer delivers entries in key order, so the initiator holds a prefix of them.
    let mut initiator = TestStore::new(responder.entries().into_iter().take(60_000));
    assert_converges(&mut initiator, &mut responder, 40_000);
}

#[test]
fn sync_session_catches_up_despite_concurrent_writes() {
    let mut initiator = TestStore::new((0..3_000).map(|number| entry(number, 1)));
    let mut responder = TestStore::new((500..3_500).map(|number| entry(number, 1)));
    let (mut session, mut outbound, mut next) = (Initiator::default(), Vec::new(), 10_000);
    session.start(&mut initiator, 0, &mut outbound);
    let outcome = 'end: loop {
        let mut inbound = Vec::new();
        for request in core::mem::take(&mut outbound) {
            let uploaded = serve(&mut responder, &request, &mut inbound)
                .expect("message from an honest peer is valid");
            responder.merge(uploaded);
            // The responder gains new entries while the initiator updates existing ones.
            next += 1;
            responder.tree.insert(entry(next, 1));
            initiator.tree.insert(entry(next % 3_000, next));
        }
        for response in inbound {
            let progress = session
                .handle_response(&mut initiator, &response, &mut outbound)
                .expect("message from an honest peer is valid");
            initiator.merge(progress.received);
            if let Some(outcome) = progress.outcome {
                break 'end outcome;
            }
        }
    };
    assert!(
        matches!(outcome, SyncOutcome::Converged | SyncOutcome::Diverged),
        "{outcome:?}"
    );
    assert!(
        (0..3_500).all(|number| initiator.tree.get(&entry(number, 1).key).is_some()),
        "all initial entries must have been received"
    );
    assert_converges(&mut initiator, &mut responder, 0);
}

#[test]
fn sync_session_converges_after_one_local_write() {
    let mut initiator = TestStore::new((0..10).map(|number| entry(number, 1)));
    let mut responder = initiator.clone();
    // Only the first insertion changes the tree.
    let (outcome, _) = run_session_with(&mut initiator, &mut responder, 0, |initiator, _| {
        initiator.tree.insert(entry(10, 1));
    });
    assert_eq!(outcome, SyncOutcome::Converged);
    assert_eq!(initiator.entries(), responder.entries());
}

/// Generates Merkle tree entries for property tests from only a few key prefixes and hash values,
/// so that they collide in IBLT sketches.
fn colliding_entry() -> impl Strategy<Value = TreeEntry> {
    let fingerprint =
        prop_oneof![3 => any::<u32>(), 2 => 0..4_u32, 1 => (0..4_u32).prop_map(|top| top << 30)];
    (fingerprint, 0..6_u8, 0..3_u64, 0..3_u8).prop_map(|(fingerprint, last, version, hash)| {
        let mut key = [0; 32];
        key[..4].copy_from_slice(&fingerprint.to_be_bytes());
        key[31] = last;
        TreeEntry {
            key: TreeKey(key),
            version: EntryVersion(version << 60),
            hash: EntryHash([hash; 32]),
        }
    })
}

fn store_pairs(max_extras: usize) -> impl Strategy<Value = (TestStore, TestStore)> {
    let extras = || prop::collection::vec(colliding_entry(), 0..max_extras);
    // Both stores get the common entries, and each gets some of its own.
    (0..600_u64, extras(), extras(), extras()).prop_map(|(common, both, local, remote)| {
        let common = (0..common).map(|number| entry(number, 1)).chain(both);
        let common: Vec<TreeEntry> = common.collect();
        let store = |more: Vec<TreeEntry>| TestStore::new(common.iter().copied().chain(more));
        (store(local), store(remote))
    })
}

/// Generates an entry for the initiator to write in each round trip, and sometimes one for the
/// responder. The writes end early, or outlast most sessions.
fn concurrent_writes() -> impl Strategy<Value = Vec<(TreeEntry, Option<TreeEntry>)>> {
    let write = || (0..1_000_u64, 2..200_u64).prop_map(|(number, version)| entry(number, version));
    let round_trips = |count| prop::collection::vec((write(), prop::option::of(write())), count);
    prop_oneof![round_trips(0..6), round_trips(6..60)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn outcome_is_true_although_both_trees_are_written_during_the_session(
        (mut initiator, mut responder) in prop_oneof![store_pairs(3), store_pairs(120)],
        diff_estimate in prop_oneof![Just(0), 0..200_u32],
        writes in concurrent_writes(),
    ) {
        let initial = [initiator.entries(), responder.entries()].concat();
        // The responder's root in each round trip, as of its responses.
        let mut described = Vec::new();
        let mut remaining = writes.iter();
        let write = |initiator: &mut TestStore, responder: &mut TestStore| {
            described.push(responder.tree.root());
            if let Some(&(local, remote)) = remaining.next() {
                initiator.tree.insert(local);
                if let Some(remote) = remote {
                    responder.tree.insert(remote);
                }
            }
        };
        let (outcome, _) = run_session_with(&mut initiator, &mut responder, diff_estimate, write);

        if outcome == SyncOutcome::Converged {
            prop_assert!(described.contains(&initiator.tree.root()));
        } else {
            // Nothing is rejected, so only writes can keep the trees apart. A pass takes at least
            // one round trip, and two quiet passes suffice.
            prop_assert_eq!(outcome, SyncOutcome::Diverged);
            prop_assert!(writes.len() >= 6);
            prop_assert_ne!(described.last(), Some(&initiator.tree.root()));
        }

        // Whatever the outcome, both sides have received what they lacked at the start.
        for entry in &initial {
            prop_assert!(initiator.covers(entry), "the initiator lacks {entry:?}");
            prop_assert!(responder.covers(entry), "the responder lacks {entry:?}");
        }
    }

    /// Tests that even after an interrupted sync session with concurrent writes, one further
    /// session in each direction leaves both trees with the newest version of every key.
    #[test]
    fn syncing_in_both_directions_makes_any_two_merkle_trees_equal(
        (mut initiator, mut responder) in store_pairs(120),
        diff_estimate in 0..200_u32,
        events in prop::collection::vec((0..8_u8, colliding_entry()), 0..40),
    ) {
        let mut union = BTreeMap::new();
        let mut written: Vec<TreeEntry> = initiator
            .entries()
            .into_iter()
            .chain(responder.entries())
            .collect();
        let (mut session, mut outbound, mut events) =
            (Initiator::default(), Vec::new(), events.into_iter());
        session.start(&mut initiator, diff_estimate, &mut outbound);
        'over: loop {
            let mut inbound = Vec::new();
            for request in core::mem::take(&mut outbound) {
                match events.next() {
                    // The link fails.
                    Some((0, _)) => break 'over,
                    Some((1, entry)) => {
                        responder.tree.insert(entry);
                        written.push(entry);
                    }
                    Some((2, entry)) => {
                        initiator.tree.insert(entry);
                        written.push(entry);
                    }
                    _ => {}
                }
                let uploaded = serve(&mut responder, &request, &mut inbound)
                    .expect("message from an honest peer is valid");
                responder.merge(uploaded);
            }
            for response in inbound {
                let progress = session
                    .handle_response(&mut initiator, &response, &mut outbound)
                    .expect("message from an honest peer is valid");
                initiator.merge(progress.received);
                if progress.outcome.is_some() {
                    break 'over;
                }
            }
        }
        for entry in written {
            let kept = union.entry(entry.key).or_insert(entry);
            *kept = (*kept).max(entry);
        }
        run_session(&mut initiator, &mut responder, diff_estimate);
        run_session(&mut responder, &mut initiator, diff_estimate);
        let union: Vec<TreeEntry> = union.into_values().collect();
        prop_assert_eq!(initiator.entries(), union.clone());
        prop_assert_eq!(responder.entries(), union);
    }
}
