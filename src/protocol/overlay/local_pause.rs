//! Notices that this bot itself was away. All others then seem to have failed, so it judges nobody for a moment.

use core::time::Duration;

use crate::time::Instant;

/// A wake-up that is later than this is a pause of this bot, not of the others.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);
/// After a pause, what was said meanwhile is read before anybody is judged.
const PAUSE_GRACE: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct LocalPauseDetector {
    grace_until: Instant,
    /// Whether no wake-up was in time since it was dazed: it is not dazed again then, or a host that is always late would wait for
    /// ever.
    grace_used: bool,
    due_at: Instant,
}

impl LocalPauseDetector {
    pub(super) fn observe_time(&mut self, now: Instant) {
        let is_late = now > self.due_at + PAUSE_THRESHOLD && self.due_at > Instant::ZERO;
        if is_late && !self.grace_used {
            self.grace_until = now + PAUSE_GRACE;
            self.due_at = self.grace_until;
            self.grace_used = true;
        } else if now >= self.due_at {
            self.grace_used = false;
        }
    }

    pub(super) fn in_pause_grace(&self, now: Instant) -> bool {
        now < self.grace_until
    }

    pub(super) fn set_deadline(&mut self, now: Instant, at: Instant) {
        self.due_at = at.max(self.grace_until).max(now + Duration::from_millis(5));
    }

    /// Something is due earlier.
    pub(super) fn advance_deadline(&mut self, at: Instant) {
        self.due_at = self.due_at.min(at.max(self.grace_until));
    }

    pub(super) const fn due_at(&self) -> Instant {
        self.due_at
    }
}
