//! Keepalive: a link is judged only by what this side heard on it.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::close::PeerError;
use super::handshake::Side;
use crate::time::Instant;

/// When a quiet link is asked for a sign of life, and when it is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct KeepaliveConfig {
    /// Quiet time, in either direction, after which the server asks: 10 s.
    pub interval: Duration,
    /// How long an answer may take: 5 s.
    pub timeout: Duration,
    /// Unanswered questions in a row that end the link: 3.
    pub max_missed: u8,
    /// Quiet time after which the client gives up: 35 s.
    pub client_idle_timeout: Duration,
    /// How long an answer may take when the host or a second link asks: 10 s.
    pub probe_timeout: Duration,
}

impl Default for KeepaliveConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(5),
            max_missed: 3,
            client_idle_timeout: Duration::from_secs(35),
            probe_timeout: Duration::from_secs(10),
        }
    }
}

impl KeepaliveConfig {
    /// Times for a link with a mobile bot at one end: three times as long between questions.
    pub(super) fn for_mobile(self) -> Self {
        let (idle, client_silence) = (
            self.interval.saturating_mul(3),
            self.client_idle_timeout.saturating_mul(3),
        );
        Self {
            interval: idle,
            client_idle_timeout: client_silence,
            ..self
        }
    }
}

/// Questions that may be open at once; a peer that sends data but never answers reaches it. More
/// than five minutes of them: nobody honest is that far behind.
const MAX_OUTSTANDING_PINGS: usize = 32;
/// A timer that fires later than this says that this side was away, and proves nothing about the
/// peer; busy machines are late by less.
const LATE_TIMER_THRESHOLD: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Keepalive {
    config: KeepaliveConfig,
    side: Side,
    last_received: Instant,
    /// When this side last sealed something: a client that only sends must hear something too.
    last_sent: Instant,
    ping_sent_at: Option<Instant>,
    missed: u8,
    outstanding: VecDeque<[u8; 16]>,
    probe_deadline: Option<Instant>,
    /// While the host does not read, or much waits to be written, silence proves nothing.
    paused: bool,
    /// Whether a late timer was forgiven since the last sign of life: once is an accident, always
    /// is a host that ticks slowly.
    late_timer_ignored: bool,
}

impl Keepalive {
    pub(super) fn new(config: KeepaliveConfig, side: Side, now: Instant) -> Self {
        Self {
            config,
            side,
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

    /// Begins a probe; false when one is under way.
    pub(super) fn start_probe(&mut self, now: Instant) -> bool {
        if self.probe_deadline.is_some() {
            return false;
        }
        self.probe_deadline = Some(now + self.config.probe_timeout);
        true
    }

    pub(super) fn handle_echo(&mut self, nonce: &[u8; 16]) -> Result<(), PeerError> {
        if self.outstanding.pop_front() == Some(*nonce) {
            Ok(())
        } else {
            Err(PeerError::BadEcho)
        }
    }

    pub(super) fn set_paused(&mut self, now: Instant, paused: bool) {
        if self.paused && !paused {
            self.restart_timers(now);
        }
        self.paused = paused;
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        if self.paused {
            // The other side is to hear something all the same.
            let may_ping =
                self.side == Side::Server && self.outstanding.len() < MAX_OUTSTANDING_PINGS;
            return may_ping.then(|| self.last_sent + self.config.interval);
        }
        let regular = match (self.side, self.ping_sent_at) {
            (Side::Client, _) => self.last_received + self.config.client_idle_timeout,
            (Side::Server, None) => self.last_received.min(self.last_sent) + self.config.interval,
            (Side::Server, Some(sent_at)) => sent_at + self.config.timeout,
        };
        Some(
            self.probe_deadline
                .map_or(regular, |probe| probe.min(regular)),
        )
    }

    /// Acts on the time: whether to ask for a sign of life.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Result<bool, PeerError> {
        let Some(due) = self.wake_at().filter(|due| *due <= now) else {
            return Ok(false);
        };
        if self.paused {
            return Ok(true);
        }
        if now.since(due) > LATE_TIMER_THRESHOLD
            && !self.late_timer_ignored
            && (self.ping_sent_at.is_some()
                || self.side == Side::Client
                || self.probe_deadline.is_some())
        {
            self.late_timer_ignored = true;
            self.restart_timers(now);
            return Ok(false);
        }
        if self.probe_deadline.is_some_and(|probe| probe <= now)
            || self.outstanding.len() >= MAX_OUTSTANDING_PINGS
        {
            return Err(PeerError::IdleTimeout);
        }
        match (self.side, self.ping_sent_at) {
            (Side::Client, _) => Err(PeerError::IdleTimeout),
            (Side::Server, None) => Ok(true),
            (Side::Server, Some(_)) => {
                self.missed += 1;
                if self.missed >= self.config.max_missed {
                    Err(PeerError::IdleTimeout)
                } else {
                    Ok(true)
                }
            }
        }
    }

    /// Starts all waiting anew: this side was the one that was away.
    fn restart_timers(&mut self, now: Instant) {
        self.last_received = now;
        self.last_sent = now;
        self.ping_sent_at = self.ping_sent_at.map(|_| now);
        self.probe_deadline = self.probe_deadline.map(|_| now + self.config.probe_timeout);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_probe_timer_is_ignored_once() {
        let mut keepalive = Keepalive::new(KeepaliveConfig::default(), Side::Server, Instant::ZERO);
        assert!(keepalive.start_probe(Instant::ZERO));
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
    fn timer_is_ignored_only_if_over_one_second_late() {
        let client = || Keepalive::new(KeepaliveConfig::default(), Side::Client, Instant::ZERO);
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
    fn timers_restart_only_when_pause_ends() {
        let mut keepalive = Keepalive::new(KeepaliveConfig::default(), Side::Server, Instant::ZERO);
        for (second, paused, wake_at) in [
            (5, false, 10),
            (6, true, 10),
            (7, true, 10),
            (8, false, 18),
            (9, false, 18),
        ] {
            keepalive.set_paused(Instant::from_millis(second * 1000), paused);
            assert_eq!(
                keepalive.wake_at(),
                Some(Instant::from_millis(wake_at * 1000)),
                "second {second}"
            );
        }
    }
}
