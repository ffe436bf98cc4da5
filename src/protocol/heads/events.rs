//! This machine's actions for its host, and its events for the application.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use super::state::{Epoch, Head};
use crate::identity::BotId;
use crate::ids::LinkId;

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeadAction {
    /// Ask for this peer's messages with [`Heads::next_message`](super::Heads::next_message) as long as its link has room.
    HasMessages(LinkId),
    /// The peer holds other HEADs than this bot: they are about to be exchanged.
    DigestMismatch(LinkId),
    /// Store the value in place of an older one with its key, then call [`Heads::persisted`](super::Heads::persisted).
    Persist {
        /// Names this write.
        write: u64,
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// Tell the application.
    Notify(HeadEvent),
}

/// What the application may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum HeadEvent {
    /// A member appeared: heard for the first time, after a restart, or after an hour's silence. Old news of a member that is
    /// silent does not count.
    Appeared {
        /// Who.
        member: BotId,
        /// How old its HEAD is.
        age: Duration,
        /// How many bots it came through, by their word.
        hops: u8,
    },
    /// A member's card is there; read it with [`Heads::card`](super::Heads::card).
    InfoAvailable {
        /// Whose.
        member: BotId,
    },
    /// A member has another list of members than this bot, at the same height: the two were told different things.
    MembershipMismatch {
        /// Who.
        member: BotId,
        /// What it takes for the epoch.
        epoch: Epoch,
    },
    /// Two HEADs of one version: their author, or somebody with its key, says one thing here and another there. Its HEADs count
    /// again when it starts anew.
    Equivocation {
        /// Who.
        member: BotId,
        /// The proof, the same at every bot.
        proof: Box<[Head; 2]>,
    },
    /// This bot said this in an earlier life, and its records know nothing of it: they are an older copy, or were lost. What others
    /// know of it holds; what it heard itself since that copy is unknown.
    RollbackDetected {
        /// What it said.
        head: Box<Head>,
    },
    /// Another bot that runs now signs with this bot's key: stop one of the two, or give it a key of its own. Others hear only
    /// the one that was started last, and this one again once that one was silent for ten minutes.
    DuplicateIdentity {
        /// What the other one said.
        head: Box<Head>,
    },
    /// This bot's clock and that of most others differ by more than ten minutes. If this one is wrong, set it: until then others
    /// take what it writes too late, and refuse its calls. Told once, and again after a time in which they agreed.
    ClockSkew {
        /// This bot.
        member: BotId,
        /// By how many seconds this bot's clock is ahead; less than 0 when it is behind.
        ahead_secs: i64,
    },
}

impl HeadEvent {
    /// The event in a word.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Appeared { .. } => "appeared",
            Self::InfoAvailable { .. } => "card",
            Self::MembershipMismatch { .. } => "other_members",
            Self::Equivocation { .. } => "equivocation",
            Self::RollbackDetected { .. } => "old_records",
            Self::DuplicateIdentity { .. } => "second_life",
            Self::ClockSkew { .. } => "clock_differs",
        }
    }

    /// Of whom.
    #[must_use]
    pub const fn member(&self) -> BotId {
        match self {
            Self::Appeared { member, .. }
            | Self::InfoAvailable { member }
            | Self::MembershipMismatch { member, .. }
            | Self::ClockSkew { member, .. }
            | Self::Equivocation { member, .. } => *member,
            Self::RollbackDetected { head } | Self::DuplicateIdentity { head } => head.author(),
        }
    }
}

/// How a member does, by the age of its newest HEAD. Nobody is ever declared dead by others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Freshness {
    /// It was heard within the last two intervals, ten minutes.
    Fresh,
    /// It was not, but within the last hour.
    Stale,
    /// Not within the last hour.
    Silent,
}

/// A member as its newest HEAD shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeadEntry {
    /// The HEAD.
    pub head: Head,
    /// How old it is.
    pub age: Duration,
    /// How many bots it came through, by their word; 0 from a neighbour, and for this bot itself.
    pub hops: u8,
    /// The neighbour that told it first: the way to its author. Nothing for this bot itself.
    pub via: Option<BotId>,
}

impl HeadEntry {
    /// How the member does.
    #[must_use]
    pub fn freshness(&self) -> Freshness {
        match self.age.as_secs() {
            0..600 => Freshness::Fresh,
            600..3_600 => Freshness::Stale,
            _ => Freshness::Silent,
        }
    }
}

/// What a peer's message was worth, for who cares about the shape of the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReceiveStats {
    /// HEADs that were new.
    pub new: usize,
    /// HEADs that were there already, in the same version.
    pub duplicates: usize,
}

/// Why a peer's message was not taken: no honest bot passes such a thing on. Close the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a HEAD's signature does not verify")]
pub struct ForgedHead;
