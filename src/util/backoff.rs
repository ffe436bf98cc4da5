//! Retry delays: exponential backoff, with jitter.

use core::time::Duration;

use crate::crypto::Random;

/// Returns the delay before the next retry, after `failures` earlier failures.
///
/// The base delay starts at `min` and doubles with each failure, up to `max`. It is multiplied by a
/// random factor between 0.5 and 1.5, so that clients of a failed peer do not retry in lockstep.
pub fn delay(min: Duration, max: Duration, failures: u32, random: &mut Random) -> Duration {
    let base = min.saturating_mul(1 << failures.min(16)).min(max);
    let nanos = u64::try_from(base.as_nanos()).unwrap_or(u64::MAX).max(1);
    Duration::from_nanos((nanos / 2).saturating_add(random.below(nanos)))
}

/// Returns a random delay between two thirds of `max` and `max`.
pub(crate) fn at_most(max: Duration, random: &mut Random) -> Duration {
    let jitter = u64::try_from(max.as_nanos() / 3).unwrap_or(u64::MAX).max(1);
    max.saturating_sub(Duration::from_nanos(random.below(jitter)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_maximum() {
        let mut random = Random::from_seed(&[1; 32]);
        let (first, last) = (Duration::from_secs(1), Duration::from_secs(600));
        for (failures, base) in [(0, 1), (1, 2), (5, 32), (9, 512), (10, 600), (255, 600)] {
            let base = Duration::from_secs(base);
            let waits: [Duration; 50] =
                core::array::from_fn(|_| delay(first, last, failures, &mut random));
            assert!(
                waits
                    .iter()
                    .all(|wait| (base / 2..base * 3 / 2).contains(wait)),
                "{failures}: {waits:?}"
            );
            assert!(waits.iter().any(|wait| *wait > base) && waits.iter().any(|wait| *wait < base));
        }
    }
}
