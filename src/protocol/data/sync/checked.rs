//! Detects a store of the host that breaks the contract of [`SyncStore::encode_entry`].

use core::cell::Cell;

use bytes::Bytes;

use super::{ReceivedEntry, SyncStore, has_valid_length};
use crate::convention::UsageError;
use crate::protocol::data::tree::{Tree, TreeEntry};

/// A store that notes whether it has returned a payload that no message can carry.
///
/// Without this check, the peer would be sent a malformed message, or would ask in vain for the
/// same entry in every session.
pub(super) struct CheckedStore<'a, S> {
    store: &'a mut S,
    has_invalid_payload: Cell<bool>,
    has_skipped_upload: Cell<bool>,
}

impl<'a, S> CheckedStore<'a, S> {
    pub(super) const fn new(store: &'a mut S) -> Self {
        Self {
            store,
            has_invalid_payload: Cell::new(false),
            has_skipped_upload: Cell::new(false),
        }
    }

    /// Returns `true` if the store has declined to upload an entry that the responder needs.
    pub(super) fn has_skipped_upload(&self) -> bool {
        self.has_skipped_upload.get()
    }

    /// Fails if any payload was invalid. The caller must then discard what it has computed.
    pub(super) fn finish(self) -> Result<(), UsageError> {
        if self.has_invalid_payload.get() {
            return Err(UsageError::InvalidArgument(
                "a payload of the store is empty or exceeds `MAX_SYNC_PAYLOAD_LEN`",
            ));
        }
        Ok(())
    }
}

impl<S: SyncStore> SyncStore for CheckedStore<'_, S> {
    fn tree(&mut self) -> &mut Tree {
        self.store.tree()
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        let payload = self.store.encode_entry(entry);
        if !has_valid_length(&payload) {
            self.has_invalid_payload.set(true);
        }
        payload
    }

    fn should_upload(&self, entry: &TreeEntry) -> bool {
        let should_upload = self.store.should_upload(entry);
        if !should_upload {
            self.has_skipped_upload.set(true);
        }
        should_upload
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        self.store.decode_entry(bytes)
    }
}
