//! Identifiers and versions of entries in the store.

use core::fmt;

use crate::ids::hash_id;
use crate::time::UnixMillis;
use crate::wire::struct_codec;

hash_id! {
    /// The 32-byte key of an entry in the Merkle tree.
    ///
    /// Tree keys should be uniformly distributed. In a community's store, the tree key is a keyed
    /// BLAKE3 hash of the entry's namespace, author and key, so authors cannot choose it.
    TreeKey
}
hash_id! {
    /// A 32-byte hash that commits to the content of an entry.
    ///
    /// In a community's store, it is the SHA-256 hash of the bytes that the author signed.
    EntryHash
}
hash_id! {
    /// The BLAKE3 hash of a value, which also identifies its blob.
    ValueHash
}

/// A hybrid logical clock timestamp that orders the writes to a key. The greater version wins.
///
/// The high 48 bits are Unix time in milliseconds, and the low 16 bits are a logical counter.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EntryVersion(pub u64);

struct_codec!(EntryVersion { 0 });
struct_codec!(ValueHash { 0 });

impl EntryVersion {
    /// Returns the smallest hybrid logical clock timestamp in the millisecond `time`, with counter
    /// 0. A time beyond 48 bits counts as the greatest that fits.
    #[must_use]
    pub const fn at(time: UnixMillis) -> Self {
        Self(time.0.saturating_mul(1 << 16) & !0xffff)
    }

    /// Returns the wall-clock component of this hybrid logical clock timestamp.
    #[must_use]
    pub const fn time(self) -> UnixMillis {
        UnixMillis(self.0 >> 16)
    }

    /// Returns the logical counter, which orders versions within one millisecond.
    #[must_use]
    pub const fn counter(self) -> u16 {
        self.0 as u16
    }
}

impl fmt::Debug for EntryVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.time().0, self.counter())
    }
}
