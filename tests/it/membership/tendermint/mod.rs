//! Tests of the Tendermint core alone, without signatures or blocks (rules M-24, M-25 and M-32).
//!
//! Each check also runs on [mutants](mutant) of the algorithm, to show that it can fail.

mod lockstep;
mod malachite;
mod model_check;
mod mutant;

use interbot::internal::protocol::membership::consensus::{
    ConsensusInput, ConsensusOutput, ConsensusParams, Tendermint,
};
use interbot::membership::Rules;

use mutant::{Fault, Mutant};

/// Stands for the id of a block.
type Value = u8;
type Input = ConsensusInput<Value>;
type Output = ConsensusOutput<Value>;

/// Selects the implementation that a check examines.
#[derive(Clone, Copy, Debug)]
enum Subject {
    Production,
    Mutant(Option<Fault>),
}

/// One voter's state in the implementation under test.
enum Core {
    Production(Tendermint<Value>),
    Mutant(Mutant),
}

impl Core {
    fn new(subject: Subject, params: ConsensusParams) -> Self {
        match subject {
            Subject::Production => Self::Production(Tendermint::new(params)),
            Subject::Mutant(fault) => Self::Mutant(Mutant::new(params, fault)),
        }
    }

    fn handle(&mut self, input: Input) -> Vec<Output> {
        match self {
            Self::Production(core) => core.handle(input),
            Self::Mutant(core) => core.handle(input),
        }
    }
}

/// Returns the parameters of voter 0 among `voters`, which `rules` determine (M-5, M-25).
fn params(rules: &Rules, voters: usize, height: u64) -> ConsensusParams {
    let thresholds = rules.thresholds(voters);
    ConsensusParams {
        height,
        voters,
        quorum: thresholds.quorum,
        skip_threshold: (thresholds.max_faulty + 1).max(2).min(thresholds.quorum),
        local: Some(0),
    }
}
