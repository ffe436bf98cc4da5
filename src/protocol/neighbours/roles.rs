//! Roles: who is whose parent, child or spare, and which part of the community this bot is in.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::message::{Beat, MAX_PATH, NeighbourMessage, Position, Role, ShortId};
use super::search::LEAST;
use super::tie::Tie;
use super::{NeighbourAction, Neighbours, Parting, Topology};

/// Most neighbours among equals.
pub(super) const MOST: usize = 6;
/// After so long without a live message their ways are forgotten.
const QUIET: Duration = Duration::from_secs(180);
/// Most who keep this bot in reserve: everybody looks for three, so there is room for all, and nobody is in everybody's.
const MAX_SPARES: usize = 4;

impl Neighbours {
    /// A peer says where it is. Whoever is no member, or none any more, is nobody's root.
    pub(super) fn hear_place(&mut self, at: usize, place: Position) {
        if place.beat.root != self.own && !self.members.contains(&place.beat.root) {
            return;
        }
        let tie = &mut self.ties[at];
        self.book.note_free(&tie.peer, place.free);
        if place.beat.root == self.own {
            self.partition.remember(place.beat.count);
        }
        let is_known = tie
            .place
            .as_ref()
            .is_some_and(|known| known.leads_as(&place));
        tie.place = Some(place);
        match self.config.topology {
            // Who is above is the same as before.
            Topology::Hub if is_known && tie.role == Role::Parent => {}
            Topology::Hub => self.hear_relative(at),
            Topology::PeerToPeer => self.hear_equal(at),
        }
    }

    /// A peer says what this bot is to it.
    pub(super) fn hear_role(&mut self, at: usize, role: Role) {
        let is_refused = match role {
            Role::Guest => false,
            Role::Spare => {
                self.ties
                    .iter()
                    .filter(|tie| tie.serves_as == Role::Spare)
                    .count()
                    >= MAX_SPARES
            }
            Role::Near => !self.has_room(at),
            Role::Parent => self.is_above(at) || !self.has_room(at),
        };
        let link = self.ties[at].link;
        if is_refused {
            self.ties[at].serves_as = Role::Guest;
            return self.send(link, NeighbourMessage::Refuse);
        }
        self.ties[at].serves_as = role;
        if role == Role::Parent {
            // It may have been a spare.
            self.outbox.push_back(NeighbourAction::SetEager {
                link,
                is_eager: true,
            });
        }
        if role == Role::Near || role == Role::Guest && self.ties[at].role == Role::Near {
            // Equals are the same to each other.
            self.ties[at].role = role;
        } else if role == Role::Parent && self.ties[at].role == Role::Parent {
            self.ties[at].role = Role::Guest;
            self.replace_parent();
        }
        if role != Role::Guest {
            // What was said when the link opened may be old.
            self.send(link, NeighbourMessage::Place(self.place()));
        }
    }

    /// A peer has no room for this bot.
    pub(super) fn hear_refusal(&mut self, at: usize) {
        let tie = &mut self.ties[at];
        let was = core::mem::take(&mut tie.role);
        // Not again before it says something new.
        tie.place = None;
        if was == Role::Near {
            tie.serves_as = Role::Guest;
        } else if was == Role::Parent {
            self.replace_parent();
        }
    }

    /// Where this bot is.
    pub(super) fn place(&self) -> Position {
        let path = match self.config.topology {
            Topology::PeerToPeer => Vec::new(),
            Topology::Hub => {
                let parent = self.ties.iter().find(|tie| tie.role == Role::Parent);
                let above = parent
                    .and_then(|parent| parent.place.as_ref())
                    .map(|place| &place.path[..]);
                above
                    .unwrap_or_default()
                    .iter()
                    .copied()
                    .chain([ShortId::from(&self.own)])
                    .collect()
            }
        };
        Position {
            beat: self.partition.beat,
            path,
            free: self.free(),
        }
    }

    /// How many more neighbours or children this bot takes.
    #[must_use]
    pub fn free(&self) -> u8 {
        u8::try_from(self.most().saturating_sub(self.served())).unwrap_or(u8::MAX)
    }

    /// Shows that the root lives, if it is this bot, or finds that it does not.
    pub(super) fn beat(&mut self) {
        let is_alone = !self.ties.iter().any(Tie::is_kept);
        let is_root = self.partition.beat.root == self.own;
        let is_due = self.partition.due_at(&self.own) <= self.now;
        let is_changed = is_root && is_alone != (self.partition.beat.count == 0);
        if !is_due && !is_changed {
            return;
        }
        if !is_root {
            self.partition.give_up();
        }
        let parent = self.ties.iter_mut().find(|tie| tie.role == Role::Parent);
        if let Some(parent) = parent.filter(|_| !is_root) {
            // Its root is silent: whoever has a better one is asked.
            parent.role = Role::Spare;
            let link = parent.link;
            self.send(link, NeighbourMessage::Role(Role::Spare));
            return self.replace_parent();
        }
        if self.config.topology == Topology::PeerToPeer {
            self.thin_out();
        }
        self.partition.lead(self.now, self.own, is_alone);
        self.tell_place(None);
    }

    /// Takes a neighbour among equals, or one to turn to.
    pub(super) fn take(&mut self, at: usize, role: Role) {
        let tie = &mut self.ties[at];
        tie.role = role;
        if role == Role::Near {
            tie.serves_as = role;
        }
        let link = tie.link;
        self.send(link, NeighbourMessage::Role(role));
        if role == Role::Spare {
            self.outbox.push_back(NeighbourAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// The parent is gone: a neighbour who does not hang on this bot takes its place at once, or this bot is a root.
    pub(super) fn replace_parent(&mut self) {
        if let Some(at) = self.heir() {
            return self.take_parent(at);
        }
        let is_alone = !self.ties.iter().any(Tie::is_kept);
        self.partition.lead(self.now, self.own, is_alone);
        self.tell_place(None);
    }

    /// Who is to be the parent when the present one is not.
    pub(super) fn heir(&self) -> Option<usize> {
        let rank = |at: usize| {
            let (tie, place) = (&self.ties[at], self.ties[at].place.as_ref()?);
            let Beat { root, count, .. } = place.beat;
            let is_good = !self.shunned.has(self.now, &tie.peer);
            self.can_follow(at).then_some((
                is_good,
                tie.is_fixed,
                Reverse((count == 0, root, place.path.len())),
            ))
        };
        let ranked = (0..self.ties.len()).filter_map(|at| Some((rank(at)?, at)));
        ranked.max().map(|(_, at)| at)
    }

    /// Whether a neighbour can be the parent: one that does not hang on this bot itself.
    fn can_follow(&self, at: usize) -> bool {
        let tie = &self.ties[at];
        let is_below = tie.is_below(ShortId::from(&self.own));
        let is_sound =
            |place: &Position| place.path.len() < MAX_PATH && self.partition.is_live(&place.beat);
        tie.is_kept() && !is_below && tie.place.as_ref().is_some_and(is_sound)
    }

    /// Whether a neighbour's root may still live. Who speaks for itself does, though it was silent for long: of several that gave each
    /// other up each would stay alone.
    fn has_live_root(&self, tie: &Tie, place: &Position) -> bool {
        place.beat.root == tie.peer || self.partition.is_live(&place.beat)
    }

    /// Among equals: the partition's name spreads, and whoever is of another one becomes a neighbour.
    fn hear_equal(&mut self, at: usize) {
        let is_foreign = self.is_foreign(at) && self.served() < 2 * MOST;
        let tie = &self.ties[at];
        let Some(place) = &tie.place else { return };
        let (beat, free, is_live) = (place.beat, place.free, self.has_live_root(tie, place));
        if tie.role == Role::Guest
            && tie.is_own
            && (is_foreign || tie.is_fixed || (free > 0 && self.lacks() > 0))
        {
            self.take(at, Role::Near);
        }
        let is_next =
            beat.root == self.partition.beat.root && beat.count > self.partition.beat.count;
        let is_news =
            beat.root != self.own && is_live && (self.partition.is_before(&beat) || is_next);
        if is_news && self.ties[at].is_kept() {
            if is_next {
                self.thin_out();
            }
            self.partition.follow(self.now, beat);
            self.tell_place(Some(at));
        }
    }

    /// What was too much while parts met is given up again, one link with each beat: the oldest, since a new one may be what holds
    /// the parts together, and none over which live messages take their way, up to twice as many. Those it chose itself a bot keeps,
    /// as long as they are not too many, either.
    fn thin_out(&mut self) {
        let is_quiet =
            self.live_at.is_none_or(|at| self.now > at + QUIET) || self.served() >= 2 * MOST;
        let near = || self.ties.iter().filter(|tie| tie.serves_as >= Role::Near);
        let is_first = |tie: &Tie| {
            near()
                .filter(|other| other.is_own && other.since < tie.since)
                .count()
                < LEAST
        };
        let is_needed =
            |tie: &Tie| tie.is_fixed || tie.is_eager && !is_quiet || tie.is_own && is_first(tie);
        let others = near().filter(|tie| !is_needed(tie));
        if let Some(oldest) = others
            .min_by_key(|tie| tie.since)
            .filter(|_| self.served() > MOST)
        {
            let link = oldest.link;
            self.outbox.push_back(NeighbourAction::Close {
                link,
                why: Parting::Full,
            });
        }
    }

    /// In a tree: the parent's place is this bot's; of another one that is better, this bot becomes a child.
    fn hear_relative(&mut self, at: usize) {
        let own = ShortId::from(&self.own);
        let tie = &self.ties[at];
        let Some(place) = &tie.place else { return };
        let (is_below, is_root) = (
            place.path.contains(&own),
            self.partition.beat.root == self.own,
        );
        let is_sound = !is_below
            && (1..MAX_PATH).contains(&place.path.len())
            && self.has_live_root(tie, place);
        if tie.role == Role::Parent {
            if is_sound {
                let beat = place.beat;
                self.partition.follow(self.now, beat);
                return self.tell_place(Some(at));
            }
            let link = tie.link;
            self.ties[at].role = Role::Guest;
            self.send(link, NeighbourMessage::Role(Role::Guest));
            return self.replace_parent();
        }
        // Parts that meet are never full for each other.
        let has_room = place.free > 0 || tie.is_kept() || self.is_foreign(at);
        // Whoever kept something back is better than nobody.
        let is_good =
            !tie.is_child() && (self.parent().is_none() || !self.shunned.has(self.now, &tie.peer));
        if is_sound && has_room && is_good && self.partition.is_before(&place.beat) {
            self.take_parent(at);
        } else if tie.role == Role::Guest
            && tie.is_own
            && (is_sound || is_below && is_root)
            && self.lacks() > 0
        {
            self.take(at, Role::Spare);
        }
    }

    pub(super) fn take_parent(&mut self, at: usize) {
        if let Some(old) = self.ties.iter().position(|tie| tie.role == Role::Parent) {
            self.take(old, Role::Spare);
        }
        let tie = &mut self.ties[at];
        tie.role = Role::Parent;
        let link = tie.link;
        if let Some(Position { beat, .. }) = tie.place {
            self.partition.follow(self.now, beat);
        }
        self.send(link, NeighbourMessage::Role(Role::Parent));
        self.outbox.push_back(NeighbourAction::SetEager {
            link,
            is_eager: true,
        });
        self.tell_place(Some(at));
    }

    /// Whether the way up leads to this peer, so that it cannot hang on this bot. Of two who want each other as a parent the
    /// lower id is it.
    fn is_above(&self, at: usize) -> bool {
        let tie = &self.ties[at];
        if tie.role == Role::Parent {
            return self.own > tie.peer;
        }
        self.place().path.contains(&ShortId::from(&tie.peer))
    }

    /// Whether there is room for a peer; somebody who counts less makes it.
    fn has_room(&mut self, at: usize) -> bool {
        let tie = &self.ties[at];
        if self.most() == 0 {
            return false;
        }
        // Those who bring parts together, or change places within a tree, are not to fail for want of room.
        let most = if tie.is_kept() || self.is_foreign(at) {
            2 * self.most()
        } else {
            self.most()
        };
        if tie.is_fixed || self.served() < most {
            return true;
        }
        let weight = self.weight(tie);
        let others = self
            .ties
            .iter()
            .filter(|tie| tie.serves_as >= Role::Near && !tie.is_own && !tie.is_fixed);
        let least = others.min_by_key(|tie| (self.weight(tie), Reverse(tie.since)));
        let Some(link) = least
            .filter(|least| self.weight(least) < weight)
            .map(|least| least.link)
        else {
            return false;
        };
        self.outbox.push_back(NeighbourAction::Close {
            link,
            why: Parting::Full,
        });
        true
    }

    /// How much a neighbour counts: WS2P's weights.
    fn weight(&self, tie: &Tie) -> u8 {
        u8::from(self.members.contains(&tie.peer))
            + 2 * u8::from(self.config.preferred.contains(&tie.peer))
    }

    /// Whether a peer is in another part: one with another root, or where the root was not heard for more than a beat.
    fn is_foreign(&self, at: usize) -> bool {
        let (Some(Position { beat, .. }), own) = (&self.ties[at].place, &self.partition.beat)
        else {
            return false;
        };
        let is_late = beat.count.abs_diff(own.count) > 1;
        beat.count > 0 && own.count > 0 && (beat.root != own.root || is_late)
    }

    const fn most(&self) -> usize {
        match self.config.topology {
            // A client.
            _ if self.config.address.is_none() => 0,
            Topology::Hub => self.config.children as usize,
            Topology::PeerToPeer => MOST,
        }
    }

    fn served(&self) -> usize {
        self.ties
            .iter()
            .filter(|tie| tie.serves_as >= Role::Near)
            .count()
    }

    /// Tells all neighbours but the one it comes from; soon, if it was told too often.
    pub(super) fn tell_place(&mut self, but: Option<usize>) {
        self.tell_at = self.telling.spend(self.now, 0);
        if self.tell_at.is_some() {
            return;
        }
        self.telling.spend(self.now, 1);
        let place = self.place();
        for (at, tie) in self.ties.iter().enumerate() {
            if Some(at) != but && tie.is_kept() && tie.role != Role::Parent {
                let message = NeighbourMessage::Place(place.clone());
                self.outbox.push_back(NeighbourAction::Send {
                    link: tie.link,
                    message,
                });
            }
        }
    }
}
