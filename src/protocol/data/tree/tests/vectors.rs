//! Generates the test vector file `data-tree.json` for the Merkle tree. The specification describes
//! it under "Tree vectors".

use serde_json::{Value, json};

use super::*;
use interbot_testkit::vectors::{check, hex};

fn tree(count: u64) -> Value {
    let mut tree = Tree::build(SEED, entries(0..count));
    let (hash, root) = (tree.subtree_hash(&Prefix::ALL), tree.root());
    json!({ "entries": count, "hash": hex(&hash.0), "root": hex(&root.0) })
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

fn sketch((count, bits): (u64, u16)) -> Value {
    let prefix = Prefix::new(&TreeKey([0xa5; 32]), bits);
    let cells = Tree::build(SEED, entries(0..count)).sketch_cells(&prefix, SketchShape::LONGEST);
    let cells: Vec<_> = cells
        .into_iter()
        .map(|cell| hex(&cell.to_be_bytes()))
        .collect();
    json!({ "entries": count, "bits": bits, "cells": cells })
}

#[test]
fn merkle_tree_test_vectors_are_up_to_date() {
    let trees = [0, 1, 16, 17, 1_000, 100_000].map(tree);
    let (symbols, sketches) = (
        [0, 1, 2, 99_999].map(symbol),
        [(1_000, 0), (100_000, 3), (100_000, 11)].map(sketch),
    );
    let value =
        json!({ "seed": hex(&SEED), "symbols": symbols, "trees": trees, "sketches": sketches });
    check("data-tree.json", &value);
}
