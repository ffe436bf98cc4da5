//! Who leads a cluster: terms, votes, promises and leases, each on its own bot's clock.
//!
//! Here are no messages and no secrets, so that a model checker runs these very functions (`tests/model.rs`). Elections are those of Raft
//! (Ongaro and Ousterhout, 2014); the lease is what lets nobody act who may have been replaced.

use alloc::collections::BTreeSet;
use core::time::Duration;

use interbot::BotId;
use interbot::Instant;

/// Counts the controllers that a cluster had; it only grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// By how many terms another may be ahead, so that nobody uses them up.
const MAX_AHEAD: u64 = 1 << 20;
/// The same for a term of which one member alone speaks: whoever stands after it must still be near to all others.
const MAX_LEARNT: u64 = 1 << 10;

/// How long a controller leads by one round of answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// From the moment at which a round was asked that a majority answered.
    pub lasts: Duration,
    /// How long whoever answered gives its vote to nobody else. It is at least the lease and twice what two clocks come apart in that time:
    /// with less, the model finds two who lead at once.
    pub promise: Duration,
}

impl Lease {
    /// A promise that is a thirtieth longer than the lease: clocks may run 1.6 % apart.
    #[must_use]
    pub fn new(lasts: Duration) -> Self {
        Self {
            lasts,
            promise: lasts + lasts / 30,
        }
    }
}

/// Why a bot does not give its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoVote {
    /// It keeps to a controller until its promise is over: ask again.
    Promised,
    /// It voted for another in this term, or knows a later one: stand in a term after this.
    Later(Term),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Office {
    Member,
    Candidate {
        votes: BTreeSet<BotId>,
    },
    Controller {
        round: u32,
        asked_at: Instant,
        answers: BTreeSet<BotId>,
        until: Instant,
    },
}

/// One member's part in who leads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Succession {
    own: BotId,
    lease: Lease,
    term: Term,
    /// Who has its vote in this term.
    vote: Option<BotId>,
    /// To whom it keeps, and until when nobody else gets its vote.
    kept: (Option<BotId>, Instant),
    office: Office,
}

impl Succession {
    /// Goes on with what is durable: the term, the vote, and whether this bot was elected in it. What it promised before its start is
    /// forgotten, so nobody gets its vote for as long as that may hold.
    #[must_use]
    pub fn new(
        own: BotId,
        lease: Lease,
        now: Instant,
        term: Term,
        vote: Option<BotId>,
        is_elected: bool,
    ) -> Self {
        let office = if is_elected {
            Office::elected(now)
        } else {
            Office::Member
        };
        Self {
            own,
            lease,
            term,
            vote,
            kept: (None, now + lease.promise),
            office,
        }
    }

    // ---- a member ----

    /// The controller of this term asks it to keep to it. Whether it does.
    pub fn keep_to(&mut self, now: Instant, controller: BotId, term: Term) -> bool {
        let keeps = term == self.term && controller != self.own && !self.is_controller();
        if keeps {
            self.office = Office::Member;
            self.kept = (Some(controller), self.kept.1.max(now + self.lease.promise));
        }
        keeps
    }

    /// Learns whom a majority elected in this term, or a later one.
    pub fn follow(&mut self, now: Instant, controller: BotId, term: Term) {
        if term > self.term {
            (self.term, self.vote) = (term, None);
            self.office = Office::Member;
        }
        self.keep_to(now, controller, term);
    }

    /// Another wants to lead in this term. Its vote may leave once the term and the vote are durable.
    ///
    /// # Errors
    /// [`NoVote`]; nothing is changed.
    pub fn give_vote(&mut self, now: Instant, candidate: BotId, term: Term) -> Result<(), NoVote> {
        if self.kept.0 != Some(candidate) && now < self.kept.1 {
            return Err(NoVote::Promised);
        }
        let is_given = term == self.term && self.vote.is_some_and(|vote| vote != candidate);
        if term < self.term || is_given || term.0 - self.term.0 > MAX_AHEAD {
            return Err(NoVote::Later(self.term));
        }
        (self.term, self.vote, self.office) = (term, Some(candidate), Office::Member);
        self.kept = (Some(candidate), self.kept.1.max(now + self.pause()));
        Ok(())
    }

    /// When it may stand: the backup, whose rank is 0, as soon as its promise is over, then one after the other.
    #[must_use]
    pub fn stands_at(&self, rank: u32) -> Instant {
        self.kept.1 + self.pause() * rank
    }

    /// Wants to lead in the next term, if it promised nothing to another. The term and its own vote are to be durable before it asks.
    pub fn stand(&mut self, now: Instant) -> Option<Term> {
        if self.kept.0 != Some(self.own) && now < self.kept.1 {
            return None;
        }
        self.term = Term(self.term.0.saturating_add(1));
        self.vote = Some(self.own);
        self.kept = (Some(self.own), now + self.pause());
        self.office = Office::Candidate {
            votes: [self.own].into(),
        };
        Some(self.term)
    }

    // ---- a candidate ----

    /// Somebody's vote in this term. Whether it is elected by it.
    pub fn hear_vote(&mut self, now: Instant, from: BotId, term: Term, members: &[BotId]) -> bool {
        let Office::Candidate { votes } = &mut self.office else {
            return false;
        };
        if term == self.term {
            votes.insert(from);
        }
        let is_elected = is_majority(votes, members);
        if is_elected {
            self.office = Office::elected(now);
        }
        is_elected
    }

    /// Somebody knows a later term: the next one is to be after that. Whether it is near enough to be believed.
    pub fn learn(&mut self, term: Term) -> bool {
        let is_near = term.0.saturating_sub(self.term.0) <= MAX_LEARNT;
        if is_near && term > self.term {
            (self.term, self.vote) = (term, None);
        }
        is_near
    }

    // ---- a controller ----

    /// Begins a round: everybody is to be asked anew. Its number, if this bot is the controller.
    pub fn renew(&mut self, now: Instant, members: &[BotId]) -> Option<u32> {
        let Office::Controller {
            round,
            asked_at,
            answers,
            ..
        } = &mut self.office
        else {
            return None;
        };
        (*round, *asked_at, *answers) = (round.wrapping_add(1), now, [self.own].into());
        let round = *round;
        self.kept = (Some(self.own), self.kept.1.max(now + self.lease.promise));
        self.hear_answer(self.own, round, members);
        Some(round)
    }

    /// Somebody keeps to it, and answers this round.
    pub fn hear_answer(&mut self, from: BotId, to_round: u32, members: &[BotId]) {
        if let Office::Controller {
            round,
            asked_at,
            answers,
            until,
        } = &mut self.office
            && *round == to_round
        {
            answers.insert(from);
            if is_majority(answers, members) {
                *until = *asked_at + self.lease.lasts;
            }
        }
    }

    /// Gives the lease up, and what is answered to the round that runs: this bot's clock stood still.
    pub fn void_lease(&mut self) {
        if let Office::Controller {
            round,
            answers,
            until,
            ..
        } = &mut self.office
        {
            (*round, *answers, *until) = (round.wrapping_add(1), BTreeSet::new(), Instant::ZERO);
        }
    }

    /// When to begin the next round: a third of the lease after the last one.
    #[must_use]
    pub fn renews_at(&self) -> Option<Instant> {
        match &self.office {
            Office::Controller {
                round: 0, asked_at, ..
            } => Some(*asked_at),
            Office::Controller { asked_at, .. } => Some(*asked_at + self.lease.lasts / 3),
            _ => None,
        }
    }

    /// Whether nobody else can lead now.
    #[must_use]
    pub fn has_lease(&self, now: Instant) -> bool {
        matches!(self.office, Office::Controller { until, .. } if now < until)
    }

    /// Whether it may decide something: it stops a fifth of the lease before the end, as what it says is on its way for a while.
    #[must_use]
    pub fn may_act(&self, now: Instant) -> bool {
        self.has_lease(now + self.lease.lasts / 5)
    }

    // ---- what it is ----

    /// How long promises last.
    #[must_use]
    pub const fn lease(&self) -> Lease {
        self.lease
    }

    /// Whether it was elected, with a lease or without.
    #[must_use]
    pub const fn is_controller(&self) -> bool {
        matches!(self.office, Office::Controller { .. })
    }

    /// Whether it wants to be elected.
    #[must_use]
    pub const fn is_candidate(&self) -> bool {
        matches!(self.office, Office::Candidate { .. })
    }

    /// The newest term that it knows, and who has its vote there.
    #[must_use]
    pub const fn vote(&self) -> (Term, Option<BotId>) {
        (self.term, self.vote)
    }

    /// How long candidates leave each other: a sixth of the lease.
    fn pause(&self) -> Duration {
        self.lease.lasts / 6
    }
}

impl Office {
    /// Without a lease, until a majority answered.
    const fn elected(now: Instant) -> Self {
        Self::Controller {
            round: 0,
            asked_at: now,
            answers: BTreeSet::new(),
            until: Instant::ZERO,
        }
    }
}

/// Whether these are more than half of the members; others do not count.
pub(super) fn is_majority(these: &BTreeSet<BotId>, members: &[BotId]) -> bool {
    2 * members
        .iter()
        .filter(|member| these.contains(member))
        .count()
        > members.len()
}
