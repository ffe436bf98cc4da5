//! The types that all public state machines share.

use alloc::string::String;

use crate::time::Instant;

/// The result of `poll` on a [`Node`](crate::Node) or another [state machine](crate::machine):
/// either its next action, or the time at which it needs to run again.
///
/// This enum is exhaustive on purpose, so that a new kind of output breaks the build of every host.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "the host must execute every action"]
pub enum Output<A> {
    /// The host must execute this action and then poll again.
    Do(A),
    /// The output queue is empty. The host can wait for the next input.
    Idle {
        /// The time at which the host must pass the input `Timeout`, or `None` if no timer is
        /// pending. It replaces any earlier deadline.
        wake_at: Option<Instant>,
    },
}

/// The number of unpolled actions from which a state machine refuses input from its peers.
pub(crate) const MAX_UNPOLLED: usize = 65_536;

/// Why a call of one of the [state machines](crate::machine) has failed. It had no effect.
///
/// Every variant but [`Refused`](Self::Refused) means that the host has made a mistake, or that its
/// storage is unusable. The texts say what was wrong, and may change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UsageError {
    /// The call is not possible in the state machine's present state.
    #[error("call in the wrong state: {0}")]
    WrongState(&'static str),
    /// The state machine accepts this input only after its pending actions have been executed. Poll
    /// it until it is idle, then pass the same input again.
    #[error("the state machine must be polled first")]
    Busy,
    /// An argument is too long or out of range.
    #[error("invalid argument: {0}")]
    InvalidArgument(&'static str),
    /// The ledger does not allow this command of [`Voting`](crate::membership::Voting).
    ///
    /// Other members can cause this, for example by deciding a proposal before this bot has voted.
    /// Show the text to the bot's owner, and carry on.
    #[error("{0}")]
    Refused(String),
    /// The storage items belong to another bot or community. Use separate storage for each.
    #[error("the stored state belongs to another bot or community")]
    ForeignStorage,
    /// The storage items have this format instead of
    /// [`StorageItem::FORMAT_VERSION`](crate::StorageItem::FORMAT_VERSION). Open them with the
    /// release that wrote them, or a later one.
    #[error("the stored state has format {0}, which this version of interbot cannot read")]
    StorageFormat(u8),
    /// The essential storage item with this key is damaged or missing. Restore a backup, or start
    /// without items.
    #[error("storage item `{0}` is damaged or missing")]
    StorageCorrupted(String),
}
