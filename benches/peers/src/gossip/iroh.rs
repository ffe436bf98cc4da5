//! Simulates iroh-gossip's sans-IO state machine, which combines HyParView and Plumtree.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use iroh_gossip::proto::state::MessageKind;
use iroh_gossip::proto::{
    Command, Config, Event, InEvent, Message, OutEvent, PeerData, Scope, State, Timer, TopicId,
};
use n0_future::time::Instant;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::PAYLOAD_BYTES;
use super::sim::{
    DeliveryTracker, EventQueue, FAILURE_DETECTION_DELAY, GossipNetwork, Latency, Traffic,
};

/// The id of a simulated iroh-gossip peer. It has the size of a public key, so that traffic and
/// memory are realistic.
type Id = [u8; 32];

fn id(node_index: usize) -> Id {
    let mut id = [0xa5; 32];
    id[..8].copy_from_slice(&(node_index as u64).to_be_bytes());
    id
}

fn index_of(id: &Id) -> usize {
    usize::try_from(u64::from_be_bytes(
        *id.first_chunk().expect("an id has at least 8 bytes"),
    ))
    .expect("a node index fits in usize")
}

/// An event that the simulator has scheduled for one iroh-gossip node.
enum Input {
    Message(usize, Message<Id>),
    Timer(Timer<Id>),
    Disconnected(usize),
}

struct Node {
    state: State<Id, StdRng>,
    is_alive: bool,
    neighbours: Vec<usize>,
}

/// A simulated network of iroh-gossip nodes that share one topic.
pub(super) struct Net {
    nodes: Vec<Node>,
    links: BTreeSet<(usize, usize)>,
    queue: EventQueue<(usize, Input)>,
    latency: Latency,
    start: Instant,
    topic: TopicId,
    progress: DeliveryTracker,
    traffic: Traffic,
    counts_bytes: bool,
}

impl Net {
    pub(super) fn new(nodes: usize, seed: u64, latency: Latency) -> Self {
        let mut config = Config::default();
        if latency == Latency::Wan {
            // The defaults of 80 ms and 40 ms are too short for WAN round trips.
            config.broadcast.graft_timeout_1 = Duration::from_millis(800);
            config.broadcast.graft_timeout_2 = Duration::from_millis(200);
        }
        let node = |node_index: usize| {
            let rng = StdRng::seed_from_u64(seed * 1_000_003 + node_index as u64);
            let state = State::new(
                id(node_index),
                PeerData::new(Vec::new()),
                config.clone(),
                rng,
            );
            Node {
                state,
                is_alive: true,
                neighbours: Vec::new(),
            }
        };
        Self {
            nodes: (0..nodes).map(node).collect(),
            links: BTreeSet::new(),
            queue: EventQueue::new(),
            latency,
            start: Instant::now(),
            topic: [9; 32].into(),
            progress: DeliveryTracker::new(nodes),
            traffic: Traffic::default(),
            counts_bytes: false,
        }
    }

    /// Passes an event to a simulated iroh-gossip node, and performs the actions that the node
    /// requests.
    fn handle(&mut self, node_index: usize, event: InEvent<Id>) {
        let now = self.start + Duration::from_micros(self.queue.now);
        if !self.nodes[node_index].is_alive {
            return;
        }
        let actions: Vec<_> = self.nodes[node_index]
            .state
            .handle(event, now, None)
            .collect();
        for action in actions {
            match action {
                OutEvent::SendMessage(to, message) => self.send(node_index, index_of(&to), message),
                OutEvent::ScheduleTimer(after, timer) => {
                    self.queue
                        .after(after.as_micros() as u64, (node_index, Input::Timer(timer)));
                }
                OutEvent::DisconnectPeer(peer) => {
                    let peer = index_of(&peer);
                    if self
                        .links
                        .remove(&(node_index.min(peer), node_index.max(peer)))
                    {
                        self.queue.after(
                            self.latency.between(node_index, peer) + 1,
                            (peer, Input::Disconnected(node_index)),
                        );
                    }
                }
                OutEvent::EmitEvent(_, Event::Received(message)) => {
                    let number = u64::from_le_bytes(
                        *message
                            .content
                            .first_chunk()
                            .expect("a payload starts with its broadcast id"),
                    );
                    self.progress.deliver(
                        self.queue.now,
                        number,
                        index_of(&message.delivered_from),
                        node_index,
                    );
                }
                OutEvent::EmitEvent(_, Event::NeighborUp(peer)) => {
                    self.nodes[node_index].neighbours.push(index_of(&peer))
                }
                OutEvent::EmitEvent(_, Event::NeighborDown(peer)) => {
                    self.nodes[node_index]
                        .neighbours
                        .retain(|other| *other != index_of(&peer));
                }
                OutEvent::PeerData(..) => {}
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, message: Message<Id>) {
        if matches!(message.kind(), MessageKind::Data) {
            self.traffic.payloads += 1;
        } else {
            self.traffic.control_messages += 1;
        }
        if self.counts_bytes {
            self.traffic.bytes += message.size().expect("the message can be encoded") as u64;
        }
        if self.nodes[to].is_alive {
            self.links.insert((from.min(to), from.max(to)));
            self.queue.after(
                self.latency.between(from, to),
                (to, Input::Message(from, message)),
            );
        } else {
            self.queue
                .after(FAILURE_DETECTION_DELAY, (from, Input::Disconnected(to)));
        }
    }
}

impl GossipNetwork for Net {
    fn now(&self) -> u64 {
        self.queue.now
    }

    fn run(&mut self, until: u64) {
        while let Some((node_index, input)) = self.queue.pop(until) {
            let event = match input {
                Input::Message(from, message) => InEvent::RecvMessage(id(from), message),
                Input::Timer(timer) => InEvent::TimerExpired(timer),
                Input::Disconnected(peer) => InEvent::PeerDisconnected(id(peer)),
            };
            self.handle(node_index, event);
        }
    }

    fn join(&mut self, node: usize, contact: usize) {
        let contacts = if node == contact {
            Vec::new()
        } else {
            vec![id(contact)]
        };
        self.handle(node, InEvent::Command(self.topic, Command::Join(contacts)));
    }

    fn broadcast(&mut self, from: usize, number: u64) {
        self.progress.start(self.queue.now, number, from);
        let mut content = vec![0; PAYLOAD_BYTES];
        content[..8].copy_from_slice(&number.to_le_bytes());
        let command = Command::Broadcast(Bytes::from(content), Scope::Swarm);
        self.handle(from, InEvent::Command(self.topic, command));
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
        for peer in self.neighbours(node) {
            self.queue
                .after(FAILURE_DETECTION_DELAY, (peer, Input::Disconnected(node)));
        }
    }

    fn is_alive(&self, node: usize) -> bool {
        self.nodes[node].is_alive
    }

    fn simulator_bytes(&self) -> usize {
        self.queue.bytes()
    }

    fn neighbours(&self, node: usize) -> Vec<usize> {
        self.nodes[node].neighbours.clone()
    }
}
