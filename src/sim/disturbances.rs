//! What the invariants need to know about the faults of a simulation.

use crate::time::Instant;

/// A summary of the disturbances so far. A disturbance is the beginning or end of a fault, or a
/// start or stop of a bot.
pub(super) struct Disturbances {
    count: u64,
    latest_at: Instant,
    has_had_wrong_clock: bool,
}

impl Disturbances {
    pub(super) const fn new(start: Instant) -> Self {
        Self {
            count: 0,
            latest_at: start,
            has_had_wrong_clock: false,
        }
    }

    pub(super) fn record(&mut self, now: Instant) {
        self.count += 1;
        self.latest_at = now;
    }

    /// Records a change of a host's clock, which either makes it wrong or corrects it.
    pub(super) fn record_clock_change(&mut self, now: Instant, is_wrong: bool) {
        self.has_had_wrong_clock |= is_wrong;
        self.record(now);
    }

    /// Returns the number of disturbances. Two equal counts show that there was none in between.
    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    /// Returns the time of the latest disturbance, or else that of the simulation's start.
    pub(super) const fn latest_at(&self) -> Instant {
        self.latest_at
    }

    /// Returns `true` once any clock has been set wrong, or has drifted.
    pub(super) const fn has_had_wrong_clock(&self) -> bool {
        self.has_had_wrong_clock
    }
}
