//! The times that a host passes in: a monotonic `Instant`, the wall clock's `UnixMillis`, and both
//! as `Now`.

use core::fmt;
use core::ops::Add;
use core::time::Duration;

/// A point on the host's monotonic clock, in nanoseconds since an origin that the host chooses.
///
/// The node never reads a clock. It takes an `Instant` with each input and hands one back as its
/// next deadline, so a run can be replayed, simulated, or driven from a game loop.
/// `std::time::Instant` cannot be built from a number; this can.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Instant(u64);

impl Instant {
    /// The host's origin.
    pub const ZERO: Self = Self(0);

    /// Makes an instant from nanoseconds since the host's origin.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Makes an instant from milliseconds since the host's origin; saturates.
    #[must_use]
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000_000))
    }

    /// Nanoseconds since the host's origin.
    #[must_use]
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Time since `earlier`; zero when `earlier` is later.
    #[inline]
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    /// Saturates: a deadline past the end of the clock never comes.
    #[inline]
    fn add(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.6}s", Duration::from_nanos(self.0).as_secs_f64())
    }
}

/// A time of the wall clock: milliseconds since 1970-01-01 00:00 UTC. Only where the protocol
/// carries it, and in traces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct UnixMillis(pub u64);

#[cfg(feature = "std")]
impl From<std::time::SystemTime> for UnixMillis {
    /// What a machine's clock shows; 0 for a time before 1970.
    fn from(time: std::time::SystemTime) -> Self {
        let since = time
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default();
        Self(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Now {
    /// The host's monotonic clock, for deadlines.
    pub instant: Instant,
    /// People's time, for what the protocol dates.
    pub wall: UnixMillis,
}

/// People's time, from what the host told last.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallClock {
    pub(crate) sampled_at: Instant,
    pub(crate) sample: UnixMillis,
}

impl WallClock {
    #[inline]
    pub(crate) fn at(self, now: Instant) -> UnixMillis {
        let since = now.0.saturating_sub(self.sampled_at.0);
        UnixMillis(self.sample.0.saturating_add(since / 1_000_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instant_arithmetic_saturates() {
        let late = Instant::from_nanos(u64::MAX - 1);
        assert_eq!(late + Duration::from_secs(1), Instant::from_nanos(u64::MAX));
        assert_eq!(Instant::ZERO.since(late), Duration::ZERO);
        assert_eq!(
            Instant::from_millis(3).since(Instant::from_millis(1)),
            Duration::from_millis(2)
        );
    }
}
