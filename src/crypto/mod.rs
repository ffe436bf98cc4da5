//! Pluggable cryptographic primitives.
//!
//! A [`CryptoProvider`] supplies X25519, Ed25519 and the two AEAD ciphers. It is passed in the
//! configuration; there is no global provider. [`RustCrypto`] is a pure-Rust implementation. A
//! node uses it by default, wrapped in `CachingRustCrypto` if the feature `std` is enabled.
//!
//! HPKE has a default implementation that a provider may replace. SHA-256 and HKDF-SHA-256 are not
//! pluggable.

mod end_to_end;
#[cfg(any(test, feature = "sim"))]
mod insecure;
#[cfg(feature = "std")]
mod key_cache;
mod keys;
mod rust_crypto;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};
use hkdf::Hkdf;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

#[doc(hidden)]
pub use end_to_end::{HPKE_OVERHEAD, HpkeSealer, SealPurpose};
#[cfg(any(test, feature = "sim"))]
pub use insecure::InsecureCrypto;
#[cfg(test)]
pub(crate) use insecure::{InsecureSigner, tests::CountingCrypto};
#[cfg(feature = "std")]
pub use key_cache::CachingRustCrypto;
pub use keys::passes_strict_checks;
#[doc(hidden)]
pub use keys::{is_canonical, is_small_order, is_wire_key};
pub use rust_crypto::RustCrypto;

/// Length in bytes of an AEAD authentication tag, in both cipher suites.
pub const TAG_LEN: usize = 16;

/// The AEAD cipher that protects a link. The discriminant is its number on the wire.
///
/// This enum is exhaustive because adding a suite requires a new protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[repr(u8)]
pub enum CipherSuite {
    /// The AES-256-GCM cipher suite. A handshake selects it if both peers prefer it, typically
    /// because they have AES instructions.
    Aes256Gcm = 1,
    /// ChaCha20-Poly1305 (RFC 8439).
    ChaCha20Poly1305 = 2,
}

impl fmt::Display for CipherSuite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Aes256Gcm => "aes-256-gcm",
            Self::ChaCha20Poly1305 => "chacha20-poly1305",
        })
    }
}

impl CipherSuite {
    /// Returns the cipher suite with this wire number, or `None` if the number is unknown.
    #[must_use]
    pub const fn from_wire(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Aes256Gcm),
            2 => Some(Self::ChaCha20Poly1305),
            _ => None,
        }
    }

    /// Returns the wire number of the cipher suite.
    #[must_use]
    pub const fn to_wire(self) -> u8 {
        self as u8
    }
}

/// A source of cryptographic primitives: key exchange, signatures and AEAD ciphers.
///
/// All providers must produce identical outputs and accept exactly the same signatures. Otherwise
/// members would disagree about which messages are valid. See rule L-9 of the
/// [specification](crate::manual::protocol).
pub trait CryptoProvider: fmt::Debug + Send + Sync {
    /// Creates a single-use X25519 key pair from 32 secret bytes.
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral>;
    /// Creates an Ed25519 signer from a secret seed (RFC 8032).
    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer>;
    /// Returns `true` if `signature` is a valid Ed25519 signature of `message` by `key`.
    ///
    /// A signature is valid if and only if it passes [`passes_strict_checks`] and satisfies the
    /// cofactorless verification equation (rule L-9).
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool;
    /// Creates an AEAD cipher of the given suite with the given key.
    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead>;
    /// Encrypts `plaintext` to the Ed25519 public key `recipient` with HPKE (RFC 9180), as rule X-1
    /// of the [specification](crate::manual::network) defines it.
    ///
    /// Returns the encapsulated key followed by the ciphertext, 48 bytes more than `plaintext`, or
    /// `None` if the key is invalid. The ephemeral key must be derived from `secret` alone. The
    /// default uses the `hpke` crate.
    fn hpke_seal(
        &self,
        recipient: &[u8; 32],
        info: &[u8],
        plaintext: &[u8],
        secret: &[u8; 32],
    ) -> Option<Vec<u8>> {
        end_to_end::seal(recipient, info, plaintext, secret)
    }
    /// Decrypts the output of [`hpke_seal`](Self::hpke_seal) with the recipient's Ed25519 seed.
    ///
    /// Returns `None` if decryption fails. The default uses the `hpke` crate.
    fn hpke_open(&self, seed: &[u8; 32], info: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        end_to_end::open(seed, info, sealed)
    }
}

/// A single-use X25519 key pair. Implementations must zero the secret on drop.
pub trait Ephemeral: Send {
    /// Returns the X25519 public key.
    fn public(&self) -> [u8; 32];
    /// Computes the X25519 shared secret with the public key `peer`.
    ///
    /// Returns `None` if the result is all zeros, which means that `peer` has low order (rule
    /// L-30).
    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>>;
}

/// An Ed25519 signing key.
pub trait Signer: Send + Sync {
    /// Returns the deterministic Ed25519 signature of `message` (RFC 8032).
    fn sign(&self, message: &[u8]) -> [u8; 64];
}

/// A keyed AEAD cipher. The 12-byte nonce is four zero bytes followed by the big-endian `counter`.
pub trait Aead: Send {
    /// Encrypts `text` in place and returns the authentication tag.
    fn seal(&self, counter: u64, associated: &[u8], text: &mut [u8]) -> [u8; TAG_LEN];
    /// Decrypts `sealed` (ciphertext followed by tag) in place and returns the plaintext.
    ///
    /// Returns `None` if authentication fails.
    fn open<'a>(
        &self,
        counter: u64,
        associated: &[u8],
        sealed: &'a mut [u8],
    ) -> Option<&'a mut [u8]>;
}

/// Returns the AEAD nonce for the encrypted record with this sequence number.
fn nonce(counter: u64) -> [u8; 12] {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_be_bytes());
    nonce
}

/// Returns the SHA-256 hash of the concatenation of `parts`.
#[doc(hidden)]
pub fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

/// Computes HKDF-Extract with SHA-256 (RFC 5869).
#[doc(hidden)]
pub fn extract(salt: &[u8], ikm: &[u8]) -> Zeroizing<[u8; 32]> {
    Zeroizing::new(Hkdf::<Sha256>::extract(Some(salt), ikm).0.into())
}

/// Fills `out` by HKDF-Expand with SHA-256 (RFC 5869), using the concatenation of `info`.
///
/// # Panics
///
/// Panics if `out` is longer than 8,160 bytes.
#[doc(hidden)]
pub fn expand(prk: &[u8; 32], info: &[&[u8]], out: &mut [u8]) {
    Hkdf::<Sha256>::from_prk(prk)
        .expect("a PRK of 32 bytes is long enough for SHA-256")
        .expand_multi_info(info, out)
        .expect("HKDF output is at most 255 blocks long");
}

/// A deterministic, cryptographically secure random number generator (ChaCha20).
///
/// Each state machine derives its own generator from the host's seed, so that its use of
/// randomness does not affect the values that other state machines get.
#[doc(hidden)]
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

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a mixed-order key by adding the point of order two to `key`: (x, y) → (−x, −y).
    pub(crate) fn mixed_order(key: &[u8; 32]) -> [u8; 32] {
        let mut out = [0; 32];
        // p − y, with the sign of x flipped.
        let (mut borrow, mut y) = (0i16, *key);
        let sign = y[31] & 0x80;
        y[31] &= 0x7f;
        for (index, byte) in out.iter_mut().enumerate() {
            let p = if index == 0 {
                0xed
            } else if index == 31 {
                0x7f
            } else {
                0xff
            };
            let difference = i16::from(p as u8) - i16::from(y[index]) - borrow;
            borrow = i16::from(difference < 0);
            *byte = u8::try_from(difference.rem_euclid(256)).expect("below 256");
        }
        out[31] |= sign ^ 0x80;
        out
    }

    #[test]
    fn derived_random_generators_depend_on_seed_and_purpose() {
        let draw = |seed, purpose| Random::derive(&[seed; 32], purpose).u64();
        assert_eq!(draw(1, "link"), draw(1, "link"));
        assert_ne!(draw(1, "link"), draw(1, "overlay"));
        assert_ne!(draw(1, "link"), draw(2, "link"));
        let mut random = Random::derive(&[1; 32], "below");
        assert!((0..1000).map(|_| random.below(10)).all(|n| n < 10));
        assert_eq!(random.below(0), 0);
    }

    #[test]
    fn hkdf_matches_rfc_5869_case_1() {
        let prk = extract(&core::array::from_fn::<u8, 13, _>(|i| i as u8), &[0x0b; 22]);
        let mut okm = [0; 42];
        expand(
            &prk,
            &[&core::array::from_fn::<u8, 10, _>(|i| 0xf0 + i as u8)],
            &mut okm,
        );
        assert_eq!(prk[..4], [0x07, 0x77, 0x09, 0x36]);
        assert_eq!(okm[..4], [0x3c, 0xb2, 0x5f, 0x25]);
        assert_eq!(okm[38..], [0x87, 0x18, 0x58, 0x65]);
    }
}
