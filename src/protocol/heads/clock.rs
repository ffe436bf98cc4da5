//! Whether this bot's clock is right, as far as the others can tell.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Freshness, HeadEvent, Heads};
use crate::time::Instant;

/// From then on shared data that this bot writes have to wait at the others (E-6 of the manual's page on shared data).
const TOLERANCE_SECS: i64 = 600;
/// After the first HEAD, so that more are there to compare with.
const DELAY: Duration = Duration::from_secs(2);
/// Between two checks.
const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct ClockCheck {
    at: Option<Instant>,
    last: Option<Instant>,
    /// Whether the owner was told, and they did not agree since.
    is_told: bool,
}

impl ClockCheck {
    /// Somebody told the time.
    pub(super) fn note(&mut self, now: Instant) {
        let next = self
            .last
            .map_or(now, |last| last + INTERVAL)
            .max(now + DELAY);
        self.at.get_or_insert(next);
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.at
    }
}

impl Heads {
    /// Compares the clock with the median of those who were heard lately: half of them would have to lie, or be wrong.
    pub(super) fn check_clock(&mut self) {
        let now = self.now.instant;
        if self.clock.at.is_none_or(|at| at > now) {
            return;
        }
        (self.clock.at, self.clock.last) = (None, Some(now));
        let secs = |millis: u64| i64::try_from(millis / 1000).unwrap_or(i64::MAX);
        let own = secs(self.now.wall.0);
        let others = self
            .iter()
            .filter(|seen| seen.head.origin() != self.id && seen.freshness() == Freshness::Fresh);
        let mut ahead: Vec<i64> = others
            .map(|seen| own - secs(seen.head.time().0) - secs(seen.age.as_millis() as u64))
            .collect();
        if ahead.is_empty() {
            return;
        }
        let middle = ahead.len() / 2;
        let ahead_secs = *ahead.select_nth_unstable(middle).1;
        let differs = ahead_secs.abs() > TOLERANCE_SECS;
        if differs && !self.clock.is_told {
            self.notify(HeadEvent::ClockDiffers {
                member: self.id,
                ahead_secs,
            });
        }
        self.clock.is_told = differs;
    }
}
