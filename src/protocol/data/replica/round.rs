//! A round of synchronisation: ask all where their data stand, compare with a neighbour, and ask whether the result is
//! right.
//!
//! A neighbour that says that it has something else, and has nothing to show when the two compare, does not count.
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
use crate::protocol::data::EntryVersion;
use crate::protocol::data::sync::SyncOutcome;
use crate::time::{Instant, UnixMillis};

/// How long answers are waited for.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long others may still answer once all neighbours have: a tree of ten hops.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a neighbour that takes from this bot is waited for, before this one asks it in its turn.
const MAX_SERVING_WAIT: Duration = Duration::from_secs(60);
/// How long what was taken and given may spread before everybody is asked again.
const PROPAGATION_DELAY: Duration = Duration::from_secs(3);
/// Others pass on two polls of one bot in ten seconds.
const QUERY_PAIR_INTERVAL: Duration = Duration::from_millis(10_500);
/// How often a synchronised bot asks all whether it still is: a gap that no neighbour knows of lasts no longer. Up to a quarter more is
/// drawn.
const ROUND_INTERVAL: Duration = Duration::from_secs(3_600);
/// How soon it looks again when nobody confirmed; doubled each time, up to [`LOOK`].
const ROUND_BACKOFF: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing to do until then.
    Idle { until: Instant },
    /// The next poll follows then.
    QueryScheduled { until: Instant },
    /// Answers are waited for.
    Querying { until: Instant },
    /// Data are compared.
    Syncing,
}

/// Rounds after which one that says the same is enough, though most say something else: its neighbours brought nothing for over a minute.
const MAX_UNCONFIRMED_ROUNDS: u32 = 3;

/// What the votes say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RoundTally {
    /// Who has the same.
    matching: u32,
    /// Who has something else, and may be right.
    mismatching: u32,
    /// Who has something else, and nothing to show for it; or cannot tell.
    inconclusive: u32,
}

impl RoundTally {
    /// More say "same" than "different", and somebody besides the one that the data came from, unless nobody else is there.
    fn is_confirmed(self) -> bool {
        self.matching > self.mismatching && (self.matching > 1 || self.inconclusive == 0)
    }

    /// Enough once all neighbours were compared with: as many say "same" as "different", so that one liar keeps nobody in doubt.
    fn is_weakly_confirmed(self) -> bool {
        self.matching > 0 && self.matching >= self.mismatching
    }
}

/// Where a bot is on its way.
#[derive(Debug)]
pub(super) struct SyncRound {
    phase: Phase,
    /// Own polls since it began.
    queries_sent: u32,
    /// When the last two were sent.
    query_times: [Option<Instant>; 2],
    /// The newest one, and the moment that it asks about.
    query: Option<(RootQueryId, EntryVersion)>,
    reports: BTreeMap<BotId, RootSummary>,
    /// Whether there are answers that were not looked at.
    has_new_reports: bool,
    /// What direct comparisons came to.
    pub(super) outcomes: BTreeMap<BotId, SyncOutcome>,
    /// Whether a comparison changed something since the last poll.
    pub(super) data_changed: bool,
    /// How often in a row nobody confirmed.
    unconfirmed_rounds: u32,
    /// How many confirmed, as long as it is synchronised.
    pub(super) confirmations: Option<u32>,
    /// Members that say something else and had nothing to show, at the end of the last round.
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
            // The comparisons have their own deadlines.
            Phase::Syncing => None,
        }
    }

    /// Where a neighbour's data stood when it answered last.
    pub(super) fn report_of(&self, member: &BotId) -> Option<&RootSummary> {
        self.reports.get(member)
    }

    /// How many said that they have the same as this head.
    pub(super) fn support(&self, summary: &RootSummary) -> usize {
        self.reports
            .values()
            .filter(|other| other.root.is_some() && other.root == summary.root)
            .count()
    }
}

impl Replica {
    /// Looks again soon, unless it is looking already.
    pub(super) fn schedule_round(&mut self, delay: Duration) {
        let soon = self.now.instant + delay;
        if let Phase::Idle { until } = &mut self.round.phase {
            *until = soon.min(*until);
        }
    }

    /// Looks now, unless it is synchronised with somebody.
    pub(super) fn start_round_if_unconfirmed(&mut self) {
        if self.round.confirmations == Some(0) && self.has_other_members() {
            self.round.confirmations = None;
        }
        if self.round.confirmations.is_none() {
            self.schedule_round(Duration::ZERO);
        }
    }

    /// This bot may have missed something.
    pub(super) fn mark_unsynchronised(&mut self) {
        self.round.confirmations = None;
        let jitter = Duration::from_millis(self.random.below(2_000));
        self.schedule_round(PROPAGATION_DELAY + jitter);
    }

    /// Goes as far as it can go now.
    pub(super) fn advance_round(&mut self) {
        if !self.has_data_peer() {
            self.round.phase = Phase::Idle {
                until: self.now.instant + ROUND_INTERVAL,
            };
            self.round.confirmations = if self.has_other_members() {
                None
            } else {
                Some(0)
            };
            if self.round.confirmations.is_some() {
                self.store.collect_garbage(self.now.wall);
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
            // What a neighbour has need not wait for what others say.
            Phase::Querying { .. } if self.session.is_none() => {
                if let Some(link) = self
                    .mismatching_neighbour()
                    .filter(|link| !self.peer_should_initiate(*link))
                {
                    self.start_session(link);
                }
            }
            Phase::Idle { .. } | Phase::QueryScheduled { .. } | Phase::Querying { .. } => {}
        }
    }

    /// Where this bot is, for its owner.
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

    /// Whether there is anybody else who could know more.
    fn has_other_members(&self) -> bool {
        !self.is_member(&self.local_id) || self.members.current().count() > 1
    }

    /// Whether it lacks something, as far as it knows, and is about to ask for it.
    pub(super) fn is_catching_up(&self) -> bool {
        let is_due = !matches!(self.round.phase, Phase::Idle { until } if until > self.now.instant);
        self.round.confirmations.is_none() && is_due
    }

    /// Whether no round is under way.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.round.phase, Phase::Idle { .. })
    }

    // ---- asking ----

    /// Asks everybody, as soon as others pass it on.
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
        // At first this bot may know of nothing new: then its clock tells of when it asks.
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

    /// A new neighbour hears the question that is open.
    pub(super) fn send_open_query(&mut self, link: LinkId) {
        if matches!(self.round.phase, Phase::Querying { .. })
            && let Some(query) = self.query_router.newest(&self.local_id).copied()
        {
            self.send(link, DataMessage::RootQuery(query));
        }
    }

    /// Somebody asks everybody.
    pub(super) fn handle_root_query(
        &mut self,
        link: LinkId,
        query: &RootQuery,
    ) -> Result<(), DataMessageError> {
        if !self.is_member(&query.requester) {
            return Err(DataMessageError::Dropped);
        }
        match self.query_router.check(self.now, query) {
            QueryCheck::New => {}
            QueryCheck::Duplicate => return Ok(()),
            QueryCheck::Superseded(newer) => {
                self.send(link, DataMessage::RootQuery(newer));
                return Ok(());
            }
            QueryCheck::RateLimited => return Err(DataMessageError::Dropped),
        }
        if !query.verify(&self.community, &*self.crypto) {
            return Err(DataMessageError::InvalidSignature);
        }
        self.query_router.insert(self.now, query, Some(link));
        if query.requester == self.local_id {
            // Somebody kept it from a time when this bot's clock was ahead: the next one is later.
            return Ok(());
        }
        self.send_to_all(&DataMessage::RootQuery(*query), Some(link));
        let id = query.id();
        let is_neighbour = self
            .peers
            .get(&link)
            .is_some_and(|peer| peer.id == query.requester);
        if is_neighbour || is_sampled(&id, &self.local_id, self.members.current().count()) {
            let summary = self.root_summary(query.cutoff);
            let report =
                RootReport::new(&self.community, &*self.signer, id, self.local_id, summary);
            self.send(link, DataMessage::RootReport(report));
        }
        Ok(())
    }

    /// Somebody answers a poll, maybe this bot's.
    pub(super) fn handle_root_report(
        &mut self,
        link: LinkId,
        report: &RootReport,
    ) -> Result<(), DataMessageError> {
        let Some(next_hop) = self
            .query_router
            .report_next_hop(&report.query, &report.member)
        else {
            return Ok(());
        };
        // Only neighbours of the asker answer without being drawn: liars do not outvote the others by all speaking up.
        let is_neighbour = next_hop == NextHop::Local
            && self
                .peers
                .get(&link)
                .is_some_and(|peer| peer.id == report.member);
        let in_sample = is_sampled(
            &report.query,
            &report.member,
            self.members.current().count(),
        );
        if !self.is_member(&report.member) || !(is_neighbour || in_sample) {
            return Err(DataMessageError::Dropped);
        }
        if !report.verify(&self.community, &*self.crypto) {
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

    fn count_report(&mut self, report: &RootReport) {
        if self
            .round
            .query
            .is_none_or(|(id, cutoff)| id != report.query || cutoff != report.summary.cutoff)
        {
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

    // ---- judging ----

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

    /// Whether a neighbour that has less than this bot looks for more itself: both at once would do everything twice.
    fn peer_should_initiate(&self, link: LinkId) -> bool {
        let local = (self.store.len() as u64, self.local_id);
        let catching_up = self.peers.get(&link).and_then(|peer| {
            Some((
                peer.summary.filter(|summary| !summary.is_synchronised)?,
                peer.id,
            ))
        });
        catching_up.is_some_and(|(summary, key)| (summary.entries, key) < local)
    }

    /// Whether a neighbour takes from this bot now, and the question was asked not long ago.
    fn is_serving_peer(&self) -> bool {
        let now = self.now.instant;
        let is_fetching = |peer: &DataPeer| {
            peer.last_request_at
                .is_some_and(|requested_at| now.since(requested_at) < STRAGGLER_TIMEOUT)
        };
        self.round.query_times[0].is_some_and(|sent| now.since(sent) < MAX_SERVING_WAIT)
            && self
                .peers
                .iter()
                .any(|(link, peer)| is_fetching(peer) && self.peer_should_initiate(*link))
    }

    /// Whether no further answer could change anything.
    fn is_decided(&mut self) -> bool {
        if !core::mem::take(&mut self.round.has_new_reports) {
            return false;
        }
        let all = self.members.current().count().saturating_sub(1);
        let reported = self.round.reports.len();
        // Half of them at least: looking at less would cost more than it saves.
        reported == all || (2 * reported > all && 2 * self.tally().matching as usize > all)
    }

    /// Compares with whoever may know more, until the others confirm or nobody is left.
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
        // Who shares other namespaces, or is among liars, has something else for good.
        if tally.is_weakly_confirmed()
            || (tally.matching > 0 && self.round.unconfirmed_rounds >= MAX_UNCONFIRMED_ROUNDS)
        {
            return self.become_synchronised(tally);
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

    /// A neighbour that has something else and was not compared with: what was written before a link opened does not come live.
    fn mismatching_neighbour(&mut self) -> Option<LinkId> {
        let candidates = self
            .peers
            .iter()
            .filter(|(_, peer)| !self.round.outcomes.contains_key(&peer.id));
        let summaries: Vec<(LinkId, RootSummary)> = candidates
            .filter_map(|(link, peer)| Some((*link, peer.summary?)))
            .collect();
        summaries
            .into_iter()
            .find(|(_, summary)| !self.matches_local_root(summary))
            .map(|(link, _)| link)
    }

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
        let others = self.members.current().count().saturating_sub(1);
        // More than half of those that were asked have the same, and who is silent may not.
        if 2 * tally.matching as usize > others.min(SAMPLING_THRESHOLD) || others == 0 {
            self.store.collect_garbage(self.now.wall);
            self.drain_store();
        }
        self.report_merge();
    }
}
