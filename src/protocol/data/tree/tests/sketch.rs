//! The sketch next to the tree that keeps it.

use super::*;

#[test]
fn the_difference_of_two_sketches_names_what_one_side_lacks() {
    let ours = Tree::build(SEED, entries(0..1_000));
    let theirs = Tree::build(SEED, entries(20..1_000));
    let shape = SketchShape::telling(20).expect("few");
    let cells = |tree: &Tree| tree.cells(&Prefix::ALL, shape);
    let difference = cells(&ours)
        .into_iter()
        .zip(cells(&theirs))
        .map(|(a, b)| a.wrapping_sub(b))
        .collect();
    let spots = ours
        .symbols(&Prefix::ALL)
        .decode(&Prefix::ALL, shape, difference)
        .expect("enough cells");
    let found = spots
        .iter()
        .flat_map(|spot| ours.iter_under(&spot.prefix()))
        .collect();
    assert_eq!(sorted(found), sorted(entries(0..20)));
}

#[test]
fn a_tree_that_grows_and_shrinks_keeps_the_sketch_of_what_it_has() {
    let mut tree = Tree::new(SEED);
    let parts = [
        Prefix::ALL,
        Prefix::new(&KeyId([0x5a; 32]), 3),
        Prefix::new(&KeyId([0x5a; 32]), 9),
    ];
    let check = |tree: &Tree, count: u64| {
        let fresh = Tree::build(SEED, entries(0..count));
        assert_eq!(
            parts.map(|part| tree.cells(&part, SketchShape::LONGEST)),
            parts.map(|part| fresh.cells(&part, SketchShape::LONGEST)),
            "{count}"
        );
    };
    for number in 0..10_000 {
        tree.insert(entry(number));
    }
    check(&tree, 10_000);
    for number in (3_000..10_000).rev() {
        tree.remove(&entry(number).key);
    }
    check(&tree, 3_000);
}

#[test]
fn cells_that_were_made_up_come_to_an_end() {
    let tree = Tree::build(SEED, entries(0..1_000));
    let one = Tree::build(SEED, entries(5_000..5_001)).cells(&Prefix::ALL, SketchShape::LONGEST);
    // A key that is in a single cell by its value and in others by its place: each step puts it back somewhere.
    for at in (0..CELLS).filter(|at| one[*at] != 0) {
        let mut cells = alloc::vec![0; CELLS];
        cells[at] = one[at];
        let found = tree
            .symbols(&Prefix::ALL)
            .decode(&Prefix::ALL, SketchShape::LONGEST, cells);
        assert!(found.is_none_or(|found| found.len() <= 1), "{at}");
    }
    let noise = (0..CELLS as u64)
        .map(|at| entry(at).version.0.wrapping_mul(0x9e37_79b9_7f4a_7c15))
        .collect();
    assert_eq!(
        tree.symbols(&Prefix::ALL)
            .decode(&Prefix::ALL, SketchShape::LONGEST, noise),
        None
    );
}
