//! Messages about the spreading of live messages: GRAFT, PRUNE and TOLD.

use alloc::vec::Vec;
use core::fmt;

use bytes::BytesMut;
use smallvec::SmallVec;

use crate::wire::number::spread::{GRAFT, PRUNE, TOLD};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most names in one message: half a kilobyte.
pub const MAX_IDS: usize = 64;

/// The short name of a signed live message: the first 8 bytes of its signature.
///
/// They cost nothing to find, and are those of a random point: nobody can make a message that has the name of another one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(u64);

impl MessageId {
    /// As many bytes of the signature are the name.
    pub const LEN: usize = 8;

    /// The name of the message with this signature.
    #[must_use]
    pub fn from_signature(signature: &[u8; 64]) -> Self {
        signature
            .first_chunk()
            .map_or(Self(0), |first| Self(u64::from_be_bytes(*first)))
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// How often the ends of a link made it eager or lazy: of two changes the later one holds, and of two at once the graft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ModeVersion(pub u32);

/// A message about the spreading of others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlumtreeMessage {
    /// The link is eager from now on; and the sender lacks these.
    Graft {
        /// The change.
        version: ModeVersion,
        /// At most [`MAX_NAMES`]; may be empty.
        ids: Vec<MessageId>,
    },
    /// The link is lazy from now on.
    Prune {
        /// The change.
        version: ModeVersion,
        /// The message that came twice, if the sender had sent it on this link too.
        duplicate: Option<MessageId>,
    },
    /// The sender has these. The first message on a link is one, perhaps without names: whoever never sends it knows only
    /// the live messages themselves.
    IHave {
        /// At most [`MAX_NAMES`].
        ids: SmallVec<[MessageId; 2]>,
    },
}

impl PlumtreeMessage {
    /// Reads a message in its one encoding.
    ///
    /// # Errors
    /// [`CborError`], also for a message of another kind.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (3, GRAFT) => Self::Graft {
                version: read_version(&mut r)?,
                ids: read_ids(&mut r)?,
            },
            (3, PRUNE) => Self::Prune {
                version: read_version(&mut r)?,
                duplicate: read_optional_id(&mut r)?,
            },
            (2, TOLD) => Self::IHave {
                ids: read_ids(&mut r)?,
            },
            _ => return Err(CborError::OutOfRange),
        };
        r.end()?;
        Ok(message)
    }

    /// Writes the message at the end of `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Graft { version, ids } => w
                .array(3)
                .uint(GRAFT)
                .uint(version.0.into())
                .bytes(&concat_ids(ids)),
            Self::Prune { version, duplicate } => w
                .array(3)
                .uint(PRUNE)
                .uint(version.0.into())
                .bytes(&concat_ids(duplicate.as_slice())),
            Self::IHave { ids } => w.array(2).uint(TOLD).bytes(&concat_ids(ids)),
        };
    }
}

fn read_version(r: &mut CborReader<'_>) -> Result<ModeVersion, CborError> {
    u32::try_from(r.uint()?)
        .map(ModeVersion)
        .map_err(|_| CborError::OutOfRange)
}

fn read_optional_id(r: &mut CborReader<'_>) -> Result<Option<MessageId>, CborError> {
    match read_ids::<Vec<_>>(r)?[..] {
        [] => Ok(None),
        [id] => Ok(Some(id)),
        _ => Err(CborError::OutOfRange),
    }
}

fn read_ids<Names: FromIterator<MessageId>>(r: &mut CborReader<'_>) -> Result<Names, CborError> {
    let (ids, rest) = r.bytes()?.as_chunks();
    if rest.is_empty() && ids.len() <= MAX_IDS {
        Ok(ids
            .iter()
            .map(|id| MessageId(u64::from_be_bytes(*id)))
            .collect())
    } else {
        Err(CborError::OutOfRange)
    }
}

fn concat_ids(ids: &[MessageId]) -> SmallVec<[u8; 16]> {
    ids.iter().flat_map(|id| id.0.to_be_bytes()).collect()
}
