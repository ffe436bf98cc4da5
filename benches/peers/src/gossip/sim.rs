//! Virtual time, and what every simulated community can do.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000_000;
/// How long the end of a link goes unnoticed by the other one.
pub(super) const FAILURE_DETECTION_DELAY: u64 = 2 * SECOND;

/// How long messages take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Latency {
    /// Every link 1 ms.
    Lan,
    /// Every link its own time between 10 and 100 ms, the same in both directions.
    Wan,
}

impl Latency {
    /// In microseconds.
    pub(super) fn between(self, a: usize, b: usize) -> u64 {
        let (low, high) = (a.min(b) as u64, a.max(b) as u64);
        match self {
            Self::Lan => MS,
            Self::Wan => 10 * MS + splitmix(low << 32 | high) % (90 * MS),
        }
    }
}

pub(crate) fn splitmix(x: u64) -> u64 {
    let mut z = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Draws for the scenario: the same for everybody who goes through it.
pub(super) struct Rng(pub(super) u64);

impl Rng {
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

/// What is due; the earliest first, then the oldest.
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

/// Events in the order of their times, in microseconds.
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

    pub(super) fn at(&mut self, at: u64, event: E) {
        self.seq += 1;
        self.heap.push(Scheduled {
            at,
            seq: self.seq,
            event,
        });
    }

    pub(super) fn after(&mut self, duration: u64, event: E) {
        self.at(self.now + duration, event);
    }

    /// What it takes on the heap, the events' own contents not counted.
    pub(super) fn bytes(&self) -> usize {
        self.heap.capacity() * size_of::<Scheduled<E>>()
    }

    /// The next event not later than `end`; without one it is `end` then.
    pub(super) fn pop(&mut self, end: u64) -> Option<E> {
        let next = self
            .heap
            .peek()
            .is_some_and(|next| next.at <= end)
            .then(|| self.heap.pop())
            .flatten();
        self.now = next.as_ref().map_or(end, |next| next.at);
        next.map(|next| next.event)
    }
}

/// What was sent since it was last set back.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    pub(super) payloads: u64,
    pub(super) control_messages: u64,
    /// Counted only while that is asked for: it costs time.
    pub(super) bytes: u64,
}

/// Whom the current broadcast has reached.
#[derive(Default)]
pub(super) struct DeliveryTracker {
    id: u64,
    /// By node: the last broadcast that it got, and over how many hops.
    nodes: Vec<(u64, u16)>,
    pub(super) reached: usize,
    pub(super) hops: u16,
    pub(super) last: u64,
    /// By broadcast: how many it reached, sooner or later, and when the last of them.
    pub(super) all: BTreeMap<u64, (usize, u64)>,
}

impl DeliveryTracker {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            nodes: vec![(0, 0); nodes],
            ..Self::default()
        }
    }

    pub(super) fn start(&mut self, now: u64, id: u64, from: usize) {
        (self.id, self.reached, self.hops, self.last) = (id, 1, 0, now);
        self.nodes[from] = (id, 0);
        self.all.insert(id, (1, now));
    }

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

/// A simulated community that spreads messages.
pub(super) trait GossipNetwork {
    fn now(&self) -> u64;
    fn run(&mut self, until: u64);
    /// A new node that knows one other; the first knows itself.
    fn join(&mut self, node: usize, contact: usize);
    fn broadcast(&mut self, from: usize, id: u64);
    fn progress(&self) -> &DeliveryTracker;
    fn traffic(&mut self) -> &mut Traffic;
    fn count_bytes(&mut self, enabled: bool);
    /// It is silent from now on; its neighbours notice after 2 s.
    fn crash(&mut self, node: usize);
    fn is_alive(&self, node: usize) -> bool;
    fn neighbours(&self, node: usize) -> Vec<usize>;
    /// What links themselves send in a minute, where the machine has any.
    fn keepalive_bytes(&self) -> u64 {
        0
    }
    /// Heap that is the simulator's and not the machines'.
    fn simulator_bytes(&self) -> usize;
    /// Gives back what it keeps of each member that spoke, so that the rest can be weighed.
    fn clear_replay_windows(&mut self) {}
}
