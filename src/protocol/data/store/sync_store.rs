//! Lets sync sessions reconcile the store, by implementing [`SyncStore`] for it. Entries are
//! transferred in their signed encoding.

use bytes::Bytes;

use super::EntryStore;
use crate::protocol::data::SignedEntry;
use crate::protocol::data::sync::{ReceivedEntry, SyncStore};
use crate::protocol::data::tree::{Tree, TreeEntry};

impl SyncStore for EntryStore {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes> {
        self.signed_entry(&entry.key)
            .map(|signed| signed.bytes().clone())
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let signed = SignedEntry::decode_first(bytes).ok()?;
        Some(ReceivedEntry {
            entry: self.tree_entry(&signed),
            payload: signed.bytes().clone(),
        })
    }
}
