//! Overlay state of one link: the roles of its two ends, and what the peer has reported.

use core::time::Duration;

use super::message::{Position, Role, ShortId};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// How long a short-lived peer discovery link stays open so that the broadcasts which the peer
/// announced can be fetched (N-6.4).
const BACKLOG_WAIT: Duration = Duration::from_secs(3);

/// A directly linked peer in the overlay, and the role (such as parent or mesh neighbour) that each
/// end has for the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Neighbour {
    /// The link to the neighbour.
    pub link: LinkId,
    /// The id of the neighbour.
    pub peer: BotId,
    /// The role that the neighbour has for this bot. [`Role::Parent`] means that it is this bot's
    /// parent.
    pub role: Role,
    /// The role that this bot has for the neighbour. [`Role::Parent`] means that it is this bot's
    /// child.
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
    /// The peer's last reported position in the overlay (partition, tree path and free capacity).
    /// `None` before its first report and after it has refused a role.
    pub(super) position: Option<Position>,
    /// `true` once the peer has sent its list of member addresses (CONTACTS).
    pub(super) has_contacts: bool,
    /// `true` if this discovery link is being kept open to fetch messages that this bot lacks
    /// (N-6.4).
    pub(super) awaits_backlog: bool,
    /// `true` if the peer has been counted as having no broadcast message that this bot lacks
    /// (N-7.1).
    pub(super) confirmed_silence: bool,
    /// `true` if Plumtree sends full messages on this link.
    pub(super) is_eager: bool,
    /// `true` once the overlay has requested that this discovery link be closed.
    pub(super) is_closing: bool,
    /// When the link opened. Moved into the future once `is_closing` is set.
    pub(super) since: Instant,
}

impl OverlayLink {
    /// Returns `true` if the link is meant to stay open, because the host requested it or either
    /// end has an overlay role. Other links serve only peer discovery.
    pub(super) fn is_neighbour(&self) -> bool {
        self.is_pinned || self.role != Role::Discovery || self.local_role != Role::Discovery
    }

    /// Returns `true` if this bot dialled the link and has received the peer's list of member
    /// addresses (CONTACTS).
    pub(super) const fn is_discovery_done(&self) -> bool {
        self.is_outbound && self.has_contacts
    }

    /// Returns when to close this peer discovery link, once the peer's list of member addresses has
    /// arrived.
    pub(super) fn close_at(&self) -> Instant {
        if self.awaits_backlog {
            self.since + BACKLOG_WAIT
        } else {
            self.since
        }
    }

    /// Returns `true` if this bot is the peer's parent in the overlay's spanning tree.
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
