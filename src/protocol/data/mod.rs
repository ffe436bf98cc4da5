//! Shared data: a replicated key-value store. Each entry is signed by its author, and bots can prove that their stores
//! are equal.

mod clock;
mod entry;
mod ids;
mod namespace;
pub mod replica;
pub mod store;
pub mod sync;
pub mod tree;

pub use clock::MAX_AHEAD_MS;
pub use entry::{
    MAX_ENTRY_LEN, MAX_INLINE_LEN, MAX_KEY_LEN, MAX_NAMESPACE_LEN, MAX_VALUE_LEN, SignedEntry,
    TreeKeyHasher, Value, is_valid_key,
};
pub use ids::{EntryHash, EntryVersion, TreeKey, ValueHash};
pub use namespace::{
    AuthorStatus, LocalPolicy, Members, MergePolicy, NamespaceError, Namespaces, Quota,
};
pub use replica::{DataAction, DataEvent, DataMessage, Replica};
pub use store::EntryStore;
pub use tree::{Insertion, Prefix, Root, Tree, TreeChange, TreeEntry};
