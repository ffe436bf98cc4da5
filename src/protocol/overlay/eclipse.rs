//! Notices when no live messages come: all neighbours may keep them back, so others are asked.

use core::time::Duration;

use crate::time::Instant;

/// Shorter silences are none.
const MIN_SILENCE: Duration = Duration::from_secs(10);
/// Where they are usual, or when it is too late, nobody could tell what he heard last: it is served for two minutes.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// Whoever was told that there is nothing believes it for so long.
const PROBE_COOLDOWN: Duration = Duration::from_secs(240);
/// A silence is so many times as long as what is usual.
const SILENCE_FACTOR: u32 = 4;
/// A question that nobody answered by then is dropped: who had heard something would still name it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(180);
/// So many who have nothing new show that there is nothing.
const CONFIRMATIONS_NEEDED: u8 = 5;
/// Most who are asked about one silence: as many as fit in that time.
const MAX_PROBES: u8 = 60;

#[derive(Debug, Default)]
pub(super) struct EclipseDetector {
    last_received_at: Option<Instant>,
    /// The usual time between two live messages.
    mean_gap: Duration,
    /// After a silence that meant nothing, the next one may last longer.
    cooldown_until: Instant,
    is_triggered: bool,
    /// How many are still to be asked.
    probes_left: u8,
    confirmations: u8,
}

impl EclipseDetector {
    /// Somebody else's live message came.
    pub(super) fn handle_broadcast(&mut self, now: Instant) {
        let gap = self
            .last_received_at
            .map_or(MAX_SILENCE, |at| now.since(at).min(MAX_SILENCE));
        self.mean_gap = if self.last_received_at.is_none() {
            gap
        } else {
            (self.mean_gap * 7 + gap) / 8
        };
        self.last_received_at = Some(now);
        (self.is_triggered, self.probes_left, self.confirmations) = (false, 0, 0);
    }

    /// When it is too long.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let last_received_at = self.last_received_at.filter(|_| !self.is_triggered)?;
        let at = (last_received_at + (self.mean_gap * SILENCE_FACTOR).max(MIN_SILENCE))
            .max(self.cooldown_until);
        Some(at).filter(|at| at.since(last_received_at) <= MAX_SILENCE)
    }

    /// Whether it just became too long: others are to be asked.
    pub(super) fn check_timeout(&mut self, now: Instant) -> bool {
        let is_due = self.due_at().is_some_and(|at| at <= now);
        let is_late = self
            .last_received_at
            .is_some_and(|at| now.since(at) > MAX_SILENCE + MIN_SILENCE);
        if is_due {
            (self.is_triggered, self.probes_left) = (true, if is_late { 0 } else { MAX_PROBES });
        }
        is_due && !is_late
    }

    /// Whether one more is to be asked soon.
    pub(super) fn next_probe(&mut self, now: Instant) -> bool {
        if self
            .last_received_at
            .is_none_or(|at| now.since(at) > PROBE_TIMEOUT)
        {
            self.probes_left = 0;
        }
        let has_probes = self.probes_left > 0;
        self.probes_left = self.probes_left.saturating_sub(1);
        has_probes
    }

    /// Somebody who knows what is live has nothing new.
    pub(super) fn confirm_silence(&mut self, now: Instant) {
        if self.probes_left > 0 {
            self.confirmations += 1;
            if self.confirmations == CONFIRMATIONS_NEEDED {
                (self.probes_left, self.cooldown_until) = (0, now + PROBE_COOLDOWN);
            }
        }
    }
}
