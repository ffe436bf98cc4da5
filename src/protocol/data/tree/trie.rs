//! The tree's shape: branches, and buckets of entries below them.
//!
//! A part of the tree is a bucket exactly when it has at most [`BUCKET`] entries, and a branch with two halves otherwise, so there
//! is one shape for each set of entries. What changes marks the labels above it as stale; they are made anew when somebody reads
//! one.

use alloc::vec;
use alloc::vec::Vec;

use super::super::KeyId;
use super::entry::{Insertion, Prefix, TreeEntry, side};
use super::label::{BUCKET, Halves, Label};
use super::rows::Rows;

/// Where a part of the tree is written down: which half of which branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TriePlace(u32);

impl TriePlace {
    /// The whole tree, half of a branch that is there for this alone.
    pub(super) const TOP: Self = Self(0);

    const fn new(branch: u32, right: bool) -> Self {
        Self(branch << 1 | right as u32)
    }

    const fn branch(self) -> u32 {
        self.0 >> 1
    }

    const fn side(self) -> usize {
        (self.0 & 1) as usize
    }
}

/// What a part of the tree consists of.
///
/// This is all that the way to a key reads. A million entries have 1.5 MB of it, which stays in the processor's cache, where labels
/// beside it would not.
#[derive(Clone, Copy)]
struct Half {
    /// The number of a branch or a bucket, and two flags. Zero when there are no entries.
    link: u32,
    count: u32,
}

/// The label has yet to be made.
const STALE: u32 = 1 << 31;
const BRANCH: u32 = 1 << 30;

impl Half {
    const EMPTY: Self = Self { link: 0, count: 0 };

    const fn is_stale(self) -> bool {
        self.link & STALE != 0
    }

    const fn branch(self) -> Option<u32> {
        if self.link & BRANCH == 0 {
            None
        } else {
            Some(self.link & !(STALE | BRANCH))
        }
    }

    const fn bucket(self) -> u32 {
        self.link & !STALE
    }
}

/// The labels of a branch's halves, in one line of the cache.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct Labels([Label; 2]);

/// The numbers of entries in the order of their keys, as many as the part's count says.
type Bucket = [u32; BUCKET];

/// Where a key's entry is or would be.
struct TrieSpot {
    place: TriePlace,
    depth: u16,
    /// How many entries of the bucket have smaller keys.
    before: usize,
    /// The number of the key's own entry.
    slot: Option<u32>,
}

#[derive(Clone)]
pub(super) struct Trie {
    branches: Rows<[Half; 2]>,
    /// By the same numbers as the branches.
    labels: Rows<Labels>,
    free_branches: Vec<u32>,
    buckets: Rows<Bucket>,
    free_buckets: Vec<u32>,
    /// Without gaps, in any order.
    entries: Rows<TreeEntry>,
}

impl Trie {
    /// Of entries in the order of keys, each key once.
    pub(super) fn build(entries: Vec<TreeEntry>) -> Self {
        let count =
            u32::try_from(entries.len()).expect("memory ends before four thousand million entries");
        let mut trie = Self {
            branches: Rows::from(vec![[Half::EMPTY; 2]]),
            labels: Rows::from(vec![Labels([Label::EMPTY; 2])]),
            free_branches: Vec::new(),
            buckets: Rows::new(),
            free_buckets: Vec::new(),
            entries: Rows::from(entries),
        };
        trie.plant(TriePlace::TOP, 0, &(0..count).collect::<Vec<_>>());
        trie
    }

    /// How many branches memory is taken for.
    #[cfg(test)]
    pub(super) fn branches(&self) -> usize {
        self.branches.len()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, key: &KeyId) -> Option<&TreeEntry> {
        self.find(key).slot.map(|slot| &self.entries[slot])
    }

    pub(super) fn insert(&mut self, entry: TreeEntry) -> Insertion {
        let TrieSpot {
            place,
            depth,
            before,
            slot,
        } = self.find(&entry.key);
        if let Some(slot) = slot {
            let old = self.entries[slot];
            if !entry.is_newer(&old) {
                return Insertion::Kept;
            }
            self.entries[slot] = entry;
            self.touch(&entry.key, depth + 1, |count| count);
            return Insertion::Replaced(old);
        }
        let slot = self.entries.push(entry);
        let half = self.half(place);
        let count = half.count as usize;
        if count > 0 && count < BUCKET {
            let bucket = &mut self.buckets[half.bucket()];
            bucket.copy_within(before..count, before + 1);
            bucket[before] = slot;
            self.touch(&entry.key, depth + 1, |count| count + 1);
        } else {
            let mut slots = Vec::with_capacity(BUCKET + 1);
            slots.extend(self.slots(half));
            slots.insert(before, slot);
            self.replant(place, depth, &slots);
            self.touch(&entry.key, depth, |count| count + 1);
        }
        Insertion::New
    }

    pub(super) fn remove(&mut self, key: &KeyId) -> Option<TreeEntry> {
        let slot = self.find(key).slot?;
        // The highest part that has few enough without it becomes a bucket.
        let (mut place, mut depth) = (TriePlace::TOP, 0);
        while let Some(branch) = self
            .half(place)
            .branch()
            .filter(|_| self.half(place).count as usize > BUCKET + 1)
        {
            place = TriePlace::new(branch, side(key, depth));
            depth += 1;
        }
        let slots: Vec<u32> = self.walk(place).filter(|other| *other != slot).collect();
        self.replant(place, depth, &slots);
        self.touch(key, depth, |count| count - 1);

        // The last entry takes over the number that is free.
        let old = self.entries[slot];
        let last = self.entries.len() as u32 - 1;
        if slot != last {
            let moved = self.entries[last];
            let spot = self.find(&moved.key);
            let bucket = self.half(spot.place).bucket();
            self.buckets[bucket][spot.before] = slot;
            self.entries[slot] = moved;
        }
        self.entries.pop();
        Some(old)
    }

    /// Brings the labels up to date.
    pub(super) fn refresh(&mut self) {
        let top = self.half(TriePlace::TOP);
        if top.is_stale() {
            self.refresh_half(0, 0, top);
        }
    }

    fn refresh_half(&mut self, branch: u32, side: usize, half: Half) -> Label {
        let label = match half.branch() {
            Some(branch) => self.refresh_branch(branch),
            None => Label::of_bucket(self.slots(half).iter().map(|slot| &self.entries[*slot])),
        };
        self.branches[branch][side].link &= !STALE;
        self.labels[branch].0[side] = label;
        label
    }

    /// Makes the stale labels below a branch, and its own. At most 256 calls are open at once: a key has no more bits.
    fn refresh_branch(&mut self, branch: u32) -> Label {
        // Read on the way down, where the processor need not wait for it, and not on the way up.
        let mut labels = Halves::new(&self.labels[branch].0);
        for (side, half) in self.branches[branch].into_iter().enumerate() {
            if half.is_stale() {
                labels.set(side, &self.refresh_half(branch, side, half));
            }
        }
        labels.label()
    }

    /// The label of what is in a part; nothing is stale.
    pub(super) fn label_under(&self, part: &Prefix) -> Label {
        match self.cover(part) {
            (place, cover) if cover == *part => self.label(place),
            _ => Label::of_bucket(self.under(part)),
        }
    }

    pub(super) fn label(&self, place: TriePlace) -> Label {
        self.labels[place.branch()].0[place.side()]
    }

    /// The labels of a branch's halves, nothing being stale.
    pub(super) fn labels_of(&self, halves: [TriePlace; 2]) -> Halves {
        Halves::new(&self.labels[halves[0].branch()].0)
    }

    pub(super) fn halves(&self, place: TriePlace) -> Option<[TriePlace; 2]> {
        let branch = self.half(place).branch()?;
        Some([TriePlace::new(branch, false), TriePlace::new(branch, true)])
    }

    /// All entries of a part in the order of their keys.
    pub(super) fn entries(&self, place: TriePlace) -> impl Iterator<Item = &TreeEntry> + use<'_> {
        self.walk(place).map(|slot| &self.entries[slot])
    }

    /// The smallest part that has a label and covers this one.
    pub(super) fn cover(&self, part: &Prefix) -> (TriePlace, Prefix) {
        let mut place = TriePlace::TOP;
        for depth in 0..part.bits() {
            let Some(branch) = self.half(place).branch() else {
                return (place, Prefix::new(part.first(), depth));
            };
            place = TriePlace::new(branch, side(part.first(), depth));
        }
        (place, *part)
    }

    /// All entries whose keys begin so, in the order of keys.
    pub(super) fn under(&self, part: &Prefix) -> impl Iterator<Item = &TreeEntry> + use<'_> {
        let part = *part;
        self.entries(self.cover(&part).0)
            .filter(move |entry| part.contains(&entry.key))
    }

    fn walk(&self, place: TriePlace) -> impl Iterator<Item = u32> + use<'_> {
        let mut todo = vec![place];
        let buckets = core::iter::from_fn(move || {
            let mut place = todo.pop()?;
            while let Some([left, right]) = self.halves(place) {
                todo.push(right);
                place = left;
            }
            Some(self.slots(self.half(place)))
        });
        buckets.flatten().copied()
    }

    fn find(&self, key: &KeyId) -> TrieSpot {
        let (mut place, mut depth) = (TriePlace::TOP, 0);
        while let Some(branch) = self.half(place).branch() {
            place = TriePlace::new(branch, side(key, depth));
            depth += 1;
        }
        let slots = self.slots(self.half(place));
        let before = slots
            .iter()
            .filter(|slot| self.entries[**slot].key < *key)
            .count();
        let slot = slots
            .get(before)
            .copied()
            .filter(|slot| self.entries[*slot].key == *key);
        TrieSpot {
            place,
            depth,
            before,
            slot,
        }
    }

    fn slots(&self, half: Half) -> &[u32] {
        match half.count {
            0 => &[],
            count => &self.buckets[half.bucket()][..count as usize],
        }
    }

    fn half(&self, place: TriePlace) -> Half {
        self.branches[place.branch()][place.side()]
    }

    fn half_mut(&mut self, place: TriePlace) -> &mut Half {
        &mut self.branches[place.branch()][place.side()]
    }

    /// Marks the labels of the highest parts that a key is in as stale, and changes their counts.
    fn touch(&mut self, key: &KeyId, parts: u16, change: impl Fn(u32) -> u32) {
        let mut place = TriePlace::TOP;
        for depth in 0..parts {
            let half = self.half_mut(place);
            half.count = change(half.count);
            half.link |= STALE;
            if let Some(branch) = half.branch() {
                place = TriePlace::new(branch, side(key, depth));
            }
        }
    }

    fn replant(&mut self, place: TriePlace, depth: u16, slots: &[u32]) {
        self.clear(place);
        self.plant(place, depth, slots);
    }

    /// Makes a part consist of these entries, given in the order of keys. What it consisted of is forgotten, not freed.
    fn plant(&mut self, place: TriePlace, depth: u16, slots: &[u32]) {
        let mut todo = vec![(place, depth, slots)];
        while let Some((place, depth, slots)) = todo.pop() {
            let link = if slots.is_empty() {
                self.labels[place.branch()].0[place.side()] = Label::EMPTY;
                0
            } else if slots.len() <= BUCKET {
                let mut bucket = [0; BUCKET];
                bucket[..slots.len()].copy_from_slice(slots);
                let number = self
                    .free_buckets
                    .pop()
                    .unwrap_or_else(|| self.buckets.push(bucket));
                self.buckets[number] = bucket;
                STALE | number
            } else {
                let branch = self.free_branches.pop().unwrap_or_else(|| {
                    self.labels.push(Labels([Label::EMPTY; 2]));
                    self.branches.push([Half::EMPTY; 2])
                });
                let (left, right) = slots
                    .split_at(slots.partition_point(|slot| !side(&self.entries[*slot].key, depth)));
                todo.push((TriePlace::new(branch, true), depth + 1, right));
                todo.push((TriePlace::new(branch, false), depth + 1, left));
                STALE | BRANCH | branch
            };
            *self.half_mut(place) = Half {
                link,
                count: slots.len() as u32,
            };
        }
    }

    /// Frees what a part consists of.
    fn clear(&mut self, place: TriePlace) {
        let mut todo = vec![place];
        while let Some(place) = todo.pop() {
            let half = core::mem::replace(self.half_mut(place), Half::EMPTY);
            if let Some(branch) = half.branch() {
                todo.extend([TriePlace::new(branch, false), TriePlace::new(branch, true)]);
                self.free_branches.push(branch);
            } else if half.count > 0 {
                self.free_buckets.push(half.bucket());
            }
        }
    }
}
