//! Simulates interbot's [`Overlay`] and [`Plumtree`] state machines, without the link layer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::internal::protocol::broadcast::{
    DeliveryCursors, MessageId, Plumtree, PlumtreeAction, PlumtreeMessage, Post, PostCounter,
    PostSequencer,
};
use interbot::internal::protocol::overlay::{
    Contact, Origin, Overlay, OverlayAction, OverlayMessage, Topology,
};
use interbot::internal::util::replay_window::ReplayWindow;
use interbot::sim::InsecureCrypto;
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, OverlayConfig};

use super::PAYLOAD_BYTES;
use super::sim::{
    DeliveryTracker, EventQueue, FAILURE_DETECTION_DELAY, GossipNetwork, Latency, MS, Rng, SECOND,
    Traffic,
};
use crate::memory;

/// The bytes that the simulation counts for one link handshake without credentials, in both
/// directions together.
const HANDSHAKE_BYTES: u64 = 700;
/// The bytes that an idle link sends per minute: six keepalive pings and their responses, of 17
/// bytes each.
const KEEPALIVE_BYTES: u64 = 6 * 2 * 17;
/// The retransmission delay that the simulation adds for a lost packet, in microseconds.
const RETRANSMISSION_DELAY: u64 = 200 * MS;

enum EventKind {
    /// An encoded POST message, which carries the payload of a broadcast.
    Post(Bytes),
    Plumtree(PlumtreeMessage),
    /// An overlay maintenance message, boxed because it is large and rare.
    Overlay(Box<OverlayMessage>),
    /// A simulated connection attempt has succeeded, and both nodes have completed the handshake.
    Opened,
    Closed,
    DialFailed,
    PlumtreeTimeout,
    OverlayTimeout,
}

/// An event, such as a message or a timeout, that the simulator has scheduled for the node with
/// index `to`.
struct Event {
    to: u32,
    /// The id of the link that the simulated event concerns. For `Opened` and `DialFailed` events,
    /// the peer's node index instead.
    id: u32,
    kind: EventKind,
}

struct Node {
    plumtree: Plumtree,
    /// For each author, the sequence numbers of the posts received so far, used to drop duplicates.
    /// Unlike a real node, the benchmark does not put posts in order.
    seen: BTreeMap<BotId, ReplayWindow>,
    /// The time at which the simulated node's next Plumtree timeout is scheduled, in microseconds.
    plumtree_deadline: Option<u64>,
    overlay_deadline: Option<u64>,
    is_alive: bool,
    /// Whether the simulated node is an attacker that neither forwards nor announces broadcasts.
    is_withholding: bool,
    overlay: Overlay,
}

struct Link {
    /// The indices of the two simulated nodes that this link connects: first the dialler, then the
    /// acceptor.
    ends: [u32; 2],
    is_open: [bool; 2],
}

/// A simulated network of interbot nodes. A node's address is its index in decimal.
pub(super) struct Net {
    nodes: Vec<Node>,
    ids: Vec<BotId>,
    /// All links that were ever opened in the simulated network, including closed ones, indexed by
    /// link id.
    links: Vec<Link>,
    queue: EventQueue<Event>,
    latency: Latency,
    progress: DeliveryTracker,
    traffic: Traffic,
    counts_bytes: bool,
    impairment: Impairment,
    rng: Rng,
    /// For each link and direction, the arrival time of the last packet sent. Later packets never
    /// arrive earlier, which keeps the simulated stream in order under packet loss.
    arrivals: BTreeMap<(u32, usize), u64>,
}

/// Network and process faults that a failure detector should not mistake for crashes.
#[derive(Clone, Copy, Default)]
pub(super) struct Impairment {
    /// The percentage of packets that are lost. A loss delays the packet and all later ones on its
    /// link.
    pub(super) loss_percent: usize,
    /// The number of nodes that pause for 16 s of every 17 s, which is too short for their links to
    /// time out.
    pub(super) paused: usize,
}

fn instant(micros: u64) -> Instant {
    Instant::from_nanos(micros * 1_000)
}

fn identity(index: usize) -> Identity {
    let mut secret = [0; 32];
    secret[..8].copy_from_slice(&(index as u64 + 1).to_be_bytes());
    Identity::from_seed(secret)
}

impl Net {
    pub(super) fn new(nodes: usize, seed: u64, latency: Latency, topology: Topology) -> Self {
        let ids: Vec<BotId> = (0..nodes).map(|index| identity(index).id()).collect();
        let members: Arc<BTreeSet<BotId>> = Arc::new(ids.iter().copied().collect());
        let node = |index: usize| {
            let mut node_seed = [0; 32];
            node_seed[..8].copy_from_slice(&seed.to_be_bytes());
            node_seed[8..16].copy_from_slice(&(index as u64).to_be_bytes());
            let address = Some(index.to_string());
            let config = OverlayConfig::new(topology, address, 8);
            let mut overlay = Overlay::new(ids[index], config, node_seed, Instant::ZERO);
            overlay.set_members(Instant::ZERO, members.clone());
            let (plumtree, seen) = (Plumtree::default(), BTreeMap::new());
            Node {
                plumtree,
                seen,
                plumtree_deadline: None,
                overlay_deadline: None,
                is_alive: true,
                is_withholding: false,
                overlay,
            }
        };
        Self {
            nodes: (0..nodes).map(node).collect(),
            ids,
            links: Vec::new(),
            queue: EventQueue::new(),
            latency,
            progress: DeliveryTracker::new(nodes),
            traffic: Traffic::default(),
            counts_bytes: false,
            impairment: Impairment::default(),
            rng: Rng(seed ^ 5),
            arrivals: BTreeMap::new(),
        }
    }

    /// Measures the heap bytes used per simulated node, by dropping all nodes and counting the
    /// memory freed. Heap tracking must be on.
    pub(super) fn take_heap_per_node(&mut self) -> f64 {
        let (live, count) = (memory::live(), self.nodes.len() as f64);
        self.nodes = Vec::new();
        (live - memory::live()) / count
    }

    /// Makes a random `percent` of the nodes withhold all broadcasts while keeping their links.
    /// Returns the indices of the honest nodes.
    pub(super) fn start_withholding(&mut self, percent: usize) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.nodes.len()).collect();
        self.rng.shuffle(&mut nodes);
        let honest = nodes.split_off(nodes.len() * percent / 100);
        for node in nodes {
            self.nodes[node].is_withholding = true;
        }
        honest
    }

    /// Simulates `seconds` of packet loss or pauses, and returns how often nodes changed their
    /// parent in the spanning tree, sampled once per second.
    pub(super) fn parent_changes(&mut self, impairment: Impairment, seconds: u64) -> usize {
        self.impairment = impairment;
        let parents = |net: &Self| {
            net.nodes
                .iter()
                .map(|node| node.overlay.parent())
                .collect::<Vec<_>>()
        };
        let mut parent_changes = 0;
        for _ in 0..seconds {
            let before = parents(self);
            self.run(self.queue.now + SECOND);
            parent_changes += parents(self)
                .iter()
                .zip(&before)
                .filter(|(now, before)| now != before)
                .count();
        }
        self.impairment = Impairment::default();
        parent_changes
    }

    /// Returns which end of link `id` belongs to `node` (0 or 1), and the index of the peer.
    fn ends(&self, id: u32, node: usize) -> (usize, usize) {
        let [a, b] = self.links[id as usize].ends;
        if a as usize == node {
            (0, b as usize)
        } else {
            (1, a as usize)
        }
    }

    fn handle(&mut self, Event { to, id, kind }: Event) {
        let (index, micros) = (to as usize, self.queue.now);
        if !self.nodes[index].is_alive {
            return;
        }
        let now = instant(micros);
        let node = &mut self.nodes[index];
        match kind {
            EventKind::PlumtreeTimeout if node.plumtree_deadline == Some(micros) => {
                node.plumtree_deadline = None;
                node.plumtree.handle_timeout(now);
                self.drain_plumtree(index);
            }
            EventKind::OverlayTimeout if node.overlay_deadline == Some(micros) => {
                node.overlay_deadline = None;
                node.overlay.handle_timeout(now);
                self.drain_overlay(index);
            }
            // This timeout was superseded by an earlier one.
            EventKind::PlumtreeTimeout | EventKind::OverlayTimeout => {}
            EventKind::DialFailed => {
                node.overlay.handle_dial_failed(now, self.ids[id as usize]);
                self.drain_overlay(index);
            }
            EventKind::Opened => self.open(index, id as usize),
            EventKind::Closed => self.close(index, id),
            EventKind::Post(bytes) => self.receive(index, id, &bytes),
            EventKind::Plumtree(message) => {
                node.plumtree
                    .handle_message(now, LinkId(id.into()), message);
                self.drain_plumtree(index);
            }
            EventKind::Overlay(message) => {
                node.overlay
                    .handle_message(now, LinkId(id.into()), *message);
                self.drain_overlay(index);
            }
        }
    }

    /// Handles a broadcast payload (an encoded POST message) that the simulated node `index`
    /// received on link `id`.
    fn receive(&mut self, index: usize, id: u32, bytes: &Bytes) {
        let (end, from) = self.ends(id, index);
        if !self.links[id as usize].is_open[end] {
            return;
        }
        let (now, node) = (instant(self.queue.now), &mut self.nodes[index]);
        let post = Post::decode(bytes).expect("the POST is well-formed");
        let id = LinkId(id.into());
        let message_id = MessageId::from_signature(post.signature());
        if node
            .seen
            .entry(post.id().author)
            .or_default()
            .insert(post.id().seq)
        {
            let number = u64::from_be_bytes(
                *post
                    .body()
                    .first_chunk()
                    .expect("a post starts with its broadcast id"),
            );
            if !node.is_withholding {
                self.progress.deliver(self.queue.now, number, from, index);
            }
            node.plumtree
                .broadcast(now, Some(id), message_id, post.message());
            node.overlay.handle_broadcast(now, false);
            self.schedule_overlay_timeout(index);
        } else {
            node.plumtree.handle_duplicate(now, id, message_id);
        }
        self.drain_plumtree(index);
    }

    fn is_linked(&self, a: usize, b: usize) -> bool {
        self.nodes[a]
            .overlay
            .peers()
            .any(|peer| peer == self.ids[b])
    }

    /// Opens a link after a successful dial. The dial fails instead if the peer has crashed or the
    /// nodes are already linked.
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
                    kind: EventKind::DialFailed,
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
        for (index, peer) in [(dialler, dialled), (dialled, dialler)] {
            let node = &mut self.nodes[index];
            node.plumtree
                .handle_link_up(now, id, Duration::from_micros(round_trip));
            node.overlay
                .handle_link_up(now, id, self.ids[peer], index == dialler, false);
            self.drain_plumtree(index);
            self.drain_overlay(index);
        }
    }

    fn close(&mut self, index: usize, id: u32) {
        let (end, _) = self.ends(id, index);
        if std::mem::replace(&mut self.links[id as usize].is_open[end], false) {
            let (now, node) = (instant(self.queue.now), &mut self.nodes[index]);
            node.plumtree.handle_link_down(now, LinkId(id.into()));
            node.overlay.handle_link_down(now, LinkId(id.into()));
            self.drain_overlay(index);
            self.drain_plumtree(index);
        }
    }

    fn send(&mut self, from: usize, id: LinkId, kind: EventKind) {
        let id = u32::try_from(id.0).expect("a link id fits in u32");
        let (end, to) = self.ends(id, from);
        let mut at = self.queue.now + self.latency.between(from, to);
        if self.impairment.loss_percent > 0 {
            while self.rng.below(100) < self.impairment.loss_percent {
                at += RETRANSMISSION_DELAY;
            }
            // A stream delivers in order, so a retransmission also delays later messages.
            let last = self.arrivals.entry((id, end)).or_default();
            *last = at.max(*last);
            at = *last;
        }
        self.queue.at(
            at,
            Event {
                to: to as u32,
                id,
                kind,
            },
        );
    }

    fn count_control_message(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        self.traffic.control_messages += 1;
        if self.counts_bytes {
            let mut bytes = BytesMut::new();
            encode(&mut bytes);
            self.traffic.bytes += bytes.len() as u64;
        }
    }

    /// Performs the pending Plumtree actions of a node, and schedules its next Plumtree timeout.
    fn drain_plumtree(&mut self, index: usize) {
        while let Some(action) = self.nodes[index].plumtree.poll() {
            match action {
                PlumtreeAction::Forward { .. }
                | PlumtreeAction::Send {
                    message: PlumtreeMessage::IHave { .. },
                    ..
                } if self.nodes[index].is_withholding => {}
                PlumtreeAction::Forward { link: id, bytes } => {
                    self.traffic.payloads += 1;
                    self.traffic.bytes += bytes.len() as u64;
                    self.send(index, id, EventKind::Post(bytes));
                }
                PlumtreeAction::Send { link: id, message } => {
                    self.count_control_message(|out| message.encode(out));
                    self.send(index, id, EventKind::Plumtree(message));
                }
                PlumtreeAction::ModeChanged { link: id, is_eager } => {
                    self.nodes[index].overlay.handle_mode_changed(id, is_eager);
                    self.drain_overlay(index);
                }
                PlumtreeAction::BacklogAnnounced {
                    link: id,
                    has_missing,
                } => {
                    self.nodes[index].overlay.handle_backlog_announced(
                        instant(self.queue.now),
                        id,
                        has_missing,
                    );
                }
                PlumtreeAction::SoleSource { link: id } => {
                    self.nodes[index]
                        .overlay
                        .handle_sole_source(instant(self.queue.now), id);
                    self.drain_overlay(index);
                }
                PlumtreeAction::Withholding { link: id, offences } => {
                    self.nodes[index].overlay.handle_withholding(
                        instant(self.queue.now),
                        id,
                        offences,
                    );
                    self.drain_overlay(index);
                }
            }
        }
        let node = &mut self.nodes[index];
        if let Some(wake_at) = node.plumtree.wake_at() {
            let wake_at = wake_at.as_nanos().div_ceil(1_000).max(self.queue.now + 1);
            if node
                .plumtree_deadline
                .is_none_or(|deadline| wake_at < deadline)
            {
                node.plumtree_deadline = Some(wake_at);
                self.queue.at(
                    wake_at,
                    Event {
                        to: index as u32,
                        id: 0,
                        kind: EventKind::PlumtreeTimeout,
                    },
                );
            }
        }
    }

    fn dial(&mut self, index: usize, peer: usize) {
        let (to, id) = (index as u32, peer as u32);
        if self.nodes[peer].is_alive {
            // A dial takes two round trips: one for TCP and one for the handshake.
            let opened = 4 * self.latency.between(index, peer);
            self.queue.after(
                opened,
                Event {
                    to,
                    id,
                    kind: EventKind::Opened,
                },
            );
        } else {
            self.queue.after(
                FAILURE_DETECTION_DELAY,
                Event {
                    to,
                    id,
                    kind: EventKind::DialFailed,
                },
            );
        }
    }

    /// Performs the pending overlay actions of a node, and schedules its next overlay timeout.
    fn drain_overlay(&mut self, index: usize) {
        while let Some(action) = self.nodes[index].overlay.poll() {
            match action {
                OverlayAction::Dial { peer } => {
                    let peer = self.ids.iter().position(|id| *id == peer);
                    self.dial(index, peer.expect("only members are dialled"))
                }
                OverlayAction::DialSilent { rotation } => {
                    // Stands in for HEAD gossip, through which a node knows every member's address
                    // and notices the members that are outside its partition.
                    let peer = rotation % self.nodes.len();
                    if self.nodes[peer].overlay.root() != self.nodes[index].overlay.root() {
                        self.dial(index, peer);
                    }
                }
                OverlayAction::Close { link: id, .. } => {
                    self.send(index, id, EventKind::Closed);
                    let id = u32::try_from(id.0).expect("a link id fits in u32");
                    self.queue.after(
                        0,
                        Event {
                            to: index as u32,
                            id,
                            kind: EventKind::Closed,
                        },
                    );
                }
                OverlayAction::Send { link: id, message } => {
                    self.count_control_message(|out| message.encode(out));
                    self.send(index, id, EventKind::Overlay(Box::new(message)));
                }
                OverlayAction::SetEager { link: id, is_eager } => {
                    self.nodes[index]
                        .plumtree
                        .set_eager(instant(self.queue.now), id, is_eager);
                    self.drain_plumtree(index);
                }
                OverlayAction::Persist { .. } => {}
            }
        }
        self.schedule_overlay_timeout(index);
    }

    fn schedule_overlay_timeout(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let wake_at = node
            .overlay
            .wake_at()
            .as_nanos()
            .div_ceil(1_000)
            .max(self.queue.now + 1);
        if node
            .overlay_deadline
            .is_none_or(|deadline| wake_at < deadline)
        {
            node.overlay_deadline = Some(wake_at);
            self.queue.at(
                wake_at,
                Event {
                    to: index as u32,
                    id: 0,
                    kind: EventKind::OverlayTimeout,
                },
            );
        }
    }
}

impl GossipNetwork for Net {
    fn now(&self) -> u64 {
        self.queue.now
    }

    fn run(&mut self, until: u64) {
        while let Some(event) = self.queue.pop(until) {
            let phase = self.queue.now % (17 * SECOND);
            if (event.to as usize) < self.impairment.paused && phase < 16 * SECOND {
                self.queue.after(16 * SECOND - phase, event);
            } else {
                self.handle(event);
            }
        }
    }

    fn join(&mut self, node: usize, contact: usize) {
        let contact = Contact {
            id: self.ids[contact],
            addresses: contact.to_string().as_str().into(),
            free_slots: 1,
        };
        self.nodes[node]
            .overlay
            .add_contact(instant(self.queue.now), contact, Origin::Owner);
        self.drain_overlay(node);
    }

    fn broadcast(&mut self, from: usize, id: u64) {
        self.progress.start(self.queue.now, id, from);
        let mut body = vec![7; PAYLOAD_BYTES];
        body[..8].copy_from_slice(&id.to_be_bytes());
        // The scenario's broadcast id serves as the sequence number.
        let counter = PostCounter {
            incarnation: 1,
            next_seq: id,
        };
        let (community, cursors) = (CommunityId::from_name("gossip"), DeliveryCursors::default());
        let post = PostSequencer::new(
            Arc::new(InsecureCrypto),
            &identity(from),
            community,
            Arc::default(),
            counter,
            cursors,
        )
        .sign(interbot::UnixMillis(0), "", &body);
        let (message_id, post_id) = (MessageId::from_signature(post.signature()), post.id());
        let node = &mut self.nodes[from];
        node.seen
            .entry(post_id.author)
            .or_default()
            .insert(post_id.seq);
        let now = instant(self.queue.now);
        node.plumtree
            .broadcast(now, None, message_id, post.message());
        node.overlay.handle_broadcast(now, true);
        self.drain_plumtree(from);
    }

    fn progress(&self) -> &DeliveryTracker {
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
                let id = u32::try_from(id).expect("a link id fits in u32");
                let to = self.ends(id, node).1 as u32;
                self.queue.after(
                    FAILURE_DETECTION_DELAY,
                    Event {
                        to,
                        id,
                        kind: EventKind::Closed,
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
        let all = self.nodes[node].overlay.iter();
        all.map(|neighbour| {
            self.ends(u32::try_from(neighbour.link.0).expect("few links"), node)
                .1
        })
        .collect()
    }

    fn clear_replay_windows(&mut self) {
        for node in &mut self.nodes {
            node.seen.clear();
        }
    }
}
