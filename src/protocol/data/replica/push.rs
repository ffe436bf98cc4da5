//! The queue of new entries to push to neighbours. All neighbours share it, each with its own
//! cursor.

use alloc::collections::VecDeque;

use bytes::Bytes;

use super::message::{DataMessage, MAX_PAYLOAD_LEN};
use crate::ids::LinkId;
use crate::protocol::data::SignedEntry;

/// Maximum number of entries queued for pushing to neighbours, a few seconds' worth in a busy
/// community. A neighbour that falls further behind needs a sync session.
const MAX_QUEUED_ENTRIES: usize = 4_096;
/// Maximum total size in bytes of the entries and values that are queued for pushing to neighbours.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;

#[derive(Debug)]
struct QueuedEntry {
    signed: SignedEntry,
    value: Bytes,
    from: Option<LinkId>,
    /// Id of the storage write that must be durable before this key-value entry is pushed to
    /// neighbours.
    needs_write: u64,
}

impl QueuedEntry {
    fn size(&self) -> usize {
        self.signed.bytes().len() + self.value.len()
    }
}

/// The queue of recently accepted entries that are to be pushed to the neighbours, oldest first.
#[derive(Debug, Default)]
pub(super) struct PushQueue {
    /// Position of the oldest entry still in the push queue, counted over all entries ever queued.
    /// Each neighbour's read position is counted the same way.
    first: u64,
    items: VecDeque<QueuedEntry>,
    bytes: usize,
}

/// The result of polling for the next message to send to a neighbour.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    Message(DataMessage),
    /// No message is ready to be sent.
    Idle,
    /// The neighbour fell so far behind that entries left the push queue before it received them.
    /// Send it the local Merkle root, so that it catches up by a sync session.
    Lagged,
}

impl PushQueue {
    /// Queues a new key-value entry for pushing to all neighbours except `from`.
    ///
    /// The blob is omitted if it does not fit in the same message. The receiver then requests it.
    pub(super) fn push(
        &mut self,
        signed: SignedEntry,
        value: &Bytes,
        from: Option<LinkId>,
        needs_write: u64,
    ) {
        let fits = signed.bytes().len() + value.len() <= MAX_PAYLOAD_LEN;
        let item = QueuedEntry {
            signed,
            value: if fits { value.clone() } else { Bytes::new() },
            from,
            needs_write,
        };
        self.bytes += item.size();
        self.items.push_back(item);
        while self.items.len() > MAX_QUEUED_ENTRIES || self.bytes > MAX_QUEUED_BYTES {
            self.drop_first();
        }
    }

    /// Returns the position just past the newest entry in the push queue.
    pub(super) fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    /// Returns the next entry to push to the neighbour on `link`, and advances `cursor` past it.
    pub(super) fn next(&self, cursor: &mut u64, link: LinkId, durable: u64) -> Outgoing {
        if *cursor < self.first {
            *cursor = self.first;
            return Outgoing::Lagged;
        }
        while let Some(item) = self.get(*cursor) {
            if item.from != Some(link) {
                if item.needs_write > durable {
                    return Outgoing::Idle;
                }
                *cursor += 1;
                return Outgoing::Message(DataMessage::Entry {
                    signed: item.signed.bytes().clone(),
                    value: item.value.clone(),
                });
            }
            *cursor += 1;
        }
        Outgoing::Idle
    }

    /// Removes all entries before the position `cursor` from the push queue.
    pub(super) fn truncate_before(&mut self, cursor: u64) {
        while self.first < cursor && !self.items.is_empty() {
            self.drop_first();
        }
    }

    fn get(&self, cursor: u64) -> Option<&QueuedEntry> {
        self.items
            .get(usize::try_from(cursor.checked_sub(self.first)?).ok()?)
    }

    fn drop_first(&mut self) {
        if let Some(item) = self.items.pop_front() {
            self.bytes -= item.size();
            self.first += 1;
        }
    }
}
