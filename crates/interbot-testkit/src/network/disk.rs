//! A simulated key-value disk on which writes take time to become durable.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

/// The simulated key-value disk of one node. Durable values survive a crash, whereas pending writes
/// may be lost.
#[derive(Debug, Default)]
pub struct Disk {
    /// The key-value pairs that are durable and survive a crash.
    pub items: BTreeMap<Bytes, Bytes>,
    pending: VecDeque<PendingWrite>,
}

#[derive(Debug)]
struct PendingWrite {
    write: u64,
    key: Bytes,
    value: Bytes,
}

impl Disk {
    /// Returns the value of `key` as the running node would read it, including pending writes.
    pub fn read(&self, key: &[u8]) -> Option<Bytes> {
        match self.pending.iter().rfind(|pending| pending.key == key) {
            Some(pending) if pending.value.is_empty() => None,
            Some(pending) => Some(pending.value.clone()),
            None => self.items.get(key).cloned(),
        }
    }

    /// Returns `true` if all writes to the simulated disk are durable.
    pub fn is_synced(&self) -> bool {
        self.pending.is_empty()
    }

    /// Makes all pending writes durable without notifying the node, and returns the id of the last
    /// write.
    pub fn sync(&mut self) -> Option<u64> {
        let last = self.pending.back()?.write;
        self.complete_writes(last);
        Some(last)
    }

    pub(super) fn begin_write(&mut self, write: u64, key: Bytes, value: Bytes) {
        self.pending.push_back(PendingWrite { write, key, value });
    }

    /// Makes the writes up to and including `last` durable.
    pub(super) fn complete_writes(&mut self, last: u64) {
        while self.pending.front().is_some_and(|next| next.write <= last) {
            if let Some(pending) = self.pending.pop_front() {
                self.apply(pending);
            }
        }
    }

    /// Simulates a crash: a pending write becomes durable if `survives` returns `true` for its
    /// position in the write queue, and is discarded otherwise.
    pub(super) fn crash(&mut self, survives: impl Fn(usize) -> bool) {
        for (position, pending) in std::mem::take(&mut self.pending).into_iter().enumerate() {
            if survives(position) {
                self.apply(pending);
            }
        }
    }

    fn apply(&mut self, PendingWrite { key, value, .. }: PendingWrite) {
        if value.is_empty() {
            self.items.remove(&key);
        } else {
            self.items.insert(key, value);
        }
    }
}
