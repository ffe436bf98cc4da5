//! What the core has produced: actions for the host and events for the requests.
//!
//! A storage write that nothing waits for can be *postponed*, to share the host's next commit. Any
//! other write takes the postponed ones along, so the host gets all writes in their original order.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::{Action, Event, PersistId};
use crate::ids::LinkId;
use crate::protocol::writes::WriteSequence;
use crate::storage::StorageItem;
use crate::time::Instant;

/// Maximum time for which a write is postponed.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(30);
/// The number of postponed writes that are worth a commit of their own.
const MAX_POSTPONED_WRITES: usize = 256;
/// The total size of postponed values, in bytes, that is worth a commit of its own.
const MAX_POSTPONED_BYTES: usize = 1 << 20;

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
    /// The postponed writes, oldest first. They are numbered like any other write, and always have
    /// the highest numbers, but have not been queued for the host.
    postponed: Vec<StorageItem>,
    postponed_bytes: usize,
    /// When the postponed writes are due, or `None` if there are none.
    flush_at: Option<Instant>,
}

impl Outbox {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            outputs: VecDeque::new(),
            events: VecDeque::new(),
            capacity,
            writes: WriteSequence::default(),
            postponed: Vec::new(),
            postponed_bytes: 0,
            flush_at: None,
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
        self.flush();
        let write = self.writes.issue();
        self.push(Action::Persist {
            id: PersistId(write),
            item: StorageItem { key, value },
        });
        write
    }

    /// Like [`persist`](Self::persist), but leaves the action to the next [`flush`](Self::flush).
    pub(super) fn postpone(&mut self, now: Instant, key: Bytes, value: Bytes) -> u64 {
        let write = self.writes.issue();
        self.flush_at.get_or_insert(now + MAX_POSTPONEMENT);
        self.postponed_bytes += value.len();
        self.postponed.push(StorageItem { key, value });

        // A flush queues one action per write. The router stops polling the replica when the queue
        // is half full, so a batch of at most a quarter cannot fill the queue.
        let max_writes = MAX_POSTPONED_WRITES.min(self.capacity / 4);
        if self.postponed.len() >= max_writes || self.postponed_bytes >= MAX_POSTPONED_BYTES {
            self.flush();
        }
        write
    }

    /// Queues an [`Action::Persist`] for each postponed write.
    pub(super) fn flush(&mut self) {
        let ids = (self.last_write() + 1..).map(PersistId);
        for (id, item) in ids.zip(core::mem::take(&mut self.postponed)) {
            self.push(Action::Persist { id, item });
        }
        self.postponed_bytes = 0;
        self.flush_at = None;
    }

    pub(super) const fn flush_at(&self) -> Option<Instant> {
        self.flush_at
    }

    pub(super) const fn postponed_writes(&self) -> usize {
        self.postponed.len()
    }

    /// Returns the value of the latest postponed write to `key`. It is empty for a deletion.
    pub(super) fn postponed_value(&self, key: &[u8]) -> Option<&Bytes> {
        let item = self.postponed.iter().rfind(|item| item.key == key)?;
        Some(&item.value)
    }

    pub(super) fn confirm(&mut self, id: PersistId) {
        // An id that this node has not given to the host can only be left over from an earlier run.
        // Accepting it would mark writes as durable that are not.
        if id.0 <= self.last_write() {
            self.writes.confirm(id.0);
        }
    }

    /// Returns the number of the latest write that is not postponed.
    pub(super) const fn last_write(&self) -> u64 {
        self.writes.last() - self.postponed.len() as u64
    }

    pub(super) const fn last_durable(&self) -> u64 {
        self.writes.durable()
    }
}
