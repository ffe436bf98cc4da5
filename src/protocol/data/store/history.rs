//! Entries that have left the Merkle tree, and that this bot keeps so that they can be recovered
//! (E-11).
//!
//! The history is local: it is not replicated and does not affect the root. If it is full, the
//! entries that were current for the shortest time are evicted first. A burst of writes therefore
//! cannot push out the values that it overwrote.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::index::{QuotaUsage, key_path, path_end};
use crate::identity::BotId;
use crate::protocol::data::{EntryHash, EntryVersion, Quota, SignedEntry};
use crate::time::UnixMillis;

/// Maximum number of earlier versions that are kept of one author's entry for one key.
pub(super) const MAX_VERSIONS: usize = 64;
/// Maximum total size in bytes of the earlier versions of one author's entry for one key.
pub(super) const MAX_VERSIONS_BYTES: u64 = 1024 * 1024;
/// Lower bound of the limits for one author's history, which applies if the quota is small.
pub(super) const MIN_AUTHOR_LIMIT: Quota = Quota::new(1_024, MAX_VERSIONS_BYTES);

/// Returns the most that the history holds of one author under `quota`.
///
/// The number of entries is limited too, because indexing a tombstone takes several times its size.
pub(super) fn author_limit(quota: Quota) -> Quota {
    Quota::new(
        quota
            .scaled(4, 1)
            .max_entries
            .max(MIN_AUTHOR_LIMIT.max_entries),
        quota.max_bytes.max(MIN_AUTHOR_LIMIT.max_bytes),
    )
}

/// An entry that has left the Merkle tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RetiredEntry {
    pub(super) signed: SignedEntry,
    pub(super) hash: EntryHash,
    /// The local time at which the entry arrived.
    pub(super) received_at: UnixMillis,
    /// The local time at which the entry left the tree.
    pub(super) retired_at: UnixMillis,
    /// `true` if a change of the membership or the quota removed the entry. Such entries are exempt
    /// from the size limits, because the earlier quota bounds them and the change may be undone.
    pub(super) is_excluded: bool,
}

/// Identifies an entry in the [`History`] until the bot restarts.
pub(super) type HistoryId = u64;

/// The eviction order of the history: by the time in milliseconds for which an entry was in the
/// tree, and then by version.
type Rank = (u64, EntryVersion, HistoryId);

impl RetiredEntry {
    fn rank(&self, id: HistoryId) -> Rank {
        (
            self.retired_at.0.saturating_sub(self.received_at.0),
            self.signed.version(),
            id,
        )
    }
}

/// The retired entries of one author that count towards its size limit.
#[derive(Default)]
struct AuthorHistory {
    usage: QuotaUsage,
    by_rank: BTreeSet<Rank>,
}

#[derive(Default)]
pub(super) struct History {
    entries: BTreeMap<HistoryId, RetiredEntry>,
    next_id: HistoryId,
    by_register: BTreeSet<(Box<[u8]>, HistoryId)>,
    by_age: BTreeSet<(UnixMillis, HistoryId)>,
    authors: BTreeMap<BotId, AuthorHistory>,
}

/// Returns the path that all versions of `signed` have in common.
fn register_path(signed: &SignedEntry) -> Box<[u8]> {
    let mut path = key_path(signed.namespace(), signed.key(), Some(&signed.author()));
    if let Some(shard) = signed.counter_shard() {
        path.extend(shard.id.to_be_bytes());
    }
    path.into()
}

impl History {
    /// Adds an entry without enforcing the size limits. It replaces any earlier copy of itself.
    pub(super) fn insert(&mut self, retired: RetiredEntry) {
        let copy = self
            .versions(&retired.signed)
            .find(|(_, other)| other.hash == retired.hash);
        if let Some(id) = copy.map(|(id, _)| id) {
            self.remove(id);
        }
        let id = self.next_id;
        self.next_id += 1;
        self.by_register
            .insert((register_path(&retired.signed), id));
        self.by_age.insert((retired.retired_at, id));
        if !retired.is_excluded {
            let author = self.authors.entry(retired.signed.author()).or_default();
            author.usage = author.usage + QuotaUsage::of(&retired.signed);
            author.by_rank.insert(retired.rank(id));
        }
        self.entries.insert(id, retired);
    }

    pub(super) fn remove(&mut self, id: HistoryId) -> Option<RetiredEntry> {
        let retired = self.entries.remove(&id)?;
        self.by_register
            .remove(&(register_path(&retired.signed), id));
        self.by_age.remove(&(retired.retired_at, id));
        if let Some(author) = self.authors.get_mut(&retired.signed.author())
            && author.by_rank.remove(&retired.rank(id))
        {
            author.usage = author.usage - QuotaUsage::of(&retired.signed);
        }
        Some(retired)
    }

    /// Returns the next entry to evict after a version of `signed` was added, or `None` if its key
    /// is within the limits and its author has at most `limit` in the history.
    pub(super) fn next_eviction(&self, signed: &SignedEntry, limit: Quota) -> Option<HistoryId> {
        let mut versions: Vec<_> = self
            .versions(signed)
            .filter(|(_, retired)| !retired.is_excluded)
            .collect();
        let bytes: u64 = versions
            .iter()
            .map(|(_, retired)| retired.signed.size())
            .sum();
        if versions.len() > MAX_VERSIONS || bytes > MAX_VERSIONS_BYTES {
            // Spare the newest version, so that the last write to a key can be undone.
            versions.sort_unstable_by_key(|(_, retired)| retired.signed.version());
            versions.pop();
            return versions
                .iter()
                .map(|(id, retired)| retired.rank(*id))
                .min()
                .map(|rank| rank.2);
        }
        let author = self
            .authors
            .get(&signed.author())
            .filter(|author| author.usage.exceeds(limit))?;
        author.by_rank.first().map(|rank| rank.2)
    }

    /// Returns the entry that has been in the history longest, and the time since which it has.
    pub(super) fn oldest(&self) -> Option<(UnixMillis, HistoryId)> {
        self.by_age.first().copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (HistoryId, &RetiredEntry)> {
        self.entries.iter().map(|(id, retired)| (*id, retired))
    }

    /// Iterates over the entries whose paths start with `path`.
    pub(super) fn under(
        &self,
        path: &[u8],
    ) -> impl Iterator<Item = (HistoryId, &RetiredEntry)> + use<'_> {
        let range = self
            .by_register
            .range((path.into(), 0)..=(path_end(path).into(), 0));
        range.filter_map(|(_, id)| Some((*id, self.entries.get(id)?)))
    }

    fn versions(
        &self,
        signed: &SignedEntry,
    ) -> impl Iterator<Item = (HistoryId, &RetiredEntry)> + use<'_> {
        self.under(&register_path(signed))
    }
}
