//! A WS2P node that follows the Duniter blockchain of its peers, serves their requests, and relays
//! their signed documents and chain tip announcements (HEADs).
//!
//! See the package's README for usage.

mod chain;
mod follower;
mod options;
mod pool;
mod report;
mod sockets;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use interbot::LinkId;
use interbot::crypto::RustCrypto;
use interbot_ws2p::{
    DisconnectReason, Endpoint, EndpointV2, PubKey, V2Config, Ws2p, Ws2pAction, Ws2pConfig,
    Ws2pEvent, Ws2pId,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

use crate::follower::Follower;
use crate::options::Options;
use crate::report::Reporter;
use crate::sockets::{Clock, Input, V2_PATH, Writer};

/// Capacity of the input queue. When it is full, the socket tasks wait.
const INPUT_QUEUE_CAPACITY: usize = 256;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(reason) => {
            eprintln!("{reason}");
            std::process::exit(2);
        }
    };
    if let Err(reason) = run(options).await {
        eprintln!("error: {reason}");
        std::process::exit(1);
    }
}

async fn run(options: Options) -> Result<(), String> {
    let Options {
        identity,
        currency,
        listen,
        dial,
        dial_v2,
        enable_v2,
        plaintext,
        blocks,
        is_json,
    } = options;
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| format!("cannot read random bytes: {error}"))?;
    // This program runs one node per key, so a WS2PID derived from the key is unique and stable.
    let key = PubKey::from_identity(&identity);
    let id = Ws2pId(u32::from_be_bytes(
        *key.as_bytes()
            .first_chunk()
            .expect("a key has more than 4 bytes"),
    ));
    let listener = match listen {
        Some(address) => Some(
            TcpListener::bind(address)
                .await
                .map_err(|error| format!("cannot listen on {address}: {error}"))?,
        ),
        None => None,
    };
    let address = listener
        .as_ref()
        .and_then(|listener| listener.local_addr().ok());
    let mut config = Ws2pConfig::new(&currency, id);
    // A wildcard address cannot be advertised.
    let public = address.filter(|address| !address.ip().is_unspecified());
    if enable_v2 {
        let mut v2 = V2Config::default();
        v2.endpoints.extend(public.map(endpoint_v2));
        v2.dial_plaintext = plaintext;
        v2.accept_plaintext = plaintext;
        config.v2 = Some(v2);
    }
    config.endpoints.extend(public.map(|address| Endpoint {
        is_tor: false,
        version: None,
        node: id,
        host: address.ip().to_string(),
        port: address.port(),
        path: String::new(),
    }));
    // Allow one outbound link for each configured address.
    config.outbound.max_links = config.outbound.max_links.max(dial.len() + dial_v2.len());
    let clock = Clock::start();
    let (inputs, mut queue) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let mut host = Host {
        node: Ws2p::new(Arc::new(RustCrypto), &identity, config, seed, clock.now()),
        reporter: Reporter::new(is_json),
        follower: Follower::default(),
        writers: HashMap::new(),
        configured: dial
            .iter()
            .chain(&dial_v2)
            .map(|url| (url.clone(), None))
            .collect(),
        dialled: HashMap::new(),
        inputs: inputs.clone(),
        clock,
    };
    if let Some(address) = address {
        host.reporter.listening(&address.to_string(), &key);
    }
    if let Some(listener) = listener {
        tokio::spawn(sockets::accept(listener, inputs));
    }
    host.follower
        .load_blocks(clock.now(), &mut host.node, blocks);
    for url in &dial {
        host.node.dial(clock.now(), url);
    }
    for url in dial_v2 {
        host.follower.fetch_from(clock.now(), &mut host.node, url);
    }
    host.drain();
    let mut refresh = tokio::time::interval(Duration::from_secs(600));
    // Create the future once, so that a signal between two iterations is not lost.
    let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            Some(input) = queue.recv() => host.handle_input(input),
            () = clock.sleep_until(host.node.wake_at()) => host.node.handle_timeout(clock.now()),
            _ = refresh.tick() => host.follower.request_tips(clock.now(), &mut host.node),
            _ = &mut interrupt => return Ok(()),
        }
        host.drain();
    }
}

/// Returns the version 2 endpoint that advertises `address`.
fn endpoint_v2(address: SocketAddr) -> EndpointV2 {
    let V2Config { features, .. } = V2Config::default();
    let (ip_v4, ip_v6) = match address.ip() {
        IpAddr::V4(ip) => (Some(ip), None),
        IpAddr::V6(ip) => (None, Some(ip)),
    };
    EndpointV2 {
        api: "WS2P".into(),
        version: 2,
        network_features: vec![EndpointV2::WEBSOCKET],
        api_features: vec![features],
        ip_v4,
        ip_v6,
        port: address.port(),
        path: Some(V2_PATH.trim_start_matches('/').into()),
        ..EndpointV2::default()
    }
}

/// Connects the state machine to the sockets, the chain and the output.
struct Host {
    node: Ws2p,
    reporter: Reporter,
    follower: Follower,
    writers: HashMap<LinkId, Writer>,
    /// The peer addresses given on the command line, each with the connection failure that was last
    /// printed for it, if any.
    configured: HashMap<String, Option<DisconnectReason>>,
    dialled: HashMap<LinkId, String>,
    inputs: mpsc::Sender<Input>,
    clock: Clock,
}

impl Host {
    fn handle_input(&mut self, input: Input) {
        let now = self.clock.now();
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
            Input::Text(link, text) => self.node.handle_text(now, link, &text),
            Input::Binary(link, bytes) => self.node.handle_binary(now, link, &bytes),
            Input::Closed(link) => {
                self.writers.remove(&link);
                self.node.handle_disconnected(now, link);
            }
        }
    }

    /// Executes all pending actions of the state machine.
    fn drain(&mut self) {
        while let Some(action) = self.node.poll() {
            match action {
                Ws2pAction::Dial { link, url } => {
                    if self.configured.contains_key(&url) {
                        self.dialled.insert(link, url.clone());
                    }
                    self.writers
                        .insert(link, sockets::dial(link, url, self.inputs.clone()));
                }
                Ws2pAction::Send { link, text } => self.send(link, Message::text(&*text)),
                Ws2pAction::SendBinary { link, bytes } => {
                    self.send(link, Message::binary(bytes.to_vec()))
                }
                Ws2pAction::Close { link, is_abrupt } => {
                    if let Some(writer) = self.writers.remove(&link) {
                        writer.close(is_abrupt);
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
                        self.clock.now(),
                        link,
                        &request,
                        query,
                        &self.follower.chain,
                    );
                }
                Ws2pAction::Notify(event) => self.handle_event(event),
            }
        }
    }

    fn send(&mut self, link: LinkId, frame: Message) {
        if self
            .writers
            .get(&link)
            .is_some_and(|writer| !writer.send(frame))
        {
            // The peer is not reading and its send queue is full.
            self.writers.remove(&link);
            self.node.handle_disconnected(self.clock.now(), link);
        }
    }

    /// Prints why a dial failed, unless the previous dial to that address failed for the same
    /// reason.
    fn report_dial_failure(&mut self, url: Option<String>, reason: DisconnectReason) {
        let Some(url) = url else { return };
        if self.configured.insert(url.clone(), Some(reason)) != Some(Some(reason)) {
            report::dial_failure(&url, reason);
        }
    }

    fn handle_event(&mut self, event: Ws2pEvent) {
        match &event {
            Ws2pEvent::Connected {
                key, is_dialled, ..
            } => self.reporter.connected(key, *is_dialled),
            Ws2pEvent::Disconnected { link, key, reason } => {
                let url = self.dialled.remove(link);
                match key {
                    Some(key) => self.reporter.closed(key),
                    None => self.report_dial_failure(url, *reason),
                }
            }
            Ws2pEvent::Head { head, .. } => self.reporter.head(head, &self.node),
            _ => {}
        }
        let (now, reporter) = (self.clock.now(), &mut self.reporter);
        self.follower
            .handle_event(now, &mut self.node, event, |document| {
                reporter.document(document)
            });
    }
}
