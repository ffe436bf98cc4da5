//! Computes the hash that a subtree would have after hypothetical changes, without modifying the
//! trie.

use alloc::vec::Vec;

use super::entry::{Prefix, TreeChange, TreeEntry, key_bit};
use super::hash::{BranchHasher, MAX_BUCKET_LEN, SubtreeHash};
use super::trie::Trie;

/// A Merkle subtree as it would be after some changes, computed without modifying the tree.
struct SpeculativeSubtree {
    hash: SubtreeHash,
    /// The entries of a bucket, which are needed in case its parent shrinks to a bucket too. Empty
    /// for a branch.
    bucket: Vec<TreeEntry>,
}

impl SpeculativeSubtree {
    fn new(entries: Vec<TreeEntry>, depth: u16) -> Self {
        let hash = SubtreeHash::from_sorted(&entries, depth);
        let is_branch = entries.len() > MAX_BUCKET_LEN;
        let bucket = if is_branch { Vec::new() } else { entries };
        Self { hash, bucket }
    }
}

impl Trie {
    /// Returns the hash that a subtree would have after `changes`, without modifying the tree.
    ///
    /// The changes must lie within `prefix` and have strictly ascending keys. The trie must have
    /// been refreshed.
    pub(super) fn subtree_hash_after(
        &self,
        prefix: &Prefix,
        changes: &[TreeChange],
    ) -> SubtreeHash {
        match self.covering_node(prefix) {
            (node, cover) if cover == *prefix => node.subtree_after(prefix.bits(), changes).hash,
            // The prefix lies within a bucket, so the trie has no node for it.
            _ => SubtreeHash::from_sorted(
                &apply_changes(self.iter_prefix(prefix), changes),
                prefix.bits(),
            ),
        }
    }

    /// Returns this subtree, which is at `depth`, as it would be after `changes`. Visits only the
    /// paths to the changed keys.
    fn subtree_after(&self, depth: u16, changes: &[TreeChange]) -> SpeculativeSubtree {
        let Some(children) = self.children() else {
            return SpeculativeSubtree::new(apply_changes(self.entries(), changes), depth);
        };

        // Start from the children's present hashes, and replace those of the ones that change.
        let mut hasher = BranchHasher::new(&children.each_ref().map(Self::hash));
        let split = changes.partition_point(|change| !key_bit(change.key(), depth));
        let (left, right) = changes.split_at(split);
        let changed = |child: &Self, changes: &[TreeChange]| {
            (!changes.is_empty()).then(|| child.subtree_after(depth + 1, changes))
        };
        let subtrees = [changed(&children[0], left), changed(&children[1], right)];
        for (side, subtree) in subtrees.iter().enumerate() {
            if let Some(subtree) = subtree {
                hasher.set(side, &subtree.hash);
            }
        }

        if hasher.count() as usize > MAX_BUCKET_LEN {
            return SpeculativeSubtree {
                hash: hasher.finish(),
                bucket: Vec::new(),
            };
        }

        // Removals have left so few entries that the branch becomes a bucket (T-2), whose hash is
        // computed from the entries themselves.
        let entries = children
            .iter()
            .zip(subtrees)
            .flat_map(|(child, subtree)| match subtree {
                Some(subtree) => subtree.bucket,
                None => child.entries().copied().collect(),
            });
        SpeculativeSubtree::new(entries.collect(), depth)
    }
}

/// Applies insertions and removals to a list of Merkle tree entries. Both inputs and the result are
/// sorted by key.
fn apply_changes<'a>(
    entries: impl Iterator<Item = &'a TreeEntry>,
    changes: &[TreeChange],
) -> Vec<TreeEntry> {
    let mut entries = entries.copied().peekable();
    let mut merged = Vec::with_capacity(MAX_BUCKET_LEN + changes.len());
    for change in changes {
        while let Some(entry) = entries.next_if(|entry| entry.key < *change.key()) {
            merged.push(entry);
        }
        // Skip the entry that this change replaces or removes.
        entries.next_if(|entry| entry.key == *change.key());
        if let TreeChange::Put(entry) = change {
            merged.push(*entry);
        }
    }
    merged.extend(entries);
    merged
}
