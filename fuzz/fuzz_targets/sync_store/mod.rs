//! A minimal key-value store for the fuzz targets that test Merkle tree sync.

use std::collections::BTreeMap;

use interbot::bytes::Bytes;
use interbot::merkle::{EntryHash, EntryVersion, TreeKey};
use interbot::merkle::{ReceivedEntry, SyncStore};
use interbot::merkle::{Tree, TreeEntry};
use sha2::{Digest, Sha256};

/// Returns the pseudorandom Merkle tree entry with the given `number`, for filling both stores of a
/// sync session with identical data.
pub fn common(number: u64) -> TreeEntry {
    let hash = |domain: u8| {
        Sha256::new()
            .chain_update([domain])
            .chain_update(number.to_be_bytes())
            .finalize()
            .into()
    };
    TreeEntry {
        key: TreeKey(hash(0)),
        version: EntryVersion(1),
        hash: EntryHash(hash(1)),
    }
}

/// A minimal [`SyncStore`] for fuzzing. It holds no values, and transfers each Merkle tree entry as
/// its 72-byte key, version and hash.
#[derive(Clone, Debug)]
pub struct Store {
    /// The Merkle tree that holds all entries of this store.
    pub tree: Tree,
}

impl Store {
    /// Creates a store that contains `entries`.
    pub fn new(entries: impl IntoIterator<Item = TreeEntry>) -> Self {
        Self {
            tree: Tree::build([7; 32], entries.into_iter().collect()),
        }
    }

    /// Returns all of the store's Merkle tree entries, as a map from their keys.
    pub fn entries(&self) -> BTreeMap<TreeKey, TreeEntry> {
        self.tree.iter().map(|entry| (entry.key, entry)).collect()
    }
}

impl SyncStore for Store {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        Bytes::copy_from_slice(&entry.to_bytes())
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let payload = bytes.first_chunk()?;
        Some(ReceivedEntry {
            entry: TreeEntry::from_bytes(payload),
            payload: Bytes::copy_from_slice(payload),
        })
    }
}
