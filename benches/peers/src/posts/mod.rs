//! Compares the tokio host with libp2p's gossipsub and with NATS, over encrypted loopback
//! connections, and with or without link delay.

mod delay;
mod gossipsub;
mod interbot_bots;
mod nats;

use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::sync::mpsc;

use self::gossipsub::Gossipsub;
use self::interbot_bots::Interbot;
use self::nats::Nats;
use crate::{print_figure, print_ratio};

/// The size in bytes of each post body and key-value store value in the benchmark.
const BODY_LEN: usize = 200;
/// The minimum duration of a benchmark round, which keeps each bot below its rate limit of
/// 5,000 posts in ten seconds.
const MIN_ROUND_DURATION: Duration = Duration::from_millis(1_400);
/// The number of posts per benchmark round that are sent back to back to measure throughput.
const BURST: usize = 500;
/// The number of single posts that each node publishes in each benchmark round.
const POSTS_PER_NODE: usize = 2;
/// The number of writes of each kind that are timed in each benchmark round.
const PUTS: usize = 10;
/// The start of the keys that the responder reads after its watch has reported them.
const READ_PREFIX: &str = "read";
/// The number of remote calls of each kind that are timed in each benchmark round.
const CALLS: u64 = 10;
/// The number of uncontested claims that are timed in each benchmark round.
const CLAIMS: usize = 3;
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
pub(crate) struct Setting {
    backend: Backend,
    /// The number of interbot bots, of gossipsub nodes and of NATS clients.
    nodes: usize,
    /// The one-way delay between any two peers, and between each NATS client and its server.
    delay: Duration,
    /// The number of measured rounds. The computer's speed varies over time, so each round measures
    /// all three systems, and ratios are computed within a round.
    rounds: usize,
}

impl Setting {
    pub(crate) const LOOPBACK: Self = Self {
        backend: Backend::Redb,
        nodes: 11,
        delay: Duration::ZERO,
        rounds: 33,
    };
    pub(crate) const MEMORY: Self = Self {
        backend: Backend::Memory,
        ..Self::LOOPBACK
    };
    pub(crate) const DELAY: Self = Self {
        backend: Backend::Redb,
        nodes: 5,
        delay: Duration::from_millis(20),
        rounds: 15,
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

/// The times of one system's posts in one round, in microseconds.
struct PostTimes {
    /// The median over all authors of the time until a single post has reached all receivers.
    single: f64,
    /// The elapsed time per post when one author sends many back to back.
    burst: f64,
}

/// The median latencies of one system's services in one round, in microseconds.
struct ServiceTimes {
    put_to_watch: f64,
    put_to_get: f64,
    call: f64,
    call_any: f64,
}

struct Round {
    interbot_posts: PostTimes,
    gossipsub_posts: PostTimes,
    nats_posts: PostTimes,
    interbot_services: ServiceTimes,
    nats_services: ServiceTimes,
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
async fn measure_posts(system: &mut impl Broadcast, setting: Setting, round: usize) -> PostTimes {
    let mut singles = Vec::new();
    for post in 0..POSTS_PER_NODE * setting.nodes {
        let author = post % setting.nodes;
        let start = Instant::now();
        system.post(author, vec![b'p'; BODY_LEN]).await;
        await_deliveries(system, Delivery::Post, setting.receivers()).await;
        singles.push(micros(start));

        // Duplicates and announcements may still be in transit, and would delay the next post.
        setting.settle().await;
    }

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
    PostTimes {
        single: median(&singles),
        burst,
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

async fn run_rounds(setting: Setting) -> Vec<Round> {
    let mut nats = Nats::start(setting).await;
    let mut gossipsub = Gossipsub::start(setting).await;
    let mut interbot = Interbot::start(setting).await;
    // Every claim of a bot takes the whole window during its first 15 s with a link.
    tokio::time::sleep(Duration::from_secs(15)).await;

    let mut rounds = Vec::new();
    let mut interval = tokio::time::interval(MIN_ROUND_DURATION);
    for round in 0..=setting.rounds {
        interval.tick().await;
        let mut claims = Vec::new();
        for claim in 0..CLAIMS {
            let elapsed = interbot.time_claim(&format!("{round} {claim}")).await;
            claims.push(elapsed.as_secs_f64() * 1e6);
        }
        rounds.push(Round {
            claim: median(&claims),
            nats_posts: measure_posts(&mut nats, setting, round).await,
            gossipsub_posts: measure_posts(&mut gossipsub, setting, round).await,
            interbot_posts: measure_posts(&mut interbot, setting, round).await,
            nats_services: measure_services(&mut nats, setting, round).await,
            interbot_services: measure_services(&mut interbot, setting, round).await,
        });
    }
    interbot.stop().await;

    // Discard the warm-up round.
    rounds.split_off(1)
}

/// Runs the comparison and prints its results.
pub(crate) fn compare(setting: Setting) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = runtime.expect("failed to start the tokio runtime");
    // Run in a task, like a real bot. `block_on` runs on a separate thread, which every delivery
    // would have to wake.
    let rounds = runtime
        .block_on(runtime.spawn(run_rounds(setting)))
        .expect("the benchmark task panicked");

    report_posts(&rounds, "post", |times| times.single);
    report_posts(&rounds, "burst_post", |times| times.burst);
    report_services(&rounds, "put_to_watch", |times| times.put_to_watch);
    report_services(&rounds, "put_to_get", |times| times.put_to_get);
    report_services(&rounds, "call", |times| times.call);
    report_services(&rounds, "call_any", |times| times.call_any);

    let claim_vs_call = |round: &Round| round.claim / round.interbot_services.call;
    print_figure("claim_us", median_of(&rounds, |round| round.claim));
    print_ratio("claim_vs_call", median_of(&rounds, claim_vs_call));
}

fn report_posts(rounds: &[Round], name: &str, metric: fn(&PostTimes) -> f64) {
    let interbot = |round: &Round| metric(&round.interbot_posts);
    let gossipsub = |round: &Round| metric(&round.gossipsub_posts);
    let nats = |round: &Round| metric(&round.nats_posts);
    print_figure(&format!("{name}_us"), median_of(rounds, interbot));
    report_baseline(rounds, name, "gossipsub", interbot, gossipsub);
    report_baseline(rounds, name, "nats", interbot, nats);
}

fn report_services(rounds: &[Round], name: &str, metric: fn(&ServiceTimes) -> f64) {
    let interbot = |round: &Round| metric(&round.interbot_services);
    let nats = |round: &Round| metric(&round.nats_services);
    print_figure(&format!("{name}_us"), median_of(rounds, interbot));
    report_baseline(rounds, name, "nats", interbot, nats);
}

/// Prints the medians over all rounds of a baseline's time, and of interbot's ratio to it.
fn report_baseline(
    rounds: &[Round],
    name: &str,
    baseline_name: &str,
    interbot: impl Fn(&Round) -> f64,
    baseline: impl Fn(&Round) -> f64,
) {
    let time = median_of(rounds, &baseline);
    let ratio = median_of(rounds, |round| interbot(round) / baseline(round));
    print_figure(&format!("{name}_{baseline_name}_us"), time);
    print_ratio(&format!("{name}_vs_{baseline_name}"), ratio);
}

fn median_of(rounds: &[Round], metric: impl Fn(&Round) -> f64) -> f64 {
    let values: Vec<f64> = rounds.iter().map(metric).collect();
    median(&values)
}
