//! Leader election with leases (G-12 to G-15).
//!
//! Terms and votes follow Raft (Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm", 2014). Leases (Gray and Cheriton, 1989) additionally stop a controller from acting
//! once it may have been replaced. Every bot measures time on its own clock.
//!
//! This module contains no messages and no cryptography, so that the model checker in
//! `tests/model.rs` can run the production code. The entry point is [`Election`].

use alloc::collections::BTreeSet;
use core::time::Duration;

use interbot::{BotId, Instant};

/// An election term, as in Raft. Terms increase, and each has at most one controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// Maximum number of election terms by which a candidate may be ahead of a voter, so that a
/// malicious candidate cannot exhaust the term numbers.
const MAX_TERM_GAP: u64 = 1 << 20;
/// Maximum number of terms by which this bot advances its election term when a peer reports a newer
/// one (STALE_TERM). The limit is far below [`MAX_TERM_GAP`], so that the other members still
/// accept this bot's next candidacy.
const MAX_REPORTED_TERM_GAP: u64 = 1 << 10;

/// The durations that govern the leader lease of a cluster's controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// How long the leader lease lasts, from the start of a renewal round that a majority
    /// acknowledged.
    pub duration: Duration,
    /// How long a member that acknowledged a lease renewal refuses to vote for another candidate.
    ///
    /// This duration must be at least the lease's `duration` plus twice the drift between two
    /// clocks in that time. Otherwise two leaders could hold a lease at once.
    pub grant: Duration,
}

impl Lease {
    /// Creates the timing of a leader lease. Members withhold their votes for 31/30 of `duration`,
    /// which tolerates a clock drift of 1.6%.
    #[must_use]
    pub fn new(duration: Duration) -> Self {
        Self {
            duration,
            grant: duration + duration / 30,
        }
    }
}

/// The reason why a member refuses to vote for a candidate in a controller election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteRefusal {
    /// The voter has granted the leader lease to another bot, and that grant has not expired. The
    /// candidate should retry.
    LeaseGranted,
    /// The vote is refused because the voter has already voted for another candidate, or cannot
    /// accept the requested election term. Holds the voter's current term; the candidate should
    /// retry in the one after it.
    StaleTerm(Term),
}

/// A member's role in the current election term, with the state that only this role needs.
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

/// One cluster member's state for leader election and for the leader lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Election {
    own_id: BotId,
    lease: Lease,
    term: Term,
    /// The candidate that this bot voted for in the current election term.
    vote: Option<BotId>,
    /// The bot to which this bot last granted the leader lease, and when that grant expires. The
    /// holder is `None` after a restart, when it is unknown.
    granted: (Option<BotId>, Instant),
    role: ElectionRole,
}

impl Election {
    /// Restores the leader election state from what was persisted: the term, this bot's vote, and
    /// whether this bot was elected in that term.
    ///
    /// The bot may have granted a leader lease just before the restart, and grants are not
    /// persisted. It therefore refuses to vote until any such grant has expired (G-15).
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

    /// Grants the leader lease to `controller`. Returns `false` if `term` is not the current
    /// election term, or if this bot is itself the controller (leader).
    pub fn grant_lease(&mut self, now: Instant, controller: BotId, term: Term) -> bool {
        let is_granted = term == self.term && controller != self.own_id && !self.is_controller();
        if is_granted {
            self.role = ElectionRole::Member;
            self.granted = (Some(controller), self.granted.1.max(now + self.lease.grant));
        }
        is_granted
    }

    /// Accepts `controller` as the leader that a majority elected in `term`, and advances this
    /// bot's election term if `term` is newer.
    pub fn follow(&mut self, now: Instant, controller: BotId, term: Term) {
        if term > self.term {
            self.term = term;
            self.vote = None;
            self.role = ElectionRole::Member;
        }
        self.grant_lease(now, controller, term);
    }

    /// Votes for `candidate` in `term`. The vote must not be sent until the term and the vote are
    /// durable.
    ///
    /// # Errors
    ///
    /// Returns a [`VoteRefusal`] and changes nothing if this bot cannot vote for the candidate.
    pub fn grant_vote(
        &mut self,
        now: Instant,
        candidate: BotId,
        term: Term,
    ) -> Result<(), VoteRefusal> {
        // G-12, G-15: no vote while a lease that this bot granted may still be in force.
        if self.granted.0 != Some(candidate) && now < self.granted.1 {
            return Err(VoteRefusal::LeaseGranted);
        }

        // G-14: at most one vote per term, and no term that is implausibly far ahead.
        let voted_for_other = term == self.term && self.vote.is_some_and(|vote| vote != candidate);
        if term < self.term || voted_for_other || term.0 - self.term.0 > MAX_TERM_GAP {
            return Err(VoteRefusal::StaleTerm(self.term));
        }

        self.term = term;
        self.vote = Some(candidate);
        self.role = ElectionRole::Member;

        // Give the candidate time to win before supporting another one.
        self.granted = (
            Some(candidate),
            self.granted.1.max(now + self.campaign_stagger()),
        );
        Ok(())
    }

    /// Returns the earliest time at which this bot may stand for election, given its `rank` in the
    /// order of succession. Rank 0, the backup controller, may stand as soon as the lease that it
    /// granted to the leader expires. Each further rank waits another sixth of the lease duration.
    #[must_use]
    pub fn campaign_at(&self, rank: u32) -> Instant {
        self.granted.1 + self.campaign_stagger() * rank
    }

    /// Becomes a candidate and returns the new election term, or returns `None` if a lease grant to
    /// another bot has not expired. The term and the vote must be durable before votes are
    /// requested.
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

    /// Counts an election vote for this bot. Returns `true` if the vote completes a majority, which
    /// makes this bot the cluster's controller.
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

    /// Advances to an election term that a peer reported. Returns `false` and changes nothing if
    /// the term is implausibly far ahead.
    pub fn observe_term(&mut self, term: Term) -> bool {
        let is_plausible = term.0.saturating_sub(self.term.0) <= MAX_REPORTED_TERM_GAP;
        if is_plausible && term > self.term {
            self.term = term;
            self.vote = None;
        }
        is_plausible
    }

    /// Starts a round of renewing the leader lease and returns the round's number. Returns `None`
    /// if this bot is not the cluster's controller (leader).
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

        *round = round.wrapping_add(1);
        *round_started_at = now;
        *acks = [self.own_id].into();
        let round = *round;

        // The controller is part of its own majority, so it is bound by a grant like any member.
        self.granted = (
            Some(self.own_id),
            self.granted.1.max(now + self.lease.grant),
        );
        self.handle_ack(self.own_id, round, members);
        Some(round)
    }

    /// Counts a member's acknowledgement of a lease renewal. A majority for the current renewal
    /// round extends the leader lease.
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
                // G-12: count from when RENEW was sent, because no grant can have started earlier.
                *lease_until = *round_started_at + self.lease.duration;
            }
        }
    }

    /// Gives up the leader lease and any renewal in progress. Call this when the clocks suggest a
    /// system suspend, during which the monotonic clock may have stopped (G-13).
    pub fn invalidate_lease(&mut self) {
        if let ElectionRole::Controller {
            round,
            acks,
            lease_until,
            ..
        } = &mut self.role
        {
            // Advancing the round discards the ACKs that are still in transit.
            *round = round.wrapping_add(1);
            acks.clear();
            *lease_until = Instant::ZERO;
        }
    }

    /// Returns when the next lease renewal is due, or `None` if this bot is not the controller.
    /// Renewals are a third of the lease duration apart.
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

    /// Returns `true` if this bot holds its cluster's leader lease at `now`.
    #[must_use]
    pub fn has_lease(&self, now: Instant) -> bool {
        matches!(self.role, ElectionRole::Controller { lease_until, .. } if now < lease_until)
    }

    /// Returns `true` if this bot holds the leader lease with at least a fifth of its duration
    /// left, as a safety margin for messages in transit.
    #[must_use]
    pub fn can_act(&self, now: Instant) -> bool {
        self.has_lease(now + self.lease.duration / 5)
    }

    /// Returns the timing of the leader lease: how long it lasts, and how long a member that
    /// granted it refuses to vote for other candidates.
    #[must_use]
    pub const fn lease(&self) -> Lease {
        self.lease
    }

    /// Returns `true` if this bot is its cluster's elected controller, whether or not it currently
    /// holds the leader lease.
    #[must_use]
    pub const fn is_controller(&self) -> bool {
        matches!(self.role, ElectionRole::Controller { .. })
    }

    /// Returns `true` if this bot is a candidate in a controller election.
    #[must_use]
    pub const fn is_candidate(&self) -> bool {
        matches!(self.role, ElectionRole::Candidate { .. })
    }

    /// Returns the current term, and the candidate that this bot voted for in it.
    #[must_use]
    pub const fn term_and_vote(&self) -> (Term, Option<BotId>) {
        (self.term, self.vote)
    }

    /// Returns the delay between successive members standing for election after a controller fails:
    /// a sixth of the lease duration.
    fn campaign_stagger(&self) -> Duration {
        self.lease.duration / 6
    }
}

impl ElectionRole {
    /// Returns the initial state of a newly elected cluster controller, which holds no leader lease
    /// until a majority acknowledges its first lease renewal request.
    const fn elected(now: Instant) -> Self {
        Self::Controller {
            round: 0,
            round_started_at: now,
            acks: BTreeSet::new(),
            lease_until: Instant::ZERO,
        }
    }
}

/// Returns `true` if `voters` contains more than half of `members`.
pub(super) fn is_majority(voters: &BTreeSet<BotId>, members: &[BotId]) -> bool {
    let count = members
        .iter()
        .filter(|member| voters.contains(member))
        .count();
    2 * count > members.len()
}
