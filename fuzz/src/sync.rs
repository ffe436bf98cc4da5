//! A minimal key-value store and entry generators for the fuzz targets that test Merkle tree sync.

use std::collections::BTreeMap;

use arbitrary::Arbitrary;
use bytes::Bytes;
use interbot::merkle::{EntryHash, EntryVersion, TreeKey};
use interbot::merkle::{ReceivedEntry, SyncStore};
use interbot::merkle::{Tree, TreeEntry};
use sha2::{Digest, Sha256};

/// The fuzzed parameters of a Merkle tree entry, designed so that key prefixes, hashes and versions
/// often collide.
#[derive(Arbitrary, Clone, Copy, Debug)]
pub struct EntrySpec {
    /// Selects the first four bytes of the entry's Merkle tree key. Values below 256 give keys with
    /// a long common prefix, and all others are spread over the key space.
    pub prefix: u16,
    /// The last byte of the fuzzed entry's 32-byte Merkle tree key.
    pub last: u8,
    /// A fuzzed byte from which both the version and the hash of the Merkle tree entry are derived.
    pub version: u8,
}

impl EntrySpec {
    /// Builds the Merkle tree entry (key, version and hash) that these fuzzed parameters describe.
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

    /// Inserts `entry`, unless the store has a newer version of its key.
    pub fn write(&mut self, entry: TreeEntry) {
        self.tree.insert(entry);
    }

    /// Inserts the entries received in a sync session into the store, after checking that each
    /// matches its payload.
    pub fn merge(&mut self, received: Vec<ReceivedEntry>) {
        for ReceivedEntry { entry, payload } in received {
            assert_eq!(payload, entry.to_bytes()[..]);
            self.write(entry);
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

/// Forges a response to the sync `request`: the request's truncated hash, which makes the initiator
/// match the two, followed by `bytes`.
pub fn response_to(request: &[u8], bytes: &[u8]) -> Vec<u8> {
    let hash = Sha256::digest(request);
    [&hash[..4], bytes].concat()
}
