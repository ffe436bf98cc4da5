//! What an applicant signs.

use alloc::vec::Vec;

use bytes::Bytes;

use super::layout::{put_text, read_key, read_known_key, read_text};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId};
use crate::macros::redacted_debug;
use crate::wire::{DecodeError, FixedReader};

/// An applicant's own words under its key: proof that it holds the key, and wants this member to
/// ask for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Application {
    /// Who wants to be a member.
    pub key: BotId,
    /// The member that is to ask the others.
    pub by: BotId,
    /// For the members' owners to read.
    pub text: Bytes,
    /// By `key`.
    pub signature: [u8; 64],
}

impl Application {
    /// Signs an application.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn new(
        community: &CommunityId,
        key: BotId,
        by: BotId,
        text: Bytes,
        signer: &dyn Signer,
    ) -> Self {
        let unsigned = Self {
            key,
            by,
            text,
            signature: [0; 64],
        };
        let signature = signer.sign(&unsigned.signed(community));
        Self {
            signature,
            ..unsigned
        }
    }

    /// Whether the key signed it for this community.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        crypto.verify(
            self.key.as_bytes(),
            &self.signed(community),
            &self.signature,
        )
    }

    fn signed(&self, community: &CommunityId) -> Vec<u8> {
        let mut out = b"interbot apply1\0".to_vec();
        out.extend(community.as_bytes());
        self.put_unsigned(&mut out);
        out
    }

    fn put_unsigned(&self, out: &mut Vec<u8>) {
        out.extend(self.key.as_bytes());
        out.extend(self.by.as_bytes());
        put_text(out, &self.text);
    }

    /// The one encoding.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put_unsigned(&mut out);
        out.extend(self.signature);
        out
    }

    /// Reads the one encoding; the signature is not checked yet, see [`Application::verify`].
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes, and for a key that no member may have.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let application = Self::read(&mut r)?;
        r.end()?;
        Ok(application)
    }

    pub(super) fn read(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            key: read_key(r)?,
            by: read_known_key(r)?,
            text: read_text(r)?,
            signature: *r.array()?,
        })
    }
}

redacted_debug!(Application: key, by);
