//! The replica's actions for its host, and its events for the owner.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::store::StoreEvent;
use crate::protocol::data::{Root, TreeKey, ValueHash};

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataAction {
    /// Ask for this peer's messages with [`Replica::next_message`](super::Replica::next_message) as long as its link has room.
    HasMessages(LinkId),
    /// Store the record in place of an older one with its key, an empty value in place of any, then call
    /// [`Replica::persisted`](super::Replica::persisted).
    Persist {
        /// Names this write; they grow.
        write: u64,
        /// The key: at most 64 bytes of lower-case letters, digits and `/`.
        key: Bytes,
        /// The value, at most 66 kB; empty when the record is no longer needed.
        value: Bytes,
    },
    /// Read the record with this key, as it was stored last, and hand its value to
    /// [`Replica::handle_blob_loaded`](super::Replica::handle_blob_loaded); nothing when there is none.
    LoadBlob {
        /// The key.
        key: Bytes,
    },
    /// Tell the owner.
    Notify(DataEvent),
}

/// What the owner may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum DataEvent {
    /// Something happened in the store.
    Store(StoreEvent),
    /// The state of synchronisation changed.
    State(SyncState),
    /// A long fetch goes on.
    Progress {
        /// Entries that were fetched.
        done: u64,
        /// Entries that there are to fetch, as far as is known.
        expected: u64,
    },
    /// Data that others had and this bot had not were merged, by comparing and not live: after a partition, a start, a gap.
    Merged(MergeReport),
    /// A value that [`Replica::load`](super::Replica::load) asked for.
    Blob {
        /// Its name.
        hash: ValueHash,
        /// The value; nothing when nobody who is linked has it.
        value: Option<Bytes>,
    },
    /// A neighbour's data stay different from this bot's, though the two compared them and found nothing to take: one of them
    /// is broken, or lies.
    Diverged(Box<Divergence>),
}

impl DataEvent {
    /// What happened, in a word.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Store(_) => "store",
            Self::State(_) => "state",
            Self::Progress { .. } => "progress",
            Self::Merged(_) => "merged",
            Self::Blob { .. } => "value",
            Self::Diverged(_) => "diverged",
        }
    }
}

/// How far a bot's data is synchronised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum SyncState {
    /// Nobody is linked that shares data.
    NoPeers,
    /// It has asked everybody where their data stand, and waits for answers.
    Querying,
    /// It compares its data with a neighbour's and takes what it lacks.
    Fetching {
        /// The neighbour.
        from: BotId,
    },
    /// It has asked everybody again whether they have what it has now.
    Confirming,
    /// It has everything, as far as anybody who can be reached could show: from now on it lives from what comes live.
    Synchronised {
        /// How many others said that they have the same; with one, the neighbour that it compared with is the only witness,
        /// with none there is no other member.
        confirmations: u32,
    },
}

impl SyncState {
    /// The state, in a word.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::NoPeers => "alone",
            Self::Querying => "polling",
            Self::Fetching { .. } => "fetching",
            Self::Confirming => "confirming",
            Self::Synchronised { .. } => "synchronised",
        }
    }
}

/// What a comparison changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct MergeReport {
    /// Entries that were not here.
    pub added: u64,
    /// Entries that took an older one's place.
    pub replaced: u64,
    /// Entries that are dated too far in the future, and wait.
    pub deferred: u64,
    /// Entries that no rule allows.
    pub rejected: u64,
}

/// Two neighbours that cannot agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Divergence {
    /// The neighbour.
    pub peer: BotId,
    /// The hash of this bot's data.
    pub local_root: Root,
    /// The hash of the neighbour's.
    pub remote_root: Root,
    /// The first entry that it has and that was not taken, if there is one.
    pub first_rejected: Option<TreeKey>,
}

/// How things stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct DataStatus {
    /// How far its data is synchronised.
    pub state: SyncState,
    /// The hash of all entries.
    pub root: Root,
    /// How many there are.
    pub entries: u64,
    /// Values that are still to be fetched.
    pub missing_blobs: u64,
    /// Members that had something else when this bot asked last, and nothing to show when it compared.
    pub mismatches: u32,
}
