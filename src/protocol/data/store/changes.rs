//! Change events. The store notes a key's value before an operation first modifies its entries, and
//! reports the keys whose values differ once the operation is complete.

use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

use super::index::key_path;
use super::{ChangeCause, CounterChange, EntryStore, StoreEvent, ValueChange};
use crate::protocol::data::{MergeKind, Namespace, SignedEntry};
use crate::time::UnixMillis;

/// The earlier state of a key whose entries the current operation has modified.
pub(super) enum PendingChange {
    /// The entry that supplied the value, or `None` if there was no value.
    Value(Option<SignedEntry>),
    /// The total of a counter, or `None` if it had no shard that counted, and the first of its
    /// entries that the operation added, removed or expired.
    Total(Option<i64>, SignedEntry),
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
            let change = if namespace.kind() == MergeKind::Counter {
                let total = self.index.totals.get(namespace, signed.key());
                PendingChange::Total(total, signed.clone())
            } else {
                PendingChange::Value(self.index.visible_under(pending.key()).next().cloned())
            };
            pending.insert(change);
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
        let event = match change {
            PendingChange::Value(before) => self.value_change(path, before.as_ref(), cause),
            PendingChange::Total(before, first) => self.counter_change(&first, before, cause),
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
