//! Messages about HEADs, and their encoding.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::info::{BotInfoHash, MAX_INFO_LEN};
use super::state::{HEAD_LEN, HeadVersion, PREFIX_LEN, RawHead};
use crate::wire::number::head::{ASK, ASK_CARDS, CARD, COMPARE, HAVE, HEADS, PARTS, PROOF};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most HEADs in one message: 9 kB, so that nothing else waits for long.
pub const MAX_HEADS_PER_MESSAGE: usize = 64;
/// Most entries in a list of what a bot has.
pub const MAX_SUMMARIES: usize = 512;
/// Most names or hashes in a question.
pub const MAX_REQUESTED: usize = 64;
/// Most parts into which the table is cut to find where two differ.
pub const MAX_BUCKETS: usize = 1_024;

/// A HEAD on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RelayedHead {
    /// How many bots passed it on; a hint.
    pub hops: u8,
    /// How old it is, in seconds, by the word of those who passed it on; a hint.
    pub age: u32,
    /// The HEAD.
    pub head: RawHead,
}

/// What two bots compare: a sum over the HEADs signed up to a time, which hardly ever changes any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestParams {
    /// Mixed into each sum, so that nobody can prepare HEADs that cancel each other out.
    pub salt: u32,
    /// In seconds since 1970.
    pub cutoff: u32,
}

/// A HEAD that a bot has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadSummary {
    /// The first bytes of its author's id.
    pub prefix: [u8; PREFIX_LEN],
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
    Heads(Vec<RelayedHead>),
    /// Asks whether the receiver has the same; one that has says nothing.
    Digest {
        /// What is compared.
        params: DigestParams,
        /// The sum over everything.
        digest: u64,
    },
    /// It has not: the sums of all parts, as many as a power of two.
    Buckets {
        /// What is compared.
        params: DigestParams,
        /// The sums' low halves.
        digests: Vec<u32>,
    },
    /// What the sender has in the parts that differ.
    Summaries {
        /// How many parts there are, as a power of two.
        bits: u8,
        /// Those that differ, in rising order.
        buckets: Vec<u16>,
        /// What the sender has there.
        summaries: Vec<HeadSummary>,
    },
    /// Asks for the HEADs of these members.
    GetHeads(Vec<[u8; PREFIX_LEN]>),
    /// Two HEADs of one version: their author, or somebody with its key, says one thing here and another there.
    Proof(Box<[RawHead; 2]>),
    /// Asks for cards.
    GetInfo(Vec<BotInfoHash>),
    /// A card.
    Info(Bytes),
}

const SUMMARY_LEN: usize = PREFIX_LEN + 16;
/// Items of a message with as many HEADs as it may have.
const MAX_HEADS_ITEMS: u64 = 1 + 3 * MAX_HEADS_PER_MESSAGE as u64;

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
                    .map(|_| read_relayed_head(&mut r))
                    .collect::<Result<_, _>>()?,
            ),
            (COMPARE, 3) => Self::Digest {
                params: read_params(&mut r)?,
                digest: r.uint()?,
            },
            (PARTS, 3) => Self::Buckets {
                params: read_params(&mut r)?,
                digests: read_digests(r.bytes()?)?,
            },
            (HAVE, 4) => read_summaries(&mut r)?,
            (ASK, 2) => Self::GetHeads(read_list(
                r.bytes()?,
                1..=MAX_REQUESTED,
                |prefix: &[u8; PREFIX_LEN]| *prefix,
            )?),
            (PROOF, 3) => Self::Proof(Box::new([
                RawHead(*r.byte_array()?),
                RawHead(*r.byte_array()?),
            ])),
            (ASK_CARDS, 2) => Self::GetInfo(read_list(r.bytes()?, 1..=MAX_REQUESTED, |hash| {
                BotInfoHash(*hash)
            })?),
            (CARD, 2) => {
                let info = r.bytes()?;
                if !(1..=MAX_INFO_LEN).contains(&info.len()) {
                    return Err(CborError::OutOfRange);
                }
                Self::Info(bytes.slice_ref(info))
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
            Self::Heads(relayed) => {
                w.array(1 + 3 * relayed.len() as u64).uint(HEADS);
                for RelayedHead { hops, age, head } in relayed {
                    w.uint(u64::from(*hops))
                        .uint(u64::from(*age))
                        .bytes(&head.0);
                }
            }
            Self::Digest { params, digest } => {
                w.array(3)
                    .uint(COMPARE)
                    .bytes(&params_bytes(*params))
                    .uint(*digest);
            }
            Self::Buckets { params, digests } => {
                w.array(3)
                    .uint(PARTS)
                    .bytes(&params_bytes(*params))
                    .bytes(&packed(digests, |digest| digest.to_be_bytes()));
            }
            Self::Summaries {
                bits,
                buckets,
                summaries,
            } => {
                let buckets = packed(buckets, |bucket| bucket.to_be_bytes());
                w.array(4)
                    .uint(HAVE)
                    .uint(u64::from(*bits))
                    .bytes(&buckets)
                    .bytes(&packed(summaries, summary_bytes));
            }
            Self::GetHeads(prefixes) => {
                w.array(2).uint(ASK).bytes(&prefixes.concat());
            }
            Self::Proof(proof) => {
                let [one, other] = &**proof;
                w.array(3).uint(PROOF).bytes(&one.0).bytes(&other.0);
            }
            Self::GetInfo(hashes) => {
                w.array(2)
                    .uint(ASK_CARDS)
                    .bytes(&packed(hashes, |hash| hash.0));
            }
            Self::Info(info) => {
                w.array(2).uint(CARD).bytes(info);
            }
        }
    }
}

fn read_relayed_head(r: &mut CborReader<'_>) -> Result<RelayedHead, CborError> {
    let (hops, age) = (
        r.u8()?,
        u32::try_from(r.uint()?).map_err(|_| CborError::OutOfRange)?,
    );
    Ok(RelayedHead {
        hops,
        age,
        head: RawHead(*r.byte_array::<HEAD_LEN>()?),
    })
}

fn params_bytes(params: DigestParams) -> [u8; 8] {
    (u64::from(params.salt) << 32 | u64::from(params.cutoff)).to_be_bytes()
}

fn read_params(r: &mut CborReader<'_>) -> Result<DigestParams, CborError> {
    let [a, b, c, d, e, f, g, h] = *r.byte_array()?;
    Ok(DigestParams {
        salt: u32::from_be_bytes([a, b, c, d]),
        cutoff: u32::from_be_bytes([e, f, g, h]),
    })
}

fn read_digests(bytes: &[u8]) -> Result<Vec<u32>, CborError> {
    let digests = read_list(bytes, 1..=MAX_BUCKETS, |digest| u32::from_be_bytes(*digest))?;
    if digests.len().is_power_of_two() {
        Ok(digests)
    } else {
        Err(CborError::OutOfRange)
    }
}

fn read_summaries(r: &mut CborReader<'_>) -> Result<HeadMessage, CborError> {
    let bits = r.u8()?;
    let buckets = read_list(r.bytes()?, 1..=MAX_BUCKETS, |bucket| {
        u16::from_be_bytes(*bucket)
    })?;
    let summaries = read_list(r.bytes()?, 0..=MAX_SUMMARIES, read_summary)?;
    let is_sorted = buckets.windows(2).all(|pair| pair[0] < pair[1]);
    let is_in_range = 1usize << bits.min(16) <= MAX_BUCKETS
        && buckets.last().is_some_and(|last| last >> bits == 0);
    if is_sorted && is_in_range {
        Ok(HeadMessage::Summaries {
            bits,
            buckets,
            summaries,
        })
    } else {
        Err(CborError::OutOfRange)
    }
}

fn summary_bytes(summary: &HeadSummary) -> [u8; SUMMARY_LEN] {
    let mut out = [0; SUMMARY_LEN];
    out[..PREFIX_LEN].copy_from_slice(&summary.prefix);
    out[PREFIX_LEN..][..8].copy_from_slice(&summary.version.incarnation.to_be_bytes());
    out[PREFIX_LEN + 8..][..4].copy_from_slice(&summary.version.seq.to_be_bytes());
    out[PREFIX_LEN + 12..].copy_from_slice(&summary.tag.to_be_bytes());
    out
}

fn read_summary(bytes: &[u8; SUMMARY_LEN]) -> HeadSummary {
    let number = |from: usize, to: usize| {
        bytes[from..to]
            .iter()
            .fold(0, |value, byte| value << 8 | u64::from(*byte))
    };
    HeadSummary {
        prefix: core::array::from_fn(|index| bytes[index]),
        version: HeadVersion {
            incarnation: number(PREFIX_LEN, PREFIX_LEN + 8),
            seq: number(PREFIX_LEN + 8, PREFIX_LEN + 12) as u32,
        },
        tag: number(PREFIX_LEN + 12, SUMMARY_LEN) as u32,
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
        Err(CborError::OutOfRange)
    }
}
