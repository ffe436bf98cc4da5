//! The sync session that this bot initiates: its queue of responses and its time limits (R-8,
//! D-14). [`sync`](crate::protocol::data::sync) implements the reconciliation itself.
//!
//! Both sides apply backpressure instead of dropping messages. The initiator sends a
//! request only after it has handled a response, so leaving a request or a response queued pauses
//! the session.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::DataMessageError;
use super::events::DataEvent;
use super::pace::Pace;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::protocol::data::sync::{
    Initiator, MAX_DIFF_ESTIMATE, SyncOutcome, SyncProgress, SyncStore,
};
use crate::protocol::data::{EntryStore, EntryVersion, SignedEntry};
use crate::time::Instant;

/// A sync session is aborted if the responder sends no response for this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit of a sync session while this bot is waiting to sync with another neighbour, before
/// extensions for progress. It allows many round trips on a slow link.
const CONTENDED_SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Silence after which a sync session that has delivered entries makes way for another neighbour.
/// That one's session must begin before `ready` gives up on the download, after 10 s.
const CONTENDED_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit of a sync session while no other neighbour is waiting, before extensions for
/// progress. It keeps a deliberately slow peer from blocking synchronisation.
const SESSION_TIMEOUT: Duration = Duration::from_secs(600);
/// Time added to a sync session's deadline for each byte of an accepted entry and its blob. A
/// session that delivers 100 kB/s thus makes way only for a neighbour that has the data too.
const TIME_PER_BYTE: Duration = Duration::from_micros(10);
/// Maximum time by which progress extends a sync session's time limit (D-14). A Byzantine responder
/// can sign any number of entries. An honest one delivers the rest in the next session.
const MAX_EXTENSION: Duration = Duration::from_secs(600);
/// Maximum number of queued sync responses, twice the number of requests that can be outstanding.
const MAX_QUEUED_RESPONSES: usize = 128;
/// Number of surplus local entries up to which the first request of a session is sized for them. A
/// greater surplus is probably out of date, because the neighbour is fetching the entries itself.
const MAX_TRUSTED_SURPLUS: u64 = 64;
/// Number of received entries between two [`DataEvent::Progress`] events.
const PROGRESS_EVENT_INTERVAL: u64 = 1_000;

/// The sync session that this bot has initiated. There is at most one at a time.
#[derive(Debug)]
pub(super) struct SyncSession {
    peer: BotId,
    link: LinkId,
    initiator: Initiator,
    /// Responses that have not been handled yet, because earlier entries wait for their blobs or
    /// for storage.
    responses: VecDeque<Bytes>,
    /// The outcome that the initiator has reported. The session ends once all its blobs have
    /// arrived.
    outcome: Option<SyncOutcome>,
    started_at: Instant,
    /// Time by which the session's progress has extended its time limit.
    extension: Duration,
    last_activity: Instant,
    pace: Pace,
    /// Set once the session only waits for its outstanding responses, in order to make way.
    drain_until: Option<Instant>,
    /// `true` if the local store did not accept an entry from this sync session, in which case the
    /// two replicas still differ when the session completes.
    has_rejected: bool,
    /// The latest `since` among the future entries that the local store has refused.
    refused_until: Option<EntryVersion>,
    reported_progress: u64,
}

impl SyncSession {
    /// Starts a session with a neighbour that has announced `remote_entries`, and returns it with
    /// its first requests, which ask for about `window` bytes.
    pub(super) fn start(
        now: Instant,
        link: LinkId,
        peer: BotId,
        remote_entries: Option<u64>,
        window: u64,
        round_trip: Duration,
        store: &mut EntryStore,
    ) -> (Self, Vec<Bytes>) {
        // The first sketch is sized for the difference of the entry counts. Without an announced
        // count, or with a large local surplus, the estimate is 0, which selects the shortest
        // sketch.
        let local = store.len() as u64;
        let remote = remote_entries.unwrap_or(local);
        let diff_estimate = if local.saturating_sub(remote) > MAX_TRUSTED_SURPLUS {
            0
        } else {
            remote.abs_diff(local)
        };

        // The announced count is only a claim.
        let diff_estimate = diff_estimate.min(MAX_DIFF_ESTIMATE.into()) as u32;

        let mut initiator = Initiator::default();
        let mut requests = Vec::new();
        initiator.set_window(window);
        initiator.start(store, diff_estimate, &mut requests);

        let session = Self {
            peer,
            link,
            initiator,
            responses: VecDeque::new(),
            outcome: None,
            started_at: now,
            extension: Duration::ZERO,
            last_activity: now,
            pace: Pace::new(round_trip, remote.saturating_sub(local)),
            drain_until: None,
            has_rejected: false,
            refused_until: None,
            reported_progress: 0,
        };
        (session, requests)
    }

    pub(super) const fn peer(&self) -> BotId {
        self.peer
    }

    pub(super) const fn started_at(&self) -> Instant {
        self.started_at
    }

    pub(super) const fn link(&self) -> LinkId {
        self.link
    }

    pub(super) const fn accepted(&self) -> u64 {
        self.pace.accepted()
    }

    pub(super) const fn pace(&self) -> &Pace {
        &self.pace
    }

    /// Returns the number of local entries that the latest comparison of the whole trees states.
    pub(super) fn stated_count(&self) -> u32 {
        self.initiator.stated_count()
    }

    /// Returns the session's time limit: `base` plus the extensions for progress.
    fn deadline(&self, base: Duration) -> Instant {
        self.started_at + base + self.extension.min(MAX_EXTENSION)
    }

    /// Returns the time limit that applies while another neighbour is waiting.
    fn contended_deadline(&self) -> Instant {
        let deadline = self.deadline(CONTENDED_SESSION_TIMEOUT);
        self.silent_at().map_or(deadline, |at| at.min(deadline))
    }

    /// Returns when a responder that has delivered entries may have frozen, unless it sends more.
    pub(super) fn silent_at(&self) -> Option<Instant> {
        (self.accepted() > 0).then(|| self.last_activity + CONTENDED_RESPONSE_TIMEOUT)
    }

    fn expires_at(&self) -> Instant {
        self.deadline(SESSION_TIMEOUT)
            .min(self.last_activity + RESPONSE_TIMEOUT)
    }

    /// Returns the next time at which the session may end. The shorter limits apply only if another
    /// neighbour is waiting, so each needs one wake-up to check that.
    pub(super) fn wake_at(&self, now: Instant) -> Instant {
        let limits = [
            Some(self.contended_deadline()),
            self.silent_at(),
            self.pace.turn_ends_at(),
            self.drain_until,
        ];
        let ahead = limits.into_iter().flatten().filter(|at| *at > now);
        ahead.fold(self.expires_at(), Instant::min)
    }

    /// Stops requesting, so that the session can make way without wasting the responses that are
    /// under way. It waits for them no longer than for a silent responder.
    pub(super) fn drain(&mut self, now: Instant) {
        self.initiator.pause();
        self.drain_until
            .get_or_insert(now + CONTENDED_RESPONSE_TIMEOUT);
    }

    /// Returns `true` if the session has stopped requesting, and has nothing more to wait for.
    pub(super) fn is_drained(&self, now: Instant) -> bool {
        self.drain_until
            .is_some_and(|until| until <= now || self.initiator.is_drained())
    }

    /// Returns `true` if the responder is silent or too slow (D-14). `is_contended` says whether
    /// this bot is waiting to sync with another neighbour.
    pub(super) fn is_expired(&self, now: Instant, is_contended: bool) -> bool {
        self.expires_at() <= now || (is_contended && self.contended_deadline() <= now)
    }

    /// Restarts the response timeout.
    pub(super) fn touch(&mut self, now: Instant) {
        self.last_activity = self.last_activity.max(now);
    }

    pub(super) fn enqueue_response(
        &mut self,
        now: Instant,
        response: Bytes,
    ) -> Result<(), DataMessageError> {
        self.touch(now);
        if self.responses.len() >= MAX_QUEUED_RESPONSES {
            debug!(link = ?self.link, "dropping sync response: queue is full");
            return Err(DataMessageError::Dropped);
        }
        self.responses.push_back(response);
        Ok(())
    }

    /// Returns the outcome once the initiator has handled its last response.
    pub(super) fn outcome(&self) -> Option<SyncOutcome> {
        match self.outcome? {
            // a session counts as a match only if every entry was accepted.
            SyncOutcome::Converged if self.has_rejected => Some(SyncOutcome::Diverged),
            outcome => Some(outcome),
        }
    }

    /// Pops the next response to handle, unless it has to wait for the entries of earlier responses
    /// that still lack their blobs.
    pub(super) fn next_response(&mut self, awaits_blobs: bool) -> Option<Bytes> {
        // After the last outstanding response, the initiator compares the whole trees. Entries that
        // wait for blobs are not in the local tree yet, and would be fetched again.
        if awaits_blobs && !self.initiator.has_other_requests() {
            return None;
        }
        self.responses.pop_front()
    }

    /// Verifies a response, and returns its entries and the requests that follow from it. With
    /// those, the outstanding requests ask for about `window` bytes.
    pub(super) fn handle_response(
        &mut self,
        store: &mut impl SyncStore,
        response: &Bytes,
        window: u64,
    ) -> Result<(SyncProgress, Vec<Bytes>), DataMessageError> {
        self.initiator.set_window(window);
        let mut requests = Vec::new();
        let progress = self
            .initiator
            .handle_response(store, response, &mut requests)
            .map_err(|_| DataMessageError::Malformed)?;
        self.outcome = progress.outcome;
        self.pace.set_estimate(progress.expected);
        Ok((progress, requests))
    }

    /// Returns an event for `progress`, if enough entries have arrived since the last one.
    pub(super) fn progress_event(&mut self, progress: &SyncProgress) -> Option<DataEvent> {
        if progress.outcome.is_some()
            || progress.done < self.reported_progress + PROGRESS_EVENT_INTERVAL
        {
            return None;
        }
        self.reported_progress = progress.done;
        Some(DataEvent::Progress {
            done: progress.done,
            expected: progress.expected,
        })
    }

    pub(super) fn on_entry_accepted(&mut self, now: Instant, signed: &SignedEntry) {
        self.touch(now);
        self.pace.on_entry_accepted(now);
        let blob_length = signed.blob().map_or(0, |blob| blob.length);
        self.extension += TIME_PER_BYTE * (signed.bytes().len() as u32 + blob_length);
    }

    pub(super) const fn on_entry_rejected(&mut self) {
        self.has_rejected = true;
    }

    pub(super) fn on_future_entry(&mut self, signed: &SignedEntry) {
        self.refused_until = self.refused_until.max(Some(signed.since()));
    }

    pub(super) const fn refused_until(&self) -> Option<EntryVersion> {
        self.refused_until
    }

    /// Ends the session if another pass over the tree would fetch its future entries again.
    pub(super) fn on_pass_complete(&mut self) {
        if self.refused_until.is_some() {
            self.outcome.get_or_insert(SyncOutcome::Diverged);
        }
    }
}
