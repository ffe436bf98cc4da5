//! Hand-made ledgers. They use real signatures and involve no randomness, so that they can produce
//! test vectors.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use interbot::crypto::{RustCrypto, Signer};
use interbot::internal::protocol::membership::consensus::{
    BlockProposal, ConsensusMessage, ConsensusVote, Polka, Statement, VoteKind,
};
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot::{BotId, Identity, UnixMillis};

use super::harness::DAY;

/// The wall-clock time at which a [`Subject`] starts.
pub(super) const START: UnixMillis = UnixMillis(1_800_000_000_000);

/// The default voting period.
pub(super) const PERIOD: Duration = DAY.saturating_mul(7);

// The keys of `every_role` besides the voters 0 to 4.
pub(super) const LEARNER: usize = 5;
pub(super) const READER: usize = 6;
pub(super) const FORMER_MEMBER: usize = 7;
pub(super) const NOMINEE: usize = 8;
pub(super) const STRANGER: usize = 10;

/// The seeds and identities of the test keys, in key order.
pub(super) static KEYS: LazyLock<Vec<([u8; 32], Identity)>> = LazyLock::new(|| {
    let mut keys: Vec<_> = (1..=101)
        .map(|byte| ([byte; 32], Identity::from_seed([byte; 32])))
        .collect();
    keys.sort_by_key(|(_, identity)| identity.id());
    keys
});

/// Returns the wall-clock time `duration` after the start.
pub(super) fn wall_after(duration: Duration) -> UnixMillis {
    UnixMillis(START.0 + duration.as_millis() as u64)
}

/// Returns the key with this number. Keys are numbered in key order.
pub(super) fn key(number: usize) -> BotId {
    KEYS[number].1.id()
}

pub(super) fn number_of(key: &BotId) -> usize {
    KEYS.binary_search_by_key(key, |(_, identity)| identity.id())
        .expect("a test key")
}

pub(super) fn signer(number: usize) -> Box<dyn Signer> {
    KEYS[number].1.signer(&RustCrypto)
}

pub(super) fn set_role(subject: usize, role: MemberRole, name: &str) -> Change {
    Change::SetRole {
        key: key(subject),
        role,
        name: name.into(),
    }
}

pub(super) fn remove(subject: usize, cutoff: u64) -> Change {
    Change::Remove {
        key: key(subject),
        cutoff: UnixMillis(cutoff),
    }
}

pub(super) fn admit(subject: usize) -> Change {
    set_role(subject, MemberRole::Learner, "")
}

/// Returns the signatures of `message` by the voters of `state` with these indices.
pub(super) fn signatures(
    state: &MembershipState,
    indices: impl IntoIterator<Item = usize>,
    message: &[u8],
) -> QuorumSignatures {
    let sign = |index: usize| {
        (
            index as u16,
            signer(number_of(&state.voters()[index])).sign(message),
        )
    };
    QuorumSignatures(indices.into_iter().map(sign).collect())
}

/// Returns a community of five voters without blocks. Its quorum is four, and key 1 leads next.
pub(super) fn founders() -> Chain {
    static CHAIN: LazyLock<Chain> = LazyLock::new(|| Chain::new(5, Rules::default()));
    CHAIN.clone()
}

/// Returns a community with a key of each standing. Block 4 removes the former member, and block 5
/// proposes the nominee's admission.
pub(super) fn every_role() -> Chain {
    static CHAIN: LazyLock<Chain> = LazyLock::new(|| {
        founders()
            .with_decision(admit(LEARNER))
            .with_decision(set_role(READER, MemberRole::Reader, ""))
            .with_decision(admit(FORMER_MEMBER))
            .with_decision(remove(FORMER_MEMBER, 0))
            .with_proposal(4, admit(NOMINEE))
    });
    CHAIN.clone()
}

/// A ledger with a next block under construction. The methods that are named after a transaction
/// add it to that block, whether it is valid or not.
#[derive(Clone)]
pub(super) struct Chain {
    pub(super) ledger: Ledger,
    pending: Vec<Transaction>,
    /// The state after the longest valid prefix of `pending`.
    pub(super) draft: MembershipState,
}

impl Chain {
    /// Creates a community whose founders are the first `founders` keys.
    pub(super) fn new(founders: usize, rules: Rules) -> Self {
        let founders: Vec<_> = KEYS[..founders]
            .iter()
            .map(|(_, identity)| (identity, ""))
            .collect();
        let genesis = Genesis::create(rules, [7; 16], "test", &founders, &RustCrypto)
            .expect("a valid genesis");
        let ledger = Ledger::new(genesis);
        Self {
            draft: ledger.state().clone(),
            ledger,
            pending: Vec::new(),
        }
    }

    /// Creates a community of five with an open proposal, so that an attestation can be valid.
    pub(super) fn with_open_proposal() -> Self {
        let mut chain = Self::new(5, Rules::default());
        chain.propose(4, remove(8, 0));
        chain.commit();
        chain
    }

    /// Returns the id of the oldest open proposal.
    pub(super) fn open_proposal(&self) -> Option<ProposalId> {
        Some(self.draft.proposals().next()?.id)
    }

    pub(super) fn stamp(&self, member: usize) -> u64 {
        self.draft
            .member(&key(member))
            .map_or(0, |member| member.stamp)
    }

    pub(super) fn push(&mut self, transaction: Transaction) {
        self.pending.push(transaction);
        if let Ok((state, _)) = governance::execute(self.ledger.state(), &self.block(), &RustCrypto)
        {
            self.draft = state;
        }
    }

    pub(super) fn sign(&self, author: usize, operation: Operation) -> SignedOperation {
        SignedOperation::sign(
            self.draft.branch(),
            key(author),
            operation,
            &*signer(author),
        )
    }

    pub(super) fn operate(&mut self, author: usize, operation: Operation) {
        self.push(Transaction::Signed(self.sign(author, operation)));
    }

    pub(super) fn sign_propose(
        &self,
        author: usize,
        change: Change,
        reason: &str,
    ) -> SignedOperation {
        self.sign(
            author,
            Operation::Propose {
                stamp: self.stamp(author),
                change,
                reason: reason.into(),
            },
        )
    }

    /// Adds a Propose. The number in the returned id is 0 if the transaction is invalid.
    pub(super) fn propose(&mut self, author: usize, change: Change) -> ProposalId {
        let signed = self.sign_propose(author, change, "");
        let hash = signed.hash(self.draft.branch());
        self.push(Transaction::Signed(signed));
        let opened = self
            .draft
            .proposals()
            .find(|proposal| proposal.id.hash == hash);
        ProposalId {
            number: opened.map_or(0, |proposal| proposal.id.number),
            hash,
        }
    }

    pub(super) fn vote(&mut self, voters: &[usize], proposal: ProposalId, choice: Choice) {
        for &voter in voters {
            self.operate(
                voter,
                Operation::Vote {
                    proposal,
                    choice,
                    revision: 1,
                },
            );
        }
    }

    /// Adds a proposal by the first of the `voters`, and a yes vote by each.
    pub(super) fn approve(&mut self, voters: &[usize], change: Change) -> ProposalId {
        let proposal = self.propose(voters[0], change);
        self.vote(voters, proposal, Choice::Yes);
        proposal
    }

    pub(super) fn leave(&mut self, member: usize, departure: Departure) {
        self.operate(
            member,
            Operation::Leave {
                stamp: self.stamp(member),
                departure,
            },
        );
    }

    pub(super) fn activate(&mut self, member: usize) {
        self.operate(
            member,
            Operation::Activate {
                stamp: self.stamp(member),
            },
        );
    }

    /// Adds a PeriodOver with the attestations of the last `count` voters.
    pub(super) fn attest_by(&mut self, count: usize, proposal: ProposalId) {
        let indices = (0..self.draft.voters().len()).rev().take(count);
        let signatures = signatures(
            &self.draft,
            indices,
            &Attestation::signed_bytes(self.draft.branch(), proposal),
        );
        self.push(Transaction::PeriodOver {
            proposal,
            signatures,
        });
    }

    pub(super) fn end_period(&mut self, proposal: ProposalId) {
        self.attest_by(self.draft.thresholds().quorum, proposal);
    }

    fn block(&self) -> Block {
        Block {
            parent: self.ledger.tip(),
            body: BlockBody::Transactions(self.pending.clone()),
        }
    }

    /// Returns the block under construction, and starts an empty one at the same height.
    pub(super) fn take_block(&mut self) -> Block {
        let block = self.block();
        self.pending.clear();
        self.draft = self.ledger.state().clone();
        block
    }

    /// Returns a block at the next height with one proposal by `author`.
    pub(super) fn block_by(&self, author: usize) -> Block {
        let transaction = Transaction::Signed(self.sign_propose(author, remove(9, 0), ""));
        Block {
            parent: self.ledger.tip(),
            body: BlockBody::Transactions(vec![transaction]),
        }
    }

    /// Adds to `block` the precommits of the first q voters in round 0.
    pub(super) fn certify(&self, block: Block) -> CommittedBlock {
        let state = self.ledger.state();
        let message = Statement::precommit(0, block.id()).signed_bytes(state.tip().id);
        let signatures = signatures(state, 0..state.thresholds().quorum, &message);
        CommittedBlock {
            block,
            certificate: Some(Certificate {
                round: 0,
                signatures,
            }),
        }
    }

    pub(super) fn recovery(&self, voters: &[usize]) -> CommittedBlock {
        self.recovery_by((0, 0), voters)
    }

    /// Returns a recovery block that names `maker`, and is signed with the key `signed_by`.
    pub(super) fn recovery_by(
        &self,
        (maker, signed_by): (usize, usize),
        voters: &[usize],
    ) -> CommittedBlock {
        let voters = voters.iter().copied().map(key).collect();
        let recovery = Recovery::sign(self.ledger.tip(), voters, key(maker), &*signer(signed_by));
        let body = BlockBody::Recover(recovery);
        CommittedBlock {
            block: Block {
                parent: self.ledger.tip(),
                body,
            },
            certificate: None,
        }
    }

    /// Appends a block, which may be a recovery block. Panics if it is invalid.
    #[track_caller]
    pub(super) fn append(&mut self, committed: CommittedBlock) {
        self.ledger
            .append_below_checkpoint(committed, &RustCrypto)
            .expect("a valid block");
        self.take_block();
    }

    /// Certifies and appends the block under construction.
    #[track_caller]
    pub(super) fn commit(&mut self) {
        self.append(self.certify(self.block()));
    }

    /// Returns the proposal of `block` by the leader of `round` at the next height.
    pub(super) fn sign_proposal(
        &self,
        round: u32,
        valid_round: Option<u32>,
        block: &Block,
    ) -> BlockProposal {
        let (tip, voters) = (self.ledger.tip(), self.ledger.state().voters());
        let leader = voters[(tip.height as usize + 1 + round as usize) % voters.len()];
        let mut proposal = BlockProposal {
            round,
            valid_round,
            block: block.clone(),
            signature: [0; 64],
        };
        proposal.signature =
            signer(number_of(&leader)).sign(&proposal.statement().signed_bytes(tip.id));
        proposal
    }

    pub(super) fn proposal_item(
        &self,
        round: u32,
        valid_round: Option<u32>,
        block: &Block,
    ) -> GossipItem {
        GossipItem::Consensus(ConsensusMessage::Proposal(self.sign_proposal(
            round,
            valid_round,
            block,
        )))
    }

    /// Returns the vote of the voter with this `index` at the next height.
    pub(super) fn vote_item(
        &self,
        kind: VoteKind,
        round: u32,
        index: usize,
        block: Option<&Block>,
    ) -> GossipItem {
        let (state, block) = (self.ledger.state(), block.map(Block::id));
        let message = Statement::vote(kind, round, block).signed_bytes(state.tip().id);
        let signature = signer(number_of(&state.voters()[index])).sign(&message);
        GossipItem::Consensus(ConsensusMessage::Vote(ConsensusVote {
            kind,
            round,
            block,
            signer: index as u16,
            signature,
        }))
    }

    pub(super) fn polka_item(&self, round: u32, indices: &[usize], block: &Block) -> GossipItem {
        let state = self.ledger.state();
        let message = Statement::vote(VoteKind::Prevote, round, Some(block.id()))
            .signed_bytes(state.tip().id);
        GossipItem::Consensus(ConsensusMessage::Polka(Polka {
            proposal: self.sign_proposal(round, None, block),
            prevotes: signatures(state, indices.iter().copied(), &message),
        }))
    }

    /// Returns the attestation by the key `by` that the voting period of `proposal` has ended.
    pub(super) fn attestation_item(&self, by: usize, proposal: ProposalId) -> GossipItem {
        let signature = signer(by).sign(&Attestation::signed_bytes(self.draft.branch(), proposal));
        GossipItem::Attestation(Attestation {
            signer: key(by),
            proposal,
            signature,
        })
    }

    pub(super) fn join_item(&self, sponsor: usize, applicant: BotId, name: &str) -> GossipItem {
        // The struct is not exhaustive, so it has to be decoded from its fields.
        let fields = (
            ((key(sponsor), applicant), MemberRole::Voter),
            ((name.to_owned(), "hello".to_owned()), UnixMillis(u64::MAX)),
        );
        let request =
            JoinRequest::decode_exact(&fields.encoded()).expect("the fields of a request");
        GossipItem::JoinRequest(SignedJoinRequest::sign(
            self.draft.branch(),
            request,
            &*signer(sponsor),
        ))
    }

    /// Returns a valid item of each kind, for a community with five voters. There is an
    /// attestation only if a proposal is open.
    pub(super) fn sample_items(&self) -> Vec<(&'static str, GossipItem)> {
        let block = self.block_by(1);
        let mut items = vec![
            (
                "operation",
                GossipItem::Operation(self.sign_propose(
                    1,
                    set_role(9, MemberRole::Voter, "ivy"),
                    "why",
                )),
            ),
            ("join request", self.join_item(1, key(9), "ivy")),
            ("block proposal", self.proposal_item(0, None, &block)),
            (
                "block proposal with a valid round",
                self.proposal_item(1, Some(0), &block),
            ),
            (
                "prevote",
                self.vote_item(VoteKind::Prevote, 0, 1, Some(&block)),
            ),
            (
                "precommit for nil",
                self.vote_item(VoteKind::Precommit, 1, 2, None),
            ),
            (
                "polka",
                self.polka_item(1, &[1, 2, 3, 4], &self.block_by(2)),
            ),
        ];
        let attestation = self
            .open_proposal()
            .map(|open| self.attestation_item(1, open));
        items.extend(attestation.map(|item| ("attestation", item)));
        items
    }

    pub(super) fn tip(&self) -> Checkpoint {
        self.ledger.tip()
    }

    /// Appends a block that opens a proposal.
    pub(super) fn with_proposal(mut self, author: usize, change: Change) -> Self {
        self.propose(author, change);
        self.commit();
        self
    }

    /// Appends a block in which the keys 0 to 3 pass `change`.
    pub(super) fn with_decision(mut self, change: Change) -> Self {
        self.approve(&[0, 1, 2, 3], change);
        self.commit();
        self
    }

    /// Appends a block that ends the voting period of the newest proposal.
    pub(super) fn with_period_over(mut self) -> Self {
        let newest = self.draft.proposals().last().expect("an open proposal").id;
        self.end_period(newest);
        self.commit();
        self
    }

    /// Appends a recovery block that key 0 has signed.
    pub(super) fn with_recovery(mut self, voters: &[usize]) -> Self {
        self.append(self.recovery(voters));
        self
    }

    /// Returns the encoded genesis and blocks, indexed by height.
    pub(super) fn encodings(&self) -> Vec<Bytes> {
        let blocks = self.ledger.blocks_after(0).map(Codec::encoded);
        let genesis = self.ledger.genesis().encoded();
        [genesis]
            .into_iter()
            .chain(blocks)
            .map(Bytes::from)
            .collect()
    }

    /// Returns a valid proposal by `author` as an item.
    pub(super) fn operation_item(&self, author: usize) -> GossipItem {
        GossipItem::Operation(self.sign_propose(author, admit(STRANGER), ""))
    }
}
