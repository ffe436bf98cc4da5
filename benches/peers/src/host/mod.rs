//! Compares the tokio host with a NATS server and its client library, over loopback sockets with
//! TLS.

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

/// The number of interbot bots or NATS clients that receive each post in the benchmark.
const RECEIVERS: usize = 10;
/// The size in bytes of each post body and key-value store value in the benchmark.
const BODY_LEN: usize = 200;
/// The number of measured benchmark rounds. The computer's speed varies over time, so each round
/// measures both interbot and NATS, and ratios are computed within a round.
const ROUNDS: usize = 31;
/// The minimum duration of a benchmark round, which keeps the publishing bot below its rate limit
/// of 5,000 posts in ten seconds.
const MIN_ROUND_DURATION: Duration = Duration::from_millis(1_400);
/// The number of posts per benchmark round that measure latency. Each is sent after the previous
/// one has been delivered.
const POSTS: usize = 60;
/// The number of posts per benchmark round that are sent back to back to measure throughput.
const BURST: usize = 500;
/// The number of writes to the key-value store that are timed in each benchmark round.
const PUTS: usize = 10;
/// The number of remote calls that are timed in each benchmark round. It is small because a bot
/// accepts only two calls per second from one caller.
const CALLS: usize = 3;
/// How long the benchmark waits for a post or value to reach a receiver before it panics.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A messaging system to benchmark (interbot or NATS), with one publisher and [`RECEIVERS`]
/// receivers.
trait System {
    /// Broadcasts `body` to all receivers.
    async fn post(&self, body: Vec<u8>);
    /// Writes `value` to the shared key-value store.
    async fn put(&self, key: &str, value: Vec<u8>);
    /// Calls an echo service on the first receiver, and returns its response.
    async fn call(&self, number: u64) -> u64;
    /// Returns the channel on which the benchmark's receivers report each post or value that
    /// reaches them.
    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery>;
}

/// A receiver's notification to the benchmark driver that a post or a key-value write has reached
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    /// One of the benchmark's receivers has received a broadcast post.
    Post,
    /// The benchmark's first receiver has read a value that was just written to the shared
    /// key-value store.
    Value,
}

/// The latencies and CPU times of one messaging system (interbot or NATS) in one benchmark round,
/// in microseconds.
#[derive(Default)]
struct Timings {
    posts: Vec<f64>,
    /// The benchmark process's CPU time per post, in microseconds, when each post is delivered
    /// before the next is sent.
    post_cpu: f64,
    /// The elapsed time per post, in microseconds, when many posts are sent back to back.
    burst: f64,
    /// The benchmark process's CPU time per post, in microseconds, when many posts are sent back to
    /// back.
    burst_cpu: f64,
    puts: Vec<f64>,
    calls: Vec<f64>,
}

/// The measurements of one benchmark round: for interbot, for each of its layers in isolation, and
/// for NATS.
struct Round {
    components: ComponentCosts,
    interbot: Timings,
    /// The timings of the NATS baseline, or `None` if `nats-server` is not installed.
    nats: Option<Timings>,
}

/// Returns the CPU time that all threads of this process have used, in microseconds.
fn cpu_micros() -> f64 {
    let now = clock_gettime(ClockId::ProcessCPUTime);
    now.tv_sec as f64 * 1e6 + now.tv_nsec as f64 / 1e3
}

fn micros(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e6
}

/// Waits for `count` delivery notifications from the benchmark's receivers. Panics on a timeout, or
/// if a notification is not of the `expected` kind.
async fn await_deliveries(system: &mut impl System, expected: Delivery, count: usize) {
    for _ in 0..count {
        let delivery = tokio::time::timeout(TIMEOUT, system.deliveries().recv())
            .await
            .expect("timed out waiting for a delivery");
        assert_eq!(delivery, Some(expected), "unexpected kind of delivery");
    }
}

/// Runs one benchmark round on `system`, timing posts sent one at a time, posts sent back to back,
/// key-value writes and remote calls.
async fn measure(system: &mut impl System, round: usize) -> Timings {
    let mut times = Timings::default();
    // Warm up the caches, as the component measurements do.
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

/// Returns the given percentile of `values`.
fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() * percent / 100).min(sorted.len() - 1)]
}

fn median(values: &[f64]) -> f64 {
    percentile(values, 50)
}

/// A temporary directory that is removed on drop.
pub(crate) struct TempDir(PathBuf);

impl TempDir {
    /// Creates a temporary directory, in `/dev/shm` if possible, because disk latency would
    /// dominate all benchmark results.
    fn new(name: &str) -> Self {
        let shm = Path::new("/dev/shm");
        let parent = if shm.is_dir() {
            shm.to_path_buf()
        } else {
            std::env::temp_dir()
        };
        let dir = parent.join(format!("interbot-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("failed to create a temporary directory");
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

/// Starts interbot, NATS and the per-layer workloads, and measures each of them in every benchmark
/// round.
async fn run_rounds() -> Vec<Round> {
    let (mut interbot, mut nats, mut components) = (
        Interbot::start().await,
        Nats::start().await,
        Components::new().await,
    );
    let (mut rounds, mut interval) = (Vec::new(), tokio::time::interval(MIN_ROUND_DURATION));
    for round in 0..=ROUNDS {
        interval.tick().await;
        let nats_timings = match &mut nats {
            Some(nats) => Some(measure(nats, round).await),
            None => None,
        };
        let interbot_timings = measure(&mut interbot, round).await;
        rounds.push(Round {
            interbot: interbot_timings,
            nats: nats_timings,
            components: components.measure().await,
        });
    }
    interbot.stop().await;
    // Discard the warm-up round.
    rounds.split_off(1)
}

/// Benchmarks interbot's tokio host against NATS, and against the summed cost of its layers
/// measured in isolation.
pub(crate) fn compare() -> Report {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = runtime.expect("failed to start the tokio runtime");
    // Run in a task, like a real bot. `block_on` runs on a separate thread, which every delivery
    // would have to wake.
    let rounds = runtime
        .block_on(runtime.spawn(run_rounds()))
        .expect("the benchmark task panicked");
    let mut report = Report::default();
    report_nats(&mut report, &rounds);
    report_components(&mut report, &rounds);
    report.figure(
        "host_put_many_entries_per_second",
        runtime.block_on(interbot_bots::put_many()),
    );
    report
}

/// Returns the median, over all benchmark rounds, of the metric that `value` extracts.
fn median_over_rounds(rounds: &[Round], value: impl Fn(&Round) -> f64) -> f64 {
    median(&rounds.iter().map(value).collect::<Vec<_>>())
}

fn report_nats(report: &mut Report, rounds: &[Round]) {
    let has_nats = rounds.iter().all(|round| round.nats.is_some());
    if !has_nats {
        println!("SKIP nats: `nats-server` is not installed");
    }
    let mut add = |name: &str, value: fn(&Timings) -> f64| {
        let baseline = |round: &Round| round.nats.as_ref().map_or(f64::NAN, value);
        report.figure(
            name,
            median_over_rounds(rounds, |round| value(&round.interbot)),
        );
        if has_nats {
            report.figure(format!("{name}_nats"), median_over_rounds(rounds, baseline));
            report.ratio(
                format!("{name}_vs_nats"),
                median_over_rounds(rounds, |round| value(&round.interbot) / baseline(round)),
                None,
            );
        }
    };
    add("host_post_p50", |times| median(&times.posts));
    add("host_burst_post", |times| times.burst);
    add("host_put_to_get", |times| median(&times.puts));
    add("host_call", |times| median(&times.calls));
    // A single round has too few posts for a 99th percentile, so pool all rounds.
    let p99 = |all: Vec<&Timings>| {
        percentile(
            &all.iter()
                .flat_map(|times| times.posts.clone())
                .collect::<Vec<_>>(),
            99,
        )
    };
    let measured = p99(rounds.iter().map(|round| &round.interbot).collect());
    report.figure("host_post_p99", measured);
    report.figure(
        "host_posts_per_second",
        median_over_rounds(rounds, |round| 1e6 / round.interbot.burst),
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
            median_over_rounds(rounds, |round| value(&round.interbot, &round.components)),
            target,
        );
    };
    ratio("host_one_post_vs_components", Some(1.2), |total, costs| {
        total.post_cpu / (costs.node + costs.tls + costs.sockets)
    });
    ratio(
        "host_one_post_vs_components_and_storage",
        None,
        |total, costs| total.post_cpu / (costs.node + costs.tls + costs.sockets + costs.storage),
    );
    // Signature operations should account for at least 70% of a burst's CPU time.
    ratio(
        "host_burst_post_vs_signatures",
        Some(1.0 / 0.7),
        |total, costs| total.burst_cpu / costs.signatures,
    );
    let mut figure = |name: &str, value: fn(&Round) -> f64| {
        report.figure(name, median_over_rounds(rounds, value))
    };
    figure("host_cpu_one_post", |round| round.interbot.post_cpu);
    figure("host_cpu_burst_post", |round| round.interbot.burst_cpu);
    figure("host_cpu_signatures", |round| round.components.signatures);
    figure("host_cpu_node", |round| round.components.node);
    figure("host_cpu_tls", |round| round.components.tls);
    figure("host_cpu_sockets", |round| round.components.sockets);
    figure("host_cpu_storage", |round| round.components.storage);
    figure("host_share_of_signatures_one_post", |round| {
        round.components.signatures / round.interbot.post_cpu
    });
    figure("host_share_of_signatures_burst", |round| {
        round.components.signatures / round.interbot.burst_cpu
    });
}
