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

/// The deferred entries, each kind sorted by author and then by version.
#[derive(Clone, Debug, Default)]
pub(super) struct DeferredEntries {
    /// The entries that will be merged when they are due.
    releasable: BTreeMap<DeferredId, DeferredEntry>,
    /// This bot's superseded entries. They do not count towards the limit per author, because there
    /// can be one for each of its keys.
    superseded: BTreeMap<DeferredId, DeferredEntry>,
}

/// The author, version and hash of a deferred entry.
pub(super) type DeferredId = (BotId, EntryVersion, EntryHash);

pub(super) fn deferred_id(signed: &SignedEntry, hash: EntryHash) -> DeferredId {
    (signed.author(), signed.version(), hash)
}

impl DeferredEntries {
    pub(super) fn contains(&self, id: &DeferredId) -> bool {
        self.releasable.contains_key(id) || self.superseded.contains_key(id)
    }

    /// Returns `true` if the entry `id` fits in its author's limit. The oldest entries have
    /// priority.
    pub(super) fn has_room(&self, (author, version, _): &DeferredId) -> bool {
        self.releasable(author)
            .nth(MAX_DEFERRED_PER_AUTHOR - 1)
            .is_none_or(|((_, last, _), _)| version < last)
    }

    /// Defers a copy of an entry. If its author then has too many, evicts the newest and returns
    /// its id.
    pub(super) fn insert(&mut self, id: DeferredId, deferred: DeferredEntry) -> Option<DeferredId> {
        let signed = SignedEntry::deep_clone(&deferred.signed);
        self.remove(&id);
        let entries = if deferred.is_superseded {
            &mut self.superseded
        } else {
            &mut self.releasable
        };
        entries.insert(id, DeferredEntry { signed, ..deferred });
        let (&evicted, _) = self.releasable(&id.0).nth(MAX_DEFERRED_PER_AUTHOR)?;
        self.releasable.remove(&evicted);
        Some(evicted)
    }

    /// Iterates over `author`'s entries that will be merged when they are due.
    pub(super) fn releasable(
        &self,
        author: &BotId,
    ) -> impl Iterator<Item = (&DeferredId, &DeferredEntry)> {
        let author = *author;
        let first = (author, EntryVersion(0), EntryHash([0; 32]));
        let all = self.releasable.range(first..);
        all.take_while(move |((other, ..), _)| *other == author)
    }

    /// Iterates over the ids of all authors' entries that will be merged when they are due.
    pub(super) fn releasable_ids(&self) -> impl Iterator<Item = &DeferredId> {
        self.releasable.keys()
    }

    /// Iterates over this bot's superseded entries, oldest first.
    pub(super) fn superseded(
        &self,
    ) -> impl DoubleEndedIterator<Item = (&DeferredId, &DeferredEntry)> {
        self.superseded.iter()
    }

    pub(super) fn remove(&mut self, id: &DeferredId) -> Option<DeferredEntry> {
        let releasable = self.releasable.remove(id);
        releasable.or_else(|| self.superseded.remove(id))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&DeferredId, &DeferredEntry)> {
        self.releasable.iter().chain(&self.superseded)
    }
}
