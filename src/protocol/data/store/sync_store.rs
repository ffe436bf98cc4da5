//! Lets sync sessions reconcile the store, by implementing [`SyncStore`] for it. Entries are
//! transferred in their signed encoding.

use bytes::Bytes;

use super::EntryStore;
use crate::protocol::data::SignedEntry;
use crate::protocol::data::clock::is_future;
use crate::protocol::data::sync::{ReceivedEntry, SyncStore};
use crate::protocol::data::tree::{Tree, TreeEntry};
use crate::time::UnixMillis;

impl SyncStore for EntryStore {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        let signed = self.signed_entry(&entry.key);
        invariant!(signed.is_some(), "an entry of the tree is not in the index");
        signed.map_or_else(Bytes::new, |signed| signed.bytes().clone())
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let signed = SignedEntry::decode_first(bytes).ok()?;
        Some(ReceivedEntry {
            entry: self.tree_entry(&signed),
            payload: signed.bytes().clone(),
        })
    }
}

/// The store as an initiator uses it: it uploads no entry that the responder would refuse.
pub(crate) struct InitiatorStore<'a> {
    store: &'a mut EntryStore,
    /// The time on the other members' clocks, if it is known.
    their_time: Option<UnixMillis>,
}

impl EntryStore {
    /// Returns the store for the initiator of a session. `offset_secs` is the amount by which `now`
    /// is ahead of the other members' clocks.
    pub(crate) fn for_initiator(
        &mut self,
        now: UnixMillis,
        offset_secs: Option<i64>,
    ) -> InitiatorStore<'_> {
        let their_time = |secs: i64| now.0.saturating_add_signed(secs.saturating_mul(-1_000));
        InitiatorStore {
            store: self,
            their_time: offset_secs.map(their_time).map(UnixMillis),
        }
    }
}

impl InitiatorStore<'_> {
    /// Returns `true` if some entries are not uploaded.
    pub(crate) fn withholds_entries(&self) -> bool {
        let newest = self.store.newest();
        self.their_time.is_some_and(|time| is_future(time, newest))
    }
}

impl SyncStore for InitiatorStore<'_> {
    fn tree(&mut self) -> &mut Tree {
        self.store.tree()
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        self.store.encode_entry(entry)
    }

    fn should_upload(&self, entry: &TreeEntry) -> bool {
        let Some(signed) = self.store.index.find(&entry.key) else {
            return false;
        };
        let would_be_refused = self
            .their_time
            .is_some_and(|time| is_future(time, signed.since()));
        !would_be_refused
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        self.store.decode_entry(bytes)
    }
}
