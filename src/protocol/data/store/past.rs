//! Reads a namespace as it was at an earlier time.
//!
//! The tree and the history record when each entry arrived and left, by this bot's clock. Unlike an
//! entry's own dates, its author cannot choose those times.
//!
//! The history is not sorted by key, so any of its pages can have entries for any page of the
//! result. [`PastScan`] lets a scan load each of them only once.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use super::counter::{clamp, total_of};
use super::history::{RetiredEntry, ShelfId};
use super::index::{EntryIndex, StoredEntry, scan_range};
use super::persist::Row;
use crate::protocol::data::{MergeKind, Namespace, SignedEntry, TreeKeyHasher};
use crate::time::UnixMillis;

/// The memory in bytes at which a [`PastScan`] takes no more pages, which is enough for about
/// 170,000 short entries. The remaining pages are loaded again for each page of the result.
const MAX_SCAN_BYTES: usize = 64 << 20;
/// An estimate of the memory that a [`PastScan`] needs for an entry or a page, apart from the
/// entry's encoding and key.
const ITEM_OVERHEAD: usize = 200;
/// The running time without a request after which a scan counts as abandoned.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);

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

impl PastQuery {
    /// Returns `true` if `retired` belongs to any page of the scan.
    fn selects(&self, retired: &RetiredEntry) -> bool {
        let received_at = retired.retired_at.0.saturating_sub(retired.lifetime_ms);
        (received_at..retired.retired_at.0).contains(&self.at.0)
            && retired.signed.namespace() == self.namespace
            && retired.signed.key().starts_with(&self.prefix)
    }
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

    /// Adds the entries that are still in the tree.
    pub(super) fn add_current(&mut self, index: &EntryIndex) {
        let query = &self.query;
        let after = query.after.as_deref().map(|key| (key, None));
        let (start, end) = scan_range(query.namespace, &query.prefix, after);

        for entries in index.between(&start, &end) {
            for stored in entries {
                // A key that was written later takes a place in the page too. Otherwise each page
                // could have to pass all remaining keys.
                let existed = stored.received_at <= self.query.at;
                let Some(found) = self.entries_of(stored.signed.key()) else {
                    break;
                };
                if existed {
                    found.push(stored.signed.clone());
                }
            }
        }
    }

    pub(super) fn add_retired(&mut self, retired: &RetiredEntry) {
        let key = retired.signed.key();
        let is_unread = self.query.after.as_deref().is_none_or(|after| after < key);
        if is_unread
            && self.query.selects(retired)
            && let Some(found) = self.entries_of(key)
        {
            found.push(retired.signed.clone());
        }
    }

    /// Returns `true` if the page is full, and ends before `key`.
    pub(super) fn ends_before(&self, key: &str) -> bool {
        let last = self.found.last_key_value();
        self.has_more() && last.is_some_and(|(last, _)| last.as_str() < key)
    }

    /// Returns `true` if another page follows this one.
    pub(super) fn has_more(&self) -> bool {
        self.found.len() > self.query.limit
    }

    /// Returns the entries that have been found for `key`, or `None` if it is beyond the page.
    fn entries_of(&mut self, key: &str) -> Option<&mut Vec<SignedEntry>> {
        if self.ends_before(key) {
            return None;
        }
        // Entries arrive in any order, so keep the smallest keys that have been seen so far.
        if self.has_more() && !self.found.contains_key(key) {
            self.found.pop_last();
        }
        Some(self.found.entry(key.into()).or_default())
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

/// The entries that the latest scan of the past has selected from the pages of the history.
///
/// Pages never change, so these entries can replace loading them. The reader has to check that the
/// history still has an entry, as it would after a load.
pub(super) struct PastScan {
    query: PastQuery,
    /// The running time of the scan's latest request.
    used_at: Duration,
    pages: BTreeMap<Row, ShelfId>,
    /// The entries with the rows of their pages, by key and a serial number.
    entries: BTreeMap<(String, usize), (Row, RetiredEntry)>,
    bytes: usize,
}

impl PastScan {
    /// Continues the `previous` scan if `query` asks for another of its pages, or else starts one.
    pub(super) fn resume(previous: Option<Self>, query: &PastQuery, used_at: Duration) -> Self {
        let is_same = |scan: &Self| {
            let old = &scan.query;
            old.namespace == query.namespace && old.prefix == query.prefix && old.at == query.at
        };
        match previous.filter(is_same) {
            Some(scan) => Self { used_at, ..scan },
            None => Self {
                query: query.clone(),
                used_at,
                pages: BTreeMap::new(),
                entries: BTreeMap::new(),
                bytes: 0,
            },
        }
    }

    pub(super) fn is_abandoned(&self, running_time: Duration) -> bool {
        running_time.saturating_sub(self.used_at) >= SCAN_TIMEOUT
    }

    pub(super) fn has_page(&self, row: Row) -> bool {
        self.pages.contains_key(&row)
    }

    /// Keeps the selected entries of a loaded page, unless the limit has been reached.
    pub(super) fn keep_page(&mut self, id: ShelfId, row: Row, page: &[RetiredEntry]) {
        if self.bytes >= MAX_SCAN_BYTES {
            return;
        }
        self.pages.insert(row, id);
        self.bytes += ITEM_OVERHEAD;

        for retired in page.iter().filter(|retired| self.query.selects(retired)) {
            let key = retired.signed.key();
            self.bytes += ITEM_OVERHEAD + key.len() + retired.signed.bytes().len();
            let position = (key.into(), self.entries.len());
            self.entries.insert(position, (row, retired.clone()));
        }
    }

    /// Iterates in key order over the entries after the key `after`, each with its page.
    pub(super) fn entries_after(
        &self,
        after: Option<&str>,
    ) -> impl Iterator<Item = (ShelfId, Row, &RetiredEntry)> + use<'_> {
        let start = Bound::Excluded((after.unwrap_or_default().into(), usize::MAX));
        let entries = self
            .entries
            .range::<(String, usize), _>((start, Bound::Unbounded));
        entries.map(|(_, (row, retired))| (self.pages[row], *row, retired))
    }
}

/// Returns those of `entries` that would supply a value in a tree that has no others.
fn visible(
    hasher: &TreeKeyHasher,
    mut entries: Vec<SignedEntry>,
    at: UnixMillis,
) -> Vec<SignedEntry> {
    // Most keys have one entry, which no other can hide.
    if entries.len() <= 1 {
        entries.retain(|signed| !signed.is_deleted_at(at));
        return entries;
    }

    // If the clock was set back, two versions of an entry can both seem to have been in the tree at
    // that time. The newer is inserted last, so that it replaces the other as in the tree (T-1).
    // The bytes break a tie, so that it does not matter in which order the entries were found.
    entries.sort_by(|a, b| (a.version(), a).cmp(&(b.version(), b)));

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
