//! A bot among the nodes of Duniter: it speaks WS2P with them, follows their chain, answers what they ask, and passes on what they
//! say. The manual's page "talking to Duniter" shows it at work.

mod chain;
mod follow;
mod options;
mod pool;
mod say;
mod sockets;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use interbot::crypto::Pure;
use interbot::{Instant, LinkId};
use interbot_ws2p::{
    Endpoint, EndpointV2, LinkEnd, PubKey, V2Config, Ws2p, Ws2pAction, Ws2pConfig, Ws2pEvent,
    Ws2pId,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

use follow::Follower;
use options::Options;
use say::Voice;
use sockets::{Clock, Input, V2_PATH, Writer};

/// Inputs that wait at most: whoever sends more waits, too.
const QUEUE: usize = 256;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let options = match Options::read(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(why) => {
            eprintln!("{why}");
            std::process::exit(2);
        }
    };
    if let Err(why) = run(options).await {
        eprintln!("error: {why}");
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
        speaks_v2,
        is_clear,
        blocks,
        is_json,
    } = options;
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| format!("no randomness: {error}"))?;
    // One key has one node here, so its id may follow from the key and stays the same.
    let key = PubKey::of(&identity);
    let id = Ws2pId(u32::from_be_bytes(
        *key.as_bytes().first_chunk().expect("a key is longer"),
    ));
    let listener = match listen {
        Some(address) => Some(
            TcpListener::bind(address)
                .await
                .map_err(|error| format!("cannot listen at {address}: {error}"))?,
        ),
        None => None,
    };
    let address = listener
        .as_ref()
        .and_then(|listener| listener.local_addr().ok());
    let mut config = Ws2pConfig::new(&currency, id);
    // Others cannot dial "any address".
    let public = address.filter(|address| !address.ip().is_unspecified());
    config.v2 = speaks_v2.then(|| V2Config {
        endpoints: public.map(endpoint_v2).into_iter().collect(),
        dials_in_clear: is_clear,
        takes_clear: is_clear,
        ..V2Config::default()
    });
    config.endpoints.extend(public.map(|address| Endpoint {
        is_tor: false,
        version: None,
        node: id,
        host: address.ip().to_string(),
        port: address.port(),
        path: String::new(),
    }));
    // There is room for all that the owner names.
    config.dialled.most = config.dialled.most.max(dial.len() + dial_v2.len());
    let clock = Clock::start();
    let (inputs, mut queue) = mpsc::channel(QUEUE);
    let mut host = Host {
        node: Ws2p::new(Arc::new(Pure), &identity, config, seed, clock.now()),
        voice: Voice::new(is_json),
        follower: Follower::default(),
        writers: HashMap::new(),
        named: dial
            .iter()
            .chain(&dial_v2)
            .map(|url| (url.clone(), None))
            .collect(),
        dialled: HashMap::new(),
        inputs: inputs.clone(),
        clock,
    };
    if let Some(address) = address {
        host.voice.listening(&address.to_string(), &key);
    }
    if let Some(listener) = listener {
        tokio::spawn(sockets::accept(listener, inputs));
    }
    host.follower.begin(clock.now(), &mut host.node, blocks);
    for url in &dial {
        host.node.dial(clock.now(), url);
    }
    for url in dial_v2 {
        host.follower.fetch_from(clock.now(), &mut host.node, url);
    }
    host.drain();
    let mut look_again = tokio::time::interval(Duration::from_secs(600));
    // One for the whole loop: a new one each time would miss what is pressed in between.
    let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            Some(input) = queue.recv() => host.take(input),
            () = clock.sleep_until(host.node.wake_at()) => host.node.handle_tick(clock.now()),
            _ = look_again.tick() => host.follower.ask_all(clock.now(), &mut host.node),
            _ = &mut interrupt => return Ok(()),
        }
        host.drain();
    }
}

/// Where others reach this node in version 2.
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

/// The machine with its sockets, and what it knows of the chain.
struct Host {
    node: Ws2p,
    voice: Voice,
    follower: Follower,
    writers: HashMap<LinkId, Writer>,
    /// The addresses that the owner named, and why each was not reached.
    named: HashMap<String, Option<LinkEnd>>,
    dialled: HashMap<LinkId, String>,
    inputs: mpsc::Sender<Input>,
    clock: Clock,
}

impl Host {
    fn take(&mut self, input: Input) {
        let now = self.clock.now();
        match input {
            Input::Accepted(socket, is_v2) => {
                let accept = if is_v2 {
                    Ws2p::handle_accepted_v2
                } else {
                    Ws2p::handle_accepted
                };
                // Whoever finds no room sees the socket closed.
                if let Some(link) = accept(&mut self.node, now) {
                    self.writers
                        .insert(link, sockets::run(link, socket, self.inputs.clone()));
                }
            }
            Input::Dialled(link, socket) => {
                // It may have been given up meanwhile.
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
                self.node.handle_closed(now, link);
            }
        }
    }

    /// Does what the machine asks for, until it has nothing more.
    fn drain(&mut self) {
        while let Some(action) = self.node.poll() {
            match action {
                Ws2pAction::Dial { link, url } => {
                    if self.named.contains_key(&url) {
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
                Ws2pAction::Answer {
                    link,
                    key,
                    request,
                    query,
                } => {
                    self.voice.request(&key, query.name());
                    self.node.answer(
                        self.clock.now(),
                        link,
                        &request,
                        query,
                        &self.follower.chain,
                    );
                }
                Ws2pAction::Notify(event) => self.follow(event),
            }
        }
    }

    fn send(&mut self, link: LinkId, frame: Message) {
        if self
            .writers
            .get(&link)
            .is_some_and(|writer| !writer.send(frame))
        {
            // It reads nothing, and more is not kept for it.
            self.writers.remove(&link);
            self.node.handle_closed(self.clock.now(), link);
        }
    }

    /// Says why an address is not reached, once for each reason.
    fn explain(&mut self, url: Option<String>, why: LinkEnd) {
        let Some(url) = url else { return };
        if self.named.insert(url.clone(), Some(why)) != Some(Some(why)) {
            say::unreached(&url, why);
        }
    }

    fn follow(&mut self, event: Ws2pEvent) {
        match &event {
            Ws2pEvent::Connected {
                key, is_dialled, ..
            } => self.voice.connected(key, *is_dialled),
            Ws2pEvent::Disconnected { link, key, why } => {
                let url = self.dialled.remove(link);
                match key {
                    Some(key) => self.voice.closed(key),
                    None => self.explain(url, *why),
                }
            }
            Ws2pEvent::Head { head, .. } => self.voice.head(head, &self.node),
            _ => {}
        }
        let (now, voice) = (self.clock.now(), &mut self.voice);
        self.follower
            .follow(now, &mut self.node, event, |document| {
                voice.document(document)
            });
    }
}

/// When to wake up.
impl Clock {
    async fn sleep_until(self, at: Instant) {
        tokio::time::sleep_until(self.deadline(at)).await;
    }
}
