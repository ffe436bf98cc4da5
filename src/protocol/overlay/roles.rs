//! Assigns and accepts overlay link roles, selects the parent, and propagates the heartbeat of the
//! root (N-1 to N-5).

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::discovery::MIN_MESH_DEGREE;
use super::link_state::OverlayLink;
use super::message::{MAX_PATH_LEN, OverlayMessage, Position, Role, RootHeartbeat, ShortId};
use super::{DisconnectReason, Overlay, OverlayAction, Topology};
use crate::macros::debug;

/// Maximum number of a bot's neighbours in the mesh overlay. It may be exceeded temporarily while
/// network partitions merge (N-4).
pub(super) const MAX_MESH_DEGREE: usize = 6;
/// When closing excess links, the overlay spares those in the Plumtree broadcast tree, unless there
/// has been no broadcast for this long (N-5.5).
const BROADCAST_IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Maximum number of bots for which this bot is a standby parent. Each bot needs three standby
/// parents, so four leaves spare capacity (N-3.4).
const MAX_STANDBY_CHILDREN: usize = 4;

impl Overlay {
    /// Handles a POSITION message, in which the peer at `index` in `links` reports its partition,
    /// tree path and free capacity.
    pub(super) fn handle_position(&mut self, index: usize, position: Position) {
        // N-1.3: the root must be a current member.
        if position.heartbeat.root != self.local_id
            && !self.members.contains(&position.heartbeat.root)
        {
            debug!(root = %position.heartbeat.root, "dropping POSITION whose root is not a member");
            return;
        }
        let state = &mut self.links[index];
        self.address_book
            .set_free_slots(&state.peer, position.free_slots);
        // N-1.2: stay above the heartbeats of earlier incarnations.
        if position.heartbeat.root == self.local_id {
            self.partition.raise_counter(position.heartbeat.count);
        }
        let is_known = state
            .position
            .as_ref()
            .is_some_and(|known| known.has_same_route(&position));
        state.position = Some(position);
        match self.config.topology {
            // The parent's heartbeat and path are unchanged, so there is nothing to propagate.
            Topology::Hub if is_known && state.role == Role::Parent => {}
            Topology::Hub => self.handle_tree_position(index),
            Topology::PeerToPeer => self.handle_mesh_position(index),
        }
    }

    /// Handles a request from the peer at `index` that this bot become its parent, standby parent
    /// or mesh neighbour. Responds with a refusal or with this bot's overlay position (N-5.1).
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
            debug!(?link, ?role, "refusing role");
            self.links[index].local_role = Role::Discovery;
            return self.send(link, OverlayMessage::Refuse);
        }
        self.links[index].local_role = role;
        if role == Role::Parent {
            // N-3.1: the link may have been a lazy standby link.
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: true,
            });
        }
        if role == Role::Mesh || role == Role::Discovery && self.links[index].role == Role::Mesh {
            // N-4: the mesh role is symmetric.
            self.links[index].role = role;
        } else if role == Role::Parent && self.links[index].role == Role::Parent {
            // N-3.3: both bots chose each other as parent, and this one has the lower id.
            self.links[index].role = Role::Discovery;
            self.replace_parent();
        }
        if role != Role::Discovery {
            // N-5.1: confirm with the current position, which may have changed since the link
            // opened.
            self.send(link, OverlayMessage::Position(self.position()));
        }
    }

    /// Handles the refusal of the peer at `index` to be this bot's parent, standby parent or mesh
    /// neighbour, by no longer treating it as one.
    pub(super) fn handle_refuse(&mut self, index: usize) {
        let state = &mut self.links[index];
        let previous_role = core::mem::take(&mut state.role);
        // N-5.2: do not ask again until the peer sends a new POSITION.
        state.position = None;
        if previous_role == Role::Mesh {
            state.local_role = Role::Discovery;
        } else if previous_role == Role::Parent {
            self.replace_parent();
        }
    }

    /// Returns this bot's current position in the overlay: its partition, tree path and free
    /// capacity (N-2.2).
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

    /// Returns the number of further children (hub mode) or mesh neighbours (p2p mode) that this
    /// bot accepts.
    #[must_use]
    pub fn free_slots(&self) -> u8 {
        u8::try_from(self.capacity().saturating_sub(self.used_slots())).unwrap_or(u8::MAX)
    }

    /// Issues a heartbeat if this bot is the root and one is due, or replaces a root whose
    /// heartbeats have stopped (N-1).
    pub(super) fn check_heartbeat(&mut self) {
        let is_alone = !self.links.iter().any(OverlayLink::is_neighbour);
        let is_root = self.partition.heartbeat.root == self.local_id;
        let is_due = self.partition.due_at(&self.local_id) <= self.now;
        // N-1.1: a root's heartbeat is 0 exactly while it has no neighbours.
        let is_changed = is_root && is_alone != (self.partition.heartbeat.count == 0);
        if !is_due && !is_changed {
            return;
        }
        if !is_root {
            debug!(root = %self.partition.heartbeat.root, "root heartbeat timed out");
            self.partition.expire_root();
        }
        let parent = self
            .links
            .iter_mut()
            .find(|state| state.role == Role::Parent);
        if !is_root && let Some(parent) = parent {
            // N-3.5: the parent's root has expired, so switch to a neighbour with a live one.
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

    /// Makes the peer at `index` a mesh neighbour or a standby parent, and notifies it with a ROLE
    /// message.
    pub(super) fn assign_role(&mut self, index: usize, role: Role) {
        let state = &mut self.links[index];
        state.role = role;
        if role == Role::Mesh {
            state.local_role = role;
        }
        let link = state.link;
        self.send(link, OverlayMessage::Role(role));
        // N-3.4: standby links carry only message ids.
        if role == Role::Standby {
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// Replaces this bot's lost parent with the best candidate, or makes this bot the root of its
    /// own tree if there is none (N-3.5).
    pub(super) fn replace_parent(&mut self) {
        if let Some(index) = self.best_standby() {
            return self.adopt_parent(index);
        }
        let is_alone = !self.links.iter().any(OverlayLink::is_neighbour);
        self.partition
            .become_root(self.now, self.local_id, is_alone);
        self.announce_position(None);
    }

    /// Returns the index of the neighbour that is best suited to become the parent, if any
    /// qualifies.
    ///
    /// Prefers peers that have not withheld broadcasts, then links that the host requested, then
    /// the preferred root (N-1.5), then the shorter path.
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

    /// Returns `true` if the peer at `index` can become this bot's parent: the peer is a neighbour,
    /// the root of its tree is alive, and no cycle would form (N-3.2).
    fn is_parent_candidate(&self, index: usize) -> bool {
        let state = &self.links[index];
        let is_descendant = state.is_descendant(ShortId::from(&self.local_id));
        let is_usable = |position: &Position| {
            (1..MAX_PATH_LEN).contains(&position.path.len())
                && self.partition.is_root_alive(&position.heartbeat)
        };
        state.is_neighbour() && !is_descendant && state.position.as_ref().is_some_and(is_usable)
    }

    /// Returns `true` if the root that a peer follows has not timed out, or is the peer itself
    /// (N-1.4).
    ///
    /// Without the second case, two roots that have each timed out the other would never reconnect.
    fn has_live_root(&self, state: &OverlayLink, position: &Position) -> bool {
        position.heartbeat.root == state.peer || self.partition.is_root_alive(&position.heartbeat)
    }

    /// Handles a POSITION in p2p mode: makes the peer a neighbour if needed, and propagates its
    /// heartbeat if that is newer or its root is preferred.
    fn handle_mesh_position(&mut self, index: usize) {
        let is_other_partition =
            self.is_other_partition(index) && self.used_slots() < 2 * MAX_MESH_DEGREE;
        let state = &self.links[index];
        let Some(position) = &state.position else {
            return;
        };
        let heartbeat = position.heartbeat;
        let free_slots = position.free_slots;
        let is_live = self.has_live_root(state, position);
        // N-5.4: link to another partition even if this bot has enough neighbours.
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

    /// Closes one link if this bot has more than [`MAX_MESH_DEGREE`] neighbours in the mesh
    /// overlay, which can happen after network partitions merge (N-5.5).
    ///
    /// Closes the oldest link, because a new one may be the only connection between two partitions.
    /// Spares links that the host requested and the first [`MIN_MESH_DEGREE`] outbound links. Also
    /// spares eager Plumtree links, unless there are no recent broadcasts or the bot has twice the
    /// maximum number of neighbours.
    fn prune_excess_links(&mut self) {
        if self.used_slots() <= MAX_MESH_DEGREE {
            return;
        }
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
        if let Some(oldest) = others.min_by_key(|state| state.since) {
            let link = oldest.link;
            debug!(?link, "closing excess mesh link");
            self.outbox.push_back(OverlayAction::Close {
                link,
                reason: DisconnectReason::Full,
            });
        }
    }

    /// Handles a POSITION in hub mode. If the peer is the parent, updates this bot's path or leaves
    /// the parent. Otherwise considers the peer as a new parent or standby parent (N-3).
    fn handle_tree_position(&mut self, index: usize) {
        let local_id = ShortId::from(&self.local_id);
        let state = &self.links[index];
        let Some(position) = &state.position else {
            return;
        };
        let is_descendant = position.path.contains(&local_id);
        let is_root = self.partition.heartbeat.root == self.local_id;
        // N-3.2: a parent must not form a cycle or make the path too long.
        let is_usable = !is_descendant
            && (1..MAX_PATH_LEN).contains(&position.path.len())
            && self.has_live_root(state, position);
        if state.role == Role::Parent {
            if is_usable {
                let heartbeat = position.heartbeat;
                self.partition.follow(self.now, heartbeat);
                return self.announce_position(Some(index));
            }
            // N-3.5: replace a parent that is no longer usable.
            debug!(peer = %state.peer, "dropping parent with an unusable path or expired root");
            let link = state.link;
            self.links[index].role = Role::Discovery;
            self.send(link, OverlayMessage::Role(Role::Discovery));
            return self.replace_parent();
        }
        // N-5.4: a peer in another partition accepts this bot even without a free slot.
        let has_room =
            position.free_slots > 0 || state.is_neighbour() || self.is_other_partition(index);
        // S-6.1: a penalized peer is acceptable only if this bot has no parent.
        let is_eligible = !state.is_child()
            && (self.parent().is_none() || !self.penalized.contains(self.now, &state.peer));
        if is_usable && has_room && is_eligible && self.partition.prefers(&position.heartbeat) {
            self.adopt_parent(index);
        } else if state.role == Role::Discovery
            && state.is_outbound
            && (is_usable || is_descendant && is_root)
            && self.missing_neighbours() > 0
        {
            self.assign_role(index, Role::Standby);
        }
    }

    /// Makes the peer at `index` this bot's parent, and demotes the previous parent to standby
    /// (N-3.1).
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

    /// Returns `true` if the peer at `index` is an ancestor of this bot, so that accepting it as a
    /// child would form a cycle (N-3.3).
    ///
    /// If two bots choose each other as parent, the one with the lower id counts as the ancestor.
    fn is_ancestor(&self, index: usize) -> bool {
        let state = &self.links[index];
        if state.role == Role::Parent {
            return self.local_id > state.peer;
        }
        self.position().path.contains(&ShortId::from(&state.peer))
    }

    /// Returns `true` if this bot can accept the peer at `index` as an overlay neighbour. If the
    /// bot is at its neighbour limit, first tries to close an inbound link of lower priority
    /// (N-5.3).
    fn make_room(&mut self, index: usize) -> bool {
        let state = &self.links[index];
        if self.capacity() == 0 {
            return false;
        }
        // N-5.4: merging partitions and moves within the tree must not fail for lack of a slot.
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
        debug!(?link, "closing link in favour of a peer of greater weight");
        self.outbox.push_back(OverlayAction::Close {
            link,
            reason: DisconnectReason::Full,
        });
        true
    }

    /// Returns the priority that decides which peers stay connected when this bot is at its
    /// neighbour limit: 1 for a member, plus 2 if it is configured as preferred, as in Duniter's
    /// WS2P (N-5.3).
    fn weight(&self, state: &OverlayLink) -> u8 {
        u8::from(self.members.contains(&state.peer))
            + 2 * u8::from(self.config.preferred.contains(&state.peer))
    }

    /// Returns `true` if the peer at `index` is in a different partition than this bot.
    ///
    /// That is the case if the two bots follow different roots or have seen heartbeat counters that
    /// are more than one apart, provided that neither counter is 0.
    fn is_other_partition(&self, index: usize) -> bool {
        let (Some(Position { heartbeat, .. }), local) =
            (&self.links[index].position, &self.partition.heartbeat)
        else {
            return false;
        };
        let is_late = heartbeat.count.abs_diff(local.count) > 1;
        heartbeat.count > 0 && local.count > 0 && (heartbeat.root != local.root || is_late)
    }

    /// Returns how many spanning tree children or mesh neighbours this bot normally accepts,
    /// depending on the overlay topology.
    fn capacity(&self) -> usize {
        match self.config.topology {
            // Without an address, only an inbound link shows that other members can reach this bot.
            _ if self.addresses.is_empty() && self.links.iter().all(|state| state.is_outbound) => 0,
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

    /// Sends POSITION to all neighbours, except the parent and the one at index `except` (N-2.4).
    ///
    /// If the rate limit is exhausted, defers the announcement until it allows one.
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
