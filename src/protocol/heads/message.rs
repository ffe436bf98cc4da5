//! Messages about HEADs, and their encoding.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::card::{CardHash, MAX_CARD};
use super::state::{HEAD_LEN, HeadVersion, NAME_LEN, RawHead};
use crate::wire::number::head::{ASK, ASK_CARDS, CARD, COMPARE, HAVE, HEADS, PARTS, PROOF};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most HEADs in one message: 9 kB, so that nothing else waits for long.
pub const MAX_TOLD: usize = 64;
/// Most entries in a list of what a bot has.
pub const MAX_HELD: usize = 512;
/// Most names or hashes in a question.
pub const MAX_ASKED: usize = 64;
/// Most parts into which the table is cut to find where two differ.
pub const MAX_PARTS: usize = 1_024;

/// A HEAD on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    /// How many bots passed it on; a hint.
    pub step: u8,
    /// How old it is, in seconds, by the word of those who passed it on; a hint.
    pub age: u32,
    /// The HEAD.
    pub head: RawHead,
}

/// What two bots compare: a sum over the HEADs signed up to a time, which hardly ever changes any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// Mixed into each sum, so that nobody can prepare HEADs that cancel each other out.
    pub salt: u32,
    /// In seconds since 1970.
    pub until: u32,
}

/// A HEAD that a bot has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldHead {
    /// The first bytes of its author's id.
    pub name: [u8; NAME_LEN],
    /// How new it is.
    pub version: HeadVersion,
    /// First bytes of the hash of what is signed: two of one version that differ here are to meet.
    pub tag: u32,
}

/// A message about HEADs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HeadMessage {
    /// HEADs: new ones, or those that were asked for.
    Heads(Vec<Told>),
    /// Asks whether the receiver has the same; one that has says nothing.
    Compare {
        /// What is compared.
        cut: Cut,
        /// The sum over everything.
        sum: u64,
    },
    /// It has not: the sums of all parts, as many as a power of two.
    Parts {
        /// What is compared.
        cut: Cut,
        /// The sums' low halves.
        sums: Vec<u32>,
    },
    /// What the sender has in the parts that differ.
    Have {
        /// How many parts there are, as a power of two.
        bits: u8,
        /// Those that differ, in rising order.
        parts: Vec<u16>,
        /// What the sender has there.
        held: Vec<HeldHead>,
    },
    /// Asks for the HEADs of these members.
    Ask(Vec<[u8; NAME_LEN]>),
    /// Two HEADs of one version: their author, or somebody with its key, says one thing here and another there.
    Proof(Box<[RawHead; 2]>),
    /// Asks for cards.
    AskCards(Vec<CardHash>),
    /// A card.
    Card(Bytes),
}

const HELD_LEN: usize = NAME_LEN + 16;
/// Items of a message with as many HEADs as it may have.
const MAX_HEADS_ITEMS: u64 = 1 + 3 * MAX_TOLD as u64;

impl HeadMessage {
    /// Reads a message in its one encoding. Signatures are checked later.
    ///
    /// # Errors
    /// [`CborError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let (items, kind) = (r.array()?, r.uint()?);
        let message = match (kind, items) {
            (HEADS, 4..=MAX_HEADS_ITEMS) if items % 3 == 1 => Self::Heads(
                (0..items / 3)
                    .map(|_| read_told(&mut r))
                    .collect::<Result<_, _>>()?,
            ),
            (COMPARE, 3) => Self::Compare {
                cut: read_cut(&mut r)?,
                sum: r.uint()?,
            },
            (PARTS, 3) => Self::Parts {
                cut: read_cut(&mut r)?,
                sums: read_sums(r.bytes()?)?,
            },
            (HAVE, 4) => read_have(&mut r)?,
            (ASK, 2) => Self::Ask(read_list(
                r.bytes()?,
                1..=MAX_ASKED,
                |name: &[u8; NAME_LEN]| *name,
            )?),
            (PROOF, 3) => Self::Proof(Box::new([
                RawHead(*r.byte_array()?),
                RawHead(*r.byte_array()?),
            ])),
            (ASK_CARDS, 2) => Self::AskCards(read_list(r.bytes()?, 1..=MAX_ASKED, |hash| {
                CardHash(*hash)
            })?),
            (CARD, 2) => {
                let card = r.bytes()?;
                if !(1..=MAX_CARD).contains(&card.len()) {
                    return Err(CborError::Range);
                }
                Self::Card(bytes.slice_ref(card))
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
            Self::Heads(told) => {
                w.array(1 + 3 * told.len() as u64).uint(HEADS);
                for Told { step, age, head } in told {
                    w.uint(u64::from(*step))
                        .uint(u64::from(*age))
                        .bytes(&head.0);
                }
            }
            Self::Compare { cut, sum } => {
                w.array(3).uint(COMPARE).bytes(&cut_bytes(*cut)).uint(*sum);
            }
            Self::Parts { cut, sums } => {
                w.array(3)
                    .uint(PARTS)
                    .bytes(&cut_bytes(*cut))
                    .bytes(&packed(sums, |sum| sum.to_be_bytes()));
            }
            Self::Have { bits, parts, held } => {
                let parts = packed(parts, |part| part.to_be_bytes());
                w.array(4)
                    .uint(HAVE)
                    .uint(u64::from(*bits))
                    .bytes(&parts)
                    .bytes(&packed(held, held_bytes));
            }
            Self::Ask(names) => {
                w.array(2).uint(ASK).bytes(&names.concat());
            }
            Self::Proof(proof) => {
                let [one, other] = &**proof;
                w.array(3).uint(PROOF).bytes(&one.0).bytes(&other.0);
            }
            Self::AskCards(hashes) => {
                w.array(2)
                    .uint(ASK_CARDS)
                    .bytes(&packed(hashes, |hash| hash.0));
            }
            Self::Card(card) => {
                w.array(2).uint(CARD).bytes(card);
            }
        }
    }
}

fn read_told(r: &mut CborReader<'_>) -> Result<Told, CborError> {
    let (step, age) = (
        r.u8()?,
        u32::try_from(r.uint()?).map_err(|_| CborError::Range)?,
    );
    Ok(Told {
        step,
        age,
        head: RawHead(*r.byte_array::<HEAD_LEN>()?),
    })
}

fn cut_bytes(cut: Cut) -> [u8; 8] {
    (u64::from(cut.salt) << 32 | u64::from(cut.until)).to_be_bytes()
}

fn read_cut(r: &mut CborReader<'_>) -> Result<Cut, CborError> {
    let [a, b, c, d, e, f, g, h] = *r.byte_array()?;
    Ok(Cut {
        salt: u32::from_be_bytes([a, b, c, d]),
        until: u32::from_be_bytes([e, f, g, h]),
    })
}

fn read_sums(bytes: &[u8]) -> Result<Vec<u32>, CborError> {
    let sums = read_list(bytes, 1..=MAX_PARTS, |sum| u32::from_be_bytes(*sum))?;
    if sums.len().is_power_of_two() {
        Ok(sums)
    } else {
        Err(CborError::Range)
    }
}

fn read_have(r: &mut CborReader<'_>) -> Result<HeadMessage, CborError> {
    let bits = r.u8()?;
    let parts = read_list(r.bytes()?, 1..=MAX_PARTS, |part| u16::from_be_bytes(*part))?;
    let held = read_list(r.bytes()?, 0..=MAX_HELD, read_held)?;
    let is_rising = parts.windows(2).all(|pair| pair[0] < pair[1]);
    let is_inside =
        1usize << bits.min(16) <= MAX_PARTS && parts.last().is_some_and(|last| last >> bits == 0);
    if is_rising && is_inside {
        Ok(HeadMessage::Have { bits, parts, held })
    } else {
        Err(CborError::Range)
    }
}

fn held_bytes(held: &HeldHead) -> [u8; HELD_LEN] {
    let mut out = [0; HELD_LEN];
    out[..NAME_LEN].copy_from_slice(&held.name);
    out[NAME_LEN..][..8].copy_from_slice(&held.version.boot.to_be_bytes());
    out[NAME_LEN + 8..][..4].copy_from_slice(&held.version.seq.to_be_bytes());
    out[NAME_LEN + 12..].copy_from_slice(&held.tag.to_be_bytes());
    out
}

fn read_held(bytes: &[u8; HELD_LEN]) -> HeldHead {
    let number = |from: usize, to: usize| {
        bytes[from..to]
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    };
    HeldHead {
        name: core::array::from_fn(|at| bytes[at]),
        version: HeadVersion {
            boot: number(NAME_LEN, NAME_LEN + 8),
            seq: number(NAME_LEN + 8, NAME_LEN + 12) as u32,
        },
        tag: number(NAME_LEN + 12, HELD_LEN) as u32,
    }
}

fn packed<T, const N: usize>(items: &[T], write: impl Fn(&T) -> [u8; N]) -> BytesMut {
    let mut out = BytesMut::with_capacity(items.len() * N);
    items.iter().for_each(|item| out.put_slice(&write(item)));
    out
}

/// Items of one length, one behind the other.
fn read_list<T, const N: usize>(
    bytes: &[u8],
    count: core::ops::RangeInclusive<usize>,
    read: impl Fn(&[u8; N]) -> T,
) -> Result<Vec<T>, CborError> {
    let (items, rest) = bytes.as_chunks::<N>();
    if rest.is_empty() && count.contains(&items.len()) {
        Ok(items.iter().map(read).collect())
    } else {
        Err(CborError::Range)
    }
}
