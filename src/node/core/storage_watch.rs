//! Notices a host that leaves a write or a load unanswered, for which requests would wait forever.

use alloc::collections::BTreeMap;
use core::time::Duration;

use bytes::Bytes;

use crate::node::{Action, Event};
use crate::time::Instant;

/// How long the host may take. It is far more than a slow disk needs for a large batch.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The last part of [`TIMEOUT`]. It is counted from the moment at which the node notices that the
/// first part has passed.
const GRACE: Duration = Duration::from_secs(5);

/// The wait for one answer of the host.
///
/// If the whole process was frozen, for example with its virtual machine, its timers fire before
/// the storage has had a chance to answer. The grace period gives it that chance.
#[derive(Clone, Copy)]
struct Wait {
    until: Instant,
    is_grace: bool,
}

impl Wait {
    fn new(now: Instant) -> Self {
        Self {
            until: now + TIMEOUT.saturating_sub(GRACE),
            is_grace: false,
        }
    }

    /// Begins the grace period if that is due. Returns `true` if it is over.
    fn advance(&mut self, now: Instant) -> bool {
        if self.until <= now && !self.is_grace {
            self.until = now + GRACE;
            self.is_grace = true;
        }
        self.until <= now
    }
}

/// The deadlines of the storage actions that the host has polled.
#[derive(Default)]
pub(super) struct StorageWatch {
    /// The wait for the confirmation of another write.
    write: Option<Wait>,
    loads: BTreeMap<Bytes, Wait>,
}

impl StorageWatch {
    pub(super) fn handle_polled(&mut self, now: Instant, action: &Action) {
        match action {
            Action::Persist { .. } => _ = self.write.get_or_insert(Wait::new(now)),
            Action::Load { key } => _ = self.loads.entry(key.clone()).or_insert(Wait::new(now)),
            _ => {}
        }
    }

    /// Notes that more writes have become durable.
    pub(super) fn handle_persisted(&mut self, now: Instant, are_all_durable: bool) {
        self.write = (!are_all_durable).then(|| Wait::new(now));
    }

    pub(super) fn handle_loaded(&mut self, key: &Bytes) {
        self.loads.remove(key);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let waits = self.loads.values().chain(&self.write);
        waits.map(|wait| wait.until).min()
    }

    /// Ends the waits that have expired, and returns an event if there is one.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<Event> {
        if self.wake_at()? > now {
            return None;
        }

        let is_write = self.write.take_if(|wait| wait.advance(now)).is_some();
        let loads = self.loads.len();
        self.loads.retain(|_, wait| !wait.advance(now));
        let is_load = self.loads.len() < loads;

        (is_write || is_load).then_some(Event::StorageStalled {
            is_write,
            waited: TIMEOUT,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frozen_process_gets_no_warning_until_the_storage_has_had_time_to_answer() {
        let mut watch = StorageWatch::default();
        watch.handle_persisted(Instant::ZERO, false);
        watch.handle_polled(Instant::ZERO, &Action::Load { key: "key".into() });

        let resumed_at = Instant::ZERO + 2 * TIMEOUT;
        assert!(watch.handle_timeout(resumed_at).is_none());
        assert_eq!(watch.wake_at(), Some(resumed_at + GRACE));

        watch.handle_persisted(resumed_at, true);
        assert!(matches!(
            watch.handle_timeout(resumed_at + GRACE),
            Some(Event::StorageStalled {
                is_write: false,
                ..
            })
        ));
    }
}
