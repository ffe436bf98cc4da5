mod model;
mod shape;
mod sketch;
mod vectors;

use alloc::vec::Vec;
use core::ops::Range;

use super::*;
use crate::crypto::sha256;
use crate::protocol::data::{EntryHash, EntryVersion};

const SEED: [u8; 32] = [7; 32];

/// Returns the Merkle tree entry with index `number` in the deterministic sequence that the test
/// vectors use.
fn entry(number: u64) -> TreeEntry {
    let hash = |domain: &[u8]| sha256(&[domain, &number.to_be_bytes()]);
    TreeEntry {
        key: TreeKey(hash(b"key")),
        version: EntryVersion(number),
        hash: EntryHash(hash(b"header")),
    }
}

fn entries(numbers: Range<u64>) -> Vec<TreeEntry> {
    numbers.map(entry).collect()
}

fn sorted(mut entries: Vec<TreeEntry>) -> Vec<TreeEntry> {
    entries.sort();
    entries
}
