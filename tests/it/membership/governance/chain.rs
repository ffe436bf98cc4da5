//! A ledger that a test extends by hand. Bots are referred to by their index in key order.

use std::sync::LazyLock;

use interbot::crypto::Signer;
use interbot::internal::protocol::membership::consensus::Statement;
use interbot::internal::protocol::membership::{
    Attestation, Block, BlockBody, Certificate, CommittedBlock, MembershipEvent, Operation,
    QuorumSignatures, Recovery, SignedOperation, Transaction, governance,
};
use interbot::membership::{
    BlockId, Change, Choice, Departure, Genesis, GenesisDraft, InvalidBlock, InvalidTransaction,
    Ledger, MemberRecord, MemberRole, MemberStatus, MembershipState, ProposalId, ProposalOutcome,
    Rules,
};
use interbot::sim::InsecureCrypto;
use interbot::{BotId, Identity, UnixMillis};

/// The cutoff of the removals and exits that this module makes.
pub(super) const CUTOFF: UnixMillis = UnixMillis(1_000);

/// The test bots in key order. There are a few more than a community can have voters.
static BOTS: LazyLock<Vec<(BotId, Box<dyn Signer>)>> = LazyLock::new(|| {
    let identities = (0..104).map(|seed| Identity::from_seed([seed; 32]));
    let mut bots: Vec<_> = identities
        .map(|bot| (bot.id(), bot.signer(&InsecureCrypto)))
        .collect();
    bots.sort_by_key(|(key, _)| *key);
    bots
});

pub(super) fn key(bot: usize) -> BotId {
    BOTS[bot].0
}

pub(super) fn signer(bot: usize) -> &'static dyn Signer {
    &*BOTS[bot].1
}

pub(super) fn index(key: &BotId) -> usize {
    BOTS.binary_search_by_key(key, |(key, _)| *key)
        .expect("the key is a test bot's")
}

/// Returns 32 bytes that are not a valid key: the neutral element of the curve.
pub(super) fn weak_key() -> BotId {
    BotId::from_bytes_unchecked(std::array::from_fn(|index| u8::from(index == 0)))
}

/// Returns the default rules after `edit` has been applied.
pub(super) fn rules_with(edit: impl FnOnce(&mut Rules)) -> Rules {
    let mut rules = Rules::default();
    edit(&mut rules);
    rules
}

/// Returns the genesis of a community that the first `founders` bots have created.
pub(super) fn genesis(founders: usize, rules: Rules) -> Genesis {
    let names = (0..founders).map(|bot| (key(bot), "founder"));
    let draft = GenesisDraft::new(rules, [1; 16], "test", names).expect("the draft is valid");
    let signatures: Vec<_> = (0..founders)
        .map(|bot| (key(bot), draft.sign(signer(bot))))
        .collect();
    Genesis::new(draft, signatures, &InsecureCrypto).expect("all founders have signed")
}

pub(super) fn set_role(bot: usize, role: MemberRole) -> Change {
    Change::SetRole {
        key: key(bot),
        role,
        name: String::new(),
    }
}

pub(super) fn admit(bot: usize) -> Change {
    set_role(bot, MemberRole::Learner)
}

pub(super) fn remove(bot: usize) -> Change {
    Change::Remove {
        key: key(bot),
        cutoff: CUTOFF,
    }
}

pub(super) fn sign(branch: BlockId, author: usize, operation: Operation) -> Transaction {
    Transaction::Signed(SignedOperation::sign(
        branch,
        key(author),
        operation,
        signer(author),
    ))
}

/// Returns the signatures of `message` by `signers`, which must be voters in `state`.
pub(super) fn signatures(
    state: &MembershipState,
    signers: impl IntoIterator<Item = usize>,
    message: &[u8],
) -> QuorumSignatures {
    let sign = |bot| {
        let index = state.voter_index(&key(bot)).expect("the signer is a voter");
        (index, signer(bot).sign(message))
    };
    QuorumSignatures(signers.into_iter().map(sign).collect())
}

/// Returns the first q voters of `state`.
pub(super) fn quorum(state: &MembershipState) -> impl Iterator<Item = usize> {
    state
        .voters()
        .iter()
        .map(index)
        .take(state.thresholds().quorum)
}

/// Executes the block with this `body` that follows `state`, without a certificate.
pub(super) fn execute(
    state: &MembershipState,
    body: BlockBody,
) -> Result<(MembershipState, Vec<MembershipEvent>), InvalidBlock> {
    governance::execute(
        state,
        &Block {
            parent: state.tip(),
            body,
        },
        &InsecureCrypto,
    )
}

/// A ledger whose voters certify any block.
///
/// The methods that return no `Result` panic if their transaction is invalid.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) ledger: Ledger,
}

impl Chain {
    pub(super) fn new(founders: usize) -> Self {
        Self::with_rules(founders, Rules::default())
    }

    pub(super) fn with_rules(founders: usize, rules: Rules) -> Self {
        Self {
            ledger: Ledger::new(genesis(founders, rules)),
        }
    }

    pub(super) const fn state(&self) -> &MembershipState {
        self.ledger.state()
    }

    pub(super) fn member(&self, bot: usize) -> &MemberRecord {
        self.state().member(&key(bot)).expect("the bot is a member")
    }

    pub(super) fn status(&self, bot: usize) -> Option<MemberStatus> {
        self.state().member(&key(bot)).map(|member| member.status)
    }

    /// Returns the stamp of a member, or 0 for any other bot.
    pub(super) fn stamp(&self, bot: usize) -> u64 {
        self.state()
            .member(&key(bot))
            .map_or(0, |member| member.stamp)
    }

    /// Returns the index, cutoff and removal height of each former member.
    pub(super) fn former_members(&self) -> Vec<(usize, UnixMillis, u64)> {
        let former_members = self.state().former_members();
        former_members
            .map(|(key, former)| (index(&key), former.cutoff, former.height))
            .collect()
    }

    pub(super) fn outcome(&self, id: ProposalId) -> Option<ProposalOutcome> {
        self.ledger
            .decision(id.number)
            .map(|decision| decision.outcome)
    }

    pub(super) fn sign(&self, author: usize, operation: Operation) -> Transaction {
        sign(self.state().branch(), author, operation)
    }

    pub(super) fn proposal(&self, author: usize, change: Change) -> Transaction {
        self.sign(
            author,
            Operation::Propose {
                stamp: self.stamp(author),
                change,
                reason: String::new(),
            },
        )
    }

    pub(super) fn ballot(
        &self,
        voter: usize,
        proposal: ProposalId,
        choice: Choice,
        revision: u8,
    ) -> Transaction {
        self.sign(
            voter,
            Operation::Vote {
                proposal,
                choice,
                revision,
            },
        )
    }

    pub(super) fn departure(&self, author: usize, departure: Departure) -> Transaction {
        self.sign(
            author,
            Operation::Leave {
                stamp: self.stamp(author),
                departure,
            },
        )
    }

    pub(super) fn activation(&self, author: usize) -> Transaction {
        self.sign(
            author,
            Operation::Activate {
                stamp: self.stamp(author),
            },
        )
    }

    pub(super) fn attested_by(
        &self,
        signers: impl IntoIterator<Item = usize>,
        proposal: ProposalId,
    ) -> Transaction {
        let message = Attestation::signed_bytes(self.state().branch(), proposal);
        Transaction::PeriodOver {
            proposal,
            signatures: signatures(self.state(), signers, &message),
        }
    }

    pub(super) fn attested(&self, proposal: ProposalId) -> Transaction {
        self.attested_by(quorum(self.state()), proposal)
    }

    /// Returns the next block with a certificate of round 0.
    pub(super) fn certify(&self, body: BlockBody) -> CommittedBlock {
        let block = Block {
            parent: self.ledger.tip(),
            body,
        };
        let message = Statement::precommit(0, block.id()).signed_bytes(block.parent.id);
        let signatures = signatures(self.state(), quorum(self.state()), &message);
        CommittedBlock {
            block,
            certificate: Some(Certificate {
                round: 0,
                signatures,
            }),
        }
    }

    pub(super) fn try_block(
        &mut self,
        transactions: Vec<Transaction>,
    ) -> Result<Vec<MembershipEvent>, InvalidBlock> {
        let committed = self.certify(BlockBody::Transactions(transactions));
        self.ledger.append(committed, &InsecureCrypto)
    }

    /// Returns the reason why `transaction` is invalid at the tip, or `None` if it is valid.
    pub(super) fn error(&self, transaction: Transaction) -> Option<InvalidTransaction> {
        match execute(self.state(), BlockBody::Transactions(vec![transaction])) {
            Ok(_) => None,
            Err(InvalidBlock::InvalidTransaction { index: 0, error }) => Some(error),
            Err(error) => panic!("the block itself is invalid: {error}"),
        }
    }

    #[track_caller]
    pub(super) fn commit(&mut self, transaction: Transaction) -> Vec<MembershipEvent> {
        self.try_block(vec![transaction])
            .expect("the transaction is valid")
    }

    #[track_caller]
    pub(super) fn propose(&mut self, author: usize, change: Change) -> ProposalId {
        self.commit(self.proposal(author, change));
        self.state()
            .proposals()
            .last()
            .expect("the proposal is open")
            .id
    }

    /// Commits the next revision of each voter's vote.
    #[track_caller]
    pub(super) fn vote(
        &mut self,
        id: ProposalId,
        choice: Choice,
        voters: impl IntoIterator<Item = usize>,
    ) {
        for voter in voters {
            let proposal = self
                .state()
                .proposal(id.number)
                .expect("the proposal is open");
            let revision = proposal
                .votes
                .get(&key(voter))
                .map_or(1, |vote| vote.revision + 1);
            self.commit(self.ballot(voter, id, choice, revision));
        }
    }

    #[track_caller]
    pub(super) fn withdraw(&mut self, author: usize, proposal: ProposalId) {
        self.commit(self.sign(author, Operation::Withdraw { proposal }));
    }

    #[track_caller]
    pub(super) fn end_period(&mut self, id: ProposalId) {
        self.commit(self.attested(id));
    }

    #[track_caller]
    pub(super) fn activate(&mut self, bot: usize) {
        self.commit(self.activation(bot));
    }

    #[track_caller]
    pub(super) fn resign(&mut self, bot: usize) {
        self.commit(self.departure(bot, Departure::Resign));
    }

    /// Lets the first voter propose `change`, and all voters approve it. Returns the outcome.
    #[track_caller]
    pub(super) fn decide(&mut self, change: Change) -> ProposalOutcome {
        let voters: Vec<usize> = self.state().voters().iter().map(index).collect();
        let id = self.propose(voters[0], change);
        for voter in voters {
            self.vote(id, Choice::Yes, [voter]);
            if let Some(outcome) = self.outcome(id) {
                return outcome;
            }
        }
        self.end_period(id);
        self.outcome(id).expect("the period is over")
    }

    /// Returns a recovery that the first member has signed.
    pub(super) fn recovery(&self, voters: &[usize]) -> BlockBody {
        let (maker, _) = self.state().members().next().expect("there is a member");
        let voters = voters.iter().copied().map(key).collect();
        BlockBody::Recover(Recovery::sign(
            self.ledger.tip(),
            voters,
            maker,
            signer(index(&maker)),
        ))
    }

    /// Appends a recovery block that lists `voters` in the given order.
    pub(super) fn try_recover(
        &mut self,
        voters: &[usize],
    ) -> Result<Vec<MembershipEvent>, InvalidBlock> {
        let body = self.recovery(voters);
        let block = Block {
            parent: self.ledger.tip(),
            body,
        };
        self.ledger.append_below_checkpoint(
            CommittedBlock {
                block,
                certificate: None,
            },
            &InsecureCrypto,
        )
    }

    #[track_caller]
    pub(super) fn recover(&mut self, voters: &[usize]) {
        self.try_recover(voters).expect("the recovery is valid");
    }
}
