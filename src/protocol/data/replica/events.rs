//! Actions, events and status of the replica.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::store::{MergeOutcome, StoreEvent};
use crate::protocol::data::{Quota, Root, TreeKey, ValueHash};

/// An action that the caller of [`Replica::poll`](super::Replica::poll) must perform.
///
/// The enum is exhaustive, because no action may be ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataAction {
    /// Messages are ready for this link. Call
    /// [`Replica::next_message`](super::Replica::next_message) while the link has room.
    HasMessages(LinkId),
    /// Write a storage item, or delete it if `value` is empty. Call
    /// [`Replica::handle_persisted`](super::Replica::handle_persisted) once the change is durable.
    ///
    /// The write may be postponed until the next [`Flush`](Self::Flush), but not reordered.
    Persist {
        /// Sequence number of this write. It increases with every write.
        write: u64,
        /// Storage key: at most 64 bytes of lower-case letters, digits and `/`.
        key: Bytes,
        /// New value of at most 66 kB, or empty to delete the item.
        value: Bytes,
    },
    /// Make all earlier writes durable without delay.
    Flush,
    /// Read the latest value of a storage item, and pass it to
    /// [`Replica::handle_loaded`](super::Replica::handle_loaded).
    Load {
        /// Storage key of a blob, or of a page of the history.
        key: Bytes,
    },
    /// Deliver an event to the application.
    Notify(DataEvent),
}

/// An event about the key-value data that the community replicates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataEvent {
    /// An event from the store: a value, a counter or the set of voters changed, entries were
    /// purged, or a future-dated entry was refused.
    Store(StoreEvent),
    /// The local replica's synchronisation state changed, for example from fetching to
    /// synchronised.
    State(SyncState),
    /// Progress of a long sync session, emitted about every 1,000 entries.
    Progress {
        /// Number of entries received so far in the sync session.
        done: u64,
        /// Estimated total number of entries that the session will deliver.
        expected: u64,
    },
    /// Sync sessions delivered entries that this bot had missed, for example after a partition or a
    /// restart.
    ///
    /// Emitted when the bot becomes synchronised.
    Merged(MergeReport),
    /// The result of a request to load a blob.
    Blob {
        /// Hash of the requested blob.
        hash: ValueHash,
        /// The blob, or `None` if it is not stored. That happens if the value has been overwritten
        /// and collected since it was read, or if storage has lost it and no neighbour has a copy.
        value: Option<Bytes>,
    },
    /// Storage has lost or damaged a blob. The replica asks its neighbours for a copy.
    BlobCorrupted {
        /// Hash of the blob.
        hash: ValueHash,
    },
    /// A neighbour's Merkle root has differed from the local one for 5 minutes, and sync sessions
    /// do not resolve the difference.
    ///
    /// One of the two bots is faulty or Byzantine, or their clocks, member lists or quotas differ.
    Diverged(Box<ReplicaDivergence>),
    /// In a community with a fixed member list, a neighbour is configured with another quota than
    /// this bot. Their replicas will differ if a member exceeds twice the smaller quota.
    QuotaMismatch {
        /// The neighbour whose quota differs.
        peer: BotId,
        /// The quota in this bot's configuration.
        local: Quota,
        /// The quota in the neighbour's configuration.
        remote: Quota,
    },
}

/// Progress of the local replica towards being synchronised with the community.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncState {
    /// The local replica cannot synchronise, because no connected peer takes part in data
    /// replication.
    NoPeers,
    /// The bot has asked all members for their Merkle roots and is waiting for their responses.
    Querying,
    /// The bot is running a sync session to fetch the entries that it lacks.
    Fetching {
        /// The neighbour from which the missing entries are being fetched.
        from: BotId,
    },
    /// After fetching entries, the bot is asking the other members for their Merkle roots again, to
    /// confirm that its replica now matches theirs.
    Confirming,
    /// Reachable members have confirmed the local Merkle root. The values of all entries are
    /// present, and neighbours now push new entries as they are written.
    ///
    /// Roots are compared as of a recent date, so the confirmation does not cover the very
    /// latest writes.
    Synchronised {
        /// Number of other members that reported the same Merkle root as this bot.
        ///
        /// If it is 1, the only confirmation may be from the neighbour that supplied the data. It
        /// is 0 if the community has no other member.
        confirmations: u32,
    },
}

/// Counts of the entries that sync sessions delivered, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MergeReport {
    /// Number of synced entries for which the local store had no earlier version.
    pub added: u64,
    /// Number of synced entries that replaced an older local version.
    pub replaced: u64,
    /// Number of synced entries that were refused because they are dated more than 10 minutes in
    /// the future.
    pub future: u64,
    /// Number of synced entries that were rejected, for example because of an unknown author or an
    /// exceeded quota.
    pub rejected: u64,
}

impl MergeReport {
    /// Counts one entry from a sync session as added, replaced, future or rejected, according to
    /// `outcome`.
    pub(super) fn count(&mut self, outcome: &MergeOutcome) {
        match outcome {
            MergeOutcome::New => self.added += 1,
            MergeOutcome::Replaced => self.replaced += 1,
            MergeOutcome::Future => self.future += 1,
            MergeOutcome::Rejected(_) | MergeOutcome::InvalidSignature => self.rejected += 1,
            MergeOutcome::Duplicate | MergeOutcome::Superseded => {}
        }
    }
}

/// Details of a persistent mismatch between the local Merkle root and a neighbour's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaDivergence {
    /// The neighbour whose Merkle root differs from the local one.
    pub peer: BotId,
    /// Merkle root of the local replica.
    pub local_root: Root,
    /// Merkle root that the neighbour last announced.
    pub remote_root: Root,
    /// Merkle tree key of the first entry in the latest sync session that the local store did not
    /// accept, if any.
    pub first_rejected: Option<TreeKey>,
}

/// A snapshot of the local replica's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataStatus {
    /// How far the local replica is in synchronising with the other members.
    pub state: SyncState,
    /// Merkle root over all entries of the local replica.
    pub root: Root,
    /// Number of entries in the local replica, including tombstones.
    pub entries: u64,
    /// Number of received entries that are waiting for their blobs, counted once for each neighbour
    /// that sent them. They are not part of the replica yet, so reads return the previous values.
    pub missing_blobs: u64,
    /// Number of members that did not confirm the local Merkle root when roots were last compared.
    pub mismatches: u32,
}
