//! A history-independent Merkle trie: two trees have the same root exactly if they hold the same
//! entries.
//!
//! The tree is a binary trie over 256-bit keys whose leaves are buckets of up to 16 entries. Each
//! node is hashed as in Merkle, "A Digital Signature Based on a Conventional Encryption Function"
//! (1987), and its hash also commits to the number of entries below it. The tree additionally
//! maintains an invertible Bloom lookup table, which the [`sync`](super::sync) module uses to find
//! the differences between two trees.
//!
//! The entry point is [`Tree`]. Rules T-1 to T-8 of the [specification](crate::manual::data) define
//! the hashes byte by byte, so other implementations can compute the same roots.

mod entry;
mod hash;
mod sketch;
mod speculative;
mod trie;

use alloc::vec::Vec;

pub use entry::{Insertion, TreeEntry};
pub(crate) use entry::{Prefix, TreeChange};
pub use hash::Root;
pub(crate) use hash::SubtreeHash;
pub(crate) use sketch::{
    EstimatorCells, KeyFingerprint, MAX_CELLS, SketchCache, SketchCodec, SketchShape,
};

use super::TreeKey;
use crate::macros::redacted_debug;
use trie::Trie;

/// An in-memory Merkle trie that maps each [`TreeKey`] to its newest [`TreeEntry`].
///
/// The tree is a last-writer-wins map, which is a CRDT: trees that receive the same entries in any
/// order have the same [`Root`]. The root depends only on the current entries, not on the history
/// of insertions and removals, nor on the seed. Use a
/// [`SyncInitiator`](crate::merkle::SyncInitiator) to reconcile two trees.
///
/// # Performance
///
/// Hashes are computed lazily, which is why [`root`](Self::root) takes `&mut self`. With n entries,
/// one change followed by `root` rehashes one bucket and about log₂(n / 11) branches. A batch of
/// changes shares most of that work. An entry uses 85 to 120 bytes of memory.
///
/// # Adversarial keys
///
/// Keys should be outputs of a keyed hash, so that peers cannot choose them. Chosen keys do not
/// affect correctness or the depth of other keys, but can lengthen their own paths to 256 branches
/// and use up to 2,100 bytes per entry. Two that differ only in their last bit can also
/// [prevent a sync](crate::merkle#requirements).
///
/// # Examples
///
/// ```
/// use interbot::merkle::{EntryHash, EntryVersion, Insertion, Tree, TreeEntry, TreeKey};
///
/// let entry = |key, version| TreeEntry {
///     key: TreeKey([key; 32]),
///     version: EntryVersion(version),
///     hash: EntryHash([0; 32]),
/// };
/// let seed = [7; 32];
///
/// // The newest version of a key wins, regardless of the order of insertion.
/// let mut local = Tree::new(seed);
/// assert_eq!(local.insert(entry(1, 10)), Insertion::New);
/// assert_eq!(local.insert(entry(1, 12)), Insertion::Replaced(entry(1, 10)));
/// assert_eq!(local.insert(entry(1, 11)), Insertion::Unchanged);
///
/// let mut remote = Tree::build(seed, vec![entry(2, 10), entry(1, 12)]);
/// assert_ne!(local.root(), remote.root());
///
/// // A removed entry leaves no trace in the root.
/// remote.remove(&TreeKey([2; 32]));
/// assert_eq!(local.root(), remote.root());
/// ```
#[derive(Clone)]
pub struct Tree {
    trie: Trie,
    sketch: SketchCache,
}

impl Tree {
    /// Creates an empty tree.
    ///
    /// `seed` keys the sketches and does not affect the root. Trees that sync with each other must
    /// use the same seed.
    #[must_use]
    pub fn new(seed: [u8; 32]) -> Self {
        Self::build(seed, Vec::new())
    }

    /// Builds a tree from entries in any order. If several have the same key, the newest is kept.
    ///
    /// This is several times faster than repeated [`insert`](Self::insert). `seed` is as for
    /// [`new`](Self::new).
    #[must_use]
    pub fn build(seed: [u8; 32], mut entries: Vec<TreeEntry>) -> Self {
        // Entries sort by key, version and hash, so the last one of each key is its newest (T-1).
        entries.sort_unstable();
        dedup_keep_last(&mut entries, |entry| entry.key);

        let mut sketch = SketchCache::new(&seed);
        sketch.rebuild(entries.iter(), entries.len());
        Self {
            trie: Trie::build(&entries, 0),
            sketch,
        }
    }

    /// Inserts `entry`, unless the tree has an equal or newer entry for its key.
    pub fn insert(&mut self, entry: TreeEntry) -> Insertion {
        let insertion = self.trie.insert(entry, 0);
        match &insertion {
            Insertion::New => self.update_sketch(None, Some(&entry)),
            Insertion::Replaced(old) => self.update_sketch(Some(old), Some(&entry)),
            Insertion::Unchanged => {}
        }
        insertion
    }

    /// Removes and returns the entry for `key`, or returns `None` if there is none.
    ///
    /// This leaves no tombstone, so a sync session with a tree that still has the entry restores
    /// it.
    pub fn remove(&mut self, key: &TreeKey) -> Option<TreeEntry> {
        let old = self.trie.remove(key, 0)?;
        self.update_sketch(Some(&old), None);
        Some(old)
    }

    /// Returns the Merkle root, rehashing the nodes that have changed since the last call.
    pub fn root(&mut self) -> Root {
        self.subtree_hash(&Prefix::ALL).root()
    }

    /// Returns the Merkle root that the tree would have after `changes`, without modifying its
    /// entries.
    ///
    /// If several changes affect one key, the last one applies. The cost is similar to that of
    /// making the changes.
    pub(crate) fn root_after(&mut self, changes: &[TreeChange]) -> Root {
        self.subtree_hash_after(&Prefix::ALL, changes).root()
    }

    /// Returns the Merkle hash of the subtree that contains the entries whose keys start with
    /// `prefix`.
    ///
    /// Two trees have the same entries under a prefix exactly if these hashes are equal.
    pub(crate) fn subtree_hash(&mut self, prefix: &Prefix) -> SubtreeHash {
        self.trie.refresh();
        self.trie.subtree_hash(prefix)
    }

    /// Returns the hash that a subtree would have after `changes`, which must all lie within
    /// `prefix`.
    pub(crate) fn subtree_hash_after(
        &mut self,
        prefix: &Prefix,
        changes: &[TreeChange],
    ) -> SubtreeHash {
        if changes.is_empty() {
            return self.subtree_hash(prefix);
        }

        // The sort is stable, so the last change of each key is the one that remains.
        let mut changes = changes.to_vec();
        changes.sort_by_key(|change| *change.key());
        dedup_keep_last(&mut changes, |change| *change.key());

        self.trie.refresh();
        self.trie.subtree_hash_after(prefix, &changes)
    }

    /// Returns the number of entries in the Merkle tree.
    #[must_use]
    pub fn len(&self) -> usize {
        self.trie.len()
    }

    /// Returns `true` if the tree has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the entry for `key`, or `None` if there is none.
    #[must_use]
    pub fn get(&self, key: &TreeKey) -> Option<TreeEntry> {
        self.trie.get(key, 0).copied()
    }

    /// Iterates over all entries in ascending key order.
    pub fn iter(&self) -> impl Iterator<Item = TreeEntry> + use<'_> {
        self.iter_prefix(&Prefix::ALL)
    }

    /// Iterates over the entries whose keys start with `prefix`, in ascending key order.
    pub(crate) fn iter_prefix(&self, prefix: &Prefix) -> impl Iterator<Item = TreeEntry> + use<'_> {
        self.trie.iter_prefix(prefix).copied()
    }

    /// Returns the IBLT sketch of a subtree for set reconciliation, from the cache if possible.
    pub(crate) fn sketch_cells(&self, prefix: &Prefix, shape: SketchShape) -> Vec<u64> {
        self.sketch.get(prefix, shape).unwrap_or_else(|| {
            self.sketch_codec(prefix)
                .encode(self.iter_prefix(prefix), shape)
        })
    }

    /// Returns `true` if the subtree's IBLT sketch is cached. Otherwise computing it visits every
    /// entry in the subtree.
    pub(crate) fn has_cached_sketch(&self, prefix: &Prefix) -> bool {
        self.sketch.is_cached(prefix)
    }

    /// Returns the per-subtree checksums from which a peer estimates how many entries differ
    /// between two trees.
    pub(crate) fn estimator_cells(&self) -> &EstimatorCells {
        &self.sketch.estimator_cells
    }

    /// Returns the hash parameters for encoding and decoding IBLT sketches of the subtree at
    /// `prefix`.
    pub(crate) fn sketch_codec(&self, prefix: &Prefix) -> SketchCodec {
        self.sketch.codec.for_subtree(prefix)
    }

    fn update_sketch(&mut self, old: Option<&TreeEntry>, new: Option<&TreeEntry>) {
        let needs_rebuild = self.sketch.update(old, new, self.trie.len());
        if needs_rebuild {
            self.sketch
                .rebuild(self.trie.iter_prefix(&Prefix::ALL), self.trie.len());
        }
    }
}

redacted_debug!(Tree: len());

/// Removes all but the last item from each run of items with equal keys.
fn dedup_keep_last<T: Copy>(items: &mut Vec<T>, key: impl Fn(&T) -> TreeKey) {
    items.dedup_by(|later, kept| {
        let is_same = key(later) == key(kept);
        if is_same {
            *kept = *later;
        }
        is_same
    });
}

#[cfg(test)]
mod tests;
