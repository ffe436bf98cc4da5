//! The application that consensus replicates: a pure function from a state and a block to the next
//! state (rules M-7 to M-23).
//!
//! [`execute`] reads no clock and nothing local. Time enters only through [`Attestation`]s by a
//! quorum of voters, so a leader can choose the order of transactions but not which votes
//! count.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::block::{Block, BlockBody, Checkpoint, MAX_BLOCK_LEN, Recovery};
use super::codec::{MAX_NAME_LEN, MAX_REASON_LEN, is_valid_key, is_valid_text};
use super::events::{MembershipEvent, StatusCause};
use super::rules::{InvalidRules, MAX_MEMBERS, MAX_VOTERS};
use super::state::{
    Decision, FormerMember, MemberRecord, MemberStatus, MembershipState, ProposalOutcome,
    ProposalRecord, RecordedVote, Tally,
};
use super::transaction::{
    Attestation, Change, Departure, MemberRole, Operation, ProposalId, SignedOperation, Transaction,
};
use crate::crypto::CryptoProvider;
use crate::identity::BotId;
use crate::time::UnixMillis;
use crate::wire::Codec;

/// Maximum number of proposals per author in the state, including void ones (M-10).
pub(crate) const MAX_PROPOSALS_PER_AUTHOR: usize = 4;
/// Maximum number of times that a voter can vote on one proposal (M-11).
pub(crate) const MAX_VOTE_REVISION: u8 = 3;

/// The reason why a transaction cannot be executed in a given state of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum InvalidTransaction {
    /// The author's signature is invalid, or the attestations are not those of exactly a quorum.
    #[error("invalid signature")]
    InvalidSignature,
    /// The author is not a member of the community.
    #[error("not a member of the community")]
    NotAMember,
    /// The author, or the signer of an attestation, has no vote. A voter can propose to grant it one.
    #[error("not a voter")]
    NotAVoter,
    /// The transaction was made for an earlier state of the member or of the ledger.
    #[error("the transaction is out of date")]
    Outdated,
    /// The author already has four proposals. A slot becomes free when a proposal passes or its
    /// voting period ends, even if it was withdrawn earlier.
    #[error("limit of {MAX_PROPOSALS_PER_AUTHOR} proposals per voter and voting period reached")]
    TooManyProposals,
    /// A name or reason is too long, or contains control characters.
    #[error(
        "a name must be one line of at most {MAX_NAME_LEN} bytes, and a reason one of at most \
         {MAX_REASON_LEN}"
    )]
    InvalidText,
    /// The subject of the proposal is not an Ed25519 point of prime order.
    #[error("invalid public key")]
    InvalidKey,
    /// The proposed rules are out of range.
    #[error(transparent)]
    InvalidRules(#[from] InvalidRules),
    /// The proposed rules have a lower protocol version than the current ones.
    #[error("the protocol version cannot be lowered")]
    VersionLowered,
    /// No proposal with this number and hash is open. It may have been decided in the meantime.
    #[error("proposal {0} is not open")]
    ProposalNotOpen(u64),
    /// Another member made the proposal that was to be withdrawn.
    #[error("only the author can withdraw a proposal")]
    NotTheAuthor,
    /// The same or a later revision of the author's vote has been recorded.
    #[error("a later vote replaced this one")]
    VoteReplaced,
    /// The author has already changed its vote on the proposal twice.
    #[error("limit of {MAX_VOTE_REVISION} votes on one proposal reached")]
    TooManyRevisions,
    /// The member already has the status that it asks for, or cannot obtain it.
    #[error("the member's status does not allow this change")]
    WrongStatus,
    /// The author is the only voter, and a community needs one. Admit another voter first.
    #[error("no voter would remain")]
    LastVoter,
}

/// The reason why a block cannot extend a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidBlock {
    /// The block's parent is not the ledger's latest block.
    #[error("block does not follow the latest block")]
    WrongParent,
    /// The block has no transactions.
    #[error("block is empty")]
    Empty,
    /// The encoded block is longer than 8 KiB.
    #[error("block exceeds {MAX_BLOCK_LEN} bytes")]
    TooLarge,
    /// One of the block's transactions is invalid.
    #[error("transaction {index} is invalid: {error}")]
    InvalidTransaction {
        /// The transaction's position in the block, counted from 0.
        index: usize,
        /// The reason why the transaction is invalid.
        error: InvalidTransaction,
    },
    /// The block lacks valid precommits of exactly a quorum, or is a recovery block with a
    /// certificate.
    #[error("invalid commit certificate")]
    InvalidCertificate,
    /// The voters of a recovery block are not 1 to 100 distinct members in ascending order.
    #[error("a recovery must name 1 to {MAX_VOTERS} members as voters")]
    InvalidRecovery,
    /// The signer of a recovery block is not a member at its parent, or the signature is invalid.
    #[error("a recovery must be signed by a bot that is a member at that height")]
    InvalidRecoverySignature,
    /// The block is a recovery block that no trusted checkpoint covers.
    #[error("recovery block is not covered by a trusted checkpoint")]
    UntrustedRecovery,
}

/// Executes `block` in `state`, and returns the next state with the events that describe the
/// change.
///
/// This verifies the signatures in the block. The caller is responsible for the block's
/// authority: its certificate (M-22), or a checkpoint if it is a recovery block (M-23).
///
/// # Errors
///
/// Returns an error if the block is invalid (M-21).
pub fn execute(
    state: &MembershipState,
    block: &Block,
    crypto: &dyn CryptoProvider,
) -> Result<(MembershipState, Vec<MembershipEvent>), InvalidBlock> {
    if let Some(recovery) = block.recovery()
        && !recovery.verify(block.parent, crypto)
    {
        return Err(InvalidBlock::InvalidRecoverySignature);
    }
    execute_with(state, block, |state, transaction| {
        state.verify(transaction, crypto)
    })
}

/// Executes a block whose signatures this bot has verified before.
pub(super) fn replay(
    state: &MembershipState,
    block: &Block,
) -> Result<(MembershipState, Vec<MembershipEvent>), InvalidBlock> {
    execute_with(state, block, |_, _| true)
}

/// Executes `block` on a copy of `state` (M-21). `is_authentic` checks the signatures of each
/// transaction, in the state that the preceding transactions have left.
fn execute_with(
    state: &MembershipState,
    block: &Block,
    is_authentic: impl Fn(&MembershipState, &Transaction) -> bool,
) -> Result<(MembershipState, Vec<MembershipEvent>), InvalidBlock> {
    if block.parent != state.tip {
        return Err(InvalidBlock::WrongParent);
    }
    if block.encoded().len() > MAX_BLOCK_LEN {
        return Err(InvalidBlock::TooLarge);
    }

    let mut execution = Execution::new(state);
    match &block.body {
        BlockBody::Transactions(transactions) if transactions.is_empty() => {
            return Err(InvalidBlock::Empty);
        }
        BlockBody::Transactions(transactions) => {
            for (index, transaction) in transactions.iter().enumerate() {
                let result = if is_authentic(&execution.state, transaction) {
                    execution.apply(transaction)
                } else {
                    Err(InvalidTransaction::InvalidSignature)
                };
                result.map_err(|error| InvalidBlock::InvalidTransaction { index, error })?;
            }
        }
        BlockBody::Recover(recovery) => execution.recover(recovery)?,
    }

    // The block becomes the tip, and a recovery block also starts a new branch (M-23.3).
    let Execution {
        mut state,
        mut events,
        height,
    } = execution;
    state.tip = Checkpoint {
        height,
        id: block.id(),
    };
    if block.is_recovery() {
        state.branch = state.tip.id;
    }
    events.push(MembershipEvent::Committed(state.tip));
    Ok((state, events))
}

impl MembershipState {
    /// Returns `true` if `transaction` has the signatures that it needs in this state (M-9, M-15).
    fn verify(&self, transaction: &Transaction, crypto: &dyn CryptoProvider) -> bool {
        match transaction {
            Transaction::Signed(signed) => signed.verify(self.branch, crypto),
            Transaction::PeriodOver {
                proposal,
                signatures,
            } => {
                let message = Attestation::signed_bytes(self.branch, *proposal);
                signatures.verify(&self.voters, self.thresholds().quorum, &message, crypto)
            }
        }
    }

    /// Checks whether `author` may perform `operation` in this state, without regard to signatures.
    ///
    /// # Errors
    ///
    /// Returns the reason why a block that contains the operation would be invalid.
    #[doc(hidden)]
    pub fn check_operation(
        &self,
        author: &BotId,
        operation: &Operation,
    ) -> Result<(), InvalidTransaction> {
        let member = self.member(author).ok_or(InvalidTransaction::NotAMember)?;
        let require = |condition: bool, error| if condition { Ok(()) } else { Err(error) };

        match operation {
            // M-10: opening a proposal.
            Operation::Propose {
                stamp,
                change,
                reason,
            } => {
                require(*stamp == member.stamp, InvalidTransaction::Outdated)?;
                require(member.status.is_voter(), InvalidTransaction::NotAVoter)?;
                let has_slot = self.used_slots(author) < MAX_PROPOSALS_PER_AUTHOR;
                require(has_slot, InvalidTransaction::TooManyProposals)?;
                require(
                    is_valid_text(reason, MAX_REASON_LEN),
                    InvalidTransaction::InvalidText,
                )?;
                self.check_change(change)
            }
            // M-11: casting or revising a vote.
            Operation::Vote {
                proposal, revision, ..
            } => {
                require(member.status.is_voter(), InvalidTransaction::NotAVoter)?;
                // A voter numbers its votes on a proposal from 1, and 0 stands for no vote yet. The
                // revision must grow, so that an earlier vote cannot be replayed.
                let recorded = self.open_proposal(proposal)?.votes.get(author);
                let is_newer = *revision > recorded.map_or(0, |vote| vote.revision);
                require(is_newer, InvalidTransaction::VoteReplaced)?;
                require(
                    *revision <= MAX_VOTE_REVISION,
                    InvalidTransaction::TooManyRevisions,
                )
            }
            // M-12: only the author can withdraw a proposal.
            Operation::Withdraw { proposal } => {
                let is_author = self.open_proposal(proposal)?.author == *author;
                require(is_author, InvalidTransaction::NotTheAuthor)
            }
            // M-13: a member leaves or steps down, which needs no proposal. To resign is to give up
            // the vote, which a learner or reader does not have.
            Operation::Leave { stamp, departure } => {
                require(*stamp == member.stamp, InvalidTransaction::Outdated)?;
                let is_noop =
                    *departure == Departure::Resign && member.status.role() != MemberRole::Voter;
                require(!is_noop, InvalidTransaction::WrongStatus)?;
                let is_viable = self.is_viable_without(&[*author]);
                require(is_viable, InvalidTransaction::LastVoter)
            }
            // M-14: a candidate takes up the vote that it was granted.
            Operation::Activate { stamp } => {
                require(*stamp == member.stamp, InvalidTransaction::Outdated)?;
                let may_activate = member.status == MemberStatus::Candidate;
                require(may_activate, InvalidTransaction::WrongStatus)
            }
        }
    }

    /// Checks whether the voting period of the proposal `id` can end in this state (M-16). That of
    /// a void proposal ends too, which frees its slot.
    ///
    /// # Errors
    ///
    /// Returns an error if the state has no such proposal.
    #[doc(hidden)]
    pub fn check_period_over(&self, id: ProposalId) -> Result<(), InvalidTransaction> {
        match self.proposals.get(&id.number) {
            Some(proposal) if proposal.id == id => Ok(()),
            _ => Err(InvalidTransaction::ProposalNotOpen(id.number)),
        }
    }

    /// Checks that the fields of a proposed change are well-formed (M-2 to M-4).
    fn check_change(&self, change: &Change) -> Result<(), InvalidTransaction> {
        match change {
            // M-67.2: checking the version when the proposal opens is enough. An Amend that raises
            // the version voids all other proposals, so none of them can lower it afterwards.
            Change::Amend(rules) if rules.protocol_version < self.rules.protocol_version => {
                Err(InvalidTransaction::VersionLowered)
            }
            Change::Amend(rules) => Ok(rules.validate()?),
            Change::SetRole { name, .. } if !is_valid_text(name, MAX_NAME_LEN) => {
                Err(InvalidTransaction::InvalidText)
            }
            Change::SetRole { key, .. }
            | Change::Remove { key, .. }
            | Change::Restrict { key, .. } => {
                if self.members.contains_key(key) || is_valid_key(key) {
                    Ok(())
                } else {
                    Err(InvalidTransaction::InvalidKey)
                }
            }
        }
    }

    /// Returns the open proposal that has both the number and the hash of `id`.
    fn open_proposal(&self, id: &ProposalId) -> Result<&ProposalRecord, InvalidTransaction> {
        self.proposal(id.number)
            .filter(|proposal| proposal.id == *id)
            .ok_or(InvalidTransaction::ProposalNotOpen(id.number))
    }

    /// Returns `true` if a voter remains after `keys` have lost their votes (M-7).
    fn is_viable_without(&self, keys: &[BotId]) -> bool {
        self.voters().iter().any(|voter| !keys.contains(voter))
    }

    /// Returns `true` if `change` gives a member the role that it has, and so at most a new name.
    pub(crate) fn is_rename(&self, change: &Change) -> bool {
        matches!(change, Change::SetRole { key, role, .. } if self.role(key) == Some(*role))
    }

    /// Returns `true` if `change` removes or demotes its subject.
    fn is_sanction(&self, change: &Change) -> bool {
        match change {
            Change::Amend(_) => false,
            Change::Remove { .. } | Change::Restrict { .. } => true,
            Change::SetRole { key, role, .. } => self.role(key) > Some(*role),
        }
    }

    /// Returns `true` if `change` would take effect if it passed in this state (M-7).
    pub(super) fn is_applicable(&self, change: &Change) -> bool {
        match change {
            Change::Amend(_) => true,
            Change::Remove { key, .. } | Change::Restrict { key, .. } => {
                self.is_viable_without(&[*key])
            }
            Change::SetRole { key, role, .. } => {
                let has_room = self.members.contains_key(key) || self.members.len() < MAX_MEMBERS;
                if !has_room {
                    return false;
                }

                match role {
                    MemberRole::Reader | MemberRole::Learner => self.is_viable_without(&[*key]),
                    MemberRole::Voter => {
                        let has_seat = self.role(key) == Some(MemberRole::Voter);
                        has_seat || self.voter_seats() < MAX_VOTERS
                    }
                }
            }
        }
    }
}

/// A block whose transactions are being applied one by one.
pub(super) struct Execution {
    /// The state that the transactions so far have left. Its tip is still the parent block.
    pub(super) state: MembershipState,
    events: Vec<MembershipEvent>,
    height: u64,
}

impl Execution {
    /// Begins the block that follows `state`.
    pub(super) fn new(state: &MembershipState) -> Self {
        Self {
            state: state.clone(),
            events: Vec::new(),
            height: state.tip.height + 1,
        }
    }

    /// Applies a transaction without verifying its signatures. On error, nothing is changed.
    pub(super) fn apply(&mut self, transaction: &Transaction) -> Result<(), InvalidTransaction> {
        match transaction {
            Transaction::Signed(signed) => {
                self.state
                    .check_operation(&signed.author, &signed.operation)?;
                self.apply_operation(signed);
            }
            Transaction::PeriodOver { proposal, .. } => {
                self.state.check_period_over(*proposal)?;
                self.end_period(proposal.number);
            }
        }
        Ok(())
    }

    /// Applies an operation that has passed `check_operation` (M-10 to M-14).
    fn apply_operation(&mut self, signed: &SignedOperation) {
        let author = signed.author;
        match &signed.operation {
            Operation::Propose { change, reason, .. } => {
                self.state.last_proposal_number += 1;
                let number = self.state.last_proposal_number;
                let proposal = ProposalRecord {
                    id: ProposalId {
                        number,
                        hash: signed.hash(self.state.branch),
                    },
                    author,
                    change: change.clone(),
                    reason: reason.clone(),
                    height: self.height,
                    votes: BTreeMap::new(),
                    is_void: false,
                };

                // M-8: a new stamp keeps the same Propose from being valid a second time.
                self.renew_stamp(author);
                self.events
                    .push(MembershipEvent::Proposed(Box::new(proposal.clone())));
                self.state.proposals.insert(number, proposal);
            }
            &Operation::Vote {
                proposal,
                choice,
                revision,
            } => {
                self.events.push(MembershipEvent::Voted {
                    proposal,
                    voter: author,
                    choice,
                });
                self.record_vote(proposal.number, author, RecordedVote { choice, revision });
            }
            Operation::Withdraw { proposal } => {
                self.void_where(ProposalOutcome::Withdrawn, |other| other.id == *proposal);
            }
            Operation::Leave {
                departure: Departure::Resign,
                ..
            } => {
                self.void_role_changes(author);
                self.set_status(author, MemberStatus::Learner, StatusCause::OwnRequest);
            }
            Operation::Leave {
                departure: Departure::Exit,
                ..
            } => {
                self.void_role_changes(author);
                self.remove_without_voiding(author, StatusCause::OwnRequest);

                // A member can leave to forestall its removal, and return under a new key with a
                // spare invitation. An exit therefore counts as a sanction (M-61).
                self.state.last_sanction = self.height;
            }
            Operation::Activate { .. } => {
                self.set_status(author, MemberStatus::Voter, StatusCause::OwnRequest);
            }
        }
    }

    /// Records a vote, and passes the proposal if it has reached the early threshold (M-18.1).
    fn record_vote(&mut self, number: u64, voter: BotId, vote: RecordedVote) {
        // The proposal is taken out of the state, and is put back unless it passes.
        let Some(mut proposal) = self.state.proposals.remove(&number) else {
            return;
        };
        proposal.votes.insert(voter, vote);

        if passes_early(&self.state.tally(&proposal)) {
            self.enact(&proposal);
        } else {
            self.state.proposals.insert(number, proposal);
        }
    }

    /// Deletes a proposal at the end of its voting period, and tallies it unless it is void (M-16).
    fn end_period(&mut self, number: u64) {
        let removed = self.state.proposals.remove(&number);
        let Some(proposal) = removed.filter(|proposal| !proposal.is_void) else {
            return;
        };

        // M-20.1: the decision may change the rules and the voters, so those that failed to vote
        // are determined first. A voter that is newer than the proposal is excused. `voter_since`
        // is the number of the first proposal that could be opened after the member became a voter.
        let mut non_voters = Vec::new();
        if self.state.rules.remove_non_voters {
            for (key, member) in self.state.members() {
                let had_full_period = member.status.is_voter() && member.voter_since <= number;
                if had_full_period && !proposal.votes.contains_key(&key) {
                    non_voters.push(key);
                }
            }
        }

        // M-18.2: at the deadline, a majority of the votes cast suffices if there are enough in
        // favour. The early threshold, a percentage of all voters, is checked again too, because
        // the voters may have changed since the last vote.
        let tally = self.state.tally(&proposal);
        let has_majority = tally.yes > tally.no && tally.yes >= tally.thresholds.min_yes;
        if passes_early(&tally) || has_majority {
            self.enact(&proposal);
        } else {
            self.report(&proposal, ProposalOutcome::Rejected);
        }

        // M-20.3: remove the non-voters that the decision has not removed already. If no voter
        // would remain, none of them is removed. Each removal is a sanction (M-61), but leaves the
        // member's data entries as they are.
        non_voters.retain(|key| self.state.members.contains_key(key));
        if self.state.is_viable_without(&non_voters) {
            for key in non_voters {
                self.state.last_sanction = self.height;
                self.void_role_changes(key);
                self.remove_without_voiding(key, StatusCause::FailureToVote);
            }
        }
    }

    /// Applies the change of a proposal that has passed and has been deleted from the state (M-19).
    fn enact(&mut self, proposal: &ProposalRecord) {
        // A change has no effect if it would leave no voter, or exceed the limit of members or
        // seats (M-7). Even then, it is reported and voids its competitors.
        let is_applicable = self.state.is_applicable(&proposal.change);
        let outcome = if is_applicable {
            ProposalOutcome::Passed
        } else {
            ProposalOutcome::Inapplicable
        };
        self.report(proposal, outcome);

        // The votes on competing proposals were cast for a state that no longer exists. An Amend,
        // which has no subject, competes with all proposals, and any other change with those about
        // the same key. A rename changes no role, so it competes with none.
        let is_rename = self.state.is_rename(&proposal.change);
        if !is_rename {
            let subject = proposal.change.subject();
            self.void_where(ProposalOutcome::Superseded, |other| {
                subject.is_none() || other.change.subject() == subject
            });
        }

        if !is_applicable {
            return;
        }

        // M-61: after a sanction, earlier invitations no longer count as their owners' yes votes.
        if self.state.is_sanction(&proposal.change) {
            self.state.last_sanction = self.height;
        }

        let cause = StatusCause::Decision(proposal.id.number);
        match &proposal.change {
            Change::Amend(rules) => self.state.set_rules(*rules),
            Change::Remove { key, cutoff } => self.remove(*key, *cutoff, cause),
            Change::Restrict { key, cutoff } => {
                if self.state.members.contains_key(key) {
                    self.make_reader(*key, *cutoff, cause);
                } else {
                    // The subject must not escape the cutoff by leaving before the last vote.
                    self.remove(*key, *cutoff, cause);
                }
            }
            Change::SetRole { key, role, name } => {
                match role {
                    // The member has this role already. Setting its status again would, for
                    // example, turn a voter back into a candidate.
                    _ if is_rename => {}
                    MemberRole::Reader => {
                        // M-19.3: a former member keeps its cutoff. Any other key gets the cutoff
                        // 0, which voids all its entries.
                        let cutoff = self.state.cutoff(key).unwrap_or(UnixMillis(0));
                        self.make_reader(*key, cutoff, cause);
                    }
                    MemberRole::Learner => self.set_status(*key, MemberStatus::Learner, cause),
                    // The quorum grows only once the new voter's bot has shown that it runs.
                    MemberRole::Voter => self.set_status(*key, MemberStatus::Candidate, cause),
                }

                // An empty name leaves the member's name as it is.
                if let Some(member) = self.state.members.get_mut(key)
                    && !name.is_empty()
                {
                    member.name.clone_from(name);
                }
            }
        }
    }

    /// Makes the listed members the only voters, demotes the other voters and candidates to
    /// learners, and deletes all proposals (M-23).
    fn recover(&mut self, recovery: &Recovery) -> Result<(), InvalidBlock> {
        let Recovery { voters, signer, .. } = recovery;
        if !self.state.members.contains_key(signer) {
            return Err(InvalidBlock::InvalidRecoverySignature);
        }
        // M-23.1: the strictly ascending order also rules out duplicates.
        let is_valid = (1..=MAX_VOTERS).contains(&voters.len())
            && voters.is_sorted_by(|a, b| a < b)
            && voters
                .iter()
                .all(|key| self.state.members.contains_key(key));
        if !is_valid {
            return Err(InvalidBlock::InvalidRecovery);
        }

        // No proposal survives a recovery, and void ones do not keep their slots.
        self.void_where(ProposalOutcome::Cancelled, |_| true);
        self.state.proposals.clear();
        // M-61: invitations from before a recovery no longer count as their owners' yes votes.
        self.state.last_sanction = self.height;

        // Setting a status renews the member's stamp (M-8), so only those that change are set.
        let members: Vec<(BotId, MemberStatus)> = self
            .state
            .members()
            .map(|(key, member)| (key, member.status))
            .collect();
        for (key, old_status) in members {
            let status = if voters.contains(&key) {
                MemberStatus::Voter
            } else if old_status == MemberStatus::Reader {
                MemberStatus::Reader
            } else {
                MemberStatus::Learner
            };
            if status != old_status {
                self.set_status(key, status, StatusCause::Recovery);
            }
        }
        Ok(())
    }

    /// Voids each open SetRole for `key`, which loses its role without a decision (M-13, M-20). A
    /// rename or demotion would otherwise turn into a promotion or readmission.
    fn void_role_changes(&mut self, key: BotId) {
        self.void_where(
            ProposalOutcome::Superseded,
            |open| matches!(open.change, Change::SetRole { key: subject, .. } if subject == key),
        );
    }

    /// Voids the open proposals that match `predicate`. They keep their slots.
    fn void_where(
        &mut self,
        outcome: ProposalOutcome,
        predicate: impl Fn(&ProposalRecord) -> bool,
    ) {
        let mut voided = Vec::new();
        for proposal in self.state.proposals.values_mut() {
            if !proposal.is_void && predicate(proposal) {
                proposal.is_void = true;
                voided.push(proposal.clone());
            }
        }
        for proposal in &voided {
            self.report(proposal, outcome);
        }
    }

    /// Emits the event for a proposal that has been closed, before its subject's record changes.
    fn report(&mut self, proposal: &ProposalRecord, outcome: ProposalOutcome) {
        let mut proposal = proposal.clone();
        proposal.votes.retain(|key, _| self.state.is_voter(key));
        let tally = self.state.tally(&proposal);
        let renamed = match &proposal.change {
            change @ Change::SetRole { key, name, .. }
                if !name.is_empty() && self.state.is_rename(change) =>
            {
                self.state.member(key)
            }
            _ => None,
        };
        let is_amendment = matches!(proposal.change, Change::Amend(_));

        let decision = Decision {
            proposal,
            outcome,
            tally,
            height: self.height,
            renamed_from: renamed.map(|member| member.name.clone()),
            amended_from: is_amendment.then_some(self.state.rules),
        };
        self.events
            .push(MembershipEvent::Decided(Box::new(decision)));
    }

    /// Sets the status of `key`, and admits it if it is not a member.
    fn set_status(&mut self, key: BotId, status: MemberStatus, cause: StatusCause) {
        self.state.former_members.remove(&key);
        let member = self.state.members.entry(key).or_insert(MemberRecord {
            name: String::new(),
            status: MemberStatus::Learner,
            stamp: 0,
            voter_since: 0,
            cutoff: None,
        });

        let was_voter = member.status.is_voter();
        if !was_voter {
            member.voter_since = self.state.last_proposal_number + 1;
        }
        member.status = status;
        member.cutoff = None;

        self.renew_stamp(key);
        if was_voter || status.is_voter() {
            self.update_voters();
        }
        self.report_status(key, cause);
    }

    fn make_reader(&mut self, key: BotId, cutoff: UnixMillis, cause: StatusCause) {
        self.set_status(key, MemberStatus::Reader, cause);
        if let Some(member) = self.state.members.get_mut(&key) {
            member.cutoff = Some(cutoff);
        }
    }

    /// Ends the membership of `key`. If it has ended before, only the cutoff is replaced.
    fn remove(&mut self, key: BotId, cutoff: UnixMillis, cause: StatusCause) {
        if let Some(member) = self.state.members.remove(&key) {
            self.state.former_members.insert(
                key,
                FormerMember {
                    cutoff,
                    height: self.height,
                },
            );
            if member.status.is_voter() {
                self.update_voters();
            }
            self.report_status(key, cause);
        } else if let Some(former) = self.state.former_members.get_mut(&key) {
            former.cutoff = cutoff;
        }
    }

    /// Removes a member, and leaves its entries as valid or void as they are (M-13, M-20.3).
    fn remove_without_voiding(&mut self, key: BotId, cause: StatusCause) {
        let cutoff = self.state.cutoff(&key).unwrap_or(UnixMillis(u64::MAX));
        self.remove(key, cutoff, cause);
    }

    /// Gives a member a stamp that no member has had before (M-8).
    fn renew_stamp(&mut self, key: BotId) {
        self.state.last_stamp += 1;
        if let Some(member) = self.state.members.get_mut(&key) {
            member.stamp = self.state.last_stamp;
        }
    }

    /// Derives the voters from the member list. This visits every member.
    fn update_voters(&mut self) {
        let state = &mut self.state;
        state.voters = state
            .members()
            .filter(|(_, member)| member.status == MemberStatus::Voter)
            .map(|(key, _)| key)
            .collect();
    }

    /// Emits the event for a member that has been given a status or has been removed.
    fn report_status(&mut self, key: BotId, cause: StatusCause) {
        let status = self.state.status(&key);
        self.events.push(MembershipEvent::MemberChanged {
            member: key,
            status,
            cause,
        });
    }
}

/// Returns `true` if the yes votes have reached the early threshold (M-18.1).
fn passes_early(tally: &Tally) -> bool {
    tally
        .thresholds
        .early_yes
        .is_some_and(|needed| tally.yes >= needed)
}
