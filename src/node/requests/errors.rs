//! Assigns a kind and a hint to the errors of the state machines.

use crate::api::{Error, ErrorKind};
use crate::identity::IdError;
use crate::protocol::broadcast::PublishError;
use crate::protocol::claims::ClaimError;
use crate::protocol::commands::{CallError, InvalidCommandName, RespondError};
use crate::protocol::data::InvalidNamespace;
use crate::protocol::data::store::WriteError;
use crate::protocol::heads::BotInfoError;
use crate::protocol::link_table::{AcceptError, DialError, OutputQueueFull};
use crate::protocol::membership::{
    InvalidGenesis, InvalidTransaction, InviteError, MembershipError, ParseCodeError,
};
use crate::storage::RestoreError;

/// Implements `From<$source>` for [`Error`]. Each arm gives a kind, and optionally a hint.
macro_rules! classify {
    ($($source:ident { $($pattern:pat => $kind:ident $(: $hint:literal)?,)* })*) => {$(
        impl From<$source> for Error {
            fn from(error: $source) -> Self {
                match error {
                    $($pattern => Self::new(ErrorKind::$kind, &error)$(.with_hint($hint))?,)*
                }
            }
        }
    )*};
}

classify! {
    InvalidNamespace { _ => InvalidArgument, }
    InvalidCommandName { _ => InvalidArgument, }
    ParseCodeError { _ => InvalidArgument: "copy it again in full", }
    BotInfoError { _ => TooLarge: "use fewer or shorter commands, help texts and addresses", }
    OutputQueueFull { _ => Busy, }

    InvalidGenesis {
        InvalidGenesis::UnsupportedVersion(_) => UnsupportedVersion,
        _ => InvalidArgument,
    }

    IdError {
        IdError::InvalidLength { .. } => InvalidArgument: "copy it again in full",
        IdError::InvalidChecksum { .. } => InvalidArgument:
            "it was probably mistyped, so copy it again",
        IdError::WeakKey => InvalidArgument: "no correct bot has such a key, so do not admit it",
        _ => InvalidArgument,
    }

    WriteError {
        WriteError::WrongMergeKind
        | WriteError::InvalidKey
        | WriteError::AlreadyExpired
        | WriteError::CounterOverflow => InvalidArgument,
        WriteError::NotAMember => NotAMember,
        WriteError::ValueTooLarge => TooLarge: "split it across several keys",
        WriteError::ClockBehind => ClockSkew:
            "check this computer's clock; if it is right but was fast before, read `interbot doctor` \
             and run `interbot resume`",
        WriteError::VersionsExhausted => ClockSkew:
            "check this computer's clock; if it is right, somebody else has this bot's key, so join \
             with a new one and have the old one removed",
        WriteError::NotFound => NotFound,
        WriteError::EntryQuotaExceeded(_) | WriteError::ByteQuotaExceeded(_) => QuotaExceeded,
    }

    PublishError {
        PublishError::TooLong(_) => TooLarge,
        PublishError::TopicTooLong(_) => InvalidArgument,
    }

    CallError {
        CallError::ArgumentsTooLarge => TooLarge,
        CallError::InvalidTimeout => InvalidArgument,
        CallError::TooManyCalls => Busy: "try again after some calls have finished",
        _ => Unavailable,
    }

    ClaimError {
        ClaimError::InvalidDuration => InvalidArgument,
        ClaimError::TooManyClaims => Busy: "try again after some claims have ended",
        ClaimError::NotAMember => NotAMember,
    }

    RespondError {
        RespondError::NotRunning => NotFound,
        RespondError::ResultTooLarge => TooLarge,
    }

    AcceptError {
        AcceptError::ClientOnly => InvalidState,
        AcceptError::ShutDown => Stopped,
        AcceptError::OutputQueueFull(_) => Busy,
    }

    DialError {
        DialError::SelfConnection | DialError::InvalidAddress => InvalidArgument,
    }

    InvalidTransaction {
        InvalidTransaction::NotAMember => NotAMember: "ask a member for an invitation",
        InvalidTransaction::NotAVoter =>
            PermissionDenied: "ask a voter to propose this bot's promotion",
        InvalidTransaction::NotTheAuthor => PermissionDenied,
        InvalidTransaction::TooManyProposals =>
            Busy: "wait until one of them passes or its voting period ends",
        InvalidTransaction::InvalidText
        | InvalidTransaction::InvalidKey
        | InvalidTransaction::VersionLowered
        | InvalidTransaction::InvalidRules(_) => InvalidArgument,
        InvalidTransaction::LastVoter => InvalidState:
            "admit or promote another voter first; a bot that is the only member need not leave",
        _ => InvalidState,
    }

    InviteError {
        InviteError::NotAMember => NotAMember,
        InviteError::ClientOnly =>
            InvalidState: "let this bot listen and advertise an address, or ask another member",
        InviteError::InvalidAddress | InviteError::ZeroLifetime => InvalidArgument,
        InviteError::TooManyInvitations => Busy: "revoke one, or wait until one is used or expires",
        InviteError::CommunityFull => InvalidState,
        InviteError::NoQuorum { .. } => NoQuorum:
            "wait until more are online; an invitation to rejoin works without a quorum",
    }

    RestoreError {
        RestoreError::Corrupted(_) | RestoreError::Missing(_) => StorageCorrupted:
            "restore a backup, or keep the key, move the stored state away and ask a member for an \
             invitation to rejoin",
        RestoreError::WrongCommunity | RestoreError::WrongIdentity(_) =>
            WrongCommunity: "use a separate data directory for each bot and community",
        RestoreError::NoLedger => NoCommunity: "create a community, or join one with an invitation",
    }
}

impl From<MembershipError> for Error {
    fn from(error: MembershipError) -> Self {
        let with_kind = |kind| Self::new(kind, error);
        match error {
            MembershipError::InvalidTransaction(error) => error.into(),
            MembershipError::AmbiguousNumber(_) => with_kind(ErrorKind::Ambiguous)
                .with_hint("read the proposal again, then use its id in place of the number"),
            MembershipError::SlotReserved => with_kind(ErrorKind::Busy).with_hint(
                "ask another voter, or wait until one of them passes or its voting period ends",
            ),
            MembershipError::UnsupportedVersion(_) => with_kind(ErrorKind::UnsupportedVersion)
                .with_hint("upgrade interbot, and restart this bot"),
            MembershipError::UnknownHeight(_) => with_kind(ErrorKind::NotFound),
            MembershipError::InvalidRecovery(_) => with_kind(ErrorKind::InvalidArgument),
            MembershipError::CheckpointNotFetched => with_kind(ErrorKind::InvalidState)
                .with_hint("prepare or fetch it first, and read the preview"),
            _ => with_kind(ErrorKind::InvalidState),
        }
    }
}
