//! The per-link send queue, with stall detection (rules P-10 and P-11).
//!
//! Messages are encrypted only as fast as the host writes them. Until then, the queues of all links
//! share one copy of a broadcast message. Broadcasts arrive at a rate that other members choose, so
//! they wait in a lane of their own and cannot starve the link's other messages. The messages of the
//! ledger precede all others, so that no flood can stop the vote on its author (P-13).

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;

use super::broadcast_lane::BroadcastLane;
use super::limits::{QUEUE_LOW_BYTES, SEND_WINDOW_BYTES, STALL_MIN_BYTES, STALL_TIMEOUT};
use crate::crypto::Random;
use crate::protocol::link::Link;
use crate::time::Instant;
use crate::wire::MessageKind;

pub(super) struct QueuedMessage {
    pub(super) bytes: Bytes,
    /// A number that [`SendQueue::pop_receipt`] returns once the message has been written.
    pub(super) receipt: Option<u64>,
}

/// A lane of the send queue that drops nothing, because its messages are produced as it drains.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    /// Block sync, consensus and joining.
    Ledger,
    /// All other messages except broadcasts.
    General,
}

#[derive(Default)]
struct FifoLane {
    messages: VecDeque<QueuedMessage>,
    bytes: usize,
    /// `true` if a state machine has found no room, and may have more messages.
    is_room_awaited: bool,
}

impl FifoLane {
    fn push(&mut self, message: QueuedMessage) {
        self.bytes += message.bytes.len();
        self.messages.push_back(message);
    }

    fn pop(&mut self) -> Option<QueuedMessage> {
        let message = self.messages.pop_front()?;
        self.bytes -= message.bytes.len();
        Some(message)
    }

    fn take_awaited_room(&mut self) -> bool {
        self.bytes < QUEUE_LOW_BYTES && core::mem::take(&mut self.is_room_awaited)
    }
}

/// The queued messages and the flow control state of one link.
pub(crate) struct SendQueue {
    /// Number of this link's bytes that were handed to the host for sending, and that the host has
    /// not yet reported as written.
    pub(crate) in_flight: usize,
    ledger: FifoLane,
    general: FifoLane,
    pub(super) broadcasts: BroadcastLane,
    /// Bytes that `broadcasts` has sent in excess of `general` while both had messages waiting.
    broadcast_lead: isize,
    /// The start of the current interval in which the send queue must make progress, or `None` if
    /// it has nothing to send.
    queued_since: Option<Instant>,
    /// Bytes written to the stream in the current stall detection interval.
    written_since_check: usize,
    /// The interval in which this link's send queue must make progress to not count as stalled,
    /// including random jitter.
    stall_timeout: Duration,
    /// `true` if a stall of the send queue was already forgiven because the local timer fired late.
    /// Only one is forgiven until the next progress, so that always-late timers still detect a
    /// stall.
    late_timer_ignored: bool,
    /// `true` if the host was asked to pause reading from this link.
    pub(crate) paused: bool,
    /// `true` if a send action for this link is in the node's output queue.
    pub(crate) send_pending: bool,
    /// Total bytes written on this link.
    pub(crate) total_written: u64,
    /// The receipts of encrypted messages, each with the stream offset at which its message ends.
    receipts: VecDeque<(u64, u64)>,
}

impl SendQueue {
    pub(crate) fn new(random: &mut Random) -> Self {
        let max_jitter = u64::try_from(STALL_TIMEOUT.as_nanos() / 2).unwrap_or(u64::MAX);
        let jitter = Duration::from_nanos(random.below(max_jitter.max(1)));
        Self {
            in_flight: 0,
            ledger: FifoLane::default(),
            general: FifoLane::default(),
            broadcasts: BroadcastLane::default(),
            broadcast_lead: 0,
            queued_since: None,
            written_since_check: 0,
            stall_timeout: STALL_TIMEOUT.saturating_add(jitter),
            late_timer_ignored: false,
            paused: false,
            send_pending: false,
            total_written: 0,
            receipts: VecDeque::new(),
        }
    }

    /// Sends a message on `link` if the send window allows, and otherwise queues it.
    pub(crate) fn enqueue(
        &mut self,
        now: Instant,
        link: &mut Link,
        bytes: Bytes,
        receipt: Option<u64>,
    ) {
        use MessageKind::{BlockSync, Command, Envelope, Join, MembershipGossip, Plumtree, Post};

        // If no other message waits, this one cannot overtake any, and needs no lane.
        let message = QueuedMessage { bytes, receipt };
        let is_empty = self.queued_bytes() + self.broadcasts.bytes() == 0;
        if is_empty && self.is_window_open(link) {
            self.seal(now, link, &message);
            return;
        }

        match MessageKind::of(&message.bytes) {
            Some(Post | Envelope | Plumtree | Command) => self.broadcasts.push(now, message),
            Some(BlockSync | MembershipGossip | Join) => {
                // P-13.4: priority in this queue does not bypass a flood in the socket buffers, so
                // hold the flood back until they have drained.
                self.broadcasts.hold(now);
                self.ledger.push(message);
            }
            _ => self.general.push(message),
        }
        self.fill_window(now, link);
    }

    /// Returns the size of the queued messages other than broadcasts.
    pub(crate) const fn queued_bytes(&self) -> usize {
        self.ledger.bytes + self.general.bytes
    }

    /// Returns `true` if `lane` can take another message. Otherwise
    /// [`Self::take_awaited_room`] reports when it can.
    pub(crate) const fn request_room(&mut self, lane: Lane) -> bool {
        let lane = match lane {
            Lane::Ledger => &mut self.ledger,
            Lane::General => &mut self.general,
        };
        lane.is_room_awaited = lane.bytes >= QUEUE_LOW_BYTES;
        !lane.is_room_awaited
    }

    /// Returns `true` once when a lane that had no room has drained.
    pub(crate) fn take_awaited_room(&mut self) -> bool {
        // Both lanes must be evaluated, because each call clears that lane's flag.
        self.ledger.take_awaited_room() | self.general.take_awaited_room()
    }

    /// Handles the host's report that `bytes` bytes were written, and refills the send window.
    ///
    /// Returns `true` if messages were queued before the call.
    pub(crate) fn handle_written(
        &mut self,
        now: Instant,
        link: Option<&mut Link>,
        bytes: usize,
    ) -> bool {
        self.in_flight = self.in_flight.saturating_sub(bytes);
        self.written_since_check = self.written_since_check.saturating_add(bytes);
        self.total_written += bytes as u64;

        let had_backlog = self.has_backlog();
        if had_backlog && let Some(link) = link {
            self.fill_window(now, link);
        }
        had_backlog
    }

    /// Returns the next receipt whose message has been completely written to the stream.
    pub(crate) fn pop_receipt(&mut self) -> Option<u64> {
        let (receipt, end) = *self.receipts.front()?;
        if end > self.total_written {
            return None;
        }
        self.receipts.pop_front();
        Some(receipt)
    }

    /// Returns `true` if the peer read too few bytes from the send queue during a whole stall
    /// detection interval (rule P-11).
    ///
    /// Starts the next interval if the current one has ended.
    pub(crate) fn is_stalled(&mut self, now: Instant) -> bool {
        let Some(since) = self.queued_since else {
            return false;
        };
        let check_at = since + self.stall_timeout;
        if now < check_at {
            return false;
        }

        // A late timer indicates that the local process was suspended, which is not the peer's
        // fault. That excuses one interval without progress, but not two in a row.
        let made_progress = self.written_since_check >= STALL_MIN_BYTES;
        let is_late = now > check_at + Duration::from_secs(1);
        let may_ignore = is_late && !self.late_timer_ignored;

        self.written_since_check = 0;
        self.queued_since = Some(now);
        self.late_timer_ignored = !made_progress && is_late;
        !made_progress && !may_ignore
    }

    /// Returns `true` if the link's send queue has messages to send. While it does, a dead peer is
    /// detected by lack of write progress instead of by keepalive timeouts (rule L-49).
    pub(crate) const fn has_backlog(&self) -> bool {
        self.queued_since.is_some()
    }

    /// Returns when the send queue is next checked for a stall, or its hold ends.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let stall_at = self.queued_since.map(|since| since + self.stall_timeout);
        stall_at
            .into_iter()
            .chain(self.broadcasts.held_until())
            .min()
    }

    fn is_window_open(&self, link: &Link) -> bool {
        self.in_flight + link.output_len() < SEND_WINDOW_BYTES
    }

    /// Removes the next message to send. The ledger lane goes first. While both other lanes have
    /// messages, each gets half of the remaining bytes (P-13.2).
    fn pop(&mut self) -> Option<QueuedMessage> {
        if let Some(message) = self.ledger.pop() {
            return Some(message);
        }

        // The lanes compete only while both have something to send. A lane that has the link to
        // itself must not build up a lead for which it would have to wait later.
        if self.general.bytes == 0 || !self.broadcasts.has_next() {
            self.broadcast_lead = 0;
        }

        let is_turn_of_broadcasts = self.broadcast_lead < 0 || self.general.bytes == 0;
        if is_turn_of_broadcasts && let Some(message) = self.broadcasts.pop() {
            self.broadcast_lead += message.bytes.len().cast_signed();
            return Some(message);
        }

        let message = self.general.pop()?;
        self.broadcast_lead -= message.bytes.len().cast_signed();
        Some(message)
    }

    /// Encrypts `message` into the link's output, and notes where in the stream it ends if it has a
    /// receipt.
    fn seal(&mut self, now: Instant, link: &mut Link, message: &QueuedMessage) {
        let was_sent = link.is_open() && link.send(now, &message.bytes).is_ok();
        invariant!(
            was_sent,
            "queued message is too long, or the link is not open"
        );

        if let Some(receipt) = message.receipt {
            let end = self.total_written + (self.in_flight + link.output_len()) as u64;
            self.receipts.push_back((receipt, end));
        }
    }

    /// Encrypts queued messages until the send window is full or there is nothing to send.
    pub(crate) fn fill_window(&mut self, now: Instant, link: &mut Link) {
        self.broadcasts.end_expired_hold(now);
        while self.is_window_open(link)
            && let Some(message) = self.pop()
        {
            self.seal(now, link, &message);
        }

        // Stall detection runs only while messages wait for the peer to read. Held broadcasts wait
        // by this bot's own choice, so they do not count (P-13.4).
        if self.queued_bytes() == 0 && !self.broadcasts.has_next() {
            self.queued_since = None;
            self.late_timer_ignored = false;
        } else if self.queued_since.is_none() {
            self.queued_since = Some(now);
            self.written_since_check = 0;
        }
    }
}
