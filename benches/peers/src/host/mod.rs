//! The ready host beside a NATS server and its client, over loopback sockets with TLS.

mod components;
mod interbot_bots;
mod nats;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc;

use self::components::{ComponentCosts, Components};
use self::interbot_bots::Interbot;
use self::nats::Nats;
use crate::report::Report;

/// Who hears each post.
const RECEIVERS: usize = 10;
/// Bytes of a post, and of a value.
const BODY_LEN: usize = 200;
/// A machine's speed changes from one second to the next: all take turns, and quotients are taken
/// within a round.
const ROUNDS: usize = 31;
/// How long a round takes at least: a bot of ours says at most 5,000 posts in ten seconds.
const MIN_ROUND_DURATION: Duration = Duration::from_millis(1_400);
/// Posts one at a time in a round, and posts of a burst.
const POSTS: usize = 60;
const BURST: usize = 500;
const PUTS: usize = 10;
/// A bot of ours runs 2 calls of one caller a second.
const CALLS: usize = 3;
/// Nothing takes so long; then something is lost.
const TIMEOUT: Duration = Duration::from_secs(30);

/// One side: an author, ten others, and what they tell of what comes.
trait System {
    /// Sends a text to all others.
    async fn post(&self, body: Vec<u8>);
    /// Puts a value under a key of everybody's.
    async fn put(&self, key: &str, value: Vec<u8>);
    /// Has one of the others send a number back.
    async fn call(&self, number: u64) -> u64;
    /// What the others heard: one word for each copy of a post, and for each value that the first
    /// of them could read.
    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    Post,
    Value,
}

/// What was measured of one side in a round, in microseconds.
#[derive(Default)]
struct Timings {
    posts: Vec<f64>,
    /// CPU time of this process, by posts.
    post_cpu: f64,
    burst: f64,
    burst_cpu: f64,
    puts: Vec<f64>,
    calls: Vec<f64>,
}

struct Round {
    components: ComponentCosts,
    measured: Timings,
    /// Nothing where there is no server.
    nats: Option<Timings>,
}

/// CPU time of all threads, in microseconds.
fn cpu_micros() -> f64 {
    let now = clock_gettime(ClockId::ProcessCPUTime);
    now.tv_sec as f64 * 1e6 + now.tv_nsec as f64 / 1e3
}

fn micros(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e6
}

async fn await_deliveries(system: &mut impl System, expected: Delivery, count: usize) {
    for _ in 0..count {
        let deliveries = tokio::time::timeout(TIMEOUT, system.deliveries().recv())
            .await
            .expect("nothing is lost");
        assert_eq!(
            deliveries,
            Some(expected),
            "one thing at a time is measured"
        );
    }
}

/// One round: each thing so many times.
async fn measure(system: &mut impl System, round: usize) -> Timings {
    let mut times = Timings::default();
    // Caches are warm for what counts, as for the parts.
    for _ in 0..POSTS / 4 {
        system.post(vec![b'w'; BODY_LEN]).await;
        await_deliveries(system, Delivery::Post, RECEIVERS).await;
    }
    let cpu = cpu_micros();
    for _ in 0..POSTS {
        let start = Instant::now();
        system.post(vec![b'p'; BODY_LEN]).await;
        await_deliveries(system, Delivery::Post, RECEIVERS).await;
        times.posts.push(micros(start));
    }
    times.post_cpu = (cpu_micros() - cpu) / POSTS as f64;

    let (start, cpu) = (Instant::now(), cpu_micros());
    for _ in 0..BURST {
        system.post(vec![b'b'; BODY_LEN]).await;
    }
    await_deliveries(system, Delivery::Post, BURST * RECEIVERS).await;
    times.burst = micros(start) / BURST as f64;
    times.burst_cpu = (cpu_micros() - cpu) / BURST as f64;

    for put in 0..PUTS {
        let start = Instant::now();
        system
            .put(
                &format!("key{}", put % 10),
                format!("{round} {put} {:BODY_LEN$}", "").into_bytes(),
            )
            .await;
        await_deliveries(system, Delivery::Value, 1).await;
        times.puts.push(micros(start));
    }
    for call in 0..CALLS as u64 {
        let start = Instant::now();
        assert_eq!(system.call(call).await, call);
        times.calls.push(micros(start));
    }
    times
}

/// The value below which so many of a hundred lie.
fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() * percent / 100).min(sorted.len() - 1)]
}

fn median(values: &[f64]) -> f64 {
    percentile(values, 50)
}

/// A folder that goes when it is done with.
pub(crate) struct TempDir(PathBuf);

impl TempDir {
    /// In memory where the system has such a place: a disk's answer would hide all else.
    fn new(name: &str) -> Self {
        let shm = Path::new("/dev/shm");
        let parent = if shm.is_dir() {
            shm.to_path_buf()
        } else {
            std::env::temp_dir()
        };
        let dir = parent.join(format!("interbot-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a folder for records can be made");
        Self(dir)
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

async fn run_rounds() -> Vec<Round> {
    let (mut interbot, mut nats, mut components) = (
        Interbot::start().await,
        Nats::start().await,
        Components::new().await,
    );
    let (mut rounds, mut interval) = (Vec::new(), tokio::time::interval(MIN_ROUND_DURATION));
    for round in 0..=ROUNDS {
        interval.tick().await;
        let baseline = match &mut nats {
            Some(nats) => Some(measure(nats, round).await),
            None => None,
        };
        let measured = measure(&mut interbot, round).await;
        rounds.push(Round {
            measured,
            nats: baseline,
            components: components.measure().await,
        });
    }
    interbot.stop().await;
    // The first one warms up.
    rounds.split_off(1)
}

/// Both hosts, and ours in parts.
pub(crate) fn compare() -> Report {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = runtime.expect("the system has threads");
    // In a task, as bots work: whoever is in `block_on` has a thread of its own, which the system
    // would wake for each copy.
    let rounds = runtime
        .block_on(runtime.spawn(run_rounds()))
        .expect("nothing is lost");
    let mut report = Report::default();
    report_nats(&mut report, &rounds);
    report_components(&mut report, &rounds);
    report.figure(
        "host_put_many_entries_per_second",
        runtime.block_on(interbot_bots::put_many()),
    );
    report
}

/// The median over the rounds.
fn median_over_rounds(rounds: &[Round], value: impl Fn(&Round) -> f64) -> f64 {
    median(&rounds.iter().map(value).collect::<Vec<_>>())
}

fn report_nats(report: &mut Report, rounds: &[Round]) {
    let has_nats = rounds.iter().all(|round| round.nats.is_some());
    if !has_nats {
        println!("SKIP nats: there is no `nats-server` here; Debian's package has that name");
    }
    let mut add = |name: &str, target: Option<f64>, value: fn(&Timings) -> f64| {
        let baseline = |round: &Round| round.nats.as_ref().map_or(f64::NAN, value);
        report.figure(
            name,
            median_over_rounds(rounds, |round| value(&round.measured)),
        );
        if has_nats {
            report.figure(format!("{name}_nats"), median_over_rounds(rounds, baseline));
            report.ratio(
                format!("{name}_vs_nats"),
                median_over_rounds(rounds, |round| value(&round.measured) / baseline(round)),
                target,
            );
        }
    };
    add("host_post_p50", Some(2.0), |times| median(&times.posts));
    add("host_burst_post", None, |times| times.burst);
    add("host_put_to_get", None, |times| median(&times.puts));
    add("host_call", None, |times| median(&times.calls));
    // One round has too few posts for it.
    let p99 = |all: Vec<&Timings>| {
        percentile(
            &all.iter()
                .flat_map(|times| times.posts.clone())
                .collect::<Vec<_>>(),
            99,
        )
    };
    let measured = p99(rounds.iter().map(|round| &round.measured).collect());
    report.figure("host_post_p99", measured);
    report.figure(
        "host_posts_per_second",
        median_over_rounds(rounds, |round| 1e6 / round.measured.burst),
    );
    if has_nats {
        let all: Vec<&Timings> = rounds.iter().flat_map(|round| &round.nats).collect();
        let bursts: Vec<f64> = all.iter().map(|times| times.burst).collect();
        report.figure("host_posts_per_second_nats", 1e6 / median(&bursts));
        let baseline = p99(all);
        report.figure("host_post_p99_nats", baseline);
        report.ratio("host_post_p99_vs_nats", measured / baseline, None);
    }
}

fn report_components(report: &mut Report, rounds: &[Round]) {
    let mut ratio = |name: &str, target, value: fn(&Timings, &ComponentCosts) -> f64| {
        report.ratio(
            name,
            median_over_rounds(rounds, |round| value(&round.measured, &round.components)),
            target,
        );
    };
    ratio("host_one_post_vs_parts", Some(1.2), |total, costs| {
        total.post_cpu / (costs.node + costs.tls + costs.sockets)
    });
    ratio(
        "host_one_post_vs_parts_and_records",
        None,
        |total, costs| total.post_cpu / (costs.node + costs.tls + costs.sockets + costs.storage),
    );
    // Checks alone may take 0.7 of the time.
    ratio(
        "host_burst_post_vs_checks",
        Some(1.0 / 0.7),
        |total, costs| total.burst_cpu / costs.signatures,
    );
    let mut figure = |name: &str, value: fn(&Round) -> f64| {
        report.figure(name, median_over_rounds(rounds, value))
    };
    figure("host_cpu_one_post", |round| round.measured.post_cpu);
    figure("host_cpu_burst_post", |round| round.measured.burst_cpu);
    figure("host_cpu_checks", |round| round.components.signatures);
    figure("host_cpu_node", |round| round.components.node);
    figure("host_cpu_tls", |round| round.components.tls);
    figure("host_cpu_sockets", |round| round.components.sockets);
    figure("host_cpu_records", |round| round.components.storage);
    figure("host_share_of_checks_one_post", |round| {
        round.components.signatures / round.measured.post_cpu
    });
    figure("host_share_of_checks_burst", |round| {
        round.components.signatures / round.measured.burst_cpu
    });
}
