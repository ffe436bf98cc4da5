//! Simulates the `plumtree` crate on top of the `hyparview` crate, as in the Plumtree paper.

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
use super::sim::{
    DeliveryTracker, EventQueue, FAILURE_DETECTION_DELAY, GossipNetwork, Latency, SECOND, Traffic,
};

/// The assumed size in bytes of a gossip message without its payload: a tag, the sender's id, a
/// message id and two counters.
const CONTROL_BYTES: u64 = 1 + 32 + 8 + 2;

/// Specifies the node id, message id and payload types with which the benchmark instantiates the
/// `plumtree` crate.
struct PlumtreeTypes;

impl System for PlumtreeTypes {
    type NodeId = u32;
    type MessageId = u64;
    type MessagePayload = Arc<[u8]>;
}

/// An event that the simulator has scheduled for one node that runs the `plumtree` and `hyparview`
/// crates.
enum Input {
    View(ViewMessage<u32>),
    Tree(TreeMessage<PlumtreeTypes>),
    Timer(Timer),
    Disconnected(u32),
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
    tree: Tree<PlumtreeTypes>,
    /// The simulated time up to which this node's Plumtree instance has been advanced, in
    /// microseconds.
    clock: u64,
    /// The simulated time for which this node's [`Timer::Expiry`] is scheduled, which fires
    /// Plumtree's timeouts, in microseconds.
    expiry_at: u64,
    /// The delivery time and id of each broadcast in this node's Plumtree message cache, oldest
    /// first.
    seen: VecDeque<(u64, u64)>,
    is_alive: bool,
}

/// A simulated network of nodes that each run HyParView and Plumtree.
pub(super) struct Net {
    nodes: Vec<Node>,
    queue: EventQueue<(usize, Input)>,
    latency: Latency,
    progress: DeliveryTracker,
    traffic: Traffic,
}

impl Net {
    pub(super) fn new(nodes: usize, seed: u64, latency: Latency) -> Self {
        let ihave_timeout_ms = if latency == Latency::Wan { 800 } else { 80 };
        let node = |node_index: usize| {
            // The parameters that the HyParView paper uses for 10,000 nodes.
            let view = ViewOptions {
                max_active_view_size: 5,
                max_passive_view_size: 30,
                shuffle_active_view_size: 3,
                shuffle_passive_view_size: 4,
                active_random_walk_len: 6,
                passive_random_walk_len: 3,
            };
            let tree = TreeOptions {
                ihave_timeout: Duration::from_millis(ihave_timeout_ms),
                optimization_threshold: 7,
            };
            let rng = SmallRng::seed_from_u64(seed * 1_000_003 + node_index as u64);
            Node {
                view: View::with_options(node_index as u32, rng, view),
                tree: Tree::with_options(node_index as u32, tree),
                clock: 0,
                expiry_at: u64::MAX,
                seen: VecDeque::new(),
                is_alive: true,
            }
        };
        let mut queue = EventQueue::new();
        for node_index in 0..nodes {
            let jitter = (node_index as u64 * 7919) % (30 * SECOND);
            queue.at(
                15 * SECOND + jitter,
                (node_index, Input::Timer(Timer::Fill)),
            );
            queue.at(
                30 * SECOND + jitter,
                (node_index, Input::Timer(Timer::Shuffle)),
            );
            queue.at(
                45 * SECOND + jitter,
                (node_index, Input::Timer(Timer::Sync)),
            );
            queue.at(
                60 * SECOND + jitter,
                (node_index, Input::Timer(Timer::Forget)),
            );
        }
        let nodes: Vec<Node> = (0..nodes).map(node).collect();
        Self {
            progress: DeliveryTracker::new(nodes.len()),
            nodes,
            queue,
            latency,
            traffic: Traffic::default(),
        }
    }

    fn send(&mut self, from: usize, to: u32, input: Input) {
        let (bytes, is_payload) = match &input {
            Input::View(ViewMessage::Shuffle(shuffle)) => {
                (CONTROL_BYTES + 32 * shuffle.nodes.len() as u64, false)
            }
            Input::View(ViewMessage::ShuffleReply(reply)) => {
                (CONTROL_BYTES + 32 * reply.nodes.len() as u64, false)
            }
            Input::Tree(TreeMessage::Gossip(_)) => (CONTROL_BYTES + PAYLOAD_BYTES as u64, true),
            _ => (CONTROL_BYTES, false),
        };
        self.traffic.bytes += bytes;
        if is_payload {
            self.traffic.payloads += 1;
        } else {
            self.traffic.control_messages += 1;
        }
        let to_index = to as usize;
        if self.nodes[to_index].is_alive {
            self.queue
                .after(self.latency.between(from, to_index), (to_index, input));
        } else {
            self.queue
                .after(FAILURE_DETECTION_DELAY, (from, Input::Disconnected(to)));
        }
    }

    /// Performs a simulated node's HyParView and Plumtree actions until it is idle. Any broadcast
    /// that it delivers is recorded as received from node `from`.
    fn drain(&mut self, node_index: usize, from: usize) {
        let now = self.queue.now;
        loop {
            let mut idle = true;
            while let Some(action) = self.nodes[node_index].view.poll_action() {
                idle = false;
                let tree = &mut self.nodes[node_index].tree;
                match action {
                    ViewAction::Send {
                        destination,
                        message,
                    } => self.send(node_index, destination, Input::View(message)),
                    ViewAction::Notify {
                        event: ViewEvent::NeighborUp { node },
                    } => tree.handle_neighbor_up(&node),
                    ViewAction::Notify {
                        event: ViewEvent::NeighborDown { node },
                    } => tree.handle_neighbor_down(&node),
                    ViewAction::Disconnect { .. } => {}
                }
            }
            let node = &mut self.nodes[node_index];
            if now > node.clock {
                node.tree
                    .clock_mut()
                    .tick(Duration::from_micros(now - node.clock));
                node.clock = now;
            }
            while let Some(action) = self.nodes[node_index].tree.poll_action() {
                idle = false;
                match action {
                    TreeAction::Send {
                        destination,
                        message,
                    } => self.send(node_index, destination, Input::Tree(message)),
                    TreeAction::Deliver { message } => {
                        self.nodes[node_index].seen.push_back((now, message.id));
                        self.progress.deliver(now, message.id, from, node_index);
                    }
                }
            }
            if idle {
                break;
            }
        }
        let node = &mut self.nodes[node_index];
        if let Some(expiry) = node.tree.next_expiry_time() {
            let expiry = expiry.as_duration().as_micros() as u64 + 1;
            if expiry < node.expiry_at || node.expiry_at <= now {
                node.expiry_at = expiry;
                self.queue.at(
                    expiry.max(now + 1),
                    (node_index, Input::Timer(Timer::Expiry)),
                );
            }
        }
    }

    /// Handles a simulated node's expired timer. Returns the timer's period in microseconds, or
    /// `None` if it does not repeat.
    fn run_timer(&mut self, node_index: usize, timer: Timer) -> Option<u64> {
        let (now, node) = (self.queue.now, &mut self.nodes[node_index]);
        match timer {
            Timer::Shuffle => node.view.shuffle_passive_view(),
            Timer::Fill => node.view.fill_active_view(),
            Timer::Sync => node.view.sync_active_view(),
            Timer::Forget => {
                while let Some(&(time, id)) = node.seen.front()
                    && time + 30 * SECOND < now
                {
                    node.seen.pop_front();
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

impl GossipNetwork for Net {
    fn now(&self) -> u64 {
        self.queue.now
    }

    fn run(&mut self, until: u64) {
        while let Some((node_index, input)) = self.queue.pop(until) {
            let node = &mut self.nodes[node_index];
            if !node.is_alive {
                continue;
            }
            let mut from = node_index;
            match input {
                Input::View(message) => node.view.handle_protocol_message(message),
                Input::Tree(message) => {
                    from = *message.sender() as usize;
                    node.tree.handle_protocol_message(message);
                }
                Input::Disconnected(peer) => node.view.disconnect(&peer, false),
                Input::Timer(timer) => {
                    if let Some(period) = self.run_timer(node_index, timer) {
                        self.queue.after(period, (node_index, Input::Timer(timer)));
                    }
                    if matches!(timer, Timer::Forget) {
                        continue;
                    }
                }
            }
            self.drain(node_index, from);
        }
    }

    fn join(&mut self, node: usize, contact: usize) {
        if node != contact {
            self.nodes[node].view.join(contact as u32);
            self.drain(node, node);
        }
    }

    fn broadcast(&mut self, from: usize, id: u64) {
        self.progress.start(self.queue.now, id, from);
        let payload: Arc<[u8]> = [0; PAYLOAD_BYTES].as_slice().into();
        self.nodes[from]
            .tree
            .broadcast_message(Message::new(id, payload));
        self.drain(from, from);
    }

    fn progress(&self) -> &DeliveryTracker {
        &self.progress
    }

    fn traffic(&mut self) -> &mut Traffic {
        &mut self.traffic
    }

    /// Ignores the request to switch byte counting on or off. This simulation always counts bytes,
    /// because it estimates message sizes without encoding.
    fn count_bytes(&mut self, _: bool) {}

    fn crash(&mut self, node: usize) {
        self.nodes[node].is_alive = false;
        for peer in self.neighbours(node) {
            self.queue.after(
                FAILURE_DETECTION_DELAY,
                (peer, Input::Disconnected(node as u32)),
            );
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
