//! The lane in which posts, envelopes, Plumtree messages and command messages wait for a link
//! (P-11, P-13).
//!
//! The authors share it by start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996), so a
//! member that floods delays and loses only its own messages.
//!
//! Priority in the send queue does not help the ledger against the flood that is already in the
//! socket buffers, and each vote takes several round trips. A ledger message therefore *holds* the
//! authors that have a backlog, so that those buffers drain.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use super::limits::BROADCAST_QUEUE_MAX_BYTES;
use super::send_queue::QueuedMessage;
use crate::identity::BotId;
use crate::time::Instant;
use crate::wire::{CborReader, MessageKind};

/// The longest hold after a ledger message. It covers a round trip through full socket buffers on
/// the slowest supported path (P-14).
const MAX_HOLD: Duration = Duration::from_secs(60);
/// How much a flow can still send after a hold has begun, and how much it can have waiting behind
/// its next message without being held.
const BYTES_BEFORE_HOLD: u64 = 32 * 1024;

/// The messages that get one share of the lane.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Flow {
    /// This bot's Plumtree messages.
    Plumtree,
    /// This bot's command messages for the peer.
    Commands,
    /// The posts and envelopes of one author.
    Author(Option<BotId>),
}

impl Flow {
    fn of(message: &[u8]) -> Self {
        match MessageKind::of(message) {
            Some(MessageKind::Plumtree) => Self::Plumtree,
            Some(MessageKind::Command) => Self::Commands,
            _ => Self::Author(author(message)),
        }
    }
}

#[derive(Default)]
struct FlowQueue {
    messages: VecDeque<QueuedMessage>,
    bytes: usize,
    /// The start tag of the next message, which is a virtual time in bytes.
    tag: u64,
}

impl FlowQueue {
    /// Returns `true` if the flow has a message, and `hold` does not apply to it.
    ///
    /// A flood advances the virtual time of all flows, so they all reach the hold's tag. A flow
    /// with little waiting is exempt, or a quiet author would be held together with the flooder.
    fn can_send(&self, hold: Option<&Hold>) -> bool {
        let Some(next) = self.messages.front() else {
            return false;
        };
        let backlog = (self.bytes - next.bytes.len()) as u64;
        backlog <= BYTES_BEFORE_HOLD || hold.is_none_or(|hold| self.tag < hold.tag)
    }
}

struct Hold {
    /// Flows with a backlog send no message from this start tag on.
    tag: u64,
    until: Instant,
}

#[derive(Default)]
pub(super) struct BroadcastLane {
    flows: BTreeMap<Flow, FlowQueue>,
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

    /// Appends a message to its flow. If the lane overflows, this drops the newest messages of the
    /// flow that has most waiting.
    pub(super) fn push(&mut self, now: Instant, message: QueuedMessage) {
        let flow = self.flows.entry(Flow::of(&message.bytes)).or_default();
        // A flow that was idle resumes at the current virtual time, so idling earns it no credit.
        flow.tag = flow.tag.max(self.current_tag);
        flow.bytes += message.bytes.len();
        self.bytes += message.bytes.len();
        flow.messages.push_back(message);
        self.backlog_since.get_or_insert(now);

        while self.bytes > BROADCAST_QUEUE_MAX_BYTES
            && let Some(flow) = self.flows.values_mut().max_by_key(|flow| flow.bytes)
            && let Some(dropped) = flow.messages.pop_back()
        {
            flow.bytes -= dropped.bytes.len();
            self.bytes -= dropped.bytes.len();
        }
    }

    /// Returns `true` if a message waits and is not held.
    pub(super) fn has_next(&self) -> bool {
        let hold = self.hold.as_ref();
        self.flows.values().any(|flow| flow.can_send(hold))
    }

    /// Removes the message with the lowest start tag among the flows that are not held.
    pub(super) fn pop(&mut self) -> Option<QueuedMessage> {
        let hold = self.hold.as_ref();
        let ready = self.flows.values_mut().filter(|flow| flow.can_send(hold));
        let flow = ready.min_by_key(|flow| flow.tag)?;
        let message = flow.messages.pop_front()?;

        // The flow's next message starts where this one ends in virtual time. The tag of a flow
        // that was held lags behind, so count from the current tag: being held earns no credit.
        self.current_tag = self.current_tag.max(flow.tag);
        flow.tag = self.current_tag + message.bytes.len() as u64;
        flow.bytes -= message.bytes.len();
        self.bytes -= message.bytes.len();

        // The backlog has ended, and with it the virtual time and any hold.
        if self.bytes == 0 {
            *self = Self::default();
        }
        Some(message)
    }

    /// Lets each flow with a backlog send only a little more, for as long again as the lane has
    /// been busy. A short burst thus causes only a short hold.
    pub(super) fn hold(&mut self, now: Instant) {
        let Some(since) = self.backlog_since else {
            return;
        };

        // A further ledger message extends a hold, but grants the flows no new allowance.
        let tag = match &self.hold {
            Some(hold) => hold.tag,
            None => self.current_tag + BYTES_BEFORE_HOLD,
        };
        let until = now + now.since(since).min(MAX_HOLD);
        self.hold = Some(Hold { tag, until });
    }

    pub(super) fn held_until(&self) -> Option<Instant> {
        self.hold.as_ref().map(|hold| hold.until)
    }

    pub(super) fn end_expired_hold(&mut self, now: Instant) {
        self.hold.take_if(|hold| hold.until <= now);
    }
}

/// Returns the author of a post or an envelope. In both, the message number is followed by a byte
/// string that starts with the author's id.
fn author(message: &[u8]) -> Option<BotId> {
    let mut reader = CborReader::new(message);
    reader.array().ok()?;
    reader.uint().ok()?;
    let id = reader.bytes().ok()?.first_chunk()?;
    Some(BotId::from_bytes_unchecked(*id))
}
