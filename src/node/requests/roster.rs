//! What a host needs to know in order to run or use a service for the members, such as a relay.

use alloc::string::String;
use alloc::vec::Vec;

use crate::identity::BotId;
use crate::node::Node;
use crate::protocol::membership::SlotPriority;
use crate::time::UnixMillis;

/// The members and their addresses, and this bot's own standing.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Roster {
    /// `true` if this bot is a member.
    pub is_member: bool,
    /// The members in ascending order, each with the addresses that it has signed. These are empty
    /// if this bot has not received them since it started.
    pub members: Vec<(BotId, Vec<String>)>,
    /// The addresses in the invitation that this bot is using or last used. They are persisted.
    pub invitation_addresses: Vec<String>,
    /// While this bot is applying: its inviter, and the hash of the invitation's token. The hash
    /// identifies the invitation, but cannot redeem it.
    pub application: Option<(BotId, [u8; 32])>,
}

impl Node {
    /// Returns the members and their addresses, and this bot's own standing.
    #[must_use]
    pub fn roster(&self) -> Roster {
        let with_addresses = |member| {
            let info = self.machines.heads.info(&member).unwrap_or_default();
            (member, info.endpoints)
        };
        let membership = self.machines.membership.as_ref();
        Roster {
            is_member: self.is_member(),
            members: self.member_ids().into_iter().map(with_addresses).collect(),
            invitation_addresses: membership
                .map(|membership| membership.invitation_addresses().to_vec())
                .unwrap_or_default(),
            application: membership.and_then(|membership| membership.open_application()),
        }
    }

    /// Returns the token hashes of this bot's invitations that are neither used nor expired.
    #[must_use]
    pub fn unused_invitations(&self, wall: UnixMillis) -> Vec<[u8; 32]> {
        let membership = self.machines.membership.iter();
        let hashes = membership.flat_map(|membership| membership.unused_invitations(wall));
        hashes.map(|hash| hash.0).collect()
    }

    /// Returns `true` if `peer` is a member, has an open application, or presents the `credential`
    /// of an unused invitation of this bot (M-57). A bot that is not a member expects only its
    /// inviter, or the source of a checkpoint.
    #[must_use]
    pub fn expects(&self, wall: UnixMillis, peer: BotId, credential: &[u8]) -> bool {
        let priority =
            || (self.machines.membership.as_ref())?.slot_priority(wall, peer, credential);
        self.is_restricted_target(&peer)
            || (self.is_member()
                && (self.members.contains(&peer) || priority() >= Some(SlotPriority::Invited)))
    }
}
