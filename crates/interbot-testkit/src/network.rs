//! A deterministic discrete-event network for testing sans-IO state machines in virtual time.
//!
//! [`TestNetwork`] models the environment: an event queue, seeded randomness, links, datagrams,
//! partitions, clocks, disks and crashes. It knows no protocol. A test supplies the protocol by
//! implementing [`Simulation`] for a struct that holds the network and one state machine per node.
//! The provided methods of that trait run the event loop and inject faults.
//!
//! Nodes are numbered from 0, and time is a [`Duration`] since the start of the test. Events that
//! are due at the same time are handled in the order in which they were scheduled, so a run depends
//! only on its seed. If a test panics, the network prints that seed and the virtual time.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use bytes::Bytes;
//! use interbot_testkit::network::{Input, LinkConfig, Simulation, TestNetwork};
//!
//! /// Each node greets its peer when a link comes up.
//! struct Greeters {
//!     net: TestNetwork<Bytes>,
//!     greeted: Vec<usize>,
//! }
//!
//! impl Simulation for Greeters {
//!     type Message = Bytes;
//!     type Event = ();
//!
//!     fn network(&mut self) -> &mut TestNetwork<Bytes> {
//!         &mut self.net
//!     }
//!
//!     fn handle(&mut self, node: usize, input: Input<Bytes>) {
//!         match input {
//!             Input::LinkUp { link, .. } => self.net.send(node, link, "hello".into()),
//!             Input::Message { .. } => self.greeted.push(node),
//!             _ => {}
//!         }
//!     }
//!
//!     fn poll(&mut self, _node: usize) -> Option<Duration> {
//!         None
//!     }
//! }
//!
//! let mut sim = Greeters { net: TestNetwork::new(2, 7), greeted: Vec::new() };
//! sim.start_all();
//! sim.connect(0, 1, LinkConfig::new(Duration::from_millis(20)));
//! sim.run_for(Duration::from_millis(20));
//! assert_eq!(sim.greeted, [1, 0]);
//! ```

mod disk;
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::panic::catch_unwind;
use std::time::Duration;

use bytes::Bytes;
pub use fastrand::Rng;

pub use disk::Disk;
pub use simulation::{Input, Simulation};

/// A message type that the simulated test network can carry between nodes.
pub trait Payload {
    /// Returns the message's size in bytes, which counts against the simulated bandwidth and send
    /// window and is added to [`Stats`]. Defaults to 0.
    fn size(&self) -> usize {
        0
    }
}

impl Payload for Bytes {
    fn size(&self) -> usize {
        self.len()
    }
}

/// Replaces each message that a node sends by any number of messages, to model a Byzantine node.
pub type Interceptor<M> = Box<dyn FnMut(&mut Rng, M) -> Vec<M>>;

/// Identifies a link: an ordered, bidirectional message stream between two nodes.
///
/// Links are numbered from 0 in the order in which they were opened. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link(pub u64);

/// The latency, bandwidth and other properties of a simulated link, which apply to each direction
/// separately.
#[derive(Clone, Copy, Debug)]
pub struct LinkConfig {
    /// One-way propagation delay.
    pub latency: Duration,
    /// The link's bandwidth in bytes per second, or `None` for no limit.
    pub bandwidth: Option<u64>,
    /// The send window of a simulated link: the number of bytes in flight at which
    /// [`TestNetwork::is_writable`] becomes `false`, or `None` for no limit.
    pub window: Option<usize>,
    /// How long it takes one endpoint of a simulated link to notice that the node at the other
    /// endpoint has crashed.
    pub crash_detection: Duration,
}

impl LinkConfig {
    /// Returns a link configuration with the given latency, unlimited bandwidth and send window,
    /// and immediate crash detection.
    pub const fn new(latency: Duration) -> Self {
        Self {
            latency,
            bandwidth: None,
            window: None,
            crash_detection: Duration::ZERO,
        }
    }
}

/// Message, byte and event counters for the whole simulated network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Number of messages and datagrams sent, including lost ones. Counted after a test's
    /// interceptor has dropped or added messages.
    pub messages: usize,
    /// Total size in bytes of all messages and datagrams sent.
    pub bytes: usize,
    /// Number of simulation events scheduled, other than timeouts: arrivals, disk writes, closed
    /// links and custom events.
    pub events: usize,
}

/// A message or datagram that has been sent and has not arrived yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet<M> {
    /// The sending node.
    pub from: usize,
    /// The receiving node.
    pub to: usize,
    /// The link that carries the message, or `None` for a datagram.
    pub link: Option<Link>,
    /// The message that the packet carries.
    pub message: M,
}

/// The sort key of an event in the simulation's event queue: the due time, then a sequence number
/// that breaks ties.
type Slot = (Duration, u64);

enum Scheduled<M, E> {
    Arrival(Packet<M>),
    /// A scheduled input for a simulated node, which is cancelled if the node crashes before the
    /// input is due.
    Local(usize, Input<M, E>),
}

struct NodeState<M> {
    is_up: bool,
    incarnation: u64,
    timeout: Option<Slot>,
    /// The virtual time at which the simulated node wakes up from its latest suspension, which
    /// models a sleeping laptop.
    resumes_at: Duration,
    /// The total time that the simulated node has been suspended. The node's monotonic clock lags
    /// virtual time by this amount.
    suspended_for: Duration,
    clock_offset_ms: i64,
    disk: Disk,
    interceptor: Option<Interceptor<M>>,
}

struct LinkEnd {
    node: usize,
    is_open: bool,
    bytes_in_flight: usize,
    /// The time at which this end of the link finishes transmitting its last message, given the
    /// bandwidth.
    busy_until: Duration,
}

struct LinkState {
    /// The two ends of the link: first the one that dialled, then the one that accepted.
    ends: [LinkEnd; 2],
    config: LinkConfig,
}

impl LinkState {
    fn side(&self, node: usize) -> usize {
        let side = self.ends.iter().position(|end| end.node == node);
        side.expect("node is not an end of this link")
    }
}

/// The simulated environment of a set of nodes that exchange messages of type `M`.
///
/// `E` is the type of custom events, see [`schedule`](Self::schedule). Operations that notify a
/// node immediately, such as connecting and crashing, are methods of [`Simulation`].
pub struct TestNetwork<M, E = ()> {
    /// The seeded random number generator. Tests should draw all their randomness from it.
    pub rng: Rng,
    /// The probability, in percent, that a message or datagram is lost. Defaults to 0.
    pub loss_percent: u8,
    /// How long a disk takes to make a write durable. If `None`, which is the default, writes stay
    /// pending until [`Simulation::sync_disk`] is called.
    pub disk_latency: Option<Duration>,
    /// Counters of the messages, bytes and events in the simulated network.
    pub stats: Stats,
    seed: u64,
    now: Duration,
    queue: BTreeMap<Slot, Scheduled<M, E>>,
    next_sequence: u64,
    nodes: Vec<NodeState<M>>,
    links: Vec<LinkState>,
    /// The pairs of node indices `(from, to)` between which a network partition blocks traffic.
    blocked: BTreeSet<(usize, usize)>,
}

impl<M: Payload, E> TestNetwork<M, E> {
    /// Creates a network of `nodes` nodes without links. All nodes are down until they are
    /// [started](Simulation::start).
    pub fn new(nodes: usize, seed: u64) -> Self {
        let mut net = Self {
            rng: Rng::with_seed(seed),
            loss_percent: 0,
            disk_latency: None,
            stats: Stats::default(),
            seed,
            now: Duration::ZERO,
            queue: BTreeMap::new(),
            next_sequence: 0,
            nodes: Vec::new(),
            links: Vec::new(),
            blocked: BTreeSet::new(),
        };
        for _ in 0..nodes {
            net.add_node();
        }
        net
    }

    /// Adds a simulated node that is not running yet and has an empty disk, and returns the node's
    /// index.
    pub fn add_node(&mut self) -> usize {
        self.nodes.push(NodeState {
            is_up: false,
            incarnation: 0,
            timeout: None,
            resumes_at: Duration::ZERO,
            suspended_for: Duration::ZERO,
            clock_offset_ms: 0,
            disk: Disk::default(),
            interceptor: None,
        });
        self.nodes.len() - 1
    }

    /// Returns `true` if `node` has been started and has not crashed since.
    pub fn is_up(&self, node: usize) -> bool {
        self.nodes[node].is_up
    }

    /// Returns the number of times that `node` has been started.
    pub fn incarnation(&self, node: usize) -> u64 {
        self.nodes[node].incarnation
    }

    // Clocks

    /// Returns the virtual time since the start of the test.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Returns the monotonic clock of `node`, which stands still while the node is suspended.
    pub fn monotonic_clock(&self, node: usize) -> Duration {
        let state = &self.nodes[node];
        self.now.max(state.resumes_at) - state.suspended_for
    }

    /// Returns the reading of the simulated wall clock of `node` in milliseconds, including its
    /// offset. `epoch_ms` is the correct time at the start of the test.
    pub fn wall_clock_ms(&self, node: usize, epoch_ms: u64) -> u64 {
        let correct = epoch_ms + self.now.as_millis() as u64;
        correct.saturating_add_signed(self.nodes[node].clock_offset_ms)
    }

    /// Returns how many milliseconds the wall clock of `node` is ahead of a correct clock.
    pub fn clock_offset_ms(&self, node: usize) -> i64 {
        self.nodes[node].clock_offset_ms
    }

    /// Sets how many milliseconds the simulated wall clock of `node` is ahead of the correct time
    /// (behind, if negative).
    pub fn set_clock_offset_ms(&mut self, node: usize, offset_ms: i64) {
        self.nodes[node].clock_offset_ms = offset_ms;
    }

    /// Suspends the computer of `node` for `duration`, or extends its suspension.
    ///
    /// Its monotonic clock stops, its links stay open, and its inputs wait until it resumes.
    pub fn suspend(&mut self, node: usize, duration: Duration) {
        let state = &mut self.nodes[node];
        let deadline = state.timeout.map(|(at, _)| at - state.suspended_for);
        state.resumes_at = self.now.max(state.resumes_at) + duration;
        state.suspended_for += duration;
        self.set_timeout(node, deadline);
    }

    /// Returns `true` if `node` is suspended.
    pub fn is_suspended(&self, node: usize) -> bool {
        self.now < self.nodes[node].resumes_at
    }

    /// Passes `event` to `node` as [`Input::Event`] after `delay`, unless the node crashes first.
    pub fn schedule(&mut self, node: usize, delay: Duration, event: E) {
        self.push_input(node, self.now + delay, Input::Event(event));
    }

    // Links and messages

    /// Opens a simulated link without notifying either node, for tests that model the handshake
    /// themselves. Other tests use [`Simulation::connect`].
    ///
    /// # Panics
    ///
    /// Panics if the two nodes are the same, or if they cannot [reach](Self::is_reachable) each
    /// other.
    pub fn open(&mut self, from: usize, to: usize, config: LinkConfig) -> Link {
        assert!(
            from != to && self.is_up(from) && self.is_reachable(from, to),
            "cannot link node {from} to node {to}"
        );
        let ends = [from, to].map(|node| LinkEnd {
            node,
            is_open: true,
            bytes_in_flight: 0,
            busy_until: self.now,
        });
        self.links.push(LinkState { ends, config });
        Link(self.links.len() as u64 - 1)
    }

    /// Gracefully closes the simulated `link` from the side of `node`. Does nothing if `node` has
    /// already closed it.
    ///
    /// `node` receives nothing more from the link, not even [`Input::LinkDown`]. Its peer receives
    /// the messages that are in flight, and then `LinkDown`.
    pub fn close(&mut self, node: usize, link: Link) {
        if self.close_end(node, link) {
            let state = self.link(link);
            let sent_at = self.now.max(state.ends[state.side(node)].busy_until);
            let (peer, at) = (self.peer(node, link), sent_at + state.config.latency);
            self.push_input(peer, at, Input::LinkDown { link });
        }
    }

    /// Returns the simulated links that are open at both endpoints, each with the node that dialled
    /// and the node that accepted.
    pub fn links(&self) -> impl Iterator<Item = (Link, [usize; 2])> {
        (0..)
            .zip(&self.links)
            .filter(|(_, state)| state.ends.iter().all(|end| end.is_open))
            .map(|(id, state)| (Link(id), state.ends.each_ref().map(|end| end.node)))
    }

    /// Returns the peer of `node` on `link`, even if the link has been closed.
    pub fn peer(&self, node: usize, link: Link) -> usize {
        let state = self.link(link);
        state.ends[1 - state.side(node)].node
    }

    /// Returns the configuration of `link`.
    pub fn link_config(&self, link: Link) -> LinkConfig {
        self.link(link).config
    }

    /// Returns `true` if `link` is still open from the point of view of `node`.
    pub fn is_open(&self, node: usize, link: Link) -> bool {
        let state = self.link(link);
        state.ends[state.side(node)].is_open
    }

    /// Returns `true` if `node` can send on `link`: the link is open on its side, and the send
    /// window is not full.
    pub fn is_writable(&self, node: usize, link: Link) -> bool {
        let state = self.link(link);
        let end = &state.ends[state.side(node)];
        end.is_open && end.bytes_in_flight < state.config.window.unwrap_or(usize::MAX)
    }

    /// Sends `message` from `node` over the simulated `link`. Does nothing if the link is closed on
    /// that node's side.
    ///
    /// The message is delivered if the other end is still open when it arrives. The send window is
    /// not enforced; senders check [`is_writable`](Self::is_writable).
    pub fn send(&mut self, node: usize, link: Link, message: M) {
        if !self.is_open(node, link) {
            return;
        }
        let (now, to) = (self.now, self.peer(node, link));
        for message in self.transmit(node, message) {
            let config = self.link_config(link);
            let end = self.end_mut(node, link);
            let nanos = config
                .bandwidth
                .map_or(0, |rate| message.size() as u64 * 1_000_000_000 / rate);
            end.bytes_in_flight += message.size();
            end.busy_until = now.max(end.busy_until) + Duration::from_nanos(nanos);
            let at = end.busy_until + config.latency;
            let packet = Packet {
                from: node,
                to,
                link: Some(link),
                message,
            };
            self.push(at, Scheduled::Arrival(packet));
        }
    }

    /// Sends `message` as a connectionless datagram, which arrives after `latency` even if either
    /// node restarts in the meantime. If `to` is unreachable on arrival, `from` gets
    /// [`Input::Undeliverable`].
    ///
    /// With a latency of [`Duration::MAX`], the datagram stays in flight until the test calls
    /// [`Simulation::deliver_in_flight`] or [`drop_in_flight`](Self::drop_in_flight).
    pub fn send_datagram(&mut self, from: usize, to: usize, latency: Duration, message: M) {
        for message in self.transmit(from, message) {
            let packet = Packet {
                from,
                to,
                link: None,
                message,
            };
            self.push(self.now.saturating_add(latency), Scheduled::Arrival(packet));
        }
    }

    /// Returns the packets in flight with their arrival times, in order of arrival.
    pub fn in_flight(&self) -> impl Iterator<Item = (Duration, &Packet<M>)> {
        self.arrivals().map(|((at, _), packet)| (at, packet))
    }

    /// Drops the packet at position `index` of [`in_flight`](Self::in_flight).
    pub fn drop_in_flight(&mut self, index: usize) {
        let packet = self.take_in_flight(index);
        self.release_window(&packet);
    }

    /// Installs a test hook that can drop, alter or duplicate every message that `node` sends from
    /// now on, even after a restart.
    pub fn set_interceptor(&mut self, node: usize, interceptor: Interceptor<M>) {
        self.nodes[node].interceptor = Some(interceptor);
    }

    /// Returns `true` if a test has installed an interceptor that rewrites the messages that `node`
    /// sends.
    pub fn has_interceptor(&self, node: usize) -> bool {
        self.nodes[node].interceptor.is_some()
    }

    /// Returns `true` if `to` is up and no partition separates it from `from`.
    pub fn is_reachable(&self, from: usize, to: usize) -> bool {
        self.is_up(to) && !self.is_partitioned(from, to)
    }

    /// Returns `true` if a [partition](Simulation::partition) separates the two nodes.
    pub fn is_partitioned(&self, a: usize, b: usize) -> bool {
        self.blocked.contains(&(a, b))
    }

    /// Removes the network partition between the nodes in `left` and those in `right`. Broken links
    /// stay closed.
    pub fn heal(&mut self, left: &[usize], right: &[usize]) {
        for &a in left {
            for &b in right {
                self.blocked.remove(&(a, b));
                self.blocked.remove(&(b, a));
            }
        }
    }

    // Disks

    /// Returns the disk of `node`.
    pub fn disk(&self, node: usize) -> &Disk {
        &self.nodes[node].disk
    }

    /// Returns the disk of `node`, for example to corrupt it.
    pub fn disk_mut(&mut self, node: usize) -> &mut Disk {
        &mut self.nodes[node].disk
    }

    /// Starts a write to the disk of `node`. An empty `value` deletes `key`.
    ///
    /// `write` identifies the write in [`Input::Persisted`], and must increase with each call
    /// within one incarnation.
    pub fn persist(&mut self, node: usize, write: u64, key: Bytes, value: Bytes) {
        self.nodes[node].disk.begin_write(write, key, value);
        if let Some(latency) = self.disk_latency {
            self.push_input(node, self.now + latency, Input::Persisted { write });
        }
    }

    // Internals

    fn link(&self, link: Link) -> &LinkState {
        &self.links[link.0 as usize]
    }

    fn end_mut(&mut self, node: usize, link: Link) -> &mut LinkEnd {
        let side = self.link(link).side(node);
        &mut self.links[link.0 as usize].ends[side]
    }

    /// Marks `link` as closed on the side of `node`, and returns `true` if that side was open.
    fn close_end(&mut self, node: usize, link: Link) -> bool {
        std::mem::replace(&mut self.end_mut(node, link).is_open, false)
    }

    /// Returns the links that are open from the point of view of `node`.
    fn open_links_of(&self, node: usize) -> Vec<Link> {
        (0..)
            .zip(&self.links)
            .filter(|(_, state)| state.ends.iter().any(|end| end.node == node && end.is_open))
            .map(|(id, _)| Link(id))
            .collect()
    }

    /// Prepares an outgoing message of `node` for the simulated network: applies the test's
    /// interceptor hook, if any, updates the traffic counters, and applies random loss.
    fn transmit(&mut self, node: usize, message: M) -> Vec<M> {
        let mut messages = match &mut self.nodes[node].interceptor {
            Some(interceptor) => interceptor(&mut self.rng, message),
            None => vec![message],
        };
        self.stats.messages += messages.len();
        self.stats.bytes += messages.iter().map(Payload::size).sum::<usize>();
        if self.loss_percent > 0 {
            messages.retain(|_| self.rng.u8(..100) >= self.loss_percent);
        }
        messages
    }

    fn insert(&mut self, at: Duration, event: Scheduled<M, E>) -> Slot {
        let slot = (at, self.next_sequence);
        self.next_sequence += 1;
        self.queue.insert(slot, event);
        slot
    }

    fn push(&mut self, at: Duration, event: Scheduled<M, E>) {
        self.stats.events += 1;
        self.insert(at, event);
    }

    fn push_input(&mut self, node: usize, at: Duration, input: Input<M, E>) {
        if self.is_up(node) {
            self.push(at, Scheduled::Local(node, input));
        }
    }

    /// Sets when the simulated `node` gets its next timeout, replacing any earlier timer.
    /// `deadline` refers to the node's monotonic clock.
    fn set_timeout(&mut self, node: usize, deadline: Option<Duration>) {
        let state = &self.nodes[node];
        let earliest = self.now.max(state.resumes_at);
        let at = deadline.map(|at| earliest.max(at.saturating_add(state.suspended_for)));
        if at == state.timeout.map(|(at, _)| at) {
            return;
        }
        if let Some(slot) = state.timeout {
            self.queue.remove(&slot);
        }
        self.nodes[node].timeout =
            at.map(|at| self.insert(at, Scheduled::Local(node, Input::Timeout)));
    }

    fn arrivals(&self) -> impl Iterator<Item = (Slot, &Packet<M>)> {
        self.queue.iter().filter_map(|(slot, event)| match event {
            Scheduled::Arrival(packet) => Some((*slot, packet)),
            Scheduled::Local(..) => None,
        })
    }

    fn take_in_flight(&mut self, index: usize) -> Packet<M> {
        let slot = self.arrivals().nth(index).map(|(slot, _)| slot);
        match slot.and_then(|slot| self.queue.remove(&slot)) {
            Some(Scheduled::Arrival(packet)) => packet,
            _ => panic!("no packet in flight at index {index}"),
        }
    }

    /// Frees the space that `packet` took in the send window of its link.
    fn release_window(&mut self, packet: &Packet<M>) {
        let Some(link) = packet.link else {
            return;
        };
        self.end_mut(packet.from, link).bytes_in_flight -= packet.message.size();
        if self.link_config(link).window.is_some() && self.is_writable(packet.from, link) {
            self.push_input(packet.from, self.now, Input::Writable { link });
        }
    }

    /// Turns an arriving packet into an input for a node, or returns `None` if it is dropped.
    fn arrive(&mut self, packet: Packet<M>) -> Option<(usize, Input<M, E>)> {
        self.release_window(&packet);
        let Packet {
            from,
            to,
            link,
            message,
        } = packet;
        match link {
            Some(link) if self.is_open(to, link) => Some((to, Input::Message { link, message })),
            Some(_) => None,
            None if self.is_reachable(from, to) => Some((to, Input::Datagram { from, message })),
            None => {
                self.push_input(from, self.now, Input::Undeliverable { to, message });
                None
            }
        }
    }

    /// Advances virtual time to the next node input in the event queue that is due by `deadline`,
    /// and returns that input.
    fn next_input(&mut self, deadline: Duration) -> Option<(usize, Input<M, E>)> {
        loop {
            let entry = self.queue.first_entry()?;
            if entry.key().0 > deadline {
                return None;
            }
            let ((at, sequence), event) = entry.remove_entry();
            self.now = at;
            let (Scheduled::Arrival(Packet { to: node, .. }) | Scheduled::Local(node, _)) = event;
            if self.is_suspended(node) {
                // Keeping the sequence number keeps the messages of each link in order.
                self.queue
                    .insert((self.nodes[node].resumes_at, sequence), event);
                continue;
            }
            let input = match event {
                Scheduled::Arrival(packet) => match self.arrive(packet) {
                    Some(delivery) => return Some(delivery),
                    None => continue,
                },
                Scheduled::Local(_, input) => input,
            };
            match input {
                Input::Timeout => self.nodes[node].timeout = None,
                Input::Persisted { write } => self.nodes[node].disk.complete_writes(write),
                // The node may have closed its end since this input was scheduled.
                Input::LinkDown { link } if !self.close_end(node, link) => continue,
                Input::Writable { link } if !self.is_open(node, link) => continue,
                _ => {}
            }
            return Some((node, input));
        }
    }
}

impl<M, E> fmt::Debug for TestNetwork<M, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestNetwork")
            .field("seed", &self.seed)
            .field("now", &self.now)
            .field("nodes", &self.nodes.len())
            .field("stats", &self.stats)
            .finish_non_exhaustive()
    }
}

impl<M, E> Drop for TestNetwork<M, E> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("test failed in {self:?}");
        }
    }
}

/// Runs `check` with each of `seeds`, or only with the one in the environment variable
/// `INTERBOT_SEED`.
///
/// # Panics
///
/// Panics if `check` does for any seed, and lists all such seeds.
pub fn check_seeds(seeds: Range<u64>, check: fn(u64)) {
    if let Ok(seed) = std::env::var("INTERBOT_SEED") {
        return check(seed.parse().expect("INTERBOT_SEED is a number"));
    }

    let fails = |seed: &u64| catch_unwind(|| check(*seed)).is_err();
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "fails with INTERBOT_SEED in {failed:?}");
}
