//! The error type of all requests.

use alloc::string::{String, ToString};
use core::fmt;

/// The reason why a request failed.
///
/// Programs match on the [`kind`](Self::kind). The texts are for people, and may change in any
/// release. `Debug` prints them too, so that a `main` function can return this type.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Error {
    /// The class of the failure.
    pub kind: ErrorKind,
    /// What failed: one line in lower case, without a full stop.
    pub message: String,
    /// What the bot's owner can do about it.
    pub hint: Option<String>,
}

impl Error {
    /// Creates an error without a hint.
    pub fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self {
            kind,
            message: message.to_string(),
            hint: None,
        }
    }

    /// Adds advice for the bot's owner.
    #[must_use]
    pub fn with_hint(mut self, hint: impl fmt::Display) -> Self {
        self.hint = Some(hint.to_string());
        self
    }

    /// Prefixes the message with `context` and a colon.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.message = alloc::format!("{context}: {}", self.message);
        self
    }

    /// Returns the error of a request to a bot that has stopped.
    #[must_use]
    pub fn stopped() -> Self {
        Self::new(ErrorKind::Stopped, "the bot has stopped")
    }
}

/// Writes the message. The alternate form, `{:#}`, writes an `error:` line and any `hint:` line.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !f.alternate() {
            return f.write_str(&self.message);
        }
        write!(f, "error: {}", self.message)?;
        self.hint
            .iter()
            .try_for_each(|hint| write!(f, "\nhint: {hint}"))
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:?})", self.message, self.kind)?;
        match &self.hint {
            Some(hint) => write!(f, "; hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl core::error::Error for Error {}

api_types! {
    /// The class of an [`Error`].
    #[derive(Copy, Hash)]
    #[non_exhaustive]
    pub enum ErrorKind {
        /// An argument is malformed or out of range.
        InvalidArgument,
        /// A value, post, message or argument exceeds its size limit.
        TooLarge,
        /// A value from another member does not have the expected type.
        InvalidValue,
        /// The member, proposal or other object that the request names does not exist.
        NotFound,
        /// A name, prefix or proposal number matches more than one object.
        Ambiguous,
        /// The request is not possible in the current state of the bot or its community.
        InvalidState,
        /// This bot is not a member of the community, or its application has failed.
        NotAMember,
        /// This bot is not allowed to do that: it is a reader, is leaving, has no vote, or is not
        /// on a command's allow list.
        PermissionDenied,
        /// Too few voters are reachable for a decision.
        NoQuorum,
        /// This bot has used up its share of the replicated store.
        QuotaExceeded,
        /// A limit on concurrent work is reached. Retry later.
        Busy,
        /// The request needs another member or a value that cannot be reached at present.
        Unavailable,
        /// The request did not complete in time. It may still take effect.
        Timeout,
        /// The request was cancelled. It may still take effect.
        Cancelled,
        /// No member that the call could go to has registered the command.
        UnknownCommand,
        /// The command's handler returned an error or panicked.
        CommandFailed,
        /// A wrong wall clock, on this bot or another, prevents the request.
        ClockSkew,
        /// A subscriber did not keep up, and events were dropped.
        Lagged,
        /// Posts of another member were not received, for example because this bot was offline.
        PostGap,
        /// The bot has no stored community, and was not asked to create or join one.
        NoCommunity,
        /// The stored state belongs to another community or another key than the requested one.
        WrongCommunity,
        /// Another process is using the data directory or the port.
        InUse,
        /// The disk is full.
        StorageFull,
        /// The key or the stored state is damaged.
        StorageCorrupted,
        /// This needs a protocol version or a storage format that this release does not implement.
        UnsupportedVersion,
        /// Another operation on a file or socket failed.
        Io,
        /// The bot has stopped or is stopping.
        Stopped,
    }
}
