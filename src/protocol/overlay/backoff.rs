//! The delay before a peer is dialled again (L-57, L-58).

use core::time::Duration;

use crate::crypto::Random;
use crate::time::Instant;
use crate::util::backoff;

/// The delay after the first failure. It doubles with each further one, and varies by ± 50 %.
const MIN_DELAY: Duration = Duration::from_secs(1);
/// The longest delay before jitter, which makes it at most 30 s.
const MAX_DELAY: Duration = Duration::from_secs(20);
/// The time that a link must stay open to reset the delay.
const RESET_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Backoff {
    /// The number of consecutive dials that have failed, or whose link has not lasted.
    failures: u32,
    /// `true` if the latest dial has failed, or the peer must not be dialled for a while.
    pub(super) is_unreachable: bool,
    retry_at: Instant,
    /// The end of the peer's retry-after or of its penalty.
    not_before: Instant,
    /// When the peer will have dropped the dead link because of which it refuses a new one.
    probe_end: Option<Instant>,
}

impl Backoff {
    pub(super) fn dial_at(&self) -> Instant {
        self.retry_at.max(self.not_before)
    }

    pub(super) const fn reset(&mut self, retry_at: Instant) {
        self.failures = 0;
        self.retry_at = retry_at;
    }

    /// Schedules the next dial after a dial has failed, or after a link that was `open_for` that
    /// long has ended. `wait` is the peer's retry-after or its penalty.
    pub(super) fn handle_end(
        &mut self,
        now: Instant,
        open_for: Option<Duration>,
        wait: Duration,
        random: &mut Random,
    ) {
        if let Some(open_for) = open_for {
            self.probe_end = None;
            // A link that closes again soon counts as a failure, so that it is not redialled at a
            // high rate.
            if open_for >= RESET_AFTER {
                self.failures = 0;
            }
        }

        self.is_unreachable = open_for.is_none() || !wait.is_zero();
        self.retry_at = now + backoff::delay(MIN_DELAY, MAX_DELAY, self.failures, random);
        self.not_before = now + wait;
        self.failures = self.failures.saturating_add(1);
    }

    /// Brings the next dial forward to the end of the peer's probe of its older link.
    ///
    /// Further refusals do not restart that probe (L-56), so only the first `probe_end` counts.
    pub(super) fn follow_probe(&mut self, now: Instant, probe_end: Instant) {
        let probe_end = *self.probe_end.get_or_insert(probe_end);
        if probe_end > now {
            self.retry_at = self.retry_at.min(probe_end);
        }
    }
}
