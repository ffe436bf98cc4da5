//! Forged messages for the fuzz targets that test Merkle tree sync.

use sha2::{Digest, Sha256};

/// Forges a response to the sync `request`: the request's truncated hash, which makes the initiator
/// match the two, followed by `bytes`.
pub fn response_to(request: &[u8], bytes: &[u8]) -> Vec<u8> {
    let hash = Sha256::digest(request);
    [&hash[..4], bytes].concat()
}
