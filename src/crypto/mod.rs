//! Pluggable cryptographic primitives.
//!
//! A [`CryptoProvider`] supplies X25519, Ed25519 and the two AEAD ciphers. It is passed in the
//! configuration; there is no global provider. [`RustCrypto`] is a pure-Rust implementation. A
//! node uses it by default, wrapped in `CachingRustCrypto` if the feature `std` is enabled.
//!
//! HPKE, which exists only with the feature `node`, has a default implementation that a provider
//! may replace. SHA-256 and HKDF-SHA-256 are not pluggable.

#[cfg(feature = "node")]
pub(crate) mod end_to_end;
pub(crate) mod hash;
#[cfg(any(test, feature = "insecure-crypto"))]
mod insecure;
#[cfg(feature = "std")]
mod key_cache;
pub(crate) mod keys;
pub(crate) mod random;
mod rust_crypto;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

/// The wrapper of the `zeroize` crate, in which this API passes secrets.
#[doc(no_inline)]
pub use zeroize::Zeroizing;

#[cfg(feature = "node")]
pub(crate) use end_to_end::{HPKE_OVERHEAD, HpkeSealer, SealPurpose};
pub(crate) use hash::{expand, extract, sha256};
#[cfg(any(test, feature = "insecure-crypto"))]
pub use insecure::InsecureCrypto;
#[cfg(test)]
pub(crate) use insecure::{InsecureSigner, tests::CountingCrypto};
#[cfg(feature = "std")]
pub use key_cache::CachingRustCrypto;
pub use keys::passes_strict_checks;
pub(crate) use keys::{is_canonical, is_small_order, is_wire_key};
pub(crate) use random::Random;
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
    #[cfg(feature = "node")]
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
    #[cfg(feature = "node")]
    fn hpke_open(&self, seed: &[u8; 32], info: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        end_to_end::open(seed, info, sealed)
    }
}

/// A single-use X25519 key pair. Implementations must zero the secret on drop.
pub trait Ephemeral: Send + Sync {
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
pub trait Aead: Send + Sync {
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
