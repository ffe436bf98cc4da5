//! Remembers challenge strings, so that none is used twice.

use alloc::collections::VecDeque;

use super::key_schedule::short_hash;

/// The last strings of one peer, as keyed hashes: at most [`ChallengeCache::REMEMBERED`], 8 bytes each.
#[derive(Clone, Debug, Default)]
pub struct ChallengeCache(VecDeque<u64>);

impl ChallengeCache {
    /// Strings remembered for each peer; chosen by the design of the link, section 6.
    pub const CAPACITY: usize = 1024;

    /// Remembers a string; false when it was used before.
    pub fn insert(&mut self, key: &[u8; 32], string: &str) -> bool {
        let hash = short_hash(key, string);
        if self.0.contains(&hash) {
            return false;
        }
        if self.0.len() == Self::CAPACITY {
            self.0.pop_front();
        }
        self.0.push_back(hash);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn challenge_cache_rejects_last_1024_strings_only() {
        let mut challenges = ChallengeCache::default();
        for n in 0..=ChallengeCache::CAPACITY {
            assert!(challenges.insert(&[1; 32], &format!("string {n}")));
        }
        assert!(
            !challenges.insert(&[1; 32], "string 1") && !challenges.insert(&[1; 32], "string 1024")
        );
        assert!(challenges.insert(&[1; 32], "string 0"));
        assert_eq!(challenges.0.len(), ChallengeCache::CAPACITY);
    }
}
