//! The lane in which posts, envelopes and Plumtree messages wait for a link (P-11, P-13).
//!
//! The authors share it by start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996), so a
//! member that floods delays and loses only its own messages.
//!
//! Priority in the send queue does not help the ledger against the flood that is already in the
//! socket buffers, and each vote takes several round trips. A ledger message therefore *holds* the
//! authors that have a backlog, so that those buffers drain.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::limits::BROADCAST_QUEUE_MAX_BYTES;
use super::send_queue::QueuedMessage;
use crate::identity::BotId;
use crate::time::Instant;
use crate::wire::{CborReader, MessageKind};

/// The longest hold after a ledger message. It covers a round trip through full socket buffers on
/// the slowest supported path (P-14).
const MAX_HOLD: Duration = Duration::from_secs(60);
/// How much each flow can still send after a hold has begun.
const BYTES_BEFORE_HOLD: u64 = 32 * 1024;

/// The author of a post or envelope, or `None` for the Plumtree messages of this bot.
type Flow = Option<BotId>;

struct Hold {
    /// Messages from this start tag on are not sent.
    tag: u64,
    until: Instant,
}

#[derive(Default)]
pub(super) struct BroadcastLane {
    /// The messages by their start tag, which is a virtual time in bytes.
    messages: BTreeMap<(u64, Flow), QueuedMessage>,
    /// The start tag of each flow's next message.
    next_tags: BTreeMap<Flow, u64>,
    /// The start tag of the message that was sent last.
    current_tag: u64,
    bytes: usize,
    /// When the lane was last empty, or `None` if it is.
    backlog_since: Option<Instant>,
    hold: Option<Hold>,
}

impl BroadcastLane {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// If the lane overflows, this drops the newest messages of the flow that has most waiting.
    pub(super) fn push(&mut self, now: Instant, message: QueuedMessage) {
        let (flow, len) = (author(&message.bytes), message.bytes.len());
        let next_tag = self.next_tags.entry(flow).or_default();
        let tag = self.current_tag.max(*next_tag);
        *next_tag = tag + len as u64;
        self.bytes += len;
        self.backlog_since.get_or_insert(now);
        self.messages.insert((tag, flow), message);
        while self.bytes > BROADCAST_QUEUE_MAX_BYTES
            && let Some(((tag, flow), dropped)) = self.messages.pop_last()
        {
            self.bytes -= dropped.bytes.len();
            self.next_tags.insert(flow, tag);
        }
    }

    /// Returns `true` if a message waits and is not held.
    pub(super) fn has_next(&self) -> bool {
        let first = self.messages.first_key_value();
        first.is_some_and(|((tag, _), _)| self.hold.as_ref().is_none_or(|hold| *tag < hold.tag))
    }

    pub(super) fn pop(&mut self) -> Option<QueuedMessage> {
        if !self.has_next() {
            return None;
        }
        let ((tag, _), message) = self.messages.pop_first()?;
        self.current_tag = tag;
        self.bytes -= message.bytes.len();
        if self.messages.is_empty() {
            *self = Self::default();
        }
        Some(message)
    }

    /// Lets each flow send only a little more, for as long again as the backlog has lasted. A short
    /// burst thus causes only a short hold.
    pub(super) fn hold(&mut self, now: Instant) {
        if let Some(since) = self.backlog_since {
            let first_held = self.current_tag + BYTES_BEFORE_HOLD;
            self.hold = Some(Hold {
                tag: self.hold.as_ref().map_or(first_held, |hold| hold.tag),
                until: now + now.since(since).min(MAX_HOLD),
            });
        }
    }

    pub(super) fn held_until(&self) -> Option<Instant> {
        self.hold.as_ref().map(|hold| hold.until)
    }

    pub(super) fn end_expired_hold(&mut self, now: Instant) {
        self.hold.take_if(|hold| hold.until <= now);
    }
}

/// Posts and envelopes both start with a byte string that starts with the author's id.
fn author(message: &[u8]) -> Flow {
    MessageKind::of(message).filter(|kind| *kind != MessageKind::Plumtree)?;
    let mut reader = CborReader::new(message);
    reader.array().and_then(|_| reader.uint()).ok()?;
    let id = reader.bytes().ok()?.first_chunk()?;
    Some(BotId::from_bytes_unchecked(*id))
}
