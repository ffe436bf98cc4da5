//! What the sessions and the tree were to reach.

use interbot::protocol::data::TreeEntry;
use interbot::protocol::data::sync::MAX_SYNC_MESSAGE_LEN;

use super::attacks::Attacks;
use super::data::Kind;
use super::ours::How;
use super::rows::{Sessions, bytes, cpu, trips};
use super::tree::Trees;
use crate::report::Report;

/// A value without that bar.
const NONE: f64 = f64::INFINITY;

/// Of the tree itself.
pub(crate) fn of_trees(report: &mut Report, trees: &[Trees]) {
    for (trees, (must, stretch)) in trees.iter().zip([(1.5, 1.15), (1.1, 0.95), (0.6, 0.45)]) {
        let what = format!(
            "an entry and the new root, {} entries, to merkle-search-tree",
            trees.n
        );
        report.goal(what, trees.insert, must, stretch);
    }
    let trees = trees.last().expect("there is a size");
    report.goal("building, to merkle-search-tree", trees.build, 0.65, 0.50);
    report.goal("memory, to merkle-search-tree", trees.memory, 0.85, NONE);
    report.goal("bytes of memory for each entry", trees.held, 115.0, 100.0);
    report.goal(
        "the most while building, to what stays",
        trees.peak / trees.held,
        1.9,
        NONE,
    );
}

/// Of sessions. Those without a size speak of the largest one.
pub(crate) fn of_sessions(report: &mut Report, sessions: &[Sessions], attacks: &Attacks) {
    let mut goal = |what: &str, value, must, stretch| report.goal(what, value, must, stretch);
    let largest = sessions.last().expect("there is a size");
    let row = |kind, d| {
        largest
            .rows
            .iter()
            .find(|row| row.kind == kind && row.d == d)
            .expect("every case is measured")
    };
    let ratio = |kind, d, peer| row(kind, d).ratio(How::First, peer, bytes);
    let payloads = |kind, d| row(kind, d).median(How::First, bytes) / (d * TreeEntry::LEN) as f64;

    goal(
        "bytes, equal, to negentropy",
        ratio(Kind::Miss, 0, "negentropy"),
        0.25,
        NONE,
    );
    goal(
        "bytes, equal",
        row(Kind::Miss, 0).median(How::First, bytes),
        80.0,
        64.0,
    );
    goal(
        "bytes, 1 missing, to negentropy",
        ratio(Kind::Miss, 1, "negentropy"),
        0.20,
        0.10,
    );
    goal(
        "bytes, 1 missing, to merkle-search-tree",
        ratio(Kind::Miss, 1, "mst"),
        0.05,
        NONE,
    );
    goal(
        "bytes, 1 missing",
        row(Kind::Miss, 1).median(How::First, bytes),
        NONE,
        250.0,
    );
    goal(
        "bytes, 10 missing, to negentropy",
        ratio(Kind::Miss, 10, "negentropy"),
        0.06,
        NONE,
    );
    goal(
        "bytes, 10 missing, to merkle-search-tree",
        ratio(Kind::Miss, 10, "mst"),
        0.015,
        NONE,
    );
    goal(
        "bytes, 10 missing, to the entries' own",
        payloads(Kind::Miss, 10),
        NONE,
        1.4,
    );
    goal(
        "bytes, 1000 missing, to negentropy",
        ratio(Kind::Miss, 1000, "negentropy"),
        0.07,
        NONE,
    );
    goal(
        "bytes, 1000 missing, to merkle-search-tree",
        ratio(Kind::Miss, 1000, "mst"),
        0.025,
        NONE,
    );
    goal(
        "bytes, 1000 missing, to the entries' own",
        payloads(Kind::Miss, 1000),
        1.35,
        1.25,
    );
    goal(
        "bytes, 1000 missing, to riblt with entries",
        ratio(Kind::Miss, 1000, "riblt"),
        0.85,
        0.75,
    );
    goal(
        "bytes, 1000 missing, to riblt with ids",
        ratio(Kind::Miss, 1000, "riblt_ids"),
        0.60,
        0.55,
    );
    goal(
        "bytes, 1000 updated, to negentropy",
        ratio(Kind::Upd, 1000, "negentropy"),
        0.04,
        0.030,
    );
    goal(
        "bytes, 1000 updated, to the entries' own",
        payloads(Kind::Upd, 1000),
        1.32,
        NONE,
    );
    goal(
        "bytes, 1000 newest, to negentropy",
        ratio(Kind::Newest, 1000, "negentropy"),
        0.70,
        NONE,
    );

    let most = |how, kinds: &[Kind], sizes: &[usize]| {
        let rows = largest
            .rows
            .iter()
            .filter(|row| kinds.contains(&row.kind) && sizes.contains(&row.d));
        let found = rows.map(|row| (row.median(how, trips), row.worst(how, trips)));
        found.fold((0.0, 0.0), |most: (f64, f64), found| {
            (most.0.max(found.0), most.1.max(found.1))
        })
    };
    let fetching = [Kind::Miss, Kind::Upd, Kind::Newest];
    for (how, expected) in [(How::First, ""), (How::Expected, " as expected")] {
        let (median, worst) = most(how, &fetching, &[0, 1, 10]);
        goal(
            &format!("round trips, up to 10 to fetch{expected}, median"),
            median,
            1.0,
            1.0,
        );
        goal(
            &format!("round trips, up to 10 to fetch{expected}, worst"),
            worst,
            2.0,
            1.0,
        );
        let (median, worst) = most(how, &fetching, &[100, 1000]);
        goal(
            &format!("round trips, up to 1000 to fetch{expected}, median"),
            median,
            3.0,
            2.0,
        );
        goal(
            &format!("round trips, up to 1000 to fetch{expected}, worst"),
            worst,
            3.0,
            2.0,
        );
        // What the holder lacks is sent in a burst of its own, which counts as a trip.
        let (_, worst) = most(how, &[Kind::Both], &[1, 10, 100, 1000]);
        goal(
            &format!("round trips, up to 1000 at both sides{expected}, worst"),
            worst,
            3.0,
            2.0,
        );
    }
    let longest = sessions
        .iter()
        .map(|sessions| sessions.longest_answer)
        .fold(attacks.longest_answer, usize::max);
    goal(
        "longest answer",
        longest as f64,
        MAX_SYNC_MESSAGE_LEN as f64,
        NONE,
    );

    let time = |d| row(Kind::Miss, d).ratio(How::First, "negentropy", cpu);
    goal("CPU time, 1 missing, to negentropy", time(1), 0.02, 0.005);
    goal(
        "CPU time, 1000 missing, to negentropy",
        time(1000),
        0.30,
        0.15,
    );
    let equal = largest.equal_nanos / sessions[0].equal_nanos;
    goal(
        "CPU time, equal, the largest size to the smallest",
        equal,
        2.0,
        1.0,
    );

    goal(
        "forged bits that are believed",
        attacks.believed as f64,
        0.0,
        0.0,
    );
    goal(
        "an honest entry beside hostile ones, to one without",
        attacks.slowdown,
        1.1,
        1.0,
    );
}
