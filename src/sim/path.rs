//! Latency and bandwidth of a network path, and the lines that the paths of one host share.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::crypto::Random;
use crate::time::Instant;

/// A distribution of one-way network latencies, which the simulator samples for each write to a
/// connection.
///
/// A stream delivers its bytes in order regardless of the samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Latency {
    /// A constant latency.
    Fixed {
        /// Latency in milliseconds.
        ms: u64,
    },
    /// A uniform distribution between two inclusive bounds.
    Uniform {
        /// Minimum latency in milliseconds.
        min_ms: u64,
        /// Maximum latency in milliseconds.
        max_ms: u64,
    },
    /// A constant latency with occasional spikes, as on a wireless link or an overloaded host.
    LongTail {
        /// The usual one-way latency in milliseconds, outside of latency spikes.
        ms: u64,
        /// Latency of a spike in milliseconds.
        rare_ms: u64,
        /// The rarity of latency spikes: on average, one in this many samples is a spike.
        one_in: u32,
    },
}

impl Latency {
    pub(super) fn sample(self, rng: &mut Random) -> Duration {
        let nanos = |ms: u64| ms.saturating_mul(1_000_000);
        Duration::from_nanos(match self {
            Self::Fixed { ms } => nanos(ms),
            Self::Uniform { min_ms, max_ms } => {
                let range = nanos(max_ms).saturating_sub(nanos(min_ms));
                nanos(min_ms).saturating_add(rng.below(range.saturating_add(1)))
            }
            Self::LongTail {
                ms,
                rare_ms,
                one_in,
            } => {
                if rng.below(u64::from(one_in)) == 0 {
                    nanos(rare_ms)
                } else {
                    nanos(ms)
                }
            }
        })
    }
}

/// The properties of the network path from one bot to another, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PathConfig {
    /// One-way latency.
    pub latency: Latency,
    /// Bandwidth of each connection in bytes per second, or `None` for unlimited. For a limit that
    /// the connections of a bot share, see [`Network::set_downlink`](super::Network::set_downlink).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u32>,
    /// The number of bytes in flight on a simulated connection at which the writer blocks. This
    /// models the socket buffers of sender and receiver.
    #[serde(default = "default_capacity")]
    pub capacity_bytes: usize,
}

const fn default_capacity() -> usize {
    128 * 1024
}

impl Default for PathConfig {
    /// Returns a path with 10 ms latency, unlimited bandwidth and 128 KiB capacity.
    fn default() -> Self {
        Self {
            latency: Latency::Fixed { ms: 10 },
            bytes_per_second: None,
            capacity_bytes: default_capacity(),
        }
    }
}

impl PathConfig {
    /// Creates a path with the given latency, unlimited bandwidth and the default capacity.
    #[must_use]
    pub fn new(latency: Latency) -> Self {
        Self {
            latency,
            ..Self::default()
        }
    }

    /// Returns the default path with a constant `latency`, rounded down to milliseconds.
    #[must_use]
    #[doc(hidden)]
    pub fn fixed(latency: Duration) -> Self {
        let ms = u64::try_from(latency.as_millis()).unwrap_or(u64::MAX);
        Self::new(Latency::Fixed { ms })
    }

    /// Returns how long it takes to transmit `bytes` bytes at the network path's bandwidth.
    pub(super) fn transmission_time(&self, bytes: usize) -> Duration {
        transmission_time(bytes, self.bytes_per_second)
    }
}

/// One direction of a host's line. All connections of the host share one queue for it, as at a
/// router with a large buffer.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// Bandwidth in bytes per second, or `None` for unlimited.
    pub(super) bytes_per_second: Option<u32>,
    /// When the bytes that are queued so far will have passed.
    free_at: Instant,
}

impl Line {
    /// Queues `bytes` bytes, and returns when they will have passed.
    pub(super) fn transmit(&mut self, now: Instant, bytes: usize) -> Instant {
        self.free_at = self.free_at.max(now) + transmission_time(bytes, self.bytes_per_second);
        self.free_at
    }
}

fn transmission_time(bytes: usize, bytes_per_second: Option<u32>) -> Duration {
    let nanos = |rate: u32| (bytes as u64).saturating_mul(1_000_000_000) / u64::from(rate.max(1));
    Duration::from_nanos(bytes_per_second.map_or(0, nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_samples_follow_distribution() {
        let mut rng = Random::derive(&[1; 32], "latency");
        let uniform = Latency::Uniform {
            min_ms: 10,
            max_ms: 100,
        };
        let samples: Vec<_> = (0..1000)
            .map(|_| uniform.sample(&mut rng).as_millis())
            .collect();
        assert!(samples.iter().all(|ms| (10..=100).contains(ms)));
        assert!(samples.iter().any(|ms| *ms < 20) && samples.iter().any(|ms| *ms > 90));
        let tail = Latency::LongTail {
            ms: 5,
            rare_ms: 900,
            one_in: 10,
        };
        let rare = (0..1000)
            .filter(|_| tail.sample(&mut rng) == Duration::from_millis(900))
            .count();
        assert!((50..200).contains(&rare), "{rare}");
        let backwards = Latency::Uniform {
            min_ms: 7,
            max_ms: 3,
        };
        assert_eq!(backwards.sample(&mut rng), Duration::from_millis(7));
    }

    #[test]
    fn transmission_time_follows_bandwidth() {
        let path = PathConfig {
            bytes_per_second: Some(1_000),
            ..PathConfig::default()
        };
        assert_eq!(
            (
                path.transmission_time(500),
                PathConfig::default().transmission_time(500)
            ),
            (Duration::from_millis(500), Duration::ZERO)
        );
    }
}
