//! Token buckets for rate limiting.

use core::time::Duration;

use crate::time::Instant;

/// The parameters of a token-bucket rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Rate {
    /// The number of tokens that are added to the bucket per second.
    pub per_second: u32,
    /// The capacity of the bucket, which is the largest number of tokens available at once.
    pub burst: u32,
}

impl Rate {
    /// Creates a rate limit of `per_second` tokens per second, with bursts of up to `burst` tokens.
    #[must_use]
    pub const fn new(per_second: u32, burst: u32) -> Self {
        Self { per_second, burst }
    }
}

/// A token bucket whose balance may become negative.
///
/// This lets the caller process input that has already arrived, and delay further input until the
/// debt is repaid.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    rate: Rate,
    /// The balance in billionths of a token, so that refilling by nanoseconds is exact.
    level: i128,
    refilled_at: Instant,
}

/// One whole token, in the billionths of a token in which a token bucket keeps its balance.
const TOKEN: i128 = 1_000_000_000;

impl TokenBucket {
    /// Creates a token bucket that is full at `now`.
    #[must_use]
    pub fn new(rate: Rate, now: Instant) -> Self {
        Self {
            rate,
            level: i128::from(rate.burst) * TOKEN,
            refilled_at: now,
        }
    }

    /// Consumes one token and returns `true`, or returns `false` if no token is available.
    pub fn try_consume(&mut self, now: Instant) -> bool {
        self.refill(now);
        if self.level < TOKEN {
            return false;
        }
        self.level -= TOKEN;
        true
    }

    /// Consumes `tokens`, even if that makes the balance negative.
    ///
    /// Returns the time at which the debt will be repaid, or `None` if the balance is not negative.
    pub fn consume(&mut self, now: Instant, tokens: u32) -> Option<Instant> {
        self.refill(now);
        self.level -= i128::from(tokens) * TOKEN;
        if self.level >= 0 {
            return None;
        }

        // The debt is in billionths of a token, so dividing it by the rate gives nanoseconds.
        let nanos = self
            .level
            .unsigned_abs()
            .div_ceil(u128::from(self.rate.per_second.max(1)));
        Some(now + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    /// Returns by how many whole tokens the bucket's balance was negative at its last update, or 0
    /// if it was not negative.
    #[must_use]
    pub(crate) fn debt(&self) -> u64 {
        u64::try_from((-self.level).max(0) / TOKEN).unwrap_or(u64::MAX)
    }

    fn refill(&mut self, now: Instant) {
        let nanos = i128::try_from(now.since(self.refilled_at).as_nanos()).unwrap_or(i128::MAX);
        let gained = nanos.saturating_mul(i128::from(self.rate.per_second));
        self.level = self
            .level
            .saturating_add(gained)
            .min(i128::from(self.rate.burst) * TOKEN);
        self.refilled_at = self.refilled_at.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_bucket_refills_at_rate_up_to_burst() {
        let mut bucket = TokenBucket::new(
            Rate {
                per_second: 10,
                burst: 2,
            },
            Instant::ZERO,
        );
        assert!(bucket.try_consume(Instant::ZERO) && bucket.try_consume(Instant::ZERO));
        assert!(!bucket.try_consume(Instant::from_millis(99)));
        assert!(bucket.try_consume(Instant::from_millis(100)));
        let later = Instant::from_millis(60_000);
        assert!(
            bucket.try_consume(later) && bucket.try_consume(later) && !bucket.try_consume(later)
        );
    }

    #[test]
    fn overdrawn_token_bucket_reports_when_debt_is_repaid() {
        let mut bucket = TokenBucket::new(
            Rate {
                per_second: 10,
                burst: 2,
            },
            Instant::ZERO,
        );
        assert_eq!(bucket.consume(Instant::ZERO, 2), None);
        assert_eq!(
            bucket.consume(Instant::ZERO, 3),
            Some(Instant::from_millis(300))
        );
        assert_eq!(bucket.debt(), 3);
        assert_eq!(bucket.consume(Instant::from_millis(300), 0), None);
    }
}
