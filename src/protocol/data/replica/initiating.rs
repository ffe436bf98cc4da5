//! The sync session that this bot initiates, from its first request to its end.
//!
//! `reconcile` decides when a session starts, and with whom. `session` has its state.
//!
//! A GC marker that arrives in a session ahead of its author's renewals would delete entries that
//! are still needed. It is therefore *held* until the other entries have been delivered (E-9.3).

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::neighbour_roots::{SyncCandidate, is_far_more};
use super::receive::EntryOrigin;
use super::round::{Place, SessionEnd};
use super::session::SyncSession;
use super::{DataMessageError, Replica};
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::sync::{self, RequestKind, SyncOutcome};

impl Replica {
    pub(super) fn session_on(&mut self, link: LinkId) -> Option<&mut SyncSession> {
        self.session
            .as_mut()
            .filter(|session| session.link() == link)
    }

    pub(super) fn start_session(&mut self, link: LinkId) {
        let Some(peer) = self.roots.id(link) else {
            return;
        };
        let now = self.now.instant;
        let entries = self.roots.summary(link).map(|summary| summary.entries);
        let room = self.fetchers.room(link);
        let mut round_trip = Duration::ZERO;
        if let Some(window) = self.fetchers.window_mut(link) {
            window.on_session_started();
            round_trip = window.round_trip();
        }
        let (session, requests) =
            SyncSession::start(now, link, peer, entries, room, round_trip, &mut self.store);
        self.session = Some(session);

        // An aborted session may have left GC markers behind. Discard them, because the entries
        // that they were waiting for may never have arrived (E-9.3).
        if let Some(peer) = self.requests.get_mut(&link) {
            peer.take_markers(EntryOrigin::Session);
        }

        self.roots.on_session_started(now, link);
        self.queues.clear_sync_requests(link);
        self.send_sync_requests(link, requests);
    }

    fn send_sync_requests(&mut self, link: LinkId, requests: Vec<Bytes>) {
        if let Some(window) = self.fetchers.window_mut(link) {
            for request in &requests {
                window.on_sync_request(self.now.instant, request);
            }
        }
        self.queues.send_sync_requests(link, requests);
    }

    pub(super) fn handle_sync_response(
        &mut self,
        link: LinkId,
        response: Bytes,
    ) -> Result<(), DataMessageError> {
        if let Some(peer) = self.requests.get_mut(&link)
            && peer.flushes.handle_response(&response)
        {
            return Ok(());
        }

        let now = self.now.instant;
        if let Some(window) = self.fetchers.window_mut(link) {
            window.on_sync_response(now, response.len());
        }

        // D-8: without a session on this link, the response belongs to one that has ended.
        let Some(session) = self.session_on(link) else {
            trace!(?link, "dropping sync response without a session");
            return Ok(());
        };
        session.enqueue_response(now, response)
    }

    /// Handles the queued responses that need not wait, and ends the session once it has an outcome
    /// and all its blobs have arrived.
    pub(super) fn advance_session(&mut self) {
        let is_storage_behind = self.out.is_storage_behind();
        while let Some(session) = &mut self.session {
            let link = session.link();
            let awaits_blobs = self.fetchers.has_waiting(link, EntryOrigin::Session);

            if let Some(outcome) = session.outcome() {
                if !awaits_blobs {
                    self.finish_session(SessionEnd::Finished(outcome));
                }
                return;
            }

            // Backpressure: while a response stays queued, the requests that follow from it are not
            // sent, so the session pauses.
            if is_storage_behind || self.fetchers.is_congested(link) {
                return;
            }
            // If this session were cut short, the next one would list all waiting entries again.
            // So list no more of them than it takes to fill the window.
            if awaits_blobs && self.fetchers.has_queued(link) {
                return;
            }
            let Some(response) = session.next_response(awaits_blobs) else {
                return;
            };

            if let Err(error) = self.apply_response(link, &response) {
                debug!(?link, %error, "rejecting invalid sync response");
                self.blame(link, Err(error));
                self.finish_session(SessionEnd::Finished(SyncOutcome::Aborted));
            }
        }
    }

    /// Verifies a sync response, sends the requests that follow from it, and merges its entries.
    fn apply_response(&mut self, link: LinkId, response: &Bytes) -> Result<(), DataMessageError> {
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        // This view of the store does not upload entries that are future entries by the other
        // members' clocks, because the responder would refuse them.
        let mut store = self
            .store
            .for_initiator(self.now.wall, self.clock_offset_secs);
        let room = self.fetchers.room(link);
        let (progress, requests) = session.handle_response(&mut store, response, room)?;
        let event = session.progress_event(&progress);
        // A resumed download can spend many responses on subtrees that are complete.
        self.roots.on_progress();

        // A pass over the tree is complete once all differences have been delivered. The initiator
        // then either ends the session, or compares the whole trees again (D-12).
        let compares_trees =
            |request: &Bytes| sync::request_kind(request) == Ok(RequestKind::CompareTree);
        let is_pass_complete = match progress.outcome {
            Some(outcome) => outcome != SyncOutcome::Aborted,
            None => requests.iter().any(compares_trees),
        };

        self.send_sync_requests(link, requests);
        self.receive_synced(link, &progress.received, EntryOrigin::Session)?;

        // The renewals for which the held GC markers were waiting have now been delivered (E-9.3).
        if is_pass_complete {
            self.merge_held_markers(link, EntryOrigin::Session);
            // If the pass has delivered future entries, this ends the session, because another pass
            // would fetch them again.
            if let Some(session) = self.session_on(link) {
                session.on_pass_complete();
            }
        }

        if let Some(event) = event {
            self.out.notify(event);
        }
        Ok(())
    }

    /// Ends the session if it has run out of time (D-14), or should make way for another.
    pub(super) fn expire_session(&mut self) {
        let Some(peer) = self.session.as_ref().map(SyncSession::peer) else {
            return;
        };
        let now = self.now.instant;
        let mut others = self.roots.candidates(now, self.entry_count());
        others.retain(|other| other.id != peer && !self.is_outpaced(other.link));

        // The round may never turn to a neighbour with the local root. If every session made way
        // for it, the round would not end.
        let is_resumed = self.round.was_ever_postponed(&peer);
        others.retain(|other| {
            !(is_resumed
                && self.round.is_untried(&other.id)
                && self.matches_local_root(&other.summary))
        });
        let Some(session) = &self.session else {
            return;
        };

        // A download that falls silent returns to a neighbour that it has left. If that one was
        // silent too, the cause may be this bot's own line, and a change would only add to its load.
        let has_stalled = session.silent_at().is_some_and(|at| at <= now)
            && others
                .iter()
                .any(|it| self.round.place(&it.id) == Place::Postponed);
        if has_stalled || session.is_expired(now, false) {
            let end = match session.accepted() {
                0 => SessionEnd::Finished(SyncOutcome::Aborted),
                _ => SessionEnd::Stalled,
            };
            return self.finish_session(end);
        }

        let mut untried = others;
        untried.retain(|other| self.round.is_untried(&other.id));
        let is_behind_pace = session.pace().turn_ends_at().is_some_and(|at| at <= now)
            && untried.iter().any(|other| self.is_alternative(other));

        // Only a neighbour's first session in a round makes way for an earlier one, so that the
        // round ends.
        let is_outpaced =
            session.pace().is_known(now) && !is_resumed && self.is_outpaced(session.link());
        // A link that is fetching blobs stays busy without its session, so draining gains nothing.
        let awaits_blobs = self
            .fetchers
            .has_waiting(session.link(), EntryOrigin::Session);

        if is_outpaced
            || session.is_expired(now, !untried.is_empty())
            || session.is_drained(now)
            || (is_behind_pace && awaits_blobs)
        {
            self.finish_session(SessionEnd::CutShort);
        } else if is_behind_pace && let Some(session) = &mut self.session {
            session.drain(now);
        }
    }

    /// Returns `true` if `other` probably has the entries that this bot is downloading.
    ///
    /// A bot that catches up may lack only newer versions, so equal counts suffice in a round.
    /// Otherwise the download is a bulk write, which `other` may not have received yet.
    fn is_alternative(&self, other: &SyncCandidate) -> bool {
        match self.round.is_idle() {
            true => is_far_more(other.summary.entries, self.entry_count()),
            false => !is_far_more(self.entry_count(), other.summary.entries),
        }
    }

    /// Ends the session, records its outcome for the round and for the scheduling of later
    /// sessions, and tells the responder the resulting root.
    fn finish_session(&mut self, end: SessionEnd) {
        let Some(session) = self.session.take() else {
            return;
        };
        let link = session.link();
        let accepted = session.accepted();
        let outcome = end.outcome();
        debug!(?link, ?outcome, accepted, "sync session ended");

        self.round
            .on_session_ended(self.now.instant, session.peer(), end);
        self.roots
            .on_session_ended(self.now.instant, link, outcome, accepted);

        // Future entries are not yet missing.
        let has_missed_entries = match outcome {
            SyncOutcome::Converged => false,
            SyncOutcome::Diverged => session.refused_until().is_none(),
            SyncOutcome::Aborted => true,
        };
        if has_missed_entries {
            self.round.on_entries_missed(&session.peer());
        }

        // Whatever made the latest round fail, such as a slow clock, may be over.
        if outcome == SyncOutcome::Converged {
            self.start_round_if_unconfirmed();
        }

        // Recording refused future entries suspends the sessions with this neighbour. That
        // is safe only after a complete session: an aborted one may have missed entries that this
        // bot would accept. If none was refused, the date 0 ends an earlier suspension.
        if outcome != SyncOutcome::Aborted {
            self.roots
                .set_refused_until(link, session.refused_until().unwrap_or_default());
        }

        // Entries from a session are not in flight, so the next announced root can cover them at
        // once.
        if accepted > 0 {
            self.watermark.reset(self.store.newest());
        }

        // A neighbour with another quota can hold entries that this bot never accepts. If the
        // session did not converge, the replicas really differ, and the confirmation from an
        // earlier round no longer holds. A round in progress counts the outcome itself.
        if self.roots.has_other_quota(link)
            && outcome != SyncOutcome::Converged
            && self.round.is_idle()
            && self.round.confirmations().is_some()
        {
            self.round
                .mark_unsynchronised(self.now.instant, &mut self.random);
        }

        // The responder is stateless, and learns the result only from a STATUS. After a session
        // that converged without new entries, a STATUS could only trigger another session.
        if accepted > 0 || outcome != SyncOutcome::Converged {
            self.send_status(link);
        }
    }
}
