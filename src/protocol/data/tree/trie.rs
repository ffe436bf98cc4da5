//! The binary trie: branches, leaf buckets and lazily computed hashes.
//!
//! A subtree is a bucket if it has at most [`MAX_BUCKET_LEN`] entries and a branch otherwise, so
//! each set of entries has exactly one shape (T-2). A change clears the hashes on its path, and
//! [`Trie::refresh`] recomputes them. Recursion is bounded by the 256 bits of a key.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use super::super::TreeKey;
use super::entry::{Insertion, Prefix, TreeEntry, key_bit};
use super::hash::{MAX_BUCKET_LEN, SubtreeHash};

/// A subtree. A `depth` argument is the number of branches above it, and is 0 for the root.
#[derive(Clone)]
pub(super) struct Trie {
    /// `None` if the subtree has changed since it was last hashed.
    hash: Option<SubtreeHash>,
    node: TrieNode,
}

#[derive(Clone)]
enum TrieNode {
    /// Entries in ascending order of key.
    Bucket(Vec<TreeEntry>),
    Branch {
        len: usize,
        children: Box<[Trie; 2]>,
    },
}

/// Returns the index of the child of a branch at `depth` that covers `key`.
fn side(key: &TreeKey, depth: u16) -> usize {
    usize::from(key_bit(key, depth))
}

fn search(bucket: &[TreeEntry], key: &TreeKey) -> Result<usize, usize> {
    bucket.binary_search_by(|entry| entry.key.cmp(key))
}

impl Trie {
    /// Builds a subtree from entries whose keys are strictly ascending.
    pub(super) fn build(entries: &[TreeEntry], depth: u16) -> Self {
        let node = if entries.len() <= MAX_BUCKET_LEN {
            TrieNode::Bucket(entries.to_vec())
        } else {
            let split = entries.partition_point(|entry| !key_bit(&entry.key, depth));
            let halves = [&entries[..split], &entries[split..]];
            TrieNode::Branch {
                len: entries.len(),
                children: Box::new(halves.map(|half| Self::build(half, depth + 1))),
            }
        };
        Self { hash: None, node }
    }

    pub(super) fn len(&self) -> usize {
        match &self.node {
            TrieNode::Bucket(entries) => entries.len(),
            TrieNode::Branch { len, .. } => *len,
        }
    }

    pub(super) fn get(&self, key: &TreeKey, depth: u16) -> Option<&TreeEntry> {
        match &self.node {
            TrieNode::Bucket(entries) => search(entries, key).ok().map(|index| &entries[index]),
            TrieNode::Branch { children, .. } => children[side(key, depth)].get(key, depth + 1),
        }
    }

    /// Inserts `entry` into this subtree, which is at `depth`, unless it has an entry with the same
    /// key that is at least as new.
    pub(super) fn insert(&mut self, entry: TreeEntry, depth: u16) -> Insertion {
        let insertion = match &mut self.node {
            TrieNode::Branch { len, children } => {
                let insertion = children[side(&entry.key, depth)].insert(entry, depth + 1);
                *len += usize::from(insertion == Insertion::New);
                insertion
            }
            TrieNode::Bucket(entries) => match search(entries, &entry.key) {
                Ok(index) if entry.is_newer(&entries[index]) => {
                    Insertion::Replaced(core::mem::replace(&mut entries[index], entry))
                }
                Ok(_) => Insertion::Unchanged,
                Err(index) => {
                    entries.insert(index, entry);
                    // T-2: a bucket that overflows becomes a branch.
                    if entries.len() > MAX_BUCKET_LEN {
                        *self = Self::build(entries, depth);
                    }
                    Insertion::New
                }
            },
        };

        if insertion != Insertion::Unchanged {
            self.hash = None;
        }
        insertion
    }

    pub(super) fn remove(&mut self, key: &TreeKey, depth: u16) -> Option<TreeEntry> {
        let old = match &mut self.node {
            TrieNode::Bucket(entries) => {
                let index = search(entries, key).ok()?;
                entries.remove(index)
            }
            TrieNode::Branch { len, children } => {
                let old = children[side(key, depth)].remove(key, depth + 1)?;
                *len -= 1;
                // T-2: a branch whose entries fit in a bucket becomes one.
                if *len <= MAX_BUCKET_LEN {
                    self.node = TrieNode::Bucket(self.entries().copied().collect());
                }
                old
            }
        };

        self.hash = None;
        Some(old)
    }

    /// Recomputes the hashes that changes have cleared, and returns that of this subtree.
    pub(super) fn refresh(&mut self) -> SubtreeHash {
        *self.hash.get_or_insert_with(|| match &mut self.node {
            TrieNode::Bucket(entries) => SubtreeHash::from_bucket(entries.iter()),
            TrieNode::Branch { children, .. } => {
                let [left, right] = children.each_mut().map(Self::refresh);
                SubtreeHash::from_children(&left, &right)
            }
        })
    }

    /// Returns the hash of this subtree, which must have been [refreshed](Self::refresh).
    pub(super) fn hash(&self) -> SubtreeHash {
        self.hash.expect("the trie has been refreshed")
    }

    pub(super) fn children(&self) -> Option<&[Self; 2]> {
        match &self.node {
            TrieNode::Bucket(_) => None,
            TrieNode::Branch { children, .. } => Some(children),
        }
    }

    /// Iterates over the entries in key order.
    pub(super) fn entries(&self) -> impl Iterator<Item = &TreeEntry> + use<'_> {
        let mut stack = vec![self];
        let buckets = core::iter::from_fn(move || {
            loop {
                match &stack.pop()?.node {
                    TrieNode::Bucket(entries) => return Some(entries),
                    TrieNode::Branch { children, .. } => stack.extend(children.iter().rev()),
                }
            }
        });
        buckets.flatten()
    }

    // ---- Methods of the root ----

    /// Returns the hash of the entries under `prefix`. The trie must have been refreshed.
    pub(super) fn subtree_hash(&self, prefix: &Prefix) -> SubtreeHash {
        match self.covering_node(prefix) {
            (node, cover) if cover == *prefix => node.hash(),
            // The prefix lies within a bucket, so the trie has no node for it.
            _ => SubtreeHash::from_bucket(self.iter_prefix(prefix)),
        }
    }

    /// Returns the deepest subtree that includes all of `prefix`, and its own prefix.
    pub(super) fn covering_node(&self, prefix: &Prefix) -> (&Self, Prefix) {
        let mut node = self;
        for depth in 0..prefix.bits() {
            let Some(children) = node.children() else {
                return (node, Prefix::new(prefix.first(), depth));
            };
            node = &children[side(prefix.first(), depth)];
        }
        (node, *prefix)
    }

    /// Iterates over the entries whose keys start with `prefix`, in key order.
    pub(super) fn iter_prefix(
        &self,
        prefix: &Prefix,
    ) -> impl Iterator<Item = &TreeEntry> + use<'_> {
        let prefix = *prefix;
        let (node, _) = self.covering_node(&prefix);
        node.entries()
            .filter(move |entry| prefix.contains(&entry.key))
    }
}
