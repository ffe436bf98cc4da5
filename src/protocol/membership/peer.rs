//! The membership state of one link.

use alloc::collections::VecDeque;

use super::block::Checkpoint;
use super::gossip::GossipLink;
use super::invitation::TokenHash;
use super::message::{JoinStatus, MembershipMessage};
use super::sync::SyncLink;
use crate::identity::BotId;
use crate::time::Instant;

/// The messages that a link may carry (M-46).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkAccess {
    /// Both ends are members, and the link carries all messages except those for joining.
    Member,
    /// The link carries only block sync and joining, because an end is not known to be a member.
    Restricted,
}

/// A position that one end of a link has announced in a STATUS message (M-35).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PeerStatus {
    pub(super) tip: Checkpoint,
    pub(super) round: u32,
}

/// The peer at the other end of a link, and the exchanges in progress with it.
pub(super) struct Peer {
    pub(super) id: BotId,
    /// The gossip state. `None` on a restricted link.
    pub(super) gossip: Option<GossipLink>,
    pub(super) sync: SyncLink,
    /// The peer's latest announcement.
    pub(super) status: Option<PeerStatus>,
    /// This bot's latest announcement to the peer.
    pub(super) sent_status: Option<PeerStatus>,
    /// The position that this bot should announce, or `None` if the peer may not read the ledger.
    pub(super) visible_status: Option<PeerStatus>,
    /// `true` if STATUS, and all that depends on it, must wait for this bot's storage (M-44.5).
    pub(super) awaits_write: bool,
    /// `true` if the peer must be asked to repeat its offers.
    pub(super) needs_resend: bool,
    /// The token in the peer's JOIN message, if it has sent one on this link.
    pub(super) token: Option<TokenHash>,
    /// The state of the peer's application, and whether it has yet to be sent.
    pub(super) join_status: Option<(JoinStatus, bool)>,
    /// This bot's JOIN message and block request that wait for room on the link.
    pub(super) requests: VecDeque<MembershipMessage>,
    /// `true` if the caller has been told that messages are waiting, and has not fetched them all.
    pub(super) is_notified: bool,
    /// `true` if the caller has been asked to close the link.
    pub(super) is_closing: bool,
}

impl Peer {
    pub(super) fn new(now: Instant, id: BotId, access: LinkAccess) -> Self {
        Self {
            id,
            gossip: (access == LinkAccess::Member).then(|| GossipLink::new(now)),
            sync: SyncLink::new(now),
            status: None,
            sent_status: None,
            visible_status: None,
            awaits_write: false,
            needs_resend: false,
            token: None,
            join_status: None,
            requests: VecDeque::new(),
            is_notified: false,
            is_closing: false,
        }
    }

    /// Returns the peer's consensus round if its latest block is `tip`.
    pub(super) fn round_at(&self, tip: Checkpoint) -> Option<u32> {
        self.status
            .filter(|status| status.tip == tip)
            .map(|status| status.round)
    }

    /// Returns `true` if a STATUS message must be sent before any further blocks or gossip.
    pub(super) fn is_status_due(&self) -> bool {
        self.visible_status.is_some()
            && (self.visible_status != self.sent_status || self.needs_resend)
    }

    /// Returns `true` if this is a restricted link on which neither end has anything left to fetch.
    ///
    /// The link of an applicant is never finished, because the applicant closes it itself.
    pub(super) fn is_finished(&self) -> bool {
        let is_in_sync = self
            .visible_status
            .is_some_and(|visible| self.round_at(visible.tip).is_some());
        self.gossip.is_none() && self.token.is_none() && is_in_sync
    }

    pub(super) fn has_message(&self) -> bool {
        let has_message_about_tip = self.is_status_due()
            || self.sync.requested.is_some()
            || self.gossip.as_ref().is_some_and(GossipLink::has_message);
        !self.requests.is_empty()
            || self.join_status.is_some_and(|(_, is_unsent)| is_unsent)
            || (has_message_about_tip && !self.awaits_write)
    }
}
