//! The requests, results, events and actions of the [`Commands`](super::Commands) state machine.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::message::{CallId, CallStatus, CommandMessage};
use super::text::{CommandName, ShortText};
use crate::identity::BotId;
use crate::time::Instant;

/// An action that [`Commands`](super::Commands) requires of its host.
///
/// This enum is exhaustive because the host must handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandAction {
    /// Send `message` so that its recipient can authenticate it (K-8). Best-effort delivery is
    /// sufficient.
    Send {
        /// The member to which the command message is sent, or `None` for all members.
        to: Option<BotId>,
        /// The remote command request or response to send.
        message: CommandMessage,
    },
    /// Make a storage item durable, then call
    /// [`Commands::handle_persisted`](super::Commands::handle_persisted).
    Persist {
        /// The sequence number of this storage write. It increases with every write.
        write: u64,
        /// The storage key: at most 64 bytes of lower-case letters, digits and `/`.
        key: Bytes,
        /// The value to store, at most 256 bytes. An empty value deletes the storage item.
        value: Bytes,
    },
    /// Pass an event to the application.
    Notify(CommandEvent),
}

/// An event about an incoming or outgoing command call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandEvent {
    /// A member called a command on this bot. Execute it, then pass the result to
    /// `Node::respond`.
    ///
    /// This event is emitted at most once per call, even across restarts.
    Invocation(Invocation),
    /// A callee reported a new status for one of this bot's calls.
    Status {
        /// The id of the call whose status changed.
        call: CallId,
        /// The member that was called and reported the status.
        from: BotId,
        /// The status that the callee reported.
        status: CallStatus,
    },
    /// One of this bot's calls has ended, because all callees reported a final status, because it
    /// timed out, or because its callees are offline. This is the last event for the call.
    Ended {
        /// The id of the call that has ended.
        call: CallId,
        /// The callees that reported no final status, each with its latest status if there is one.
        /// Unless `are_offline` is set, the command may have run on them, or may still run.
        unfinished: Vec<(BotId, Option<CallStatus>)>,
        /// `true` if those callees have been offline and silent since the call was made. The
        /// command has not run on them, and never will.
        are_offline: bool,
    },
}

impl CommandEvent {
    /// Returns the name of the variant in `snake_case`, for traces and logs.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Invocation(_) => "invocation",
            Self::Status { .. } => "status",
            Self::Ended { .. } => "ended",
        }
    }

    /// Returns the other member involved in this command event, or `None` if the event is the
    /// [end](Self::Ended) of an outgoing call.
    #[must_use]
    pub const fn peer(&self) -> Option<BotId> {
        match self {
            Self::Invocation(invocation) => Some(invocation.id.caller),
            Self::Status { from, .. } => Some(*from),
            Self::Ended { .. } => None,
        }
    }
}

/// Identifies an incoming call among the calls of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InvocationId {
    /// The member that called the command.
    pub caller: BotId,
    /// The id that the caller chose for its command call.
    pub call: CallId,
}

/// An incoming command call from another member, which the application should execute.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Invocation {
    /// The id that identifies this incoming call when the application responds to it.
    pub id: InvocationId,
    /// The name of the command that the application should execute.
    pub name: CommandName,
    /// The caller's arguments. The library does not interpret or validate them.
    pub arguments: Bytes,
    /// The estimated time at which the member that called the command stops waiting for its result.
    ///
    /// The application should cancel the handler then, because the invocation stops counting
    /// towards the concurrency limits and its result is no longer accepted.
    pub deadline: Instant,
}

/// The result of executing an invocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandlerResult {
    /// The command succeeded, with a result of at most 16 KiB.
    Done(Bytes),
    /// The command ran and failed, with an error message.
    Failed(ShortText),
    /// The application declined to run the command, with a reason.
    Refused(ShortText),
}

/// The reason why a response to an [`Invocation`] was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RespondError {
    /// The incoming call is unknown, already has a response, or has passed its deadline.
    #[error("invocation is unknown or has already ended")]
    NotRunning,
    /// The result exceeds 16 KiB. The invocation is still running, so respond again with a smaller
    /// result or with [`HandlerResult::Failed`].
    #[error("command result exceeds 16 KiB")]
    ResultTooLarge,
}

/// The members on which a command is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallTarget {
    /// Call the command on the given member, which must not be this bot.
    One(BotId),
    /// Call the command on all other members that are online.
    All,
    /// Call the command on at most one of the other members that advertise it, chosen at random.
    /// Those that are offline are tried only if none is online.
    Any,
}

/// The parameters of an outgoing command call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallRequest {
    /// The members on which the command is called.
    pub target: CallTarget,
    /// The name of the remote command to call.
    pub name: CommandName,
    /// The command's arguments, at most 16 KiB. By convention they are one CBOR value.
    pub arguments: Bytes,
    /// How long to wait for results, from 1 millisecond to 24 hours.
    pub timeout: Duration,
}

impl CallRequest {
    /// Creates a request to call a remote command, with a timeout of 30 seconds.
    pub fn new(target: CallTarget, name: CommandName, arguments: impl Into<Bytes>) -> Self {
        Self {
            target,
            name,
            arguments: arguments.into(),
            timeout: Duration::from_secs(30),
        }
    }
}

/// The reason why a [`CallRequest`] was rejected. Nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The command's arguments exceed 16 KiB.
    #[error("call arguments exceed 16 KiB")]
    ArgumentsTooLarge,
    /// The timeout is shorter than 1 millisecond or longer than 24 hours.
    #[error("call timeout must be between 1 ms and 24 hours")]
    InvalidTimeout,
    /// The call has no valid callee: it names this bot or a non-member, it is for all members and
    /// no other is online, or none advertises the command. Choose another member, or retry later.
    #[error("no other member matches the call target")]
    NoTarget,
    /// This bot already has the maximum of 256 outgoing calls in progress. Retry after one of them
    /// has ended.
    #[error("limit of 256 concurrent calls reached")]
    TooManyCalls,
}
