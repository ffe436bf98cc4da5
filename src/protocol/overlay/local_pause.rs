//! Detects that the local process was paused, and briefly suspends the overlay's timeouts (N-1.6).
//!
//! After a pause, all peers appear to have timed out although their messages are waiting to be
//! read. The idea is that of local health awareness in Lifeguard (Dadgar, Phillips and Currey,
//! 2018).

use core::time::Duration;

use crate::time::Instant;

/// Lateness of a wake-up above which the local process is assumed to have been paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);
/// Time for which the overlay's timers stay suspended after the local process resumes from a pause,
/// so that queued messages are handled before any timeout fires.
const PAUSE_GRACE: Duration = Duration::from_secs(2);

/// Infers from a missed timer deadline that the local process was paused, and then suspends the
/// overlay's timers for a grace period.
#[derive(Debug, Default)]
pub(super) struct LocalPauseDetector {
    /// End of the current or last grace period, in which overlay timers are suspended after a pause
    /// of the local process.
    grace_until: Instant,
    /// `true` if the overlay's timers were suspended after a process pause, and no timer has fired
    /// on time since then.
    ///
    /// No new grace period starts in that state, because timers would otherwise never run on a host
    /// that is always late.
    grace_used: bool,
    /// When the overlay next expects to be woken.
    due_at: Instant,
}

impl LocalPauseDetector {
    /// Assumes that the process was paused, and suspends the overlay's timers briefly, if `now` is
    /// more than [`PAUSE_THRESHOLD`] past the expected wake-up.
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

    /// Returns `true` while the overlay's timers are suspended because the local process has just
    /// resumed from a pause.
    pub(super) fn in_pause_grace(&self, now: Instant) -> bool {
        now < self.grace_until
    }

    /// Schedules the overlay's next timer for `at`. It is delayed if necessary to at least 5 ms
    /// after `now`, and until timers are no longer suspended after a process pause.
    pub(super) fn set_deadline(&mut self, now: Instant, at: Instant) {
        self.due_at = at.max(self.grace_until).max(now + Duration::from_millis(5));
    }

    /// Moves the overlay's next timer earlier, to `at`, but not into the period in which timers are
    /// suspended after a process pause.
    pub(super) fn advance_deadline(&mut self, at: Instant) {
        self.due_at = self.due_at.min(at.max(self.grace_until));
    }

    pub(super) const fn due_at(&self) -> Instant {
        self.due_at
    }
}
