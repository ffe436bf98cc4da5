//! The work that a neighbour asks of this bot: its queued sync requests and uploads, and
//! the rate limits on them and on its other messages.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::DataMessageError;
use super::flushes::Flushes;
use super::message::DataMessage;
use super::receive::EntryOrigin;
use crate::identity::BotId;
use crate::protocol::data::SignedEntry;
use crate::protocol::data::sync::{self, RequestKind};
use crate::time::Instant;
use crate::util::token_bucket::{Rate, TokenBucket};

/// Rate limit on the work that one neighbour may cause outside sync sessions: 2,000 entries per
/// second, with a burst of ten seconds' worth. Verifying that many signatures takes about a tenth
/// of a core.
const PEER_WORK_RATE: Rate = Rate {
    per_second: 2_000,
    burst: 20_000,
};
/// Rate limit on the work that one neighbour's sync sessions may cause. The burst covers a bulk
/// write of the default quota. A neighbour that pulls such a write makes over 10,000 comparisons.
const SYNC_WORK_RATE: Rate = Rate {
    burst: 100_000,
    ..PEER_WORK_RATE
};
/// Tokens deducted from a neighbour's rate limit for responding to one of its sync requests.
const RESPONSE_COST: u32 = 4;
/// Tokens deducted for a pushed GC marker that is dropped as early (E-9.3). Recognising one can take
/// a search through its author's entries.
const EARLY_MARKER_COST: u32 = 32;
/// Maximum total size in bytes of a neighbour's queued uploads. The initiator waits for
/// responses, which wait for its earlier uploads, so it rarely gets this far ahead.
const MAX_QUEUED_UPLOAD_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of a neighbour's queued uploads.
const MAX_QUEUED_UPLOADS: usize = 1_024;
/// Maximum number of a neighbour's queued sync requests, twice what an honest initiator has
/// outstanding.
const MAX_QUEUED_REQUESTS: usize = 128;

/// A neighbour's request to compare a subtree, which has not been served yet.
#[derive(Debug)]
struct QueuedRequest {
    request: Bytes,
    kind: RequestKind,
    /// Number of uploads that arrived before this request, and must be merged before it is served.
    after_uploads: u64,
}

#[derive(Debug)]
pub(super) struct NeighbourRequests {
    pub(super) flushes: Flushes,
    /// The number of this bot's latest root query from before the link opened.
    pub(super) earlier_query: u64,
    requests: VecDeque<QueuedRequest>,
    uploads: VecDeque<Bytes>,
    upload_bytes: usize,
    /// Number of uploads that have been taken from `uploads`.
    merged_uploads: u64,
    /// The GC markers from sync sessions that wait for the other entries, by author (E-9.3).
    markers: BTreeMap<BotId, (SignedEntry, EntryOrigin)>,
    /// Rate limit on the sync requests and uploaded entries.
    sync_bucket: TokenBucket,
    /// When `sync_bucket` has tokens again, if it has run out.
    throttled_until: Option<Instant>,
    /// Rate limit on all other messages.
    work_bucket: TokenBucket,
    /// A protocol violation that has not been reported to the caller yet.
    violation: Option<DataMessageError>,
}

impl NeighbourRequests {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            flushes: Flushes::default(),
            earlier_query: 0,
            requests: VecDeque::new(),
            uploads: VecDeque::new(),
            upload_bytes: 0,
            merged_uploads: 0,
            markers: BTreeMap::new(),
            sync_bucket: TokenBucket::new(SYNC_WORK_RATE, now),
            throttled_until: None,
            work_bucket: TokenBucket::new(PEER_WORK_RATE, now),
            violation: None,
        }
    }

    /// Charges `message` to the rate limit. Returns `false` if it must be dropped.
    pub(super) fn admit(&mut self, now: Instant, message: &DataMessage) -> bool {
        // The unit is the verification of one signature.
        let cost = match message {
            // This bot asked for the responses and blobs. Requests wait in bounded queues instead
            // of being dropped.
            DataMessage::SyncResponse(_)
            | DataMessage::Blobs(_)
            | DataMessage::BlobRequest(_)
            | DataMessage::SyncRequest(_) => 0,
            DataMessage::Entry { .. } | DataMessage::RootReport(_) => 1,
            // A STATUS makes this bot compute a root. The others are as rare.
            DataMessage::Status(_)
            | DataMessage::Backlog(_)
            | DataMessage::Mute { .. }
            | DataMessage::Quota(_) => 4,
            // A query is also flooded, and gets a signed report.
            DataMessage::RootQuery(_) => 10,
        };

        // The bucket may go into debt, and messages are dropped until that is repaid. Consuming 0
        // tokens only checks for debt.
        if cost > 0 && self.work_bucket.consume(now, 0).is_some() {
            return false;
        }
        self.work_bucket.consume(now, cost);
        true
    }

    /// Remembers a protocol violation that was found in data which the neighbour sent earlier.
    pub(super) fn blame(&mut self, error: DataMessageError) {
        if matches!(
            error,
            DataMessageError::InvalidSignature | DataMessageError::Malformed
        ) {
            self.violation.get_or_insert(error);
        }
    }

    pub(super) const fn take_violation(&mut self) -> Option<DataMessageError> {
        self.violation.take()
    }

    /// Queues a sync request from the neighbour. Returns `false` if the queue is full.
    pub(super) fn enqueue_request(&mut self, request: Bytes, kind: RequestKind) -> bool {
        if kind == RequestKind::Upload {
            if self.uploads.len() >= MAX_QUEUED_UPLOADS
                || self.upload_bytes + request.len() > MAX_QUEUED_UPLOAD_BYTES
            {
                return false;
            }
            self.upload_bytes += request.len();
            self.uploads.push_back(request);
        } else {
            if self.requests.len() >= MAX_QUEUED_REQUESTS {
                return false;
            }
            let after_uploads = self.merged_uploads + self.uploads.len() as u64;
            self.requests.push_back(QueuedRequest {
                request,
                kind,
                after_uploads,
            });
        }
        true
    }

    /// Returns `true` if the next queued request does not have to wait for earlier uploads.
    ///
    /// `is_fetching` says whether this bot is still fetching entries or blobs from the neighbour.
    fn has_ready_request(&self, is_fetching: bool) -> bool {
        self.requests.front().is_some_and(|queued| {
            let follows_uploads = queued.after_uploads <= self.merged_uploads;
            // Those entries are not in the tree yet, so a comparison of the whole trees would find
            // them missing again.
            let is_premature = is_fetching && queued.kind == RequestKind::CompareTree;
            follows_uploads && !is_premature
        })
    }

    /// Returns the neighbour's number of entries, if its next request compares the whole trees.
    pub(super) fn stated_count(&self) -> Option<u32> {
        let next = self.requests.front()?;
        (next.kind == RequestKind::CompareTree).then(|| sync::stated_count(&next.request))?
    }

    /// Returns `true` if a request waits neither for uploads nor for the rate limit.
    pub(super) fn can_respond(&self, now: Instant, is_fetching: bool) -> bool {
        self.has_ready_request(is_fetching) && self.throttled_until.is_none_or(|until| until <= now)
    }

    /// Returns `true` if the neighbour's sync requests must wait for its rate limit.
    fn is_throttled(&mut self, now: Instant) -> bool {
        self.throttled_until = self.sync_bucket.consume(now, 0);
        self.throttled_until.is_some()
    }

    /// Pops the next sync request to serve, unless it has to wait. `has_room` says whether another
    /// response can be queued.
    pub(super) fn next_request(
        &mut self,
        now: Instant,
        is_fetching: bool,
        has_room: bool,
    ) -> Option<Bytes> {
        if !self.has_ready_request(is_fetching) || self.is_throttled(now) || !has_room {
            return None;
        }
        self.sync_bucket.consume(now, RESPONSE_COST);
        self.requests.pop_front().map(|queued| queued.request)
    }

    pub(super) fn holds_marker_of(&self, author: &BotId) -> bool {
        self.markers.contains_key(author)
    }

    /// Holds back a GC marker until its sync session has delivered the other entries.
    pub(super) fn hold_marker(&mut self, signed: SignedEntry, origin: EntryOrigin) {
        self.markers.insert(signed.author(), (signed, origin));
    }

    /// Removes and returns the held GC markers that arrived by way of `origin`.
    pub(super) fn take_markers(&mut self, origin: EntryOrigin) -> Vec<SignedEntry> {
        let all = core::mem::take(&mut self.markers).into_iter();
        let (taken, kept): (BTreeMap<_, _>, _) = all.partition(|(_, held)| held.1 == origin);
        self.markers = kept;
        taken.into_values().map(|(signed, _)| signed).collect()
    }

    pub(super) fn charge_early_marker(&mut self, now: Instant) {
        self.work_bucket.consume(now, EARLY_MARKER_COST);
    }

    /// Returns `true` if markers are held, and the comparison with which the neighbour confirms its
    /// uploads is the next request to be served (D-12).
    pub(super) fn has_finished_uploading(&self, is_fetching: bool) -> bool {
        let next = self.requests.front().map(|queued| queued.kind);
        !self.markers.is_empty()
            && next == Some(RequestKind::CompareTree)
            && self.has_ready_request(is_fetching)
    }

    pub(super) fn has_uploads(&self) -> bool {
        !self.uploads.is_empty()
    }

    /// Pops the next upload to merge, unless the neighbour is throttled or has violated the
    /// protocol.
    pub(super) fn next_upload(&mut self, now: Instant) -> Option<Bytes> {
        if self.violation.is_some() || self.is_throttled(now) {
            return None;
        }
        let upload = self.uploads.pop_front()?;
        self.upload_bytes -= upload.len();
        self.merged_uploads += 1;
        Some(upload)
    }

    /// Charges an upload of `entries` entries against the neighbour's rate limit.
    pub(super) fn charge_upload(&mut self, now: Instant, entries: usize) {
        self.sync_bucket
            .consume(now, u32::try_from(entries).unwrap_or(u32::MAX));
    }

    /// Returns when the rate limit next allows the queued requests and uploads to be handled, or
    /// `None` if there are none or they wait for something else.
    ///
    /// `is_signalled` says whether the caller is about to ask for this link's messages anyway.
    pub(super) fn unthrottle_at(
        &self,
        now: Instant,
        is_fetching: bool,
        is_signalled: bool,
    ) -> Option<Instant> {
        let until = self.throttled_until?;
        let has_request = self.has_ready_request(is_fetching) && !is_signalled;
        // Uploads that are still queued after the throttle has ended wait for blobs or for storage,
        // and not for a timer.
        let has_throttled_upload = self.has_uploads() && until > now;
        (has_request || has_throttled_upload).then_some(until)
    }
}
