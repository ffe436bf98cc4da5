//! Measures the restart of a bot with a large store, and the latency of writes while it is in use.
//!
//! Each restart runs in a new process, so that its memory can be read from `/proc`.

#[cfg(feature = "iroh-docs")]
pub(crate) mod iroh;

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use interbot::data::Quota;
use interbot::prelude::*;
use interbot_host::Builder;

use crate::{Result, cpu_seconds, print_figure, print_ratio, process_statistic};

/// The argument with which the benchmark runs itself to measure one restart.
pub(crate) const CHILD_ARGUMENT: &str = "restart-child";
/// Number of restarts per store. The one with the median time is reported.
const RESTARTS: usize = 5;
/// Size in bytes of the values that are written with one request.
const BATCH_BYTES: usize = 1 << 20;

/// The content of a store.
struct Workload {
    name: &'static str,
    entries: usize,
    value_len: usize,
    /// How often each key is written.
    versions: u8,
}

const WRITTEN_ONCE: Workload = Workload {
    name: "5000x100",
    entries: 5_000,
    value_len: 100,
    versions: 1,
};
const REWRITTEN: Workload = Workload {
    name: "5000x100_rewritten",
    versions: 65,
    ..WRITTEN_ONCE
};
const MANY_VALUES: Workload = Workload {
    name: "100000x100",
    entries: 100_000,
    value_len: 100,
    versions: 1,
};
const LARGE_VALUES: Workload = Workload {
    name: "15400x65000",
    entries: 15_400,
    value_len: 65_000,
    versions: 1,
};

impl Workload {
    fn entry(&self, index: usize, version: u8) -> (String, String) {
        let mut value = format!("{version} {index} ");
        value.extend(std::iter::repeat_n('x', self.value_len - value.len()));
        (key(index), value)
    }
}

fn key(index: usize) -> String {
    format!("key{index:08}")
}

async fn start(dir: &Path) -> Result<Bot> {
    let builder = Builder::new(dir).fixed_members("restart", Vec::<BotId>::new());
    let builder = builder.configure(|options| options.quota = Quota::new(1_000_000, 4 << 30));
    Ok(builder.start().await?)
}

fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(future)
}

/// Fills the store, then overwrites or deletes up to 2,000 values, one at a time. Returns the
/// longest that one of those writes took, in seconds.
async fn populate(dir: &Path, workload: &Workload) -> Result<f64> {
    let bot = start(dir).await?;
    let values = bot.map::<String>("bench");
    let indices: Vec<usize> = (0..workload.entries).collect();
    for version in 0..workload.versions {
        for batch in indices.chunks(BATCH_BYTES / workload.value_len) {
            let entries = batch.iter().map(|&index| workload.entry(index, version));
            assert_eq!(values.put_many(entries).await?.rejected, []);
        }
    }
    let mut slowest = 0_f64;
    for index in 1..=workload.entries.min(20_000) / 10 {
        let ((key, value), started) = (workload.entry(index, workload.versions), Instant::now());
        if index % 2 == 0 {
            values.put(&key, &value).await?;
        } else {
            values.delete(&key).await?;
        }
        slowest = slowest.max(started.elapsed().as_secs_f64());
    }
    // A restart must not be fast because the history is gone.
    let history = values.history(&key(0)).await?;
    assert_eq!(history.len(), usize::from(workload.versions));
    bot.stop().await?;
    Ok(slowest)
}

/// Starts the bot in `dir` and reads one value, and prints what that has cost.
pub(crate) fn child(dir: &str) -> Result {
    block_on(async {
        let started = Instant::now();
        let bot = start(Path::new(dir)).await?;
        bot.map::<String>("bench")
            .get(&key(0))
            .await?
            .ok_or("the value is missing")?;
        print_costs(started)?;
        Ok(bot.stop().await?)
    })
}

/// Prints the elapsed and CPU time in seconds, and the peak and current resident memory in
/// megabytes.
fn print_costs(started: Instant) -> Result {
    let elapsed = started.elapsed().as_secs_f64();
    let cpu = cpu_seconds();
    let megabytes = |field| process_statistic("status", field).map(|kib| kib * 1024.0 / 1e6);
    let (peak, current) = (megabytes("VmHWM:")?, megabytes("VmRSS:")?);
    println!("{elapsed} {cpu} {peak} {current}");
    Ok(())
}

/// Runs the child that `argument` selects in a new process, and returns the numbers that it prints.
fn restart(argument: &str, dir: &Path) -> Result<[f64; 4]> {
    let output = Command::new(std::env::current_exe()?)
        .arg(argument)
        .arg(dir)
        .output()?;
    let numbers = str::from_utf8(&output.stdout)?
        .split_whitespace()
        .map(str::parse);
    let numbers: Vec<f64> = numbers.collect::<std::result::Result<_, _>>()?;
    Ok(numbers
        .try_into()
        .map_err(|_| String::from_utf8_lossy(&output.stderr))?)
}

/// Measures a workload, with the store in the temporary directory. Returns the time of a restart in
/// seconds, and its memory in megabytes.
fn measure(workload: &Workload) -> Result<(f64, f64)> {
    let dir = tempfile::tempdir()?;
    let slowest_write = block_on(populate(dir.path(), workload))?;
    print_figure(&format!("{}_slowest_write_s", workload.name), slowest_write);
    measure_restarts(workload.name, CHILD_ARGUMENT, dir.path())
}

/// Prints the figures of the restart with the median time, and returns its time and memory.
fn measure_restarts(name: &str, argument: &str, dir: &Path) -> Result<(f64, f64)> {
    let mut restarts = (0..RESTARTS)
        .map(|_| restart(argument, dir))
        .collect::<Result<Vec<_>>>()?;
    restarts.sort_by(|a, b| a[0].total_cmp(&b[0]));
    let [elapsed, cpu, peak, current] = restarts[RESTARTS / 2];
    for (metric, value) in [
        ("first_read_s", elapsed),
        ("cpu_s", cpu),
        ("memory_mb", current),
        ("peak_memory_mb", peak),
    ] {
        print_figure(&format!("{name}_{metric}"), value);
    }
    Ok((elapsed, current))
}

/// Compares the restart of a store whose keys have a long history with that of one without, and
/// that of a large store with iroh-docs.
pub(crate) fn measure_all() -> Result {
    let (time_once, memory_once) = measure(&WRITTEN_ONCE)?;
    let (time, memory) = measure(&REWRITTEN)?;
    print_ratio("restart_time_rewritten_vs_once", time / time_once);
    print_ratio("restart_memory_rewritten_vs_once", memory / memory_once);

    measure(&LARGE_VALUES)?;

    #[cfg_attr(not(feature = "iroh-docs"), expect(unused_variables))]
    let (time, memory) = measure(&MANY_VALUES)?;
    #[cfg(feature = "iroh-docs")]
    {
        let (iroh_time, iroh_memory) = iroh::measure()?;
        print_ratio("restart_time_vs_iroh_docs", time / iroh_time);
        print_ratio("restart_memory_vs_iroh_docs", memory / iroh_memory);
    }
    Ok(())
}
