//! Serving of blobs to neighbours.
//!
//! Requests wait in a queue of hashes. Blobs are read from storage only as fast as the link takes
//! them, so a slow neighbour costs little memory and loses no requests.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::BlobIndex;
use super::fetch::MAX_REQUESTED_BLOBS;
use crate::protocol::data::ValueHash;
use crate::protocol::data::entry::BlobRef;
use crate::protocol::data::replica::message::{
    BlobFragment, DataMessage, MAX_FRAGMENTS_PER_MESSAGE, MAX_PAYLOAD_LEN,
};

/// Maximum number of a neighbour's queued blob requests, twice what an honest neighbour
/// has outstanding.
const MAX_QUEUED_REQUESTS: usize = 2 * MAX_REQUESTED_BLOBS;
/// Size in bytes of the blobs held in memory for one neighbour at which no more are read ahead.
const READ_AHEAD_BYTES: usize = 256 * 1024;
/// Upper bound of the bytes that a fragment's hash, offset and CBOR framing add to a message.
const FRAGMENT_OVERHEAD: usize = 48;

/// One neighbour's requests for blobs, and the responses to them.
#[derive(Debug, Default)]
pub(in crate::protocol::data::replica) struct BlobServer {
    /// Requested blobs that have not been read from storage yet.
    requests: VecDeque<ValueHash>,
    /// Length of each requested blob that is being read from storage.
    loading: BTreeMap<ValueHash, usize>,
    /// Blobs that are ready to be sent. An empty one means that this bot does not have the blob.
    outgoing: VecDeque<(ValueHash, Bytes)>,
    /// Number of bytes of the first outgoing blob that have been sent.
    sent: usize,
    /// Total size in bytes of `loading` and `outgoing`.
    buffered: usize,
}

impl BlobServer {
    /// Queues requests for blobs. Returns `false` if they exceed the neighbour's window.
    pub(crate) fn enqueue(&mut self, hashes: Vec<ValueHash>) -> bool {
        let fits = self.requests.len() + hashes.len() <= MAX_QUEUED_REQUESTS;
        if fits {
            self.requests.extend(hashes);
        }
        fits
    }

    /// Returns the next requested blob to read from storage, or `None` if there is none or enough
    /// has been read ahead.
    pub(crate) fn next_to_load(&mut self, index: &BlobIndex) -> Option<BlobRef> {
        while self.buffered < READ_AHEAD_BYTES {
            let hash = self.requests.pop_front()?;
            let Some(blob) = index.get(&hash) else {
                // An empty fragment tells the neighbour that this bot lacks the blob.
                self.push(hash, Bytes::new());
                continue;
            };
            if self.loading.insert(hash, blob.length as usize).is_none() {
                self.buffered += blob.length as usize;
                return Some(blob);
            }
        }
        None
    }

    /// Queues the response for a blob that was read from storage, if the neighbour requested it.
    /// `value` is `None` if the read failed.
    pub(crate) fn handle_loaded(&mut self, hash: &ValueHash, value: Option<&Bytes>) {
        if let Some(length) = self.loading.remove(hash) {
            self.buffered -= length;
            self.push(*hash, value.cloned().unwrap_or_default());
        }
    }

    fn push(&mut self, hash: ValueHash, value: Bytes) {
        self.buffered += FRAGMENT_OVERHEAD + value.len();
        self.outgoing.push_back((hash, value));
    }

    /// Returns `true` if a fragment is ready to be sent.
    pub(crate) fn has_next(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns a message with as many fragments as fit, or `None` if no fragment is ready.
    pub(crate) fn next(&mut self) -> Option<DataMessage> {
        let mut fragments = Vec::new();
        // One fragment of the maximum length fills a message.
        let mut room = MAX_PAYLOAD_LEN + FRAGMENT_OVERHEAD;
        while fragments.len() < MAX_FRAGMENTS_PER_MESSAGE
            && let Some((hash, value)) = self.outgoing.front()
        {
            // The receiver rejects a short fragment unless it ends the blob. One that does
            // not fit therefore waits for the next message, and is not cut.
            let end = value.len().min(self.sent + MAX_PAYLOAD_LEN);
            let Some(rest) = room.checked_sub(FRAGMENT_OVERHEAD + end - self.sent) else {
                break;
            };
            room = rest;
            fragments.push(BlobFragment {
                hash: *hash,
                offset: self.sent as u32,
                bytes: value.slice(self.sent..end),
            });

            self.sent = end;
            if end == value.len() {
                self.buffered -= FRAGMENT_OVERHEAD + end;
                self.sent = 0;
                self.outgoing.pop_front();
            }
        }
        (!fragments.is_empty()).then_some(DataMessage::Blobs(fragments))
    }
}
