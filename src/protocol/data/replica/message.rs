//! Messages about shared data, and their encoding.

use bytes::{Bytes, BytesMut};

use super::poll::{Claim, DataHead, Poll};
use crate::protocol::data::sync::MAX_SYNC;
use crate::protocol::data::{KeyId, ValueHash};
use crate::wire::number::data::{ANSWER, ASK, CLAIM, ENTRY, HERE, POLL, VALUE, WANT};
use crate::wire::{CborError, CborReader, CborWriter, FixedReader, LayoutError};

/// Most bytes of a message: 16 KiB, so that a value on a slow link holds up no post for long.
pub const MAX_DATA_MESSAGE: usize = 16 * 1024;
/// Most bytes of what a message carries, so that all of it stays below.
pub(super) const PAYLOAD: usize = MAX_DATA_MESSAGE - 256;

/// A message about shared data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataMessage {
    /// Where the sender's data stand: when a link opens, and when they changed by more than live entries.
    Here(DataHead),
    /// A new entry, live.
    Entry {
        /// Its signed header.
        header: Bytes,
        /// Its value; empty when it is inside the header, when there is none, and when it is to be asked for.
        value: Bytes,
    },
    /// Somebody asks everybody where their data stand.
    Poll(Poll),
    /// An answer to that, on its way back.
    Claim(Claim),
    /// A question of a comparison with the receiver.
    Ask(Bytes),
    /// An answer to such a question.
    Answer(Bytes),
    /// Asks for an entry's value.
    Want {
        /// The entry.
        entry: KeyId,
        /// The value's hash.
        value: ValueHash,
    },
    /// A part of a value; all follow each other, from the first.
    Value {
        /// The value's hash.
        value: ValueHash,
        /// Where the part begins.
        at: u32,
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
        if bytes.len() > MAX_DATA_MESSAGE {
            return Err(CborError::Range);
        }
        let mut r = CborReader::new(bytes);
        let (items, kind) = (r.array()?, r.uint()?);
        let message = match (kind, items) {
            (HERE, 2) => Self::Here(fixed(r.bytes()?, DataHead::read)?),
            (ENTRY, 3) => Self::Entry {
                header: bytes.slice_ref(r.bytes()?),
                value: bytes.slice_ref(r.bytes()?),
            },
            (POLL, 2) => Self::Poll(fixed(r.bytes()?, Poll::read)?),
            (CLAIM, 2) => Self::Claim(fixed(r.bytes()?, Claim::read)?),
            (ASK, 2) => Self::Ask(bytes.slice_ref(compared(&mut r)?)),
            (ANSWER, 2) => Self::Answer(bytes.slice_ref(compared(&mut r)?)),
            (WANT, 3) => Self::Want {
                entry: KeyId(*r.byte_array()?),
                value: ValueHash(*r.byte_array()?),
            },
            (VALUE, 4) => {
                let value = ValueHash(*r.byte_array()?);
                let at = u32::try_from(r.uint()?).map_err(|_| CborError::Range)?;
                Self::Value {
                    value,
                    at,
                    bytes: bytes.slice_ref(r.bytes()?),
                }
            }
            _ => return Err(CborError::Range),
        };
        r.end()?;
        Ok(message)
    }

    /// Writes the message at the end of `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Here(head) => w.array(2).uint(HERE).bytes(&head.to_bytes()),
            Self::Entry { header, value } => w.array(3).uint(ENTRY).bytes(header).bytes(value),
            Self::Poll(poll) => w.array(2).uint(POLL).bytes(&poll.to_bytes()),
            Self::Claim(claim) => w.array(2).uint(CLAIM).bytes(&claim.to_bytes()),
            Self::Ask(question) => w.array(2).uint(ASK).bytes(question),
            Self::Answer(answer) => w.array(2).uint(ANSWER).bytes(answer),
            Self::Want { entry, value } => w.array(3).uint(WANT).bytes(&entry.0).bytes(&value.0),
            Self::Value { value, at, bytes } => w
                .array(4)
                .uint(VALUE)
                .bytes(&value.0)
                .uint((*at).into())
                .bytes(bytes),
        };
    }
}

/// What stands in a fixed layout of its own.
fn fixed<T>(
    bytes: &[u8],
    read: impl FnOnce(&mut FixedReader<'_>) -> Result<T, LayoutError>,
) -> Result<T, CborError> {
    let mut r = FixedReader::new(bytes);
    let read = read(&mut r).map_err(|_| CborError::Range)?;
    r.end().map_or(Err(CborError::Range), |()| Ok(read))
}

/// A question or an answer of a comparison.
fn compared<'a>(r: &mut CborReader<'a>) -> Result<&'a [u8], CborError> {
    r.bytes().and_then(|bytes| {
        if (1..=MAX_SYNC).contains(&bytes.len()) {
            Ok(bytes)
        } else {
            Err(CborError::Range)
        }
    })
}
