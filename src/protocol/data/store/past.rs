//! Reads a namespace as it was at an earlier time.
//!
//! The tree and the history record when each entry arrived and left, by this bot's clock. Unlike an
//! entry's own dates, its author cannot choose those times.
//!
//! The history is not sorted by key, so any of its pages can have entries for any page of the
//! result. A request therefore has to load them all. [`PastScans`] keeps the entries for the keys
//! that follow, as many as fit in memory, so that the next requests load none.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::counter::sum_of;
use super::history::{RetiredEntry, ShelfId};
use super::index::{EntryIndex, StoredEntry, scan_range};
use super::persist::Row;
use crate::protocol::data::{MergeKind, Namespace, SignedEntry, TreeKeyHasher};
use crate::time::UnixMillis;

/// The memory in bytes for the entries of all scans, which share it equally. It is enough for about
/// 170,000 short entries.
const MAX_KEPT_BYTES: usize = 64 << 20;
/// Maximum number of scans whose entries are kept. Another replaces the least recently used.
const MAX_SCANS: usize = 16;
/// An estimate of the memory that a [`PastScan`] needs for an entry, apart from its encoding and
/// its key.
const ENTRY_OVERHEAD: usize = 200;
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
    /// Returns `true` if `retired` belongs to this page or a later one.
    fn selects(&self, retired: &RetiredEntry) -> bool {
        let received_at = retired.retired_at.0.saturating_sub(retired.lifetime_ms);
        (received_at..retired.retired_at.0).contains(&self.at.0)
            && retired.signed.namespace() == self.namespace
            && retired.signed.key().starts_with(&self.prefix)
            && self.after.as_deref() < Some(retired.signed.key())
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
        if self.query.selects(retired)
            && let Some(found) = self.entries_of(retired.signed.key())
        {
            found.push(retired.signed.clone());
        }
    }

    /// Returns `true` if the page is full, and ends before `key`.
    fn ends_before(&self, key: &str) -> bool {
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
            let total = is_counter.then(|| sum_of(entries.iter()).unwrap_or(0));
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

/// The entries that one scan has selected from the pages of the history, for a range of keys.
///
/// Pages never change, so these entries can replace loading them. The reader has to check that the
/// history still has an entry, as it would after a load.
struct PastScan {
    /// The request that has started the scan. The range starts after its cursor.
    query: PastQuery,
    /// The first key beyond the range, or `None` if all keys have fit so far.
    end: Option<String>,
    /// The running time of the scan's latest request.
    used_at: Duration,
    pages: BTreeMap<Row, ShelfId>,
    /// The entries, by key, row of their page, and position in that page.
    entries: BTreeMap<(String, Row, usize), RetiredEntry>,
    bytes: usize,
}

fn kept_size(retired: &RetiredEntry) -> usize {
    ENTRY_OVERHEAD + retired.signed.key().len() + retired.signed.bytes().len()
}

impl PastScan {
    /// Returns `true` if `query` asks for a page of this scan that does not precede its range.
    fn is_continued_by(&self, query: &PastQuery) -> bool {
        let first = &self.query;
        first.namespace == query.namespace
            && first.prefix == query.prefix
            && first.at == query.at
            && first.after <= query.after
    }

    fn keep_page(&mut self, id: ShelfId, row: Row, page: &[RetiredEntry]) {
        self.pages.insert(row, id);
        for (position, retired) in page.iter().enumerate() {
            let key = retired.signed.key();
            let is_beyond = self.end.as_deref().is_some_and(|end| end <= key);
            if !is_beyond && self.query.selects(retired) {
                self.bytes += kept_size(retired);
                self.entries
                    .insert((key.into(), row, position), retired.clone());
            }
        }
    }

    /// Shortens the range until the entries take at most `max_bytes`.
    fn shrink_to(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes
            && let Some(((key, ..), retired)) = self.entries.pop_last()
        {
            self.bytes -= kept_size(&retired);
            self.end = Some(key);
        }
    }

    /// Adds the kept entries that are still available to `read`. Returns `false` if its page
    /// reaches beyond the range.
    fn supply(
        &self,
        read: &mut PastRead,
        is_available: impl Fn(ShelfId, Row, &RetiredEntry) -> bool,
    ) -> bool {
        let after = read.query.after.clone().unwrap_or_default();
        for ((key, row, _), retired) in self.entries.range((after, Row::MAX, 0)..) {
            if read.ends_before(key) {
                break;
            }
            if is_available(self.pages[row], *row, retired) {
                read.add_retired(retired);
            }
        }
        self.end.as_deref().is_none_or(|end| read.ends_before(end))
    }
}

/// The scans that are in progress, least recently used first. Requests run one at a time, so the
/// last scan is the *current* one, that of the running request.
#[derive(Default)]
pub(super) struct PastScans(Vec<PastScan>);

impl PastScans {
    /// Adds to `read` what earlier requests have loaded, and makes its scan the current one. Starts
    /// a scan if none has the whole page.
    pub(super) fn resume(
        &mut self,
        read: &mut PastRead,
        running_time: Duration,
        is_available: impl Fn(ShelfId, Row, &RetiredEntry) -> bool,
    ) {
        // Two readers of the same time can be in different ranges.
        let nearest = (0..self.0.len())
            .filter(|position| self.0[*position].is_continued_by(&read.query))
            .max_by_key(|position| &self.0[*position].query.after);
        if let Some(position) = nearest {
            let mut scan = self.0.remove(position);
            // If the range is used up, `read` gets these entries again from the loaded pages. That
            // does no harm, because it merges them as the tree would.
            if scan.supply(read, is_available) {
                scan.used_at = running_time;
                self.0.push(scan);
                return;
            }
        }

        if self.0.len() == MAX_SCANS {
            self.0.remove(0);
        }
        self.0.push(PastScan {
            query: read.query.clone(),
            end: None,
            used_at: running_time,
            pages: BTreeMap::new(),
            entries: BTreeMap::new(),
            bytes: 0,
        });
    }

    /// Returns `true` if the current scan need not load the page with this `row`.
    pub(super) fn has_page(&self, row: Row) -> bool {
        let current = self.0.last();
        current.is_some_and(|scan| scan.pages.contains_key(&row))
    }

    /// Keeps what the current scan selects from a loaded page.
    pub(super) fn keep_page(&mut self, id: ShelfId, row: Row, page: &[RetiredEntry]) {
        let Some(current) = self.0.last_mut() else {
            return;
        };
        current.keep_page(id, row, page);
        self.shrink_to(MAX_KEPT_BYTES);
    }

    pub(super) fn shrink_to(&mut self, max_bytes: usize) {
        let scans = self.0.len();
        for scan in &mut self.0 {
            scan.shrink_to(max_bytes / scans);
        }
    }

    pub(super) fn end_current(&mut self) {
        self.0.pop();
    }

    pub(super) fn drop_abandoned(&mut self, running_time: Duration) {
        self.0
            .retain(|scan| running_time.saturating_sub(scan.used_at) < SCAN_TIMEOUT);
    }

    #[cfg(test)]
    pub(super) fn kept_bytes(&self) -> usize {
        self.0.iter().map(|scan| scan.bytes).sum()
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
