//! Proofs of decisions, which can be verified offline (rule M-56).

use alloc::vec::Vec;

use super::block::{Checkpoint, CommittedBlock};
use super::genesis::{self, Genesis, InvalidGenesis};
use super::governance::InvalidBlock;
use super::ledger::Ledger;
use super::rules::PROTOCOL_VERSION;
use super::state::Decision;
use crate::crypto::CryptoProvider;
use crate::identity::CommunityId;
use crate::wire::{Codec, DecodeError, FixedReader};

/// The first bytes of a proof file.
const MAGIC: &[u8; 17] = b"interbot proof 2\0";

/// A verified proof that a community closed a proposal with a certain outcome.
///
/// A proof file holds the number of the proposal and the whole ledger. Verification executes the
/// ledger from its genesis, and needs neither a node, a network nor a clock.
///
/// # Examples
///
/// ```
/// use interbot::CommunityId;
/// use interbot::crypto::RustCrypto;
/// use interbot::membership::{InvalidProof, Proof};
///
/// /// Describes the decision in a file that `Ledger::proof` produced.
/// fn explain(file: &[u8], community: CommunityId) -> Result<String, InvalidProof> {
///     let proof = Proof::verify(file, community, None, &RustCrypto)?;
///     let decision = proof.decision();
///     Ok(format!("{} with {} yes votes", decision.outcome.name(), decision.tally.yes))
/// }
///
/// assert!(explain(b"not a proof", CommunityId::from_name("example")).is_err());
/// ```
#[derive(Clone, Debug)]
pub struct Proof {
    decision: Decision,
    ledger: Ledger,
}

impl Proof {
    /// Verifies a proof file for the community with the id `community`.
    ///
    /// `checkpoint` is a block that the caller trusts, and the proof must contain it. It is
    /// required if the community has had a recovery. Without a recent checkpoint, former
    /// voters that once formed a quorum can forge a proof.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is malformed, belongs to another community, has an invalid
    /// block or one of a later protocol version, or does not contain the checkpoint or the decision.
    pub fn verify(
        file: &[u8],
        community: CommunityId,
        checkpoint: Option<Checkpoint>,
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, InvalidProof> {
        Self::verify_as(PROTOCOL_VERSION, file, community, checkpoint, crypto)
    }

    /// Verifies a proof like a bot that implements the protocol up to `version`.
    pub(crate) fn verify_as(
        version: u16,
        file: &[u8],
        community: CommunityId,
        checkpoint: Option<Checkpoint>,
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, InvalidProof> {
        // The header names the proposal and the length of the ledger.
        let mut reader = FixedReader::new(file);
        if reader.array()? != MAGIC {
            return Err(DecodeError.into());
        }
        let number = reader.u64()?;
        let block_count = reader.u64()?;

        // A genesis of a later version may have another layout, so its version is checked before it
        // is decoded (M-69.2).
        if let Err(InvalidGenesis::UnsupportedVersion(later)) =
            genesis::check_version(reader.rest())
        {
            return Err(InvalidProof::UnsupportedVersion(later));
        }
        let genesis = Genesis::decode(&mut reader)?;
        if genesis.community() != community {
            return Err(InvalidProof::WrongCommunity);
        }
        genesis.verify(crypto)?;

        // Execute the blocks. A recovery block has no certificate, so it is accepted only at or
        // below the trusted checkpoint (M-23).
        let mut ledger = Ledger::new(genesis);
        for height in 1..=block_count {
            // M-68.5: once an Amend has raised the version, the next block may have an encoding
            // that this bot does not know.
            if ledger.version() > version {
                return Err(InvalidProof::UnsupportedVersion(ledger.version()));
            }
            let block = CommittedBlock::decode(&mut reader)?;
            let result = if checkpoint.is_some_and(|checkpoint| height <= checkpoint.height) {
                ledger.append_below_checkpoint(block, crypto)
            } else {
                ledger.append(block, crypto)
            };
            result.map_err(|error| InvalidProof::InvalidBlock { height, error })?;
        }
        reader.end()?;

        // Those recovery blocks are trusted only if the ledger really leads to the checkpoint.
        if checkpoint.is_some_and(|checkpoint| !ledger.contains(checkpoint)) {
            return Err(InvalidProof::CheckpointMissing);
        }

        let decision = ledger
            .decision(number)
            .ok_or(InvalidProof::NotDecided(number))?
            .clone();
        Ok(Self { decision, ledger })
    }

    /// Returns the proved decision.
    #[must_use]
    pub const fn decision(&self) -> &Decision {
        &self.decision
    }

    /// Returns the ledger that the proof contains.
    #[must_use]
    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Ledger {
    /// Returns a file that proves the outcome of the proposal with this number to
    /// [`Proof::verify`], or `None` if that proposal has not been closed.
    ///
    /// The file contains the whole ledger, including all votes and the community id.
    #[must_use]
    pub fn proof(&self, number: u64) -> Option<Vec<u8>> {
        self.decision(number)?;
        let mut file = MAGIC.to_vec();
        (number, self.tip().height).encode(&mut file);
        self.genesis().encode(&mut file);
        for block in self.blocks_after(0) {
            block.encode(&mut file);
        }
        Some(file)
    }
}

/// The reason why [`Proof::verify`] rejected a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidProof {
    /// The file is not a proof, or was truncated or modified.
    #[error("malformed proof file")]
    Malformed(#[from] DecodeError),
    /// The genesis or a block has this protocol version, which is above [`PROTOCOL_VERSION`]. The
    /// proof may or may not be valid.
    #[error("the proof uses protocol version {0}, which needs an upgrade of interbot")]
    UnsupportedVersion(u16),
    /// The genesis in the proof creates a different community.
    #[error("the proof belongs to another community")]
    WrongCommunity,
    /// The genesis in the proof is invalid.
    #[error(transparent)]
    InvalidGenesis(#[from] InvalidGenesis),
    /// A block in the proof is invalid.
    #[error("block {height} is invalid: {error}")]
    InvalidBlock {
        /// The height of the invalid block.
        height: u64,
        /// The reason why the block is invalid.
        error: InvalidBlock,
    },
    /// The proof ends before the trusted checkpoint, or has a different block at its height.
    #[error("the proof does not contain the trusted checkpoint")]
    CheckpointMissing,
    /// The blocks in the proof do not close the proposal with this number.
    #[error("the proof has no decision on proposal {0}")]
    NotDecided(u64),
}
