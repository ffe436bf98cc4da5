//! Sequence numbers and cumulative acknowledgements for the texts between two friends (G-31).
//!
//! Each direct link and each routed session has its own [`TextStream`]. A text never moves to
//! another stream, because the friend may have restarted and would then accept it a second time.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use interbot::Instant;

/// Maximum number of texts on one link or routed session that the friend has not acknowledged.
pub const MAX_UNCONFIRMED_TEXTS: usize = 256;
/// How long a stream waits for the next acknowledgement. This outlasts a change of controller.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the unacknowledged texts of a routed session are sent again.
pub(super) const RESEND_INTERVAL: Duration = Duration::from_secs(5);
/// How many texts are sent again per interval, which is all that the rate limit of G-18 sustains.
const RESEND_BATCH: usize = 5;
/// Minimum interval between the acknowledgements of duplicates, which any controller can replay.
const REPEATED_ACK_INTERVAL: Duration = Duration::from_secs(2);

/// A text with an acknowledgement for the opposite direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    /// The number of the last text that the sender has accepted, or 0.
    pub(super) acknowledged: u32,
    /// The number of `text`, counted from 1. It is 0 in a bare acknowledgement.
    pub(super) number: u32,
    pub(super) text: Bytes,
}

/// What to do with a received [`Segment`].
#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    /// Deliver these texts in order, and acknowledge them.
    Deliver(Vec<Bytes>),
    /// The friend has missed an acknowledgement, so send another.
    Acknowledge,
    Ignore,
}

/// Both directions of the texts on one path, with retransmission and reordering.
#[derive(Debug, Default)]
pub(super) struct TextStream {
    /// The number of the last text that the friend has acknowledged.
    confirmed: u32,
    /// The texts after `confirmed`.
    unconfirmed: VecDeque<Bytes>,
    /// Since when the first text in `unconfirmed` has been the first.
    waiting_since: Option<Instant>,
    /// The number of the last text that this bot has accepted.
    accepted: u32,
    /// The texts that wait for an earlier one, by number. They are kept because the rate limit of
    /// G-18 leaves a busy sender no room to repeat all that follow a lost text.
    early: BTreeMap<u32, Bytes>,
    ack_repeated_at: Option<Instant>,
}

impl TextStream {
    /// Returns the segment for the next text, or `None` if the stream has no room for one.
    pub(super) fn next_segment(&self, text: Bytes) -> Option<Segment> {
        let len = self.unconfirmed.len();
        if len >= MAX_UNCONFIRMED_TEXTS {
            return None;
        }
        Some(self.segment(self.confirmed.checked_add(len as u32 + 1)?, text))
    }

    /// Records that the segment from [`next_segment`](Self::next_segment) has been sent.
    pub(super) fn push(&mut self, now: Instant, text: Bytes) {
        self.unconfirmed.push_back(text);
        self.waiting_since.get_or_insert(now);
    }

    pub(super) fn acknowledgement(&self) -> Segment {
        self.segment(0, Bytes::new())
    }

    pub(super) fn receive(&mut self, now: Instant, segment: &Segment) -> Verdict {
        while self.confirmed < segment.acknowledged && self.unconfirmed.pop_front().is_some() {
            self.confirmed += 1;
            self.waiting_since = (!self.unconfirmed.is_empty()).then_some(now);
        }

        let distance = segment.number.saturating_sub(self.accepted) as usize;
        if (1..=MAX_UNCONFIRMED_TEXTS).contains(&distance) {
            self.early.insert(segment.number, segment.text.clone());
        }
        if distance == 1 {
            let mut texts = Vec::new();
            while let Some(text) = self.early.remove(&self.accepted.wrapping_add(1)) {
                self.accepted += 1;
                texts.push(text);
            }
            return Verdict::Deliver(texts);
        }

        let is_duplicate = (1..=self.accepted).contains(&segment.number);
        let is_due = |at| now.since(at) >= REPEATED_ACK_INTERVAL;
        if is_duplicate && self.ack_repeated_at.is_none_or(is_due) {
            self.ack_repeated_at = Some(now);
            return Verdict::Acknowledge;
        }
        Verdict::Ignore
    }

    /// Returns the segments to send again on a path that can lose them.
    pub(super) fn overdue(&self, now: Instant) -> impl Iterator<Item = Segment> {
        let is_overdue = self.has_waited(now, RESEND_INTERVAL);
        let texts = self.unconfirmed.iter().zip(1..);
        texts
            .take(if is_overdue { RESEND_BATCH } else { 0 })
            .map(|(text, offset)| self.segment(self.confirmed + offset, text.clone()))
    }

    pub(super) fn has_timed_out(&self, now: Instant) -> bool {
        self.has_waited(now, ACK_TIMEOUT)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Returns the unacknowledged texts, without the empty one that opens a routed session.
    pub(super) fn unconfirmed(&self) -> impl Iterator<Item = &Bytes> {
        self.unconfirmed.iter().filter(|text| !text.is_empty())
    }

    fn has_waited(&self, now: Instant, duration: Duration) -> bool {
        self.waiting_since
            .is_some_and(|since| now.since(since) >= duration)
    }

    fn segment(&self, number: u32, text: Bytes) -> Segment {
        Segment {
            acknowledged: self.accepted,
            number,
            text,
        }
    }
}
