//! A Byzantine cluster controller that alters the requester's address in public key lookups, so
//! that the members' ballots do not reach the requester.

use bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::wire::{CborReader, CborWriter};
use interbot::{CommunityId, Identity};

const POLL: u64 = 94;
/// The byte offset of the port in an encoded key lookup request, after the requester's id and its
/// 16-byte IP address.
const PORT_OFFSET: usize = 48;

/// Returns the key lookup request and the requester's signature if `message` is a POLL message.
fn read_poll(message: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut r = CborReader::new(message);
    if (r.array().ok()?, r.uint().ok()?) != (4, POLL) {
        return None;
    }
    Some((r.bytes().ok()?.to_vec(), r.bytes().ok()?.to_vec()))
}

/// Changes the requester's port in a POLL message (a forwarded key lookup) and signs it again
/// (G-24). Returns other messages unchanged.
pub(crate) fn alter(identity: &Identity, network: &CommunityId, message: &Bytes) -> Bytes {
    let Some((mut lookup, signature)) = read_poll(message) else {
        return message.clone();
    };
    lookup[PORT_OFFSET] ^= 1;
    let signed = [
        &b"interbot cluster poll 1\0"[..],
        network.as_bytes(),
        &lookup,
        &signature,
    ]
    .concat();
    let forged_signature = identity.signer(&RustCrypto).sign(&signed);
    let mut out = BytesMut::new();
    CborWriter(&mut out)
        .array(4)
        .uint(POLL)
        .bytes(&lookup)
        .bytes(&signature)
        .bytes(&forged_signature);
    out.freeze()
}
