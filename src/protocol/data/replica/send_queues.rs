//! The messages that wait to be sent to each neighbour.
//!
//! None of them may reveal one of this bot's own entries before that entry is durable, so
//! each waits for the latest such write that preceded it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use super::message::DataMessage;
use super::push::{Outgoing, PushQueue};
use super::query_messages::RootSummary;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::protocol::data::SignedEntry;
use crate::protocol::writes::AfterWrite;

/// Maximum number of control messages queued for one neighbour, enough for the root queries and
/// reports of 1,000 bots that start at once. Further messages are dropped.
const MAX_CONTROL_MESSAGES: usize = 2_048;
/// Size in bytes of the unsent sync responses for a neighbour at which this bot stops serving that
/// neighbour's requests. Two responses of maximum size fit.
const MAX_RESPONSE_BACKLOG: usize = 32 * 1024;

/// Any message other than a pushed entry, a sync response or a blob transfer.
///
/// It is ordered among the pushed entries, so that a root is never sent before the entries that it
/// covers.
#[derive(Debug)]
struct ControlMessage {
    after_cursor: u64,
    message: DataMessage,
}

/// The kinds of message that take turns on a link, so that none can starve the others.
#[derive(Clone, Copy, Debug)]
enum DataLane {
    EntriesAndControl,
    Responses,
    Blobs,
}

impl DataLane {
    const COUNT: usize = 3;

    const fn next(self) -> Self {
        match self {
            Self::EntriesAndControl => Self::Responses,
            Self::Responses => Self::Blobs,
            Self::Blobs => Self::EntriesAndControl,
        }
    }
}

#[derive(Debug)]
struct LinkQueue {
    /// The position in the [`PushQueue`] of the next entry to send.
    cursor: u64,
    /// The authors whose entries the neighbour gets elsewhere.
    muted: BTreeSet<BotId>,
    /// `true` if entries were not pushed, so that the next STATUS must be a BACKLOG.
    has_backlog: bool,
    control: AfterWrite<ControlMessage>,
    responses: AfterWrite<Bytes>,
    response_bytes: usize,
    last_lane: DataLane,
    /// `true` from a `HasMessages` action until the caller has drained the link.
    is_signalled: bool,
}

impl LinkQueue {
    /// Returns `true` if every entry that precedes the oldest control message has been sent.
    fn is_control_next(&self) -> bool {
        let first = self.control.iter().next();
        first.is_some_and(|queued| queued.after_cursor <= self.cursor)
    }

    /// Returns the next pushed entry or control message, in the order in which they were queued.
    fn next_in_order(&mut self, entries: &PushQueue, durable: u64) -> Outgoing {
        if self.is_control_next() {
            return match self.control.pop(durable) {
                Some(queued) => Outgoing::Message(queued.message),
                None => Outgoing::Idle,
            };
        }

        let next = entries.next(&mut self.cursor, durable);
        self.has_backlog |= next == Outgoing::Lagged;
        next
    }

    fn next_response(&mut self, durable: u64) -> Option<DataMessage> {
        let response = self.responses.pop(durable)?;
        self.response_bytes -= response.len();
        Some(DataMessage::SyncResponse(response))
    }

    fn has_next(&self, entries: &PushQueue, durable: u64) -> bool {
        let mut cursor = self.cursor;
        let has_entry = entries.next(&mut cursor, durable) != Outgoing::Idle;
        let control = self.control.peek(durable);
        has_entry
            || control.is_some_and(|queued| queued.after_cursor <= cursor)
            || self.responses.peek(durable).is_some()
    }
}

#[derive(Debug, Default)]
pub(super) struct DataSendQueues {
    entries: PushQueue,
    links: BTreeMap<LinkId, LinkQueue>,
    /// The write of this bot's newest entry.
    last_own_write: u64,
    /// `true` if an entry was not pushed on a link that has muted its author.
    has_skipped: bool,
}

impl DataSendQueues {
    pub(super) fn insert(&mut self, link: LinkId) {
        let queue = LinkQueue {
            cursor: self.entries.end(),
            muted: BTreeSet::new(),
            has_backlog: false,
            control: AfterWrite::default(),
            responses: AfterWrite::default(),
            response_bytes: 0,
            last_lane: DataLane::EntriesAndControl,
            is_signalled: false,
        };
        self.links.insert(link, queue);
    }

    pub(super) fn remove(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    /// Pushes one of this bot's entries to all neighbours once `write` is durable.
    pub(super) fn push_own(&mut self, signed: SignedEntry, blob: Option<&Bytes>, write: u64) {
        self.last_own_write = write;
        self.entries.push(signed, blob, None, write);
    }

    /// Pushes a received entry to all neighbours except `from`.
    pub(super) fn forward(&mut self, signed: SignedEntry, blob: Option<&Bytes>, from: LinkId) {
        self.entries
            .push(signed, blob, Some(from), self.last_own_write);
    }

    /// Pushes an entry that this bot has written earlier to all neighbours.
    pub(super) fn push_again(&mut self, signed: SignedEntry) {
        self.entries.push(signed, None, None, self.last_own_write);
    }

    /// Like [`push_own`](Self::push_own), but leaves the entry to the neighbours' sync sessions.
    pub(super) fn withhold_own(&mut self, write: u64) {
        self.last_own_write = write;
        self.withhold(None);
    }

    /// Notes that an entry is not pushed, which all neighbours except `from` may lack.
    pub(super) fn withhold(&mut self, from: Option<LinkId>) {
        for (link, queue) in &mut self.links {
            queue.has_backlog |= Some(*link) != from;
        }
    }

    /// Makes the next STATUS on `link` a BACKLOG.
    pub(super) fn set_backlog(&mut self, link: LinkId) {
        if let Some(queue) = self.links.get_mut(&link) {
            queue.has_backlog = true;
        }
    }

    /// Applies a neighbour's MUTE. Returns `true` if the neighbour has resumed a muted author, and
    /// so may have missed some of its entries.
    pub(super) fn set_muted(&mut self, link: LinkId, author: BotId, is_muted: bool) -> bool {
        let Some(queue) = self.links.get_mut(&link) else {
            return false;
        };
        if is_muted {
            queue.muted.insert(author);
            return false;
        }
        let was_muted = queue.muted.remove(&author);
        queue.has_backlog |= was_muted;
        was_muted
    }

    pub(super) fn is_any_muted(&self) -> bool {
        self.links.values().any(|queue| !queue.muted.is_empty())
    }

    /// Returns `true` if a muted entry has been skipped since the last call.
    pub(super) fn take_has_skipped(&mut self) -> bool {
        core::mem::take(&mut self.has_skipped)
    }

    /// Queues a STATUS or a BACKLOG, which replaces any that is still queued.
    pub(super) fn send_summary(&mut self, link: LinkId, summary: RootSummary) {
        let Some(queue) = self.links.get_mut(&link) else {
            return;
        };

        // If the replaced message is a BACKLOG, the new one must be too. Otherwise the neighbour
        // would never learn that it has to pull.
        let mut has_backlog = core::mem::take(&mut queue.has_backlog);
        queue.control.retain(|queued| match queued.message {
            DataMessage::Backlog(_) => {
                has_backlog = true;
                false
            }
            DataMessage::Status(_) => false,
            _ => true,
        });

        let message = if has_backlog {
            DataMessage::Backlog(summary)
        } else {
            DataMessage::Status(summary)
        };
        self.send(link, message);
    }

    /// Queues a control message.
    pub(super) fn send(&mut self, link: LinkId, message: DataMessage) {
        let Some(queue) = self.links.get_mut(&link) else {
            return;
        };
        if queue.control.len() >= MAX_CONTROL_MESSAGES {
            debug!(?link, "dropping outgoing data message: queue is full");
            return;
        }

        let queued = ControlMessage {
            after_cursor: self.entries.end(),
            message,
        };
        queue.control.push(self.last_own_write, queued);
    }

    pub(super) fn send_to_all(&mut self, message: &DataMessage, except: Option<LinkId>) {
        let links: Vec<LinkId> = self.links.keys().copied().collect();
        for link in links.into_iter().filter(|link| Some(*link) != except) {
            self.send(link, message.clone());
        }
    }

    pub(super) fn send_sync_requests(&mut self, link: LinkId, requests: Vec<Bytes>) {
        for request in requests {
            self.send(link, DataMessage::SyncRequest(request));
        }
    }

    pub(super) fn has_sync_requests(&self, link: LinkId) -> bool {
        let Some(queue) = self.links.get(&link) else {
            return false;
        };
        let mut control = queue.control.iter();
        control.any(|queued| matches!(queued.message, DataMessage::SyncRequest(_)))
    }

    /// Discards the unsent requests of an earlier session, which would otherwise accumulate.
    pub(super) fn clear_sync_requests(&mut self, link: LinkId) {
        if let Some(queue) = self.links.get_mut(&link) {
            queue
                .control
                .retain(|queued| !matches!(queued.message, DataMessage::SyncRequest(_)));
        }
    }

    pub(super) fn send_sync_response(&mut self, link: LinkId, response: Bytes) {
        if let Some(queue) = self.links.get_mut(&link) {
            queue.response_bytes += response.len();
            queue.responses.push(self.last_own_write, response);
        }
    }

    pub(super) fn has_room_for_response(&self, link: LinkId) -> bool {
        let queue = self.links.get(&link);
        queue.is_some_and(|queue| queue.response_bytes < MAX_RESPONSE_BACKLOG)
    }

    /// Returns the next message for `link`. `next_blob_message` supplies the lane of the blobs.
    pub(super) fn next(
        &mut self,
        link: LinkId,
        durable: u64,
        mut next_blob_message: impl FnMut() -> Option<DataMessage>,
    ) -> Outgoing {
        let Some(queue) = self.links.get_mut(&link) else {
            return Outgoing::Idle;
        };
        self.has_skipped |= self
            .entries
            .skip_unwanted(&mut queue.cursor, link, &queue.muted);

        // Round robin: ask each lane once, starting after the one that was asked last.
        for _ in 0..DataLane::COUNT {
            queue.last_lane = queue.last_lane.next();
            let next = match queue.last_lane {
                DataLane::EntriesAndControl => queue.next_in_order(&self.entries, durable),
                DataLane::Responses => queue
                    .next_response(durable)
                    .map_or(Outgoing::Idle, Outgoing::Message),
                DataLane::Blobs => next_blob_message().map_or(Outgoing::Idle, Outgoing::Message),
            };
            if next != Outgoing::Idle {
                return next;
            }
        }

        // The link is drained, so the caller must be told again when a message is ready.
        queue.is_signalled = false;
        Outgoing::Idle
    }

    /// Returns `true` if the caller has to be told that `link` has messages, and notes that it has
    /// been. `has_other` says whether a message is ready that is not queued here.
    pub(super) fn signal(&mut self, link: LinkId, durable: u64, has_other: bool) -> bool {
        let Some(queue) = self.links.get_mut(&link) else {
            return false;
        };
        if queue.is_signalled {
            return false;
        }
        queue.is_signalled = has_other || queue.has_next(&self.entries, durable);
        queue.is_signalled
    }

    pub(super) fn is_signalled(&self, link: LinkId) -> bool {
        self.links
            .get(&link)
            .is_some_and(|queue| queue.is_signalled)
    }

    /// Frees the entries that have been pushed to all neighbours that want them.
    pub(super) fn discard_sent_entries(&mut self) {
        for (link, queue) in &mut self.links {
            self.has_skipped |= self
                .entries
                .skip_unwanted(&mut queue.cursor, *link, &queue.muted);
        }
        let slowest = self.links.values().map(|queue| queue.cursor).min();
        self.entries
            .truncate_before(slowest.unwrap_or(self.entries.end()));
    }
}
