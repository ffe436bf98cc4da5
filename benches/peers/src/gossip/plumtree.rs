//! Theirs: the crates `plumtree` and `hyparview`, joined as their papers do.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use hyparview::message::ProtocolMessage as ViewMessage;
use hyparview::{
    Action as ViewAction, Event as ViewEvent, Node as View, NodeOptions as ViewOptions,
};
use plumtree::message::{Message, ProtocolMessage as TreeMessage};
use plumtree::{Action as TreeAction, Node as Tree, NodeOptions as TreeOptions, System};
use rand06::SeedableRng;
use rand06::rngs::SmallRng;

use super::PAYLOAD_BYTES;
use super::sim::{Latency, NOTICED, Overlay, Progress, Queue, SECOND, Traffic};

/// On a wire: a tag, the sender's id, a message's id, two counts.
const CONTROL_BYTES: u64 = 1 + 32 + 8 + 2;

struct Words;

impl System for Words {
    type NodeId = u32;
    type MessageId = u64;
    type MessagePayload = Arc<[u8]>;
}

enum Due {
    View(ViewMessage<u32>),
    Tree(TreeMessage<Words>),
    Timer(Timer),
    Lost(u32),
}

#[derive(Clone, Copy)]
enum Timer {
    Shuffle,
    Fill,
    Sync,
    Expiry,
    Forget,
}

struct Node {
    view: View<u32, SmallRng>,
    tree: Tree<Words>,
    /// Until when its clock was told.
    at: u64,
    armed: u64,
    seen: VecDeque<(u64, u64)>,
    is_alive: bool,
}

pub(super) struct Net {
    nodes: Vec<Node>,
    queue: Queue<(usize, Due)>,
    latency: Latency,
    progress: Progress,
    traffic: Traffic,
}

impl Net {
    pub(super) fn new(nodes: usize, seed: u64, latency: Latency) -> Self {
        let patience = if latency == Latency::Wan { 800 } else { 80 };
        let node = |at: usize| {
            // What HyParView's paper takes for 10,000 nodes.
            let view = ViewOptions {
                max_active_view_size: 5,
                max_passive_view_size: 30,
                shuffle_active_view_size: 3,
                shuffle_passive_view_size: 4,
                active_random_walk_len: 6,
                passive_random_walk_len: 3,
            };
            let tree = TreeOptions {
                ihave_timeout: Duration::from_millis(patience),
                optimization_threshold: 7,
            };
            let random = SmallRng::seed_from_u64(seed * 1_000_003 + at as u64);
            Node {
                view: View::with_options(at as u32, random, view),
                tree: Tree::with_options(at as u32, tree),
                at: 0,
                armed: u64::MAX,
                seen: VecDeque::new(),
                is_alive: true,
            }
        };
        let mut queue = Queue::new();
        for at in 0..nodes {
            let jitter = (at as u64 * 7919) % (30 * SECOND);
            queue.at(15 * SECOND + jitter, (at, Due::Timer(Timer::Fill)));
            queue.at(30 * SECOND + jitter, (at, Due::Timer(Timer::Shuffle)));
            queue.at(45 * SECOND + jitter, (at, Due::Timer(Timer::Sync)));
            queue.at(60 * SECOND + jitter, (at, Due::Timer(Timer::Forget)));
        }
        let nodes: Vec<Node> = (0..nodes).map(node).collect();
        Self {
            progress: Progress::new(nodes.len()),
            nodes,
            queue,
            latency,
            traffic: Traffic::default(),
        }
    }

    fn send(&mut self, from: usize, to: u32, due: Due) {
        let (bytes, is_payload) = match &due {
            Due::View(ViewMessage::Shuffle(shuffle)) => {
                (CONTROL_BYTES + 32 * shuffle.nodes.len() as u64, false)
            }
            Due::View(ViewMessage::ShuffleReply(reply)) => {
                (CONTROL_BYTES + 32 * reply.nodes.len() as u64, false)
            }
            Due::Tree(TreeMessage::Gossip(_)) => (CONTROL_BYTES + PAYLOAD_BYTES as u64, true),
            _ => (CONTROL_BYTES, false),
        };
        self.traffic.bytes += bytes;
        *(if is_payload {
            &mut self.traffic.payloads
        } else {
            &mut self.traffic.controls
        }) += 1;
        let place = to as usize;
        if self.nodes[place].is_alive {
            self.queue
                .after(self.latency.between(from, place), (place, due));
        } else {
            self.queue.after(NOTICED, (from, Due::Lost(to)));
        }
    }

    /// Carries out what a node asks for, until it is idle. What it delivers came from `from`.
    fn pump(&mut self, at: usize, from: usize) {
        let now = self.queue.now;
        loop {
            let mut idle = true;
            while let Some(action) = self.nodes[at].view.poll_action() {
                idle = false;
                let tree = &mut self.nodes[at].tree;
                match action {
                    ViewAction::Send {
                        destination,
                        message,
                    } => self.send(at, destination, Due::View(message)),
                    ViewAction::Notify {
                        event: ViewEvent::NeighborUp { node },
                    } => tree.handle_neighbor_up(&node),
                    ViewAction::Notify {
                        event: ViewEvent::NeighborDown { node },
                    } => tree.handle_neighbor_down(&node),
                    ViewAction::Disconnect { .. } => {}
                }
            }
            let node = &mut self.nodes[at];
            if now > node.at {
                node.tree
                    .clock_mut()
                    .tick(Duration::from_micros(now - node.at));
                node.at = now;
            }
            while let Some(action) = self.nodes[at].tree.poll_action() {
                idle = false;
                match action {
                    TreeAction::Send {
                        destination,
                        message,
                    } => self.send(at, destination, Due::Tree(message)),
                    TreeAction::Deliver { message } => {
                        self.nodes[at].seen.push_back((now, message.id));
                        self.progress.deliver(now, message.id, from, at);
                    }
                }
            }
            if idle {
                break;
            }
        }
        let node = &mut self.nodes[at];
        if let Some(expiry) = node.tree.next_expiry_time() {
            let expiry = expiry.as_duration().as_micros() as u64 + 1;
            if expiry < node.armed || node.armed <= now {
                node.armed = expiry;
                self.queue
                    .at(expiry.max(now + 1), (at, Due::Timer(Timer::Expiry)));
            }
        }
    }

    /// Lets a timer do its work, and says when it is due again.
    fn run_timer(&mut self, at: usize, timer: Timer) -> Option<u64> {
        let (now, node) = (self.queue.now, &mut self.nodes[at]);
        match timer {
            Timer::Shuffle => node.view.shuffle_passive_view(),
            Timer::Fill => node.view.fill_active_view(),
            Timer::Sync => node.view.sync_active_view(),
            Timer::Forget => {
                while let Some((_, id)) = node.seen.pop_front_if(|(at, _)| *at + 30 * SECOND < now)
                {
                    node.tree.forget_message(&id);
                }
            }
            Timer::Expiry => {}
        }
        match timer {
            Timer::Shuffle | Timer::Sync => Some(60 * SECOND),
            Timer::Fill => Some(30 * SECOND),
            Timer::Forget => Some(SECOND),
            Timer::Expiry => None,
        }
    }
}

impl Overlay for Net {
    fn now(&self) -> u64 {
        self.queue.now
    }

    fn run(&mut self, until: u64) {
        while let Some((at, due)) = self.queue.pop(until) {
            let node = &mut self.nodes[at];
            if !node.is_alive {
                continue;
            }
            let mut from = at;
            match due {
                Due::View(message) => node.view.handle_protocol_message(message),
                Due::Tree(message) => {
                    from = *message.sender() as usize;
                    node.tree.handle_protocol_message(message);
                }
                Due::Lost(peer) => node.view.disconnect(&peer, false),
                Due::Timer(timer) => {
                    if let Some(again) = self.run_timer(at, timer) {
                        self.queue.after(again, (at, Due::Timer(timer)));
                    }
                    if matches!(timer, Timer::Forget) {
                        continue;
                    }
                }
            }
            self.pump(at, from);
        }
    }

    fn join(&mut self, node: usize, contact: usize) {
        if node != contact {
            self.nodes[node].view.join(contact as u32);
            self.pump(node, node);
        }
    }

    fn broadcast(&mut self, from: usize, id: u64) {
        self.progress.start(self.queue.now, id, from);
        let payload: Arc<[u8]> = [0; PAYLOAD_BYTES].as_slice().into();
        self.nodes[from]
            .tree
            .broadcast_message(Message::new(id, payload));
        self.pump(from, from);
    }

    fn progress(&self) -> &Progress {
        &self.progress
    }

    fn traffic(&mut self) -> &mut Traffic {
        &mut self.traffic
    }

    /// They are counted always: it costs nothing here.
    fn count_bytes(&mut self, _: bool) {}

    fn crash(&mut self, node: usize) {
        self.nodes[node].is_alive = false;
        for peer in self.neighbours(node) {
            self.queue.after(NOTICED, (peer, Due::Lost(node as u32)));
        }
    }

    fn is_alive(&self, node: usize) -> bool {
        self.nodes[node].is_alive
    }

    fn simulator_bytes(&self) -> usize {
        self.queue.bytes()
    }

    fn neighbours(&self, node: usize) -> Vec<usize> {
        self.nodes[node]
            .view
            .active_view()
            .iter()
            .map(|peer| *peer as usize)
            .collect()
    }
}
