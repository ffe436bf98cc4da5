//! Persistence of the entry store.
//!
//! Each entry, deferred entry and entry of the history is one storage item, so writes are small
//! and independent of each other.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::deferred::{DeferredEntry, DeferredId, deferred_id};
use super::history::RetiredEntry;
use super::index::StoredEntry;
use super::notes::NOTE_PREFIX;
use super::{EntryStore, Removal, StoreAction};
use crate::crypto::CryptoProvider;
use crate::identity::{CommunityId, Identity};
use crate::protocol::data::tree::{Tree, TreeEntry};
use crate::protocol::data::{EntryHash, SignedEntry, TreeKey, ValueHash};
use crate::storage;
use crate::time::UnixMillis;
use crate::wire::{Codec, DecodeError, FixedReader, struct_codec};

const ENTRY_PREFIX: &str = "data/entry/";
const DEFERRED_PREFIX: &str = "data/deferred/";
const HISTORY_PREFIX: &str = "data/history/";

/// The result of restoring a storage item: the hash of the blob that it refers to, if any.
type Restored = Result<Option<ValueHash>, DecodeError>;

/// What precedes the entry in an item of the history.
struct RetiredHeader {
    received_at: UnixMillis,
    retired_at: UnixMillis,
    is_excluded: bool,
}

struct_codec!(RetiredHeader {
    received_at,
    retired_at,
    is_excluded
});

/// The entries of the Merkle tree that have been decoded, but not indexed.
#[derive(Default)]
struct RestoredEntries {
    /// The entries that arrived in ascending order of tree key, as all do when a node starts.
    tree: Vec<TreeEntry>,
    /// The contents of `tree`, in the same order.
    stored: Vec<StoredEntry>,
    unsorted: Vec<(TreeEntry, StoredEntry)>,
}

/// Builds a storage key from a prefix and 24 bytes of a hash, which resist collisions and fit the
/// key length limit.
fn storage_key(prefix: &str, hash: &[u8; 32]) -> Bytes {
    storage::item_key(prefix, &hash[..24])
}

fn blob_hash(signed: &SignedEntry) -> Option<ValueHash> {
    signed.blob().map(|blob| blob.hash)
}

fn read_entry(r: FixedReader<'_>) -> Result<SignedEntry, DecodeError> {
    SignedEntry::decode(Bytes::copy_from_slice(r.rest()))
}

impl EntryStore {
    /// Rebuilds a store from the items written through [`StoreAction::Persist`].
    ///
    /// `items` may be in any order, and items of other state machines are ignored.
    ///
    /// Also returns the keys of items that are corrupted or belong to another bot; the caller
    /// should delete them. Other members can restore their content, except for the history and
    /// own entries that were never sent.
    #[must_use]
    pub fn restore(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        now: UnixMillis,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let mut store = Self::new(crypto, identity, community);
        store.set_clock(now);
        let (mut entries, mut corrupted) = (RestoredEntries::default(), Vec::new());
        for (key, value) in items {
            let prefix = [ENTRY_PREFIX, DEFERRED_PREFIX, HISTORY_PREFIX, NOTE_PREFIX]
                .into_iter()
                .find(|prefix| key.starts_with(prefix.as_bytes()));
            let Some(prefix) = prefix.filter(|_| !value.is_empty()) else {
                continue;
            };
            let body = storage::decode_item(&store.local_id, &key, &value).map_err(|_| DecodeError);
            let result = body.and_then(|body| match prefix {
                ENTRY_PREFIX => store.restore_entry(FixedReader::new(&body), &mut entries),
                DEFERRED_PREFIX => store.restore_deferred(FixedReader::new(&body)),
                NOTE_PREFIX => store.notes.restore(&key, &body).map(|()| None),
                _ => store.restore_retired(FixedReader::new(&body)),
            });
            match result {
                Ok(blob) => store.blob_refs.set(&key, blob),
                Err(DecodeError) => corrupted.push(String::from_utf8_lossy(&key).into_owned()),
            }
        }
        store.index_entries(entries);
        store.remove_released_deferred();
        // A crash may have left entries below a GC floor.
        for author in store.index.authors() {
            store.remove_below_floor(&author, Removal::By(store.marker_version(&author)));
        }
        store.review_all();
        store.pending_changes.clear();
        (store, corrupted)
    }

    fn restore_entry(&mut self, mut r: FixedReader<'_>, entries: &mut RestoredEntries) -> Restored {
        let received_at = UnixMillis::decode(&mut r)?;
        let signed = read_entry(r)?;
        let (entry, blob) = (self.tree_entry(&signed), blob_hash(&signed));
        self.observe(&signed.author(), entry.version);
        let stored = StoredEntry {
            signed,
            received_at,
        };
        if entries.tree.last().is_none_or(|last| last.key < entry.key) {
            entries.tree.push(entry);
            entries.stored.push(stored);
        } else {
            entries.unsorted.push((entry, stored));
        }
        Ok(blob)
    }

    fn index_entries(
        &mut self,
        RestoredEntries {
            mut tree,
            stored,
            unsorted,
        }: RestoredEntries,
    ) {
        self.index.fill(tree.iter().map(|entry| entry.key), stored);
        for (entry, stored) in unsorted {
            self.index.insert(&entry.key, stored);
            tree.push(entry);
        }
        self.tree = Tree::build(super::sketch_seed(&self.community), tree);
    }

    fn restore_retired(&mut self, mut r: FixedReader<'_>) -> Restored {
        let RetiredHeader {
            received_at,
            retired_at,
            is_excluded,
        } = RetiredHeader::decode(&mut r)?;
        let signed = read_entry(r)?;
        let (hash, blob) = (signed.hash(&self.community), blob_hash(&signed));
        self.history.insert(RetiredEntry {
            signed,
            hash,
            received_at,
            retired_at,
            is_excluded,
        });
        Ok(blob)
    }

    fn restore_deferred(&mut self, mut r: FixedReader<'_>) -> Restored {
        let is_superseded = r.bool()?;
        let signed = read_entry(r)?;
        let (hash, blob) = (signed.hash(&self.community), blob_hash(&signed));
        self.deferred.insert(
            deferred_id(&signed, hash),
            DeferredEntry {
                signed,
                is_superseded,
            },
        );
        Ok(blob)
    }

    /// Drops the deferred entries that are already in the tree. A crash while such an entry is
    /// being merged leaves it stored in both places.
    fn remove_released_deferred(&mut self) {
        let ids: Vec<(DeferredId, TreeKey)> = self
            .deferred
            .iter()
            .map(|(id, deferred)| (*id, self.index.hasher.tree_key_of(&deferred.signed)))
            .collect();
        for (id, tree_key) in ids {
            if self
                .tree
                .get(&tree_key)
                .is_some_and(|entry| entry.hash == id.2)
            {
                self.remove_deferred(&id);
            }
        }
    }

    /// Writes a storage item, which keeps the blob `blob` from being deleted.
    pub(super) fn persist(&mut self, key: Bytes, body: &[u8], blob: Option<ValueHash>) {
        self.blob_refs.set(&key, blob);
        let value = storage::encode_item(&self.local_id, &key, body);
        self.outbox.push_back(StoreAction::Persist { key, value });
    }

    pub(super) fn unpersist(&mut self, key: Bytes) {
        self.blob_refs.set(&key, None);
        self.outbox.push_back(StoreAction::Persist {
            key,
            value: Bytes::new(),
        });
    }

    /// Writes a storage item that consists of `header` and the entry `signed`.
    fn persist_signed(&mut self, key: Bytes, header: &impl Codec, signed: &SignedEntry) {
        self.persist(
            key,
            &[&header.encoded()[..], signed.bytes()].concat(),
            blob_hash(signed),
        );
    }

    pub(super) fn persist_entry(&mut self, tree_key: &TreeKey, stored: &StoredEntry) {
        let key = storage_key(ENTRY_PREFIX, &tree_key.0);
        self.persist_signed(key, &stored.received_at, &stored.signed);
    }

    pub(super) fn unpersist_entry(&mut self, tree_key: &TreeKey) {
        self.unpersist(storage_key(ENTRY_PREFIX, &tree_key.0));
    }

    pub(super) fn persist_retired(&mut self, retired: &RetiredEntry) {
        let header = RetiredHeader {
            received_at: retired.received_at,
            retired_at: retired.retired_at,
            is_excluded: retired.is_excluded,
        };
        self.persist_signed(
            storage_key(HISTORY_PREFIX, &retired.hash.0),
            &header,
            &retired.signed,
        );
    }

    pub(super) fn unpersist_retired(&mut self, hash: &EntryHash) {
        self.unpersist(storage_key(HISTORY_PREFIX, &hash.0));
    }

    pub(super) fn persist_deferred(&mut self, (_, _, hash): &DeferredId, deferred: &DeferredEntry) {
        let key = storage_key(DEFERRED_PREFIX, &hash.0);
        self.persist_signed(key, &deferred.is_superseded, &deferred.signed);
    }

    pub(super) fn unpersist_deferred(&mut self, (_, _, hash): &DeferredId) {
        self.unpersist(storage_key(DEFERRED_PREFIX, &hash.0));
    }
}
