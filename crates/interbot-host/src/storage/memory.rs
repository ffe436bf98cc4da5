//! Storage that lasts as long as the process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use interbot::StorageItem;
use interbot::bytes::Bytes;

use super::Storage;

/// A [`Storage`] in memory, for tests and short-lived bots.
///
/// Clones share their items, so a bot can be restarted from a clone.
#[derive(Clone, Default)]
pub struct MemoryStorage(Arc<Mutex<BTreeMap<Bytes, Bytes>>>);

impl MemoryStorage {
    fn items(&self) -> MutexGuard<'_, BTreeMap<Bytes, Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage for MemoryStorage {
    fn load(&mut self) -> io::Result<Vec<StorageItem>> {
        let items = self.items().clone().into_iter();
        Ok(items
            .map(|(key, value)| StorageItem { key, value })
            .collect())
    }

    fn read(&mut self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.items().get(key).cloned())
    }

    fn write(&mut self, items: &[StorageItem]) -> io::Result<()> {
        let mut stored = self.items();
        for StorageItem { key, value } in items {
            if value.is_empty() {
                stored.remove(key);
            } else {
                stored.insert(key.clone(), value.clone());
            }
        }
        Ok(())
    }
}

impl fmt::Debug for MemoryStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = self.items().len();
        f.debug_struct("MemoryStorage")
            .field("items", &items)
            .finish()
    }
}
