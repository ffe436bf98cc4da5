//! Retry delays: exponential backoff, with jitter.

use core::time::Duration;

use crate::crypto::Random;

/// The wait after `failures` earlier ones: it doubles from `first` to at most `last`, give or take a half, so that those who lost
/// the same peer do not all come back at once.
pub fn delay(first: Duration, last: Duration, failures: u32, random: &mut Random) -> Duration {
    let wait = first.saturating_mul(1 << failures.min(16)).min(last);
    let nanos = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX).max(1);
    Duration::from_nanos((nanos / 2).saturating_add(random.below(nanos)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_maximum() {
        let mut random = Random::from_seed(&[1; 32]);
        let (first, last) = (Duration::from_secs(1), Duration::from_secs(600));
        for (failures, usual) in [(0, 1), (1, 2), (5, 32), (9, 512), (10, 600), (255, 600)] {
            let usual = Duration::from_secs(usual);
            let waits: [Duration; 50] =
                core::array::from_fn(|_| delay(first, last, failures, &mut random));
            assert!(
                waits
                    .iter()
                    .all(|wait| (usual / 2..usual * 3 / 2).contains(wait)),
                "{failures}: {waits:?}"
            );
            assert!(
                waits.iter().any(|wait| *wait > usual) && waits.iter().any(|wait| *wait < usual)
            );
        }
    }
}
