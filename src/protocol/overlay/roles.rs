//! Roles: who is whose parent, child or spare, and which part of the community this bot is in.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::discovery::MIN_MESH_DEGREE;
use super::link_state::OverlayLink;
use super::message::{MAX_PATH_LEN, OverlayMessage, Position, Role, RootHeartbeat, ShortId};
use super::{DisconnectReason, Overlay, OverlayAction, Topology};

/// Most neighbours among equals.
pub(super) const MAX_MESH_DEGREE: usize = 6;
/// After so long without a live message their ways are forgotten.
const BROADCAST_IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Most who keep this bot in reserve: everybody looks for three, so there is room for all, and nobody is in everybody's.
const MAX_STANDBY_CHILDREN: usize = 4;

impl Overlay {
    /// A peer says where it is. Whoever is no member, or none any more, is nobody's root.
    pub(super) fn handle_position(&mut self, index: usize, position: Position) {
        if position.heartbeat.root != self.local_id
            && !self.members.contains(&position.heartbeat.root)
        {
            return;
        }
        let state = &mut self.links[index];
        self.address_book
            .set_free_slots(&state.peer, position.free_slots);
        if position.heartbeat.root == self.local_id {
            self.partition.raise_counter(position.heartbeat.count);
        }
        let is_known = state
            .position
            .as_ref()
            .is_some_and(|known| known.has_same_route(&position));
        state.position = Some(position);
        match self.config.topology {
            // Who is above is the same as before.
            Topology::Hub if is_known && state.role == Role::Parent => {}
            Topology::Hub => self.handle_tree_position(index),
            Topology::PeerToPeer => self.handle_mesh_position(index),
        }
    }

    /// A peer says what this bot is to it.
    pub(super) fn handle_role(&mut self, index: usize, role: Role) {
        let is_refused = match role {
            Role::Discovery => false,
            Role::Standby => {
                self.links
                    .iter()
                    .filter(|state| state.local_role == Role::Standby)
                    .count()
                    >= MAX_STANDBY_CHILDREN
            }
            Role::Mesh => !self.make_room(index),
            Role::Parent => self.is_ancestor(index) || !self.make_room(index),
        };
        let link = self.links[index].link;
        if is_refused {
            self.links[index].local_role = Role::Discovery;
            return self.send(link, OverlayMessage::Refuse);
        }
        self.links[index].local_role = role;
        if role == Role::Parent {
            // It may have been a spare.
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: true,
            });
        }
        if role == Role::Mesh || role == Role::Discovery && self.links[index].role == Role::Mesh {
            // Equals are the same to each other.
            self.links[index].role = role;
        } else if role == Role::Parent && self.links[index].role == Role::Parent {
            self.links[index].role = Role::Discovery;
            self.replace_parent();
        }
        if role != Role::Discovery {
            // What was said when the link opened may be old.
            self.send(link, OverlayMessage::Position(self.position()));
        }
    }

    /// A peer has no room for this bot.
    pub(super) fn handle_refuse(&mut self, index: usize) {
        let state = &mut self.links[index];
        let previous_role = core::mem::take(&mut state.role);
        // Not again before it says something new.
        state.position = None;
        if previous_role == Role::Mesh {
            state.local_role = Role::Discovery;
        } else if previous_role == Role::Parent {
            self.replace_parent();
        }
    }

    /// Where this bot is.
    pub(super) fn position(&self) -> Position {
        let path = match self.config.topology {
            Topology::PeerToPeer => Vec::new(),
            Topology::Hub => {
                let parent = self.links.iter().find(|state| state.role == Role::Parent);
                let parent_path = parent
                    .and_then(|parent| parent.position.as_ref())
                    .map(|position| &position.path[..]);
                parent_path
                    .unwrap_or_default()
                    .iter()
                    .copied()
                    .chain([ShortId::from(&self.local_id)])
                    .collect()
            }
        };
        Position {
            heartbeat: self.partition.heartbeat,
            path,
            free_slots: self.free_slots(),
        }
    }

    /// How many more neighbours or children this bot takes.
    #[must_use]
    pub fn free_slots(&self) -> u8 {
        u8::try_from(self.capacity().saturating_sub(self.used_slots())).unwrap_or(u8::MAX)
    }

    /// Shows that the root lives, if it is this bot, or finds that it does not.
    pub(super) fn check_heartbeat(&mut self) {
        let is_alone = !self.links.iter().any(OverlayLink::is_neighbour);
        let is_root = self.partition.heartbeat.root == self.local_id;
        let is_due = self.partition.due_at(&self.local_id) <= self.now;
        let is_changed = is_root && is_alone != (self.partition.heartbeat.count == 0);
        if !is_due && !is_changed {
            return;
        }
        if !is_root {
            self.partition.expire_root();
        }
        let parent = self
            .links
            .iter_mut()
            .find(|state| state.role == Role::Parent);
        if let Some(parent) = parent.filter(|_| !is_root) {
            // Its root is silent: whoever has a better one is asked.
            parent.role = Role::Standby;
            let link = parent.link;
            self.send(link, OverlayMessage::Role(Role::Standby));
            return self.replace_parent();
        }
        if self.config.topology == Topology::PeerToPeer {
            self.prune_excess_links();
        }
        self.partition
            .become_root(self.now, self.local_id, is_alone);
        self.announce_position(None);
    }

    /// Takes a neighbour among equals, or one to turn to.
    pub(super) fn assign_role(&mut self, index: usize, role: Role) {
        let state = &mut self.links[index];
        state.role = role;
        if role == Role::Mesh {
            state.local_role = role;
        }
        let link = state.link;
        self.send(link, OverlayMessage::Role(role));
        if role == Role::Standby {
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// The parent is gone: a neighbour who does not hang on this bot takes its place at once, or this bot is a root.
    pub(super) fn replace_parent(&mut self) {
        if let Some(index) = self.best_standby() {
            return self.adopt_parent(index);
        }
        let is_alone = !self.links.iter().any(OverlayLink::is_neighbour);
        self.partition
            .become_root(self.now, self.local_id, is_alone);
        self.announce_position(None);
    }

    /// Who is to be the parent when the present one is not.
    pub(super) fn best_standby(&self) -> Option<usize> {
        let rank = |index: usize| {
            let (state, position) = (&self.links[index], self.links[index].position.as_ref()?);
            let RootHeartbeat { root, count, .. } = position.heartbeat;
            let is_eligible = !self.penalized.contains(self.now, &state.peer);
            self.is_parent_candidate(index).then_some((
                is_eligible,
                state.is_pinned,
                Reverse((count == 0, root, position.path.len())),
            ))
        };
        let ranked = (0..self.links.len()).filter_map(|index| Some((rank(index)?, index)));
        ranked.max().map(|(_, index)| index)
    }

    /// Whether a neighbour can be the parent: one that does not hang on this bot itself.
    fn is_parent_candidate(&self, index: usize) -> bool {
        let state = &self.links[index];
        let is_descendant = state.is_descendant(ShortId::from(&self.local_id));
        let is_usable = |position: &Position| {
            position.path.len() < MAX_PATH_LEN && self.partition.is_root_alive(&position.heartbeat)
        };
        state.is_neighbour() && !is_descendant && state.position.as_ref().is_some_and(is_usable)
    }

    /// Whether a neighbour's root may still live. Who speaks for itself does, though it was silent for long: of several that gave each
    /// other up each would stay alone.
    fn has_live_root(&self, state: &OverlayLink, position: &Position) -> bool {
        position.heartbeat.root == state.peer || self.partition.is_root_alive(&position.heartbeat)
    }

    /// Among equals: the partition's name spreads, and whoever is of another one becomes a neighbour.
    fn handle_mesh_position(&mut self, index: usize) {
        let is_other_partition =
            self.is_other_partition(index) && self.used_slots() < 2 * MAX_MESH_DEGREE;
        let state = &self.links[index];
        let Some(position) = &state.position else {
            return;
        };
        let (heartbeat, free_slots, is_live) = (
            position.heartbeat,
            position.free_slots,
            self.has_live_root(state, position),
        );
        if state.role == Role::Discovery
            && state.is_outbound
            && (is_other_partition
                || state.is_pinned
                || (free_slots > 0 && self.missing_neighbours() > 0))
        {
            self.assign_role(index, Role::Mesh);
        }
        let is_next = heartbeat.root == self.partition.heartbeat.root
            && heartbeat.count > self.partition.heartbeat.count;
        let is_update = heartbeat.root != self.local_id
            && is_live
            && (self.partition.prefers(&heartbeat) || is_next);
        if is_update && self.links[index].is_neighbour() {
            if is_next {
                self.prune_excess_links();
            }
            self.partition.follow(self.now, heartbeat);
            self.announce_position(Some(index));
        }
    }

    /// What was too much while parts met is given up again, one link with each beat: the oldest, since a new one may be what holds
    /// the parts together, and none over which live messages take their way, up to twice as many. Those it chose itself a bot keeps,
    /// as long as they are not too many, either.
    fn prune_excess_links(&mut self) {
        let is_quiet = self
            .last_broadcast_at
            .is_none_or(|last_at| self.now > last_at + BROADCAST_IDLE_TIMEOUT)
            || self.used_slots() >= 2 * MAX_MESH_DEGREE;
        let mesh_links = || {
            self.links
                .iter()
                .filter(|state| state.local_role >= Role::Mesh)
        };
        let is_early_outbound = |state: &OverlayLink| {
            mesh_links()
                .filter(|other| other.is_outbound && other.since < state.since)
                .count()
                < MIN_MESH_DEGREE
        };
        let is_needed = |state: &OverlayLink| {
            state.is_pinned
                || state.is_eager && !is_quiet
                || state.is_outbound && is_early_outbound(state)
        };
        let others = mesh_links().filter(|state| !is_needed(state));
        if let Some(oldest) = others
            .min_by_key(|state| state.since)
            .filter(|_| self.used_slots() > MAX_MESH_DEGREE)
        {
            let link = oldest.link;
            self.outbox.push_back(OverlayAction::Close {
                link,
                reason: DisconnectReason::Full,
            });
        }
    }

    /// In a tree: the parent's place is this bot's; of another one that is better, this bot becomes a child.
    fn handle_tree_position(&mut self, index: usize) {
        let local_id = ShortId::from(&self.local_id);
        let state = &self.links[index];
        let Some(position) = &state.position else {
            return;
        };
        let (is_descendant, is_root) = (
            position.path.contains(&local_id),
            self.partition.heartbeat.root == self.local_id,
        );
        let is_usable = !is_descendant
            && (1..MAX_PATH_LEN).contains(&position.path.len())
            && self.has_live_root(state, position);
        if state.role == Role::Parent {
            if is_usable {
                let heartbeat = position.heartbeat;
                self.partition.follow(self.now, heartbeat);
                return self.announce_position(Some(index));
            }
            let link = state.link;
            self.links[index].role = Role::Discovery;
            self.send(link, OverlayMessage::Role(Role::Discovery));
            return self.replace_parent();
        }
        // Parts that meet are never full for each other.
        let make_room =
            position.free_slots > 0 || state.is_neighbour() || self.is_other_partition(index);
        // Whoever kept something back is better than nobody.
        let is_eligible = !state.is_child()
            && (self.parent().is_none() || !self.penalized.contains(self.now, &state.peer));
        if is_usable && make_room && is_eligible && self.partition.prefers(&position.heartbeat) {
            self.adopt_parent(index);
        } else if state.role == Role::Discovery
            && state.is_outbound
            && (is_usable || is_descendant && is_root)
            && self.missing_neighbours() > 0
        {
            self.assign_role(index, Role::Standby);
        }
    }

    pub(super) fn adopt_parent(&mut self, index: usize) {
        if let Some(old) = self
            .links
            .iter()
            .position(|state| state.role == Role::Parent)
        {
            self.assign_role(old, Role::Standby);
        }
        let state = &mut self.links[index];
        state.role = Role::Parent;
        let link = state.link;
        if let Some(Position { heartbeat, .. }) = state.position {
            self.partition.follow(self.now, heartbeat);
        }
        self.send(link, OverlayMessage::Role(Role::Parent));
        self.outbox.push_back(OverlayAction::SetEager {
            link,
            is_eager: true,
        });
        self.announce_position(Some(index));
    }

    /// Whether the way up leads to this peer, so that it cannot hang on this bot. Of two who want each other as a parent the
    /// lower id is it.
    fn is_ancestor(&self, index: usize) -> bool {
        let state = &self.links[index];
        if state.role == Role::Parent {
            return self.local_id > state.peer;
        }
        self.position().path.contains(&ShortId::from(&state.peer))
    }

    /// Whether there is room for a peer; somebody who counts less makes it.
    fn make_room(&mut self, index: usize) -> bool {
        let state = &self.links[index];
        if self.capacity() == 0 {
            return false;
        }
        // Those who bring parts together, or change places within a tree, are not to fail for want of room.
        let limit = if state.is_neighbour() || self.is_other_partition(index) {
            2 * self.capacity()
        } else {
            self.capacity()
        };
        if state.is_pinned || self.used_slots() < limit {
            return true;
        }
        let weight = self.weight(state);
        let others = self.links.iter().filter(|state| {
            state.local_role >= Role::Mesh && !state.is_outbound && !state.is_pinned
        });
        let lightest = others.min_by_key(|state| (self.weight(state), Reverse(state.since)));
        let Some(link) = lightest
            .filter(|lightest| self.weight(lightest) < weight)
            .map(|lightest| lightest.link)
        else {
            return false;
        };
        self.outbox.push_back(OverlayAction::Close {
            link,
            reason: DisconnectReason::Full,
        });
        true
    }

    /// How much a neighbour counts: WS2P's weights.
    fn weight(&self, state: &OverlayLink) -> u8 {
        u8::from(self.members.contains(&state.peer))
            + 2 * u8::from(self.config.preferred.contains(&state.peer))
    }

    /// Whether a peer is in another part: one with another root, or where the root was not heard for more than a beat.
    fn is_other_partition(&self, index: usize) -> bool {
        let (Some(Position { heartbeat, .. }), local) =
            (&self.links[index].position, &self.partition.heartbeat)
        else {
            return false;
        };
        let is_late = heartbeat.count.abs_diff(local.count) > 1;
        heartbeat.count > 0 && local.count > 0 && (heartbeat.root != local.root || is_late)
    }

    const fn capacity(&self) -> usize {
        match self.config.topology {
            // A client.
            _ if self.config.address.is_none() => 0,
            Topology::Hub => self.config.children as usize,
            Topology::PeerToPeer => MAX_MESH_DEGREE,
        }
    }

    fn used_slots(&self) -> usize {
        self.links
            .iter()
            .filter(|state| state.local_role >= Role::Mesh)
            .count()
    }

    /// Tells all neighbours but the one it comes from; soon, if it was told too often.
    pub(super) fn announce_position(&mut self, except: Option<usize>) {
        self.announce_at = self.position_limit.consume(self.now, 0);
        if self.announce_at.is_some() {
            return;
        }
        self.position_limit.consume(self.now, 1);
        let position = self.position();
        for (index, state) in self.links.iter().enumerate() {
            if Some(index) != except && state.is_neighbour() && state.role != Role::Parent {
                let message = OverlayMessage::Position(position.clone());
                self.outbox.push_back(OverlayAction::Send {
                    link: state.link,
                    message,
                });
            }
        }
    }
}
