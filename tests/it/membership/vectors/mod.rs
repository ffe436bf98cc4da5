//! Generates and checks `tests/vectors/membership-*.json`. The appendix of the specification
//! describes the files.
//!
//! Each case states whether it is valid, and the library must agree. The library computes the
//! results, and the `verifier` module computes them again.

mod consensus;
mod ledgers;
mod messages;
mod proofs;

use curve25519_dalek::constants::EIGHT_TORSION;
use curve25519_dalek::edwards::CompressedEdwardsY;
use interbot::BotId;
use interbot::internal::wire::Codec;

use super::fixture::key;

/// Returns a point of the curve that has a component of order 8, and so is no member key (L-5).
fn mixed_order_key() -> BotId {
    let point = CompressedEdwardsY(*key(9).as_bytes())
        .decompress()
        .expect("a point");
    BotId::decode_exact(&(point + EIGHT_TORSION[1]).compress().0).expect("32 bytes")
}

/// Returns `bytes` with a zero byte appended.
fn padded(bytes: &[u8]) -> Vec<u8> {
    [bytes, &[0]].concat()
}
