//! New entries on their way to the neighbours: one queue for all, with a position for each neighbour.

use alloc::collections::VecDeque;

use bytes::Bytes;

use super::message::{DataMessage, MAX_PAYLOAD_LEN};
use crate::ids::LinkId;
use crate::protocol::data::SignedEntry;

/// Entries that wait for the slowest neighbour: 4,096, some seconds of a busy community. Who falls behind that compares.
const MAX_QUEUED_ENTRIES: usize = 4_096;
/// Bytes of them: 4 MiB.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;

#[derive(Debug)]
struct QueuedEntry {
    signed: SignedEntry,
    value: Bytes,
    from: Option<LinkId>,
    /// The write that must be durable before it leaves.
    needs_write: u64,
}

impl QueuedEntry {
    fn size(&self) -> usize {
        self.signed.bytes().len() + self.value.len()
    }
}

/// What came a moment ago, in its order.
#[derive(Debug, Default)]
pub(super) struct PushQueue {
    /// The place of the first item.
    first: u64,
    items: VecDeque<QueuedEntry>,
    bytes: usize,
}

/// What there is for a neighbour.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    Message(DataMessage),
    /// Nothing new, or nothing that may leave yet.
    Idle,
    /// Some entries are gone before it had them: it is to be told where this bot's data stand.
    Lagged,
}

impl PushQueue {
    /// Adds an entry for everybody but the neighbour that it came from. A value that is too long for one message is asked for.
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

    /// The place behind everything.
    pub(super) fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    /// The next entry for a neighbour; its place moves on.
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

    /// Forgets what everybody has: all before this place.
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
