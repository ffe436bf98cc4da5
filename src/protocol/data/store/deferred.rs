//! Verified entries that are dated in the future, and are held back until the local clock catches
//! up (E-6).

use alloc::collections::BTreeMap;

use crate::identity::BotId;
use crate::protocol::data::{EntryHash, EntryVersion, SignedEntry};

/// Maximum number of deferred entries per author.
///
/// An author with a correct clock has none. Entries that do not fit are delivered again by a later
/// sync session.
pub(super) const MAX_DEFERRED_PER_AUTHOR: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct DeferredEntry {
    pub(super) signed: SignedEntry,
    /// `true` if this bot wrote the future-dated entry and has overwritten its key since. When the
    /// entry becomes due, the bot writes the key again with a higher version (E-7.2).
    pub(super) is_superseded: bool,
}

/// The deferred entries, sorted by author and then by version.
#[derive(Clone, Debug, Default)]
pub(super) struct DeferredEntries(BTreeMap<DeferredId, DeferredEntry>);

/// The author, version and hash of a deferred entry.
pub(super) type DeferredId = (BotId, EntryVersion, EntryHash);

pub(super) fn deferred_id(signed: &SignedEntry, hash: EntryHash) -> DeferredId {
    (signed.author(), signed.version(), hash)
}

impl DeferredEntries {
    pub(super) fn contains(&self, id: &DeferredId) -> bool {
        self.0.contains_key(id)
    }

    /// Returns `true` if the entry `id` fits in its author's limit. The oldest entries have
    /// priority.
    pub(super) fn has_room(&self, (author, version, _): &DeferredId) -> bool {
        self.releasable(author)
            .nth(MAX_DEFERRED_PER_AUTHOR - 1)
            .is_none_or(|(_, last, _)| version < last)
    }

    /// Defers a copy of an entry. If its author then has too many, evicts the newest and returns
    /// its id.
    pub(super) fn insert(&mut self, id: DeferredId, deferred: DeferredEntry) -> Option<DeferredId> {
        let signed = SignedEntry::deep_clone(&deferred.signed);
        self.0.insert(id, DeferredEntry { signed, ..deferred });
        let evicted = *self.releasable(&id.0).nth(MAX_DEFERRED_PER_AUTHOR)?;
        self.0.remove(&evicted);
        Some(evicted)
    }

    /// Iterates over `author`'s future-dated entries that will be merged into the store when they
    /// are due.
    ///
    /// This omits entries that this bot wrote and has since overwritten. Those do not count towards
    /// the per-author limit, because there is at most one per key.
    pub(super) fn releasable(&self, author: &BotId) -> impl Iterator<Item = &DeferredId> {
        let author = *author;
        let all = self
            .0
            .range((author, EntryVersion(0), EntryHash([0; 32]))..);
        all.take_while(move |((other, ..), _)| *other == author)
            .filter(|(_, deferred)| !deferred.is_superseded)
            .map(|(id, _)| id)
    }

    pub(super) fn remove(&mut self, id: &DeferredId) -> Option<DeferredEntry> {
        self.0.remove(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&DeferredId, &DeferredEntry)> {
        self.0.iter()
    }

    pub(super) fn by_author_mut(
        &mut self,
        author: &BotId,
    ) -> impl Iterator<Item = (&DeferredId, &mut DeferredEntry)> {
        let author = *author;
        let all = self
            .0
            .range_mut((author, EntryVersion(0), EntryHash([0; 32]))..);
        all.take_while(move |((other, ..), _)| *other == author)
    }
}
