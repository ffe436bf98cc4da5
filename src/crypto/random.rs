//! The source of all randomness in a node.

use alloc::vec::Vec;
use core::fmt;

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};
use zeroize::Zeroizing;

use super::hash::{expand, extract};

/// A deterministic, cryptographically secure random number generator (ChaCha20).
///
/// Each state machine derives its own generator from the host's seed, so that its use of
/// randomness does not affect the values that other state machines get.
pub struct Random {
    stream: ChaCha20Rng,
}

impl Random {
    /// Derives an independent random number generator for `purpose` from `seed`.
    pub fn derive(seed: &[u8; 32], purpose: &str) -> Self {
        let mut key = Zeroizing::new([0; 32]);
        expand(
            &extract(b"interbot random", seed),
            &[purpose.as_bytes()],
            &mut key[..],
        );
        Self::from_seed(&key)
    }

    /// Creates a random number generator that is keyed directly with `seed`.
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self {
            stream: ChaCha20Rng::from_seed(*seed),
        }
    }

    /// Fills `out` with random bytes. Use [`Self::secret`] for keys.
    pub fn fill(&mut self, out: &mut [u8]) {
        self.stream.fill_bytes(out);
    }

    /// Returns 32 random bytes that are zeroed on drop.
    pub fn secret(&mut self) -> Zeroizing<[u8; 32]> {
        let mut secret = Zeroizing::new([0; 32]);
        self.stream.fill_bytes(&mut secret[..]);
        secret
    }

    /// Returns a uniformly distributed `u64`.
    pub fn u64(&mut self) -> u64 {
        self.stream.next_u64()
    }

    /// Returns a uniformly distributed integer in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        // Multiply-shift reduction. The bias is at most bound / 2^64, which is negligible.
        u64::try_from((u128::from(self.u64()) * u128::from(bound)) >> 64)
            .expect("the upper half of a u128 fits in a u64")
    }

    /// Removes random elements from `items` until at most `max_len` remain. Does not preserve
    /// order.
    pub fn retain_sample<T>(&mut self, items: &mut Vec<T>, max_len: usize) {
        while items.len() > max_len {
            let index = self.below(items.len() as u64);
            items.swap_remove(usize::try_from(index).unwrap_or(0));
        }
    }
}

impl fmt::Debug for Random {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Random(…)")
    }
}
