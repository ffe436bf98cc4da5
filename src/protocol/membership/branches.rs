//! The members that say that they are on another branch of the ledger (rules M-65 and M-66).
//!
//! Such a claim is only reported. Any member can make a branch from a height of its choice.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::block::{Block, Checkpoint};
use super::ledger::Ledger;
use super::message::MembershipViolation;
use crate::crypto::CryptoProvider;
use crate::identity::BotId;

/// A branch other than this bot's, with the members that say that they are on it.
pub(crate) struct OtherBranch {
    /// The recovery block that starts the branch, or the genesis.
    pub(crate) start: Checkpoint,
    pub(crate) members: Vec<BotId>,
    /// `true` if this bot's ledger has left the branch by a later recovery.
    pub(crate) is_behind: bool,
    /// The signer of the recovery block, if there is one and this bot has seen it.
    pub(crate) signer: Option<BotId>,
    /// The former members whose removal the branch does not share, as far as this bot can tell.
    pub(crate) reinstated: Vec<BotId>,
}

/// What a member has said in its latest handshake.
struct BranchClaim {
    start: Checkpoint,
    /// The parent and the signer of the recovery block, once the member has supplied it.
    recovery: Option<(Checkpoint, BotId)>,
}

/// The claims of the members that are on other branches. They are not persisted.
#[derive(Default)]
pub(super) struct BranchClaims(BTreeMap<BotId, BranchClaim>);

impl BranchClaims {
    /// Notes that `peer` is on the branch `start`. Returns `true` if the claim is new, and is a
    /// member's claim to a branch other than that of `ledger`.
    pub(super) fn insert(&mut self, ledger: &Ledger, peer: BotId, start: Checkpoint) -> bool {
        if self.0.get(&peer).is_some_and(|claim| claim.start == start) {
            return false;
        }
        let recovery = None;
        self.0.insert(peer, BranchClaim { start, recovery });
        self.revalidate(ledger);
        self.contains(&peer)
    }

    pub(super) fn remove(&mut self, peer: &BotId) {
        self.0.remove(peer);
    }

    /// Forgets the claims of bots that are no members of `ledger`, or are on its branch.
    pub(super) fn revalidate(&mut self, ledger: &Ledger) {
        self.0.retain(|peer, claim| {
            ledger.state().member(peer).is_some() && claim.start.id != ledger.branch().id
        });
    }

    pub(super) fn contains(&self, peer: &BotId) -> bool {
        self.0.contains_key(peer)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = BotId> {
        self.0.keys().copied()
    }

    /// Returns the recovery block that has to be requested from `peer`, if there is one.
    pub(super) fn missing_block(&self, ledger: &Ledger, peer: &BotId) -> Option<Checkpoint> {
        let claim = self.0.get(peer)?;
        (claim.recovery.is_none() && !ledger.contains(claim.start)).then_some(claim.start)
    }

    /// Handles the block that `peer` has supplied as the `start` of its branch.
    pub(super) fn handle_block(
        &mut self,
        peer: &BotId,
        start: Checkpoint,
        block: &Block,
        crypto: &dyn CryptoProvider,
    ) -> Result<(), MembershipViolation> {
        let recovery = match block.recovery() {
            Some(recovery) if block.id() == start.id => recovery,
            _ => return Err(MembershipViolation::Unexpected),
        };
        if !recovery.verify(block.parent, crypto) {
            return Err(MembershipViolation::InvalidSignature);
        }

        // The peer may have named yet another branch since the request.
        if let Some(claim) = self.0.get_mut(peer).filter(|claim| claim.start == start) {
            claim.recovery = Some((block.parent, recovery.signer));
        }
        Ok(())
    }

    /// Groups the claims by branch, and compares each branch with `ledger`.
    pub(super) fn report(&self, ledger: &Ledger) -> Vec<OtherBranch> {
        let mut branches: BTreeMap<Checkpoint, (Vec<BotId>, _)> = BTreeMap::new();
        for (member, claim) in &self.0 {
            let (members, recovery) = branches.entry(claim.start).or_default();
            members.push(*member);
            *recovery = claim.recovery.or(*recovery);
        }
        let compare = |(start, (members, recovery))| compare(ledger, start, members, recovery);
        branches.into_iter().map(compare).collect()
    }
}

/// Describes how the branch that begins at `start` differs from `ledger` (M-66). `recovery` is the
/// parent and the signer of its recovery block, if a member has supplied that.
fn compare(
    ledger: &Ledger,
    start: Checkpoint,
    members: Vec<BotId>,
    recovery: Option<(Checkpoint, BotId)>,
) -> OtherBranch {
    // Find the height up to which the branch is known to share this ledger's blocks.
    let is_behind = ledger.contains(start);
    let (signer, shared_height) = match recovery {
        // This ledger was on the branch until its next recovery, so the branch has the blocks
        // before that. A recovery block removes nobody, so its own height serves as the bound.
        _ if is_behind => {
            let next = ledger
                .recoveries()
                .find(|(height, _)| *height > start.height);
            let shared_height = next.map_or(start.height, |(height, _)| height);
            (ledger.recovery_signer(start.height), shared_height)
        }
        // The branch's recovery block follows a block of this ledger, which is the last shared one.
        Some((parent, signer)) if ledger.contains(parent) => (Some(signer), parent.height),
        // The branch has left this ledger at an unknown height, perhaps by an earlier recovery.
        // Only the genesis is certain to be shared.
        _ => (recovery.map(|(_, signer)| signer), 0),
    };

    // A member that was removed above that height may still be a member on the branch.
    let former = ledger.state().former_members();
    let unshared = former.filter(|(_, former)| former.height > shared_height);
    OtherBranch {
        start,
        members,
        is_behind,
        signer,
        reinstated: unshared.map(|(key, _)| key).collect(),
    }
}
