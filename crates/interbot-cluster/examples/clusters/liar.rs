//! A controller that hands out another address than the asker's, to have the answers for itself.

use bytes::{Bytes, BytesMut};
use interbot::crypto::Pure;
use interbot::wire::{CborReader, CborWriter};
use interbot::{CommunityId, Identity};

const POLL: u64 = 94;
/// In an inquiry, behind the asker's id and its 16 bytes of address.
const PORT: usize = 48;

/// Alters each POLL, and signs it again, as `src/manual/cluster.md` says; other messages stay as they are.
pub(crate) fn alter(own: &Identity, network: &CommunityId, message: &Bytes) -> Bytes {
    let parts = |mut r: CborReader<'_>| {
        ((r.array()?, r.uint()?) == (4, POLL))
            .then_some(())
            .ok_or(interbot::wire::CborError::Range)?;
        Ok::<_, interbot::wire::CborError>((r.bytes()?.to_vec(), r.bytes()?.to_vec()))
    };
    let Ok((mut inquiry, signature)) = parts(CborReader::new(message)) else {
        return message.clone();
    };
    inquiry[PORT] ^= 1;
    let signed = [
        &b"interbot cluster poll 1\0"[..],
        network.as_bytes(),
        &inquiry,
        &signature,
    ]
    .concat();
    let again = own.signer(&Pure).sign(&signed);
    let mut out = BytesMut::new();
    CborWriter(&mut out)
        .array(4)
        .uint(POLL)
        .bytes(&inquiry)
        .bytes(&signature)
        .bytes(&again);
    out.freeze()
}
