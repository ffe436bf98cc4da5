//! Micro-blogs and their rendezvous server on real sockets, in virtual time: datagrams are lost, doubled and reordered on their way, and some
//! peers are behind NATs.
#![allow(
    clippy::unwrap_used,
    reason = "a test that panics has failed; its helpers are no tests to clippy"
)]

#[path = "../src/bin/interbot-microblog/rendezvous.rs"]
mod rendezvous;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use bytes::Bytes;
use interbot::lab::{Datagrams, Latency, Weather};
use interbot::{Instant, Now, UnixMillis};
use interbot_microblog::{
    BlogAction, BlogConfig, BlogDatagram, BlogEvent, BlogHash, BlogKey, BlogMessage, BlogName,
    BlogPeerState, BlogPost, BlogPublicKey, BlogRequest, Microblog,
};

use rendezvous::Rendezvous;

/// The server's place in the network; the peers have those after it.
const SERVER: usize = 0;
const NAMES: [&str; 4] = ["", "ann", "bob", "cleo"];
/// Where all of them are.
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// How long a router remembers where somebody behind it sent datagrams.
const NAT_MEMORY: Duration = Duration::from_secs(60);

fn name(place: usize) -> BlogName {
    BlogName::new(NAMES[place]).unwrap()
}

fn key(place: usize) -> BlogKey {
    BlogKey::from_bytes(&[place as u8 + 1; 32]).unwrap()
}

fn address(place: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, place as u8 + 1], 4_000))
}

/// One peer, what it keeps on its disk, and what it told its host.
struct Peer {
    blog: Microblog,
    kept: Vec<(BlogName, Bytes)>,
    heard: Vec<(BlogName, String)>,
    states: Vec<BlogPeerState>,
    refusal: Option<String>,
    /// Datagrams that came from other peers.
    received: usize,
}

struct Net {
    now: Instant,
    /// How often peers ask for news.
    every: Duration,
    sockets: [UdpSocket; NAMES.len()],
    datagrams: Datagrams,
    server: Rendezvous,
    peers: BTreeMap<usize, Peer>,
    /// Who is behind a router, and when it last sent something to whom.
    routers: BTreeMap<usize, BTreeMap<usize, Instant>>,
}

impl Net {
    fn new(seed: u64, weather: Weather) -> Self {
        let sockets = std::array::from_fn(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
        let at = sockets[SERVER].local_addr().unwrap();
        Self {
            now: Instant::ZERO,
            every: Duration::from_secs(30),
            sockets,
            datagrams: Datagrams::new(seed, weather),
            server: Rendezvous::new(key(SERVER), [1; 32], at, Instant::ZERO),
            peers: BTreeMap::new(),
            routers: BTreeMap::new(),
        }
    }

    fn clock(&self) -> Now {
        let millis = self.now.as_nanos() / 1_000_000;
        Now {
            instant: self.now,
            wall: UnixMillis(1_674_302_604_000 + millis),
        }
    }

    /// Starts a peer with what it kept, and lets it follow others.
    fn start(
        &mut self,
        place: usize,
        key: BlogKey,
        kept: Vec<(BlogName, Bytes)>,
        follows: &[usize],
    ) {
        let now = self.clock();
        let mut config = BlogConfig::new(name(place));
        config.every = self.every;
        let mut blog = Microblog::new(config, key, [place as u8; 32], now);
        let of = |peer: &BlogName| {
            let records = kept.iter().filter(|(of, _)| of == peer);
            records
                .map(|(_, record)| record.clone())
                .collect::<Vec<_>>()
        };
        blog.restore(of(&name(place)));
        follows
            .iter()
            .for_each(|other| blog.follow(now, name(*other), of(&name(*other))));
        let (heard, states) = (Vec::new(), Vec::new());
        self.peers.insert(
            place,
            Peer {
                blog,
                kept,
                heard,
                states,
                refusal: None,
                received: 0,
            },
        );
    }

    fn publish(&mut self, place: usize, texts: impl IntoIterator<Item = String>) {
        let now = self.clock();
        let blog = &mut self.peers.get_mut(&place).unwrap().blog;
        for text in texts {
            blog.publish(now, &text, None).unwrap();
        }
    }

    fn send(&mut self, from: usize, to: SocketAddr, bytes: Bytes) {
        let to = self
            .sockets
            .iter()
            .position(|socket| socket.local_addr().unwrap() == to)
            .unwrap();
        if let Some(router) = self.routers.get_mut(&from) {
            router.insert(to, self.now);
        }
        self.datagrams.send(self.now, from, to, bytes);
    }

    /// Does what everybody asks for.
    fn settle(&mut self) {
        for place in 1..NAMES.len() {
            while let Some(action) = self.peers.get_mut(&place).and_then(|peer| peer.blog.poll()) {
                match action {
                    BlogAction::Send { to, bytes } => self.send(place, to, bytes),
                    BlogAction::Request(request) => {
                        let (body, now) = (request.body().unwrap_or_default(), self.clock());
                        let (method, path) = (request.method(), request.path());
                        let (status, answer) = self.server.handle_request(
                            self.now,
                            LOCALHOST,
                            method,
                            &path,
                            body.as_bytes(),
                        );
                        let blog = &mut self.peers.get_mut(&place).unwrap().blog;
                        blog.handle_response(now, &request, Some((status, &answer)));
                    }
                    BlogAction::Keep { peer, record } => {
                        self.peers
                            .get_mut(&place)
                            .unwrap()
                            .kept
                            .push((peer, record));
                    }
                    BlogAction::Notify(event) => self.note(place, event),
                }
            }
        }
    }

    fn note(&mut self, place: usize, event: BlogEvent) {
        let peer = self.peers.get_mut(&place).unwrap();
        match event {
            BlogEvent::Post {
                peer: whose, post, ..
            } => peer.heard.push((whose, post.text)),
            BlogEvent::Peer { state, .. } => peer.states.push(state),
            BlogEvent::Refused { reason } => peer.refusal = Some(reason),
            _ => {}
        }
    }

    fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        let mut turns = 0;
        loop {
            self.settle();
            let wakes = self.peers.values().map(|peer| peer.blog.wake_at());
            let next = wakes
                .chain(self.datagrams.wake_at())
                .chain(self.server.wake_at())
                .min();
            let Some(next) = next.filter(|next| *next <= end) else {
                break;
            };
            turns = if next > self.now { 0 } else { turns + 1 };
            let wakes: Vec<Instant> = self
                .peers
                .values()
                .map(|peer| peer.blog.wake_at())
                .collect();
            assert!(
                turns < 100,
                "somebody spins at {:?}: {wakes:?}, {:?}",
                self.now,
                self.server.wake_at()
            );
            self.now = self.now.max(next);
            while let Some(datagram) = self.datagrams.next(self.now) {
                self.deliver(datagram.from, datagram.to, &datagram.bytes);
            }
            let now = self.clock();
            for (to, bytes) in self.server.handle_tick(self.now) {
                self.send(SERVER, to, bytes);
            }
            self.peers
                .values_mut()
                .for_each(|peer| peer.blog.handle_tick(now));
        }
        self.now = end;
    }

    fn deliver(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let heard_of = |router: &BTreeMap<usize, Instant>| {
            router.get(&from).map(|at| self.now < *at + NAT_MEMORY)
        };
        if self
            .routers
            .get(&to)
            .is_some_and(|router| heard_of(router) != Some(true))
        {
            return;
        }
        // It is there as soon as it is sent.
        self.sockets[from]
            .send_to(bytes, self.sockets[to].local_addr().unwrap())
            .unwrap();
        let mut buffer = [0; 2_048];
        let (length, address) = self.sockets[to].recv_from(&mut buffer).unwrap();
        let (now, bytes) = (self.clock(), &buffer[..length]);
        if to == SERVER {
            for (to, bytes) in self.server.handle_datagram(self.now, address, bytes) {
                self.send(SERVER, to, bytes);
            }
        } else if let Some(peer) = self.peers.get_mut(&to) {
            peer.received += usize::from(from != SERVER);
            peer.blog.handle_datagram(now, address, bytes);
        }
        self.settle();
    }

    /// The messages of one peer that another was told, in that order.
    fn heard(&self, place: usize, whose: usize) -> Vec<&str> {
        let heard = self.peers[&place]
            .heard
            .iter()
            .filter(|(peer, _)| *peer == name(whose));
        heard.map(|(_, text)| text.as_str()).collect()
    }
}

fn texts(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("message {number}")).collect()
}

#[test]
fn two_peers_follow_each_other_in_bad_weather() {
    let latency = Latency::Between {
        min_ms: 5,
        max_ms: 300,
    };
    let bad = Weather {
        latency,
        loss_ppm: 200_000,
        twice_ppm: 200_000,
        ..Weather::default()
    };
    for seed in 0..8 {
        let mut net = Net::new(seed, bad);
        net.start(1, key(1), Vec::new(), &[2]);
        net.start(2, key(2), Vec::new(), &[1]);
        net.publish(1, texts(0..100));
        for number in 0..60 {
            net.publish(2, texts(number..number + 1));
            net.run_for(Duration::from_secs(5));
        }
        net.run_for(Duration::from_secs(200));
        assert_eq!(net.heard(2, 1), texts(0..100), "seed {seed}");
        assert_eq!(net.heard(1, 2), texts(0..60), "seed {seed}");
    }
}

#[test]
fn peers_behind_routers_reach_each_other_through_the_server() {
    // In five minutes without a datagram each router forgets the other side.
    for (behind, every) in [(vec![2], 30), (vec![1, 2], 30), (vec![1, 2], 300)] {
        let mut net = Net::new(1, Weather::default());
        net.every = Duration::from_secs(every);
        net.routers = behind
            .iter()
            .map(|place| (*place, BTreeMap::new()))
            .collect();
        net.start(2, key(2), Vec::new(), &[]);
        net.publish(2, texts(0..5));
        net.run_for(Duration::from_secs(10));
        net.start(1, key(1), Vec::new(), &[2]);
        net.run_for(Duration::from_secs(5));
        assert_eq!(net.heard(1, 2), texts(0..5), "behind routers: {behind:?}");
        net.run_for(Duration::from_secs(65 * 60));
        net.publish(2, texts(5..6));
        net.run_for(net.every + Duration::from_secs(5));
        assert_eq!(net.heard(1, 2), texts(0..6));
        assert_eq!(
            net.peers[&1].states,
            [BlogPeerState::Reading, BlogPeerState::Read].repeat(2)
        );
    }
}

#[test]
fn one_message_after_ten_thousand_costs_five_datagrams() {
    let mut net = Net::new(1, Weather::default());
    net.start(1, key(1), Vec::new(), &[]);
    net.publish(1, texts(0..10_000));
    net.start(2, key(2), Vec::new(), &[1]);
    net.run_for(Duration::from_secs(120));
    assert_eq!(net.heard(2, 1), texts(0..10_000));
    // 10,000 messages, the groups of 32 of three levels, the HelloReply, and one root for each time that it asked.
    let received = std::mem::take(&mut net.peers.get_mut(&2).unwrap().received);
    assert!((10_325..10_335).contains(&received), "{received}");

    net.run_for(Duration::from_secs(300));
    let quiet = std::mem::take(&mut net.peers.get_mut(&2).unwrap().received);
    assert_eq!(quiet, 10, "without news it is one datagram each way");
    net.publish(1, texts(10_000..10_001));
    net.run_for(Duration::from_secs(30));
    assert_eq!(net.heard(2, 1).len(), 10_001);
    assert_eq!(net.peers[&2].received, 5);

    // The same after a start with what was kept.
    let kept = net.peers.remove(&2).unwrap().kept;
    net.publish(1, texts(10_001..10_002));
    net.start(2, key(2), kept, &[1]);
    net.run_for(Duration::from_secs(20));
    assert_eq!(net.heard(2, 1), texts(10_001..10_002));
    assert_eq!(net.peers[&2].received, 6, "one more for the HelloReply");
}

#[test]
fn a_name_belongs_to_the_key_that_registered_it() {
    let mut net = Net::new(1, Weather::default());
    net.start(1, key(1), Vec::new(), &[]);
    net.run_for(Duration::from_secs(10));
    net.start(1, key(3), Vec::new(), &[]);
    net.run_for(Duration::from_secs(10));
    let reason = "bad key: this name is registered with another one";
    assert_eq!(net.peers[&1].refusal.as_deref(), Some(reason));
    // Its peer was away for a day, and is listed again.
    net.peers.clear();
    net.run_for(Duration::from_secs(24 * 3_600));
    assert_eq!(ask(&mut net, &BlogRequest::Peer(name(1))).0, 404);
    net.start(1, key(1), Vec::new(), &[]);
    net.run_for(Duration::from_secs(10));
    let (status, body) = ask(&mut net, &BlogRequest::Peer(name(1)));
    let peer: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!(
        (status, &peer["name"], &peer["addresses"][0]["ip"]),
        (200, &"ann".into(), &"127.0.0.1".into())
    );
    assert_eq!(
        BlogPublicKey::from_text(peer["key"].as_str().unwrap()),
        Some(key(1).public())
    );
    assert_eq!(ask(&mut net, &BlogRequest::Peers), (200, "ann\n".into()));
}

fn ask(net: &mut Net, request: &BlogRequest) -> (u16, String) {
    let body = request.body().unwrap_or_default();
    let (status, answer) = net.server.handle_request(
        net.now,
        LOCALHOST,
        request.method(),
        &request.path(),
        body.as_bytes(),
    );
    (status, String::from_utf8_lossy(&answer).into())
}

#[test]
fn the_server_lists_no_address_that_did_not_answer() {
    let mut server = Rendezvous::new(key(SERVER), [1; 32], address(SERVER), Instant::ZERO);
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
    let told = server.handle_datagram(now, address(1), &hello(&key(2)));
    let kinds: Vec<u8> = told
        .iter()
        .map(|(_, bytes)| BlogDatagram::decode(bytes).unwrap().message.kind())
        .collect();
    assert_eq!(kinds, [128, 254], "another key signed it");
    let answers = server.handle_datagram(now, address(1), &hello(&key(1)));
    let [reply, greeting] = [&answers[0], &answers[1]].map(|(to, bytes)| {
        assert_eq!(*to, address(1));
        let datagram = BlogDatagram::decode(bytes).unwrap();
        assert!(datagram.is_signed_by(&key(SERVER).public()));
        (datagram.id, datagram.message.kind())
    });
    assert_eq!((reply, greeting.1), ((1, 128), 0));
    let peers = |server: &mut Rendezvous| {
        server
            .handle_request(now, address(0).ip(), "GET", "/peers", b"")
            .1
    };
    let answer = |id, key: &BlogKey| {
        BlogMessage::HelloReply {
            flags: 0,
            name: b"ann",
        }
        .encode(id, Some(key))
    };
    for (id, key) in [
        (greeting.0 ^ 256, key(1)),
        (0, key(1)),
        (greeting.0, key(2)),
    ] {
        server.handle_datagram(now, address(1), &answer(id, &key));
        assert_eq!(peers(&mut server), b"");
    }
    // Nobody is sent to where nobody is listed.
    let wish = BlogMessage::NatTraversalClient(address(2)).encode(0, Some(&key(1)));
    assert_eq!(server.handle_datagram(now, address(1), &wish), []);
    server.handle_datagram(now, address(1), &answer(greeting.0, &key(1)));
    assert_eq!(peers(&mut server), b"ann\n");
    assert_eq!(server.handle_datagram(now, address(1), &wish), []);
    assert_eq!(server.wake_at(), None);
}

#[test]
fn the_server_answers_nonsense_with_a_reason() {
    let mut server = Rendezvous::new(
        key(SERVER),
        [1; 32],
        "0.0.0.0:9".parse().unwrap(),
        Instant::ZERO,
    );
    let mut ask = |method, path, body: &[u8]| {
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
            ask("POST", "/register", body),
            (400, "this is no name with a key\n".into())
        );
    }
    for path in ["/", "/peers/%", "/peers/%zz", "/peers/%ff", "/peers/nobody"] {
        assert_eq!(ask("GET", path, b"").0, 404, "{path}");
    }
    assert_eq!(ask("DELETE", "/peers/ann", b"").0, 405);
    assert_eq!(
        ask("POST", "/register", "{\"name\":\"é\"}".as_bytes()).0,
        204,
        "without a key"
    );
    assert_eq!(
        ask("GET", "/udp-address", b""),
        (200, "[{\"ip\":\"192.0.2.1\",\"port\":9}]".into())
    );
}

#[test]
fn a_tree_that_grows_faster_than_it_can_be_read_is_read_all_the_same() {
    let slow = Weather {
        latency: Latency::Fixed { ms: 400 },
        ..Weather::default()
    };
    let mut net = Net::new(1, slow);
    net.start(1, key(1), Vec::new(), &[]);
    net.publish(1, texts(0..2_000));
    net.start(2, key(2), Vec::new(), &[1]);
    let mut count = 2_000;
    for _ in 0..300 {
        net.publish(1, texts(count..count + 60));
        count += 60;
        net.run_for(Duration::from_secs(1));
    }
    let meanwhile = net.heard(2, 1).len();
    assert!(meanwhile > 1_000, "{meanwhile}");
    net.run_for(Duration::from_secs(1_200));
    assert_eq!(net.heard(2, 1), texts(0..count));
    let root = net.peers[&1].blog.root();
    assert_ne!(root, BlogHash::EMPTY);
    let records = net.peers[&2]
        .kept
        .iter()
        .filter(|(_, record)| BlogPost::decode(record).is_some());
    assert_eq!(records.count(), count, "each message is kept once");
}
