//! The hashes of the tree.

use core::fmt;

use sha2::block_api::compress256;

use super::entry::{Prefix, TreeEntry, key_bit};
use crate::ids::hash_name;

/// Entries that a part of the tree may have at most and still be a single bucket.
///
/// With fewer, an entry takes more memory; with more, a change takes longer.
pub const MAX_BUCKET_LEN: usize = 16;

hash_name! {
    /// The hash of a whole tree: equal for equal sets of entries, and for no others that anybody can find.
    Root
}

/// What commits to a part of a tree: 28 bytes of SHA-256 and the number of entries in it, u32 in big-endian.
///
/// A label is trusted when the root or another trusted label was made from it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubtreeHash(pub [u8; 32]);

impl SubtreeHash {
    /// That of no entries.
    pub const EMPTY: Self = Self([0; 32]);

    /// How many entries it commits to.
    #[must_use]
    pub const fn count(&self) -> u32 {
        u32::from_be_bytes([self.0[28], self.0[29], self.0[30], self.0[31]])
    }

    /// The label of the part that has exactly these entries; nothing when they are not in the order of keys, a key is there
    /// twice, or one does not belong there.
    #[must_use]
    pub fn from_entries(entries: &[TreeEntry], prefix: &Prefix) -> Option<Self> {
        let sorted = entries.is_sorted_by(|a, b| a.key < b.key);
        let in_subtree = [entries.first(), entries.last()]
            .into_iter()
            .flatten()
            .all(|entry| prefix.contains(&entry.key));
        (sorted && in_subtree).then(|| Self::from_sorted(entries, prefix.bits()))
    }

    /// Of entries in the order of keys, each key once, whose first `depth` bits are the same.
    pub(super) fn from_sorted(entries: &[TreeEntry], depth: u16) -> Self {
        if entries.len() <= MAX_BUCKET_LEN {
            return Self::from_bucket(entries);
        }
        let (left, right) =
            entries.split_at(entries.partition_point(|entry| !key_bit(&entry.key, depth)));
        Self::from_children(
            &Self::from_sorted(left, depth + 1),
            &Self::from_sorted(right, depth + 1),
        )
    }

    /// The label of a part from those of its halves, which together have more than [`BUCKET`] entries.
    #[must_use]
    pub fn from_children(left: &Self, right: &Self) -> Self {
        BranchHasher::new(&[*left, *right]).finish()
    }

    /// The root of a tree with this label at its top.
    #[must_use]
    pub fn root(&self) -> Root {
        let mut blocks = const { padded::<1>(b"interbot tree 1\0", 48) };
        blocks[0][16..48].copy_from_slice(&self.0);
        Root(words_to_bytes(sha256(&blocks)))
    }

    /// Of at most [`BUCKET`] entries in the order of keys.
    pub(super) fn from_bucket<'a>(entries: impl IntoIterator<Item = &'a TreeEntry>) -> Self {
        let mut blocks =
            const { padded::<{ bucket_blocks(MAX_BUCKET_LEN) }>(b"interbot bucket\0", 0) };
        let (_, rest) = blocks.as_flattened_mut().split_at_mut(16);
        let mut count = 0;
        for (entry, bytes) in entries.into_iter().zip(rest.as_chunks_mut().0) {
            entry.write(bytes);
            count += 1;
        }
        if count == 0 {
            return Self::EMPTY;
        }
        let blocks = &mut blocks[..self::bucket_blocks(count)];
        pad(blocks.as_flattened_mut(), 16 + count * TreeEntry::LEN);
        Self::new(sha256(blocks), count as u32)
    }

    fn new(mut hash: [u32; 8], count: u32) -> Self {
        hash[7] = count;
        Self(words_to_bytes(hash))
    }
}

/// What is hashed for a branch.
pub(super) struct BranchHasher([[u8; 64]; 2]);

impl BranchHasher {
    #[inline]
    pub(super) fn new(hashes: &[SubtreeHash; 2]) -> Self {
        let mut hasher = Self(const { padded(b"interbot branch\0", 80) });
        hasher.set(0, &hashes[0]);
        hasher.set(1, &hashes[1]);
        hasher
    }

    #[inline]
    pub(super) fn set(&mut self, side: usize, hash: &SubtreeHash) {
        let (_, hashes) = self.0.as_flattened_mut().split_at_mut(16);
        hashes.as_chunks_mut().0[side] = hash.0;
    }

    /// How many entries there are in both.
    #[inline]
    pub(super) fn count(&self) -> u32 {
        let bytes = self.0.as_flattened();
        let count = |end: usize| {
            u32::from_be_bytes([
                bytes[end - 4],
                bytes[end - 3],
                bytes[end - 2],
                bytes[end - 1],
            ])
        };
        count(48).saturating_add(count(80))
    }

    #[inline]
    pub(super) fn finish(&self) -> SubtreeHash {
        SubtreeHash::new(sha256(&self.0), self.count())
    }
}

impl fmt::Debug for SubtreeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let short = u32::from_be_bytes([self.0[0], self.0[1], self.0[2], self.0[3]]);
        write!(f, "Label({short:08x}…, {})", self.count())
    }
}

/// Blocks of SHA-256 that a bucket of so many entries takes.
const fn bucket_blocks(entries: usize) -> usize {
    (16 + entries * TreeEntry::LEN + 9).div_ceil(64)
}

/// Blocks for `length` bytes that begin with a tag.
const fn padded<const BLOCKS: usize>(tag: &[u8; 16], length: usize) -> [[u8; 64]; BLOCKS] {
    let mut blocks = [[0; 64]; BLOCKS];
    let (head, _) = blocks.as_flattened_mut().split_at_mut(16);
    head.copy_from_slice(tag);
    if length > 0 {
        pad(blocks.as_flattened_mut(), length);
    }
    blocks
}

/// Marks the end of a message in blocks that are zero after it.
const fn pad(blocks: &mut [u8], length: usize) {
    blocks[length] = 0x80;
    let (_, end) = blocks.split_at_mut(blocks.len() - 8);
    end.copy_from_slice(&(length as u64 * 8).to_be_bytes());
}

/// SHA-256 of padded blocks.
///
/// Labels are hashed by the million, and the general hasher takes up to half as long again: it copies what it is given, and
/// wipes itself.
fn sha256(blocks: &[[u8; 64]]) -> [u32; 8] {
    let mut state = [
        0x6a09_e667,
        0xbb67_ae85,
        0x3c6e_f372,
        0xa54f_f53a,
        0x510e_527f,
        0x9b05_688c,
        0x1f83_d9ab,
        0x5be0_cd19,
    ];
    compress256(&mut state, blocks);
    state
}

fn words_to_bytes(words: [u32; 8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    for (bytes, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
        *bytes = word.to_be_bytes();
    }
    bytes
}
