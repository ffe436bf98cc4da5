//! Theirs: iroh-gossip's machine, HyParView and Plumtree in one.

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
use super::sim::{Latency, NOTICED, Overlay, Progress, Queue, Traffic};

/// As long as a key, so that bytes and memory are what they would be.
type Id = [u8; 32];

fn id(at: usize) -> Id {
    let mut id = [0xa5; 32];
    id[..8].copy_from_slice(&(at as u64).to_be_bytes());
    id
}

fn place(id: &Id) -> usize {
    usize::try_from(u64::from_be_bytes(*id.first_chunk().expect("8 of 32"))).expect("a place")
}

enum Due {
    Message(usize, Message<Id>),
    Timer(Timer<Id>),
    Lost(usize),
}

struct Node {
    state: State<Id, StdRng>,
    is_alive: bool,
    neighbours: Vec<usize>,
}

pub(super) struct Net {
    nodes: Vec<Node>,
    links: BTreeSet<(usize, usize)>,
    queue: Queue<(usize, Due)>,
    latency: Latency,
    start: Instant,
    topic: TopicId,
    progress: Progress,
    traffic: Traffic,
    counts_bytes: bool,
}

impl Net {
    pub(super) fn new(nodes: usize, seed: u64, latency: Latency) -> Self {
        let mut config = Config::default();
        if latency == Latency::Wan {
            // The defaults, 80 and 40 ms, are made for short round trips.
            config.broadcast.graft_timeout_1 = Duration::from_millis(800);
            config.broadcast.graft_timeout_2 = Duration::from_millis(200);
        }
        let node = |at: usize| {
            let random = StdRng::seed_from_u64(seed * 1_000_003 + at as u64);
            let state = State::new(id(at), PeerData::new(Vec::new()), config.clone(), random);
            Node {
                state,
                is_alive: true,
                neighbours: Vec::new(),
            }
        };
        Self {
            nodes: (0..nodes).map(node).collect(),
            links: BTreeSet::new(),
            queue: Queue::new(),
            latency,
            start: Instant::now(),
            topic: [9; 32].into(),
            progress: Progress::new(nodes),
            traffic: Traffic::default(),
            counts_bytes: false,
        }
    }

    fn handle(&mut self, at: usize, event: InEvent<Id>) {
        let now = self.start + Duration::from_micros(self.queue.now);
        if !self.nodes[at].is_alive {
            return;
        }
        let actions: Vec<_> = self.nodes[at].state.handle(event, now, None).collect();
        for action in actions {
            match action {
                OutEvent::SendMessage(to, message) => self.send(at, place(&to), message),
                OutEvent::ScheduleTimer(after, timer) => {
                    self.queue
                        .after(after.as_micros() as u64, (at, Due::Timer(timer)));
                }
                OutEvent::DisconnectPeer(peer) => {
                    let peer = place(&peer);
                    if self.links.remove(&(at.min(peer), at.max(peer))) {
                        self.queue
                            .after(self.latency.between(at, peer) + 1, (peer, Due::Lost(at)));
                    }
                }
                OutEvent::EmitEvent(_, Event::Received(message)) => {
                    let number = u64::from_le_bytes(*message.content.first_chunk().expect("an id"));
                    self.progress.deliver(
                        self.queue.now,
                        number,
                        place(&message.delivered_from),
                        at,
                    );
                }
                OutEvent::EmitEvent(_, Event::NeighborUp(peer)) => {
                    self.nodes[at].neighbours.push(place(&peer))
                }
                OutEvent::EmitEvent(_, Event::NeighborDown(peer)) => {
                    self.nodes[at]
                        .neighbours
                        .retain(|other| *other != place(&peer));
                }
                OutEvent::PeerData(..) => {}
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, message: Message<Id>) {
        let is_payload = matches!(message.kind(), MessageKind::Data);
        *(if is_payload {
            &mut self.traffic.payloads
        } else {
            &mut self.traffic.controls
        }) += 1;
        if self.counts_bytes {
            self.traffic.bytes += message.size().expect("it can be encoded") as u64;
        }
        if self.nodes[to].is_alive {
            self.links.insert((from.min(to), from.max(to)));
            self.queue.after(
                self.latency.between(from, to),
                (to, Due::Message(from, message)),
            );
        } else {
            self.queue.after(NOTICED, (from, Due::Lost(to)));
        }
    }
}

impl Overlay for Net {
    fn now(&self) -> u64 {
        self.queue.now
    }

    fn run(&mut self, until: u64) {
        while let Some((at, due)) = self.queue.pop(until) {
            let event = match due {
                Due::Message(from, message) => InEvent::RecvMessage(id(from), message),
                Due::Timer(timer) => InEvent::TimerExpired(timer),
                Due::Lost(peer) => InEvent::PeerDisconnected(id(peer)),
            };
            self.handle(at, event);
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
        for peer in self.neighbours(node) {
            self.queue.after(NOTICED, (peer, Due::Lost(node)));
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
