//! Keepalive: detection of dead peers with PING and ECHO records (rules L-42 to L-49).
//!
//! The server pings an idle link, and the client applies a plain idle timeout. Any valid record
//! counts as activity. A client with a shortened timeout cannot rely on the server's PINGs, so it
//! behaves like a server (L-43).
//!
//! An end is *paused* while it has stopped reading or has a backlog to send. An ECHO would be late
//! through no fault of the peer, so no timeout applies (L-49). A *probe* is an extra PING that
//! tests whether a link is still alive, and has its own deadline (L-48).

use alloc::collections::VecDeque;
use core::ops::RangeInclusive;
use core::time::Duration;

use super::close::PeerError;
use super::handshake::Side;
use crate::time::Instant;

/// The time after which a silent peer counts as dead (L-42, L-43).
pub(crate) const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(35);
/// The idle timeouts that work with any peer.
pub(crate) const IDLE_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=DEFAULT_IDLE_TIMEOUT;
/// The time to wait for any record after a probe (L-48).
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of consecutive missed PINGs at which the link closes (L-42).
const MAX_MISSED_PINGS: u8 = 3;
/// Maximum number of keepalive PINGs awaiting their ECHO response (rule L-47). A peer that sends
/// data but never responds to PINGs hits this limit after about ten minutes by default.
const MAX_OUTSTANDING_PINGS: usize = 32;
/// A timer that fires later than this indicates that the local process was suspended (rule L-49).
const LATE_TIMER_THRESHOLD: Duration = Duration::from_secs(1);

/// The keepalive state that a bot maintains for one established link.
#[derive(Debug)]
pub(super) struct Keepalive {
    /// `false` for a client that relies on the server's PINGs.
    sends_pings: bool,
    /// The silence after which this end sends a PING, or closes the link if it sends none.
    interval: Duration,
    /// The time after which an unanswered PING counts as missed.
    ping_timeout: Duration,
    last_received: Instant,
    /// When this bot last sent anything on the link. A peer that only sends would otherwise hear
    /// nothing and time out, so a long silence in this direction also causes a PING (L-42).
    last_sent: Instant,
    /// When the latest keepalive PING was sent, or `None` if the peer has sent anything since.
    ping_sent_at: Option<Instant>,
    /// The number of consecutive PINGs that timed out.
    missed: u8,
    /// The nonces of the PINGs that have not been echoed, oldest first.
    outstanding: VecDeque<[u8; 16]>,
    /// When the link closes unless a record arrives, if a probe is in progress (L-48).
    probe_deadline: Option<Instant>,
    /// `true` while the link's keepalive timeouts are suspended, because this bot has paused
    /// reading or has a backlog of messages to send.
    paused: bool,
    /// `true` if a keepalive timeout was already forgiven because the local timer fired late. Only
    /// one is forgiven per silence, so that a host whose timers are always late still detects a
    /// dead peer.
    late_timer_ignored: bool,
}

impl Keepalive {
    pub(super) fn new(idle_timeout: Duration, side: Side, is_mobile: bool, now: Instant) -> Self {
        let sends_pings = side == Side::Server || idle_timeout < DEFAULT_IDLE_TIMEOUT;

        // An end that sends PINGs divides the idle timeout into a silent interval and the timeouts
        // of its PINGs. The default of 35 s gives an interval of 20 s and three PINGs of 5 s each.
        let ping_timeout = idle_timeout / 7;
        let interval = if sends_pings {
            idle_timeout - ping_timeout * MAX_MISSED_PINGS.into()
        } else {
            idle_timeout
        };

        Self {
            sends_pings,
            // L-44: both ends use the longer intervals if either is mobile.
            interval: interval * if is_mobile { 3 } else { 1 },
            ping_timeout,
            last_received: now,
            last_sent: now,
            ping_sent_at: None,
            missed: 0,
            outstanding: VecDeque::new(),
            probe_deadline: None,
            paused: false,
            late_timer_ignored: false,
        }
    }

    /// Notes that a valid encrypted record arrived from the peer, which resets the keepalive
    /// timeouts and completes any liveness probe.
    pub(super) fn handle_received(&mut self, now: Instant) {
        self.last_received = now;
        self.ping_sent_at = None;
        self.missed = 0;
        self.late_timer_ignored = false;
        self.probe_deadline = None;
    }

    pub(super) const fn handle_sent(&mut self, now: Instant) {
        self.last_sent = now;
    }

    pub(super) fn handle_ping_sent(&mut self, now: Instant, nonce: [u8; 16]) {
        self.ping_sent_at = Some(now);
        self.outstanding.push_back(nonce);
    }

    /// Starts an on-demand liveness probe of the peer (rule L-48). Returns `false` if one is
    /// already in progress (rule L-56).
    pub(super) fn start_probe(&mut self, now: Instant) -> bool {
        if self.probe_deadline.is_some() {
            return false;
        }
        self.probe_deadline = Some(now + PROBE_TIMEOUT);
        true
    }

    pub(super) fn is_awaiting_echo(&self) -> bool {
        !self.outstanding.is_empty()
    }

    /// Checks that an ECHO matches the oldest outstanding PING (rule L-46).
    pub(super) fn handle_echo(&mut self, nonce: &[u8; 16]) -> Result<(), PeerError> {
        if self.outstanding.pop_front() == Some(*nonce) {
            Ok(())
        } else {
            Err(PeerError::BadEcho)
        }
    }

    /// Suspends or resumes the link's keepalive timeouts. Resuming restarts them (rule L-49).
    pub(super) fn set_paused(&mut self, now: Instant, paused: bool) {
        if self.paused && !paused {
            self.restart_timers(now);
        }
        self.paused = paused;
    }

    /// Returns when [`Self::handle_timeout`] must be called next.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        if self.paused {
            // L-49: a paused end keeps pinging, so that its peer does not time out.
            let may_ping = self.sends_pings && self.outstanding.len() < MAX_OUTSTANDING_PINGS;
            return may_ping.then(|| self.last_sent + self.interval);
        }

        let regular = match (self.sends_pings, self.ping_sent_at) {
            // The idle timeout of an end that only listens.
            (false, _) => self.last_received + self.interval,
            // The next PING, after a silence in either direction.
            (true, None) => self.last_received.min(self.last_sent) + self.interval,
            // The timeout of the latest PING.
            (true, Some(sent_at)) => sent_at + self.ping_timeout,
        };
        match self.probe_deadline {
            Some(probe) => Some(probe.min(regular)),
            None => Some(regular),
        }
    }

    /// Handles expired timers. Returns `Ok(true)` if the caller must send a PING.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Result<bool, PeerError> {
        let Some(due) = self.wake_at().filter(|due| *due <= now) else {
            return Ok(false);
        };

        // A paused end applies no timeouts. Its only timer is the one for its next PING.
        if self.paused {
            return Ok(true);
        }

        // L-49.4: a timer that fires late suggests that this process was suspended, and the peer's
        // response may be waiting unread. Instead of blaming the peer, restart the timers once.
        // That applies only if a deadline for the peer is running: the timeout of a PING, the idle
        // timeout, or a probe. A PING that is merely due is sent however late it is.
        let is_late = now.since(due) > LATE_TIMER_THRESHOLD;
        let is_waiting_for_peer =
            self.ping_sent_at.is_some() || !self.sends_pings || self.probe_deadline.is_some();
        if is_late && is_waiting_for_peer && !self.late_timer_ignored {
            self.late_timer_ignored = true;
            self.restart_timers(now);
            return Ok(false);
        }

        // L-47, L-48: give up on a peer that is silent after a probe, or that keeps the link alive
        // with other records but never echoes a PING.
        let has_probe_failed = self.probe_deadline.is_some_and(|probe| probe <= now);
        if has_probe_failed || self.outstanding.len() >= MAX_OUTSTANDING_PINGS {
            return Err(PeerError::IdleTimeout);
        }

        match (self.sends_pings, self.ping_sent_at) {
            // L-43: an end that sends no PINGs has heard nothing for its whole idle timeout.
            (false, _) => Err(PeerError::IdleTimeout),
            // L-42: the link has been idle for one interval, so the first PING is due.
            (true, None) => Ok(true),
            // L-42: the latest PING was not answered in time. One late response is no proof of a
            // dead peer, so it is given `MAX_MISSED_PINGS` attempts in a row.
            (true, Some(_)) => {
                self.missed += 1;
                if self.missed >= MAX_MISSED_PINGS {
                    Err(PeerError::IdleTimeout)
                } else {
                    Ok(true)
                }
            }
        }
    }

    /// Restarts the keepalive timeouts at `now`, after a local delay for which the peer is not to
    /// blame.
    ///
    /// This function does not change `last_sent`. The peer's idle timeout keeps running during a
    /// pause, so repeated pauses must not postpone the next PING (L-49.3).
    fn restart_timers(&mut self, now: Instant) {
        self.last_received = now;
        self.ping_sent_at = self.ping_sent_at.map(|_| now);
        self.probe_deadline = self.probe_deadline.map(|_| now + PROBE_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_probe_timeout_is_ignored_once_if_timer_fires_late() {
        let mut keepalive =
            Keepalive::new(DEFAULT_IDLE_TIMEOUT, Side::Client, false, Instant::ZERO);
        assert!(keepalive.start_probe(Instant::ZERO));
        keepalive.handle_ping_sent(Instant::ZERO, [0; 16]);
        let late = Instant::from_millis(11_001);
        assert!(matches!(keepalive.handle_timeout(late), Ok(false)));
        let again = late + Duration::from_secs(10);
        assert_eq!(keepalive.wake_at(), Some(again));
        assert!(matches!(
            keepalive.handle_timeout(again + Duration::from_secs(2)),
            Err(PeerError::IdleTimeout)
        ));
    }

    #[test]
    fn keepalive_timeout_is_ignored_only_if_timer_is_over_one_second_late() {
        let client = || Keepalive::new(DEFAULT_IDLE_TIMEOUT, Side::Client, false, Instant::ZERO);
        assert!(matches!(
            client().handle_timeout(Instant::from_millis(36_000)),
            Err(PeerError::IdleTimeout)
        ));
        assert!(matches!(
            client().handle_timeout(Instant::from_millis(36_001)),
            Ok(false)
        ));
    }

    #[test]
    fn resuming_link_restarts_idle_timeout_only_if_it_was_paused() {
        let mut keepalive =
            Keepalive::new(DEFAULT_IDLE_TIMEOUT, Side::Client, false, Instant::ZERO);
        for (second, paused, wake_at) in [
            (5, false, Some(35)),
            (6, true, None),
            (7, true, None),
            (8, false, Some(43)),
            (9, false, Some(43)),
        ] {
            keepalive.set_paused(Instant::from_millis(second * 1000), paused);
            assert_eq!(
                keepalive.wake_at(),
                wake_at.map(|second| Instant::from_millis(second * 1000)),
                "second {second}"
            );
        }
    }

    #[test]
    fn server_that_keeps_pausing_and_resuming_still_pings() {
        let mut keepalive =
            Keepalive::new(DEFAULT_IDLE_TIMEOUT, Side::Server, false, Instant::ZERO);
        for second in 1..=20 {
            let now = Instant::from_millis(second * 1000);
            keepalive.handle_received(now);
            keepalive.set_paused(now, true);
            keepalive.set_paused(now, false);
            assert_eq!(keepalive.handle_timeout(now), Ok(second == 20));
        }
    }
}
