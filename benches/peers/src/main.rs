//! Benchmarks that compare interbot with other systems. `README.md` describes the method.

mod handshake;
mod posts;
mod restart;
mod store;

use std::process::ExitCode;

use rustix::time::{ClockId, clock_gettime};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: cargo run --release -- COMPARISON

comparisons:
  handshake  the handshake of a link, against TLS 1.3 in rustls
  posts      posts against gossipsub and NATS, and claims among twenty bots; needs nats-server
  services   writes, calls and claims, against NATS
  memory     both without delay and without the database, which shows its share
  store      bulk write, cold sync and online replica, against iroh-docs
  restart    time and memory of a restart, against iroh-docs; needs 3 GB of disk space";

fn main() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["handshake"] => handshake::compare()?,
        ["posts"] => posts::compare_posts(),
        ["services"] => posts::compare_services(),
        ["memory"] => posts::compare_without_database(),
        ["store"] => store::compare()?,
        ["restart"] => restart::measure_all()?,
        [restart::CHILD_ARGUMENT, dir] => restart::child(dir)?,
        #[cfg(feature = "iroh-docs")]
        [restart::iroh::CHILD_ARGUMENT, dir] => restart::iroh::child(dir)?,
        _ => {
            eprintln!("{USAGE}");
            return Ok(ExitCode::from(2));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints an absolute measurement, whose `name` ends with its unit.
fn print_figure(name: &str, value: f64) {
    println!("figure {name} {value:.3}");
}

fn print_ratio(name: &str, value: f64) {
    println!("ratio {name} {value:.3}");
}

/// Returns the CPU time of all threads of this process.
fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Returns the number after `field` in the file `/proc/self/{file}`.
fn process_statistic(file: &str, field: &str) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/self/{file}"))?;
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(field)?.split_whitespace().next())
        .ok_or_else(|| format!("/proc/self/{file} has no {field}"))?;
    Ok(value.parse()?)
}
