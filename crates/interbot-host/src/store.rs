//! Where a host keeps its node's records.

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use interbot::node::StorageItem;

/// How the keys of the host's own notes begin; no record of a node does.
pub(super) const NOTE: &[u8] = b"host/";
/// The note that says which edition of records these are.
pub(super) const EDITION: &[u8] = b"host/edition";

/// Whether a newer version of this program wrote that note.
pub(super) fn is_newer(edition: &[u8]) -> bool {
    edition > &[interbot::storage::FORMAT_VERSION][..]
}

/// Why records cannot be kept: the store's own words.
pub type StoreError = Box<dyn Error + Send + Sync>;

/// Where a host keeps its node's records: a [`RecordFile`](super::RecordFile), a [`MemoryStore`],
/// or whatever a program has already.
pub trait RecordStore: Send + 'static {
    /// Reads all records, in any order; once, before the node starts.
    ///
    /// The values of the items under [`BLOB_PREFIX`](interbot::storage::BLOB_PREFIX) may be replaced by
    /// any non-empty placeholder.
    ///
    /// # Errors
    /// [`StoreError`]; the bot does not start.
    fn read_all(&mut self) -> Result<Vec<StorageItem>, StoreError>;

    /// Reads the value under a key, as it was stored last.
    ///
    /// # Errors
    /// [`StoreError`]; the host stops.
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError>;

    /// Makes the records durable, in order and all or none, and deletes those whose value is empty;
    /// returns when that is done.
    ///
    /// # Errors
    /// [`StoreError`]; the host stops.
    fn put(&mut self, records: &[StorageItem]) -> Result<(), StoreError>;

    /// Whether the next [`RecordStore::put`] is likely to take less than some 0.2 ms. Then the
    /// bot's task does it itself; otherwise another thread does, and the links go on meanwhile.
    fn is_quick(&self) -> bool {
        false
    }
}

impl<S: RecordStore + ?Sized> RecordStore for Box<S> {
    fn read_all(&mut self) -> Result<Vec<StorageItem>, StoreError> {
        (**self).read_all()
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        (**self).get(key)
    }

    fn put(&mut self, records: &[StorageItem]) -> Result<(), StoreError> {
        (**self).put(records)
    }

    fn is_quick(&self) -> bool {
        (**self).is_quick()
    }
}

/// Keeps records as long as its process lives. A clone is the same memory, so that a bot can start
/// again from it.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore(Arc<Mutex<HashMap<Bytes, Bytes>>>);

impl MemoryStore {
    fn lock(&self) -> MutexGuard<'_, HashMap<Bytes, Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RecordStore for MemoryStore {
    fn read_all(&mut self) -> Result<Vec<StorageItem>, StoreError> {
        let record = |(key, value): (&Bytes, &Bytes)| StorageItem {
            key: key.clone(),
            value: value.clone(),
        };
        Ok(self.lock().iter().map(record).collect())
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        Ok(self.lock().get(key).cloned())
    }

    fn put(&mut self, records: &[StorageItem]) -> Result<(), StoreError> {
        let mut all = self.lock();
        for StorageItem { key, value } in records {
            if value.is_empty() {
                all.remove(key);
            } else {
                all.insert(key.clone(), value.clone());
            }
        }
        Ok(())
    }

    fn is_quick(&self) -> bool {
        true
    }
}
