//! Measures how long an empty node takes to obtain a key-value store, for interbot and iroh-docs.
//! `../README.md` describes the method.

mod interbot_pair;
mod iroh_pair;
mod proxy;

use std::hint::black_box;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use interbot::Identity;
use interbot::crypto::{CachingRustCrypto, CryptoProvider};
use rustix::time::{ClockId, clock_gettime};

use crate::interbot_pair::InterbotWriter;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: cargo run --release [-- --interbot-only]";
/// Number of times that the main workload is synced. The round with the median ratio is reported.
const ROUNDS: usize = 3;
/// The round-trip time of the delayed runs.
const ROUND_TRIP: Duration = Duration::from_millis(50);
/// Interval at which the benchmark checks whether a sync has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time after which a sync counts as failed.
const SYNC_TIMEOUT: Duration = Duration::from_secs(600);

/// A data set of `entries` distinct values of `value_len` bytes each.
#[derive(Clone, Copy)]
struct Workload {
    entries: usize,
    value_len: usize,
}

impl Workload {
    /// Iterates over the keys and their pseudo-random values.
    fn iter(self) -> impl Iterator<Item = (String, Vec<u8>)> {
        (0..self.entries).map(move |index| {
            let (key, mut value) = (format!("key{index:08}"), vec![0; self.value_len]);
            blake3::Hasher::new()
                .update(key.as_bytes())
                .finalize_xof()
                .fill(&mut value);
            (key, value)
        })
    }

    /// Iterates over the 1% of the entries that are read back after a sync.
    fn sample(self) -> impl Iterator<Item = (String, Vec<u8>)> {
        self.iter().step_by(100)
    }
}

/// Elapsed time and the CPU time of the whole process, in seconds.
#[derive(Clone, Copy)]
struct Timing {
    wall: f64,
    cpu: f64,
}

struct Stopwatch {
    started_at: Instant,
    cpu: f64,
}

impl Stopwatch {
    fn start() -> Self {
        Self {
            started_at: Instant::now(),
            cpu: cpu_seconds(),
        }
    }

    fn read(&self) -> Timing {
        Timing {
            wall: self.started_at.elapsed().as_secs_f64(),
            cpu: cpu_seconds() - self.cpu,
        }
    }

    /// Sleeps for [`POLL_INTERVAL`]. Fails once [`SYNC_TIMEOUT`] has elapsed.
    async fn tick(&self) -> Result<()> {
        if self.started_at.elapsed() > SYNC_TIMEOUT {
            return Err("sync timed out".into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Times `count` signature checks of entry-sized messages with interbot's default crypto provider.
fn verify_signatures(count: usize) -> Timing {
    let (crypto, seed) = (CachingRustCrypto::default(), [1; 32]);
    let (signer, author) = (crypto.signer(&seed), Identity::from_seed(seed).id());
    let messages = Workload {
        entries: 1_000,
        value_len: 225,
    };
    let signed: Vec<_> = messages
        .iter()
        .map(|(_, message)| (signer.sign(&message), message))
        .collect();
    let stopwatch = Stopwatch::start();
    for (signature, message) in signed.iter().cycle().take(count) {
        assert!(crypto.verify(author.as_bytes(), black_box(message), signature));
    }
    stopwatch.read()
}

fn print_timing(name: &str, timing: Timing) {
    println!("figure {name}_s {:.2}", timing.wall);
    println!("figure {name}_cpu_s {:.2}", timing.cpu);
}

/// Prints a ratio and whether it meets its target, which is an upper bound.
fn print_ratio(name: &str, ratio: f64, target: f64) {
    let verdict = if ratio <= target { "met" } else { "MISSED" };
    println!("ratio {name} {ratio:.3} (target {target:.2}, {verdict})");
}

async fn compare_with_baselines(with_iroh: bool) -> Result<()> {
    let workload = Workload {
        entries: 100_000,
        value_len: 100,
    };
    // Alternate the two measurements, so that a change in the machine's speed affects both.
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let sync = InterbotWriter::start(workload)
            .await?
            .cold_sync(Duration::ZERO)
            .await?;
        let signatures = verify_signatures(workload.entries);
        rounds.push((sync.timing.wall / signatures.wall, sync, signatures));
    }
    rounds.sort_by(|(a, ..), (b, ..)| a.total_cmp(b));
    let (ratio, sync, signatures) = rounds.swap_remove(ROUNDS / 2);
    print_timing("cold_sync", sync.timing);
    print_timing("signatures", signatures);
    print_ratio("cold_sync_vs_signatures", ratio, 2.0);
    print_ratio("upload_vs_download", sync.upload_ratio, 0.05);
    if with_iroh {
        let iroh = iroh_pair::cold_sync(workload).await?;
        print_timing("iroh_docs", iroh);
        print_ratio("cold_sync_vs_iroh_docs", sync.timing.wall / iroh.wall, 0.2);
    }
    Ok(())
}

async fn compare_value_lengths() -> Result<()> {
    for (entries, value_len) in [
        (20_000, 20),
        (20_000, 200),
        (20_000, 2_000),
        (2_000, 60_000),
    ] {
        let (workload, name) = (
            Workload { entries, value_len },
            format!("{entries}x{value_len}"),
        );
        let near = InterbotWriter::start(workload)
            .await?
            .cold_sync(Duration::ZERO)
            .await?;
        let far = InterbotWriter::start(workload)
            .await?
            .cold_sync(ROUND_TRIP)
            .await?;
        print_timing(&format!("{name}_loopback"), near.timing);
        print_timing(&format!("{name}_50ms"), far.timing);
        print_ratio(
            &format!("{name}_50ms_vs_loopback"),
            far.timing.wall / near.timing.wall,
            3.0,
        );
        print_ratio(
            &format!("{name}_upload_vs_download"),
            near.upload_ratio.max(far.upload_ratio),
            0.05,
        );
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let with_iroh = match &args[..] {
        [] => true,
        [flag] if flag == "--interbot-only" => false,
        _ => {
            eprintln!("{USAGE}");
            return Ok(ExitCode::from(2));
        }
    };
    compare_with_baselines(with_iroh).await?;
    compare_value_lengths().await?;
    Ok(ExitCode::SUCCESS)
}
