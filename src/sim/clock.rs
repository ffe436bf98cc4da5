//! The monotonic clock of a simulated host, with jumps and drift.

use core::time::Duration;

use crate::time::Instant;

/// Maps the simulation's true time to the reading of a simulated host's clock, which may drift or
/// jump. The default clock is exact.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SimClock {
    /// The simulation time at which the clock last jumped or changed its drift.
    base_true: Instant,
    /// The reading of the simulated host's clock when it last jumped or changed its drift.
    base_local: Instant,
    /// The clock's drift in parts per million. A positive value makes it run fast.
    drift_ppm: i32,
}

impl SimClock {
    /// Returns what the simulated host's clock reads at the simulation time `true_time`.
    pub(super) fn local_time(&self, true_time: Instant) -> Instant {
        let elapsed = true_time.since(self.base_true);
        let local_elapsed = if self.drift_ppm == 0 {
            elapsed
        } else {
            scaled(elapsed, self.rate(), 1_000_000)
        };
        self.base_local + local_elapsed
    }

    /// Returns the simulation time at which the host's drifting clock will read `local`, rounded up
    /// and no earlier than `now`.
    pub(super) fn true_time(&self, local: Instant, now: Instant) -> Instant {
        let ahead = local.since(self.base_local);
        let elapsed = if self.drift_ppm == 0 {
            ahead
        } else {
            scaled(ahead, 1_000_000, self.rate())
        };
        let mut at = self.base_true + elapsed;
        if self.local_time(at) < local {
            at = at + Duration::from_nanos(1);
        }
        at.max(now)
    }

    pub(super) fn jump(&mut self, now: Instant, by_ms: i64) {
        let local = self.local_time(now);
        let duration = Duration::from_millis(by_ms.unsigned_abs());
        self.base_local = if by_ms < 0 {
            Instant::ZERO + local.since(Instant::ZERO + duration)
        } else {
            local + duration
        };
        self.base_true = now;
    }

    pub(super) fn set_drift(&mut self, now: Instant, ppm: i32) {
        self.base_local = self.local_time(now);
        self.base_true = now;
        // Keep the rate positive, so that `true_time` can invert it.
        self.drift_ppm = ppm.clamp(-900_000, 900_000);
    }

    /// Returns how far this clock advances per million units of true time.
    fn rate(&self) -> u64 {
        u64::try_from(1_000_000 + i64::from(self.drift_ppm)).unwrap_or(1)
    }
}

fn scaled(duration: Duration, numerator: u64, denominator: u64) -> Duration {
    let nanos = (duration.as_nanos() * u128::from(numerator)).div_ceil(u128::from(denominator));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn clock_applies_jumps_and_drift() {
        let mut clock = SimClock::default();
        let at = Instant::from_millis;
        assert_eq!(clock.local_time(at(5)), at(5));
        clock.jump(at(10), 1_000);
        assert_eq!(clock.local_time(at(20)), at(1_020));
        clock.jump(at(20), -2_000);
        assert_eq!(clock.local_time(at(25)), at(5));
        clock.set_drift(at(25), 100_000);
        assert_eq!(clock.local_time(at(1_025)), at(1_105));
        assert_eq!(clock.true_time(at(1_105), at(25)), at(1_025));
        assert_eq!(clock.true_time(at(0), at(30)), at(30));
    }

    proptest! {
        #[test]
        fn timer_on_drifting_clock_never_fires_before_its_local_deadline(
            ppm in -900_000i32..900_000, now in 0u64..1 << 50, ahead in 0u64..1 << 50,
        ) {
            let mut clock = SimClock::default();
            let now = Instant::from_nanos(now);
            clock.set_drift(now, ppm);
            let local = clock.local_time(now) + Duration::from_nanos(ahead);
            let when = clock.true_time(local, now);
            prop_assert!(clock.local_time(when) >= local);
            let before = Instant::from_nanos(when.as_nanos().saturating_sub(3));
            prop_assert!(before <= now || clock.local_time(before) <= local);
        }
    }
}
