//! Wire messages of the data protocol and their CBOR encoding.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::query_messages::{RootQuery, RootReport, RootSummary};
use crate::identity::BotId;
use crate::protocol::data::sync::MAX_SYNC_MESSAGE_LEN;
use crate::protocol::data::{Quota, ValueHash};
use crate::wire::number::data::{
    BACKLOG, BLOB_REQUEST, BLOBS, ENTRY, MUTE, QUOTA, ROOT_QUERY, ROOT_REPORT, STATUS,
    SYNC_REQUEST, SYNC_RESPONSE,
};
use crate::wire::{CborError, CborReader, CborWriter, Codec};

/// Maximum length of an encoded data replication message (16 KiB). It keeps a large value on a slow
/// link from delaying broadcast posts for long.
pub(crate) const MAX_DATA_MESSAGE_LEN: usize = 16 * 1024;
/// Maximum length of a message's variable-size content, leaving room for the CBOR framing.
pub(super) const MAX_PAYLOAD_LEN: usize = MAX_DATA_MESSAGE_LEN - 256;
/// Maximum number of hashes in one blob request.
pub(super) const MAX_BLOBS_PER_REQUEST: usize = MAX_PAYLOAD_LEN / 32;
/// Maximum number of blob fragments in one message.
pub(super) const MAX_FRAGMENTS_PER_MESSAGE: usize = 64;

/// A part of a blob, or the statement that the sender does not have the blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobFragment {
    /// BLAKE3 hash of the whole blob.
    pub hash: ValueHash,
    /// Byte offset of this fragment in the blob.
    pub offset: u32,
    /// The bytes of the fragment, or empty if the sender does not have the blob.
    pub bytes: Bytes,
}

/// A message of the protocol that replicates the shared key-value store between neighbours.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataMessage {
    /// Announces the sender's Merkle root, when a link opens and after the root has changed.
    Status(RootSummary),
    /// Like [`Status`](Self::Status), and says that the sender has entries that it has not pushed.
    /// The receiver fetches them in a sync session.
    Backlog(RootSummary),
    /// Asks the neighbour to stop or resume pushing the entries of one author.
    Mute {
        /// The author of the entries.
        author: BotId,
        /// `true` to stop, and `false` to resume.
        is_muted: bool,
    },
    /// Pushes a newly written entry to a neighbour.
    Entry {
        /// The encoded [`SignedEntry`](crate::protocol::data::SignedEntry).
        signed: Bytes,
        /// The value of the pushed entry, if it is too long to be embedded in the entry itself.
        /// Empty if it is embedded, or if the receiver must request it separately.
        value: Bytes,
    },
    /// A query that asks all members for their roots.
    RootQuery(RootQuery),
    /// A member's response to a query, reporting its root. The response is routed back along the
    /// path that the query took.
    RootReport(RootReport),
    /// An encoded request from the initiator of a Merkle-tree sync session to the responder.
    SyncRequest(Bytes),
    /// An encoded response from the responder of a Merkle-tree sync session to the initiator.
    SyncResponse(Bytes),
    /// Requests 1 to 504 blobs by their hashes.
    BlobRequest(Vec<ValueHash>),
    /// Carries 1 to 64 fragments of requested blobs.
    Blobs(Vec<BlobFragment>),
    /// Announces the quota in the sender's configuration, if the member list is fixed.
    Quota(Quota),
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

        // A message is a CBOR array of its kind and its fields. `items` includes the kind.
        let mut r = CborReader::new(bytes);
        let items = r.array()?;
        let kind = r.uint()?;
        let message = match (kind, items) {
            (STATUS, 2) => Self::Status(decode_fixed(r.bytes()?)?),
            (BACKLOG, 2) => Self::Backlog(decode_fixed(r.bytes()?)?),
            (MUTE, 3) => Self::Mute {
                author: decode_fixed(r.bytes()?)?,
                is_muted: match r.uint()? {
                    0 => false,
                    1 => true,
                    _ => return Err(CborError::OutOfRange),
                },
            },
            (ENTRY, 3) => Self::Entry {
                signed: bytes.slice_ref(r.bytes()?),
                value: bytes.slice_ref(r.bytes()?),
            },
            (ROOT_QUERY, 2) => Self::RootQuery(decode_fixed(r.bytes()?)?),
            (ROOT_REPORT, 2) => Self::RootReport(decode_fixed(r.bytes()?)?),
            (SYNC_REQUEST, 2) => Self::SyncRequest(bytes.slice_ref(read_sync_message(&mut r)?)),
            (SYNC_RESPONSE, 2) => Self::SyncResponse(bytes.slice_ref(read_sync_message(&mut r)?)),
            (QUOTA, 3) => Self::Quota(Quota::new(r.uint()?, r.uint()?)),
            (BLOB_REQUEST, 2) => Self::BlobRequest(read_hashes(&mut r)?),
            // The kind is followed by three items for each fragment, of which there is at least
            // one.
            (BLOBS, 4..) => Self::Blobs(read_fragments(&mut r, bytes, items - 1)?),
            _ => return Err(CborError::OutOfRange),
        };
        r.end()?;
        Ok(message)
    }

    /// Appends the message's canonical encoding to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Status(summary) => w.array(2).uint(STATUS).bytes(&summary.encoded()),
            Self::Backlog(summary) => w.array(2).uint(BACKLOG).bytes(&summary.encoded()),
            Self::Mute { author, is_muted } => w
                .array(3)
                .uint(MUTE)
                .bytes(author.as_bytes())
                .uint((*is_muted).into()),
            Self::Entry { signed, value } => w.array(3).uint(ENTRY).bytes(signed).bytes(value),
            Self::RootQuery(query) => w.array(2).uint(ROOT_QUERY).bytes(&query.encoded()),
            Self::RootReport(report) => w.array(2).uint(ROOT_REPORT).bytes(&report.encoded()),
            Self::SyncRequest(request) => w.array(2).uint(SYNC_REQUEST).bytes(request),
            Self::SyncResponse(response) => w.array(2).uint(SYNC_RESPONSE).bytes(response),
            Self::Quota(quota) => w
                .array(3)
                .uint(QUOTA)
                .uint(quota.max_entries)
                .uint(quota.max_bytes),
            Self::BlobRequest(hashes) => {
                let hashes: Vec<u8> = hashes.iter().flat_map(|hash| hash.0).collect();
                w.array(2).uint(BLOB_REQUEST).bytes(&hashes)
            }
            Self::Blobs(fragments) => {
                w.array(1 + 3 * fragments.len() as u64).uint(BLOBS);
                for fragment in fragments {
                    w.bytes(&fragment.hash.0)
                        .uint(fragment.offset.into())
                        .bytes(&fragment.bytes);
                }
                &mut w
            }
        };
    }
}

/// Decodes a fixed layout that must fill `bytes` exactly.
fn decode_fixed<T: Codec>(bytes: &[u8]) -> Result<T, CborError> {
    T::decode_exact(bytes).map_err(|_| CborError::OutOfRange)
}

/// Reads the byte string of a sync request or response, and checks its length.
fn read_sync_message<'a>(r: &mut CborReader<'a>) -> Result<&'a [u8], CborError> {
    let bytes = r.bytes()?;
    if !(1..=MAX_SYNC_MESSAGE_LEN).contains(&bytes.len()) {
        return Err(CborError::OutOfRange);
    }
    Ok(bytes)
}

/// Reads the concatenated hashes of a blob request.
fn read_hashes(r: &mut CborReader<'_>) -> Result<Vec<ValueHash>, CborError> {
    match r.bytes()?.as_chunks() {
        (hashes, []) if (1..=MAX_BLOBS_PER_REQUEST).contains(&hashes.len()) => {
            Ok(hashes.iter().copied().map(ValueHash).collect())
        }
        _ => Err(CborError::OutOfRange),
    }
}

/// Reads `items` array items as blob fragments, which share the buffer `message`.
fn read_fragments(
    r: &mut CborReader<'_>,
    message: &Bytes,
    items: u64,
) -> Result<Vec<BlobFragment>, CborError> {
    if !items.is_multiple_of(3) || items / 3 > MAX_FRAGMENTS_PER_MESSAGE as u64 {
        return Err(CborError::OutOfRange);
    }

    let mut fragments = Vec::new();
    for _ in 0..items / 3 {
        let hash = ValueHash(*r.byte_array()?);
        let offset = u32::try_from(r.uint()?).map_err(|_| CborError::OutOfRange)?;
        let bytes = message.slice_ref(r.bytes()?);
        if bytes.len() > MAX_PAYLOAD_LEN {
            return Err(CborError::OutOfRange);
        }
        fragments.push(BlobFragment {
            hash,
            offset,
            bytes,
        });
    }
    Ok(fragments)
}
