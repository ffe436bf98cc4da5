//! Algorithm 1 of Buchman, Kwon and Milosevic, "The latest gossip on BFT consensus" (2018,
//! arXiv:1807.04938), for one height. Comments give the paper's line numbers.
//!
//! Each input is stored, and then the `upon` rules are evaluated over all stored messages until
//! none is enabled. The differences from the paper are (rule M-25):
//!
//! - `2f + 1` is the quorum, and `f + 1` the skip threshold, of [`ConsensusParams`].
//! - `valid(v)` always holds, because the caller drops proposals of invalid blocks.
//! - Only votes count towards skipping a round, and the proposer also sets the propose timer.
//! - After a restart, [`ConsensusInput::Resume`] takes the place of `StartRound(0)`.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::super::transaction::VoterIndex;

/// A step within a round, in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RoundStep {
    /// The voter waits for the leader's proposal.
    Propose,
    /// The voter has prevoted.
    Prevote,
    /// The voter has precommitted.
    Precommit,
}

/// The type of a consensus vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VoteKind {
    /// The first vote of a round. A quorum of prevotes for a value lets voters lock it.
    Prevote,
    /// The second vote of a round. A quorum of precommits for a value decides it.
    Precommit,
}

impl From<VoteKind> for RoundStep {
    fn from(kind: VoteKind) -> Self {
        match kind {
            VoteKind::Prevote => Self::Prevote,
            VoteKind::Precommit => Self::Precommit,
        }
    }
}

/// The voter set and thresholds of one height.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConsensusParams {
    /// The height of the block to decide.
    pub height: u64,
    /// The number of voters, at least 1.
    pub voters: usize,
    /// The number of matching votes that the paper writes as `2f + 1`.
    pub quorum: usize,
    /// The number of voters in a later round that the paper writes as `f + 1`.
    pub skip_threshold: usize,
    /// The local voter, or `None` for a bot that only follows the rounds.
    pub local: Option<VoterIndex>,
}

impl ConsensusParams {
    /// Returns the voter that proposes in `round` (M-24).
    #[must_use]
    pub fn leader(&self, round: u32) -> VoterIndex {
        let turn = u128::from(self.height) + u128::from(round);
        (turn % self.voters as u128) as VoterIndex
    }
}

/// An input of [`Tendermint`], which decides on values of type `V`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConsensusInput<V> {
    /// Starts round 0. Messages that arrive earlier are only stored.
    Start,
    /// Starts at the last message that the local voter signed before a restart (M-32).
    Resume {
        /// The round of that message.
        round: u32,
        /// The step of that message.
        step: RoundStep,
        /// The round and value of the voter's last precommit that was not for nil.
        locked: Option<(u32, V)>,
    },
    /// The response to [`ConsensusOutput::GetValue`].
    Value {
        /// The round for which the value was requested.
        round: u32,
        /// The value to propose.
        value: V,
    },
    /// A proposal of a valid value, from the leader of its round.
    Proposal {
        /// The round of the proposal.
        round: u32,
        /// The proposed value.
        value: V,
        /// An earlier round in which a quorum prevoted for the value, or `None` for the paper's −1.
        valid_round: Option<u32>,
    },
    /// A vote of a voter, including the local one.
    Vote {
        /// The type of the vote.
        kind: VoteKind,
        /// The round of the vote.
        round: u32,
        /// The voter that voted.
        sender: VoterIndex,
        /// The value that was voted for, or `None` for nil.
        value: Option<V>,
    },
    /// The expiry of a timer that [`ConsensusOutput::ScheduleTimeout`] requested.
    Timeout {
        /// The round of the timer.
        round: u32,
        /// The step of the timer.
        step: RoundStep,
    },
}

/// An output of [`Tendermint`]. The caller signs proposals and votes, logs them, sends them to all
/// voters and passes them back as inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConsensusOutput<V> {
    /// The local voter leads this round and needs a [`ConsensusInput::Value`].
    GetValue {
        /// The round in which the value is to be proposed.
        round: u32,
    },
    /// Broadcast a proposal.
    Propose {
        /// The current round.
        round: u32,
        /// The value to propose.
        value: V,
        /// The latest round in which the local voter saw a quorum prevote for the value.
        valid_round: Option<u32>,
    },
    /// Broadcast a vote.
    Vote {
        /// The type of the vote.
        kind: VoteKind,
        /// The current round.
        round: u32,
        /// The value to vote for, or `None` for nil.
        value: Option<V>,
    },
    /// Set a timer, and report its expiry with [`ConsensusInput::Timeout`].
    ScheduleTimeout {
        /// The current round.
        round: u32,
        /// The step whose timeout applies.
        step: RoundStep,
    },
    /// The height is decided. No further outputs follow.
    Decide {
        /// The round in which a quorum precommitted, which need not be the current one.
        round: u32,
        /// The decided value.
        value: V,
    },
}

/// The messages of one round.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RoundLog<V> {
    /// The proposed values with their valid rounds, in order of arrival.
    proposals: Vec<(V, Option<u32>)>,
    /// The voters that cast each distinct vote.
    votes: BTreeMap<(VoteKind, Option<V>), BTreeSet<VoterIndex>>,
}

/// The state of one voter at one height of Tendermint consensus.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tendermint<V> {
    params: ConsensusParams,
    /// `round_p`.
    round: u32,
    /// `step_p`, or `None` before the start.
    step: Option<RoundStep>,
    /// `lockedRound_p` and `lockedValue_p`.
    locked: Option<(u32, V)>,
    /// `validRound_p` and `validValue_p`.
    valid: Option<(u32, V)>,
    /// `decision_p[h_p]`.
    decision: Option<V>,
    /// The vote timers of the current round that have been requested, for the rules that apply only
    /// "for the first time".
    scheduled: BTreeSet<VoteKind>,
    log: BTreeMap<u32, RoundLog<V>>,
}

impl<V: Copy + Ord> Tendermint<V> {
    /// Creates the initial state of a height (lines 1 to 9).
    #[must_use]
    pub const fn new(params: ConsensusParams) -> Self {
        Self {
            params,
            round: 0,
            step: None,
            locked: None,
            valid: None,
            decision: None,
            scheduled: BTreeSet::new(),
            log: BTreeMap::new(),
        }
    }

    /// Returns the current round.
    #[must_use]
    pub const fn round(&self) -> u32 {
        self.round
    }

    /// Returns the current step, or `None` if the height has not been started.
    #[must_use]
    pub const fn step(&self) -> Option<RoundStep> {
        self.step
    }

    /// Returns the decided value, or `None` if the height is still open.
    #[must_use]
    pub const fn decision(&self) -> Option<V> {
        self.decision
    }

    /// Processes one input and returns the resulting outputs in order.
    pub fn handle(&mut self, input: ConsensusInput<V>) -> Vec<ConsensusOutput<V>> {
        let mut out = Vec::new();
        if self.decision.is_some() {
            return out;
        }

        // Store the message, or perform the step that the input triggers directly.
        match input {
            // A height is started only once.
            ConsensusInput::Start | ConsensusInput::Resume { .. } if self.step.is_some() => {}
            // Line 10
            ConsensusInput::Start => self.start_round(0, &mut out),
            ConsensusInput::Resume {
                round,
                step,
                locked,
            } => {
                self.round = round;
                self.step = Some(step);
                self.locked = locked;
                // M-32.2: line 36 sets the valid value whenever it locks, so the lock is the latest
                // valid value that is known from before the restart.
                self.valid = locked;

                // The timers of the other steps are set by the `upon` rules below.
                if step == RoundStep::Propose {
                    out.push(ConsensusOutput::ScheduleTimeout { round, step });
                }
            }
            // Lines 18 and 19. The caller supplies the value later than it was asked for, so the
            // step may be over by now.
            ConsensusInput::Value { round, value } => {
                if self.is_at(round, RoundStep::Propose) {
                    out.push(ConsensusOutput::Propose {
                        round,
                        value,
                        valid_round: None,
                    });
                }
            }
            ConsensusInput::Proposal {
                round,
                value,
                valid_round,
            } => {
                let proposals = &mut self.round_log(round).proposals;
                if !proposals.contains(&(value, valid_round)) {
                    proposals.push((value, valid_round));
                }
            }
            ConsensusInput::Vote {
                kind,
                round,
                sender,
                value,
            } => {
                self.round_log(round)
                    .votes
                    .entry((kind, value))
                    .or_default()
                    .insert(sender);
            }
            ConsensusInput::Timeout { round, step } => self.on_timeout(round, step, &mut out),
        }

        // One rule can enable another, so they are applied until none is enabled. Before the start
        // there is no step, and messages are only stored.
        while self.step.is_some() && self.decision.is_none() && self.apply_next_rule(&mut out) {}
        out
    }

    /// Applies the first enabled `upon` rule. Returns `false` if there is none.
    fn apply_next_rule(&mut self, out: &mut Vec<ConsensusOutput<V>>) -> bool {
        self.upon_precommit_quorum(out)
            || self.upon_later_round(out)
            || self.upon_proposal(out)
            || self.upon_prevote_quorum(out)
            || self.upon_nil_prevote_quorum(out)
            || self.upon_any_quorum(VoteKind::Prevote, out)
            || self.upon_any_quorum(VoteKind::Precommit, out)
    }

    /// Lines 11 to 21: `StartRound(round)`.
    fn start_round(&mut self, round: u32, out: &mut Vec<ConsensusOutput<V>>) {
        self.round = round;
        self.step = Some(RoundStep::Propose);
        self.scheduled.clear();
        out.push(ConsensusOutput::ScheduleTimeout {
            round,
            step: RoundStep::Propose,
        });

        if self.params.local == Some(self.params.leader(round)) {
            out.push(match self.valid {
                Some((valid_round, value)) => ConsensusOutput::Propose {
                    round,
                    value,
                    valid_round: Some(valid_round),
                },
                None => ConsensusOutput::GetValue { round },
            });
        }
    }

    /// Prevotes on the leader's proposal: lines 22 to 27 for a new value, and lines 28 to 33 for a
    /// value that is proposed again.
    fn upon_proposal(&mut self, out: &mut Vec<ConsensusOutput<V>>) -> bool {
        if self.step != Some(RoundStep::Propose) {
            return false;
        }

        // A proposal that names a valid round counts only with a quorum of prevotes from that
        // round.
        let is_justified = |&(value, valid_round): &(V, Option<u32>)| {
            valid_round.is_none_or(|earlier| {
                earlier < self.round && self.has_quorum(earlier, VoteKind::Prevote, Some(value))
            })
        };
        let Some((value, valid_round)) = self.proposals(self.round).find(is_justified) else {
            return false;
        };

        // Lines 23 and 29: a locked voter prevotes another value only if that has had a quorum of
        // prevotes since the lock. `None` is less than every round, like the paper's −1.
        let is_acceptable = self.locked.is_none_or(|(locked_round, locked_value)| {
            Some(locked_round) <= valid_round || locked_value == value
        });
        self.vote(VoteKind::Prevote, is_acceptable.then_some(value), out);
        true
    }

    /// Sets the timer of a step once a quorum has voted, even if for different values: lines 34 and
    /// 35 for prevotes, and lines 47 and 48 for precommits.
    fn upon_any_quorum(&mut self, kind: VoteKind, out: &mut Vec<ConsensusOutput<V>>) -> bool {
        let is_at_step = kind == VoteKind::Precommit || self.step == Some(RoundStep::Prevote);
        let is_enabled = is_at_step
            && !self.scheduled.contains(&kind)
            && self.count_senders(self.round, |other| other == kind) >= self.params.quorum;
        if is_enabled {
            self.scheduled.insert(kind);
            out.push(ConsensusOutput::ScheduleTimeout {
                round: self.round,
                step: kind.into(),
            });
        }
        is_enabled
    }

    /// Lines 36 to 43: once a quorum has prevoted the proposal, locks and precommits it. A voter
    /// that has already precommitted only notes it as the value to propose in later rounds.
    fn upon_prevote_quorum(&mut self, out: &mut Vec<ConsensusOutput<V>>) -> bool {
        // This rule sets `valid` to the current round, which records that it has been applied.
        let is_first_time = self
            .valid
            .is_none_or(|(valid_round, _)| valid_round < self.round);
        if self.step < Some(RoundStep::Prevote) || !is_first_time {
            return false;
        }
        let Some(value) = self.proposal_with_quorum(self.round, VoteKind::Prevote) else {
            return false;
        };

        if self.step == Some(RoundStep::Prevote) {
            self.locked = Some((self.round, value));
            self.vote(VoteKind::Precommit, Some(value), out);
        }
        self.valid = Some((self.round, value));
        true
    }

    /// Lines 44 to 46: precommits nil once a quorum has prevoted nil.
    fn upon_nil_prevote_quorum(&mut self, out: &mut Vec<ConsensusOutput<V>>) -> bool {
        let is_enabled = self.step == Some(RoundStep::Prevote)
            && self.has_quorum(self.round, VoteKind::Prevote, None);
        if is_enabled {
            self.vote(VoteKind::Precommit, None, out);
        }
        is_enabled
    }

    /// Lines 49 to 54: decides a proposed value that a quorum has precommitted, in any one round.
    fn upon_precommit_quorum(&mut self, out: &mut Vec<ConsensusOutput<V>>) -> bool {
        let decided = self.log.keys().find_map(|&round| {
            let value = self.proposal_with_quorum(round, VoteKind::Precommit)?;
            Some((round, value))
        });
        if let Some((round, value)) = decided {
            self.decision = Some(value);
            out.push(ConsensusOutput::Decide { round, value });
        }
        decided.is_some()
    }

    /// Lines 55 and 56: skips to the highest later round in which enough voters have voted.
    fn upon_later_round(&mut self, out: &mut Vec<ConsensusOutput<V>>) -> bool {
        let later = self
            .log
            .keys()
            .rev()
            .copied()
            .take_while(|&round| round > self.round)
            .find(|&round| self.count_senders(round, |_| true) >= self.params.skip_threshold);
        if let Some(round) = later {
            self.start_round(round, out);
        }
        later.is_some()
    }

    /// Lines 57 to 67: `OnTimeoutPropose`, `OnTimeoutPrevote` and `OnTimeoutPrecommit`.
    fn on_timeout(&mut self, round: u32, step: RoundStep, out: &mut Vec<ConsensusOutput<V>>) {
        match step {
            RoundStep::Propose if self.is_at(round, step) => {
                self.vote(VoteKind::Prevote, None, out)
            }
            RoundStep::Prevote if self.is_at(round, step) => {
                self.vote(VoteKind::Precommit, None, out)
            }
            RoundStep::Precommit if round == self.round && self.step.is_some() => {
                if let Some(next) = round.checked_add(1) {
                    self.start_round(next, out);
                }
            }
            _ => {}
        }
    }

    /// Broadcasts a vote in the current round, and moves to the step of that vote.
    fn vote(&mut self, kind: VoteKind, value: Option<V>, out: &mut Vec<ConsensusOutput<V>>) {
        self.step = Some(kind.into());
        out.push(ConsensusOutput::Vote {
            kind,
            round: self.round,
            value,
        });
    }

    fn is_at(&self, round: u32, step: RoundStep) -> bool {
        self.round == round && self.step == Some(step)
    }

    fn round_log(&mut self, round: u32) -> &mut RoundLog<V> {
        let empty = || RoundLog {
            proposals: Vec::new(),
            votes: BTreeMap::new(),
        };
        self.log.entry(round).or_insert_with(empty)
    }

    fn proposals(&self, round: u32) -> impl Iterator<Item = (V, Option<u32>)> {
        self.log
            .get(&round)
            .into_iter()
            .flat_map(|log| log.proposals.iter().copied())
    }

    /// Returns a value that was proposed in `round` and has a quorum of votes of `kind` there.
    fn proposal_with_quorum(&self, round: u32, kind: VoteKind) -> Option<V> {
        self.proposals(round)
            .map(|(value, _)| value)
            .find(|&value| self.has_quorum(round, kind, Some(value)))
    }

    fn has_quorum(&self, round: u32, kind: VoteKind, value: Option<V>) -> bool {
        let senders = self
            .log
            .get(&round)
            .and_then(|log| log.votes.get(&(kind, value)));
        senders.is_some_and(|senders| senders.len() >= self.params.quorum)
    }

    /// Counts the distinct voters that cast a vote of a matching kind in `round`.
    fn count_senders(&self, round: u32, matches: impl Fn(VoteKind) -> bool) -> usize {
        let votes = self.log.get(&round).into_iter().flat_map(|log| &log.votes);
        let senders = votes
            .filter(|((kind, _), _)| matches(*kind))
            .flat_map(|(_, senders)| senders);
        senders.collect::<BTreeSet<_>>().len()
    }
}
