//! Messages of the HEAD gossip protocol and their encoding.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::info::{BotInfoHash, MAX_INFO_LEN};
use super::state::{HEAD_LEN, Head, RawHead};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::wire::number::head::{
    ANNOUNCE, GET_HEADS, GET_INFO, HEADS, INFO, PROOF, SECOND_PROCESS,
};
use crate::wire::{CborError, CborReader, CborWriter};

/// Maximum number of HEADs in one message. About 11 kB, which limits head-of-line blocking.
pub(crate) const MAX_HEADS_PER_MESSAGE: usize = 64;
/// Maximum number of ids in one ANNOUNCE.
pub(crate) const MAX_ANNOUNCED: usize = 256;
/// Maximum number of members that one request for HEADs (GET_HEADS) may name, and of hashes in one
/// request for bot info (GET_INFO).
pub(crate) const MAX_REQUESTED: usize = 64;

/// A HEAD as it is gossiped, with an unsigned hop count and age that each relay updates (H-14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RelayedHead {
    /// Number of bots that have relayed the HEAD, or 255 if one of them has since lost its link
    /// with the author. This is an untrusted hint.
    pub hops: u8,
    /// Seconds since the author sent the HEAD. This is an untrusted hint.
    pub age: u32,
    /// The signed HEAD, not yet verified.
    pub head: RawHead,
}

impl RelayedHead {
    /// The hop count that reports a lost link with the author, like RIP's infinite metric (H-14.3).
    pub(super) const NO_ROUTE: u8 = u8::MAX;
}

/// Names a HEAD in an announcement: 4 bytes of its author's id, and 4 of the hash of its body.
///
/// Only an author can make two of its HEADs collide, which merely hides one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadId(pub [u8; 8]);

impl HeadId {
    pub(super) fn of(head: &Head) -> Self {
        let [a, b, c, d, ..] = *head.author().as_bytes();
        let [e, f, g, h, ..] = sha256(&[head.body()]);
        Self([a, b, c, d, e, f, g, h])
    }

    pub(super) fn author_prefix(&self) -> &[u8] {
        &self.0[..4]
    }
}

/// A message of the HEAD gossip protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HeadMessage {
    /// HEADS: carries HEADs that are being pushed or were requested.
    Heads(Vec<RelayedHead>),
    /// ANNOUNCE: names HEADs that the sender holds.
    Announce(Vec<HeadId>),
    /// SECOND_PROCESS: another process has dialled the sender with the receiver's key (L-55).
    SecondProcess,
    /// GET_HEADS: requests the HEADs of the members with these ids, which need not be valid keys.
    GetHeads(Vec<BotId>),
    /// PROOF: two different HEADs with the same author and version, which prove equivocation (H-9).
    Proof(Box<[RawHead; 2]>),
    /// GET_INFO: requests the bot info with these hashes.
    GetInfo(Vec<BotInfoHash>),
    /// INFO: carries one member's encoded bot info.
    Info(Bytes),
}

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
        let items = r.array()?;
        let number = r.uint()?;

        let message = match (number, items) {
            // Each HEAD adds three items to the message number: its hop count, age and bytes. There
            // must be at least one HEAD, hence the minimum of 4.
            (HEADS, 4..=MAX_HEADS_ITEMS) if items % 3 == 1 => Self::Heads(
                (0..items / 3)
                    .map(|_| read_relayed_head(&mut r))
                    .collect::<Result<_, _>>()?,
            ),
            // A list of ids or hashes is packed into one byte string.
            (ANNOUNCE, 2) => {
                Self::Announce(read_list(r.bytes()?, 1..=MAX_ANNOUNCED, |id| HeadId(*id))?)
            }
            (SECOND_PROCESS, 1) => Self::SecondProcess,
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
        // A message is one array of its number and its fields. A HEAD takes three fields, and a
        // list of ids or hashes is packed into one byte string.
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
            Self::Announce(ids) => {
                w.array(2).uint(ANNOUNCE).bytes(&packed(ids, |id| id.0));
            }
            Self::SecondProcess => {
                w.array(1).uint(SECOND_PROCESS);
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
