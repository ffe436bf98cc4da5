//! Measures how long a node takes to write a key-value store, and another node to obtain it.

mod interbot_pair;
#[cfg(feature = "iroh-docs")]
mod iroh_pair;
mod proxy;

use std::hint::black_box;
use std::time::{Duration, Instant};

use interbot::Identity;
use interbot::crypto::{CachingRustCrypto, CryptoProvider};

use self::interbot_pair::InterbotWriter;
#[cfg(feature = "iroh-docs")]
pub(crate) use self::iroh_pair::IrohNode;
use crate::{Result, cpu_seconds, print_figure, print_ratio, process_statistic};

const WORKLOAD: Workload = Workload {
    entries: 100_000,
    value_len: 100,
};
/// Number of times that the workload is synced. The round with the median ratio is reported.
const ROUNDS: usize = 3;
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
    fn iter(self) -> impl Iterator<Item = (String, String)> {
        (0..self.entries).map(move |index| {
            let key = format!("key{index:08}");
            let digits = blake3::hash(key.as_bytes()).to_hex();
            (key, digits.chars().cycle().take(self.value_len).collect())
        })
    }

    /// Iterates over the 1% of the entries that are read back after a sync.
    fn sample(self) -> impl Iterator<Item = (String, String)> {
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
        .map(|(_, message)| (signer.sign(message.as_bytes()), message.into_bytes()))
        .collect();
    let stopwatch = Stopwatch::start();
    for (signature, message) in signed.iter().cycle().take(count) {
        assert!(crypto.verify(author.as_bytes(), black_box(message), signature));
    }
    stopwatch.read()
}

/// Returns the bytes that this process has sent to a disk. Writes to a tmpfs do not count.
fn disk_writes() -> Result<f64> {
    process_statistic("io", "write_bytes:")
}

fn print_timing(name: &str, timing: Timing) {
    print_figure(&format!("{name}_s"), timing.wall);
    print_figure(&format!("{name}_cpu_s"), timing.cpu);
}

/// Runs the comparison and prints its results.
#[tokio::main]
pub(crate) async fn compare() -> Result {
    // Alternate the measurements, so that a change in the machine's speed affects all.
    let (mut rounds, mut online) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let (writer, write) = InterbotWriter::start(WORKLOAD).await?;
        let sync = writer.cold_sync().await?;
        // The members' ids can decide which of them initiates a session.
        let replica = interbot_pair::follow_bulk_write(WORKLOAD, round % 2 == 1).await?;
        online.push((replica.wall / sync.timing.wall, replica));
        let signatures = verify_signatures(WORKLOAD.entries);
        rounds.push((sync.timing.wall / signatures.wall, write, sync, signatures));
    }
    rounds.sort_by(|(a, ..), (b, ..)| a.total_cmp(b));
    let (ratio, write, sync, signatures) = rounds.swap_remove(ROUNDS / 2);
    let payload = (WORKLOAD.entries * WORKLOAD.value_len) as f64;
    print_timing("bulk_write", write.timing);
    print_timing("cold_sync", sync.timing);
    print_timing("signatures", signatures);
    print_ratio("disk_writes_vs_payload", write.disk_bytes / payload);
    print_ratio("cold_sync_vs_signatures", ratio);
    print_ratio("upload_vs_download", sync.upload_ratio);

    online.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    let (online_ratio, replica) = online[ROUNDS / 2];
    print_timing("online_replica", replica);
    print_ratio("online_replica_vs_cold_sync", online_ratio);
    print_ratio("slowest_online_replica_vs_cold_sync", online[ROUNDS - 1].0);

    #[cfg(feature = "iroh-docs")]
    {
        let (iroh_write, iroh_sync) = iroh_pair::write_and_sync(WORKLOAD).await?;
        print_timing("bulk_write_iroh_docs", iroh_write);
        print_timing("cold_sync_iroh_docs", iroh_sync);
        print_ratio(
            "bulk_write_vs_iroh_docs",
            write.timing.wall / iroh_write.wall,
        );
        print_ratio("cold_sync_vs_iroh_docs", sync.timing.wall / iroh_sync.wall);
    }
    Ok(())
}
