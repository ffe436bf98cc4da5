//! Scripted scenarios with real bots on loopback sockets, all in one process.
//!
//! - `--votes` demonstrates join/leave voting.
//! - `--data` demonstrates Merkle-tree data sync.
//! - `--kill` demonstrates peer discovery, commands, and broadcast during a mass failure.
//!
//! They use only the stable API. Each scenario checks its own results, and exits with a failure
//! status if a check fails. Run one with `cargo run -p community -- --votes`.

mod data;
mod harness;
mod network;
mod votes;

use clap::{ArgGroup, Parser};

/// Runs a scripted scenario with a community of bots on loopback sockets.
#[derive(Parser)]
#[command(group(ArgGroup::new("scenario").required(true)))]
struct Options {
    /// Run the voting scenario: create a community, admit and remove members, and recover
    /// from a lost quorum.
    #[arg(long, group = "scenario")]
    votes: bool,
    /// Run the data sync scenario: download a store, catch up after a crash, and merge concurrent
    /// writes.
    #[arg(long, group = "scenario")]
    data: bool,
    /// Run the failure scenario: form an overlay, then crash this share of the bots at once (at
    /// most 80%).
    #[arg(long, value_name = "PERCENT", value_parser = percent, group = "scenario")]
    kill: Option<u8>,
    /// The number of bots for --kill.
    #[arg(long, default_value_t = 30, requires = "kill", value_parser = clap::value_parser!(u16).range(2..))]
    bots: u16,
    /// The number of entries for --data, from 100 to 1,000,000.
    #[arg(long, default_value_t = 100_000, requires = "data", value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    entries: u32,
    /// The seed for the bots' keys and for the choice of bots to crash. Timing still varies.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Parses a percentage from 0 to 80, with an optional `%` sign.
fn percent(text: &str) -> Result<u8, String> {
    let number = text
        .trim_end_matches('%')
        .parse()
        .ok()
        .filter(|percent| *percent <= 80);
    number.ok_or_else(|| "expected a percentage from 0% to 80%".to_string())
}

#[tokio::main]
async fn main() -> std::process::ExitCode {
    let options = Options::parse();
    let seed = options.seed;
    let result = match options.kill {
        Some(percent) => {
            raise_descriptor_limit();
            network::run(seed, options.bots.into(), percent).await
        }
        None if options.votes => votes::run(seed).await,
        None => data::run(seed, options.entries).await,
    };
    let Err(error) = result else {
        return std::process::ExitCode::SUCCESS;
    };
    eprintln!("community: {error:?}");
    std::process::ExitCode::FAILURE
}

/// Raises the soft limit on open files to the hard limit, because every link needs two sockets.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // A failure is harmless here. If the limit is too low, opening a socket reports it later.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        },
    );
}
