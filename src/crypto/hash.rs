//! SHA-256 and HKDF-SHA-256, which a provider cannot replace.

use hkdf::Hkdf;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

/// Returns the SHA-256 hash of the concatenation of `parts`.
pub fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

/// Computes HKDF-Extract with SHA-256 (RFC 5869).
pub fn extract(salt: &[u8], ikm: &[u8]) -> Zeroizing<[u8; 32]> {
    Zeroizing::new(Hkdf::<Sha256>::extract(Some(salt), ikm).0.into())
}

/// Fills `out` by HKDF-Expand with SHA-256 (RFC 5869), using the concatenation of `info`.
///
/// # Panics
///
/// Panics if `out` is longer than 8,160 bytes.
pub fn expand(prk: &[u8; 32], info: &[&[u8]], out: &mut [u8]) {
    Hkdf::<Sha256>::from_prk(prk)
        .expect("a PRK of 32 bytes is long enough for SHA-256")
        .expand_multi_info(info, out)
        .expect("HKDF output is at most 255 blocks long");
}
