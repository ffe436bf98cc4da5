//! The replica's queue of actions, and the storage writes among them that are not durable yet.

use alloc::collections::VecDeque;

use bytes::Bytes;

use super::events::{DataAction, DataEvent};
use crate::protocol::writes::{AfterWrite, WriteSequence};

/// Size in bytes of the unconfirmed storage writes at which sync sessions and blob requests pause,
/// so that a slow disk does not make the host buffer the whole data set.
const MAX_UNDURABLE_BYTES: usize = 16 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct DataOutbox {
    actions: VecDeque<DataAction>,
    writes: WriteSequence,
    /// The size in bytes of each write that is not durable yet.
    undurable: AfterWrite<usize>,
    undurable_bytes: usize,
    /// `true` if the writes of the current input must not be postponed.
    is_urgent: bool,
}

impl DataOutbox {
    pub(super) fn push(&mut self, action: DataAction) {
        self.actions.push_back(action);
    }

    pub(super) fn pop(&mut self) -> Option<DataAction> {
        self.actions.pop_front()
    }

    pub(super) fn notify(&mut self, event: DataEvent) {
        self.push(DataAction::Notify(event));
    }

    pub(super) fn persist(&mut self, key: Bytes, value: Bytes) {
        let write = self.writes.issue();
        self.undurable.push(write, value.len());
        self.undurable_bytes += value.len();
        self.push(DataAction::Persist { write, key, value });
    }

    /// Makes a [`DataAction::Flush`] follow the actions of the current input.
    pub(super) const fn request_flush(&mut self) {
        self.is_urgent = true;
    }

    pub(super) fn finish_input(&mut self) {
        if core::mem::take(&mut self.is_urgent) {
            self.push(DataAction::Flush);
        }
    }

    pub(super) fn handle_persisted(&mut self, write: u64) {
        self.writes.confirm(write);
        while let Some(size) = self.undurable.pop(write) {
            self.undurable_bytes -= size;
        }
    }

    pub(super) const fn writes(&self) -> WriteSequence {
        self.writes
    }

    /// Returns `true` if so much is waiting to be written that no more data should be requested.
    pub(super) const fn is_storage_behind(&self) -> bool {
        self.undurable_bytes >= MAX_UNDURABLE_BYTES
    }
}
