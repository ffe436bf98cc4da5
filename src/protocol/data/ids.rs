//! Names and versions of entries.

use core::fmt;

use crate::ids::hash_name;
use crate::time::UnixMillis;

hash_name! {
    /// An entry's place among all: a keyed hash of its namespace, its owner and its key, so that nobody chooses where in the tree
    /// it stands.
    TreeKey
}
hash_name! {
    /// The hash of what an entry's author signed.
    EntryHash
}
hash_name! {
    /// BLAKE3 of a value.
    ValueHash
}

/// When an entry was written, by a hybrid logical clock: 48 bits of milliseconds since 1970, 16 bits of a counter. The larger
/// one wins.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryVersion(pub u64);

impl EntryVersion {
    /// The first version of a millisecond.
    #[must_use]
    pub const fn at(time: UnixMillis) -> Self {
        Self(time.0 << 16)
    }

    /// Its time.
    #[must_use]
    pub const fn time(self) -> UnixMillis {
        UnixMillis(self.0 >> 16)
    }

    /// Its place within the millisecond.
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
