//! The path of a received entry into the store, whether it was pushed or delivered by a sync
//! session.

use bytes::Bytes;

use super::{DataMessageError, Replica};
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::SignedEntry;
use crate::protocol::data::store::MergeOutcome;

/// The way in which an entry reached this bot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryOrigin {
    /// A neighbour pushed the entry.
    Push,
    /// A sync session that this bot initiated delivered the entry.
    Session,
    /// A neighbour uploaded the entry in a sync session that it initiated.
    Upload,
    /// The entry was in the store, but storage lost its blob.
    Repair,
}

impl EntryOrigin {
    /// Number of variants.
    pub(super) const COUNT: usize = 4;
}

impl Replica {
    /// Merges an entry from the neighbour on `link`, or makes it wait for its blob.
    ///
    /// `value` is the entry's blob if it is at hand. The caller has verified its hash.
    pub(super) fn receive_entry(
        &mut self,
        link: LinkId,
        signed: &SignedEntry,
        value: Option<&Bytes>,
        origin: EntryOrigin,
    ) -> Result<(), DataMessageError> {
        let blob = signed.blob();
        if let Some(blob) = blob {
            let stored = self
                .blobs
                .get(&blob.hash)
                .map(|stored| stored.length as usize);
            match value.map(Bytes::len).or(stored) {
                Some(length) if length != blob.length as usize => {
                    // no bot can ever accept this entry.
                    debug!(?link, "dropping entry that declares a false blob length");
                    self.drop_entry(link, signed, origin);
                    return Err(DataMessageError::Dropped);
                }
                None if self.store.would_keep(self.now.wall, signed) => {
                    let id = signed.hash(&self.community);
                    let peer = self.peers.get_mut(&link);
                    if peer.is_some_and(|peer| peer.fetcher.insert(id, signed, blob, origin)) {
                        return Ok(());
                    }
                    debug!(
                        ?link,
                        "dropping entry: too many are waiting for their blobs"
                    );
                    self.drop_entry(link, signed, origin);
                    return Err(DataMessageError::Dropped);
                }
                _ => {}
            }
        }
        let outcome = self.store.merge(self.now.wall, signed);
        if let (Some(blob), Some(value)) = (blob, value)
            && self.store.blob_refs.contains(&blob.hash)
        {
            self.store_blob(blob, value);
        }
        if matches!(origin, EntryOrigin::Session | EntryOrigin::Upload) {
            self.report.count(&outcome);
        }
        let author = signed.author();
        match outcome {
            MergeOutcome::New | MergeOutcome::Replaced => {
                self.forward_entry(link, signed, value, origin);
                Ok(())
            }
            MergeOutcome::Duplicate | MergeOutcome::Superseded => {
                trace!(?link, %author, "dropping duplicate or superseded entry");
                Ok(())
            }
            MergeOutcome::InvalidSignature => {
                debug!(?link, %author, "rejecting entry with invalid signature");
                Err(DataMessageError::InvalidSignature)
            }
            MergeOutcome::Deferred | MergeOutcome::Rejected(_) => {
                debug!(?link, %author, ?outcome, "entry is not admissible");
                self.drop_entry(link, signed, origin);
                Err(DataMessageError::Dropped)
            }
        }
    }

    /// Accounts for an entry that the store has accepted, and passes it on to the other neighbours.
    fn forward_entry(
        &mut self,
        link: LinkId,
        signed: &SignedEntry,
        value: Option<&Bytes>,
        origin: EntryOrigin,
    ) {
        match origin {
            EntryOrigin::Push => {
                let now = self.now.instant;
                self.author_bucket(signed.author()).consume(now, 1);
                let value = value.cloned().unwrap_or_default();
                self.push_queue
                    .push(signed.clone(), &value, Some(link), self.last_own_write);
            }
            EntryOrigin::Session => {
                self.count_accepted(link, signed);
                self.push_synced_entry(signed.clone(), link);
            }
            EntryOrigin::Upload => self.push_synced_entry(signed.clone(), link),
            EntryOrigin::Repair => {}
        }
    }

    /// Accounts for an entry from the neighbour on `link` that did not enter the tree, so that the
    /// two replicas still differ.
    pub(super) fn drop_entry(&mut self, link: LinkId, signed: &SignedEntry, origin: EntryOrigin) {
        if matches!(origin, EntryOrigin::Push | EntryOrigin::Repair) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.first_rejected
                .get_or_insert_with(|| self.store.tree_entry(signed).key);
        }
        if let Some(session) = self
            .session_on(link)
            .filter(|_| origin == EntryOrigin::Session)
        {
            session.has_rejected = true;
        }
    }

    /// Remembers a protocol violation that was found in data which the neighbour on `link` sent
    /// earlier. [`handle_message`](Self::handle_message) reports it.
    pub(super) fn blame(&mut self, link: LinkId, result: Result<(), DataMessageError>) {
        if let Err(error @ (DataMessageError::InvalidSignature | DataMessageError::Malformed)) =
            result
            && let Some(peer) = self.peers.get_mut(&link)
        {
            peer.violation.get_or_insert(error);
        }
    }
}
