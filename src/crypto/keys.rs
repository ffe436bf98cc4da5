//! Validation of Ed25519 point encodings (rules L-5, L-6 and L-9).

use curve25519_dalek::Scalar;

/// The y-coordinates of the eight Ed25519 points of small order: 0, 1, −1 and the two values of
/// order 8.
const SMALL_ORDER: [[u8; 32]; 5] = [
    [0; 32],
    [
        1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        0, 0,
    ],
    [
        0xec, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
        0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
        0xff, 0x7f,
    ],
    [
        0x26, 0xe8, 0x95, 0x8f, 0xc2, 0xb2, 0x27, 0xb0, 0x45, 0xc3, 0xf4, 0x89, 0xf2, 0xef, 0x98,
        0xf0, 0xd5, 0xdf, 0xac, 0x05, 0xd3, 0xc6, 0x33, 0x39, 0xb1, 0x38, 0x02, 0x88, 0x6d, 0x53,
        0xfc, 0x05,
    ],
    [
        0xc7, 0x17, 0x6a, 0x70, 0x3d, 0x4d, 0xd8, 0x4f, 0xba, 0x3c, 0x0b, 0x76, 0x0d, 0x10, 0x67,
        0x0f, 0x2a, 0x20, 0x53, 0xfa, 0x2c, 0x39, 0xcc, 0xc6, 0x4e, 0xc7, 0xfd, 0x77, 0x92, 0xac,
        0x03, 0x7a,
    ],
];

/// Returns `true` if the y-coordinate of an encoded Ed25519 point is less than 2^255 − 19.
///
/// Among such encodings, only points of small order can have more than one.
pub(crate) fn is_canonical(bytes: &[u8; 32]) -> bool {
    // The encoding is little-endian, and its top bit is the sign of x. 2^255 − 19 is 0x7fff…ffed,
    // so y reaches it only if all its upper bytes are at their maximum.
    let are_upper_bytes_max = bytes[31] & 0x7f == 0x7f && bytes[1..31].iter().all(|b| *b == 0xff);
    !are_upper_bytes_max || bytes[0] < 0xed
}

/// Returns `true` if a canonical Ed25519 encoding denotes a point of small order.
pub(crate) fn is_small_order(bytes: &[u8; 32]) -> bool {
    let mut y = *bytes;
    y[31] &= 0x7f;
    SMALL_ORDER.contains(&y)
}

/// Returns `true` if an encoded Ed25519 point is canonical and not of small order (rule L-6).
pub fn is_wire_key(bytes: &[u8; 32]) -> bool {
    is_canonical(bytes) && !is_small_order(bytes)
}

/// Checks the key and signature encodings as strict Ed25519 verification requires (rule L-9),
/// without evaluating the verification equation.
///
/// Returns `true` if `key` and the signature's R are canonical and not of small order, and the
/// signature's s is less than the group order ℓ. Ed25519 libraries differ in which of these checks
/// they make, so a [`CryptoProvider`](super::CryptoProvider) should call this function first.
#[must_use]
pub fn passes_strict_checks(key: &[u8; 32], signature: &[u8; 64]) -> bool {
    let (Some(r), Some(s)) = (signature.first_chunk(), signature.last_chunk()) else {
        return false;
    };
    // `ed25519-dalek` accepts s ≥ ℓ if any crate in the build enables `legacy_compatibility`.
    let is_s_canonical = bool::from(Scalar::from_canonical_bytes(*s).is_some());
    is_wire_key(key) && is_wire_key(r) && is_s_canonical
}
