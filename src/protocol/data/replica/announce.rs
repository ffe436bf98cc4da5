//! Announcements of Merkle roots between neighbours.
//!
//! Neighbours exchange STATUS messages with their Merkle root at a cutoff, and schedule a sync
//! session if the roots differ.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::Replica;
use super::events::{DataAction, DataEvent, MergeReport, ReplicaDivergence};
use super::message::DataMessage;
use super::root_query::RootSummary;
use crate::ids::LinkId;
use crate::protocol::data::store::MergeOutcome;
use crate::protocol::data::sync::SyncOutcome;
use crate::protocol::data::{EntryVersion, Quota, Root, SignedEntry};
use crate::time::UnixMillis;
use crate::util::token_bucket::Rate;

/// Rate limit on forwarding entries that were received in sync sessions to the other neighbours.
///
/// The limit suffices for what one bot wrote while it was offline. For larger amounts, the
/// neighbours run their own sync sessions, which is cheaper if they already have most of the
/// entries.
pub(super) const SYNCED_PUSH_RATE: Rate = Rate {
    per_second: 8,
    burst: 64,
};
/// Interval at which a changed Merkle root is announced to the neighbours.
const STATUS_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before announcing the Merkle root after a bulk merge, so that one STATUS message covers
/// many entries.
const STATUS_DEBOUNCE: Duration = Duration::from_millis(200);
/// How long this bot waits for a neighbour to start a sync session when it is the neighbour's turn
/// to initiate one.
const INITIATOR_WAIT: Duration = Duration::from_secs(5);
/// Additional wait for each entry that a neighbour which is catching up lacks. It may be
/// fetching them from another bot.
const CATCH_UP_WAIT_PER_ENTRY: Duration = Duration::from_millis(1);
/// Maximum number of missing entries for which [`CATCH_UP_WAIT_PER_ENTRY`] is granted.
const MAX_CATCH_UP_ENTRIES: u64 = 600_000;
/// Minimum interval between the sync sessions that one neighbour's Merkle root announcements
/// trigger.
const MIN_SESSION_INTERVAL: Duration = Duration::from_secs(5);
/// Base of the backoff after sync sessions that neither delivered entries nor made the replicas
/// equal. It is doubled for each such session, including the first, up to
/// [`MAX_SESSION_BACKOFF`].
const SESSION_BACKOFF: Duration = Duration::from_secs(20);
const MAX_SESSION_BACKOFF: Duration = Duration::from_secs(3_600);
/// Time for which a neighbour's Merkle root must differ from the local one before
/// [`DataEvent::Diverged`] is emitted.
const DIVERGENCE_REPORT_DELAY: Duration = Duration::from_secs(300);

/// Limit in milliseconds on how far in the future a Merkle root's cutoff may lie. The
/// cutoff is the timestamp of the newest writes that the root covers.
///
/// Entries further ahead are already accepted by some bots and still deferred by others.
const MAX_CUTOFF_AHEAD_MS: u64 = crate::protocol::data::MAX_AHEAD_MS / 2;

impl MergeReport {
    /// Counts one entry from a sync session as added, replaced, deferred or rejected, according to
    /// `outcome`.
    pub(super) fn count(&mut self, outcome: &MergeOutcome) {
        match outcome {
            MergeOutcome::New => self.added += 1,
            MergeOutcome::Replaced => self.replaced += 1,
            MergeOutcome::Deferred => self.deferred += 1,
            MergeOutcome::Rejected(_) | MergeOutcome::InvalidSignature => self.rejected += 1,
            MergeOutcome::Duplicate | MergeOutcome::Superseded => {}
        }
    }
}

impl Replica {
    /// Returns the local replica's Merkle root as of the version `cutoff`, with its entry count and
    /// sync state.
    pub(super) fn root_summary(&mut self, cutoff: EntryVersion) -> RootSummary {
        RootSummary {
            cutoff,
            root: self.root_at(cutoff),
            entries: self.store.len() as u64,
            newest: self.store.newest(),
            is_synchronised: !self.is_catching_up(),
            has_newer_entries: cutoff < self.settled_version(),
        }
    }

    /// Returns the latest timestamp that may be used as the cutoff for comparing Merkle roots with
    /// other bots, allowing for a few minutes of clock skew.
    fn max_cutoff(&self) -> EntryVersion {
        EntryVersion::at(UnixMillis(
            self.now.wall.0.saturating_add(MAX_CUTOFF_AHEAD_MS),
        ))
    }

    /// Returns the cutoff timestamp for the Merkle roots that this bot queries and periodically
    /// announces. Newer entries are left out of those roots.
    pub(super) fn cutoff(&self) -> EntryVersion {
        self.watermark.cutoff().min(self.max_cutoff())
    }

    /// Returns the timestamp up to which every synchronised member should have received all
    /// key-value entries, allowing for delays and clock skew.
    pub(super) fn settled_version(&self) -> EntryVersion {
        self.watermark
            .settled()
            .min(EntryVersion::at(self.now.wall))
    }

    /// Returns `true` if some neighbour has announced a Merkle root, which shows that it replicates
    /// data.
    pub(super) fn has_data_peer(&self) -> bool {
        self.peers.values().any(|peer| peer.summary.is_some())
    }

    /// Returns `true` if the Merkle root that a peer reported in `summary` has a recent cutoff
    /// timestamp, and equals the local root at the same cutoff.
    pub(super) fn matches_local_root(&mut self, summary: &RootSummary) -> bool {
        summary.cutoff >= self.settled_version()
            && summary.root.is_some()
            && summary.root == self.root_at(summary.cutoff)
    }

    /// Returns the Merkle root that the local replica would have without the writes newer than
    /// `cutoff`, or `None` if its undo log does not reach back that far.
    pub(super) fn root_at(&mut self, cutoff: EntryVersion) -> Option<Root> {
        if cutoff >= self.store.newest() {
            Some(self.store.root())
        } else {
            self.store.root_at(cutoff)
        }
    }

    /// Sends a neighbour the local Merkle root at the latest permitted cutoff timestamp. This is
    /// for when no entries are still in flight to that neighbour.
    pub(super) fn send_status(&mut self, link: LinkId) {
        self.send_status_at(link, self.max_cutoff());
    }

    /// Announces the Merkle root of the local replica at the timestamp `cutoff` to a neighbour, so
    /// that it can detect whether the replicas differ.
    fn send_status_at(&mut self, link: LinkId, cutoff: EntryVersion) {
        let summary = self.root_summary(cutoff);
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.announced_root = summary.root;
        }
        self.send(link, DataMessage::Status(summary));
    }

    /// Announces the local Merkle root to each neighbour for which it has changed since the last
    /// announcement.
    fn announce_status(&mut self) {
        let summary = self.root_summary(self.cutoff());
        let others = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.announced_root != summary.root);
        for link in others.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.send_status_at(link, summary.cutoff);
        }
    }

    /// Tells a neighbour the quota that this bot enforces, unless the community's rules set it
    ///
    pub(super) fn send_quota(&mut self, link: LinkId) {
        if self.policy().has_fixed_members() {
            self.send(link, DataMessage::Quota(self.policy().quota));
        }
    }

    /// Handles a neighbour's QUOTA message, and warns the application once per link if the quota
    /// differs from the local one.
    pub(super) fn handle_quota(&mut self, link: LinkId, remote: Quota) {
        let (local, is_fixed) = (self.policy().quota, self.policy().has_fixed_members());
        if let Some(peer) = self.peers.get_mut(&link)
            && is_fixed
            && remote != local
            && !core::mem::replace(&mut peer.has_other_quota, true)
        {
            let peer = peer.id;
            self.notify(DataEvent::QuotaMismatch {
                peer,
                local,
                remote,
            });
        }
    }

    /// Handles a neighbour's STATUS message, and schedules a sync session if its Merkle root
    /// differs.
    pub(super) fn handle_status(&mut self, link: LinkId, summary: RootSummary) {
        let roots_match = self.matches_local_root(&summary);
        let is_behind = summary.cutoff < self.settled_version() || !summary.is_synchronised;
        let now = self.now.instant;
        let is_first = self
            .peers
            .get(&link)
            .is_some_and(|peer| peer.summary.is_none());
        if is_first {
            self.start_round_if_unconfirmed();
        }
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        peer.summary = Some(summary);
        if roots_match {
            peer.sync_at = None;
            peer.diverged_since = None;
            peer.divergence_reported = false;
            peer.unproductive_sessions = 0;
            let (peer_id, was_served) = (peer.id, peer.is_being_served(now));
            if !self.is_idle() {
                self.round.outcomes.insert(peer_id, SyncOutcome::Converged);
            } else if was_served {
                // The neighbour's session may have outlasted the local round.
                self.start_round_if_unconfirmed();
            }
            return;
        }
        peer.diverged_since.get_or_insert(now);
        if is_first && !summary.is_synchronised {
            // The neighbour's first request is about to arrive.
            peer.served_at = Some(now);
        }
        let lacking = (self.store.len() as u64)
            .saturating_sub(summary.entries)
            .min(MAX_CATCH_UP_ENTRIES);
        let delay = match peer.unproductive_sessions {
            // a neighbour that is behind initiates. Otherwise the smaller id does.
            0 if is_behind => 2 * INITIATOR_WAIT + CATCH_UP_WAIT_PER_ENTRY * lacking as u32,
            0 if self.local_id < peer.id => Duration::ZERO,
            0 => INITIATOR_WAIT,
            attempts => SESSION_BACKOFF
                .saturating_mul(1 << attempts.min(10))
                .min(MAX_SESSION_BACKOFF),
        };
        // Rate-limit sessions, so that a stream of changing roots cannot keep this bot busy.
        let sync_at = peer
            .last_session_at
            .map_or(now, |last| last + MIN_SESSION_INTERVAL)
            .max(now + delay);
        peer.sync_at = Some(peer.sync_at.map_or(sync_at, |before| before.min(sync_at)));
        if delay == INITIATOR_WAIT && !is_first {
            // the neighbour may be unaware of the difference. On a new link it has just been
            // sent STATUS.
            self.send_status(link);
        }
    }

    /// Starts the scheduled sync session that is most overdue, unless another session or a
    /// community-wide root comparison is in progress.
    pub(super) fn start_due_session(&mut self) {
        let now = self.now.instant;
        if !self.is_idle() || self.session.is_some() {
            return;
        }
        let due = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.sync_at.is_some_and(|at| at <= now));
        if let Some(link) = due
            .min_by_key(|(_, peer)| peer.sync_at)
            .map(|(link, _)| *link)
        {
            if !self
                .peers
                .get(&link)
                .is_some_and(|peer| self.should_yield_to(peer))
            {
                self.start_session(link);
            } else if let Some(peer) = self.peers.get_mut(&link) {
                peer.sync_at = Some(now + INITIATOR_WAIT);
            }
        }
    }

    /// Propagates an entry from a sync session to the other neighbours, which may lack it too.
    pub(super) fn push_synced_entry(&mut self, signed: SignedEntry, from: LinkId) {
        if self.synced_push_bucket.try_consume(self.now.instant) {
            self.push_queue
                .push(signed, &Bytes::new(), Some(from), self.last_own_write);
        } else {
            // Too many to push, so announce the root instead. The entries can be of any age, which
            // invalidates the earlier watermark samples.
            self.watermark.reset(self.store.newest());
            self.next_status_at = self.next_status_at.min(self.now.instant + STATUS_DEBOUNCE);
        }
    }

    /// Sends the Merkle root announcements that are due, and reports neighbours whose root keeps
    /// differing.
    pub(super) fn handle_status_timers(&mut self) {
        let now = self.now.instant;
        if self.next_status_at <= now && self.session.is_none() {
            self.next_status_at = now + STATUS_INTERVAL;
            self.announce_status();
        }
        for peer in self.peers.values_mut() {
            if peer.divergence_reported || peer.unproductive_sessions <= 1 {
                continue;
            }
            if let Some(remote_root) = peer.summary.and_then(|summary| summary.root)
                && let Some(since) = peer.diverged_since
                && now.since(since) >= DIVERGENCE_REPORT_DELAY
            {
                peer.divergence_reported = true;
                let divergence = ReplicaDivergence {
                    peer: peer.id,
                    local_root: self.store.root(),
                    remote_root,
                    first_rejected: peer.first_rejected,
                };
                self.outbox
                    .push_back(DataAction::Notify(DataEvent::Diverged(Box::new(
                        divergence,
                    ))));
            }
        }
    }

    /// Emits [`DataEvent::Merged`] if sync sessions have delivered entries since the last report.
    pub(super) fn report_merge(&mut self) {
        let report = core::mem::take(&mut self.report);
        if report != MergeReport::default() {
            self.notify(DataEvent::Merged(report));
        }
    }
}
