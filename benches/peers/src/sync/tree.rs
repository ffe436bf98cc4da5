//! Compares interbot's Merkle tree with merkle-search-tree: build time, time to insert and rehash,
//! and memory.

use std::hint::black_box;

use interbot::internal::protocol::data::{Tree, TreeEntry};

use super::data::Dataset;
use super::{median, mst};
use crate::memory;
use crate::report::Report;
use crate::timing::cpu_nanos;

/// The number of Merkle tree insertions, each followed by a rehash, that the benchmark times as one
/// batch.
const BATCH: usize = 20;
/// The maximum number of timed batches of Merkle tree insertions per benchmark round. Small trees
/// get fewer, so that they grow by at most 10%.
const BATCHES: usize = 100;

/// The benchmark results for a Merkle tree of `n` entries. `build`, `insert` and `memory` are
/// interbot's costs divided by those of the merkle-search-tree crate.
pub(crate) struct TreeStats {
    pub(crate) n: usize,
    pub(crate) build: f64,
    pub(crate) insert: f64,
    pub(crate) memory: f64,
    /// The heap bytes per entry that interbot's Merkle tree occupies once it is built.
    pub(crate) live: f64,
    /// The peak heap bytes per entry while interbot's Merkle tree is being built.
    pub(crate) peak: f64,
}

/// Benchmarks interbot's Merkle tree and the merkle-search-tree crate on `data`, and adds the
/// results to `report`.
pub(crate) fn compare(report: &mut Report, data: &Dataset, quick: bool) -> TreeStats {
    let n = data.entries.len();
    let rounds = if quick || n > 100_000 { 3 } else { 9 };
    let (mut builds, mut sorted_builds, mut inserts) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..rounds {
        let entries = data.entries.clone();
        let (interbot, interbot_nanos) = timed(|| build(entries));
        let (baseline, mst_nanos) = timed(|| build_mst(&data.entries));
        builds.push((interbot_nanos, mst_nanos));
        let mut entries = data.entries.clone();
        let (_, mst_nanos) = timed(|| {
            entries.sort_unstable();
            build_mst(&entries)
        });
        sorted_builds.push((interbot_nanos, mst_nanos));
        inserts.extend(insert(interbot, baseline, data, round));
    }
    let (_, interbot) = memory::measure(|| build(data.entries.clone()));
    let (_, baseline) = memory::measure(|| build_mst(&data.entries));
    let per_entry = |bytes: f64| bytes / n as f64;
    let stats = TreeStats {
        n,
        build: median_ratio(&builds),
        insert: median_ratio(&inserts),
        memory: interbot.live / baseline.live,
        live: per_entry(interbot.live),
        peak: per_entry(interbot.peak),
    };
    let size = format!("n{}", n.ilog10());
    report.ratio(format!("tree_build_{size}_vs_mst"), stats.build, None);
    // merkle-search-tree builds faster from sorted keys, so also compare with sorting first.
    report.ratio(
        format!("tree_build_{size}_vs_mst_sorted"),
        median_ratio(&sorted_builds),
        None,
    );
    report.ratio(format!("tree_insert_{size}_vs_mst"), stats.insert, None);
    report.ratio(format!("tree_memory_{size}_vs_mst"), stats.memory, None);
    let micros = |times: &[(f64, f64)], field: fn(&(f64, f64)) -> f64| {
        median(times.iter().map(field).collect()) / 1e3
    };
    report.figure(
        format!("tree_build_{size}_us"),
        micros(&builds, |(interbot, _)| *interbot),
    );
    report.figure(
        format!("mst_build_{size}_us"),
        micros(&builds, |(_, baseline)| *baseline),
    );
    report.figure(
        format!("tree_insert_{size}_us"),
        micros(&inserts, |(interbot, _)| *interbot),
    );
    report.figure(
        format!("mst_insert_{size}_us"),
        micros(&inserts, |(_, baseline)| *baseline),
    );
    report.figure(format!("tree_bytes_per_entry_{size}"), stats.live);
    report.figure(format!("tree_peak_bytes_per_entry_{size}"), stats.peak);
    report.figure(
        format!("mst_bytes_per_entry_{size}"),
        per_entry(baseline.live),
    );
    report.figure(
        format!("mst_peak_bytes_per_entry_{size}"),
        per_entry(baseline.peak),
    );
    stats
}

pub(crate) fn build(entries: Vec<TreeEntry>) -> Tree {
    let mut tree = Tree::build([5; 32], entries);
    tree.root();
    tree
}

pub(crate) fn build_mst(entries: &[TreeEntry]) -> mst::Tree {
    let mut tree = mst::Tree::default();
    for entry in entries {
        mst::insert(&mut tree, entry);
    }
    tree.root_hash();
    tree
}

/// Calls `make`, and returns its result and its CPU time in nanoseconds.
fn timed<T>(make: impl FnOnce() -> T) -> (T, f64) {
    let start = cpu_nanos();
    let value = make();
    (value, cpu_nanos() - start)
}

/// Times interleaved batches of insertions. Returns, per batch, the nanoseconds per insertion and
/// rehash for interbot and for merkle-search-tree.
fn insert(
    mut interbot: Tree,
    mut baseline: mst::Tree,
    data: &Dataset,
    round: usize,
) -> Vec<(f64, f64)> {
    let batch = |batch| {
        let first = (round * BATCHES + batch) * BATCH;
        let entries: Vec<TreeEntry> = (first..first + BATCH)
            .map(|number| data.later(number))
            .collect();
        let ((), interbot_nanos) = timed(|| {
            for entry in &entries {
                interbot.insert(*entry);
                black_box(interbot.root());
            }
        });
        let ((), mst_nanos) = timed(|| {
            for entry in &entries {
                mst::insert(&mut baseline, entry);
                black_box(baseline.root_hash());
            }
        });
        (interbot_nanos / BATCH as f64, mst_nanos / BATCH as f64)
    };
    (0..BATCHES.min(data.entries.len() / 10 / BATCH))
        .map(batch)
        .collect()
}

fn median_ratio(times: &[(f64, f64)]) -> f64 {
    median(
        times
            .iter()
            .map(|(interbot, baseline)| interbot / baseline)
            .collect(),
    )
}
