//! Property tests of the Merkle tree against a reference model, which is a `BTreeMap` hashed
//! exactly as the specification defines.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::protocol::data::tree::hash::MAX_BUCKET_LEN;

/// Computes a subtree hash directly from its definition in the specification.
fn reference_hash(entries: &[TreeEntry], depth: usize) -> [u8; 32] {
    let mut hash = match entries.len() {
        0 => return [0; 32],
        1..=16 => {
            let bytes: Vec<u8> = entries.iter().flat_map(TreeEntry::to_bytes).collect();
            sha256(&[b"interbot bucket\0", &bytes])
        }
        _ => {
            let is_left = |entry: &&TreeEntry| entry.key.0[depth / 8] >> (7 - depth % 8) & 1 == 0;
            let (left, right): (Vec<&TreeEntry>, Vec<&TreeEntry>) =
                entries.iter().partition(is_left);
            let child = |child: Vec<&TreeEntry>| {
                reference_hash(&child.into_iter().copied().collect::<Vec<_>>(), depth + 1)
            };
            sha256(&[b"interbot branch\0", &child(left), &child(right)])
        }
    };
    hash[28..].copy_from_slice(&(entries.len() as u32).to_be_bytes());
    hash
}

#[derive(Clone, Debug, Default)]
struct Model(BTreeMap<TreeKey, TreeEntry>);

impl Model {
    fn insert(&mut self, entry: TreeEntry) -> Insertion {
        match self.0.get(&entry.key).copied() {
            Some(old) if old >= entry => Insertion::Unchanged,
            Some(old) => {
                self.0.insert(entry.key, entry);
                Insertion::Replaced(old)
            }
            None => {
                self.0.insert(entry.key, entry);
                Insertion::New
            }
        }
    }

    fn apply(&mut self, change: TreeChange) {
        match change {
            TreeChange::Put(entry) => {
                self.0.insert(entry.key, entry);
            }
            TreeChange::Remove(key) => {
                self.0.remove(&key);
            }
        }
    }

    fn entries(&self) -> Vec<TreeEntry> {
        self.0.values().copied().collect()
    }

    fn with_prefix(&self, prefix: &Prefix) -> Vec<TreeEntry> {
        self.0
            .values()
            .copied()
            .filter(|entry| prefix.contains(&entry.key))
            .collect()
    }

    fn root(&self) -> Root {
        Root(sha256(&[
            b"interbot tree 1\0",
            &reference_hash(&self.entries(), 0),
        ]))
    }
}

/// Generates keys with long common prefixes, so that small sets form deep, unbalanced trees.
fn keys() -> impl Strategy<Value = TreeKey> {
    (
        prop_oneof![Just(0_u16), Just(3), Just(9), Just(60), Just(250)],
        any::<u8>(),
    )
        .prop_map(|(shared, own)| {
            let mut key = TreeKey([0xa5; 32]);
            for bit in 0..6 {
                let index = usize::from(shared + bit);
                let mask = 0x80 >> (index % 8);
                key.0[index / 8] =
                    key.0[index / 8] & !mask | if own >> bit & 1 == 1 { mask } else { 0 };
            }
            key
        })
}

fn any_entry() -> impl Strategy<Value = TreeEntry> {
    (keys(), 0_u64..3, 0_u8..2).prop_map(|(key, version, hash)| TreeEntry {
        key,
        version: EntryVersion(version),
        hash: EntryHash([hash; 32]),
    })
}

fn changes() -> impl Strategy<Value = TreeChange> {
    prop_oneof![
        any_entry().prop_map(TreeChange::Put),
        keys().prop_map(TreeChange::Remove)
    ]
}

#[derive(Clone, Debug)]
enum TreeStep {
    Insert(TreeEntry),
    Remove(TreeKey),
    Root,
    /// A test operation that checks the hash predicted for a Merkle subtree after hypothetical
    /// changes. Holds the subtree's depth and the changes, the first of which selects the subtree.
    HashAfter(u16, Vec<TreeChange>),
}

fn steps() -> impl Strategy<Value = TreeStep> {
    prop_oneof![
        8 => any_entry().prop_map(TreeStep::Insert),
        5 => keys().prop_map(TreeStep::Remove),
        1 => Just(TreeStep::Root),
        2 => (0_u16..256, vec(changes(), 0..40))
            .prop_map(|(bits, changes)| TreeStep::HashAfter(bits, changes)),
    ]
}

/// Asserts that the Merkle tree's entries, hashes, IBLT sketch and structure match the reference
/// model.
fn check(tree: &mut Tree, model: &Model) {
    let all = model.entries();
    assert_eq!((tree.len(), tree.is_empty()), (all.len(), all.is_empty()));
    assert_eq!(tree.iter().collect::<Vec<_>>(), all);
    assert_eq!(tree.root(), model.root());
    assert_eq!(
        tree.sketch_cells(&Prefix::ALL, SketchShape::LONGEST),
        Tree::build(SEED, all.clone()).sketch_cells(&Prefix::ALL, SketchShape::LONGEST)
    );
    let mut prefixes = alloc::vec![Prefix::ALL];
    while let Some(prefix) = prefixes.pop() {
        let contained = model.with_prefix(&prefix);
        assert_eq!(tree.iter_prefix(&prefix).collect::<Vec<_>>(), contained);
        let expected = SubtreeHash(reference_hash(&contained, prefix.bits().into()));
        assert_eq!(
            (
                tree.subtree_hash(&prefix),
                SubtreeHash::from_entries(&contained, &prefix)
            ),
            (expected, Some(expected))
        );
        let (node, cover) = tree.trie.covering_node(&prefix);
        if cover == prefix {
            // T-2: a subtree is a branch exactly if it exceeds a bucket. Also check one level below
            // each bucket.
            assert_eq!(node.children().is_some(), contained.len() > MAX_BUCKET_LEN);
            prefixes.extend(prefix.children().into_iter().flatten());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn merkle_tree_matches_reference_model(steps in vec(steps(), 0..300)) {
        let (mut tree, mut model) = (Tree::new(SEED), Model::default());
        for step in steps {
            match step {
                TreeStep::Insert(entry) => prop_assert_eq!(tree.insert(entry), model.insert(entry)),
                TreeStep::Remove(key) => {
                    prop_assert_eq!(tree.get(&key), model.0.get(&key).copied());
                    prop_assert_eq!(tree.remove(&key), model.0.remove(&key));
                }
                TreeStep::Root => prop_assert_eq!(tree.root(), model.root()),
                TreeStep::HashAfter(bits, mut changes) => {
                    let mut changed = model.clone();
                    for change in &changes {
                        changed.apply(*change);
                    }
                    prop_assert_eq!(tree.root_after(&changes), changed.root());

                    let prefix = changes
                        .first()
                        .map_or(Prefix::ALL, |first| Prefix::new(first.key(), bits));
                    changes.retain(|change| prefix.contains(change.key()));
                    let expected = reference_hash(
                        &changed.with_prefix(&prefix),
                        bits.min(prefix.bits()).into(),
                    );
                    prop_assert_eq!(
                        tree.subtree_hash_after(&prefix, &changes),
                        SubtreeHash(expected)
                    );
                }
            }
        }
        check(&mut tree, &model);
    }

    #[test]
    fn merkle_root_is_independent_of_insertion_order(
        entries in vec(any_entry(), 0..200),
        transient in vec(any_entry(), 0..50),
        order in any::<u64>(),
    ) {
        let mut model = Model::default();
        for entry in &entries {
            model.insert(*entry);
        }
        let mut built = Tree::build(SEED, entries.clone());
        check(&mut built, &model);

        let mut shuffled = entries;
        shuffled.sort_by_key(|entry| sha256(&[&order.to_be_bytes(), &entry.to_bytes()]));
        let mut grown = Tree::new(SEED);
        // Entries that are inserted and later removed must not affect the root.
        let transient: Vec<TreeKey> = transient
            .iter()
            .filter(|entry| !model.0.contains_key(&entry.key))
            .map(|entry| {
                grown.insert(*entry);
                entry.key
            })
            .collect();
        for (number, entry) in shuffled.iter().enumerate() {
            grown.insert(*entry);
            if number % 7 == 0 {
                grown.root();
            }
        }
        for key in &transient {
            grown.remove(key);
        }
        prop_assert_eq!(grown.root(), built.root());
        check(&mut grown, &model);
    }
}
