//! The per-link send queue, with stall detection (rules P-10 and P-11).
//!
//! Messages are encrypted only as fast as the host writes them. Until then, the queues of all links
//! share one copy of a broadcast message. Broadcasts arrive at a rate that other members choose, so
//! they wait in a lane of their own and cannot starve the link's other messages.

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;

use super::limits::{
    QUEUE_HIGH_BYTES, QUEUE_LOW_BYTES, SEND_WINDOW_BYTES, STALL_MIN_BYTES, STALL_TIMEOUT,
};
use crate::crypto::Random;
use crate::protocol::link::Link;
use crate::time::Instant;
use crate::wire::MessageKind;

/// Maximum time for which a broadcast message may wait in a send queue. A peer that falls further
/// behind is disconnected (P-11).
const MAX_BROADCAST_DELAY: Duration = Duration::from_secs(120);

struct QueuedMessage {
    bytes: Bytes,
    /// A number that [`SendQueue::pop_receipt`] returns once the message has been written.
    receipt: Option<u64>,
}

/// The queued messages and the flow control state of one link.
pub(crate) struct SendQueue {
    /// Number of this link's bytes that were handed to the host for sending, and that the host has
    /// not yet reported as written.
    pub(crate) in_flight: usize,
    /// Plaintext messages other than broadcasts that wait for space in the send window.
    queue: VecDeque<QueuedMessage>,
    /// Total size of the messages in `queue`, in bytes.
    pub(crate) queued_bytes: usize,
    /// Posts, envelopes and Plumtree messages that wait for space in the send window, each with the
    /// time at which it was queued. They share a lane because S-6 relies on their order.
    broadcasts: VecDeque<(Instant, QueuedMessage)>,
    /// Total size of the messages in `broadcasts`, in bytes.
    pub(crate) broadcast_bytes: usize,
    /// Bytes that `broadcasts` has sent in excess of `queue` while both had messages waiting.
    broadcast_lead: isize,
    /// The start of the current interval in which the send queue must make progress, or `None` if
    /// the queue is empty.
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
    /// `true` if the queued broadcasts have exceeded the high watermark, and have not fallen below
    /// the low watermark since.
    pub(crate) congested: bool,
    /// `true` if the host was asked to pause reading from this link.
    pub(crate) paused: bool,
    /// `true` if a send action for this link is in the node's output queue.
    pub(crate) send_pending: bool,
    /// `true` if a protocol layer may have more messages for this link, and should be polled for
    /// them once the send queue drains.
    pub(crate) more_to_send: bool,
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
            queue: VecDeque::new(),
            queued_bytes: 0,
            broadcasts: VecDeque::new(),
            broadcast_bytes: 0,
            broadcast_lead: 0,
            queued_since: None,
            written_since_check: 0,
            stall_timeout: STALL_TIMEOUT.saturating_add(jitter),
            late_timer_ignored: false,
            congested: false,
            paused: false,
            send_pending: false,
            more_to_send: false,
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
        if matches!(
            MessageKind::of(&bytes),
            Some(MessageKind::Post | MessageKind::Envelope | MessageKind::Plumtree)
        ) {
            self.broadcast_bytes += bytes.len();
            self.broadcasts
                .push_back((now, QueuedMessage { bytes, receipt }));
        } else {
            self.queued_bytes += bytes.len();
            self.queue.push_back(QueuedMessage { bytes, receipt });
        }
        self.fill_window(now, link);
        self.congested |= self.broadcast_bytes > QUEUE_HIGH_BYTES;
        if !self.is_empty() && self.queued_since.is_none() {
            self.queued_since = Some(now);
            self.written_since_check = 0;
        }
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
        let had_backlog = !self.is_empty();
        if had_backlog && let Some(link) = link {
            self.fill_window(now, link);
        }
        had_backlog
    }

    /// Returns the next receipt whose message has been completely written to the stream.
    pub(crate) fn pop_receipt(&mut self) -> Option<u64> {
        let (receipt, _) = *self
            .receipts
            .front()
            .filter(|(_, end)| *end <= self.total_written)?;
        self.receipts.pop_front();
        Some(receipt)
    }

    /// Returns `true` if the peer read too few bytes from the send queue during a whole stall
    /// detection interval, or has fallen [`MAX_BROADCAST_DELAY`] behind (rule P-11).
    ///
    /// Starts the next interval if the current one has ended.
    pub(crate) fn is_stalled(&mut self, now: Instant) -> bool {
        let Some(since) = self
            .queued_since
            .filter(|since| now >= *since + self.stall_timeout)
        else {
            return false;
        };
        let is_behind = self
            .broadcasts
            .front()
            .is_some_and(|(queued_at, _)| now.since(*queued_at) > MAX_BROADCAST_DELAY);
        let made_progress = self.written_since_check >= STALL_MIN_BYTES && !is_behind;
        // A late timer indicates that the local process was suspended, which is not the peer's
        // fault.
        let is_late = now > since + self.stall_timeout + Duration::from_secs(1);
        let may_ignore = is_late && !self.late_timer_ignored;
        self.written_since_check = 0;
        self.queued_since = Some(now);
        self.late_timer_ignored = !made_progress && is_late;
        !made_progress && !may_ignore
    }

    /// Returns `true` if the link's send queue holds messages. While it does, a dead peer is
    /// detected by lack of write progress instead of by keepalive timeouts (rule L-49).
    pub(crate) const fn has_backlog(&self) -> bool {
        self.queued_since.is_some()
    }

    /// Returns when the send queue is next checked for a stall, or `None` if the queue is empty.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.queued_since.map(|since| since + self.stall_timeout)
    }

    fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.broadcasts.is_empty()
    }

    /// Removes the next message to send. While both lanes have messages, each gets half of the
    /// bytes (P-13).
    fn pop(&mut self) -> Option<QueuedMessage> {
        if self.queue.is_empty() || self.broadcasts.is_empty() {
            self.broadcast_lead = 0;
        }
        if (self.broadcast_lead < 0 || self.queue.is_empty())
            && let Some((_, message)) = self.broadcasts.pop_front()
        {
            self.broadcast_bytes -= message.bytes.len();
            self.broadcast_lead += message.bytes.len().cast_signed();
            return Some(message);
        }
        let message = self.queue.pop_front()?;
        self.queued_bytes -= message.bytes.len();
        self.broadcast_lead -= message.bytes.len().cast_signed();
        Some(message)
    }

    /// Encrypts queued messages until the send window is full or the queue is empty.
    fn fill_window(&mut self, now: Instant, link: &mut Link) {
        while self.in_flight + link.output_len() < SEND_WINDOW_BYTES {
            let Some(message) = self.pop() else {
                break;
            };
            let was_sent = link.send(now, &message.bytes);
            invariant!(
                was_sent,
                "queued message is too long, or the link is not open"
            );
            if let Some(receipt) = message.receipt {
                let end = self.total_written + (self.in_flight + link.output_len()) as u64;
                self.receipts.push_back((receipt, end));
            }
        }
        // P-10: congestion ends below the low watermark.
        self.congested &= self.broadcast_bytes >= QUEUE_LOW_BYTES;
        if self.is_empty() {
            // Release the memory that a backlog allocated.
            self.broadcasts.shrink_to(4);
            self.congested = false;
            self.queued_since = None;
            self.late_timer_ignored = false;
        }
    }
}
