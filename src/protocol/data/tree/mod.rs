//! A Merkle tree of entries: two bots have the same data exactly when their roots are equal.
//!
//! A binary trie over keys that are hashes, with buckets at its ends, after Merkle (1987). Its shape follows from the entries alone;
//! [the manual](crate::manual) has the bytes, so that the same roots can be made elsewhere.

mod compact_vec;
mod entry;
mod hash;
mod sketch;
mod speculative;
mod trie;

use alloc::vec::Vec;

pub use entry::{Insertion, Prefix, TreeChange, TreeEntry};
pub use hash::{MAX_BUCKET_LEN, Root, SubtreeHash};
pub(crate) use sketch::{
    EstimatorCells, KeyFingerprint, MAX_CELLS, SketchCache, SketchCodec, SketchShape,
};

use super::TreeKey;
use crate::macros::brief_debug;
use trie::Trie;

/// A set of entries, one for each key, whose [`Root`] depends on nothing but the entries: not on their order, and not on what
/// was there before.
///
/// Of two entries with one key the newer stays, so trees that are given the same entries in any order end up equal. With n
/// entries, a change and the root after it cost about log₂(n / 11) + 8 hashes of 64 bytes; many changes before one root share
/// most of them. An entry takes about 85 bytes of memory.
///
/// ```
/// use interbot::protocol::data::{TreeChange, EntryHash, Insertion, TreeKey, Tree, TreeEntry, EntryVersion};
///
/// let entry = |key, version| TreeEntry { key: TreeKey([key; 32]), version: EntryVersion(version), header: EntryHash([0; 32]) };
///
/// let mut ours = Tree::new([7; 32]);
/// assert_eq!(ours.insert(entry(1, 10)), Insertion::New);
/// assert_eq!(ours.insert(entry(1, 12)), Insertion::Replaced(entry(1, 10)));
/// assert_eq!(ours.insert(entry(1, 11)), Insertion::Kept);
///
/// let mut theirs = Tree::build([7; 32], vec![entry(2, 10), entry(1, 12)]);
/// assert_ne!(ours.root(), theirs.root());
/// // What would it be with their other entry?
/// assert_eq!(ours.root_after(&[TreeChange::Put(entry(2, 10))]), theirs.root());
///
/// theirs.remove(&TreeKey([2; 32]));
/// assert_eq!(ours.root(), theirs.root());
/// ```
///
/// # Hostile keys
/// Keys are to be hashes that nobody can choose. Whoever can choose them makes the way to them longer, up to 256 hashes and 1,300
/// bytes for each entry, but to nobody else's.
#[derive(Clone)]
pub struct Tree {
    trie: Trie,
    sketch: SketchCache,
}

impl Tree {
    /// An empty tree. The seed keys the sketch: trees that are to be compared by it need the same.
    #[must_use]
    pub fn new(seed: [u8; 32]) -> Self {
        Self::build(seed, Vec::new())
    }

    /// The tree of these entries, in any order; of several with one key the newest stays.
    ///
    /// Several times as fast as one [`insert`](Self::insert) after the other, and it needs no second copy of the entries.
    #[must_use]
    pub fn build(seed: [u8; 32], mut entries: Vec<TreeEntry>) -> Self {
        entries.sort_unstable();
        dedup_keep_last(&mut entries, |entry| entry.key);
        let mut sketch = SketchCache::new(&seed);
        sketch.rebuild(entries.iter(), entries.len());
        Self {
            trie: Trie::build(entries),
            sketch,
        }
    }

    /// Puts an entry in, unless its key has an equal or newer one.
    pub fn insert(&mut self, entry: TreeEntry) -> Insertion {
        let insertion = self.trie.insert(entry);
        match &insertion {
            Insertion::New => self.update_sketch(None, Some(&entry)),
            Insertion::Replaced(old) => self.update_sketch(Some(old), Some(&entry)),
            Insertion::Unchanged => {}
        }
        insertion
    }

    /// Takes a key's entry out.
    pub fn remove(&mut self, key: &TreeKey) -> Option<TreeEntry> {
        let old = self.trie.remove(key)?;
        self.update_sketch(Some(&old), None);
        Some(old)
    }

    /// The hash of all entries.
    pub fn root(&mut self) -> Root {
        self.subtree_hash(&Prefix::ALL).root()
    }

    /// What the root would be after these changes, in their order; the tree stays as it is.
    ///
    /// Costs what the changes would.
    pub fn root_after(&mut self, changes: &[TreeChange]) -> Root {
        self.subtree_hash_after(&Prefix::ALL, changes).root()
    }

    /// What commits to the entries whose keys begin so: where it is equal to another tree's, they have the same there.
    pub fn subtree_hash(&mut self, prefix: &Prefix) -> SubtreeHash {
        self.trie.refresh();
        self.trie.subtree_hash(prefix)
    }

    /// What a part's label would be after these changes, which are all in it, in their order.
    pub(crate) fn subtree_hash_after(
        &mut self,
        prefix: &Prefix,
        changes: &[TreeChange],
    ) -> SubtreeHash {
        if changes.is_empty() {
            return self.subtree_hash(prefix);
        }
        let mut changes = changes.to_vec();
        changes.sort_by_key(|change| *change.key());
        dedup_keep_last(&mut changes, |change| *change.key());
        self.trie.refresh();
        self.trie.subtree_hash_after(prefix, &changes)
    }

    /// How many entries there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.trie.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// A key's entry.
    #[must_use]
    pub fn get(&self, key: &TreeKey) -> Option<TreeEntry> {
        self.trie.get(key).copied()
    }

    /// All entries, in the order of keys.
    pub fn iter(&self) -> impl Iterator<Item = TreeEntry> + use<'_> {
        self.iter_prefix(&Prefix::ALL)
    }

    /// The entries whose keys begin so, in the order of keys.
    pub fn iter_prefix(&self, prefix: &Prefix) -> impl Iterator<Item = TreeEntry> + use<'_> {
        self.trie.iter_prefix(prefix).copied()
    }

    /// A part's sketch.
    pub(crate) fn sketch_cells(&self, prefix: &Prefix, shape: SketchShape) -> Vec<u64> {
        self.sketch.get(prefix, shape).unwrap_or_else(|| {
            self.sketch_codec(prefix)
                .encode(self.iter_prefix(prefix), shape)
        })
    }

    /// Whether a part's sketch is kept; otherwise it takes a look at each of its entries.
    pub(crate) fn has_cached_sketch(&self, prefix: &Prefix) -> bool {
        self.sketch.is_cached(prefix)
    }

    /// What tells how much differs, and where.
    pub(crate) fn estimator_cells(&self) -> &EstimatorCells {
        &self.sketch.estimator_cells
    }

    /// What a part's sketch adds up.
    pub(crate) fn sketch_codec(&self, prefix: &Prefix) -> SketchCodec {
        self.sketch.codec.for_subtree(prefix)
    }

    fn update_sketch(&mut self, old: Option<&TreeEntry>, new: Option<&TreeEntry>) {
        if self.sketch.update(old, new, self.trie.len()) {
            self.sketch
                .rebuild(self.trie.iter_prefix(&Prefix::ALL), self.trie.len());
        }
    }
}

brief_debug!(Tree: len());

/// Keeps the last of each run of things with one key.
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
