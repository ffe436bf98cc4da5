//! The actions, outcomes and errors of the [`Claims`](super::Claims) state machine.

use super::message::{Agreement, ClaimMessage};
use crate::identity::BotId;

/// Distinguishes this bot's claims from each other. The application chooses a new one for each
/// claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// An action that [`Claims`](super::Claims) requires of its host.
///
/// This enum is exhaustive because the host must handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimAction {
    /// Sign the message and flood it to all members (C-2).
    Broadcast(ClaimMessage),
    /// Sign the message and send it to this bidder (C-10).
    Agree(BotId, Agreement),
    /// The state of one of this bot's claims has changed.
    Notify(Ticket, ClaimUpdate),
}

/// A change of one of this bot's claims. Every update except `Won` ends the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimUpdate {
    /// The waiting claim now holds its task. The lease is renewed until the claim ends.
    Won,
    /// The claim was waiting, and this member has finished its task.
    AlreadyDone(BotId),
    /// The claim was waiting, and this bot is shutting down or is no longer a member.
    Aborted,
    /// The claim held its task, and this bot has finished it.
    Finished,
    /// The claim held its task and no longer does, because this other member holds or has finished
    /// it. Without one, the process was paused beyond the lease, or this bot is shutting down or no
    /// longer a member.
    Lost(Option<BotId>),
}

/// The reason why a request about a claim was rejected. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// The lease is shorter than 1 second, or the lease or retention exceeds 24 hours.
    #[error("lease must be between 1 second and 24 hours, and retention at most 24 hours")]
    InvalidDuration,
    /// This bot has 4,096 claims that are waiting, held or not yet announced. Retry after some of
    /// them have ended.
    #[error("limit of 4,096 concurrent claims reached")]
    TooManyClaims,
    /// This bot is not a member of the community, or is shutting down.
    #[error("this bot is not an active member")]
    NotAMember,
}
