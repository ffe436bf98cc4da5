//! Two bots that compare their trees, and what somebody else can answer.

use std::collections::BTreeMap;

use arbitrary::Arbitrary;
use bytes::Bytes;
use interbot::protocol::data::sync::{ReceivedEntry, SyncStore};
use interbot::protocol::data::{EntryHash, EntryVersion, Tree, TreeEntry, TreeKey};
use sha2::{Digest, Sha256};

/// An entry, chosen so that spots, weights and versions meet.
#[derive(Arbitrary, Clone, Copy, Debug)]
pub struct Odd {
    /// The first bytes of the key, of which few are usual.
    pub spot: u16,
    /// The last byte of the key.
    pub last: u8,
    /// Version and header.
    pub version: u8,
}

impl Odd {
    /// The entry.
    pub fn entry(self) -> TreeEntry {
        let spot = if self.spot < 256 {
            u32::from(self.spot)
        } else {
            u32::from(self.spot).wrapping_mul(0x9e37_79b9)
        };
        let mut key = [0; 32];
        key[..4].copy_from_slice(&spot.to_be_bytes());
        key[31] = self.last;
        // The weight of all versions above 191 is the same.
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

/// The entry numbered `number` of a set that both sides have.
pub fn common(number: u64) -> TreeEntry {
    let hash = |what: u8| {
        Sha256::new()
            .chain_update([what])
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

/// A store of entries whose 72 bytes are their headers.
#[derive(Clone, Debug)]
pub struct Store {
    /// Its tree.
    pub tree: Tree,
}

impl Store {
    /// A store of these entries.
    pub fn new(entries: impl IntoIterator<Item = TreeEntry>) -> Self {
        Self {
            tree: Tree::build([7; 32], entries.into_iter().collect()),
        }
    }

    /// Puts an entry in.
    pub fn write(&mut self, entry: TreeEntry) {
        self.tree.insert(entry);
    }

    /// Takes what a comparison brought.
    pub fn merge(&mut self, found: Vec<ReceivedEntry>) {
        for ReceivedEntry {
            entry,
            payload: header,
        } in found
        {
            assert_eq!(header, entry.to_bytes()[..]);
            self.write(entry);
        }
    }

    /// All entries.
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

    fn decode_entry(&self, headers: &[u8]) -> Option<ReceivedEntry> {
        let header = headers.first_chunk()?;
        Some(ReceivedEntry {
            entry: TreeEntry::from_bytes(header),
            payload: Bytes::copy_from_slice(header),
        })
    }
}

/// An answer with these bytes: whoever has the question can make it.
pub fn answer_to(question: &[u8], bytes: &[u8]) -> Vec<u8> {
    let hash = Sha256::digest(question);
    [&hash[..4], bytes].concat()
}
