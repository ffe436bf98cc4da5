//! A minimal store and entry generators for the sync session targets.

use std::collections::BTreeMap;

use arbitrary::Arbitrary;
use bytes::Bytes;
use interbot::protocol::data::sync::{ReceivedEntry, SyncStore};
use interbot::protocol::data::{EntryHash, EntryVersion, Tree, TreeEntry, TreeKey};
use sha2::{Digest, Sha256};

/// The parameters of a tree entry, chosen so that key fingerprints, hashes and versions
/// often collide.
#[derive(Arbitrary, Clone, Copy, Debug)]
pub struct EntrySpec {
    /// Selects the first four bytes of the key. Values below 256 share a long prefix, and all
    /// others are spread over the key space.
    pub prefix: u16,
    /// The last byte of the key.
    pub last: u8,
    /// Selects the version and the entry hash.
    pub version: u8,
}

impl EntrySpec {
    /// Builds the tree entry.
    pub fn entry(self) -> TreeEntry {
        let prefix = if self.prefix < 256 {
            u32::from(self.prefix)
        } else {
            u32::from(self.prefix).wrapping_mul(0x9e37_79b9)
        };
        let mut key = [0; 32];
        key[..4].copy_from_slice(&prefix.to_be_bytes());
        key[31] = self.last;
        // Values above 191 become very large versions that differ only in their top byte.
        let version = if self.version > 191 {
            u64::from(self.version) << 56
        } else {
            self.version.into()
        };
        TreeEntry {
            key: TreeKey(key),
            version: EntryVersion(version),
            hash: EntryHash([self.version / 64; 32]),
        }
    }
}

/// Returns entry `number` of a pseudorandom set that both sides of a session share.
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

/// A [`SyncStore`] in which the payload of an entry is its own 72-byte encoding.
#[derive(Clone, Debug)]
pub struct Store {
    /// The Merkle tree of the entries.
    pub tree: Tree,
}

impl Store {
    /// Creates a store that contains `entries`.
    pub fn new(entries: impl IntoIterator<Item = TreeEntry>) -> Self {
        Self {
            tree: Tree::build([7; 32], entries.into_iter().collect()),
        }
    }

    /// Inserts `entry`, unless the store has a newer version of its key.
    pub fn write(&mut self, entry: TreeEntry) {
        self.tree.insert(entry);
    }

    /// Checks and inserts the entries that a sync session has received.
    pub fn merge(&mut self, received: Vec<ReceivedEntry>) {
        for ReceivedEntry { entry, payload } in received {
            assert_eq!(payload, entry.to_bytes()[..]);
            self.write(entry);
        }
    }

    /// Returns all entries by key.
    pub fn entries(&self) -> BTreeMap<TreeKey, TreeEntry> {
        self.tree.iter().map(|entry| (entry.key, entry)).collect()
    }
}

impl SyncStore for Store {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(&entry.to_bytes()))
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let payload = bytes.first_chunk()?;
        Some(ReceivedEntry {
            entry: TreeEntry::from_bytes(payload),
            payload: Bytes::copy_from_slice(payload),
        })
    }
}

/// Builds a response to `request` that has a valid request hash and `bytes` as its body.
pub fn response_to(request: &[u8], bytes: &[u8]) -> Vec<u8> {
    let hash = Sha256::digest(request);
    [&hash[..4], bytes].concat()
}
