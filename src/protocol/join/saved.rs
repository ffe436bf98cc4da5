//! How an origin is written into a recording: without what lets anybody in.

use alloc::boxed::Box;
use alloc::string::{String, ToString};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::Origin;
use crate::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use crate::identity::CommunityId;
use crate::protocol::ledger::{Genesis, Journal};

/// From what a ledger was started.
#[derive(Serialize, Deserialize)]
pub(super) enum SavedOrigin {
    Records(CommunityId),
    Genesis(Bytes, Journal),
    /// The line has a token of zeros.
    Invitation(String, Bytes),
}

impl From<Origin> for SavedOrigin {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Records { community } => Self::Records(community),
            Origin::Genesis { genesis, journal } => {
                Self::Genesis(genesis.to_bytes().into(), journal)
            }
            Origin::Invitation { invitation, words } => {
                Self::Invitation(invitation.without_token().to_string(), words)
            }
        }
    }
}

impl TryFrom<SavedOrigin> for Origin {
    type Error = &'static str;

    fn try_from(saved: SavedOrigin) -> Result<Self, Self::Error> {
        const NONE: &str = "no ledger begins like this";
        Ok(match saved {
            SavedOrigin::Records(community) => Self::Records { community },
            SavedOrigin::Genesis(genesis, journal) => {
                let genesis = Box::new(Genesis::from_bytes(&genesis, &Trusting).map_err(|_| NONE)?);
                Self::Genesis { genesis, journal }
            }
            SavedOrigin::Invitation(line, words) => Self::Invitation {
                invitation: Box::new(line.parse().map_err(|_| NONE)?),
                words,
            },
        })
    }
}

/// Takes every signature: what is read from a recording was checked before, by whatever provider there was.
#[derive(Debug)]
pub(crate) struct Trusting;

impl CryptoProvider for Trusting {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        RustCrypto.signer(seed)
    }

    fn verify(&self, _: &[u8; 32], _: &[u8], _: &[u8; 64]) -> bool {
        true
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}
