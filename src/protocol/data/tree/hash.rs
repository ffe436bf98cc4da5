//! Subtree hashes and the Merkle root (T-2 to T-4).

use core::fmt;

use sha2::block_api::compress256;

use super::entry::{Prefix, TreeEntry, key_bit};
use crate::ids::hash_id;

/// Maximum number of entries in a leaf bucket. A subtree with more entries is a branch.
///
/// Smaller buckets would use more memory per entry, and larger ones would make updates slower. The
/// value affects the root, so it is part of the protocol.
pub(crate) const MAX_BUCKET_LEN: usize = 16;

hash_id! {
    /// The 32-byte root of a [`Tree`](super::Tree).
    ///
    /// Two trees have the same root exactly if they hold the same entries, barring a collision in
    /// SHA-256 truncated to 224 bits.
    Root
}

/// A commitment to the entries of a subtree: 28 bytes of SHA-256, followed by the entry count as a
/// big-endian `u32`.
///
/// A subtree hash, including its count, can be trusted if a trusted root or parent hash was
/// computed from it (T-4).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SubtreeHash(pub [u8; 32]);

impl SubtreeHash {
    /// The hash of an empty subtree: 32 zero bytes.
    pub(crate) const EMPTY: Self = Self([0; 32]);

    /// Returns the number of entries in the subtree.
    #[must_use]
    pub(crate) const fn count(&self) -> u32 {
        u32::from_be_bytes([self.0[28], self.0[29], self.0[30], self.0[31]])
    }

    /// Computes the hash of the subtree at `prefix` that contains exactly `entries`.
    ///
    /// Returns `None` if the keys are not strictly ascending, or if a key does not start with
    /// `prefix` (T-3).
    #[must_use]
    pub(crate) fn from_entries(entries: &[TreeEntry], prefix: &Prefix) -> Option<Self> {
        let sorted = entries.is_sorted_by(|a, b| a.key < b.key);
        // Sorted keys all start with the prefix if the first and the last do.
        let in_subtree = [entries.first(), entries.last()]
            .into_iter()
            .flatten()
            .all(|entry| prefix.contains(&entry.key));
        (sorted && in_subtree).then(|| Self::from_sorted(entries, prefix.bits()))
    }

    /// Computes the Merkle hash of the subtree that contains `entries`. Their keys must be strictly
    /// ascending and share their first `depth` bits.
    pub(super) fn from_sorted(entries: &[TreeEntry], depth: u16) -> Self {
        if entries.len() <= MAX_BUCKET_LEN {
            return Self::from_bucket(entries);
        }

        let split = entries.partition_point(|entry| !key_bit(&entry.key, depth));
        let (left, right) = entries.split_at(split);
        Self::from_children(
            &Self::from_sorted(left, depth + 1),
            &Self::from_sorted(right, depth + 1),
        )
    }

    /// Computes the hash of a branch from the hashes of its children.
    ///
    /// The children must have more than [`MAX_BUCKET_LEN`] entries in total. A smaller subtree is a
    /// bucket, whose hash must be computed with [`from_entries`](Self::from_entries).
    #[must_use]
    pub(crate) fn from_children(left: &Self, right: &Self) -> Self {
        BranchHasher::new(&[*left, *right]).finish()
    }

    /// Returns the Merkle root of a tree, given that `self` is the subtree hash of its top node.
    #[must_use]
    pub(crate) fn root(&self) -> Root {
        let mut blocks = const { padded::<1>(b"interbot tree 1\0", 48) };
        blocks[0][16..48].copy_from_slice(&self.0);
        Root(words_to_bytes(sha256(&blocks)))
    }

    /// Computes the hash of a Merkle leaf bucket of at most [`MAX_BUCKET_LEN`] entries in key
    /// order.
    pub(super) fn from_bucket<'a>(entries: impl IntoIterator<Item = &'a TreeEntry>) -> Self {
        // Write the entries after the 16-byte tag, into a buffer that is large enough for a full
        // bucket. The padding has to wait until their number is known.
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

        let blocks = &mut blocks[..bucket_blocks(count)];
        pad(blocks.as_flattened_mut(), 16 + count * TreeEntry::LEN);
        Self::new(sha256(blocks), count as u32)
    }

    fn new(mut hash: [u32; 8], count: u32) -> Self {
        hash[7] = count;
        Self(words_to_bytes(hash))
    }
}

/// The padded SHA-256 input for hashing an inner node of the Merkle tree: a domain separation
/// string and the two child hashes.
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

    /// Returns the number of entries in both children. Each hash ends with its count, and they end
    /// at the offsets 48 and 80.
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
        write!(f, "SubtreeHash({short:08x}…, {})", self.count())
    }
}

/// Returns the number of SHA-256 blocks needed to hash a bucket of `entries` entries. The tag takes
/// 16 bytes, and the padding at least 9.
const fn bucket_blocks(entries: usize) -> usize {
    (16 + entries * TreeEntry::LEN + 9).div_ceil(64)
}

/// Returns zeroed SHA-256 input blocks that start with `tag`. If `length` is not 0, they are padded
/// for a message of that length.
const fn padded<const BLOCKS: usize>(tag: &[u8; 16], length: usize) -> [[u8; 64]; BLOCKS] {
    let mut blocks = [[0; 64]; BLOCKS];
    let (head, _) = blocks.as_flattened_mut().split_at_mut(16);
    head.copy_from_slice(tag);
    if length > 0 {
        pad(blocks.as_flattened_mut(), length);
    }
    blocks
}

/// Writes the SHA-256 padding for a message of `length` bytes. The bytes after the message must be
/// zero.
const fn pad(blocks: &mut [u8], length: usize) {
    blocks[length] = 0x80;
    let (_, end) = blocks.split_at_mut(blocks.len() - 8);
    end.copy_from_slice(&(length as u64 * 8).to_be_bytes());
}

/// Computes SHA-256 over blocks that are already padded.
///
/// This calls the compression function directly. Building a tree hashes millions of nodes, and the
/// streaming hasher is up to 50 % slower because it buffers its input and zeroises its state.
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
