//! Change events. The store notes a key's value before an operation first modifies its entries, and
//! reports the keys whose values differ once the operation is complete.

use alloc::vec::Vec;

use super::index::key_path;
use super::{ChangeCause, CounterChange, EntryStore, ResolvedValue, StoreEvent, ValueChange};
use crate::identity::BotId;
use crate::protocol::data::{MergeKind, Namespace, SignedEntry};
use crate::time::UnixMillis;

/// The result of reading a key.
#[derive(PartialEq, Eq)]
enum Snapshot {
    Value(Option<ResolvedValue>),
    /// The total of a counter, or `None` if it has no shard that counts.
    Total(Option<i64>),
}

/// A key whose entries the current operation has modified.
pub(super) struct PendingChange {
    /// The first entry for the key that the operation added, removed or expired.
    entry: SignedEntry,
    before: Snapshot,
}

/// Returns the author under which the value of `signed` is read: its own in a per-author namespace,
/// and otherwise `None`.
fn reader_author(signed: &SignedEntry) -> Option<BotId> {
    (signed.namespace().kind() == MergeKind::PerAuthor).then(|| signed.author())
}

fn value_path(signed: &SignedEntry) -> Vec<u8> {
    key_path(
        signed.namespace(),
        signed.key(),
        reader_author(signed).as_ref(),
    )
}

impl EntryStore {
    /// Notes the current value of the key of `signed`. Call this before the entry is added, removed
    /// or expired.
    pub(super) fn begin_change(&mut self, signed: &SignedEntry) {
        let path = value_path(signed);
        if signed.namespace() != Namespace::GC && !self.pending_changes.contains_key(&path) {
            let pending = PendingChange {
                entry: signed.clone(),
                before: self.snapshot(signed),
            };
            self.pending_changes.insert(path, pending);
        }
    }

    /// Emits an event for each key whose value has changed since
    /// [`begin_change`](Self::begin_change).
    pub(super) fn report_changes(&mut self, cause: ChangeCause) {
        while let Some((path, PendingChange { entry, before })) = self.pending_changes.pop_first() {
            let namespace = entry.namespace();
            let key = entry.key().into();
            let event = match self.snapshot(&entry) {
                // The entries changed without effect, as after a renewal or a write that lost.
                after if after == before => continue,
                Snapshot::Total(total) => {
                    // A total has no single author. Name that of the first entry that changed.
                    let author = entry.author();
                    StoreEvent::CounterChanged(CounterChange {
                        namespace,
                        key,
                        total: total.unwrap_or(0),
                        is_deleted: total.is_none(),
                        author,
                        cause,
                    })
                }
                Snapshot::Value(resolved) => {
                    // The event names the write that now decides the key. If the key has no entry
                    // left, it names the one that was removed.
                    let write = self.latest_write(&path).unwrap_or(&entry);
                    StoreEvent::Changed(ValueChange {
                        namespace,
                        key,
                        value: resolved.map(|resolved| resolved.value),
                        author: write.author(),
                        written_at: write.since().time(),
                        expires_at: write.expiry(),
                        cause,
                    })
                }
            };
            self.notify(event);
        }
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

    /// Reads the key of `signed` as the application would now.
    fn snapshot(&self, signed: &SignedEntry) -> Snapshot {
        let namespace = signed.namespace();
        let key = signed.key();
        if namespace.kind() == MergeKind::Counter {
            let exists = self.has_counter(namespace, key);
            return Snapshot::Total(exists.then(|| self.counter(namespace, key)));
        }

        let author = reader_author(signed);
        Snapshot::Value(self.get(self.index.clock(), namespace, author.as_ref(), key))
    }
}
