//! Replication state for each neighbour: the send queues, a rate limit on the work that the
//! neighbour causes, and the neighbour's last known Merkle root.

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;

use super::DataMessageError;
use super::blobs::{BlobFetcher, BlobServer};
use super::message::DataMessage;
use super::push::{Outgoing, PushQueue};
use super::receive::EntryOrigin;
use super::root_query::RootSummary;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::protocol::data::sync::RequestKind;
use crate::protocol::data::{Root, TreeKey};
use crate::protocol::writes::AfterWrite;
use crate::time::Instant;
use crate::util::token_bucket::{Rate, TokenBucket};

/// Rate limit on the work that one neighbour may cause, separately for its sync sessions and for
/// its other messages: 2,000 entries per second, with a burst of ten seconds' worth. Verifying that
/// many signatures takes about a tenth of a core.
const PEER_WORK_RATE: Rate = Rate {
    per_second: 2_000,
    burst: 20_000,
};
/// Tokens deducted from a neighbour's rate limit for responding to one of its sync requests.
const RESPONSE_COST: u32 = 4;
/// Maximum total size in bytes of a neighbour's queued uploads. The initiator waits for
/// responses, which wait for its earlier uploads, so it rarely gets this far ahead.
const MAX_QUEUED_UPLOAD_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of a neighbour's queued uploads.
const MAX_QUEUED_UPLOADS: usize = 1_024;
/// Time without sync traffic after which a neighbour is assumed to have finished its session.
const SESSION_IDLE_TIME: Duration = Duration::from_secs(2);
/// Maximum number of control messages queued for one neighbour, enough for the Merkle root queries
/// and reports of 1,000 bots that start at once. Further messages are dropped.
const MAX_CONTROL_MESSAGES: usize = 2_048;
/// Size in bytes of the unsent sync responses for a neighbour at which this bot stops serving that
/// neighbour's requests. Two responses of maximum size fit.
const MAX_RESPONSE_BACKLOG: usize = 32 * 1024;
/// Maximum number of a neighbour's queued sync requests, twice what an honest initiator has
/// outstanding.
const MAX_QUEUED_REQUESTS: usize = 128;

/// A queued control message of data replication: any message other than a pushed entry, a sync
/// response or a blob transfer.
///
/// It is ordered among the pushed entries, so that a root is never sent before the entries that it
/// covers.
#[derive(Debug)]
struct ControlMessage {
    after_cursor: u64,
    message: DataMessage,
}

/// A neighbour's request to compare a subtree, which has not been served yet.
#[derive(Debug)]
struct QueuedRequest {
    request: Bytes,
    kind: RequestKind,
    /// Number of uploads that arrived before this request, and must be merged before it is served.
    after_uploads: u64,
}

/// The data replication state that this bot keeps for one neighbour.
#[derive(Debug)]
pub(super) struct DataPeer {
    pub(super) id: BotId,
    /// The position of the next entry to send to this neighbour in the shared [`PushQueue`].
    pub(super) cursor: u64,
    control: AfterWrite<ControlMessage>,
    requests: VecDeque<QueuedRequest>,
    /// The neighbour's uploads that have not been merged yet.
    uploads: VecDeque<Bytes>,
    upload_bytes: usize,
    /// Number of uploads that have been taken from `uploads`.
    merged_uploads: u64,
    responses: AfterWrite<Bytes>,
    response_bytes: usize,
    /// Time until which the neighbour's sync requests wait because it has exceeded its rate limit.
    throttled_until: Option<Instant>,
    /// Rate limit on the neighbour's sync requests and uploaded entries.
    sync_bucket: TokenBucket,
    pub(super) fetcher: BlobFetcher,
    pub(super) server: BlobServer,
    /// A protocol violation by the neighbour that has not been reported to the caller yet.
    pub(super) violation: Option<DataMessageError>,
    /// The send queue that the round-robin scheduler served last: 0 for entries and control
    /// messages, 1 for sync responses, 2 for blobs.
    round_robin: u8,
    /// `true` if the host has been notified that this link has messages to send, and has not
    /// drained them yet.
    host_notified: bool,
    pub(super) work_bucket: TokenBucket,
    /// The Merkle root and replica state that the neighbour last announced.
    pub(super) summary: Option<RootSummary>,
    /// When to start a sync session with the neighbour because its Merkle root differs.
    pub(super) sync_at: Option<Instant>,
    /// Start time of the last sync session that this bot initiated with the neighbour.
    pub(super) last_session_at: Option<Instant>,
    /// When the neighbour last showed that it is running, or about to run, a sync session with this
    /// bot.
    pub(super) served_at: Option<Instant>,
    /// Time since which the neighbour's Merkle root has differed from the local one.
    pub(super) diverged_since: Option<Instant>,
    /// `true` once the application has been notified that this neighbour's Merkle root persistently
    /// differs from the local one.
    pub(super) divergence_reported: bool,
    /// `true` if the neighbour has announced a quota that differs from the local one.
    pub(super) has_other_quota: bool,
    /// Number of consecutive sync sessions with the neighbour that neither delivered entries nor
    /// made the two replicas equal.
    pub(super) unproductive_sessions: u32,
    /// Number of consecutive sync sessions with the neighbour that were aborted.
    pub(super) aborted_sessions: u32,
    /// Merkle tree key of the first entry from this neighbour that the local store did not accept,
    /// counting from the start of the latest sync session.
    pub(super) first_rejected: Option<TreeKey>,
    /// The Merkle root that this bot last announced to the neighbour.
    pub(super) announced_root: Option<Root>,
}

impl DataPeer {
    pub(super) fn new(id: BotId, cursor: u64, now: Instant) -> Self {
        Self {
            id,
            cursor,
            control: AfterWrite::default(),
            requests: VecDeque::new(),
            responses: AfterWrite::default(),
            response_bytes: 0,
            throttled_until: None,
            uploads: VecDeque::new(),
            upload_bytes: 0,
            merged_uploads: 0,
            sync_bucket: TokenBucket::new(PEER_WORK_RATE, now),
            fetcher: BlobFetcher::default(),
            server: BlobServer::default(),
            violation: None,
            round_robin: 0,
            host_notified: false,
            work_bucket: TokenBucket::new(PEER_WORK_RATE, now),
            summary: None,
            sync_at: None,
            last_session_at: None,
            served_at: None,
            diverged_since: None,
            divergence_reported: false,
            has_other_quota: false,
            unproductive_sessions: 0,
            aborted_sessions: 0,
            first_rejected: None,
            announced_root: None,
        }
    }

    /// Queues a control message, to be sent after the pushed entries before position `after_cursor`
    /// and once the storage write `needs_write` is durable.
    ///
    /// A STATUS replaces any STATUS that is still queued.
    pub(super) fn enqueue(&mut self, message: DataMessage, after_cursor: u64, needs_write: u64) {
        if matches!(message, DataMessage::Status(_)) {
            self.control
                .retain(|queued| !matches!(queued.message, DataMessage::Status(_)));
        }
        if self.control.len() < MAX_CONTROL_MESSAGES {
            self.control.push(
                needs_write,
                ControlMessage {
                    after_cursor,
                    message,
                },
            );
        } else {
            debug!(peer = %self.id, "dropping outgoing data message: queue is full");
        }
    }

    /// Returns `true` if sync requests of this bot are still queued.
    pub(super) fn has_unsent_requests(&self) -> bool {
        self.control
            .iter()
            .any(|queued| matches!(queued.message, DataMessage::SyncRequest(_)))
    }

    /// Removes the unsent sync requests queued for this neighbour, so that requests from successive
    /// sync sessions do not accumulate.
    pub(super) fn clear_unsent_requests(&mut self) {
        self.control
            .retain(|queued| !matches!(queued.message, DataMessage::SyncRequest(_)));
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
    fn has_ready_request(&self) -> bool {
        self.requests.front().is_some_and(|queued| {
            let is_complete = self.fetcher.count(EntryOrigin::Upload) == 0;
            queued.after_uploads <= self.merged_uploads
                && (is_complete || queued.kind != RequestKind::CompareTree)
        })
    }

    /// Returns `true` if the neighbour's sync requests must wait for its rate limit.
    fn is_throttled(&mut self, now: Instant) -> bool {
        self.throttled_until = self.sync_bucket.consume(now, 0);
        self.throttled_until.is_some()
    }

    /// Pops the next sync request to serve, unless it has to wait, the neighbour is throttled, or
    /// too many responses are queued.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Bytes> {
        if !self.has_ready_request()
            || self.is_throttled(now)
            || self.response_bytes >= MAX_RESPONSE_BACKLOG
        {
            return None;
        }
        self.sync_bucket.consume(now, RESPONSE_COST);
        self.requests.pop_front().map(|queued| queued.request)
    }

    /// Returns `true` if uploads from the neighbour are queued.
    pub(super) fn has_uploads(&self) -> bool {
        !self.uploads.is_empty()
    }

    /// Pops the next upload to merge, unless the neighbour is throttled, has violated the protocol,
    /// or has too many entries waiting for their blobs.
    pub(super) fn next_upload(&mut self, now: Instant) -> Option<Bytes> {
        if self.violation.is_some() || self.fetcher.is_congested() || self.is_throttled(now) {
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

    /// Returns when the neighbour's rate limit next allows its queued sync requests to be handled.
    ///
    /// Returns `None` if there are none, or if they are waiting for something else.
    pub(super) fn unthrottle_at(&self, now: Instant) -> Option<Instant> {
        let has_request = self.has_ready_request() && !self.host_notified;
        self.throttled_until
            .filter(|until| has_request || (self.has_uploads() && *until > now))
    }

    /// Returns `true` if the neighbour appears to be running a sync session with this bot.
    pub(super) fn is_being_served(&self, now: Instant) -> bool {
        self.served_at
            .is_some_and(|at| now.since(at) < SESSION_IDLE_TIME)
    }

    pub(super) fn enqueue_response(&mut self, response: Bytes, needs_write: u64) {
        self.response_bytes += response.len();
        self.responses.push(needs_write, response);
    }

    /// Returns `true` if a message is ready for this neighbour and the host has not been notified
    /// of that yet.
    pub(super) fn should_notify_host(
        &mut self,
        link: LinkId,
        push_queue: &PushQueue,
        durable: u64,
        now: Instant,
    ) -> bool {
        if self.host_notified {
            return false;
        }
        let mut cursor = self.cursor;
        let has_entry = push_queue.next(&mut cursor, link, durable) != Outgoing::Idle;
        let has_control = self
            .control
            .peek(durable)
            .is_some_and(|queued| queued.after_cursor <= cursor);
        let has_response = self.responses.peek(durable).is_some();
        let has_request =
            self.has_ready_request() && self.throttled_until.is_none_or(|until| until <= now);
        let has_blobs = self.fetcher.has_next() || self.server.has_next();
        self.host_notified = has_entry || has_control || has_response || has_request || has_blobs;
        self.host_notified
    }

    /// Returns the next replication message for this neighbour, taking turns among pushed entries
    /// and control messages, sync responses, and blob requests and fragments.
    pub(super) fn next(&mut self, link: LinkId, push_queue: &PushQueue, durable: u64) -> Outgoing {
        for _ in 0..3 {
            self.round_robin = (self.round_robin + 1) % 3;
            let next = match self.round_robin {
                0 => self.next_in_order(link, push_queue, durable),
                1 => self
                    .next_response(durable)
                    .map_or(Outgoing::Idle, Outgoing::Message),
                _ => self
                    .fetcher
                    .next()
                    .or_else(|| self.server.next())
                    .map_or(Outgoing::Idle, Outgoing::Message),
            };
            if next != Outgoing::Idle {
                return next;
            }
        }
        self.host_notified = false;
        Outgoing::Idle
    }

    fn next_response(&mut self, durable: u64) -> Option<DataMessage> {
        let response = self.responses.pop(durable)?;
        self.response_bytes -= response.len();
        Some(DataMessage::SyncResponse(response))
    }

    /// Returns the next pushed entry or control message, in the order in which they were queued
    ///
    fn next_in_order(&mut self, link: LinkId, push_queue: &PushQueue, durable: u64) -> Outgoing {
        let is_control_next = |control: &AfterWrite<ControlMessage>, cursor| {
            let first = control.iter().next();
            first.is_some_and(|queued| queued.after_cursor <= cursor)
        };
        if !is_control_next(&self.control, self.cursor) {
            let next = push_queue.next(&mut self.cursor, link, durable);
            if next != Outgoing::Idle {
                return next;
            }
        }
        if is_control_next(&self.control, self.cursor)
            && let Some(queued) = self.control.pop(durable)
        {
            return Outgoing::Message(queued.message);
        }
        Outgoing::Idle
    }
}
