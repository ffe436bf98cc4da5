//! A round of synchronisation: ask all where their data stand, compare with a neighbour, and ask whether the result is
//! right.
//!
//! A neighbour that says that it has something else, and has nothing to show when the two compare, does not count.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::message::DataMessage;
use super::peers::DataPeer;
use super::poll::{Claim, DataHead, Poll, PollId};
use super::relay::{ALL_ANSWER, Admission, NextHop, is_drawn};
use super::{DataRefusal, Replica, SyncState};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::EntryVersion;
use crate::protocol::data::sync::End;
use crate::time::{Instant, UnixMillis};

/// How long answers are waited for.
const WINDOW: Duration = Duration::from_secs(5);
/// How long others may still answer once all neighbours have: a tree of ten hops.
const LAST_CALL: Duration = Duration::from_secs(1);
/// How long a neighbour that takes from this bot is waited for, before this one asks it in its turn.
const MAX_GIVING: Duration = Duration::from_secs(60);
/// How long what was taken and given may spread before everybody is asked again.
const SETTLE: Duration = Duration::from_secs(3);
/// Others pass on two polls of one bot in ten seconds.
const TWO_POLLS: Duration = Duration::from_millis(10_500);
/// How often a synchronised bot asks all whether it still is: a gap that no neighbour knows of lasts no longer. Up to a quarter more is
/// drawn.
const LOOK: Duration = Duration::from_secs(3_600);
/// How soon it looks again when nobody confirmed; doubled each time, up to [`LOOK`].
const AGAIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing to do until then.
    Resting { until: Instant },
    /// The next poll follows then.
    Pausing { until: Instant },
    /// Answers are waited for.
    Asking { until: Instant },
    /// Data are compared.
    Comparing,
}

/// Rounds after which one that says the same is enough, though most say something else: its neighbours brought nothing for over a minute.
const MAX_DOUBTS: u32 = 3;

/// What the votes say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RoundTally {
    /// Who has the same.
    same: u32,
    /// Who has something else, and may be right.
    different: u32,
    /// Who has something else, and nothing to show for it; or cannot tell.
    others: u32,
}

impl RoundTally {
    /// More say "same" than "different", and somebody besides the one that the data came from, unless nobody else is there.
    fn is_good(self) -> bool {
        self.same > self.different && (self.same > 1 || self.others == 0)
    }

    /// Enough once all neighbours were compared with: as many say "same" as "different", so that one liar keeps nobody in doubt.
    fn is_enough(self) -> bool {
        self.same > 0 && self.same >= self.different
    }
}

/// Where a bot is on its way.
#[derive(Debug)]
pub(super) struct SyncRound {
    phase: Phase,
    /// Own polls since it began.
    polls: u32,
    /// When the last two were sent.
    sent: [Option<Instant>; 2],
    /// The newest one, and the moment that it asks about.
    poll: Option<(PollId, EntryVersion)>,
    claims: BTreeMap<BotId, DataHead>,
    /// Whether there are answers that were not looked at.
    is_news: bool,
    /// What direct comparisons came to.
    pub(super) compared: BTreeMap<BotId, End>,
    /// Whether a comparison changed something since the last poll.
    pub(super) is_changed: bool,
    /// How often in a row nobody confirmed.
    doubts: u32,
    /// How many confirmed, as long as it is synchronised.
    pub(super) witnesses: Option<u32>,
    /// Members that say something else and had nothing to show, at the end of the last round.
    pub(super) dissent: u32,
}

impl SyncRound {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            phase: Phase::Resting { until: now },
            polls: 0,
            sent: [None; 2],
            poll: None,
            claims: BTreeMap::new(),
            is_news: false,
            compared: BTreeMap::new(),
            is_changed: false,
            doubts: 0,
            witnesses: None,
            dissent: 0,
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        match self.phase {
            Phase::Resting { until } | Phase::Pausing { until } | Phase::Asking { until } => {
                Some(until)
            }
            // The comparisons have their own deadlines.
            Phase::Comparing => None,
        }
    }

    /// Where a neighbour's data stood when it answered last.
    pub(super) fn claim(&self, member: &BotId) -> Option<&DataHead> {
        self.claims.get(member)
    }

    /// How many said that they have the same as this head.
    pub(super) fn support(&self, head: &DataHead) -> usize {
        self.claims
            .values()
            .filter(|other| other.root.is_some() && other.root == head.root)
            .count()
    }
}

impl Replica {
    /// Looks again soon, unless it is looking already.
    pub(super) fn look_within(&mut self, span: Duration) {
        let soon = self.now.instant + span;
        if let Phase::Resting { until } = &mut self.round.phase {
            *until = soon.min(*until);
        }
    }

    /// Looks now, unless it is synchronised with somebody.
    pub(super) fn look_for_company(&mut self) {
        if self.round.witnesses == Some(0) && self.has_company() {
            self.round.witnesses = None;
        }
        if self.round.witnesses.is_none() {
            self.look_within(Duration::ZERO);
        }
    }

    /// This bot may have missed something.
    pub(super) fn doubt(&mut self) {
        self.round.witnesses = None;
        let more = Duration::from_millis(self.random.below(2_000));
        self.look_within(SETTLE + more);
    }

    /// Goes as far as it can go now.
    pub(super) fn go_on(&mut self) {
        if !self.has_neighbour() {
            self.round.phase = Phase::Resting {
                until: self.now.instant + LOOK,
            };
            self.round.witnesses = if self.has_company() { None } else { Some(0) };
            if self.round.witnesses.is_some() {
                self.store.tidy(self.now.wall);
            }
            return;
        }
        let now = self.now.instant;
        let is_due = |until: Instant| until <= now;
        let phase = self.round.phase;
        match phase {
            Phase::Resting { until } if is_due(until) => {
                self.round.polls = 0;
                self.round.compared.clear();
                self.ask_all();
            }
            Phase::Pausing { until } if is_due(until) => self.ask_all(),
            Phase::Asking { until } if is_due(until) || self.is_decided() => {
                self.round.phase = Phase::Comparing;
                self.compare_next();
            }
            Phase::Comparing => self.compare_next(),
            // What a neighbour has need not wait for what others say.
            Phase::Asking { .. } if self.session.is_none() => {
                if let Some(link) = self
                    .disagreeing_neighbour()
                    .filter(|link| !self.is_its_turn(*link))
                {
                    self.compare(link);
                }
            }
            Phase::Resting { .. } | Phase::Pausing { .. } | Phase::Asking { .. } => {}
        }
    }

    /// Where this bot is, for its owner.
    pub(super) fn state(&self) -> SyncState {
        if let Some(witnesses) = self.round.witnesses {
            return SyncState::Synchronised { witnesses };
        }
        if !self.has_neighbour() {
            return SyncState::Alone;
        }
        match &self.session {
            Some(session) => SyncState::Fetching { from: session.with },
            None if !self.round.compared.is_empty() || self.round.doubts > 0 => {
                SyncState::Confirming
            }
            None => SyncState::Polling,
        }
    }

    /// Whether there is anybody else who could know more.
    fn has_company(&self) -> bool {
        !self.is_member(&self.own) || self.members.current().count() > 1
    }

    /// Whether it lacks something, as far as it knows, and is about to ask for it.
    pub(super) fn is_asking(&self) -> bool {
        let is_due =
            !matches!(self.round.phase, Phase::Resting { until } if until > self.now.instant);
        self.round.witnesses.is_none() && is_due
    }

    /// Whether no round is under way.
    pub(super) fn is_resting(&self) -> bool {
        matches!(self.round.phase, Phase::Resting { .. })
    }

    // ---- asking ----

    /// Asks everybody, as soon as others pass it on.
    fn ask_all(&mut self) {
        let now = self.now.instant;
        if let Some(before) = self.round.sent[0]
            && now.since(before) < TWO_POLLS
        {
            self.round.phase = Phase::Pausing {
                until: before + TWO_POLLS,
            };
            return;
        }
        // At first this bot may know of nothing new: then its clock tells of when it asks.
        let cut = match self.round.polls {
            0 => self.cut().max(EntryVersion::at(UnixMillis(
                self.now.wall.0.saturating_sub(3_000),
            ))),
            _ => self.cut(),
        };
        let last = self.relay.newest(&self.own).map_or(0, |poll| poll.at.0);
        let at = UnixMillis(self.now.wall.0.max(last.saturating_add(1)));
        let mut nonce = [0; 8];
        self.random.fill(&mut nonce);
        let poll = Poll::new(&self.community, &*self.signer, self.own, at, cut, nonce);
        self.relay.take(self.now, &poll, None);
        self.round.sent = [self.round.sent[1], Some(now)];
        self.round.poll = Some((poll.id(), cut));
        self.round.polls += 1;
        self.round.is_changed = false;
        self.round.claims.clear();
        self.round.phase = Phase::Asking {
            until: now + WINDOW,
        };
        self.say_to_all(&DataMessage::Poll(poll), None);
    }

    /// A new neighbour hears the question that is open.
    pub(super) fn ask_newcomer(&mut self, link: LinkId) {
        if matches!(self.round.phase, Phase::Asking { .. })
            && let Some(poll) = self.relay.newest(&self.own).copied()
        {
            self.say(link, DataMessage::Poll(poll));
        }
    }

    /// Somebody asks everybody.
    pub(super) fn take_poll(&mut self, link: LinkId, poll: &Poll) -> Result<(), DataRefusal> {
        if !self.is_member(&poll.asker) {
            return Err(DataRefusal::Unwanted);
        }
        match self.relay.look(self.now, poll) {
            Admission::New => {}
            Admission::Known => return Ok(()),
            Admission::Old(newer) => {
                self.say(link, DataMessage::Poll(newer));
                return Ok(());
            }
            Admission::Often => return Err(DataRefusal::Unwanted),
        }
        if !poll.is_genuine(&self.community, &*self.crypto) {
            return Err(DataRefusal::Forged);
        }
        self.relay.take(self.now, poll, Some(link));
        if poll.asker == self.own {
            // Somebody kept it from a time when this bot's clock was ahead: the next one is later.
            return Ok(());
        }
        self.say_to_all(&DataMessage::Poll(*poll), Some(link));
        let id = poll.id();
        let is_neighbour = self
            .peers
            .get(&link)
            .is_some_and(|peer| peer.key == poll.asker);
        if is_neighbour || is_drawn(&id, &self.own, self.members.current().count()) {
            let head = self.head(poll.cut);
            let claim = Claim::new(&self.community, &*self.signer, id, self.own, head);
            self.say(link, DataMessage::Claim(claim));
        }
        Ok(())
    }

    /// Somebody answers a poll, maybe this bot's.
    pub(super) fn take_claim(&mut self, link: LinkId, claim: &Claim) -> Result<(), DataRefusal> {
        let Some(way) = self.relay.way_of_claim(&claim.poll, &claim.member) else {
            return Ok(());
        };
        // Only neighbours of the asker answer without being drawn: liars do not outvote the others by all speaking up.
        let is_neighbour = way == NextHop::Here
            && self
                .peers
                .get(&link)
                .is_some_and(|peer| peer.key == claim.member);
        let is_drawn = is_drawn(&claim.poll, &claim.member, self.members.current().count());
        if !self.is_member(&claim.member) || !(is_neighbour || is_drawn) {
            return Err(DataRefusal::Unwanted);
        }
        if !claim.is_genuine(&self.community, &*self.crypto) {
            return Err(DataRefusal::Forged);
        }
        self.relay.take_claim(&claim.poll, claim.member);
        match way {
            NextHop::Link(back) => self.say(back, DataMessage::Claim(*claim)),
            NextHop::Here => self.hear(claim),
        }
        Ok(())
    }

    fn hear(&mut self, claim: &Claim) {
        if self
            .round
            .poll
            .is_none_or(|(id, cut)| id != claim.poll || cut != claim.head.cut)
        {
            return;
        }
        self.round.claims.insert(claim.member, claim.head);
        self.round.is_news = true;
        if let Phase::Asking { until } = &mut self.round.phase
            && self
                .peers
                .values()
                .all(|peer| peer.head.is_none() || self.round.claims.contains_key(&peer.key))
        {
            *until = (*until).min(self.now.instant + LAST_CALL);
        }
    }

    // ---- judging ----

    fn tally(&mut self) -> RoundTally {
        let mut tally = RoundTally::default();
        let Some((_, cut)) = self.round.poll else {
            return tally;
        };
        let ours = self.root_at(cut);
        for (member, head) in &self.round.claims {
            let is_same = !head.is_further && ours.is_some() && head.root == ours;
            match self.round.compared.get(member) {
                _ if is_same => tally.same += 1,
                Some(End::Equal) => tally.same += 1,
                Some(End::Differs | End::GaveUp) => tally.others += 1,
                None if head.root.is_none() && !head.is_further => tally.others += 1,
                None => tally.different += 1,
            }
        }
        let silent = self
            .round
            .compared
            .iter()
            .filter(|(member, _)| !self.round.claims.contains_key(*member));
        for (_, compared) in silent {
            match compared {
                End::Equal => tally.same += 1,
                End::Differs | End::GaveUp => tally.others += 1,
            }
        }
        tally
    }

    /// Whether a neighbour that has less than this bot looks for more itself: both at once would do everything twice.
    fn is_its_turn(&self, link: LinkId) -> bool {
        let ours = (self.store.len() as u64, self.own);
        let asking = self
            .peers
            .get(&link)
            .and_then(|peer| Some((peer.head.filter(|head| !head.is_synchronised)?, peer.key)));
        asking.is_some_and(|(head, key)| (head.entries, key) < ours)
    }

    /// Whether a neighbour takes from this bot now, and the question was asked not long ago.
    fn is_giving(&self) -> bool {
        let now = self.now.instant;
        let is_fetching = |peer: &DataPeer| {
            peer.asked_at
                .is_some_and(|asked| now.since(asked) < LAST_CALL)
        };
        self.round.sent[0].is_some_and(|sent| now.since(sent) < MAX_GIVING)
            && self
                .peers
                .iter()
                .any(|(link, peer)| is_fetching(peer) && self.is_its_turn(*link))
    }

    /// Whether no further answer could change anything.
    fn is_decided(&mut self) -> bool {
        if !core::mem::take(&mut self.round.is_news) {
            return false;
        }
        let all = self.members.current().count().saturating_sub(1);
        let heard = self.round.claims.len();
        // Half of them at least: looking at less would cost more than it saves.
        heard == all || (2 * heard > all && 2 * self.tally().same as usize > all)
    }

    /// Compares with whoever may know more, until the others confirm or nobody is left.
    fn compare_next(&mut self) {
        if self.session.is_some() {
            return;
        }
        let tally = self.tally();
        let disagrees = self.disagreeing_neighbour();
        if tally.is_good() {
            match disagrees {
                Some(link) => self.compare(link),
                None => self.become_synchronised(tally),
            }
            return;
        }
        if self.is_giving() {
            self.round.phase = Phase::Asking {
                until: self.now.instant + LAST_CALL,
            };
            return;
        }
        let has_changed = self.round.is_changed && self.round.polls < 2;
        if !has_changed && self.compare_with_neighbour() {
            return;
        }
        if self.round.polls < 2 {
            self.round.phase = Phase::Pausing {
                until: self.now.instant + SETTLE,
            };
            return;
        }
        // Who shares other namespaces, or is among liars, has something else for good.
        if tally.is_enough() || (tally.same > 0 && self.round.doubts >= MAX_DOUBTS) {
            return self.become_synchronised(tally);
        }
        self.round.witnesses = None;
        self.round.dissent = tally.others + tally.different;
        let pause = AGAIN
            .saturating_mul(1 << self.round.doubts.min(8))
            .min(LOOK);
        self.round.doubts += 1;
        self.round.phase = Phase::Resting {
            until: self.now.instant + pause,
        };
    }

    /// A neighbour that has something else and was not compared with: what was written before a link opened does not come live.
    fn disagreeing_neighbour(&mut self) -> Option<LinkId> {
        let open = self
            .peers
            .iter()
            .filter(|(_, peer)| !self.round.compared.contains_key(&peer.key));
        let heads: Vec<(LinkId, DataHead)> = open
            .filter_map(|(link, peer)| Some((*link, peer.head?)))
            .collect();
        heads
            .into_iter()
            .find(|(_, head)| !self.agrees(head))
            .map(|(link, _)| link)
    }

    fn become_synchronised(&mut self, tally: RoundTally) {
        self.round.witnesses = Some(tally.same);
        self.round.dissent = tally.others + tally.different;
        if tally.is_enough() {
            self.round.doubts = 0;
        }
        let more = Duration::from_millis(self.random.below(900_000));
        self.round.phase = Phase::Resting {
            until: self.now.instant + LOOK + more,
        };
        let others = self.members.current().count().saturating_sub(1);
        // More than half of those that were asked have the same, and who is silent may not.
        if 2 * tally.same as usize > others.min(ALL_ANSWER) || others == 0 {
            self.store.tidy(self.now.wall);
            self.settle_store();
        }
        self.report_merge();
    }
}
