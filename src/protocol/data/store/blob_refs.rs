//! Reference counts of blobs, the values that are stored outside their entries.
//!
//! The counts are kept per storage item, so they cover everything that survives a restart, whether
//! or not it is in the Merkle tree.

use alloc::boxed::Box;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::protocol::data::ValueHash;

/// The blobs to which the storage items of an entry store refer.
#[derive(Debug, Default)]
pub(crate) struct BlobRefs {
    by_item: BTreeMap<Bytes, Box<[ValueHash]>>,
    counts: BTreeMap<ValueHash, usize>,
    /// Blobs that have lost their last reference, and that the caller has not been told about.
    released: BTreeSet<ValueHash>,
}

impl BlobRefs {
    /// Sets the blobs to which the storage item `key` refers. Pass none if the item was deleted.
    pub(super) fn set(&mut self, key: &[u8], blobs: impl IntoIterator<Item = ValueHash>) {
        // Count the new references before the old ones are released, so that a blob which is in
        // both is not reported as released.
        let blobs: Box<[ValueHash]> = blobs.into_iter().collect();
        for hash in &blobs {
            *self.counts.entry(*hash).or_default() += 1;
            self.released.remove(hash);
        }

        let old = if blobs.is_empty() {
            self.by_item.remove(key)
        } else {
            self.by_item.insert(Bytes::copy_from_slice(key), blobs)
        };
        for old in old.into_iter().flatten() {
            if let Entry::Occupied(mut count) = self.counts.entry(old) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                    self.released.insert(old);
                }
            }
        }
    }

    /// Returns `true` if some storage item refers to the blob `hash`.
    pub(crate) fn contains(&self, hash: &ValueHash) -> bool {
        self.counts.contains_key(hash)
    }

    /// Iterates over the hashes of all referenced blobs, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &ValueHash> {
        self.counts.keys()
    }

    /// Returns the next blob that has lost its last reference, or `None` if there is none.
    pub(crate) fn pop_released(&mut self) -> Option<ValueHash> {
        self.released.pop_first()
    }
}
