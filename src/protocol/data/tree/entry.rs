//! Tree entries, changes to them, and the key prefixes that identify subtrees.

use core::fmt;

use super::super::{EntryHash, EntryVersion, TreeKey};

/// An entry of a [`Tree`](super::Tree): a key, a version, and a hash of the content.
///
/// The tree does not store the content itself. Of two entries with the same key, the one with the
/// greater `(version, hash)` wins (T-1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct TreeEntry {
    /// The entry's key, which determines its position in the tree.
    pub key: TreeKey,
    /// The entry's version. For equal keys, the greater version wins.
    pub version: EntryVersion,
    /// Hash of the entry's content. For equal keys and versions, the greater hash wins.
    pub hash: EntryHash,
}

impl TreeEntry {
    /// Length in bytes of an encoded Merkle tree entry.
    pub const LEN: usize = 72;

    /// Encodes the entry as its key (32 bytes), big-endian version (8 bytes) and hash (32 bytes).
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        self.write(&mut bytes);
        bytes
    }

    pub(super) fn write(&self, bytes: &mut [u8; Self::LEN]) {
        bytes[..32].copy_from_slice(&self.key.0);
        bytes[32..40].copy_from_slice(&self.version.0.to_be_bytes());
        bytes[40..].copy_from_slice(&self.hash.0);
    }

    /// Decodes an entry that was encoded by [`to_bytes`](Self::to_bytes). Every 72-byte array is
    /// valid.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Self {
        let (key, rest) = bytes
            .split_first_chunk()
            .expect("an encoded entry contains a key");
        let (version, hash) = rest
            .split_first_chunk()
            .expect("an encoded entry contains a version");
        Self {
            key: TreeKey(*key),
            version: EntryVersion(u64::from_be_bytes(*version)),
            hash: EntryHash(hash.try_into().expect("the last 32 bytes are the hash")),
        }
    }

    /// Returns `true` if this Merkle tree entry supersedes `other`, an entry for the same key, by
    /// having a greater version or, on a tie, a greater hash (T-1).
    pub(super) fn is_newer(&self, other: &Self) -> bool {
        (self.version, self.hash) > (other.version, other.hash)
    }
}

/// The result of [`Tree::insert`](super::Tree::insert).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Insertion {
    /// The key was not in the Merkle tree, and the entry was added.
    New,
    /// The inserted entry replaced an older one for the same key, which this variant holds.
    Replaced(TreeEntry),
    /// The tree already has this entry or a newer one for the key.
    Unchanged,
}

/// A hypothetical insertion or removal in a Merkle tree, whose effect on the root hash
/// [`Tree::root_after`](super::Tree::root_after) can predict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TreeChange {
    /// Sets a key's entry in the Merkle tree, even if the tree has a newer one.
    Put(TreeEntry),
    /// Removes a key's entry from the Merkle tree, if there is one.
    Remove(TreeKey),
}

impl TreeChange {
    pub(super) fn key(&self) -> &TreeKey {
        match self {
            Self::Put(entry) => &entry.key,
            Self::Remove(key) => key,
        }
    }
}

/// A key prefix of 0 to 256 bits, which identifies the subtree of all keys that start with it.
///
/// Bits are counted from the most significant bit of the first byte.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Prefix {
    /// The bits of the key prefix, padded with zeros to a full key.
    first: TreeKey,
    bits: u16,
}

impl Prefix {
    /// The empty prefix, which identifies the whole tree.
    pub(crate) const ALL: Self = Self {
        first: TreeKey([0; 32]),
        bits: 0,
    };

    /// Returns the prefix that consists of the first `bits` bits of `key`. Values above 256 are
    /// treated as 256.
    #[must_use]
    pub(crate) fn new(key: &TreeKey, bits: u16) -> Self {
        let bits = bits.min(256);
        let mut first = *key;
        for (offset, byte) in (0..).step_by(8).zip(&mut first.0) {
            // Clear the bits after the prefix. A shift by 8 or more means that the byte has none.
            let prefix_bits = u32::from(bits.saturating_sub(offset));
            let padding = 0xff_u8.checked_shr(prefix_bits).unwrap_or(0);
            *byte &= !padding;
        }
        Self { first, bits }
    }

    /// Returns the length of the prefix in bits, which is the depth of its subtree.
    #[must_use]
    pub(crate) const fn bits(&self) -> u16 {
        self.bits
    }

    /// Returns the smallest key that starts with this prefix.
    #[must_use]
    pub(crate) const fn first(&self) -> &TreeKey {
        &self.first
    }

    /// Returns `true` if `key` starts with this prefix.
    #[must_use]
    pub(crate) fn contains(&self, key: &TreeKey) -> bool {
        Self::new(key, self.bits).first == self.first
    }

    /// Returns this prefix extended by a 0 bit and by a 1 bit, or `None` if it is already 256 bits
    /// long.
    #[must_use]
    pub(crate) fn children(&self) -> Option<[Self; 2]> {
        if self.bits == 256 {
            return None;
        }
        let bits = self.bits + 1;
        let mut right = self.first;
        right.0[usize::from(self.bits / 8)] |= 0x80 >> (self.bits % 8);
        Some([
            Self {
                first: self.first,
                bits,
            },
            Self { first: right, bits },
        ])
    }
}

impl fmt::Debug for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Prefix(")?;
        for bit in 0..self.bits {
            write!(f, "{}", u8::from(key_bit(&self.first, bit)))?;
        }
        write!(f, ")")
    }
}

/// Returns bit `depth` of `key`: `false` selects the left child, and `true` the right child.
pub(super) fn key_bit(key: &TreeKey, depth: u16) -> bool {
    key.0[usize::from(depth / 8)] & (0x80 >> (depth % 8)) != 0
}
