//! Entries that have left the Merkle tree, and that this bot keeps so that they can be recovered
//! (E-11). The history is local: it is not replicated and does not affect the root.
//!
//! It is a set of logs, the *shelves*. An entry's shelf is determined by its author and by how long
//! it was in the tree. If an author's history is full, the shelf of the shortest-lived entries is
//! emptied first, so a burst of writes cannot push out the values that it overwrote.
//!
//! The last few entries of a shelf, its *tail*, are storage items of their own. All others are
//! packed into immutable *pages*, which stay in storage until [`recall`](super::recall) reads them.
//! Memory holds only the tails and a summary of each page, about three bytes per entry.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::EntryStore;
use super::index::{QuotaUsage, StoredEntry, key_path};
use super::persist::{PAGE_PREFIX, RETIRED_PREFIX, Row, SUMMARY_PREFIX, blob_hash, row_key};
use crate::identity::BotId;
use crate::protocol::data::{Namespace, Quota, SignedEntry, TreeKey, ValueHash};
use crate::time::UnixMillis;
use crate::wire::{Codec, DecodeError, FixedReader, struct_codec};

/// Maximum number of earlier versions of one author's entry for one key, in a tail or in the result
/// of a read.
pub(super) const MAX_VERSIONS: usize = 64;
/// Maximum total size in bytes of those versions.
pub(super) const MAX_VERSIONS_BYTES: u64 = 1024 * 1024;
/// Lower bound of the limits for one author's history, which applies if the quota is small.
pub(super) const MIN_AUTHOR_LIMIT: Quota = Quota::new(1_024, MAX_VERSIONS_BYTES);
/// Maximum number of entries in a tail. A few keys that are rewritten all the time never fill it,
/// because of [`MAX_VERSIONS`], and so take no more than that in storage.
pub(super) const MAX_TAIL_ENTRIES: usize = 4 * MAX_VERSIONS;
/// Maximum size in bytes of a page. With its key and framing, it fits in 32 KiB of a database.
const MAX_PAGE_BYTES: usize = 32_000;
/// The lifetimes in milliseconds that separate an author's shelves: a minute, an hour and a day.
const LIFETIME_STEPS: [u64; 3] = [60_000, 3_600_000, 86_400_000];
/// The level of the entries that a change of the membership or the quota has removed.
///
/// The change may be undone, and the history may then have the only copy. So these entries are
/// exempt from the size limits, which is safe because the earlier quota bounds them. They also
/// never expire, or else a wrong wall clock could delete them.
pub(super) const EXCLUDED: u8 = u8::MAX;
/// Granularity in milliseconds of the timer that removes old entries from the history, so that one
/// wake-up removes many.
const PRUNE_INTERVAL_MS: u64 = 60 * 60 * 1000;

/// An entry that has left the Merkle tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RetiredEntry {
    /// The local time at which the entry left the tree.
    pub(super) retired_at: UnixMillis,
    /// The time for which the entry was in the tree, in milliseconds.
    pub(super) lifetime_ms: u64,
    pub(super) signed: SignedEntry,
}

impl Codec for RetiredEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.retired_at, self.lifetime_ms).encode(out);
        out.extend(self.signed.bytes());
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let (retired_at, lifetime_ms) = Codec::decode(reader)?;
        let signed = SignedEntry::decode_first(reader.rest())?;
        reader.bytes(signed.bytes().len())?;
        Ok(Self {
            retired_at,
            lifetime_ms,
            signed,
        })
    }
}

impl RetiredEntry {
    pub(super) fn new(stored: StoredEntry, retired_at: UnixMillis) -> Self {
        Self {
            retired_at,
            lifetime_ms: retired_at.0.saturating_sub(stored.received_at.0),
            signed: stored.signed,
        }
    }

    fn encoded_len(&self) -> usize {
        2 * size_of::<u64>() + self.signed.bytes().len()
    }

    /// Returns the level of the entry's shelf, unless the entry is [`EXCLUDED`].
    pub(super) fn level(&self) -> u8 {
        LIFETIME_STEPS.partition_point(|step| *step <= self.lifetime_ms) as u8
    }
}

/// Returns the position of the version to prune, if these `versions` of one author's entry exceed
/// the limits: the one that was in the tree for the shortest time. The newest is spared, so that
/// the last write to a key can be undone.
pub(super) fn excess_version<'a>(
    versions: impl Iterator<Item = (usize, &'a RetiredEntry)> + Clone,
) -> Option<usize> {
    let sizes = versions.clone().map(|(_, retired)| retired.signed.size());
    if sizes.clone().count() <= MAX_VERSIONS && sizes.sum::<u64>() <= MAX_VERSIONS_BYTES {
        return None;
    }

    let (newest, _) = versions
        .clone()
        .max_by_key(|(_, retired)| retired.signed.version())?;
    versions
        .filter(|(position, _)| *position != newest)
        .min_by_key(|(_, retired)| (retired.lifetime_ms, retired.signed.version()))
        .map(|(position, _)| position)
}

/// Returns a short hash of a key. A collision only makes a read load another page.
pub(super) fn short_key_hash(namespace: Namespace, key: &str) -> u16 {
    let [high, low, ..] = *blake3::hash(&key_path(namespace, key, None)).as_bytes();
    u16::from_be_bytes([high, low])
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShelfId {
    pub(super) author: BotId,
    pub(super) level: u8,
}

struct_codec!(ShelfId { author, level });

impl ShelfId {
    /// Returns `true` if the shelf's entries are pruned after the retention period.
    pub(super) const fn expires(self) -> bool {
        self.level != EXCLUDED
    }
}

/// What the store knows of a page without reading it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PageSummary {
    /// The latest time at which one of the entries left the tree.
    pub(super) retired_at: UnixMillis,
    entries: u64,
    bytes: u64,
    /// The [`short_key_hash`]s of the entries' keys, sorted.
    pub(super) keys: Vec<u16>,
    /// The entries' blobs, except those that storage has lost.
    pub(super) blobs: Vec<ValueHash>,
}

struct_codec!(PageSummary {
    retired_at,
    entries,
    bytes,
    keys,
    blobs
});

impl PageSummary {
    fn of(page: &[RetiredEntry]) -> Self {
        let entries = page.iter().map(|retired| &retired.signed);
        let mut keys: Vec<u16> = entries
            .clone()
            .map(|signed| short_key_hash(signed.namespace(), signed.key()))
            .collect();
        keys.sort_unstable();
        keys.dedup();
        let times = page.iter().map(|retired| retired.retired_at);
        Self {
            retired_at: times.max().unwrap_or_default(),
            entries: page.len() as u64,
            bytes: entries.clone().map(SignedEntry::size).sum(),
            keys,
            blobs: entries.filter_map(blob_hash).collect(),
        }
    }

    const fn usage(&self) -> QuotaUsage {
        QuotaUsage {
            entries: self.entries,
            bytes: self.bytes,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TailEntry {
    pub(super) row: Row,
    pub(super) tree_key: TreeKey,
    pub(super) retired: RetiredEntry,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shelf {
    pub(super) pages: BTreeMap<Row, PageSummary>,
    /// In the order of their rows.
    pub(super) tail: VecDeque<TailEntry>,
    pub(super) usage: QuotaUsage,
}

/// The part of the history that is in memory.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) shelves: BTreeMap<ShelfId, Shelf>,
    /// No page or entry of a tail that expires is older than this.
    oldest: Option<UnixMillis>,
}

impl History {
    pub(super) fn insert_entry(&mut self, id: ShelfId, entry: TailEntry) {
        let usage = QuotaUsage::of(&entry.retired.signed);
        let tail = &mut self.grow(id, usage, entry.retired.retired_at).tail;
        tail.insert(tail.partition_point(|other| other.row < entry.row), entry);
    }

    pub(super) fn insert_page(&mut self, id: ShelfId, row: Row, summary: PageSummary) {
        let shelf = self.grow(id, summary.usage(), summary.retired_at);
        shelf.pages.insert(row, summary);
    }

    /// Accounts for a page or an entry that is being added, and returns the shelf to put it on.
    fn grow(&mut self, id: ShelfId, usage: QuotaUsage, retired_at: UnixMillis) -> &mut Shelf {
        if id.expires() {
            self.oldest = Some(self.oldest.map_or(retired_at, |old| old.min(retired_at)));
        }
        let shelf = self.shelves.entry(id).or_default();
        shelf.usage = shelf.usage + usage;
        shelf
    }

    pub(super) fn has_pages(&self) -> bool {
        self.shelves.values().any(|shelf| !shelf.pages.is_empty())
    }

    pub(super) fn has_page(&self, id: ShelfId, row: Row) -> bool {
        let shelf = self.shelves.get(&id);
        shelf.is_some_and(|shelf| shelf.pages.contains_key(&row))
    }

    /// Iterates over `author`'s shelves up to the level `max_level`, lowest first.
    fn shelves_of(&self, author: BotId, max_level: u8) -> impl Iterator<Item = (&ShelfId, &Shelf)> {
        let id = |level| ShelfId { author, level };
        self.shelves.range(id(0)..=id(max_level))
    }

    fn usage(&self, author: BotId, max_level: u8) -> QuotaUsage {
        self.shelves_of(author, max_level)
            .fold(QuotaUsage::default(), |sum, (_, shelf)| sum + shelf.usage)
    }

    /// Iterates over the pages and the entries of the tails, each with the time of its retirement.
    fn items(&self) -> impl Iterator<Item = (ShelfId, Row, UnixMillis)> {
        self.shelves.iter().flat_map(|(&id, shelf)| {
            let pages = shelf.pages.iter();
            let tail = shelf.tail.iter();
            pages
                .map(move |(row, summary)| (id, *row, summary.retired_at))
                .chain(tail.map(move |entry| (id, entry.row, entry.retired.retired_at)))
        })
    }

    /// Returns the page or entry to evict next, or `None` if `author` is within `limit`.
    fn next_eviction(&self, author: BotId, limit: Quota) -> Option<(ShelfId, Row)> {
        if !self.usage(author, EXCLUDED - 1).exceeds(limit) {
            return None;
        }

        // Take the oldest item from the shelf of the shortest-lived entries. Its pages are older
        // than its tail.
        let (id, shelf) = self.shelves_of(author, EXCLUDED - 1).next()?;
        let row = match shelf.pages.keys().next() {
            Some(oldest_page) => *oldest_page,
            None => shelf.tail.front()?.row,
        };
        Some((*id, row))
    }

    /// Returns the entry to prune if a tail has too many versions of `tree_key`.
    fn excess_in_tail(&self, id: ShelfId, tree_key: &TreeKey) -> Option<Row> {
        let tail = &self.shelves.get(&id)?.tail;
        let versions = tail.iter().enumerate();
        let versions = versions.filter(|(_, entry)| entry.tree_key == *tree_key);
        let position = excess_version(versions.map(|(at, entry)| (at, &entry.retired)))?;
        Some(tail[position].row)
    }
}

/// Returns the most that the history holds of one author under `quota`.
fn author_limit(quota: Quota) -> Quota {
    let entries = quota.scaled(4, 1).max_entries;
    Quota::new(
        entries.max(MIN_AUTHOR_LIMIT.max_entries),
        quota.max_bytes.max(MIN_AUTHOR_LIMIT.max_bytes),
    )
}

impl EntryStore {
    /// Adds an entry to the history, and enforces the size limits.
    pub(super) fn shelve(&mut self, level: u8, tree_key: TreeKey, retired: RetiredEntry) {
        let author = retired.signed.author();
        let row = self.new_row();
        let id = ShelfId { author, level };
        let body = [level.encoded(), retired.encoded()].concat();
        let blob = blob_hash(&retired.signed);
        self.persist(row_key(RETIRED_PREFIX, row), &body, blob);
        let entry = TailEntry {
            row,
            tree_key,
            retired,
        };
        self.history.insert_entry(id, entry);

        // Limit the versions of this key first. Once they are in a page, they cannot be deleted
        // one by one.
        while let Some(row) = self.history.excess_in_tail(id, &tree_key) {
            self.forget(id, row);
        }
        self.pack_page(id);

        let limit = author_limit(self.policy.capacity());
        while let Some((id, row)) = self.history.next_eviction(author, limit) {
            self.forget(id, row);
        }
    }

    /// Moves the oldest entries of a tail into a page, if the tail is too long.
    fn pack_page(&mut self, id: ShelfId) {
        let Some(shelf) = self.history.shelves.get(&id) else {
            return;
        };
        if shelf.tail.len() <= MAX_TAIL_ENTRIES {
            return;
        }

        let page = pack(shelf.tail.iter().map(|entry| entry.retired.clone()));
        let packed = shelf.tail.iter().take(page.len());
        let packed_rows: Vec<Row> = packed.map(|entry| entry.row).collect();

        // Write the page before deleting the entries' own items. A crash in between then leaves an
        // entry in both places, rather than in neither.
        self.persist_page(id, &page);
        for row in packed_rows {
            self.forget(id, row);
        }
    }

    /// Adds a [packed](pack) page to the shelf `id`.
    pub(super) fn persist_page(&mut self, id: ShelfId, page: &[RetiredEntry]) {
        let mut body = Vec::with_capacity(MAX_PAGE_BYTES);
        for retired in page {
            retired.encode(&mut body);
        }

        // The summary keeps the blobs from being deleted, so the page itself names none.
        let row = self.new_row();
        self.persist(row_key(PAGE_PREFIX, row), &body, None);
        let summary = PageSummary::of(page);
        self.persist_summary(id, row, &summary);
        self.history.insert_page(id, row, summary);

        // A start reads all pages to look for entries that the policy admits again, unless a stored
        // digest shows that they were checked under the same policy. That digest is stored only if
        // there are pages, and this may be the first.
        self.persist_checked_policy();
    }

    fn persist_summary(&mut self, id: ShelfId, row: Row, summary: &PageSummary) {
        let body = [id.encoded(), summary.encoded()].concat();
        let blobs = summary.blobs.iter().copied();
        self.persist(row_key(SUMMARY_PREFIX, row), &body, blobs);
    }

    /// Deletes the page, or the entry of the tail, that has this `row`.
    pub(super) fn forget(&mut self, id: ShelfId, row: Row) {
        let Some(shelf) = self.history.shelves.get_mut(&id) else {
            return;
        };

        // A page has two storage items. Its summary is deleted first, because a start deletes a
        // page without a summary, whereas a summary without its page would look like damage.
        let position = shelf.tail.binary_search_by_key(&row, |entry| entry.row);
        let (usage, prefixes): (_, &[&str]) = if let Some(summary) = shelf.pages.remove(&row) {
            (summary.usage(), &[SUMMARY_PREFIX, PAGE_PREFIX])
        } else if let Some(entry) = position.ok().and_then(|at| shelf.tail.remove(at)) {
            (QuotaUsage::of(&entry.retired.signed), &[RETIRED_PREFIX])
        } else {
            return;
        };

        shelf.usage = shelf.usage - usage;
        if shelf.pages.is_empty() && shelf.tail.is_empty() {
            self.history.shelves.remove(&id);
        }
        for prefix in prefixes {
            self.unpersist(row_key(prefix, row));
        }
    }

    /// Deletes the pages and entries that `is_unwanted` selects by shelf and time of retirement.
    fn forget_where(&mut self, is_unwanted: impl Fn(ShelfId, UnixMillis) -> bool) {
        let items = self.history.items();
        let unwanted: Vec<_> = items.filter(|(id, _, at)| is_unwanted(*id, *at)).collect();
        for (id, row, _) in unwanted {
            self.forget(id, row);
        }

        let expiring = self.history.items().filter(|(id, ..)| id.expires());
        self.history.oldest = expiring.map(|(.., at)| at).min();
    }

    /// Deletes the whole history of `author`, and returns its size.
    pub(super) fn forget_author(&mut self, author: BotId) -> QuotaUsage {
        let usage = self.history.usage(author, EXCLUDED);
        self.forget_where(|id, _| id.author == author);
        usage
    }

    /// Forgets the entries of the history whose blobs are lost. Pages are immutable, so they keep
    /// such entries, and a read skips them.
    pub(super) fn forget_blobs(&mut self, is_lost: impl Fn(&ValueHash) -> bool) {
        let mut entries = Vec::new();
        let mut pages = Vec::new();
        for (&id, shelf) in &mut self.history.shelves {
            for entry in &shelf.tail {
                if blob_hash(&entry.retired.signed).is_some_and(|hash| is_lost(&hash)) {
                    entries.push((id, entry.row));
                }
            }
            for (&row, summary) in &mut shelf.pages {
                if summary.blobs.iter().any(&is_lost) {
                    summary.blobs.retain(|hash| !is_lost(hash));
                    pages.push((id, row, summary.clone()));
                }
            }
        }

        for (id, row) in entries {
            self.forget(id, row);
        }
        for (id, row, summary) in pages {
            self.persist_summary(id, row, &summary);
        }
    }

    /// Removes what has been in the history for longer than the retention period, except for
    /// the [`EXCLUDED`] entries.
    pub(super) fn prune_history(&mut self, now: UnixMillis) {
        if self.next_prune().is_some_and(|at| at <= now) {
            let retention_ms = self.policy.retention_ms();
            self.forget_where(|id, at| id.expires() && is_past_retention(at, retention_ms, now));
        }
    }

    /// Returns when the oldest entry leaves the history. Returns `None` if none expires, if the
    /// clock is in doubt, or if the retention period is unknown because no policy has been set.
    pub(super) fn next_prune(&self) -> Option<UnixMillis> {
        if self.doubts_clock || self.policy.members.is_empty() {
            return None;
        }
        expiry(self.history.oldest?, self.policy.retention_ms())
    }
}

/// Returns when an entry leaves the history: at the end of the retention period, rounded up to the
/// granularity of the timer. Returns `None` if that overflows.
fn expiry(retired_at: UnixMillis, retention_ms: u64) -> Option<UnixMillis> {
    let end = retired_at.0.checked_add(retention_ms)?;
    end.checked_next_multiple_of(PRUNE_INTERVAL_MS)
        .map(UnixMillis)
}

pub(super) fn is_past_retention(
    retired_at: UnixMillis,
    retention_ms: u64,
    now: UnixMillis,
) -> bool {
    expiry(retired_at, retention_ms).is_some_and(|at| at <= now)
}

/// Returns as many of the first `entries` as fit in a page.
pub(super) fn pack(entries: impl Iterator<Item = RetiredEntry>) -> Vec<RetiredEntry> {
    let mut bytes = 0;
    let fits = |retired: &RetiredEntry| {
        bytes += retired.encoded_len();
        bytes <= MAX_PAGE_BYTES
    };
    entries.take_while(fits).collect()
}

/// Decodes the body of a page.
pub(super) fn decode_page(body: &Bytes) -> Result<Vec<RetiredEntry>, DecodeError> {
    let mut entries = Vec::new();
    let mut rest = &body[..];
    while !rest.is_empty() {
        let (retired, after) = RetiredEntry::decode_prefix(rest)?;
        entries.push(retired);
        rest = after;
    }
    Ok(entries)
}
