//! Genuine entries that are dated in the future, and wait for their time.

use alloc::collections::BTreeMap;

use crate::identity::BotId;
use crate::protocol::data::{EntryHash, EntryVersion, SignedEntry};

/// Most entries of one author that wait to be taken: whose clock is right has none, and what finds no room comes again with the next
/// synchronisation.
pub const MAX_DEFERRED_PER_AUTHOR: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct DeferredEntry {
    pub(super) signed: SignedEntry,
    /// Its author has written under this key since: it is not to come back.
    pub(super) is_superseded: bool,
}

/// What waits, by author, the oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct DeferredEntries(BTreeMap<DeferredId, DeferredEntry>);

pub(super) type DeferredId = (BotId, EntryVersion, EntryHash);

pub(super) fn deferred_id(signed: &SignedEntry, hash: EntryHash) -> DeferredId {
    (signed.author(), signed.version(), hash)
}

impl DeferredEntries {
    pub(super) fn contains(&self, id: &DeferredId) -> bool {
        self.0.contains_key(id)
    }

    /// Whether there is room for one of this version: the author's oldest stay.
    pub(super) fn has_room(&self, (author, version, _): &DeferredId) -> bool {
        self.releasable(author)
            .nth(MAX_DEFERRED_PER_AUTHOR - 1)
            .is_none_or(|(_, last, _)| version < last)
    }

    /// Lets one wait, in a copy of its own; the author's newest goes when there are too many, and is returned.
    pub(super) fn insert(&mut self, id: DeferredId, deferred: DeferredEntry) -> Option<DeferredId> {
        let signed = SignedEntry::deep_clone(&deferred.signed);
        self.0.insert(id, DeferredEntry { signed, ..deferred });
        let evicted = self.releasable(&id.0).nth(MAX_DEFERRED_PER_AUTHOR).copied();
        evicted.inspect(|evicted| drop(self.0.remove(evicted)))
    }

    /// Those of one author that are to be taken, and not only to be written over: of these there is one for each own key at most.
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

    /// Those of one author.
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
