//! The replay cache for handshake challenge strings, which a client sends and the server returns
//! reversed (rule L-24).

use alloc::collections::VecDeque;

use super::key_schedule::short_hash;

/// A replay cache of the last [`CAPACITY`](Self::CAPACITY) handshake challenge strings, stored in
/// FIFO order as keyed 8-byte hashes.
///
/// A server keeps one for each peer, and closes a link whose
/// [challenge](super::AuthenticatedPeer::challenge) it has seen before (rule L-24).
#[derive(Clone, Debug, Default)]
pub struct ChallengeCache(VecDeque<u64>);

impl ChallengeCache {
    /// The number of handshake challenge strings that one replay cache remembers (rule L-24).
    pub const CAPACITY: usize = 1024;

    /// Adds a handshake challenge string to the replay cache. Returns `false` if the string was
    /// already there.
    ///
    /// `key` keys the hash. It must be the same in every call on this cache, and secret if peers
    /// choose the strings.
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
    fn replay_cache_remembers_only_last_1024_handshake_challenges() {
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
