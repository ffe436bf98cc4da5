//! Rate limits, implemented with the generic cell rate algorithm (GCRA).

use std::time::Duration;

/// Allows `burst` operations at once, and one more after each `interval`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    pub(crate) burst: u32,
    pub(crate) interval: Duration,
}

impl Rate {
    /// Allows `count` operations at once, and as many again over each `period`.
    pub(crate) fn per(count: u32, period: Duration) -> Self {
        Self {
            burst: count,
            interval: period / count.max(1),
        }
    }
}

/// The state of one rate limit. Times are durations since an arbitrary origin.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limiter {
    /// The time at which the whole burst is available again.
    full_at: Duration,
}

impl Limiter {
    /// Returns the earliest time at which an operation is allowed.
    pub(crate) fn ready_at(&self, rate: Rate) -> Duration {
        match rate.burst {
            0 => Duration::MAX,
            burst => self
                .full_at
                .saturating_sub(rate.interval.saturating_mul(burst - 1)),
        }
    }

    /// Counts an operation and returns `true` if it is allowed.
    pub(crate) fn try_acquire(&mut self, now: Duration, rate: Rate) -> bool {
        let is_allowed = self.ready_at(rate) <= now;
        if is_allowed {
            self.full_at = self.full_at.max(now).saturating_add(rate.interval);
        }
        is_allowed
    }

    /// Returns the time from which this limiter is equivalent to a new one.
    pub(crate) fn full_at(&self) -> Duration {
        self.full_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_followed_by_one_operation_per_interval() {
        let (mut limiter, rate) = (Limiter::default(), Rate::per(2, Duration::from_secs(10)));
        let allowed = [0, 0, 0, 4, 5, 5, 99, 99, 99]
            .map(|at| limiter.try_acquire(Duration::from_secs(at), rate));
        assert_eq!(
            allowed,
            [true, true, false, false, true, false, true, true, false]
        );
    }

    #[test]
    fn rate_of_zero_allows_nothing() {
        let rate = Rate::per(0, Duration::from_secs(10));
        assert!(!Limiter::default().try_acquire(Duration::from_secs(99), rate));
    }
}
