//! Tests that the Merkle trie has a canonical shape and copes with adversarially chosen keys.

use allocation_counter::measure;

use super::*;

/// Returns `base` with one bit flipped, so that the two keys have a common prefix of `shared` bits.
fn flip_bit(base: &TreeKey, shared: u16) -> TreeKey {
    let mut key = *base;
    key.0[usize::from(shared / 8)] ^= 0x80 >> (shared % 8);
    key
}

fn with_key(key: TreeKey) -> TreeEntry {
    TreeEntry { key, ..entry(0) }
}

/// Returns the depth at which `key` is stored in the Merkle trie: the number of branch nodes above
/// its leaf bucket.
fn depth(tree: &Tree, key: &TreeKey) -> u16 {
    tree.trie.covering_node(&Prefix::new(key, 256)).1.bits()
}

fn is_bucket(tree: &Tree, prefix: &Prefix) -> bool {
    tree.trie.covering_node(prefix).0.children().is_none()
}

#[test]
fn keys_with_long_shared_prefix_land_in_deep_trie_leaf() {
    // One entry more than fits in a bucket, with keys that differ only in the last five bits.
    let base = entry(1).key;
    let similar = (0..17).map(|last| {
        let mut key = base;
        key.0[31] = key.0[31] & 0xe0 | last;
        with_key(key)
    });
    let mut tree = Tree::build(SEED, similar.collect());
    let mut grown = Tree::new(SEED);
    for entry in tree.iter() {
        grown.insert(entry);
    }
    assert_eq!((depth(&tree, &base), tree.root()), (252, grown.root()));
}

#[test]
fn merkle_trie_can_branch_at_every_key_bit() {
    let base = TreeKey([0xff; 32]);
    let comb: Vec<TreeEntry> = (0..256)
        .map(|shared| with_key(flip_bit(&base, shared)))
        .chain([with_key(base)])
        .collect();
    let mut tree = Tree::build(SEED, comb.clone());
    let mut grown = Tree::new(SEED);
    for entry in &comb {
        grown.insert(*entry);
        grown.root();
    }
    assert_eq!((tree.root(), depth(&tree, &base)), (grown.root(), 241));
    for entry in &comb {
        assert_eq!(grown.remove(&entry.key), Some(*entry));
    }
    assert_eq!(grown.root(), Tree::new(SEED).root());
}

#[test]
fn merkle_trie_memory_stays_bounded_for_adversarially_chosen_keys() {
    // The worst case: groups of 17 entries, each of which forces its own path of maximum depth.
    let flood: Vec<TreeEntry> = (0..50)
        .flat_map(|path| {
            (0..17).map(move |last| {
                let mut key = entry(path).key;
                key.0[31] = last << 3;
                with_key(key)
            })
        })
        .collect();
    let mut tree = Tree::build(SEED, entries(1_000..2_000));
    let root = tree.root();
    let flooded = measure(|| {
        for entry in &flood {
            tree.trie.insert(*entry, 0);
        }
    });
    let per_entry = flooded.bytes_current / flood.len() as i64;
    assert!((1_000..=2_100).contains(&per_entry), "{per_entry}");
    let cleared = measure(|| {
        for entry in &flood {
            tree.trie.remove(&entry.key, 0);
        }
    });
    let retained = flooded.bytes_current + cleared.bytes_current;
    assert!(retained < flooded.bytes_current / 20, "{retained}");
    assert_eq!(tree.root(), root);
}

#[test]
fn deepest_possible_trie_does_not_overflow_small_stack() {
    let work = || {
        let base = entry(1).key;
        let comb = (0..256).map(|shared| with_key(flip_bit(&base, shared)));
        let deep = (0..32).map(|last| {
            let mut key = base;
            key.0[31] = key.0[31] & 0xe0 | last;
            with_key(key)
        });
        let mut tree = Tree::build(SEED, comb.chain(deep).collect());
        let root = tree.root();
        let all: Vec<TreeEntry> = tree.iter().collect();
        assert_eq!(
            (
                SubtreeHash::from_entries(&all, &Prefix::ALL),
                depth(&tree, &base)
            ),
            (Some(tree.subtree_hash(&Prefix::ALL)), 252)
        );
        assert_eq!(
            tree.root_after(&[TreeChange::Remove(base), TreeChange::Put(with_key(base))]),
            root
        );
        for entry in &all {
            assert_eq!(tree.remove(&entry.key), Some(*entry));
        }
        assert!(tree.is_empty());
    };
    let thread = std::thread::Builder::new()
        .stack_size(512 * 1024)
        .spawn(work)
        .expect("thread can be spawned");
    thread.join().expect("thread does not panic");
}

#[test]
fn keys_forcing_deep_trie_path_leave_other_subtrees_unchanged() {
    let mut tree = Tree::build(SEED, entries(0..2_000));
    let base = entry(7).key;
    let first = Prefix::new(&base, 4);
    let before: Vec<SubtreeHash> = sibling_prefixes(&first)
        .map(|prefix| tree.subtree_hash(&prefix))
        .collect();
    let depths: Vec<u16> = (0..2_000)
        .map(|number| depth(&tree, &entry(number).key))
        .collect();
    for shared in 200..256 {
        tree.insert(with_key(flip_bit(&base, shared)));
    }
    assert_eq!(depth(&tree, &base), 241);
    let after: Vec<SubtreeHash> = sibling_prefixes(&first)
        .map(|prefix| tree.subtree_hash(&prefix))
        .collect();
    assert_eq!(after, before);
    let moved = (0..2_000).filter(|number| {
        let key = entry(*number).key;
        depth(&tree, &key) != depths[*number as usize]
    });
    // Only entries that shared a bucket with the deep path may change their depth.
    let bucket = Prefix::new(&base, depths[7]);
    assert!(
        moved
            .into_iter()
            .all(|number| bucket.contains(&entry(number).key))
    );
}

/// Iterates over the key prefixes of all other Merkle subtrees at the same depth as `prefix`.
fn sibling_prefixes(prefix: &Prefix) -> impl Iterator<Item = Prefix> {
    let prefix = *prefix;
    let all = (0..=255).step_by(256 >> prefix.bits()).map(move |first| {
        let mut key = TreeKey([0; 32]);
        key.0[0] = first;
        Prefix::new(&key, prefix.bits())
    });
    all.filter(move |other| *other != prefix)
}

#[test]
fn trie_branch_collapses_to_leaf_bucket_after_removals() {
    let mut tree = Tree::build(SEED, entries(0..400));
    for number in (16..400).rev() {
        assert_eq!(tree.remove(&entry(number).key), Some(entry(number)));
        if number % 50 == 0 {
            let mut fresh = Tree::build(SEED, entries(0..number));
            assert_eq!(tree.root(), fresh.root());
        }
        assert_eq!(
            is_bucket(&tree, &Prefix::ALL),
            number <= 16,
            "{number} entries"
        );
    }
    assert_eq!(tree.iter().collect::<Vec<_>>(), sorted(entries(0..16)));
}

#[test]
fn merkle_tree_keeps_newest_entry_per_key_in_any_insertion_order() {
    let old = entry(1);
    let newer = TreeEntry {
        version: EntryVersion(2),
        hash: EntryHash([0; 32]),
        ..old
    };
    let larger = TreeEntry {
        hash: EntryHash([1; 32]),
        ..newer
    };
    let mut tree = Tree::new(SEED);
    assert_eq!(
        [newer, old, newer, larger, newer].map(|entry| tree.insert(entry)),
        [
            Insertion::New,
            Insertion::Unchanged,
            Insertion::Unchanged,
            Insertion::Replaced(newer),
            Insertion::Unchanged
        ],
    );
    for order in [
        [old, newer, larger],
        [larger, newer, old],
        [newer, larger, old],
    ] {
        assert_eq!(
            Tree::build(SEED, order.to_vec()).iter().collect::<Vec<_>>(),
            [larger]
        );
    }
}

#[test]
fn merkle_root_for_hypothetical_changes_leaves_tree_unmodified() {
    let mut tree = Tree::build(SEED, entries(0..100));
    let (root, cells) = (
        tree.root(),
        tree.sketch_cells(&Prefix::ALL, SketchShape::LONGEST),
    );
    let older = TreeEntry {
        version: EntryVersion(0),
        ..entry(50)
    };
    let changes = [
        TreeChange::Remove(entry(1).key),
        TreeChange::Put(entry(1)),
        TreeChange::Put(entry(50)),
        TreeChange::Put(older),
        TreeChange::Put(entry(100)),
        TreeChange::Remove(entry(100).key),
        TreeChange::Remove(entry(101).key),
    ];
    let expected = entries(0..100)
        .into_iter()
        .map(|entry| if entry.key == older.key { older } else { entry })
        .collect();
    assert_eq!(
        tree.root_after(&changes),
        Tree::build(SEED, expected).root()
    );
    assert_eq!(
        (
            tree.root(),
            tree.sketch_cells(&Prefix::ALL, SketchShape::LONGEST)
        ),
        (root, cells)
    );
    assert_eq!(tree.root_after(&[]), root);
}

#[test]
fn key_prefix_matches_its_keys_and_splits_into_two_longer_prefixes() {
    let key = TreeKey([0b1010_1010; 32]);
    let prefix = Prefix::new(&key, 3);
    assert_eq!(alloc::format!("{prefix:?}"), "Prefix(101)");
    assert_eq!(
        (prefix.bits(), prefix.first().0[0], prefix.first().0[1]),
        (3, 0b1010_0000, 0)
    );
    assert!(
        prefix.contains(&key)
            && prefix.contains(prefix.first())
            && !prefix.contains(&TreeKey([0b1000_1010; 32]))
    );
    assert_eq!(
        prefix.children(),
        Some([
            Prefix::new(&key, 4),
            Prefix::new(&TreeKey([0b1011_0000; 32]), 4)
        ])
    );
    assert_eq!(
        (Prefix::new(&key, 256).children(), Prefix::new(&key, 300)),
        (None, Prefix::new(&key, 256))
    );
}

#[test]
fn subtree_hash_rejects_unsorted_duplicate_or_out_of_prefix_entries() {
    let all = sorted(entries(0..40));
    assert!(SubtreeHash::from_entries(&all, &Prefix::ALL).is_some());
    let twice = [&all[..1], &all[..]].concat();
    let swapped = [&all[1..2], &all[..1], &all[2..]].concat();
    let outside = Prefix::new(&all[0].key, 1);
    assert_eq!(
        [
            SubtreeHash::from_entries(&twice, &Prefix::ALL),
            SubtreeHash::from_entries(&swapped, &Prefix::ALL),
            SubtreeHash::from_entries(&all, &outside)
        ],
        [None; 3]
    );
}

#[test]
fn trie_uses_at_most_120_bytes_per_entry() {
    let all = entries(0..100_000);
    let (mut built, mut grown) = (None, Trie::build(&[], 0));
    let ordered = sorted(all.clone());
    let at_start = measure(|| built = Some(Trie::build(&ordered, 0)));
    let by_insertion = measure(|| {
        for entry in &all {
            grown.insert(*entry, 0);
        }
    });
    let per_entry = [at_start, by_insertion].map(|memory| memory.bytes_current / 100_000);
    assert!(per_entry.iter().all(|bytes| *bytes <= 120), "{per_entry:?}");
}

#[test]
fn merkle_branch_hash_is_domain_separated_and_commits_to_entry_counts() {
    let all = sorted(entries(0..17));
    let mut tree = Tree::build(SEED, all.clone());
    let [left, right] = Prefix::ALL
        .children()
        .expect("the root prefix has children")
        .map(|child| tree.subtree_hash(&child));
    let root_hash = tree.subtree_hash(&Prefix::ALL);
    let hashed = |kind: &[u8], body: &[u8]| {
        let hash = crate::crypto::sha256(&[kind, &[0], body]);
        SubtreeHash(
            [&hash[..28], &17_u32.to_be_bytes()]
                .concat()
                .try_into()
                .expect("hash and count total 32 bytes"),
        )
    };
    let (hashes, entries) = (
        [left.0, right.0].concat(),
        all.iter().flat_map(TreeEntry::to_bytes).collect::<Vec<_>>(),
    );
    assert_eq!(root_hash, hashed(b"interbot branch", &hashes));
    assert_ne!(root_hash, hashed(b"interbot bucket", &hashes));
    assert_ne!(root_hash, hashed(b"interbot bucket", &entries));
    // The hash covers the children's entry counts.
    let mut tampered = hashes;
    tampered[31] ^= 1;
    assert_ne!(root_hash, hashed(b"interbot branch", &tampered));
}
