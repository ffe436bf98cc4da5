//! Malachite, an independent implementation of Tendermint, behind the interface of our core.

use std::collections::VecDeque;
use std::fmt;

use arc_malachitebft_core_driver as driver;
use arc_malachitebft_core_state_machine::state::Step;
use arc_malachitebft_core_types::{
    self as types, NilOrVal, Round, SignedExtension, SignedMessage, ThresholdParam,
    ThresholdParams, Timeout, TimeoutKind, Validity, VoteType,
};
use interbot::internal::protocol::membership::consensus::{ConsensusParams, RoundStep, VoteKind};

use super::{Input, Output, Value};

/// Malachite's state of one voter at one height.
pub(super) struct Malachite {
    params: ConsensusParams,
    driver: driver::Driver<Context>,
}

impl Malachite {
    pub(super) fn new(params: ConsensusParams) -> Self {
        let voters = params.voters as u64;
        // Malachite requires strictly more than the given fraction.
        let at_least = |count: usize| ThresholdParam::new(count as u64 - 1, voters);
        let thresholds = ThresholdParams {
            quorum: at_least(params.quorum),
            honest: at_least(params.skip_threshold),
        };
        let local = Number(params.local.expect("the bot is a voter").into());
        let set = Voters((0..voters).map(Number).collect());
        let driver = driver::Driver::new(Context, Number(params.height), set, local, thresholds);
        Self { params, driver }
    }

    /// Returns the current round and step, or `None` after the decision.
    pub(super) fn position(&self) -> Option<(u32, RoundStep)> {
        let step = match self.driver.step() {
            Step::Propose => RoundStep::Propose,
            Step::Prevote => RoundStep::Prevote,
            Step::Precommit => RoundStep::Precommit,
            Step::Unstarted | Step::Commit => return None,
        };
        Some((number(self.driver.round()), step))
    }

    /// Returns `lockedRound`.
    pub(super) fn locked_round(&self) -> Option<u32> {
        Some(number(self.driver.round_state().locked.as_ref()?.round))
    }

    /// Returns `validRound`.
    pub(super) fn valid_round(&self) -> Option<u32> {
        Some(number(self.driver.valid_value()?.round))
    }

    /// Processes any input except [`Input::Resume`].
    pub(super) fn handle(&mut self, input: Input) -> Vec<Output> {
        let mut inputs = VecDeque::from([self.translate(input)]);
        let mut outputs = Vec::new();
        while let Some(input) = inputs.pop_front() {
            for output in self.driver.process(input).expect("the input is valid") {
                let output = match output {
                    driver::Output::NewRound(_, round) => {
                        inputs.push_back(self.new_round(number(round)));
                        continue;
                    }
                    driver::Output::GetValue(_, round, _) => Output::GetValue {
                        round: number(round),
                    },
                    driver::Output::Propose(proposal) => {
                        // Unlike the paper and Malachite, M-25 also sets the timer of a leader that
                        // proposes its valid value.
                        let (round, valid_round) =
                            (number(proposal.round), proposal.valid_round.as_u32());
                        if valid_round.is_some() {
                            outputs.push(Output::ScheduleTimeout {
                                round,
                                step: RoundStep::Propose,
                            });
                        }
                        Output::Propose {
                            round,
                            value: value(proposal.value),
                            valid_round,
                        }
                    }
                    driver::Output::Vote(vote) => Output::Vote {
                        kind: match vote.kind {
                            VoteType::Prevote => VoteKind::Prevote,
                            VoteType::Precommit => VoteKind::Precommit,
                        },
                        round: number(vote.round),
                        value: match vote.value {
                            NilOrVal::Nil => None,
                            NilOrVal::Val(id) => Some(value(id)),
                        },
                    },
                    driver::Output::ScheduleTimeout(Timeout { kind, round }) => {
                        Output::ScheduleTimeout {
                            round: number(round),
                            step: match kind {
                                TimeoutKind::Propose => RoundStep::Propose,
                                TimeoutKind::Prevote => RoundStep::Prevote,
                                TimeoutKind::Precommit => RoundStep::Precommit,
                                other => panic!("unexpected timer {other:?}"),
                            },
                        }
                    }
                    driver::Output::Decide(_, proposal) => Output::Decide {
                        round: number(proposal.round),
                        value: value(proposal.value),
                    },
                };
                outputs.push(output);
            }
        }
        outputs
    }

    fn translate(&self, input: Input) -> driver::Input<Context> {
        let height = Number(self.params.height);
        match input {
            Input::Start => self.new_round(0),
            Input::Resume { .. } => panic!("Malachite cannot resume"),
            Input::Value { round, value } => {
                driver::Input::ProposeValue(round.into(), Number(value.into()))
            }
            Input::Proposal {
                round,
                value,
                valid_round,
            } => {
                let proposal = Proposal {
                    height,
                    round: round.into(),
                    value: Number(value.into()),
                    valid_round: valid_round.into(),
                    sender: self.leader(round),
                };
                driver::Input::Proposal(SignedMessage::new(proposal, ()), Validity::Valid)
            }
            Input::Vote {
                kind,
                round,
                sender,
                value,
            } => {
                let vote = Vote {
                    height,
                    round: round.into(),
                    kind: match kind {
                        VoteKind::Prevote => VoteType::Prevote,
                        VoteKind::Precommit => VoteType::Precommit,
                    },
                    value: value.map_or(NilOrVal::Nil, |value| NilOrVal::Val(Number(value.into()))),
                    sender: Number(sender.into()),
                };
                driver::Input::Vote(SignedMessage::new(vote, ()))
            }
            Input::Timeout { round, step } => driver::Input::TimeoutElapsed(match step {
                RoundStep::Propose => Timeout::propose(round.into()),
                RoundStep::Prevote => Timeout::prevote(round.into()),
                RoundStep::Precommit => Timeout::precommit(round.into()),
            }),
        }
    }

    fn new_round(&self, round: u32) -> driver::Input<Context> {
        driver::Input::NewRound(Number(self.params.height), round.into(), self.leader(round))
    }

    fn leader(&self, round: u32) -> Number {
        let (set, height) = (self.driver.validator_set(), self.driver.height());
        *types::Context::select_proposer(&Context, set, height, round.into())
    }
}

fn number(round: Round) -> u32 {
    round.as_u32().expect("the round is not nil")
}

fn value(number: Number) -> Value {
    Value::try_from(number.0).expect("the value comes from an input")
}

// The remainder defines the types that Malachite is generic over.

/// Malachite's context, and its signing scheme without signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Context;

/// A height, a value or a voter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Number(u64);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Voters(Vec<Number>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Proposal {
    height: Number,
    round: Round,
    value: Number,
    valid_round: Round,
    sender: Number,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Vote {
    height: Number,
    round: Round,
    kind: VoteType,
    value: NilOrVal<Number>,
    sender: Number,
}

impl types::Context for Context {
    type Address = Number;
    type Height = Number;
    type ProposalPart = Self;
    type Proposal = Proposal;
    type Validator = Number;
    type ValidatorSet = Voters;
    type Timeouts = types::LinearTimeouts;
    type Value = Number;
    type Vote = Vote;
    type Extension = ();
    type SigningScheme = Self;

    fn select_proposer<'a>(&self, set: &'a Voters, height: Number, round: Round) -> &'a Number {
        &set.0[(height.0 as usize + number(round) as usize) % set.0.len()]
    }

    fn new_proposal(
        &self,
        height: Number,
        round: Round,
        value: Number,
        valid_round: Round,
        sender: Number,
    ) -> Proposal {
        Proposal {
            height,
            round,
            value,
            valid_round,
            sender,
        }
    }

    fn new_prevote(
        &self,
        height: Number,
        round: Round,
        value: NilOrVal<Number>,
        sender: Number,
    ) -> Vote {
        Vote {
            height,
            round,
            kind: VoteType::Prevote,
            value,
            sender,
        }
    }

    fn new_precommit(
        &self,
        height: Number,
        round: Round,
        value: NilOrVal<Number>,
        sender: Number,
    ) -> Vote {
        Vote {
            kind: VoteType::Precommit,
            ..self.new_prevote(height, round, value, sender)
        }
    }
}

impl types::ProposalPart<Self> for Context {
    fn is_first(&self) -> bool {
        true
    }

    fn is_last(&self) -> bool {
        true
    }
}

impl types::SigningScheme for Context {
    type DecodingError = std::convert::Infallible;
    type Signature = ();
    type PublicKey = ();
    type PrivateKey = ();

    fn decode_signature(_: &[u8]) -> Result<(), Self::DecodingError> {
        Ok(())
    }

    fn encode_signature((): &()) -> Vec<u8> {
        Vec::new()
    }

    fn decode_public_key(_: &[u8]) -> Result<(), Self::DecodingError> {
        Ok(())
    }

    fn encode_public_key((): &()) -> Vec<u8> {
        Vec::new()
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl types::Address for Number {}

impl types::Height for Number {
    const ZERO: Self = Self(0);
    const INITIAL: Self = Self(1);

    fn increment_by(&self, n: u64) -> Self {
        Self(self.0 + n)
    }

    fn decrement_by(&self, n: u64) -> Option<Self> {
        self.0.checked_sub(n).map(Self)
    }

    fn as_u64(&self) -> u64 {
        self.0
    }
}

impl types::Value for Number {
    type Id = Self;

    fn id(&self) -> Self {
        *self
    }
}

impl types::Validator<Context> for Number {
    fn address(&self) -> &Self {
        self
    }

    fn public_key(&self) -> &() {
        &()
    }

    fn voting_power(&self) -> u64 {
        1
    }
}

impl types::ValidatorSet<Context> for Voters {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn total_voting_power(&self) -> u64 {
        self.0.len() as u64
    }

    fn get_by_address(&self, address: &Number) -> Option<&Number> {
        self.0.get(address.0 as usize)
    }

    fn get_by_index(&self, index: usize) -> Option<&Number> {
        self.0.get(index)
    }
}

impl types::Proposal<Context> for Proposal {
    fn height(&self) -> Number {
        self.height
    }

    fn round(&self) -> Round {
        self.round
    }

    fn value(&self) -> &Number {
        &self.value
    }

    fn take_value(self) -> Number {
        self.value
    }

    fn pol_round(&self) -> Round {
        self.valid_round
    }

    fn validator_address(&self) -> &Number {
        &self.sender
    }
}

impl types::Vote<Context> for Vote {
    fn height(&self) -> Number {
        self.height
    }

    fn round(&self) -> Round {
        self.round
    }

    fn value(&self) -> &NilOrVal<Number> {
        &self.value
    }

    fn take_value(self) -> NilOrVal<Number> {
        self.value
    }

    fn vote_type(&self) -> VoteType {
        self.kind
    }

    fn validator_address(&self) -> &Number {
        &self.sender
    }

    fn extension(&self) -> Option<&SignedExtension<Context>> {
        None
    }

    fn take_extension(&mut self) -> Option<SignedExtension<Context>> {
        None
    }

    fn extend(self, _: SignedExtension<Context>) -> Self {
        self
    }
}
