//! Runs sync sessions over links, as initiator and as responder.
//!
//! [`sync`] implements the reconciliation itself. This module chooses the neighbour, enforces
//! timeouts (D-14), and merges the received entries into the store.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::events::DataEvent;
use super::message::DataMessage;
use super::peers::DataPeer;
use super::{DataMessageError, Replica};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::SignedEntry;
use crate::protocol::data::store::MergeOutcome;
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
/// Number of received entries between two [`DataEvent::Progress`] events.
const PROGRESS_EVENT_INTERVAL: u64 = 1_000;

/// The sync session that this bot has initiated. There is at most one at a time.
#[derive(Debug)]
pub(super) struct SyncSession {
    pub(super) peer: BotId,
    link: LinkId,
    initiator: SyncInitiator,
    started_at: Instant,
    last_activity: Instant,
    /// Number of entries from this sync session that the local store has accepted.
    accepted: u64,
    /// `true` if the local store did not accept an entry from this sync session, in which case the
    /// two replicas still differ when the session completes.
    has_rejected: bool,
    reported_progress: u64,
}

impl SyncSession {
    /// Returns the session's time limit: `base` plus [`TIME_PER_ENTRY`] for each accepted entry.
    fn deadline(&self, base: Duration) -> Instant {
        self.started_at
            + base
            + TIME_PER_ENTRY.saturating_mul(u32::try_from(self.accepted).unwrap_or(u32::MAX))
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

/// The result of merging a batch of entries from a sync session.
#[derive(Clone, Copy, Debug, Default)]
struct MergeSummary {
    accepted: u64,
    /// Set if the store rejected or deferred an entry of the synced batch. Duplicate and outdated
    /// entries do not count.
    has_rejected: bool,
    /// Set if an entry received by sync was so old that a neighbour should already have pushed it,
    /// which shows that this replica missed updates.
    found_gap: bool,
}

impl Replica {
    /// Starts a sync session with the most promising neighbour that has not been tried in this
    /// synchronisation round.
    ///
    /// Returns `false` if there is no such neighbour.
    pub(super) fn sync_with_best_neighbour(&mut self) -> bool {
        let candidates = self.peers.iter().filter(|(_, peer)| {
            peer.summary.is_some() && !self.round.outcomes.contains_key(&peer.id)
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
        let diff_estimate = peer.summary.map_or(0, |summary| {
            summary.entries.abs_diff(self.store.len() as u64)
        });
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
            started_at: now,
            last_activity: now,
            accepted: 0,
            has_rejected: false,
            reported_progress: 0,
        });
        self.send_sync_requests(link, out);
    }

    /// Restarts the sync session's response timeout after `message` was sent, if it is a sync
    /// request or a sync request is still waiting in the send queue.
    ///
    /// The responder must not be blamed for time that requests spend in the local send queue.
    pub(super) fn on_message_sent(&mut self, now: Instant, link: LinkId, message: &DataMessage) {
        let Some(session) = self.session.as_mut().filter(|session| session.link == link) else {
            return;
        };
        if matches!(message, DataMessage::SyncRequest(_))
            || self
                .peers
                .get(&link)
                .is_some_and(DataPeer::has_unsent_requests)
        {
            session.last_activity = session.last_activity.max(now);
        }
    }

    fn send_sync_requests(&mut self, link: LinkId, requests: Vec<Bytes>) {
        for request in requests {
            self.send(link, DataMessage::SyncRequest(request));
        }
    }

    /// Handles a sync response from the neighbour on `link`.
    pub(super) fn handle_sync_response(
        &mut self,
        link: LinkId,
        response: &[u8],
    ) -> Result<(), DataMessageError> {
        // D-8: without a session on this link, the response belongs to one that has ended.
        let Some(session) = self.session.as_mut().filter(|session| session.link == link) else {
            trace!(?link, "dropping sync response without a session");
            return Ok(());
        };
        session.last_activity = self.now.instant;
        let mut out = Vec::new();
        let Ok(progress) = session
            .initiator
            .handle_response(&mut self.store, response, &mut out)
        else {
            debug!(?link, "rejecting invalid sync response");
            self.finish_session(SyncOutcome::Aborted);
            return Err(DataMessageError::Malformed);
        };
        self.send_sync_requests(link, out);
        self.apply_progress(link, progress)
    }

    /// Merges the entries from one sync response, reports progress, and ends the sync session if it
    /// has finished.
    fn apply_progress(
        &mut self,
        link: LinkId,
        progress: SyncProgress,
    ) -> Result<(), DataMessageError> {
        let result = self.merge_received(link, &progress.received);
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        let Ok(merged) = result else {
            self.finish_session(SyncOutcome::Aborted);
            return Err(DataMessageError::InvalidSignature);
        };
        session.accepted += merged.accepted;
        session.has_rejected |= merged.has_rejected;
        let has_rejected = session.has_rejected;
        self.round.data_changed |= merged.accepted > 0;
        let should_report = progress.outcome.is_none()
            && progress.done >= session.reported_progress + PROGRESS_EVENT_INTERVAL;
        if should_report {
            session.reported_progress = progress.done;
            self.notify(DataEvent::Progress {
                done: progress.done,
                expected: progress.expected,
            });
        }
        if merged.found_gap {
            self.mark_unsynchronised();
        }
        match progress.outcome {
            // a session counts as a match only if every entry was accepted.
            Some(SyncOutcome::Converged) if has_rejected => {
                self.finish_session(SyncOutcome::Diverged)
            }
            Some(outcome) => self.finish_session(outcome),
            None => {}
        }
        Ok(())
    }

    /// Merges entries that a neighbour delivered in a sync session.
    fn merge_received(
        &mut self,
        link: LinkId,
        received: &[ReceivedEntry],
    ) -> Result<MergeSummary, DataMessageError> {
        let mut merged = MergeSummary::default();
        let settled = self.settled_version();
        for ReceivedEntry { entry, payload } in received {
            let signed =
                SignedEntry::decode(payload.clone()).map_err(|_| DataMessageError::Malformed)?;
            let outcome = self.store.merge(self.now.wall, &signed);
            self.report.count(&outcome);
            match outcome {
                MergeOutcome::New | MergeOutcome::Replaced => {
                    merged.accepted += 1;
                    merged.found_gap |= signed.version() <= settled;
                    self.note_orphan_candidates(usize::from(outcome == MergeOutcome::Replaced));
                    self.store_or_fetch_blob(&signed, &Bytes::new(), Some(link));
                    self.push_synced_entry(signed, link);
                }
                MergeOutcome::InvalidSignature => {
                    debug!(?link, "rejecting synced entry with invalid signature");
                    return Err(DataMessageError::InvalidSignature);
                }
                MergeOutcome::Duplicate | MergeOutcome::Superseded => {}
                MergeOutcome::Deferred | MergeOutcome::Rejected => {
                    trace!(?link, ?outcome, "synced entry is not admissible");
                    merged.has_rejected = true;
                    if let Some(peer) = self.peers.get_mut(&link) {
                        peer.first_rejected.get_or_insert(entry.key);
                    }
                }
            }
        }
        self.drain_store();
        Ok(merged)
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

    /// Handles a neighbour's sync request. Uploaded entries are merged at once; any other request
    /// is queued until the link has room for the response.
    pub(super) fn handle_sync_request(
        &mut self,
        link: LinkId,
        request: Bytes,
    ) -> Result<(), DataMessageError> {
        let Some(peer) = self.peers.get_mut(&link) else {
            return Ok(());
        };
        let Ok(expects_response) = sync::expects_response(&request) else {
            debug!(?link, "rejecting malformed sync request");
            return Err(DataMessageError::Malformed);
        };
        if expects_response {
            peer.last_request_at = Some(self.now.instant);
            if !peer.enqueue_request(request) {
                debug!(?link, "dropping sync request: queue is full");
                return Err(DataMessageError::Dropped);
            }
            return Ok(());
        }
        let Ok(received) = sync::respond(&mut self.store, &request, &mut Vec::new()) else {
            debug!(?link, "rejecting upload with a malformed entry");
            return Err(DataMessageError::Malformed);
        };
        if !peer.charge_upload(self.now.instant, received.len()) {
            debug!(
                ?link,
                entries = received.len(),
                "dropping upload: work limit exceeded"
            );
            return Err(DataMessageError::Dropped);
        }
        self.merge_received(link, &received)?;
        Ok(())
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
