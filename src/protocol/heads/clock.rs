//! Whether this bot's clock is right, as far as the others can tell.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Freshness, HeadEvent, Heads};
use crate::time::Instant;

/// From then on shared data that this bot writes have to wait at the others (E-6 of the manual's page on shared data).
const MAX_SKEW_SECS: i64 = 600;
/// After the first HEAD, so that more are there to compare with.
const CHECK_DELAY: Duration = Duration::from_secs(2);
/// Between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct ClockCheck {
    check_at: Option<Instant>,
    last_check_at: Option<Instant>,
    /// Whether the owner was told, and they did not agree since.
    is_reported: bool,
}

impl ClockCheck {
    /// Somebody told the time.
    pub(super) fn schedule(&mut self, now: Instant) {
        let next = self
            .last_check_at
            .map_or(now, |last| last + CHECK_INTERVAL)
            .max(now + CHECK_DELAY);
        self.check_at.get_or_insert(next);
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.check_at
    }
}

impl Heads {
    /// Compares the clock with the median of those who were heard lately: half of them would have to lie, or be wrong.
    pub(super) fn check_clock(&mut self) {
        let now = self.now.instant;
        if self.clock.check_at.is_none_or(|at| at > now) {
            return;
        }
        (self.clock.check_at, self.clock.last_check_at) = (None, Some(now));
        let secs = |millis: u64| i64::try_from(millis / 1000).unwrap_or(i64::MAX);
        let local_secs = secs(self.now.wall.0);
        let others = self.iter().filter(|entry| {
            entry.head.author() != self.local_id && entry.freshness() == Freshness::Fresh
        });
        let mut offsets: Vec<i64> = others
            .map(|entry| {
                local_secs - secs(entry.head.time().0) - secs(entry.age.as_millis() as u64)
            })
            .collect();
        if offsets.is_empty() {
            return;
        }
        let middle = offsets.len() / 2;
        let ahead_secs = *offsets.select_nth_unstable(middle).1;
        let is_skewed = ahead_secs.abs() > MAX_SKEW_SECS;
        if is_skewed && !self.clock.is_reported {
            self.notify(HeadEvent::ClockSkew {
                member: self.local_id,
                ahead_secs,
            });
        }
        self.clock.is_reported = is_skewed;
    }
}
