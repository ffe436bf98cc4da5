//! Id types of the ledger: heights, views, and hashes.

use crate::ids::hash_id;

/// How many certificates there are: 0 is the genesis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Height(pub u64);

impl Height {
    /// The next one.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// The number of an attempt to agree on a height; each is another member's turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct View(pub u32);

hash_id! {
    /// A header's name: the hash of its bytes.
    HeaderId
}
hash_id! {
    /// A statement's name: the hash of what its author signed.
    StatementId
}
hash_id! {
    /// The hash of everything that a height counted.
    ContentsId
}

/// Where an author stood when it signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The height.
    pub height: Height,
    /// The header at this height.
    pub header: HeaderId,
}
