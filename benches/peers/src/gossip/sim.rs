//! The discrete-event simulator that all gossip libraries run in. Times are in microseconds.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000_000;
/// The simulated time until a node notices that a peer has crashed, in microseconds.
pub(super) const FAILURE_DETECTION_DELAY: u64 = 2 * SECOND;

/// A model of the one-way latency between two nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Latency {
    /// Every link has a latency of 1 ms.
    Lan,
    /// Each pair of nodes has a fixed, symmetric latency between 10 and 100 ms.
    Wan,
}

impl Latency {
    /// Returns the one-way latency between nodes `a` and `b`, in microseconds.
    pub(super) fn between(self, a: usize, b: usize) -> u64 {
        let (low, high) = (a.min(b) as u64, a.max(b) as u64);
        match self {
            Self::Lan => MS,
            Self::Wan => 10 * MS + splitmix(low << 32 | high) % (90 * MS),
        }
    }
}

/// Returns the output of the SplitMix64 generator for the state `x`.
pub(crate) fn splitmix(x: u64) -> u64 {
    let mut z = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A seeded SplitMix64 random number generator, so that every benchmarked library sees the same
/// random choices.
pub(super) struct Rng(pub(super) u64);

impl Rng {
    /// Returns a random number in `0..n`.
    pub(super) fn below(&mut self, n: usize) -> usize {
        let value = splitmix(self.0);
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        ((u128::from(value) * n as u128) >> 64) as usize
    }

    pub(super) fn shuffle<T>(&mut self, all: &mut [T]) {
        for last in (1..all.len()).rev() {
            all.swap(last, self.below(last + 1));
        }
    }
}

/// An event and its due time. In a max-heap, the earliest event comes first, and ties are broken by
/// insertion order.
struct Scheduled<E> {
    at: u64,
    seq: u64,
    event: E,
}

impl<E> PartialEq for Scheduled<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<E> Eq for Scheduled<E> {}

impl<E> PartialOrd for Scheduled<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Scheduled<E> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.seq).cmp(&(self.at, self.seq))
    }
}

/// A queue of scheduled events, and the virtual clock that they advance.
pub(super) struct EventQueue<E> {
    heap: BinaryHeap<Scheduled<E>>,
    seq: u64,
    pub(super) now: u64,
}

impl<E> EventQueue<E> {
    pub(super) const fn new() -> Self {
        Self {
            heap: BinaryHeap::new(),
            seq: 0,
            now: 0,
        }
    }

    /// Schedules `event` for the absolute time `at`.
    pub(super) fn at(&mut self, at: u64, event: E) {
        self.seq += 1;
        self.heap.push(Scheduled {
            at,
            seq: self.seq,
            event,
        });
    }

    /// Schedules `event` for `duration` microseconds from now.
    pub(super) fn after(&mut self, duration: u64, event: E) {
        self.at(self.now + duration, event);
    }

    /// Returns the queue's heap size in bytes, excluding allocations that the events own.
    pub(super) fn bytes(&self) -> usize {
        self.heap.capacity() * size_of::<Scheduled<E>>()
    }

    /// Removes the next event and advances the clock to it. If no event is due by `end`, advances
    /// the clock to `end` and returns `None`.
    pub(super) fn pop(&mut self, end: u64) -> Option<E> {
        if self.heap.peek().is_none_or(|next| next.at > end) {
            self.now = end;
            return None;
        }
        let next = self.heap.pop()?;
        self.now = next.at;
        Some(next.event)
    }
}

/// Counters of the messages and bytes that all simulated nodes have sent since the counters were
/// last reset.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    pub(super) payloads: u64,
    pub(super) control_messages: u64,
    /// The bytes that all simulated nodes have sent. The count is complete only while
    /// [`GossipNetwork::count_bytes`] is on, because encoding messages costs CPU time.
    pub(super) bytes: u64,
}

/// Tracks which simulated nodes each broadcast has reached, when, and over how many hops.
#[derive(Default)]
pub(super) struct DeliveryTracker {
    /// The id of the most recently started broadcast, which is the one being measured.
    id: u64,
    /// For each node, the id and hop count of the latest broadcast that it received.
    nodes: Vec<(u64, u16)>,
    /// The number of nodes that have the most recently started broadcast, including its sender.
    pub(super) reached: usize,
    /// The largest number of hops over which the most recently started broadcast has reached a
    /// node.
    pub(super) hops: u16,
    /// The simulated time at which the broadcast being measured last reached a node, in
    /// microseconds.
    pub(super) last: u64,
    /// For each broadcast id, the number of nodes reached and the time of the latest delivery.
    pub(super) all: BTreeMap<u64, (usize, u64)>,
}

impl DeliveryTracker {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            nodes: vec![(0, 0); nodes],
            ..Self::default()
        }
    }

    /// Starts tracking the deliveries of the broadcast `id`, which node `from` sends.
    pub(super) fn start(&mut self, now: u64, id: u64, from: usize) {
        (self.id, self.reached, self.hops, self.last) = (id, 1, 0, now);
        self.nodes[from] = (id, 0);
        self.all.insert(id, (1, now));
    }

    /// Records that node `to` has received broadcast `id` from its neighbour `from`.
    pub(super) fn deliver(&mut self, now: u64, id: u64, from: usize, to: usize) {
        let (reached, last) = self.all.entry(id).or_default();
        (*reached, *last) = (*reached + 1, now);
        if id != self.id || self.nodes[to].0 == id {
            return;
        }
        let hops = self.nodes[from].1 + 1;
        self.nodes[to] = (id, hops);
        self.reached += 1;
        self.hops = self.hops.max(hops);
        self.last = now;
    }
}

/// A simulated network of nodes that all run one gossip library. Nodes are identified by index.
pub(super) trait GossipNetwork {
    /// Returns the virtual time in microseconds.
    fn now(&self) -> u64;
    /// Runs the simulation up to the time `until`.
    fn run(&mut self, until: u64);
    /// Joins `node` to the overlay through `contact`. The first node is its own contact.
    fn join(&mut self, node: usize, contact: usize);
    /// Starts the broadcast `id` at node `from`.
    fn broadcast(&mut self, from: usize, id: u64);
    /// Returns the tracker that records which nodes each broadcast has reached so far.
    fn progress(&self) -> &DeliveryTracker;
    /// Returns the counters of messages and bytes sent in the simulated network, which the caller
    /// may reset.
    fn traffic(&mut self) -> &mut Traffic;
    /// Switches the counting of sent bytes on or off. Counting requires encoding every message,
    /// which would distort CPU measurements.
    fn count_bytes(&mut self, enabled: bool);
    /// Crashes `node`. Its neighbours notice after [`FAILURE_DETECTION_DELAY`].
    fn crash(&mut self, node: usize);
    /// Returns `true` unless `node` has crashed.
    fn is_alive(&self, node: usize) -> bool;
    /// Returns the overlay neighbours of `node`.
    fn neighbours(&self, node: usize) -> Vec<usize>;
    /// Returns the keepalive bytes per minute of all links together, if the library has keepalives.
    fn keepalive_bytes(&self) -> u64 {
        0
    }
    /// Returns the heap bytes that the simulator itself uses, which are subtracted from the gossip
    /// library's measured memory.
    fn simulator_bytes(&self) -> usize;
    /// Frees the per-author windows that detect duplicate posts, so that heap usage can be measured
    /// without them.
    fn clear_replay_windows(&mut self) {}
}
