//! Tests of the IBLT sketches that a Merkle tree maintains for set reconciliation.

use super::*;

#[test]
fn difference_of_two_iblts_decodes_to_missing_entries() {
    let local = Tree::build(SEED, entries(0..1_000));
    let remote = Tree::build(SEED, entries(20..1_000));
    let shape = SketchShape::for_differences(20).expect("size is within the limit");
    let cells = |tree: &Tree| tree.sketch_cells(&Prefix::ALL, shape);
    let difference = cells(&local)
        .into_iter()
        .zip(cells(&remote))
        .map(|(a, b)| a.wrapping_sub(b))
        .collect();
    let fingerprints = local
        .sketch_codec(&Prefix::ALL)
        .decode(&Prefix::ALL, shape, difference)
        .expect("enough cells");
    let found = fingerprints
        .iter()
        .flat_map(|fingerprint| local.iter_prefix(&fingerprint.prefix()))
        .collect();
    assert_eq!(sorted(found), sorted(entries(0..20)));
}

#[test]
fn cached_iblt_tracks_inserts_and_removals() {
    let mut tree = Tree::new(SEED);
    let prefixes = [
        Prefix::ALL,
        Prefix::new(&TreeKey([0x5a; 32]), 3),
        Prefix::new(&TreeKey([0x5a; 32]), 9),
    ];
    let check = |tree: &Tree, count: u64| {
        let fresh = Tree::build(SEED, entries(0..count));
        assert_eq!(
            prefixes.map(|prefix| tree.sketch_cells(&prefix, SketchShape::LONGEST)),
            prefixes.map(|prefix| fresh.sketch_cells(&prefix, SketchShape::LONGEST)),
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
fn decoding_forged_iblt_cells_terminates() {
    let tree = Tree::build(SEED, entries(0..1_000));
    let one =
        Tree::build(SEED, entries(5_000..5_001)).sketch_cells(&Prefix::ALL, SketchShape::LONGEST);
    // Put a symbol in only one of its four cells, so that peeling it always leaves it in the
    // others.
    for index in (0..MAX_CELLS).filter(|index| one[*index] != 0) {
        let mut cells = alloc::vec![0; MAX_CELLS];
        cells[index] = one[index];
        let found =
            tree.sketch_codec(&Prefix::ALL)
                .decode(&Prefix::ALL, SketchShape::LONGEST, cells);
        assert!(found.is_none_or(|found| found.len() <= 1), "{index}");
    }
    let noise = (0..MAX_CELLS as u64)
        .map(|index| entry(index).version.0.wrapping_mul(0x9e37_79b9_7f4a_7c15))
        .collect();
    assert_eq!(
        tree.sketch_codec(&Prefix::ALL)
            .decode(&Prefix::ALL, SketchShape::LONGEST, noise),
        None
    );
}
