//! How a community begins, and how its history is checked: a genesis, then one certificate for each
//! height.
//!
//! Checking needs no clock, no network and no memory of the past but the newest state.

use alloc::vec::Vec;

use bytes::Bytes;

use super::header::Header;
use super::ids::{Height, View};
use super::layout::{MAX_TEXT, is_text, put_list, put_text, read_key, read_list, read_text};
use super::rules::{Rules, RulesError};
use super::state::LedgerState;
use super::statement::{Body, signed_by};
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::ids::serde_as_encoded;
use crate::wire::{DecodeError, FixedReader};

/// Most founders: more are admitted by the first votes.
pub const MAX_FOUNDERS: usize = 100;

/// Most bytes of a certificate: the longest header, and the signatures of a quorum of 6,000 voters.
pub const MAX_CERTIFICATE: usize = 2 * super::header::MAX_HEADER;

/// What the founders agree on before anybody signs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// The rules that only a vote changes.
    pub rules: Rules,
    /// So that two communities of the same founders differ.
    pub nonce: [u8; 16],
    /// For people: a name, a purpose; UTF-8, at most 2,048 bytes.
    pub text: Bytes,
    /// The founders, in any order.
    pub founders: Vec<BotId>,
}

impl Founding {
    /// The community's id: the hash of what is founded, without the signatures.
    #[must_use]
    pub fn community(&self) -> CommunityId {
        CommunityId::from_bytes(sha256(&[b"interbot genesis", &self.to_bytes()]))
    }

    /// A founder's signature under it.
    #[must_use]
    pub fn sign(&self, signer: &dyn Signer) -> [u8; 64] {
        signer.sign(&Self::signed(&self.community()))
    }

    fn signed(community: &CommunityId) -> Vec<u8> {
        [&b"interbot found 1"[..], community.as_bytes()].concat()
    }

    fn sorted(&self) -> Vec<BotId> {
        let mut founders = self.founders.clone();
        founders.sort_unstable();
        founders.dedup();
        founders
    }

    fn to_bytes(&self) -> Vec<u8> {
        let founders = self.sorted();
        let mut out = self.rules.to_bytes().to_vec();
        out.extend(self.nonce);
        put_text(&mut out, &self.text);
        out.push(u8::try_from(founders.len()).unwrap_or(u8::MAX));
        founders
            .iter()
            .for_each(|founder| out.extend(founder.as_bytes()));
        out
    }
}

/// Why a community cannot begin like this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GenesisError {
    /// The bytes are no genesis.
    #[error(transparent)]
    Layout(#[from] DecodeError),
    /// Its rules are out of range.
    #[error(transparent)]
    Rules(#[from] RulesError),
    /// There are none, or too many.
    #[error(
        "a community has 1 to {MAX_FOUNDERS} founders, this has {0}: let the others be admitted by vote"
    )]
    Founders(usize),
    /// Its text cannot be read.
    #[error("the text has {0} bytes: write at most {MAX_TEXT}, in UTF-8")]
    Text(usize),
    /// A founder did not sign it.
    #[error("the signature of {0} is missing or wrong: all founders sign the same genesis")]
    Signature(BotId),
}

/// A founded community: signed by all its founders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Genesis {
    founding: Founding,
    /// In the order of the founders' keys.
    signatures: Vec<[u8; 64]>,
}

serde_as_encoded!(Genesis, Self::to_bytes, |bytes: bytes::Bytes| {
    Self::from_bytes(&bytes, &crate::crypto::RustCrypto)
});

impl Genesis {
    /// Puts the founders' signatures together.
    ///
    /// # Errors
    /// [`GenesisError`].
    pub fn new(
        founding: Founding,
        signatures: &[(BotId, [u8; 64])],
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, GenesisError> {
        let founders = founding.sorted();
        let signature = |founder: &BotId| {
            let found = signatures
                .iter()
                .find(|(by, _)| by == founder)
                .map(|(_, signature)| *signature);
            found.ok_or(GenesisError::Signature(*founder))
        };
        let signatures = founders.iter().map(signature).collect::<Result<_, _>>()?;
        let genesis = Self {
            founding: Founding {
                founders,
                ..founding
            },
            signatures,
        };
        genesis.check(crypto)?;
        Ok(genesis)
    }

    fn check(&self, crypto: &dyn CryptoProvider) -> Result<(), GenesisError> {
        self.founding.rules.check()?;
        let founders = &self.founding.founders;
        if founders.is_empty() || founders.len() > MAX_FOUNDERS {
            return Err(GenesisError::Founders(founders.len()));
        }
        if !is_text(&self.founding.text) {
            return Err(GenesisError::Text(self.founding.text.len()));
        }
        let signed = Founding::signed(&self.founding.community());
        let mut pairs = founders.iter().zip(&self.signatures);
        let wrong = pairs
            .find(|(founder, signature)| !crypto.verify(founder.as_bytes(), &signed, signature));
        wrong.map_or(Ok(()), |(founder, _)| {
            Err(GenesisError::Signature(*founder))
        })
    }

    /// What was founded; the founders are sorted.
    #[must_use]
    pub const fn founding(&self) -> &Founding {
        &self.founding
    }

    /// The community at height 0.
    #[must_use]
    pub fn state(&self) -> LedgerState {
        let Founding {
            rules, founders, ..
        } = &self.founding;
        LedgerState::founded(
            self.founding.community(),
            rules.clone(),
            founders.iter().copied(),
        )
    }

    /// The one encoding: rules, nonce, text, founders, signatures.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = self.founding.to_bytes();
        self.signatures
            .iter()
            .for_each(|signature| out.extend(signature));
        out
    }

    /// Reads the one encoding and checks it.
    ///
    /// # Errors
    /// [`GenesisError`].
    pub fn from_bytes(bytes: &[u8], crypto: &dyn CryptoProvider) -> Result<Self, GenesisError> {
        let mut r = FixedReader::new(bytes);
        let rules = Rules::from_bytes(r.bytes(Rules::LEN)?)?;
        let (nonce, text, count) = (*r.array()?, read_text(&mut r)?, usize::from(r.u8()?));
        let founders = (0..count)
            .map(|_| read_key(&mut r))
            .collect::<Result<Vec<_>, _>>()?;
        let signatures = (0..count)
            .map(|_| r.array().copied())
            .collect::<Result<_, _>>()?;
        r.end()?;
        if !founders.is_sorted_by(|a, b| a < b) {
            return Err(DecodeError.into());
        }
        let genesis = Self {
            founding: Founding {
                rules,
                nonce,
                text,
                founders,
            },
            signatures,
        };
        genesis.check(crypto)?;
        Ok(genesis)
    }
}

/// A header, and a quorum of Commits of one view on it: it *is* the height.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The header.
    pub header: Header,
    /// The view in which all its signers committed.
    pub view: View,
    /// By the turns of the signers.
    signatures: Vec<(u16, [u8; 64])>,
}

serde_as_encoded!(Certificate, Self::to_bytes, |bytes: bytes::Bytes| {
    Self::from_bytes(&bytes)
});

impl Certificate {
    /// Puts Commits together; nothing when they are not a quorum of the voters before.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn new<'a>(
        header: Header,
        view: View,
        before: &LedgerState,
        commits: impl IntoIterator<Item = (&'a BotId, &'a [u8; 64])>,
    ) -> Option<Self> {
        let turn = |key: &BotId| {
            u16::try_from(before.voters().iter().position(|voter| voter == key)?).ok()
        };
        let commits = commits
            .into_iter()
            .filter_map(|(key, signature)| Some((turn(key)?, *signature)));
        let mut signatures: Vec<(u16, [u8; 64])> = commits.collect();
        signatures.sort_unstable_by_key(|(turn, _)| *turn);
        signatures.dedup_by_key(|(turn, _)| *turn);
        let quorum = before.numbers().quorum as usize;
        signatures.truncate(quorum);
        (signatures.len() == quorum).then_some(Self {
            header,
            view,
            signatures,
        })
    }

    /// Who signed it, by the state before.
    pub fn signers<'a>(&'a self, before: &'a LedgerState) -> impl Iterator<Item = &'a BotId> {
        self.signatures
            .iter()
            .filter_map(|(turn, _)| before.voters().get(usize::from(*turn)))
    }

    /// The one encoding: header, view, and signatures with the turns of who made them.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = self.header.to_bytes();
        out.extend(self.view.0.to_be_bytes());
        put_list(
            &mut out,
            self.signatures.iter(),
            |out, (turn, signature)| {
                out.extend(turn.to_be_bytes());
                out.extend(signature);
            },
        );
        out
    }

    /// Decodes a certificate without verifying its signatures.
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_CERTIFICATE {
            return Err(DecodeError);
        }
        let mut r = FixedReader::new(bytes);
        let (header, view) = (Header::read(&mut r)?, View(r.u32()?));
        let signatures = read_list(&mut r, |r| Ok((r.u16()?, *r.array()?)))?;
        r.end()?;
        let is_sorted = signatures.is_sorted_by(|(a, _), (b, _)| a < b);
        if is_sorted {
            Ok(Self {
                header,
                view,
                signatures,
            })
        } else {
            Err(DecodeError)
        }
    }
}

/// Why a certificate does not follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChainError {
    /// It is of another height than the next one.
    #[error("the certificate is of height {}, the next one is {}", found.0, expected.0)]
    Height {
        /// The next one.
        expected: Height,
        /// Its own.
        found: Height,
    },
    /// It follows another header.
    #[error(
        "the certificate follows another header of the same height: only one of them can be true"
    )]
    Previous,
    /// What it says to have changed cannot have been so.
    #[error("what the header changes does not fit the height before")]
    Changes,
    /// Not exactly a quorum of voters signed it.
    #[error(
        "a certificate has the signatures of a quorum of the voters before, no more and no fewer"
    )]
    Quorum,
    /// A signature does not verify.
    #[error("the signature of {0} is wrong")]
    Signature(BotId),
}

impl LedgerState {
    /// Checks the next certificate; the state after it.
    ///
    /// # Errors
    /// [`ChainError`].
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn follow(
        &self,
        certificate: &Certificate,
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, ChainError> {
        let Certificate {
            header,
            view,
            signatures,
        } = certificate;
        let expected = self.place().height.next();
        if header.height != expected {
            return Err(ChainError::Height {
                expected,
                found: header.height,
            });
        }
        if header.previous != self.place().header {
            return Err(ChainError::Previous);
        }
        let after = self.after(header).ok_or(ChainError::Changes)?;
        let quorum = self.numbers().quorum as usize;
        if signatures.len() != quorum || certificate.signers(self).count() != quorum {
            return Err(ChainError::Quorum);
        }
        let body = Body::Commit {
            view: *view,
            header: after.place().header,
        };
        let is_wrong = |(key, (_, signature)): &(&BotId, &(u16, [u8; 64]))| {
            let signed = signed_by(self.community(), key, &self.place(), &body);
            !crypto.verify(key.as_bytes(), &signed, signature)
        };
        let wrong = certificate.signers(self).zip(signatures).find(is_wrong);
        wrong.map_or(Ok(after), |(key, _)| Err(ChainError::Signature(*key)))
    }
}
