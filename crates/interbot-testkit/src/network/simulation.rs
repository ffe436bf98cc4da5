//! The interface between the simulated network and the state machines under test, and the event
//! loop that drives both.

use std::time::Duration;

use super::{Link, LinkConfig, Payload, Scheduled, TestNetwork};

/// An input from the network to one node. `M` is the message type and `E` the custom event type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<M, E = ()> {
    /// The simulated node is starting, and should create its state machine from the contents of its
    /// disk.
    Start,
    /// The simulated node has crashed, and should discard its in-memory state.
    Crash,
    /// The deadline that [`Simulation::poll`] last returned has passed.
    Timeout,
    /// A link was opened by [`Simulation::connect`].
    LinkUp {
        /// The id of the link that was opened.
        link: Link,
        /// The index of the node at the other end of the new link.
        peer: usize,
        /// `true` if the local node dialled the link, and `false` if it accepted the link.
        is_outbound: bool,
    },
    /// A link broke, or the peer closed it. This is the last input for the link.
    LinkDown {
        /// The id of the link that was closed.
        link: Link,
    },
    /// A message arrived on a link.
    Message {
        /// The link on which the message arrived.
        link: Link,
        /// The message that arrived.
        message: M,
    },
    /// A message was delivered, so the link's [send window](LinkConfig::window) has room for more.
    Writable {
        /// The link whose send window has room.
        link: Link,
    },
    /// A datagram arrived.
    Datagram {
        /// The node that sent the datagram.
        from: usize,
        /// The payload of the received datagram.
        message: M,
    },
    /// A datagram from this node was not delivered, because its destination is down or partitioned.
    Undeliverable {
        /// The node that the datagram could not reach.
        to: usize,
        /// The payload of the undelivered datagram.
        message: M,
    },
    /// Notifies the simulated node that a disk write and all earlier writes are durable.
    Persisted {
        /// The id of the disk write, as passed to [`TestNetwork::persist`].
        write: u64,
    },
    /// An event that was passed to [`TestNetwork::schedule`] is due.
    Event(E),
}

/// A set of state machines that run on a [`TestNetwork`].
///
/// An implementation translates between the network and one kind of state machine in
/// [`handle`](Self::handle) and [`poll`](Self::poll). Tests call the provided methods.
pub trait Simulation {
    /// The messages that nodes exchange.
    type Message: Payload;
    /// The type of the test-specific events that simulated nodes can schedule for themselves, or
    /// `()` if there are none.
    type Event;

    /// Returns the simulated network on which the state machines run.
    fn network(&mut self) -> &mut TestNetwork<Self::Message, Self::Event>;

    /// Passes `input` to the state machine of `node`. The node is running, unless the input is
    /// [`Input::Crash`].
    fn handle(&mut self, node: usize, input: Input<Self::Message, Self::Event>);

    /// Executes the pending actions of a running `node`. Returns the node's next timer deadline on
    /// its [monotonic clock](TestNetwork::monotonic_clock), or `None` if it has no deadline.
    fn poll(&mut self, node: usize) -> Option<Duration>;

    /// Asserts global invariants. The event loop calls this after every input.
    fn check_invariants(&self) {}

    /// Executes the pending actions of `node` and rearms its timer. A test must call this after
    /// calling the node's state machine directly.
    fn flush(&mut self, node: usize) {
        if self.network().is_up(node) {
            let deadline = self.poll(node);
            self.network().set_timeout(node, deadline);
        }
    }

    /// Passes `input` to `node` immediately, and then [executes](Self::flush) the node's resulting
    /// actions.
    fn dispatch(&mut self, node: usize, input: Input<Self::Message, Self::Event>) {
        self.handle(node, input);
        self.flush(node);
    }

    /// Runs the simulation for `duration` of virtual time, including the events that are due
    /// exactly at the end.
    fn run_for(&mut self, duration: Duration) {
        self.run_until(duration, |_| false);
    }

    /// Runs until the virtual time is `time`. Panics if that time is in the past.
    fn run_to(&mut self, time: Duration) {
        let duration = time - self.network().now;
        self.run_for(duration);
    }

    /// Runs the simulation until the predicate `is_done` holds, and returns the elapsed virtual
    /// time, or `None` if `timeout` elapses first. The predicate is checked before each input.
    ///
    /// # Panics
    ///
    /// Panics if the nodes handle a million inputs without time advancing.
    fn run_until(
        &mut self,
        timeout: Duration,
        mut is_done: impl FnMut(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.network().now;
        let mut inputs_at_once = 0;
        while !is_done(self) {
            let net = self.network();
            let before = net.now;
            let Some((node, input)) = net.next_input(start + timeout) else {
                net.now = start + timeout;
                return None;
            };
            if net.now > before {
                inputs_at_once = 0;
            }
            inputs_at_once += 1;
            assert!(inputs_at_once < 1_000_000, "livelock at node {node}");
            self.dispatch(node, input);
            self.check_invariants();
        }
        Some(self.network().now - start)
    }

    /// Starts the simulated `node`. If the node is already running, it is crashed and restarted.
    fn start(&mut self, node: usize) {
        self.crash(node);
        let state = &mut self.network().nodes[node];
        state.is_up = true;
        state.incarnation += 1;
        self.dispatch(node, Input::Start);
    }

    /// Starts all nodes.
    fn start_all(&mut self) {
        for node in 0..self.network().nodes.len() {
            self.start(node);
        }
    }

    /// Crashes `node`, which loses all pending writes. Does nothing if the node is down.
    ///
    /// Each peer gets [`Input::LinkDown`] after the link's
    /// [`crash_detection`](LinkConfig::crash_detection) time.
    fn crash(&mut self, node: usize) {
        self.crash_keeping_writes(node, |_| false);
    }

    /// Crashes `node` like [`crash`](Self::crash), but keeps some of its pending disk writes:
    /// `survives` is called with the index of each (0 is the oldest), and returns `true` to keep
    /// it.
    fn crash_keeping_writes(&mut self, node: usize, survives: impl Fn(usize) -> bool) {
        let net = self.network();
        let state = &mut net.nodes[node];
        if !state.is_up {
            return;
        }
        state.is_up = false;
        state.timeout = None;
        state.disk.crash(survives);
        net.queue
            .retain(|_, event| !matches!(event, Scheduled::Local(owner, _) if *owner == node));
        self.handle(node, Input::Crash);
        for link in self.network().open_links_of(node) {
            let net = self.network();
            net.close_end(node, link);
            let delay = net.link_config(link).crash_detection;
            if delay.is_zero() {
                self.disconnect(link);
            } else {
                let peer = net.peer(node, link);
                net.push_input(peer, net.now + delay, Input::LinkDown { link });
            }
        }
    }

    /// Opens a link from `from` to `to`, and passes [`Input::LinkUp`] to both, in that order.
    fn connect(&mut self, from: usize, to: usize, config: LinkConfig) -> Link {
        let link = self.network().open(from, to, config);
        for (node, peer) in [(from, to), (to, from)] {
            let input = Input::LinkUp {
                link,
                peer,
                is_outbound: node == from,
            };
            self.dispatch(node, input);
        }
        link
    }

    /// Breaks the simulated `link` and drops the messages in flight. Each node that still has the
    /// link open gets [`Input::LinkDown`] immediately or, if suspended, on resuming.
    fn disconnect(&mut self, link: Link) {
        let net = self.network();
        let ends = net.link(link).ends.each_ref().map(|end| end.node);
        net.queue.retain(
            |_, event| !matches!(event, Scheduled::Arrival(packet) if packet.link == Some(link)),
        );
        for node in ends {
            let net = self.network();
            if net.is_suspended(node) {
                net.push_input(node, net.now, Input::LinkDown { link });
            } else if net.close_end(node, link) {
                self.dispatch(node, Input::LinkDown { link });
            }
        }
    }

    /// Separates the nodes in `left` from those in `right` until [`TestNetwork::heal`] is called,
    /// and [breaks](Self::disconnect) the links between them.
    fn partition(&mut self, left: &[usize], right: &[usize]) {
        let net = self.network();
        for &a in left {
            for &b in right {
                net.blocked.extend([(a, b), (b, a)]);
            }
        }
        let broken: Vec<Link> = (0..)
            .zip(&net.links)
            .filter(|(_, state)| state.ends.iter().any(|end| end.is_open))
            .filter(|(_, state)| net.is_partitioned(state.ends[0].node, state.ends[1].node))
            .map(|(id, _)| Link(id))
            .collect();
        for link in broken {
            self.disconnect(link);
        }
    }

    /// Delivers the packet at position `index` of [`TestNetwork::in_flight`] now, ahead of its
    /// time. This lets a test choose the order of delivery.
    fn deliver_in_flight(&mut self, index: usize) {
        let net = self.network();
        let packet = net.take_in_flight(index);
        if let Some((node, input)) = net.arrive(packet) {
            self.dispatch(node, input);
        }
    }

    /// Makes the pending writes of `node` durable now. If there were any, the node gets
    /// [`Input::Persisted`].
    fn sync_disk(&mut self, node: usize) {
        if let Some(write) = self.network().disk_mut(node).sync() {
            self.dispatch(node, Input::Persisted { write });
        }
    }
}
