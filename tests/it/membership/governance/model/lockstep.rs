//! Runs the library's `execute` alongside the reference implementation, and panics at the first
//! difference.

use std::collections::BTreeMap;

use interbot::protocol::membership::{
    self as library, BlockBody, BlockId, Choice, Departure, MemberRole, MembershipState,
    ProposalHash, ProposalId, Rules,
};

use super::super::chain::{self, CUTOFF, key};
use super::keys::{KEY_COUNT, Keys};
use super::state::{Body, Change, Id, Observation, Operation, State, Transaction};

/// The number of transactions that are executed again as a single block.
const BATCH_LEN: usize = 6;

/// The start of the panic message that reports a difference.
pub(super) const DIVERGED: &str = "model and library diverged";

/// The library's state, and the real values of the model's branches and hashes.
#[derive(Clone)]
pub(super) struct Lockstep {
    seed: u64,
    state: MembershipState,
    branches: Vec<BlockId>,
    hashes: BTreeMap<u64, ProposalHash>,
    /// The latest transactions, and the state before them.
    batch: Vec<library::Transaction>,
    batch_parent: MembershipState,
}

impl Lockstep {
    /// Starts from a genesis. `seed` is used only in panic messages.
    pub(super) fn new(seed: u64, founders: usize, rules: Rules) -> Self {
        let state = MembershipState::from_genesis(&chain::genesis(founders, rules));
        Self {
            seed,
            branches: vec![state.branch()],
            hashes: BTreeMap::new(),
            batch: Vec::new(),
            batch_parent: state.clone(),
            state,
        }
    }

    /// Checks that the library accepts `transaction` exactly if `is_valid`.
    pub(super) fn compare_validity(&self, transaction: &Transaction, is_valid: bool) {
        let body = BlockBody::Transactions(vec![self.translate(transaction)]);
        let result = chain::execute(&self.state, body).map(drop);
        let seed = self.seed;
        assert_eq!(
            result.is_ok(),
            is_valid,
            "{DIVERGED}, seed {seed}: {transaction:?}: {result:?}"
        );
    }

    /// Executes `transaction`, and checks that the result equals the state of the `model`.
    pub(super) fn execute(&mut self, transaction: &Transaction, hash: u64, model: &State) {
        let transaction = self.translate(transaction);
        if let library::Transaction::Signed(signed) = &transaction {
            self.hashes.insert(hash, signed.hash(self.state.branch()));
        }
        self.batch.push(transaction.clone());
        self.advance(BlockBody::Transactions(vec![transaction]), model);
        // M-21: it makes no difference how transactions are divided into blocks.
        if self.batch.len() == BATCH_LEN {
            self.state = self.batch_parent.clone();
            let batch = std::mem::take(&mut self.batch);
            self.advance(BlockBody::Transactions(batch), model);
            self.batch_parent = self.state.clone();
        }
    }

    /// Executes a recovery block, and checks that the result equals the state of the `model`.
    pub(super) fn recover(&mut self, voters: Keys, model: &State) {
        self.advance(BlockBody::Recover(voters.iter().map(key).collect()), model);
        self.branches.push(self.state.branch());
        self.batch.clear();
        self.batch_parent = self.state.clone();
    }

    fn advance(&mut self, body: BlockBody, model: &State) {
        let context = format!("{DIVERGED}, seed {}", self.seed);
        self.state = chain::execute(&self.state, body).expect(&context).0;
        let state = &self.state;

        assert_eq!(*state.rules(), model.rules, "{context}");
        let thresholds = state.thresholds();
        assert_eq!(
            (thresholds.max_faulty, thresholds.quorum, thresholds.min_yes),
            (
                model.max_faulty(),
                model.quorum(),
                model.minimum(model.voters)
            ),
            "{context}"
        );
        assert!(
            state
                .validators()
                .iter()
                .copied()
                .eq(model.validators.iter().map(key)),
            "{context}"
        );
        for index in 0..KEY_COUNT {
            let (actual, expected) = (state.member(&key(index)), model.records[index]);
            // `voter_since` has a meaning only for voters.
            let since = |number| model.voters.contains(index).then_some(number);
            assert_eq!(
                actual.map(|member| (member.status, member.stamp, since(member.voter_since))),
                expected.map(|member| (member.status, member.stamp, since(member.voter_since))),
                "{context}, member {index}"
            );
        }

        assert_eq!(
            state.proposal_slots().count(),
            model.proposals.len(),
            "{context}"
        );
        for (actual, expected) in state.proposal_slots().zip(model.proposals.values()) {
            assert_eq!(
                (actual.id, actual.author, &actual.change, actual.is_void),
                (
                    self.id(expected.id),
                    key(expected.author),
                    &change(expected.change),
                    expected.is_void
                ),
                "{context}"
            );
            let votes = actual
                .votes
                .iter()
                .map(|(voter, vote)| (*voter, vote.choice == Choice::Yes, vote.revision));
            let expected_votes = (expected.yes | expected.no).iter().map(|voter| {
                (
                    key(voter),
                    expected.yes.contains(voter),
                    expected.revisions[voter],
                )
            });
            assert!(
                votes.eq(expected_votes),
                "{context}: {actual:?}, {expected:?}"
            );
        }
    }

    /// Translates a proposal id. A hash that a rollback has discarded becomes zero.
    fn id(&self, Id { number, hash }: Id) -> ProposalId {
        let hash = self
            .hashes
            .get(&hash)
            .copied()
            .unwrap_or(ProposalHash([0; 32]));
        ProposalId { number, hash }
    }

    fn translate(&self, transaction: &Transaction) -> library::Transaction {
        let branch = self.branches[transaction.branch];
        match transaction.body {
            Body::Signed(author, operation) => {
                chain::sign(branch, author, self.operation(operation))
            }
            Body::Attested(signers, observation) => {
                let observation = match observation {
                    Observation::PeriodOver(id) => library::Observation::PeriodOver(self.id(id)),
                    Observation::Absent(subject, stamp) => library::Observation::Absent {
                        key: key(subject),
                        stamp,
                    },
                };
                let message = observation.signed_bytes(branch);
                let validators = signers
                    .iter()
                    .filter(|signer| self.state.validator_index(&key(*signer)).is_some());
                let quorum = validators.take(self.state.thresholds().quorum);
                let signatures = chain::signatures(&self.state, quorum, &message);
                library::Transaction::Attested {
                    observation,
                    signatures,
                }
            }
        }
    }

    fn operation(&self, operation: Operation) -> library::Operation {
        match operation {
            Operation::Propose(stamp, proposed) => library::Operation::Propose {
                stamp,
                change: change(proposed),
                reason: String::new(),
            },
            Operation::Vote(id, choice, revision) => library::Operation::Vote {
                proposal: self.id(id),
                choice,
                revision,
            },
            Operation::Withdraw(id) => library::Operation::Withdraw {
                proposal: self.id(id),
            },
            Operation::Resign(stamp) => library::Operation::Leave {
                stamp,
                departure: Departure::Resign,
            },
            Operation::Exit(stamp) => library::Operation::Leave {
                stamp,
                departure: Departure::Exit { cutoff: CUTOFF },
            },
            Operation::Activate(stamp) => library::Operation::Activate { stamp },
        }
    }
}

fn change(change: Change) -> library::Change {
    match change {
        Change::MakeLearner(subject) => chain::set_role(subject, MemberRole::Learner),
        Change::MakeVoter(subject) => chain::set_role(subject, MemberRole::Voter),
        Change::Remove(subject) => chain::remove(subject),
        Change::Amend(rules) => library::Change::Amend(rules),
    }
}
