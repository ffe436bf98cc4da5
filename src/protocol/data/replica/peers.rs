//! The state of each neighbour: what waits for it, and what is known of it.

use alloc::collections::VecDeque;

use bytes::Bytes;

use super::blobs::BlobTransfers;
use super::message::DataMessage;
use super::push::{Outgoing, PushQueue};
use super::root_query::RootSummary;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::{Root, TreeKey};
use crate::time::Instant;
use crate::util::token_bucket::{Rate, TokenBucket};

/// Work that a neighbour may cause: 2,000 entries a second, a tenth of a core for their signatures; a burst of ten seconds.
const PEER_WORK_RATE: Rate = Rate {
    per_second: 2_000,
    burst: 20_000,
};
/// What answering a question costs of it.
const RESPONSE_COST: u32 = 4;
/// Entries that a neighbour may give beyond that: those on their way when its questions begin to wait.
const MAX_UPLOAD_DEBT: u64 = 10_000;
/// Messages but for entries, answers and values that wait for a neighbour: the polls and claims of a thousand bots that start
/// at once. What does not fit is lost.
const MAX_CONTROL_MESSAGES: usize = 2_048;
/// Bytes of answers that wait for a neighbour, above which its next question waits too: two of the longest.
const MAX_RESPONSE_BACKLOG: usize = 32 * 1024;
/// Questions of a neighbour that wait: twice as many as an honest one has open.
const MAX_QUEUED_REQUESTS: usize = 128;

/// Something to say, in its place among the entries: whoever hears of a root has been sent what it is made of.
#[derive(Debug)]
struct ControlMessage {
    after_cursor: u64,
    needs_write: u64,
    message: DataMessage,
}

/// A neighbour.
#[derive(Debug)]
pub(super) struct DataPeer {
    pub(super) id: BotId,
    /// Its place among the entries that go to everybody.
    pub(super) cursor: u64,
    control: VecDeque<ControlMessage>,
    requests: VecDeque<Bytes>,
    responses: VecDeque<(u64, Bytes)>,
    response_bytes: usize,
    /// Until when its questions wait, as it caused too much work.
    throttled_until: Option<Instant>,
    pub(super) transfers: BlobTransfers,
    /// Whose turn it is: entries and what is said, answers, values.
    round_robin: u8,
    /// Whether the host knows that there is something.
    host_notified: bool,
    pub(super) work_bucket: TokenBucket,
    /// Where its data stand, as it said last.
    pub(super) summary: Option<RootSummary>,
    /// When to compare with it, as it said that it has something else.
    pub(super) sync_at: Option<Instant>,
    /// When that was done last.
    pub(super) last_session_at: Option<Instant>,
    /// When it asked last in a comparison of its own.
    pub(super) last_request_at: Option<Instant>,
    /// Since when it has something else.
    pub(super) diverged_since: Option<Instant>,
    /// Whether the owner knows.
    pub(super) divergence_reported: bool,
    /// Comparisons in a row that brought nothing and no agreement.
    pub(super) unproductive_sessions: u32,
    /// Comparisons with it in a row that failed.
    pub(super) aborted_sessions: u32,
    /// The first entry that it showed last and that was not taken.
    pub(super) first_rejected: Option<TreeKey>,
    /// The root that it was told last.
    pub(super) announced_root: Option<Root>,
}

impl DataPeer {
    pub(super) fn new(id: BotId, cursor: u64, now: Instant) -> Self {
        Self {
            id,
            cursor,
            control: VecDeque::new(),
            requests: VecDeque::new(),
            responses: VecDeque::new(),
            response_bytes: 0,
            throttled_until: None,
            transfers: BlobTransfers::default(),
            round_robin: 0,
            host_notified: false,
            work_bucket: TokenBucket::new(PEER_WORK_RATE, now),
            summary: None,
            sync_at: None,
            last_session_at: None,
            last_request_at: None,
            diverged_since: None,
            divergence_reported: false,
            unproductive_sessions: 0,
            aborted_sessions: 0,
            first_rejected: None,
            announced_root: None,
        }
    }

    /// Queues a message behind all entries that are there now.
    pub(super) fn enqueue(&mut self, message: DataMessage, after_cursor: u64, needs_write: u64) {
        if matches!(message, DataMessage::Status(_)) {
            self.control
                .retain(|queued| !matches!(queued.message, DataMessage::Status(_)));
        }
        if self.control.len() < MAX_CONTROL_MESSAGES {
            self.control.push_back(ControlMessage {
                after_cursor,
                needs_write,
                message,
            });
        }
    }

    /// Whether questions of this bot wait to be sent.
    pub(super) fn has_unsent_requests(&self) -> bool {
        self.control
            .iter()
            .any(|queued| matches!(queued.message, DataMessage::SyncRequest(_)))
    }

    /// Drops them, so that those of one comparison after the other do not pile up.
    pub(super) fn clear_unsent_requests(&mut self) {
        self.control
            .retain(|queued| !matches!(queued.message, DataMessage::SyncRequest(_)));
    }

    /// Queues a question of the neighbour, unless there are too many.
    pub(super) fn enqueue_request(&mut self, request: Bytes) -> bool {
        let has_room = self.requests.len() < MAX_QUEUED_REQUESTS;
        if has_room {
            self.requests.push_back(request);
        }
        has_room
    }

    /// The question to answer now. They wait while the neighbour causes too much work.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Bytes> {
        self.throttled_until = self.work_bucket.consume(now, 0);
        if self.throttled_until.is_some() || self.response_bytes >= MAX_RESPONSE_BACKLOG {
            return None;
        }
        let request = self.requests.pop_front()?;
        self.work_bucket.consume(now, RESPONSE_COST);
        Some(request)
    }

    /// When a question can be answered that waits now. Where the link is full, room for it is waited for instead.
    pub(super) fn unthrottle_at(&self) -> Option<Instant> {
        self.throttled_until
            .filter(|_| !self.requests.is_empty() && !self.host_notified)
    }

    /// Whether it may give so many entries.
    pub(super) fn charge_upload(&mut self, now: Instant, entries: usize) -> bool {
        self.work_bucket
            .consume(now, u32::try_from(entries).unwrap_or(u32::MAX));
        self.work_bucket.debt() <= MAX_UPLOAD_DEBT
    }

    pub(super) fn enqueue_response(&mut self, response: Bytes, needs_write: u64) {
        self.response_bytes += response.len();
        self.responses.push_back((needs_write, response));
    }

    /// Whether the host is to be told that there is something.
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
        self.host_notified = push_queue.next(&mut cursor, link, durable) != Outgoing::Idle
            || self.control.front().is_some_and(|queued| {
                queued.after_cursor <= cursor && queued.needs_write <= durable
            })
            || self
                .responses
                .front()
                .is_some_and(|(needs_write, _)| *needs_write <= durable)
            || !self.requests.is_empty() && self.throttled_until.is_none_or(|until| until <= now)
            || self.transfers.has_next();
        self.host_notified
    }

    /// The next message for it.
    pub(super) fn next(&mut self, link: LinkId, push_queue: &PushQueue, durable: u64) -> Outgoing {
        for _ in 0..3 {
            self.round_robin = (self.round_robin + 1) % 3;
            let next = match self.round_robin {
                0 => self.next_in_order(link, push_queue, durable),
                1 => self
                    .next_response(durable)
                    .map_or(Outgoing::Idle, Outgoing::Message),
                _ => self
                    .transfers
                    .next()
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
        self.responses
            .front()
            .filter(|(needs_write, _)| *needs_write <= durable)?;
        let (_, response) = self.responses.pop_front()?;
        self.response_bytes -= response.len();
        Some(DataMessage::SyncResponse(response))
    }

    fn next_in_order(&mut self, link: LinkId, push_queue: &PushQueue, durable: u64) -> Outgoing {
        if self
            .control
            .front()
            .is_none_or(|queued| queued.after_cursor > self.cursor)
        {
            let next = push_queue.next(&mut self.cursor, link, durable);
            if next != Outgoing::Idle {
                return next;
            }
        }
        let is_ready = self.control.front().is_some_and(|queued| {
            queued.after_cursor <= self.cursor && queued.needs_write <= durable
        });
        let queued = if is_ready {
            self.control.pop_front()
        } else {
            None
        };
        queued.map_or(Outgoing::Idle, |queued| Outgoing::Message(queued.message))
    }
}
