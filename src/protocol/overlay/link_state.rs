//! One link: what its two ends are to each other, and what is known of the peer.

use core::time::Duration;

use super::message::{Position, Role, ShortId};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// Within this time live messages come that a visited peer named, even if they have to be asked for.
const BACKLOG_WAIT: Duration = Duration::from_secs(3);

/// A neighbour, and what the two ends of the link are to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Neighbour {
    /// The link.
    pub link: LinkId,
    /// Who is at its other end.
    pub peer: BotId,
    /// What the peer is to this bot.
    pub role: Role,
    /// What this bot is to the peer.
    pub local_role: Role,
}

#[derive(Debug)]
pub(super) struct OverlayLink {
    pub(super) link: LinkId,
    pub(super) peer: BotId,
    /// Whether this bot dialled.
    pub(super) is_outbound: bool,
    /// Whether the host wants it: such a link is never closed here.
    pub(super) is_pinned: bool,
    /// What the peer is to this bot, and this bot to the peer.
    pub(super) role: Role,
    pub(super) local_role: Role,
    pub(super) position: Option<Position>,
    /// Whether the peer told whom it knows.
    pub(super) has_contacts: bool,
    /// Whether it named live messages that this bot lacks.
    pub(super) awaits_backlog: bool,
    /// Whether it has no live message that this bot lacks.
    pub(super) confirmed_silence: bool,
    /// Whether live messages take their way over it.
    pub(super) is_eager: bool,
    /// Whether the router was asked to close it.
    pub(super) is_closing: bool,
    pub(super) since: Instant,
}

impl OverlayLink {
    /// Whether it is more than a visit.
    pub(super) fn is_neighbour(&self) -> bool {
        self.is_pinned || self.role != Role::Discovery || self.local_role != Role::Discovery
    }

    /// Whether this bot learned what it dialled for.
    pub(super) const fn is_discovery_done(&self) -> bool {
        self.is_outbound && self.has_contacts
    }

    /// When a visit at which this bot learned that is over.
    pub(super) fn close_at(&self) -> Instant {
        self.since
            + if self.awaits_backlog {
                BACKLOG_WAIT
            } else {
                Duration::ZERO
            }
    }

    /// Whether the peer hangs on this bot.
    pub(super) fn is_child(&self) -> bool {
        self.local_role == Role::Parent
    }

    /// Whether the way from the root to the peer leads through this bot.
    pub(super) fn is_descendant(&self, local_id: ShortId) -> bool {
        self.is_child()
            || self
                .position
                .as_ref()
                .is_some_and(|position| position.path.contains(&local_id))
    }
}
