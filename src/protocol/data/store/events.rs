//! The store's results, actions and events.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::identity::BotId;
use crate::protocol::data::{EntryVersion, MergePolicy, SignedEntry, Value};

/// What became of an entry that came from somebody else. Exhaustive on purpose: each is to be acted on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a new entry is to be passed on"]
pub enum MergeOutcome {
    /// Nothing was under its place before: pass it on.
    New,
    /// It took the place of an older one: pass it on.
    Replaced,
    /// It is here already.
    Duplicate,
    /// A newer one is here.
    Superseded,
    /// It is of a time that has not come yet, and waits: its author's clock, or this bot's, is wrong.
    Deferred,
    /// No rule allows it: its namespace is not declared here, its author is no member that this bot knows or is far beyond its budget, its
    /// version is of no time that will come, or it is no floor where only floors are.
    Rejected,
    /// Its signature is not its author's: no honest bot passes it on.
    InvalidSignature,
}

/// Why nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// No such namespace: declare it in every bot.
    #[error("the namespace is not declared: declare it in every bot")]
    UnknownNamespace,
    /// Choose a key of 1 to 128 bytes of text without control characters.
    #[error("a key is 1 to 128 bytes of text without control characters")]
    InvalidKey,
    /// This bot is no member now.
    #[error("only members write")]
    NotAMember,
    /// More bytes than a value may have: cut it into several.
    #[error("a value has at most 65,024 bytes: cut it into several")]
    ValueTooLarge,
    /// The time at which it would end is over.
    #[error("the value would have ended already: choose a later end")]
    AlreadyExpired,
    /// The clock is behind what is there, or what this bot has ended: nothing of that time would hold.
    #[error("this bot's clock is behind earlier entries: set it right")]
    ClockBehind,
    /// There is nothing under the key.
    #[error("there is nothing to delete")]
    NotFound,
    /// It has so many keys in this namespace, as many as its [`Quota`](crate::protocol::data::Quota) has entries.
    #[error(
        "this bot has {0} keys here, as many as it may: delete some, or declare a quota with more `entries` in every bot"
    )]
    EntryQuotaExceeded(u32),
    /// The values of its keys in this namespace would have more than so many bytes, which its [`Quota`](crate::protocol::data::Quota) allows.
    #[error(
        "this bot's values here may have {0} bytes together: delete some, or declare a quota with more `bytes` in every bot"
    )]
    ByteQuotaExceeded(u64),
    /// So many keys and deleted ones are carried for it, as many as the others bear. What was deleted counts for some days, and until more
    /// than half of the members are there.
    #[error(
        "this bot has {0} keys here with those that it deleted, as many as the others bear: wait some days until these are forgotten, or \
         declare a quota with more `entries` in every bot"
    )]
    TombstoneQuotaExceeded(u32),
    /// It has written so often within an hour, as its [`Quota`](crate::protocol::data::Quota) allows; deleting goes on for a while.
    #[error(
        "this bot has written here {0} times within an hour, as often as it may: wait, or declare a quota with more `writes_per_hour` in \
         every bot"
    )]
    WriteRateExceeded(u32),
}

/// What the host of a store has to do. Exhaustive on purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "what is not persisted is lost at the next start"]
pub enum StoreAction {
    /// Store this value under this key; an empty value removes it.
    Persist {
        /// At most 64 bytes of `a-z0-9/`.
        key: Bytes,
        /// The record.
        value: Bytes,
    },
    /// Give this bot's own entry to the others, once everything before it is durable.
    Announce(SignedEntry),
    /// For the owner, or a log.
    Notify(StoreEvent),
}

/// What happened in a store besides what was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum StoreEvent {
    /// Another member wrote or deleted something, in a namespace that this bot does not ignore.
    Changed(SignedEntry),
    /// An entry that had waited for its time is in the store now.
    Released(SignedEntry),
    /// An entry counts as deleted from now on.
    Expired(SignedEntry),
    /// An entry is of a time that has not come: its author's clock is ahead, or this bot's is behind.
    Deferred(SignedEntry),
    /// What somebody wrote does not count any more, and has left the store.
    Purged {
        /// Who wrote it.
        author: BotId,
        /// How many entries.
        entries: u32,
    },
}

/// Whose word a reading is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueSource {
    /// This member's, since then.
    Member(BotId, EntryVersion),
    /// So many members'.
    Members(u32),
    /// This bot's owner's: it stays here, and always wins.
    LocalOverride,
}

/// What is in effect under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedValue {
    /// The value.
    pub value: Value,
    /// Whose word it is.
    pub source: ValueSource,
    /// Whether this bot is to act on it by itself.
    pub applies: bool,
}

/// Why something holds under a key, or does not.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Provenance {
    /// Whose word holds in the namespace.
    pub merge_policy: MergePolicy,
    /// What is in effect here.
    pub effective: Option<ResolvedValue>,
    /// What would be without this bot's owner.
    pub replicated: Option<ResolvedValue>,
    /// What members signed, each with the proof for anybody, the newest first; where they share the keys it overrides the others.
    pub entries: Vec<SignedEntry>,
    /// What waits, and counts for nothing.
    pub deferred: Vec<SignedEntry>,
}
