//! Runs peers and the rendezvous server over real sockets in virtual time, with loss, duplication,
//! reordering and NATs.
#![allow(
    clippy::unwrap_used,
    reason = "clippy does not recognise test helpers as test code"
)]

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use interbot::{Instant, Now, UnixMillis};
use interbot_microblog::{
    BlogAction, BlogConfig, BlogDatagram, BlogEvent, BlogHash, BlogKey, BlogMessage, BlogName,
    BlogPeerState, BlogPost, BlogPublicKey, BlogRequest, Microblog, Rendezvous, RendezvousAction,
};
use interbot_testkit::network::{Input, Simulation, TestNetwork};

/// The index of the rendezvous server among the hosts of the test network. The peers are numbered
/// after it.
const SERVER: usize = 0;
const NAMES: [&str; 4] = ["", "ann", "bob", "cleo"];
/// The IP address of all sockets.
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// How long a NAT keeps a mapping after the last outgoing datagram.
const NAT_MAPPING_LIFETIME: Duration = Duration::from_secs(60);
/// The largest UDP payload on Ethernet.
const MTU: usize = 1_472;

/// The quality of the network.
struct Conditions {
    latency_ms: RangeInclusive<u64>,
    loss_percent: u8,
    duplication_percent: u8,
}

const RELIABLE: Conditions = Conditions {
    latency_ms: 10..=50,
    loss_percent: 0,
    duplication_percent: 0,
};

fn name(index: usize) -> BlogName {
    BlogName::new(NAMES[index]).unwrap()
}

fn key(index: usize) -> BlogKey {
    BlogKey::from_bytes(&[index as u8 + 1; 32]).unwrap()
}

fn address(index: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, index as u8 + 1], 4_000))
}

fn new_server(udp: SocketAddr) -> Rendezvous {
    Rendezvous::new(key(SERVER), [1; 32], udp, b"", Instant::ZERO).unwrap()
}

/// Drains the server's actions, and returns the datagrams among them.
fn sent_by(server: &mut Rendezvous) -> Vec<(SocketAddr, Bytes)> {
    std::iter::from_fn(|| server.poll())
        .filter_map(|action| match action {
            RendezvousAction::Send { to, bytes } => Some((to, bytes)),
            _ => None,
        })
        .collect()
}

/// A peer in the test network, with the data that it has persisted and the events that it has
/// emitted.
struct Peer {
    blog: Microblog,
    persisted: Vec<(BlogName, Bytes)>,
    delivered: Vec<(BlogName, String)>,
    states: Vec<BlogPeerState>,
    refusal: Option<String>,
    /// The number of datagrams received from other peers.
    received: usize,
}

/// The server and the peers, connected by a simulated datagram network.
struct BlogNetwork {
    env: TestNetwork<Bytes>,
    conditions: Conditions,
    /// The poll interval for peers that are started from now on.
    poll_interval: Duration,
    sockets: [UdpSocket; NAMES.len()],
    server: Rendezvous,
    peers: BTreeMap<usize, Peer>,
    /// For each peer behind a NAT, the time of its latest datagram to each destination.
    nat_mappings: BTreeMap<usize, BTreeMap<usize, Instant>>,
}

impl BlogNetwork {
    fn new(seed: u64, conditions: Conditions) -> Self {
        let sockets = std::array::from_fn(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
        let server_address = sockets[SERVER].local_addr().unwrap();
        let mut env = TestNetwork::new(NAMES.len(), seed);
        env.loss_percent = conditions.loss_percent;
        let mut net = Self {
            env,
            conditions,
            poll_interval: Duration::from_secs(30),
            sockets,
            server: new_server(server_address),
            peers: BTreeMap::new(),
            nat_mappings: BTreeMap::new(),
        };
        net.start(SERVER);
        net
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.env.now()
    }

    fn clock(&self) -> Now {
        Now {
            instant: self.now(),
            wall: UnixMillis(self.env.wall_clock_ms(SERVER, 1_674_302_604_000)),
        }
    }

    /// Starts a test peer from its persisted data, and makes it follow the peers in `follows`.
    fn start_peer(
        &mut self,
        index: usize,
        key: BlogKey,
        persisted: Vec<(BlogName, Bytes)>,
        follows: &[usize],
    ) {
        let now = self.clock();
        let mut config = BlogConfig::new(name(index));
        config.poll_interval = self.poll_interval;
        let mut blog = Microblog::new(config, key, [index as u8; 32], now);
        let items_of = |peer: &BlogName| {
            let items = persisted.iter().filter(|(author, _)| author == peer);
            items.map(|(_, item)| item.clone()).collect::<Vec<_>>()
        };
        blog.restore(items_of(&name(index)));
        for other in follows {
            blog.follow(now, name(*other), items_of(&name(*other)));
        }
        let (delivered, states) = (Vec::new(), Vec::new());
        self.peers.insert(
            index,
            Peer {
                blog,
                persisted,
                delivered,
                states,
                refusal: None,
                received: 0,
            },
        );
        self.start(index);
    }

    fn stop_peer(&mut self, index: usize) -> Peer {
        self.crash(index);
        self.peers.remove(&index).unwrap()
    }

    fn publish(&mut self, index: usize, texts: impl IntoIterator<Item = String>) {
        let now = self.clock();
        let blog = &mut self.peers.get_mut(&index).unwrap().blog;
        for text in texts {
            blog.publish(now, &text, None).unwrap();
        }
        self.flush(index);
    }

    fn send(&mut self, from: usize, to: SocketAddr, bytes: Bytes) {
        let to = self
            .sockets
            .iter()
            .position(|socket| socket.local_addr().unwrap() == to)
            .unwrap();
        let now = self.now();
        if let Some(router) = self.nat_mappings.get_mut(&from) {
            router.insert(to, now);
        }
        assert!(bytes.len() <= MTU, "{} bytes", bytes.len());
        let is_duplicated = self.env.rng.u8(..100) < self.conditions.duplication_percent;
        for _ in 0..=u8::from(is_duplicated) {
            let latency_ms = self.env.rng.u64(self.conditions.latency_ms.clone());
            self.env
                .send_datagram(from, to, Duration::from_millis(latency_ms), bytes.clone());
        }
    }

    /// Passes an HTTP request to the server, without delay.
    fn request(&mut self, request: &BlogRequest) -> (u16, Vec<u8>) {
        let (now, body) = (self.now(), request.body().unwrap_or_default());
        let (method, path) = (request.method(), request.path());
        let response = self
            .server
            .handle_request(now, LOCALHOST, method, &path, body.as_bytes());
        self.flush(SERVER);
        response
    }

    fn handle_event(&mut self, index: usize, event: BlogEvent) {
        let peer = self.peers.get_mut(&index).unwrap();
        match event {
            BlogEvent::Post {
                peer: author, post, ..
            } => peer.delivered.push((author, post.text)),
            BlogEvent::PeerStateChanged { state, .. } => peer.states.push(state),
            BlogEvent::RegistrationRefused { reason } => peer.refusal = Some(reason),
            _ => {}
        }
    }

    fn deliver(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let has_mapping = |router: &BTreeMap<usize, Instant>| {
            router
                .get(&from)
                .map(|last_sent_at| self.now() < *last_sent_at + NAT_MAPPING_LIFETIME)
        };
        if self
            .nat_mappings
            .get(&to)
            .is_some_and(|router| has_mapping(router) != Some(true))
        {
            return;
        }
        // Loopback delivery is immediate.
        self.sockets[from]
            .send_to(bytes, self.sockets[to].local_addr().unwrap())
            .unwrap();
        let mut buffer = [0; 2_048];
        let (length, address) = self.sockets[to].recv_from(&mut buffer).unwrap();
        let (now, bytes) = (self.clock(), &buffer[..length]);
        if to == SERVER {
            self.server.handle_datagram(now.instant, address, bytes);
        } else if let Some(peer) = self.peers.get_mut(&to) {
            peer.received += usize::from(from != SERVER);
            peer.blog.handle_datagram(now, address, bytes);
        }
    }

    /// Returns the texts of the posts by one author that a test peer has received, in order.
    fn delivered(&self, index: usize, author: usize) -> Vec<&str> {
        let delivered = self.peers[&index]
            .delivered
            .iter()
            .filter(|(peer, _)| *peer == name(author));
        delivered.map(|(_, text)| text.as_str()).collect()
    }
}

impl Simulation for BlogNetwork {
    type Message = Bytes;
    type Event = ();

    fn network(&mut self) -> &mut TestNetwork<Bytes> {
        &mut self.env
    }

    fn handle(&mut self, index: usize, input: Input<Bytes>) {
        let now = self.clock();
        match input {
            Input::Start | Input::Crash | Input::Undeliverable { .. } => {}
            Input::Timeout if index == SERVER => self.server.handle_timeout(now.instant),
            Input::Timeout => self.peers.get_mut(&index).unwrap().blog.handle_timeout(now),
            Input::Datagram { from, message } => self.deliver(from, index, &message),
            _ => unreachable!("this harness causes no other input"),
        }
    }

    fn poll(&mut self, index: usize) -> Option<Duration> {
        if index == SERVER {
            for (to, bytes) in sent_by(&mut self.server) {
                self.send(SERVER, to, bytes);
            }
            return Some(self.server.wake_at().since(Instant::ZERO));
        }
        while let Some(action) = self.peers.get_mut(&index)?.blog.poll() {
            match action {
                BlogAction::Send { to, bytes } => self.send(index, to, bytes),
                BlogAction::Request(request) => {
                    let ((status, body), now) = (self.request(&request), self.clock());
                    let blog = &mut self.peers.get_mut(&index)?.blog;
                    blog.handle_response(now, &request, Some((status, &body)));
                }
                BlogAction::Persist { peer, item } => {
                    self.peers.get_mut(&index)?.persisted.push((peer, item));
                }
                BlogAction::Notify(event) => self.handle_event(index, event),
            }
        }
        Some(self.peers[&index].blog.wake_at().since(Instant::ZERO))
    }
}

fn texts(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("message {number}")).collect()
}

#[test]
fn peers_sync_over_lossy_network() {
    for seed in 0..8 {
        let bad = Conditions {
            latency_ms: 5..=300,
            loss_percent: 20,
            duplication_percent: 20,
        };
        let mut net = BlogNetwork::new(seed, bad);
        net.start_peer(1, key(1), Vec::new(), &[2]);
        net.start_peer(2, key(2), Vec::new(), &[1]);
        net.publish(1, texts(0..100));
        for number in 0..60 {
            net.publish(2, texts(number..number + 1));
            net.run_for(Duration::from_secs(5));
        }
        net.run_for(Duration::from_secs(200));
        assert_eq!(net.delivered(2, 1), texts(0..100), "seed {seed}");
        assert_eq!(net.delivered(1, 2), texts(0..60), "seed {seed}");
    }
}

#[test]
fn peers_behind_nat_sync_after_hole_punching() {
    // With a poll interval of five minutes, the NAT mappings expire between polls.
    for (behind, every) in [(vec![2], 30), (vec![1, 2], 30), (vec![1, 2], 300)] {
        let mut net = BlogNetwork::new(1, RELIABLE);
        net.poll_interval = Duration::from_secs(every);
        net.nat_mappings = behind
            .iter()
            .map(|index| (*index, BTreeMap::new()))
            .collect();
        net.start_peer(2, key(2), Vec::new(), &[]);
        net.publish(2, texts(0..5));
        net.run_for(Duration::from_secs(10));
        net.start_peer(1, key(1), Vec::new(), &[2]);
        net.run_for(Duration::from_secs(5));
        assert_eq!(
            net.delivered(1, 2),
            texts(0..5),
            "peers behind NAT: {behind:?}"
        );
        net.run_for(Duration::from_mins(65));
        net.publish(2, texts(5..6));
        net.run_for(net.poll_interval + Duration::from_secs(5));
        assert_eq!(net.delivered(1, 2), texts(0..6));
        assert_eq!(
            net.peers[&1].states,
            [BlogPeerState::Syncing, BlogPeerState::Synced].repeat(2)
        );
    }
}

#[test]
fn syncing_one_new_post_after_ten_thousand_costs_five_datagrams() {
    let mut net = BlogNetwork::new(1, RELIABLE);
    net.start_peer(1, key(1), Vec::new(), &[]);
    net.publish(1, texts(0..10_000));
    net.start_peer(2, key(2), Vec::new(), &[1]);
    net.run_for(Duration::from_secs(120));
    assert_eq!(net.delivered(2, 1), texts(0..10_000));
    // Expect 10,000 posts, three levels of inner nodes, the `HelloReply`, and one `Root` per poll.
    let received = std::mem::take(&mut net.peers.get_mut(&2).unwrap().received);
    assert!((10_325..10_335).contains(&received), "{received}");

    net.run_for(Duration::from_secs(300));
    let quiet = std::mem::take(&mut net.peers.get_mut(&2).unwrap().received);
    assert_eq!(quiet, 10, "each idle poll costs one reply");
    net.publish(1, texts(10_000..10_001));
    net.run_for(Duration::from_secs(30));
    assert_eq!(net.delivered(2, 1).len(), 10_001);
    assert_eq!(net.peers[&2].received, 5);

    // A restart from the stored items does not fetch old nodes again.
    let persisted = net.stop_peer(2).persisted;
    net.publish(1, texts(10_001..10_002));
    net.start_peer(2, key(2), persisted, &[1]);
    net.run_for(Duration::from_secs(20));
    assert_eq!(net.delivered(2, 1), texts(10_001..10_002));
    assert_eq!(net.peers[&2].received, 6, "one more for the HelloReply");
}

#[test]
fn server_binds_peer_name_to_first_registered_key() {
    let mut net = BlogNetwork::new(1, RELIABLE);
    net.start_peer(1, key(1), Vec::new(), &[]);
    net.run_for(Duration::from_secs(10));
    net.start_peer(1, key(3), Vec::new(), &[]);
    net.run_for(Duration::from_secs(10));
    let reason = "bad key: name is registered with another key";
    assert_eq!(net.peers[&1].refusal.as_deref(), Some(reason));
    // After a day offline, the original key can still use the name.
    net.stop_peer(1);
    net.run_for(Duration::from_hours(24));
    assert_eq!(net.request(&BlogRequest::Peer(name(1))).0, 404);
    net.start_peer(1, key(1), Vec::new(), &[]);
    net.run_for(Duration::from_secs(10));
    let (status, body) = net.request(&BlogRequest::Peer(name(1)));
    let peer: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(
        (status, &peer["name"], &peer["addresses"][0]["ip"]),
        (200, &"ann".into(), &"127.0.0.1".into())
    );
    assert_eq!(
        BlogPublicKey::from_text(peer["key"].as_str().unwrap()),
        Some(key(1).public())
    );
    assert_eq!(net.request(&BlogRequest::Peers), (200, "ann\n".into()));
}

#[test]
fn server_lists_address_only_after_return_routability_check() {
    let mut server = new_server(address(SERVER));
    let request = BlogRequest::Register {
        name: name(1),
        key: key(1).public(),
    };
    let body = request.body().unwrap();
    let now = Instant::ZERO;
    assert_eq!(
        server
            .handle_request(now, address(0).ip(), "POST", "/register", body.as_bytes())
            .0,
        204
    );
    let hello = |key: &BlogKey| {
        BlogMessage::Hello {
            flags: 0,
            name: b"ann",
        }
        .encode(1, Some(key))
    };
    server.handle_datagram(now, address(1), &hello(&key(2)));
    let replies = sent_by(&mut server);
    let kinds: Vec<u8> = replies
        .iter()
        .map(|(_, bytes)| BlogDatagram::decode(bytes).unwrap().message.kind())
        .collect();
    assert_eq!(kinds, [128, 254], "the Hello is signed by another key");
    server.handle_datagram(now, address(1), &hello(&key(1)));
    let replies = sent_by(&mut server);
    let [reply, challenge] = [&replies[0], &replies[1]].map(|(to, bytes)| {
        assert_eq!(*to, address(1));
        let datagram = BlogDatagram::decode(bytes).unwrap();
        assert!(datagram.is_signed_by(&key(SERVER).public()));
        (datagram.id, datagram.message.kind())
    });
    assert_eq!((reply, challenge.1), ((1, 128), 0));
    let peers = |server: &mut Rendezvous| {
        server
            .handle_request(now, address(0).ip(), "GET", "/peers", b"")
            .1
    };
    let hello_reply = |id, key: &BlogKey| {
        BlogMessage::HelloReply {
            flags: 0,
            name: b"ann",
        }
        .encode(id, Some(key))
    };
    for (id, key) in [
        (challenge.0 ^ 256, key(1)),
        (0, key(1)),
        (challenge.0, key(2)),
    ] {
        server.handle_datagram(now, address(1), &hello_reply(id, &key));
        assert_eq!(peers(&mut server), b"");
    }
    // NAT traversal is relayed only if both addresses are listed.
    let traversal = BlogMessage::NatTraversalClient(address(2)).encode(0, Some(&key(1)));
    server.handle_datagram(now, address(1), &traversal);
    assert_eq!(sent_by(&mut server), []);
    server.handle_datagram(now, address(1), &hello_reply(challenge.0, &key(1)));
    assert_eq!(peers(&mut server), b"ann\n");
    server.handle_datagram(now, address(1), &traversal);
    assert_eq!(sent_by(&mut server), []);
    assert_eq!(server.wake_at(), now + Duration::from_secs(3_600));
}

#[test]
fn server_rejects_invalid_http_requests() {
    let mut server = new_server("0.0.0.0:9".parse().unwrap());
    let mut request = |method, path, body: &[u8]| {
        let (status, body) =
            server.handle_request(Instant::ZERO, address(0).ip(), method, path, body);
        (status, String::from_utf8_lossy(&body).into_owned())
    };
    for body in [
        &b""[..],
        b"\xff",
        b"{}",
        b"{\"name\":\"\"}",
        b"{\"name\":\"a\",\"key\":\"b\"}",
    ] {
        assert_eq!(
            request("POST", "/register", body),
            (400, "invalid name or key\n".into())
        );
    }
    for path in ["/", "/peers/%", "/peers/%zz", "/peers/%ff", "/peers/nobody"] {
        assert_eq!(request("GET", path, b"").0, 404, "{path}");
    }
    assert_eq!(request("DELETE", "/peers/ann", b"").0, 405);
    assert_eq!(
        request("POST", "/register", "{\"name\":\"é\"}".as_bytes()).0,
        204,
        "without a key"
    );
    assert_eq!(
        request("GET", "/udp-address", b""),
        (200, "[{\"ip\":\"192.0.2.1\",\"port\":9}]".into())
    );
}

#[test]
fn sync_progresses_while_tree_grows_faster_than_it_is_read() {
    let slow = Conditions {
        latency_ms: 400..=400,
        ..RELIABLE
    };
    let mut net = BlogNetwork::new(1, slow);
    net.start_peer(1, key(1), Vec::new(), &[]);
    net.publish(1, texts(0..2_000));
    net.start_peer(2, key(2), Vec::new(), &[1]);
    let mut count = 2_000;
    for _ in 0..300 {
        net.publish(1, texts(count..count + 60));
        count += 60;
        net.run_for(Duration::from_secs(1));
    }
    let meanwhile = net.delivered(2, 1).len();
    assert!(meanwhile > 1_000, "{meanwhile}");
    net.run_for(Duration::from_secs(1_200));
    assert_eq!(net.delivered(2, 1), texts(0..count));
    let root = net.peers[&1].blog.root();
    assert_ne!(root, BlogHash::EMPTY);
    let items = net.peers[&2]
        .persisted
        .iter()
        .filter(|(_, item)| BlogPost::decode(item).is_some());
    assert_eq!(items.count(), count, "each post is persisted once");
}
