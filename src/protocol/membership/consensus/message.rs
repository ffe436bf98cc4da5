//! The signed messages of consensus.
//!
//! A message does not state its height. Its signature covers the id of the parent block, which
//! binds it to one community, one branch and one height (rule M-26).

use alloc::vec::Vec;

use super::super::block::{Block, BlockId};
use super::super::codec::{Signature, with_domain};
use super::super::transaction::{QuorumSignatures, VoterIndex};
use super::tendermint::{RoundStep, VoteKind};
use crate::wire::{enum_codec, struct_codec};

enum_codec!(RoundStep { 0 => Propose, 1 => Prevote, 2 => Precommit });
enum_codec!(VoteKind { 1 => Prevote, 2 => Precommit });

/// The content that a voter signs in a proposal or vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Statement {
    /// The type of the message.
    pub step: RoundStep,
    /// The round of the message.
    pub round: u32,
    /// The block that is proposed or voted for, or `None` in a vote for nil.
    pub block: Option<BlockId>,
    /// The valid round of a proposal. Always `None` in a vote.
    pub valid_round: Option<u32>,
}

struct_codec!(Statement {
    step,
    round,
    block,
    valid_round
});

impl Statement {
    /// Returns the statement of a vote.
    #[must_use]
    pub fn vote(kind: VoteKind, round: u32, block: Option<BlockId>) -> Self {
        Self {
            step: kind.into(),
            round,
            block,
            valid_round: None,
        }
    }

    /// Returns the statement of a precommit for `block`, which a certificate's signatures cover.
    #[must_use]
    pub fn precommit(round: u32, block: BlockId) -> Self {
        Self::vote(VoteKind::Precommit, round, Some(block))
    }

    /// Returns the bytes that a voter signs at the height above the block `parent`.
    #[must_use]
    pub fn signed_bytes(&self, parent: BlockId) -> Vec<u8> {
        with_domain("interbot consensus 1", &parent.0, self)
    }
}

/// The block that the leader of a round proposes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BlockProposal {
    /// The round, which determines the leader.
    pub round: u32,
    /// An earlier round in which a quorum prevoted for this block, if the leader knows of one.
    pub valid_round: Option<u32>,
    /// The proposed block.
    pub block: Block,
    /// The leader's signature of the [`statement`](Self::statement).
    pub signature: Signature,
}

struct_codec!(BlockProposal {
    round,
    valid_round,
    block,
    signature
});

impl BlockProposal {
    /// Returns the statement that the leader signs.
    #[must_use]
    pub fn statement(&self) -> Statement {
        Statement {
            step: RoundStep::Propose,
            round: self.round,
            block: Some(self.block.id()),
            valid_round: self.valid_round,
        }
    }
}

/// A voter's prevote or precommit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConsensusVote {
    /// The type of the vote.
    pub kind: VoteKind,
    /// The round of the vote.
    pub round: u32,
    /// The block that is voted for, or `None` for nil.
    pub block: Option<BlockId>,
    /// The voter that voted.
    pub signer: VoterIndex,
    /// The voter's signature of the [`statement`](Self::statement).
    pub signature: Signature,
}

struct_codec!(ConsensusVote {
    kind,
    round,
    block,
    signer,
    signature
});

impl ConsensusVote {
    /// Returns the statement that the voter signs.
    #[must_use]
    pub fn statement(&self) -> Statement {
        Statement::vote(self.kind, self.round, self.block)
    }
}

/// A proposal with the prevotes of a quorum for its block, in the proposal's round (M-28).
///
/// A bot stores only one vote per voter, round and type. Without this message, a voter that
/// equivocates could make one bot lock a block and hide the reason from all others.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Polka {
    /// The leader's proposal.
    pub proposal: BlockProposal,
    /// The prevote signatures.
    pub prevotes: QuorumSignatures,
}

struct_codec!(Polka { proposal, prevotes });

/// A message that bots relay until its height is decided.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ConsensusMessage {
    /// A leader's proposal.
    Proposal(BlockProposal),
    /// A prevote or precommit.
    Vote(ConsensusVote),
    /// A proposal with a quorum of prevotes.
    Polka(Polka),
}

enum_codec!(ConsensusMessage { 0 => Proposal(proposal), 1 => Vote(vote), 2 => Polka(polka) });

impl ConsensusMessage {
    /// Returns the round to which the message belongs.
    #[must_use]
    pub const fn round(&self) -> u32 {
        match self {
            Self::Proposal(proposal) | Self::Polka(Polka { proposal, .. }) => proposal.round,
            Self::Vote(vote) => vote.round,
        }
    }
}
