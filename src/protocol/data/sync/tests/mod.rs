//! Two bots that compare.

mod hostile;
mod sessions;
mod trips;
mod vectors;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::crypto::sha256;
use crate::protocol::data::{EntryVersion, HeaderHash, Insertion, KeyId};

const SEED: [u8; 32] = [7; 32];

fn hash(what: &[u8], number: u64) -> [u8; 32] {
    sha256(&[what, &number.to_be_bytes()])
}

/// The entry numbered `number`, in one of its versions.
fn entry(number: u64, version: u64) -> TreeEntry {
    let header = HeaderHash(hash(b"header", number << 8 | version));
    TreeEntry {
        key: KeyId(hash(b"key", number)),
        version: EntryVersion(version),
        header,
    }
}

/// A store of tree entries alone, whose bytes are their headers.
#[derive(Clone, Debug)]
struct SyncBot {
    tree: Tree,
    refused: BTreeSet<TreeEntry>,
}

impl SyncBot {
    fn new(entries: impl IntoIterator<Item = TreeEntry>) -> Self {
        Self {
            tree: Tree::build(SEED, entries.into_iter().collect()),
            refused: BTreeSet::new(),
        }
    }

    fn merge(&mut self, found: Vec<Found>) {
        for Found { entry, header } in found {
            assert_eq!(header, entry.to_bytes()[..]);
            if !self.refused.contains(&entry) {
                self.tree.insert(entry);
            }
        }
    }

    fn entries(&self) -> Vec<TreeEntry> {
        self.tree.iter().collect()
    }
}

impl SyncSide for SyncBot {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn header(&self, entry: &TreeEntry) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(&entry.to_bytes()))
    }

    fn read_first(&self, headers: &[u8]) -> Option<Found> {
        let header = headers.first_chunk()?;
        Some(Found {
            entry: TreeEntry::from_bytes(header),
            header: Bytes::copy_from_slice(header),
        })
    }
}

/// What a comparison took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cost {
    up: usize,
    down: usize,
    trips: usize,
    found: usize,
}

/// A comparison in bursts: all that is asked, then all that is answered. So many entries probably differ.
fn compare(asker: &mut SyncBot, holder: &mut SyncBot, differing: u32) -> (End, Cost) {
    let mut session = Asker::default();
    let mut up = Vec::new();
    session.start(asker, differing, &mut up);
    finish(&mut session, asker, holder, up)
}

/// The rest of a comparison, from these questions on.
fn finish(
    session: &mut Asker,
    asker: &mut SyncBot,
    holder: &mut SyncBot,
    mut up: Vec<Bytes>,
) -> (End, Cost) {
    let mut cost = Cost::default();
    for _ in 0..1_000 {
        cost.trips += 1;
        let mut down = Vec::new();
        for question in up.drain(..) {
            assert!(
                question.len()
                    <= if has_answer(&question) == Ok(true) {
                        1_200
                    } else {
                        MAX_SYNC
                    }
            );
            cost.up += question.len();
            let given = answer(holder, &question, &mut down).expect("an honest asker");
            holder.merge(given);
        }
        for answer in down {
            assert!(answer.len() <= MAX_SYNC);
            cost.down += answer.len();
            let progress = session
                .handle(asker, &answer, &mut up)
                .expect("an honest holder");
            cost.found += progress.found.len();
            asker.merge(progress.found);
            if let Some(end) = progress.end {
                return (end, cost);
            }
        }
    }
    panic!("no end: {session:?}");
}
