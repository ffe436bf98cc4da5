//! Read access to a node's state, for hosts with special needs and for checking invariants.

use alloc::string::String;
use alloc::vec::Vec;

use super::Node;
use crate::identity::BotId;
use crate::protocol::broadcast::BroadcastStats;
use crate::protocol::commands::Commands;
use crate::protocol::data::EntryStore;
use crate::protocol::heads::Heads;
use crate::protocol::link_table::LinkInfo;
use crate::protocol::membership::{Evidence, Health, JoinState, Ledger, SlotPriority};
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
        let machines = self.core.machines();
        let members = self.core.members();
        let with_addresses = |member| {
            let info = machines.heads.info(&member).unwrap_or_default();
            (member, info.endpoints)
        };
        let membership = machines.membership.as_ref();
        Roster {
            is_member: machines.is_member(),
            members: members.ids().into_iter().map(with_addresses).collect(),
            invitation_addresses: membership
                .map(|membership| membership.invitation_addresses().to_vec())
                .unwrap_or_default(),
            application: membership.and_then(|membership| membership.open_application()),
        }
    }

    /// Returns the token hashes of this bot's invitations that are neither used nor expired.
    #[must_use]
    pub fn unused_invitations(&self, wall: UnixMillis) -> Vec<[u8; 32]> {
        let membership = self.core.machines().membership.iter();
        let hashes = membership.flat_map(|membership| membership.unused_invitations(wall));
        hashes.map(|hash| hash.0).collect()
    }

    /// Returns `true` if `peer` is a member, has an open application, or presents the `credential`
    /// of an unused invitation of this bot (M-57). A bot that is not a member expects only its
    /// inviter, or the source of a checkpoint.
    #[must_use]
    pub fn expects(&self, wall: UnixMillis, peer: BotId, credential: &[u8]) -> bool {
        if self.core.links().is_restricted_target(&peer) {
            return true;
        }

        let machines = self.core.machines();
        let membership = machines.membership.as_ref();
        if !machines.is_member() {
            // M-54.7: an inviter without addresses is no target, but may need this bot's relay.
            return membership.is_some_and(|membership| membership.is_applying_through(peer));
        }
        if machines.members().contains(&peer) {
            return true;
        }

        let priority =
            membership.and_then(|membership| membership.slot_priority(wall, peer, credential));
        priority >= Some(SlotPriority::Invited)
    }
}

/// Traffic counters of a node since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Counters of the broadcast posts and routed messages (envelopes) that the node has received
    /// or dropped.
    pub broadcast: BroadcastStats,
    /// The total number of bytes that were handed to the host in
    /// [`Action::Send`](super::Action::Send).
    pub sent_bytes: u64,
    /// The total number of bytes that the host has passed in [`Input::Bytes`](super::Input::Bytes).
    pub received_bytes: u64,
    /// The number of completed handshakes, inbound and outbound.
    pub handshakes: u64,
}

/// These methods show the state machines, and are exempt from semantic versioning.
#[doc(hidden)]
impl Node {
    /// Returns `None` if the member list is fixed, or an applicant has no ledger yet.
    #[must_use]
    pub fn ledger(&self) -> Option<&Ledger> {
        self.core.machines().ledger()
    }

    #[must_use]
    pub fn health(&self) -> Option<Health> {
        self.core.machines().health(self.core.now())
    }

    #[must_use]
    pub fn join_state(&self) -> Option<JoinState> {
        self.core.machines().join_state()
    }

    pub fn evidence(&self) -> impl Iterator<Item = &Evidence> {
        let membership = self.core.machines().membership.iter();
        membership.flat_map(|membership| membership.evidence())
    }

    #[must_use]
    pub fn heads(&self) -> &Heads {
        &self.core.machines().heads
    }

    #[must_use]
    pub fn commands(&self) -> &Commands {
        &self.core.machines().commands
    }

    #[must_use]
    pub fn data(&self) -> &EntryStore {
        self.core.store()
    }

    /// Returns all links in order of creation, including those that are not open yet.
    pub fn links(&self) -> impl Iterator<Item = LinkInfo> {
        let broadcast = &self.core.machines().broadcast;
        self.core.links().iter().map(|(id, entry)| LinkInfo {
            link: id,
            peer: entry.peer(),
            side: entry.side(),
            open_since: entry.opened_at,
            is_eager: entry.is_open() && broadcast.is_eager(id),
        })
    }

    #[must_use]
    pub fn stats(&self) -> Stats {
        self.core.stats()
    }

    /// Returns the number of this bot's posts that have not been sent on any link.
    #[must_use]
    pub fn pending_posts(&self) -> usize {
        self.core.machines().broadcast.pending_posts()
    }
}

/// Read access for the simulator's invariant checker. It cannot use requests, because a request is
/// an input and could change the run that is being checked.
#[cfg(feature = "sim")]
impl Node {
    pub(crate) fn community(&self) -> crate::identity::CommunityId {
        self.core.community()
    }

    pub(crate) fn is_member(&self) -> bool {
        self.core.machines().is_member()
    }

    pub(crate) fn member_link(&self, peer: &BotId) -> Option<super::LinkId> {
        self.core.links().member_link(peer)
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.core.machines().is_outdated()
    }

    pub(crate) fn has_address_of(&self, member: &BotId) -> bool {
        self.core.links().has_address_of(member)
    }

    pub(crate) fn last_input_at(&self) -> crate::time::Instant {
        self.core.now().instant
    }

    pub(crate) fn peers(&self) -> Vec<crate::api::Peer> {
        super::requests::list_peers(&self.core)
    }

    /// This changes nothing but the tree's cache of hashes.
    pub(crate) fn data_status(&mut self) -> crate::protocol::data::replica::DataStatus {
        self.core.replica().status()
    }

    pub(crate) fn has_postponed_writes(&self) -> bool {
        self.core.outbox().postponed_writes() > 0
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.core.is_durable() && !self.has_postponed_writes()
    }

    pub(crate) fn postponed_value(&self, key: &[u8]) -> Option<bytes::Bytes> {
        self.core.outbox().postponed_value(key).cloned()
    }

    /// Returns the storage key of a blob, unless the node knows that it lacks the blob.
    pub(crate) fn blob_key(&self, hash: &crate::protocol::data::ValueHash) -> Option<bytes::Bytes> {
        self.core.machines().data.blob_key(hash)
    }
}
