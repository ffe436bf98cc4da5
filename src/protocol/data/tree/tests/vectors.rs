//! Generates the test vector file `data-tree.json` for the Merkle tree. The specification describes
//! it under "Tree vectors".

use serde_json::{Value, json};

use super::*;
use interbot_testkit::vectors::{check, hex};

fn hashes(tree: &mut Tree) -> Value {
    let (hash, root) = (tree.subtree_hash(&Prefix::ALL), tree.root());
    json!({ "entries": tree.len(), "hash": hex(&hash.0), "root": hex(&root.0) })
}

fn symbol(number: u64) -> Value {
    let entry = entry(number);
    let tree = Tree::build(SEED, alloc::vec![entry]);
    let cells = tree.sketch_cells(&Prefix::ALL, SketchShape::LONGEST);
    let occupied: Vec<usize> = (0..cells.len())
        .filter(|index| cells[*index] != 0)
        .collect();
    let value = hex(&cells[occupied[0]].to_be_bytes());
    json!({
        "entry": hex(&entry.to_bytes()),
        "weight": tree.sketch_codec(&Prefix::ALL).weight(&entry),
        "symbol": value,
        "cells": occupied,
    })
}

fn sketch((tree, bits): (&Tree, u16)) -> Value {
    let prefix = Prefix::new(&TreeKey([0xa5; 32]), bits);
    let cells = tree.sketch_cells(&prefix, SketchShape::LONGEST);
    let cells: Vec<_> = cells
        .into_iter()
        .map(|cell| hex(&cell.to_be_bytes()))
        .collect();
    json!({ "entries": tree.len(), "bits": bits, "cells": cells })
}

#[test]
fn merkle_tree_test_vectors_are_up_to_date() {
    let mut built =
        [0, 1, 16, 17, 1_000, 100_000].map(|count| Tree::build(SEED, entries(0..count)));
    let trees = built.each_mut().map(hashes);
    let [.., medium, large] = &built;
    let (symbols, sketches) = (
        [0, 1, 2, 99_999].map(symbol),
        [(medium, 0), (large, 3), (large, 11)].map(sketch),
    );
    let value =
        json!({ "seed": hex(&SEED), "symbols": symbols, "trees": trees, "sketches": sketches });
    check("data-tree.json", &value);
}
