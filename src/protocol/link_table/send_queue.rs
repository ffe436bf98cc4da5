//! A link's send queue, with backpressure: messages are sealed only as fast as the stream takes
//! them.

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;

use super::limits::Limits;
use crate::crypto::Random;
use crate::protocol::broadcast::Post;
use crate::protocol::link::Link;
use crate::time::Instant;

/// How a link's output leaves, and what waits for it.
pub(crate) struct SendQueue {
    /// Bytes polled by the host and not reported as written.
    pub(crate) in_flight: usize,
    /// Messages that wait for the window; shared with other links' queues.
    queue: VecDeque<Bytes>,
    pub(crate) queued_bytes: usize,
    /// Since when anything is queued, or since the queue last showed that it moves.
    queued_since: Option<Instant>,
    /// Bytes written since then.
    written_since_check: usize,
    /// How often the queue must show that it moves.
    stall_timeout: Duration,
    /// Whether a late timer was forgiven since the queue last moved: once is an accident, always is
    /// a host that ticks slowly.
    late_timer_ignored: bool,
    /// Whether the queue keeps others from being read.
    pub(crate) congested: bool,
    /// The same, as it was counted last.
    pub(super) counted_as_congested: bool,
    pub(crate) paused: bool,
    /// Whether a send of this link is in the outbox.
    pub(crate) send_pending: bool,
    /// Whether machines have more to say than the link has room for.
    pub(crate) more_to_send: bool,
    /// Bytes written since the link began.
    total_written: u64,
    /// Own posts that are sealed and not written, by number, and how many bytes are written once
    /// they are.
    own_posts: VecDeque<(u64, u64)>,
}

impl SendQueue {
    pub(crate) fn new(limits: &Limits, random: &mut Random) -> Self {
        let max_jitter = u64::try_from(limits.stall_timeout.as_nanos() / 2).unwrap_or(u64::MAX);
        let jitter = Duration::from_nanos(random.below(max_jitter.max(1)));
        Self {
            in_flight: 0,
            queue: VecDeque::new(),
            queued_bytes: 0,
            queued_since: None,
            written_since_check: 0,
            stall_timeout: limits.stall_timeout.saturating_add(jitter),
            late_timer_ignored: false,
            congested: false,
            counted_as_congested: false,
            paused: false,
            send_pending: false,
            more_to_send: false,
            total_written: 0,
            own_posts: VecDeque::new(),
        }
    }

    /// Sends a message now if the window allows, else queues it. Whether a long queue keeps others
    /// from being read is the caller's affair.
    pub(crate) fn enqueue(
        &mut self,
        now: Instant,
        link: &mut Link,
        bytes: Bytes,
        limits: &Limits,
        congests: bool,
    ) {
        self.queued_bytes += bytes.len();
        self.queue.push_back(bytes);
        self.fill_window(now, link, limits);
        self.congested |= congests && self.queued_bytes > limits.queue_high_bytes;
        if !self.queue.is_empty() && self.queued_since.is_none() {
            self.queued_since = Some(now);
            self.written_since_check = 0;
        }
    }

    /// Takes the host's word that bytes were written; whether messages waited for it.
    pub(crate) fn handle_written(
        &mut self,
        now: Instant,
        link: Option<&mut Link>,
        bytes: usize,
        limits: &Limits,
    ) -> bool {
        self.in_flight = self.in_flight.saturating_sub(bytes);
        self.written_since_check = self.written_since_check.saturating_add(bytes);
        self.total_written += bytes as u64;
        let waited = !self.queue.is_empty();
        if let (true, Some(link)) = (waited, link) {
            self.fill_window(now, link, limits);
        }
        waited
    }

    /// The next own post that is written by now, by its number.
    pub(crate) fn pop_written_post(&mut self) -> Option<u64> {
        let (number, _) = *self
            .own_posts
            .front()
            .filter(|(_, end)| *end <= self.total_written)?;
        self.own_posts.pop_front();
        Some(number)
    }

    /// Whether the queue did not move for a whole span; one that moved gets another span.
    pub(crate) fn is_stalled(&mut self, now: Instant, limits: &Limits) -> bool {
        let Some(since) = self
            .queued_since
            .filter(|since| now >= *since + self.stall_timeout)
        else {
            return false;
        };
        let moved = core::mem::take(&mut self.written_since_check) >= limits.stall_min_bytes;
        // A timer that fires late says that this bot was away, nothing about the peer.
        let late = now > since + self.stall_timeout + Duration::from_secs(1);
        self.queued_since = Some(now);
        let forgiven = core::mem::replace(&mut self.late_timer_ignored, !moved && late);
        !moved && (!late || forgiven)
    }

    /// While messages are queued, the stall rule judges the peer, and its silence proves nothing:
    /// an answer to a question would be behind all that is queued.
    pub(crate) const fn has_backlog(&self) -> bool {
        self.queued_since.is_some()
    }

    /// When to ask whether the queue moved.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.queued_since.map(|since| since + self.stall_timeout)
    }

    /// Seals waiting messages while the window allows.
    fn fill_window(&mut self, now: Instant, link: &mut Link, limits: &Limits) {
        while self.in_flight + link.output_len() < limits.send_window_bytes {
            let Some(message) = self.queue.pop_front() else {
                break;
            };
            self.queued_bytes -= message.len();
            let taken = link.send(now, &message);
            invariant!(taken, "only messages that fit are queued, on open links");
            if let Ok(post) = Post::decode(&message)
                && post.id().author == link.local_id()
            {
                // It is written once all before it is, too.
                self.own_posts.push_back((
                    post.id().seq,
                    self.total_written + (self.in_flight + link.output_len()) as u64,
                ));
            }
        }
        self.congested &= self.queued_bytes >= limits.queue_low_bytes;
        if self.queue.is_empty() {
            self.congested = false;
            self.queued_since = None;
            self.late_timer_ignored = false;
        }
    }
}
