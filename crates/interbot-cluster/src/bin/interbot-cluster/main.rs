//! Runs the relay or a node of a cluster network.

mod commands;
mod node;
mod output;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, value_parser};
use interbot::api::{Error, ErrorKind};
use interbot::{BotId, CommunityId};
use interbot_cluster::{ClusterConfig, Host, MAX_CLUSTER_SIZE, MAX_NAME_LEN};
use interbot_host::transport::TcpTransport;
use interbot_host::{DataDir, MemoryStorage, reachable_address};
use interbot_os::stdin::read_lines;
use interbot_os::termination_signal;
use serde_json::json;

use crate::node::Node;
use crate::output::Output;

/// Run a network of bots that are grouped into clusters with elected controllers.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Print one JSON object per line.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Run the relay, which refers new nodes to a cluster. A network has one.
    Relay {
        #[command(flatten)]
        common: CommonArgs,
        /// The local address to listen on.
        #[arg(long, value_name = "IP:PORT", default_value = "0.0.0.0:7800")]
        listen: String,
    },
    /// Run a node. It reads commands from standard input; type /help for a list.
    Node(NodeArgs),
}

#[derive(Args)]
struct CommonArgs {
    /// The directory for the key and the stored state. It is created if missing.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The name of the network, which must be the same on the relay and all nodes.
    #[arg(long, value_name = "NAME", default_value = "default")]
    network: String,
}

#[derive(Args)]
struct NodeArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// The name that other nodes see: 1 to 32 ASCII letters and digits.
    #[arg(long, value_parser = parse_name)]
    name: String,
    /// The relay's id and address, as it prints them.
    #[arg(long, value_name = "ID@HOST:PORT")]
    relay: String,
    /// The local address to listen on. Other nodes must be able to reach the port, also after a
    /// restart.
    #[arg(long, value_name = "IP:PORT", default_value = "0.0.0.0:7801")]
    listen: String,
    /// The size to which the cluster may grow while this node is its controller.
    #[arg(long, value_name = "N", default_value_t = 32,
          value_parser = value_parser!(u8).range(1..=MAX_CLUSTER_SIZE as i64))]
    max_members: u8,
    /// The controller's lease, which must be the same on all nodes. Failover takes about this long.
    #[arg(long, value_name = "SECONDS", default_value_t = 30,
          value_parser = value_parser!(u64).range(1..=3_600))]
    lease: u64,
    /// Allow more than four members per IP address, and count all their ballots. This weakens key
    /// lookups, so use it only in a private network.
    #[arg(long)]
    shared_addresses: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run(Cli::parse()).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error:#}");
    ExitCode::FAILURE
}

async fn run(Cli { command, json }: Cli) -> Result<(), Error> {
    let output = Output { json };
    let stop = termination_signal().map_err(|error| Error::new(ErrorKind::Io, error))?;
    let work = async {
        match command {
            Command::Relay { common, listen } => run_relay(common, &listen, output).await,
            Command::Node(args) => run_node(args, output).await,
        }
    };
    tokio::select! {
        result = work => result,
        () = stop => Ok(()),
    }
}

async fn run_relay(args: CommonArgs, listen: &str, output: Output) -> Result<(), Error> {
    let (transport, local) = bind(listen)?;
    let dir = DataDir::open_or_create(&args.data_dir)?;
    let config = ClusterConfig::new(CommunityId::from_name(&args.network), None, "relay", 0);
    // The relay stores nothing but its key.
    let mut host = Host::start(config, dir.identity(), transport, MemoryStorage::default())?;

    let id = dir.identity().id();
    let relay = format!("{id}@{}", reachable_address(local).unwrap_or(local));
    output.emit(
        "listening",
        json!({"id": id.to_string(), "address": local.to_string(), "relay": relay}),
        &format!("listening on {local}\nstart nodes with --relay {relay}"),
    )?;

    loop {
        host.next_event().await?;
    }
}

async fn run_node(args: NodeArgs, output: Output) -> Result<(), Error> {
    let relay = resolve_relay(&args.relay).await?;
    let (transport, local) = bind(&args.listen)?;
    let dir = DataDir::open_or_create(&args.common.data_dir)?;

    let network = CommunityId::from_name(&args.common.network);
    let mut config = ClusterConfig::new(network, Some(relay), &args.name, 0);
    config.max_members = args.max_members.into();
    config.lease = Duration::from_secs(args.lease);
    config.checks_addresses = !args.shared_addresses;
    let host = Host::start(config, dir.identity(), transport, dir.storage()?)?;

    let id = dir.identity().id();
    output.emit(
        "listening",
        json!({"id": id.to_string(), "address": local.to_string()}),
        &format!("listening on {local} as {id}; type /help for the commands"),
    )?;
    Node::new(host, id, output).run(read_lines(1)).await
}

fn bind(address: &str) -> Result<(TcpTransport, SocketAddr), Error> {
    let transport = TcpTransport::bind(address).map_err(|error| error.context("--listen"))?;
    let local = transport.local_address();
    let local = local.ok_or_else(|| Error::new(ErrorKind::Io, "the listener has no address"))?;
    Ok((transport, local))
}

async fn resolve_relay(text: &str) -> Result<(BotId, SocketAddr), Error> {
    let error = |problem: &dyn std::fmt::Display| {
        invalid(format!("--relay: {problem}")).with_hint("copy the value that the relay prints")
    };
    let (id, address) = text
        .split_once('@')
        .ok_or_else(|| error(&"expected ID@HOST:PORT"))?;
    let id = id.parse().map_err(|problem| error(&problem))?;

    let resolved = tokio::net::lookup_host(address).await;
    let resolved =
        resolved.map_err(|cause| error(&format!("cannot resolve {address}: {cause}")))?;
    // The default listener is IPv4, and peers dial the address that the relay observes.
    let address = resolved.min_by_key(SocketAddr::is_ipv6);
    let address = address.ok_or_else(|| error(&"the host has no address"))?;
    Ok((id, address))
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_valid = (1..=MAX_NAME_LEN).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_valid
        .then(|| name.into())
        .ok_or_else(|| format!("a name has 1 to {MAX_NAME_LEN} ASCII letters and digits"))
}

fn invalid(message: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidArgument, message)
}
