//! Results, actions and events of the entry store.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::identity::BotId;
use crate::protocol::data::{EntryVersion, MergePolicy, SignedEntry, Value};

/// The result of merging a received entry. The enum is exhaustive, because callers must handle
/// every case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "an accepted entry must be forwarded"]
pub enum MergeOutcome {
    /// The store had no earlier version of the received entry, and inserted it. Forward it to the
    /// neighbours.
    New,
    /// The received entry replaced an older version in the store. Forward it to the neighbours.
    Replaced,
    /// The store already has this entry.
    Duplicate,
    /// The received entry is obsolete: the store has a newer version, or its author has
    /// garbage-collected that version.
    Superseded,
    /// The entry is dated more than 10 minutes in the future and was not inserted (E-6). The
    /// author's clock or the local clock is wrong.
    Deferred,
    /// The received entry was rejected: its namespace is undeclared, its author is unauthorised or
    /// over twice its quota, its version is out of range, or it is an invalid garbage collection
    /// marker.
    Rejected,
    /// The signature is invalid. An honest bot never forwards such an entry.
    InvalidSignature,
}

/// The reason why a write or deletion failed. The store is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The namespace is not declared. Declare it on every bot of the community.
    #[error("namespace is not declared")]
    UnknownNamespace,
    /// The key is empty, is longer than 128 bytes, or contains a control character.
    #[error("invalid key: expected 1 to 128 bytes without control characters")]
    InvalidKey,
    /// This bot is not a current member of the community.
    #[error("cannot write: this bot is not a member of the community")]
    NotAMember,
    /// The value is longer than 65,024 bytes. Split it across several keys.
    #[error("value to be written exceeds the limit of 65,024 bytes")]
    ValueTooLarge,
    /// The expiry time requested for the written value is not in the future.
    #[error("expiry time is not in the future")]
    AlreadyExpired,
    /// The local clock is so far behind that the write would have no effect. Correct the clock.
    ///
    /// Either another member's write to the key is dated more than 10 minutes ahead, or the current
    /// time lies in the period for which this bot has already garbage-collected its entries.
    #[error("local clock is behind the timestamps of existing entries")]
    ClockBehind,
    /// The key that was to be deleted has no value in the replicated store.
    #[error("key to delete does not exist")]
    NotFound,
    /// The write would exceed this bot's quota of keys in the namespace. Holds the limit,
    /// [`Quota::entries`](crate::Quota::entries).
    ///
    /// Delete some keys, or raise the quota on every bot.
    #[error("namespace quota of {0} entries reached")]
    EntryQuotaExceeded(u32),
    /// The write would exceed this bot's quota of value bytes in the namespace. Holds the limit,
    /// [`Quota::bytes`](crate::Quota::bytes).
    ///
    /// Delete some keys, or raise the quota on every bot.
    #[error("namespace quota of {0} bytes exceeded")]
    ByteQuotaExceeded(u64),
    /// This bot has too many keys and tombstones together in the namespace. Holds the limit, which
    /// is twice [`Quota::entries`](crate::Quota::entries).
    ///
    /// Tombstones are collected after a few days, provided that more than half of the members are
    /// online. Wait for that, or raise the quota on every bot.
    #[error("namespace limit of {0} entries reached (including tombstones)")]
    TombstoneQuotaExceeded(u32),
    /// This bot has used up its hourly write quota in the namespace. Holds the limit:
    /// [`Quota::writes_per_hour`](crate::Quota::writes_per_hour), or twice that for a deletion.
    ///
    /// Retry later, or raise the quota on every bot.
    #[error("namespace limit of {0} writes per hour reached")]
    WriteRateExceeded(u32),
}

/// An action that the caller of [`EntryStore::poll`](super::EntryStore::poll) must perform. The
/// enum is exhaustive, because no action may be ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "changes that are not persisted are lost on restart"]
pub enum StoreAction {
    /// Write a storage item, or delete it if `value` is empty.
    Persist {
        /// Storage key: at most 64 bytes of `a-z0-9/`.
        key: Bytes,
        /// The value to store under the key, or empty to delete the storage item.
        value: Bytes,
    },
    /// Push an entry that this bot wrote to the neighbours, once all earlier storage writes are
    /// durable.
    Announce(SignedEntry),
    /// Deliver an event to the application.
    Notify(StoreEvent),
}

/// A change in the replicated key-value store that was not caused by the local application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum StoreEvent {
    /// A write or deletion by another member was merged. Not emitted for namespaces that this bot
    /// ignores.
    Changed(SignedEntry),
    /// An entry that was held back because it was dated in the future has become due and was
    /// merged.
    Released(SignedEntry),
    /// An entry reached its expiry time and now reads as deleted.
    Expired(SignedEntry),
    /// An entry is dated more than 10 minutes in the future and was deferred. The author's clock is
    /// fast, or the local clock is slow.
    Deferred(SignedEntry),
    /// Entries were removed because a membership change made them unauthorised.
    Purged {
        /// The bot whose entries were purged from the store after a membership change.
        author: BotId,
        /// Number of entries that were purged from the store after a membership change.
        entries: u32,
    },
}

/// The origin of a [`ResolvedValue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueSource {
    /// The value that was read comes from a single member's write. Holds that member and the
    /// timestamp of the write.
    Member(BotId, EntryVersion),
    /// The value that was read was written identically by this many current members, in a namespace
    /// where a value takes effect only with enough agreeing writers.
    Members(u32),
    /// The value is a local override. It is not replicated, and hides all replicated writes to the
    /// same key.
    LocalOverride,
}

/// The effective value of a key, after applying the merge policy and any local override.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedValue {
    /// The key's effective value: either the bytes themselves, or a reference to a separately
    /// stored blob.
    pub value: Value,
    /// Whether the value comes from one member, from several agreeing members, or from a local
    /// override.
    pub source: ValueSource,
    /// `true` if the namespace's local policy allows the bot to act on this replicated value
    /// automatically.
    ///
    /// It is `false` if the namespace's local policy is not `Apply`, or if the value is only one
    /// author's contribution to a last-writer-wins or threshold key.
    pub applies: bool,
}

/// All writes to a key, and the value that results from them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Provenance {
    /// Merge policy of the key's namespace.
    pub merge_policy: MergePolicy,
    /// The value that a read of the key returns on this bot, taking any local override into
    /// account.
    pub effective: Option<ResolvedValue>,
    /// The value that results from the replicated entries alone, ignoring local overrides.
    pub replicated: Option<ResolvedValue>,
    /// The signed entries for the key, most recent write first. Each can be verified independently.
    pub entries: Vec<SignedEntry>,
    /// Entries for the key that are dated in the future, and so have no effect yet.
    pub deferred: Vec<SignedEntry>,
}
