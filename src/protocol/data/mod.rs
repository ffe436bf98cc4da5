//! Shared data: a replicated key-value store with Merkle-tree data sync.
//!
//! The store is a state-based CRDT (Shapiro et al., 2011): a map of last-writer-wins registers, one
//! for each namespace, author and key. Every entry is signed by its author and timestamped with a
//! hybrid logical clock (Kulkarni et al., 2014). A namespace's [`MergeKind`] determines how reads
//! combine the registers of different authors.
//!
//! The layers, from the bottom up:
//!
//! - [`tree`]: a Merkle trie of entries. Equal roots mean equal contents.
//! - [`sync`]: set reconciliation between two trees with invertible Bloom lookup tables.
//! - `store`: the signed entries of one bot, with validation, quotas, history and garbage
//!   collection.
//! - `replica`: the state machine that pushes entries and schedules sync sessions.
//!
//! [`tree`] and [`sync`] know nothing about signatures or communities, and can be used alone. The
//! other layers need the feature `node`. The [specification](crate::manual::data) defines the
//! formats and the rules E-1 to R-21.

#[cfg(feature = "node")]
mod clock;
#[cfg(feature = "node")]
mod entry;
mod ids;
#[cfg(feature = "node")]
pub(crate) mod mailbox;
#[cfg(feature = "node")]
mod namespace;
#[cfg(feature = "node")]
mod policy;
#[cfg(feature = "node")]
pub(crate) mod replica;
#[cfg(feature = "node")]
pub(crate) mod store;
pub(crate) mod sync;
pub(crate) mod tree;

pub use ids::{EntryHash, EntryVersion, TreeKey};
#[cfg(feature = "node")]
pub(crate) use {
    clock::MAX_AHEAD_MS, entry::is_valid_key, ids::ValueHash, namespace::InvalidNamespace,
    replica::DataEvent, store::EntryStore, tree::Root,
};
#[cfg(feature = "node")]
pub use {
    entry::{MAX_KEY_LEN, MAX_VALUE_LEN, SignedEntry, TreeKeyHasher, Value},
    namespace::{MergeKind, Namespace},
    policy::{DataPolicy, Governance, Quota, RemovalCutoff},
    replica::{DataAction, DataMessage, Replica},
};
