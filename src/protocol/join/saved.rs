//! The serialised form of an [`Origin`], which omits the token of an invitation.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Origin;
use crate::identity::CommunityId;
use crate::protocol::ledger::{Genesis, Journal};

/// The serde representation of an [`Origin`].
#[derive(Serialize, Deserialize)]
pub(super) enum SavedOrigin {
    Records(CommunityId),
    /// Deserialising a [`Genesis`] verifies the signatures of all founders.
    Genesis(Box<Genesis>, Journal),
    /// The invitation with its token replaced by zeros, and the applicant's reason.
    Invitation(String, Bytes),
}

impl From<Origin> for SavedOrigin {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Records { community } => Self::Records(community),
            Origin::Genesis { genesis, journal } => Self::Genesis(genesis, journal),
            Origin::Invitation { invitation, words } => {
                Self::Invitation(invitation.without_token().to_string(), words)
            }
        }
    }
}

impl TryFrom<SavedOrigin> for Origin {
    type Error = String;

    fn try_from(saved: SavedOrigin) -> Result<Self, Self::Error> {
        Ok(match saved {
            SavedOrigin::Records(community) => Self::Records { community },
            SavedOrigin::Genesis(genesis, journal) => Self::Genesis { genesis, journal },
            SavedOrigin::Invitation(text, words) => {
                let invitation = text
                    .parse()
                    .map_err(|error| format!("invalid invitation: {error}"))?;
                Self::Invitation {
                    invitation: Box::new(invitation),
                    words,
                }
            }
        })
    }
}
