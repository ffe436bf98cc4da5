//! What the core has produced: actions for the host and events for the requests.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use bytes::Bytes;

use super::{Action, Event, PersistId};
use crate::ids::LinkId;
use crate::protocol::writes::WriteSequence;
use crate::storage::StorageItem;

/// An element of the output queue. Actions are boxed to keep the common `Send` small.
pub(super) enum QueuedOutput {
    /// The bytes are taken from the link only when the host polls this, which coalesces sends.
    Send(LinkId),
    Action(Box<Action>),
}

/// The ordered queue of actions, and the numbering of the storage writes among them.
pub(super) struct Outbox {
    outputs: VecDeque<QueuedOutput>,
    events: VecDeque<Event>,
    /// The number of outputs at which the queue counts as full.
    capacity: usize,
    writes: WriteSequence,
}

impl Outbox {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            outputs: VecDeque::new(),
            events: VecDeque::new(),
            capacity,
            writes: WriteSequence::default(),
        }
    }

    pub(super) fn push(&mut self, action: Action) {
        self.outputs
            .push_back(QueuedOutput::Action(Box::new(action)));
    }

    pub(super) fn push_send(&mut self, link: LinkId) {
        self.outputs.push_back(QueuedOutput::Send(link));
    }

    pub(super) fn pop(&mut self) -> Option<QueuedOutput> {
        self.outputs.pop_front()
    }

    pub(super) fn is_full(&self) -> bool {
        self.outputs.len() >= self.capacity
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.outputs.len() >= self.capacity.div_ceil(2)
    }

    pub(super) fn notify(&mut self, event: Event) {
        self.events.push_back(event);
    }

    pub(super) fn pop_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Queues an [`Action::Persist`], and returns the number of the write.
    pub(super) fn persist(&mut self, key: Bytes, value: Bytes) -> u64 {
        let write = self.writes.issue();
        self.push(Action::Persist {
            id: PersistId(write),
            item: StorageItem { key, value },
        });
        write
    }

    pub(super) fn confirm(&mut self, id: PersistId) {
        // A larger id can only be left over from a previous incarnation.
        if id.0 <= self.writes.last() {
            self.writes.confirm(id.0);
        }
    }

    pub(super) const fn last_write(&self) -> u64 {
        self.writes.last()
    }

    pub(super) const fn last_durable(&self) -> u64 {
        self.writes.durable()
    }
}
