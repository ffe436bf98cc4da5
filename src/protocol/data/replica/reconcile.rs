//! Anti-entropy: connects the announcements of roots, the rounds and the sync sessions (R-5 to
//!

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::message::DataMessage;
use super::neighbours::LocalExtent;
use super::queries::QueryVerdict;
use super::query_routing::{NextHop, is_sampled};
use super::receive::EntryOrigin;
use super::root_query::{RootQuery, RootReport, RootSummary};
use super::round::{RoundTally, SyncRoundStep};
use super::session::SyncSession;
use super::watermark::max_cutoff;
use super::{DataEvent, DataMessageError, MergeReport, Replica, SyncState};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::sync::{self, RequestKind, SyncOutcome, SyncReply};
use crate::protocol::data::{EntryVersion, Quota};
use crate::time::{Instant, Now};

impl Replica {
    /// Returns the members that have not recently confirmed the local root, and asks them again.
    pub(crate) fn compare_roots(&mut self, now: Now) -> Vec<BotId> {
        self.update_time(now);
        let members = self.policy().members.clone();
        let unconfirmed = self.round.unconfirmed(
            self.now.instant,
            members
                .iter()
                .copied()
                .filter(|member| *member != self.local_id),
            |query, member| is_sampled(query, member, members.len()),
            |cutoff| self.store.root_at(cutoff),
        );
        if !unconfirmed.is_empty() {
            self.round.repeat(self.now.instant);
            self.drive();
        }
        unconfirmed
    }

    /// Runs the sessions, announcements and rounds as far as they can go.
    pub(super) fn reconcile(&mut self) {
        let now = self.now.instant;
        self.merge_uploads();
        self.advance_session();
        self.expire_session();
        self.announce_root();
        while let Some(divergence) = self.neighbours.pop_divergence(now, || self.store.root()) {
            self.out.notify(DataEvent::Diverged(Box::new(divergence)));
        }
        self.neighbours.update_ahead(self.now.wall, self.extent());
        self.advance_round();
        if self.session.is_none()
            && let Some(link) = self.neighbours.due_pull(now, self.extent())
        {
            self.start_session(link);
        }
        if !self.round.is_idle() {
            return;
        }
        if self.session.is_none()
            && let Some(link) = self.neighbours.due_session(now, self.entry_count())
        {
            self.start_session(link);
        }
    }

    pub(super) fn state(&self) -> SyncState {
        if let Some(confirmations) = self.round.confirmations() {
            return SyncState::Synchronised { confirmations };
        }
        match &self.session {
            _ if !self.neighbours.has_replica() => SyncState::NoPeers,
            Some(session) => SyncState::Fetching {
                from: session.peer(),
            },
            None if self.round.is_confirming() => SyncState::Confirming,
            None => SyncState::Querying,
        }
    }

    fn entry_count(&self) -> u64 {
        self.store.len() as u64
    }

    fn extent(&self) -> LocalExtent {
        LocalExtent {
            entries: self.entry_count(),
            newest: self.store.newest(),
        }
    }

    /// Returns `true` if the community may have another member, whose entries this bot could lack.
    fn has_other_members(&self) -> bool {
        let members = &self.policy().members;
        !members.contains(&self.local_id) || members.len() > 1
    }

    // ---- Announcements ----

    fn root_summary(&mut self, cutoff: EntryVersion) -> RootSummary {
        // Without a neighbour, the round starts as soon as one announces its root.
        let is_catching_up = self.round.confirmations().is_none()
            && (self.round.is_active(self.now.instant) || !self.neighbours.has_replica());
        RootSummary {
            cutoff,
            root: self.store.root_at(cutoff),
            entries: self.entry_count(),
            newest: self.store.newest(),
            is_synchronised: !is_catching_up,
            has_newer_entries: cutoff < self.watermark.settled(self.now.wall),
        }
    }

    /// Returns `true` if `summary` has a recent cutoff, and the local root at that cutoff.
    fn matches_local_root(&mut self, summary: &RootSummary) -> bool {
        summary.cutoff >= self.watermark.settled(self.now.wall)
            && summary.root.is_some()
            && summary.root == self.store.root_at(summary.cutoff)
    }

    /// Announces the root at the latest permitted cutoff. This is for when no entries are in flight
    /// to the neighbour.
    pub(super) fn send_status(&mut self, link: LinkId) {
        let summary = self.root_summary(max_cutoff(self.now.wall));
        self.send_summary(link, summary);
    }

    fn send_summary(&mut self, link: LinkId, summary: RootSummary) {
        self.neighbours.set_announced(link, summary.root);
        self.queues.send_summary(link, summary);
    }

    /// Sends the periodic announcement if it is due.
    fn announce_root(&mut self) {
        let now = self.now.instant;
        if self.neighbours.announce_at() <= now && self.session.is_none() {
            let summary = self.root_summary(self.watermark.cutoff(self.now.wall));
            for link in self.neighbours.begin_announcement(now, summary.root) {
                self.send_summary(link, summary);
            }
            // the root does not cover the latest entries.
            if summary.cutoff < summary.newest && self.queues.is_any_muted() {
                self.neighbours.announce_to_muted(now);
            }
        }
    }

    pub(super) fn handle_status(
        &mut self,
        link: LinkId,
        sender: BotId,
        summary: RootSummary,
        is_backlog: bool,
    ) {
        let now = self.now.instant;
        if self.neighbours.summary(link).is_none() {
            self.start_round_if_unconfirmed();
        }
        if self.matches_local_root(&summary) {
            self.neighbours.handle_match(link, summary);
            if !self.round.is_idle() {
                self.round.set_outcome(sender, SyncOutcome::Converged);
            } else if self.neighbours.is_being_served(now, link) {
                // The neighbour's session may have outlasted the local round.
                self.start_round_if_unconfirmed();
            }
            return;
        }
        let is_behind =
            summary.cutoff < self.watermark.settled(self.now.wall) || !summary.is_synchronised;
        if self
            .neighbours
            .handle_mismatch(now, link, summary, is_behind, is_backlog, self.extent())
        {
            self.send_status(link);
        }
    }

    /// Returns the QUOTA message, or `None` if the community's rules set the quota.
    pub(super) fn quota_message(&self) -> Option<DataMessage> {
        let policy = self.policy();
        policy
            .has_fixed_members()
            .then_some(DataMessage::Quota(policy.quota))
    }

    pub(super) fn handle_quota(&mut self, link: LinkId, remote: Quota) {
        let local = self.policy().quota;
        if self.policy().has_fixed_members()
            && remote != local
            && let Some(peer) = self.neighbours.set_other_quota(link)
        {
            self.out.notify(DataEvent::QuotaMismatch {
                peer,
                local,
                remote,
            });
        }
    }

    // ---- Root queries ----

    pub(super) fn handle_root_query(
        &mut self,
        link: LinkId,
        sender: BotId,
        query: &RootQuery,
    ) -> Result<(), DataMessageError> {
        let members = &self.store.policy().members;
        match self
            .queries
            .handle_query(self.now, link, sender, query, members)?
        {
            QueryVerdict::Ignore => {}
            QueryVerdict::Superseded(newer) => {
                self.queues.send(link, DataMessage::RootQuery(newer))
            }
            QueryVerdict::Forward { must_report } => {
                self.queues
                    .send_to_all(&DataMessage::RootQuery(*query), Some(link));
                if must_report {
                    let summary = self.root_summary(query.cutoff);
                    let report = self.queries.sign_report(query, summary);
                    self.queues.send(link, DataMessage::RootReport(report));
                }
            }
        }
        Ok(())
    }

    pub(super) fn handle_root_report(
        &mut self,
        link: LinkId,
        sender: BotId,
        report: &RootReport,
    ) -> Result<(), DataMessageError> {
        let members = &self.store.policy().members;
        match self.queries.handle_report(link, sender, report, members)? {
            None => {}
            Some(NextHop::Link(next)) => self.queues.send(next, DataMessage::RootReport(*report)),
            Some(NextHop::Local) => {
                let neighbours = self.neighbours.replicas().map(|(_, id)| id);
                self.round
                    .handle_report(self.now.instant, report, neighbours);
            }
        }
        Ok(())
    }

    // ---- Rounds ----

    pub(super) fn start_round_if_unconfirmed(&mut self) {
        self.round
            .start_if_unconfirmed(self.now.instant, self.has_other_members());
    }

    fn advance_round(&mut self) {
        let now = self.now.instant;
        if !self.neighbours.has_replica() {
            self.round.suspend(now, self.has_other_members());
            return;
        }

        // the outcome of a session with these neighbours is known without running it.
        for peer in self.neighbours.ahead() {
            if !self.round.has_synced_with(&peer) {
                self.round.set_outcome(peer, SyncOutcome::Diverged);
            }
        }

        let others = self.policy().members.len().saturating_sub(1);
        match self
            .round
            .advance(now, others, |cutoff| self.store.root_at(cutoff))
        {
            SyncRoundStep::Query => self.send_root_query(),
            SyncRoundStep::CollectReports if self.session.is_none() => {
                if let Some(link) = self.mismatching_neighbour() {
                    self.start_session(link);
                }
            }
            SyncRoundStep::Evaluate if self.session.is_none() => self.evaluate_round(),
            SyncRoundStep::Wait | SyncRoundStep::CollectReports | SyncRoundStep::Evaluate => {}
        }
    }

    fn send_root_query(&mut self) {
        let wall = self.now.wall;
        let cutoff = self.round.next_cutoff(wall, self.watermark.cutoff(wall));
        let mut nonce = [0; 8];
        self.random.fill(&mut nonce);
        let query = self.queries.sign_query(self.now, cutoff, nonce);
        self.round.on_query_sent(self.now.instant, &query);
        self.queues
            .send_to_all(&DataMessage::RootQuery(query), None);
    }

    /// Starts the next session, or ends the round if the root is confirmed or no neighbour is left
    /// to try.
    fn evaluate_round(&mut self) {
        let (now, entries) = (self.now.instant, self.entry_count());
        let tally = self.round.tally(|cutoff| self.store.root_at(cutoff));
        if tally.is_confirmed() {
            return match self.mismatching_neighbour() {
                Some(link) => self.start_session(link),
                None => self.become_synchronised(tally),
            };
        }
        if self.neighbours.is_any_catching_up(now, entries)
            && self.round.try_wait_for_neighbour(now)
        {
            return;
        }
        let candidates = self.neighbours.candidates(now, entries);
        if let Some(link) = self.round.best_neighbour(&candidates) {
            self.start_session(link);
        } else if self.round.handle_exhaustion(now, tally) {
            self.become_synchronised(tally);
        }
    }

    /// Returns a neighbour whose root differs, and that has not been tried in this round.
    ///
    /// Entries written before a link opened are not pushed, so only a session can deliver them.
    fn mismatching_neighbour(&mut self) -> Option<LinkId> {
        let candidates = self
            .neighbours
            .candidates(self.now.instant, self.entry_count());
        candidates
            .into_iter()
            .find(|peer| {
                !self.round.has_synced_with(&peer.id) && !self.matches_local_root(&peer.summary)
            })
            .map(|peer| peer.link)
    }

    fn become_synchronised(&mut self, tally: RoundTally) {
        self.round
            .confirm(self.now.instant, tally, &mut self.random);
        let report = core::mem::take(&mut self.report);
        if report != MergeReport::default() {
            self.out.notify(DataEvent::Merged(report));
        }
    }

    // ---- Sessions as the initiator ----

    pub(super) fn session_on(&mut self, link: LinkId) -> Option<&mut SyncSession> {
        self.session
            .as_mut()
            .filter(|session| session.link() == link)
    }

    pub(super) fn start_session(&mut self, link: LinkId) {
        let Some(peer) = self.neighbours.id(link) else {
            return;
        };
        let now = self.now.instant;
        let entries = self.neighbours.summary(link).map(|summary| summary.entries);
        let (session, requests) = SyncSession::start(now, link, peer, entries, &mut self.store);
        self.session = Some(session);
        if let Some(peer) = self.peers.get_mut(&link) {
            // They are from a session that was aborted.
            peer.take_markers(EntryOrigin::Session);
        }
        self.neighbours.on_session_started(now, link);
        self.queues.clear_sync_requests(link);
        self.queues.send_sync_requests(link, requests);
    }

    pub(super) fn handle_sync_response(
        &mut self,
        link: LinkId,
        response: Bytes,
    ) -> Result<(), DataMessageError> {
        let now = self.now.instant;
        // D-8: without a session on this link, the response belongs to one that has ended.
        let Some(session) = self.session_on(link) else {
            trace!(?link, "dropping sync response without a session");
            return Ok(());
        };
        session.enqueue_response(now, response)
    }

    /// Handles the queued responses that need not wait, and ends the session once it has an outcome
    /// and all its blobs have arrived.
    fn advance_session(&mut self) {
        let is_storage_behind = self.out.is_storage_behind();
        while let Some(session) = &mut self.session {
            let link = session.link();
            let awaits_blobs = self.fetchers.has_waiting(link, EntryOrigin::Session);
            if let Some(outcome) = session.outcome() {
                if !awaits_blobs {
                    self.finish_session(outcome);
                }
                return;
            }
            if is_storage_behind || self.fetchers.is_congested(link) {
                return;
            }
            let Some(response) = session.next_response(awaits_blobs) else {
                return;
            };
            if let Err(error) = self.apply_response(link, &response) {
                debug!(?link, %error, "rejecting invalid sync response");
                self.blame(link, Err(error));
                self.finish_session(SyncOutcome::Aborted);
            }
        }
    }

    fn apply_response(&mut self, link: LinkId, response: &Bytes) -> Result<(), DataMessageError> {
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        let mut store = self
            .store
            .for_initiator(self.now.wall, self.clock_offset_secs);
        let (progress, requests) = session.handle_response(&mut store, response)?;
        let event = session.progress_event(&progress);
        let compares_trees =
            |request: &Bytes| sync::request_kind(request) == Ok(RequestKind::CompareTree);
        let is_pass_complete = match progress.outcome {
            Some(outcome) => outcome != SyncOutcome::Aborted,
            None => requests.iter().any(compares_trees),
        };
        self.queues.send_sync_requests(link, requests);
        self.receive_synced(link, &progress.received, EntryOrigin::Session)?;
        if is_pass_complete {
            self.merge_held_markers(link, EntryOrigin::Session);
            if let Some(session) = self.session_on(link) {
                session.on_pass_complete();
            }
        }
        if let Some(event) = event {
            self.out.notify(event);
        }
        Ok(())
    }

    fn expire_session(&mut self) {
        let Some(session) = &self.session else {
            return;
        };
        let is_waiting = |(_, id)| id != session.peer() && !self.round.has_synced_with(&id);
        let is_contended = self.neighbours.replicas().any(is_waiting);
        if session.is_expired(self.now.instant, is_contended) {
            self.finish_session(SyncOutcome::Aborted);
        }
    }

    fn finish_session(&mut self, outcome: SyncOutcome) {
        let Some(session) = self.session.take() else {
            return;
        };
        let (link, accepted) = (session.link(), session.accepted());
        debug!(?link, ?outcome, accepted, "sync session ended");
        self.round.set_outcome(session.peer(), outcome);
        self.neighbours
            .on_session_ended(self.now.instant, link, outcome, accepted);
        // An aborted session may have missed entries that this bot would accept.
        if outcome != SyncOutcome::Aborted {
            self.neighbours
                .set_refused_until(link, session.refused_until().unwrap_or_default());
        }
        if accepted > 0 {
            // Entries from a session are not in flight, so the cutoff can include them at once.
            self.watermark.reset(self.store.newest());
        }
        // different quotas explain the difference, so an earlier confirmation is outdated.
        if self.neighbours.has_other_quota(link)
            && outcome != SyncOutcome::Converged
            && self.round.is_idle()
            && self.round.confirmations().is_some()
        {
            self.round
                .mark_unsynchronised(self.now.instant, &mut self.random);
        }
        // after a session that converged without new entries, a STATUS could only trigger
        // another session.
        if accepted > 0 || outcome != SyncOutcome::Converged {
            self.send_status(link);
        }
    }

    // ---- Sessions as the responder ----

    pub(super) fn handle_sync_request(
        &mut self,
        link: LinkId,
        request: Bytes,
    ) -> Result<(), DataMessageError> {
        let Ok(kind) = sync::request_kind(&request) else {
            debug!(?link, "rejecting malformed sync request");
            return Err(DataMessageError::Malformed);
        };
        self.neighbours.on_sync_request(self.now.instant, link);
        let peer = self.peers.get_mut(&link);
        if !peer.is_some_and(|peer| peer.enqueue_request(request, kind)) {
            debug!(?link, ?kind, "dropping sync request: queue is full");
            return Err(DataMessageError::Dropped);
        }
        Ok(())
    }

    /// Merges the neighbours' queued uploads, as far as their rate limits, the transfer of blobs
    /// and storage allow.
    fn merge_uploads(&mut self) {
        let now = self.now.instant;
        let uploaders = self.peers.iter().filter(|(_, peer)| peer.has_uploads());
        for link in uploaders.map(|(link, _)| *link).collect::<Vec<_>>() {
            while !self.out.is_storage_behind()
                && !self.fetchers.is_congested(link)
                && let Some(peer) = self.peers.get_mut(&link)
                && let Some(upload) = peer.next_upload(now)
            {
                let result = match sync::respond(&mut self.store, &upload) {
                    Ok(SyncReply::Merge(received)) => {
                        peer.charge_upload(now, received.len());
                        self.receive_synced(link, &received, EntryOrigin::Upload)
                    }
                    Ok(SyncReply::Send(_) | SyncReply::Reject(_)) | Err(_) => {
                        debug!(?link, "rejecting upload with a malformed entry");
                        Err(DataMessageError::Malformed)
                    }
                };
                self.blame(link, result);
            }
        }
        let finished = self.peers.iter().filter(|(link, peer)| {
            peer.has_finished_uploading(self.fetchers.has_waiting(**link, EntryOrigin::Upload))
        });
        for link in finished.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.merge_held_markers(link, EntryOrigin::Upload);
        }
    }

    pub(super) fn respond_to_next_request(&mut self, now: Instant, link: LinkId) {
        let awaits_blobs = self.fetchers.has_waiting(link, EntryOrigin::Upload);
        let has_room = self.queues.has_room_for_response(link);
        if let Some(peer) = self.peers.get_mut(&link)
            && let Some(request) = peer.next_request(now, awaits_blobs, has_room)
            && let Ok(SyncReply::Send(response)) = sync::respond(&mut self.store, &request)
        {
            self.queues.send_sync_response(link, response);
        }
    }
}
