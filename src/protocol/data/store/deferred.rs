//! Verified entries that are dated in the future and wait to become due (E-6).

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
    /// Set on an own entry that this bot has since overwritten. When due, it is superseded instead
    /// of merged (E-7.2).
    pub(super) is_superseded: bool,
}

/// The deferred entries, sorted by author and then by version.
#[derive(Clone, Debug, Default)]
pub(super) struct DeferredEntries(BTreeMap<DeferredId, DeferredEntry>);

/// Identifies a deferred entry by its author, version and hash.
pub(super) type DeferredId = (BotId, EntryVersion, EntryHash);

pub(super) fn deferred_id(signed: &SignedEntry, hash: EntryHash) -> DeferredId {
    (signed.author(), signed.version(), hash)
}

impl DeferredEntries {
    pub(super) fn contains(&self, id: &DeferredId) -> bool {
        self.0.contains_key(id)
    }

    /// Returns `true` if an entry with this id would be kept. Each author's oldest entries have
    /// priority.
    pub(super) fn has_room(&self, (author, version, _): &DeferredId) -> bool {
        self.releasable(author)
            .nth(MAX_DEFERRED_PER_AUTHOR - 1)
            .is_none_or(|(_, last, _)| version < last)
    }

    /// Stores a copy of the entry. If its author then has too many, evicts the newest and returns
    /// its id.
    pub(super) fn insert(&mut self, id: DeferredId, deferred: DeferredEntry) -> Option<DeferredId> {
        let signed = SignedEntry::deep_clone(&deferred.signed);
        self.0.insert(id, DeferredEntry { signed, ..deferred });
        let evicted = *self.releasable(&id.0).nth(MAX_DEFERRED_PER_AUTHOR)?;
        self.0.remove(&evicted);
        Some(evicted)
    }

    /// Iterates over `author`'s entries that will be merged when due.
    ///
    /// Superseded entries are exempt from the limit, because there is at most one for each own key.
    fn releasable(&self, author: &BotId) -> impl Iterator<Item = &DeferredId> {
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

    /// Iterates mutably over all deferred entries of `author`.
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
