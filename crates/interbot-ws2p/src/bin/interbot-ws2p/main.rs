//! A WS2P node that follows the Duniter blockchain of its peers, serves their requests, and relays
//! their signed documents and chain tip announcements (HEADs).
//!
//! See the package's README for usage.

mod config;
mod dialler;
mod listener;
mod options;
mod peer_file;
mod report;
mod sockets;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use interbot::LinkId;
use interbot::api::{Error, ErrorKind};
use interbot::crypto::RustCrypto;
use interbot_host::TlsConfig;
use interbot_os::tcp::serve_connections;
use interbot_os::terminal::escape;
use interbot_os::{Clock, random_seed, termination_signal};
use interbot_ws2p::{
    Document, Follower, FollowerEvent, PeerCard, PubKey, Ws2p, Ws2pAction, Ws2pEvent,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_tungstenite::tungstenite::Message;

use crate::dialler::{Dialler, parse_url};
use crate::listener::MAX_HTTP_CONNECTIONS;
use crate::options::Options;
use crate::peer_file::{PeerFile, SAVE_INTERVAL};
use crate::report::Reporter;
use crate::sockets::{Input, Writer};

/// Capacity of the input queue. When it is full, the socket tasks wait. It is small, because an
/// input can have 8 MiB, or cause a response of that size.
const INPUT_QUEUE_CAPACITY: usize = 16;
/// Maximum number of bytes that are queued for all peers together.
const MAX_QUEUED_BYTES: usize = 128 << 20;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // tungstenite uses the default provider for `wss://`. In a build with both, rustls has none.
    Arc::unwrap_or_clone(TlsConfig::crypto_provider())
        .install_default()
        .expect("no provider is installed yet");

    match run(Options::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(options: Options) -> Result<(), Error> {
    let dialler = Dialler {
        policy: options.reachability(),
        proxy: options.tor_proxy,
    };
    let configured = || options.dial.iter().chain(&options.dial_v2);
    for url in configured() {
        check_dialable(dialler, url)?;
    }

    let mut members = options.members()?;
    let blocks = options.blocks()?;
    members.extend(blocks.iter().map(Document::issuer));

    let identity = options.identity()?;
    let key = PubKey::from_identity(&identity);
    let reporter = Reporter::new(options.json);

    let (inputs, mut queue) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let mut local = None;
    if let Some(address) = options.listen {
        local = Some(listen(address, inputs.clone()).await?);
    }
    let config = config::node_config(&options, &key, local)?;
    if let Some(local) = local {
        reporter.listening(&local.to_string(), &key);
    }

    let clock = Clock::start();
    let now = clock.now().instant;
    let mut host = Host {
        node: Ws2p::new(Arc::new(RustCrypto), &identity, config, random_seed(), now),
        reporter,
        follower: Follower::new(now),
        writers: HashMap::new(),
        configured: configured().map(|url| (url.clone(), None)).collect(),
        dialled: HashMap::new(),
        peer_file: None,
        dialler,
        inputs,
        clock,
    };

    host.follower.load_blocks(now, &mut host.node, blocks);

    // Loading a long chain takes a while.
    let now = clock.now().instant;
    host.node.set_members(now, members);
    for url in &options.dial {
        host.follower.add_source(now, &mut host.node, url);
    }
    for url in &options.dial_v2 {
        host.follower.add_source_v2(now, &mut host.node, url);
    }

    if let Some(path) = &options.peers {
        host.peer_file = Some(PeerFile::load(path, now, &mut host.node)?);
        let count = host.node.stored_peers().count();
        if count == 0 && host.configured.is_empty() && local.is_none() {
            return Err(options::invalid_file(path, "no peer to dial")
                .with_hint("add a peer document, or name a first peer with --dial"));
        }
        eprintln!("peers in {}: {count}", path.display());

        let is_card = |line: String| serde_json::from_str::<PeerCard>(&line).is_ok();
        if !options.is_v2_enabled() && host.node.stored_peers().any(is_card) {
            eprintln!("warning: some of them use version 2, and are dialled only with --v2");
        }
    }
    host.drain();

    let mut save = tokio::time::interval(SAVE_INTERVAL);
    save.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Create the future once, so that a signal between two iterations is not lost.
    let stop = termination_signal().map_err(|error| Error::new(ErrorKind::Io, error))?;
    let mut stop = std::pin::pin!(stop);
    loop {
        tokio::select! {
            Some(input) = queue.recv() => host.handle_input(input),
            () = clock.sleep_until(host.node.wake_at()) => {
                host.node.handle_timeout(clock.now().instant);
            }
            () = clock.sleep_until(host.follower.wake_at()) => {
                host.follower.handle_timeout(clock.now().instant, &mut host.node);
            }
            _ = save.tick(), if host.peer_file.is_some() => host.save_peers(),
            () = &mut stop => break,
        }
        host.drain();
    }

    host.save_peers();
    Ok(())
}

/// Fails if the Tor policy rules out `url`, which would otherwise be redialled forever.
fn check_dialable(dialler: Dialler, url: &str) -> Result<(), Error> {
    parse_url(url)
        .and_then(|url| Ok(dialler.route(&url)?))
        .map_err(|reason| {
            Error::new(
                ErrorKind::InvalidArgument,
                format!("cannot dial {url}: {reason}"),
            )
            .with_hint("see --tor-proxy and --tor-policy")
        })?;
    Ok(())
}

/// Starts accepting connections, and returns the address that was bound.
async fn listen(address: SocketAddr, inputs: mpsc::Sender<Input>) -> Result<SocketAddr, Error> {
    let cannot_listen = |error| {
        Error::new(
            ErrorKind::Io,
            format!("cannot listen on {address}: {error}"),
        )
        .with_hint("choose another address with --listen")
    };
    let listener = TcpListener::bind(address).await.map_err(cannot_listen)?;
    let local = listener.local_addr().map_err(cannot_listen)?;

    let serve = move |stream| listener::serve(stream, inputs.clone());
    tokio::spawn(serve_connections(listener, MAX_HTTP_CONNECTIONS, serve));
    Ok(local)
}

/// Connects the state machine to the sockets, the chain and the output.
struct Host {
    node: Ws2p,
    reporter: Reporter,
    follower: Follower,
    writers: HashMap<LinkId, Writer>,
    /// The peer addresses given on the command line, each with the connection failure that was last
    /// printed for it, if any.
    configured: HashMap<String, Option<String>>,
    dialled: HashMap<LinkId, String>,
    peer_file: Option<PeerFile>,
    dialler: Dialler,
    inputs: mpsc::Sender<Input>,
    clock: Clock,
}

impl Host {
    fn handle_input(&mut self, input: Input) {
        let now = self.clock.now().instant;
        match input {
            Input::Accepted(socket, is_v2) => {
                let accept = if is_v2 {
                    Ws2p::handle_accepted_v2
                } else {
                    Ws2p::handle_accepted
                };
                // If too many handshakes are pending, dropping the socket closes it.
                if let Some(link) = accept(&mut self.node, now) {
                    self.writers
                        .insert(link, sockets::run(link, socket, self.inputs.clone()));
                }
            }
            Input::Dialled(link, socket) => {
                // The dial may have been cancelled in the meantime.
                if self.writers.contains_key(&link) {
                    self.writers
                        .insert(link, sockets::run(link, socket, self.inputs.clone()));
                    self.node.handle_dialled(now, link);
                }
            }
            Input::DialFailed(link, cause) => {
                self.report_dial_failure(link, &cause);
                self.handle_input(Input::Closed(link));
            }
            Input::HeadsRequested(reply) => {
                // The client may have gone.
                let _ = reply.send(self.node.heads_json());
            }
            Input::Text(link, text) => self.node.handle_text(now, link, &text),
            Input::Binary(link, bytes) => self.node.handle_binary(now, link, &bytes),
            Input::Closed(link) => {
                self.writers.remove(&link);
                self.node.handle_disconnected(now, link);
            }
        }
    }

    /// Executes all pending actions of the state machine, and prints the follower's events.
    fn drain(&mut self) {
        while let Some(action) = self.node.poll() {
            match action {
                Ws2pAction::Dial { link, url } => {
                    if self.configured.contains_key(&url) {
                        self.dialled.insert(link, url.clone());
                    }
                    self.writers.insert(
                        link,
                        sockets::dial(self.dialler, link, url, self.inputs.clone()),
                    );
                }
                Ws2pAction::Send { link, text } => self.send(link, Message::text(&*text)),
                Ws2pAction::SendBinary { link, bytes } => {
                    self.send(link, Message::binary(bytes.to_vec()))
                }
                Ws2pAction::Close { link, is_abrupt } => {
                    if let Some(writer) = self.writers.get_mut(&link)
                        && (is_abrupt || !writer.close(link, self.inputs.clone()))
                    {
                        self.writers.remove(&link);
                    }
                }
                Ws2pAction::HandleRequest {
                    link,
                    key,
                    request,
                    query,
                } => {
                    self.reporter.request(&key, query.name());
                    self.node.reply_from_store(
                        self.clock.now().instant,
                        link,
                        &request,
                        query,
                        self.follower.store(),
                    );
                }
                Ws2pAction::Notify(event) => self.handle_event(event),
            }
        }

        while let Some(event) = self.follower.poll() {
            match event {
                FollowerEvent::Accepted(document) => self.reporter.document(&document),
                FollowerEvent::Obstructed { key, obstacle } => {
                    report::obstacle(&key, obstacle, !self.configured.is_empty())
                }
                _ => {}
            }
        }
    }

    fn send(&mut self, link: LinkId, frame: Message) {
        if self
            .writers
            .get(&link)
            .is_some_and(|writer| !writer.send(frame))
        {
            self.handle_input(Input::Closed(link));
        }

        while let Some(link) = self.link_to_abort() {
            self.handle_input(Input::Closed(link));
        }
    }

    /// If the send queues exceed their limit, returns the link with the oldest frame (WS-41). The
    /// longest queue would be the wrong choice, because it may be a new response to a peer that
    /// reads.
    fn link_to_abort(&self) -> Option<LinkId> {
        let total: usize = self.writers.values().map(Writer::queued_bytes).sum();
        if total <= MAX_QUEUED_BYTES {
            return None;
        }

        let writers = self.writers.iter();
        let waiting = writers.filter_map(|(link, writer)| Some((writer.waiting_since()?, *link)));
        waiting.min().map(|(_, link)| link)
    }

    /// Prints why a dial failed, unless the previous dial to that address failed for the same
    /// reason.
    fn report_dial_failure(&mut self, link: LinkId, cause: &str) {
        let Some(url) = self.dialled.remove(&link) else {
            return;
        };

        let previous = self.configured.insert(url.clone(), Some(cause.into()));
        if previous.flatten().as_deref() != Some(cause) {
            eprintln!("warning: {url}: {}; retrying", escape(cause));
        }
    }

    fn save_peers(&mut self) {
        if let Some(file) = &mut self.peer_file {
            file.save(&self.node);
        }
    }

    fn handle_event(&mut self, event: Ws2pEvent) {
        match &event {
            Ws2pEvent::Connected {
                link,
                key,
                is_dialled,
            } => {
                self.reporter.connected(key, *is_dialled);
                if self.peer_file.is_some() {
                    self.node.request_peers(self.clock.now().instant, *link);
                }
            }
            Ws2pEvent::Disconnected {
                link,
                key: Some(key),
                ..
            } => {
                if let Some(url) = self.dialled.remove(link) {
                    self.configured.insert(url, None);
                }
                self.reporter.closed(key);
            }
            Ws2pEvent::Disconnected {
                link,
                key: None,
                reason,
            } => {
                self.report_dial_failure(*link, report::describe_failure(*reason));
            }
            Ws2pEvent::Head { head, .. } => self.reporter.head(head),
            _ => {}
        }

        let now = self.clock.now().instant;
        self.follower.handle_event(now, &mut self.node, event);
    }
}
