//! The ways in which a bot can start in a community with voting.

use alloc::boxed::Box;
use alloc::string::String;

use super::genesis::Genesis;
use super::invitation::Invitation;
use crate::identity::CommunityId;

/// What a bot knows about its community before it has stored state.
///
/// A stored ledger takes precedence over a genesis.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bootstrap {
    /// The bot continues from its stored state, which must belong to this community.
    Storage(CommunityId),
    /// The bot is a founder of the community with this genesis.
    Genesis(Box<Genesis>),
    /// The bot joins by invitation.
    Invitation {
        /// The invitation.
        invitation: Box<Invitation>,
        /// The display name that the bot asks for.
        name: String,
        /// The bot's message to the voters.
        reason: String,
    },
}

impl Bootstrap {
    /// Returns the id of the community.
    #[must_use]
    #[doc(hidden)]
    pub fn community(&self) -> CommunityId {
        match self {
            Self::Storage(community) => *community,
            Self::Genesis(genesis) => genesis.community(),
            Self::Invitation { invitation, .. } => invitation.community(),
        }
    }
}
