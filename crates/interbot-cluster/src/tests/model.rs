//! Uses a model checker to verify that [`Election`] never lets two members hold the leader lease at
//! once.
//!
//! The model has three members with separate clocks, which tick independently within a bounded
//! skew. Messages to and from the initial controller (leader) can be delayed or lost. The backup
//! controller's messages are delivered instantly, which is the worst case.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use interbot::{BotId, Identity, Instant};
use stateright::{Checker, Model, Property};

use crate::{Election, Lease, Term};

/// The duration of the leader lease in the model, in clock ticks.
const LEASE: u64 = 3;
/// The number of lease renewals that the initial controller starts in the model.
const ROUNDS: u8 = 2;
/// The index of the initial controller (leader) among the model's three cluster members. The other
/// two are the backup controller and a member that only votes.
const FIRST: usize = 0;
const BACKUP: usize = 1;
const WITNESS: usize = 2;

/// A bug that is injected into the election model, to verify that the model checker detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedFault {
    None,
    /// Injected bug: the backup controller counts its own vote as a majority.
    NoMajority,
    /// Injected bug: a restarted member votes without waiting for its earlier lease grant to
    /// expire.
    ForgottenGrant,
}

struct LeaseModel {
    lease: Lease,
    /// Maximum skew between the clocks of any two members in the model, in ticks.
    max_skew: u64,
    /// The last clock tick that the model checker explores.
    end: u64,
    crashes: u8,
    fault: InjectedFault,
    ids: [BotId; 3],
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LeaseState {
    clocks: [u64; 3],
    members: [Election; 3],
    rounds: u8,
    /// For each member in the model, the round number of the lease renewal request that is in
    /// transit to it, if any.
    renewals: [Option<u32>; 3],
    acks: [Option<u32>; 3],
    crashes: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseStep {
    Tick(usize),
    StartRound,
    DeliverRenewal(usize),
    DeliverAck(usize),
    /// A step of the model in which the backup controller stands for election as leader.
    Campaign,
    Vote(usize),
    Confirm(usize),
    Crash(usize),
}

impl LeaseModel {
    fn new(grant: u64, max_skew: u64, end: u64, fault: InjectedFault) -> Self {
        let lease = Lease {
            duration: Duration::from_nanos(LEASE),
            grant: Duration::from_nanos(grant),
        };
        let ids = [1, 2, 3].map(|seed| Identity::from_seed([seed; 32]).id());
        let crashes = u8::from(fault == InjectedFault::ForgottenGrant);
        Self {
            lease,
            max_skew,
            end,
            crashes,
            fault,
            ids,
        }
    }

    /// Returns the voters among which `member` needs a majority: all members of the model, unless
    /// an injected bug makes it count only itself.
    fn electorate(&self, member: usize) -> &[BotId] {
        let is_alone = self.fault == InjectedFault::NoMajority && member == BACKUP;
        if is_alone {
            &self.ids[BACKUP..=BACKUP]
        } else {
            &self.ids
        }
    }

    fn check(self) -> impl Checker<Self> {
        self.checker().spawn_bfs().join()
    }
}

impl Model for LeaseModel {
    type State = LeaseState;
    type Action = LeaseStep;

    fn init_states(&self) -> Vec<LeaseState> {
        let first = Some(self.ids[FIRST]);
        let member = |index: usize| {
            Election::new(
                self.ids[index],
                self.lease,
                Instant::ZERO,
                Term(1),
                first,
                index == FIRST,
            )
        };
        vec![LeaseState {
            clocks: [0; 3],
            members: [FIRST, BACKUP, WITNESS].map(member),
            rounds: 0,
            renewals: [None; 3],
            acks: [None; 3],
            crashes: 0,
        }]
    }

    fn actions(&self, state: &LeaseState, steps: &mut Vec<LeaseStep>) {
        if state.members[BACKUP].has_lease(Instant::from_nanos(state.clocks[BACKUP])) {
            // Only a delayed ACK can still give the first controller a lease.
            return steps.extend(
                [BACKUP, WITNESS]
                    .into_iter()
                    .filter(|index| state.acks[*index].is_some())
                    .map(LeaseStep::DeliverAck),
            );
        }
        let last = state.clocks.iter().min().expect("there are three clocks") + self.max_skew;
        for index in [FIRST, BACKUP, WITNESS] {
            if state.clocks[index] < last.min(self.end) {
                steps.push(LeaseStep::Tick(index));
            }
            if state.renewals[index].is_some() {
                steps.push(LeaseStep::DeliverRenewal(index));
            }
            if state.acks[index].is_some() {
                steps.push(LeaseStep::DeliverAck(index));
            }
            if state.crashes < self.crashes {
                steps.push(LeaseStep::Crash(index));
            }
        }
        if state.rounds < ROUNDS && state.members[FIRST].is_controller() {
            steps.push(LeaseStep::StartRound);
        }
        let backup = &state.members[BACKUP];
        if backup.is_controller() {
            steps.extend([FIRST, WITNESS].map(LeaseStep::Confirm));
        } else if backup.is_candidate() {
            steps.extend([FIRST, BACKUP, WITNESS].map(LeaseStep::Vote));
        } else if backup.campaign_at(0) <= Instant::from_nanos(state.clocks[BACKUP]) {
            steps.push(LeaseStep::Campaign);
        }
    }

    fn next_state(&self, state: &LeaseState, step: LeaseStep) -> Option<LeaseState> {
        let mut next = state.clone();
        let now = |index: usize| Instant::from_nanos(state.clocks[index]);
        let (first, backup) = (self.ids[FIRST], self.ids[BACKUP]);
        match step {
            LeaseStep::Tick(index) => next.clocks[index] += 1,
            LeaseStep::StartRound => {
                next.rounds += 1;
                let round = next.members[FIRST].start_round(now(FIRST), self.electorate(FIRST))?;
                (next.renewals, next.acks) = ([None, Some(round), Some(round)], [None; 3]);
            }
            LeaseStep::DeliverRenewal(index) => {
                let round = next.renewals[index].take()?;
                next.acks[index] = next.members[index]
                    .grant_lease(now(index), first, Term(1))
                    .then_some(round);
            }
            LeaseStep::DeliverAck(index) => {
                let round = next.acks[index].take()?;
                next.members[FIRST].handle_ack(self.ids[index], round, self.electorate(FIRST));
            }
            LeaseStep::Campaign => {
                next.members[BACKUP].campaign(now(BACKUP))?;
            }
            LeaseStep::Vote(index) => {
                let term = next.members[BACKUP].term_and_vote().0;
                if index != BACKUP {
                    next.members[index]
                        .grant_vote(now(index), backup, term)
                        .ok()?;
                }
                next.members[BACKUP].handle_vote(
                    now(BACKUP),
                    self.ids[index],
                    term,
                    self.electorate(BACKUP),
                );
            }
            LeaseStep::Confirm(index) => {
                let term = next.members[BACKUP].term_and_vote().0;
                let round =
                    next.members[BACKUP].start_round(now(BACKUP), self.electorate(BACKUP))?;
                // The directory that proves the election arrives together with RENEW.
                next.members[index].follow(now(index), backup, term);
                if next.members[index].grant_lease(now(index), backup, term) {
                    next.members[BACKUP].handle_ack(
                        self.ids[index],
                        round,
                        self.electorate(BACKUP),
                    );
                }
            }
            LeaseStep::Crash(index) => {
                next.crashes += 1;
                let (member, mut lease) = (&state.members[index], self.lease);
                let (term, vote) = member.term_and_vote();
                if self.fault == InjectedFault::ForgottenGrant {
                    lease.grant = Duration::ZERO;
                }
                next.members[index] = Election::new(
                    self.ids[index],
                    lease,
                    now(index),
                    term,
                    vote,
                    member.is_controller(),
                );
            }
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn holds_lease(state: &LeaseState, index: usize) -> bool {
            state.members[index].has_lease(Instant::from_nanos(state.clocks[index]))
        }
        vec![
            Property::always("leases do not overlap", |_: &Self, state: &LeaseState| {
                !(holds_lease(state, FIRST) && holds_lease(state, BACKUP))
            }),
            Property::sometimes(
                "the backup holds the lease",
                |_: &Self, state: &LeaseState| holds_lease(state, BACKUP),
            ),
        ]
    }
}

#[test]
fn model_checker_finds_no_overlapping_leader_leases() {
    // The grant is the lease plus twice the clock skew.
    LeaseModel::new(LEASE + 2, 1, 7, InjectedFault::None)
        .check()
        .assert_properties();
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn model_checker_finds_no_overlapping_leader_leases_with_more_skew() {
    LeaseModel::new(LEASE + 4, 2, 9, InjectedFault::None)
        .check()
        .assert_properties();
}

#[test]
fn model_checker_finds_overlapping_leases_if_voters_wait_too_briefly() {
    for (grant, max_skew) in [(LEASE, 1), (LEASE + 1, 1), (LEASE + 2, 2), (LEASE + 3, 2)] {
        let checker = LeaseModel::new(grant, max_skew, 9, InjectedFault::None).check();
        assert!(
            checker.discovery("leases do not overlap").is_some(),
            "grant {grant}, skew {max_skew}"
        );
    }
}

#[test]
fn model_checker_finds_overlapping_leases_without_quorum_or_restart_delay() {
    for fault in [InjectedFault::NoMajority, InjectedFault::ForgottenGrant] {
        let checker = LeaseModel::new(LEASE + 2, 1, 7, fault).check();
        assert!(
            checker.discovery("leases do not overlap").is_some(),
            "{fault:?}"
        );
    }
}
