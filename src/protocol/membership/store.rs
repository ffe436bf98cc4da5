//! The storage items of the membership state machine, and its queue of outputs.
//!
//! | key | contents | if corrupted |
//! | --- | --- | --- |
//! | `membership/genesis` | The genesis. | The bot does not start. |
//! | `membership/block/…` | One committed block. | The bot does not start. |
//! | `membership/anchor` | The checkpoint that the owner last supplied. | The bot does not start. |
//! | `membership/local` | Timers, submissions, invitations and evidence. | Reported; starts empty. |
//! | `membership/log/…` | One write of the consensus log. | Reported; peers return its messages. |
//! | `membership/restored` | Nothing. It marks a restored state until its startup ends. | It counts. |
//! | `membership/application` | The invitation with which this bot joins. | Reported; ignored. |
//!
//! A bot with an incomplete ledger would forget removals, so that damage is fatal. Blocks are keyed
//! by id, so a checkpoint is adopted atomically by writing the anchor after the new blocks.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::applicant::Application;
use super::block::{BlockId, Checkpoint, CommittedBlock};
use super::consensus::ConsensusMessage;
use super::engine::LocalState;
use super::events::{MembershipAction, MembershipEvent};
use super::genesis::Genesis;
use crate::identity::{BotId, CommunityId};
use crate::protocol::writes::WriteSequence;
use crate::storage::{self, RestoreError};
use crate::wire::Codec;

pub(super) const GENESIS_KEY: &[u8] = b"membership/genesis";
pub(super) const ANCHOR_KEY: &[u8] = b"membership/anchor";
pub(super) const LOCAL_KEY: &[u8] = b"membership/local";
pub(super) const APPLICATION_KEY: &[u8] = b"membership/application";
const BLOCK_PREFIX: &str = "membership/block/";
const LOG_PREFIX: &str = "membership/log/";

/// Returns the storage key of the block `id`.
pub(super) fn block_key(id: BlockId) -> Bytes {
    storage::item_key(BLOCK_PREFIX, &id.0[..20])
}

/// Returns the storage key of the write-ahead log's entry with this sequence number.
pub(super) fn log_key(sequence: u64) -> Bytes {
    format!("{LOG_PREFIX}{sequence:016x}").into()
}

/// One write of the consensus log: the parent block, and messages of the height above it.
pub(super) type LogRecord = (BlockId, Vec<ConsensusMessage>);

/// The ordered actions that wait to be polled.
pub(super) struct ActionQueue {
    local: BotId,
    writes: WriteSequence,
    actions: VecDeque<MembershipAction>,
}

impl ActionQueue {
    pub(super) fn new(local: BotId) -> Self {
        Self {
            local,
            writes: WriteSequence::default(),
            actions: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, action: MembershipAction) {
        self.actions.push_back(action);
    }

    pub(super) fn pop(&mut self) -> Option<MembershipAction> {
        self.actions.pop_front()
    }

    pub(super) fn notify(&mut self, event: MembershipEvent) {
        self.push(MembershipAction::Notify(event));
    }

    /// Queues a write of `value` under `key`, and returns the id of the write.
    pub(super) fn persist(&mut self, key: &[u8], value: &impl Codec) -> u64 {
        self.write(
            key,
            storage::encode_item(&self.local, key, &value.encoded()),
        )
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        self.write(key, Bytes::new());
    }

    fn write(&mut self, key: &[u8], value: Bytes) -> u64 {
        let write = self.writes.issue();
        let key = Bytes::copy_from_slice(key);
        self.push(MembershipAction::Persist { write, key, value });
        write
    }
}

/// The decoded storage items of the membership state machine.
#[derive(Default)]
pub(super) struct StoredMembership {
    pub(super) genesis: Option<Genesis>,
    pub(super) anchor: Option<Checkpoint>,
    pub(super) blocks: BTreeMap<BlockId, CommittedBlock>,
    pub(super) local: Option<LocalState>,
    /// The entries of the consensus log by storage key. A corrupted entry is `None`.
    pub(super) log: BTreeMap<Bytes, Option<LogRecord>>,
    pub(super) application: Option<Application>,
    pub(super) is_restored: bool,
    /// The keys of the corrupted items without which the bot can start.
    pub(super) corrupted_keys: Vec<String>,
}

impl StoredMembership {
    /// Decodes the storage items that the bot `local` has written.
    pub(super) fn decode(
        local: &BotId,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<Self, RestoreError> {
        let mut stored = Self::default();
        // An empty value marks a deleted item.
        for (key, value) in items.into_iter().filter(|(_, value)| !value.is_empty()) {
            let item = StoredItem {
                local,
                key: &key,
                value: &value,
            };

            // Damage to an essential item is an error, and damage to an optional one is only
            // reported. The module's documentation lists which is which.
            if key == GENESIS_KEY {
                stored.genesis = Some(item.essential()?);
            } else if key == ANCHOR_KEY {
                stored.anchor = Some(item.essential()?);
            } else if key == LOCAL_KEY {
                stored.local = item.optional(&mut stored.corrupted_keys)?;
            } else if key == storage::LEDGER_RESTORED_KEY {
                stored.is_restored = true;
            } else if key == APPLICATION_KEY {
                stored.application = item.optional(&mut stored.corrupted_keys)?;
            } else if key.starts_with(BLOCK_PREFIX.as_bytes()) {
                let committed: CommittedBlock = item.essential()?;
                stored.blocks.insert(committed.block.id(), committed);
            } else if key.starts_with(LOG_PREFIX.as_bytes()) {
                let record = item.optional(&mut stored.corrupted_keys)?;
                // A corrupted entry is kept as `None`, so that the engine deletes its key.
                stored.log.insert(key, record);
            }
        }
        Ok(stored)
    }

    /// Removes and returns the stored blocks that form the ledger above `genesis`, in order: the
    /// ancestors of `anchor`, and then its descendants.
    ///
    /// Any blocks that remain were left by a crash during the adoption of a checkpoint.
    pub(super) fn take_chain(
        &mut self,
        genesis: Checkpoint,
        anchor: Checkpoint,
    ) -> Result<Vec<CommittedBlock>, RestoreError> {
        let mut chain = self.take_path(genesis, anchor)?;

        // An interrupted adoption can leave blocks of another ledger that also descend from the
        // anchor. The local state names the tip of the last run, which selects the right ones.
        let local = self.local.as_ref().filter(|local| local.anchor == anchor);
        let mut tip = local.map_or(anchor, |local| local.tip);
        chain.extend(self.take_path(anchor, tip)?);

        // Further blocks may have been written after the local state. Follow them from parent to
        // child, except for a recovery block: above the anchor, it was never adopted (M-23).
        let certified = self
            .blocks
            .iter()
            .filter(|(_, committed)| !committed.block.is_recovery());
        let children: BTreeMap<Checkpoint, BlockId> = certified
            .map(|(id, committed)| (committed.block.parent, *id))
            .collect();
        while let Some(&id) = children.get(&tip)
            && let Some(committed) = self.blocks.remove(&id)
        {
            tip = Checkpoint {
                height: committed.block.height(),
                id,
            };
            chain.push(committed);
        }
        Ok(chain)
    }

    /// Removes and returns the blocks after `ancestor` up to and including `last`, in order.
    fn take_path(
        &mut self,
        ancestor: Checkpoint,
        last: Checkpoint,
    ) -> Result<Vec<CommittedBlock>, RestoreError> {
        let mut path = Vec::new();
        let mut next = last;
        while next != ancestor {
            let committed = self
                .blocks
                .remove(&next.id)
                .ok_or_else(|| missing_block(next.id))?;
            next = committed.block.parent;
            path.push(committed);
        }
        path.reverse();
        Ok(path)
    }
}

/// The community that the stored state belongs to.
#[derive(Clone, Copy)]
pub(crate) enum StoredCommunity {
    /// A ledger of this community is stored.
    Ledger(CommunityId),
    /// The bot has applied to this community, and has not downloaded its ledger yet.
    Application(CommunityId),
}

impl StoredCommunity {
    /// Reads the community of the bot `local` from the storage items that `find` returns by key.
    /// Returns `None` if there is neither a genesis nor an intact application.
    pub(crate) fn read<'a>(
        local: &BotId,
        find: impl Fn(&[u8]) -> Option<&'a Bytes>,
    ) -> Result<Option<Self>, RestoreError> {
        let items = [GENESIS_KEY, APPLICATION_KEY, LOCAL_KEY].into_iter();
        let items = items.filter_map(|key| Some((Bytes::from_static(key), find(key)?.clone())));
        let stored = StoredMembership::decode(local, items)?;

        Ok(match (stored.genesis, stored.application) {
            (Some(genesis), _) => Some(Self::Ledger(genesis.community())),
            // The local state is written after the genesis, so the genesis has been lost.
            (None, _) if stored.local.is_some() => {
                return Err(RestoreError::Missing(
                    String::from_utf8_lossy(GENESIS_KEY).into(),
                ));
            }
            (None, Some(application)) => {
                Some(Self::Application(application.invitation.community()))
            }
            (None, None) => None,
        })
    }
}

fn missing_block(id: BlockId) -> RestoreError {
    RestoreError::Missing(String::from_utf8_lossy(&block_key(id)).into())
}

/// One storage item that has yet to be decoded.
struct StoredItem<'a> {
    local: &'a BotId,
    key: &'a [u8],
    value: &'a Bytes,
}

impl StoredItem<'_> {
    /// Decodes an item without which the bot must not start.
    fn essential<T: Codec>(&self) -> Result<T, RestoreError> {
        storage::decode_item_as(self.local, self.key, self.value)
            .map_err(|error| RestoreError::of(self.key, error))
    }

    /// Decodes an item, or adds its key to `corrupted_keys`.
    fn optional<T: Codec>(
        &self,
        corrupted_keys: &mut Vec<String>,
    ) -> Result<Option<T>, RestoreError> {
        match self.essential() {
            Err(RestoreError::Corrupted(key)) => {
                corrupted_keys.push(key);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
