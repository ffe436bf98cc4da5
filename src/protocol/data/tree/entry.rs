//! What the tree holds, and the names of its parts.

use core::fmt;

use super::super::{EntryHash, EntryVersion, TreeKey};

/// One entry of a [`Tree`](super::Tree): which key, how new, and the hash of what its author signed. 72 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreeEntry {
    /// The entry's place.
    pub key: TreeKey,
    /// When it was written; of two entries with one key the larger one stays, and of equal ones that with the larger header.
    pub version: EntryVersion,
    /// What it says.
    pub hash: EntryHash,
}

impl TreeEntry {
    /// Bytes of an encoded entry.
    pub const LEN: usize = 72;

    /// Key, version in big-endian, header.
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

    /// The entry that [`to_bytes`](Self::to_bytes) wrote.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Self {
        let (key, rest) = bytes.split_first_chunk().expect("72 is more than 32");
        let (version, hash) = rest.split_first_chunk().expect("40 is more than 8");
        Self {
            key: TreeKey(*key),
            version: EntryVersion(u64::from_be_bytes(*version)),
            hash: EntryHash(hash.try_into().expect("72 = 32 + 8 + 32")),
        }
    }

    /// Whether it stays when it meets `other` under the same key.
    pub(super) fn is_newer(&self, other: &Self) -> bool {
        (self.version, self.hash) > (other.version, other.hash)
    }
}

/// What an [`insert`](super::Tree::insert) did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Insertion {
    /// The key was not there.
    New,
    /// The key had this older entry.
    Replaced(TreeEntry),
    /// Nothing: the key has this entry already, or a newer one.
    Unchanged,
}

/// A change to try with [`root_after`](super::Tree::root_after).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeChange {
    /// The key has this entry, whatever it had.
    Put(TreeEntry),
    /// The key has none.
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

/// The first bits of a key: a part of the tree.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix {
    /// Zero behind the prefix.
    first: TreeKey,
    bits: u16,
}

impl Prefix {
    /// That of all keys.
    pub const ALL: Self = Self {
        first: TreeKey([0; 32]),
        bits: 0,
    };

    /// The first `bits` of a key, at most 256.
    #[must_use]
    pub fn new(key: &TreeKey, bits: u16) -> Self {
        let bits = bits.min(256);
        let mut first = *key;
        for (offset, byte) in (0..).step_by(8).zip(&mut first.0) {
            *byte &= !0xff_u8
                .checked_shr(u32::from(bits.saturating_sub(offset)))
                .unwrap_or(0);
        }
        Self { first, bits }
    }

    /// How many bits.
    #[must_use]
    pub const fn bits(&self) -> u16 {
        self.bits
    }

    /// The smallest key that begins so.
    #[must_use]
    pub const fn first(&self) -> &TreeKey {
        &self.first
    }

    /// Whether a key begins so.
    #[must_use]
    pub fn contains(&self, key: &TreeKey) -> bool {
        Self::new(key, self.bits).first == self.first
    }

    /// The two halves, that of the smaller keys first; none of a whole key.
    #[must_use]
    pub fn children(&self) -> Option<[Self; 2]> {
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

/// The bit of a key that chooses the way at a depth.
pub(super) fn key_bit(key: &TreeKey, depth: u16) -> bool {
    key.0[usize::from(depth / 8)] & (0x80 >> (depth % 8)) != 0
}
