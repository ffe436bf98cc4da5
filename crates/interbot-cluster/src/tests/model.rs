//! Who leads a cluster, over the functions that decide it: three members, each with a clock of its own, and messages that come late or never.
//!
//! Clocks tick one by one, and are never further apart than the model allows. What the first controller asks, and what it is answered, may be on
//! its way for any time; for the backup the worst is to be answered at once.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use stateright::{Checker, Model, Property};

use crate::{Lease, Succession, Term};
use interbot::Instant;
use interbot::{BotId, Identity};

/// In ticks.
const LEASE: u64 = 3;
/// How often the first controller asks.
const ROUNDS: u8 = 2;
/// The first controller, its backup, and a member that only votes.
const FIRST: usize = 0;
const BACKUP: usize = 1;
const WITNESS: usize = 2;

/// A safeguard that is taken away, to see that its loss is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseWeakness {
    None,
    /// The backup counts itself alone.
    NoMajority,
    /// Whoever starts again gives its vote at once.
    ForgottenPromise,
}

struct LeaseModel {
    lease: Lease,
    /// How far clocks may be apart.
    distance: u64,
    /// When the model ends.
    end: u64,
    crashes: u8,
    weakness: LeaseWeakness,
    ids: [BotId; 3],
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LeaseState {
    clocks: [u64; 3],
    members: [Succession; 3],
    rounds: u8,
    /// From the first controller to each member, and back.
    questions: [Option<u32>; 3],
    answers: [Option<u32>; 3],
    crashes: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseStep {
    Tick(usize),
    Ask,
    Hear(usize),
    Answer(usize),
    /// The backup stands, gets a vote, and is confirmed by a member.
    Stand,
    Vote(usize),
    Confirm(usize),
    Crash(usize),
}

impl LeaseModel {
    fn new(promise: u64, distance: u64, end: u64, weakness: LeaseWeakness) -> Self {
        let lease = Lease {
            lasts: Duration::from_nanos(LEASE),
            promise: Duration::from_nanos(promise),
        };
        let ids = [1, 2, 3].map(|seed| Identity::from_seed([seed; 32]).id());
        let crashes = u8::from(weakness == LeaseWeakness::ForgottenPromise);
        Self {
            lease,
            distance,
            end,
            crashes,
            weakness,
            ids,
        }
    }

    /// Whom a bot takes for the cluster.
    fn electorate(&self, of: usize) -> &[BotId] {
        let is_alone = self.weakness == LeaseWeakness::NoMajority && of == BACKUP;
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
        let member = |at: usize| {
            Succession::new(
                self.ids[at],
                self.lease,
                Instant::ZERO,
                Term(1),
                first,
                at == FIRST,
            )
        };
        vec![LeaseState {
            clocks: [0; 3],
            members: [FIRST, BACKUP, WITNESS].map(member),
            rounds: 0,
            questions: [None; 3],
            answers: [None; 3],
            crashes: 0,
        }]
    }

    fn actions(&self, state: &LeaseState, steps: &mut Vec<LeaseStep>) {
        if state.members[BACKUP].has_lease(Instant::from_nanos(state.clocks[BACKUP])) {
            // Only a late answer can still give the first one a lease.
            return steps.extend(
                [BACKUP, WITNESS]
                    .into_iter()
                    .filter(|at| state.answers[*at].is_some())
                    .map(LeaseStep::Answer),
            );
        }
        let last = state.clocks.iter().min().expect("three clocks") + self.distance;
        for at in [FIRST, BACKUP, WITNESS] {
            if state.clocks[at] < last.min(self.end) {
                steps.push(LeaseStep::Tick(at));
            }
            steps.extend(state.questions[at].map(|_| LeaseStep::Hear(at)));
            steps.extend(state.answers[at].map(|_| LeaseStep::Answer(at)));
            if state.crashes < self.crashes {
                steps.push(LeaseStep::Crash(at));
            }
        }
        if state.rounds < ROUNDS && state.members[FIRST].is_controller() {
            steps.push(LeaseStep::Ask);
        }
        let backup = &state.members[BACKUP];
        if backup.is_controller() {
            steps.extend([FIRST, WITNESS].map(LeaseStep::Confirm));
        } else if backup.is_candidate() {
            steps.extend([FIRST, BACKUP, WITNESS].map(LeaseStep::Vote));
        } else if backup.stands_at(0) <= Instant::from_nanos(state.clocks[BACKUP]) {
            steps.push(LeaseStep::Stand);
        }
    }

    fn next_state(&self, state: &LeaseState, step: LeaseStep) -> Option<LeaseState> {
        let mut next = state.clone();
        let now = |at: usize| Instant::from_nanos(state.clocks[at]);
        let (first, backup) = (self.ids[FIRST], self.ids[BACKUP]);
        match step {
            LeaseStep::Tick(at) => next.clocks[at] += 1,
            LeaseStep::Ask => {
                next.rounds += 1;
                let round = next.members[FIRST].renew(now(FIRST), self.electorate(FIRST))?;
                (next.questions, next.answers) = ([None, Some(round), Some(round)], [None; 3]);
            }
            LeaseStep::Hear(at) => {
                let round = next.questions[at].take()?;
                next.answers[at] = next.members[at]
                    .keep_to(now(at), first, Term(1))
                    .then_some(round);
            }
            LeaseStep::Answer(at) => {
                let round = next.answers[at].take()?;
                next.members[FIRST].hear_answer(self.ids[at], round, self.electorate(FIRST));
            }
            LeaseStep::Stand => drop(next.members[BACKUP].stand(now(BACKUP))?),
            LeaseStep::Vote(at) => {
                let term = next.members[BACKUP].vote().0;
                if at != BACKUP {
                    next.members[at].give_vote(now(at), backup, term).ok()?;
                }
                next.members[BACKUP].hear_vote(
                    now(BACKUP),
                    self.ids[at],
                    term,
                    self.electorate(BACKUP),
                );
            }
            LeaseStep::Confirm(at) => {
                let term = next.members[BACKUP].vote().0;
                let round = next.members[BACKUP].renew(now(BACKUP), self.electorate(BACKUP))?;
                // Its first directory, which shows that it was elected, comes with the question.
                next.members[at].follow(now(at), backup, term);
                if next.members[at].keep_to(now(at), backup, term) {
                    next.members[BACKUP].hear_answer(self.ids[at], round, self.electorate(BACKUP));
                }
            }
            LeaseStep::Crash(at) => {
                next.crashes += 1;
                let (member, mut lease) = (&state.members[at], self.lease);
                let (term, vote) = member.vote();
                if self.weakness == LeaseWeakness::ForgottenPromise {
                    lease.promise = Duration::ZERO;
                }
                next.members[at] = Succession::new(
                    self.ids[at],
                    lease,
                    now(at),
                    term,
                    vote,
                    member.is_controller(),
                );
            }
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn leads(state: &LeaseState, at: usize) -> bool {
            state.members[at].has_lease(Instant::from_nanos(state.clocks[at]))
        }
        vec![
            Property::always("one leads at a time", |_: &Self, state: &LeaseState| {
                !(leads(state, FIRST) && leads(state, BACKUP))
            }),
            Property::sometimes("the backup leads", |_: &Self, state: &LeaseState| {
                leads(state, BACKUP)
            }),
        ]
    }
}

#[test]
fn no_schedule_lets_two_lead() {
    // A promise is the lease and twice the distance of the clocks.
    LeaseModel::new(LEASE + 2, 1, 7, LeaseWeakness::None)
        .check()
        .assert_properties();
    LeaseModel::new(LEASE + 4, 2, 9, LeaseWeakness::None)
        .check()
        .assert_properties();
}

#[test]
fn a_promise_that_is_too_short_lets_two_lead() {
    for (promise, distance) in [(LEASE, 1), (LEASE + 1, 1), (LEASE + 2, 2), (LEASE + 3, 2)] {
        let checker = LeaseModel::new(promise, distance, 9, LeaseWeakness::None).check();
        assert!(
            checker.discovery("one leads at a time").is_some(),
            "promise {promise}, distance {distance}"
        );
    }
}

#[test]
fn without_a_majority_or_with_a_promise_forgotten_two_lead() {
    for weakness in [LeaseWeakness::NoMajority, LeaseWeakness::ForgottenPromise] {
        let checker = LeaseModel::new(LEASE + 2, 1, 7, weakness).check();
        assert!(
            checker.discovery("one leads at a time").is_some(),
            "{weakness:?}"
        );
    }
}
