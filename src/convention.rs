//! The types that all public state machines share.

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

/// A mistake in a call of a state machine. The call had no effect.
///
/// The text says what was wrong. It is meant for developers, and may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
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
}
