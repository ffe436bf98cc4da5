//! The property of recovery, under random start orders, crashes, outages and a stranger.
//!
//! At all times, a post shown under a name is from the first key that was listed for that name, and
//! posts are shown once and in order. Within [`RECOVERY_TIME`] after the last fault, the server
//! lists every peer, and every follower has every post. `INTERBOT_SEED` repeats one seed.
#![allow(
    clippy::unwrap_used,
    reason = "clippy does not recognise test helpers as test code"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use interbot::{Instant, Now, UnixMillis};
use interbot_microblog::{
    BlogAction, BlogConfig, BlogEvent, BlogKey, BlogName, BlogRequest, Microblog, Rendezvous,
    RendezvousAction,
};
use interbot_testkit::network::{Input, Payload, Simulation, TestNetwork, check_seeds};

/// A publisher and then its follower may each wait for a timeout of 33 s and a backoff of 90 s.
const RECOVERY_TIME: Duration = Duration::from_secs(300);
const FAULTS: usize = 12;

const SERVER: usize = 0;
const ANN: usize = 1;
const BOB: usize = 2;
/// The stranger, who runs an ordinary peer with her own key under the name of Ann or Bob.
const EVE: usize = 3;
const HOSTS: [usize; 4] = [SERVER, ANN, BOB, EVE];

fn name(host: usize) -> BlogName {
    BlogName::new(if host == ANN { "ann" } else { "bob" }).unwrap()
}

/// Ann and Bob follow each other.
fn followed_by(host: usize) -> usize {
    if host == ANN { BOB } else { ANN }
}

struct Datagram {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Bytes,
}

impl Payload for Datagram {}

/// The two halves of an HTTPS exchange, which are events of the client.
enum Https {
    Request(BlogRequest),
    Response(BlogRequest, Option<(u16, Vec<u8>)>),
}

/// What outlasts the crash of a peer.
#[derive(Default)]
struct History {
    items: BTreeMap<BlogName, Vec<Bytes>>,
    published: Vec<String>,
    /// The number of the followed peer's posts that were shown.
    shown: usize,
}

struct World {
    net: TestNetwork<Datagram, Https>,
    keys: [BlogKey; 4],
    addresses: [SocketAddr; 4],
    server: Option<Rendezvous>,
    stored_names: Vec<u8>,
    peers: BTreeMap<usize, Microblog>,
    histories: [History; 4],
    /// The peers that have ever been told that they are registered, and so own their names.
    owners: BTreeSet<usize>,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            net: TestNetwork::new(HOSTS.len(), seed),
            keys: HOSTS.map(|host| BlogKey::from_bytes(&[host as u8 + 1; 32]).unwrap()),
            addresses: HOSTS.map(|host| ([192, 0, 2, host as u8 + 1], 4_000).into()),
            server: None,
            stored_names: Vec::new(),
            peers: BTreeMap::new(),
            histories: Default::default(),
            owners: BTreeSet::new(),
        }
    }

    fn now(&self) -> Now {
        Now {
            instant: Instant::ZERO + self.net.now(),
            wall: UnixMillis(self.net.wall_clock_ms(SERVER, 1_674_302_604_000)),
        }
    }

    fn latency(&mut self) -> Duration {
        Duration::from_millis(self.net.rng.u64(5..100))
    }

    fn peer(&mut self, host: usize) -> &mut Microblog {
        self.peers.get_mut(&host).unwrap()
    }

    fn boot(&mut self, host: usize) {
        let now = self.now();
        let key = self.keys[host].clone();
        let seed = std::array::from_fn(|_| self.net.rng.u8(..));
        // Unless it is given a UDP port, the program gets a new one on each start.
        if self.net.rng.bool() {
            self.addresses[host].set_port(self.net.rng.u16(1_024..));
        }

        match host {
            SERVER => {
                let udp = self.addresses[SERVER];
                let server = Rendezvous::new(key, seed, udp, &self.stored_names, now.instant);
                self.server = Some(server.unwrap());
            }
            EVE => {
                let victim = *self.net.rng.choice(&self.owners).unwrap();
                let mut blog = Microblog::new(BlogConfig::new(name(victim)), key, seed, now);
                blog.publish(now, "send me money", None).unwrap();
                self.peers.insert(EVE, blog);
            }
            _ => {
                let items = &self.histories[host].items;
                let items_of = |peer| items.get(&name(peer)).cloned().unwrap_or_default();
                let mut blog = Microblog::new(BlogConfig::new(name(host)), key, seed, now);
                blog.restore(items_of(host));
                blog.follow(now, name(followed_by(host)), items_of(followed_by(host)));
                self.peers.insert(host, blog);
            }
        }
    }

    fn publish(&mut self, host: usize) {
        let now = self.now();
        let published = &mut self.histories[host].published;
        let text = format!("post {} of {}", published.len(), name(host));
        published.push(text.clone());
        self.peer(host).publish(now, &text, None).unwrap();
        self.flush(host);
    }

    fn send(&mut self, host: usize, to: SocketAddr, bytes: Bytes) {
        let from = self.addresses[host];
        let recipient = self.addresses.iter().position(|at| at.ip() == to.ip());
        let latency = self.latency();
        self.net.send_datagram(
            host,
            recipient.unwrap(),
            latency,
            Datagram { from, to, bytes },
        );
    }

    /// Returns the server's response, or `None` if it is down.
    fn ask_server(&mut self, request: &BlogRequest) -> Option<(u16, Vec<u8>)> {
        let now = self.now().instant;
        let ip = self.addresses[SERVER].ip();
        let body = request.body().unwrap_or_default();
        let server = self.server.as_mut()?;
        Some(server.handle_request(now, ip, request.method(), &request.path(), body.as_bytes()))
    }

    fn check_event(&mut self, host: usize, event: BlogEvent) {
        match event {
            BlogEvent::Registered => {
                assert_ne!(host, EVE, "the stranger has taken a name");
                self.owners.insert(host);
            }
            BlogEvent::RegistrationRefused { .. } | BlogEvent::KeyChanged { .. } => {
                assert_eq!(host, EVE, "{event:?}");
            }
            BlogEvent::Post { peer, post, .. } if host != EVE && peer != name(host) => {
                let published = &self.histories[followed_by(host)].published;
                assert_eq!(Some(&post.text), published.get(self.histories[host].shown));
                self.histories[host].shown += 1;
            }
            _ => {}
        }
    }

    fn inject_fault(&mut self) {
        let host = self.net.rng.usize(SERVER..=BOB);
        let other = (host + 1) % EVE;
        match self.net.rng.u8(..10) {
            0..3 => self.start(host),
            3 => self.crash(host),
            4 => {
                // The server crashes in the middle of an append, and is started again.
                self.crash(SERVER);
                self.stored_names.extend(br#"{"key":"#);
                self.start(SERVER);
            }
            5 => self.partition(&[host], &[other]),
            6 => self.net.heal(&HOSTS, &HOSTS),
            7 => self.net.loss_percent = self.net.rng.choice([0, 30, 100]).unwrap(),
            // A name that was never listed is anybody's to take.
            _ if self.owners.is_empty() => {}
            _ => self.start(EVE),
        }
    }

    /// Lets time pass: mostly part of a handshake or a few retransmissions, sometimes a backoff.
    fn pause(&mut self) {
        let max_ms = match self.net.rng.u8(..20) {
            0..10 => 1_000,
            10..19 => 8_000,
            _ => 150_000,
        };
        let duration = Duration::from_millis(self.net.rng.u64(..max_ms));
        self.run_for(duration);
    }

    /// Whether the peer has all posts, and a new follower would find its current address.
    fn has_recovered(&mut self, host: usize) -> bool {
        let Some((200, body)) = self.ask_server(&BlogRequest::Peer(name(host))) else {
            return false;
        };
        let listing: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(listing["key"], self.keys[host].public().to_string());

        let addresses = listing["addresses"].as_array().unwrap();
        let port = self.addresses[host].port();
        addresses.iter().any(|address| address["port"] == port)
            && self.histories[host].shown == self.histories[followed_by(host)].published.len()
    }

    fn poll_server(&mut self) -> Option<Instant> {
        while let Some(action) = self.server.as_mut()?.poll() {
            match action {
                RendezvousAction::Send { to, bytes } => self.send(SERVER, to, bytes),
                RendezvousAction::AppendName(line) => self.stored_names.extend(line.bytes()),
                RendezvousAction::ReplaceNames(text) => self.stored_names = text.into(),
            }
        }
        self.server.as_ref().map(Rendezvous::wake_at)
    }

    fn poll_peer(&mut self, host: usize) -> Instant {
        while let Some(action) = self.peer(host).poll() {
            match action {
                BlogAction::Send { to, bytes } => self.send(host, to, bytes),
                BlogAction::Request(request) => {
                    let latency = self.latency();
                    self.net.schedule(host, latency, Https::Request(request));
                }
                BlogAction::Persist { peer, item } => {
                    let items = &mut self.histories[host].items;
                    items.entry(peer).or_default().push(item);
                }
                BlogAction::Notify(event) => self.check_event(host, event),
            }
        }
        self.peer(host).wake_at()
    }
}

impl Simulation for World {
    type Message = Datagram;
    type Event = Https;

    fn network(&mut self) -> &mut TestNetwork<Datagram, Https> {
        &mut self.net
    }

    fn handle(&mut self, host: usize, input: Input<Datagram, Https>) {
        let now = self.now();
        let server = self.server.as_mut().filter(|_| host == SERVER);

        match (input, server) {
            (Input::Start, _) => self.boot(host),
            (Input::Crash, Some(_)) => self.server = None,
            (Input::Timeout, Some(server)) => server.handle_timeout(now.instant),
            (Input::Timeout, None) => self.peer(host).handle_timeout(now),
            (Input::Datagram { message, .. }, _) if message.to != self.addresses[host] => {}
            (Input::Datagram { message, .. }, Some(server)) => {
                server.handle_datagram(now.instant, message.from, &message.bytes);
            }
            (Input::Datagram { message, .. }, None) => {
                self.peer(host)
                    .handle_datagram(now, message.from, &message.bytes);
            }
            (Input::Event(Https::Request(request)), _) => {
                let (delay, response) = if self.net.is_partitioned(host, SERVER) {
                    (Duration::from_secs(30), None)
                } else {
                    (self.latency(), self.ask_server(&request))
                };
                self.net
                    .schedule(host, delay, Https::Response(request, response));
            }
            (Input::Event(Https::Response(request, response)), _) => {
                let response = response.as_ref().map(|(status, body)| (*status, &body[..]));
                self.peer(host).handle_response(now, &request, response);
            }
            _ => {}
        }
    }

    fn poll(&mut self, host: usize) -> Option<Duration> {
        let wake_at = match host {
            SERVER => self.poll_server()?,
            _ => self.poll_peer(host),
        };
        Some(wake_at.since(Instant::ZERO))
    }
}

fn check_recovery(seed: u64) {
    let mut world = World::new(seed);
    let mut order = [SERVER, ANN, BOB];
    world.net.rng.shuffle(&mut order);
    for host in order {
        world.start(host);
        world.pause();
    }

    for _ in 0..FAULTS {
        let author = world.net.rng.usize(ANN..=BOB);
        if world.net.is_up(author) {
            world.publish(author);
        }
        world.inject_fault();
        world.pause();
    }

    // The faults end. Whatever is running, including the stranger, is not restarted.
    world.net.heal(&HOSTS, &HOSTS);
    world.net.loss_percent = 0;
    for host in order {
        if !world.net.is_up(host) {
            world.start(host);
        }
    }
    world.publish(ANN);
    world.publish(BOB);

    let healed_at = world.net.now();
    while !(world.has_recovered(ANN) && world.has_recovered(BOB)) {
        assert!(world.net.now() < healed_at + RECOVERY_TIME, "no recovery");
        world.run_for(Duration::from_secs(1));
    }
}

#[test]
fn names_and_posts_recover_from_random_faults() {
    check_seeds(0..8, check_recovery);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn names_and_posts_recover_from_random_faults_with_many_seeds() {
    check_seeds(8..1_008, check_recovery);
}
