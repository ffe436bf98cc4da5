//! The `interbot` command-line program, which runs and administers one bot.
//!
//! The subcommands `found`, `join` and `run` start a bot with one of two interfaces:
//!
//! - By default, [`run`] reads commands that a person types, and prints events as JSON lines.
//! - With `--json`, [`json_lines`] serves requests from other programs on standard input and on a
//!   Unix socket. `JSON.md` specifies this interface. The subcommands `ask`, `watch` and `page` are
//!   clients of the socket.
//!
//! The other subcommands manage keys and verify proofs of membership decisions ([`files`]), import
//! data ([`import`]), print a systemd unit ([`service`]) and run a demonstration ([`demo`]).
//!
//! The exit status is 0 on success, 2 for invalid arguments or input, and 1 for any other failure.

mod calls;
#[cfg(unix)]
mod connection;
mod data;
mod demo;
mod events;
mod files;
mod import;
mod json_lines;
mod links;
#[cfg(all(unix, feature = "watch"))]
mod look;
mod network;
mod owner;
mod records;
mod run;
mod service;
mod words;

use std::fmt;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};
use interbot::membership::Checkpoint;
use interbot::{BotId, Invitation};
use interbot_host::{Hint, check_address};

const COMMANDS: &str = "Commands on stdin, one a line: `help` lists them. Ctrl-D stops the bot; the end of a file or a pipe does not.";

/// A chat bot that links up with the others of its community.
#[derive(Parser)]
#[command(name = "interbot", bin_name = "interbot")]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Write what the bot does to stderr, from this level up: `warn`, `info`, `debug` or `trace`.
    /// No key and no text of a post is in it.
    #[arg(long, global = true, value_name = "LEVEL", value_parser = ["warn", "info", "debug", "trace"], hide_possible_values = true)]
    log: Option<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Show a community at work: bots on this machine link up, and one publishes a text that all
    /// others get.
    Demo(demo::DemoArgs),
    /// Make a new secret key, and print the bot's id.
    Keygen {
        /// Where to write the key; it must not be there yet.
        file: PathBuf,
    },
    /// Print the id of a key.
    Id {
        /// A key file from `keygen`, or an Ed25519 private key in OpenSSL's PEM format.
        file: PathBuf,
    },
    /// Found a community of one and run its first bot; it then invites others. A bot that knows a
    /// community goes on in that one, with its rules.
    #[command(after_help = COMMANDS)]
    Found(FoundArgs),
    /// Join a community with an invitation, and run the bot.
    #[command(after_help = COMMANDS)]
    Join(JoinArgs),
    /// Run the bot until `quit`, Ctrl-C, Ctrl-D, SIGTERM or SIGHUP. Then it still tries for five
    /// seconds to send what it posted; what nobody took makes the exit status 1.
    #[command(after_help = COMMANDS)]
    Run(RunArgs),
    /// Move data that exists already into a community: the bot starts, shares it, and stops. Values
    /// that are there already are passed over, so that a second run goes on where the first one
    /// stopped.
    Import(import::ImportArgs),
    /// Print a unit with which systemd runs the bot; it takes the options of `run`, and the folder
    /// of a bot that has founded or joined.
    Service(RunArgs),
    /// Ask a running bot one thing, and print its answer as JSON.
    #[cfg(unix)]
    Ask {
        /// The folder of the bot, which runs with --json.
        #[arg(long, value_name = "DIR")]
        folder: PathBuf,
        /// A method from JSON.md, such as `members`, or a whole request, such as
        /// `{"method":"get","namespace":"all","key":"tea"}`.
        request: String,
    },
    /// Look at the community of a running bot in the terminal: its members, proposals, data and
    /// events.
    Watch {
        /// The folder of the bot, which runs with --json.
        #[arg(long, value_name = "DIR")]
        folder: PathBuf,
    },
    /// Show the same in browsers: to read for all who reach the page, and to vote for whoever has
    /// its token.
    Page(PageArgs),
    /// Verify the proof of a decision, offline.
    Verify {
        /// The proof, as written by `explain NUMBER FILE`.
        file: PathBuf,
        /// The id of the community, as `members` shows it.
        #[arg(long, value_name = "ID")]
        community: String,
        /// A checkpoint from a source that you trust, which the proof must contain. It is required
        /// after a recovery. Without it, former voters can forge a proof.
        #[arg(long, value_name = "CHECKPOINT")]
        checkpoint: Option<Checkpoint>,
    },
}

#[derive(Args)]
struct FoundArgs {
    #[command(flatten)]
    bot: BotArgs,
    /// Where to take links, such as `0.0.0.0:7700`; port 0 is any that is free.
    #[arg(long, value_name = "ADDR", value_parser = listen_address)]
    listen: SocketAddr,
    /// The initial rules. With `simple-majority`, the majority of the votes cast decides at the end
    /// of the voting period, and voters that did not vote are removed. With `fixed-threshold`, a
    /// proposal passes only if --threshold percent of all voters approve.
    #[arg(long, default_value = "default", value_parser = ["default", "simple-majority", "fixed-threshold"])]
    preset: String,
    /// How long a proposal stays open, such as `3d` or `10m` [default: 7d].
    #[arg(long, value_name = "DURATION")]
    voting_period: Option<String>,
    /// The percentage of all voters, 51 to 100, that passes a proposal immediately [default: 66].
    #[arg(long, value_name = "PERCENT")]
    threshold: Option<String>,
    /// The number of validators that must be online for any decision [default: 1].
    #[arg(long, value_name = "COUNT")]
    min_available: Option<String>,
    /// This bot's name in the member list, at most 32 bytes.
    #[arg(long, default_value = "")]
    name: String,
    /// What the community is for; everybody who joins can read it.
    #[arg(long, default_value = "", conflicts_with = "json")]
    text: String,
}

#[derive(Args)]
struct JoinArgs {
    /// The invitation: the line that a member's `invite` printed. Other users of this machine can
    /// read it in the list of processes: with `-` it is read from stdin, with `@FILE` from a file.
    #[arg(value_parser = files::read_invitation)]
    line: Invitation,
    #[command(flatten)]
    bot: BotArgs,
    #[command(flatten)]
    listen: ListenArgs,
    /// This bot's name in the member list, at most 32 bytes.
    #[arg(long, default_value = "")]
    name: String,
    /// A message for the voters, at most 256 bytes.
    #[arg(long, value_name = "TEXT", default_value = "")]
    reason: String,
}

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    bot: BotArgs,
    #[command(flatten)]
    listen: ListenArgs,
    /// A fixed list instead of a community that votes: the ids of all bots that are let in, one a
    /// line; `#` starts a comment.
    #[arg(
        long,
        value_name = "FILE",
        requires = "community",
        conflicts_with = "json"
    )]
    members: Option<PathBuf>,
    /// With a fixed list, the community's name, the same for all its bots; who guesses it can
    /// recognise them.
    #[arg(long, value_name = "NAME", requires = "members", value_parser = NonEmptyStringValueParser::new())]
    community: Option<String>,
}

#[derive(Args)]
struct ListenArgs {
    /// Where to take links, such as `0.0.0.0:7700`; port 0 is any that is free.
    #[arg(long, value_name = "ADDR", required_unless_present = "no_listen", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// Take no links, and tell the others so.
    #[arg(long, conflicts_with = "listen")]
    no_listen: bool,
}

#[derive(Args)]
struct PageArgs {
    /// The folder of the bot, which runs with --json.
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// Where browsers find the page. There is no TLS: from elsewhere come through a tunnel, such as
    /// `ssh -L 7780:127.0.0.1:7780 HOST`.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7780", value_parser = listen_address)]
    listen: SocketAddr,
}

#[derive(Args)]
struct BotArgs {
    /// The bot's folder, with its key and its records; both are made where they are missing.
    #[arg(long, value_name = "DIR", required_unless_present = "key")]
    folder: Option<PathBuf>,
    /// The key's file, for a bot without a folder of its own; one key belongs to one running bot.
    #[arg(long, value_name = "FILE", conflicts_with = "folder")]
    key: Option<PathBuf>,
    /// For programs: requests on stdin, answers and events on stdout, one JSON object a line.
    /// JSON.md has every field. Such a bot finds its neighbours by itself.
    #[arg(long, requires = "folder", conflicts_with_all = ["dial", "find", "plain"])]
    json: bool,
    /// A member to be linked with, such as `bot1…@example.org:7700`; again for more. A community
    /// that votes is remembered with all whom the bot dials.
    #[arg(long, value_name = "ID@ADDR")]
    dial: Vec<PeerAddress>,
    /// Find neighbours by itself, in one tree with all others that do, and stay linked with them
    /// whoever fails.
    #[arg(long)]
    find: bool,
    /// Where others reach this bot, such as `example.org:7700`; by default where it listens.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    address: Option<String>,
    /// Leave TLS away; all bots must agree on it. The links stay encrypted, but show that they are
    /// links of bots.
    #[arg(long)]
    plain: bool,
    /// Where the bot's records are kept; by default beside the key.
    #[arg(long, value_name = "FILE", conflicts_with = "folder")]
    records: Option<PathBuf>,
}

impl BotArgs {
    fn own_folder(&self) -> &Path {
        self.folder
            .as_deref()
            .unwrap_or_else(|| unreachable!("--json requires it"))
    }
}

fn address(text: &str) -> Result<String, String> {
    check_address(text)
        .map(|()| text.to_string())
        .map_err(|error| error.to_string())
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let advice = "write IP:PORT, such as 0.0.0.0:7700 for links from everywhere, or 127.0.0.1:7700 for those of this machine";
    text.parse().map_err(|_| advice.to_string())
}

/// Whom to dial, and where.
#[derive(Clone, Debug)]
struct PeerAddress {
    id: BotId,
    address: String,
}

impl FromStr for PeerAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (id, address) = text
            .split_once('@')
            .ok_or("there is no `@`: write the bot's id, `@`, and HOST:PORT")?;
        check_address(address).map_err(|error| format!("behind the `@`: {error}"))?;
        Ok(Self {
            id: id.parse::<BotId>().map_err(|error| error.with_hint())?,
            address: address.to_string(),
        })
    }
}

/// Why a command failed, and what to do.
#[derive(Debug)]
enum CliError {
    /// What it was given is wrong: exit status 2, as for a wrong command line.
    Input(String),
    /// Something around it is in the way: exit status 1.
    System(String),
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Input(text) | Self::System(text) => f.write_str(text),
        }
    }
}

#[cfg(feature = "logs")]
fn log(level: &str) -> Result<(), CliError> {
    use tracing_subscriber::filter::LevelFilter;
    let level: LevelFilter = level
        .parse()
        .map_err(|error| CliError::Input(format!("--log: {error}")))?;
    tracing_subscriber::fmt()
        .with_max_level(level)
        .with_writer(std::io::stderr)
        .init();
    Ok(())
}

#[cfg(not(feature = "logs"))]
fn log(_: &str) -> Result<(), CliError> {
    let why = "this `interbot` was built without --log: `cargo install --locked --path crates/interbot-cli --features logs` has it";
    Err(CliError::Input(why.to_string()))
}

fn carry_out(cli: Cli) -> Result<(), CliError> {
    cli.log.as_deref().map_or(Ok(()), log)?;
    match cli.command {
        Command::Demo(args) => demo::run(&args),
        Command::Keygen { file } => files::keygen(&file).map(|id| println!("{id}")),
        Command::Id { file } => files::read_key(&file).map(|identity| println!("{}", identity.id())),
        Command::Found(args) => run::found(args),
        Command::Join(args) => run::join(args),
        Command::Run(args) => run::run(args),
        Command::Import(args) => import::run(args),
        Command::Service(args) => service::unit(&args).map(|unit| print!("{unit}")),
        #[cfg(unix)]
        Command::Ask { folder, request } => connection::ask(&folder, &request).map(|answer| println!("{answer}")),
        #[cfg(all(unix, feature = "watch"))]
        Command::Watch { folder } => look::watch(folder),
        #[cfg(all(unix, feature = "watch"))]
        Command::Page(args) => look::page(args),
        #[cfg(not(all(unix, feature = "watch")))]
        Command::Watch { .. } | Command::Page(_) => Err(CliError::Input(
            "this `interbot` was built without `watch` and `page`, which are for Unix: `cargo install --locked --path crates/interbot-cli --features watch` has \
             them"
                .to_string(),
        )),
        Command::Verify { file, community, checkpoint } => {
            files::verify(&file, &community, checkpoint).map(|told| println!("{told}"))
        }
    }
}

fn main() -> ExitCode {
    let Err(refusal) = carry_out(Cli::parse()) else {
        return ExitCode::SUCCESS;
    };
    // A closed terminal is no reason to panic.
    let _ = writeln!(std::io::stderr(), "error: {refusal}");
    ExitCode::from(match refusal {
        CliError::Input(_) => 2,
        CliError::System(_) => 1,
    })
}
