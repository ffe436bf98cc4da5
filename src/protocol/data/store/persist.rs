//! Persistence of the entry store.
//!
//! Each entry, deferred entry and override is one storage item, so writes are small and independent
//! of each other.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::deferred::{DeferredEntry, DeferredId, deferred_id};
use super::{EntryStore, StoreAction};
use crate::crypto::{CryptoProvider, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::protocol::data::entry::{SignedEntry, Value};
use crate::protocol::data::ids::{TreeKey, ValueHash};
use crate::protocol::data::namespace::{NamespaceId, Namespaces};
use crate::protocol::data::tree::{Tree, TreeEntry};
use crate::storage;
use crate::wire::{DecodeError, FixedReader};

const ENTRY_PREFIX: &str = "data/entry/";
const DEFERRED_PREFIX: &str = "data/deferred/";
const OVERRIDE_PREFIX: &str = "data/override/";

/// Identifies a local override, a value that replaces the replicated one on this bot only, by
/// namespace, key and optional author.
pub(super) type OverrideKey = (NamespaceId, String, Option<BotId>);

/// Builds a storage key from a prefix and 24 bytes of a hash, which resist collisions and fit the
/// key length limit.
fn storage_key(prefix: &str, hash: &[u8; 32]) -> Bytes {
    storage::item_key(prefix, &hash[..24])
}

fn blob_hash(signed: &SignedEntry) -> Option<ValueHash> {
    signed.blob().map(|blob| blob.hash)
}

impl EntryStore {
    /// Rebuilds a store from the items written through [`StoreAction::Persist`].
    ///
    /// `items` may be in any order, and items of other state machines are ignored.
    ///
    /// Also returns the keys of items that are corrupted or belong to another bot; the caller
    /// should delete them. Other members can restore their content, except for local overrides and
    /// own entries that were never sent.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn restore(
        crypto: alloc::sync::Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        namespaces: Namespaces,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let mut store = Self::new(crypto, identity, community, namespaces);
        let (mut entries, mut corrupted) = (Vec::new(), Vec::new());
        for (key, value) in items {
            let prefix = [ENTRY_PREFIX, DEFERRED_PREFIX, OVERRIDE_PREFIX]
                .into_iter()
                .find(|prefix| key.starts_with(prefix.as_bytes()));
            let Some(prefix) = prefix.filter(|_| !value.is_empty()) else {
                continue;
            };
            let body = storage::decode_item(&store.local_id, &key, &value).map_err(|_| DecodeError);
            let result = body.and_then(|body| match prefix {
                ENTRY_PREFIX => store.restore_entry(FixedReader::new(&body), &mut entries),
                DEFERRED_PREFIX => store.restore_deferred(FixedReader::new(&body)),
                _ => store.restore_override(FixedReader::new(&body)),
            });
            match result {
                Ok(blob) => store.blob_refs.set(&key, blob),
                Err(DecodeError) => corrupted.push(String::from_utf8_lossy(&key).into_owned()),
            }
        }
        store.tree = Tree::build(super::sketch_seed(&community), entries);
        store.remove_released_deferred();
        // Quotas may have been reduced, and a crash may have left entries below a GC floor.
        for (ns, author) in store.index.authors() {
            store.remove_below_floor(ns, &author, None);
            store.enforce_entry_limit(ns, &author, None);
        }
        (store, corrupted)
    }

    /// Restores an entry from its storage item, and returns the hash of its blob, if any.
    fn restore_entry(
        &mut self,
        r: FixedReader<'_>,
        entries: &mut Vec<TreeEntry>,
    ) -> Result<Option<ValueHash>, DecodeError> {
        let signed = SignedEntry::decode(Bytes::copy_from_slice(r.rest()))?;
        let blob = blob_hash(&signed);
        // Skip the entry but keep its item, because the namespace may be declared again.
        let Some(ns) = self.index.namespaces.find(signed.namespace()) else {
            return Ok(blob);
        };
        let entry = self.tree_entry(&signed);
        let newest = &mut self.newest[usize::from(signed.author() != self.local_id)];
        *newest = (*newest).max(entry.version);
        self.index.insert(&entry.key, ns, &signed);
        entries.push(entry);
        Ok(blob)
    }

    fn restore_deferred(
        &mut self,
        mut r: FixedReader<'_>,
    ) -> Result<Option<ValueHash>, DecodeError> {
        let is_superseded = r.bool()?;
        let signed = SignedEntry::decode(Bytes::copy_from_slice(r.rest()))?;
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

    /// Drops held-back future-dated entries that are already in the Merkle tree. A crash while such
    /// an entry is being merged leaves it stored in both places.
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

    fn restore_override(
        &mut self,
        mut r: FixedReader<'_>,
    ) -> Result<Option<ValueHash>, DecodeError> {
        let text = |r: &mut FixedReader<'_>| {
            let length = r.u8()?.into();
            core::str::from_utf8(r.bytes(length)?)
                .map(String::from)
                .map_err(|_| DecodeError)
        };
        let (namespace, key) = (text(&mut r)?, text(&mut r)?);
        let author = if r.bool()? {
            Some(BotId::from_bytes_unchecked(*r.array()?))
        } else {
            None
        };
        let value = match r.u8()? {
            0 => None,
            1 => Some(Value::Inline(Bytes::copy_from_slice(r.rest()))),
            _ => Some(Value::Blob {
                length: r.u32()?,
                hash: ValueHash(*r.array()?),
            }),
        };
        let blob = value.as_ref().and_then(Value::blob).map(|blob| blob.hash);
        if let Some(ns) = self.index.namespaces.find(&namespace) {
            self.overrides.insert((ns, key, author), value);
        }
        Ok(blob)
    }

    /// Writes a storage item, which keeps the blob `blob` from being deleted.
    fn persist(&mut self, key: Bytes, body: &[u8], blob: Option<ValueHash>) {
        self.blob_refs.set(&key, blob);
        let value = storage::encode_item(&self.local_id, &key, body);
        self.outbox.push_back(StoreAction::Persist { key, value });
    }

    fn unpersist(&mut self, key: Bytes) {
        self.blob_refs.set(&key, None);
        self.outbox.push_back(StoreAction::Persist {
            key,
            value: Bytes::new(),
        });
    }

    pub(super) fn persist_entry(&mut self, tree_key: &TreeKey, signed: &SignedEntry) {
        self.persist(
            storage_key(ENTRY_PREFIX, &tree_key.0),
            signed.bytes(),
            blob_hash(signed),
        );
    }

    pub(super) fn unpersist_entry(&mut self, tree_key: &TreeKey) {
        self.unpersist(storage_key(ENTRY_PREFIX, &tree_key.0));
    }

    pub(super) fn persist_deferred(&mut self, (_, _, hash): &DeferredId, deferred: &DeferredEntry) {
        let body = [
            &[u8::from(deferred.is_superseded)],
            &deferred.signed.bytes()[..],
        ]
        .concat();
        self.persist(
            storage_key(DEFERRED_PREFIX, &hash.0),
            &body,
            blob_hash(&deferred.signed),
        );
    }

    pub(super) fn unpersist_deferred(&mut self, (_, _, hash): &DeferredId) {
        self.unpersist(storage_key(DEFERRED_PREFIX, &hash.0));
    }

    /// Persists a value that overrides a replicated key on this bot only, or deletes the override
    /// from storage if `value` is `None`.
    pub(super) fn persist_override(
        &mut self,
        (ns, key, author): &OverrideKey,
        value: Option<&Option<Value>>,
    ) {
        let mut body = Vec::new();
        for text in [self.index.namespaces.name(*ns), key] {
            body.push(u8::try_from(text.len()).expect("namespace and key lengths were validated"));
            body.extend_from_slice(text.as_bytes());
        }
        body.push(u8::from(author.is_some()));
        if let Some(author) = author {
            body.extend(author.as_bytes());
        }
        let item_key = storage_key(OVERRIDE_PREFIX, &sha256(&[&body]));
        match value {
            None => {
                self.unpersist(item_key);
                return;
            }
            Some(None) => body.push(0),
            Some(Some(Value::Inline(bytes))) => {
                body.push(1);
                body.extend_from_slice(bytes);
            }
            Some(Some(Value::Blob { length, hash })) => {
                body.push(2);
                body.extend(length.to_be_bytes());
                body.extend(hash.0);
            }
        }
        let blob = value.and_then(|value| value.as_ref()?.blob());
        self.persist(item_key, &body, blob.map(|blob| blob.hash));
    }
}
