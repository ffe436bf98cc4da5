//! Compares interbot's Merkle tree and sync sessions with other set reconciliation libraries.

mod attacks;
mod cases;
mod data;
mod interbot_session;
mod mst;
mod ranges;
mod rateless;
mod targets;
mod tree;

use std::hint::black_box;
use std::sync::LazyLock;

use data::{Dataset, Difference};

use crate::report::Report;
use crate::timing::cpu_nanos;

/// The traffic, round trips and CPU time needed to reconcile two replicas, summed over both sides.
#[derive(Clone, Copy, Default)]
struct SyncCost {
    /// The bytes sent to reconcile two replicas if only the 72-byte key, version and hash of each
    /// entry is transferred.
    bytes: usize,
    /// The bytes sent to reconcile two replicas if each entry is transferred in its complete,
    /// signed form.
    signed_bytes: usize,
    round_trips: usize,
    /// The CPU time that both replicas together spend on the reconciliation, in nanoseconds.
    cpu: f64,
}

/// An adapter for a third-party set reconciliation library that the benchmarks compare interbot
/// with.
trait Reconciler {
    /// Reconciles two replicas that differ by `difference` and returns the cost, with the median
    /// CPU time of `repetitions` runs. Panics unless all differing entries are found.
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> SyncCost;
}

/// Runs the benchmarks of the Merkle tree, of sync sessions and of attacks on them. With `quick`,
/// omits the largest data set and most samples.
pub(crate) fn compare(quick: bool) -> Report {
    let mut report = Report::default();
    let (mut trees, mut sessions) = (Vec::new(), Vec::new());
    for data in data(quick) {
        trees.push(tree::compare(&mut report, &data, quick));
        sessions.push(cases::compare(&mut report, &data, quick));
    }
    let attacks = attacks::compare(&mut report);
    targets::add_session_targets(&mut report, &sessions, &attacks);
    targets::add_tree_targets(&mut report, &trees);
    report
}

/// Runs only the Merkle tree benchmarks. With `quick`, omits the largest data set.
pub(crate) fn compare_trees(quick: bool) -> Report {
    let mut report = Report::default();
    let trees: Vec<_> = data(quick)
        .map(|data| tree::compare(&mut report, &data, quick))
        .collect();
    targets::add_tree_targets(&mut report, &trees);
    report
}

fn data(quick: bool) -> impl Iterator<Item = Dataset> {
    let sizes = if quick {
        &[1_000, 100_000][..]
    } else {
        &[1_000, 100_000, 1_000_000]
    };
    sizes.iter().map(|n| Dataset::new(*n))
}

/// Returns the median CPU time of `run` with cold caches, in nanoseconds.
fn median_time(repetitions: usize, mut run: impl FnMut()) -> f64 {
    let time = || {
        evict_caches();
        let start = cpu_nanos();
        run();
        cpu_nanos() - start
    };
    median(std::iter::repeat_with(time).take(repetitions).collect())
}

/// Evicts the contents of the CPU core's own caches by reading 16 MiB, because a real bot does
/// other work between sync sessions.
fn evict_caches() {
    static OTHER: LazyLock<Vec<u64>> = LazyLock::new(|| (0..2 << 20).collect());
    black_box(OTHER.iter().step_by(8).sum::<u64>());
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
