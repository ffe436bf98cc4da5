//! The mempool: operations and attestations that wait for a block (rule M-34).
//!
//! It holds only what is valid in the current state, and one item per signer and subject. Its size
//! is therefore bounded by the state, whatever peers send.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::block::{Block, BlockBody, MAX_BLOCK_LEN};
use super::codec::Signature;
use super::governance::Execution;
use super::message::GossipItem;
use super::state::MembershipState;
use super::transaction::{
    Attestation, Departure, Operation, ProposalId, QuorumSignatures, SignedOperation, Transaction,
};
use crate::identity::BotId;
use crate::wire::Codec;

/// The kind and subject of an operation. Each author has at most one operation per slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OperationSlot {
    Propose,
    Vote(u64),
    Withdraw(u64),
    Leave,
    Activate,
}

impl OperationSlot {
    const fn of(operation: &Operation) -> Self {
        match operation {
            Operation::Propose { .. } => Self::Propose,
            Operation::Vote { proposal, .. } => Self::Vote(proposal.number),
            Operation::Withdraw { proposal } => Self::Withdraw(proposal.number),
            Operation::Leave { .. } => Self::Leave,
            Operation::Activate { .. } => Self::Activate,
        }
    }
}

/// The transactions that were waiting for a block at one moment.
struct Backlog {
    /// The arrival number of the newest operation.
    last_arrival: u64,
    /// The proposals that had a quorum of attestations.
    attested: Vec<ProposalId>,
}

/// The uncommitted operations and attestations that a bot knows of. Callers verify them first.
#[derive(Default)]
pub(super) struct Mempool {
    /// The operations, each with a number that reflects its order of arrival.
    operations: BTreeMap<(OperationSlot, BotId), (u64, SignedOperation)>,
    attestations: BTreeMap<ProposalId, BTreeMap<BotId, Signature>>,
    arrivals: u64,
    /// The backlog at the moment at which each voting period expired on this bot (M-40).
    backlogs: BTreeMap<ProposalId, Backlog>,
}

impl Mempool {
    /// Returns `true` if the slot of `operation` is free, or holds an earlier revision of the vote.
    pub(super) fn has_room_for(&self, author: BotId, operation: &Operation) -> bool {
        let held = self.operations.get(&(OperationSlot::of(operation), author));
        held.is_none_or(|(_, held)| match (&held.operation, operation) {
            (Operation::Vote { revision: old, .. }, Operation::Vote { revision: new, .. }) => {
                new > old
            }
            _ => false,
        })
    }

    /// Adds an operation. Returns `false` if there is no room for it.
    pub(super) fn insert_operation(&mut self, signed: &SignedOperation) -> bool {
        let has_room = self.has_room_for(signed.author, &signed.operation);
        if has_room {
            self.arrivals += 1;
            let slot = (OperationSlot::of(&signed.operation), signed.author);
            self.operations
                .insert(slot, (self.arrivals, signed.clone()));
        }
        has_room
    }

    /// Returns `true` if an exit of `member` waits for a block.
    pub(super) fn has_exit_of(&self, member: BotId) -> bool {
        let held = self.operations.get(&(OperationSlot::Leave, member));
        held.is_some_and(|(_, held)| {
            matches!(
                held.operation,
                Operation::Leave {
                    departure: Departure::Exit,
                    ..
                }
            )
        })
    }

    pub(super) fn has_attestation(&self, signer: &BotId, proposal: &ProposalId) -> bool {
        self.attestations
            .get(proposal)
            .is_some_and(|signers| signers.contains_key(signer))
    }

    /// Adds an attestation. Returns `false` if its signer has made it before.
    pub(super) fn insert_attestation(&mut self, attestation: &Attestation) -> bool {
        let is_new = !self.has_attestation(&attestation.signer, &attestation.proposal);
        if is_new {
            let signers = self.attestations.entry(attestation.proposal).or_default();
            signers.insert(attestation.signer, attestation.signature);
        }
        is_new
    }

    /// Returns `true` if a vote on the proposal with this number waits for a block (M-40).
    pub(super) fn has_vote_on(&self, number: u64) -> bool {
        // The operations are sorted by slot and then by author, so the votes are adjacent.
        let slot = OperationSlot::Vote(number);
        let first = (slot, BotId::from_bytes_unchecked([0; 32]));
        self.operations
            .range(first..)
            .next()
            .is_some_and(|((other, _), _)| *other == slot)
    }

    /// Returns `true` if a transaction still waits that was already waiting at the first call for
    /// `proposal`, whose voting period has expired (M-40).
    ///
    /// This prevents censorship. Malicious leaders can omit an honest transaction only while they
    /// have others with which to fill their blocks. The end of a voting period would free their
    /// proposal slots, so it is not attested until the waiting transactions are committed. Later
    /// transactions do not count, or a stream of them could postpone the attestation forever.
    pub(super) fn has_older_transaction(
        &mut self,
        state: &MembershipState,
        proposal: ProposalId,
    ) -> bool {
        let attested: Vec<_> = self.attested(state).collect();
        let backlog = self.backlogs.entry(proposal).or_insert_with(|| Backlog {
            last_arrival: self.arrivals,
            attested: attested.clone(),
        });

        let has_older_operation = self
            .operations
            .values()
            .any(|(arrival, _)| *arrival <= backlog.last_arrival);
        has_older_operation
            || backlog
                .attested
                .iter()
                .any(|older| attested.contains(older))
    }

    /// Returns `true` if [`build_block`](Self::build_block) would return a block.
    pub(super) fn has_transaction(&self, state: &MembershipState) -> bool {
        !self.operations.is_empty() || self.attested(state).next().is_some()
    }

    /// Returns the proposals that have a quorum of attestations.
    fn attested(&self, state: &MembershipState) -> impl Iterator<Item = ProposalId> {
        let quorum = state.thresholds().quorum;
        self.attestations
            .iter()
            .filter(move |(_, signers)| signers.len() >= quorum)
            .map(|(proposal, _)| *proposal)
    }

    /// Drops everything that is invalid in the new `state`.
    pub(super) fn revalidate(&mut self, state: &MembershipState) {
        self.operations.retain(|_, (_, signed)| {
            state
                .check_operation(&signed.author, &signed.operation)
                .is_ok()
        });
        self.attestations.retain(|proposal, signers| {
            signers.retain(|signer, _| state.voter_index(signer).is_some());
            !signers.is_empty() && state.check_period_over(*proposal).is_ok()
        });
        self.backlogs
            .retain(|proposal, _| state.check_period_over(*proposal).is_ok());
    }

    /// Returns the contents as items to gossip.
    pub(super) fn items(&self) -> impl Iterator<Item = GossipItem> {
        let operations = self.operations.values();
        let attestations = self.attestations.iter().flat_map(|(&proposal, signers)| {
            signers
                .iter()
                .map(move |(&signer, &signature)| Attestation {
                    signer,
                    proposal,
                    signature,
                })
        });
        operations
            .map(|(_, signed)| GossipItem::Operation(signed.clone()))
            .chain(attestations.map(GossipItem::Attestation))
    }

    /// Builds the block that follows `state` from every transaction that fits and is still valid
    /// after those before it (M-29). Returns `None` if there is no transaction.
    ///
    /// Operations come oldest first, so that none starves, and before the ends of voting periods,
    /// which must not overtake a vote.
    pub(super) fn build_block(&self, state: &MembershipState) -> Option<Block> {
        let mut builder = BlockBuilder::new(state);

        let mut operations: Vec<&(u64, SignedOperation)> = self.operations.values().collect();
        operations.sort_by_key(|(arrival, _)| *arrival);
        for (_, signed) in operations {
            builder.try_add(Transaction::Signed(signed.clone()));
        }

        for (&proposal, signers) in &self.attestations {
            // M-15: a period ends with the attestations of exactly a quorum. An earlier transaction
            // in this block may have changed the voters and the quorum, so the signers are looked
            // up in the state that it has left.
            let state = &builder.execution.state;
            let signatures = signers
                .iter()
                .filter_map(|(signer, signature)| Some((state.voter_index(signer)?, *signature)));
            if let Some(signatures) =
                QuorumSignatures::collect(signatures, state.thresholds().quorum)
            {
                builder.try_add(Transaction::PeriodOver {
                    proposal,
                    signatures,
                });
            }
        }

        if builder.transactions.is_empty() {
            return None;
        }
        Some(Block {
            parent: state.tip(),
            body: BlockBody::Transactions(builder.transactions),
        })
    }
}

/// The transactions of a block under construction, with the state that they produce.
struct BlockBuilder {
    execution: Execution,
    transactions: Vec<Transaction>,
    /// The length of the encoded block so far.
    len: usize,
}

impl BlockBuilder {
    fn new(state: &MembershipState) -> Self {
        let empty = Block {
            parent: state.tip(),
            body: BlockBody::Transactions(Vec::new()),
        };
        Self {
            execution: Execution::new(state),
            transactions: Vec::new(),
            len: empty.encoded().len(),
        }
    }

    /// Appends `transaction` if it fits and is valid.
    fn try_add(&mut self, transaction: Transaction) {
        let len = self.len + transaction.encoded().len();
        if len <= MAX_BLOCK_LEN && self.execution.apply(&transaction).is_ok() {
            self.len = len;
            self.transactions.push(transaction);
        }
    }
}
