//! Transfer and storage of blobs: values of the replicated key-value store that are too long to be
//! embedded in their entries.
//!
//! Blobs are content-addressed by their BLAKE3 hash, fetched from neighbours, and kept in the
//! host's storage. A neighbour that lacks a requested blob asks its own neighbours, so blobs also
//! reach a bot whose only neighbour ignores the namespace.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::message::{DataMessage, MAX_PAYLOAD_LEN};
use super::{DataAction, DataEvent, DataMessageError, Replica};
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::sync::SyncStore;
use crate::protocol::data::{SignedEntry, TreeKey, Value, ValueHash};
use crate::storage;
use crate::time::Instant;

/// Prefix of the storage keys of blobs.
pub(super) const BLOB_PREFIX: &str = "data/blob/";
/// Number of hash bytes in a blob's storage key. 24 bytes resist collisions and fit the key length
/// limit.
const BLOB_ID_LEN: usize = 24;

/// Maximum number of blobs requested from one neighbour at a time. This many saturate a link
/// without starving other traffic.
const MAX_REQUESTED_BLOBS: usize = 16;
/// Maximum total size in bytes of the blobs requested from one neighbour at a time, enough for two
/// blobs of maximum size.
const MAX_REQUESTED_BYTES: usize = 128 * 1024;
/// Maximum number of a neighbour's blob requests that may be pending. An honest neighbour has at
/// most half as many outstanding.
const MAX_INBOUND_REQUESTS: usize = 2 * MAX_REQUESTED_BLOBS;
/// Maximum bytes of blobs held in memory for sending to one neighbour. It must cover everything
/// that an honest neighbour requests at once, or the rest would stall until the next input.
const MAX_OUTGOING_BYTES: usize = 2 * MAX_REQUESTED_BYTES;
/// Maximum number of missing blobs (large values still to be fetched) that are tracked at a time.
/// Any others are found later by rescanning the store.
const MAX_MISSING: usize = 4_096;
/// Time to wait for the next fragment of a requested blob. It is long enough to transfer
/// one fragment over the slowest supported link.
const BLOB_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a locally written blob counts as unsent if no neighbour requests it. A neighbour that
/// already has the blob never will, so the wait needs a limit.
const PENDING_BLOB_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of failed fetch attempts per blob (about half a minute) after which the bounded table of
/// missing blobs is refilled, so that unavailable blobs do not block the others.
const MAX_FAILED_ROUNDS: u32 = 3;
/// Delay before retrying a blob that no neighbour had. It doubles each time, up to
/// [`MAX_FETCH_BACKOFF`].
const FETCH_BACKOFF: Duration = Duration::from_secs(5);
const MAX_FETCH_BACKOFF: Duration = Duration::from_secs(120);

/// The leading bytes of a blob's hash, which identify it in storage.
type BlobId = [u8; BLOB_ID_LEN];

fn blob_id(hash: &ValueHash) -> BlobId {
    *hash
        .0
        .first_chunk()
        .expect("a hash is longer than a blob id")
}

pub(super) fn storage_key(hash: &ValueHash) -> Bytes {
    storage::item_key(BLOB_PREFIX, &blob_id(hash))
}

/// Returns the blob id in a storage key, or `None` if the key is not that of a blob.
fn parse_storage_key(key: &[u8]) -> Option<BlobId> {
    let digits = core::str::from_utf8(key).ok()?.strip_prefix(BLOB_PREFIX)?;
    let mut id = [0; BLOB_ID_LEN];
    if digits.len() != 2 * BLOB_ID_LEN || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    for (index, byte) in id.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * index..2 * index + 2)?, 16).ok()?;
    }
    Some(id)
}

/// Returns the hash and length of the entry's blob, or `None` for an inline value or a tombstone.
pub(super) fn blob_ref(signed: &SignedEntry) -> Option<(ValueHash, u32)> {
    blob_ref_of(&signed.value()?)
}

pub(super) const fn blob_ref_of(value: &Value) -> Option<(ValueHash, u32)> {
    match value {
        Value::Inline(_) => None,
        Value::Blob { length, hash } => Some((*hash, *length)),
    }
}

/// Hash and declared length of a blob. Two entries may declare different lengths for one hash, of
/// which at most one is true.
type BlobRef = (ValueHash, u32);

#[derive(Debug)]
struct MissingBlob {
    entry: TreeKey,
    /// The link on which the entry that refers to this missing blob arrived. The blob is requested
    /// there first.
    source: Option<LinkId>,
    /// Number of neighbours that failed to deliver the blob in the current attempt.
    peers_tried: usize,
    failed_rounds: u32,
    /// When fetching this missing blob is retried, or `None` if the blob is already queued in
    /// [`BlobIndex::ready`] or requested.
    retry_at: Option<Instant>,
}

/// Index of the blobs that are in storage and of those that are missing.
#[derive(Debug, Default)]
pub(super) struct BlobIndex {
    stored: BTreeSet<BlobId>,
    missing: BTreeMap<BlobRef, MissingBlob>,
    /// Missing blobs that can be requested now.
    ready: VecDeque<BlobRef>,
    /// Set if more blobs are missing than the bounded table `missing` can track.
    missing_overflowed: bool,
    /// Merkle tree key at which the next scan of the store for missing blobs starts.
    scan_from: Option<TreeKey>,
    /// Number of store changes since the last blob garbage collection that may have left a blob
    /// unreferenced.
    maybe_orphaned: usize,
    /// Blobs that this bot wrote and has not sent to any neighbour yet, each with the time of the
    /// write.
    pending: BTreeMap<BlobRef, Instant>,
    /// When timed-out blobs are next removed from `pending`, the list of locally written blobs not
    /// yet sent.
    prune_pending_at: Instant,
    /// Hashes of the blobs (large values) that the application has asked to load and has not
    /// received yet.
    awaited: BTreeSet<ValueHash>,
    /// Storage keys of the blobs that the host has been asked to read from storage and has not
    /// returned yet.
    loading: BTreeSet<Bytes>,
}

impl BlobIndex {
    /// Adds a storage item to the index of stored blobs at startup. Returns `false` if the item is
    /// not a blob.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        match parse_storage_key(key) {
            Some(id) if !value.is_empty() => {
                self.stored.insert(id);
                true
            }
            _ => false,
        }
    }

    pub(super) fn has(&self, hash: &ValueHash) -> bool {
        self.stored.contains(&blob_id(hash))
    }

    /// Returns the number of tracked missing blobs.
    pub(super) fn missing(&self) -> usize {
        self.missing.len()
    }

    /// Iterates over the missing blobs with this hash. There can be several, because entries may
    /// declare different lengths for one hash.
    fn missing_of(
        &mut self,
        hash: &ValueHash,
    ) -> impl Iterator<Item = (&BlobRef, &mut MissingBlob)> {
        self.missing.range_mut((*hash, 0)..=(*hash, u32::MAX))
    }

    /// Stops tracking a blob as missing, and returns the Merkle tree keys of the key-value entries
    /// whose value it is.
    fn remove_missing(&mut self, hash: &ValueHash) -> Vec<TreeKey> {
        let blobs: Vec<BlobRef> = self.missing_of(hash).map(|(blob, _)| *blob).collect();
        blobs
            .iter()
            .filter_map(|blob| self.missing.remove(blob))
            .map(|missing| missing.entry)
            .collect()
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

    pub(super) fn pending_count(&self, now: Instant) -> usize {
        self.pending
            .values()
            .filter(|at| now.since(**at) < PENDING_BLOB_TIMEOUT)
            .count()
    }

    /// Returns the earliest time at which the fetch of a missing blob is retried, if any is
    /// waiting.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.missing
            .values()
            .filter_map(|missing| missing.retry_at)
            .min()
    }
}

/// Blob transfers to and from one neighbour.
#[derive(Debug, Default)]
pub(super) struct BlobTransfers {
    /// Blobs requested from the neighbour, in request order.
    requested: VecDeque<BlobRef>,
    /// The blob that is being received, and its bytes so far.
    incoming: Option<(ValueHash, BytesMut)>,
    /// Deadline for the neighbour to send the next fragment of a requested blob.
    deadline: Option<Instant>,
    inbound_requests: Vec<InboundRequest>,
    /// The blobs queued for sending to the neighbour, in order. The field `sent` counts how many
    /// bytes of the first blob have been sent.
    outgoing: VecDeque<(ValueHash, Bytes)>,
    sent: usize,
}

/// A neighbour's request for a blob that has not been served yet.
#[derive(Clone, Copy, Debug)]
struct InboundRequest {
    hash: ValueHash,
    length: u32,
    /// Deadline for this bot to obtain a blob that a neighbour requested. If the blob is still
    /// missing then, the neighbour gets a negative response.
    deadline: Instant,
}

impl BlobTransfers {
    pub(super) fn has_next(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns the next blob fragment to send to this neighbour, or `None` if there is none.
    pub(super) fn next(&mut self) -> Option<DataMessage> {
        let (value, bytes) = self.outgoing.front()?.clone();
        let offset = self.sent;
        let end = bytes.len().min(offset + MAX_PAYLOAD_LEN);
        self.sent = end;
        if end == bytes.len() {
            self.outgoing.pop_front();
            self.sent = 0;
        }
        Some(DataMessage::BlobFragment {
            value,
            offset: u32::try_from(offset).unwrap_or(u32::MAX),
            bytes: bytes.slice(offset..end),
        })
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.deadline
            .into_iter()
            .chain(self.inbound_requests.iter().map(|request| request.deadline))
            .min()
    }

    /// Removes the outstanding blob request at `index`, and restarts the timeout if others remain.
    fn complete_request(&mut self, index: usize, now: Instant) {
        if let Some((closed, _)) = self.requested.remove(index)
            && matches!(&self.incoming, Some((hash, _)) if *hash == closed)
        {
            self.incoming = None;
        }
        self.deadline = (!self.requested.is_empty()).then(|| now + BLOB_TIMEOUT);
    }

    fn is_requested(&self, hash: &ValueHash) -> bool {
        self.requested
            .iter()
            .any(|(requested, _)| requested == hash)
    }

    fn peer_wants(&self, hash: &ValueHash) -> bool {
        self.inbound_requests
            .iter()
            .any(|request| request.hash == *hash)
    }

    /// Returns `true` if a blob of `length` bytes fits in the send queue.
    fn can_send(&self, length: usize) -> bool {
        let bytes: usize = self.outgoing.iter().map(|(_, bytes)| bytes.len()).sum();
        bytes + length <= MAX_OUTGOING_BYTES
    }

    /// Returns `true` if requesting another blob of `length` bytes stays within the limits on
    /// outstanding requests to this neighbour.
    fn can_request(&self, length: u32) -> bool {
        let bytes: usize = self
            .requested
            .iter()
            .map(|(_, length)| *length as usize)
            .sum();
        self.requested.is_empty()
            || (self.requested.len() < MAX_REQUESTED_BLOBS
                && bytes + length as usize <= MAX_REQUESTED_BYTES)
    }
}

impl Replica {
    // ---- Fetching blobs ----

    /// Stores `value`, the blob that arrived with an accepted key-value entry. If `value` is empty,
    /// schedules a fetch of the blob instead.
    pub(super) fn store_or_fetch_blob(
        &mut self,
        signed: &SignedEntry,
        value: &Bytes,
        from: Option<LinkId>,
    ) {
        let Some((hash, length)) = blob_ref(signed) else {
            return;
        };
        if !self.store.wants_blob(signed) || self.blobs.has(&hash) {
            return;
        }
        if value.is_empty() {
            self.add_missing(self.store.tree_entry(signed).key, (hash, length), from);
        } else {
            self.store_blob(hash, value);
        }
    }

    /// Persists a blob whose hash has been verified.
    pub(super) fn store_blob(&mut self, hash: ValueHash, value: &Bytes) {
        if self.blobs.stored.insert(blob_id(&hash)) {
            self.persist(storage_key(&hash), value.clone());
        }
        self.blobs.remove_missing(&hash);
    }

    /// Schedules the fetch of a missing blob. If too many are already tracked, sets a flag to
    /// rescan the store for missing blobs later.
    fn add_missing(&mut self, entry: TreeKey, blob: BlobRef, source: Option<LinkId>) {
        if self.blobs.missing.len() >= MAX_MISSING {
            if !self.blobs.missing_overflowed {
                self.blobs.scan_from = Some(entry);
            }
            self.blobs.missing_overflowed = true;
        } else if let Entry::Vacant(vacant) = self.blobs.missing.entry(blob) {
            vacant.insert(MissingBlob {
                entry,
                source,
                peers_tried: 0,
                failed_rounds: 0,
                retry_at: None,
            });
            self.blobs.ready.push_back(blob);
        }
    }

    /// Counts `count` store changes that may have left a blob unreferenced, and garbage-collects
    /// blobs once enough have accumulated.
    pub(super) fn note_orphan_candidates(&mut self, count: usize) {
        if self.blobs.stored.is_empty() {
            return;
        }
        self.blobs.maybe_orphaned += count;
        // A sweep visits every entry. This threshold keeps the amortised cost per change constant.
        if self.blobs.maybe_orphaned > 64 + (self.blobs.stored.len() / 2).max(self.store.len() / 32)
        {
            self.sweep_blobs();
        }
    }

    /// Deletes stored blobs that no entry refers to, and schedules the fetch of missing ones.
    pub(super) fn sweep_blobs(&mut self) {
        self.blobs.maybe_orphaned = 0;
        self.blobs.missing_overflowed = false;
        let mut orphans = self.blobs.stored.clone();
        let mut tree_keys: Vec<TreeKey> = self.store.tree().iter().map(|entry| entry.key).collect();
        let first = tree_keys.partition_point(|tree_key| Some(*tree_key) < self.blobs.scan_from);
        tree_keys.rotate_left(first);
        for tree_key in tree_keys {
            let Some(signed) = self.store.signed_entry(&tree_key) else {
                continue;
            };
            let Some((hash, length)) = blob_ref(&signed).filter(|_| self.store.wants_blob(&signed))
            else {
                continue;
            };
            orphans.remove(&blob_id(&hash));
            if !self.blobs.has(&hash) {
                self.add_missing(tree_key, (hash, length), None);
            }
        }
        for id in orphans {
            self.blobs.stored.remove(&id);
            self.persist(storage::item_key(BLOB_PREFIX, &id), Bytes::new());
        }
    }

    /// Requests missing blobs from those neighbours that have not reached the limit on outstanding
    /// blob requests.
    pub(super) fn request_missing_blobs(&mut self) {
        let is_exhausted = |missing: &MissingBlob| {
            missing.retry_at.is_some() && missing.failed_rounds >= MAX_FAILED_ROUNDS
        };
        if self.blobs.missing_overflowed && self.blobs.missing.values().all(is_exhausted) {
            // Rotate to the untracked blobs, so that references to non-existent blobs cannot starve
            // real ones.
            self.blobs.missing.clear();
            self.sweep_blobs();
        }
        for _ in 0..self.blobs.ready.len() {
            let Some(blob) = self.blobs.ready.pop_front() else {
                break;
            };
            let (hash, length) = blob;
            let Some(missing) = self.blobs.missing.get_mut(&blob) else {
                continue;
            };
            // Skip neighbours that have requested this blob themselves.
            let candidates = self
                .peers
                .iter()
                .filter(|(_, peer)| peer.summary.is_some() && !peer.transfers.peer_wants(&hash));
            let mut candidates: Vec<LinkId> = candidates.map(|(link, _)| *link).collect();
            candidates.sort_by_key(|link| Some(*link) != missing.source);
            let Some(link) = candidates.get(missing.peers_tried).copied() else {
                // All neighbours have been tried.
                let backoff = FETCH_BACKOFF
                    .saturating_mul(1 << missing.failed_rounds.min(10))
                    .min(MAX_FETCH_BACKOFF);
                missing.retry_at = Some(self.now.instant + backoff);
                missing.peers_tried = 0;
                missing.failed_rounds += 1;
                self.fail_fetch(blob);
                continue;
            };
            let entry = missing.entry;
            let Some(peer) = self.peers.get_mut(&link) else {
                continue;
            };
            if !peer.transfers.can_request(length) || peer.transfers.is_requested(&hash) {
                self.blobs.ready.push_back(blob);
                continue;
            }
            peer.transfers.requested.push_back(blob);
            peer.transfers
                .deadline
                .get_or_insert(self.now.instant + BLOB_TIMEOUT);
            self.send(link, DataMessage::BlobRequest { entry, value: hash });
        }
    }

    /// Reports that fetching a blob failed at every neighbour, both to the application and to the
    /// neighbours that asked this bot for the blob.
    fn fail_fetch(&mut self, blob: BlobRef) {
        let hash = blob.0;
        let stored = self
            .blobs
            .missing
            .get(&blob)
            .and_then(|missing| self.store.signed_entry(&missing.entry));
        let is_wanted = stored.is_some_and(|signed| {
            blob_ref(&signed) == Some(blob) && self.store.wants_blob(&signed)
        });
        if !is_wanted {
            self.blobs.missing.remove(&blob);
        }
        if self.blobs.awaited.remove(&hash) {
            self.notify(DataEvent::Blob { hash, value: None });
        }
        let mut requesters = Vec::new();
        for (link, peer) in &mut self.peers {
            let transfers = &mut peer.transfers;
            if transfers.peer_wants(&hash) {
                transfers
                    .inbound_requests
                    .retain(|request| request.hash != hash);
                requesters.push(*link);
            }
        }
        for link in requesters {
            self.send_blob_absent(link, hash);
        }
    }

    /// Sends an empty fragment, which means that this bot cannot supply the blob.
    fn send_blob_absent(&mut self, link: LinkId, hash: ValueHash) {
        self.send(
            link,
            DataMessage::BlobFragment {
                value: hash,
                offset: 0,
                bytes: Bytes::new(),
            },
        );
    }

    /// Handles a received fragment of a blob that this bot requested from a neighbour.
    pub(super) fn handle_blob_fragment(
        &mut self,
        link: LinkId,
        hash: ValueHash,
        offset: u32,
        fragment: &Bytes,
    ) -> Result<(), DataMessageError> {
        let Some(transfers) = self.peers.get_mut(&link).map(|peer| &mut peer.transfers) else {
            return Ok(());
        };
        let Some(index) = transfers
            .requested
            .iter()
            .position(|(requested, _)| *requested == hash)
        else {
            //
            trace!(
                ?link,
                ?hash,
                "dropping fragment of a blob that was not requested"
            );
            return Ok(());
        };
        let requested = transfers.requested[index];
        let length = requested.1 as usize;
        if fragment.is_empty() {
            transfers.complete_request(index, self.now.instant);
            self.try_next_peer(requested);
            return Ok(());
        }
        if offset == 0 {
            // a sender that could restart a blob could evade the timeout forever.
            if transfers.incoming.is_some() {
                debug!(
                    ?link,
                    ?hash,
                    "rejecting blob fragment: the previous blob is incomplete"
                );
                return Err(DataMessageError::Malformed);
            }
            transfers.incoming = Some((hash, BytesMut::new()));
        }
        let partial = transfers
            .incoming
            .as_mut()
            .filter(|(other, bytes)| *other == hash && bytes.len() == offset as usize);
        // Ignore the remainder of a transfer that has timed out.
        let Some((_, bytes)) = partial else {
            trace!(
                ?link,
                ?hash,
                offset,
                "dropping blob fragment that continues no transfer"
            );
            return Ok(());
        };
        // fragments must have the maximum length, so a sender cannot trickle a blob byte by
        // byte.
        if fragment.len() != MAX_PAYLOAD_LEN.min(length - bytes.len()) {
            debug!(
                ?link,
                ?hash,
                len = fragment.len(),
                "rejecting blob fragment of wrong length"
            );
            return Err(DataMessageError::Malformed);
        }
        bytes.extend_from_slice(fragment);
        if bytes.len() < length {
            transfers.deadline = Some(self.now.instant + BLOB_TIMEOUT);
            return Ok(());
        }
        let value = core::mem::take(bytes).freeze();
        transfers.complete_request(index, self.now.instant);
        if *blake3::hash(&value).as_bytes() != hash.0 {
            debug!(?link, ?hash, "rejecting blob that does not match its hash");
            self.try_next_peer(requested);
            return Err(DataMessageError::InvalidSignature);
        }
        self.complete_fetch(hash, &value);
        Ok(())
    }

    /// Stores a fetched blob if an entry needs it, and delivers it to the application and to
    /// requesting neighbours.
    fn complete_fetch(&mut self, hash: ValueHash, value: &Bytes) {
        let signed_entries: Vec<SignedEntry> = self
            .blobs
            .remove_missing(&hash)
            .iter()
            .filter_map(|entry| self.store.signed_entry(entry))
            .collect();
        if signed_entries
            .iter()
            .any(|signed| self.store.wants_blob(signed))
        {
            self.store_blob(hash, value);
        }
        self.deliver_blob(hash, value);
    }

    /// Passes a blob to the application if it is waiting, and queues it for each neighbour that
    /// requested it.
    fn deliver_blob(&mut self, hash: ValueHash, value: &Bytes) {
        if self.blobs.awaited.remove(&hash) {
            self.notify(DataEvent::Blob {
                hash,
                value: Some(value.clone()),
            });
        }
        let mut wrong_length = Vec::new();
        for (link, peer) in &mut self.peers {
            let transfers = &mut peer.transfers;
            let Some(request) = transfers
                .inbound_requests
                .iter()
                .find(|request| request.hash == hash)
            else {
                continue;
            };
            if request.length as usize != value.len() {
                // The requested entry declares a false length, so no blob can match it.
                wrong_length.push(*link);
            } else if transfers.can_send(value.len()) {
                transfers.outgoing.push_back((hash, value.clone()));
            } else {
                continue;
            }
            transfers
                .inbound_requests
                .retain(|request| request.hash != hash);
        }
        for link in wrong_length {
            self.send_blob_absent(link, hash);
        }
    }

    /// Queues a missing blob to be requested from the next neighbour.
    fn try_next_peer(&mut self, blob: BlobRef) {
        if let Some(missing) = self.blobs.missing.get_mut(&blob) {
            missing.peers_tried += 1;
            self.blobs.ready.push_back(blob);
        }
    }

    /// Times out overdue transfers, and retries the blobs whose backoff has ended.
    pub(super) fn handle_blob_timeouts(&mut self) {
        let now = self.now.instant;
        let (mut timed_out, mut absent) = (Vec::new(), Vec::new());
        for (link, peer) in &mut self.peers {
            let transfers = &mut peer.transfers;
            if transfers.deadline.is_some_and(|deadline| deadline <= now) {
                debug!(?link, "blob requests timed out");
                transfers.deadline = None;
                transfers.incoming = None;
                timed_out.extend(transfers.requested.drain(..));
            }
            transfers.inbound_requests.retain_mut(|request| {
                if request.deadline > now {
                    return true;
                }
                request.deadline = now + BLOB_TIMEOUT;
                let is_stored = self.blobs.has(&request.hash);
                if !is_stored {
                    absent.push((*link, request.hash));
                }
                is_stored
            });
        }
        for blob in timed_out {
            self.try_next_peer(blob);
        }
        for (link, hash) in absent {
            self.send_blob_absent(link, hash);
        }
        for (blob, missing) in &mut self.blobs.missing {
            if missing.retry_at.is_some_and(|retry_at| retry_at <= now) {
                missing.retry_at = None;
                self.blobs.ready.push_back(*blob);
            }
        }
    }

    /// Ends the backoff of all missing blobs, because a new neighbour may have them.
    pub(super) fn retry_missing_blobs(&mut self) {
        for (blob, missing) in &mut self.blobs.missing {
            if missing.retry_at.take().is_some() {
                missing.failed_rounds = 0;
                self.blobs.ready.push_back(*blob);
            }
        }
    }

    /// Moves the outstanding blob requests of a closed link to other neighbours.
    pub(super) fn reassign_requests(&mut self, transfers: BlobTransfers) {
        for blob in transfers.requested {
            self.try_next_peer(blob);
        }
    }

    /// Marks a locally written blob as sent to a neighbour if `message` carries its last byte.
    pub(super) fn update_pending_blobs(&mut self, message: &DataMessage) {
        if self.blobs.pending.is_empty() {
            return;
        }
        let sent = match message {
            DataMessage::BlobFragment {
                value,
                offset,
                bytes,
            } if !bytes.is_empty() => Some((
                *value,
                offset.saturating_add(u32::try_from(bytes.len()).unwrap_or(u32::MAX)),
            )),
            DataMessage::Entry { signed, value } if !value.is_empty() => {
                SignedEntry::decode(signed.clone())
                    .ok()
                    .as_ref()
                    .and_then(blob_ref)
            }
            _ => None,
        };
        if let Some(blob) = sent {
            self.blobs.pending.remove(&blob);
        }
    }

    // ---- Serving blobs ----

    /// Handles a neighbour's request for a blob.
    pub(super) fn handle_blob_request(&mut self, link: LinkId, entry: TreeKey, hash: ValueHash) {
        let blob = self
            .store
            .signed_entry(&entry)
            .and_then(|signed| blob_ref(&signed))
            .filter(|(blob_hash, _)| *blob_hash == hash);
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let Some((_, length)) =
            blob.filter(|_| peer.transfers.inbound_requests.len() < MAX_INBOUND_REQUESTS)
        else {
            self.send_blob_absent(link, hash);
            return;
        };
        if !peer.transfers.peer_wants(&hash) {
            peer.transfers.inbound_requests.push(InboundRequest {
                hash,
                length,
                deadline: self.now.instant + BLOB_TIMEOUT,
            });
        }
        if !self.blobs.has(&hash) {
            self.add_missing(entry, (hash, length), None);
        }
    }

    /// Asks the host to read from storage the blobs that neighbours have requested, as far as their
    /// send queues have room.
    pub(super) fn load_requested_blobs(&mut self) {
        let mut to_load = Vec::new();
        for peer in self.peers.values() {
            let mut total_length = 0;
            for request in &peer.transfers.inbound_requests {
                if !self.blobs.has(&request.hash) {
                    continue;
                }
                total_length += request.length as usize;
                if !peer.transfers.can_send(total_length) {
                    break;
                }
                to_load.push(request.hash);
            }
        }
        for hash in &to_load {
            self.load_from_storage(hash);
        }
    }

    fn load_from_storage(&mut self, hash: &ValueHash) {
        let key = storage_key(hash);
        if self.blobs.loading.insert(key.clone()) {
            self.outbox.push_back(DataAction::LoadBlob { key });
        }
    }

    /// Verifies a blob that the host has read from storage, and passes it to the application or the
    /// neighbours that requested it.
    pub(super) fn accept_loaded_blob(&mut self, key: &Bytes, value: Option<Bytes>) {
        if !self.blobs.loading.remove(key) {
            return;
        }
        let Some(id) = parse_storage_key(key) else {
            return;
        };
        let value = value.filter(|value| blake3::hash(value).as_bytes().first_chunk() == Some(&id));
        if let Some(value) = value {
            self.deliver_blob(ValueHash(*blake3::hash(&value).as_bytes()), &value);
        } else {
            // The item is missing or corrupted, so fetch the blob again.
            debug!(?key, "stored blob is missing or corrupted");
            self.blobs.stored.remove(&id);
            self.sweep_blobs();
        }
    }

    /// Loads or fetches a blob for the application, which receives it as [`DataEvent::Blob`].
    pub(super) fn load_for_application(&mut self, hash: ValueHash) {
        if self.blobs.has(&hash) {
            self.blobs.awaited.insert(hash);
            self.load_from_storage(&hash);
            return;
        }
        if self.blobs.missing_of(&hash).next().is_none() {
            self.notify(DataEvent::Blob { hash, value: None });
            return;
        }
        self.blobs.awaited.insert(hash);
        // A request from the application skips the backoff.
        let mut backed_off = Vec::new();
        for (blob, missing) in self.blobs.missing_of(&hash) {
            if missing.retry_at.take().is_some() {
                backed_off.push(*blob);
            }
        }
        self.blobs.ready.extend(backed_off);
    }
}
