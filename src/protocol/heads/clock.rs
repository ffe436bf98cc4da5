//! Detects skew of the local wall clock by comparing it with the signing times of recent HEADs.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Freshness, HeadEvent, Heads};
use crate::time::Instant;

/// Clock offset in seconds above which [`HeadEvent::ClockSkew`] is emitted.
///
/// Other members refuse shared-data entries that are dated further in the future (E-6).
const MAX_SKEW_SECS: i64 = 600;
/// Delay between receiving a HEAD and checking the clock, so that more HEADs can contribute.
const CHECK_DELAY: Duration = Duration::from_secs(2);
/// Minimum interval between two checks for skew of the local wall clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Schedule and state of the check for local clock skew.
#[derive(Default)]
pub(super) struct ClockCheck {
    check_at: Option<Instant>,
    last_check_at: Option<Instant>,
    /// `true` if clock skew has been reported and no later check has found the clock correct.
    is_reported: bool,
}

impl ClockCheck {
    /// Schedules a check, unless one is already pending.
    pub(super) fn schedule(&mut self, now: Instant) {
        let earliest = match self.last_check_at {
            Some(last) => last + CHECK_INTERVAL,
            None => now,
        };
        self.check_at.get_or_insert(earliest.max(now + CHECK_DELAY));
    }

    /// Returns when the next check for local clock skew is due, or `None` if none is pending.
    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.check_at
    }
}

impl Heads {
    /// Returns the seconds by which the local wall clock is ahead of the median of the other
    /// members' clocks, or `None` if there is no fresh HEAD of another member.
    ///
    /// Of two middle offsets, this is the one nearer to zero. Otherwise one wrong clock among three
    /// would make both correct ones look wrong.
    pub(crate) fn clock_offset_secs(&self) -> Option<i64> {
        let middle = self.middle_offsets_secs()?;
        middle.into_iter().min_by_key(|secs| secs.unsigned_abs())
    }

    /// Returns `true` if the other members confirm the local wall clock (E-7).
    ///
    /// A bot that trusts a fast clock would delete its history for good. Of two middle offsets, the
    /// one by which the local clock is further ahead therefore decides.
    pub(crate) fn is_clock_confirmed(&self) -> bool {
        self.middle_offsets_secs()
            .is_some_and(|[_, greater]| !Self::is_skewed(greater))
    }

    /// Returns the two middle ones of the offsets by which the local clock is ahead of the other
    /// members' clocks, in ascending order. They are equal for an odd count.
    fn middle_offsets_secs(&self) -> Option<[i64; 2]> {
        let secs = |millis: u64| i64::try_from(millis / 1000).unwrap_or(i64::MAX);
        let local_secs = secs(self.now.wall.0);

        // A member's clock now shows the signing time of its HEAD plus the age of that HEAD.
        let others = self.iter().filter(|entry| {
            entry.head.author() != self.local_id && entry.freshness() == Freshness::Fresh
        });
        let mut offsets: Vec<i64> = others
            .map(|entry| {
                local_secs - secs(entry.head.time().0) - secs(entry.age.as_millis() as u64)
            })
            .collect();

        offsets.sort_unstable();
        let last = offsets.len().checked_sub(1)?;
        Some([offsets[last / 2], offsets[offsets.len() / 2]])
    }

    /// Returns `true` if two clocks that differ by `offset_secs` contradict each other.
    pub(crate) const fn is_skewed(offset_secs: i64) -> bool {
        offset_secs.abs() > MAX_SKEW_SECS
    }

    /// Compares the wall clock with the times in other members' recent HEADs, if a check is due.
    ///
    /// Uses the median offset, so a minority of wrong or Byzantine clocks cannot cause a false
    /// alarm.
    pub(super) fn check_clock(&mut self) {
        let now = self.now.instant;
        if self.clock.check_at.is_none_or(|at| at > now) {
            return;
        }
        self.clock.check_at = None;
        self.clock.last_check_at = Some(now);

        let Some(ahead_secs) = self.clock_offset_secs() else {
            return;
        };
        let is_skewed = Self::is_skewed(ahead_secs);
        if is_skewed && !self.clock.is_reported {
            self.notify(HeadEvent::ClockSkew {
                member: self.local_id,
                ahead_secs,
            });
        }
        self.clock.is_reported = is_skewed;
    }
}
