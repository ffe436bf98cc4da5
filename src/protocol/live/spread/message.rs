//! Messages about the spreading of live messages: GRAFT, PRUNE and TOLD.

use alloc::vec::Vec;
use core::fmt;

use bytes::BytesMut;
use smallvec::SmallVec;

use crate::wire::number::spread::{GRAFT, PRUNE, TOLD};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most names in one message: half a kilobyte.
pub const MAX_NAMES: usize = 64;

/// The short name of a signed live message: the first 8 bytes of its signature.
///
/// They cost nothing to find, and are those of a random point: nobody can make a message that has the name of another one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LiveName(u64);

impl LiveName {
    /// As many bytes of the signature are the name.
    pub const LEN: usize = 8;

    /// The name of the message with this signature.
    #[must_use]
    pub fn of(signature: &[u8; 64]) -> Self {
        signature
            .first_chunk()
            .map_or(Self(0), |first| Self(u64::from_be_bytes(*first)))
    }
}

impl fmt::Debug for LiveName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// How often the ends of a link made it eager or lazy: of two changes the later one holds, and of two at once the graft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Turn(pub u32);

/// A message about the spreading of others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpreadMessage {
    /// The link is eager from now on; and the sender lacks these.
    Graft {
        /// The change.
        turn: Turn,
        /// At most [`MAX_NAMES`]; may be empty.
        names: Vec<LiveName>,
    },
    /// The link is lazy from now on.
    Prune {
        /// The change.
        turn: Turn,
        /// The message that came twice, if the sender had sent it on this link too.
        twice: Option<LiveName>,
    },
    /// The sender has these. The first message on a link is one, perhaps without names: whoever never sends it knows only
    /// the live messages themselves.
    Told {
        /// At most [`MAX_NAMES`].
        names: SmallVec<[LiveName; 2]>,
    },
}

impl SpreadMessage {
    /// Reads a message in its one encoding.
    ///
    /// # Errors
    /// [`CborError`], also for a message of another kind.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let message = match (r.array()?, r.uint()?) {
            (3, GRAFT) => Self::Graft {
                turn: turn(&mut r)?,
                names: names(&mut r)?,
            },
            (3, PRUNE) => Self::Prune {
                turn: turn(&mut r)?,
                twice: one_name(&mut r)?,
            },
            (2, TOLD) => Self::Told {
                names: names(&mut r)?,
            },
            _ => return Err(CborError::Range),
        };
        r.end()?;
        Ok(message)
    }

    /// Writes the message at the end of `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Graft { turn, names } => w
                .array(3)
                .uint(GRAFT)
                .uint(turn.0.into())
                .bytes(&joined(names)),
            Self::Prune { turn, twice } => w
                .array(3)
                .uint(PRUNE)
                .uint(turn.0.into())
                .bytes(&joined(twice.as_slice())),
            Self::Told { names } => w.array(2).uint(TOLD).bytes(&joined(names)),
        };
    }
}

fn turn(r: &mut CborReader<'_>) -> Result<Turn, CborError> {
    u32::try_from(r.uint()?)
        .map(Turn)
        .map_err(|_| CborError::Range)
}

fn one_name(r: &mut CborReader<'_>) -> Result<Option<LiveName>, CborError> {
    match names::<Vec<_>>(r)?[..] {
        [] => Ok(None),
        [name] => Ok(Some(name)),
        _ => Err(CborError::Range),
    }
}

fn names<Names: FromIterator<LiveName>>(r: &mut CborReader<'_>) -> Result<Names, CborError> {
    let (names, rest) = r.bytes()?.as_chunks();
    if rest.is_empty() && names.len() <= MAX_NAMES {
        Ok(names
            .iter()
            .map(|name| LiveName(u64::from_be_bytes(*name)))
            .collect())
    } else {
        Err(CborError::Range)
    }
}

fn joined(names: &[LiveName]) -> SmallVec<[u8; 16]> {
    names.iter().flat_map(|name| name.0.to_be_bytes()).collect()
}
