//! The actions, events and errors of the membership state machine.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::admission::JoinRequest;
use super::applicant::JoinState;
use super::block::Checkpoint;
use super::evidence::Evidence;
use super::governance::{InvalidBlock, InvalidTransaction};
use super::recovery::CheckpointPreview;
use super::state::{Decision, MemberStatus, ProposalRecord};
use super::submissions::SubmissionId;
use super::transaction::{Choice, ProposalId};
use crate::identity::BotId;
use crate::ids::LinkId;

/// An output of [`Membership`](super::Membership). The enum is exhaustive because the caller must
/// handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipAction {
    /// Messages are waiting for this link. Call `next_message` while the link has capacity.
    HasMessages(LinkId),
    /// Store `value` under `key`, or delete the key if `value` is empty. Call `handle_persisted`
    /// once this write and all earlier ones are durable.
    Persist {
        /// Id of the write, to pass back once it is durable.
        write: u64,
        /// Key of the storage item.
        key: Bytes,
        /// Value of the storage item.
        value: Bytes,
    },
    /// The ledger has a new tip. Apply its member list before handling any other message (M-46).
    LedgerChanged,
    /// Keep a restricted link with this peer, in order to join or to fetch a checkpoint.
    Connect {
        /// The inviter, or the source of the checkpoint.
        peer: BotId,
        /// The peer's addresses, at least one.
        addresses: Vec<String>,
    },
    /// The restricted link that [`Connect`](Self::Connect) requested is no longer needed.
    Release,
    /// This restricted link has served its purpose. Close it.
    Close(LinkId),
    /// Emit an event to the application.
    Notify(MembershipEvent),
}

/// The reason why a member's status has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatusCause {
    /// The proposal with this number passed.
    Decision(u64),
    /// The member left, gave up its vote, or became a voter after its admission.
    OwnRequest,
    /// The member ignored a proposal, and the rules remove such members.
    FailureToVote,
    /// A recovery replaced the voters.
    Recovery,
}

/// An event about join/leave voting.
///
/// A bot that catches up emits the events of the missed blocks in order. A bot that joins or
/// follows a checkpoint emits [`CheckpointAdopted`](Self::CheckpointAdopted) in their place.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MembershipEvent {
    /// A proposal was opened. Show it to the owner, who can answer with
    /// `Membership::vote`.
    Proposed(Box<ProposalRecord>),
    /// Only a seventh of a proposal's voting period remains, and this bot's owner has not voted.
    ///
    /// The reminder may be repeated after a restart.
    Reminder(Box<ProposalRecord>),
    /// A vote was committed to the ledger.
    Voted {
        /// The proposal that was voted on.
        proposal: ProposalId,
        /// The member that voted.
        voter: BotId,
        /// The vote, which replaces any earlier one by that member.
        choice: Choice,
    },
    /// A proposal was closed: it passed, was rejected or became void.
    Decided(Box<Decision>),
    /// A bot was admitted or removed, or a member's status has changed.
    MemberChanged {
        /// The bot concerned, which may be this one.
        member: BotId,
        /// The bot's new status, or `None` if it is no longer a member.
        status: Option<MemberStatus>,
        /// The reason for the change.
        cause: StatusCause,
    },
    /// A block was appended to the ledger. This follows the events of the block's transactions.
    Committed(Checkpoint),
    /// A proposal, vote, withdrawal or departure of this bot was committed to the ledger.
    SubmissionCommitted {
        /// The id that the `Node` method returned. Automatic submissions have ids too.
        submission: SubmissionId,
        /// The proposal that was opened, voted on or withdrawn. `None` for a departure.
        proposal: Option<ProposalId>,
    },
    /// A proposal, vote, withdrawal or departure of this bot became invalid before it was
    /// committed.
    SubmissionFailed {
        /// The id that the `Node` method returned. Automatic submissions have ids too.
        submission: SubmissionId,
        /// The reason, such as that the proposal was decided in the meantime.
        error: InvalidTransaction,
    },
    /// A learner has invited a bot, and asks the voters to propose its admission.
    JoinRequested(Box<JoinRequest>),
    /// This bot's own application for membership has reached a new state.
    JoinProgress(JoinState),
    /// This member says that it is on another branch of the ledger.
    OtherBranch(BotId),
    /// A voter has signed conflicting consensus messages. This is emitted once per voter.
    Misbehaviour(Box<Evidence>),
    /// The ledger that ends at a checkpoint has been downloaded and verified. Show the preview to
    /// the owner, who can accept it with
    /// `Membership::confirm_checkpoint`.
    CheckpointFetched(Box<CheckpointPreview>),
    /// No peer has supplied the ledger that ends at this checkpoint for a minute, so
    /// `Membership::fetch_checkpoint` has given up.
    CheckpointUnavailable {
        /// The checkpoint that was asked for.
        checkpoint: Checkpoint,
        /// The protocol version at which a peer's ledger has become unreadable for this bot.
        later_version: Option<u16>,
    },
    /// This bot now follows the ledger that contains this checkpoint. Members and proposals may
    /// have changed without further events, so read them again.
    CheckpointAdopted(Checkpoint),
}

/// The reason why a node refused a request about membership. The request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The community has a fixed member list, or this bot is joining and has not downloaded the
    /// ledger yet.
    #[error("this bot has no membership ledger")]
    NoLedger,
    /// The community uses this protocol version, or the request would support it, and this bot does
    /// not implement it.
    #[error("this needs protocol version {0}, which this release of interbot does not implement")]
    UnsupportedVersion(u16),
    /// The transaction would be invalid in the current state of the ledger.
    #[error(transparent)]
    InvalidTransaction(#[from] InvalidTransaction),
    /// The proposal would have no effect if it passed, because the key already has that role or
    /// has never been a member, or the rules are already in force.
    #[error("the proposal would change nothing")]
    NoChange,
    /// The proposal could not take effect, because it would leave no voter or exceed the
    /// maximum number of voters or members.
    #[error("the change would leave no voter, or exceed the maximum size")]
    Inapplicable,
    /// This bot has three proposals, and keeps its last slot for a removal or a demotion to a
    /// reader.
    #[error(
        "this bot has three proposals in their voting periods, and keeps the fourth for a removal \
         or a demotion to a reader"
    )]
    SlotReserved,
    /// This bot has already submitted the same vote, withdrawal or proposal, or a departure.
    #[error("this bot has already submitted that request")]
    AlreadySubmitted,
    /// Before a recovery, this bot announced a different proposal under the same number. Show the
    /// owner the current one, and vote with its full id.
    #[error("number {} has denoted two different proposals; the current one is {}", .0.number, .0)]
    AmbiguousNumber(ProposalId),
    /// The ledger has no block at this height.
    #[error("the ledger has no block at height {0}")]
    UnknownHeight(u64),
    /// The recovery is invalid, because this bot or a voter is no member at the chosen height.
    #[error(transparent)]
    InvalidRecovery(#[from] InvalidBlock),
    /// The ledger already contains the checkpoint, so there is nothing to follow.
    #[error("this bot already follows that checkpoint")]
    CheckpointKnown,
    /// No preview of the checkpoint is pending. Prepare or fetch it first.
    #[error("that checkpoint has not been prepared or fetched")]
    CheckpointNotFetched,
    /// A member was removed after the preview, and the checkpoint would reinstate it or change its
    /// cutoff. [`MembershipEvent::CheckpointFetched`] has a new preview, which the owner can
    /// confirm.
    #[error("a member was removed after the preview, and the checkpoint would undo that")]
    PreviewOutdated,
}
