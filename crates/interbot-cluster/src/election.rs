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
const MAX_TERM_GAP: u64 = 1 << 20;
/// The same for a term of which one member alone speaks: whoever stands after it must still be near to all others.
const MAX_REPORTED_TERM_GAP: u64 = 1 << 10;

/// How long a controller leads by one round of answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// From the moment at which a round was asked that a majority answered.
    pub duration: Duration,
    /// How long whoever answered gives its vote to nobody else. It is at least the lease and twice what two clocks come apart in that time:
    /// with less, the model finds two who lead at once.
    pub grant: Duration,
}

impl Lease {
    /// A promise that is a thirtieth longer than the lease: clocks may run 1.6 % apart.
    #[must_use]
    pub fn new(duration: Duration) -> Self {
        Self {
            duration,
            grant: duration + duration / 30,
        }
    }
}

/// Why a bot does not give its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteRefusal {
    /// It keeps to a controller until its promise is over: ask again.
    LeaseGranted,
    /// It voted for another in this term, or knows a later one: stand in a term after this.
    StaleTerm(Term),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum ElectionRole {
    Member,
    Candidate {
        votes: BTreeSet<BotId>,
    },
    Controller {
        round: u32,
        round_started_at: Instant,
        acks: BTreeSet<BotId>,
        lease_until: Instant,
    },
}

/// One member's part in who leads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Election {
    own_id: BotId,
    lease: Lease,
    term: Term,
    /// Who has its vote in this term.
    vote: Option<BotId>,
    /// To whom it keeps, and until when nobody else gets its vote.
    granted: (Option<BotId>, Instant),
    role: ElectionRole,
}

impl Election {
    /// Goes on with what is durable: the term, the vote, and whether this bot was elected in it. What it promised before its start is
    /// forgotten, so nobody gets its vote for as long as that may hold.
    #[must_use]
    pub fn new(
        own_id: BotId,
        lease: Lease,
        now: Instant,
        term: Term,
        vote: Option<BotId>,
        is_elected: bool,
    ) -> Self {
        let role = if is_elected {
            ElectionRole::elected(now)
        } else {
            ElectionRole::Member
        };
        Self {
            own_id,
            lease,
            term,
            vote,
            granted: (None, now + lease.grant),
            role,
        }
    }

    // ---- a member ----

    /// The controller of this term asks it to keep to it. Whether it does.
    pub fn grant_lease(&mut self, now: Instant, controller: BotId, term: Term) -> bool {
        let is_granted = term == self.term && controller != self.own_id && !self.is_controller();
        if is_granted {
            self.role = ElectionRole::Member;
            self.granted = (Some(controller), self.granted.1.max(now + self.lease.grant));
        }
        is_granted
    }

    /// Learns whom a majority elected in this term, or a later one.
    pub fn follow(&mut self, now: Instant, controller: BotId, term: Term) {
        if term > self.term {
            (self.term, self.vote) = (term, None);
            self.role = ElectionRole::Member;
        }
        self.grant_lease(now, controller, term);
    }

    /// Another wants to lead in this term. Its vote may leave once the term and the vote are durable.
    ///
    /// # Errors
    /// [`VoteRefusal`]; nothing is changed.
    pub fn grant_vote(
        &mut self,
        now: Instant,
        candidate: BotId,
        term: Term,
    ) -> Result<(), VoteRefusal> {
        if self.granted.0 != Some(candidate) && now < self.granted.1 {
            return Err(VoteRefusal::LeaseGranted);
        }
        let voted_for_other = term == self.term && self.vote.is_some_and(|vote| vote != candidate);
        if term < self.term || voted_for_other || term.0 - self.term.0 > MAX_TERM_GAP {
            return Err(VoteRefusal::StaleTerm(self.term));
        }
        (self.term, self.vote, self.role) = (term, Some(candidate), ElectionRole::Member);
        self.granted = (
            Some(candidate),
            self.granted.1.max(now + self.campaign_stagger()),
        );
        Ok(())
    }

    /// When it may stand: the backup, whose rank is 0, as soon as its promise is over, then one after the other.
    #[must_use]
    pub fn campaign_at(&self, rank: u32) -> Instant {
        self.granted.1 + self.campaign_stagger() * rank
    }

    /// Wants to lead in the next term, if it promised nothing to another. The term and its own vote are to be durable before it asks.
    pub fn campaign(&mut self, now: Instant) -> Option<Term> {
        if self.granted.0 != Some(self.own_id) && now < self.granted.1 {
            return None;
        }
        self.term = Term(self.term.0.saturating_add(1));
        self.vote = Some(self.own_id);
        self.granted = (Some(self.own_id), now + self.campaign_stagger());
        self.role = ElectionRole::Candidate {
            votes: [self.own_id].into(),
        };
        Some(self.term)
    }

    // ---- a candidate ----

    /// Somebody's vote in this term. Whether it is elected by it.
    pub fn handle_vote(
        &mut self,
        now: Instant,
        from: BotId,
        term: Term,
        members: &[BotId],
    ) -> bool {
        let ElectionRole::Candidate { votes } = &mut self.role else {
            return false;
        };
        if term == self.term {
            votes.insert(from);
        }
        let is_elected = is_majority(votes, members);
        if is_elected {
            self.role = ElectionRole::elected(now);
        }
        is_elected
    }

    /// Somebody knows a later term: the next one is to be after that. Whether it is near enough to be believed.
    pub fn observe_term(&mut self, term: Term) -> bool {
        let is_plausible = term.0.saturating_sub(self.term.0) <= MAX_REPORTED_TERM_GAP;
        if is_plausible && term > self.term {
            (self.term, self.vote) = (term, None);
        }
        is_plausible
    }

    // ---- a controller ----

    /// Begins a round: everybody is to be asked anew. Its number, if this bot is the controller.
    pub fn start_round(&mut self, now: Instant, members: &[BotId]) -> Option<u32> {
        let ElectionRole::Controller {
            round,
            round_started_at,
            acks,
            ..
        } = &mut self.role
        else {
            return None;
        };
        (*round, *round_started_at, *acks) = (round.wrapping_add(1), now, [self.own_id].into());
        let round = *round;
        self.granted = (
            Some(self.own_id),
            self.granted.1.max(now + self.lease.grant),
        );
        self.handle_ack(self.own_id, round, members);
        Some(round)
    }

    /// Somebody keeps to it, and answers this round.
    pub fn handle_ack(&mut self, from: BotId, acked_round: u32, members: &[BotId]) {
        if let ElectionRole::Controller {
            round,
            round_started_at,
            acks,
            lease_until,
        } = &mut self.role
            && *round == acked_round
        {
            acks.insert(from);
            if is_majority(acks, members) {
                *lease_until = *round_started_at + self.lease.duration;
            }
        }
    }

    /// Gives the lease up, and what is answered to the round that runs: this bot's clock stood still.
    pub fn invalidate_lease(&mut self) {
        if let ElectionRole::Controller {
            round,
            acks,
            lease_until,
            ..
        } = &mut self.role
        {
            (*round, *acks, *lease_until) = (round.wrapping_add(1), BTreeSet::new(), Instant::ZERO);
        }
    }

    /// When to begin the next round: a third of the lease after the last one.
    #[must_use]
    pub fn next_round_at(&self) -> Option<Instant> {
        match &self.role {
            ElectionRole::Controller {
                round: 0,
                round_started_at,
                ..
            } => Some(*round_started_at),
            ElectionRole::Controller {
                round_started_at, ..
            } => Some(*round_started_at + self.lease.duration / 3),
            _ => None,
        }
    }

    /// Whether nobody else can lead now.
    #[must_use]
    pub fn has_lease(&self, now: Instant) -> bool {
        matches!(self.role, ElectionRole::Controller { lease_until, .. } if now < lease_until)
    }

    /// Whether it may decide something: it stops a fifth of the lease before the end, as what it says is on its way for a while.
    #[must_use]
    pub fn can_act(&self, now: Instant) -> bool {
        self.has_lease(now + self.lease.duration / 5)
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
        matches!(self.role, ElectionRole::Controller { .. })
    }

    /// Whether it wants to be elected.
    #[must_use]
    pub const fn is_candidate(&self) -> bool {
        matches!(self.role, ElectionRole::Candidate { .. })
    }

    /// The newest term that it knows, and who has its vote there.
    #[must_use]
    pub const fn term_and_vote(&self) -> (Term, Option<BotId>) {
        (self.term, self.vote)
    }

    /// How long candidates leave each other: a sixth of the lease.
    fn campaign_stagger(&self) -> Duration {
        self.lease.duration / 6
    }
}

impl ElectionRole {
    /// Without a lease, until a majority answered.
    const fn elected(now: Instant) -> Self {
        Self::Controller {
            round: 0,
            round_started_at: now,
            acks: BTreeSet::new(),
            lease_until: Instant::ZERO,
        }
    }
}

/// Whether these are more than half of the members; others do not count.
pub(super) fn is_majority(voters: &BTreeSet<BotId>, members: &[BotId]) -> bool {
    2 * members
        .iter()
        .filter(|member| voters.contains(member))
        .count()
        > members.len()
}
