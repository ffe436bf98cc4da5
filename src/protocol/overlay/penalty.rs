//! Replaces overlay neighbours that fail to forward broadcast messages (S-6), and adopts as
//! neighbours the peers that supply such missed messages (N-6.5).

use alloc::vec::Vec;
use core::time::Duration;

use super::discovery::{MAX_CONCURRENT_DIALS, STANDBY_PARENTS};
use super::link_state::OverlayLink;
use super::message::ShortId;
use super::roles::MAX_MESH_DEGREE;
use super::{DisconnectReason, Overlay, OverlayAction, Role, Topology};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::time::Instant;

/// Number of times that a neighbour must be caught withholding a broadcast message before its link
/// is closed (S-6.2). A single offence may be a false positive.
const MAX_OFFENCES: u8 = 3;
/// How long a peer that withheld a broadcast message is avoided as a parent (S-6.1).
const PENALTY_DURATION: Duration = Duration::from_secs(3_600);
/// Maximum number of peers that are penalized for withholding broadcasts. Above it, the oldest
/// penalty is dropped.
const MAX_PENALIZED: usize = 16;

/// The peers that withheld messages, each with the end of its penalty, oldest first.
#[derive(Debug, Default)]
pub(super) struct PenalizedPeers(Vec<(ShortId, Instant)>);

impl PenalizedPeers {
    /// Returns `true` if `peer` is still penalized at `now` for withholding broadcasts.
    pub(super) fn contains(&self, now: Instant, peer: &BotId) -> bool {
        self.0
            .iter()
            .any(|(penalized, until)| now < *until && *penalized == ShortId::from(peer))
    }

    /// Penalizes `peer` for withholding broadcasts until the time `until`, replacing any earlier
    /// penalty.
    fn insert(&mut self, peer: &BotId, until: Instant) {
        let peer = ShortId::from(peer);
        self.0.retain(|(penalized, _)| *penalized != peer);
        if self.0.len() == MAX_PENALIZED {
            self.0.remove(0);
        }
        self.0.push((peer, until));
    }
}

impl Overlay {
    /// Penalizes the peer on `link`, which has withheld a broadcast message `offences` times (S-6).
    ///
    /// The peer is avoided as a spanning tree parent for an hour, and the third offence closes the
    /// link. Links that the host requested are exempt.
    pub fn handle_withholding(&mut self, now: Instant, link: LinkId, offences: u8) {
        self.advance_time(now);
        let Some(index) = self
            .links
            .iter()
            .position(|state| state.link == link && !state.is_pinned)
        else {
            return;
        };
        let (peer, until) = (self.links[index].peer, self.now + PENALTY_DURATION);
        self.penalized.insert(&peer, until);
        if offences < MAX_OFFENCES {
            // S-6.1: switch parents only if there is an alternative without a penalty.
            let is_eligible = |standby: &usize| {
                !self
                    .penalized
                    .contains(self.now, &self.links[*standby].peer)
            };
            if self.links[index].role == Role::Parent
                && let Some(standby) = self.best_standby().filter(is_eligible)
            {
                self.adopt_parent(standby);
            }
            return self.run_due_tasks();
        }
        // S-6.2: close the link after repeated offences.
        debug!(?link, %peer, offences, "closing link: peer withholds messages");
        self.address_book.defer_dial(until, &peer);
        self.outbox.push_back(OverlayAction::Close {
            link,
            reason: DisconnectReason::Withholding,
        });
        if core::mem::take(&mut self.links[index].role) == Role::Parent {
            self.replace_parent();
        }
        self.run_due_tasks();
    }

    /// Handles a newly linked peer's list of recent broadcast message ids. `has_missing` is `true`
    /// if this bot has not received some of those messages.
    ///
    /// If messages are missing, an outbound link for peer discovery stays open to fetch them
    /// (N-6.4), unless this bot has no neighbours yet. If none are missing, the peer on such a link
    /// counts as evidence that this bot is not being eclipsed (N-7.1).
    pub fn handle_backlog_announced(&mut self, now: Instant, link: LinkId, has_missing: bool) {
        self.advance_time(now);
        if !has_missing {
            // Count only peers that this bot dialled, and each only once, so that an attacker
            // cannot stop the probing.
            let is_probe = |state: &&mut OverlayLink| {
                state.link == link
                    && state.is_outbound
                    && !state.is_neighbour()
                    && !state.confirmed_silence
            };
            if let Some(state) = self.links.iter_mut().find(is_probe) {
                state.confirmed_silence = true;
                self.eclipse.confirm_silence(now);
            }
            return;
        }
        let has_neighbours = self.links.iter().any(OverlayLink::is_neighbour);
        let awaited = self
            .links
            .iter()
            .filter(|state| state.awaits_backlog && !state.is_neighbour())
            .count();
        let Some(state) = self
            .links
            .iter_mut()
            .find(|state| state.link == link && state.is_outbound && !state.is_neighbour())
        else {
            return;
        };
        if has_neighbours && awaited < MAX_CONCURRENT_DIALS && !state.awaits_backlog {
            state.awaits_backlog = true;
            // N-6.4: keep the broadcast tree off a link that is about to close.
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// Makes a peer that was linked only for discovery a permanent neighbour, because it supplied a
    /// broadcast message that no existing neighbour had announced (N-6.5).
    ///
    /// The existing neighbours may be partitioned or withholding, so the bot also looks for further
    /// ones.
    pub fn handle_sole_source(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        let Some(index) = self
            .links
            .iter()
            .position(|state| state.link == link && !state.is_neighbour())
        else {
            return;
        };
        let (role, limit) = match self.config.topology {
            Topology::PeerToPeer => (Role::Mesh, 2 * MAX_MESH_DEGREE),
            Topology::Hub => (Role::Standby, 2 * STANDBY_PARENTS),
        };
        let others = || self.links.iter().filter(|state| state.role == role);
        if others().count() >= limit {
            // An inbound link never evicts an outbound one, which would allow an eclipse attack.
            let is_evictable = |state: &&OverlayLink| {
                !state.is_pinned && (!state.is_outbound || self.links[index].is_outbound)
            };
            let Some(oldest) = others()
                .filter(is_evictable)
                .min_by_key(|state| state.since)
            else {
                return;
            };
            let link = oldest.link;
            debug!(
                ?link,
                "closing oldest link for a peer that supplied a missing message"
            );
            self.outbox.push_back(OverlayAction::Close {
                link,
                reason: DisconnectReason::Full,
            });
        }
        self.assign_role(index, role);
        self.outbox.push_back(OverlayAction::SetEager {
            link,
            is_eager: true,
        });
        self.discovery.reset_backoff(self.now);
        self.run_due_tasks();
    }

    /// Iterates over the members that are currently avoided as parents because they withheld
    /// broadcast messages.
    pub fn penalized(&self) -> impl Iterator<Item = BotId> {
        let penalized = self
            .penalized
            .0
            .iter()
            .filter(|(_, until)| self.now < *until);
        penalized.filter_map(|(peer, _)| peer.resolve(&self.members))
    }
}
