//! How much to request from one neighbour at a time.
//!
//! A request cannot be withdrawn, and whatever else the neighbour sends, such as a vote, waits
//! behind the response. So the window holds only what the link delivers within its *horizon*: the
//! delay of an idle link plus [`TARGET_DELAY`]. As in LEDBAT (RFC 6817), a distant neighbour is
//! thus not taken for a slow one.
//!
//! # Example
//!
//! Ann requests ten blobs of 16 kB from Bob, and has a round trip of 0.5 s to him.
//!
//! 1. The initial window holds two of them. The first arrives after 0.6 s without having waited
//!    behind another, so that is the base delay, and the horizon is 1.6 s.
//! 2. The second arrives after 0.7 s. The link has delivered 32 kB in 0.7 s, which proves that it
//!    can deliver 73 kB within the horizon.
//! 3. Most of those 0.7 s were distance. The gap of 0.1 s between the two blobs shows the real
//!    rate, 160 kB/s, and the window becomes 256 kB. Ann requests all the rest.
//!
//! On an idle link, the first gap begins a round trip after the request. A window that holds only one
//! blob can thus grow too.
//!
//! A gap also looks short if a proxy or a lost packet has held messages back, so it counts for at
//! most [`MAX_GAIN`] times what has been proven.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::message::MAX_PAYLOAD_LEN;
use crate::protocol::data::sync::{self, RequestKind};
use crate::time::Instant;

/// The time for which responses may queue on a link.
const TARGET_DELAY: Duration = Duration::from_secs(1);
/// The longest delay that is attributed to distance.
const MAX_BASE_DELAY: Duration = Duration::from_secs(5);
/// What the slowest supported line delivers within [`TARGET_DELAY`]. Fewer bytes say little about
/// the rate.
const MIN_SAMPLE_BYTES: u64 = 8_000;
/// The smallest window, a fair share of the slowest line for each of four links.
const MIN_BYTES: u64 = MIN_SAMPLE_BYTES / 4;
/// The window of a new link. Two full messages show the rate.
const INITIAL_BYTES: u64 = 2 * MAX_PAYLOAD_LEN as u64;
/// The largest window. It allows 80 MB/s at a round-trip time of 50 ms.
const MAX_BYTES: u64 = 4 * 1024 * 1024;
/// The factor by which the window may exceed what the link has proven to deliver.
const MAX_GAIN: u64 = 8;

/// The state of a link when a request was made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    at: Instant,
    received: u64,
    window: u64,
}

/// The number of bytes that may be requested on one link, measured from its responses.
#[derive(Debug)]
pub(super) struct DownloadWindow {
    bytes: u64,
    is_measured: bool,
    /// The latest and the highest rate that a sample has shown, in bytes per second.
    rate: u64,
    peak_rate: u64,
    /// The delay of a response that does not wait behind others.
    base_delay: Duration,
    /// The part of that which is distance: the shortest delay of the handshake and any response.
    round_trip: Duration,
    /// Total length of all responses.
    received: u64,
    /// When a response last arrived.
    arrived_at: Instant,
    /// Total length of the responses that arrived at that instant.
    arrived_bytes: u64,
    /// The time in which they were transmitted: since the arrival before or, if that is later, a
    /// round trip after the request.
    gap: Duration,
    /// The comparisons that await their responses, which come in order. Each has the length of the
    /// requests that its response acknowledges.
    comparisons: VecDeque<(Ticket, u64)>,
    /// Length of the uploads since the last comparison.
    unacknowledged: u64,
}

impl Default for DownloadWindow {
    fn default() -> Self {
        Self {
            bytes: INITIAL_BYTES,
            is_measured: false,
            rate: 0,
            peak_rate: 0,
            base_delay: Duration::ZERO,
            round_trip: Duration::ZERO,
            received: 0,
            arrived_at: Instant::ZERO,
            arrived_bytes: 0,
            gap: Duration::ZERO,
            comparisons: VecDeque::new(),
            unacknowledged: 0,
        }
    }
}

impl DownloadWindow {
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) const fn is_measured(&self) -> bool {
        self.is_measured
    }

    pub(super) const fn base_delay(&self) -> Duration {
        self.base_delay
    }

    pub(super) const fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// Sets the round-trip time that the handshake has measured.
    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip.min(MAX_BASE_DELAY);
    }

    /// Returns how long the link takes to transmit `len` bytes. Until it has been measured, it
    /// counts as the slowest supported line.
    pub(super) fn time_for(&self, len: u32) -> Duration {
        if self.is_measured {
            self.horizon() * len / self.bytes as u32
        } else {
            TARGET_DELAY * len / MIN_SAMPLE_BYTES as u32
        }
    }

    /// Returns `true` if this link is half as fast again as `other` has ever been, so that `other`
    /// cannot fill a line that the two share. Its present rate may be low because they share one.
    pub(super) fn has_room_beside(&self, other: &Self) -> bool {
        other.is_measured && 2 * self.rate > 3 * other.peak_rate
    }

    pub(super) fn awaits_comparison(&self) -> bool {
        !self.comparisons.is_empty()
    }

    /// Returns the ticket for a request that is made now.
    pub(super) const fn ticket(&self, now: Instant) -> Ticket {
        Ticket {
            at: now,
            received: self.received,
            window: self.bytes,
        }
    }

    /// Adjusts the window to `len` bytes that have arrived for the request with this `ticket`.
    pub(super) fn on_response(&mut self, now: Instant, ticket: Ticket, len: u64) {
        let delay = now.since(ticket.at);
        self.round_trip = self.round_trip.min(delay);
        let is_first_since_request = ticket.received == self.received;
        if is_first_since_request || delay < self.base_delay {
            // A response that takes longer than on half of the slowest line has waited in a queue.
            let longest = match self.round_trip {
                Duration::ZERO => MAX_BASE_DELAY,
                round_trip => round_trip + 2 * TARGET_DELAY * len as u32 / MIN_SAMPLE_BYTES as u32,
            };
            self.base_delay = delay.min(longest).min(MAX_BASE_DELAY);
        }

        if now > self.arrived_at {
            // The round trip may have been measured behind another link's download.
            let distance = self.round_trip.min(delay / 2);
            self.gap = now.since(self.arrived_at.max(ticket.at + distance));
            self.arrived_at = now;
            self.arrived_bytes = 0;
        }
        self.arrived_bytes += len;
        self.received += len;

        let delivered = self.received - ticket.received;
        let is_first_sample = !self.is_measured && delivered >= MIN_SAMPLE_BYTES;
        self.is_measured |= is_first_sample;

        let proven = self.within_horizon(delivered, delay);
        let estimate = if delivered < MIN_SAMPLE_BYTES {
            // A few bytes can arrive in no time on any line.
            proven.min(INITIAL_BYTES)
        } else if self.arrived_bytes < MIN_SAMPLE_BYTES {
            proven
        } else {
            let by_gap = self.within_horizon(self.arrived_bytes, self.gap);
            by_gap.clamp(proven, MAX_GAIN * proven)
        };

        let bytes = if is_first_sample {
            // The initial window was only a guess.
            estimate
        } else if delay <= self.horizon() {
            // The window may not have been full, so a low estimate says nothing.
            estimate.max(self.bytes)
        } else {
            // If the gaps are short, the request was probably held up behind what this bot itself
            // is sending. That is no reason to shrink the window, nor to grow it.
            estimate.min(ticket.window).max(proven)
        };
        self.bytes = bytes.clamp(MIN_BYTES, MAX_BYTES);

        if delivered >= MIN_SAMPLE_BYTES {
            self.rate = 1_000 * estimate / self.horizon().as_millis() as u64;
            self.peak_rate = self.peak_rate.max(self.rate);
        }
    }

    /// Forgets the requests of earlier sync sessions, some of which were never sent.
    pub(super) fn on_session_started(&mut self) {
        self.comparisons.clear();
        self.unacknowledged = 0;
    }

    pub(super) fn on_sync_request(&mut self, now: Instant, request: &[u8]) {
        self.unacknowledged += request.len() as u64;
        if sync::request_kind(request) != Ok(RequestKind::Upload) {
            let acknowledged = core::mem::take(&mut self.unacknowledged);
            self.comparisons.push_back((self.ticket(now), acknowledged));
        }
    }

    pub(super) fn on_sync_response(&mut self, now: Instant, len: usize) {
        // The requests count as delivered, so that a session which uploads opens the window too.
        if let Some((ticket, acknowledged)) = self.comparisons.pop_front() {
            self.on_response(now, ticket, acknowledged + len as u64);
        }
    }

    fn horizon(&self) -> Duration {
        self.base_delay + TARGET_DELAY
    }

    /// Returns how many bytes arrive within the horizon if `bytes` take `time`, up to the largest
    /// window.
    fn within_horizon(&self, bytes: u64, time: Duration) -> u64 {
        let scaled = u128::from(bytes) * self.horizon().as_micros() / time.as_micros().max(1);
        scaled.min(MAX_BYTES.into()) as u64
    }
}
