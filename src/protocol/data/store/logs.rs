//! The order of the logs that the application has read.
//!
//! A *log* is the set of *records* whose keys consist of one prefix and an id without `/`. It is
//! ordered by `since` and then by key, whereas the [index](super::index) sorts only by key. Any map
//! can be read as a log, but few are, so a log is sorted at its first read and then kept in order.
//!
//! An entry belongs to at most one log, so the records take 4 to 16 bytes for each visible entry.
//! An empty log is kept too, because finding the log `""` empty means passing all keys such as
//! `#tea/1`. The empty logs are dropped whenever the number of logs has doubled.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::EntryStore;
use super::index::{EntrySlot, StoredEntry, prefix_path, stored_in};
use crate::identity::BotId;
use crate::protocol::data::{EntryVersion, Namespace, SignedEntry};

/// The number of logs that can be added in any case before the empty ones are dropped.
const SPARE_LOGS: usize = 1_024;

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

#[derive(Default)]
pub(super) struct SortedLogs {
    /// The slots of the records of each log, oldest first, by the path of the log's prefix.
    by_path: BTreeMap<Vec<u8>, VecDeque<EntrySlot>>,
    /// The number of logs at which the empty ones are dropped.
    prune_at: usize,
}

impl SortedLogs {
    /// Returns the log `prefix`, and sorts it unless it is sorted already. `visible` are the slots
    /// of the visible entries whose keys start with the prefix, in path order.
    pub(super) fn records<'a>(
        &'a mut self,
        slots: &'a [Option<StoredEntry>],
        namespace: Namespace,
        prefix: &str,
        visible: impl Iterator<Item = EntrySlot>,
    ) -> Records<'a> {
        if self.by_path.len() >= self.prune_at {
            self.by_path.retain(|_, records| !records.is_empty());
            self.prune_at = 2 * self.by_path.len() + SPARE_LOGS;
        }

        let sort = || {
            let signed = |slot: &EntrySlot| &stored_in(slots, *slot).signed;
            let mut records: Vec<EntrySlot> = visible
                .filter(|slot| log_prefix(signed(slot).key()) == Some(prefix))
                .collect();
            // The sort is stable, so records with the same date stay in the order of their keys.
            records.sort_by_cached_key(|slot| signed(slot).since());
            records.into()
        };
        let path = prefix_path(namespace, prefix);
        let sorted = self.by_path.entry(path).or_insert_with(sort);
        Records { slots, sorted }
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
        let Some(records) = self.by_path.get_mut(&path) else {
            return;
        };

        let order_of = |other: &EntrySlot| order(&stored_in(slots, *other).signed);
        match records.binary_search_by_key(&order(changed), order_of) {
            Err(position) if is_visible => records.insert(position, slot),
            Ok(position) if !is_visible => _ = records.remove(position),
            _ => {}
        }

        if records.len() < records.capacity() / 4 {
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
    /// Returns the records of the log `prefix`, as of the store's clock. Only the first read of a
    /// log visits its records.
    pub(crate) fn records(&mut self, namespace: Namespace, prefix: &str) -> Records<'_> {
        self.index.records(namespace, prefix)
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use core::iter;

    use super::*;

    const QUOTES: Namespace = Namespace::map("quotes");

    #[test]
    fn empty_log_is_searched_only_once() {
        let mut logs = SortedLogs::default();
        let mut searches = 0;
        for _ in 0..3 {
            let visible = iter::from_fn(|| {
                searches += 1;
                None
            });
            assert_eq!(logs.records(&[], QUOTES, "", visible).len(), 0);
        }
        assert_eq!(searches, 1);
    }

    #[test]
    fn reads_of_many_empty_logs_keep_a_bounded_number() {
        let mut logs = SortedLogs::default();
        for scope in 0..3 * SPARE_LOGS {
            logs.records(&[], QUOTES, &format!("{scope}/"), iter::empty());
            assert!(logs.by_path.len() <= SPARE_LOGS);
        }
    }
}
