//! A controller that hands out another address than the asker's, to have the answers for itself.

use bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::wire::{CborReader, CborWriter};
use interbot::{CommunityId, Identity};

const POLL: u64 = 94;
/// In an inquiry, behind the asker's id and its 16 bytes of address.
const PORT_OFFSET: usize = 48;

/// Alters each POLL, and signs it again, as `src/manual/cluster.md` says; other messages stay as they are.
pub(crate) fn alter(identity: &Identity, network: &CommunityId, message: &Bytes) -> Bytes {
    let parts = |mut r: CborReader<'_>| {
        ((r.array()?, r.uint()?) == (4, POLL))
            .then_some(())
            .ok_or(interbot::wire::CborError::OutOfRange)?;
        Ok::<_, interbot::wire::CborError>((r.bytes()?.to_vec(), r.bytes()?.to_vec()))
    };
    let Ok((mut lookup, signature)) = parts(CborReader::new(message)) else {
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
