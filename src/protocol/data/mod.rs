//! Shared data: a replicated key-value store. Each entry is signed by its author, and bots can prove that their stores
//! are equal.

mod clock;
mod header;
mod ids;
mod namespace;
pub mod replica;
pub mod store;
pub mod sync;
pub mod tree;

pub use clock::MAX_AHEAD_MS;
pub use header::{
    EntryHeader, MAX_HEADER, MAX_INSIDE, MAX_KEY, MAX_NAMESPACE, MAX_VALUE, Places, Value, is_key,
};
pub use ids::{EntryVersion, HeaderHash, KeyId, ValueHash};
pub use namespace::{MemberStanding, Members, Mode, NamespaceError, Namespaces, Quota, Rule};
pub use replica::{DataAction, DataEvent, DataMessage, Replica};
pub use store::Store;
pub use tree::{Insertion, Prefix, Root, Tree, TreeChange, TreeEntry};
