//! A crypto provider that caches decompressed Ed25519 public keys.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ed25519_dalek::VerifyingKey;
use zeroize::Zeroizing;

use super::rust_crypto::verify_with_key;
use super::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};

/// Maximum number of cached Ed25519 public keys. A full cache takes about 6 KiB.
const CAPACITY: usize = 32;

/// [`RustCrypto`] with a cache of the 32 most recently added Ed25519 public keys.
///
/// This is the default provider of a node if the feature `std` is enabled. A cache hit saves the
/// point decompression of the key. The result of a verification never depends on the cache.
#[derive(Default)]
pub struct CachingRustCrypto {
    /// The cached public keys, oldest first. Each has verified at least one signature.
    keys: Mutex<VecDeque<VerifyingKey>>,
}

impl CachingRustCrypto {
    fn keys(&self) -> MutexGuard<'_, VecDeque<VerifyingKey>> {
        // Every state of the queue is a valid cache, so poisoning can be ignored.
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, key: &[u8; 32]) -> Option<VerifyingKey> {
        let keys = self.keys();
        keys.iter().find(|cached| cached.as_bytes() == key).copied()
    }

    fn insert(&self, key: VerifyingKey) {
        let mut keys = self.keys();
        if keys.is_empty() {
            // Allocate once, so that memory use does not depend on how many peers connect.
            keys.reserve_exact(CAPACITY);
        } else if keys.len() == CAPACITY {
            keys.pop_front();
        }
        keys.push_back(key);
    }
}

impl CryptoProvider for CachingRustCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        RustCrypto.signer(seed)
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        if let Some(key) = self.get(key) {
            return verify_with_key(&key, message, signature);
        }

        let Ok(key) = VerifyingKey::from_bytes(key) else {
            return false;
        };
        let is_valid = verify_with_key(&key, message, signature);
        // Only a key that has verified a signature is cached, so forgeries cannot evict any.
        if is_valid {
            self.insert(key);
        }
        is_valid
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}

impl fmt::Debug for CachingRustCrypto {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CachingRustCrypto").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;

    /// Returns the Ed25519 public key of the test identity `seed`, and that key's signature over
    /// `b"message"`.
    fn key_and_signature(seed: u8) -> ([u8; 32], [u8; 64]) {
        let identity = Identity::from_seed([seed; 32]);
        let signature = identity.signer(&RustCrypto).sign(b"message");
        (*identity.id().as_bytes(), signature)
    }

    #[test]
    fn full_key_cache_evicts_oldest_key() {
        let crypto = CachingRustCrypto::default();
        for seed in 0..=CAPACITY as u8 {
            let (key, signature) = key_and_signature(seed);
            assert!(crypto.verify(&key, b"message", &signature));
        }
        assert_eq!(crypto.keys().len(), CAPACITY);
        assert!(crypto.get(&key_and_signature(0).0).is_none());
        assert!(crypto.get(&key_and_signature(1).0).is_some());
    }

    #[test]
    fn public_key_is_cached_once_after_valid_signature() {
        let crypto = CachingRustCrypto::default();
        let (key, signature) = key_and_signature(1);
        assert!(!crypto.verify(&key, b"other", &signature));
        assert!(crypto.keys().is_empty());
        for _ in 0..2 {
            assert!(crypto.verify(&key, b"message", &signature));
        }
        assert_eq!(crypto.keys().len(), 1);
        assert!(!crypto.verify(&key, b"other", &signature));
    }
}
