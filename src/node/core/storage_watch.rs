//! Notices a host that leaves a write or a load unanswered, for which requests would wait forever.

use alloc::collections::BTreeMap;
use core::time::Duration;

use bytes::Bytes;

use crate::node::{Action, Event};
use crate::time::Instant;

/// How long the host may take. It is far more than a slow disk needs for a large batch.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The deadlines of the storage actions that the host has polled.
#[derive(Default)]
pub(super) struct StorageWatch {
    /// When the host must have confirmed another write.
    write: Option<Instant>,
    loads: BTreeMap<Bytes, Instant>,
}

impl StorageWatch {
    pub(super) fn handle_polled(&mut self, now: Instant, action: &Action) {
        match action {
            Action::Persist { .. } => _ = self.write.get_or_insert(now + TIMEOUT),
            Action::Load { key } => _ = self.loads.entry(key.clone()).or_insert(now + TIMEOUT),
            _ => {}
        }
    }

    /// Notes that more writes have become durable.
    pub(super) fn handle_persisted(&mut self, now: Instant, are_all_durable: bool) {
        self.write = (!are_all_durable).then(|| now + TIMEOUT);
    }

    pub(super) fn handle_loaded(&mut self, key: &Bytes) {
        self.loads.remove(key);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.loads.values().copied().chain(self.write).min()
    }

    /// Ends the waits that have expired, and returns an event if there is one.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<Event> {
        self.wake_at().filter(|at| *at <= now)?;
        self.loads.retain(|_, at| *at > now);
        Some(Event::StorageStalled {
            is_write: self.write.take_if(|at| *at <= now).is_some(),
            waited: TIMEOUT,
        })
    }
}
