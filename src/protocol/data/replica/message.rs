//! Wire messages of the data protocol and their CBOR encoding.

use bytes::{Bytes, BytesMut};

use super::root_query::{RootQuery, RootReport, RootSummary};
use crate::protocol::data::sync::MAX_SYNC_MESSAGE_LEN;
use crate::protocol::data::{TreeKey, ValueHash};
use crate::wire::number::data::{
    BLOB_FRAGMENT, BLOB_REQUEST, ENTRY, ROOT_QUERY, ROOT_REPORT, STATUS, SYNC_REQUEST,
    SYNC_RESPONSE,
};
use crate::wire::{CborError, CborReader, CborWriter, DecodeError, FixedReader};

/// Maximum length of an encoded data replication message (16 KiB). It keeps a large value on a slow
/// link from delaying broadcast posts for long.
pub const MAX_DATA_MESSAGE_LEN: usize = 16 * 1024;
/// Maximum length of a message's variable-size content, leaving room for the CBOR framing.
pub(super) const MAX_PAYLOAD_LEN: usize = MAX_DATA_MESSAGE_LEN - 256;

/// A message of the protocol that replicates the shared key-value store between neighbours.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataMessage {
    /// Announces the sender's Merkle root, when a link opens and after the root has changed.
    Status(RootSummary),
    /// Pushes a newly written key-value entry to a neighbour.
    Entry {
        /// The encoded [`SignedEntry`](crate::protocol::data::SignedEntry).
        signed: Bytes,
        /// The value of the pushed entry, if it is too long to be embedded in the entry itself.
        /// Empty if it is embedded, or if the receiver must request it separately.
        value: Bytes,
    },
    /// A flooded query that asks all members for their Merkle roots.
    RootQuery(RootQuery),
    /// A member's response to a flooded query, reporting its Merkle root. The response is routed
    /// back along the path that the query took.
    RootReport(RootReport),
    /// An encoded request from the initiator of a Merkle-tree sync session to the responder.
    SyncRequest(Bytes),
    /// An encoded response from the responder of a Merkle-tree sync session to the initiator.
    SyncResponse(Bytes),
    /// Requests an entry's blob: a value that is too long to be stored inline.
    BlobRequest {
        /// Merkle tree key of the entry that refers to the requested blob.
        entry: TreeKey,
        /// BLAKE3 hash of the requested blob.
        value: ValueHash,
    },
    /// Carries one fragment of a requested blob. Fragments are sent in order from offset 0.
    BlobFragment {
        /// Hash of the whole blob.
        value: ValueHash,
        /// Byte offset of this fragment in the blob.
        offset: u32,
        /// The bytes of this blob fragment, or empty if the sender does not have the blob.
        bytes: Bytes,
    },
}

impl DataMessage {
    /// Decodes a message without verifying its signatures.
    ///
    /// # Errors
    ///
    /// Returns [`CborError`] if `bytes` is longer than [`MAX_DATA_MESSAGE_LEN`] or is not a
    /// canonically encoded data message.
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        if bytes.len() > MAX_DATA_MESSAGE_LEN {
            return Err(CborError::OutOfRange);
        }
        let mut r = CborReader::new(bytes);
        let (items, kind) = (r.array()?, r.uint()?);
        let message = match (kind, items) {
            (STATUS, 2) => Self::Status(decode_fixed(r.bytes()?, RootSummary::decode)?),
            (ENTRY, 3) => Self::Entry {
                signed: bytes.slice_ref(r.bytes()?),
                value: bytes.slice_ref(r.bytes()?),
            },
            (ROOT_QUERY, 2) => Self::RootQuery(decode_fixed(r.bytes()?, RootQuery::decode)?),
            (ROOT_REPORT, 2) => Self::RootReport(decode_fixed(r.bytes()?, RootReport::decode)?),
            (SYNC_REQUEST, 2) => Self::SyncRequest(bytes.slice_ref(read_sync_message(&mut r)?)),
            (SYNC_RESPONSE, 2) => Self::SyncResponse(bytes.slice_ref(read_sync_message(&mut r)?)),
            (BLOB_REQUEST, 3) => Self::BlobRequest {
                entry: TreeKey(*r.byte_array()?),
                value: ValueHash(*r.byte_array()?),
            },
            (BLOB_FRAGMENT, 4) => {
                let value = ValueHash(*r.byte_array()?);
                let offset = u32::try_from(r.uint()?).map_err(|_| CborError::OutOfRange)?;
                Self::BlobFragment {
                    value,
                    offset,
                    bytes: bytes.slice_ref(r.bytes()?),
                }
            }
            _ => return Err(CborError::OutOfRange),
        };
        r.end()?;
        Ok(message)
    }

    /// Appends the message's canonical encoding to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Status(summary) => w.array(2).uint(STATUS).bytes(&summary.to_bytes()),
            Self::Entry { signed, value } => w.array(3).uint(ENTRY).bytes(signed).bytes(value),
            Self::RootQuery(query) => w.array(2).uint(ROOT_QUERY).bytes(&query.to_bytes()),
            Self::RootReport(report) => w.array(2).uint(ROOT_REPORT).bytes(&report.to_bytes()),
            Self::SyncRequest(request) => w.array(2).uint(SYNC_REQUEST).bytes(request),
            Self::SyncResponse(response) => w.array(2).uint(SYNC_RESPONSE).bytes(response),
            Self::BlobRequest { entry, value } => w
                .array(3)
                .uint(BLOB_REQUEST)
                .bytes(&entry.0)
                .bytes(&value.0),
            Self::BlobFragment {
                value,
                offset,
                bytes,
            } => w
                .array(4)
                .uint(BLOB_FRAGMENT)
                .bytes(&value.0)
                .uint((*offset).into())
                .bytes(bytes),
        };
    }
}

/// Decodes a fixed-layout structure that must fill `bytes` exactly.
fn decode_fixed<T>(
    bytes: &[u8],
    read: impl FnOnce(&mut FixedReader<'_>) -> Result<T, DecodeError>,
) -> Result<T, CborError> {
    let mut r = FixedReader::new(bytes);
    let value = read(&mut r).map_err(|_| CborError::OutOfRange)?;
    r.end().map_err(|_| CborError::OutOfRange)?;
    Ok(value)
}

/// Reads the byte string of a sync request or response, and checks its length.
fn read_sync_message<'a>(r: &mut CborReader<'a>) -> Result<&'a [u8], CborError> {
    let bytes = r.bytes()?;
    if !(1..=MAX_SYNC_MESSAGE_LEN).contains(&bytes.len()) {
        return Err(CborError::OutOfRange);
    }
    Ok(bytes)
}
