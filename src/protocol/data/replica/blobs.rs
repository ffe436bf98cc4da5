//! Long values, which travel apart from their headers: fetched from neighbours, and stored by the host under their hash.
//!
//! A neighbour that does not have a value either asks its own neighbours for it, so that a bot behind one that ignores a namespace
//! gets what it needs.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::message::{DataMessage, MAX_PAYLOAD_LEN};
use super::{DataAction, DataEvent, DataMessageError, Replica};
use crate::ids::LinkId;
use crate::protocol::data::sync::SyncStore;
use crate::protocol::data::{SignedEntry, TreeKey, Value, ValueHash};
use crate::storage;
use crate::time::Instant;

/// How the names of the records of values begin.
pub(super) const BLOB_PREFIX: &str = "data/value/";
/// Bytes of the hash that name a record: nobody finds two values for one name, and it fits a key.
const BLOB_ID_LEN: usize = 24;

/// Values that are asked of one neighbour at a time: enough to fill a line, and few enough that another gets its turn.
const MAX_REQUESTED_BLOBS: usize = 16;
/// Bytes of them: two of the longest.
const MAX_REQUESTED_BYTES: usize = 128 * 1024;
/// Values that a neighbour may ask for at a time, twice as many as an honest one does.
const MAX_INBOUND_REQUESTS: usize = 2 * MAX_REQUESTED_BLOBS;
/// Bytes of values that are in memory for one neighbour: all that an honest one asks for, or it would wait for the next event here.
const MAX_OUTGOING_BYTES: usize = 2 * MAX_REQUESTED_BYTES;
/// Values that are missing and known by name; for more the store is searched again.
const MAX_MISSING: usize = 4_096;
/// How long a neighbour may take for the next part: the slowest link that is kept sends one in this time.
const BLOB_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an own long value is counted until somebody has it: who has one already does not ask for it.
const PENDING_BLOB_TIMEOUT: Duration = Duration::from_secs(30);
/// After so many rounds in which all neighbours were asked, others that are missing get their turn: half a minute.
const MAX_FAILED_ROUNDS: u32 = 3;
/// How long a value that nobody has is not asked for again; at most [`MAX_PAUSE`], doubled each time.
const FETCH_BACKOFF: Duration = Duration::from_secs(5);
const MAX_FETCH_BACKOFF: Duration = Duration::from_secs(120);

type BlobId = [u8; BLOB_ID_LEN];

fn blob_id(hash: &ValueHash) -> BlobId {
    *hash.0.first_chunk().expect("32 is more than 24")
}

pub(super) fn storage_key(hash: &ValueHash) -> Bytes {
    storage::item_key(BLOB_PREFIX, &blob_id(hash))
}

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

/// The value of a header that stands outside of it.
pub(super) fn blob_ref(signed: &SignedEntry) -> Option<(ValueHash, u32)> {
    blob_ref_of(&signed.value()?)
}

pub(super) const fn blob_ref_of(value: &Value) -> Option<(ValueHash, u32)> {
    match value {
        Value::Inline(_) => None,
        Value::Blob { length, hash } => Some((*hash, *length)),
    }
}

/// A value as its header names it. Two headers may say different lengths of one hash: at most one of them is true.
type BlobRef = (ValueHash, u32);

#[derive(Debug)]
struct MissingBlob {
    entry: TreeKey,
    /// Who has it for sure.
    source: Option<LinkId>,
    /// How many neighbours were asked in vain since it was last tried.
    peers_tried: usize,
    failed_rounds: u32,
    /// Whether it is in [`BlobIndex::ready`], or asked for, or waits for this moment.
    retry_at: Option<Instant>,
}

/// What this bot has of values, and what it lacks.
#[derive(Debug, Default)]
pub(super) struct BlobIndex {
    stored: BTreeSet<BlobId>,
    missing: BTreeMap<BlobRef, MissingBlob>,
    /// Those that may be asked for now.
    ready: VecDeque<BlobRef>,
    /// Whether more are missing than are in the list.
    missing_overflowed: bool,
    /// From where on the store is searched for them.
    scan_from: Option<TreeKey>,
    /// Records that may be of no use any more, since the last sweep.
    maybe_orphaned: usize,
    /// Long values that the owner put, and nobody else has, and when.
    pending: BTreeMap<BlobRef, Instant>,
    /// When those that do not count any more are forgotten.
    prune_pending_at: Instant,
    /// What the owner waits for.
    awaited: BTreeSet<ValueHash>,
    /// Records that the host was asked for.
    loading: BTreeSet<Bytes>,
}

impl BlobIndex {
    /// Notes a record of a value; false for any other.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let id = parse_storage_key(key).filter(|_| !value.is_empty());
        id.is_some_and(|id| self.stored.insert(id) || key.starts_with(BLOB_PREFIX.as_bytes()))
    }

    pub(super) fn has(&self, hash: &ValueHash) -> bool {
        self.stored.contains(&blob_id(hash))
    }

    /// How many are still to come, of those known by name.
    pub(super) fn missing(&self) -> usize {
        self.missing.len()
    }

    /// What is missing under one hash.
    fn missing_of(
        &mut self,
        hash: &ValueHash,
    ) -> impl Iterator<Item = (&BlobRef, &mut MissingBlob)> {
        self.missing.range_mut((*hash, 0)..=(*hash, u32::MAX))
    }

    /// Forgets that a value is missing; gives the entries that wanted it.
    fn remove_missing(&mut self, hash: &ValueHash) -> Vec<TreeKey> {
        let blobs: Vec<BlobRef> = self.missing_of(hash).map(|(blobs, _)| *blobs).collect();
        blobs
            .iter()
            .filter_map(|blobs| self.missing.remove(blobs))
            .map(|missing| missing.entry)
            .collect()
    }

    /// Notes a long value that only this bot has.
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

    /// When a value may be asked for again.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.missing
            .values()
            .filter_map(|missing| missing.retry_at)
            .min()
    }
}

/// Values on their way from and to one neighbour.
#[derive(Debug, Default)]
pub(super) struct BlobTransfers {
    /// Asked of it, with their lengths; in the order of the questions.
    requested: VecDeque<BlobRef>,
    /// What came of one of them.
    incoming: Option<(ValueHash, BytesMut)>,
    /// When its next part is late.
    deadline: Option<Instant>,
    inbound_requests: Vec<InboundRequest>,
    /// What it is being sent, and how much of the first one it has.
    outgoing: VecDeque<(ValueHash, Bytes)>,
    sent: usize,
}

/// A value that a neighbour wants.
#[derive(Clone, Copy, Debug)]
struct InboundRequest {
    hash: ValueHash,
    length: u32,
    /// When it is told that nobody has it.
    deadline: Instant,
}

impl BlobTransfers {
    pub(super) fn has_next(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The next part for it.
    pub(super) fn next(&mut self) -> Option<DataMessage> {
        let (value, bytes) = self.outgoing.front()?.clone();
        let (offset, outcome) = (self.sent, bytes.len().min(self.sent + MAX_PAYLOAD_LEN));
        self.sent = outcome;
        if outcome == bytes.len() {
            self.outgoing.pop_front();
            self.sent = 0;
        }
        Some(DataMessage::BlobFragment {
            value,
            offset: u32::try_from(offset).unwrap_or(u32::MAX),
            bytes: bytes.slice(offset..outcome),
        })
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.deadline
            .into_iter()
            .chain(self.inbound_requests.iter().map(|request| request.deadline))
            .min()
    }

    /// A question has its answer; the next one is waited for.
    fn complete_request(&mut self, index: usize, now: Instant) {
        let closed = self.requested.remove(index).map(|(hash, _)| hash);
        self.incoming.take_if(|(hash, _)| Some(*hash) == closed);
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

    /// Whether a value of this length may be sent now.
    fn can_send(&self, length: usize) -> bool {
        let bytes: usize = self.outgoing.iter().map(|(_, bytes)| bytes.len()).sum();
        bytes + length <= MAX_OUTGOING_BYTES
    }

    /// Whether a value of this length may be asked for now.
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
    // ---- what this bot lacks ----

    /// A header is here: its value came with it, or is to be fetched.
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

    /// Keeps a value whose hash was checked.
    pub(super) fn store_blob(&mut self, hash: ValueHash, value: &Bytes) {
        if self.blobs.stored.insert(blob_id(&hash)) {
            self.persist(storage_key(&hash), value.clone());
        }
        self.blobs.remove_missing(&hash);
    }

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

    /// An entry was replaced or is gone: its value's record may be of no use any more.
    pub(super) fn note_orphan_candidates(&mut self, count: usize) {
        if self.blobs.stored.is_empty() {
            return;
        }
        self.blobs.maybe_orphaned += count;
        // A sweep looks at every entry: it is to cost a few looks for each change, however many there are.
        if self.blobs.maybe_orphaned > 64 + (self.blobs.stored.len() / 2).max(self.store.len() / 32)
        {
            self.sweep_blobs();
        }
    }

    /// Drops the records of values that no entry has any more, and finds those that are missing.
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

    /// Asks neighbours for what is missing, as far as they have room.
    pub(super) fn request_missing_blobs(&mut self) {
        let is_exhausted = |missing: &MissingBlob| {
            missing.retry_at.is_some() && missing.failed_rounds >= MAX_FAILED_ROUNDS
        };
        if self.blobs.missing_overflowed && self.blobs.missing.values().all(is_exhausted) {
            // Others get their turn: whoever names values that nobody has keeps nobody from those that are there.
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
            // Who wants it does not have it.
            let candidates = self
                .peers
                .iter()
                .filter(|(_, peer)| peer.summary.is_some() && !peer.transfers.peer_wants(&hash));
            let mut candidates: Vec<LinkId> = candidates.map(|(link, _)| *link).collect();
            candidates.sort_by_key(|link| Some(*link) != missing.source);
            let Some(link) = candidates.get(missing.peers_tried).copied() else {
                // Everybody was asked.
                let backoff = FETCH_BACKOFF
                    .saturating_mul(1 << missing.failed_rounds.min(10))
                    .min(MAX_FETCH_BACKOFF);
                missing.retry_at = Some(self.now.instant + backoff);
                (missing.peers_tried, missing.failed_rounds) = (0, missing.failed_rounds + 1);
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

    /// Nobody who is linked has it now.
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
        let requesters = self.peers.iter_mut().filter_map(|(link, peer)| {
            let before = peer.transfers.inbound_requests.len();
            peer.transfers
                .inbound_requests
                .retain(|request| request.hash != hash);
            (peer.transfers.inbound_requests.len() < before).then_some(*link)
        });
        requesters
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|link| self.send_blob_absent(link, hash));
    }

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

    /// A part of a value that was asked for.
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
            // Whoever could begin again and again would never be late.
            if transfers.incoming.is_some() {
                return Err(DataMessageError::Malformed);
            }
            transfers.incoming = Some((hash, BytesMut::new()));
        }
        let partial = transfers
            .incoming
            .as_mut()
            .filter(|(other, bytes)| *other == hash && bytes.len() == offset as usize);
        // The rest of one that was given up.
        let Some((_, bytes)) = partial else {
            return Ok(());
        };
        // Parts are as long as they can be: nobody is kept waiting byte by byte.
        if fragment.len() != MAX_PAYLOAD_LEN.min(length - bytes.len()) {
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
            self.try_next_peer(requested);
            return Err(DataMessageError::InvalidSignature);
        }
        self.complete_fetch(hash, &value);
        Ok(())
    }

    /// A value is here: for the disk, for the owner, for neighbours.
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
                // The entry that it asks for lies about the length: there is no such value.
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
        wrong_length
            .into_iter()
            .for_each(|link| self.send_blob_absent(link, hash));
    }

    /// This neighbour did not bring it.
    fn try_next_peer(&mut self, blob: BlobRef) {
        if let Some(missing) = self.blobs.missing.get_mut(&blob) {
            missing.peers_tried += 1;
            self.blobs.ready.push_back(blob);
        }
    }

    /// Does what is due: late neighbours are not waited for, and what nobody had is asked for again.
    pub(super) fn handle_blob_timeouts(&mut self) {
        let now = self.now.instant;
        let (mut timed_out, mut absent) = (Vec::new(), Vec::new());
        for (link, peer) in &mut self.peers {
            let transfers = &mut peer.transfers;
            if transfers.deadline.is_some_and(|deadline| deadline <= now) {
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
        timed_out
            .into_iter()
            .for_each(|blob| self.try_next_peer(blob));
        absent
            .into_iter()
            .for_each(|(link, hash)| self.send_blob_absent(link, hash));
        for (blob, missing) in &mut self.blobs.missing {
            if missing.retry_at.is_some_and(|retry_at| retry_at <= now) {
                missing.retry_at = None;
                self.blobs.ready.push_back(*blob);
            }
        }
    }

    /// Somebody new is here, who may have what nobody had.
    pub(super) fn retry_missing_blobs(&mut self) {
        for (blob, missing) in &mut self.blobs.missing {
            if missing.retry_at.take().is_some() {
                missing.failed_rounds = 0;
                self.blobs.ready.push_back(*blob);
            }
        }
    }

    /// What a neighbour was asked for is asked of another one.
    pub(super) fn reassign_requests(&mut self, transfers: BlobTransfers) {
        transfers
            .requested
            .into_iter()
            .for_each(|blob| self.try_next_peer(blob));
    }

    /// Something leaves for a neighbour: perhaps the end of a value that only this bot had.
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
        sent.and_then(|sent| self.blobs.pending.remove(&sent));
    }

    // ---- what others lack ----

    /// A neighbour asks for a value.
    pub(super) fn handle_blob_request(&mut self, link: LinkId, entry: TreeKey, hash: ValueHash) {
        let blob = self
            .store
            .signed_entry(&entry)
            .and_then(|signed| blob_ref(&signed))
            .filter(|(blob, _)| *blob == hash);
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let Some((_, length)) =
            blob.filter(|_| peer.transfers.inbound_requests.len() < MAX_INBOUND_REQUESTS)
        else {
            return self.send_blob_absent(link, hash);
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

    /// Loads what neighbours want and may be sent now.
    pub(super) fn load_requested_blobs(&mut self) {
        let request = self.peers.values().flat_map(|peer| {
            let mut length = 0;
            let is_stored = |request: &&InboundRequest| self.blobs.has(&request.hash);
            peer.transfers
                .inbound_requests
                .iter()
                .filter(is_stored)
                .take_while(move |request| {
                    length += request.length as usize;
                    peer.transfers.can_send(length)
                })
        });
        let request: Vec<ValueHash> = request.map(|request| request.hash).collect();
        request.iter().for_each(|hash| self.load_from_storage(hash));
    }

    fn load_from_storage(&mut self, hash: &ValueHash) {
        let key = storage_key(hash);
        if self.blobs.loading.insert(key.clone()) {
            self.outbox.push_back(DataAction::LoadBlob { key });
        }
    }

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
            // The record is damaged: what was in it comes from a neighbour.
            self.blobs.stored.remove(&id);
            self.sweep_blobs();
        }
    }

    /// The owner wants a value.
    pub(super) fn load_for_application(&mut self, hash: ValueHash) {
        if self.blobs.has(&hash) {
            self.blobs.awaited.insert(hash);
            return self.load_from_storage(&hash);
        }
        if self.blobs.missing_of(&hash).next().is_none() {
            return self.notify(DataEvent::Blob { hash, value: None });
        }
        self.blobs.awaited.insert(hash);
        // The owner does not wait for the next try.
        let backed_off = self
            .blobs
            .missing_of(&hash)
            .filter_map(|(blob, missing)| missing.retry_at.take().map(|_| *blob));
        let backed_off: Vec<BlobRef> = backed_off.collect();
        self.blobs.ready.extend(backed_off);
    }
}
