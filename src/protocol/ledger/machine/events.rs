//! The ledger's actions for its host, and its events for the owner.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::super::certificate::Certificate;
use super::super::header::Header;
use super::super::ids::{Height, StatementId};
use super::super::next::Tally;
use super::super::statement::{Ask, Vote};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::UnixMillis;

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerAction {
    /// Ask for this peer's messages with [`Ledger::next_message`](super::Ledger::next_message) as
    /// long as its link has room.
    HasMessages(LinkId),
    /// Store the record in place of an older one with its key, an empty value in place of any, then
    /// call [`Ledger::persisted`](super::Ledger::persisted).
    Persist {
        /// Names this write; they grow.
        write: u64,
        /// The key: at most 64 bytes of lower-case letters, digits and `/`.
        key: Bytes,
        /// The value; empty when the record is no longer needed.
        value: Bytes,
    },
    /// Tell the owner.
    Notify(LedgerEvent),
}

/// What the owner may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum LedgerEvent {
    /// Somebody asks the members something.
    Proposed(Box<Question>),
    /// A question is decided within a day, and the owner has not answered it.
    Reminder(Box<Question>),
    /// The community is one height on: what became of which question, who fell asleep, and who
    /// votes from now on.
    Height(Box<Header>),
    /// A member promised two things that cannot both be honest: it lies, or its key is on two
    /// machines. Nothing follows from that by itself; ask the others to remove it.
    Contradicted(BotId),
    /// Two certificates for one height: more members cheated than the community bears. The ledger
    /// has stopped.
    Forked(Box<Fork>),
    /// This bot's records were lost, or are an older copy: it signs no height until one has listed
    /// that it is here.
    Lost,
    /// It signs heights again.
    Found,
}

impl LedgerEvent {
    /// What happened, in a word.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Proposed(_) => "proposed",
            Self::Reminder(_) => "reminder",
            Self::Height(_) => "height",
            Self::Contradicted(_) => "contradicted",
            Self::Forked(_) => "forked",
            Self::Lost => "lost",
            Self::Found => "found",
        }
    }

    /// The height that it is about, where it is about one.
    #[must_use]
    pub fn height(&self) -> Option<Height> {
        match self {
            Self::Height(header) => Some(header.height),
            _ => None,
        }
    }
}

/// Two headers of one height.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Fork {
    /// The one that this bot follows.
    pub ours: Certificate,
    /// The other one.
    pub theirs: Certificate,
    /// Who signed both.
    pub signed_both: Vec<BotId>,
}

/// An open question, with what an owner needs to answer it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Question {
    /// Its name.
    pub id: StatementId,
    /// Who asks.
    pub author: BotId,
    /// What is asked.
    pub ask: Ask,
    /// The author's words.
    pub text: Bytes,
    /// When those who answered decide it, by this bot's clock, unless enough say yes before.
    pub ends_at: UnixMillis,
    /// The voters' answers, as far as they are known here.
    pub tally: Tally,
    /// This owner's answer, if there is one.
    pub answer: Option<Vote>,
}
