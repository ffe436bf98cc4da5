//! Advice for bot owners, to show next to the errors of the `interbot` library.

use std::fmt::Display;

use interbot::IdError;
use interbot::membership::{InvalidTransaction, InviteError, MembershipError};
use interbot::protocol::commands::CallError;
use interbot::protocol::data::store::WriteError;

/// An error that a bot's owner may be able to resolve.
///
/// The errors of the `interbot` library state only what failed. This trait adds what to do.
pub trait Hint: Display {
    /// Returns what the owner can do about the error, or `None` if there is no advice.
    fn hint(&self) -> Option<&'static str>;

    /// Returns the error message, followed by the [hint](Self::hint) if there is one.
    fn with_hint(&self) -> String {
        match self.hint() {
            Some(hint) => format!("{self}; {hint}"),
            None => self.to_string(),
        }
    }
}

impl Hint for WriteError {
    fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::ValueTooLarge => "split it across several keys",
            Self::ClockBehind => "check this computer's clock",
            Self::EntryQuotaExceeded(_) | Self::ByteQuotaExceeded(_) => {
                "delete some keys, or raise the community's quota"
            }
            Self::GarbageLimitExceeded => {
                "try again once all members have been online, or raise the community's quota"
            }
            _ => return None,
        })
    }
}

impl Hint for CallError {
    fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::NoTarget => "call another member, or wait until one registers the command",
            Self::TooManyCalls => "try again after some calls have finished",
            _ => return None,
        })
    }
}

impl Hint for IdError {
    fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::InvalidLength { .. } => "copy it again in full",
            Self::InvalidChecksum { .. } => "it was probably mistyped, so copy it again",
            Self::NotCanonical | Self::NotOnCurve => "ask the bot's owner for the correct id",
            Self::WeakKey => "no correct bot has such a key, so do not admit it",
            _ => return None,
        })
    }
}

impl Hint for InvalidTransaction {
    fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::NotAMember => "ask a member for an invitation",
            Self::NotAVoter => "ask a voter to propose this bot's promotion",
            Self::TooManyProposals => "wait until one of them passes or its voting period ends",
            Self::ProposalNotOpen(_) => "`proposals` lists the open ones",
            Self::TooFewValidators => "admit or promote another voter first",
            _ => return None,
        })
    }
}

impl Hint for MembershipError {
    fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::InvalidTransaction(error) => return error.hint(),
            Self::AmbiguousNumber(_) => {
                "read it with `proposals`, then use this id in place of the number"
            }
            Self::PreviewOutdated => "read the new preview, and confirm again if you agree",
            Self::CheckpointNotFetched => "use `recover` or `follow` to see a current preview",
            _ => return None,
        })
    }
}

impl Hint for InviteError {
    fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::ClientOnly => "ask another member",
            Self::NoQuorum { .. } => {
                "`invite rejoin` still works for a bot that is already a member"
            }
            _ => return None,
        })
    }
}
