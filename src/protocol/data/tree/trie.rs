//! The binary trie: branches, leaf buckets and lazily computed hashes.
//!
//! A subtree is a bucket if it has at most [`MAX_BUCKET_LEN`] entries and a branch otherwise, so
//! each set of entries has exactly one shape (T-2). A change marks the hashes on its path as stale,
//! and [`Trie::refresh`] recomputes them. Nodes live in arenas and refer to each other by index.

use alloc::vec;
use alloc::vec::Vec;

use super::super::TreeKey;
use super::compact_vec::CompactVec;
use super::entry::{Insertion, Prefix, TreeEntry, key_bit};
use super::hash::{BranchHasher, MAX_BUCKET_LEN, SubtreeHash};

/// Identifies a node of the Merkle trie by the index of its parent branch and by whether it is the
/// left or the right child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeId(u32);

impl NodeId {
    /// The root node of the trie. It is stored as the left child of branch 0, which exists only for
    /// this purpose.
    pub(super) const ROOT: Self = Self(0);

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

/// A node of the trie: empty, a bucket or a branch.
///
/// Key lookups read only these nodes. The Merkle hashes are stored separately, so that the nodes
/// for a million entries take 1.5 MB and stay in the CPU cache.
#[derive(Clone, Copy)]
struct TrieNode {
    /// Arena index of the node's branch or leaf bucket, combined with the flag bits [`STALE`] and
    /// [`BRANCH`]. Zero for an empty node.
    tagged_index: u32,
    count: u32,
}

/// Flag bit for a Merkle trie node whose hash is out of date and must be recomputed.
const STALE: u32 = 1 << 31;
/// Flag bit for a trie node that is an inner branch instead of a leaf bucket.
const BRANCH: u32 = 1 << 30;

impl TrieNode {
    const EMPTY: Self = Self {
        tagged_index: 0,
        count: 0,
    };

    const fn is_stale(self) -> bool {
        self.tagged_index & STALE != 0
    }

    const fn branch(self) -> Option<u32> {
        if self.tagged_index & BRANCH == 0 {
            None
        } else {
            Some(self.tagged_index & !(STALE | BRANCH))
        }
    }

    const fn bucket(self) -> u32 {
        self.tagged_index & !STALE
    }
}

/// The hashes of a branch's two children, aligned to one cache line.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct ChildHashes([SubtreeHash; 2]);

/// A leaf of the trie: indices into [`Trie::entries`] in key order. The node's `count` determines
/// how many are in use.
type Bucket = [u32; MAX_BUCKET_LEN];

/// The position in the Merkle trie at which a key is stored or would be inserted.
struct KeyPosition {
    node: NodeId,
    depth: u16,
    /// The key's position in its leaf bucket: the number of entries there with smaller keys.
    bucket_index: usize,
    /// Index of the key's entry in [`Trie::entries`], if it is present.
    slot: Option<u32>,
}

#[derive(Clone)]
pub(super) struct Trie {
    branches: CompactVec<[TrieNode; 2]>,
    /// The Merkle hashes of each branch's two children, at the same index as the branch in
    /// `branches`.
    hashes: CompactVec<ChildHashes>,
    free_branches: Vec<u32>,
    buckets: CompactVec<Bucket>,
    free_buckets: Vec<u32>,
    /// All entries of the trie, densely packed in arbitrary order. Leaf buckets refer to them by
    /// index.
    entries: CompactVec<TreeEntry>,
}

impl Trie {
    /// Builds a trie from entries whose keys are strictly ascending.
    pub(super) fn build(entries: Vec<TreeEntry>) -> Self {
        let count = u32::try_from(entries.len()).expect("entry count fits in a u32");
        let mut trie = Self {
            branches: CompactVec::from(vec![[TrieNode::EMPTY; 2]]),
            hashes: CompactVec::from(vec![ChildHashes([SubtreeHash::EMPTY; 2])]),
            free_branches: Vec::new(),
            buckets: CompactVec::new(),
            free_buckets: Vec::new(),
            entries: CompactVec::from(entries),
        };
        trie.build_subtree(NodeId::ROOT, 0, &(0..count).collect::<Vec<_>>());
        trie
    }

    /// Returns the number of allocated branches, including those on the free list.
    #[cfg(test)]
    pub(super) fn branches(&self) -> usize {
        self.branches.len()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, key: &TreeKey) -> Option<&TreeEntry> {
        self.find(key).slot.map(|slot| &self.entries[slot])
    }

    pub(super) fn insert(&mut self, entry: TreeEntry) -> Insertion {
        let KeyPosition {
            node: id,
            depth,
            bucket_index,
            slot,
        } = self.find(&entry.key);
        if let Some(slot) = slot {
            let old = self.entries[slot];
            if !entry.is_newer(&old) {
                return Insertion::Unchanged;
            }
            self.entries[slot] = entry;
            self.invalidate_path(&entry.key, depth + 1, |count| count);
            return Insertion::Replaced(old);
        }
        let slot = self.entries.push(entry);
        let node = self.node(id);
        let count = node.count as usize;
        if count > 0 && count < MAX_BUCKET_LEN {
            let bucket = &mut self.buckets[node.bucket()];
            bucket.copy_within(bucket_index..count, bucket_index + 1);
            bucket[bucket_index] = slot;
            self.invalidate_path(&entry.key, depth + 1, |count| count + 1);
        } else {
            let mut slots = Vec::with_capacity(MAX_BUCKET_LEN + 1);
            slots.extend(self.slots(node));
            slots.insert(bucket_index, slot);
            self.rebuild_subtree(id, depth, &slots);
            self.invalidate_path(&entry.key, depth, |count| count + 1);
        }
        Insertion::New
    }

    pub(super) fn remove(&mut self, key: &TreeKey) -> Option<TreeEntry> {
        let slot = self.find(key).slot?;
        // Rebuild the highest subtree that fits in a bucket after the removal.
        let (mut id, mut depth) = (NodeId::ROOT, 0);
        while let Some(branch) = self.node(id).branch()
            && self.node(id).count as usize > MAX_BUCKET_LEN + 1
        {
            id = NodeId::new(branch, key_bit(key, depth));
            depth += 1;
        }
        let slots: Vec<u32> = self.walk(id).filter(|other| *other != slot).collect();
        self.rebuild_subtree(id, depth, &slots);
        self.invalidate_path(key, depth, |count| count - 1);

        // Keep the entries dense by moving the last one into the freed slot.
        let old = self.entries[slot];
        let last = self.entries.len() as u32 - 1;
        if slot != last {
            let moved = self.entries[last];
            let position = self.find(&moved.key);
            let bucket = self.node(position.node).bucket();
            self.buckets[bucket][position.bucket_index] = slot;
            self.entries[slot] = moved;
        }
        self.entries.pop();
        Some(old)
    }

    /// Recomputes the Merkle hashes of all trie nodes that have changed since they were last
    /// hashed.
    pub(super) fn refresh(&mut self) {
        let root = self.node(NodeId::ROOT);
        if root.is_stale() {
            self.refresh_node(0, 0, root);
        }
    }

    fn refresh_node(&mut self, branch: u32, side: usize, node: TrieNode) -> SubtreeHash {
        let hash = match node.branch() {
            Some(branch) => self.refresh_branch(branch),
            None => {
                SubtreeHash::from_bucket(self.slots(node).iter().map(|slot| &self.entries[*slot]))
            }
        };
        self.branches[branch][side].tagged_index &= !STALE;
        self.hashes[branch].0[side] = hash;
        hash
    }

    /// Recomputes the stale hashes below a branch and returns its hash. The recursion is at most
    /// 256 levels deep.
    fn refresh_branch(&mut self, branch: u32) -> SubtreeHash {
        // Load the child hashes before recursing, so that the memory access overlaps with the
        // descent.
        let mut hasher = BranchHasher::new(&self.hashes[branch].0);
        for (side, node) in self.branches[branch].into_iter().enumerate() {
            if node.is_stale() {
                hasher.set(side, &self.refresh_node(branch, side, node));
            }
        }
        hasher.finish()
    }

    /// Returns the hash of the Merkle subtree at `prefix`. All outdated hashes must have been
    /// recomputed with `refresh` first.
    pub(super) fn subtree_hash(&self, prefix: &Prefix) -> SubtreeHash {
        match self.covering_node(prefix) {
            (id, cover) if cover == *prefix => self.node_hash(id),
            _ => SubtreeHash::from_bucket(self.iter_prefix(prefix)),
        }
    }

    pub(super) fn node_hash(&self, id: NodeId) -> SubtreeHash {
        self.hashes[id.branch()].0[id.side()]
    }

    /// Returns a hasher for a Merkle trie branch, loaded with the hashes of its two children. Those
    /// hashes must be up to date.
    pub(super) fn branch_hasher(&self, children: [NodeId; 2]) -> BranchHasher {
        BranchHasher::new(&self.hashes[children[0].branch()].0)
    }

    pub(super) fn children(&self, id: NodeId) -> Option<[NodeId; 2]> {
        let branch = self.node(id).branch()?;
        Some([NodeId::new(branch, false), NodeId::new(branch, true)])
    }

    /// Iterates over the entries below a node in key order.
    pub(super) fn entries(&self, id: NodeId) -> impl Iterator<Item = &TreeEntry> + use<'_> {
        self.walk(id).map(|slot| &self.entries[slot])
    }

    /// Returns the deepest node whose subtree includes all of `prefix`, and that node's own prefix.
    pub(super) fn covering_node(&self, prefix: &Prefix) -> (NodeId, Prefix) {
        let mut id = NodeId::ROOT;
        for depth in 0..prefix.bits() {
            let Some(branch) = self.node(id).branch() else {
                return (id, Prefix::new(prefix.first(), depth));
            };
            id = NodeId::new(branch, key_bit(prefix.first(), depth));
        }
        (id, *prefix)
    }

    /// Iterates over the entries whose keys start with `prefix`, in key order.
    pub(super) fn iter_prefix(
        &self,
        prefix: &Prefix,
    ) -> impl Iterator<Item = &TreeEntry> + use<'_> {
        let prefix = *prefix;
        self.entries(self.covering_node(&prefix).0)
            .filter(move |entry| prefix.contains(&entry.key))
    }

    /// Iterates over the indices of the entries below a node, in key order.
    fn walk(&self, id: NodeId) -> impl Iterator<Item = u32> + use<'_> {
        let mut stack = vec![id];
        let buckets = core::iter::from_fn(move || {
            let mut id = stack.pop()?;
            while let Some([left, right]) = self.children(id) {
                stack.push(right);
                id = left;
            }
            Some(self.slots(self.node(id)))
        });
        buckets.flatten().copied()
    }

    /// Descends the trie to the leaf bucket for `key`, and returns the position at which the key is
    /// stored or would be inserted.
    fn find(&self, key: &TreeKey) -> KeyPosition {
        let (mut id, mut depth) = (NodeId::ROOT, 0);
        while let Some(branch) = self.node(id).branch() {
            id = NodeId::new(branch, key_bit(key, depth));
            depth += 1;
        }
        let slots = self.slots(self.node(id));
        let bucket_index = slots
            .iter()
            .filter(|slot| self.entries[**slot].key < *key)
            .count();
        let slot = slots
            .get(bucket_index)
            .copied()
            .filter(|slot| self.entries[*slot].key == *key);
        KeyPosition {
            node: id,
            depth,
            bucket_index,
            slot,
        }
    }

    fn slots(&self, node: TrieNode) -> &[u32] {
        match node.count {
            0 => &[],
            count => &self.buckets[node.bucket()][..count as usize],
        }
    }

    fn node(&self, id: NodeId) -> TrieNode {
        self.branches[id.branch()][id.side()]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut TrieNode {
        &mut self.branches[id.branch()][id.side()]
    }

    /// Marks the hashes of the top `levels` trie nodes on the path to `key` as outdated, and
    /// applies `change` to each node's entry count.
    fn invalidate_path(&mut self, key: &TreeKey, levels: u16, change: impl Fn(u32) -> u32) {
        let mut id = NodeId::ROOT;
        for depth in 0..levels {
            let node = self.node_mut(id);
            node.count = change(node.count);
            node.tagged_index |= STALE;
            if let Some(branch) = node.branch() {
                id = NodeId::new(branch, key_bit(key, depth));
            }
        }
    }

    fn rebuild_subtree(&mut self, id: NodeId, depth: u16, slots: &[u32]) {
        self.free_subtree(id);
        self.build_subtree(id, depth, slots);
    }

    /// Builds the subtree at a trie node from `slots`, the indices of its entries in key order.
    /// Does not free the node's previous children.
    fn build_subtree(&mut self, id: NodeId, depth: u16, slots: &[u32]) {
        let mut stack = vec![(id, depth, slots)];
        while let Some((id, depth, slots)) = stack.pop() {
            let tagged_index = if slots.is_empty() {
                self.hashes[id.branch()].0[id.side()] = SubtreeHash::EMPTY;
                0
            } else if slots.len() <= MAX_BUCKET_LEN {
                let mut bucket = [0; MAX_BUCKET_LEN];
                bucket[..slots.len()].copy_from_slice(slots);
                let index = self
                    .free_buckets
                    .pop()
                    .unwrap_or_else(|| self.buckets.push(bucket));
                self.buckets[index] = bucket;
                STALE | index
            } else {
                let branch = self.free_branches.pop().unwrap_or_else(|| {
                    self.hashes.push(ChildHashes([SubtreeHash::EMPTY; 2]));
                    self.branches.push([TrieNode::EMPTY; 2])
                });
                let (left, right) = slots.split_at(
                    slots.partition_point(|slot| !key_bit(&self.entries[*slot].key, depth)),
                );
                stack.push((NodeId::new(branch, true), depth + 1, right));
                stack.push((NodeId::new(branch, false), depth + 1, left));
                STALE | BRANCH | branch
            };
            *self.node_mut(id) = TrieNode {
                tagged_index,
                count: slots.len() as u32,
            };
        }
    }

    /// Returns the branches and buckets of a subtree to the free lists.
    fn free_subtree(&mut self, id: NodeId) {
        let mut stack = vec![id];
        while let Some(id) = stack.pop() {
            let node = core::mem::replace(self.node_mut(id), TrieNode::EMPTY);
            if let Some(branch) = node.branch() {
                stack.extend([NodeId::new(branch, false), NodeId::new(branch, true)]);
                self.free_branches.push(branch);
            } else if node.count > 0 {
                self.free_buckets.push(node.bucket());
            }
        }
    }
}
