//! Neighbours tell each other the root hash of their data (a data head, not a HEAD), and compare their data when it differs.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::Replica;
use super::events::{DataAction, DataEvent, Divergence, MergeReport};
use super::message::DataMessage;
use super::root_query::RootSummary;
use crate::ids::LinkId;
use crate::protocol::data::store::MergeOutcome;
use crate::protocol::data::sync::SyncOutcome;
use crate::protocol::data::{EntryVersion, Root, SignedEntry};
use crate::time::UnixMillis;
use crate::util::token_bucket::Rate;

/// Entries that came by a comparison and go on live: what a bot wrote while it was away. For more the neighbours compare too,
/// which costs less when they have most of it.
pub(super) const SYNCED_PUSH_RATE: Rate = Rate {
    per_second: 8,
    burst: 64,
};
/// How often neighbours are told, if anything changed.
const STATUS_INTERVAL: Duration = Duration::from_secs(60);
/// How long entries of a comparison are gathered before the neighbours that lack them are told.
const STATUS_DEBOUNCE: Duration = Duration::from_millis(200);
/// How long the other side has to begin a comparison when it is its turn.
const INITIATOR_WAIT: Duration = Duration::from_secs(5);
/// The least time between two comparisons that one neighbour's word causes.
const MIN_SESSION_INTERVAL: Duration = Duration::from_secs(5);
/// How soon to compare again with one that has something else and nothing to show; doubled each time, up to [`MAX_PAUSE`].
const SESSION_BACKOFF: Duration = Duration::from_secs(20);
const MAX_SESSION_BACKOFF: Duration = Duration::from_secs(3_600);
/// How long two neighbours may disagree before their owners hear of it.
const DIVERGENCE_REPORT_DELAY: Duration = Duration::from_secs(300);

/// How far ahead of a bot's clock entries are compared: what is further ahead is taken by some already, and by others soon.
const MAX_CUTOFF_AHEAD_MS: u64 = crate::protocol::data::MAX_AHEAD_MS / 2;

impl MergeReport {
    pub(super) fn count(&mut self, outcome: &MergeOutcome) {
        match outcome {
            MergeOutcome::New => self.added += 1,
            MergeOutcome::Replaced => self.replaced += 1,
            MergeOutcome::Deferred => self.deferred += 1,
            MergeOutcome::Rejected | MergeOutcome::InvalidSignature => self.rejected += 1,
            MergeOutcome::Duplicate | MergeOutcome::Superseded => {}
        }
    }
}

impl Replica {
    /// Where this bot's data stand, or stood.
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

    /// The newest moment of which bots can tell each other, though their clocks differ by some minutes.
    fn max_cutoff(&self) -> EntryVersion {
        EntryVersion::at(UnixMillis(
            self.now.wall.0.saturating_add(MAX_CUTOFF_AHEAD_MS),
        ))
    }

    /// What others have too, if they have everything.
    pub(super) fn cutoff(&self) -> EntryVersion {
        self.watermark.cutoff().min(self.max_cutoff())
    }

    /// What everybody has who has everything, however late it looked, and whatever its clock says.
    pub(super) fn settled_version(&self) -> EntryVersion {
        self.watermark
            .settled()
            .min(EntryVersion::at(self.now.wall))
    }

    /// Whether there is a neighbour that shares data: each says at once where its own stand.
    pub(super) fn has_data_peer(&self) -> bool {
        self.peers.values().any(|peer| peer.summary.is_some())
    }

    /// Whether somebody has what this bot has, but for what is on its way.
    pub(super) fn matches_local_root(&mut self, summary: &RootSummary) -> bool {
        summary.cutoff >= self.settled_version()
            && summary.root.is_some()
            && summary.root == self.root_at(summary.cutoff)
    }

    pub(super) fn root_at(&mut self, cutoff: EntryVersion) -> Option<Root> {
        if cutoff >= self.store.newest() {
            Some(self.store.root())
        } else {
            self.store.root_at(cutoff)
        }
    }

    /// Tells a neighbour where the data stand at this moment, as nothing is on its way to it.
    pub(super) fn send_status(&mut self, link: LinkId) {
        self.send_status_at(link, self.max_cutoff());
    }

    fn send_status_at(&mut self, link: LinkId, cutoff: EntryVersion) {
        let summary = self.root_summary(cutoff);
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.announced_root = summary.root;
        }
        self.send(link, DataMessage::Status(summary));
    }

    /// Tells everybody who was told something else.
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

    /// A neighbour says where its data stand.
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
            (
                peer.sync_at,
                peer.diverged_since,
                peer.divergence_reported,
                peer.unproductive_sessions,
            ) = (None, None, false, 0);
            let key = peer.id;
            if !self.is_idle() {
                self.round.outcomes.insert(key, SyncOutcome::Converged);
            }
            return;
        }
        peer.diverged_since.get_or_insert(now);
        let delay = match peer.unproductive_sessions {
            // Who lacks something asks for it; else one side begins, as both would do everything twice.
            0 if is_behind => 2 * INITIATOR_WAIT,
            0 if self.local_id < peer.id => Duration::ZERO,
            0 => INITIATOR_WAIT,
            attempts => SESSION_BACKOFF
                .saturating_mul(1 << attempts.min(10))
                .min(MAX_SESSION_BACKOFF),
        };
        // Whoever says something else all the time does not keep this bot busy.
        let sync_at = peer
            .last_session_at
            .map_or(now, |last| last + MIN_SESSION_INTERVAL)
            .max(now + delay);
        peer.sync_at = Some(peer.sync_at.map_or(sync_at, |before| before.min(sync_at)));
        if delay == INITIATOR_WAIT && !is_first {
            // It may not know that this bot has something else; when a link opens both say so.
            self.send_status(link);
        }
    }

    /// Compares with a neighbour that has something else, one at a time.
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
            self.start_session(link);
        }
    }

    /// An entry came by a comparison: the other neighbours may lack it too.
    pub(super) fn push_synced_entry(&mut self, signed: SignedEntry, from: LinkId) {
        if self.synced_push_bucket.try_consume(self.now.instant) {
            self.push_queue
                .push(signed, &Bytes::new(), Some(from), self.last_own_write);
        } else {
            // Entries of any age: what had settled before says nothing.
            self.watermark.reset(self.store.newest());
            self.next_status_at = self.next_status_at.min(self.now.instant + STATUS_DEBOUNCE);
        }
    }

    /// Tells the neighbours where the data stand, from time to time and after many entries came at once; and the owner who never
    /// agrees.
    pub(super) fn handle_status_timers(&mut self) {
        let now = self.now.instant;
        if self.next_status_at <= now && self.session.is_none() {
            self.next_status_at = now + STATUS_INTERVAL;
            self.announce_status();
        }
        for peer in self
            .peers
            .values_mut()
            .filter(|peer| !peer.divergence_reported && peer.unproductive_sessions > 1)
        {
            let remote_root = peer.summary.and_then(|summary| summary.root);
            if let Some(remote_root) = remote_root.filter(|_| {
                peer.diverged_since
                    .is_some_and(|since| now.since(since) >= DIVERGENCE_REPORT_DELAY)
            }) {
                peer.divergence_reported = true;
                let divergence = Divergence {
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

    /// Tells the owner what comparisons brought.
    pub(super) fn report_merge(&mut self) {
        let report = core::mem::take(&mut self.report);
        if report != MergeReport::default() {
            self.notify(DataEvent::Merged(report));
        }
    }
}
