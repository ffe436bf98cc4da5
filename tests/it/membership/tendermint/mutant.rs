//! A second implementation of rule M-25, in which one [`Fault`] at a time can be switched on.
//!
//! Without a fault, it must pass the same checks as the production code.

use std::collections::BTreeSet;

use interbot::internal::protocol::membership::VoterIndex;
use interbot::internal::protocol::membership::consensus::{ConsensusParams, RoundStep, VoteKind};

use super::{Input, Output, Value};

/// A plausible mistake in an implementation of Tendermint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    QuorumTooSmall,
    QuorumTooLarge,
    SkipsTooEarly,
    SkipsTooLate,
    SkipCountsVoterTwice,
    LeaderIgnoresHeight,
    LeaderIgnoresValidValue,
    LeaderOmitsValidRound,
    NeverLocks,
    NeverUnlocks,
    UnlocksForOlderPolka,
    UnlocksOnNilPolka,
    RefusesLockedValue,
    RelockKeepsOldRound,
    TrustsValidRound,
    LocksAfterNilPrecommit,
    IgnoresLatePolka,
    IgnoresNilPolka,
    DecidesOnPrevotes,
    DecidesOnlyInCurrentRound,
    AcceptsOldTimeout,
    KeepsTimersAcrossRounds,
    PrecommitTimerNeedsOwnPrecommit,
    ResumesWithoutLock,
    ResumesWithoutValidValue,
    ResumesAtStartOfRound,
}

impl Fault {
    pub(super) const ALL: [Self; 26] = [
        Self::QuorumTooSmall,
        Self::QuorumTooLarge,
        Self::SkipsTooEarly,
        Self::SkipsTooLate,
        Self::SkipCountsVoterTwice,
        Self::LeaderIgnoresHeight,
        Self::LeaderIgnoresValidValue,
        Self::LeaderOmitsValidRound,
        Self::NeverLocks,
        Self::NeverUnlocks,
        Self::UnlocksForOlderPolka,
        Self::UnlocksOnNilPolka,
        Self::RefusesLockedValue,
        Self::RelockKeepsOldRound,
        Self::TrustsValidRound,
        Self::LocksAfterNilPrecommit,
        Self::IgnoresLatePolka,
        Self::IgnoresNilPolka,
        Self::DecidesOnPrevotes,
        Self::DecidesOnlyInCurrentRound,
        Self::AcceptsOldTimeout,
        Self::KeepsTimersAcrossRounds,
        Self::PrecommitTimerNeedsOwnPrecommit,
        Self::ResumesWithoutLock,
        Self::ResumesWithoutValidValue,
        Self::ResumesAtStartOfRound,
    ];
}

/// One voter at one height.
pub(super) struct Mutant {
    params: ConsensusParams,
    fault: Option<Fault>,
    round: u32,
    /// `None` before the start and after the decision.
    step: Option<RoundStep>,
    locked: Option<(u32, Value)>,
    valid: Option<(u32, Value)>,
    timers: BTreeSet<VoteKind>,
    proposals: Vec<(u32, Value, Option<u32>)>,
    votes: BTreeSet<(u32, VoteKind, Option<Value>, VoterIndex)>,
    outputs: Vec<Output>,
}

impl Mutant {
    pub(super) fn new(mut params: ConsensusParams, fault: Option<Fault>) -> Self {
        match fault {
            Some(Fault::QuorumTooSmall) => params.quorum -= 1,
            Some(Fault::QuorumTooLarge) => params.quorum += 1,
            Some(Fault::SkipsTooEarly) => params.skip_threshold -= 1,
            Some(Fault::SkipsTooLate) => params.skip_threshold += 1,
            Some(Fault::LeaderIgnoresHeight) => params.height = 0,
            _ => {}
        }
        Self {
            params,
            fault,
            round: 0,
            step: None,
            locked: None,
            valid: None,
            timers: BTreeSet::new(),
            proposals: Vec::new(),
            votes: BTreeSet::new(),
            outputs: Vec::new(),
        }
    }

    pub(super) fn handle(&mut self, input: Input) -> Vec<Output> {
        match input {
            Input::Start => self.start_round(0),
            Input::Resume {
                round,
                step,
                locked,
            } => {
                let step = if self.has(Fault::ResumesAtStartOfRound) {
                    RoundStep::Propose
                } else {
                    step
                };
                (self.round, self.step) = (round, Some(step));
                self.locked = locked.filter(|_| !self.has(Fault::ResumesWithoutLock));
                self.valid = locked.filter(|_| !self.has(Fault::ResumesWithoutValidValue));
                if step == RoundStep::Propose {
                    self.outputs.push(Output::ScheduleTimeout { round, step });
                }
            }
            Input::Value { round, value } => {
                if (round, Some(RoundStep::Propose)) == (self.round, self.step) {
                    self.outputs.push(Output::Propose {
                        round,
                        value,
                        valid_round: None,
                    });
                }
            }
            Input::Proposal {
                round,
                value,
                valid_round,
            } => self.proposals.push((round, value, valid_round)),
            Input::Vote {
                kind,
                round,
                sender,
                value,
            } => {
                self.votes.insert((round, kind, value, sender));
            }
            Input::Timeout { round, step }
                if round == self.round || self.has(Fault::AcceptsOldTimeout) =>
            {
                match step {
                    RoundStep::Precommit => self.start_round(self.round + 1),
                    _ if self.step != Some(step) => {}
                    RoundStep::Propose => self.vote(VoteKind::Prevote, None),
                    RoundStep::Prevote => self.vote(VoteKind::Precommit, None),
                }
            }
            Input::Timeout { .. } => {}
        }
        while self.step.is_some_and(|step| self.apply_next_rule(step)) {}
        std::mem::take(&mut self.outputs)
    }

    /// Applies the first enabled rule. Returns `false` if there is none.
    fn apply_next_rule(&mut self, step: RoundStep) -> bool {
        if let Some((round, value)) = self.decision() {
            self.step = None;
            self.outputs.push(Output::Decide { round, value });
        } else if let Some(round) = self.later_round() {
            self.start_round(round);
        } else if step == RoundStep::Propose
            && let Some(value) = self.prevote()
        {
            self.vote(VoteKind::Prevote, value);
        } else if step > RoundStep::Propose
            && let Some(value) = self.new_polka()
        {
            let polka = Some((self.round, value));
            let keeps_lock = self.has(Fault::NeverLocks)
                || (self.has(Fault::RelockKeepsOldRound)
                    && self.locked.is_some_and(|(_, locked)| locked == value));
            if !keeps_lock
                && (step == RoundStep::Prevote || self.has(Fault::LocksAfterNilPrecommit))
            {
                self.locked = polka;
            }
            if step == RoundStep::Prevote {
                self.vote(VoteKind::Precommit, Some(value));
            }
            self.valid = polka;
        } else if step == RoundStep::Prevote
            && self.has_quorum(self.round, VoteKind::Prevote, None)
            && !self.has(Fault::IgnoresNilPolka)
        {
            self.locked = self.locked.filter(|_| !self.has(Fault::UnlocksOnNilPolka));
            self.vote(VoteKind::Precommit, None);
        } else if step == RoundStep::Prevote && self.needs_timer(VoteKind::Prevote) {
            self.set_timer(VoteKind::Prevote);
        } else if self.needs_timer(VoteKind::Precommit)
            && (step == RoundStep::Precommit || !self.has(Fault::PrecommitTimerNeedsOwnPrecommit))
        {
            self.set_timer(VoteKind::Precommit);
        } else {
            return false;
        }
        true
    }

    fn start_round(&mut self, round: u32) {
        let step = RoundStep::Propose;
        (self.round, self.step) = (round, Some(step));
        if !self.has(Fault::KeepsTimersAcrossRounds) {
            self.timers.clear();
        }
        self.outputs.push(Output::ScheduleTimeout { round, step });
        if self.params.local == Some(self.params.leader(round)) {
            let valid = self
                .valid
                .filter(|_| !self.has(Fault::LeaderIgnoresValidValue));
            self.outputs.push(match valid {
                Some((valid_round, value)) => Output::Propose {
                    round,
                    value,
                    valid_round: (!self.has(Fault::LeaderOmitsValidRound)).then_some(valid_round),
                },
                None => Output::GetValue { round },
            });
        }
    }

    /// Line 49.
    fn decision(&self) -> Option<(u32, Value)> {
        let kind = if self.has(Fault::DecidesOnPrevotes) {
            VoteKind::Prevote
        } else {
            VoteKind::Precommit
        };
        self.proposals
            .iter()
            .map(|&(round, value, _)| (round, value))
            .filter(|&(round, _)| {
                round == self.round || !self.has(Fault::DecidesOnlyInCurrentRound)
            })
            .find(|&(round, value)| self.has_quorum(round, kind, Some(value)))
    }

    /// Line 55.
    fn later_round(&self) -> Option<u32> {
        let rounds = self.votes.iter().rev().map(|&(round, ..)| round);
        rounds
            .take_while(|&round| round > self.round)
            .find(|&round| {
                let senders = self.senders(round, |_, _| true);
                let count = if self.has(Fault::SkipCountsVoterTwice) {
                    senders.count()
                } else {
                    senders.collect::<BTreeSet<_>>().len()
                };
                count >= self.params.skip_threshold
            })
    }

    /// Lines 22 to 33. Returns the value of the prevote, if one is due.
    fn prevote(&self) -> Option<Option<Value>> {
        let &(_, value, valid_round) =
            self.proposals
                .iter()
                .find(|&&(round, value, valid_round)| {
                    round == self.round
                        && valid_round.is_none_or(|earlier| {
                            self.has_quorum(earlier, VoteKind::Prevote, Some(value))
                                || self.has(Fault::TrustsValidRound)
                        })
                })?;
        let is_acceptable = self.locked.is_none_or(|(locked_round, locked_value)| {
            let is_unlocked = match self.fault {
                Some(Fault::NeverUnlocks) => false,
                Some(Fault::UnlocksForOlderPolka) => valid_round.is_some(),
                _ => Some(locked_round) <= valid_round,
            };
            is_unlocked || (locked_value == value && !self.has(Fault::RefusesLockedValue))
        });
        Some(is_acceptable.then_some(value))
    }

    /// Line 36.
    fn new_polka(&self) -> Option<Value> {
        let is_known = self.valid.is_some_and(|(round, _)| round == self.round);
        if is_known
            || (self.step == Some(RoundStep::Precommit) && self.has(Fault::IgnoresLatePolka))
        {
            return None;
        }
        self.proposals.iter().find_map(|&(round, value, _)| {
            (round == self.round && self.has_quorum(round, VoteKind::Prevote, Some(value)))
                .then_some(value)
        })
    }

    /// Lines 34 and 47.
    fn needs_timer(&self, kind: VoteKind) -> bool {
        let senders: BTreeSet<_> = self.senders(self.round, |other, _| other == kind).collect();
        !self.timers.contains(&kind) && senders.len() >= self.params.quorum
    }

    fn set_timer(&mut self, kind: VoteKind) {
        self.timers.insert(kind);
        self.outputs.push(Output::ScheduleTimeout {
            round: self.round,
            step: kind.into(),
        });
    }

    fn vote(&mut self, kind: VoteKind, value: Option<Value>) {
        self.step = Some(kind.into());
        self.outputs.push(Output::Vote {
            kind,
            round: self.round,
            value,
        });
    }

    fn has_quorum(&self, round: u32, kind: VoteKind, value: Option<Value>) -> bool {
        let senders = self.senders(round, |other, voted| (other, voted) == (kind, value));
        senders.count() >= self.params.quorum
    }

    /// Returns the sender of each vote in `round` whose type and value match.
    fn senders(
        &self,
        round: u32,
        matches: impl Fn(VoteKind, Option<Value>) -> bool,
    ) -> impl Iterator<Item = VoterIndex> {
        let first = |round| (round, VoteKind::Prevote, None, 0);
        self.votes
            .range(first(round)..first(round + 1))
            .filter(move |&&(_, kind, value, _)| matches(kind, value))
            .map(|&(.., sender)| sender)
    }

    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }
}
