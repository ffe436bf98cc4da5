//! Collects a node's storage actions, so that they share one flush of the disk.

use std::io;

use interbot::api::{Warning, WarningKind};
use interbot::bytes::Bytes;
use interbot::{Input, PersistId, StorageItem};

use super::Storage;

/// Storage actions of a node that are to be executed together (group commit).
#[derive(Debug, Default)]
pub struct StorageBatch {
    writes: Vec<StorageItem>,
    last_write: Option<PersistId>,
    reads: Vec<Bytes>,
}

impl StorageBatch {
    /// Adds an [`Action::Persist`](interbot::Action::Persist).
    pub fn persist(&mut self, id: PersistId, item: StorageItem) {
        self.writes.push(item);
        self.last_write = Some(id);
    }

    /// Adds an [`Action::Load`](interbot::Action::Load).
    pub fn load(&mut self, key: Bytes) {
        self.reads.push(key);
    }

    /// Returns `true` if the batch has no action.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.reads.is_empty()
    }

    /// Executes the batch, and returns the inputs to pass to the node. They include a warning for
    /// any damage that `storage` has repaired. Blocks until the writes are durable.
    ///
    /// # Errors
    ///
    /// Returns the error of `storage`. The host must then execute no further batch.
    pub fn execute(self, storage: &mut dyn Storage) -> io::Result<Vec<Input>> {
        let mut inputs = Vec::new();
        if let Some(id) = self.last_write {
            storage.write(&self.writes)?;
            inputs.push(Input::Persisted(id));
        }

        // All reads follow all writes, even those that the node asked for later. That is safe,
        // because the node ignores the result for an item that it has deleted meanwhile.
        for key in self.reads {
            let value = storage.read(&key)?;
            inputs.push(Input::Loaded(key, value));
        }

        for message in storage.take_damage_reports() {
            inputs.push(Input::Warning(Warning {
                kind: WarningKind::StorageCorrupted,
                member: None,
                message,
            }));
        }
        Ok(inputs)
    }
}
