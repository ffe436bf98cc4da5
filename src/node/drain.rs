//! The node's inner loop, with the output queue, storage writes and deadlines.
//!
//! After each input, [`Node::settle`] polls the state machines until none has work left. The router
//! turns each of their actions into an output, a message, or an input of another state machine.
//! Only this loop polls them, so there is no recursion.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::io::{Action, DialAddress, Event, Input, Output, PersistId};
use super::machines::MachineId;
use super::{Direction, Node};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::protocol::link::CloseCode;
use crate::protocol::link_table::limits::QUEUE_LOW_BYTES;
use crate::protocol::link_table::{LinkPurpose, RestrictedLink};
use crate::protocol::writes::AfterWrite;
use crate::storage::StorageItem;
use crate::time::{Instant, Now};

/// The maximum number of iterations of the node's processing loop per input or message. The limit
/// is never reached normally, and guards against state machines that trigger each other forever.
const MAX_STEPS: usize = 1 << 20;
/// The minimum interval between two calls of one state machine's `handle_timeout`.
const TIMER_GRANULARITY: Duration = Duration::from_millis(5);

/// One of the node's internal timers. [`Output::Idle`] reports the earliest deadline among them.
#[derive(Clone, Copy)]
enum NodeTimer {
    /// The timer of one protocol state machine, such as broadcast or the overlay.
    Machine(MachineId),
    /// The timer for handshake timeouts, keepalives, link rate limits and redials.
    Links,
    /// The timer for opening and closing consensus links (M-59).
    ConsensusLinks,
    /// The timer that fires when a [`Node::publish`] call that was rejected by the rate limit can
    /// be retried.
    PublishRateLimit,
    /// The timer that resumes work which the node's processing loop had to postpone.
    DeferredWork,
    /// The timer for the application's requests.
    Requests,
}

impl NodeTimer {
    fn all() -> impl Iterator<Item = Self> {
        MachineId::ALL.iter().copied().map(Self::Machine).chain([
            Self::Links,
            Self::ConsensusLinks,
            Self::PublishRateLimit,
            Self::DeferredWork,
            Self::Requests,
        ])
    }
}

/// Work that the node's processing loop still has to do or is waiting for.
#[derive(Default)]
pub(super) struct PendingWork {
    /// The number of iterations of the node's processing loop since the latest input or message.
    pub(super) steps: usize,
    /// The links for which a state machine has messages to send.
    pub(super) links: BTreeSet<LinkId>,
    /// For each write that is not durable yet, the state machine that requested it and the number
    /// by which that state machine knows it.
    writes: AfterWrite<(MachineId, u64)>,
    /// The time of each state machine's latest `handle_timeout`, indexed by [`MachineId`].
    pub(super) last_timeouts: [Instant; MachineId::ALL.len()],
    /// `true` if the set of members with a recent HEAD may have changed, and the membership state
    /// machine has not been updated yet.
    pub(super) presence_changed: bool,
    /// `true` if the node postponed work because it reached its iteration limit or its output queue
    /// was too full.
    pub(super) is_deferred: bool,
    /// Set once the host has called [`Node::shut_down`].
    pub(super) is_shutting_down: bool,
}

/// An element of the output queue. Actions are boxed to keep the common `Send` variant small.
enum QueuedOutput {
    /// A placeholder for sending on a link. The bytes are taken from the link only when the host
    /// polls this output, so consecutive sends are coalesced.
    Send(LinkId),
    Action(Box<Action>),
}

/// The ordered queue of outputs that the host has not polled yet.
#[derive(Default)]
pub(super) struct Outbox {
    items: VecDeque<QueuedOutput>,
    /// Copies of the queued events that have not been matched against the requests yet.
    unhandled: VecDeque<Event>,
}

impl Outbox {
    /// Queues an action for the host.
    pub(super) fn push(&mut self, action: Action) {
        self.items.push_back(QueuedOutput::Action(Box::new(action)));
    }

    /// Queues an event for the application.
    pub(super) fn notify(&mut self, event: Event) {
        if !matches!(event, Event::PublishReady | Event::Published { .. }) {
            self.unhandled.push_back(event.clone());
        }
        self.push(Action::Notify(event));
    }

    /// Queues an event about a link with this `purpose`. The links of M-58 and M-59 come and go
    /// routinely, so they cause no [`api::Event`](crate::api::Event) and complete no request.
    pub(super) fn notify_link(&mut self, purpose: LinkPurpose, event: Event) {
        if purpose == LinkPurpose::General {
            self.notify(event);
        } else {
            self.push(Action::Notify(event));
        }
    }

    /// Removes the oldest event that has not been matched against the requests yet.
    pub(super) fn pop_unhandled(&mut self) -> Option<Event> {
        self.unhandled.pop_front()
    }

    /// Iterates over the link, the peer and the addresses of each queued dial.
    pub(super) fn dials(&mut self) -> impl Iterator<Item = (LinkId, BotId, &mut Vec<DialAddress>)> {
        self.items.iter_mut().filter_map(|item| match item {
            QueuedOutput::Action(action) => match &mut **action {
                Action::Dial {
                    link,
                    peer,
                    addresses,
                } => Some((*link, *peer, addresses)),
                _ => None,
            },
            _ => None,
        })
    }

    /// Queues an [`Action::Send`] whose bytes are taken from the link when the host polls it.
    pub(super) fn send(&mut self, link: LinkId) {
        self.items.push_back(QueuedOutput::Send(link));
    }

    fn pop(&mut self) -> Option<QueuedOutput> {
        self.items.pop_front()
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }
}

impl Node {
    /// Fires all timers that are due at `now`.
    ///
    /// Call this method once the deadline from [`Output::Idle`] has passed. Early or repeated calls
    /// have no effect, so a host with a fixed tick can simply call it on every tick.
    #[doc(hidden)]
    pub fn handle_timeout(&mut self, now: Instant) {
        let now = self.begin_input(now, |_| Input::Timeout);
        for timer in NodeTimer::all() {
            if self.deadline(timer).is_none_or(|deadline| deadline > now) {
                continue;
            }
            match timer {
                NodeTimer::Machine(id) => self.dispatch_timeout(self.clocks(now), id),
                NodeTimer::Links => self.run_link_timers(now),
                NodeTimer::Requests => self.run_request_timers(now),
                NodeTimer::ConsensusLinks => self.run_consensus_timers(now),
                // `settle` handles both of these.
                NodeTimer::PublishRateLimit | NodeTimer::DeferredWork => {}
            }
        }
        self.settle(now);
    }

    /// Reports that the write `id` and all earlier writes are durable.
    ///
    /// This releases the messages and events that were waiting for those writes. An id that this
    /// node has not issued is ignored.
    #[doc(hidden)]
    pub fn handle_persisted(&mut self, now: Instant, id: PersistId) {
        let now = self.begin_input(now, |_| Input::Persisted(id));
        // A larger id can only be left over from a previous incarnation.
        if id.0 <= self.last_persist_id {
            self.last_durable_id = self.last_durable_id.max(id.0);
            self.notify_persisted(now, id);
        }
        self.settle(now);
    }

    /// Returns the next action for the host, or [`Output::Idle`] with the next deadline if there is
    /// none.
    ///
    /// Call this method after every input or batch of inputs, until it returns [`Output::Idle`].
    /// The node's other methods may be called between two polls.
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::{Action, CommunityId, Config, Identity, Instant, Node, Output, UnixMillis};
    /// # let config = Config::new(CommunityId::from_name("example"), [], UnixMillis(1 << 40));
    /// # let mut node = Node::new(config, &Identity::from_seed([1; 32]), [2; 32], Instant::ZERO);
    /// # fn execute(_: &mut Node, _: Action) {}
    /// let deadline = loop {
    ///     match node.poll() {
    ///         Output::Do(action) => execute(&mut node, action),
    ///         Output::Idle { wake_at } => break wake_at,
    ///     }
    /// };
    /// // Now wait for I/O, but no longer than until `deadline`.
    /// ```
    pub fn poll(&mut self) -> Output {
        let output = self.next_output();
        for monitor in &self.monitors {
            if let Output::Do(Action::Notify(event)) = &output {
                monitor.on_event(event);
            }
            monitor.on_output(&output);
        }
        output
    }

    /// Pops the next output from the node's queue for the host, skipping send actions for links
    /// that have nothing left to send.
    fn next_output(&mut self) -> Output {
        loop {
            match self.outbox.pop() {
                Some(QueuedOutput::Action(action)) => return Output::Do(*action),
                Some(QueuedOutput::Send(id)) => {
                    if let Some(bytes) = self.links.take_output(id) {
                        return Output::Do(Action::Send { link: id, bytes });
                    }
                }
                None => {
                    // Emptying the queue may have unblocked `publish`.
                    if !self.notify_publish_ready() {
                        let deadlines = NodeTimer::all().filter_map(|timer| self.deadline(timer));
                        return Output::Idle {
                            wake_at: deadlines.min(),
                        };
                    }
                }
            }
        }
    }

    /// Begins processing a call from the host: notifies the monitors, advances the node's clock,
    /// and returns the current time, clamped so that it never goes backwards.
    ///
    /// Every public method that changes the node calls this first. `input` is evaluated only if
    /// there are monitors.
    pub(super) fn begin_input(
        &mut self,
        now: Instant,
        input: impl FnOnce(&Self) -> Input,
    ) -> Instant {
        if !self.monitors.is_empty() {
            let input = input(self);
            for monitor in &self.monitors {
                monitor.on_input(now, &input);
            }
        }
        self.work.steps = 0;
        self.advance_clock(now)
    }

    /// Completes a fallible call from the host into the node: runs the state machines until they
    /// are idle, reports `result` to the monitors and returns it.
    pub(super) fn finish_input<R, E>(
        &mut self,
        now: Instant,
        result: Result<R, E>,
    ) -> Result<R, E> {
        self.settle(now);
        result
    }

    /// Completes a call from the host into the node, by running the protocol state machines and
    /// flow control until neither has work left.
    pub(super) fn settle(&mut self, now: Instant) {
        while self.drain(now) && self.update_flow_control(now) {}
        // P-7: one write covers all posts that this input brought.
        if self.machines.broadcast.persist_cursors() {
            self.drain(now);
        }
        if self.advance_stop(now) {
            // This happens once in a node's life.
            return self.settle(now);
        }
        self.notify_publish_ready();
    }

    /// Runs the state machines until none has work left. Returns `false` if [`MAX_STEPS`] was
    /// reached first.
    pub(super) fn drain(&mut self, now: Instant) -> bool {
        self.work.is_deferred = false;
        let clocks = self.clocks(now);
        while self.work.steps < MAX_STEPS {
            self.work.steps += 1;
            let has_acted = self.handle_next_event(now)
                || MachineId::ALL
                    .iter()
                    .any(|id| self.poll_machine(clocks, *id))
                || self.fill_next_link(now)
                || self.propagate_next(now)
                || self.advance_requests(now);
            if !has_acted {
                return true;
            }
        }
        invariant!(false, "state machines trigger each other without end");
        self.work.is_deferred = true;
        false
    }

    /// Propagates one pending state change between state machines. Returns `false` if there was
    /// none.
    fn propagate_next(&mut self, now: Instant) -> bool {
        let is_changed = core::mem::take(&mut self.work.presence_changed);
        if is_changed {
            self.propagate_presence(now);
        }
        is_changed
    }

    /// Adds an encoded message to a link's send queue. Does nothing if the link is gone.
    pub(super) fn send(&mut self, now: Instant, link: LinkId, bytes: Bytes) {
        let Some(entry) = self.links.touch(link) else {
            return;
        };
        for monitor in &self.monitors {
            monitor.on_message(link, entry.peer(), Direction::Outbound, &bytes);
        }
        if let Some(restricted) = &mut entry.restricted {
            restricted.sent_bytes += bytes.len();
        }
        entry.enqueue(now, bytes);
    }

    /// Sends `message` on every open link without looking at it, as a Byzantine member might.
    #[cfg(feature = "arbitrary")]
    pub(crate) fn send_unchecked(&mut self, now: Instant, mut message: Bytes) {
        message.truncate(crate::protocol::link::MAX_MESSAGE_LEN);
        let open = self
            .links()
            .filter(|info| info.open_since.is_some() && !message.is_empty());
        for link in open.map(|info| info.link).collect::<alloc::vec::Vec<_>>() {
            self.send(now, link, message.clone());
        }
        self.settle(now);
    }

    /// Adds the message that `encode` writes to a link's send queue.
    pub(super) fn send_encoded(
        &mut self,
        now: Instant,
        link: LinkId,
        encode: impl FnOnce(&mut BytesMut),
    ) {
        let mut bytes = BytesMut::new();
        encode(&mut bytes);
        self.send(now, link, bytes.freeze());
    }

    /// Picks a link for which a state machine has messages waiting, and moves them to the link's
    /// send queue. Returns `false` if there is no such link.
    fn fill_next_link(&mut self, now: Instant) -> bool {
        let Some(link) = self.work.links.pop_first() else {
            return false;
        };
        self.fill_link(now, link);
        true
    }

    /// Pulls outgoing messages for a link from the protocol state machines, in priority order,
    /// until the link's send queue reaches the low watermark.
    fn fill_link(&mut self, now: Instant, id: LinkId) {
        let clocks = self.clocks(now);
        let mut buffer = BytesMut::new();
        while let Some(entry) = self.links.touch(id).filter(|entry| entry.is_open()) {
            if let Some(restricted) = &entry.restricted
                && restricted.sent_bytes > RestrictedLink::MAX_SENT_BYTES
            {
                // The peer reconnects and resumes its ledger download.
                debug!(link = ?id, "restricted link reached its send limit");
                self.close_link(now, id, CloseCode::Full);
                return;
            }
            let is_filled = entry.send_queue.queued_bytes >= QUEUE_LOW_BYTES;
            entry.send_queue.more_to_send = is_filled;
            if is_filled {
                return;
            }
            let has_message = MachineId::ALL.iter().any(|&machine| {
                self.machines
                    .get(machine)
                    .is_some_and(|machine| machine.next_message(clocks, id, &mut buffer))
            });
            if !has_message {
                return;
            }
            self.send(now, id, buffer.split().freeze());
        }
    }

    /// Queues an [`Action::Persist`] and returns its id. No state machine is notified when the
    /// write is durable.
    pub(super) fn persist(&mut self, key: Bytes, value: Bytes) -> PersistId {
        self.last_persist_id += 1;
        let id = PersistId(self.last_persist_id);
        self.outbox.push(Action::Persist {
            id,
            item: StorageItem { key, value },
        });
        id
    }

    /// Queues an [`Action::Persist`], and arranges for `machine` to receive
    /// `handle_persisted(write)` once it is durable.
    pub(super) fn persist_tracked(
        &mut self,
        machine: MachineId,
        write: u64,
        key: Bytes,
        value: Bytes,
    ) {
        let id = self.persist(key, value);
        self.work.writes.push(id.0, (machine, write));
    }

    /// Notifies the state machines that all storage writes with an id up to `durable` have
    /// completed. Each is notified only of its own latest completed write.
    fn notify_persisted(&mut self, now: Instant, durable: PersistId) {
        let clocks = self.clocks(now);
        let mut latest = [None; MachineId::ALL.len()];
        while let Some((machine, write)) = self.work.writes.pop(durable.0) {
            latest[machine as usize] = Some(write);
        }
        for &id in MachineId::ALL {
            if let (Some(write), Some(machine)) = (latest[id as usize], self.machines.get(id)) {
                machine.handle_persisted(clocks, write);
            }
        }
    }

    /// Pairs the monotonic time `now` with the corresponding wall clock time.
    pub(super) fn clocks(&self, now: Instant) -> Now {
        Now {
            instant: now,
            wall: self.wall_clock.at(now),
        }
    }

    /// Returns the time at which `timer` is due, or `None` if it is not armed.
    fn deadline(&mut self, timer: NodeTimer) -> Option<Instant> {
        match timer {
            _ if self.has_stopped() => None,
            NodeTimer::Requests => self.requests.wake_at(),
            NodeTimer::Machine(id) => {
                let clocks = self.clocks(self.now);
                let earliest = self.work.last_timeouts[id as usize] + TIMER_GRANULARITY;
                Some(self.machines.get(id)?.wake_at(clocks)?.max(earliest))
            }
            NodeTimer::Links => self.links.wake_at(),
            NodeTimer::ConsensusLinks => self.consensus_timers_at(),
            NodeTimer::PublishRateLimit if self.publish_refused => {
                self.machines.broadcast.rate_limited_until(self.now)
            }
            NodeTimer::DeferredWork if self.work.is_deferred => Some(self.now + TIMER_GRANULARITY),
            NodeTimer::PublishRateLimit | NodeTimer::DeferredWork => None,
        }
    }
}
