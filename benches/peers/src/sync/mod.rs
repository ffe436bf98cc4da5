//! What it costs two bots to make their data equal.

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

/// What one difference cost, both directions and both sides together.
#[derive(Clone, Copy, Default)]
struct SyncCost {
    bytes: usize,
    /// The same where signed headers travel.
    signed_bytes: usize,
    round_trips: usize,
    /// Nanoseconds.
    cpu: f64,
}

/// Something that finds out in what two sides differ.
trait Reconciler {
    /// Makes both sides equal; fails unless it finds the whole difference.
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> SyncCost;
}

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

/// The tree alone.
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

fn median_time(repetitions: usize, mut run: impl FnMut()) -> f64 {
    let time = || {
        evict_caches();
        let start = cpu_nanos();
        run();
        cpu_nanos() - start
    };
    median(std::iter::repeat_with(time).take(repetitions).collect())
}

/// Fills the core's own caches with something else: between two sessions a bot does other things.
fn evict_caches() {
    static OTHER: LazyLock<Vec<u64>> = LazyLock::new(|| (0..2 << 20).collect());
    black_box(OTHER.iter().step_by(8).sum::<u64>());
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
