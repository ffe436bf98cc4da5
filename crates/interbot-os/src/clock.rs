//! The clocks of the operating system.

use std::time::{Duration, SystemTime};

use interbot::{Instant, Now};

/// The system's monotonic clock and wall clock, in the form that a node takes.
///
/// Both go on while the computer sleeps.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Duration,
}

impl Clock {
    /// Creates a clock whose monotonic time starts at zero.
    #[must_use]
    pub fn start() -> Self {
        Self { origin: uptime() }
    }

    /// Returns the current time.
    #[must_use]
    pub fn now(&self) -> Now {
        Now {
            instant: Instant::ZERO + uptime().saturating_sub(self.origin),
            wall: SystemTime::now().into(),
        }
    }

    /// Returns the time that remains until `deadline`, or zero if it has passed.
    #[must_use]
    pub fn until(&self, deadline: Instant) -> Duration {
        deadline.since(self.now().instant)
    }

    /// Waits for `deadline`. If the computer sleeps meanwhile, this ends late.
    #[cfg(feature = "tokio")]
    pub async fn sleep_until(&self, deadline: Instant) {
        tokio::time::sleep(self.until(deadline)).await;
    }
}

/// Reads a monotonic clock that counts the time in which the computer sleeps. On Linux and macOS,
/// [`std::time::Instant`] does not.
#[cfg(unix)]
fn uptime() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = rustix::time::ClockId::Monotonic;
    Duration::try_from(rustix::time::clock_gettime(clock)).unwrap_or_default()
}

/// On Windows, [`std::time::Instant`] counts the time in which the computer sleeps.
#[cfg(not(unix))]
fn uptime() -> Duration {
    static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    ORIGIN.get_or_init(std::time::Instant::now).elapsed()
}
