//! A terminal client for one ptpchat channel.
//!
//! Each line on standard input is sent as a message. Events go to standard output, as text or as
//! JSON lines.

mod net;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufRead, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use clap::{Parser, ValueEnum};
use interbot::crypto::RustCrypto;
use interbot::{Identity, Now};
use interbot_ptpchat::{
    ChatNode, ChatTransport, Ptpchat, PtpchatAction as Action, PtpchatConfig, PtpchatEvent as Event,
};
use net::{Input, Net};
use serde_json::{Value, json};

/// Maximum number of buffered input lines, and of pending join requests.
const MAX_PENDING: usize = 100;
/// The target number of directly connected peers. The node looks for more while it has fewer.
const TARGET_NEIGHBOURS: usize = 8;
/// How long the node keeps running after Ctrl-C, to tell the other members that it is leaving the
/// channel.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Chat in a ptpchat channel. Each line on standard input is a message. Ctrl-C leaves the channel.
#[derive(Parser)]
struct Args {
    /// The transport protocol, which must be the same on all nodes.
    #[arg(long, value_enum, default_value = "udp")]
    transport: Transport,
    /// The local address to listen on.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// The address of another node; may be repeated. One is enough to discover the rest.
    #[arg(long, value_name = "IP:PORT")]
    dial: Vec<SocketAddr>,
    /// The name that other users see (ASCII letters and digits).
    #[arg(long)]
    name: String,
    /// The secret key file, which is created if missing. Without it, each start uses a new
    /// identity.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// The channel to join.
    #[arg(long, value_name = "CHANNEL")]
    join: String,
    /// Use a closed channel, which only its members can read.
    #[arg(long)]
    closed: bool,
    /// Admit a node to the closed channel only on `/admit NODE`. By default all nodes are admitted.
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

/// Connects the state machine to the sockets and the terminal.
struct Chat {
    args: Args,
    node: Ptpchat,
    net: Net,
    start: Instant,
    /// Chat messages that the user typed while the channel had no other member, and that wait to be
    /// sent.
    pending_lines: VecDeque<String>,
    /// Nodes that asked to join the closed channel, and are waiting for the user's `/admit`
    /// command.
    join_requests: Vec<ChatNode>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(Args::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Reads the identity from `file`, or generates one and saves it there if the file does not exist.
/// Without a file, returns a temporary identity.
fn load_identity(file: Option<&Path>) -> Result<Identity, Box<dyn std::error::Error>> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)?;
    let new = Identity::from_seed(key);
    let Some(file) = file else { return Ok(new) };
    let mut options = File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let identity = match options.open(file) {
        Ok(mut out) => {
            let written = out
                .write_all(new.secret_text().as_bytes())
                .and_then(|()| out.sync_all());
            if written.is_err() {
                // Remove a partial file, or every later start would fail.
                let _ = fs::remove_file(file);
            }
            written.map(|()| new)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => fs::read_to_string(file)
            .and_then(|text| Identity::from_secret_text(text.trim()).map_err(io::Error::other)),
        Err(error) => Err(error),
    };
    Ok(identity
        .map_err(|error| format!("cannot read or create key file {}: {error}", file.display()))?)
}

async fn run(args: Args) -> Result<(), Box<dyn std::error::Error>> {
    let identity = load_identity(args.key.as_deref())?;
    let start = Instant::now();
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    let transport = match args.transport {
        Transport::Udp => ChatTransport::Udp,
        Transport::Tcp => ChatTransport::Tcp,
    };
    let net = match args.transport {
        Transport::Udp => Net::udp(args.listen).await,
        Transport::Tcp => Net::tcp(args.listen).await,
    };
    let net = net.map_err(|error| format!("cannot listen on {}: {error}", args.listen))?;
    let mut config = PtpchatConfig::new(transport, &args.name);
    config.target_neighbours = TARGET_NEIGHBOURS;
    let node = Ptpchat::new(Arc::new(RustCrypto), &identity, config, seed, now(start));
    let mut chat = Chat {
        args,
        node,
        net,
        start,
        pending_lines: VecDeque::new(),
        join_requests: Vec::new(),
    };
    chat.start_chat()?;

    let (line_sender, mut lines) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            if line_sender.blocking_send(line).is_err() {
                break;
            }
        }
    });
    // Create the future once, so that a signal between two iterations is not lost.
    let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        chat.execute_actions().await?;
        let wake_at = chat.start + Duration::from_nanos(chat.node.wake_at().as_nanos());
        tokio::select! {
            input = chat.net.next() => chat.handle_input(input),
            Some(line) = lines.recv() => chat.handle_line(line)?,
            () = tokio::time::sleep_until(wake_at.into()) => chat.node.handle_timeout(now(start)),
            _ = &mut interrupt => break,
        }
    }
    chat.node.leave(now(start), &chat.args.join)?;
    let end = tokio::time::Instant::now() + SHUTDOWN_GRACE;
    loop {
        chat.execute_actions().await?;
        let wake_at = chat.start + Duration::from_nanos(chat.node.wake_at().as_nanos());
        tokio::select! {
            input = chat.net.next() => chat.handle_input(input),
            () = tokio::time::sleep_until(wake_at.into()) => chat.node.handle_timeout(now(start)),
            () = tokio::time::sleep_until(end) => return Ok(()),
        }
    }
}

/// Reads the monotonic clock and the wall clock.
fn now(start: Instant) -> Now {
    let nanos = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
    Now {
        instant: interbot::Instant::from_nanos(nanos),
        wall: SystemTime::now().into(),
    }
}

impl Chat {
    /// Reports the local address, dials the configured peers, and joins the channel.
    fn start_chat(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let (local, address) = (self.node.local_node().clone(), self.net.local_addr()?);
        let message = format!("listening on {address} as {} ({})", local.name, local.id);
        self.emit(
            "listening",
            json!({"node_id": local.id.to_string(), "address": address.to_string()}),
            &message,
        )?;
        for address in self.args.dial.clone() {
            self.node.dial(now(self.start), address);
        }
        Ok(self
            .node
            .join(now(self.start), &self.args.join, self.args.closed)?)
    }

    fn handle_input(&mut self, input: Input) {
        let now = now(self.start);
        match input {
            Input::Datagram(from, bytes) => self.node.handle_datagram(now, from, &bytes),
            Input::Connected(peer) => self.node.handle_connected(now, peer),
            Input::Bytes(peer, bytes) => self.node.handle_bytes(now, peer, &bytes),
            Input::Disconnected(peer) => self.node.handle_disconnected(now, peer),
        }
    }

    /// Executes all pending actions of the state machine.
    async fn execute_actions(&mut self) -> io::Result<()> {
        while let Some(action) = self.node.poll() {
            match action {
                Action::Send(to, bytes) => {
                    if !self.net.send(to, bytes).await {
                        self.node.handle_disconnected(now(self.start), to);
                    }
                }
                Action::Connect(to) => self.net.connect(to),
                Action::Disconnect(peer) => self.net.disconnect(peer),
                Action::Notify(event) => self.handle_event(event)?,
            }
        }
        Ok(())
    }

    /// Handles a line from standard input: `/admit`, or a text to send.
    fn handle_line(&mut self, line: String) -> io::Result<()> {
        if let Some(target) = line.strip_prefix("/admit ").filter(|_| self.args.ask) {
            let is_target = |node: &ChatNode| {
                node.id.to_string() == target.trim() || *node.name == *target.trim()
            };
            let Some(index) = self.join_requests.iter().position(is_target) else {
                let reason = "no node with that name or id has asked to join";
                return self.emit("refused", json!({"why": reason}), reason);
            };
            let node = self.join_requests.remove(index);
            self.admit(node);
        } else if !line.trim().is_empty() {
            match self.node.send_text(now(self.start), &self.args.join, &line) {
                Ok(copies) if copies.is_empty() && self.pending_lines.len() < MAX_PENDING => {
                    self.pending_lines.push_back(line)
                }
                Ok(_) => {}
                Err(error) => {
                    return self.emit(
                        "refused",
                        json!({"why": error.to_string()}),
                        &error.to_string(),
                    );
                }
            }
        }
        Ok(())
    }

    /// Admits `node` to the closed (members-only) chat channel. This cannot fail, because the
    /// client only receives join requests for the channel that it is in.
    fn admit(&mut self, node: ChatNode) {
        let _ = self.node.admit(now(self.start), &self.args.join, &node);
    }

    fn handle_event(&mut self, event: Event) -> io::Result<()> {
        match event {
            Event::NeighbourUp(node, version) => {
                let message = format!("{} connected ({version})", display_name(&node));
                self.emit(
                    "node",
                    json!({"node_id": node.id.to_string(), "version": version}),
                    &message,
                )
            }
            Event::NeighbourDown(node) => self.emit(
                "gone",
                json!({"node_id": node.id.to_string()}),
                &format!("{} disconnected", display_name(&node)),
            ),
            Event::MembersChanged(channel, members) => {
                let ids: Vec<String> = members.iter().map(|node| node.id.to_string()).collect();
                let message = format!(
                    "members of {channel}: {}",
                    members
                        .iter()
                        .map(display_name)
                        .collect::<Vec<_>>()
                        .join(", ")
                );
                self.emit(
                    "channel",
                    json!({"channel": channel, "members": ids}),
                    &message,
                )?;
                if members.len() > 1 {
                    for line in std::mem::take(&mut self.pending_lines) {
                        self.handle_line(line)?;
                    }
                }
                Ok(())
            }
            Event::JoinRequested(channel, node) if self.args.ask => {
                if self.join_requests.contains(&node) {
                    return Ok(());
                }
                self.join_requests.push(node.clone());
                if self.join_requests.len() > MAX_PENDING {
                    self.join_requests.remove(0);
                }
                let message = format!(
                    "{} asks to join {channel}; type /admit {} to accept",
                    display_name(&node),
                    node.id
                );
                let (id, name) = (node.id.to_string(), &*node.name);
                let fields = json!({"channel": channel, "node_id": id, "name": name});
                self.emit("asks", fields, &message)
            }
            Event::JoinRequested(_, node) => {
                self.admit(node);
                Ok(())
            }
            Event::Message {
                channel,
                from,
                text,
                time,
            } => {
                let message = format!("<{}> {text}", display_name(&from));
                let fields = json!({
                    "channel": channel,
                    "from": from.id.to_string(),
                    "name": &*from.name,
                    "text": text,
                    "time": time,
                });
                self.emit("message", fields, &message)
            }
            Event::Acked(to, id) if self.args.json => self.emit(
                "acked",
                json!({"node_id": to.id.to_string(), "msg_id": id.to_string()}),
                "",
            ),
            Event::Undelivered(to, id) => {
                let message = format!("a message could not be delivered to {}", display_name(&to));
                self.emit(
                    "undelivered",
                    json!({"node_id": to.id.to_string(), "msg_id": id.to_string()}),
                    &message,
                )
            }
            Event::MessageRejected(from, error) if self.args.json => self.emit(
                "refused",
                json!({"address": from.to_string(), "why": error.to_string()}),
                "",
            ),
            _ => Ok(()),
        }
    }

    /// Prints an event as JSON or as text. Control characters in text are replaced, so that peers
    /// cannot inject terminal escape sequences.
    fn emit(&self, event: &str, mut fields: Value, message: &str) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if self.args.json {
            fields["event"] = event.into();
            return writeln!(out, "{fields}");
        }
        writeln!(out, "{}", message.replace(char::is_control, "\u{fffd}"))
    }
}

/// Returns a node's name, or the start of its id if the name is not known.
fn display_name(node: &ChatNode) -> String {
    if node.name.is_empty() {
        node.id.to_string()[..8].into()
    } else {
        node.name.to_string()
    }
}
