//! The `run` and `soak` commands, which simulate scenarios with many random seeds to find invariant
//! violations.

use std::io::IsTerminal;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use interbot::sim::{
    AdversarySpec, Attack, Invariant, Latency, PathConfig, PostWorkload, RunReport, Scenario,
    SimTopology,
};
use serde_json::json;

use crate::failure::{self, FailureFile};
use crate::json::parse;
use crate::{Outcome, RunArgs, SoakArgs};

/// Reads and validates a scenario file.
pub(crate) fn read(file: &Path) -> Result<Scenario, String> {
    let text = std::fs::read_to_string(file)
        .map_err(|error| format!("failed to read {}: {error}", file.display()))?;
    let scenario: Scenario =
        parse(&text).map_err(|error| format!("{}: {error}", file.display()))?;
    scenario
        .validate()
        .map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(scenario)
}

fn progress(len: u64, style: &str) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    ProgressBar::new(len)
        .with_style(ProgressStyle::with_template(style).expect("valid progress template"))
}

/// Simulates one run per random seed, in parallel on all cores, until a run fails. Returns the
/// lowest failing seed found.
fn first_failure(
    scenario: &Scenario,
    (from, to): (u64, u64),
    on_report: impl Fn(u64, &RunReport) + Sync,
) -> Result<Option<u64>, String> {
    let (next, stop) = (AtomicU64::new(from), AtomicBool::new(false));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let (found, failures) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let (found, on_report, next, stop) = (found.clone(), &on_report, &next, &stop);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed > to || seed < from {
                        return;
                    }
                    match scenario.run(seed) {
                        Ok(run) => {
                            on_report(seed, &run);
                            if !run.violations.is_empty() {
                                stop.store(true, Ordering::Relaxed);
                                let _ = found.send(Ok(seed));
                            }
                        }
                        Err(error) => {
                            stop.store(true, Ordering::Relaxed);
                            let _ = found.send(Err(error.to_string()));
                        }
                    }
                }
            });
        }
    });
    drop(found);
    let mut lowest = None;
    for failure in failures {
        let seed = failure?;
        lowest = Some(lowest.map_or(seed, |lowest: u64| lowest.min(seed)));
    }
    Ok(lowest)
}

pub(crate) fn run(args: &RunArgs) -> Outcome {
    let scenario = match (&args.scenario, args.year) {
        (Some(file), _) => read(file)?,
        (None, bots) => {
            let year = Scenario::soak(bots.unwrap_or(3).into());
            if args.byzantine {
                year.with_byzantine_member()
            } else {
                year
            }
        }
    };
    if let Some(dir) = &args.record {
        failure::create_dir(dir)?;
    }
    let seeds = args.seeds.unwrap_or((args.seed, args.seed));
    let bar = progress(
        seeds.1 - seeds.0 + 1,
        "{bar:30} {pos}/{len} seeds, {eta} left",
    );
    let single_seed = seeds.0 == seeds.1;
    let failure_file = first_failure(&scenario, seeds, |seed, run| {
        bar.inc(1);
        let stats = run.stats;
        if args.json {
            let failures: Vec<String> = run.violations.iter().map(ToString::to_string).collect();
            let line = json!({
                "seed": seed,
                "violations": failures,
                "published": stats.published,
                "delivered": stats.delivered,
                "links_opened": stats.links_opened,
                "shutdowns": stats.shutdowns,
                "discarded_states": stats.discarded_states,
            });
            outln!("{line}");
        } else if single_seed {
            outln!(
                "seed {seed}: {} posts, {} deliveries",
                stats.published,
                stats.delivered
            );
            outln!(
                "{} link-up events, {} crashes and stops",
                stats.links_opened,
                stats.shutdowns
            );
        }
    })?;
    bar.finish_and_clear();
    match failure_file {
        None => {
            if !args.json {
                let invariants: Vec<String> = scenario
                    .invariants
                    .iter()
                    .map(|invariant| format!("{invariant:?}"))
                    .collect();
                outln!(
                    "seeds {}..{}: all invariants held: {}",
                    seeds.0,
                    seeds.1,
                    invariants.join(", ")
                );
            }
            Ok(true)
        }
        Some(seed) => {
            report_failure(&scenario, seed, args.record.as_deref())?;
            Ok(false)
        }
    }
}

/// Minimises and prints the fault schedule of a failing simulation run, and saves the run if an
/// output directory (`record`) is given.
fn report_failure(
    scenario: &Scenario,
    seed: u64,
    record: Option<&Path>,
) -> Result<(), Box<dyn std::error::Error>> {
    let original = scenario.generate_schedule(seed);
    let schedule = scenario.shrink(seed, &original)?;
    let failure_file = FailureFile::new(scenario, seed, schedule)?;
    outln!("seed {seed} failed: {}", failure_file.message);
    outln!(
        "schedule shrunk to {} of {} steps:",
        failure_file.schedule.steps.len(),
        original.steps.len()
    );
    for step in &failure_file.schedule.steps {
        outln!("  {}", serde_json::to_string(step)?);
    }
    if let Some(dir) = record {
        failure::save(&failure_file, dir)?;
    }
    Ok(())
}

/// The SplitMix64 random number generator, implemented here so that a seed yields the same scenario
/// after dependency updates.
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound.max(1)
    }

    fn count(&mut self, bound: u64) -> u32 {
        u32::try_from(self.below(bound)).unwrap_or(0)
    }
}

/// Generates a scenario with a random topology, random faults and possibly an adversary.
fn random_scenario(seed: u64) -> Scenario {
    let mut rng = SplitMix64(seed);
    let mut scenario = Scenario::new(2 + usize::try_from(rng.below(20)).unwrap_or(0));
    let bots = scenario.bots as u64;
    scenario.description = format!("generated from seed {seed}");
    scenario.topology = match rng.below(8) {
        0 => SimTopology::Star,
        1 => SimTopology::Chain,
        2 => SimTopology::Ring,
        3 | 4 => SimTopology::Hub,
        5 => SimTopology::PeerToPeer,
        _ => SimTopology::Tree {
            children: 1 + usize::try_from(rng.below(4)).unwrap_or(0),
        },
    };
    let latency = match rng.below(3) {
        0 => Latency::Fixed {
            ms: 1 + rng.below(100),
        },
        1 => Latency::Uniform {
            min_ms: rng.below(50),
            max_ms: 50 + rng.below(400),
        },
        _ => Latency::LongTail {
            ms: 10,
            rare_ms: 3_000,
            one_in: 50,
        },
    };
    scenario.path = PathConfig::new(latency);
    scenario.disk_ms = rng.below(200);
    scenario.posts = Some(PostWorkload::new(
        rng.count(60),
        usize::try_from(rng.below(2_000)).unwrap_or(0),
    ));
    scenario.faults.crashes = rng.count(8);
    scenario.faults.partitions = rng.count(3);
    scenario.faults.blocks = rng.count(3);
    scenario.faults.pauses = rng.count(3);
    scenario.faults.clock_jumps = rng.count(3);
    scenario.faults.drifts = rng.count(3);
    scenario.faults.rolling_restarts = rng.count(2);
    scenario.faults.one_way_partitions = rng.count(3);
    scenario.faults.link_breaks = rng.count(4);
    let has_overlay = matches!(
        scenario.topology,
        SimTopology::Hub | SimTopology::PeerToPeer
    );
    if has_overlay {
        scenario.faults.permanent_crashes = u32::try_from(rng.below(bots)).unwrap_or(0);
        scenario.faults.clock_offsets = rng.count(4);
        scenario.invariants.extend([
            Invariant::HeadsConverge,
            Invariant::SingleRoot,
            Invariant::BoundedDegree,
        ]);
    }
    if rng.below(3) == 0 {
        let attacks = [
            Attack::Equivocator,
            Attack::Flooder {
                posts_per_second: 20,
            },
            Attack::Silent,
            Attack::FastClock,
            Attack::Replayer,
            Attack::SlowLoris,
            Attack::SelectiveForwarder { drops_one_in: 2 },
            Attack::HeadForger,
            Attack::ClockOffset { days: 2 },
            Attack::Sybil { links: 5 },
        ];
        let attack = attacks[usize::try_from(rng.below(attacks.len() as u64)).unwrap_or(0)];
        scenario.adversaries.push(AdversarySpec::new(
            usize::try_from(rng.below(bots)).unwrap_or(0),
            attack,
        ));
    }
    // Clocks that stepped back need time to catch up.
    if scenario.faults.clock_jumps > 0 {
        scenario.settle_seconds = 3600;
    }
    // Check the order only in static, cycle-free topologies without adversaries. A replayer, for
    // example, can deliver old posts to a bot that lost its stored state.
    if !has_overlay
        && !matches!(scenario.topology, SimTopology::Ring)
        && scenario.adversaries.is_empty()
    {
        scenario.invariants.push(Invariant::FifoOrder);
    }
    scenario
}

pub(crate) fn soak(args: &SoakArgs) -> Outcome {
    let given = args.scenario.as_deref().map(read).transpose()?;
    failure::create_dir(&args.record)?;
    let first = match args.seed {
        Some(seed) => seed,
        None => {
            let mut bytes = [0; 4];
            getrandom::fill(&mut bytes)?;
            u64::from(u32::from_be_bytes(bytes))
        }
    };
    outln!(
        "soaking for {} min; repeat with --seed {first}",
        args.minutes
    );
    let (start, duration) = (
        Instant::now(),
        Duration::try_from_secs_f64(args.minutes * 60.0)?,
    );
    let bar = progress(duration.as_secs(), "{bar:30} {elapsed}/{len} s, {msg}");
    let (mut seed, mut deliveries) = (first, 0);
    while start.elapsed() < duration {
        let scenario = given.clone().unwrap_or_else(|| random_scenario(seed));
        let run = scenario.run(seed)?;
        deliveries += run.stats.delivered;
        if !run.violations.is_empty() {
            bar.finish_and_clear();
            report_failure(&scenario, seed, Some(&args.record))?;
            return Ok(false);
        }
        seed = seed.wrapping_add(1);
        bar.set_position(start.elapsed().as_secs());
        bar.set_message(format!(
            "{} runs, {deliveries} deliveries",
            seed.wrapping_sub(first)
        ));
    }
    bar.finish_and_clear();
    outln!(
        "{} runs, seeds {first}..{}, {deliveries} deliveries: all invariants held",
        seed - first,
        seed.wrapping_sub(1)
    );
    Ok(true)
}
