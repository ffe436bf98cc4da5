//! The order of the logs that the application has read.
//!
//! A *log* is the set of *records* whose keys consist of one prefix and an id without `/`. It is
//! ordered by `since` and then by key, whereas the [index](super::index) sorts only by key. Any map
//! can be read as a log, but few are, so a log is sorted at its first read and then kept in order.
//!
//! An entry belongs to at most one log, and an empty log is not kept. The memory is therefore
//! bounded by the visible entries: 4 to 16 bytes for each, and the prefix of each log.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::EntryStore;
use super::index::{EntrySlot, StoredEntry, prefix_path, stored_in};
use crate::identity::BotId;
use crate::protocol::data::{EntryVersion, Namespace, SignedEntry};

/// Returns the prefix of the log in which `key` names a record, or `None` if the key has no id.
fn log_prefix(key: &str) -> Option<&str> {
    let id_start = key.rfind('/').map_or(0, |slash| slash + 1);
    (id_start < key.len()).then(|| &key[..id_start])
}

/// Returns the sort key of a record. It includes the author, because a write and the rival that it
/// replaces are both visible for a moment.
fn order(signed: &SignedEntry) -> (EntryVersion, &str, BotId) {
    (signed.since(), signed.key(), signed.author())
}

/// The slots of the records of each sorted log, oldest first, by the path of the log's prefix.
#[derive(Default)]
pub(super) struct SortedLogs(BTreeMap<Vec<u8>, VecDeque<EntrySlot>>);

impl SortedLogs {
    /// Sorts the log `prefix` unless it is sorted already. `visible` are the slots of the visible
    /// entries whose keys start with the prefix, in path order.
    pub(super) fn sort(
        &mut self,
        slots: &[Option<StoredEntry>],
        namespace: Namespace,
        prefix: &str,
        visible: impl Iterator<Item = EntrySlot>,
    ) {
        let path = prefix_path(namespace, prefix);
        if self.0.contains_key(&path) {
            return;
        }

        let signed = |slot: &EntrySlot| &stored_in(slots, *slot).signed;
        let mut records: Vec<EntrySlot> = visible
            .filter(|slot| log_prefix(signed(slot).key()) == Some(prefix))
            .collect();
        // The sort is stable, so records with the same date stay in the order of their keys.
        records.sort_by_cached_key(|slot| signed(slot).since());
        if !records.is_empty() {
            self.0.insert(path, records.into());
        }
    }

    /// Notes that the entry in `slot` has become visible, or has ceased to be.
    pub(super) fn update(
        &mut self,
        slots: &[Option<StoredEntry>],
        slot: EntrySlot,
        is_visible: bool,
    ) {
        let changed = &stored_in(slots, slot).signed;
        let Some(prefix) = log_prefix(changed.key()) else {
            return;
        };
        let path = prefix_path(changed.namespace(), prefix);
        let Some(records) = self.0.get_mut(&path) else {
            return;
        };

        let order_of = |other: &EntrySlot| order(&stored_in(slots, *other).signed);
        match records.binary_search_by_key(&order(changed), order_of) {
            Err(position) if is_visible => records.insert(position, slot),
            Ok(position) if !is_visible => _ = records.remove(position),
            _ => {}
        }

        if records.is_empty() {
            self.0.remove(&path);
        } else if records.len() < records.capacity() / 4 {
            records.shrink_to_fit();
        }
    }
}

/// The records of one log, oldest first.
#[derive(Clone, Copy)]
pub(crate) struct Records<'a> {
    slots: &'a [Option<StoredEntry>],
    sorted: &'a VecDeque<EntrySlot>,
}

impl<'a> Records<'a> {
    pub(crate) fn len(self) -> usize {
        self.sorted.len()
    }

    pub(crate) fn get(self, position: usize) -> Option<&'a SignedEntry> {
        Some(&stored_in(self.slots, *self.sorted.get(position)?).signed)
    }

    /// Returns the number of records at the start for which `is_before` returns `true`.
    pub(crate) fn partition_point(self, is_before: impl Fn(&SignedEntry) -> bool) -> usize {
        let sorted = self.sorted;
        sorted.partition_point(|slot| is_before(&stored_in(self.slots, *slot).signed))
    }
}

impl EntryStore {
    /// Prepares a read of [`records`](Self::records). This visits the log only the first time.
    pub(crate) fn sort_log(&mut self, namespace: Namespace, prefix: &str) {
        self.index.sort_log(namespace, prefix);
    }

    /// Returns the records of the log `prefix`, as of the store's clock. Call
    /// [`sort_log`](Self::sort_log) first, with no change of the store in between.
    pub(crate) fn records(&self, namespace: Namespace, prefix: &str) -> Records<'_> {
        let sorted = self.index.logs.0.get(&prefix_path(namespace, prefix));
        Records {
            slots: &self.index.slots,
            sorted: sorted.unwrap_or(const { &VecDeque::new() }),
        }
    }
}
