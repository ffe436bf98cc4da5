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
//! [specification](crate::manual::data) defines the formats and the rules E-1 to R-21.

mod clock;
mod entry;
mod ids;
pub(crate) mod mailbox;
mod namespace;
mod policy;
pub(crate) mod replica;
pub(crate) mod store;
pub(crate) mod sync;
pub(crate) mod tree;

pub(crate) use clock::MAX_AHEAD_MS;
pub(crate) use entry::is_valid_key;
pub use entry::{MAX_KEY_LEN, MAX_VALUE_LEN, SignedEntry, TreeKeyHasher, Value};
pub(crate) use ids::ValueHash;
pub use ids::{EntryHash, EntryVersion, TreeKey};
pub(crate) use namespace::InvalidNamespace;
pub use namespace::{MergeKind, Namespace};
pub use policy::{DataPolicy, Quota};
pub(crate) use replica::DataEvent;
pub use replica::{DataAction, DataMessage, Replica};
pub(crate) use store::EntryStore;
pub(crate) use tree::Root;
