//! The roots that neighbours announce in STATUS messages, and the sync sessions that are scheduled
//! if they differ from the local one.
//!
//! A session is scheduled in one of two ways. After a differing root, one side starts it and the
//! other waits, so that they do not duplicate the work. A *pull* starts without that wait, because
//! the neighbour is known to have entries that pushes have not delivered.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::events::ReplicaDivergence;
use super::message::DataMessage;
use super::query_messages::RootSummary;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::clock::is_future;
use crate::protocol::data::sync::SyncOutcome;
use crate::protocol::data::{EntryVersion, Root, TreeKey};
use crate::time::{Instant, UnixMillis};

/// Interval at which a changed Merkle root is announced to the neighbours.
const STATUS_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before announcing the Merkle root after a bulk merge, so that one STATUS message covers
/// many entries.
const STATUS_DEBOUNCE: Duration = Duration::from_millis(200);
/// Delay before announcing the Merkle root after an entry was not pushed to a neighbour that has
/// muted its author. It bounds the time for which another neighbour can withhold it.
const MUTED_STATUS_DELAY: Duration = Duration::from_secs(10);
/// Interval at which a bot that is downloading tells its neighbours so. Each time, they
/// wait for at least twice [`INITIATOR_WAIT`].
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between the sync sessions that fetch one neighbour's backlog.
const PULL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of entries by which replicas can differ merely because of writes in flight.
const MAX_ENTRIES_IN_FLIGHT: u64 = 64;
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
/// Base of the backoff after a sync session that did not make the replicas equal. It is
/// doubled for each consecutive session that delivered no entries either, including the first, up
/// to [`MAX_SESSION_BACKOFF`].
const SESSION_BACKOFF: Duration = Duration::from_secs(20);
const MAX_SESSION_BACKOFF: Duration = Duration::from_secs(3_600);
/// Time for which a neighbour's Merkle root must differ from the local one, without a productive
/// session, before [`DataEvent::Diverged`] is emitted.
const DIVERGENCE_REPORT_DELAY: Duration = Duration::from_secs(300);
/// Time without sync traffic after which a neighbour is assumed to have finished its session.
const SESSION_IDLE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct NeighbourRoot {
    id: BotId,
    /// The neighbour's latest STATUS. It is `None` for a neighbour that does not replicate data.
    summary: Option<RootSummary>,
    /// The root that this bot last announced to the neighbour.
    announced_root: Option<Root>,
    announced_at: Instant,
    /// When to start a session because the roots differ.
    sync_at: Option<Instant>,
    /// When to start a session because the neighbour has entries that pushes have not delivered.
    pull_at: Option<Instant>,
    /// `true` if only a session will do, whatever the neighbour's STATUS says. This bot has dropped
    /// a pushed entry since the latest one started, or needs a confirmation of its own entries.
    needs_session: bool,
    /// When this bot last started a session with the neighbour.
    last_session_at: Option<Instant>,
    /// The number of the latest session that has converged, or 0.
    converged_session: u64,
    /// The same for a session that was not aborted, and so has offered the neighbour all entries.
    completed_session: u64,
    /// When the neighbour last showed that it is running, or about to run, a session with this bot.
    served_at: Option<Instant>,
    /// When the neighbour last announced that it is downloading what it lacks.
    downloading_at: Option<Instant>,
    /// When the roots began to differ or, if that is later, the replicas last came closer.
    diverged_since: Option<Instant>,
    /// The least difference of the entry counts since the roots began to differ.
    least_gap: u64,
    is_divergence_reported: bool,
    has_other_quota: bool,
    /// Number of consecutive sessions that neither delivered entries nor made the replicas equal.
    unproductive_sessions: u32,
    /// Number of consecutive sessions that were aborted.
    aborted_sessions: u32,
    /// The first entry from the neighbour that was not accepted since the latest session started.
    first_rejected: Option<TreeKey>,
    /// The latest `since` among the future entries that this bot's last complete session refused.
    refused_until: EntryVersion,
    /// `true` while a session would only fetch those future entries again.
    is_ahead: bool,
}

/// The size and age of the local replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalExtent {
    pub(super) entries: u64,
    pub(super) newest: EntryVersion,
}

impl LocalExtent {
    /// Returns `true` if a replica with this `summary` has evidently received less of a bulk write.
    fn is_ahead_of(self, summary: &RootSummary) -> bool {
        let is_older = summary.entries <= self.entries && summary.newest < self.newest;
        is_far_more(self.entries, summary.entries) || is_older
    }
}

/// Returns `true` if `entries` exceeds `other` by more than writes in flight can explain.
pub(super) const fn is_far_more(entries: u64, other: u64) -> bool {
    entries > other.saturating_add(MAX_ENTRIES_IN_FLIGHT)
}

impl NeighbourRoot {
    fn has_far_more(&self, local_entries: u64) -> bool {
        self.summary
            .is_some_and(|summary| is_far_more(summary.entries, local_entries))
    }

    /// Schedules a pull as soon as [`PULL_INTERVAL`] allows, unless the neighbour has announced no
    /// root or this bot is backing off from it.
    fn schedule_pull(&mut self, now: Instant) {
        if self.summary.is_some() && self.unproductive_sessions == 0 {
            let earliest = self.last_session_at.map_or(now, |at| at + PULL_INTERVAL);
            self.pull_at.get_or_insert(earliest.max(now));
        }
    }

    /// Schedules a session after `delay`, unless one is scheduled earlier.
    fn schedule_session(&mut self, now: Instant, delay: Duration) {
        // Rate-limit sessions, so that a stream of changing roots cannot keep this bot busy.
        let earliest = self
            .last_session_at
            .map_or(now, |last| last + MIN_SESSION_INTERVAL);
        let at = earliest.max(now + delay);
        if self.sync_at.is_none_or(|scheduled| at < scheduled) {
            self.sync_at = Some(at);
        }
    }

    /// Returns the delay before the next session after one that did not converge.
    fn backoff(&self) -> Duration {
        // Ten doublings exceed the maximum, and keep the shift in range.
        let doublings = self.unproductive_sessions.min(10);
        SESSION_BACKOFF
            .saturating_mul(1 << doublings)
            .min(MAX_SESSION_BACKOFF)
    }

    /// Returns `true` if the neighbour seems to be running a session in which this bot responds.
    fn is_being_served(&self, now: Instant) -> bool {
        self.served_at
            .is_some_and(|at| now.since(at) < SESSION_IDLE_TIME)
    }

    /// Returns `true` if this bot should not start a session now, because the neighbour has fewer
    /// entries and is running one itself, with this bot or another. `local` is this
    /// bot's entry count and id. The ids break a tie, so that two bots never both give way.
    fn has_precedence(&self, now: Instant, local: (u64, BotId)) -> bool {
        let is_downloading = self
            .downloading_at
            .is_some_and(|at| now.since(at) < 2 * INITIATOR_WAIT);
        self.diverged_since.is_some()
            && (self.is_being_served(now) || is_downloading)
            && self
                .summary
                .is_some_and(|summary| (summary.entries, self.id) < local)
    }
}

/// A neighbour with which this bot could start a sync session now.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncCandidate {
    pub(super) link: LinkId,
    pub(super) id: BotId,
    pub(super) summary: RootSummary,
    pub(super) aborted_sessions: u32,
}

/// What this bot knows about the replicas of its neighbours.
#[derive(Debug)]
pub(super) struct NeighbourRoots {
    local_id: BotId,
    links: BTreeMap<LinkId, NeighbourRoot>,
    /// When the local root is next announced, if it has changed.
    announce_at: Instant,
    /// `true` if a sync session has just delivered an entry or a response.
    has_progress: bool,
    /// The number of the latest session that this bot has started, or 0. Only one runs at a time.
    latest_session: u64,
}

impl NeighbourRoots {
    pub(super) const fn new(now: Instant, local_id: BotId) -> Self {
        Self {
            local_id,
            links: BTreeMap::new(),
            announce_at: now,
            has_progress: false,
            latest_session: 0,
        }
    }

    pub(super) fn insert(&mut self, link: LinkId, id: BotId) {
        let neighbour = NeighbourRoot {
            id,
            summary: None,
            announced_root: None,
            announced_at: Instant::ZERO,
            sync_at: None,
            pull_at: None,
            needs_session: false,
            last_session_at: None,
            converged_session: 0,
            completed_session: 0,
            served_at: None,
            downloading_at: None,
            diverged_since: None,
            least_gap: u64::MAX,
            is_divergence_reported: false,
            has_other_quota: false,
            unproductive_sessions: 0,
            aborted_sessions: 0,
            first_rejected: None,
            refused_until: EntryVersion::default(),
            is_ahead: false,
        };
        self.links.insert(link, neighbour);
    }

    pub(super) fn remove(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    pub(super) fn id(&self, link: LinkId) -> Option<BotId> {
        self.links.get(&link).map(|neighbour| neighbour.id)
    }

    pub(super) fn summary(&self, link: LinkId) -> Option<RootSummary> {
        self.links.get(&link)?.summary
    }

    /// Iterates over the neighbours that have announced a root, and thus replicate data.
    pub(super) fn replicas(&self) -> impl Iterator<Item = (LinkId, BotId)> {
        let replicas = self
            .links
            .iter()
            .filter(|(_, neighbour)| neighbour.summary.is_some());
        replicas.map(|(link, neighbour)| (*link, neighbour.id))
    }

    pub(super) fn has_far_more(&self, link: LinkId, local_entries: u64) -> bool {
        self.links
            .get(&link)
            .is_some_and(|neighbour| neighbour.has_far_more(local_entries))
    }

    pub(super) fn has_replica(&self) -> bool {
        self.replicas().next().is_some()
    }

    // ---- Announcing the local root ----

    pub(super) const fn announce_at(&self) -> Instant {
        self.announce_at
    }

    /// Brings the next announcement forward, because entries were not pushed.
    pub(super) fn announce_soon(&mut self, now: Instant) {
        self.announce_at = self.announce_at.min(now + STATUS_DEBOUNCE);
    }

    /// Brings the next announcement forward, because a neighbour was not pushed the entries of an
    /// author that it has muted.
    pub(super) fn announce_to_muted(&mut self, now: Instant) {
        self.announce_at = self.announce_at.min(now + MUTED_STATUS_DELAY);
    }

    /// Schedules the next announcement, and returns the links on which `root` is news.
    pub(super) fn begin_announcement(&mut self, now: Instant, root: Option<Root>) -> Vec<LinkId> {
        self.announce_at = now + STATUS_INTERVAL;
        let outdated = self
            .links
            .iter()
            .filter(|(_, neighbour)| neighbour.announced_root != root);
        outdated.map(|(link, _)| *link).collect()
    }

    pub(super) fn set_announced(&mut self, now: Instant, link: LinkId, root: Option<Root>) {
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.announced_root = root;
            neighbour.announced_at = now;
        }
    }

    pub(super) const fn on_progress(&mut self) {
        self.has_progress = true;
    }

    /// After progress since the last call, returns the neighbours that have more entries than this
    /// bot, and are to hear from it. `started_at` is the start of its session, if any.
    pub(super) fn begin_progress_announcement(
        &mut self,
        now: Instant,
        local_entries: u64,
        started_at: Option<Instant>,
    ) -> Vec<LinkId> {
        if !core::mem::take(&mut self.has_progress) {
            return Vec::new();
        }

        let awaiting = self.links.iter().filter(|(_, neighbour)| {
            if neighbour.has_far_more(local_entries) {
                return now.since(neighbour.announced_at) >= PROGRESS_INTERVAL;
            }
            // A few long values can take minutes, after which the neighbour would report that the
            // replicas have diverged.
            let silent_since = started_at.unwrap_or(now).max(neighbour.announced_at);
            now.since(silent_since) >= STATUS_INTERVAL
                && neighbour
                    .summary
                    .is_some_and(|summary| summary.entries > local_entries)
        });
        awaiting.map(|(link, _)| *link).collect()
    }

    // ---- Announcements of neighbours ----

    /// Notes that a neighbour has another quota. Returns its id the first time.
    pub(super) fn set_other_quota(&mut self, link: LinkId) -> Option<BotId> {
        let neighbour = self.links.get_mut(&link)?;
        if neighbour.has_other_quota {
            return None;
        }
        neighbour.has_other_quota = true;
        Some(neighbour.id)
    }

    pub(super) fn has_other_quota(&self, link: LinkId) -> bool {
        self.links
            .get(&link)
            .is_some_and(|neighbour| neighbour.has_other_quota)
    }

    /// Handles a STATUS whose root equals the local one.
    pub(super) fn handle_match(&mut self, link: LinkId, summary: RootSummary) {
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.summary = Some(summary);
            neighbour.sync_at = None;

            // The match says nothing about entries after its as-of date, so a backlog is settled
            // only if there are none. A pull for a dropped push always stays scheduled.
            let covers_all_entries = summary.as_of >= summary.newest;
            if covers_all_entries && !neighbour.needs_session {
                neighbour.pull_at = None;
            }

            neighbour.diverged_since = None;
            neighbour.least_gap = u64::MAX;
            neighbour.is_divergence_reported = false;
            neighbour.unproductive_sessions = 0;
        }
    }

    /// Handles a STATUS whose root differs, by scheduling a session. `is_behind` says whether
    /// the neighbour is catching up, and `is_backlog` whether the message was a BACKLOG.
    ///
    /// Returns `true` if the neighbour should be sent a STATUS in return.
    pub(super) fn handle_mismatch(
        &mut self,
        now: Instant,
        link: LinkId,
        summary: RootSummary,
        is_behind: bool,
        is_backlog: bool,
        local: LocalExtent,
    ) -> bool {
        let Some(neighbour) = self.links.get_mut(&link) else {
            return false;
        };

        let is_first = neighbour.summary.replace(summary).is_none();
        neighbour.diverged_since.get_or_insert(now);
        // A neighbour that is catching up on a new link is about to start a session. Count it as
        // running already, so that this bot does not start one too.
        if is_first && !summary.is_synchronised {
            neighbour.served_at = Some(now);
        }
        if is_backlog && !summary.is_synchronised && is_far_more(local.entries, summary.entries) {
            neighbour.downloading_at = Some(now);
        }

        // During a bulk write each bot pulls what it lacks. An ordinary session would also upload,
        // and the uploads of several neighbours would overlap. So while either side is
        // pulling, cancel the ordinary session. It is scheduled again below, as a late fallback.
        // After an unproductive session, the scheduled one is already delayed by the backoff, and
        // keeps its time.
        let is_neighbour_pulling =
            !is_first && neighbour.is_being_served(now) && local.is_ahead_of(&summary);
        let is_pulling = is_backlog || is_neighbour_pulling;
        if is_pulling && neighbour.unproductive_sessions == 0 {
            neighbour.sync_at = None;
        }
        if is_backlog {
            neighbour.schedule_pull(now);
        }

        // Only one side should initiate. The other schedules its session later, and a
        // matching STATUS cancels that if the first side has succeeded.
        let delay = match neighbour.unproductive_sessions {
            // The side that lacks entries initiates or pulls, so this session is only a fallback.
            // Allow the neighbour time to fetch what it lacks. The delay always exceeds
            // `INITIATOR_WAIT`, so no STATUS is sent in return below.
            0 if is_behind || is_pulling => {
                let lacking = local.entries.saturating_sub(summary.entries);
                let lacking = lacking.min(MAX_CATCH_UP_ENTRIES) as u32;
                2 * INITIATOR_WAIT + CATCH_UP_WAIT_PER_ENTRY * lacking
            }
            // Neither side is known to lack entries, so the smaller id initiates.
            0 if self.local_id < neighbour.id => Duration::ZERO,
            0 => INITIATOR_WAIT,
            // Earlier sessions have not helped.
            _ => neighbour.backoff(),
        };
        neighbour.schedule_session(now, delay);

        // If it is the neighbour's turn because of its id, it may be unaware of the difference, so
        // tell it the local root. On a new link it has just been told.
        let is_neighbours_turn = delay == INITIATOR_WAIT;
        is_neighbours_turn && !is_first
    }

    pub(super) fn schedule_pull(&mut self, now: Instant, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.schedule_pull(now);
        }
    }

    /// Schedules a session, because this bot has dropped an entry that the neighbour pushed.
    pub(super) fn on_push_dropped(&mut self, now: Instant, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.needs_session = true;
            neighbour.schedule_pull(now);
        }
    }

    pub(super) const fn latest_session(&self) -> u64 {
        self.latest_session
    }

    /// Returns `true` if a session on `link` with a number above `after` has converged.
    pub(super) fn has_converged(&self, link: LinkId, after: u64) -> bool {
        let neighbour = self.links.get(&link);
        neighbour.is_some_and(|neighbour| neighbour.converged_session > after)
    }

    /// Schedules a session on `link`, in which the neighbour can show that it has the entries.
    pub(super) fn request_session(&mut self, now: Instant, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(&link)
            && !neighbour.is_ahead
        {
            neighbour.needs_session = true;
            neighbour.schedule_pull(now);
        }
    }

    /// Returns `true` if each neighbour has completed a session with a number above `after`.
    pub(super) fn have_all_completed(&self, after: u64) -> bool {
        let mut neighbours = self.links.values();
        neighbours.all(|neighbour| neighbour.completed_session > after)
    }

    /// Puts off the reports of divergence for the replicas whose sizes have come closer.
    ///
    /// The sessions on a link achieve nothing while either side is downloading from a third bot.
    pub(super) fn update_gaps(&mut self, now: Instant, local_entries: u64) {
        for neighbour in self.links.values_mut() {
            if let (Some(summary), Some(since)) = (neighbour.summary, &mut neighbour.diverged_since)
                && let gap = summary.entries.abs_diff(local_entries)
                && gap < neighbour.least_gap
            {
                neighbour.least_gap = gap;
                *since = now;
            }
        }
    }

    /// Returns a neighbour whose root keeps differing and that has not been reported yet.
    pub(super) fn pop_divergence(
        &mut self,
        now: Instant,
        local_root: impl FnOnce() -> Root,
    ) -> Option<ReplicaDivergence> {
        let (neighbour, remote_root) = self.links.values_mut().find_map(|neighbour| {
            let is_due = !neighbour.is_divergence_reported
                && neighbour.unproductive_sessions > 1
                && now.since(neighbour.diverged_since?) >= DIVERGENCE_REPORT_DELAY;
            let root = neighbour.summary?.root?;
            is_due.then_some((neighbour, root))
        })?;

        neighbour.is_divergence_reported = true;
        Some(ReplicaDivergence {
            peer: neighbour.id,
            local_root: local_root(),
            remote_root,
            first_rejected: neighbour.first_rejected,
        })
    }

    // ---- Sessions that neighbours initiate ----

    pub(super) fn on_sync_request(&mut self, now: Instant, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.served_at = Some(now);
        }
    }

    pub(super) fn on_message_sent(&mut self, now: Instant, link: LinkId, message: &DataMessage) {
        // The neighbour may fetch a session's blobs long after its last request, so sending blobs
        // prolongs a session. It does not begin one, because pushed entries need blobs too.
        let is_session = match message {
            DataMessage::SyncResponse(_) => true,
            DataMessage::Blobs(_) => self.is_being_served(now, link),
            _ => false,
        };
        if is_session && let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.served_at = Some(now);
        }
    }

    pub(super) fn is_being_served(&self, now: Instant, link: LinkId) -> bool {
        self.links
            .get(&link)
            .is_some_and(|neighbour| neighbour.is_being_served(now))
    }

    /// Returns `true` if a neighbour with fewer entries is running a session of its own.
    pub(super) fn is_any_catching_up(&self, now: Instant, local_entries: u64) -> bool {
        let local = (local_entries, self.local_id);
        self.links
            .values()
            .any(|neighbour| neighbour.has_precedence(now, local))
    }

    // ---- Sessions that this bot initiates ----

    /// Notes that a session has ended, and has refused future entries that are dated up to `since`.
    pub(super) fn set_refused_until(&mut self, link: LinkId, since: EntryVersion) {
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.refused_until = since;
        }
    }

    /// Finds the neighbours that still hold future entries which this bot has refused.
    ///
    /// A session with such a neighbour would fetch those entries only to refuse them again, so this
    /// bot leaves it to the neighbour to start sessions. That requires the neighbour's newest entry
    /// to be later than the local one, so two bots never wait for each other.
    pub(super) fn update_ahead(&mut self, wall: UnixMillis, local: LocalExtent) {
        for neighbour in self.links.values_mut() {
            let newest = match neighbour.summary {
                Some(summary) => summary.newest,
                None => EntryVersion::default(),
            };
            neighbour.is_ahead = is_future(wall, neighbour.refused_until)
                && is_future(wall, newest)
                && newest > local.newest;
        }
    }

    /// Iterates over the neighbours that [`update_ahead`](Self::update_ahead) has found.
    pub(super) fn ahead(&self) -> impl Iterator<Item = BotId> {
        let ahead = self.links.values().filter(|neighbour| neighbour.is_ahead);
        ahead.map(|neighbour| neighbour.id)
    }

    /// Returns the neighbours that have announced a root, except those that are catching up in a
    /// session of their own.
    pub(super) fn candidates(&self, now: Instant, local_entries: u64) -> Vec<SyncCandidate> {
        let local = (local_entries, self.local_id);
        self.links
            .iter()
            .filter(|(_, neighbour)| !neighbour.has_precedence(now, local))
            .filter_map(|(link, neighbour)| {
                Some(SyncCandidate {
                    link: *link,
                    id: neighbour.id,
                    summary: neighbour.summary?,
                    aborted_sessions: neighbour.aborted_sessions,
                })
            })
            .collect()
    }

    pub(super) fn next_session_at(&self) -> Option<Instant> {
        self.links
            .values()
            .filter_map(|neighbour| neighbour.sync_at)
            .min()
    }

    pub(super) fn next_pull_at(&self) -> Option<Instant> {
        let links = self.links.values();
        links.filter_map(|neighbour| neighbour.pull_at).min()
    }

    /// Cancels the pulls that have become pointless, and returns the link whose pull is most
    /// overdue.
    pub(super) fn due_pull(&mut self, now: Instant, local: LocalExtent) -> Option<LinkId> {
        for neighbour in self.links.values_mut() {
            // Several neighbours announce the same bulk write, and this bot may since have fetched
            // more of it than this one had. The summary does not cover a dropped push, though.
            let is_overtaken = !neighbour.needs_session
                && neighbour
                    .summary
                    .is_some_and(|summary| local.is_ahead_of(&summary));
            if neighbour.is_ahead || is_overtaken {
                neighbour.pull_at = None;
            }
        }

        let due = self.links.iter().filter_map(|(link, neighbour)| {
            Some((neighbour.pull_at.filter(|at| *at <= now)?, *link))
        });
        due.min().map(|(_, link)| link)
    }

    /// Returns the link whose scheduled session is most overdue, unless it has to be postponed.
    pub(super) fn due_session(&mut self, now: Instant, local_entries: u64) -> Option<LinkId> {
        let (link, neighbour) = self
            .links
            .iter_mut()
            .filter(|(_, neighbour)| neighbour.sync_at.is_some_and(|at| at <= now))
            .min_by_key(|(_, neighbour)| neighbour.sync_at)?;

        // A session would only fetch the refused future entries again. Keep checking
        // instead of waiting for their date, because either clock may be corrected at any time.
        if neighbour.is_ahead {
            neighbour.sync_at = Some(now + STATUS_INTERVAL);
            return None;
        }
        // The neighbour's own session reconciles both directions.
        if neighbour.has_precedence(now, (local_entries, self.local_id)) {
            neighbour.sync_at = Some(now + INITIATOR_WAIT);
            return None;
        }
        Some(*link)
    }

    pub(super) fn on_session_started(&mut self, now: Instant, link: LinkId) {
        self.latest_session += 1;
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.sync_at = None;
            neighbour.pull_at = None;
            neighbour.needs_session = false;
            neighbour.last_session_at = Some(now);
            neighbour.first_rejected = None;
        }
    }

    pub(super) fn on_entry_rejected(&mut self, link: LinkId, key: impl FnOnce() -> TreeKey) {
        if let Some(neighbour) = self.links.get_mut(&link) {
            neighbour.first_rejected.get_or_insert_with(key);
        }
    }

    /// Updates the counts that determine the backoff and the choice of the next neighbour, and
    /// schedules another session unless this one has converged. `accepted` is the number of
    /// new entries that the session delivered.
    pub(super) fn on_session_ended(
        &mut self,
        now: Instant,
        link: LinkId,
        outcome: SyncOutcome,
        accepted: u64,
    ) {
        let Some(neighbour) = self.links.get_mut(&link) else {
            return;
        };

        if outcome == SyncOutcome::Converged {
            neighbour.converged_session = self.latest_session;
        }

        let was_productive = accepted > 0 || outcome == SyncOutcome::Converged;
        if was_productive {
            neighbour.unproductive_sessions = 0;
            // Roots that differ while sessions make progress are no cause for a warning.
            if let Some(since) = &mut neighbour.diverged_since {
                *since = now;
            }
        } else {
            neighbour.unproductive_sessions = neighbour.unproductive_sessions.saturating_add(1);
        }

        if outcome == SyncOutcome::Aborted {
            neighbour.aborted_sessions = neighbour.aborted_sessions.saturating_add(1);
        } else {
            neighbour.aborted_sessions = 0;
            neighbour.completed_session = self.latest_session;
        }

        // The neighbour may never start a session or announce its root again. If this bot's clock
        // is slow, its STATUS has an old as-of date, at which the two roots match.
        if outcome != SyncOutcome::Converged {
            neighbour.schedule_session(now, neighbour.backoff());
        }
    }
}

#[cfg(test)]
impl NeighbourRoots {
    pub(super) fn aborted_sessions(&self, link: LinkId) -> u32 {
        self.links[&link].aborted_sessions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;

    #[test]
    fn productive_session_restarts_the_delay_of_the_divergence_report() {
        let minute = |count: u64| Instant::from_millis(count * 60_000);
        let id = |seed| Identity::from_seed([seed; 32]).id();
        let (link, newest) = (LinkId(1), EntryVersion(1));
        let summary = RootSummary {
            as_of: newest,
            root: Some(Root([1; 32])),
            entries: 1,
            newest,
            is_synchronised: true,
            has_newer_entries: false,
        };
        for (outcome, accepted) in [(SyncOutcome::Converged, 0), (SyncOutcome::Aborted, 1)] {
            let mut neighbours = NeighbourRoots::new(minute(0), id(1));
            neighbours.insert(link, id(2));
            let local = LocalExtent { entries: 1, newest };
            neighbours.handle_mismatch(minute(0), link, summary, false, false, local);
            neighbours.on_session_ended(minute(4), link, outcome, accepted);
            for _ in 0..2 {
                neighbours.on_session_ended(minute(5), link, SyncOutcome::Aborted, 0);
            }
            let mut is_reported = |at| neighbours.pop_divergence(at, || Root([2; 32])).is_some();
            assert!(!is_reported(minute(8)), "{outcome:?}");
            assert!(is_reported(minute(9)), "{outcome:?}");
        }
    }
}
