//! One link: what its two ends are to each other, and what is known of the peer.

use core::time::Duration;

use super::message::{Position, Role, ShortId};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// Within this time live messages come that a visited peer named, even if they have to be asked for.
const ANSWER: Duration = Duration::from_secs(3);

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
    pub serves_as: Role,
}

#[derive(Debug)]
pub(super) struct Tie {
    pub(super) link: LinkId,
    pub(super) peer: BotId,
    /// Whether this bot dialled.
    pub(super) is_own: bool,
    /// Whether the host wants it: such a link is never closed here.
    pub(super) is_fixed: bool,
    /// What the peer is to this bot, and this bot to the peer.
    pub(super) role: Role,
    pub(super) serves_as: Role,
    pub(super) place: Option<Position>,
    /// Whether the peer told whom it knows.
    pub(super) told: bool,
    /// Whether it named live messages that this bot lacks.
    pub(super) is_awaited: bool,
    /// Whether it has no live message that this bot lacks.
    pub(super) has_agreed: bool,
    /// Whether live messages take their way over it.
    pub(super) is_eager: bool,
    /// Whether the router was asked to close it.
    pub(super) is_parting: bool,
    pub(super) since: Instant,
}

impl Tie {
    /// Whether it is more than a visit.
    pub(super) fn is_kept(&self) -> bool {
        self.is_fixed || self.role != Role::Guest || self.serves_as != Role::Guest
    }

    /// Whether this bot learned what it dialled for.
    pub(super) const fn is_done(&self) -> bool {
        self.is_own && self.told
    }

    /// When a visit at which this bot learned that is over.
    pub(super) fn done_at(&self) -> Instant {
        self.since
            + if self.is_awaited {
                ANSWER
            } else {
                Duration::ZERO
            }
    }

    /// Whether the peer hangs on this bot.
    pub(super) fn is_child(&self) -> bool {
        self.serves_as == Role::Parent
    }

    /// Whether the way from the root to the peer leads through this bot.
    pub(super) fn is_below(&self, own: ShortId) -> bool {
        self.is_child()
            || self
                .place
                .as_ref()
                .is_some_and(|place| place.path.contains(&own))
    }
}
