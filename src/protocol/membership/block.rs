//! Blocks, their commit certificates, and checkpoints (rules M-21 to M-23).

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use bech32::Hrp;

use super::codec::{Signature, with_domain};
use super::text::{self, ParseCodeError};
use super::transaction::{QuorumSignatures, Transaction};
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::BotId;
use crate::ids::hash_id;
use crate::wire::{Codec, enum_codec, struct_codec};

/// Maximum length of an encoded block in bytes, without its certificate (M-21).
pub(crate) const MAX_BLOCK_LEN: usize = 8 * 1024;

/// The Bech32m prefix of a checkpoint's text form.
const CHECKPOINT_PREFIX: Hrp = Hrp::parse_unchecked("ibotcp");

hash_id! {
    /// The hash of a block of the membership ledger. It commits to all earlier blocks too.
    BlockId
}

struct_codec!(BlockId { 0 });

/// A position in the membership ledger, which identifies the whole history up to that block.
///
/// The text form is Bech32m with the prefix `ibotcp`. Owners pass it to each other during a
/// recovery; see [`FetchCheckpoint`](crate::api::FetchCheckpoint).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct Checkpoint {
    /// The block's height. The genesis has height 0.
    pub height: u64,
    /// The block's id.
    pub id: BlockId,
}

struct_codec!(Checkpoint { height, id });

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&text::encode(CHECKPOINT_PREFIX, &self.encoded()))
    }
}

impl FromStr for Checkpoint {
    type Err = ParseCodeError;

    fn from_str(code: &str) -> Result<Self, Self::Err> {
        let bytes = text::decode(CHECKPOINT_PREFIX, "ibotcp1", code)?;
        Ok(Self::decode_exact(&bytes)?)
    }
}

impl From<Checkpoint> for String {
    fn from(checkpoint: Checkpoint) -> Self {
        checkpoint.to_string()
    }
}

impl TryFrom<String> for Checkpoint {
    type Error = ParseCodeError;

    fn try_from(code: String) -> Result<Self, Self::Error> {
        code.parse()
    }
}

/// The contents of a recovery block.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Recovery {
    /// The members that become the only voters, in ascending order.
    pub voters: Vec<BotId>,
    /// The member whose owner has made the recovery.
    pub signer: BotId,
    /// That member's signature of the block's parent and the voters.
    pub signature: Signature,
}

struct_codec!(Recovery {
    voters,
    signer,
    signature
});

impl Recovery {
    /// Signs a recovery that follows the block `parent`, as the member `maker`.
    #[must_use]
    pub fn sign(parent: Checkpoint, voters: Vec<BotId>, maker: BotId, signer: &dyn Signer) -> Self {
        let mut recovery = Self {
            voters,
            signer: maker,
            signature: [0; 64],
        };
        recovery.signature = signer.sign(&recovery.signed_bytes(parent));
        recovery
    }

    pub(super) fn verify(&self, parent: Checkpoint, crypto: &dyn CryptoProvider) -> bool {
        let message = self.signed_bytes(parent);
        crypto.verify(self.signer.as_bytes(), &message, &self.signature)
    }

    fn signed_bytes(&self, parent: Checkpoint) -> Vec<u8> {
        with_domain("interbot recovery 1", &parent.encoded(), &self.voters)
    }
}

/// The contents of a [`Block`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BlockBody {
    /// One or more transactions, each valid in the state that the previous one left (M-21).
    Transactions(Vec<Transaction>),
    /// Replaces the voters, and starts a new branch (M-23).
    ///
    /// Such a block has no certificate. It counts only at or below a checkpoint that the bot's
    /// owner has supplied.
    Recover(Recovery),
}

enum_codec!(BlockBody { 0 => Transactions(transactions), 1 => Recover(recovery) });

/// A block of the membership ledger. Its validity depends only on the blocks before it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Block {
    /// The height and id of the preceding block.
    pub parent: Checkpoint,
    /// The transactions, or the voters of a recovery.
    pub body: BlockBody,
}

struct_codec!(Block { parent, body });

impl Block {
    /// Returns the hash of the block.
    #[must_use]
    pub fn id(&self) -> BlockId {
        BlockId(sha256(&[&with_domain("interbot block 1", &[], self)]))
    }

    /// Returns the block's height, which is one more than its parent's.
    #[must_use]
    pub const fn height(&self) -> u64 {
        self.parent.height.saturating_add(1)
    }

    /// Returns the block's transactions. A recovery block has none.
    #[must_use]
    pub fn transactions(&self) -> &[Transaction] {
        match &self.body {
            BlockBody::Transactions(transactions) => transactions,
            BlockBody::Recover(_) => &[],
        }
    }

    pub(super) const fn recovery(&self) -> Option<&Recovery> {
        match &self.body {
            BlockBody::Transactions(_) => None,
            BlockBody::Recover(recovery) => Some(recovery),
        }
    }

    /// Returns `true` if this is a recovery block.
    #[must_use]
    pub(crate) const fn is_recovery(&self) -> bool {
        self.recovery().is_some()
    }
}

/// The precommits of a quorum for one block in one round, which prove that it is final (M-22).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Certificate {
    /// The round in which the voters precommitted.
    pub round: u32,
    /// The precommit signatures, by the voters of the parent block's state.
    pub signatures: QuorumSignatures,
}

struct_codec!(Certificate { round, signatures });

/// A block as it is stored and sent to other bots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CommittedBlock {
    /// The block.
    pub block: Block,
    /// The block's certificate, or `None` for a recovery block.
    pub certificate: Option<Certificate>,
}

struct_codec!(CommittedBlock { block, certificate });
