//! The bytes of questions and answers.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{Found, MAX_SYNC, Overview, SyncSide};
use crate::crypto::sha256;
use crate::protocol::data::KeyId;
use crate::protocol::data::tree::{Label, Prefix, SketchShape, Spot, TreeEntry};
use crate::wire::{FixedReader, LayoutError};

/// What an answer names its question by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tag(pub(super) [u8; 4]);

impl Tag {
    pub(super) fn of(bytes: &[u8]) -> Self {
        let [a, b, c, d, ..] = sha256(&[bytes]);
        Self([a, b, c, d])
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SyncQuestion {
    /// This is a sketch of a part with so many entries: what differs? Without cells: what is in it?
    Compare {
        part: Prefix,
        count: u32,
        cells: Vec<u64>,
    },
    /// Not a question: entries for the holder, as [`pack`] writes them.
    Give(Bytes),
}

const COMPARE: u8 = 1;
const GIVE: u8 = 2;

impl SyncQuestion {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Compare { part, count, cells } => {
                out.extend([COMPARE, part.bits() as u8]);
                out.extend(&part.first().0[..usize::from(part.bits().div_ceil(8))]);
                out.extend(count.to_be_bytes());
                out.extend(cells.iter().flat_map(|cell| cell.to_be_bytes()));
            }
            Self::Give(entries) => {
                out.push(GIVE);
                out.extend(entries);
            }
        }
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, LayoutError> {
        let mut r = FixedReader::new(bytes);
        Ok(match r.u8()? {
            COMPARE => {
                let (part, count, cells) = (part(&mut r)?, r.u32()?, cells(r)?);
                // All of a smaller part is one spot.
                if part.bits() >= 32 && !cells.is_empty() {
                    return Err(LayoutError);
                }
                Self::Compare { part, count, cells }
            }
            GIVE => Self::Give(Bytes::copy_from_slice(r.rest())),
            _ => return Err(LayoutError),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SyncAnswer {
    /// It differs too much to be told; this is how many entries there are.
    Many { count: u32 },
    /// The same about everything, with what tells how much differs.
    Overview { label: Label, overview: Overview },
    /// What makes the asker's part into one with this label: without the first, with the others, as [`pack`] writes them.
    Difference {
        label: Label,
        lacking: Vec<Spot>,
        entries: Bytes,
    },
}

const MANY: u8 = 1;
const OVERVIEW: u8 = 2;
const DIFFERENCE: u8 = 3;

impl SyncAnswer {
    /// Writes the answer to the question with this tag.
    pub(super) fn encode(&self, question: Tag) -> Bytes {
        let mut out = question.0.to_vec();
        match self {
            Self::Many { count } => {
                out.push(MANY);
                out.extend(count.to_be_bytes());
            }
            Self::Overview { label, overview } => {
                out.push(OVERVIEW);
                out.extend(label.0);
                out.extend(overview);
            }
            Self::Difference {
                label,
                lacking,
                entries,
            } => {
                out.push(DIFFERENCE);
                out.extend(label.0);
                out.push(lacking.len() as u8);
                out.extend(lacking.iter().flat_map(|spot| spot.0.to_be_bytes()));
                out.extend(entries);
            }
        }
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(Tag, Self), LayoutError> {
        let mut r = FixedReader::new(bytes);
        let question = Tag(*r.array()?);
        let answer = match r.u8()? {
            MANY => Self::Many { count: r.u32()? },
            OVERVIEW => Self::Overview {
                label: Label(*r.array()?),
                overview: *r.array()?,
            },
            DIFFERENCE => {
                let (label, count) = (Label(*r.array()?), r.u8()?);
                let lacking = (0..count)
                    .map(|_| r.u32().map(Spot))
                    .collect::<Result<Vec<_>, _>>()?;
                if !lacking.is_sorted_by(|a, b| a < b) {
                    return Err(LayoutError);
                }
                let entries = Bytes::copy_from_slice(r.rest());
                return Ok((
                    question,
                    Self::Difference {
                        label,
                        lacking,
                        entries,
                    },
                ));
            }
            _ => return Err(LayoutError),
        };
        r.end()?;
        Ok((question, answer))
    }
}

/// Writes the signed headers of entries one after the other, at most so many bytes; nothing when they are more.
pub(super) fn pack(side: &impl SyncSide, entries: &[TreeEntry], most: usize) -> Option<Bytes> {
    let mut bytes = Vec::new();
    for header in entries.iter().filter_map(|entry| side.header(entry)) {
        bytes.extend(header);
        if bytes.len() > most {
            return None;
        }
    }
    Some(bytes.into())
}

/// Reads them.
pub(super) fn unpack(side: &impl SyncSide, mut headers: &[u8]) -> Result<Vec<Found>, LayoutError> {
    let mut found = Vec::new();
    while !headers.is_empty() {
        let first = side.read_first(headers).ok_or(LayoutError)?;
        headers = &headers[first.header.len()..];
        found.push(first);
    }
    Ok(found)
}

/// Gives entries, as many as possible at once.
pub(super) fn give(side: &impl SyncSide, entries: &[TreeEntry], out: &mut Vec<Bytes>) {
    let mut headers = Vec::new();
    for header in entries.iter().filter_map(|entry| side.header(entry)) {
        if 1 + headers.len() + header.len() > MAX_SYNC {
            out.push(SyncQuestion::Give(core::mem::take(&mut headers).into()).encode());
        }
        headers.extend(header);
    }
    if !headers.is_empty() {
        out.push(SyncQuestion::Give(headers.into()).encode());
    }
}

fn part(r: &mut FixedReader<'_>) -> Result<Prefix, LayoutError> {
    let bits = u16::from(r.u8()?);
    let mut first = KeyId([0; 32]);
    let length = usize::from(bits.div_ceil(8));
    first.0[..length].copy_from_slice(r.bytes(length)?);
    let part = Prefix::new(&first, bits);
    if *part.first() == first {
        Ok(part)
    } else {
        Err(LayoutError)
    }
}

fn cells(r: FixedReader<'_>) -> Result<Vec<u64>, LayoutError> {
    let (cells, rest) = r.rest().as_chunks();
    if !rest.is_empty() || (!cells.is_empty() && SketchShape::with(cells.len()).is_none()) {
        return Err(LayoutError);
    }
    Ok(cells.iter().map(|cell| u64::from_be_bytes(*cell)).collect())
}
