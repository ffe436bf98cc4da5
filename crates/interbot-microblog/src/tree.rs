//! Merkle tree nodes, and the tree that this peer publishes.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use interbot::UnixMillis;
use interbot::internal::crypto::sha256;
use thiserror::Error;

/// Maximum number of children of an inner Merkle tree node, as the protocol defines it.
pub(super) const MAX_CHILDREN: usize = 32;
// The first byte of a node.
const POST: u8 = 0;
const INNER: u8 = 1;
/// Length of a post's header: the type, the date, the parent's hash and the text length.
const POST_HEADER_LEN: usize = 39;
/// The protocol's epoch, 2022-01-01, in Unix seconds.
const EPOCH: u64 = 1_640_995_200;
/// The smallest post timestamp that is interpreted as Unix time, which some implementations use
/// instead of the protocol's epoch of 2022. Relative to that epoch, this value would be in 2072, so
/// the two cannot be confused.
const MIN_UNIX_DATE: u32 = 1_600_000_000;

/// The SHA-256 hash of a tree node, which identifies it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlogHash(pub [u8; 32]);

impl BlogHash {
    /// The root hash of an empty Merkle tree: the SHA-256 of the empty string.
    pub const EMPTY: Self = Self([
        0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9,
        0x24, 0x27, 0xae, 0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52,
        0xb8, 0x55,
    ]);

    /// Returns the SHA-256 hash of an encoded Merkle tree node.
    #[must_use]
    pub fn of(value: &[u8]) -> Self {
        Self(sha256(&[value]))
    }

    /// Parses 64 hexadecimal digits. Returns `None` for any other input.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text, &mut hash).ok()?;
        Some(Self(hash))
    }
}

impl fmt::Display for BlogHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for BlogHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A micro-blog post, which is a leaf of its author's Merkle tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlogPost {
    /// The post's timestamp, in seconds since 2022 or since 1970, depending on the author's
    /// implementation. See [`unix_seconds`](Self::unix_seconds).
    pub date: u32,
    /// The hash of the post that this one replies to.
    pub reply_to: Option<BlogHash>,
    /// The text. Invalid UTF-8 is replaced by U+FFFD when decoding.
    pub text: String,
}

/// A post's text is longer than [`BlogPost::MAX_TEXT`]. Holds its length in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("post text of {0} bytes exceeds the limit of 985 bytes")]
pub struct BlogTextTooLong(pub usize);

impl BlogPost {
    /// Maximum length of a post's text, in bytes. The encoded post is then 1,024 bytes long, which
    /// all known implementations accept.
    pub const MAX_TEXT: usize = 1_024 - POST_HEADER_LEN;

    /// Decodes a post from a Merkle tree leaf. Returns `None` if the node is not a well-formed
    /// post.
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        let ([POST, a, b, c, d, rest @ ..], text) = value.split_first_chunk::<POST_HEADER_LEN>()?
        else {
            return None;
        };
        let (reply_to, length) = rest.split_first_chunk::<32>()?;
        // Some implementations pad the node after the text.
        let text = text.get(..usize::from(u16::from_be_bytes(length.try_into().ok()?)))?;

        Some(Self {
            date: u32::from_be_bytes([*a, *b, *c, *d]),
            reply_to: (*reply_to != [0; 32]).then_some(BlogHash(*reply_to)),
            text: String::from_utf8_lossy(text).into_owned(),
        })
    }

    /// Encodes this post as a Merkle tree leaf.
    ///
    /// # Errors
    ///
    /// Returns [`BlogTextTooLong`] if the text exceeds [`MAX_TEXT`](Self::MAX_TEXT) bytes.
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

    /// Returns the post's self-reported date in Unix seconds, whichever epoch its author used.
    #[must_use]
    pub fn unix_seconds(&self) -> u64 {
        u64::from(self.date) + if self.date < MIN_UNIX_DATE { EPOCH } else { 0 }
    }

    /// Converts a wall clock time to a post's timestamp: seconds since 1970 if `is_unix` is set,
    /// and otherwise since 2022.
    pub(super) fn date_at(wall: UnixMillis, is_unix: bool) -> u32 {
        let seconds = (wall.0 / 1_000).saturating_sub(if is_unix { 0 } else { EPOCH });
        u32::try_from(seconds).unwrap_or(u32::MAX)
    }
}

/// Returns the child hashes of an inner node from left to right, or `None` if `value` is not a
/// well-formed inner node.
pub(super) fn children(value: &[u8]) -> Option<&[[u8; 32]]> {
    let [INNER, hashes @ ..] = value else {
        return None;
    };
    let (children, rest) = hashes.as_chunks();
    (rest.is_empty() && children.len() <= MAX_CHILDREN).then_some(children)
}

/// Maximum number of outdated inner Merkle tree nodes that are still served. This lets a slow peer
/// finish fetching an old version of the tree, as long as fewer than about 40 posts are published
/// meanwhile.
const MAX_REPLACED: usize = 128;

/// This peer's append-only Merkle tree.
///
/// Each level groups the nodes below it in runs of 32. A single node that is left over is promoted
/// to the next level unchanged.
#[derive(Debug, Default)]
pub(super) struct OwnTree {
    nodes: BTreeMap<BlogHash, Bytes>,
    /// The node hashes on each level of the Merkle tree, starting with the leaves, which are posts.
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

    /// Appends an encoded post, unless it is already in the tree.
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

    /// Builds and stores the parent of the last group of up to 32 nodes on a Merkle tree level, and
    /// returns the parent's hash. If the group has only one node, returns that node's hash instead.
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

    /// Queues a superseded Merkle tree node for eviction. Until then, it is still served to peers
    /// that are reading an earlier version of the tree.
    fn retire(&mut self, level: usize, index: usize, old: BlogHash) {
        // A promoted node may still be in use on a lower level, or may have just been retired
        // there.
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
