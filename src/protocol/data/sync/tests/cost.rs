//! Tests of how many round trips and bytes a Merkle-tree sync session needs, for several kinds and
//! sizes of difference between the trees.

use super::*;

/// The way in which the two Merkle trees of a test sync session differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiffKind {
    /// The sync initiator lacks some entries, which are scattered over the key space.
    Missing,
    /// The sync initiator has older versions of some entries, which are scattered over the key
    /// space.
    Older,
    /// Each side of the sync session lacks half of the differing entries.
    Both,
}

/// The measured costs of several test sync sessions: their round trip counts and their byte counts,
/// each sorted in ascending order.
#[derive(Debug)]
struct Costs {
    trips: Vec<usize>,
    bytes: Vec<usize>,
}

impl Costs {
    fn measure(
        common: &TestStore,
        kind: DiffKind,
        differences: u64,
        runs: u64,
        expected: u32,
    ) -> Self {
        let n = common.tree.len() as u64;
        let (mut trips, mut bytes) = (Vec::new(), Vec::new());
        for run in 0..runs {
            let (mut initiator, mut responder) = (common.clone(), common.clone());
            for index in 0..differences {
                // The stride is coprime to the tree size, so no entry is chosen twice.
                let number = (run * 2_711 + index * 7_919) % n;
                let remove_from =
                    |store: &mut TestStore| store.tree.remove(&entry(number, 1).key).is_some();
                let is_done = match kind {
                    DiffKind::Older => {
                        responder.tree.insert(entry(number, 2)) != Insertion::Unchanged
                    }
                    DiffKind::Missing => remove_from(&mut initiator),
                    DiffKind::Both => remove_from(if index % 2 == 0 {
                        &mut initiator
                    } else {
                        &mut responder
                    }),
                };
                assert!(is_done, "each entry differs once");
            }
            let (outcome, cost) = run_session(&mut initiator, &mut responder, expected);
            assert_eq!(
                (outcome, initiator.tree.root()),
                (SyncOutcome::Converged, responder.tree.root())
            );
            trips.push(cost.round_trips);
            bytes.push(cost.request_bytes + cost.response_bytes);
        }
        trips.sort_unstable();
        bytes.sort_unstable();
        Self { trips, bytes }
    }
}

/// What the sync initiator knows in advance about the number of differing entries.
#[derive(Clone, Copy, Debug)]
enum Prior {
    /// The sync initiator does not know how many entries differ, and starts with an estimate of 0.
    Unknown,
    /// The sync initiator knows the exact number of differing entries from the start.
    Known,
}

#[test]
fn sync_session_stays_within_round_trip_and_byte_budgets() {
    use {DiffKind::*, Prior::*};
    let common = TestStore::new((0..10_000).map(|number| entry(number, 1)));
    let runs = 10;
    // The bounds are the median and maximum round trips, and the median bytes as a percentage of 72
    // bytes per differing entry.
    for (prior, kind, differences, trips, percent) in [
        (Unknown, Missing, 1, [1, 1], 225),
        (Unknown, Older, 1, [1, 1], 225),
        (Unknown, Both, 1, [1, 1], 225),
        (Unknown, Missing, 10, [2, 2], 170),
        (Unknown, Older, 10, [2, 2], 210),
        (Unknown, Both, 10, [3, 3], 220),
        (Unknown, Missing, 100, [2, 3], 135),
        (Unknown, Older, 100, [2, 3], 140),
        (Unknown, Both, 100, [3, 4], 145),
        (Unknown, Missing, 1_000, [2, 3], 135),
        (Unknown, Older, 1_000, [2, 4], 140),
        (Unknown, Both, 1_000, [3, 4], 145),
        (Known, Missing, 10, [1, 1], 155),
        (Known, Both, 10, [2, 2], 170),
        (Known, Missing, 1_000, [1, 2], 135),
        (Known, Older, 1_000, [1, 4], 140),
        (Known, Both, 1_000, [2, 3], 135),
    ] {
        let expected = match prior {
            Unknown => 0,
            Known => differences as u32,
        };
        let cost = Costs::measure(&common, kind, differences, runs, expected);
        let (median, last) = (cost.trips.len() / 2, cost.trips.len() - 1);
        let measured = [cost.trips[median], cost.trips[last]];
        let share = cost.bytes[median] * 100 / (differences as usize * TreeEntry::LEN);
        std::println!("{prior:?} {kind:?} {differences}: trips {measured:?}, {share} %");
        assert!(
            measured[0] <= trips[0] && measured[1] <= trips[1] && share <= percent,
            "more than {trips:?}, {percent} %"
        );
    }
}

/// The responder has gone on writing since it announced its number of entries.
#[test]
fn outdated_estimate_costs_few_round_trips() {
    let mut initiator = TestStore::new((0..50_000).map(|number| entry(number, 1)));
    let mut responder = TestStore::new((0..60_000).map(|number| entry(number, 1)));
    let (outcome, cost) = run_session(&mut initiator, &mut responder, 1_000);
    assert_eq!((outcome, cost.received), (SyncOutcome::Converged, 10_000));
    assert!(cost.round_trips <= 10, "{cost:?}");
}

#[test]
fn keys_with_shared_prefix_sync_in_few_round_trips() {
    // An attacker has chosen the first 24 bits of these keys.
    let flood = (0..1_000).map(|number| {
        let mut entry = entry(1 << 20 | number, 1);
        entry.key.0[..3].fill(0xaa);
        entry
    });
    let mut initiator = TestStore::new((0..20_000).map(|number| entry(number, 1)));
    let mut responder = TestStore::new(initiator.tree.iter().chain(flood));
    let (outcome, cost) = run_session(&mut initiator, &mut responder, 0);
    assert_eq!((outcome, cost.received), (SyncOutcome::Converged, 1_000));
    assert!(cost.round_trips <= 9, "{cost:?}");
}

/// Almost all subtrees are empty, although the counts suggest that each has many entries.
#[test]
fn whole_quota_of_keys_with_shared_prefix_reaches_a_small_tree() {
    let flood = (0..100_000).map(|number| {
        let mut entry = entry(1 << 20 | number, 1);
        entry.key.0[0] = 0xff;
        entry
    });
    let mut responder = TestStore::new(flood.chain([entry(0, 1)]));
    for (local, estimate) in [(0, 0), (1, 0), (0, 100_000), (1, 100_000)] {
        let mut initiator = TestStore::new((0..local).map(|number| entry(number, 1)));
        let (outcome, cost) = run_session(&mut initiator, &mut responder, estimate);
        assert_eq!(outcome, SyncOutcome::Converged, "{cost:?}");
    }
}

/// Each cluster overflows a response, and takes many fruitless requests to reach.
#[test]
fn many_clusters_of_keys_reach_an_empty_tree() {
    let mut responder = TestStore::new((0..32 * 250).map(|number| {
        let mut entry = entry(number, 1);
        entry.key.0[..4].copy_from_slice(&[(number % 32 * 8 + 7) as u8, 0xff, 0xff, 0xff]);
        entry
    }));
    let (outcome, cost) = run_session(&mut TestStore::new([]), &mut responder, 0);
    assert_eq!((outcome, cost.received), (SyncOutcome::Converged, 8_000));
}
