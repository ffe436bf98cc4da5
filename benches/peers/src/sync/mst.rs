//! A set reconciliation baseline that uses the merkle-search-tree crate. Tree nodes (pages) are
//! fetched by hash, as described in Auvolat and Taïani, "Merkle Search Trees" (2019).

use std::collections::{HashMap, HashSet};

use interbot::internal::protocol::data::TreeEntry;
use merkle_search_tree::visitor::Visitor;
use merkle_search_tree::{MerkleSearchTree, Node, Page};

use super::data::{Dataset, Difference, SIGNED_ENTRY_LEN};
use super::{Reconciler, SyncCost, median_time};

type Key = [u8; 32];
type Hash = [u8; 16];

/// The version and hash of a key-value entry, which the Merkle search tree stores under the entry's
/// key.
#[derive(Hash, Clone, Copy)]
pub(crate) struct Value(u64, [u8; 32]);

/// A Merkle search tree with the crate's default hash function, SipHash-2-4-128.
pub(crate) type Tree = MerkleSearchTree<Key, Value>;

pub(crate) fn insert(tree: &mut Tree, entry: &TreeEntry) {
    tree.upsert(entry.key.0, &Value(entry.version.0, entry.hash.0));
}

/// The benchmark's [`Reconciler`] that syncs two replicas with the merkle-search-tree crate.
pub(crate) struct Mst<'a> {
    data: &'a Dataset,
    untouched: Vec<bool>,
    /// A prebuilt Merkle search tree of the entries that are identical on both replicas in every
    /// benchmark case.
    common: Tree,
    values: HashMap<Key, TreeEntry>,
}

impl<'a> Mst<'a> {
    pub(crate) fn new(data: &'a Dataset) -> Self {
        let untouched = data.untouched();
        let mut common = Tree::default();
        for (entry, _) in data
            .entries
            .iter()
            .zip(&untouched)
            .filter(|(_, untouched)| **untouched)
        {
            insert(&mut common, entry);
        }
        let values = data
            .entries
            .iter()
            .map(|entry| (entry.key.0, *entry))
            .collect();
        Self {
            data,
            untouched,
            common,
            values,
        }
    }

    /// Builds one replica's Merkle search tree from the entries that both replicas share plus
    /// `entries`, and returns its nodes (pages).
    fn side(&self, entries: &[TreeEntry]) -> Vec<ExportedPage> {
        let mut tree = self.common.clone();
        for entry in entries {
            insert(&mut tree, entry);
        }
        export(&mut tree)
    }

    /// Returns the entries that one replica holds in addition to the prebuilt shared tree, given
    /// the indices of the entries that it lacks or has in an older version.
    fn touched(&self, lacks: &[usize], older: &[usize]) -> Vec<TreeEntry> {
        let (lacks, older): (HashSet<_>, HashSet<_>) =
            (lacks.iter().collect(), older.iter().collect());
        let indices = (0..self.untouched.len())
            .filter(|index| !self.untouched[*index] && !lacks.contains(index));
        indices
            .map(|index| {
                if older.contains(&index) {
                    self.data.older(index)
                } else {
                    self.data.entries[index]
                }
            })
            .collect()
    }
}

impl Reconciler for Mst<'_> {
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> SyncCost {
        let responder = self.side(&self.touched(&difference.responder_lacks, &[]));
        let initiator =
            self.side(&self.touched(&difference.initiator_lacks, &difference.initiator_outdated));
        let by_hash: HashMap<Hash, usize> = responder
            .iter()
            .enumerate()
            .map(|(index, page)| (page.hash, index))
            .collect();
        let known: HashSet<Hash> = initiator.iter().map(|page| page.hash).collect();
        let lacking: HashSet<Key> = difference
            .to_fetch()
            .into_iter()
            .map(|index| self.data.entries[index].key.0)
            .collect();
        let (mut bytes, mut round_trips, mut found) = (0, 0, 0);
        let cpu = median_time(repetitions, || {
            (bytes, round_trips, found) =
                descend(&responder, &by_hash, &self.values, &known, &lacking);
        });
        assert_eq!(
            found,
            lacking.len(),
            "the initiator did not find all missing entries"
        );
        let push = difference.to_push().len();
        SyncCost {
            bytes: bytes + push * TreeEntry::LEN,
            signed_bytes: bytes + found * (32 + SIGNED_ENTRY_LEN) + push * SIGNED_ENTRY_LEN,
            round_trips: round_trips + usize::from(push > 0),
            cpu,
        }
    }
}

/// Walks down the responder's Merkle search tree, one level per round trip, and fetches the nodes
/// (pages) that the initiator lacks, including their entries. Returns the bytes sent, the round
/// trips, and the number of missing entries found.
fn descend(
    responder: &[ExportedPage],
    by_hash: &HashMap<Hash, usize>,
    values: &HashMap<Key, TreeEntry>,
    known: &HashSet<Hash>,
    lacking: &HashSet<Key>,
) -> (usize, usize, usize) {
    // The two sides first exchange their root hashes.
    let (mut bytes, mut round_trips) = (32, 1);
    let mut found = HashSet::new();
    let mut wanted = Vec::new();
    if let Some(root) = responder.first()
        && !known.contains(&root.hash)
    {
        wanted.push(root.hash);
    }
    while !wanted.is_empty() {
        round_trips += 1;
        bytes += 16 * wanted.len();
        let mut response = Vec::new();
        for hash in &wanted {
            let page = &responder[by_hash[hash]];
            response.push(page.level);
            response.extend((page.entries.len() as u16).to_be_bytes());
            for (key, child) in &page.entries {
                response.extend(values[key].to_bytes());
                encode_link(&mut response, *child, responder);
            }
            encode_link(&mut response, page.high, responder);
        }
        bytes += response.len();
        wanted = decode_response(&response, known, lacking, &mut found);
    }
    (bytes, round_trips, found.len())
}

/// Appends an optional pointer to a child node of the Merkle search tree to `response`: a presence
/// byte, and the child's hash.
fn encode_link(response: &mut Vec<u8>, page: Option<usize>, responder: &[ExportedPage]) {
    response.push(u8::from(page.is_some()));
    if let Some(page) = page {
        response.extend(responder[page].hash);
    }
}

/// Decodes the Merkle search tree nodes (pages) in `response`, adds the keys that the initiator
/// lacks to `found`, and returns the hashes of the child nodes to fetch next.
fn decode_response(
    mut response: &[u8],
    known: &HashSet<Hash>,
    lacking: &HashSet<Key>,
    found: &mut HashSet<Key>,
) -> Vec<Hash> {
    let mut wanted = Vec::new();
    let mut take = |count: usize| {
        let (taken, rest) = response.split_at(count.min(response.len()));
        response = rest;
        taken
    };
    while let [_, high, low] = *take(3) {
        let entries = usize::from(u16::from_be_bytes([high, low]));
        for index in 0..=entries {
            if index < entries {
                let key: Key = take(TreeEntry::LEN)[..32]
                    .try_into()
                    .expect("a key has 32 bytes");
                if lacking.contains(&key) {
                    found.insert(key);
                }
            }
            if take(1) == [1] {
                let hash: Hash = take(16).try_into().expect("a page hash has 16 bytes");
                if !known.contains(&hash) {
                    wanted.push(hash);
                }
            }
        }
    }
    wanted
}

/// A copy of one node (page) of a Merkle search tree, with the indices of its children, which the
/// merkle-search-tree crate does not expose.
struct ExportedPage {
    hash: Hash,
    level: u8,
    entries: Vec<(Key, Option<usize>)>,
    high: Option<usize>,
}

/// Returns the keys at the leaf level of a Merkle search tree, about 15 of every 16. A tree of only
/// such keys degenerates into a single node.
pub(crate) fn leaf_keys(tree: &mut Tree) -> Vec<Key> {
    let pages = export(tree).into_iter().filter(|page| page.level == 0);
    pages
        .flat_map(|page| page.entries)
        .map(|(key, _)| key)
        .collect()
}

/// Returns the size in bytes of the largest node (page) of a Merkle search tree, including its
/// entries.
pub(crate) fn largest_page_bytes(tree: &mut Tree) -> usize {
    export(tree)
        .iter()
        .map(|page| page.entries.len() * (TreeEntry::LEN + 1))
        .max()
        .unwrap_or(0)
}

/// Returns copies of all nodes (pages) of a Merkle search tree, starting with the root.
fn export(tree: &mut Tree) -> Vec<ExportedPage> {
    tree.root_hash();
    let mut export = PageExporter::default();
    tree.in_order_traversal(&mut export);
    export.pages
}

/// A visitor that copies the nodes (pages) of a Merkle search tree, and reconstructs their child
/// pointers from the order of an in-order traversal.
#[derive(Default)]
struct PageExporter {
    pages: Vec<ExportedPage>,
    /// The indices of the Merkle search tree nodes (pages) on the path from the root to the
    /// traversal's current position.
    open: Vec<usize>,
    /// For each Merkle search tree key being visited, the number of pages copied and the traversal
    /// depth when its visit started. They identify the key's child page.
    node_stack: Vec<(usize, usize)>,
}

impl<'a> Visitor<'a, 16, Key> for PageExporter {
    fn visit_page(&mut self, page: &'a Page<16, Key>, high: bool) -> bool {
        let index = self.pages.len();
        let hash = *page
            .hash()
            .expect("`root_hash` has hashed all pages")
            .as_bytes();
        self.pages.push(ExportedPage {
            hash,
            level: page.level(),
            entries: Vec::new(),
            high: None,
        });
        if high {
            let parent = self.open.pop().expect("a high page has a parent");
            self.pages[parent].high = Some(index);
        }
        self.open.push(index);
        true
    }

    fn pre_visit_node(&mut self, _: &'a Node<16, Key>) -> bool {
        self.node_stack.push((self.pages.len(), self.open.len()));
        true
    }

    fn visit_node(&mut self, node: &'a Node<16, Key>) -> bool {
        let (first, depth) = self
            .node_stack
            .pop()
            .expect("`pre_visit_node` was called first");
        self.open.truncate(depth);
        let page = *self.open.last().expect("every node belongs to a page");
        let child = (self.pages.len() > first).then_some(first);
        self.pages[page].entries.push((*node.key(), child));
        true
    }
}
