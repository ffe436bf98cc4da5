//! Leaves neighbours that keep live messages back, and takes those that bring what was missing.

use alloc::vec::Vec;
use core::time::Duration;

use super::message::ShortId;
use super::roles::MOST;
use super::search::{AT_ONCE, SPARES};
use super::tie::Tie;
use super::{NeighbourAction, Neighbours, Parting, Role, Topology};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// So often must a peer keep something back to be left: once may be an accident that nobody foresaw.
const CAUGHT: u8 = 3;
/// How long whoever kept something back is nobody's parent here.
const SHUNNED: Duration = Duration::from_secs(3_600);
/// Most who are remembered; the oldest makes room.
const MAX_SHUNNED: usize = 16;

/// Who was left, and until when.
#[derive(Debug, Default)]
pub(super) struct Shunned(Vec<(ShortId, Instant)>);

impl Shunned {
    pub(super) fn has(&self, now: Instant, peer: &BotId) -> bool {
        self.0
            .iter()
            .any(|(shunned, until)| now < *until && *shunned == ShortId::from(peer))
    }
}

impl Neighbours {
    /// Tells that the peer kept a live message back, and how often it did: it is not to be the parent for an hour, if there is
    /// another, and the third time it is left. Not so a peer whose link the host wants.
    pub fn handle_unreliable(&mut self, now: Instant, link: LinkId, times: u8) {
        self.tell_time(now);
        let Some(at) = self
            .ties
            .iter()
            .position(|tie| tie.link == link && !tie.is_fixed)
        else {
            return;
        };
        let (peer, until) = (self.ties[at].peer, self.now + SHUNNED);
        self.shunned
            .0
            .retain(|(shunned, _)| *shunned != ShortId::from(&peer));
        if self.shunned.0.len() == MAX_SHUNNED {
            self.shunned.0.remove(0);
        }
        self.shunned.0.push((ShortId::from(&peer), until));
        if times < CAUGHT {
            let is_good = |heir: &usize| !self.shunned.has(self.now, &self.ties[*heir].peer);
            if self.ties[at].role == Role::Parent
                && let Some(heir) = self.heir().filter(is_good)
            {
                self.take_parent(heir);
            }
            return self.settle();
        }
        self.book.rest(until, &peer);
        self.outbox.push_back(NeighbourAction::Close {
            link,
            why: Parting::Unreliable,
        });
        if core::mem::take(&mut self.ties[at].role) == Role::Parent {
            self.replace_parent();
        }
        self.settle();
    }

    /// Tells whether a peer has something that this bot lacks: then a visit lasts until it came. Who has no neighbours has nothing
    /// to compare, and others wait for the room.
    pub fn handle_compared(&mut self, now: Instant, link: LinkId, has_news: bool) {
        self.tell_time(now);
        if !has_news {
            // Only those whom this bot chose to ask count, and each of them once.
            let is_asked = |tie: &&mut Tie| {
                tie.link == link && tie.is_own && !tie.is_kept() && !tie.has_agreed
            };
            if let Some(tie) = self.ties.iter_mut().find(is_asked) {
                tie.has_agreed = true;
                self.silence.agree(now);
            }
            return;
        }
        let has_neighbours = self.ties.iter().any(Tie::is_kept);
        let awaited = self
            .ties
            .iter()
            .filter(|tie| tie.is_awaited && !tie.is_kept())
            .count();
        let Some(tie) = self
            .ties
            .iter_mut()
            .find(|tie| tie.link == link && tie.is_own && !tie.is_kept())
        else {
            return;
        };
        if has_neighbours && awaited < AT_ONCE && !tie.is_awaited {
            tie.is_awaited = true;
            // It is soon over: live messages are not to take their way over it.
            self.outbox.push_back(NeighbourAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// Tells that a peer gave a live message that none of the neighbours told of: all of them are cut off, or keep messages back. So
    /// the peer becomes a neighbour, and this bot looks for more.
    pub fn handle_informed(&mut self, now: Instant, link: LinkId) {
        self.tell_time(now);
        let Some(at) = self
            .ties
            .iter()
            .position(|tie| tie.link == link && !tie.is_kept())
        else {
            return;
        };
        let (role, most) = match self.config.topology {
            Topology::PeerToPeer => (Role::Near, 2 * MOST),
            Topology::Hub => (Role::Spare, 2 * SPARES),
        };
        let others = || self.ties.iter().filter(|tie| tie.role == role);
        if others().count() >= most {
            // Whoever came by himself takes no place of those whom this bot chose: nobody can surround it.
            let can_go = |tie: &&Tie| !tie.is_fixed && (!tie.is_own || self.ties[at].is_own);
            let Some(oldest) = others().filter(can_go).min_by_key(|tie| tie.since) else {
                return;
            };
            let link = oldest.link;
            self.outbox.push_back(NeighbourAction::Close {
                link,
                why: Parting::Full,
            });
        }
        self.take(at, role);
        self.outbox.push_back(NeighbourAction::SetEager {
            link,
            is_eager: true,
        });
        self.search.hurry(self.now);
        self.settle();
    }

    /// Members that kept live messages back, and are not to be this bot's parent for now.
    pub fn shunned(&self) -> impl Iterator<Item = BotId> {
        let shunned = self.shunned.0.iter().filter(|(_, until)| self.now < *until);
        shunned.filter_map(|(peer, _)| peer.find(&self.members))
    }
}
