//! ECDSA keys and signatures on P-256 with SHA-256, in the protocol's raw encodings.

use core::fmt;

use base64::engine::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use p256::ecdsa::signature::{Signer as _, Verifier as _};
use p256::ecdsa::{Signature, SigningKey, VerifyingKey};
use zeroize::Zeroizing;

/// Length in bytes of an ECDSA P-256 signature: r followed by s, 32 bytes each.
pub(super) const SIGNATURE_LEN: usize = 64;

/// A peer's secret signing key. Persist it, because the rendezvous server binds the peer's name to
/// this key and refuses the name with any other.
#[derive(Clone)]
pub struct BlogKey(SigningKey);

impl BlogKey {
    /// Creates a key from its secret scalar.
    ///
    /// Returns `None` if the scalar is zero or not below the group order, which happens for about
    /// one in 2³² random values.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; 32]) -> Option<Self> {
        SigningKey::from_slice(bytes).ok().map(Self)
    }

    /// Returns the secret scalar in big-endian form.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_bytes().into())
    }

    /// Returns the corresponding public key.
    #[must_use]
    pub fn public(&self) -> BlogPublicKey {
        BlogPublicKey(*self.0.verifying_key())
    }

    /// Signs `message` deterministically (RFC 6979).
    pub(super) fn sign(&self, message: &[u8]) -> [u8; SIGNATURE_LEN] {
        let signature: Signature = self.0.sign(message);
        signature.to_bytes().into()
    }
}

impl fmt::Debug for BlogKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlogKey(public: {})", self.public())
    }
}

/// The public half of a [`BlogKey`]. It is displayed as servers list it, in base64 without padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlogPublicKey(VerifyingKey);

impl BlogPublicKey {
    /// Decodes a P-256 public key from its coordinates x and y. Returns `None` if they are not a
    /// point on the curve.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; 64]) -> Option<Self> {
        let mut point = [4; 65];
        point[1..].copy_from_slice(bytes);
        VerifyingKey::from_sec1_bytes(&point).ok().map(Self)
    }

    /// Returns the coordinates x and y of the P-256 public key, 32 big-endian bytes each.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; 64] {
        let point = self.0.to_sec1_point(false);
        let mut bytes = [0; 64];
        bytes.copy_from_slice(&point.as_bytes()[1..]);
        bytes
    }

    /// Parses a base64 key, with or without padding. Returns `None` if it is invalid.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
        Self::from_bytes(bytes.as_slice().try_into().ok()?)
    }

    /// Returns `true` if `signature` is valid for `message`. High values of s are accepted, because
    /// other implementations do not normalise them.
    #[must_use]
    pub fn verify(&self, message: &[u8], signature: &[u8; SIGNATURE_LEN]) -> bool {
        Signature::from_slice(signature)
            .is_ok_and(|signature| self.0.verify(message, &signature).is_ok())
    }
}

impl fmt::Display for BlogPublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD_NO_PAD.encode(self.to_bytes()))
    }
}
