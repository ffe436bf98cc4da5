//! The types between this machine and its host: actions, events, requests and results.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::message::{Answer, CallId, CommandMessage};
use super::text::{CommandName, Words};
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
    Run(Run),
    /// A bot said something new about a call of this bot.
    Answer {
        /// The call.
        call: CallId,
        /// The bot.
        from: BotId,
        /// What it said.
        answer: Answer,
    },
    /// Nothing more will be heard of a call of this bot: everybody answered, or its time is over.
    Ended {
        /// The call.
        call: CallId,
        /// Those whose last answer is missing, and what they said before. It may have run there, or may still.
        missing: Vec<(BotId, Option<Answer>)>,
    },
}

impl CommandEvent {
    /// What happened, in a word.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Run(_) => "run",
            Self::Answer { .. } => "answer",
            Self::Ended { .. } => "ended",
        }
    }

    /// Who calls or answers.
    #[must_use]
    pub const fn peer(&self) -> Option<BotId> {
        match self {
            Self::Run(run) => Some(run.id.caller),
            Self::Answer { from, .. } => Some(*from),
            Self::Ended { .. } => None,
        }
    }
}

/// Names a call among those of everybody.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RunId {
    /// Who made it.
    pub caller: BotId,
    /// Its name there.
    pub call: CallId,
}

/// A command that somebody called and this bot is to run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Run {
    /// Names it.
    pub id: RunId,
    /// The command.
    pub name: CommandName,
    /// Its arguments, as the caller wrote them.
    pub arguments: Bytes,
    /// Until when the caller waits, as far as can be told. Then the run's place is free for another one, and what it brings is not
    /// heard any more: stop it.
    pub until: Instant,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Outcome {
    /// With a result of at most [`MAX_VALUE`](super::MAX_VALUE) bytes.
    Done(Bytes),
    /// In vain.
    Failed(Words),
    /// The host did not even begin.
    Refused(Words),
}

/// Why a run was not finished; nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FinishError {
    /// It was finished already, its time is over, or it never began.
    #[error("no such run, or it has ended")]
    NotRunning,
    /// Finish it with a smaller result, or with words.
    #[error("a result has at most 16 KiB")]
    Result,
}

/// Who is to run a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Target {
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
pub struct Request {
    /// Who is to run it.
    pub target: Target,
    /// The command.
    pub name: CommandName,
    /// At most [`MAX_VALUE`](super::MAX_VALUE) bytes.
    pub arguments: Bytes,
    /// How long answers are waited for: a day at most.
    pub within: Duration,
}

impl Request {
    /// A call for half a minute.
    pub fn new(target: Target, name: CommandName, arguments: impl Into<Bytes>) -> Self {
        let within = Duration::from_secs(30);
        Self {
            target,
            name,
            arguments: arguments.into(),
            within,
        }
    }
}

/// Why a call was not made; nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The arguments are too long.
    #[error("arguments have at most 16 KiB")]
    Arguments,
    /// No time at all, or more than a day.
    #[error("a call takes between a millisecond and a day")]
    Span,
    /// The bot is no other member, there is no other, or none offers the command.
    #[error("there is nobody to call: name another member, or wait until one offers the command")]
    Nobody,
    /// As many as can be are waited for.
    #[error("too many calls wait for answers")]
    TooMany,
}

/// Whom a right is given to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Who {
    /// Every member.
    Everybody,
    /// This one.
    One(BotId),
}

/// Which commands a right is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Which {
    /// All that are offered.
    All,
    /// This one.
    One(CommandName),
}
