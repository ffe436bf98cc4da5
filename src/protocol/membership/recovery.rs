//! Recovery: replacing the ledger by one that ends at a checkpoint which the owner trusts (rules
//! M-23 and M-55).
//!
//! This is the way out of a lost quorum, too few active owners, a fork or a forged history. Nothing
//! else reverts a block, and no message from a peer starts it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::block::{Block, BlockBody, Checkpoint, CommittedBlock, Recovery};
use super::engine::LocalKey;
use super::events::MembershipError;
use super::ledger::Ledger;
use super::rules::Rules;
use super::state::MembershipState;
use super::transaction::MemberRole;
use crate::identity::BotId;
use crate::time::UnixMillis;

/// What would change on this bot if it followed a [`Checkpoint`].
///
/// The owner should read it before confirming: the voters of the checkpoint control the community
/// from then on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckpointPreview {
    /// The checkpoint, to be confirmed on this bot and passed to the other owners.
    pub checkpoint: Checkpoint,
    /// The latest recovery block at the checkpoint, or the genesis.
    pub branch: Checkpoint,
    /// The height and the signer of each recovery block that would be added.
    pub recoveries: Vec<(u64, BotId)>,
    /// The number of this bot's blocks that would be discarded.
    pub dropped_blocks: u64,
    /// The number of blocks that would be added.
    pub added_blocks: u64,
    /// The voters at the checkpoint, including the candidates, which can take up their vote at any
    /// time.
    pub voters: Vec<BotId>,
    /// The current voters that would remain members but lose their vote.
    pub demoted: Vec<BotId>,
    /// The current members that would no longer be members. This bot may be among them.
    pub removed: Vec<BotId>,
    /// The former members whose removal would be undone.
    pub reinstated: Vec<BotId>,
    /// The bots that would be members, and that have never been members in this bot's ledger.
    pub admitted: Vec<BotId>,
    /// The bots whose data would be void from a different time than now, each with that cutoff. It
    /// is `u64::MAX` for a reader that could write again.
    pub cutoffs: Vec<(BotId, UnixMillis)>,
    /// The rules at the checkpoint, or `None` if they equal the current rules.
    pub rules: Option<Rules>,
}

impl CheckpointPreview {
    /// Compares the `current` ledger with the `candidate` that would replace it.
    pub(super) fn new(current: &Ledger, candidate: &Ledger) -> Self {
        let old = current.state();
        let new = candidate.state();
        let common_height = current.common_height(candidate);

        // A bot that is a member only in `new` is either a former member in `old`, or unknown
        // there.
        let (reinstated, admitted) =
            members_missing_from(old, new).partition(|key| old.former_members.contains_key(key));

        Self {
            checkpoint: candidate.tip(),
            branch: candidate.branch(),
            recoveries: candidate
                .recoveries()
                .filter(|(height, _)| *height > common_height)
                .collect(),
            dropped_blocks: current.tip().height - common_height,
            added_blocks: candidate.tip().height - common_height,
            // The role includes the candidates, which can take up their vote at any time (M-55.2).
            voters: new
                .members()
                .filter(|(_, member)| member.status.role() == MemberRole::Voter)
                .map(|(key, _)| key)
                .collect(),
            demoted: old
                .voters()
                .iter()
                .copied()
                .filter(|key| new.role(key).is_some_and(|role| role != MemberRole::Voter))
                .collect(),
            removed: members_missing_from(new, old).collect(),
            reinstated,
            admitted,
            cutoffs: changed_cutoffs(old, new).collect(),
            rules: (old.rules() != new.rules()).then_some(*new.rules()),
        }
    }

    /// Compares `candidate` with its own part before the first recovery, for a bot without a
    /// ledger. Returns `None` if it has no recovery.
    pub(super) fn of_recoveries(candidate: &Ledger) -> Option<Self> {
        let (first, _) = candidate.recoveries().next()?;
        Some(Self::new(&candidate.prefix(first - 1)?, candidate))
    }

    /// Returns the bots that would be reinstated or get a different cutoff.
    fn changed_removals(&self) -> impl Iterator<Item = BotId> {
        self.reinstated
            .iter()
            .copied()
            .chain(self.cutoffs.iter().map(|(key, _)| *key))
    }
}

/// Returns the bots whose cutoff in `new` differs from that in `old`, each with the new one.
fn changed_cutoffs(
    old: &MembershipState,
    new: &MembershipState,
) -> impl Iterator<Item = (BotId, UnixMillis)> {
    let keys = new.members.keys().chain(new.former_members.keys());
    keys.filter_map(|key| match new.cutoff(key) {
        Some(cutoff) => (old.cutoff(key) != Some(cutoff)).then_some((*key, cutoff)),
        // A reader that can write again has no cutoff, which is reported as the latest time.
        None => (old.role(key) == Some(MemberRole::Reader)).then_some((*key, UnixMillis(u64::MAX))),
    })
}

/// Returns the members of `other` that are not members in `state`.
fn members_missing_from(
    state: &MembershipState,
    other: &MembershipState,
) -> impl Iterator<Item = BotId> {
    other
        .members()
        .map(|(key, _)| key)
        .filter(|key| state.member(key).is_none())
}

/// A verified ledger that waits for the owner's confirmation.
pub(super) struct StagedLedger {
    pub(super) ledger: Ledger,
    /// The bots for which a preview has shown that their removal or its cutoff would change.
    shown: BTreeSet<BotId>,
}

impl StagedLedger {
    /// Stages `ledger`, of which the owner is shown `preview`.
    pub(super) fn new(ledger: Ledger, preview: &CheckpointPreview) -> Self {
        Self {
            ledger,
            shown: preview.changed_removals().collect(),
        }
    }

    /// Returns a new preview if following the ledger would by now undo a removal, or change its
    /// cutoff, and no earlier preview has shown that (M-55).
    ///
    /// Other changes to the `current` ledger do not count, and each bot counts once. A hostile
    /// quorum could otherwise prevent every confirmation by committing more blocks.
    pub(super) fn renewed_preview(&mut self, current: &Ledger) -> Option<CheckpointPreview> {
        let preview = CheckpointPreview::new(current, &self.ledger);
        let shown_before = self.shown.len();
        self.shown.extend(preview.changed_removals());
        (self.shown.len() > shown_before).then_some(preview)
    }
}

/// Returns a copy of `ledger` up to `height`, followed by a block that makes `voters` the only
/// voters (M-23).
pub(super) fn recovered_ledger(
    ledger: &Ledger,
    height: u64,
    voters: BTreeSet<BotId>,
    key: &LocalKey,
) -> Result<Ledger, MembershipError> {
    let mut recovered = ledger
        .prefix(height)
        .ok_or(MembershipError::UnknownHeight(height))?;

    // An outdated bot must not sign a block of the later version. Only the version at `height`
    // counts, so a recovery from before a hostile amendment remains possible (M-68.2).
    if recovered.version() > key.version {
        return Err(MembershipError::UnsupportedVersion(recovered.version()));
    }

    let parent = recovered.tip();
    let voters = voters.into_iter().collect();
    let block = Block {
        parent,
        body: BlockBody::Recover(Recovery::sign(parent, voters, key.id, &*key.signer)),
    };
    recovered.append_verified(CommittedBlock {
        block,
        certificate: None,
    })?;
    Ok(recovered)
}
