//! A benchmark runner that measures time ratios reliably on a loaded computer.
//!
//! It interleaves the cases, measures the thread's CPU time instead of elapsed time, varies the
//! stack alignment between rounds, and reports medians.

use std::hint::black_box;

use rustix::time::{ClockId, clock_gettime};

/// The number of timing samples per benchmark case. It is odd, so that the median is one of the
/// samples.
const ROUNDS: usize = 201;

/// The target CPU time of one sample in nanoseconds: much longer than the clock's resolution, and
/// shorter than a typical burst of load from other processes.
const SAMPLE_NANOS: f64 = 3e6;

/// The number of different call stack depths at which a benchmark is run, to average out the effect
/// of stack alignment. Alignment differs between processes and changes the cost of a signature
/// verification by about 4%. With at least 64 bytes per frame, these depths cover a memory page.
const STACK_DEPTHS: usize = 67;

/// Returns the CPU time that the current thread has used, in nanoseconds.
pub fn cpu_nanos() -> f64 {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    now.tv_sec as f64 * 1e9 + now.tv_nsec as f64
}

/// A named closure to be benchmarked.
pub struct Case<'a> {
    name: &'static str,
    run: Box<dyn FnMut() + 'a>,
}

impl std::fmt::Debug for Case<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl<'a> Case<'a> {
    /// Creates a benchmark case that times the closure `run`.
    pub fn new(name: &'static str, run: impl FnMut() + 'a) -> Self {
        Self {
            name,
            run: Box::new(run),
        }
    }

    /// Runs the benchmark case `iterations` times below `depth` extra stack frames, and returns the
    /// mean CPU time in nanoseconds.
    fn time(&mut self, iterations: u64, depth: usize) -> f64 {
        let mut nanos = 0.0;
        at_stack_depth(depth, &mut || {
            let start = cpu_nanos();
            for _ in 0..iterations {
                (self.run)();
            }
            nanos = cpu_nanos() - start;
        });
        nanos / iterations as f64
    }

    /// Returns how many iterations of this benchmark case fill one timing sample of about
    /// [`SAMPLE_NANOS`].
    fn iterations_per_sample(&mut self) -> u64 {
        let mut iterations = 1;
        loop {
            let nanos = self.time(iterations, 0);
            if nanos * iterations as f64 >= SAMPLE_NANOS / 4.0 {
                return (SAMPLE_NANOS / nanos).ceil() as u64;
            }
            iterations *= 4;
        }
    }
}

/// The results of a benchmark: the name of each case, with its timing samples in nanoseconds.
#[derive(Debug)]
pub struct Rounds(Vec<(&'static str, Vec<f64>)>);

/// Returns `true` if the benchmark was started with `--test`, to check only that it runs.
pub fn is_test() -> bool {
    std::env::args().any(|argument| argument == "--test")
}

/// Benchmarks `cases` by timing them in turn, many times over, so that background load affects all
/// alike. With `--test`, each case runs only once.
pub fn take_turns(mut cases: Vec<Case<'_>>) -> Rounds {
    if is_test() {
        return Rounds(
            cases
                .iter_mut()
                .map(|case| (case.name, vec![case.time(1, 0)]))
                .collect(),
        );
    }
    let runs: Vec<u64> = cases.iter_mut().map(Case::iterations_per_sample).collect();
    // Slow cases are less affected by noise, so fewer rounds are enough.
    let rounds = if cases
        .iter_mut()
        .any(|case| case.time(1, 0) > 10.0 * SAMPLE_NANOS)
    {
        ROUNDS / 5 + 1
    } else {
        ROUNDS
    };
    let mut nanos = vec![Vec::with_capacity(rounds); cases.len()];
    for round in 0..rounds {
        for ((case, runs), nanos) in cases.iter_mut().zip(&runs).zip(&mut nanos) {
            nanos.push(case.time(*runs, round % STACK_DEPTHS));
        }
    }
    Rounds(cases.iter().map(|case| case.name).zip(nanos).collect())
}

impl Rounds {
    /// Returns the median time of the benchmark case `name`, in microseconds.
    pub fn micros(&self, name: &str) -> f64 {
        median(self.samples(name).to_vec()) / 1e3
    }

    /// Returns the ratio between the times of two benchmark cases, as the median over all
    /// measurement rounds.
    pub fn ratio(&self, numerator: &str, denominator: &str) -> f64 {
        median(
            self.samples(numerator)
                .iter()
                .zip(self.samples(denominator))
                .map(|(numerator, denominator)| numerator / denominator)
                .collect(),
        )
    }

    fn samples(&self, name: &str) -> &[f64] {
        let found = self.0.iter().find(|(case, _)| *case == name);
        &found.expect("unknown benchmark case").1
    }
}

/// Calls `run` below `steps` additional stack frames, to vary the stack alignment in a benchmark.
#[inline(never)]
fn at_stack_depth(steps: usize, run: &mut dyn FnMut()) {
    let frame = black_box([0; 48]);
    match steps.checked_sub(1) {
        None => run(),
        Some(fewer) => at_stack_depth(fewer, run),
    }
    black_box::<&[u8; 48]>(&frame);
}

/// Returns the middle one of `values`, or the greater of two. Panics if there are none.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
