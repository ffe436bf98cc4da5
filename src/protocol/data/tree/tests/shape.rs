//! The shape: canonical, bounded, and in the way of nobody.

use super::*;

/// A key that begins with `shared` bits of `base` and goes on differently.
fn beside(base: &KeyId, shared: u16) -> KeyId {
    let mut key = *base;
    key.0[usize::from(shared / 8)] ^= 0x80 >> (shared % 8);
    key
}

fn with_key(key: KeyId) -> TreeEntry {
    TreeEntry { key, ..entry(0) }
}

/// How many levels of branches are above the bucket of a key.
fn depth(tree: &Tree, key: &KeyId) -> u16 {
    tree.trie.cover(&Prefix::new(key, 256)).1.bits()
}

fn is_bucket(tree: &Tree, part: &Prefix) -> bool {
    tree.trie.halves(tree.trie.cover(part).0).is_none()
}

#[test]
fn entries_that_are_alike_for_long_stand_deep() {
    // One more than a bucket holds, all alike but for the last five bits.
    let base = entry(1).key;
    let alike = (0..17).map(|last| {
        let mut key = base;
        key.0[31] = key.0[31] & 0xe0 | last;
        with_key(key)
    });
    let mut tree = Tree::build(SEED, alike.collect());
    let mut grown = Tree::new(SEED);
    for entry in tree.iter() {
        grown.insert(entry);
    }
    assert_eq!((depth(&tree, &base), tree.root()), (252, grown.root()));
}

#[test]
fn every_level_can_branch_and_the_last_bit_ends_it() {
    let base = KeyId([0xff; 32]);
    let comb: Vec<TreeEntry> = (0..256)
        .map(|shared| with_key(beside(&base, shared)))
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
fn a_flood_of_chosen_keys_takes_bounded_room() {
    // As few entries as make a branch, each time at the end of another way.
    let flood: Vec<TreeEntry> = (0..50)
        .flat_map(|way| {
            (0..17).map(move |last| {
                let mut key = entry(way).key;
                key.0[31] = last << 3;
                with_key(key)
            })
        })
        .collect();
    let most = 256 * flood.len() / 17 + 1;
    let mut tree = Tree::build(SEED, entries(1_000..2_000));
    let (root, before) = (tree.root(), tree.trie.branches());
    for _ in 0..3 {
        for entry in &flood {
            tree.insert(*entry);
        }
        assert!(
            (most * 9 / 10..=most).contains(&(tree.trie.branches() - before)),
            "{}",
            tree.trie.branches()
        );
        // What went makes room for what comes.
        for entry in &flood {
            tree.remove(&entry.key);
        }
        assert_eq!(tree.root(), root);
    }
}

#[test]
fn the_deepest_tree_needs_a_small_stack() {
    let work = || {
        let base = entry(1).key;
        let comb = (0..256).map(|shared| with_key(beside(&base, shared)));
        let deep = (0..32).map(|last| {
            let mut key = base;
            key.0[31] = key.0[31] & 0xe0 | last;
            with_key(key)
        });
        let mut tree = Tree::build(SEED, comb.chain(deep).collect());
        let root = tree.root();
        let all: Vec<TreeEntry> = tree.iter().collect();
        assert_eq!(
            (Label::of(&all, &Prefix::ALL), depth(&tree, &base)),
            (Some(tree.label(&Prefix::ALL)), 252)
        );
        assert_eq!(
            tree.root_if(&[TreeChange::Drop(base), TreeChange::Put(with_key(base))]),
            root
        );
        all.iter()
            .for_each(|entry| assert_eq!(tree.remove(&entry.key), Some(*entry)));
        assert!(tree.is_empty());
    };
    let thread = std::thread::Builder::new()
        .stack_size(512 * 1024)
        .spawn(work)
        .expect("a thread");
    thread.join().expect("it ends well");
}

#[test]
fn a_deep_path_moves_nothing_beside_it() {
    let mut tree = Tree::build(SEED, entries(0..2_000));
    let base = entry(7).key;
    let first = Prefix::new(&base, 4);
    let before: Vec<Label> = others(&first).map(|part| tree.label(&part)).collect();
    let depths: Vec<u16> = (0..2_000)
        .map(|number| depth(&tree, &entry(number).key))
        .collect();
    for shared in 200..256 {
        tree.insert(with_key(beside(&base, shared)));
    }
    assert_eq!(depth(&tree, &base), 241);
    let after: Vec<Label> = others(&first).map(|part| tree.label(&part)).collect();
    assert_eq!(after, before);
    let moved = (0..2_000).filter(|number| {
        let key = entry(*number).key;
        depth(&tree, &key) != depths[*number as usize]
    });
    // Only who was in one bucket with the path may stand elsewhere.
    let bucket = Prefix::new(&base, depths[7]);
    assert!(
        moved
            .into_iter()
            .all(|number| bucket.contains(&entry(number).key))
    );
}

/// The other parts of the same size.
fn others(part: &Prefix) -> impl Iterator<Item = Prefix> {
    let part = *part;
    let all = (0..=255).step_by(256 >> part.bits()).map(move |first| {
        let mut key = KeyId([0; 32]);
        key.0[0] = first;
        Prefix::new(&key, part.bits())
    });
    all.filter(move |other| *other != part)
}

#[test]
fn parts_that_have_few_entries_left_are_buckets_again() {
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
fn the_newest_of_a_key_stays_whatever_the_order() {
    let old = entry(1);
    let newer = TreeEntry {
        version: EntryVersion(2),
        header: HeaderHash([0; 32]),
        ..old
    };
    let larger = TreeEntry {
        header: HeaderHash([1; 32]),
        ..newer
    };
    let mut tree = Tree::new(SEED);
    assert_eq!(
        [newer, old, newer, larger, newer].map(|entry| tree.insert(entry)),
        [
            Insertion::New,
            Insertion::Kept,
            Insertion::Kept,
            Insertion::Replaced(newer),
            Insertion::Kept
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
fn a_trial_puts_older_entries_too_and_leaves_the_tree_alone() {
    let mut tree = Tree::build(SEED, entries(0..100));
    let (root, cells) = (tree.root(), tree.cells(&Prefix::ALL, SketchShape::LONGEST));
    let older = TreeEntry {
        version: EntryVersion(0),
        ..entry(50)
    };
    let changes = [
        TreeChange::Drop(entry(1).key),
        TreeChange::Put(entry(1)),
        TreeChange::Put(entry(50)),
        TreeChange::Put(older),
        TreeChange::Put(entry(100)),
        TreeChange::Drop(entry(100).key),
        TreeChange::Drop(entry(101).key),
    ];
    let expected = entries(0..100)
        .into_iter()
        .map(|entry| if entry.key == older.key { older } else { entry })
        .collect();
    assert_eq!(tree.root_if(&changes), Tree::build(SEED, expected).root());
    assert_eq!(
        (tree.root(), tree.cells(&Prefix::ALL, SketchShape::LONGEST)),
        (root, cells)
    );
    assert_eq!(tree.root_if(&[]), root);
}

#[test]
fn a_part_says_what_is_in_it() {
    let key = KeyId([0b1010_1010; 32]);
    let part = Prefix::new(&key, 3);
    assert_eq!(alloc::format!("{part:?}"), "Prefix(101)");
    assert_eq!(
        (part.bits(), part.first().0[0], part.first().0[1]),
        (3, 0b1010_0000, 0)
    );
    assert!(
        part.contains(&key)
            && part.contains(part.first())
            && !part.contains(&KeyId([0b1000_1010; 32]))
    );
    assert_eq!(
        part.halves(),
        Some([
            Prefix::new(&key, 4),
            Prefix::new(&KeyId([0b1011_0000; 32]), 4)
        ])
    );
    assert_eq!(
        (Prefix::new(&key, 256).halves(), Prefix::new(&key, 300)),
        (None, Prefix::new(&key, 256))
    );
}

#[test]
fn a_label_is_made_only_of_entries_that_can_stand_so() {
    let all = sorted(entries(0..40));
    assert!(Label::of(&all, &Prefix::ALL).is_some());
    let twice = [&all[..1], &all[..]].concat();
    let swapped = [&all[1..2], &all[..1], &all[2..]].concat();
    let outside = Prefix::new(&all[0].key, 1);
    assert_eq!(
        [
            Label::of(&twice, &Prefix::ALL),
            Label::of(&swapped, &Prefix::ALL),
            Label::of(&all, &outside)
        ],
        [None; 3]
    );
}

#[test]
fn what_goes_gives_its_memory_back() {
    let mut rows = super::super::rows::Rows::new();
    let pushed: Vec<u32> = (0..5_000).map(|thing| rows.push(thing)).collect();
    assert_eq!(pushed, (0..5_000).collect::<Vec<_>>());
    assert!((0..5_000).all(|number| rows[number] == number));
    rows[4_000] = 7;
    assert_eq!((rows.len(), rows[4_000]), (5_000, 7));
    assert!(rows.room() < 5_000 * 9 / 8 + 5, "{}", rows.room());
    let popped: Vec<u32> = core::iter::from_fn(|| rows.pop()).collect();
    assert_eq!((popped.len(), popped[999], rows.len()), (5_000, 7, 0));
    assert!(rows.room() <= 16, "{}", rows.room());
}

#[test]
fn a_branch_is_no_bucket_and_no_count_can_be_changed() {
    let all = sorted(entries(0..17));
    let mut tree = Tree::build(SEED, all.clone());
    let [left, right] = Prefix::ALL
        .halves()
        .expect("it has some")
        .map(|half| tree.label(&half));
    let whole = tree.label(&Prefix::ALL);
    let hashed = |kind: &[u8], body: &[u8]| {
        let hash = crate::crypto::sha256(&[kind, &[0], body]);
        Label(
            [&hash[..28], &17_u32.to_be_bytes()]
                .concat()
                .try_into()
                .expect("28 and 4"),
        )
    };
    let (labels, entries) = (
        [left.0, right.0].concat(),
        all.iter().flat_map(TreeEntry::to_bytes).collect::<Vec<_>>(),
    );
    assert_eq!(whole, hashed(b"interbot branch", &labels));
    assert_ne!(whole, hashed(b"interbot bucket", &labels));
    assert_ne!(whole, hashed(b"interbot bucket", &entries));
    // The numbers below are under the hash.
    let mut claimed = labels;
    claimed[31] ^= 1;
    assert_ne!(whole, hashed(b"interbot branch", &claimed));
}
