//! A terminal client for ptpchat.
//!
//! Each line on standard input is a message or a command. Events go to standard output, as text or
//! as JSON lines.

mod chat;
mod commands;
mod dials;
mod net;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use chat::Chat;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Parser, ValueEnum};
use interbot::Identity;
use interbot::api::{Error, ErrorKind};
use interbot::crypto::RustCrypto;
use interbot_os::stdin::{read_lines, refuse_standard_input};
use interbot_os::{Clock, files, random_seed, termination_signal};
use interbot_ptpchat::{ChatTransport, Ptpchat, PtpchatConfig};
use net::Net;

/// The target number of directly connected peers. The node looks for more while it has fewer.
const TARGET_NEIGHBOURS: usize = 8;
/// How long `/quit` waits for messages to be sent and acknowledged.
const QUIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node keeps running before it exits, to tell the other members that it is leaving.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Chat over ptpchat. Each line on standard input is a message; type /help for the commands.
#[derive(Parser)]
#[command(version)]
struct Args {
    /// The transport protocol, which must be the same on all nodes.
    #[arg(long, value_enum, default_value = "udp")]
    transport: Transport,
    /// The local address to listen on.
    #[arg(long, value_name = "IP:PORT", default_value = "0.0.0.0:9001")]
    listen: SocketAddr,
    /// The address of another node; may be repeated. One is enough to discover the rest.
    #[arg(long, value_name = "HOST:PORT")]
    dial: Vec<String>,
    /// The name that other users see (ASCII letters and digits).
    #[arg(long)]
    name: String,
    /// The secret key file, which is created if missing. Without it, each start uses a new
    /// identity.
    #[arg(long, value_name = "FILE")]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_standard_input))]
    key: Option<PathBuf>,
    /// A channel to join at the start.
    #[arg(long, value_name = "CHANNEL")]
    join: Option<String>,
    /// Join closed channels, which only their members can read.
    #[arg(long)]
    closed: bool,
    /// Admit a node to a closed channel only on `/admit ID`. By default all nodes are admitted.
    #[arg(long, requires = "closed")]
    ask: bool,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Transport {
    Udp,
    Tcp,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run(Args::parse()).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error:#}");
    ExitCode::FAILURE
}

fn io_error(message: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Io, message)
}

/// Reads the identity from `file`, or generates one and saves it there if the file does not exist.
/// Without a file, returns a temporary identity.
fn load_identity(file: Option<&Path>) -> Result<Identity, Error> {
    let new = Identity::from_seed(random_seed());
    let Some(file) = file else { return Ok(new) };

    let stored = files::read_or_create_secret(file, new.secret_text().as_bytes());
    let identity = stored.and_then(|bytes| {
        Identity::from_secret_text(String::from_utf8_lossy(&bytes).trim()).map_err(io::Error::other)
    });

    identity.map_err(|error| {
        io_error(format!(
            "cannot read or create key file {}: {error}",
            file.display()
        ))
        .with_hint("name another file with --key, or omit it to use a temporary identity")
    })
}

async fn run(args: Args) -> Result<(), Error> {
    let identity = load_identity(args.key.as_deref())?;
    let dials = dials::resolve(&args.dial, args.listen).await?;

    let (transport, net) = match args.transport {
        Transport::Udp => (ChatTransport::Udp, Net::udp(args.listen).await),
        Transport::Tcp => (ChatTransport::Tcp, Net::tcp(args.listen).await),
    };
    let net = net.map_err(|error| {
        io_error(format!("cannot listen on {}: {error}", args.listen))
            .with_hint("choose another address with --listen")
    })?;
    let address = net.local_addr().map_err(io_error)?;

    let mut config = PtpchatConfig::new(transport, &args.name);
    config.target_neighbours = TARGET_NEIGHBOURS;
    config.port = Some(address.port());
    let clock = Clock::start();
    let mut node = Ptpchat::new(
        Arc::new(RustCrypto),
        &identity,
        config,
        random_seed(),
        clock.now(),
    );

    if let Some(channel) = &args.join {
        node.join(clock.now(), channel, args.closed)
            .map_err(|error| Error::new(ErrorKind::InvalidArgument, error).context("--join"))?;
    }

    let mut chat = Chat::new(args, node, net, clock, dials);
    converse(&mut chat, address)
        .await
        .map_err(|error| io_error(error).context("cannot print"))?;

    if chat.is_quitting && chat.has_failed {
        return Err(io_error("a line was refused, or a message was lost"));
    }
    Ok(())
}

/// Runs the chat until the user quits, and then leaves all channels.
async fn converse(chat: &mut Chat, address: SocketAddr) -> io::Result<()> {
    // Create the future once, so that a signal between two iterations is not lost.
    let mut stop = std::pin::pin!(termination_signal()?);
    chat.start(address)?;

    let mut lines = read_lines(1);
    while !chat.is_quitting {
        chat.execute_actions().await?;
        tokio::select! {
            () = chat.handle_next_input() => {}
            Some(line) = lines.recv() => chat.handle_line(&line)?,
            () = &mut stop => break,
        }
    }

    if chat.is_quitting {
        tokio::select! {
            result = finish_messages(chat) => result?,
            () = tokio::time::sleep(QUIT_TIMEOUT) => {}
            () = stop => {}
        }
    }

    chat.leave_all();
    let end = tokio::time::Instant::now() + SHUTDOWN_GRACE;
    loop {
        chat.execute_actions().await?;
        if tokio::time::timeout_at(end, chat.handle_next_input())
            .await
            .is_err()
        {
            return chat.give_up_unacked();
        }
    }
}

/// Runs the chat until no message is held or unacknowledged. A script enters its message and
/// `/quit` before any other member has been found.
async fn finish_messages(chat: &mut Chat) -> io::Result<()> {
    loop {
        chat.execute_actions().await?;
        if chat.held.is_empty() && chat.unacked.is_empty() {
            return Ok(());
        }
        chat.handle_next_input().await;
    }
}
