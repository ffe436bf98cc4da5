//! Blobs: values that are too long to be stored inside their entries.
//!
//! An entry is merged only after its blob has arrived. Until then the entry waits outside
//! the store, and reads return the previous value. Equal Merkle roots therefore mean equal values,
//! and a neighbour that offers an entry always has its blob.
//!
//! Blobs are content-addressed by their BLAKE3 hash and kept in the host's storage. This module
//! indexes, loads and deletes them. [`fetch`] and [`serve`] transfer them.

mod fetch;
mod serve;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

pub(super) use self::fetch::{BlobFetchers, FragmentOutcome};
pub(super) use self::serve::BlobServer;
use super::message::DataMessage;
use super::outbox::DataOutbox;
use super::{DataAction, DataEvent};
use crate::macros::debug;
use crate::protocol::data::entry::BlobRef;
use crate::protocol::data::{SignedEntry, ValueHash};
use crate::storage::{self, BLOB_PREFIX};
use crate::time::Instant;
use crate::wire::{Codec, struct_codec};

/// Number of hash bytes in a blob's storage key, which has a length limit. An author that finds a
/// collision only makes a restarted bot fetch one of the two blobs again.
const KEY_HASH_LEN: usize = 16;
/// How long a locally written blob counts as unsent if no neighbour requests it. A neighbour that
/// already has the blob never will, so the wait needs a limit.
const PENDING_BLOB_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an unreferenced blob is kept for neighbours that have just been sent its entry
///
const GARBAGE_LIFETIME: Duration = Duration::from_secs(30);
/// Total size in bytes of the unreferenced blobs that are kept however small the store is.
const MIN_GARBAGE_BYTES: u64 = 512 * 1024;

/// The contents of a blob's storage key, which are all that a restart needs.
#[derive(Clone, Copy, Debug)]
struct BlobName {
    /// Numbers the blobs, so that a database stores those that are written together side by side.
    row: u64,
    hash: [u8; KEY_HASH_LEN],
    /// Blobs are shorter than 64 KiB.
    length: u16,
}

struct_codec!(BlobName { row, hash, length });

impl BlobName {
    const LEN: usize = 8 + KEY_HASH_LEN + 2;

    fn parse(key: &[u8]) -> Option<Self> {
        let digits = key.strip_prefix(BLOB_PREFIX.as_bytes())?;
        Self::decode_exact(&storage::item_name::<{ Self::LEN }>(digits)?).ok()
    }

    fn key(self) -> Bytes {
        storage::item_key(BLOB_PREFIX, &self.encoded())
    }
}

fn hash_prefix(hash: &ValueHash) -> [u8; KEY_HASH_LEN] {
    core::array::from_fn(|index| hash.0[index])
}

/// The blobs that were found in storage at startup.
#[derive(Debug, Default)]
pub(super) struct RestoredBlobs(Vec<BlobName>);

impl RestoredBlobs {
    /// Adds the storage item `key`. Returns `false` if it is not a blob.
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        let name = BlobName::parse(key).filter(|_| !value.is_empty());
        self.0.extend(name);
        name.is_some()
    }
}

/// Index of the blobs in storage, and of the operations on them that are in progress.
#[derive(Debug, Default)]
pub(super) struct BlobIndex {
    stored: BTreeMap<ValueHash, BlobName>,
    next_row: u64,
    /// Total length of the stored blobs.
    stored_bytes: u64,
    /// Blobs that have lost their last reference, each with the time at which it is deleted.
    garbage: VecDeque<(Instant, BlobRef)>,
    /// Total length of the blobs in `garbage`.
    garbage_bytes: u64,
    /// Blobs that this bot wrote and has not sent to any neighbour yet, each with the time of the
    /// write.
    pending: BTreeMap<BlobRef, Instant>,
    /// When timed-out blobs are next removed from `pending`.
    prune_pending_at: Instant,
    /// Blobs that the host has been asked to read, by storage key.
    loading: BTreeMap<Bytes, ValueHash>,
    /// Blobs that are being read from storage for the application.
    awaited: BTreeSet<ValueHash>,
    /// Blobs that the application is waiting for, but that storage has lost.
    repairing: BTreeSet<ValueHash>,
}

impl BlobIndex {
    /// Returns the stored blob with this hash, or `None` if there is none.
    pub(super) fn get(&self, hash: &ValueHash) -> Option<BlobRef> {
        let length = self.stored.get(hash)?.length.into();
        Some(BlobRef {
            hash: *hash,
            length,
        })
    }

    /// Returns the storage key of a stored blob.
    pub(super) fn storage_key(&self, hash: &ValueHash) -> Option<Bytes> {
        self.stored.get(hash).map(|name| name.key())
    }

    fn insert(&mut self, hash: ValueHash, name: BlobName) {
        self.stored.insert(hash, name);
        self.stored_bytes += u64::from(name.length);
        self.next_row = self.next_row.max(name.row.saturating_add(1));
    }

    /// Tracks a blob that this bot has just written, until a neighbour receives it.
    pub(super) fn add_pending(&mut self, now: Instant, blob: BlobRef) {
        if now >= self.prune_pending_at {
            self.prune_pending_at = now + PENDING_BLOB_TIMEOUT;
            self.pending
                .retain(|_, at| now.since(*at) < PENDING_BLOB_TIMEOUT);
        }
        self.pending.insert(blob, now);
    }

    /// Returns the number of recently written blobs that no neighbour has received.
    pub(super) fn pending_count(&self, now: Instant) -> usize {
        self.pending
            .values()
            .filter(|at| now.since(**at) < PENDING_BLOB_TIMEOUT)
            .count()
    }

    /// Marks the locally written blobs whose last byte is in `message` as sent.
    pub(super) fn on_message_sent(&mut self, message: &DataMessage) {
        if self.pending.is_empty() {
            return;
        }
        match message {
            DataMessage::Blobs(fragments) => {
                for fragment in fragments {
                    // Only a blob's last fragment ends at its length, so only that one matches.
                    let length = fragment.offset + fragment.bytes.len() as u32;
                    self.pending.remove(&BlobRef {
                        hash: fragment.hash,
                        length,
                    });
                }
            }
            DataMessage::Entry { signed, value } if !value.is_empty() => {
                if let Ok(signed) = SignedEntry::decode(signed.clone())
                    && let Some(blob) = signed.blob()
                {
                    self.pending.remove(&blob);
                }
            }
            _ => {}
        }
    }

    /// Returns when the next unreferenced blob is to be deleted, if that is after `now`.
    pub(super) fn wake_at(&self, now: Instant) -> Option<Instant> {
        self.garbage
            .front()
            .map(|(at, _)| *at)
            .filter(|at| *at > now)
    }

    /// Indexes the `found` blobs that are `referenced`, and deletes the others. Returns the
    /// referenced blobs that storage has lost.
    pub(super) fn restore<'a>(
        &mut self,
        RestoredBlobs(names): RestoredBlobs,
        referenced: impl Iterator<Item = &'a ValueHash>,
        out: &mut DataOutbox,
    ) -> BTreeSet<ValueHash> {
        // Storage keys contain only a prefix of the hash. Of several with the same prefix, keep
        // one.
        let mut found = BTreeMap::new();
        let mut duplicates = Vec::new();
        for name in names {
            if let Some(duplicate) = found.insert(name.hash, name) {
                duplicates.push(duplicate);
            }
        }

        let mut lost = BTreeSet::new();
        for &hash in referenced {
            match found.remove(&hash_prefix(&hash)) {
                Some(name) => self.insert(hash, name),
                None => _ = lost.insert(hash),
            }
        }

        // No entry refers to the blobs that are left.
        for name in duplicates.into_iter().chain(found.into_values()) {
            out.persist(name.key(), Bytes::new());
        }
        lost
    }

    /// Persists `value`, which has been verified against `blob`, unless it is already stored.
    ///
    /// Call this before draining the store, so that the blob is written before its entry and a
    /// crash cannot leave the entry without it.
    pub(super) fn store(&mut self, blob: BlobRef, value: &Bytes, out: &mut DataOutbox) {
        if !self.stored.contains_key(&blob.hash) {
            let name = BlobName {
                row: self.next_row,
                hash: hash_prefix(&blob.hash),
                length: blob.length as u16,
            };
            self.insert(blob.hash, name);
            out.persist(name.key(), value.clone());
        }
    }

    fn delete(&mut self, hash: ValueHash, out: &mut DataOutbox) {
        if let Some(name) = self.stored.remove(&hash) {
            self.stored_bytes -= u64::from(name.length);
            out.persist(name.key(), Bytes::new());
        }
    }

    /// Schedules the deletion of a blob that has lost its last reference.
    pub(super) fn release(&mut self, now: Instant, hash: &ValueHash) {
        if let Some(blob) = self.get(hash) {
            self.garbage.push_back((now + GARBAGE_LIFETIME, blob));
            self.garbage_bytes += u64::from(blob.length);
        }
    }

    /// Deletes the released blobs that have expired, and as many more as it takes to bring the rest
    /// down to half the size of the referenced ones.
    pub(super) fn collect(
        &mut self,
        now: Instant,
        is_referenced: impl Fn(&ValueHash) -> bool,
        out: &mut DataOutbox,
    ) {
        while let Some(&(expires_at, blob)) = self.garbage.front() {
            let live_bytes = self.stored_bytes.saturating_sub(self.garbage_bytes);
            let fits = self.garbage_bytes <= MIN_GARBAGE_BYTES.max(live_bytes / 2);
            if fits && expires_at > now {
                break;
            }

            // The host may perform a read after a later write. Deleting a blob that is being read
            // could thus make the read fail, and the blob would be reported as corrupted.
            let key = self.storage_key(&blob.hash);
            if key.is_some_and(|key| self.loading.contains_key(&key)) {
                break;
            }

            self.garbage.pop_front();
            self.garbage_bytes -= u64::from(blob.length);
            // A later write may have stored the same value again.
            if !is_referenced(&blob.hash) {
                self.delete(blob.hash, out);
            }
        }
    }

    /// Asks the host to read a stored blob, unless a read is already in progress.
    pub(super) fn load(&mut self, blob: BlobRef, out: &mut DataOutbox) {
        if let Some(key) = self.storage_key(&blob.hash)
            && self.loading.insert(key.clone(), blob.hash).is_none()
        {
            out.push(DataAction::Load { key });
        }
    }

    /// Loads a blob for the application, which receives it as [`DataEvent::Blob`].
    pub(super) fn load_for_application(&mut self, hash: ValueHash, out: &mut DataOutbox) {
        match self.get(&hash) {
            Some(blob) => {
                self.awaited.insert(hash);
                self.load(blob, out);
            }
            None => out.notify(DataEvent::Blob { hash, value: None }),
        }
    }

    /// Verifies a blob that the host has read. Passes it to the application if that is waiting, or
    /// deletes it if it is corrupted.
    ///
    /// Returns the blob's hash with its value if that is intact, or `None` if the read was not
    /// requested.
    pub(super) fn handle_loaded(
        &mut self,
        key: &Bytes,
        value: Option<Bytes>,
        out: &mut DataOutbox,
    ) -> Option<(ValueHash, Option<Bytes>)> {
        let hash = self.loading.remove(key)?;
        let value = value.filter(|value| *blake3::hash(value).as_bytes() == hash.0);
        let is_awaited = self.awaited.remove(&hash);

        if value.is_none() {
            debug!(?key, "stored blob is missing or corrupted");
            out.notify(DataEvent::BlobCorrupted { hash });
            // The application keeps waiting while the blob is fetched from a neighbour.
            if is_awaited {
                self.repairing.insert(hash);
            }
            self.delete(hash, out);
        } else if is_awaited {
            out.notify(DataEvent::Blob {
                hash,
                value: value.clone(),
            });
        }
        Some((hash, value))
    }

    /// Passes a fetched blob to the application if it is waiting for the blob to be repaired.
    pub(super) fn complete_repair(&mut self, hash: ValueHash, value: &Bytes, out: &mut DataOutbox) {
        if self.repairing.remove(&hash) {
            out.notify(DataEvent::Blob {
                hash,
                value: Some(value.clone()),
            });
        }
    }

    /// Ends the application's wait for the lost blobs that no neighbour is being asked for any
    /// more.
    pub(super) fn abandon_repairs(
        &mut self,
        is_wanted: impl Fn(&ValueHash) -> bool,
        out: &mut DataOutbox,
    ) {
        let abandoned: Vec<ValueHash> = self
            .repairing
            .iter()
            .copied()
            .filter(|hash| !is_wanted(hash))
            .collect();
        for hash in abandoned {
            self.repairing.remove(&hash);
            // Unless the blob has been stored again meanwhile, this reports it as missing.
            self.load_for_application(hash, out);
        }
    }
}
