//! The node's main loop: what a machine asks for becomes an output, a message, or an input of another machine. Only this loop
//! empties their queues.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use core::fmt;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::io::{Action, Event, Input, Output, PersistId};
use super::machines::MachineId;
use super::{Direction, Node};
use crate::ids::LinkId;
use crate::protocol::link::CloseCode;
use crate::protocol::link_table::ApplicantLink;
use crate::storage::StorageItem;
use crate::time::{Instant, Now};

/// Steps of the loop for one input or message: a million, far more than any makes. Machines that keep each other busy end there, and go on
/// with the next input.
const MAX_STEPS: usize = 1 << 20;
/// No machine is woken more often: none has a deadline that is finer.
const TIMER_GRANULARITY: Duration = Duration::from_millis(5);

/// What the node has a deadline for.
#[derive(Clone, Copy)]
enum NodeTimer {
    Machine(MachineId),
    /// Handshakes, keepalives, budgets, and the next dial.
    Links,
    /// A host whose post was refused may say more.
    PublishRateLimit,
    /// The loop goes on with what it had no room or time for.
    DeferredWork,
}

impl NodeTimer {
    fn all() -> impl Iterator<Item = Self> {
        MachineId::ALL.iter().copied().map(Self::Machine).chain([
            Self::Links,
            Self::PublishRateLimit,
            Self::DeferredWork,
        ])
    }
}

/// What the loop still has to do, and waits for.
#[derive(Default)]
pub(super) struct PendingWork {
    /// Steps since the last input or message.
    pub(super) steps: usize,
    /// Links for which a machine has messages.
    pub(super) links: BTreeSet<LinkId>,
    /// Writes that are not durable yet, with the machines' own numbers.
    writes: VecDeque<(PersistId, MachineId, u64)>,
    /// When each machine was told the time last.
    pub(super) last_timeouts: [Instant; MachineId::ALL.len()],
    /// The members may be others: the ledger is one height on, or the host has changed its list.
    pub(super) members_changed: bool,
    /// Something happened that an application may have waited for.
    pub(super) join_state_changed: bool,
    /// This bot has more or less of the shared data than it knew.
    pub(super) sync_state_changed: bool,
    /// A machine has more to do than there was room or time for.
    pub(super) is_deferred: bool,
    /// The host has shut the node down.
    pub(super) is_shutting_down: bool,
}

/// One place in the queue; small, because most are sends.
enum QueuedOutput {
    /// Whatever the link has sealed by the time this is polled.
    Send(LinkId),
    Action(Box<Action>),
}

/// The queue of outputs; sends of one link that follow each other become one.
#[derive(Default)]
pub(super) struct Outbox {
    items: VecDeque<QueuedOutput>,
}

impl Outbox {
    pub(super) fn push(&mut self, action: Action) {
        self.items.push_back(QueuedOutput::Action(Box::new(action)));
    }

    pub(super) fn notify(&mut self, event: Event) {
        self.push(Action::Notify(event));
    }

    /// Marks that a link has something to send.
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
    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Instant) {
        let now = self.begin_input(now, |_| Input::Timeout);
        for timer in NodeTimer::all() {
            match timer {
                _ if self.deadline(timer).is_none_or(|deadline| deadline > now) => {}
                NodeTimer::Machine(id) => self.dispatch_timeout(self.clocks(now), id),
                NodeTimer::Links => self.run_link_timers(now),
                // The end of each input sees to these.
                NodeTimer::PublishRateLimit | NodeTimer::DeferredWork => {}
            }
        }
        self.settle(now);
    }

    /// Tells that the record of this write, and of all before it, is durable.
    pub fn handle_persisted(&mut self, now: Instant, id: PersistId) {
        let now = self.begin_input(now, |_| Input::Persisted(id));
        // An id that this start has not given out yet belongs to an earlier start.
        if id.0 <= self.last_persist_id {
            self.notify_persisted(now, id);
        }
        self.settle(now);
    }

    /// Says what to do next.
    pub fn poll(&mut self) -> Output {
        let output = self.next_output();
        self.monitors
            .iter()
            .for_each(|monitor| monitor.on_output(&output));
        output
    }

    fn next_output(&mut self) -> Output {
        loop {
            match self.outbox.pop() {
                // A full outbox may have refused a post, and is empty now.
                None if self.notify_publish_ready() => {}
                None => {
                    return Output::Idle {
                        wake_at: NodeTimer::all()
                            .filter_map(|timer| self.deadline(timer))
                            .min(),
                    };
                }
                Some(QueuedOutput::Action(action)) => return Output::Do(*action),
                Some(QueuedOutput::Send(id)) => {
                    if let Some(bytes) = self.links.take_output(id) {
                        return Output::Do(Action::Send { link: id, bytes });
                    }
                }
            }
        }
    }

    /// Every method that changes the node begins with this: whoever looks on hears of it first, and the clock goes on.
    pub(super) fn begin_input(
        &mut self,
        now: Instant,
        input: impl FnOnce(&Self) -> Input,
    ) -> Instant {
        if !self.monitors.is_empty() {
            let input = input(self);
            self.monitors
                .iter()
                .for_each(|monitor| monitor.on_input(now, &input));
        }
        self.work.steps = 0;
        self.advance_clock(now)
    }

    /// Every method that may refuse ends with this: the loop runs until all is done, and whoever looks on hears what it came to.
    pub(super) fn finish_input<R: fmt::Debug, E: fmt::Display>(
        &mut self,
        now: Instant,
        result: Result<R, E>,
    ) -> Result<R, E> {
        self.settle(now);
        let shown = result
            .as_ref()
            .map(|it| it as &dyn fmt::Debug)
            .map_err(|it| it as &dyn fmt::Display);
        self.monitors
            .iter()
            .for_each(|monitor| monitor.on_result(shown));
        result
    }

    /// Ends an input that may have given work: the machines work until all is done, and the outbox is brought up to date with all links.
    pub(super) fn settle(&mut self, now: Instant) {
        while self.drain(now) && self.update_flow_control(now) {}
        // One write for all posts that this input brought.
        if self.machines.broadcast.persist_cursors() {
            self.drain(now);
        }
        self.notify_publish_ready();
    }

    /// Lets the machines work until none of them asks for anything; whether it came to that.
    pub(super) fn drain(&mut self, now: Instant) -> bool {
        self.work.is_deferred = false;
        let clocks = self.clocks(now);
        while self.work.steps < MAX_STEPS {
            self.work.steps += 1;
            let has_acted = MachineId::ALL
                .iter()
                .any(|id| self.poll_machine(clocks, *id));
            if !(has_acted || self.fill_next_link(now) || self.propagate_next(now)) {
                return true;
            }
        }
        invariant!(false, "machines keep each other busy without end");
        self.work.is_deferred = true;
        false
    }

    /// What follows from what the machines did, one thing after the other.
    fn propagate_next(&mut self, now: Instant) -> bool {
        // After all messages: whoever is out at the new height hears it before its links close.
        if core::mem::take(&mut self.work.members_changed) {
            self.propagate_members(now);
            self.work.join_state_changed = true;
        } else if core::mem::take(&mut self.work.join_state_changed) {
            self.propagate_join_state();
        } else if core::mem::take(&mut self.work.sync_state_changed) {
            self.propagate_data_root(now);
        } else {
            return false;
        }
        true
    }

    // ---- messages ----

    pub(super) fn send(&mut self, now: Instant, link: LinkId, bytes: Bytes) {
        let Some(entry) = self.links.touch(link) else {
            return;
        };
        self.monitors.iter().for_each(|monitor| {
            monitor.on_message(link, entry.peer(), Direction::Outbound, &bytes)
        });
        entry
            .applicant
            .iter_mut()
            .for_each(|applicant| applicant.sent_bytes += bytes.len());
        entry.enqueue(now, bytes, &self.limits);
    }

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

    fn fill_next_link(&mut self, now: Instant) -> bool {
        let link = self.work.links.pop_first();
        link.into_iter().for_each(|link| self.fill_link(now, link));
        link.is_some()
    }

    /// Takes the machines' messages for a link as long as it has room, the most urgent first.
    fn fill_link(&mut self, now: Instant, id: LinkId) {
        let (clocks, mut scratch) = (self.clocks(now), BytesMut::new());
        while let Some(entry) = self.links.touch(id).filter(|entry| entry.is_open()) {
            if entry
                .applicant
                .as_ref()
                .is_some_and(|applicant| applicant.sent_bytes > ApplicantLink::MAX_SENT_BYTES)
            {
                // It comes again, and goes on where this ended.
                return self.close_link(now, id, CloseCode::Full);
            }
            entry.send_queue.more_to_send =
                entry.send_queue.queued_bytes >= self.limits.queue_low_bytes;
            let has_room = !entry.send_queue.more_to_send;
            let writes = |it: &MachineId| {
                self.machines
                    .get(*it)
                    .is_some_and(|it| it.next_message(clocks, id, &mut scratch))
            };
            if !(has_room && MachineId::ALL.iter().any(writes)) {
                return;
            }
            self.send(now, id, scratch.split().freeze());
        }
    }

    // ---- records ----

    /// Asks the host to store a record in place of an older one.
    pub(super) fn persist(&mut self, key: Bytes, value: Bytes) -> PersistId {
        self.last_persist_id += 1;
        let id = PersistId(self.last_persist_id);
        self.outbox.push(Action::Persist {
            id,
            item: StorageItem { key, value },
        });
        id
    }

    /// As [`Node::persist`], for a machine that is to hear when the record is durable, by its own number.
    pub(super) fn persist_tracked(
        &mut self,
        machine: MachineId,
        write: u64,
        key: Bytes,
        value: Bytes,
    ) {
        let id = self.persist(key, value);
        self.work.writes.push_back((id, machine, write));
    }

    /// Every machine hears of its last write that is durable now.
    fn notify_persisted(&mut self, now: Instant, durable: PersistId) {
        let (clocks, mut last) = (self.clocks(now), [None; MachineId::ALL.len()]);
        while let Some(&(_, id, write)) = self.work.writes.front().filter(|(id, ..)| *id <= durable)
        {
            self.work.writes.pop_front();
            last[id as usize] = Some(write);
        }
        for id in MachineId::ALL {
            if let (Some(write), Some(machine)) = (last[*id as usize], self.machines.get(*id)) {
                machine.handle_persisted(clocks, write);
            }
        }
    }

    // ---- clocks and deadlines ----

    /// Both clocks at this moment.
    pub(super) fn clocks(&self, now: Instant) -> Now {
        Now {
            instant: now,
            wall: self.wall_clock.at(now),
        }
    }

    /// The table of deadlines.
    fn deadline(&mut self, timer: NodeTimer) -> Option<Instant> {
        match timer {
            NodeTimer::Machine(id) => {
                let (clocks, earliest) = (
                    self.clocks(self.now),
                    self.work.last_timeouts[id as usize] + TIMER_GRANULARITY,
                );
                Some(self.machines.get(id)?.wake_at(clocks)?.max(earliest))
            }
            NodeTimer::Links => self.links.wake_at(),
            NodeTimer::PublishRateLimit => self
                .publish_refused
                .then(|| self.machines.broadcast.rate_limited_until(self.now))?,
            NodeTimer::DeferredWork => self.work.is_deferred.then(|| self.now + TIMER_GRANULARITY),
        }
    }
}
