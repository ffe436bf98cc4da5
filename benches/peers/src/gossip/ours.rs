//! Ours: the machines that find neighbours and spread live messages, without links below them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::protocol::broadcast::{
    DeliveryCursors, MessageId, Plumtree, PlumtreeAction, PlumtreeMessage, Post, PostCounter,
    PostSequencer,
};
use interbot::protocol::overlay::{Contact, Overlay, OverlayAction, OverlayMessage, Topology};
use interbot::sim::InsecureCrypto;
use interbot::util::replay_window::ReplayWindow;
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, OverlayConfig};

use super::PAYLOAD_BYTES;
use super::sim::{Latency, MS, NOTICED, Overlay, Progress, Queue, Random, SECOND, Traffic};
use crate::memory;

/// What a handshake sends in both directions, without credentials.
const HANDSHAKE_BYTES: u64 = 700;
/// What a link sends in a minute in which nothing is said: six questions of 17 bytes, and their
/// answers.
const KEEPALIVE_BYTES: u64 = 6 * 2 * 17;
/// How long it takes to notice that a packet was lost.
const RESENT: u64 = 200 * MS;

enum What {
    Live(Bytes),
    Spread(PlumtreeMessage),
    /// Rare and big.
    Neighbour(Box<OverlayMessage>),
    /// The stream is ready and the handshake done, at both ends.
    Opened,
    Closed,
    Unreachable,
    SpreadTick,
    NeighbourTick,
}

struct Event {
    to: u32,
    /// For what is not about one link: who else it is about.
    id: u32,
    what: What,
}

struct Node {
    spread: Plumtree,
    /// What came of each author. A bot puts it in order besides; here it counts how late it is.
    seen: BTreeMap<BotId, ReplayWindow>,
    /// When the next ticks are due.
    spread_at: Option<u64>,
    neighbours_at: Option<u64>,
    is_alive: bool,
    /// Says nothing of live messages any more.
    is_traitor: bool,
    neighbours: Overlay,
}

struct Link {
    /// Who dialled, and who was dialled.
    ends: [u32; 2],
    is_open: [bool; 2],
}

pub(super) struct Net {
    nodes: Vec<Node>,
    ids: Vec<BotId>,
    /// By link.
    links: Vec<Link>,
    queue: Queue<Event>,
    latency: Latency,
    progress: Progress,
    traffic: Traffic,
    counts_bytes: bool,
    trouble: Trouble,
    random: Random,
    /// While packets are lost, by link and end: when the last thing sent arrives.
    arrivals: BTreeMap<(u32, usize), u64>,
}

/// What goes wrong without anybody being gone.
#[derive(Clone, Copy, Default)]
pub(super) struct Trouble {
    /// Packets that are lost, so that what they carry and all behind it come later.
    pub(super) loss_percent: usize,
    /// The first of all nodes stand still for 16 s of every 17: too short for their links to be
    /// cut.
    pub(super) paused: usize,
}

fn instant(micros: u64) -> Instant {
    Instant::from_nanos(micros * 1_000)
}

fn identity(at: usize) -> Identity {
    let mut secret = [0; 32];
    secret[..8].copy_from_slice(&(at as u64 + 1).to_be_bytes());
    Identity::from_seed(secret)
}

impl Net {
    pub(super) fn new(nodes: usize, seed: u64, latency: Latency, topology: Topology) -> Self {
        let ids: Vec<BotId> = (0..nodes).map(|at| identity(at).id()).collect();
        let members: Arc<BTreeSet<BotId>> = Arc::new(ids.iter().copied().collect());
        let node = |at: usize| {
            let mut draw = [0; 32];
            draw[..8].copy_from_slice(&seed.to_be_bytes());
            draw[8..16].copy_from_slice(&(at as u64).to_be_bytes());
            let address = Some(at.to_string());
            let config = OverlayConfig::new(topology, address, 8);
            let mut neighbours = Overlay::new(ids[at], config, draw, Instant::ZERO);
            neighbours.set_members(Instant::ZERO, members.clone());
            let (spread, seen) = (Plumtree::default(), BTreeMap::new());
            Node {
                spread,
                seen,
                spread_at: None,
                neighbours_at: None,
                is_alive: true,
                is_traitor: false,
                neighbours,
            }
        };
        Self {
            nodes: (0..nodes).map(node).collect(),
            ids,
            links: Vec::new(),
            queue: Queue::new(),
            latency,
            progress: Progress::new(nodes),
            traffic: Traffic::default(),
            counts_bytes: false,
            trouble: Trouble::default(),
            random: Random(seed ^ 5),
            arrivals: BTreeMap::new(),
        }
    }

    /// What the machines of a node hold on the heap, and nothing of the simulator's; they are gone
    /// then.
    pub(super) fn weigh(&mut self) -> f64 {
        let (held, count) = (memory::held(), self.nodes.len() as f64);
        self.nodes = Vec::new();
        (held - memory::held()) / count
    }

    /// Makes so many of a hundred traitors, who keep their links and pass on nothing, and tells who
    /// is left.
    pub(super) fn betray(&mut self, percent: usize) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.nodes.len()).collect();
        self.random.shuffle(&mut nodes);
        let honest = nodes.split_off(nodes.len() * percent / 100);
        nodes
            .iter()
            .for_each(|node| self.nodes[*node].is_traitor = true);
        honest
    }

    /// How often a member took another parent in this time.
    pub(super) fn moves(&mut self, trouble: Trouble, seconds: u64) -> usize {
        self.trouble = trouble;
        let parents = |net: &Self| {
            net.nodes
                .iter()
                .map(|node| node.neighbours.parent())
                .collect::<Vec<_>>()
        };
        let mut moves = 0;
        for _ in 0..seconds {
            let before = parents(self);
            self.run(self.queue.now + SECOND);
            moves += parents(self)
                .iter()
                .zip(&before)
                .filter(|(now, before)| now != before)
                .count();
        }
        self.trouble = Trouble::default();
        moves
    }

    /// Which end of a link a node is, and the other one.
    fn ends(&self, id: u32, node: usize) -> (usize, usize) {
        let [a, b] = self.links[id as usize].ends;
        if a as usize == node {
            (0, b as usize)
        } else {
            (1, a as usize)
        }
    }

    fn handle(&mut self, Event { to, id, what }: Event) {
        let (at, micros) = (to as usize, self.queue.now);
        if !self.nodes[at].is_alive {
            return;
        }
        let now = instant(micros);
        let node = &mut self.nodes[at];
        match what {
            What::SpreadTick if node.spread_at == Some(micros) => {
                node.spread_at = None;
                node.spread.handle_timeout(now);
                self.drain_spread(at);
            }
            What::NeighbourTick if node.neighbours_at == Some(micros) => {
                node.neighbours_at = None;
                node.neighbours.handle_timeout(now);
                self.drain_neighbours(at);
            }
            // Something became due earlier.
            What::SpreadTick | What::NeighbourTick => {}
            What::Unreachable => {
                node.neighbours
                    .handle_dial_failed(now, self.ids[id as usize]);
                self.drain_neighbours(at);
            }
            What::Opened => self.open(at, id as usize),
            What::Closed => self.close(at, id),
            What::Live(bytes) => self.receive(at, id, &bytes),
            What::Spread(message) => {
                node.spread.handle_message(now, LinkId(id.into()), message);
                self.drain_spread(at);
            }
            What::Neighbour(message) => {
                node.neighbours
                    .handle_message(now, LinkId(id.into()), *message);
                self.drain_neighbours(at);
            }
        }
    }

    fn receive(&mut self, at: usize, id: u32, bytes: &Bytes) {
        let (end, from) = self.ends(id, at);
        if !self.links[id as usize].is_open[end] {
            return;
        }
        let (now, node) = (instant(self.queue.now), &mut self.nodes[at]);
        let post = Post::decode(bytes).expect("a post");
        let id = LinkId(id.into());
        let name = MessageId::from_signature(post.signature());
        if node
            .seen
            .entry(post.id().author)
            .or_default()
            .insert(post.id().seq)
        {
            let number = u64::from_be_bytes(*post.body().first_chunk().expect("a number"));
            if !node.is_traitor {
                self.progress.deliver(self.queue.now, number, from, at);
            }
            node.spread.broadcast(now, Some(id), name, post.message());
            node.neighbours.handle_broadcast(now, false);
            self.wake_neighbours(at);
        } else {
            node.spread.handle_duplicate(now, id, name);
        }
        self.drain_spread(at);
    }

    fn is_linked(&self, a: usize, b: usize) -> bool {
        self.nodes[a]
            .neighbours
            .peers()
            .any(|peer| peer == self.ids[b])
    }

    /// A dial came through: two bots keep one link.
    fn open(&mut self, dialler: usize, dialled: usize) {
        if !self.nodes[dialled].is_alive
            || self.is_linked(dialler, dialled)
            || self.is_linked(dialled, dialler)
        {
            let (to, id) = (dialler as u32, dialled as u32);
            return self.queue.after(
                1,
                Event {
                    to,
                    id,
                    what: What::Unreachable,
                },
            );
        }
        self.traffic.bytes += HANDSHAKE_BYTES;
        let id = LinkId(self.links.len() as u64);
        self.links.push(Link {
            ends: [dialler as u32, dialled as u32],
            is_open: [true; 2],
        });
        let (now, round_trip) = (
            instant(self.queue.now),
            2 * self.latency.between(dialler, dialled),
        );
        for (at, peer) in [(dialler, dialled), (dialled, dialler)] {
            let node = &mut self.nodes[at];
            node.spread
                .handle_link_up(now, id, Duration::from_micros(round_trip));
            node.neighbours
                .handle_link_up(now, id, self.ids[peer], at == dialler, false);
            self.drain_spread(at);
            self.drain_neighbours(at);
        }
    }

    fn close(&mut self, at: usize, id: u32) {
        let (end, _) = self.ends(id, at);
        if std::mem::replace(&mut self.links[id as usize].is_open[end], false) {
            let (now, node) = (instant(self.queue.now), &mut self.nodes[at]);
            node.spread.handle_link_down(now, LinkId(id.into()));
            node.neighbours.handle_link_down(now, LinkId(id.into()));
            self.drain_neighbours(at);
            self.drain_spread(at);
        }
    }

    fn send(&mut self, from: usize, id: LinkId, what: What) {
        let id = u32::try_from(id.0).expect("few links");
        let (end, to) = self.ends(id, from);
        let mut at = self.queue.now + self.latency.between(from, to);
        if self.trouble.loss_percent > 0 {
            while self.random.below(100) < self.trouble.loss_percent {
                at += RESENT;
            }
            // A stream keeps its order.
            let last = self.arrivals.entry((id, end)).or_default();
            *last = at.max(*last);
            at = *last;
        }
        self.queue.at(
            at,
            Event {
                to: to as u32,
                id,
                what,
            },
        );
    }

    fn count(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        self.traffic.controls += 1;
        if self.counts_bytes {
            let mut bytes = BytesMut::new();
            encode(&mut bytes);
            self.traffic.bytes += bytes.len() as u64;
        }
    }

    fn drain_spread(&mut self, at: usize) {
        while let Some(action) = self.nodes[at].spread.poll() {
            match action {
                PlumtreeAction::Forward { .. }
                | PlumtreeAction::Send {
                    message: PlumtreeMessage::IHave { .. },
                    ..
                } if self.nodes[at].is_traitor => {}
                PlumtreeAction::Forward { link: id, bytes } => {
                    self.traffic.payloads += 1;
                    self.traffic.bytes += bytes.len() as u64;
                    self.send(at, id, What::Live(bytes));
                }
                PlumtreeAction::Send { link: id, message } => {
                    self.count(|out| message.encode(out));
                    self.send(at, id, What::Spread(message));
                }
                PlumtreeAction::ModeChanged { link: id, is_eager } => {
                    self.nodes[at].neighbours.handle_mode_changed(id, is_eager);
                    self.drain_neighbours(at);
                }
                PlumtreeAction::BacklogAnnounced {
                    link: id,
                    has_missing: has_news,
                } => {
                    self.nodes[at].neighbours.handle_backlog_announced(
                        instant(self.queue.now),
                        id,
                        has_news,
                    );
                }
                PlumtreeAction::SoleSource { link: id } => {
                    self.nodes[at]
                        .neighbours
                        .handle_sole_source(instant(self.queue.now), id);
                    self.drain_neighbours(at);
                }
                PlumtreeAction::Withholding {
                    link: id,
                    offences: times,
                } => {
                    self.nodes[at].neighbours.handle_withholding(
                        instant(self.queue.now),
                        id,
                        times,
                    );
                    self.drain_neighbours(at);
                }
            }
        }
        let node = &mut self.nodes[at];
        if let Some(wake_at) = node.spread.wake_at() {
            let wake_at = wake_at.as_nanos().div_ceil(1_000).max(self.queue.now + 1);
            if node.spread_at.is_none_or(|tick_at| wake_at < tick_at) {
                node.spread_at = Some(wake_at);
                self.queue.at(
                    wake_at,
                    Event {
                        to: at as u32,
                        id: 0,
                        what: What::SpreadTick,
                    },
                );
            }
        }
    }

    fn dial(&mut self, at: usize, peer: usize) {
        let (to, id) = (at as u32, peer as u32);
        if self.nodes[peer].is_alive {
            // Two round trips: the stream's, and the handshake's.
            let opened = 4 * self.latency.between(at, peer);
            self.queue.after(
                opened,
                Event {
                    to,
                    id,
                    what: What::Opened,
                },
            );
        } else {
            self.queue.after(
                NOTICED,
                Event {
                    to,
                    id,
                    what: What::Unreachable,
                },
            );
        }
    }

    fn drain_neighbours(&mut self, at: usize) {
        while let Some(action) = self.nodes[at].neighbours.poll() {
            match action {
                OverlayAction::Dial { address, .. } => {
                    self.dial(at, address.parse().expect("a place"))
                }
                OverlayAction::DialSilent { rotation: turn } => {
                    // Everybody has everybody's card, and hears of whom it is connected with.
                    let peer = turn % self.nodes.len();
                    if self.nodes[peer].neighbours.root() != self.nodes[at].neighbours.root() {
                        self.dial(at, peer);
                    }
                }
                OverlayAction::Close { link: id, .. } => {
                    self.send(at, id, What::Closed);
                    let id = u32::try_from(id.0).expect("few links");
                    self.queue.after(
                        0,
                        Event {
                            to: at as u32,
                            id,
                            what: What::Closed,
                        },
                    );
                }
                OverlayAction::Send { link: id, message } => {
                    self.count(|out| message.encode(out));
                    self.send(at, id, What::Neighbour(Box::new(message)));
                }
                OverlayAction::SetEager { link: id, is_eager } => {
                    self.nodes[at]
                        .spread
                        .set_eager(instant(self.queue.now), id, is_eager);
                    self.drain_spread(at);
                }
                OverlayAction::Persist { .. } => {}
            }
        }
        self.wake_neighbours(at);
    }

    fn wake_neighbours(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let wake_at = node
            .neighbours
            .wake_at()
            .as_nanos()
            .div_ceil(1_000)
            .max(self.queue.now + 1);
        if node.neighbours_at.is_none_or(|tick_at| wake_at < tick_at) {
            node.neighbours_at = Some(wake_at);
            self.queue.at(
                wake_at,
                Event {
                    to: at as u32,
                    id: 0,
                    what: What::NeighbourTick,
                },
            );
        }
    }
}

impl Overlay for Net {
    fn now(&self) -> u64 {
        self.queue.now
    }

    fn run(&mut self, until: u64) {
        while let Some(event) = self.queue.pop(until) {
            let phase = self.queue.now % (17 * SECOND);
            if (event.to as usize) < self.trouble.paused && phase < 16 * SECOND {
                self.queue.after(16 * SECOND - phase, event);
            } else {
                self.handle(event);
            }
        }
    }

    fn join(&mut self, node: usize, contact: usize) {
        let contact = Contact {
            id: self.ids[contact],
            address: contact.to_string(),
            free_slots: 1,
        };
        self.nodes[node]
            .neighbours
            .add_contact(instant(self.queue.now), contact);
        self.drain_neighbours(node);
    }

    fn broadcast(&mut self, from: usize, id: u64) {
        self.progress.start(self.queue.now, id, from);
        let mut body = vec![7; PAYLOAD_BYTES];
        body[..8].copy_from_slice(&id.to_be_bytes());
        // Its posts are numbered by the scenario.
        let counter = PostCounter {
            incarnation: 1,
            next_seq: id,
        };
        let (community, marks) = (CommunityId::from_name("gossip"), DeliveryCursors::default());
        let post = PostSequencer::new(
            Arc::new(InsecureCrypto),
            &identity(from),
            community,
            Arc::default(),
            counter,
            marks,
        )
        .publish(&body);
        let (name, taken) = (MessageId::from_signature(post.signature()), post.id());
        let node = &mut self.nodes[from];
        node.seen.entry(taken.author).or_default().insert(taken.seq);
        let now = instant(self.queue.now);
        node.spread.broadcast(now, None, name, post.message());
        node.neighbours.handle_broadcast(now, true);
        self.drain_spread(from);
    }

    fn progress(&self) -> &Progress {
        &self.progress
    }

    fn traffic(&mut self) -> &mut Traffic {
        &mut self.traffic
    }

    fn count_bytes(&mut self, on: bool) {
        self.counts_bytes = on;
    }

    fn crash(&mut self, node: usize) {
        self.nodes[node].is_alive = false;
        for id in 0..self.links.len() {
            let Link { ends, is_open } = &self.links[id];
            if ends.contains(&(node as u32)) && *is_open == [true; 2] {
                let id = u32::try_from(id).expect("few links");
                let to = self.ends(id, node).1 as u32;
                self.queue.after(
                    NOTICED,
                    Event {
                        to,
                        id,
                        what: What::Closed,
                    },
                );
            }
        }
    }

    fn is_alive(&self, node: usize) -> bool {
        self.nodes[node].is_alive
    }

    fn keepalive_bytes(&self) -> u64 {
        self.links
            .iter()
            .filter(|link| link.is_open == [true; 2])
            .count() as u64
            * KEEPALIVE_BYTES
    }

    fn simulator_bytes(&self) -> usize {
        self.queue.bytes() + self.links.capacity() * size_of::<Link>()
    }

    fn neighbours(&self, node: usize) -> Vec<usize> {
        let all = self.nodes[node].neighbours.iter();
        all.map(|neighbour| {
            self.ends(u32::try_from(neighbour.link.0).expect("few links"), node)
                .1
        })
        .collect()
    }

    fn forget_members(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.seen.clear());
    }
}
