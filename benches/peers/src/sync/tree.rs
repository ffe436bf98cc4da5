//! The tree itself beside merkle-search-tree with its own hash: building, one more entry and the new root, memory.

use std::hint::black_box;

use interbot::protocol::data::{Tree, TreeEntry};

use super::data::Data;
use super::{median, mst};
use crate::memory;
use crate::report::Report;
use crate::timing::cpu_nanos;

/// Entries that are put in one after the other, each with a new root, between two looks at the clock.
const BATCH: usize = 20;
/// Most batches in a round; together they add a tenth at most.
const BATCHES: usize = 100;

/// Ours / theirs, and what goals speak of besides.
pub(crate) struct Trees {
    pub(crate) n: usize,
    pub(crate) build: f64,
    pub(crate) insert: f64,
    pub(crate) memory: f64,
    /// Bytes for each entry.
    pub(crate) held: f64,
    /// The most that was held while it was built, for each entry.
    pub(crate) peak: f64,
}

pub(crate) fn compare(report: &mut Report, data: &Data, quick: bool) -> Trees {
    let n = data.entries.len();
    let rounds = if quick || n > 100_000 { 3 } else { 9 };
    let (mut builds, mut sorted_builds, mut inserts) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..rounds {
        let entries = data.entries.clone();
        let (ours, our_time) = timed(|| build(entries));
        let (theirs, their_time) = timed(|| build_theirs(&data.entries));
        builds.push((our_time, their_time));
        let mut entries = data.entries.clone();
        let (_, their_time) = timed(|| {
            entries.sort_unstable();
            build_theirs(&entries)
        });
        sorted_builds.push((our_time, their_time));
        inserts.extend(insert(ours, theirs, data, round));
    }
    let (_, ours) = memory::measure(|| build(data.entries.clone()));
    let (_, theirs) = memory::measure(|| build_theirs(&data.entries));
    let each = |bytes: f64| bytes / n as f64;
    let found = Trees {
        n,
        build: quotient(&builds),
        insert: quotient(&inserts),
        memory: ours.held / theirs.held,
        held: each(ours.held),
        peak: each(ours.peak),
    };
    let of = format!("n{}", n.ilog10());
    report.ratio(format!("tree_build_{of}_vs_mst"), found.build, None);
    // Entries do not come in the order of their keys; whoever has them all can sort them first.
    report.ratio(
        format!("tree_build_{of}_vs_mst_sorted"),
        quotient(&sorted_builds),
        None,
    );
    report.ratio(format!("tree_insert_{of}_vs_mst"), found.insert, None);
    report.ratio(format!("tree_memory_{of}_vs_mst"), found.memory, None);
    let micros = |times: &[(f64, f64)], of: fn(&(f64, f64)) -> f64| {
        median(times.iter().map(of).collect()) / 1e3
    };
    report.figure(
        format!("tree_build_{of}_us"),
        micros(&builds, |(ours, _)| *ours),
    );
    report.figure(
        format!("mst_build_{of}_us"),
        micros(&builds, |(_, theirs)| *theirs),
    );
    report.figure(
        format!("tree_insert_{of}_us"),
        micros(&inserts, |(ours, _)| *ours),
    );
    report.figure(
        format!("mst_insert_{of}_us"),
        micros(&inserts, |(_, theirs)| *theirs),
    );
    report.figure(format!("tree_bytes_per_entry_{of}"), found.held);
    report.figure(format!("tree_peak_bytes_per_entry_{of}"), found.peak);
    report.figure(format!("mst_bytes_per_entry_{of}"), each(theirs.held));
    report.figure(format!("mst_peak_bytes_per_entry_{of}"), each(theirs.peak));
    found
}

pub(crate) fn build(entries: Vec<TreeEntry>) -> Tree {
    let mut tree = Tree::build([5; 32], entries);
    tree.root();
    tree
}

pub(crate) fn build_theirs(entries: &[TreeEntry]) -> mst::Tree {
    let mut tree = mst::Tree::default();
    entries
        .iter()
        .for_each(|entry| mst::insert(&mut tree, entry));
    tree.root_hash();
    tree
}

fn timed<T>(make: impl FnOnce() -> T) -> (T, f64) {
    let start = cpu_nanos();
    let made = make();
    (made, cpu_nanos() - start)
}

/// Nanoseconds of one entry and the new root, ours and theirs in turns.
fn insert(mut ours: Tree, mut theirs: mst::Tree, data: &Data, round: usize) -> Vec<(f64, f64)> {
    let batch = |batch| {
        let first = (round * BATCHES + batch) * BATCH;
        let entries: Vec<TreeEntry> = (first..first + BATCH)
            .map(|number| data.later(number))
            .collect();
        let ((), our_time) = timed(|| {
            for entry in &entries {
                ours.insert(*entry);
                black_box(ours.root());
            }
        });
        let ((), their_time) = timed(|| {
            for entry in &entries {
                mst::insert(&mut theirs, entry);
                black_box(theirs.root_hash());
            }
        });
        (our_time / BATCH as f64, their_time / BATCH as f64)
    };
    (0..BATCHES.min(data.entries.len() / 10 / BATCH))
        .map(batch)
        .collect()
}

fn quotient(times: &[(f64, f64)]) -> f64 {
    median(times.iter().map(|(ours, theirs)| ours / theirs).collect())
}
