//! Runs one voter in lockstep with Malachite, and compares their outputs after every input.
//!
//! The other voters vote arbitrarily, which reaches far more states than a network of honest
//! ones does. Each casts one vote per round and type, because Malachite ignores a second.
//! Malachite is never restarted: a core that has resumed must behave as if it had kept running.

use std::collections::BTreeSet;
use std::ops::Range;

use interbot::internal::protocol::membership::VoterIndex;
use interbot::internal::protocol::membership::consensus::{ConsensusParams, RoundStep, VoteKind};
use interbot::membership::Rules;
use interbot_testkit::network::Rng;

use super::malachite::Malachite;
use super::mutant::Fault;
use super::{Core, Input, Output, Subject, Value, params};

/// The number of rounds for which the other voters send messages.
const ROUNDS: u32 = 8;
/// The number of distinct values.
const VALUES: Value = 2;
/// The seeds of the quick tests.
const SEEDS: Range<u64> = 0..2_000;

/// How often the runs have reached the less common rules.
#[derive(Debug, Default)]
struct Coverage {
    inputs: usize,
    decisions: usize,
    reproposals: usize,
    resumptions: usize,
}

/// One run, in which voter 0 is under test.
struct Lockstep<'a> {
    rng: Rng,
    subject: Subject,
    params: ConsensusParams,
    core: Core,
    oracle: Malachite,
    /// The inputs that have yet to be delivered.
    pending: Vec<Input>,
    /// The inputs that have been delivered.
    history: Vec<Input>,
    /// The timers that have been requested.
    timers: BTreeSet<Output>,
    /// The round and step of the last message that the voter has signed.
    last_signed: Option<(u32, RoundStep)>,
    /// The voter's last precommit that was not for nil.
    locked: Option<(u32, Value)>,
    coverage: &'a mut Coverage,
}

impl Lockstep<'_> {
    /// Runs until the decision or the last input. Returns the first difference as an error.
    fn run(subject: Subject, seed: u64, coverage: &mut Coverage) -> Result<(), String> {
        let mut rng = Rng::with_seed(seed);
        let rules = if rng.u8(..5) == 0 {
            Rules::simple_majority()
        } else {
            Rules::default()
        };
        let voters = [1, 2, 3, 4, 4, 4, 4, 5, 6, 7][rng.usize(..10)];
        let params = params(&rules, voters, rng.u64(1..100));
        let mut run = Lockstep {
            pending: other_messages(&mut rng, params),
            rng,
            subject,
            params,
            core: Core::new(subject, params),
            oracle: Malachite::new(params),
            history: Vec::new(),
            timers: BTreeSet::new(),
            last_signed: None,
            locked: None,
            coverage,
        };
        let mut result = run.deliver(Input::Start);
        while result.is_ok()
            && let Some(input) = run.next_input()
        {
            result = run.deliver(input).and_then(|()| run.maybe_restart());
        }
        result.map_err(|difference| {
            format!(
                "seed {seed}, {params:?}: {difference} after {:#?}",
                run.history
            )
        })
    }

    /// Picks a pending input, usually one of the current round.
    fn next_input(&mut self) -> Option<Input> {
        let (current, _) = self
            .oracle
            .position()
            .filter(|_| !self.pending.is_empty())?;
        loop {
            let index = self.rng.usize(..self.pending.len());
            let (round, is_timeout) = match self.pending[index] {
                Input::Timeout { round, .. } => (round, true),
                Input::Value { round, .. }
                | Input::Proposal { round, .. }
                | Input::Vote { round, .. } => (round, false),
                Input::Start | Input::Resume { .. } => unreachable!("these are never pending"),
            };
            let odds = match round.abs_diff(current) {
                0 if is_timeout => 4,
                0 => 1,
                1 => 16,
                _ => 64,
            };
            if self.rng.u8(..odds) == 0 {
                return Some(self.pending.swap_remove(index));
            }
        }
    }

    fn deliver(&mut self, input: Input) -> Result<(), String> {
        self.history.push(input);
        self.coverage.inputs += 1;
        let (expected, actual) = (self.oracle.handle(input), self.core.handle(input));
        self.compare(expected.iter().copied(), actual)?;
        for output in expected {
            self.execute(output);
        }
        Ok(())
    }

    /// Compares two lists of outputs, except for their order and for timers that can have no
    /// effect.
    fn compare(
        &self,
        expected: impl Iterator<Item = Output>,
        mut actual: Vec<Output>,
    ) -> Result<(), String> {
        let matters = |output: &Output| match *output {
            Output::ScheduleTimeout { round, step } => {
                self.oracle.position().is_some_and(|position| {
                    position == (round, step) || (position.0, RoundStep::Precommit) == (round, step)
                })
            }
            _ => true,
        };
        let mut expected: Vec<Output> = expected.filter(matters).collect();
        actual.retain(matters);
        expected.sort();
        actual.sort();
        if expected == actual {
            Ok(())
        } else {
            Err(format!("expected {expected:?}, found {actual:?}"))
        }
    }

    /// Queues the input that an output causes.
    fn execute(&mut self, output: Output) {
        self.pending.push(match output {
            Output::GetValue { round } => Input::Value {
                round,
                value: self.rng.u8(..VALUES),
            },
            Output::Propose {
                round,
                value,
                valid_round,
            } => {
                self.coverage.reproposals += usize::from(valid_round.is_some());
                self.last_signed = Some((round, RoundStep::Propose));
                Input::Proposal {
                    round,
                    value,
                    valid_round,
                }
            }
            Output::Vote { kind, round, value } => {
                self.last_signed = Some((round, kind.into()));
                if let (VoteKind::Precommit, Some(value)) = (kind, value) {
                    self.locked = Some((round, value));
                }
                Input::Vote {
                    kind,
                    round,
                    sender: 0,
                    value,
                }
            }
            Output::ScheduleTimeout { round, step } => {
                self.timers.insert(output);
                Input::Timeout { round, step }
            }
            Output::Decide { .. } => return self.coverage.decisions += 1,
        });
    }

    /// Sometimes rebuilds the core from the delivered messages and its own last one (M-32).
    fn maybe_restart(&mut self) -> Result<(), String> {
        // A restart forgets a round in which nothing was signed, and an earlier valid value that
        // was not locked. Both are safe, but Malachite would then behave differently.
        let position = self.oracle.position().filter(|_| self.rng.u8(..16) == 0);
        let Some((round, step)) = position.filter(|_| position == self.last_signed) else {
            return Ok(());
        };
        if ![self.oracle.locked_round(), Some(round)].contains(&self.oracle.valid_round()) {
            return Ok(());
        }
        self.coverage.resumptions += 1;
        self.core = Core::new(self.subject, self.params);
        let mut outputs = Vec::new();
        for &input in &self.history {
            if matches!(input, Input::Proposal { .. } | Input::Vote { .. }) {
                outputs.extend(self.core.handle(input));
            }
        }
        let resume = Input::Resume {
            round,
            step,
            locked: self.locked,
        };
        self.history.push(resume);
        outputs.extend(self.core.handle(resume));
        self.compare(self.timers.iter().copied(), outputs)
    }
}

/// Returns random proposals and votes of all voters except the first.
fn other_messages(rng: &mut Rng, params: ConsensusParams) -> Vec<Input> {
    let mut messages = Vec::new();
    for round in 0..ROUNDS {
        let favourite = rng.u8(..VALUES);
        // The leader may be silent, or propose a second value.
        let proposals = [0, 1, 1, 1, 1, 2][rng.usize(..6)];
        for offset in (0..proposals).filter(|_| params.leader(round) != 0) {
            messages.push(Input::Proposal {
                round,
                value: (favourite + offset) % VALUES,
                valid_round: (round > 0 && rng.bool()).then(|| rng.u32(..round)),
            });
        }
        // Most rounds should have a polka but no decision.
        for (kind, percent) in [(VoteKind::Prevote, 70), (VoteKind::Precommit, 15)] {
            let majority = (rng.u8(..100) < percent).then_some(favourite);
            for sender in 1..params.voters as VoterIndex {
                let value = match rng.u8(..16) {
                    0 => None,
                    1 => Some(rng.u8(..VALUES)),
                    _ => majority,
                };
                messages.push(Input::Vote {
                    kind,
                    round,
                    sender,
                    value,
                });
            }
        }
    }
    messages
}

fn assert_lockstep(subject: Subject, seeds: Range<u64>) -> Coverage {
    let mut coverage = Coverage::default();
    for seed in seeds {
        if let Err(difference) = Lockstep::run(subject, seed, &mut coverage) {
            panic!("{difference}");
        }
    }
    coverage
}

#[test]
fn core_with_random_inputs_matches_malachite() {
    let coverage = assert_lockstep(Subject::Production, SEEDS);
    let Coverage {
        decisions,
        reproposals,
        resumptions,
        ..
    } = coverage;
    assert!(
        decisions.min(reproposals).min(resumptions) >= 300,
        "{coverage:?}"
    );
}

#[test]
#[ignore = "takes minutes"]
fn core_with_many_random_inputs_matches_malachite() {
    let coverage = assert_lockstep(Subject::Production, 0..40_000);
    println!(
        "consensus, lockstep with Malachite, {} inputs",
        coverage.inputs
    );
}

#[test]
fn mutant_without_fault_matches_malachite() {
    assert_lockstep(Subject::Mutant(None), SEEDS);
}

#[test]
fn every_planted_fault_differs_from_malachite() {
    let is_missed = |fault: &Fault| {
        let subject = Subject::Mutant(Some(*fault));
        SEEDS
            .into_iter()
            .all(|seed| Lockstep::run(subject, seed, &mut Coverage::default()).is_ok())
    };
    let missed: Vec<Fault> = Fault::ALL.into_iter().filter(is_missed).collect();
    assert_eq!(missed, []);
}
