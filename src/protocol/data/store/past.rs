//! Reads a namespace as it was at an earlier time.
//!
//! The tree and the history record when each entry arrived and left, by this bot's clock. Unlike an
//! entry's own dates, its author cannot choose those times.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::counter::{clamp, total_of};
use super::history::RetiredEntry;
use super::index::{EntryIndex, StoredEntry};
use crate::protocol::data::{MergeKind, Namespace, SignedEntry, TreeKeyHasher};
use crate::time::UnixMillis;

/// Selects one page of a namespace, as it was at the time `at`.
#[derive(Clone, Debug)]
pub(crate) struct PastQuery {
    pub(crate) namespace: Namespace,
    pub(crate) prefix: String,
    pub(crate) at: UnixMillis,
    /// The page starts after this key.
    pub(crate) after: Option<String>,
    /// The maximum number of keys in the page, including those that had no value.
    pub(crate) limit: usize,
}

/// What one key had at an earlier time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastKey {
    pub(crate) key: String,
    /// The entries that supplied its values: one for each author in a per-author namespace, and
    /// otherwise at most one. For a counter, it is the newest shard.
    pub(crate) entries: Vec<SignedEntry>,
    /// The total, if the key is a counter.
    pub(crate) total: Option<i64>,
}

/// Collects the entries of a page. It holds at most one key more than the page.
pub(super) struct PastRead {
    pub(super) query: PastQuery,
    found: BTreeMap<String, Vec<SignedEntry>>,
}

impl PastRead {
    pub(super) const fn new(query: PastQuery) -> Self {
        let found = BTreeMap::new();
        Self { query, found }
    }

    pub(super) fn add_current(&mut self, stored: &StoredEntry) {
        if stored.received_at <= self.query.at {
            self.add(&stored.signed);
        }
    }

    pub(super) fn add_retired(&mut self, retired: &RetiredEntry) {
        let received_at = retired.retired_at.0.saturating_sub(retired.lifetime_ms);
        if (received_at..retired.retired_at.0).contains(&self.query.at.0) {
            self.add(&retired.signed);
        }
    }

    fn add(&mut self, signed: &SignedEntry) {
        let query = &self.query;
        let key = signed.key();
        let is_selected = signed.namespace() == query.namespace
            && key.starts_with(&query.prefix)
            && query.after.as_deref().is_none_or(|after| after < key);
        if !is_selected {
            return;
        }

        // Entries arrive in any order, so keep the smallest keys that have been seen so far.
        let entries = self.found.entry(key.into()).or_default();
        entries.push(signed.clone());
        if self.found.len() > query.limit + 1 {
            self.found.pop_last();
        }
    }

    /// Merges the entries of each key. The result has one key more than the page if another
    /// follows.
    pub(super) fn finish(self, hasher: &TreeKeyHasher) -> Vec<PastKey> {
        let is_counter = self.query.namespace.kind() == MergeKind::Counter;
        let keys = self.found.into_iter().map(|(key, entries)| {
            let mut entries = visible(hasher, entries, self.query.at);
            let total = is_counter.then(|| clamp(entries.iter().map(total_of).sum()));
            if is_counter {
                entries = Vec::from_iter(entries.into_iter().max_by_key(SignedEntry::lww_order));
            }
            PastKey {
                key,
                entries,
                total,
            }
        });
        keys.collect()
    }
}

/// Returns those of `entries` that would supply a value in a tree that has no others.
fn visible(
    hasher: &TreeKeyHasher,
    mut entries: Vec<SignedEntry>,
    at: UnixMillis,
) -> Vec<SignedEntry> {
    // If the clock was set back, two versions of an entry can both seem to have been in the tree at
    // that time. The newer is inserted last, so that it replaces the other as in the tree (T-1).
    entries.sort_by_key(SignedEntry::version);

    // A temporary index applies the same merge rules as a read of the present.
    let mut index = EntryIndex::new(hasher.clone());
    index.set_clock(at);
    for signed in entries {
        let tree_key = hasher.tree_key_of(&signed);
        let stored = StoredEntry {
            signed,
            received_at: at,
            row: 0,
        };
        index.insert(&tree_key, stored);
    }
    index.visible_under(&[]).cloned().collect()
}
