//! Leaves neighbours that keep live messages back, and takes those that bring what was missing.

use alloc::vec::Vec;
use core::time::Duration;

use super::discovery::{MAX_CONCURRENT_DIALS, STANDBY_PARENTS};
use super::link_state::OverlayLink;
use super::message::ShortId;
use super::roles::MAX_MESH_DEGREE;
use super::{DisconnectReason, Overlay, OverlayAction, Role, Topology};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// So often must a peer keep something back to be left: once may be an accident that nobody foresaw.
const MAX_OFFENCES: u8 = 3;
/// How long whoever kept something back is nobody's parent here.
const PENALTY_DURATION: Duration = Duration::from_secs(3_600);
/// Most who are remembered; the oldest makes room.
const MAX_PENALIZED: usize = 16;

/// Who was left, and until when.
#[derive(Debug, Default)]
pub(super) struct PenalizedPeers(Vec<(ShortId, Instant)>);

impl PenalizedPeers {
    pub(super) fn contains(&self, now: Instant, peer: &BotId) -> bool {
        self.0
            .iter()
            .any(|(penalized, until)| now < *until && *penalized == ShortId::from(peer))
    }
}

impl Overlay {
    /// Tells that the peer kept a live message back, and how often it did: it is not to be the parent for an hour, if there is
    /// another, and the third time it is left. Not so a peer whose link the host wants.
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
        self.penalized
            .0
            .retain(|(penalized, _)| *penalized != ShortId::from(&peer));
        if self.penalized.0.len() == MAX_PENALIZED {
            self.penalized.0.remove(0);
        }
        self.penalized.0.push((ShortId::from(&peer), until));
        if offences < MAX_OFFENCES {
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

    /// Tells whether a peer has something that this bot lacks: then a visit lasts until it came. Who has no neighbours has nothing
    /// to compare, and others wait for the room.
    pub fn handle_backlog_announced(&mut self, now: Instant, link: LinkId, has_missing: bool) {
        self.advance_time(now);
        if !has_missing {
            // Only those whom this bot chose to ask count, and each of them once.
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
            // It is soon over: live messages are not to take their way over it.
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// Tells that a peer gave a live message that none of the neighbours told of: all of them are cut off, or keep messages back. So
    /// the peer becomes a neighbour, and this bot looks for more.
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
            // Whoever came by himself takes no place of those whom this bot chose: nobody can surround it.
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

    /// Members that kept live messages back, and are not to be this bot's parent for now.
    pub fn penalized(&self) -> impl Iterator<Item = BotId> {
        let penalized = self
            .penalized
            .0
            .iter()
            .filter(|(_, until)| self.now < *until);
        penalized.filter_map(|(peer, _)| peer.resolve(&self.members))
    }
}
