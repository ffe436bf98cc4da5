//! Trees of messages: their nodes, and the one that this peer publishes.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use interbot::UnixMillis;
use interbot::crypto::sha256;

/// Most children of an inner node: the protocol's number.
pub(super) const MAX_CHILDREN: usize = 32;
const POST: u8 = 0;
const INNER: u8 = 1;
/// Type, date, message answered, length of the text.
const POST_HEADER_LEN: usize = 39;
/// 2022-01-01 in seconds since 1970: dates count from there, but some programs count from 1970.
const EPOCH: u64 = 1_640_995_200;
/// Dates from here on count from 1970. In the other epoch it lies in 2072.
const MIN_UNIX_DATE: u32 = 1_600_000_000;

/// The SHA-256 of a node, by which it is asked for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlogHash(pub [u8; 32]);

impl BlogHash {
    /// The root of a tree without any message: the hash of nothing.
    pub const EMPTY: Self = Self([
        0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9,
        0x24, 0x27, 0xae, 0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52,
        0xb8, 0x55,
    ]);

    /// The hash of a node.
    #[must_use]
    pub fn of(value: &[u8]) -> Self {
        Self(sha256(&[value]))
    }

    /// Reads 64 hexadecimal digits.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        let mut hash = [0; 32];
        let is_hex = text.len() == 64 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        for (index, byte) in hash.iter_mut().enumerate().filter(|_| is_hex) {
            *byte = u8::from_str_radix(&text[2 * index..2 * index + 2], 16).ok()?;
        }
        is_hex.then_some(Self(hash))
    }
}

impl fmt::Display for BlogHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for BlogHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A message of somebody's blog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlogPost {
    /// Seconds since 2022 or since 1970, as its author counts; see [`unix_seconds`](Self::unix_seconds).
    pub date: u32,
    /// The message that this one answers.
    pub reply_to: Option<BlogHash>,
    /// What it says. Whatever was no UTF-8 is replaced.
    pub text: String,
}

/// A text is longer than all programs can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a message has at most 985 bytes, and this one has {0}")]
pub struct BlogTextTooLong(pub usize);

impl BlogPost {
    /// Most bytes of a text that is published: the node then has 1,024, for which all known programs have room.
    pub const MAX_TEXT: usize = 1_024 - POST_HEADER_LEN;

    /// Reads the node of a message; nothing if it is another one.
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        let ([POST, a, b, c, d, rest @ ..], text) = value.split_first_chunk::<POST_HEADER_LEN>()?
        else {
            return None;
        };
        let (reply_to, length) = rest.split_first_chunk::<32>()?;
        // Some programs pad their nodes behind the text.
        let text = text.get(..usize::from(u16::from_be_bytes(length.try_into().ok()?)))?;
        Some(Self {
            date: u32::from_be_bytes([*a, *b, *c, *d]),
            reply_to: (*reply_to != [0; 32]).then_some(BlogHash(*reply_to)),
            text: String::from_utf8_lossy(text).into_owned(),
        })
    }

    /// The node of this message.
    ///
    /// # Errors
    /// [`BlogTextTooLong`].
    pub fn encode(&self) -> Result<Bytes, BlogTextTooLong> {
        if self.text.len() > Self::MAX_TEXT {
            return Err(BlogTextTooLong(self.text.len()));
        }
        let mut out = BytesMut::with_capacity(POST_HEADER_LEN + self.text.len());
        out.put_u8(POST);
        out.put_u32(self.date);
        out.put_slice(&self.reply_to.map_or([0; 32], |hash| hash.0));
        out.put_u16(self.text.len() as u16);
        out.put_slice(self.text.as_bytes());
        Ok(out.freeze())
    }

    /// When it was written, in seconds since 1970, by its author's clock.
    #[must_use]
    pub fn unix_seconds(&self) -> u64 {
        u64::from(self.date) + if self.date < MIN_UNIX_DATE { EPOCH } else { 0 }
    }

    /// The date field for a time.
    pub(super) fn date_at(wall: UnixMillis, is_unix: bool) -> u32 {
        let seconds = (wall.0 / 1_000).saturating_sub(if is_unix { 0 } else { EPOCH });
        u32::try_from(seconds).unwrap_or(u32::MAX)
    }
}

/// The children of an inner node, from left to right; nothing for a node of any other kind.
pub(super) fn children(value: &[u8]) -> Option<&[[u8; 32]]> {
    let [INNER, hashes @ ..] = value else {
        return None;
    };
    let (children, rest) = hashes.as_chunks();
    (rest.is_empty() && children.len() <= MAX_CHILDREN).then_some(children)
}

/// Replaced inner nodes that are still served: whoever reads slowly comes to the end of the tree that it began with, as long as
/// fewer than some forty messages are published meanwhile.
const MAX_REPLACED: usize = 128;

/// The messages of this peer in groups of 32, those groups in groups of 32, and so on up to the root. One that is left over alone
/// goes up as it is.
#[derive(Debug, Default)]
pub(super) struct OwnTree {
    nodes: BTreeMap<BlogHash, Bytes>,
    /// The messages, then each level above.
    levels: Vec<Vec<BlogHash>>,
    replaced: VecDeque<BlogHash>,
}

impl OwnTree {
    pub(super) fn root(&self) -> BlogHash {
        self.levels
            .last()
            .and_then(|level| level.first())
            .copied()
            .unwrap_or(BlogHash::EMPTY)
    }

    pub(super) fn get(&self, hash: &BlogHash) -> Option<&Bytes> {
        self.nodes.get(hash)
    }

    /// Adds a message at the end; nothing happens when it is there.
    pub(super) fn push(&mut self, value: Bytes) {
        let mut node = BlogHash::of(&value);
        if self.nodes.insert(node, value).is_some() {
            return;
        }
        let mut index = self.levels.first().map_or(0, Vec::len);
        for level in 0.. {
            if self.levels.len() == level {
                self.levels.push(Vec::new());
            }
            let nodes = &mut self.levels[level];
            let old = nodes.get(index).copied();
            nodes.truncate(index);
            nodes.push(node);
            if let Some(old) = old {
                self.retire(level, index, old);
            }
            if self.levels[level].len() == 1 {
                return;
            }
            index /= MAX_CHILDREN;
            node = self.group(level, index);
        }
    }

    /// The node above this group of a level.
    fn group(&mut self, level: usize, index: usize) -> BlogHash {
        let children = &self.levels[level][index * MAX_CHILDREN..];
        if let [only] = children {
            return *only;
        }
        let value: Vec<u8> = [INNER]
            .into_iter()
            .chain(children.iter().flat_map(|hash| hash.0))
            .collect();
        let hash = BlogHash::of(&value);
        self.nodes.insert(hash, value.into());
        hash
    }

    /// Drops what stood here before, but not yet: others may be reading that tree.
    fn retire(&mut self, level: usize, index: usize, old: BlogHash) {
        // What went up alone may still be in use on some level below, or was replaced there just now.
        let first_below =
            core::iter::successors(Some(index), |index| Some(index * MAX_CHILDREN)).skip(1);
        let is_in_use = self.levels[..level]
            .iter()
            .rev()
            .zip(first_below)
            .any(|(below, index)| below.get(index) == Some(&old));
        if is_in_use || self.replaced.back() == Some(&old) {
            return;
        }
        self.replaced.push_back(old);
        if self.replaced.len() > MAX_REPLACED
            && let Some(oldest) = self.replaced.pop_front()
        {
            self.nodes.remove(&oldest);
        }
    }
}
