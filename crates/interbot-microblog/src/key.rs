//! Keys and signatures: ECDSA on P-256 with SHA-256, in the raw forms that the protocol uses.

use core::fmt;

use base64::engine::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use p256::ecdsa::signature::{Signer as _, Verifier as _};
use p256::ecdsa::{Signature, SigningKey, VerifyingKey};
use zeroize::Zeroizing;

/// Bytes of a signature: r, then s.
pub(super) const SIGNATURE_LEN: usize = 64;

/// A peer's secret key. Keep its bytes: a server refuses a name that comes back with another key.
#[derive(Clone)]
pub struct BlogKey(SigningKey);

impl BlogKey {
    /// Reads a key. Any 32 random bytes are one, but for one draw in four billion: then draw again.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; 32]) -> Option<Self> {
        SigningKey::from_slice(bytes).ok().map(Self)
    }

    /// The secret bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_bytes().into())
    }

    /// The key that others check signatures with.
    #[must_use]
    pub fn public(&self) -> BlogPublicKey {
        BlogPublicKey(*self.0.verifying_key())
    }

    /// Signs (RFC 6979, deterministic).
    pub(super) fn sign(&self, message: &[u8]) -> [u8; SIGNATURE_LEN] {
        let signature: Signature = self.0.sign(message);
        signature.to_bytes().into()
    }
}

impl fmt::Debug for BlogKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlogKey(of {})", self.public())
    }
}

/// The public half of a [`BlogKey`]. Its text is what servers list: base64 without padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlogPublicKey(VerifyingKey);

impl BlogPublicKey {
    /// Reads x and y; nothing when that is no point of the curve.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; 64]) -> Option<Self> {
        let mut point = [4; 65];
        point[1..].copy_from_slice(bytes);
        VerifyingKey::from_sec1_bytes(&point).ok().map(Self)
    }

    /// x, then y.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; 64] {
        let point = self.0.to_sec1_point(false);
        let mut bytes = [0; 64];
        bytes.copy_from_slice(&point.as_bytes()[1..]);
        bytes
    }

    /// Reads the text of a key, with or without padding.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
        Self::from_bytes(bytes.as_slice().try_into().ok()?)
    }

    /// Whether this key signed the message. High s are as good as low ones: half of all signatures out there have them.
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
