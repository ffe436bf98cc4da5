//! Evidence that a voter signed conflicting consensus messages (rule M-45).

use alloc::vec::Vec;

use super::block::{Checkpoint, CommittedBlock};
use super::codec::Signature;
use super::consensus::Statement;
use super::ledger::{Ledger, is_certified};
use crate::crypto::CryptoProvider;
use crate::identity::BotId;
use crate::wire::struct_codec;

/// Two conflicting consensus messages that one voter signed at the same height.
///
/// Evidence has no automatic consequences. The voter's key may have been stolen, may run on two
/// computers, or may have been restored from a backup. If the ledger has forked, even an honest
/// voter can have signed both blocks, in different rounds. The owners decide what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    voter: BotId,
    parent: Checkpoint,
    first: (Statement, Signature),
    second: (Statement, Signature),
}

struct_codec!(Evidence {
    voter,
    parent,
    first,
    second
});

impl Evidence {
    pub(super) const fn new(
        voter: BotId,
        parent: Checkpoint,
        first: (Statement, Signature),
        second: (Statement, Signature),
    ) -> Self {
        Self {
            voter,
            parent,
            first,
            second,
        }
    }

    /// Returns the evidence against each voter that certified both `other` and the different
    /// block that `ledger` has at the same height.
    ///
    /// `ledger` must contain the parent of `other`, but not `other` itself. Returns nothing unless
    /// both blocks have valid certificates.
    pub(super) fn from_conflicting_block(
        ledger: &Ledger,
        other: &CommittedBlock,
        crypto: &dyn CryptoProvider,
    ) -> Vec<Self> {
        let Some(entry) = ledger.entry(other.block.height()) else {
            return Vec::new();
        };
        // A recovery block has no certificate, and thus no precommits to compare.
        let (Some(ours), Some(theirs)) = (&entry.committed.certificate, &other.certificate) else {
            return Vec::new();
        };

        // The other block proves nothing unless the voters of this height have certified it too.
        if !is_certified(other, &entry.voters, entry.quorum, crypto) {
            return Vec::new();
        }

        // A certificate maps voter indices to precommit signatures. Both blocks have the same
        // parent, so an index means the same voter in both. By M-45, the rounds need not be equal.
        let parent = other.block.parent;
        let other_id = other.block.id();
        let mut evidence = Vec::new();
        for (index, our_signature) in &ours.signatures.0 {
            if let Some(voter) = entry.voters.get(usize::from(*index))
                && let Some(their_signature) = theirs.signatures.0.get(index)
            {
                let first = (Statement::precommit(ours.round, entry.id), *our_signature);
                let second = (
                    Statement::precommit(theirs.round, other_id),
                    *their_signature,
                );
                evidence.push(Self::new(*voter, parent, first, second));
            }
        }
        evidence
    }

    /// Returns the voter that signed both messages.
    #[must_use]
    pub const fn voter(&self) -> BotId {
        self.voter
    }

    /// Returns the height of the block that the messages are about.
    #[must_use]
    pub const fn height(&self) -> u64 {
        self.parent.height.saturating_add(1)
    }

    /// Returns `true` if both messages belong to the same round, which no correct bot ever signs.
    ///
    /// If `false`, the voter's signature is in the certificates of two different blocks. That
    /// proves that the ledger has forked, but an honest voter can be misled into signing both.
    #[must_use]
    pub(crate) const fn is_equivocation(&self) -> bool {
        self.first.0.round == self.second.0.round
    }

    /// Returns `true` if the two messages differ and the voter's signatures on both are valid.
    #[must_use]
    pub fn verify(&self, crypto: &dyn CryptoProvider) -> bool {
        let is_signed = |(statement, signature): &(Statement, Signature)| {
            crypto.verify(
                self.voter.as_bytes(),
                &statement.signed_bytes(self.parent.id),
                signature,
            )
        };
        self.first.0.step == self.second.0.step
            && self.first.0 != self.second.0
            && is_signed(&self.first)
            && is_signed(&self.second)
    }
}
