//! Synchronisation rounds, in which a bot compares Merkle roots with all members and fetches what
//! it lacks.
//!
//! A round queries all members for their roots, runs sync sessions with neighbours, and queries
//! again to confirm the result. A neighbour that reports a different root but delivers no entries
//! in a session is not counted against the local root.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::message::DataMessage;
use super::peers::DataPeer;
use super::query_routing::{NextHop, QueryCheck, SAMPLING_THRESHOLD, is_sampled};
use super::root_query::{RootQuery, RootQueryId, RootReport, RootSummary};
use super::{DataMessageError, Replica, SyncState};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::data::EntryVersion;
use crate::protocol::data::sync::SyncOutcome;
use crate::time::{Instant, UnixMillis};

/// Maximum time to wait for the members to respond to a query for their Merkle roots.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to wait for the Merkle roots of more distant members once all neighbours have reported
/// theirs. It allows for ten hops.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for which this bot postpones its own sync session with a neighbour while that
/// neighbour is still fetching entries from this bot.
const MAX_SERVING_WAIT: Duration = Duration::from_secs(60);
/// Time allowed for synced entries to propagate before the members are asked for their Merkle roots
/// again.
const PROPAGATION_DELAY: Duration = Duration::from_secs(3);
/// Length of the window in which a bot floods at most two queries for Merkle roots, because other
/// bots forward only two per ten seconds.
const QUERY_PAIR_INTERVAL: Duration = Duration::from_millis(10_500);
/// Interval at which a synchronised bot compares Merkle roots with all members, plus up to 25 %
/// jitter. This detects entries that the bot and all its neighbours lack.
const ROUND_INTERVAL: Duration = Duration::from_secs(3_600);
/// Delay before retrying a synchronisation round in which the members did not confirm the local
/// Merkle root. It doubles each time, up to 256 times this value.
const ROUND_BACKOFF: Duration = Duration::from_secs(10);
/// Delay between a change of the quota or a removal and the next synchronisation round, in which
/// the other members apply the change too.
pub(super) const POLICY_DELAY: Duration = Duration::from_secs(10);
/// Delay before the synchronisation round that a garbage collection waits for. By then the cutoff
/// covers the entries that made the collection necessary.
const COLLECTION_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The bot is not comparing its Merkle root with those of the other members. The next
    /// comparison starts at `until`.
    Idle { until: Instant },
    /// A synchronisation round is in progress, and its next query for Merkle roots is sent at
    /// `until`.
    QueryScheduled { until: Instant },
    /// The bot is waiting until `until` for the members to report their Merkle roots.
    Querying { until: Instant },
    /// The bot is running sync sessions with its neighbours to exchange differing entries.
    Syncing,
}

/// Number of failed attempts to get the local Merkle root confirmed by a majority, after which one
/// matching member suffices. By then, syncing has yielded nothing for over a minute.
const MAX_UNCONFIRMED_ROUNDS: u32 = 3;

/// How many members agreed with the local Merkle root in one synchronisation round, disagreed, or
/// were inconclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RoundTally {
    /// Number of members whose Merkle root equals the local one.
    matching: u32,
    /// Number of members that reported a different Merkle root and may have entries that this bot
    /// lacks.
    mismatching: u32,
    /// Number of members for which comparing Merkle roots was inconclusive, because a sync session
    /// did not converge or the member could not compute its root at the requested timestamp.
    inconclusive: u32,
}

impl RoundTally {
    /// Returns `true` if more members confirm the local Merkle root than contradict it. A single
    /// confirmation counts only if no other member was inconclusive.
    fn is_confirmed(self) -> bool {
        self.matching > self.mismatching && (self.matching > 1 || self.inconclusive == 0)
    }

    /// Returns `true` if at least one member reported the same Merkle root as this bot, and the
    /// members that disagree do not outnumber those that agree.
    ///
    /// This weaker confirmation suffices once the bot has synced with all its neighbours, so that
    /// one Byzantine member cannot block confirmation.
    fn is_weakly_confirmed(self) -> bool {
        self.matching > 0 && self.matching >= self.mismatching
    }
}

/// State of the current or latest synchronisation round, in which this bot compares Merkle roots
/// with all members and fetches what it lacks.
#[derive(Debug)]
pub(super) struct SyncRound {
    phase: Phase,
    /// Number of queries for Merkle roots that this bot has sent in the current synchronisation
    /// round.
    queries_sent: u32,
    /// When this bot sent its last two queries for Merkle roots, oldest first, for rate limiting.
    query_times: [Option<Instant>; 2],
    /// The id of this bot's latest query for the members' Merkle roots, and the cutoff timestamp at
    /// which those roots are to be computed.
    query: Option<(RootQueryId, EntryVersion)>,
    reports: BTreeMap<BotId, RootSummary>,
    /// `true` if more members have reported their Merkle roots since this bot last checked whether
    /// it has enough reports to decide if it is in sync.
    has_new_reports: bool,
    /// Outcome of the sync session with each neighbour in the current synchronisation round.
    pub(super) outcomes: BTreeMap<BotId, SyncOutcome>,
    /// Set if a sync session has changed the local store since the members were last asked for
    /// their Merkle roots.
    pub(super) data_changed: bool,
    /// Number of consecutive synchronisation rounds that ended without other members confirming the
    /// local Merkle root.
    unconfirmed_rounds: u32,
    /// Number of members that confirmed the local Merkle root, or `None` if the bot is not
    /// synchronised.
    pub(super) confirmations: Option<u32>,
    /// Number of members that did not confirm the local Merkle root in the last synchronisation
    /// round.
    pub(super) mismatches: u32,
}

impl SyncRound {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            phase: Phase::Idle { until: now },
            queries_sent: 0,
            query_times: [None; 2],
            query: None,
            reports: BTreeMap::new(),
            has_new_reports: false,
            outcomes: BTreeMap::new(),
            data_changed: false,
            unconfirmed_rounds: 0,
            confirmations: None,
            mismatches: 0,
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        match self.phase {
            Phase::Idle { until } | Phase::QueryScheduled { until } | Phase::Querying { until } => {
                Some(until)
            }
            // Sessions have their own deadlines.
            Phase::Syncing => None,
        }
    }

    /// Returns the Merkle root summary that `member` reported in response to this bot's latest
    /// query.
    pub(super) fn report_of(&self, member: &BotId) -> Option<&RootSummary> {
        self.reports.get(member)
    }

    /// Returns the number of members that reported the same Merkle root as `summary`.
    pub(super) fn support(&self, summary: &RootSummary) -> usize {
        self.reports
            .values()
            .filter(|other| other.root.is_some() && other.root == summary.root)
            .count()
    }
}

impl Replica {
    /// Schedules the next synchronisation round to start within `delay`, unless one is in progress.
    pub(super) fn schedule_round(&mut self, delay: Duration) {
        let soon = self.now.instant + delay;
        if let Phase::Idle { until } = &mut self.round.phase {
            *until = soon.min(*until);
        }
    }

    /// Schedules a synchronisation round if the store needs a confirmed root to collect garbage
    /// (E-10).
    pub(super) fn schedule_collection_round(&mut self) {
        if self.is_idle() && self.store.take_confirmation_request() {
            self.schedule_round(COLLECTION_DELAY);
        }
    }

    /// Starts comparing Merkle roots with all members now, unless another member has already
    /// confirmed that the local root matches its own.
    pub(super) fn start_round_if_unconfirmed(&mut self) {
        if self.round.confirmations == Some(0) && self.has_other_members() {
            self.round.confirmations = None;
        }
        if self.round.confirmations.is_none() {
            self.schedule_round(Duration::ZERO);
        }
    }

    /// Marks the replica as possibly missing entries, and schedules a comparison of Merkle roots
    /// with all members in 3 to 5 seconds.
    pub(super) fn mark_unsynchronised(&mut self) {
        self.round.confirmations = None;
        let jitter = Duration::from_millis(self.random.below(2_000));
        self.schedule_round(PROPAGATION_DELAY + jitter);
    }

    /// Advances the synchronisation round as far as the current time and the Merkle roots reported
    /// so far allow.
    pub(super) fn advance_round(&mut self) {
        if !self.has_data_peer() {
            self.round.phase = Phase::Idle {
                until: self.now.instant + ROUND_INTERVAL,
            };
            if self.has_other_members() {
                self.round.confirmations = None;
            } else {
                // The only member is synchronised by definition.
                self.round.confirmations = Some(0);
                self.store
                    .collect_garbage(self.now.wall, self.store.newest());
            }
            return;
        }
        let now = self.now.instant;
        let is_due = |until: Instant| until <= now;
        let phase = self.round.phase;
        match phase {
            Phase::Idle { until } if is_due(until) => {
                self.round.queries_sent = 0;
                self.round.outcomes.clear();
                self.send_root_query();
            }
            Phase::QueryScheduled { until } if is_due(until) => self.send_root_query(),
            Phase::Querying { until } if is_due(until) || self.is_decided() => {
                self.round.phase = Phase::Syncing;
                self.sync_next();
            }
            Phase::Syncing => self.sync_next(),
            // A session with a mismatching neighbour need not wait for the remaining reports.
            Phase::Querying { .. } if self.session.is_none() => {
                if let Some(link) = self.mismatching_neighbour() {
                    self.start_session(link);
                }
            }
            Phase::Idle { .. } | Phase::QueryScheduled { .. } | Phase::Querying { .. } => {}
        }
    }

    /// Returns the synchronisation state that is reported to the application.
    pub(super) fn state(&self) -> SyncState {
        if let Some(confirmations) = self.round.confirmations {
            return SyncState::Synchronised { confirmations };
        }
        if !self.has_data_peer() {
            return SyncState::NoPeers;
        }
        match &self.session {
            Some(session) => SyncState::Fetching { from: session.peer },
            None if !self.round.outcomes.is_empty() || self.round.unconfirmed_rounds > 0 => {
                SyncState::Confirming
            }
            None => SyncState::Querying,
        }
    }

    /// Returns `true` if the community may have another member, from which this bot could be
    /// missing key-value entries.
    fn has_other_members(&self) -> bool {
        !self.is_member(&self.local_id) || self.policy().members.len() > 1
    }

    /// Returns `true` if the replica is not synchronised and a synchronisation round is in
    /// progress, is due, or starts as soon as a neighbour announces its root.
    pub(super) fn is_catching_up(&self) -> bool {
        let is_due = !matches!(self.round.phase, Phase::Idle { until } if until > self.now.instant);
        self.round.confirmations.is_none() && (is_due || !self.has_data_peer())
    }

    /// Returns `true` if no synchronisation round is in progress.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.round.phase, Phase::Idle { .. })
    }

    // ---- Queries and reports ----

    /// Floods a query for all members' Merkle roots, or schedules it for when the rate limit allows
    ///
    fn send_root_query(&mut self) {
        let now = self.now.instant;
        if let Some(before) = self.round.query_times[0]
            && now.since(before) < QUERY_PAIR_INTERVAL
        {
            self.round.phase = Phase::QueryScheduled {
                until: before + QUERY_PAIR_INTERVAL,
            };
            return;
        }
        // before the first session the store may be stale, so the wall clock bounds the
        // cutoff from below.
        let cutoff = match self.round.queries_sent {
            0 => self.cutoff().max(EntryVersion::at(UnixMillis(
                self.now.wall.0.saturating_sub(3_000),
            ))),
            _ => self.cutoff(),
        };
        let last = self
            .query_router
            .newest(&self.local_id)
            .map_or(0, |query| query.timestamp.0);
        let timestamp = UnixMillis(self.now.wall.0.max(last.saturating_add(1)));
        let mut nonce = [0; 8];
        self.random.fill(&mut nonce);
        let query = RootQuery::new(
            &self.community,
            &*self.signer,
            self.local_id,
            timestamp,
            cutoff,
            nonce,
        );
        self.query_router.insert(self.now, &query, None);
        self.round.query_times = [self.round.query_times[1], Some(now)];
        self.round.query = Some((query.id(), cutoff));
        self.round.queries_sent += 1;
        self.round.data_changed = false;
        self.round.reports.clear();
        self.round.phase = Phase::Querying {
            until: now + REPORT_TIMEOUT,
        };
        self.send_to_all(&DataMessage::RootQuery(query), None);
    }

    /// Sends this bot's current query for Merkle roots to a new neighbour, if responses are still
    /// being collected.
    pub(super) fn send_open_query(&mut self, link: LinkId) {
        if matches!(self.round.phase, Phase::Querying { .. })
            && let Some(query) = self.query_router.newest(&self.local_id).copied()
        {
            self.send(link, DataMessage::RootQuery(query));
        }
    }

    /// Handles a flooded query for Merkle roots: checks it, forwards it, and responds if required
    ///
    pub(super) fn handle_root_query(
        &mut self,
        link: LinkId,
        query: &RootQuery,
    ) -> Result<(), DataMessageError> {
        if !self.is_member(&query.requester) {
            debug!(?link, requester = %query.requester, "dropping root query of a non-member");
            return Err(DataMessageError::Dropped);
        }
        match self.query_router.check(self.now, query) {
            QueryCheck::New => {}
            QueryCheck::Duplicate => {
                trace!(?link, requester = %query.requester, "dropping duplicate root query");
                return Ok(());
            }
            QueryCheck::Superseded(newer) => {
                debug!(?link, requester = %query.requester, "dropping superseded root query");
                self.send(link, DataMessage::RootQuery(newer));
                return Ok(());
            }
            QueryCheck::RateLimited => {
                debug!(?link, requester = %query.requester, "dropping rate-limited root query");
                return Err(DataMessageError::Dropped);
            }
        }
        if !query.verify(&self.community, &*self.crypto) {
            debug!(?link, "rejecting root query with invalid signature");
            return Err(DataMessageError::InvalidSignature);
        }
        self.query_router.insert(self.now, query, Some(link));
        if query.requester == self.local_id {
            // This bot's own query, from a time when its clock was ahead. Storing it makes the next
            // timestamp greater.
            return Ok(());
        }
        self.send_to_all(&DataMessage::RootQuery(*query), Some(link));
        let id = query.id();
        let is_neighbour = self
            .peers
            .get(&link)
            .is_some_and(|peer| peer.id == query.requester);
        if is_neighbour || is_sampled(&id, &self.local_id, self.policy().members.len()) {
            let summary = self.root_summary(query.cutoff);
            let report =
                RootReport::new(&self.community, &*self.signer, id, self.local_id, summary);
            self.send(link, DataMessage::RootReport(report));
        }
        Ok(())
    }

    /// Handles a member's report of its Merkle root: counts it if this bot asked for it, and
    /// otherwise forwards it towards the requester.
    pub(super) fn handle_root_report(
        &mut self,
        link: LinkId,
        report: &RootReport,
    ) -> Result<(), DataMessageError> {
        let Some(next_hop) = self
            .query_router
            .report_next_hop(&report.query, &report.member)
        else {
            trace!(?link, member = %report.member, "dropping duplicate or unroutable root report");
            return Ok(());
        };
        // only the requester's neighbours may report without being sampled. Otherwise
        // Byzantine members could outvote the sample by all reporting.
        let is_neighbour = next_hop == NextHop::Local
            && self
                .peers
                .get(&link)
                .is_some_and(|peer| peer.id == report.member);
        let in_sample = is_sampled(&report.query, &report.member, self.policy().members.len());
        if !self.is_member(&report.member) || !(is_neighbour || in_sample) {
            debug!(?link, member = %report.member, "dropping ineligible root report");
            return Err(DataMessageError::Dropped);
        }
        if !report.verify(&self.community, &*self.crypto) {
            debug!(?link, "rejecting root report with invalid signature");
            return Err(DataMessageError::InvalidSignature);
        }
        self.query_router
            .mark_reported(&report.query, report.member);
        match next_hop {
            NextHop::Link(upstream) => self.send(upstream, DataMessage::RootReport(*report)),
            NextHop::Local => self.count_report(report),
        }
        Ok(())
    }

    /// Stores a member's response to this bot's latest query for Merkle roots. Once all neighbours
    /// have responded, shortens the wait for the others.
    fn count_report(&mut self, report: &RootReport) {
        if self
            .round
            .query
            .is_none_or(|(id, cutoff)| id != report.query || cutoff != report.summary.cutoff)
        {
            trace!(member = %report.member, "dropping root report for another query or cutoff");
            return;
        }
        self.round.reports.insert(report.member, report.summary);
        self.round.has_new_reports = true;
        if let Phase::Querying { until } = &mut self.round.phase
            && self
                .peers
                .values()
                .all(|peer| peer.summary.is_none() || self.round.reports.contains_key(&peer.id))
        {
            *until = (*until).min(self.now.instant + STRAGGLER_TIMEOUT);
        }
    }

    // ---- Evaluation ----

    /// Counts the members whose Merkle root equals the local one, and those whose root differs
    ///
    fn tally(&mut self) -> RoundTally {
        let mut tally = RoundTally::default();
        let Some((_, cutoff)) = self.round.query else {
            return tally;
        };
        let local = self.root_at(cutoff);
        for (member, summary) in &self.round.reports {
            let is_same = !summary.has_newer_entries && local.is_some() && summary.root == local;
            match self.round.outcomes.get(member) {
                _ if is_same => tally.matching += 1,
                Some(SyncOutcome::Converged) => tally.matching += 1,
                Some(SyncOutcome::Diverged | SyncOutcome::Aborted) => tally.inconclusive += 1,
                None if summary.root.is_none() && !summary.has_newer_entries => {
                    tally.inconclusive += 1
                }
                None => tally.mismatching += 1,
            }
        }
        let unreported = self
            .round
            .outcomes
            .iter()
            .filter(|(member, _)| !self.round.reports.contains_key(*member));
        for (_, outcome) in unreported {
            match outcome {
                SyncOutcome::Converged => tally.matching += 1,
                SyncOutcome::Diverged | SyncOutcome::Aborted => tally.inconclusive += 1,
            }
        }
        tally
    }

    /// Returns `true` if this bot should not start a sync session with `peer` now, because the
    /// neighbour has fewer entries and is running a session itself.
    pub(super) fn should_yield_to(&self, peer: &DataPeer) -> bool {
        let local = (self.store.len() as u64, self.local_id);
        peer.diverged_since.is_some()
            && peer.is_being_served(self.now.instant)
            && peer
                .summary
                .is_some_and(|summary| (summary.entries, peer.id) < local)
    }

    /// Returns `true` if a neighbour is syncing from this bot, and [`MAX_SERVING_WAIT`] has not
    /// elapsed.
    fn is_serving_peer(&self) -> bool {
        let now = self.now.instant;
        self.round.query_times[1].is_some_and(|sent| now.since(sent) < MAX_SERVING_WAIT)
            && self.peers.values().any(|peer| self.should_yield_to(peer))
    }

    /// Returns `true` if all members have reported their Merkle root or a majority matches the
    /// local one, so that further reports cannot change the result.
    fn is_decided(&mut self) -> bool {
        if !core::mem::take(&mut self.round.has_new_reports) {
            return false;
        }
        let all = self.policy().members.len().saturating_sub(1);
        let reported = self.round.reports.len();
        // Tallying computes a root, so skip it until more than half of the members have reported.
        reported == all || (2 * reported > all && 2 * self.tally().matching as usize > all)
    }

    /// Starts the next sync session, or ends the synchronisation round if the local Merkle root is
    /// confirmed or no neighbour is left to try.
    fn sync_next(&mut self) {
        if self.session.is_some() {
            return;
        }
        let tally = self.tally();
        let mismatching = self.mismatching_neighbour();
        if tally.is_confirmed() {
            match mismatching {
                Some(link) => self.start_session(link),
                None => self.become_synchronised(tally),
            }
            return;
        }
        if self.is_serving_peer() {
            self.round.phase = Phase::Querying {
                until: self.now.instant + STRAGGLER_TIMEOUT,
            };
            return;
        }
        // if a session delivered entries, query again before trying further neighbours.
        let has_changed = self.round.data_changed && self.round.queries_sent < 2;
        if !has_changed && self.sync_with_best_neighbour() {
            return;
        }
        if self.round.queries_sent < 2 {
            self.round.phase = Phase::QueryScheduled {
                until: self.now.instant + PROPAGATION_DELAY,
            };
            return;
        }
        // a bot that has another quota, or is surrounded by Byzantine members,
        // mismatches permanently.
        if tally.is_weakly_confirmed()
            || (tally.matching > 0 && self.round.unconfirmed_rounds >= MAX_UNCONFIRMED_ROUNDS)
        {
            self.become_synchronised(tally);
            return;
        }
        self.round.confirmations = None;
        self.round.mismatches = tally.inconclusive + tally.mismatching;
        let backoff = ROUND_BACKOFF
            .saturating_mul(1 << self.round.unconfirmed_rounds.min(8))
            .min(ROUND_INTERVAL);
        self.round.unconfirmed_rounds += 1;
        self.round.phase = Phase::Idle {
            until: self.now.instant + backoff,
        };
    }

    /// Returns a neighbour whose Merkle root differs and that this bot has not yet synced with in
    /// the current round.
    ///
    /// Entries written before a link opened are not pushed, so only a session can deliver them.
    fn mismatching_neighbour(&mut self) -> Option<LinkId> {
        let candidates = self.peers.iter().filter(|(_, peer)| {
            !self.round.outcomes.contains_key(&peer.id) && !self.should_yield_to(peer)
        });
        let summaries: Vec<(LinkId, RootSummary)> = candidates
            .filter_map(|(link, peer)| Some((*link, peer.summary?)))
            .collect();
        summaries
            .into_iter()
            .find(|(_, summary)| !self.matches_local_root(summary))
            .map(|(link, _)| link)
    }

    /// Marks the replica as synchronised, schedules the next comparison of Merkle roots with all
    /// members, and garbage-collects obsolete entries if that is safe.
    fn become_synchronised(&mut self, tally: RoundTally) {
        self.round.confirmations = Some(tally.matching);
        self.round.mismatches = tally.inconclusive + tally.mismatching;
        if tally.is_weakly_confirmed() {
            self.round.unconfirmed_rounds = 0;
        }
        let jitter = Duration::from_millis(self.random.below(900_000));
        self.round.phase = Phase::Idle {
            until: self.now.instant + ROUND_INTERVAL + jitter,
        };
        let others = self.policy().members.len().saturating_sub(1);
        // E-10: collect garbage only if a majority matches. Members that did not report count as
        // not matching.
        if 2 * tally.matching as usize > others.min(SAMPLING_THRESHOLD) || others == 0 {
            let cutoff = self
                .round
                .query
                .map(|(_, cutoff)| cutoff)
                .unwrap_or_default();
            self.store.collect_garbage(self.now.wall, cutoff);
            self.drain_store();
        }
        self.report_merge();
    }
}
