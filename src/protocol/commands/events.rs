//! The types between this machine and its host: actions, events, requests and results.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::message::{CallId, CallStatus, CommandMessage};
use super::text::{CommandName, ShortText};
use crate::identity::BotId;
use crate::time::Instant;

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandAction {
    /// Sign the message and send it, as well as it goes: it may get lost.
    Send {
        /// To whom; nothing for all members.
        to: Option<BotId>,
        /// The message.
        message: CommandMessage,
    },
    /// Store the record in place of an older one with its key, an empty value in place of any, then call
    /// [`Commands::persisted`](super::Commands::persisted).
    Persist {
        /// Names this write; they grow.
        write: u64,
        /// The key: at most 64 bytes of lower-case letters, digits and `/`.
        key: Bytes,
        /// The value, at most 17 kB; empty when the record is no longer needed.
        value: Bytes,
    },
    /// Tell the host.
    Notify(CommandEvent),
}

/// What the host hears.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum CommandEvent {
    /// Run this, then call [`Commands::finish`](super::Commands::finish). It is said once for each call, ever.
    Invocation(Invocation),
    /// A bot said something new about a call of this bot.
    Status {
        /// The call.
        call: CallId,
        /// The bot.
        from: BotId,
        /// What it said.
        status: CallStatus,
    },
    /// Nothing more will be heard of a call of this bot: everybody answered, or its time is over.
    Ended {
        /// The call.
        call: CallId,
        /// Those whose last answer is missing, and what they said before. It may have run there, or may still.
        unfinished: Vec<(BotId, Option<CallStatus>)>,
    },
}

impl CommandEvent {
    /// What happened, in a word.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Invocation(_) => "run",
            Self::Status { .. } => "answer",
            Self::Ended { .. } => "ended",
        }
    }

    /// Who calls or answers.
    #[must_use]
    pub const fn peer(&self) -> Option<BotId> {
        match self {
            Self::Invocation(run) => Some(run.id.caller),
            Self::Status { from, .. } => Some(*from),
            Self::Ended { .. } => None,
        }
    }
}

/// Names a call among those of everybody.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct InvocationId {
    /// Who made it.
    pub caller: BotId,
    /// Its name there.
    pub call: CallId,
}

/// A command that somebody called and this bot is to run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Invocation {
    /// Names it.
    pub id: InvocationId,
    /// The command.
    pub name: CommandName,
    /// Its arguments, as the caller wrote them.
    pub arguments: Bytes,
    /// Until when the caller waits, as far as can be told. Then the run's place is free for another one, and what it brings is not
    /// heard any more: stop it.
    pub deadline: Instant,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum HandlerResult {
    /// With a result of at most [`MAX_VALUE`](super::MAX_VALUE) bytes.
    Done(Bytes),
    /// In vain.
    Failed(ShortText),
    /// The host did not even begin.
    Refused(ShortText),
}

/// Why a run was not finished; nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RespondError {
    /// It was finished already, its time is over, or it never began.
    #[error("no such run, or it has ended")]
    NotRunning,
    /// Finish it with a smaller result, or with words.
    #[error("a result has at most 16 KiB")]
    ResultTooLarge,
}

/// Who is to run a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum CallTarget {
    /// This bot.
    One(BotId),
    /// Every other member.
    All,
    /// One of those who offer the command.
    Any,
}

/// A call that is to be made.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CallRequest {
    /// Who is to run it.
    pub target: CallTarget,
    /// The command.
    pub name: CommandName,
    /// At most [`MAX_VALUE`](super::MAX_VALUE) bytes.
    pub arguments: Bytes,
    /// How long answers are waited for: a day at most.
    pub timeout: Duration,
}

impl CallRequest {
    /// A call for half a minute.
    pub fn new(target: CallTarget, name: CommandName, arguments: impl Into<Bytes>) -> Self {
        let timeout = Duration::from_secs(30);
        Self {
            target,
            name,
            arguments: arguments.into(),
            timeout,
        }
    }
}

/// Why a call was not made; nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The arguments are too long.
    #[error("arguments have at most 16 KiB")]
    ArgumentsTooLarge,
    /// No time at all, or more than a day.
    #[error("a call takes between a millisecond and a day")]
    InvalidTimeout,
    /// The bot is no other member, there is no other, or none offers the command.
    #[error("there is nobody to call: name another member, or wait until one offers the command")]
    NoTarget,
    /// As many as can be are waited for.
    #[error("too many calls wait for answers")]
    TooManyCalls,
}

/// Whom a right is given to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Principal {
    /// Every member.
    AnyMember,
    /// This one.
    Member(BotId),
}

/// Which commands a right is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum CommandScope {
    /// All that are offered.
    All,
    /// This one.
    Named(CommandName),
}
