//! Quotients that a busy machine disturbs little: the cases take turns, the clock is the thread's CPU time, and each round
//! starts at another depth of the stack.

use std::hint::black_box;

use rustix::time::{ClockId, clock_gettime};

/// Turns that each case gets; odd, so that the median is one of them.
const ROUNDS: usize = 201;

/// CPU time of one case in one turn, in nanoseconds: long against the clock, short against a neighbour's burst of load.
const SAMPLE_NANOS: f64 = 3e6;

/// Depths of the stack that the rounds go through: where a run's vectors lie decides over some 4 % of a signature check, so a
/// single depth, which is another in every process, says little. At least 64 bytes a step, they cover a page.
const STACK_DEPTHS: usize = 67;

/// CPU time of this thread, in nanoseconds.
pub fn cpu_nanos() -> f64 {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    now.tv_sec as f64 * 1e9 + now.tv_nsec as f64
}

/// Something to be timed.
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
    /// Creates a case that times `run`.
    pub fn new(name: &'static str, run: impl FnMut() + 'a) -> Self {
        Self {
            name,
            run: Box::new(run),
        }
    }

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

    /// How many runs fill one turn.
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

/// Nanoseconds of every case in every round.
#[derive(Debug)]
pub struct Rounds(Vec<(&'static str, Vec<f64>)>);

/// Whether this run, by `--test`, only asks if everything runs.
pub fn is_test() -> bool {
    std::env::args().any(|argument| argument == "--test")
}

/// Lets the cases take turns.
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
    // A case that takes far longer than a turn needs fewer of them to be told from noise.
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
    /// The median over the rounds, in microseconds.
    pub fn micros(&self, name: &str) -> f64 {
        median(self.samples(name).to_vec()) / 1e3
    }

    /// The median over the rounds of the quotient within each round.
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
        &found.expect("the name of a case that was timed").1
    }
}

#[inline(never)]
fn at_stack_depth(steps: usize, run: &mut dyn FnMut()) {
    let frame = black_box([0; 48]);
    match steps.checked_sub(1) {
        None => run(),
        Some(fewer) => at_stack_depth(fewer, run),
    }
    black_box::<&[u8; 48]>(&frame);
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
