//! Single checks, limits and storage writes of the store.

mod collection;
mod dates;
mod storage;
mod values;

use alloc::format;

use super::gc::{add_tombstones, full_store, own_entries};
use super::history::{Disk, history_usage, kilobyte, write_keys};
use super::*;

const HOUR: u64 = 60 * MINUTE;

fn date(ms: u64) -> EntryVersion {
    EntryVersion::at(after(ms))
}

fn everyone() -> DataPolicy {
    policy(&[1, 2, 3, 4])
}

/// Merges an entry of `author` at the time of its writing.
#[track_caller]
fn receive(
    store: &mut EntryStore,
    author: u8,
    ms: u64,
    namespace: Namespace,
    key: &str,
    value: Option<Value>,
) {
    merge_at(
        store,
        after(ms),
        &[signed_at(author, after(ms), namespace, key, &value)],
    );
}

/// Drains the store, and returns the number of its writes and deletions under `prefix`.
fn writes_to(store: &mut EntryStore, prefix: &str) -> usize {
    let is_write = |action: &StoreAction| match action {
        StoreAction::Persist { key, .. } => key.starts_with(prefix.as_bytes()),
        _ => false,
    };
    drain(store).into_iter().filter(is_write).count()
}

/// Drains the store, and returns what it has written.
fn disk_of(store: &mut EntryStore) -> Disk {
    let mut disk = Disk::default();
    disk.run(store);
    disk
}
