//! The overlay's state for one link: the role (such as parent or mesh neighbour) that each of the
//! two bots has for the other, and what the peer has reported.

use core::time::Duration;

use super::message::{Position, Role, ShortId};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// How long a short-lived peer discovery link stays open so that the broadcasts which the peer
/// announced can be fetched (N-6.4).
const BACKLOG_WAIT: Duration = Duration::from_secs(3);

/// A directly linked peer in the overlay, with the role (such as parent or mesh neighbour) that the
/// peer has for this bot and vice versa.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Neighbour {
    /// The link to the neighbour.
    pub link: LinkId,
    /// The id of the neighbour.
    pub peer: BotId,
    /// What the neighbour is to this bot in the overlay. [`Role::Parent`] means that the neighbour
    /// is this bot's parent in the spanning tree.
    pub role: Role,
    /// What this bot is to the neighbour in the overlay. [`Role::Parent`] means that this bot is
    /// the neighbour's parent in the spanning tree.
    pub local_role: Role,
}

/// Overlay state of one open link to a member.
#[derive(Debug)]
pub(super) struct OverlayLink {
    pub(super) link: LinkId,
    pub(super) peer: BotId,
    /// `true` if this bot dialled the link.
    pub(super) is_outbound: bool,
    /// `true` if the host requested this link explicitly. The overlay never closes such a link.
    pub(super) is_pinned: bool,
    /// The overlay role that the peer has for this bot, such as parent or mesh neighbour.
    pub(super) role: Role,
    /// The overlay role that this bot has for the peer, such as parent or mesh neighbour.
    pub(super) local_role: Role,
    /// The peer's last POSITION. `None` until the first, and after the peer refuses to become a
    /// parent or neighbour.
    pub(super) position: Option<Position>,
    pub(super) has_contacts: bool,
    /// `true` if this temporary link for peer discovery is being kept open to fetch broadcast
    /// messages that the peer has and this bot lacks (N-6.4).
    pub(super) awaits_backlog: bool,
    /// `true` if this peer was probed for signs of an eclipse attack, and has been counted as
    /// having no broadcast that this bot missed (N-7.1).
    pub(super) confirmed_silence: bool,
    /// `true` if Plumtree sends full messages on this link.
    pub(super) is_eager: bool,
    /// `true` once the overlay has requested that this discovery link be closed.
    pub(super) is_closing: bool,
    /// When the link opened, from which the timeout of a peer discovery link is measured. Once
    /// closing has been requested, this is set to a future time.
    pub(super) since: Instant,
}

impl OverlayLink {
    /// Returns `true` if the link is permanent, because the host requested it or it is part of the
    /// overlay's tree or mesh. Other links serve only peer discovery.
    pub(super) fn is_neighbour(&self) -> bool {
        self.is_pinned || self.role != Role::Discovery || self.local_role != Role::Discovery
    }

    /// Returns `true` if this bot dialled the link and has received the peer's CONTACTS.
    pub(super) const fn is_discovery_done(&self) -> bool {
        self.is_outbound && self.has_contacts
    }

    /// Returns when to close this temporary link for peer discovery, given that the peer has
    /// already sent its list of member addresses.
    pub(super) fn close_at(&self) -> Instant {
        if self.awaits_backlog {
            self.since + BACKLOG_WAIT
        } else {
            self.since
        }
    }

    pub(super) fn is_child(&self) -> bool {
        self.local_role == Role::Parent
    }

    /// Returns `true` if the path from the root of the spanning tree to the peer passes through
    /// this bot.
    pub(super) fn is_descendant(&self, local_id: ShortId) -> bool {
        self.is_child()
            || self
                .position
                .as_ref()
                .is_some_and(|position| position.path.contains(&local_id))
    }
}
