//! Plumtree's control messages (GRAFT, PRUNE and IHAVE) and their encoding.

use alloc::vec::Vec;
use core::fmt;

use bytes::BytesMut;
use smallvec::SmallVec;

use crate::wire::number::plumtree::{GRAFT, IHAVE, PRUNE};
use crate::wire::{CborError, CborReader, CborWriter};

/// Maximum number of message ids in one GRAFT or IHAVE.
pub(crate) const MAX_IDS: usize = 64;

/// Identifier of a broadcast message: the first 8 bytes of its signature.
///
/// The bytes come from the pseudorandom point R of the Ed25519 signature, so the id needs no extra
/// hashing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(u64);

impl MessageId {
    /// Length of an encoded message id in bytes.
    pub const LEN: usize = 8;

    /// Returns the id of the broadcast message that has this signature.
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

/// A counter that increases whenever a Plumtree link switches between eager and lazy, so that both
/// peers agree on which switch is the latest (S-4).
///
/// The change with the greater version wins. If the versions are equal, GRAFT wins over PRUNE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ModeVersion(pub u32);

/// A Plumtree control message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlumtreeMessage {
    /// Plumtree's GRAFT message, which makes the link eager (it carries full messages) and requests
    /// missing messages.
    Graft {
        /// The link's mode counter, by which the two peers order concurrent mode changes. The
        /// sender increments it only if the link was lazy.
        version: ModeVersion,
        /// Ids of the requested messages: at most `MAX_IDS`, possibly none.
        ids: Vec<MessageId>,
    },
    /// Plumtree's PRUNE message, which makes the link lazy (it carries only message ids).
    Prune {
        /// The link's mode counter, incremented for this switch to lazy push, by which the two
        /// peers order concurrent mode changes.
        version: ModeVersion,
    },
    /// IHAVE: announces messages that the sender can supply.
    ///
    /// The first control message on a link is an IHAVE, possibly empty. A peer that never sends a
    /// control message is assumed to support only flooding (S-1).
    IHave {
        /// Ids of the announced messages: at most `MAX_IDS`.
        ids: SmallVec<MessageId, 2>,
    },
}

impl PlumtreeMessage {
    /// Decodes a canonically encoded Plumtree control message.
    ///
    /// # Errors
    ///
    /// Returns [`CborError`] if `bytes` is malformed or is another kind of message.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (3, GRAFT) => Self::Graft {
                version: read_version(&mut r)?,
                ids: read_ids(&mut r)?,
            },
            (2, PRUNE) => Self::Prune {
                version: read_version(&mut r)?,
            },
            (2, IHAVE) => Self::IHave {
                ids: read_ids(&mut r)?,
            },
            _ => return Err(CborError::OutOfRange),
        };
        r.end()?;
        Ok(message)
    }

    /// Appends the encoded control message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Graft { version, ids } => w
                .array(3)
                .uint(GRAFT)
                .uint(version.0.into())
                .bytes(&concat_ids(ids)),
            Self::Prune { version } => w.array(2).uint(PRUNE).uint(version.0.into()),
            Self::IHave { ids } => w.array(2).uint(IHAVE).bytes(&concat_ids(ids)),
        };
    }
}

fn read_version(r: &mut CborReader<'_>) -> Result<ModeVersion, CborError> {
    u32::try_from(r.uint()?)
        .map(ModeVersion)
        .map_err(|_| CborError::OutOfRange)
}

fn read_ids<Ids: FromIterator<MessageId>>(r: &mut CborReader<'_>) -> Result<Ids, CborError> {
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

fn concat_ids(ids: &[MessageId]) -> SmallVec<u8, 16> {
    ids.iter().flat_map(|id| id.0.to_be_bytes()).collect()
}
