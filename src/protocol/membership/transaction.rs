//! Transactions: the operations that members sign, and the ends of voting periods that voters
//! attest (rules M-9 to M-16).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use super::block::BlockId;
use super::codec::{Signature, with_domain};
use super::rules::Rules;
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::BotId;
use crate::ids::hash_id;
use crate::time::UnixMillis;
use crate::wire::{enum_codec, struct_codec};

/// The position of a voter among the current voters in key order, counted from 0.
pub type VoterIndex = u16;

hash_id! {
    /// The hash of the bytes that a proposal's author signed: the branch id, the author and its
    /// stamp, the change and the reason (M-10).
    ProposalHash
}

struct_codec!(ProposalHash { 0 });

/// Identifies a proposal by the number that owners see, and by the hash that a vote commits to.
///
/// The text form is the number, a colon and the hash in hexadecimal. Owners normally need only the
/// number; see [`Vote`](crate::api::Vote).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct ProposalId {
    /// The proposal's number. The ledger assigns 1, 2, 3 and so on, so no member can choose it.
    pub number: u64,
    /// The hash of the proposal's contents.
    pub hash: ProposalHash,
}

struct_codec!(ProposalId { number, hash });

impl fmt::Display for ProposalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.number, hex::encode(self.hash.0))
    }
}

impl FromStr for ProposalId {
    type Err = ParseProposalIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (number, digits) = text.split_once(':').ok_or(ParseProposalIdError)?;
        let mut hash = [0; 32];
        hex::decode_to_slice(digits, &mut hash).map_err(|_| ParseProposalIdError)?;

        Ok(Self {
            number: number.parse().map_err(|_| ParseProposalIdError)?,
            hash: ProposalHash(hash),
        })
    }
}

impl From<ProposalId> for String {
    fn from(id: ProposalId) -> Self {
        alloc::format!("{id}")
    }
}

impl TryFrom<String> for ProposalId {
    type Error = ParseProposalIdError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// A text is not a valid [`ProposalId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a proposal id must be a number, a colon and 64 hexadecimal digits")]
pub struct ParseProposalIdError;

/// The role that a decision gives to a member. Each role includes the rights of the lesser ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum MemberRole {
    /// The member replicates, relays and reads the shared data, receives posts and direct messages,
    /// and calls the commands that allow readers.
    Reader,
    /// The member also writes, posts, claims, invites and offers commands. It is trusted with the
    /// shared data, because it can overwrite or delete every value.
    Learner,
    /// The member also proposes, votes and takes part in consensus.
    Voter,
}

enum_codec!(MemberRole { 0 => Learner, 1 => Voter, 2 => Reader });

impl MemberRole {
    /// Returns the name of the role in lower case, such as `learner`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Learner => "learner",
            Self::Voter => "voter",
        }
    }
}

/// A change to a community that a proposal puts to the vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Change {
    /// Admits a bot to the community, or promotes or demotes a member. With the role that the
    /// member has, it changes only the name.
    ///
    /// With the role reader, the bot keeps the cutoff that it has as a reader or former member. If
    /// it has none, all its entries are void. With any other role, all are valid.
    SetRole {
        /// The bot's public key. It need not have contacted the community.
        key: BotId,
        /// The role that the bot is to have.
        role: MemberRole,
        /// The bot's display name, at most 32 bytes. If it is empty, a member keeps its name.
        name: String,
    },
    /// Removes a member from the community, or changes the cutoff of a former member.
    Remove {
        /// The member's public key.
        key: BotId,
        /// The member's entries in the shared data that are dated after this time become void.
        ///
        /// An ordinary removal has the time of its proposal. Authors date their own entries, so
        /// only `UnixMillis(0)` reliably undoes everything that a stolen key wrote.
        cutoff: UnixMillis,
    },
    /// Replaces the community's rules.
    Amend(Rules),
    /// Demotes a member to a reader, or changes the cutoff of a reader.
    Restrict {
        /// The member's public key.
        key: BotId,
        /// The member's entries that are dated after this time become void, as after a removal.
        cutoff: UnixMillis,
    },
}

enum_codec!(Change {
    0 => SetRole { key, role, name },
    1 => Remove { key, cutoff },
    2 => Amend(rules),
    3 => Restrict { key, cutoff },
});

impl Change {
    /// Returns the protocol version that this change sets, if that is above `supported`.
    pub(crate) const fn version_above(&self, supported: u16) -> Option<u16> {
        match self {
            Self::Amend(rules) if rules.protocol_version > supported => {
                Some(rules.protocol_version)
            }
            _ => None,
        }
    }

    /// Returns the time after which the subject's entries become void, if this change sets one.
    #[must_use]
    pub const fn cutoff(&self) -> Option<UnixMillis> {
        match self {
            Self::Remove { cutoff, .. } | Self::Restrict { cutoff, .. } => Some(*cutoff),
            Self::SetRole { .. } | Self::Amend(_) => None,
        }
    }

    /// Returns the subject and the name that this change gives it, which may be empty.
    pub(crate) fn naming(&self) -> Option<(BotId, &str)> {
        match self {
            Self::SetRole { key, name, .. } => Some((*key, name)),
            _ => None,
        }
    }

    /// Returns the key of the bot that this change is about, or `None` for an amendment.
    #[must_use]
    pub const fn subject(&self) -> Option<BotId> {
        match self {
            Self::SetRole { key, .. } | Self::Remove { key, .. } | Self::Restrict { key, .. } => {
                Some(*key)
            }
            Self::Amend(_) => None,
        }
    }
}

/// An owner's vote on a proposal. An owner abstains by not voting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Choice {
    /// Against the proposal.
    No,
    /// In favour of the proposal.
    Yes,
}

enum_codec!(Choice { 0 => No, 1 => Yes });

/// What a member gives up by its own decision (M-13).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Departure {
    /// The member gives up its vote and becomes a learner.
    Resign,
    /// The member leaves the community.
    Exit,
}

enum_codec!(Departure { 0 => Resign, 1 => Exit });

/// A state change that one member signs.
///
/// Each operation names the state for which it was made, by a proposal id or by the author's stamp
/// (M-8). It is therefore valid at most once, and cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Opens a proposal, without voting on it (M-10).
    Propose {
        /// The author's current stamp.
        stamp: u64,
        /// The change that is put to the vote.
        change: Change,
        /// The author's explanation for the voters, at most 256 bytes.
        reason: String,
    },
    /// Casts or changes a vote (M-11).
    Vote {
        /// The proposal that is voted on.
        proposal: ProposalId,
        /// The vote.
        choice: Choice,
        /// 1 to 3, and greater than the revision of the author's recorded vote.
        revision: u8,
    },
    /// Voids one of the author's proposals (M-12).
    Withdraw {
        /// The proposal to void.
        proposal: ProposalId,
    },
    /// Gives up the author's vote or membership (M-13).
    Leave {
        /// The author's current stamp.
        stamp: u64,
        /// What the author gives up.
        departure: Departure,
    },
    /// Makes a candidate a voter (M-14).
    Activate {
        /// The author's current stamp.
        stamp: u64,
    },
}

enum_codec!(Operation {
    0 => Propose { stamp, change, reason },
    1 => Vote { proposal, choice, revision },
    2 => Withdraw { proposal },
    3 => Leave { stamp, departure },
    4 => Activate { stamp },
});

/// An [`Operation`] with its author's signature.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SignedOperation {
    /// The member that signed the operation.
    pub author: BotId,
    /// The state change.
    pub operation: Operation,
    /// The author's signature, which also covers the branch id (M-9).
    pub signature: Signature,
}

struct_codec!(SignedOperation {
    author,
    operation,
    signature
});

impl SignedOperation {
    /// Signs `operation` as `author`, for the branch of the ledger with the id `branch`.
    #[must_use]
    pub fn sign(branch: BlockId, author: BotId, operation: Operation, signer: &dyn Signer) -> Self {
        let mut signed = Self {
            author,
            operation,
            signature: [0; 64],
        };
        signed.signature = signer.sign(&signed.signed_bytes(branch));
        signed
    }

    /// Returns `true` if the author signed the operation for this `branch`.
    #[must_use]
    pub fn verify(&self, branch: BlockId, crypto: &dyn CryptoProvider) -> bool {
        crypto.verify(
            self.author.as_bytes(),
            &self.signed_bytes(branch),
            &self.signature,
        )
    }

    /// Returns the hash of the signed bytes, which identifies the proposal that a `Propose` opens.
    #[must_use]
    pub fn hash(&self, branch: BlockId) -> ProposalHash {
        ProposalHash(sha256(&[&self.signed_bytes(branch)]))
    }

    fn signed_bytes(&self, branch: BlockId) -> Vec<u8> {
        let context = [branch.0, *self.author.as_bytes()];
        with_domain(
            "interbot operation 1",
            context.as_flattened(),
            &self.operation,
        )
    }
}

/// One voter's statement that a voting period has ended, by its own timers. A quorum of them
/// forms a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attestation {
    /// The voter that has signed.
    pub signer: BotId,
    /// The proposal whose voting period has ended.
    pub proposal: ProposalId,
    /// The voter's signature of [`Attestation::signed_bytes`].
    pub signature: Signature,
}

struct_codec!(Attestation {
    signer,
    proposal,
    signature
});

impl Attestation {
    /// Returns the bytes that a voter signs on `branch` when the voting period of `proposal`
    /// has ended (M-15).
    #[must_use]
    pub fn signed_bytes(branch: BlockId, proposal: ProposalId) -> Vec<u8> {
        with_domain("interbot attestation 1", &branch.0, &proposal)
    }
}

/// The signatures of exactly a quorum of voters over one message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct QuorumSignatures(pub BTreeMap<VoterIndex, Signature>);

struct_codec!(QuorumSignatures { 0 });

impl QuorumSignatures {
    /// Collects the first `quorum` of `signatures`, or returns `None` if there are fewer.
    pub fn collect(
        signatures: impl IntoIterator<Item = (VoterIndex, Signature)>,
        quorum: usize,
    ) -> Option<Self> {
        let signatures: BTreeMap<_, _> = signatures.into_iter().take(quorum).collect();
        (signatures.len() == quorum).then_some(Self(signatures))
    }

    /// Returns `true` if these are valid signatures of `message` by exactly `quorum` of the
    /// `voters`.
    #[must_use]
    pub fn verify(
        &self,
        voters: &[BotId],
        quorum: usize,
        message: &[u8],
        crypto: &dyn CryptoProvider,
    ) -> bool {
        self.0.len() == quorum
            && self.0.iter().all(|(index, signature)| {
                voters
                    .get(usize::from(*index))
                    .is_some_and(|key| crypto.verify(key.as_bytes(), message, signature))
            })
    }
}

/// One step of a block.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Transaction {
    /// An operation that one member signed.
    Signed(SignedOperation),
    /// The end of a voting period, which a quorum of voters has attested (M-16).
    PeriodOver {
        /// The proposal whose voting period has ended.
        proposal: ProposalId,
        /// The attestations. Their indices refer to the voters that the preceding transaction
        /// left.
        signatures: QuorumSignatures,
    },
}

enum_codec!(Transaction { 0 => Signed(operation), 1 => PeriodOver { proposal, signatures } });
