//! Random schedules against the table of guarantees in `limits.md`, through the public API.
//!
//! This is swarm testing (Groce et al., ISSTA 2012): each seed draws a community, a few kinds of
//! fault and a few kinds of operation. Rare combinations then occur often, and no fault hides
//! another in every run.
//!
//! The simulator's invariants cover links, maps, logs, posts and membership. [`history`] checks the
//! counters, direct messages, calls and claims of the script, and [`probe`] demands that every
//! feature works after it. A quotation in a comment is the limit that justifies an exception. It
//! comes from that page, or from one to which it links.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

mod application;
mod history;
mod owners;
mod probe;
mod schedule;

use std::cell::Cell;
use std::env;
use std::time::{Duration, Instant};

use interbot::sim::{Sim, SimFailure};
use proptest::strategy::Strategy;
use proptest::test_runner::{Config, RngSeed, TestError, TestRunner};

use self::application::Application;
use self::schedule::{Recovery, Schedule};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// How far a schedule that has passed was checked.
#[derive(Clone, Copy, PartialEq)]
enum Checked {
    Completely,
    /// Lost disks have left the members without a common ledger.
    InvariantsOnly,
}

fn run(schedule: &Schedule) -> Result<Checked, SimFailure> {
    Sim::try_run(schedule.script.seed, async |sim| {
        let application = Application::install(&sim);
        owners::found(&sim, schedule).await;
        if schedule.recovery == Recovery::BeforeScript {
            owners::recover(&sim, schedule).await;
        }

        let execute = |bot, operation| application.clone().execute(sim.bots(), bot, operation);
        let played = sim.play(&schedule.script, execute).await;

        if !owners::tend(&sim, schedule).await {
            return Checked::InvariantsOnly;
        }
        if schedule.recovery == Recovery::AfterScript {
            owners::recover(&sim, schedule).await;
        }

        let members = owners::Members::of(&sim).await;
        history::check(&sim, schedule, &members, &application, &played).await;
        probe::check(&sim, schedule, &members, &application).await;
        Checked::Completely
    })
}

/// Runs the schedule that `seed` draws. If it fails, shrinks it and panics with the report.
fn run_seed(seed: u64, schedules: impl Strategy<Value = Schedule>) -> Checked {
    let config = Config {
        cases: 1,
        rng_seed: RngSeed::Fixed(seed),
        max_shrink_iters: variable("PROPTEST_MAX_SHRINK_ITERS").unwrap_or(500),
        failure_persistence: None,
        ..Config::default()
    };
    let checked = Cell::new(Checked::InvariantsOnly);
    let result = TestRunner::new(config).run(&schedules, |schedule| {
        checked.set(run(&schedule)?);
        Ok(())
    });

    match result {
        Ok(()) => checked.get(),
        Err(TestError::Abort(reason)) => panic!("seed {seed} has no schedule: {reason}"),
        Err(TestError::Fail(_, schedule)) => {
            println!("seed {seed} fails");
            replay(&serde_json::to_string(&schedule).unwrap());
            panic!("the failure is not reproducible");
        }
    }
}

fn replay(json: &str) {
    let schedule: Schedule = serde_json::from_str(json).unwrap();
    if let Err(mut failure) = run(&schedule) {
        failure.replay = format!("SWARM_SCHEDULE='{json}' cargo test --test it swarm::recorded");
        panic!("{schedule:?}\n{failure}");
    }
}

fn variable<T: std::str::FromStr<Err: std::fmt::Debug>>(name: &str) -> Option<T> {
    Some(env::var(name).ok()?.parse().expect(name))
}

#[test]
fn guarantees_hold_for_a_few_seeds() {
    let complete = (0..24).filter(|seed| run_seed(*seed, schedule::light()) == Checked::Completely);
    assert!(complete.count() >= 20, "too many schedules end early");
}

/// Runs the seeds from `SWARM_SEED` on, for `SWARM_SECONDS`. The odd ones have bulk data.
#[test]
#[ignore = "takes ten minutes; run by .ci/long"]
fn guarantees_hold_for_many_seeds() {
    let first = variable("SWARM_SEED").unwrap_or(0);
    let deadline = Instant::now() + SECOND * variable("SWARM_SECONDS").unwrap_or(600);

    let mut seed = first;
    let mut incomplete = 0;
    while Instant::now() < deadline {
        let checked = match seed % 2 {
            0 => run_seed(seed, schedule::light()),
            _ => run_seed(seed, schedule::heavy()),
        };
        incomplete += u64::from(checked == Checked::InvariantsOnly);
        seed += 1;
    }
    println!(
        "{} schedules from seed {first} on have passed; {incomplete} of them ended early",
        seed - first
    );
}

/// Runs the schedule in `SWARM_SCHEDULE`, or else those that have failed in the past.
#[test]
fn recorded_schedules_pass() {
    match env::var("SWARM_SCHEDULE") {
        Ok(json) => replay(&json),
        Err(_) => include_str!("regressions.jsonl").lines().for_each(replay),
    }
}
