//! A command-line front end for `interbot::sim` that runs scenarios, and shrinks, saves, replays
//! and draws their failures.
//!
//! Run `cargo run --release -p simulator -- --help` for usage.

/// Like `println!`, but exits quietly if standard output is closed.
macro_rules! outln {
    ($($text:tt)*) => { $crate::print_line(format_args!($($text)*)) };
}

mod charts;
mod draw;
mod failure;
mod json;
mod replay;
mod run;
mod speed;
mod svg;
mod trace_timeline;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

/// Simulates communities of bots in virtual time.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a scenario for one or more seeds. Exits with 0 only if all invariants hold.
    Run(RunArgs),
    /// Run random scenarios until one fails or the time is up.
    Soak(SoakArgs),
    /// Replay a saved failing run, or the recorded inputs of one bot.
    Replay(ReplayArgs),
    /// Draw a saved failing run, or the recording of one bot, as a sequence diagram.
    Draw(DrawArgs),
    /// Measure the CPU time and memory that simulated bots use.
    Speed {
        /// Number of bots to simulate.
        #[arg(long, default_value_t = 1000)]
        #[arg(value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
        bots: u32,
        /// Number of posts to broadcast during the measurement, each from a random bot.
        #[arg(long, default_value_t = 100)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        posts: u32,
    },
}

#[derive(Args)]
struct RunArgs {
    /// Scenario file, such as `examples/simulator/scenarios/crash_storm.json`.
    #[arg(required_unless_present = "year")]
    scenario: Option<PathBuf>,
    /// Run the built-in one-year soak scenario with this many founders instead of a file.
    #[arg(long, value_name = "BOTS", conflicts_with = "scenario")]
    #[arg(value_parser = clap::value_parser!(u16).range(2..=1000))]
    year: Option<u16>,
    /// Make the scenario's last founding member Byzantine: it attacks data replication.
    #[arg(long, requires = "year")]
    byzantine: bool,
    /// Random seed of the simulation run.
    #[arg(long, default_value_t = 1, conflicts_with = "seeds")]
    seed: u64,
    /// An inclusive range of seeds, such as `1..1000`.
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    seeds: Option<(u64, u64)>,
    /// Directory in which to save a failing run, with its minimised fault schedule and the bots'
    /// recordings.
    #[arg(long, value_name = "DIR")]
    record: Option<PathBuf>,
    /// Print the result of each simulation run as one JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct ReplayArgs {
    /// The file to replay: a saved failing run (`failure.json`), or the recorded inputs of one bot.
    file: PathBuf,
    /// Stop replaying a recording at this time on the bot's clock.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    until: Option<f64>,
    /// Print each replayed input, and the outputs that the bot produced for it.
    #[arg(long)]
    steps: bool,
    /// Wait for Enter after each replayed input.
    #[arg(long, requires = "steps")]
    pause: bool,
}

#[derive(Args)]
struct DrawArgs {
    /// The file to draw: a saved failing run (`failure.json`), or the recorded inputs of one bot.
    file: PathBuf,
    /// Output file: Mermaid if it ends in `.mmd`, otherwise HTML. For a failing run, charts of link
    /// lifetimes and delivery latencies are written next to it.
    #[arg(short, long, value_name = "OUT.html")]
    out: PathBuf,
    /// Omit events before this time from the diagram.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    from: Option<f64>,
    /// Omit events after this time from the diagram.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    to: Option<f64>,
}

#[derive(Args)]
struct SoakArgs {
    /// How long to keep running simulations, in minutes.
    #[arg(long, default_value_t = 1.0, value_parser = minutes)]
    minutes: f64,
    /// Run this scenario with successive seeds instead of random scenarios.
    #[arg(long)]
    scenario: Option<PathBuf>,
    /// Random seed of the first run. Chosen at random by default.
    #[arg(long)]
    seed: Option<u64>,
    /// Directory in which to save a failing run.
    #[arg(long, value_name = "DIR", default_value = "sim-failures")]
    record: PathBuf,
}

fn seeds(text: &str) -> Result<(u64, u64), String> {
    let error = || format!("expected a range such as `1..1000`, got `{text}`");
    let (from, to) = text.split_once("..").ok_or_else(error)?;
    let (from, to) = (
        from.parse().map_err(|_| error())?,
        to.parse().map_err(|_| error())?,
    );
    if from > to {
        Err(error())
    } else {
        Ok((from, to))
    }
}

fn seconds(text: &str) -> Result<f64, String> {
    let seconds = text
        .parse()
        .ok()
        .filter(|seconds: &f64| seconds.is_finite() && (0.0..=1e10).contains(seconds));
    seconds.ok_or_else(|| format!("expected seconds such as `12.5`, got `{text}`"))
}

fn minutes(text: &str) -> Result<f64, String> {
    let minutes = text
        .parse()
        .ok()
        .filter(|minutes: &f64| minutes.is_finite() && *minutes > 0.0 && *minutes <= 1e6);
    minutes.ok_or_else(|| format!("expected minutes such as `0.5`, got `{text}`"))
}

/// Prints a line, and exits instead of panicking if standard output is closed.
fn print_line(line: std::fmt::Arguments<'_>) {
    if let Err(error) = writeln!(std::io::stdout(), "{line}") {
        if error.kind() != std::io::ErrorKind::BrokenPipe {
            eprintln!("error: standard output: {error}");
        }
        std::process::exit(2);
    }
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Run(args) => run::run(&args),
        Command::Soak(args) => run::soak(&args),
        Command::Replay(args) => replay::replay(&args),
        Command::Draw(args) => draw::draw(&args),
        Command::Speed { bots, posts } => speed::speed(bots as usize, posts),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// The result of a simulator subcommand, which selects the exit status: 0 for `true`, 1 for
/// `false`, and 2 for an error.
type Outcome = Result<bool, Box<dyn std::error::Error>>;
