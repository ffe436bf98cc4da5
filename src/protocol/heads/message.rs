//! Messages of the HEAD gossip protocol and their encoding.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::info::{BotInfoHash, MAX_INFO_LEN};
use super::state::{AUTHOR_LEN, HEAD_LEN, HeadVersion, RawHead};
use crate::identity::BotId;
use crate::wire::number::head::{
    BUCKETS, DIGEST, GET_HEADS, GET_INFO, HEADS, INFO, PROOF, SUMMARIES,
};
use crate::wire::{CborError, CborReader, CborWriter};

/// Maximum number of HEADs in one message. About 11 kB, which limits head-of-line blocking.
pub(crate) const MAX_HEADS_PER_MESSAGE: usize = 64;
/// Maximum number of HEADs that one anti-entropy SUMMARIES message may list.
pub(crate) const MAX_SUMMARIES: usize = 256;
/// Maximum number of members that one request for HEADs (GET_HEADS) may name, and of hashes in one
/// request for bot info (GET_INFO).
pub(crate) const MAX_REQUESTED: usize = 64;
/// Maximum number of buckets into which anti-entropy divides the HEAD table.
pub(crate) const MAX_BUCKETS: usize = 1_024;

/// A HEAD as it is gossiped, with an unsigned hop count and age that each relay updates (H-14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RelayedHead {
    /// Number of bots that have relayed the HEAD. This is an untrusted hint.
    pub hops: u8,
    /// Seconds since the author sent the HEAD. This is an untrusted hint.
    pub age: u32,
    /// The signed HEAD, not yet verified.
    pub head: RawHead,
}

/// The parameters with which both peers compute digests of their HEAD tables (H-10).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestParams {
    /// Random salt for an anti-entropy digest, so that an attacker cannot precompute HEADs whose
    /// hashes cancel out in it.
    pub salt: u32,
    /// Cutoff time of an anti-entropy digest, in Unix seconds. HEADs signed shortly after this time
    /// may still be in flight, so the digest omits them.
    pub cutoff: u32,
}

/// The author, version and hash of a stored HEAD, as listed during anti-entropy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadSummary {
    /// The HEAD's author, which need not be a member or a valid key.
    pub author: BotId,
    /// The incarnation and sequence number of the HEAD that this summary describes.
    pub version: HeadVersion,
    /// Truncated hash of the HEAD's body. Different hashes for the same author and version indicate
    /// equivocation.
    pub tag: u32,
}

/// A message of the HEAD gossip protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HeadMessage {
    /// HEADS: carries HEADs that are being pushed or were requested.
    Heads(Vec<RelayedHead>),
    /// DIGEST: starts an anti-entropy round. The receiver responds only if its own digest differs.
    Digest {
        /// The salt and cutoff time with which the anti-entropy digest was computed.
        params: DigestParams,
        /// Digest of the sender's whole HEAD table.
        digest: u64,
    },
    /// BUCKETS: responds to a mismatching DIGEST with one digest per bucket of the HEAD table.
    Buckets {
        /// The salt and cutoff time of the anti-entropy round, copied from the DIGEST message that
        /// started it.
        params: DigestParams,
        /// The low 32 bits of the anti-entropy digest of each bucket of the HEAD table. The number
        /// of buckets is a power of two.
        digests: Vec<u32>,
    },
    /// SUMMARIES: the third step of anti-entropy, which lists the authors and versions of the
    /// sender's HEADs in the buckets whose digests differ.
    Summaries {
        /// Base-2 logarithm of the number of buckets into which anti-entropy divides the HEAD
        /// table.
        bits: u8,
        /// Indices of the HEAD table buckets whose digests differ between the two peers, in
        /// ascending order.
        buckets: Vec<u16>,
        /// The author, version and hash of each HEAD that the sender holds in the buckets whose
        /// digests differ.
        summaries: Vec<HeadSummary>,
    },
    /// GET_HEADS: requests the HEADs of the members with these ids, which need not be valid keys.
    GetHeads(Vec<BotId>),
    /// PROOF: two different HEADs with the same author and version, which prove equivocation (H-9).
    Proof(Box<[RawHead; 2]>),
    /// GET_INFO: requests the bot info with these hashes.
    GetInfo(Vec<BotInfoHash>),
    /// INFO: carries one member's encoded bot info.
    Info(Bytes),
}

/// Length in bytes of an encoded [`HeadSummary`]: author id, incarnation, sequence number
/// and truncated hash.
const SUMMARY_LEN: usize = AUTHOR_LEN + 16;
/// Maximum length of the CBOR array of a HEADS message: the message number, and three items per
/// HEAD.
const MAX_HEADS_ITEMS: u64 = 1 + 3 * MAX_HEADS_PER_MESSAGE as u64;

impl HeadMessage {
    /// Decodes a canonically encoded HEAD gossip message without verifying any signature.
    ///
    /// # Errors
    ///
    /// Returns [`CborError`] if `bytes` is malformed or is another kind of message.
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let (items, kind) = (r.array()?, r.uint()?);
        let message = match (kind, items) {
            (HEADS, 4..=MAX_HEADS_ITEMS) if items % 3 == 1 => Self::Heads(
                (0..items / 3)
                    .map(|_| read_relayed_head(&mut r))
                    .collect::<Result<_, _>>()?,
            ),
            (DIGEST, 3) => Self::Digest {
                params: read_params(&mut r)?,
                digest: r.uint()?,
            },
            (BUCKETS, 3) => Self::Buckets {
                params: read_params(&mut r)?,
                digests: read_digests(r.bytes()?)?,
            },
            (SUMMARIES, 4) => read_summaries(&mut r)?,
            (GET_HEADS, 2) => Self::GetHeads(read_list(r.bytes()?, 1..=MAX_REQUESTED, |author| {
                BotId::from_bytes_unchecked(*author)
            })?),
            (PROOF, 3) => Self::Proof(Box::new([
                RawHead(*r.byte_array()?),
                RawHead(*r.byte_array()?),
            ])),
            (GET_INFO, 2) => Self::GetInfo(read_list(r.bytes()?, 1..=MAX_REQUESTED, |hash| {
                BotInfoHash(*hash)
            })?),
            (INFO, 2) => {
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

    /// Appends the encoded HEAD gossip message to `out`.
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
                    .uint(DIGEST)
                    .bytes(&params_bytes(*params))
                    .uint(*digest);
            }
            Self::Buckets { params, digests } => {
                w.array(3)
                    .uint(BUCKETS)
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
                    .uint(SUMMARIES)
                    .uint(u64::from(*bits))
                    .bytes(&buckets)
                    .bytes(&packed(summaries, summary_bytes));
            }
            Self::GetHeads(authors) => {
                w.array(2)
                    .uint(GET_HEADS)
                    .bytes(&packed(authors, |author| *author.as_bytes()));
            }
            Self::Proof(proof) => {
                let [one, other] = &**proof;
                w.array(3).uint(PROOF).bytes(&one.0).bytes(&other.0);
            }
            Self::GetInfo(hashes) => {
                w.array(2)
                    .uint(GET_INFO)
                    .bytes(&packed(hashes, |hash| hash.0));
            }
            Self::Info(info) => {
                w.array(2).uint(INFO).bytes(info);
            }
        }
    }
}

fn read_relayed_head(r: &mut CborReader<'_>) -> Result<RelayedHead, CborError> {
    let hops = r.u8()?;
    let age = u32::try_from(r.uint()?).map_err(|_| CborError::OutOfRange)?;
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
    out[..AUTHOR_LEN].copy_from_slice(summary.author.as_bytes());
    out[AUTHOR_LEN..][..8].copy_from_slice(&summary.version.incarnation.to_be_bytes());
    out[AUTHOR_LEN + 8..][..4].copy_from_slice(&summary.version.seq.to_be_bytes());
    out[AUTHOR_LEN + 12..].copy_from_slice(&summary.tag.to_be_bytes());
    out
}

fn read_summary(bytes: &[u8; SUMMARY_LEN]) -> HeadSummary {
    let number = |from: usize, to: usize| {
        bytes[from..to]
            .iter()
            .fold(0, |value, byte| value << 8 | u64::from(*byte))
    };
    HeadSummary {
        author: BotId::from_bytes_unchecked(core::array::from_fn(|index| bytes[index])),
        version: HeadVersion {
            incarnation: number(AUTHOR_LEN, AUTHOR_LEN + 8),
            seq: number(AUTHOR_LEN + 8, AUTHOR_LEN + 12) as u32,
        },
        tag: number(AUTHOR_LEN + 12, SUMMARY_LEN) as u32,
    }
}

/// Concatenates the fixed-size encodings of `items`.
fn packed<T, const N: usize>(items: &[T], write: impl Fn(&T) -> [u8; N]) -> BytesMut {
    let mut out = BytesMut::with_capacity(items.len() * N);
    for item in items {
        out.put_slice(&write(item));
    }
    out
}

/// Decodes concatenated items of `N` bytes each, and checks that their number is within `count`.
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
