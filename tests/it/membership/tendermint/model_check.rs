//! An exhaustive check of agreement for a bounded number of rounds, with two values.
//!
//! The adversary is stronger than a real one. It leads every round, fires any timer at any time,
//! and casts every possible vote with each Byzantine key. Before each step of an honest voter,
//! it restarts that voter and chooses the messages that it receives.
//!
//! A voter's state therefore consists of its own votes (M-32). Votes for nil are left out,
//! because they enable nothing that a timer does not. The core computes every step.

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;

use interbot::internal::protocol::membership::VoterIndex;
use interbot::internal::protocol::membership::consensus::{ConsensusParams, RoundStep, VoteKind};
use interbot::membership::Rules;
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::mutant::Fault;
use super::{Core, Input, Output, Subject, Value, params};

const VALUES: [Value; 2] = [0, 1];

/// A vote for a value, without its sender.
type Vote = (u32, VoteKind, Value);
/// The votes of each honest voter in the order of signing. The voters are interchangeable,
/// so they are sorted.
type State = Vec<Vec<Vote>>;

/// What the adversary shows to a voter that has just been restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    /// The round and type of the voter's last vote.
    position: Option<(u32, VoteKind)>,
    locked: Option<(u32, Value)>,
    /// The vote that the adversary wants, which determines the round and value of its proposal.
    goal: Vote,
    valid_round: Option<u32>,
    /// The number of prevotes for the value in the valid round or, for a precommit, in its round.
    prevotes: usize,
}

struct Agreement {
    subject: Subject,
    params: ConsensusParams,
    byzantine: usize,
    rounds: u32,
    /// The results of [`succeeds`](Self::succeeds), which many states share.
    results: Mutex<HashMap<Attempt, bool>>,
}

impl Agreement {
    fn new(subject: Subject, voters: usize, byzantine: usize, rounds: u32) -> Self {
        Self {
            subject,
            // The voter does not lead, so that all proposals are the adversary's.
            params: ConsensusParams {
                local: None,
                ..params(&Rules::default(), voters, 1)
            },
            byzantine,
            rounds,
            results: Mutex::default(),
        }
    }

    /// Returns the number of voters whose signature of `vote` the adversary has.
    fn support(&self, state: &State, vote: Vote) -> usize {
        self.byzantine + state.iter().filter(|votes| votes.contains(&vote)).count()
    }

    /// Returns `true` if the voter casts the vote that the adversary wants.
    fn succeeds(&self, attempt: Attempt) -> bool {
        let (round, kind, value) = attempt.goal;
        let mut inputs = vec![match attempt.position {
            Some((round, kind)) => Input::Resume {
                round,
                step: kind.into(),
                locked: attempt.locked,
            },
            None => Input::Start,
        }];
        inputs.extend((0..round).map(|round| Input::Timeout {
            round,
            step: RoundStep::Precommit,
        }));
        let polka_round = match kind {
            VoteKind::Prevote => attempt.valid_round,
            VoteKind::Precommit => {
                inputs.push(Input::Timeout {
                    round,
                    step: RoundStep::Propose,
                });
                Some(round)
            }
        };
        if let Some(round) = polka_round {
            inputs.extend(votes((round, VoteKind::Prevote, value), attempt.prevotes));
        }
        inputs.push(Input::Proposal {
            round,
            value,
            valid_round: attempt.valid_round,
        });
        self.outputs(inputs).contains(&Output::Vote {
            kind,
            round,
            value: Some(value),
        })
    }

    /// Returns the rounds and values that the adversary can make an honest bot decide.
    fn decisions(&self, state: &State) -> Vec<(u32, Value)> {
        let precommits: BTreeSet<Vote> = state
            .iter()
            .flatten()
            .copied()
            .filter(|vote| vote.1 == VoteKind::Precommit)
            .collect();
        let is_decided = |&vote: &Vote| {
            let (round, _, value) = vote;
            let proposal = Input::Proposal {
                round,
                value,
                valid_round: None,
            };
            let inputs = votes(vote, self.support(state, vote)).chain([proposal, Input::Start]);
            self.outputs(inputs)
                .contains(&Output::Decide { round, value })
        };
        precommits
            .into_iter()
            .filter(is_decided)
            .map(|(round, _, value)| (round, value))
            .collect()
    }

    fn outputs(&self, inputs: impl IntoIterator<Item = Input>) -> Vec<Output> {
        let mut core = Core::new(self.subject, self.params);
        inputs
            .into_iter()
            .flat_map(|input| core.handle(input))
            .collect()
    }

    /// Explores all states, asserts the properties, and returns the number of states.
    fn verify(self) -> usize {
        let checker = self.checker().spawn_dfs().join();
        checker.assert_properties();
        checker.unique_state_count()
    }

    fn can_fork(self) -> bool {
        let checker = self
            .checker()
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_dfs()
            .join();
        checker.discovery("agreement").is_some()
    }
}

impl Model for Agreement {
    type State = State;
    /// An honest voter and its next vote.
    type Action = (usize, Vote);

    fn init_states(&self) -> Vec<State> {
        vec![vec![Vec::new(); self.params.voters - self.byzantine]]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Self::Action>) {
        let mut results = self.results.lock().expect("no thread has panicked");
        for (voter, own) in state.iter().enumerate() {
            let position = own.last().map(|&(round, kind, _)| (round, kind));
            let precommit = own.iter().rfind(|vote| vote.1 == VoteKind::Precommit);
            let locked = precommit.map(|&(round, _, value)| (round, value));
            for round in position.map_or(0, |(round, _)| round)..self.rounds {
                for value in VALUES {
                    let prevotes = |round| self.support(state, (round, VoteKind::Prevote, value));
                    let attempts = (0..round)
                        .map(|earlier| (VoteKind::Prevote, Some(earlier), prevotes(earlier)))
                        .chain([
                            (VoteKind::Prevote, None, 0),
                            (VoteKind::Precommit, None, prevotes(round)),
                        ]);
                    for (kind, valid_round, prevotes) in attempts {
                        let goal = (round, kind, value);
                        let attempt = Attempt {
                            position,
                            locked,
                            goal,
                            valid_round,
                            prevotes,
                        };
                        let is_new = !own.contains(&goal) && actions.last() != Some(&(voter, goal));
                        if is_new
                            && *results
                                .entry(attempt)
                                .or_insert_with(|| self.succeeds(attempt))
                        {
                            actions.push((voter, goal));
                        }
                    }
                }
            }
        }
    }

    fn next_state(&self, state: &State, (voter, vote): Self::Action) -> Option<State> {
        let mut state = state.clone();
        state[voter].push(vote);
        state.sort();
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("agreement", |model, state| {
                model
                    .decisions(state)
                    .windows(2)
                    .all(|pair| pair[0].1 == pair[1].1)
            }),
            Property::<Self>::sometimes("a decision overrides a lock", |model, state| {
                model.decisions(state).iter().any(|&(_, decided)| {
                    let mut votes = state.iter().flatten();
                    votes.any(|&(_, kind, value)| kind == VoteKind::Precommit && value != decided)
                })
            }),
        ]
    }
}

/// Returns `vote` from `count` different voters.
fn votes((round, kind, value): Vote, count: usize) -> impl Iterator<Item = Input> {
    (0..count as VoterIndex).map(move |sender| Input::Vote {
        kind,
        round,
        sender,
        value: Some(value),
    })
}

#[test]
fn four_voters_with_one_byzantine_agree_for_two_rounds() {
    let states = Agreement::new(Subject::Production, 4, 1, 2).verify();
    assert_eq!(
        Agreement::new(Subject::Mutant(None), 4, 1, 2).verify(),
        states
    );
}

#[test]
fn four_voters_with_two_byzantine_can_fork() {
    assert!(Agreement::new(Subject::Production, 4, 2, 1).can_fork());
}

#[test]
fn unsafe_mutants_can_fork() {
    for fault in [
        Fault::QuorumTooSmall,
        Fault::TrustsValidRound,
        Fault::ResumesWithoutLock,
        Fault::ResumesAtStartOfRound,
    ] {
        assert!(
            Agreement::new(Subject::Mutant(Some(fault)), 4, 1, 2).can_fork(),
            "{fault:?}"
        );
    }
}

#[test]
#[ignore = "takes minutes"]
fn larger_models_agree() {
    for (voters, byzantine, rounds) in [(4, 1, 3), (5, 1, 2), (7, 2, 2)] {
        let states = Agreement::new(Subject::Production, voters, byzantine, rounds).verify();
        println!("consensus, model of {voters} voters, {rounds} rounds, {states} states");
    }
    // This fault needs three rounds.
    assert!(Agreement::new(Subject::Mutant(Some(Fault::UnlocksForOlderPolka)), 4, 1, 3).can_fork());
}
