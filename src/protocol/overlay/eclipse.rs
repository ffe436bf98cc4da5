//! Detects a possible eclipse attack from an unusually long gap between broadcasts (N-7).
//!
//! If all neighbours withhold messages, the community appears idle. To tell the two cases apart,
//! the bot probes other members over discovery links.

use core::time::Duration;

use crate::time::Instant;

/// Shortest time without a broadcast that makes the bot probe other members for signs of an eclipse
/// attack (N-7).
const MIN_SILENCE: Duration = Duration::from_secs(10);
/// Longest gap between broadcasts that eclipse attack detection will wait for. If broadcasts are so
/// rare that only a longer gap would be suspicious, detection is off (N-7.2).
///
/// Peers announce a message for only two minutes, so later probes would be inconclusive.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// How long the bot refrains from probing for an eclipse attack after other members have confirmed
/// that there simply were no broadcasts (N-7.1).
const PROBE_COOLDOWN: Duration = Duration::from_secs(240);
/// The bot probes for an eclipse attack once no broadcast has arrived for this multiple of the mean
/// gap between broadcasts (N-7).
const SILENCE_FACTOR: u32 = 4;
/// Time after the last received broadcast at which the bot stops probing other members for signs of
/// an eclipse attack (N-7.1).
const PROBE_TIMEOUT: Duration = Duration::from_secs(180);
/// Number of probed members that must have no new broadcasts before the bot concludes that the
/// community is idle and that it is not eclipsed (N-7.1).
const CONFIRMATIONS_NEEDED: u8 = 5;
/// Maximum number of members probed for an eclipse attack during one gap between broadcasts: one
/// every 3 s for [`PROBE_TIMEOUT`].
const MAX_PROBES: u8 = 60;

/// Tracks the gaps between received broadcasts, and decides when to probe for an eclipse attack.
#[derive(Debug, Default)]
pub(super) struct EclipseDetector {
    last_received_at: Option<Instant>,
    /// Exponentially weighted moving average of the gap between broadcasts from other members.
    mean_gap: Duration,
    /// Until this time, the bot does not probe for an eclipse attack, because its last suspicion
    /// was a false alarm.
    cooldown_until: Instant,
    /// `true` if the current gap between broadcasts has already triggered probing for an eclipse
    /// attack.
    is_triggered: bool,
    /// Number of members that may still be probed for an eclipse attack during the current gap
    /// between broadcasts.
    probes_left: u8,
    /// Number of members that were probed for an eclipse attack since the last broadcast and had no
    /// new message either.
    confirmations: u8,
}

impl EclipseDetector {
    /// Handles a broadcast from another member by updating the mean gap between broadcasts and
    /// ending any probing for an eclipse attack.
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
        self.is_triggered = false;
        self.probes_left = 0;
        self.confirmations = 0;
    }

    /// Returns when the lack of broadcasts will make the bot start probing for an eclipse attack,
    /// or `None` if probing is disabled or has already been triggered.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let last_received_at = self.last_received_at.filter(|_| !self.is_triggered)?;
        let threshold = (self.mean_gap * SILENCE_FACTOR).max(MIN_SILENCE);
        let due_at = (last_received_at + threshold).max(self.cooldown_until);
        (due_at.since(last_received_at) <= MAX_SILENCE).then_some(due_at)
    }

    /// Returns `true` if no broadcast has arrived for so long that the bot should start probing for
    /// an eclipse attack. Returns `true` at most once between two broadcasts.
    pub(super) fn check_timeout(&mut self, now: Instant) -> bool {
        let is_due = self.due_at().is_some_and(|at| at <= now);
        let is_late = self
            .last_received_at
            .is_some_and(|at| now.since(at) > MAX_SILENCE + MIN_SILENCE);
        if is_due {
            self.is_triggered = true;
            self.probes_left = if is_late { 0 } else { MAX_PROBES };
        }
        is_due && !is_late
    }

    /// Returns `true` if another member may be probed for an eclipse attack now, and counts that
    /// probe against the limit.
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

    /// Counts a member that was probed for signs of an eclipse attack and had no broadcasts that
    /// this bot missed. Probing stops after [`CONFIRMATIONS_NEEDED`] such members.
    pub(super) fn confirm_silence(&mut self, now: Instant) {
        if self.probes_left > 0 {
            self.confirmations += 1;
            if self.confirmations == CONFIRMATIONS_NEEDED {
                self.probes_left = 0;
                self.cooldown_until = now + PROBE_COOLDOWN;
            }
        }
    }
}
