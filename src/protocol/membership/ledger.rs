//! The chain of committed blocks, with the state and the decisions that it produces.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::block::{BlockId, Checkpoint, CommittedBlock};
use super::codec::fold_case;
use super::consensus::Statement;
use super::events::MembershipEvent;
use super::genesis::Genesis;
use super::governance::{self, InvalidBlock};
use super::state::{Decision, MembershipState, ProposalOutcome};
use crate::crypto::CryptoProvider;
use crate::identity::BotId;
use crate::macros::redacted_debug;

/// A block of the ledger with the voter set that certified it.
#[derive(Clone)]
pub(super) struct LedgerEntry {
    pub(super) id: BlockId,
    pub(super) committed: CommittedBlock,
    /// The voters in the state of the block's parent.
    pub(super) voters: Arc<[BotId]>,
    /// The quorum in the state of the block's parent.
    pub(super) quorum: usize,
}

/// A community's membership history: a hash chain of verified blocks that starts with a
/// [`Genesis`].
///
/// Every member stores a copy, and a [`Proof`](super::Proof) contains one.
#[derive(Clone)]
pub struct Ledger {
    genesis: Genesis,
    genesis_id: BlockId,
    /// The blocks from height 1 upwards.
    entries: Vec<LedgerEntry>,
    /// The height of the latest recovery block, or 0 if there is none.
    branch_height: u64,
    state: MembershipState,
    decisions: BTreeMap<u64, Decision>,
}

impl Ledger {
    /// Creates a ledger that holds only a verified `genesis`.
    #[must_use]
    #[doc(hidden)]
    pub fn new(genesis: Genesis) -> Self {
        let state = MembershipState::from_genesis(&genesis);
        Self {
            genesis,
            genesis_id: state.tip().id,
            entries: Vec::new(),
            branch_height: 0,
            state,
            decisions: BTreeMap::new(),
        }
    }

    /// Returns the genesis of the community.
    #[must_use]
    pub const fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// Returns the rules, members and open proposals after the latest block.
    #[must_use]
    pub const fn state(&self) -> &MembershipState {
        &self.state
    }

    /// Returns the protocol version of the next block (M-67).
    pub(crate) const fn version(&self) -> u16 {
        self.state.rules().protocol_version
    }

    /// Returns the height and id of the latest block.
    #[must_use]
    pub const fn tip(&self) -> Checkpoint {
        self.state.tip()
    }

    /// Returns the checkpoint of the block at `height`, or `None` if the ledger is shorter.
    #[must_use]
    pub fn checkpoint_at(&self, height: u64) -> Option<Checkpoint> {
        let id = if height == 0 {
            self.genesis_id
        } else {
            self.entry(height)?.id
        };
        Some(Checkpoint { height, id })
    }

    /// Returns `true` if the block that `checkpoint` identifies is part of this ledger.
    #[must_use]
    pub fn contains(&self, checkpoint: Checkpoint) -> bool {
        self.checkpoint_at(checkpoint.height) == Some(checkpoint)
    }

    /// Returns the latest recovery block, or the genesis if there is none.
    ///
    /// Any member can make a branch, so two ledgers of one community have the same members only if
    /// they are on the same branch.
    #[must_use]
    pub const fn branch(&self) -> Checkpoint {
        Checkpoint {
            height: self.branch_height,
            id: self.state.branch(),
        }
    }

    /// Returns the height and the signer of each recovery block, oldest first.
    pub fn recoveries(&self) -> impl Iterator<Item = (u64, BotId)> {
        let blocks = self.entries.iter().map(|entry| &entry.committed.block);
        blocks.filter_map(|block| Some((block.height(), block.recovery()?.signer)))
    }

    /// Returns the signer of the block at `height`, or `None` unless that is a recovery block.
    pub(crate) fn recovery_signer(&self, height: u64) -> Option<BotId> {
        Some(self.entry(height)?.committed.block.recovery()?.signer)
    }

    /// Returns `true` if a bot at `height` has yet to follow this ledger's latest recovery. It
    /// cannot catch up without its owner (M-23).
    pub(crate) const fn is_before_recovery(&self, height: u64) -> bool {
        height < self.branch_height
    }

    /// Returns the closed proposal with this number, or `None` if it is open or does not exist.
    #[must_use]
    pub fn decision(&self, number: u64) -> Option<&Decision> {
        self.decisions.get(&number)
    }

    /// Returns all closed proposals in order of their numbers.
    pub fn decisions(&self) -> impl DoubleEndedIterator<Item = &Decision> {
        self.decisions.values()
    }

    /// Returns a key other than `key` that has or had `name`, or is proposed to get it, regardless
    /// of case (M-62). The empty name belongs to nobody.
    pub(crate) fn other_holder(&self, name: &str, key: &BotId) -> Option<BotId> {
        let passed = self
            .decisions()
            .filter(|decision| decision.outcome == ProposalOutcome::Passed)
            .map(|decision| &decision.proposal);
        let named = passed
            .chain(self.state.proposals())
            .filter_map(|proposal| proposal.change.naming());
        let founders = self.genesis.draft().founders();
        other_holder(founders.chain(named), name, key)
    }

    /// Returns the blocks above `height` in ascending order.
    #[doc(hidden)]
    pub fn blocks_after(&self, height: u64) -> impl Iterator<Item = &CommittedBlock> {
        let skipped = usize::try_from(height).unwrap_or(usize::MAX);
        self.entries
            .iter()
            .skip(skipped)
            .map(|entry| &entry.committed)
    }

    /// Verifies a certified block and appends it. Returns the events that it causes.
    ///
    /// # Errors
    ///
    /// Returns an error if the block or its certificate is invalid, or if it is a recovery block.
    /// The ledger is then unchanged.
    #[doc(hidden)]
    pub fn append(
        &mut self,
        committed: CommittedBlock,
        crypto: &dyn CryptoProvider,
    ) -> Result<Vec<MembershipEvent>, InvalidBlock> {
        // M-23: no peer can make a bot follow a recovery.
        if committed.block.is_recovery() {
            return Err(InvalidBlock::UntrustedRecovery);
        }
        self.append_below_checkpoint(committed, crypto)
    }

    /// Works like [`append`](Self::append), but also accepts a recovery block.
    ///
    /// The caller must discard the ledger unless it goes on to reach a trusted checkpoint (M-23).
    ///
    /// # Errors
    ///
    /// Returns an error if the block or its certificate is invalid.
    #[doc(hidden)]
    pub fn append_below_checkpoint(
        &mut self,
        committed: CommittedBlock,
        crypto: &dyn CryptoProvider,
    ) -> Result<Vec<MembershipEvent>, InvalidBlock> {
        let (state, events) = self.verify(&committed, crypto)?;
        self.push(committed, state, &events);
        Ok(events)
    }

    /// Verifies that `committed`, which may be a recovery block, can follow the tip. Returns the
    /// state and the events that it produces.
    pub(super) fn verify(
        &self,
        committed: &CommittedBlock,
        crypto: &dyn CryptoProvider,
    ) -> Result<(MembershipState, Vec<MembershipEvent>), InvalidBlock> {
        if committed.block.parent != self.tip() {
            return Err(InvalidBlock::WrongParent);
        }

        // A recovery block has no certificate. Its authority is the caller's checkpoint.
        let is_authorised = if committed.block.is_recovery() {
            committed.certificate.is_none()
        } else {
            let quorum = self.state.thresholds().quorum;
            is_certified(committed, self.state.voters(), quorum, crypto)
        };
        if !is_authorised {
            return Err(InvalidBlock::InvalidCertificate);
        }

        governance::execute(&self.state, &committed.block, crypto)
    }

    /// Appends a block that this bot has verified before, without checking signatures again.
    pub(super) fn append_verified(
        &mut self,
        committed: CommittedBlock,
    ) -> Result<Vec<MembershipEvent>, InvalidBlock> {
        let (state, events) = governance::replay(&self.state, &committed.block)?;
        self.push(committed, state, &events);
        Ok(events)
    }

    /// Appends an executed block, with the `state` and the `events` that it has produced.
    pub(super) fn push(
        &mut self,
        committed: CommittedBlock,
        state: MembershipState,
        events: &[MembershipEvent],
    ) {
        for event in events {
            if let MembershipEvent::Decided(decision) = event {
                self.decisions
                    .insert(decision.proposal.id.number, Decision::clone(decision));
            }
        }
        if committed.block.is_recovery() {
            self.branch_height = state.tip().height;
        }

        // `self.state` is still the parent's, whose voters have certified the block.
        self.entries.push(LedgerEntry {
            id: state.tip().id,
            committed,
            voters: self.state.voters.clone(),
            quorum: self.state.thresholds().quorum,
        });
        self.state = state;
    }

    /// Returns a copy of the ledger that ends at `height`, or `None` if the ledger is shorter.
    pub(crate) fn prefix(&self, height: u64) -> Option<Self> {
        let mut prefix = Self::new(self.genesis.clone());
        for entry in self.entries.get(..usize::try_from(height).ok()?)? {
            prefix.append_verified(entry.committed.clone()).ok()?;
        }
        Some(prefix)
    }

    /// Returns the height of the last block that this ledger has in common with `other`, a ledger
    /// of the same community.
    pub(super) fn common_height(&self, other: &Self) -> u64 {
        let pairs = self.entries.iter().zip(&other.entries);
        pairs
            .take_while(|(ours, theirs)| ours.id == theirs.id)
            .count() as u64
    }

    /// Returns the block at `height`, or `None` for the genesis and beyond the tip.
    pub(super) fn entry(&self, height: u64) -> Option<&LedgerEntry> {
        self.entries
            .get(usize::try_from(height.checked_sub(1)?).ok()?)
    }
}

redacted_debug!(Ledger: tip());

/// Returns `true` if `committed` has valid precommits of exactly `quorum` of the `voters`
/// (M-22).
pub(super) fn is_certified(
    committed: &CommittedBlock,
    voters: &[BotId],
    quorum: usize,
    crypto: &dyn CryptoProvider,
) -> bool {
    let CommittedBlock { block, certificate } = committed;
    certificate.as_ref().is_some_and(|certificate| {
        let precommit = Statement::precommit(certificate.round, block.id());
        let message = precommit.signed_bytes(block.parent.id);
        certificate
            .signatures
            .verify(voters, quorum, &message, crypto)
    })
}

/// Returns the first of `holders` that is not `key` and has `name`, unless that is empty.
pub(super) fn other_holder<'a>(
    mut holders: impl Iterator<Item = (BotId, &'a str)>,
    name: &str,
    key: &BotId,
) -> Option<BotId> {
    let wanted = fold_case(name);
    if wanted.is_empty() {
        return None;
    }

    let (holder, _) = holders.find(|(holder, name)| holder != key && fold_case(name) == wanted)?;
    Some(holder)
}
