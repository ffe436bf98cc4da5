//! Change events. The store notes a key's value before an operation first modifies its entries, and
//! reports the keys whose values differ once the operation is complete.

use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

use super::index::key_path;
use super::{ChangeCause, CounterChange, EntryStore, StoreEvent, ValueChange};
use crate::protocol::data::{MergeKind, Namespace, SignedEntry};
use crate::time::UnixMillis;

/// The result of reading a key.
enum Snapshot {
    /// The entry that supplies the value, or `None` if there is no value.
    Value(Option<SignedEntry>),
    /// The total of a counter, or `None` if it has no shard that counts.
    Total(Option<i64>),
}

/// A key whose entries the current operation has modified.
pub(super) struct PendingChange {
    /// The first entry for the key that the operation added, removed or expired.
    entry: SignedEntry,
    before: Snapshot,
}

impl PendingChange {
    /// Returns the change for the removal of `signed`, which has supplied the value of its key.
    pub(super) fn removal_of(signed: &SignedEntry) -> Self {
        Self {
            entry: signed.clone(),
            before: Snapshot::Value(Some(signed.clone())),
        }
    }
}

/// Returns the path under which the value of `signed` is read. Only in a per-author namespace does
/// it include the author.
fn value_path(signed: &SignedEntry) -> Vec<u8> {
    let is_per_author = signed.namespace().kind() == MergeKind::PerAuthor;
    let author = is_per_author.then(|| signed.author());
    key_path(signed.namespace(), signed.key(), author.as_ref())
}

impl EntryStore {
    /// Notes the current value of the key of `signed`. Call this before the entry is added, removed
    /// or expired.
    pub(super) fn begin_change(&mut self, signed: &SignedEntry) {
        let namespace = signed.namespace();
        if namespace == Namespace::GC {
            return;
        }

        // The events of one key stay in order.
        let path = value_path(signed);
        if let Some(earlier) = self.backlog.changes.remove(&path) {
            self.report_change(&path, earlier, ChangeCause::Policy);
        }

        if let Entry::Vacant(pending) = self.pending_changes.entry(path) {
            let before = if namespace.kind() == MergeKind::Counter {
                Snapshot::Total(self.index.totals.get(namespace, signed.key()))
            } else {
                Snapshot::Value(self.index.visible_under(pending.key()).next().cloned())
            };
            let entry = signed.clone();
            pending.insert(PendingChange { entry, before });
        }
    }

    /// Emits an event for each key whose value has changed since
    /// [`begin_change`](Self::begin_change).
    pub(super) fn report_changes(&mut self, cause: ChangeCause) {
        while let Some((path, change)) = self.pending_changes.pop_first() {
            self.report_change(&path, change, cause);
        }
    }

    fn report_change(&mut self, path: &[u8], change: PendingChange, cause: ChangeCause) {
        let PendingChange { entry, before } = change;
        let event = match before {
            Snapshot::Value(before) => self.value_change(path, before.as_ref(), cause),
            Snapshot::Total(before) => self.counter_change(&entry, before, cause),
        };
        if let Some(event) = event {
            self.notify(event);
        }
    }

    /// Returns the event for the value at `path`, or `None` if the entries have changed without
    /// effect, as after a renewal or a write that lost.
    fn value_change(
        &self,
        path: &[u8],
        before: Option<&SignedEntry>,
        cause: ChangeCause,
    ) -> Option<StoreEvent> {
        let latest = self.latest_write(path);
        let after = latest.filter(|signed| !signed.is_deleted_at(self.index.clock()));
        let value = after.and_then(SignedEntry::value);
        let is_same_write = after.map(SignedEntry::lww_order) == before.map(SignedEntry::lww_order);
        if is_same_write && value == before.and_then(SignedEntry::value) {
            return None;
        }

        // The event names the write that now decides the key. If the key has no entry left, it
        // names the one that was removed.
        let write = latest.or(before)?;
        Some(StoreEvent::Changed(ValueChange {
            namespace: write.namespace(),
            key: write.key().into(),
            value,
            author: write.author(),
            written_at: write.since().time(),
            expires_at: write.expiry(),
            cause,
        }))
    }

    /// Returns the event for a counter, or `None` if its total is as before.
    fn counter_change(
        &self,
        first_changed: &SignedEntry,
        before: Option<i64>,
        cause: ChangeCause,
    ) -> Option<StoreEvent> {
        let namespace = first_changed.namespace();
        let key = first_changed.key();
        let total = self.index.totals.get(namespace, key);
        if total == before {
            return None;
        }
        Some(StoreEvent::CounterChanged(CounterChange {
            namespace,
            key: key.into(),
            total: total.unwrap_or(0),
            is_deleted: total.is_none(),
            // A total has no single author.
            author: first_changed.author(),
            cause,
        }))
    }

    /// Sets the time at which the store evaluates expiry, and reports the values that expire.
    pub(super) fn set_clock(&mut self, now: UnixMillis) {
        if now == self.index.clock() {
            return;
        }

        let expiring = self.index.expiring(now);
        for signed in &expiring {
            self.begin_change(signed);
        }
        self.index.set_clock(now);
        for signed in &expiring {
            self.review_change(signed, false);
        }
        self.report_changes(ChangeCause::Expiry);
    }
}
