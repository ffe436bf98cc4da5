//! The host's monotonic clock, and the wall clock.

use core::time::Duration;
use std::time::SystemTime;

use interbot::{Instant, UnixMillis};

/// The host's clock: nanoseconds since it was made.
#[derive(Clone, Copy, Debug)]
pub struct HostClock(std::time::Instant);

impl HostClock {
    /// Begins now.
    #[must_use]
    pub fn start() -> Self {
        Self(std::time::Instant::now())
    }

    /// How long it runs.
    #[must_use]
    pub fn now(self) -> Instant {
        Instant::from_nanos(u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    pub(super) fn deadline(self, at: Instant) -> tokio::time::Instant {
        (self.0 + Duration::from_nanos(at.as_nanos())).into()
    }
}

/// How often the node is told what people's clocks show.
const TELL_TIME: Duration = Duration::from_secs(60);
/// How often the host looks whether that clock was set, or the machine slept.
const LOOK_AT_TIME: Duration = Duration::from_secs(5);
/// From how far on it was.
const JUMP_MS: u64 = 1_000;

/// The wall clock's time.
#[must_use]
pub fn wall_clock() -> UnixMillis {
    SystemTime::now().into()
}

/// Says when the node is to be told what people's clocks show.
pub(super) struct WallWatch {
    told_at: Instant,
    told: UnixMillis,
    looked_at: Instant,
}

impl WallWatch {
    pub(super) fn new(clock: HostClock) -> Self {
        Self {
            told_at: clock.now(),
            told: wall_clock(),
            looked_at: clock.now(),
        }
    }

    /// When to look again at the latest.
    pub(super) fn look_at(&self) -> Instant {
        self.looked_at + LOOK_AT_TIME
    }

    /// Every minute, and at once when the clock went another way than the host's own.
    pub(super) fn look(&mut self, now: Instant) -> Option<UnixMillis> {
        let (wall, since) = (wall_clock(), now.since(self.told_at));
        let expected = self
            .told
            .0
            .saturating_add(u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
        let is_due = since >= TELL_TIME || wall.0.abs_diff(expected) >= JUMP_MS;
        self.looked_at = now;
        is_due.then(|| {
            (self.told_at, self.told) = (now, wall);
            wall
        })
    }
}
