//! merkle-search-tree: pages are fetched by their hashes, as its paper describes.

use std::collections::{HashMap, HashSet};

use interbot::protocol::data::TreeEntry;
use merkle_search_tree::visitor::Visitor;
use merkle_search_tree::{MerkleSearchTree, Node, Page};

use super::data::{Data, Difference, HEADER_BYTES};
use super::{Seen, Subject, median_time};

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
    data: &'a Data,
    untouched: Vec<bool>,
    /// What both sides have in every difference.
    common: Tree,
    values: HashMap<Key, TreeEntry>,
}

impl<'a> Mst<'a> {
    pub(crate) fn new(data: &'a Data) -> Self {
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

    fn side(&self, entries: &[TreeEntry]) -> Vec<Exported> {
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
        let places = (0..self.untouched.len())
            .filter(|place| !self.untouched[*place] && !lacks.contains(place));
        places
            .map(|place| {
                if older.contains(&place) {
                    self.data.older(place)
                } else {
                    self.data.entries[place]
                }
            })
            .collect()
    }
}

impl Subject for Mst<'_> {
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> Seen {
        let holder = self.side(&self.touched(&difference.holder_lacks, &[]));
        let asker = self.side(&self.touched(&difference.asker_lacks, &difference.asker_older));
        let by_hash: HashMap<Hash, usize> = holder
            .iter()
            .enumerate()
            .map(|(at, page)| (page.hash, at))
            .collect();
        let known: HashSet<Hash> = asker.iter().map(|page| page.hash).collect();
        let lacking: HashSet<Key> = difference
            .to_fetch()
            .into_iter()
            .map(|place| self.data.entries[place].key.0)
            .collect();
        let (mut bytes, mut trips, mut found) = (0, 0, 0);
        let cpu = median_time(repetitions, || {
            (bytes, trips, found) = descend(&holder, &by_hash, &self.values, &known, &lacking);
        });
        assert_eq!(found, lacking.len(), "the asker finds all that it lacks");
        let push = difference.to_push().len();
        Seen {
            bytes: bytes + push * TreeEntry::LEN,
            signed_bytes: bytes + found * (32 + HEADER_BYTES) + push * HEADER_BYTES,
            trips: trips + usize::from(push > 0),
            cpu,
        }
    }
}

/// One level for each round trip, all pages of a level in one message; entries travel inside the pages.
fn descend(
    holder: &[Exported],
    by_hash: &HashMap<Hash, usize>,
    values: &HashMap<Key, TreeEntry>,
    known: &HashSet<Hash>,
    lacking: &HashSet<Key>,
) -> (usize, usize, usize) {
    // The root's hash, both ways.
    let (mut bytes, mut trips) = (32, 1);
    let mut found = HashSet::new();
    let mut wanted: Vec<Hash> = holder.first().map(|root| root.hash).into_iter().collect();
    wanted.retain(|hash| !known.contains(hash));
    while !wanted.is_empty() {
        trips += 1;
        bytes += 16 * wanted.len();
        let mut answer = Vec::new();
        for hash in &wanted {
            let page = &holder[by_hash[hash]];
            answer.push(page.level);
            answer.extend((page.entries.len() as u16).to_be_bytes());
            for (key, below) in &page.entries {
                answer.extend(values[key].to_bytes());
                link(&mut answer, *below, holder);
            }
            link(&mut answer, page.high, holder);
        }
        bytes += answer.len();
        wanted = read(&answer, known, lacking, &mut found);
    }
    (bytes, trips, found.len())
}

fn link(answer: &mut Vec<u8>, page: Option<usize>, holder: &[Exported]) {
    answer.push(u8::from(page.is_some()));
    answer.extend(page.iter().flat_map(|page| holder[*page].hash));
}

/// Takes the entries that the asker lacks, and returns the hashes of pages that it does not know.
fn read(
    mut answer: &[u8],
    known: &HashSet<Hash>,
    lacking: &HashSet<Key>,
    found: &mut HashSet<Key>,
) -> Vec<Hash> {
    let mut wanted = Vec::new();
    let mut take = |count: usize| {
        let (taken, rest) = answer.split_at(count.min(answer.len()));
        answer = rest;
        taken
    };
    while let [_, high, low] = *take(3) {
        let entries = usize::from(u16::from_be_bytes([high, low]));
        for place in 0..=entries {
            if place < entries {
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
struct Exported {
    hash: Hash,
    level: u8,
    entries: Vec<(Key, Option<usize>)>,
    high: Option<usize>,
}

/// The keys at the lowest level, where fifteen of sixteen are: alone they make a single page.
pub(crate) fn lowest(tree: &mut Tree) -> Vec<Key> {
    let pages = export(tree).into_iter().filter(|page| page.level == 0);
    pages
        .flat_map(|page| page.entries)
        .map(|(key, _)| key)
        .collect()
}

/// Bytes of the largest page when its entries travel in it.
pub(crate) fn widest_page(tree: &mut Tree) -> usize {
    export(tree)
        .iter()
        .map(|page| page.entries.len() * (TreeEntry::LEN + 1))
        .max()
        .unwrap_or(0)
}

fn export(tree: &mut Tree) -> Vec<Exported> {
    tree.root_hash();
    let mut export = Export::default();
    tree.in_order_traversal(&mut export);
    export.pages
}

/// Rebuilds the links from the order of the visits.
#[derive(Default)]
struct Export {
    pages: Vec<Exported>,
    open: Vec<usize>,
    /// For each node whose visit has begun: how many pages there were, and how many were open.
    begun: Vec<(usize, usize)>,
}

impl<'a> Visitor<'a, 16, Key> for Export {
    fn visit_page(&mut self, page: &'a Page<16, Key>, high: bool) -> bool {
        let at = self.pages.len();
        let hash = *page.hash().expect("the root was asked for").as_bytes();
        self.pages.push(Exported {
            hash,
            level: page.level(),
            entries: Vec::new(),
            high: None,
        });
        if high {
            let above = self.open.pop().expect("a high page hangs below another");
            self.pages[above].high = Some(at);
        }
        self.open.push(at);
        true
    }

    fn pre_visit_node(&mut self, _: &'a Node<16, Key>) -> bool {
        self.begun.push((self.pages.len(), self.open.len()));
        true
    }

    fn visit_node(&mut self, node: &'a Node<16, Key>) -> bool {
        let (first, depth) = self.begun.pop().expect("its visit has begun");
        self.open.truncate(depth);
        let owner = *self.open.last().expect("a node lies in a page");
        let below = (self.pages.len() > first).then_some(first);
        self.pages[owner].entries.push((*node.key(), below));
        true
    }
}
