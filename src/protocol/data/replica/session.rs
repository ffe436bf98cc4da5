//! Runs sync sessions over links, as initiator and as responder.
//!
//! [`sync`] implements the reconciliation itself. This module chooses the neighbour, enforces
//! timeouts (D-14), and merges the received entries into the store.
//!
//! Both sides apply backpressure instead of dropping messages. The initiator sends a
//! request only after it has handled a response, so leaving a request or a response queued pauses
//! the session.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::events::DataEvent;
use super::message::DataMessage;
use super::peers::DataPeer;
use super::receive::EntryOrigin;
use super::{DataMessageError, Replica};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::SignedEntry;
use crate::protocol::data::sync::{self, ReceivedEntry, SyncInitiator, SyncOutcome, SyncProgress};
use crate::time::Instant;

/// A sync session is aborted if the responder sends no response for this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit of a sync session while this bot is waiting to sync with another neighbour, before
/// extensions for progress. It allows many round trips on a slow link.
const CONTENDED_SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit of a sync session while no other neighbour is waiting, before extensions for
/// progress. It keeps a deliberately slow peer from blocking synchronisation.
const SESSION_TIMEOUT: Duration = Duration::from_secs(600);
/// Time added to a sync session's deadline for each accepted entry. A long session must thus
/// deliver 50 entries (about 10 kB) per second.
const TIME_PER_ENTRY: Duration = Duration::from_millis(20);
/// Time added to a sync session's deadline for each byte of an accepted entry's blob, which
/// corresponds to 100 kB/s.
const TIME_PER_BLOB_BYTE: Duration = Duration::from_micros(10);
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
    pub(super) peer: BotId,
    link: LinkId,
    initiator: SyncInitiator,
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
    /// Number of entries from this sync session that the local store has accepted.
    accepted: u64,
    /// `true` if the local store did not accept an entry from this sync session, in which case the
    /// two replicas still differ when the session completes.
    pub(super) has_rejected: bool,
    reported_progress: u64,
}

impl SyncSession {
    /// Returns the session's time limit: `base` plus the extensions for progress.
    fn deadline(&self, base: Duration) -> Instant {
        self.started_at + base + self.extension.min(MAX_EXTENSION)
    }

    fn expires_at(&self) -> Instant {
        self.deadline(SESSION_TIMEOUT)
            .min(self.last_activity + RESPONSE_TIMEOUT)
    }

    pub(super) fn wake_at(&self, now: Instant) -> Instant {
        let contended_deadline = self.deadline(CONTENDED_SESSION_TIMEOUT);
        if contended_deadline > now {
            contended_deadline.min(self.expires_at())
        } else {
            self.expires_at()
        }
    }
}

impl Replica {
    /// Starts a sync session with the most promising neighbour that has not been tried in this
    /// synchronisation round.
    ///
    /// Returns `false` if there is no such neighbour.
    pub(super) fn sync_with_best_neighbour(&mut self) -> bool {
        let candidates = self.peers.iter().filter(|(_, peer)| {
            peer.summary.is_some()
                && !self.round.outcomes.contains_key(&peer.id)
                && !self.should_yield_to(peer)
        });
        let best = candidates.min_by_key(|(_, peer)| {
            let reported = self.round.report_of(&peer.id).or(peer.summary.as_ref());
            // Prefer the most widely reported root, because any peer can claim to have the newest
            // version.
            let rank = reported.map(|summary| {
                (
                    self.round.support(summary),
                    summary.is_synchronised,
                    summary.newest,
                )
            });
            (peer.aborted_sessions, core::cmp::Reverse(rank), peer.id)
        });
        let Some(link) = best.map(|(link, _)| *link) else {
            return false;
        };
        self.start_session(link);
        true
    }

    /// Starts a sync session with the neighbour on `link`.
    pub(super) fn start_session(&mut self, link: LinkId) {
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let (peer_id, now) = (peer.id, self.now.instant);
        peer.sync_at = None;
        peer.last_session_at = Some(now);
        peer.first_rejected = None;
        peer.clear_unsent_requests();
        let local = self.store.len() as u64;
        let remote = peer.summary.map_or(local, |summary| summary.entries);
        let diff_estimate = if local.saturating_sub(remote) > MAX_TRUSTED_SURPLUS {
            0
        } else {
            remote.abs_diff(local)
        };
        let (mut initiator, mut out) = (SyncInitiator::default(), Vec::new());
        initiator.start(
            &mut self.store,
            u32::try_from(diff_estimate).unwrap_or(u32::MAX),
            &mut out,
        );
        self.session = Some(SyncSession {
            peer: peer_id,
            link,
            initiator,
            responses: VecDeque::new(),
            outcome: None,
            started_at: now,
            extension: Duration::ZERO,
            last_activity: now,
            accepted: 0,
            has_rejected: false,
            reported_progress: 0,
        });
        self.send_sync_requests(link, out);
    }

    /// Updates the timers of the sync sessions on `link`, in both directions, after `message` was
    /// sent.
    pub(super) fn on_message_sent(&mut self, now: Instant, link: LinkId, message: &DataMessage) {
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        // A session's blobs can take long after its last request, but blobs alone are not a
        // session.
        let is_blobs = matches!(message, DataMessage::Blobs(_));
        if matches!(message, DataMessage::SyncResponse(_))
            || (is_blobs && peer.is_being_served(now))
        {
            peer.served_at = Some(now);
        }
        // The responder must not be blamed for time that requests spend in the local send queue, or
        // that it spends fetching the blobs of uploaded entries.
        if let Some(session) = self.session.as_mut().filter(|session| session.link == link)
            && (is_blobs
                || matches!(message, DataMessage::SyncRequest(_))
                || peer.has_unsent_requests())
        {
            session.last_activity = session.last_activity.max(now);
        }
    }

    /// Returns the sync session that this bot has initiated on `link`, if any.
    pub(super) fn session_on(&mut self, link: LinkId) -> Option<&mut SyncSession> {
        self.session.as_mut().filter(|session| session.link == link)
    }

    /// Restarts the response timeout of the sync session on `link`, because a requested blob
    /// fragment has arrived.
    pub(super) fn touch_session(&mut self, link: LinkId) {
        let now = self.now.instant;
        if let Some(session) = self.session_on(link) {
            session.last_activity = now;
        }
    }

    /// Accounts for an entry from a sync session on `link` that the store has accepted.
    pub(super) fn count_accepted(&mut self, link: LinkId, signed: &SignedEntry) {
        if let Some(session) = self.session_on(link) {
            session.accepted += 1;
            let blob_length = signed.blob().map_or(0, |blob| blob.length);
            session.extension += TIME_PER_ENTRY + TIME_PER_BLOB_BYTE * blob_length;
        }
        self.round.data_changed = true;
        // a neighbour should have pushed so old an entry, so this replica has missed updates.
        if signed.version() <= self.settled_version() {
            self.mark_unsynchronised();
        }
    }

    fn send_sync_requests(&mut self, link: LinkId, requests: Vec<Bytes>) {
        for request in requests {
            self.send(link, DataMessage::SyncRequest(request));
        }
    }

    /// Queues a sync response from the neighbour on `link`.
    pub(super) fn handle_sync_response(
        &mut self,
        link: LinkId,
        response: Bytes,
    ) -> Result<(), DataMessageError> {
        self.touch_session(link);
        // D-8: without a session on this link, the response belongs to one that has ended.
        let Some(session) = self.session_on(link) else {
            trace!(?link, "dropping sync response without a session");
            return Ok(());
        };
        if session.responses.len() >= MAX_QUEUED_RESPONSES {
            debug!(?link, "dropping sync response: queue is full");
            return Err(DataMessageError::Dropped);
        }
        session.responses.push_back(response);
        Ok(())
    }

    /// Handles the queued sync responses that need not wait, and ends the session once it has an
    /// outcome and all its blobs have arrived.
    pub(super) fn advance_session(&mut self) {
        let is_storage_behind = self.is_storage_behind();
        while let Some(session) = &mut self.session
            && let Some(peer) = self.peers.get(&session.link)
        {
            let (link, has_waiting) = (session.link, peer.fetcher.count(EntryOrigin::Session) > 0);
            match session.outcome {
                None => {}
                Some(_) if has_waiting => return,
                // a session counts as a match only if every entry was accepted.
                Some(SyncOutcome::Converged) if session.has_rejected => {
                    return self.finish_session(SyncOutcome::Diverged);
                }
                Some(outcome) => return self.finish_session(outcome),
            }
            // After the last response the initiator compares the whole trees, so the local one
            // must contain all entries of the earlier responses by then.
            let is_last = session.initiator.outstanding_requests() <= 1;
            if (is_last && has_waiting) || peer.fetcher.is_congested() || is_storage_behind {
                return;
            }
            let Some(response) = session.responses.pop_front() else {
                return;
            };
            let mut requests = Vec::new();
            let result =
                match session
                    .initiator
                    .handle_response(&mut self.store, &response, &mut requests)
                {
                    Ok(progress) => {
                        self.send_sync_requests(link, requests);
                        self.apply_progress(link, &progress)
                    }
                    Err(_) => Err(DataMessageError::Malformed),
                };
            if let Err(error) = result {
                debug!(?link, %error, "rejecting invalid sync response");
                self.blame(link, result);
                self.finish_session(SyncOutcome::Aborted);
            }
        }
    }

    /// Merges the entries from one sync response, and reports progress.
    fn apply_progress(
        &mut self,
        link: LinkId,
        progress: &SyncProgress,
    ) -> Result<(), DataMessageError> {
        self.merge_received(link, &progress.received, EntryOrigin::Session)?;
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        session.outcome = progress.outcome;
        if progress.outcome.is_none()
            && progress.done >= session.reported_progress + PROGRESS_EVENT_INTERVAL
        {
            session.reported_progress = progress.done;
            self.notify(DataEvent::Progress {
                done: progress.done,
                expected: progress.expected,
            });
        }
        Ok(())
    }

    /// Merges entries that a neighbour delivered in a sync session, or makes them wait for their
    /// blobs. Fails only for a protocol violation.
    fn merge_received(
        &mut self,
        link: LinkId,
        received: &[ReceivedEntry],
        origin: EntryOrigin,
    ) -> Result<(), DataMessageError> {
        for ReceivedEntry { payload, .. } in received {
            let signed =
                SignedEntry::decode(payload.clone()).map_err(|_| DataMessageError::Malformed)?;
            match self.receive_entry(link, &signed, None, origin) {
                Ok(()) | Err(DataMessageError::Dropped) => {}
                Err(error) => return Err(error),
            }
        }
        self.drain_store();
        Ok(())
    }

    /// Ends the current sync session, and stores its outcome for the synchronisation round and for
    /// the neighbour's retry backoff.
    fn finish_session(&mut self, outcome: SyncOutcome) {
        let Some(SyncSession {
            peer: peer_id,
            link,
            accepted,
            ..
        }) = self.session.take()
        else {
            return;
        };
        debug!(?link, ?outcome, accepted, "sync session ended");
        self.round.outcomes.insert(peer_id, outcome);
        if accepted > 0 {
            // Entries from a session are not in flight, so the cutoff can include them at once.
            self.watermark.reset(self.store.newest());
        }
        if let Some(peer) = self.peers.get_mut(&link) {
            let was_unproductive = accepted == 0 && outcome != SyncOutcome::Converged;
            peer.unproductive_sessions = if was_unproductive {
                peer.unproductive_sessions.saturating_add(1)
            } else {
                0
            };
            peer.aborted_sessions = if outcome == SyncOutcome::Aborted {
                peer.aborted_sessions.saturating_add(1)
            } else {
                0
            };
        }
        // different quotas explain the difference, so an earlier confirmation is outdated.
        let has_other_quota = self
            .peers
            .get(&link)
            .is_some_and(|peer| peer.has_other_quota);
        if has_other_quota
            && outcome != SyncOutcome::Converged
            && self.is_idle()
            && self.round.confirmations.is_some()
        {
            self.mark_unsynchronised();
        }
        // after a session that converged without new entries, a STATUS could only trigger
        // another session.
        if accepted > 0 || outcome != SyncOutcome::Converged {
            self.send_status(link);
        }
    }

    pub(super) fn drop_session(&mut self, link: LinkId) {
        if self
            .session
            .as_ref()
            .is_some_and(|session| session.link == link)
        {
            self.session = None;
        }
    }

    /// Aborts the sync session if the responder is silent or too slow (D-14).
    pub(super) fn check_session_timeout(&mut self) {
        let now = self.now.instant;
        let Some(session) = &self.session else {
            return;
        };
        let is_waiting = |peer: &DataPeer| {
            peer.id != session.peer
                && peer.summary.is_some()
                && !self.round.outcomes.contains_key(&peer.id)
        };
        let is_contended = session.deadline(CONTENDED_SESSION_TIMEOUT) <= now
            && self.peers.values().any(is_waiting);
        if session.expires_at() <= now || is_contended {
            self.finish_session(SyncOutcome::Aborted);
        }
    }

    // ---- Responder side ----

    /// Queues a neighbour's sync request.
    pub(super) fn handle_sync_request(
        &mut self,
        link: LinkId,
        request: Bytes,
    ) -> Result<(), DataMessageError> {
        let Some(peer) = self.peers.get_mut(&link) else {
            return Ok(());
        };
        let Ok(kind) = sync::request_kind(&request) else {
            debug!(?link, "rejecting malformed sync request");
            return Err(DataMessageError::Malformed);
        };
        peer.served_at = Some(self.now.instant);
        if !peer.enqueue_request(request, kind) {
            debug!(?link, ?kind, "dropping sync request: queue is full");
            return Err(DataMessageError::Dropped);
        }
        Ok(())
    }

    /// Merges the neighbours' queued uploads, as far as their rate limits, the transfer of blobs
    /// and storage allow.
    pub(super) fn merge_uploads(&mut self) {
        let now = self.now.instant;
        let links: Vec<LinkId> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.has_uploads())
            .map(|(link, _)| *link)
            .collect();
        for link in links {
            while !self.is_storage_behind()
                && let Some(peer) = self.peers.get_mut(&link)
                && let Some(upload) = peer.next_upload(now)
            {
                let result = match sync::respond(&mut self.store, &upload, &mut Vec::new()) {
                    Ok(received) => {
                        peer.charge_upload(now, received.len());
                        self.merge_received(link, &received, EntryOrigin::Upload)
                    }
                    Err(_) => {
                        debug!(?link, "rejecting upload with a malformed entry");
                        Err(DataMessageError::Malformed)
                    }
                };
                self.blame(link, result);
            }
        }
    }

    /// Responds to a neighbour's next queued sync request, unless the neighbour is over its rate
    /// limit or too many responses to it are still unsent.
    pub(super) fn respond_to_next_request(&mut self, now: Instant, link: LinkId) {
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let Some(request) = peer.next_request(now) else {
            return;
        };
        let mut out = Vec::new();
        if sync::respond(&mut self.store, &request, &mut out).is_ok() {
            for response in out {
                peer.enqueue_response(response, self.last_own_write);
            }
        }
    }
}
