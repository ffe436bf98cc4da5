//! The performance targets of the Merkle tree and of sync sessions.

use interbot::internal::protocol::data::TreeEntry;
use interbot::internal::protocol::data::sync::MAX_SYNC_MESSAGE_LEN;

use super::attacks::AttackResults;
use super::cases::{SessionStats, bytes, cpu, round_trips};
use super::data::DifferenceKind;
use super::interbot_session::Hint;
use super::tree::TreeStats;
use crate::report::Report;

/// An infinite upper bound, for benchmark metrics that have no performance target.
const NO_TARGET: f64 = f64::INFINITY;

/// Adds the Merkle tree's benchmark results and their performance targets to `report`. `trees` has
/// one element per data set, smallest first.
pub(crate) fn add_tree_targets(report: &mut Report, trees: &[TreeStats]) {
    for (trees, (limit, stretch)) in trees.iter().zip([(1.5, 1.15), (1.1, 0.95), (0.6, 0.45)]) {
        let description = format!(
            "insert and rehash, {} entries, vs merkle-search-tree",
            trees.n
        );
        report.target(description, trees.insert, limit, stretch);
    }
    let trees = trees.last().expect("at least one data set was measured");
    report.target("build time, vs merkle-search-tree", trees.build, 0.65, 0.50);
    report.target(
        "memory, vs merkle-search-tree",
        trees.memory,
        0.85,
        NO_TARGET,
    );
    report.target("bytes of memory per entry", trees.live, 115.0, 100.0);
    report.target(
        "peak memory while building, vs final memory",
        trees.peak / trees.live,
        1.9,
        NO_TARGET,
    );
}

/// Adds the sync sessions' benchmark results and their performance targets to `report`. Unless
/// stated otherwise, the targets apply to the largest data set.
pub(crate) fn add_session_targets(
    report: &mut Report,
    sessions: &[SessionStats],
    attacks: &AttackResults,
) {
    let mut target = |description: &str, value, limit, stretch| {
        report.target(description, value, limit, stretch)
    };
    let largest = sessions.last().expect("at least one data set was measured");
    let case = |kind, d| {
        largest
            .cases
            .iter()
            .find(|case| case.kind == kind && case.d == d)
            .expect("every case is measured")
    };
    let ratio = |kind, d, peer| case(kind, d).ratio(Hint::Unknown, peer, bytes);
    let payloads =
        |kind, d| case(kind, d).median(Hint::Unknown, bytes) / (d * TreeEntry::LEN) as f64;

    target(
        "bytes, equal, vs negentropy",
        ratio(DifferenceKind::Missing, 0, "negentropy"),
        0.25,
        NO_TARGET,
    );
    target(
        "bytes, equal",
        case(DifferenceKind::Missing, 0).median(Hint::Unknown, bytes),
        80.0,
        64.0,
    );
    target(
        "bytes, 1 missing, vs negentropy",
        ratio(DifferenceKind::Missing, 1, "negentropy"),
        0.20,
        0.10,
    );
    target(
        "bytes, 1 missing, vs merkle-search-tree",
        ratio(DifferenceKind::Missing, 1, "mst"),
        0.05,
        NO_TARGET,
    );
    target(
        "bytes, 1 missing",
        case(DifferenceKind::Missing, 1).median(Hint::Unknown, bytes),
        NO_TARGET,
        250.0,
    );
    target(
        "bytes, 10 missing, vs negentropy",
        ratio(DifferenceKind::Missing, 10, "negentropy"),
        0.06,
        NO_TARGET,
    );
    target(
        "bytes, 10 missing, vs merkle-search-tree",
        ratio(DifferenceKind::Missing, 10, "mst"),
        0.015,
        NO_TARGET,
    );
    target(
        "bytes, 10 missing, vs the entries' size",
        payloads(DifferenceKind::Missing, 10),
        NO_TARGET,
        1.4,
    );
    target(
        "bytes, 1000 missing, vs negentropy",
        ratio(DifferenceKind::Missing, 1000, "negentropy"),
        0.07,
        NO_TARGET,
    );
    target(
        "bytes, 1000 missing, vs merkle-search-tree",
        ratio(DifferenceKind::Missing, 1000, "mst"),
        0.025,
        NO_TARGET,
    );
    target(
        "bytes, 1000 missing, vs the entries' size",
        payloads(DifferenceKind::Missing, 1000),
        1.35,
        1.25,
    );
    target(
        "bytes, 1000 missing, vs riblt with entries",
        ratio(DifferenceKind::Missing, 1000, "riblt"),
        0.85,
        0.75,
    );
    target(
        "bytes, 1000 missing, vs riblt with ids",
        ratio(DifferenceKind::Missing, 1000, "riblt_ids"),
        0.60,
        0.55,
    );
    target(
        "bytes, 1000 outdated, vs negentropy",
        ratio(DifferenceKind::Outdated, 1000, "negentropy"),
        0.04,
        0.030,
    );
    target(
        "bytes, 1000 outdated, vs the entries' size",
        payloads(DifferenceKind::Outdated, 1000),
        1.32,
        NO_TARGET,
    );
    target(
        "bytes, 1000 newest, vs negentropy",
        ratio(DifferenceKind::Newest, 1000, "negentropy"),
        0.70,
        NO_TARGET,
    );

    let max_round_trips = |hint, kinds: &[DifferenceKind], sizes: &[usize]| {
        let cases = largest
            .cases
            .iter()
            .filter(|case| kinds.contains(&case.kind) && sizes.contains(&case.d));
        let values = cases.map(|case| {
            (
                case.median(hint, round_trips),
                case.worst(hint, round_trips),
            )
        });
        values.fold((0.0, 0.0), |max_round_trips: (f64, f64), values| {
            (
                max_round_trips.0.max(values.0),
                max_round_trips.1.max(values.1),
            )
        })
    };
    let fetching = [
        DifferenceKind::Missing,
        DifferenceKind::Outdated,
        DifferenceKind::Newest,
    ];
    for (hint, expected) in [(Hint::Unknown, ""), (Hint::Expected, " with hint")] {
        let (median, worst) = max_round_trips(hint, &fetching, &[0, 1, 10]);
        target(
            &format!("round trips, up to 10 to fetch{expected}, median"),
            median,
            1.0,
            1.0,
        );
        target(
            &format!("round trips, up to 10 to fetch{expected}, worst"),
            worst,
            2.0,
            1.0,
        );
        let (median, worst) = max_round_trips(hint, &fetching, &[100, 1000]);
        target(
            &format!("round trips, up to 1000 to fetch{expected}, median"),
            median,
            3.0,
            2.0,
        );
        target(
            &format!("round trips, up to 1000 to fetch{expected}, worst"),
            worst,
            3.0,
            2.0,
        );
        // Uploading the entries that the responder lacks takes a round trip of its own.
        let (_, worst) = max_round_trips(hint, &[DifferenceKind::Both], &[1, 10, 100, 1000]);
        target(
            &format!("round trips, up to 1000 on both sides{expected}, worst"),
            worst,
            3.0,
            2.0,
        );
    }
    let longest = sessions
        .iter()
        .map(|sessions| sessions.longest_message)
        .fold(attacks.longest_message, usize::max);
    target(
        "longest message in bytes",
        longest as f64,
        MAX_SYNC_MESSAGE_LEN as f64,
        NO_TARGET,
    );

    let time = |d| case(DifferenceKind::Missing, d).ratio(Hint::Unknown, "negentropy", cpu);
    target("CPU time, 1 missing, vs negentropy", time(1), 0.02, 0.005);
    target(
        "CPU time, 1000 missing, to negentropy",
        time(1000),
        0.30,
        0.15,
    );
    let equal = largest.equal_nanos / sessions[0].equal_nanos;
    target(
        "CPU time, equal, largest vs smallest data set",
        equal,
        2.0,
        1.0,
    );

    target(
        "bit flips that yield an accepted forgery",
        attacks.accepted_forgeries as f64,
        0.0,
        0.0,
    );
    target(
        "insert and rehash, flooded vs normal tree",
        attacks.slowdown,
        1.1,
        1.0,
    );
}
