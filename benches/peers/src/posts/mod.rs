//! Compares the tokio host with a NATS server and its client library, over loopback sockets with
//! TLS, and with or without link delay.

mod delay;
mod interbot_bots;
mod nats;

use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::sync::mpsc;

use self::interbot_bots::Interbot;
use self::nats::Nats;
use crate::{print_figure, print_ratio};

/// The size in bytes of each post body and key-value store value in the benchmark.
const BODY_LEN: usize = 200;
/// The minimum duration of a benchmark round, which keeps the publishing bot below its rate limit
/// of 5,000 posts in ten seconds.
const MIN_ROUND_DURATION: Duration = Duration::from_millis(1_400);
/// The number of posts per benchmark round that are sent back to back to measure throughput.
const BURST: usize = 500;
/// The number of writes of each kind that are timed in each benchmark round.
const PUTS: usize = 10;
/// The start of the keys that the first receiver reads after its watch has reported them.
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
    /// The number of interbot bots or NATS clients that receive each post.
    receivers: usize,
    /// The one-way delay between any two bots, and between each NATS client and its server.
    delay: Duration,
    /// The number of measured rounds. The computer's speed varies over time, so each round measures
    /// both interbot and NATS, and ratios are computed within a round.
    rounds: usize,
    /// The number of posts per round that measure latency. Each is sent after the previous one has
    /// been delivered.
    posts: usize,
}

impl Setting {
    pub(crate) const LOOPBACK: Self = Self {
        backend: Backend::Redb,
        receivers: 10,
        delay: Duration::ZERO,
        rounds: 31,
        posts: 60,
    };
    pub(crate) const MEMORY: Self = Self {
        backend: Backend::Memory,
        ..Self::LOOPBACK
    };
    pub(crate) const DELAY: Self = Self {
        backend: Backend::Redb,
        receivers: 4,
        delay: Duration::from_millis(20),
        rounds: 11,
        posts: 12,
    };

    /// Waits until the receivers have finished one kind of work.
    async fn settle(self) {
        tokio::time::sleep(SETTLE + 3 * self.delay).await;
    }
}

/// A messaging system to benchmark (interbot or NATS), with one publisher and several receivers.
trait System {
    /// Broadcasts `body` to all receivers.
    async fn post(&self, body: Vec<u8>);
    /// Writes `value` to the shared key-value store.
    async fn put(&self, key: &str, value: Vec<u8>);
    /// Calls an echo service on the first receiver, and returns its response.
    async fn call(&self, number: u64) -> u64;
    /// Calls an echo service that only the first receiver offers, without naming that receiver.
    async fn call_any(&self, number: u64) -> u64;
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
    /// The benchmark's first receiver has a value that was just written to the shared
    /// key-value store.
    Value,
}

/// The latencies of one system in one round, in microseconds.
#[derive(Default)]
struct Timings {
    posts: Vec<f64>,
    /// The elapsed time per post when many are sent back to back.
    burst: f64,
    watched_puts: Vec<f64>,
    read_puts: Vec<f64>,
    calls: Vec<f64>,
    any_calls: Vec<f64>,
}

struct Round {
    interbot: Timings,
    nats: Timings,
    /// The latencies of interbot's claims, in microseconds.
    claims: Vec<f64>,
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
async fn measure(system: &mut impl System, setting: Setting, round: usize) -> Timings {
    let mut times = Timings::default();
    // Warm up the caches.
    for _ in 0..setting.posts / 4 {
        system.post(vec![b'w'; BODY_LEN]).await;
        await_deliveries(system, Delivery::Post, setting.receivers).await;
    }
    for _ in 0..setting.posts {
        let start = Instant::now();
        system.post(vec![b'p'; BODY_LEN]).await;
        await_deliveries(system, Delivery::Post, setting.receivers).await;
        times.posts.push(micros(start));
    }

    let start = Instant::now();
    for _ in 0..BURST {
        system.post(vec![b'b'; BODY_LEN]).await;
    }
    await_deliveries(system, Delivery::Post, BURST * setting.receivers).await;
    times.burst = micros(start) / BURST as f64;

    for (prefix, puts) in [
        (READ_PREFIX, &mut times.read_puts),
        ("watch", &mut times.watched_puts),
    ] {
        for put in 0..PUTS {
            let value = format!("{round} {put} {:BODY_LEN$}", "").into_bytes();
            let start = Instant::now();
            system.put(&format!("{prefix}{put}"), value).await;
            await_deliveries(system, Delivery::Value, 1).await;
            puts.push(micros(start));
        }
    }
    // Only the first receiver has been waited for. The others are still merging the values.
    setting.settle().await;
    for call in 0..CALLS {
        let start = Instant::now();
        assert_eq!(system.call(call).await, call);
        times.calls.push(micros(start));
        let start = Instant::now();
        assert_eq!(system.call_any(call).await, call);
        times.any_calls.push(micros(start));
    }
    times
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
    let (mut nats, mut interbot) = (Nats::start(setting).await, Interbot::start(setting).await);
    // Every claim of a bot takes the whole window during its first 15 s with a link.
    tokio::time::sleep(Duration::from_secs(15)).await;
    let (mut rounds, mut interval) = (Vec::new(), tokio::time::interval(MIN_ROUND_DURATION));
    for round in 0..=setting.rounds {
        interval.tick().await;
        let mut claims = Vec::new();
        for claim in 0..CLAIMS {
            let elapsed = interbot.time_claim(&format!("{round} {claim}")).await;
            claims.push(elapsed.as_secs_f64() * 1e6);
        }
        rounds.push(Round {
            claims,
            nats: measure(&mut nats, setting, round).await,
            interbot: measure(&mut interbot, setting, round).await,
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
    report(&rounds, "post", |times| median(&times.posts));
    report(&rounds, "burst_post", |times| times.burst);
    report(&rounds, "put_to_watch", |times| median(&times.watched_puts));
    report(&rounds, "put_to_get", |times| median(&times.read_puts));
    report(&rounds, "call", |times| median(&times.calls));
    report(&rounds, "call_any", |times| median(&times.any_calls));
    let claims: Vec<f64> = rounds.iter().map(|round| median(&round.claims)).collect();
    let ratio = |(claim, round): (&f64, &Round)| claim / median(&round.interbot.calls);
    let ratios: Vec<f64> = claims.iter().zip(&rounds).map(ratio).collect();
    print_figure("claim_us", median(&claims));
    print_ratio("claim_vs_call", median(&ratios));
}

/// Prints the medians over all rounds of `metric`, and of its ratio within a round.
fn report(rounds: &[Round], name: &str, metric: fn(&Timings) -> f64) {
    let interbot: Vec<f64> = rounds.iter().map(|round| metric(&round.interbot)).collect();
    let nats: Vec<f64> = rounds.iter().map(|round| metric(&round.nats)).collect();
    let ratios: Vec<f64> = interbot.iter().zip(&nats).map(|(a, b)| a / b).collect();
    print_figure(&format!("{name}_us"), median(&interbot));
    print_figure(&format!("{name}_nats_us"), median(&nats));
    print_ratio(&format!("{name}_vs_nats"), median(&ratios));
}
