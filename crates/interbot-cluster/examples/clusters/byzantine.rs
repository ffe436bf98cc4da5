//! A simulated attack: a Byzantine cluster controller alters the requester's address in public key
//! lookups, so that the members' votes do not reach the requester.

use bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::wire::{CborReader, CborWriter};
use interbot::{CommunityId, Identity};

const POLL: u64 = 94;
/// The byte offset of the port in an encoded key lookup request, after the requester's id and its
/// 16-byte IP address.
const PORT_OFFSET: usize = 48;

/// Decodes a POLL message, which asks cluster members to vote on a public key lookup. Returns the
/// lookup request and the requester's signature, or `None` for any other message.
fn read_poll(message: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut r = CborReader::new(message);
    if (r.array().ok()?, r.uint().ok()?) != (4, POLL) {
        return None;
    }
    Some((r.bytes().ok()?.to_vec(), r.bytes().ok()?.to_vec()))
}

/// Tampers with a public key lookup that the controller forwards (POLL), by changing the
/// requester's port and signing the message again (G-24). Returns other messages unchanged.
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
