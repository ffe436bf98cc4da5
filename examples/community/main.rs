//! Three stories of bots over real sockets, each line of which is checked as it happens: with
//! `--votes` they found a community, and decide who is in it; with `--data` they share data; with
//! `--kill` they find each other, and go on when many die at once.
//!
//! `cargo run -p community -- --votes`

mod adversary;
mod data;
mod harness;
mod network;
mod votes;

use clap::{ArgGroup, Parser};

/// A community of bots over real sockets, in one process.
#[derive(Parser)]
#[command(group(ArgGroup::new("story").required(true)))]
struct Options {
    /// Tells how a community founds itself, votes members in and out, and catches a cheat; takes a
    /// minute.
    #[arg(long, group = "story")]
    votes: bool,
    /// Tells how bots share data: a newcomer fetches 100,000 entries, two halves that were cut off
    /// from each other merge, and a liar gets nowhere.
    #[arg(long, group = "story")]
    data: bool,
    /// Tells how bots that know one address find each other, run a command on all, and go on when
    /// this share of them dies at once, such as 30%.
    #[arg(long, value_name = "PERCENT", value_parser = percent, group = "story")]
    kill: Option<u8>,
    /// With --kill: so many bots.
    #[arg(long, default_value_t = 30, requires = "kill", value_parser = clap::value_parser!(u16).range(2..))]
    bots: u16,
    /// With --data: so many entries, from 100 to 1,000,000.
    #[arg(long, default_value_t = 100_000, requires = "data", value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    entries: u32,
    /// Bare TCP, no TLS underneath.
    #[arg(long)]
    plain: bool,
    /// Fixes keys and texts (not timing).
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

fn percent(text: &str) -> Result<u8, String> {
    let number = text
        .trim_end_matches('%')
        .parse()
        .ok()
        .filter(|percent| *percent <= 80);
    number.ok_or_else(|| "write a share from 0% to 80%".to_string())
}

#[tokio::main]
async fn main() -> std::process::ExitCode {
    let options = Options::parse();
    let (seed, plain) = (options.seed, options.plain);
    let scenario = match options.kill {
        Some(percent) => {
            raise_descriptor_limit();
            network::run(seed, plain, options.bots.into(), percent).await
        }
        None if options.votes => votes::run(seed, plain).await,
        None => data::run(seed, plain, options.entries).await,
    };
    let Err(error) = scenario else {
        return std::process::ExitCode::SUCCESS;
    };
    eprintln!("community: {error}");
    std::process::ExitCode::FAILURE
}

/// Lets this process have as many sockets as the system allows it.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // Where it fails, the links that find no socket say so.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        },
    );
}
