//! The tree next to a plain map and the definition of the labels.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// The label as the manual says it, from scratch.
fn label(entries: &[TreeEntry], depth: usize) -> [u8; 32] {
    let mut label = match entries.len() {
        0 => return [0; 32],
        1..=16 => {
            let bytes: Vec<u8> = entries.iter().flat_map(TreeEntry::to_bytes).collect();
            sha256(&[b"interbot bucket\0", &bytes])
        }
        _ => {
            let is_left = |entry: &&TreeEntry| entry.key.0[depth / 8] >> (7 - depth % 8) & 1 == 0;
            let (left, right): (Vec<&TreeEntry>, Vec<&TreeEntry>) =
                entries.iter().partition(is_left);
            let half = |half: Vec<&TreeEntry>| {
                label(&half.into_iter().copied().collect::<Vec<_>>(), depth + 1)
            };
            sha256(&[b"interbot branch\0", &half(left), &half(right)])
        }
    };
    label[28..].copy_from_slice(&(entries.len() as u32).to_be_bytes());
    label
}

#[derive(Clone, Debug, Default)]
struct Model(BTreeMap<KeyId, TreeEntry>);

impl Model {
    fn insert(&mut self, entry: TreeEntry) -> Insertion {
        match self.0.get(&entry.key).copied() {
            Some(old) if old >= entry => Insertion::Kept,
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

    fn change(&mut self, change: TreeChange) {
        match change {
            TreeChange::Put(entry) => drop(self.0.insert(entry.key, entry)),
            TreeChange::Drop(key) => drop(self.0.remove(&key)),
        }
    }

    fn entries(&self) -> Vec<TreeEntry> {
        self.0.values().copied().collect()
    }

    fn under(&self, part: &Prefix) -> Vec<TreeEntry> {
        self.0
            .values()
            .copied()
            .filter(|entry| part.contains(&entry.key))
            .collect()
    }

    fn root(&self) -> Root {
        Root(sha256(&[b"interbot tree 1\0", &label(&self.entries(), 0)]))
    }
}

/// Keys of which many begin with the same bits, so that small sets have deep and lopsided trees.
fn keys() -> impl Strategy<Value = KeyId> {
    (
        prop_oneof![Just(0_u16), Just(3), Just(9), Just(60), Just(250)],
        any::<u8>(),
    )
        .prop_map(|(shared, own)| {
            let mut key = KeyId([0xa5; 32]);
            for bit in 0..6 {
                let at = usize::from(shared + bit);
                let mask = 0x80 >> (at % 8);
                key.0[at / 8] = key.0[at / 8] & !mask | if own >> bit & 1 == 1 { mask } else { 0 };
            }
            key
        })
}

fn any_entry() -> impl Strategy<Value = TreeEntry> {
    (keys(), 0_u64..3, 0_u8..2).prop_map(|(key, version, header)| TreeEntry {
        key,
        version: EntryVersion(version),
        header: HeaderHash([header; 32]),
    })
}

fn changes() -> impl Strategy<Value = TreeChange> {
    prop_oneof![
        any_entry().prop_map(TreeChange::Put),
        keys().prop_map(TreeChange::Drop)
    ]
}

#[derive(Clone, Debug)]
enum TreeStep {
    Insert(TreeEntry),
    Remove(KeyId),
    Root,
    /// Of the part that has so many bits with the first change in common.
    LabelIf(u16, Vec<TreeChange>),
}

fn steps() -> impl Strategy<Value = TreeStep> {
    prop_oneof![
        8 => any_entry().prop_map(TreeStep::Insert),
        5 => keys().prop_map(TreeStep::Remove),
        1 => Just(TreeStep::Root),
        2 => (0_u16..256, vec(changes(), 0..40)).prop_map(|(bits, changes)| TreeStep::LabelIf(bits, changes)),
    ]
}

/// Everything that can be read of a tree is what the model says.
fn check(tree: &mut Tree, model: &Model) {
    let all = model.entries();
    assert_eq!((tree.len(), tree.is_empty()), (all.len(), all.is_empty()));
    assert_eq!(tree.iter().collect::<Vec<_>>(), all);
    assert_eq!(tree.root(), model.root());
    assert_eq!(
        tree.cells(&Prefix::ALL, SketchShape::LONGEST),
        Tree::build(SEED, all.clone()).cells(&Prefix::ALL, SketchShape::LONGEST)
    );
    let mut parts = alloc::vec![Prefix::ALL];
    while let Some(part) = parts.pop() {
        let inside = model.under(&part);
        assert_eq!(tree.iter_under(&part).collect::<Vec<_>>(), inside);
        let expected = Label(label(&inside, part.bits().into()));
        assert_eq!(
            (tree.label(&part), Label::of(&inside, &part)),
            (expected, Some(expected))
        );
        let (place, cover) = tree.trie.cover(&part);
        if cover == part {
            // A part is a branch exactly when it has more than a bucket. One level below the buckets is looked at as well.
            assert_eq!(tree.trie.halves(place).is_some(), inside.len() > BUCKET);
            parts.extend(part.halves().into_iter().flatten());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_tree_is_a_map_with_the_root_of_its_entries(steps in vec(steps(), 0..300)) {
        let (mut tree, mut model) = (Tree::new(SEED), Model::default());
        for step in steps {
            match step {
                TreeStep::Insert(entry) => prop_assert_eq!(tree.insert(entry), model.insert(entry)),
                TreeStep::Remove(key) => {
                    prop_assert_eq!(tree.get(&key), model.0.get(&key).copied());
                    prop_assert_eq!(tree.remove(&key), model.0.remove(&key));
                }
                TreeStep::Root => prop_assert_eq!(tree.root(), model.root()),
                TreeStep::LabelIf(bits, mut changes) => {
                    let mut changed = model.clone();
                    changes.iter().for_each(|change| changed.change(*change));
                    prop_assert_eq!(tree.root_if(&changes), changed.root());

                    let part = changes.first().map_or(Prefix::ALL, |first| Prefix::new(first.key(), bits));
                    changes.retain(|change| part.contains(change.key()));
                    let expected = label(&changed.under(&part), bits.min(part.bits()).into());
                    prop_assert_eq!(tree.label_if(&part, &changes), Label(expected));
                }
            }
        }
        check(&mut tree, &model);
    }

    #[test]
    fn the_order_in_which_entries_come_does_not_matter(
        entries in vec(any_entry(), 0..200),
        passing in vec(any_entry(), 0..50),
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
        // What was there for a while leaves no trace.
        let passing: Vec<KeyId> = passing.iter().filter(|entry| !model.0.contains_key(&entry.key)).map(|entry| {
            grown.insert(*entry);
            entry.key
        }).collect();
        for (number, entry) in shuffled.iter().enumerate() {
            grown.insert(*entry);
            if number % 7 == 0 {
                grown.root();
            }
        }
        for key in &passing {
            grown.remove(key);
        }
        prop_assert_eq!(grown.root(), built.root());
        check(&mut grown, &model);
    }
}
