//! A Merkle tree of entries: two bots have the same data exactly when their roots are equal.
//!
//! A binary trie over keys that are hashes, with buckets at its ends, after Merkle (1987). Its shape follows from the entries alone;
//! [the manual](crate::manual) has the bytes, so that the same roots can be made elsewhere.

mod entry;
mod label;
mod rows;
mod sketch;
mod trial;
mod trie;

use alloc::vec::Vec;

pub use entry::{Insertion, Prefix, TreeChange, TreeEntry};
pub use label::{BUCKET, Label, Root};
pub(crate) use sketch::{CELLS, Sketch, SketchMarks, SketchShape, Spot, Symbols};

use super::KeyId;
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
/// use interbot::protocol::data::{TreeChange, HeaderHash, Insertion, KeyId, Tree, TreeEntry, EntryVersion};
///
/// let entry = |key, version| TreeEntry { key: KeyId([key; 32]), version: EntryVersion(version), header: HeaderHash([0; 32]) };
///
/// let mut ours = Tree::new([7; 32]);
/// assert_eq!(ours.insert(entry(1, 10)), Insertion::New);
/// assert_eq!(ours.insert(entry(1, 12)), Insertion::Replaced(entry(1, 10)));
/// assert_eq!(ours.insert(entry(1, 11)), Insertion::Kept);
///
/// let mut theirs = Tree::build([7; 32], vec![entry(2, 10), entry(1, 12)]);
/// assert_ne!(ours.root(), theirs.root());
/// // What would it be with their other entry?
/// assert_eq!(ours.root_if(&[TreeChange::Put(entry(2, 10))]), theirs.root());
///
/// theirs.remove(&KeyId([2; 32]));
/// assert_eq!(ours.root(), theirs.root());
/// ```
///
/// # Hostile keys
/// Keys are to be hashes that nobody can choose. Whoever can choose them makes the way to them longer, up to 256 hashes and 1,300
/// bytes for each entry, but to nobody else's.
#[derive(Clone)]
pub struct Tree {
    trie: Trie,
    sketch: Sketch,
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
        keep_last(&mut entries, |entry| entry.key);
        let mut sketch = Sketch::new(&seed);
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
            Insertion::New => self.sketched(None, Some(&entry)),
            Insertion::Replaced(old) => self.sketched(Some(old), Some(&entry)),
            Insertion::Kept => {}
        }
        insertion
    }

    /// Takes a key's entry out.
    pub fn remove(&mut self, key: &KeyId) -> Option<TreeEntry> {
        let old = self.trie.remove(key)?;
        self.sketched(Some(&old), None);
        Some(old)
    }

    /// The hash of all entries.
    pub fn root(&mut self) -> Root {
        self.label(&Prefix::ALL).root()
    }

    /// What the root would be after these changes, in their order; the tree stays as it is.
    ///
    /// Costs what the changes would.
    pub fn root_if(&mut self, changes: &[TreeChange]) -> Root {
        self.label_if(&Prefix::ALL, changes).root()
    }

    /// What commits to the entries whose keys begin so: where it is equal to another tree's, they have the same there.
    pub fn label(&mut self, part: &Prefix) -> Label {
        self.trie.refresh();
        self.trie.label_under(part)
    }

    /// What a part's label would be after these changes, which are all in it, in their order.
    pub(crate) fn label_if(&mut self, part: &Prefix, changes: &[TreeChange]) -> Label {
        if changes.is_empty() {
            return self.label(part);
        }
        let mut changes = changes.to_vec();
        changes.sort_by_key(|change| *change.key());
        keep_last(&mut changes, |change| *change.key());
        self.trie.refresh();
        self.trie.label_if(part, &changes)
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
    pub fn get(&self, key: &KeyId) -> Option<TreeEntry> {
        self.trie.get(key).copied()
    }

    /// All entries, in the order of keys.
    pub fn iter(&self) -> impl Iterator<Item = TreeEntry> + use<'_> {
        self.iter_under(&Prefix::ALL)
    }

    /// The entries whose keys begin so, in the order of keys.
    pub fn iter_under(&self, part: &Prefix) -> impl Iterator<Item = TreeEntry> + use<'_> {
        self.trie.under(part).copied()
    }

    /// A part's sketch.
    pub(crate) fn cells(&self, part: &Prefix, shape: SketchShape) -> Vec<u64> {
        self.sketch
            .kept(part, shape)
            .unwrap_or_else(|| self.symbols(part).sketch(self.iter_under(part), shape))
    }

    /// Whether a part's sketch is kept; otherwise it takes a look at each of its entries.
    pub(crate) fn keeps(&self, part: &Prefix) -> bool {
        self.sketch.has(part)
    }

    /// What tells how much differs, and where.
    pub(crate) fn marks(&self) -> &SketchMarks {
        &self.sketch.marks
    }

    /// What a part's sketch adds up.
    pub(crate) fn symbols(&self, part: &Prefix) -> Symbols {
        self.sketch.symbols.under(part)
    }

    fn sketched(&mut self, old: Option<&TreeEntry>, new: Option<&TreeEntry>) {
        if self.sketch.change(old, new, self.trie.len()) {
            self.sketch
                .rebuild(self.trie.under(&Prefix::ALL), self.trie.len());
        }
    }
}

brief_debug!(Tree: len());

/// Keeps the last of each run of things with one key.
fn keep_last<T: Copy>(things: &mut Vec<T>, key: impl Fn(&T) -> KeyId) {
    things.dedup_by(|later, kept| {
        let is_same = key(later) == key(kept);
        if is_same {
            *kept = *later;
        }
        is_same
    });
}

#[cfg(test)]
mod tests;
