//! The types that all public state machines share.

/// A mistake in a call of a state machine. The call had no effect.
///
/// The text says what was wrong. It is meant for developers, and may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UsageError {
    /// An argument is too long or out of range.
    #[error("invalid argument: {0}")]
    InvalidArgument(&'static str),
}
