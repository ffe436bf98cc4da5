//! Compares the tokio host with libp2p's gossipsub and with NATS, over encrypted loopback
//! connections, and with or without link delay.

mod delay;
mod gossipsub;
mod interbot_bots;
mod nats;

use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::sync::mpsc;

use self::delay::Wire;
use self::gossipsub::Gossipsub;
use self::interbot_bots::Interbot;
use self::nats::Nats;
use crate::{print_figure, print_ratio};

/// The size in bytes of each post body and key-value store value in the benchmark.
const BODY_LEN: usize = 200;
/// The minimum duration of a round of writes and calls, which keeps the bots below their rate
/// limits.
const MIN_ROUND_DURATION: Duration = Duration::from_millis(1_400);
/// The number of posts per benchmark round that are sent back to back to measure throughput.
const BURST: usize = 500;
/// The number of measured rounds of posts. The computer's speed varies over time, so each round
/// measures all systems, and ratios are computed within a round.
const POST_ROUNDS: usize = 5;
/// The number of measured rounds of writes, calls and claims.
const SERVICE_ROUNDS: usize = 15;
/// The number of writes of each kind that are timed in each benchmark round.
const PUTS: usize = 10;
/// The start of the keys that the responder reads after its watch has reported them.
const READ_PREFIX: &str = "read";
/// The number of remote calls of each kind that are timed in each benchmark round.
const CALLS: u64 = 10;
/// The number of uncontested claims that are timed in each benchmark round.
const CLAIMS: usize = 3;
/// How long after a bot's first link all its claims take the whole bidding window.
const DISCOVERY_TIME: Duration = Duration::from_secs(15);
/// The shortest bidding window, which is the time of a claim without agreements.
const BIDDING_WINDOW_MICROS: f64 = 600_000.0;
/// How long the benchmark waits for a post or value to reach a receiver before it panics.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How long the receivers get to finish one kind of work, so that it does not slow down the next.
const SETTLE: Duration = Duration::from_millis(20);

/// Where the bots keep their state.
#[derive(Clone, Copy)]
enum Backend {
    /// In a data directory, as by default.
    Redb,
    /// In [`interbot_host::MemoryStorage`].
    Memory,
}

/// The conditions of one comparison.
#[derive(Clone, Copy)]
struct Setting {
    name: &'static str,
    backend: Backend,
    /// The number of interbot bots, of gossipsub nodes and of NATS clients.
    nodes: usize,
    /// The one-way delay between any two peers, and between each NATS client and its server.
    delay: Duration,
    /// `true` if interbot links every pair of bots, as gossipsub always does here. Otherwise its
    /// overlay chooses the links.
    links_every_pair: bool,
}

impl Setting {
    const LOOPBACK: Self = Self {
        name: "11_bots_no_delay",
        backend: Backend::Redb,
        nodes: 11,
        delay: Duration::ZERO,
        links_every_pair: false,
    };
    const MEMORY: Self = Self {
        name: "11_bots_no_delay_no_database",
        backend: Backend::Memory,
        ..Self::LOOPBACK
    };
    const ELEVEN: Self = Self {
        name: "11_bots_overlay",
        delay: Duration::from_millis(20),
        ..Self::LOOPBACK
    };
    const ELEVEN_MESH: Self = Self {
        name: "11_bots_every_pair",
        links_every_pair: true,
        ..Self::ELEVEN
    };
    const FIVE: Self = Self {
        name: "5_bots",
        nodes: 5,
        ..Self::ELEVEN
    };
    const TWENTY: Self = Self {
        name: "20_bots",
        nodes: 20,
        ..Self::ELEVEN
    };

    /// Returns the number of nodes that receive each post: all but its author.
    fn receivers(self) -> usize {
        self.nodes - 1
    }

    /// Waits until the receivers have finished one kind of work.
    async fn settle(self) {
        tokio::time::sleep(SETTLE + 3 * self.delay).await;
    }
}

/// A system in which each node can post to all others: interbot, gossipsub or NATS.
trait Broadcast {
    /// Posts `body` at the node with the index `author`.
    async fn post(&self, author: usize, body: Vec<u8>);
    /// Returns the channel on which the nodes report each post or value that reaches them.
    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery>;
    /// Returns the connections between the nodes.
    fn wire(&self) -> &Wire;
}

/// A system that also has a key-value store and remote calls: interbot or NATS. Node 0 writes and
/// calls. Node 1, the *responder*, watches the store and answers the calls.
trait Services: Broadcast {
    /// Writes `value` to the shared key-value store.
    async fn put(&self, key: &str, value: Vec<u8>);
    /// Calls an echo service on the responder, and returns its response.
    async fn call(&self, number: u64) -> u64;
    /// Calls an echo service that only the responder offers, without naming it.
    async fn call_any(&self, number: u64) -> u64;
}

/// A receiver's notification to the benchmark driver that a post or a key-value write has reached
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    /// One of the benchmark's receivers has received a broadcast post.
    Post,
    /// The responder has a value that was just written to the shared key-value store.
    Value,
}

/// The times of one system's posts in one round, in microseconds, and their traffic.
struct PostCosts {
    /// The median over all authors of the time until a single post has reached all receivers.
    single: f64,
    /// The elapsed time per post when one author sends many back to back.
    burst: f64,
    /// The bytes on all connections per single post.
    single_bytes: f64,
    /// The bytes on all connections per post of the burst.
    burst_bytes: f64,
}

/// The median latencies of one system's services in one round, in microseconds.
struct ServiceTimes {
    put_to_watch: f64,
    put_to_get: f64,
    call: f64,
    call_any: f64,
}

struct PostRound {
    interbot: PostCosts,
    gossipsub: PostCosts,
    nats: PostCosts,
}

struct ServiceRound {
    interbot: ServiceTimes,
    nats: ServiceTimes,
    /// The median latency of interbot's claims, in microseconds.
    claim: f64,
}

fn micros(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e6
}

/// Waits for `count` delivery notifications from the benchmark's receivers. Panics on a timeout, or
/// if a notification is not of the `expected` kind.
async fn await_deliveries(system: &mut impl Broadcast, expected: Delivery, count: usize) {
    for _ in 0..count {
        let delivery = tokio::time::timeout(TIMEOUT, system.deliveries().recv())
            .await
            .expect("timed out waiting for a delivery");
        assert_eq!(delivery, Some(expected), "unexpected kind of delivery");
    }
}

/// Lets the nodes take turns to publish probes, until two in a row from each have reached all
/// others.
async fn wait_until_connected(system: &mut impl Broadcast, setting: Setting) {
    let started = Instant::now();
    let mut consecutive = 0;
    while consecutive < 2 * setting.nodes {
        assert!(
            started.elapsed() < 2 * TIMEOUT,
            "posts do not reach all nodes"
        );
        let author = consecutive % setting.nodes;
        system.post(author, b"probe".to_vec()).await;
        tokio::time::sleep(Duration::from_millis(250)).await;

        let deliveries = std::iter::from_fn(|| system.deliveries().try_recv().ok()).count();
        if deliveries == setting.receivers() {
            consecutive += 1;
        } else {
            consecutive = 0;
        }
    }
}

/// Times single posts from every node, and then a burst from one.
///
/// The author must change. interbot has one broadcast tree for all authors, and a single author
/// would shape that tree into its own shortest paths.
async fn measure_posts(system: &mut impl Broadcast, setting: Setting, round: usize) -> PostCosts {
    // Discard the traffic of the time in which the system was idle.
    system.wire().take_bytes();

    let mut singles = Vec::new();
    for author in 0..setting.nodes {
        let start = Instant::now();
        system.post(author, vec![b'p'; BODY_LEN]).await;
        await_deliveries(system, Delivery::Post, setting.receivers()).await;
        singles.push(micros(start));

        // Duplicates and announcements may still be in transit, and would delay the next post.
        setting.settle().await;
    }
    let single_bytes = system.wire().take_bytes() as f64 / setting.nodes as f64;

    let author = round % setting.nodes;
    let start = Instant::now();
    for _ in 0..BURST {
        system.post(author, vec![b'b'; BODY_LEN]).await;
    }
    await_deliveries(system, Delivery::Post, BURST * setting.receivers()).await;
    let burst = micros(start) / BURST as f64;

    // The work that a burst leaves behind grows with its length, and must not be charged to the
    // system that is measured next.
    tokio::time::sleep(start.elapsed()).await;
    setting.settle().await;
    PostCosts {
        single: median(&singles),
        burst,
        single_bytes,
        burst_bytes: system.wire().take_bytes() as f64 / BURST as f64,
    }
}

/// Returns the median time until the responder reports a write to a key that starts with `prefix`.
async fn measure_puts(system: &mut impl Services, prefix: &str, round: usize) -> f64 {
    let mut puts = Vec::new();
    for put in 0..PUTS {
        let value = format!("{round} {put} {:BODY_LEN$}", "").into_bytes();
        let start = Instant::now();
        system.put(&format!("{prefix}{put}"), value).await;
        await_deliveries(system, Delivery::Value, 1).await;
        puts.push(micros(start));
    }
    median(&puts)
}

/// Times key-value writes and remote calls.
async fn measure_services(
    system: &mut impl Services,
    setting: Setting,
    round: usize,
) -> ServiceTimes {
    let put_to_get = measure_puts(system, READ_PREFIX, round).await;
    let put_to_watch = measure_puts(system, "watch", round).await;
    // Only the responder has been waited for. The others are still merging the values.
    setting.settle().await;

    let mut calls = Vec::new();
    let mut any_calls = Vec::new();
    for call in 0..CALLS {
        let start = Instant::now();
        assert_eq!(system.call(call).await, call);
        calls.push(micros(start));

        let start = Instant::now();
        assert_eq!(system.call_any(call).await, call);
        any_calls.push(micros(start));
    }

    ServiceTimes {
        put_to_watch,
        put_to_get,
        call: median(&calls),
        call_any: median(&any_calls),
    }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// Creates a directory in memory, because the disk's latency would dominate all results.
fn temp_dir() -> TempDir {
    TempDir::new_in("/dev/shm").expect("failed to create a directory in /dev/shm")
}

/// Compares posts in four settings, and times claims among twenty bots.
pub(crate) fn compare_posts() {
    for setting in [
        Setting::FIVE,
        Setting::ELEVEN_MESH,
        Setting::ELEVEN,
        Setting::LOOPBACK,
    ] {
        run(setting, run_posts);
    }
    run(Setting::TWENTY, run_claims);
}

/// Compares writes, calls and claims, with and without delay.
pub(crate) fn compare_services() {
    run(Setting::FIVE, run_services);
    run(Setting::LOOPBACK, run_services);
}

/// Repeats the comparisons that have no delay, with the bots' state in memory.
pub(crate) fn compare_without_database() {
    run(Setting::MEMORY, run_posts);
    run(Setting::MEMORY, run_services);
}

/// Runs `benchmark` on a runtime of its own, so that none of its tasks disturbs the next.
fn run<F: Future<Output = ()> + Send + 'static>(setting: Setting, benchmark: fn(Setting) -> F) {
    println!("setting {}", setting.name);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = runtime.expect("failed to start the tokio runtime");

    // Run in a task, like a real bot. `block_on` runs on a separate thread, which every delivery
    // would have to wake.
    runtime
        .block_on(runtime.spawn(benchmark(setting)))
        .expect("the benchmark task panicked");
}

async fn run_posts(setting: Setting) {
    let (mut nats, mut gossipsub, mut interbot) = tokio::join!(
        Nats::start(setting),
        Gossipsub::start(setting),
        Interbot::start(setting)
    );

    let mut rounds = Vec::new();
    for round in 0..=POST_ROUNDS {
        rounds.push(PostRound {
            nats: measure_posts(&mut nats, setting, round).await,
            gossipsub: measure_posts(&mut gossipsub, setting, round).await,
            interbot: measure_posts(&mut interbot, setting, round).await,
        });
    }
    print_figure("links", interbot.links().await as f64);
    interbot.stop().await;

    // The burst of the first round builds interbot's tree, and is reported separately.
    let (first, rounds) = rounds.split_at(1);
    report_posts(rounds, "post", "us", |costs| costs.single);
    report_posts(rounds, "burst_post", "us", |costs| costs.burst);
    report_posts(first, "first_burst_post", "us", |costs| costs.burst);
    if !setting.delay.is_zero() {
        report_posts(rounds, "post_traffic", "bytes", |costs| costs.single_bytes);
        report_posts(rounds, "burst_traffic", "bytes", |costs| costs.burst_bytes);
        report_posts(first, "first_burst_traffic", "bytes", |costs| {
            costs.burst_bytes
        });
    }
}

async fn run_claims(setting: Setting) {
    let interbot = Interbot::start(setting).await;
    tokio::time::sleep(DISCOVERY_TIME).await;

    let mut claims = Vec::new();
    for claimant in 0..setting.nodes {
        claims.push(interbot.time_claim(claimant, &claimant.to_string()).await);
    }
    print_figure("links", interbot.links().await as f64);
    interbot.stop().await;

    print_figure("claim_us", median(&claims));
    print_ratio("claim_vs_window", median(&claims) / BIDDING_WINDOW_MICROS);
}

async fn run_services(setting: Setting) {
    let (mut nats, mut interbot) = tokio::join!(Nats::start(setting), Interbot::start(setting));
    tokio::time::sleep(DISCOVERY_TIME).await;

    let mut rounds = Vec::new();
    let mut interval = tokio::time::interval(MIN_ROUND_DURATION);
    for round in 0..=SERVICE_ROUNDS {
        interval.tick().await;
        let mut claims = Vec::new();
        for claim in 0..CLAIMS {
            claims.push(interbot.time_claim(0, &format!("{round} {claim}")).await);
        }
        rounds.push(ServiceRound {
            claim: median(&claims),
            nats: measure_services(&mut nats, setting, round).await,
            interbot: measure_services(&mut interbot, setting, round).await,
        });
    }
    interbot.stop().await;

    // Discard the warm-up round.
    let rounds = &rounds[1..];
    report_services(rounds, "put_to_watch", |times| times.put_to_watch);
    report_services(rounds, "put_to_get", |times| times.put_to_get);
    report_services(rounds, "call", |times| times.call);
    report_services(rounds, "call_any", |times| times.call_any);

    let claim_vs_call = |round: &ServiceRound| round.claim / round.interbot.call;
    print_figure("claim_us", median_of(rounds, |round| round.claim));
    print_ratio("claim_vs_call", median_of(rounds, claim_vs_call));
}

fn report_posts(rounds: &[PostRound], name: &str, unit: &str, metric: fn(&PostCosts) -> f64) {
    let interbot = |round: &PostRound| metric(&round.interbot);
    let gossipsub = |round: &PostRound| metric(&round.gossipsub);
    let nats = |round: &PostRound| metric(&round.nats);
    print_figure(&format!("{name}_{unit}"), median_of(rounds, interbot));
    report_baseline(rounds, name, unit, "gossipsub", interbot, gossipsub);
    report_baseline(rounds, name, unit, "nats", interbot, nats);
}

fn report_services(rounds: &[ServiceRound], name: &str, metric: fn(&ServiceTimes) -> f64) {
    let interbot = |round: &ServiceRound| metric(&round.interbot);
    let nats = |round: &ServiceRound| metric(&round.nats);
    print_figure(&format!("{name}_us"), median_of(rounds, interbot));
    report_baseline(rounds, name, "us", "nats", interbot, nats);
}

/// Prints the medians over all rounds of a baseline's figure, and of interbot's ratio to it.
fn report_baseline<R>(
    rounds: &[R],
    name: &str,
    unit: &str,
    baseline_name: &str,
    interbot: impl Fn(&R) -> f64,
    baseline: impl Fn(&R) -> f64,
) {
    let figure = median_of(rounds, &baseline);
    let ratio = median_of(rounds, |round| interbot(round) / baseline(round));
    print_figure(&format!("{name}_{baseline_name}_{unit}"), figure);
    print_ratio(&format!("{name}_vs_{baseline_name}"), ratio);
}

fn median_of<R>(rounds: &[R], metric: impl Fn(&R) -> f64) -> f64 {
    let values: Vec<f64> = rounds.iter().map(metric).collect();
    median(&values)
}
