//! The genesis, which creates a community and determines its id (rule M-6).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::block::{BlockId, Checkpoint};
use super::codec::{
    MAX_NAME_LEN, MAX_REASON_LEN, Signature, is_valid_key, is_valid_text, with_domain,
};
use super::rules::{InvalidRules, MAX_VOTERS, PROTOCOL_VERSION, Rules};
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::wire::{Codec, DecodeError, struct_codec};

/// The contents of a [`Genesis`], before the founders have signed it.
///
/// Founders on different computers exchange the draft and their signatures out of band. If all
/// founders' keys are at hand, use [`Genesis::create`] instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenesisDraft {
    rules: Rules,
    nonce: [u8; 16],
    description: String,
    founders: BTreeMap<BotId, String>,
}

struct_codec!(GenesisDraft {
    rules,
    nonce,
    description,
    founders
});

impl GenesisDraft {
    /// Drafts a community with 1 to 100 `founders`, each given by key and name.
    ///
    /// `nonce` must be random, because it keeps outsiders from guessing the community id. A name
    /// has at most 32 bytes and `description` at most 256. Both may be empty.
    ///
    /// # Errors
    ///
    /// Returns an error if the rules, a text or the number of founders is invalid.
    pub fn new<'a>(
        rules: Rules,
        nonce: [u8; 16],
        description: &str,
        founders: impl IntoIterator<Item = (BotId, &'a str)>,
    ) -> Result<Self, InvalidGenesis> {
        let draft = Self {
            rules,
            nonce,
            description: description.into(),
            founders: founders
                .into_iter()
                .map(|(key, name)| (key, name.into()))
                .collect(),
        };
        draft.validate()?;
        Ok(draft)
    }

    fn validate(&self) -> Result<(), InvalidGenesis> {
        check_version(&self.rules.encoded())?;
        self.rules.validate()?;

        if !(1..=MAX_VOTERS).contains(&self.founders.len()) {
            return Err(InvalidGenesis::FounderCountOutOfRange(self.founders.len()));
        }
        if !self.founders.keys().all(is_valid_key) {
            return Err(InvalidGenesis::InvalidKey);
        }

        let are_names_valid = self
            .founders
            .values()
            .all(|name| is_valid_text(name, MAX_NAME_LEN));
        if !are_names_valid || !is_valid_text(&self.description, MAX_REASON_LEN) {
            return Err(InvalidGenesis::InvalidText);
        }
        Ok(())
    }

    /// Decodes the output of [`GenesisDraft::to_bytes`].
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes are malformed or the draft is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidGenesis> {
        check_version(bytes)?;
        let draft = Self::decode_exact(bytes)?;
        draft.validate()?;
        Ok(draft)
    }

    /// Returns the canonical encoding of the draft.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Returns the id of the community, which is the hash of this draft.
    #[must_use]
    pub fn community(&self) -> CommunityId {
        CommunityId::from_bytes(sha256(&[&with_domain("interbot genesis 2", &[], self)]))
    }

    /// Returns the rules with which the community starts.
    #[must_use]
    pub const fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the founders' description of the community.
    #[must_use]
    pub fn description(&self) -> &str {
        &self.description
    }

    /// Returns the key and name of each founder, in key order.
    pub fn founders(&self) -> impl ExactSizeIterator<Item = (BotId, &str)> {
        self.founders
            .iter()
            .map(|(key, name)| (*key, name.as_str()))
    }

    /// Returns a founder's signature of this draft, for [`Genesis::new`].
    #[must_use]
    pub fn sign(&self, signer: &dyn Signer) -> [u8; 64] {
        signer.sign(&self.signed_bytes())
    }

    fn signed_bytes(&self) -> Vec<u8> {
        with_domain("interbot founder 1", &[], self.community().as_bytes())
    }
}

/// The first block of a community's ledger: its rules and founders, signed by every founder.
///
/// With the feature `serde`, deserialisation verifies the signatures with the default provider.
///
/// # Examples
///
/// ```
/// use interbot::Identity;
/// use interbot::crypto::RustCrypto;
/// use interbot::membership::{Genesis, Rules};
///
/// // A real host takes both seeds and the nonce from the system's random generator.
/// let ann = Identity::from_seed([1; 32]);
/// let founders = [(&ann, "ann")];
/// let genesis = Genesis::create(Rules::default(), [2; 16], "#rust bots", &founders, &RustCrypto)?;
///
/// assert_eq!(genesis.draft().founders().next(), Some((ann.id(), "ann")));
///
/// # #[cfg(feature = "node")] {
/// let mut options = interbot::Options::default();
/// options.start = interbot::Start::Genesis(Box::new(genesis));
/// # }
/// # Ok::<(), interbot::membership::InvalidGenesis>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Genesis {
    draft: GenesisDraft,
    /// The founders' signatures, in key order.
    signatures: Vec<Signature>,
}

struct_codec!(Genesis { draft, signatures });

#[cfg(feature = "serde")]
impl serde::Serialize for Genesis {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.to_bytes())
    }
}

/// Applies the checks of [`Genesis::from_bytes`].
#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Genesis {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let bytes = bytes::Bytes::deserialize(from)?;
        Self::from_bytes(&bytes, &crate::crypto::RustCrypto).map_err(serde::de::Error::custom)
    }
}

impl Genesis {
    /// Drafts a community and signs it with the keys of all `founders`, each given with its name.
    ///
    /// # Errors
    ///
    /// Fails like [`GenesisDraft::new`], which also describes the arguments.
    pub fn create(
        rules: Rules,
        nonce: [u8; 16],
        description: &str,
        founders: &[(&Identity, &str)],
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, InvalidGenesis> {
        let keys = founders
            .iter()
            .map(|(identity, name)| (identity.id(), *name));
        let draft = GenesisDraft::new(rules, nonce, description, keys)?;
        let signatures: Vec<(BotId, Signature)> = founders
            .iter()
            .map(|(identity, _)| (identity.id(), draft.sign(&*identity.signer(crypto))))
            .collect();
        Self::new(draft, signatures, crypto)
    }

    /// Completes a draft with the result of [`GenesisDraft::sign`] from every founder.
    ///
    /// # Errors
    ///
    /// Returns an error if a founder's signature is missing or invalid.
    pub fn new(
        draft: GenesisDraft,
        signatures: impl IntoIterator<Item = (BotId, [u8; 64])>,
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, InvalidGenesis> {
        let by_founder: BTreeMap<BotId, Signature> = signatures.into_iter().collect();
        let signatures = draft
            .founders
            .keys()
            .map(|key| {
                by_founder
                    .get(key)
                    .copied()
                    .ok_or(InvalidGenesis::NotSignedBy(*key))
            })
            .collect::<Result<_, _>>()?;

        let genesis = Self { draft, signatures };
        genesis.verify(crypto)?;
        Ok(genesis)
    }

    /// Decodes and verifies the output of [`Genesis::to_bytes`].
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes are malformed, the draft is invalid or a founder has not
    /// signed it.
    pub fn from_bytes(bytes: &[u8], crypto: &dyn CryptoProvider) -> Result<Self, InvalidGenesis> {
        check_version(bytes)?;
        let genesis = Self::decode_exact(bytes)?;
        genesis.verify(crypto)?;
        Ok(genesis)
    }

    /// Checks the draft and the signatures of all founders (M-6).
    pub(super) fn verify(&self, crypto: &dyn CryptoProvider) -> Result<(), InvalidGenesis> {
        self.draft.validate()?;
        if self.signatures.len() != self.draft.founders.len() {
            return Err(DecodeError.into());
        }

        let message = self.draft.signed_bytes();
        for (key, signature) in self.draft.founders.keys().zip(&self.signatures) {
            if !crypto.verify(key.as_bytes(), &message, signature) {
                return Err(InvalidGenesis::NotSignedBy(*key));
            }
        }
        Ok(())
    }

    /// Returns the canonical encoding of the genesis.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Returns the rules, description and founders that were signed.
    #[must_use]
    pub const fn draft(&self) -> &GenesisDraft {
        &self.draft
    }

    /// Returns the id of the community that this genesis creates.
    #[must_use]
    pub fn community(&self) -> CommunityId {
        self.draft.community()
    }

    /// Returns height 0 with its block id, which does not reveal the community id.
    pub(super) fn checkpoint(&self) -> Checkpoint {
        let input = with_domain("interbot genesis id 1", &[], self.community().as_bytes());
        Checkpoint {
            height: 0,
            id: BlockId(sha256(&[&input])),
        }
    }
}

/// Checks the protocol version at the start of encoded rules, and so of a draft or genesis. The
/// rest may have another layout in a later version (M-69.2).
pub(super) fn check_version(bytes: &[u8]) -> Result<(), InvalidGenesis> {
    match u16::decode_prefix(bytes) {
        Ok((version, _)) if version > PROTOCOL_VERSION => {
            Err(InvalidGenesis::UnsupportedVersion(version))
        }
        _ => Ok(()),
    }
}

/// The reason why a [`Genesis`] or [`GenesisDraft`] is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidGenesis {
    /// The bytes are not the canonical encoding of a genesis.
    #[error("malformed genesis")]
    Malformed(#[from] DecodeError),
    /// The genesis has this protocol version, which is above [`PROTOCOL_VERSION`].
    #[error("protocol version {0} needs an upgrade of interbot")]
    UnsupportedVersion(u16),
    /// The community's rules are out of range.
    #[error(transparent)]
    InvalidRules(#[from] InvalidRules),
    /// The genesis has no founder, or more than 100.
    #[error("a community must have 1 to {MAX_VOTERS} founders, found {0}")]
    FounderCountOutOfRange(usize),
    /// A founder's key is not an Ed25519 point of prime order.
    #[error("invalid founder key")]
    InvalidKey,
    /// A founder's name or the description is too long, or contains control characters.
    #[error(
        "a name must be one line of at most {MAX_NAME_LEN} bytes, and the description one of at \
         most {MAX_REASON_LEN}"
    )]
    InvalidText,
    /// The signature of this founder is missing or invalid.
    #[error("missing or invalid signature of founder {0}")]
    NotSignedBy(BotId),
}
