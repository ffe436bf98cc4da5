//! merkle-search-tree: pages are fetched by their hashes, as its paper describes.

use std::collections::{HashMap, HashSet};

use interbot::protocol::data::TreeEntry;
use merkle_search_tree::visitor::Visitor;
use merkle_search_tree::{MerkleSearchTree, Node, Page};

use super::data::{Dataset, Difference, SIGNED_ENTRY_LEN};
use super::{Reconciler, SyncCost, median_time};

type Key = [u8; 32];
type Hash = [u8; 16];

/// What the tree hashes beside the key.
#[derive(Hash, Clone, Copy)]
pub(crate) struct Value(u64, [u8; 32]);

/// With the crate's default hash, SipHash-2-4-128.
pub(crate) type Tree = MerkleSearchTree<Key, Value>;

pub(crate) fn insert(tree: &mut Tree, entry: &TreeEntry) {
    tree.upsert(entry.key.0, &Value(entry.version.0, entry.hash.0));
}

pub(crate) struct Mst<'a> {
    data: &'a Dataset,
    untouched: Vec<bool>,
    /// What both sides have in every difference.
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

    fn side(&self, entries: &[TreeEntry]) -> Vec<ExportedPage> {
        let mut tree = self.common.clone();
        for entry in entries {
            insert(&mut tree, entry);
        }
        export(&mut tree)
    }

    /// What a side has of the entries that differences touch.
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
        assert_eq!(found, lacking.len(), "the asker finds all that it lacks");
        let push = difference.to_push().len();
        SyncCost {
            bytes: bytes + push * TreeEntry::LEN,
            signed_bytes: bytes + found * (32 + SIGNED_ENTRY_LEN) + push * SIGNED_ENTRY_LEN,
            round_trips: round_trips + usize::from(push > 0),
            cpu,
        }
    }
}

/// One level for each round trip, all pages of a level in one message; entries travel inside the
/// pages.
fn descend(
    responder: &[ExportedPage],
    by_hash: &HashMap<Hash, usize>,
    values: &HashMap<Key, TreeEntry>,
    known: &HashSet<Hash>,
    lacking: &HashSet<Key>,
) -> (usize, usize, usize) {
    // The root's hash, both ways.
    let (mut bytes, mut round_trips) = (32, 1);
    let mut found = HashSet::new();
    let mut wanted: Vec<Hash> = responder
        .first()
        .map(|root| root.hash)
        .into_iter()
        .collect();
    wanted.retain(|hash| !known.contains(hash));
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

fn encode_link(response: &mut Vec<u8>, page: Option<usize>, responder: &[ExportedPage]) {
    response.push(u8::from(page.is_some()));
    response.extend(page.iter().flat_map(|page| responder[*page].hash));
}

/// Takes the entries that the asker lacks, and returns the hashes of pages that it does not know.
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
                let key: Key = take(TreeEntry::LEN)[..32].try_into().expect("a key");
                if lacking.contains(&key) {
                    found.insert(key);
                }
            }
            if take(1) == [1] {
                let hash: Hash = take(16).try_into().expect("a hash");
                if !known.contains(&hash) {
                    wanted.push(hash);
                }
            }
        }
    }
    wanted
}

/// A page with its links, which are private in the crate.
struct ExportedPage {
    hash: Hash,
    level: u8,
    entries: Vec<(Key, Option<usize>)>,
    high: Option<usize>,
}

/// The keys at the lowest level, where fifteen of sixteen are: alone they make a single page.
pub(crate) fn leaf_keys(tree: &mut Tree) -> Vec<Key> {
    let pages = export(tree).into_iter().filter(|page| page.level == 0);
    pages
        .flat_map(|page| page.entries)
        .map(|(key, _)| key)
        .collect()
}

/// Bytes of the largest page when its entries travel in it.
pub(crate) fn largest_page_bytes(tree: &mut Tree) -> usize {
    export(tree)
        .iter()
        .map(|page| page.entries.len() * (TreeEntry::LEN + 1))
        .max()
        .unwrap_or(0)
}

fn export(tree: &mut Tree) -> Vec<ExportedPage> {
    tree.root_hash();
    let mut export = PageExporter::default();
    tree.in_order_traversal(&mut export);
    export.pages
}

/// Rebuilds the links from the order of the visits.
#[derive(Default)]
struct PageExporter {
    pages: Vec<ExportedPage>,
    open: Vec<usize>,
    /// For each node whose visit has begun: how many pages there were, and how many were open.
    node_stack: Vec<(usize, usize)>,
}

impl<'a> Visitor<'a, 16, Key> for PageExporter {
    fn visit_page(&mut self, page: &'a Page<16, Key>, high: bool) -> bool {
        let index = self.pages.len();
        let hash = *page.hash().expect("the root was asked for").as_bytes();
        self.pages.push(ExportedPage {
            hash,
            level: page.level(),
            entries: Vec::new(),
            high: None,
        });
        if high {
            let parent = self.open.pop().expect("a high page hangs below another");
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
        let (first, depth) = self.node_stack.pop().expect("its visit has begun");
        self.open.truncate(depth);
        let page = *self.open.last().expect("a node lies in a page");
        let child = (self.pages.len() > first).then_some(first);
        self.pages[page].entries.push((*node.key(), child));
        true
    }
}
