//! Messages about shared data, and their encoding.

use bytes::{Bytes, BytesMut};

use super::root_query::{RootQuery, RootReport, RootSummary};
use crate::protocol::data::sync::MAX_SYNC_MESSAGE_LEN;
use crate::protocol::data::{TreeKey, ValueHash};
use crate::wire::number::data::{ANSWER, ASK, CLAIM, ENTRY, HERE, POLL, VALUE, WANT};
use crate::wire::{CborError, CborReader, CborWriter, DecodeError, FixedReader};

/// Most bytes of a message: 16 KiB, so that a value on a slow link holds up no post for long.
pub const MAX_DATA_MESSAGE_LEN: usize = 16 * 1024;
/// Most bytes of what a message carries, so that all of it stays below.
pub(super) const MAX_PAYLOAD_LEN: usize = MAX_DATA_MESSAGE_LEN - 256;

/// A message about shared data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataMessage {
    /// Where the sender's data stand: when a link opens, and when they changed by more than live entries.
    Status(RootSummary),
    /// A new entry, live.
    Entry {
        /// Its signed header.
        signed: Bytes,
        /// Its value; empty when it is inside the header, when there is none, and when it is to be asked for.
        value: Bytes,
    },
    /// Somebody asks everybody where their data stand.
    RootQuery(RootQuery),
    /// An answer to that, on its way back.
    RootReport(RootReport),
    /// A question of a comparison with the receiver.
    SyncRequest(Bytes),
    /// An answer to such a question.
    SyncResponse(Bytes),
    /// Asks for an entry's value.
    BlobRequest {
        /// The entry.
        entry: TreeKey,
        /// The value's hash.
        value: ValueHash,
    },
    /// A part of a value; all follow each other, from the first.
    BlobFragment {
        /// The value's hash.
        value: ValueHash,
        /// Where the part begins.
        offset: u32,
        /// The part; empty when the sender does not have the value.
        bytes: Bytes,
    },
}

impl DataMessage {
    /// Reads a message in its one encoding. Signatures are checked later.
    ///
    /// # Errors
    /// [`CborError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        if bytes.len() > MAX_DATA_MESSAGE_LEN {
            return Err(CborError::OutOfRange);
        }
        let mut r = CborReader::new(bytes);
        let (items, kind) = (r.array()?, r.uint()?);
        let message = match (kind, items) {
            (HERE, 2) => Self::Status(decode_fixed(r.bytes()?, RootSummary::decode)?),
            (ENTRY, 3) => Self::Entry {
                signed: bytes.slice_ref(r.bytes()?),
                value: bytes.slice_ref(r.bytes()?),
            },
            (POLL, 2) => Self::RootQuery(decode_fixed(r.bytes()?, RootQuery::decode)?),
            (CLAIM, 2) => Self::RootReport(decode_fixed(r.bytes()?, RootReport::decode)?),
            (ASK, 2) => Self::SyncRequest(bytes.slice_ref(read_sync_message(&mut r)?)),
            (ANSWER, 2) => Self::SyncResponse(bytes.slice_ref(read_sync_message(&mut r)?)),
            (WANT, 3) => Self::BlobRequest {
                entry: TreeKey(*r.byte_array()?),
                value: ValueHash(*r.byte_array()?),
            },
            (VALUE, 4) => {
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

    /// Writes the message at the end of `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Status(summary) => w.array(2).uint(HERE).bytes(&summary.to_bytes()),
            Self::Entry { signed, value } => w.array(3).uint(ENTRY).bytes(signed).bytes(value),
            Self::RootQuery(query) => w.array(2).uint(POLL).bytes(&query.to_bytes()),
            Self::RootReport(report) => w.array(2).uint(CLAIM).bytes(&report.to_bytes()),
            Self::SyncRequest(request) => w.array(2).uint(ASK).bytes(request),
            Self::SyncResponse(response) => w.array(2).uint(ANSWER).bytes(response),
            Self::BlobRequest { entry, value } => {
                w.array(3).uint(WANT).bytes(&entry.0).bytes(&value.0)
            }
            Self::BlobFragment {
                value,
                offset,
                bytes,
            } => w
                .array(4)
                .uint(VALUE)
                .bytes(&value.0)
                .uint((*offset).into())
                .bytes(bytes),
        };
    }
}

/// What stands in a fixed layout of its own.
fn decode_fixed<T>(
    bytes: &[u8],
    read: impl FnOnce(&mut FixedReader<'_>) -> Result<T, DecodeError>,
) -> Result<T, CborError> {
    let mut r = FixedReader::new(bytes);
    let read = read(&mut r).map_err(|_| CborError::OutOfRange)?;
    r.end().map_or(Err(CborError::OutOfRange), |()| Ok(read))
}

/// A question or an answer of a comparison.
fn read_sync_message<'a>(r: &mut CborReader<'a>) -> Result<&'a [u8], CborError> {
    r.bytes().and_then(|bytes| {
        if (1..=MAX_SYNC_MESSAGE_LEN).contains(&bytes.len()) {
            Ok(bytes)
        } else {
            Err(CborError::OutOfRange)
        }
    })
}
