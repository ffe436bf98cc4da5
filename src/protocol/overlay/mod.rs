//! The overlay: a random graph in which each bot chooses its own links.
//!
//! The member list is known and authenticated, so no election and no peer sampling protocol is
//! needed. A bot draws its *targets* with its own randomness, and keeps a link with each. No
//! message changes them. Bitcoin Core chooses its outbound connections in a similar way, and
//! gossipsub 1.1 calls it the outbound quota.
//!
//! The entry point is [`Overlay`]. The N rules of the [specification](crate::manual::network)
//! define its behaviour.
//!
//! # Terms
//!
//! - A *pool* is a set of other members that this bot can dial. Four *regular* targets are drawn
//!   from each pool (N-1). There is one pool per URL scheme, with the members that have an address
//!   of that scheme. If this bot is a voter, or has been granted the vote, there is also a pool of
//!   the other such members.
//! - The *search* adds targets while the bot has no link at all (N-7).
//! - The *bridge* is one further target among the members that could not be reached (N-5).
//! - A member's *backoff* is the delay before it may be dialled again.

mod backoff;
mod bridge;
mod contacts;
mod pool;
mod search;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use self::backoff::Backoff;
use self::bridge::Bridge;
pub use self::contacts::{Contact, Contacts};
use self::pool::Pool;
pub(crate) use self::pool::PoolId;
#[cfg(any(test, feature = "sim"))]
pub(crate) use self::pool::TARGETS_PER_POOL;
use self::search::Search;
use crate::crypto::Random;
use crate::identity::BotId;
use crate::time::Instant;

/// The longest delay before a member is dialled at new addresses. A new bot learns many at once, in
/// an order that its neighbour chooses, and must not fill its pools in that order.
const MAX_NEW_ADDRESS_DELAY: Duration = Duration::from_millis(500);

/// The state of this bot's connection with a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerState {
    /// A dial is in progress, or has led to a restricted link.
    Dialled,
    /// A member link is open, whichever end has dialled it.
    Linked,
}

/// Chooses a bot's targets, and decides when they are dialled.
///
/// It keeps no record of the links. After any input, and at [`Self::wake_at`], the caller passes
/// their current state to [`Self::update`].
pub(crate) struct Overlay {
    local_id: BotId,
    random: Random,
    pools: BTreeMap<PoolId, Pool>,
    bridge: Bridge,
    search: Search,
    /// The targets that the owner has asked for, and an applicant's inviter.
    pinned: BTreeSet<BotId>,
    /// The bot's parent in hub mode (N-6). The root of a tree is its own parent.
    parent: Option<BotId>,
    backoffs: BTreeMap<BotId, Backoff>,
    wake_at: Option<Instant>,
}

impl Overlay {
    pub(crate) fn new(local_id: BotId, parent: Option<BotId>, random: Random) -> Self {
        Self {
            local_id,
            random,
            pools: BTreeMap::new(),
            bridge: Bridge::default(),
            search: Search::default(),
            pinned: BTreeSet::new(),
            parent,
            backoffs: BTreeMap::new(),
            wake_at: None,
        }
    }

    /// Replaces the pools in which `peer` can be drawn. A peer that cannot be dialled has none.
    pub(crate) fn set_pools(&mut self, now: Instant, peer: BotId, pools: BTreeSet<PoolId>) {
        self.pools.values_mut().for_each(|pool| pool.remove(&peer));
        for id in pools {
            let new = || Pool::new(now, &mut self.random);
            self.pools.entry(id).or_insert_with(new).insert(peer);
        }
    }

    pub(crate) fn set_pinned(&mut self, peer: BotId, is_pinned: bool) {
        if is_pinned {
            self.pinned.insert(peer);
        } else {
            self.pinned.remove(&peer);
        }
    }

    /// Forgets the peers for which `keep` returns `false`.
    pub(crate) fn retain(&mut self, keep: impl Fn(&BotId) -> bool) {
        self.pools.values_mut().for_each(|pool| pool.retain(&keep));
        self.bridge.retain(&keep);
        self.search.retain(&keep);
        self.pinned.retain(&keep);
        self.backoffs.retain(|peer, _| keep(peer));
    }

    /// Ends the backoff of `peer` at the time `at`, or when its retry-after has passed.
    pub(crate) fn reset_backoff(&mut self, peer: BotId, at: Instant) {
        self.backoffs.entry(peer).or_default().reset(at);
    }

    /// Ends the backoff of a member that has signed new addresses (N-9.5).
    pub(crate) fn handle_new_addresses(&mut self, now: Instant, peer: BotId) {
        let delay = self.random.below(MAX_NEW_ADDRESS_DELAY.as_nanos() as u64);
        self.reset_backoff(peer, now + Duration::from_nanos(delay));
    }

    /// Handles the end of the only link or dial with `peer`.
    ///
    /// `open_for` is `None` if no member link has opened. `wait` is the peer's retry-after or its
    /// penalty.
    pub(crate) fn handle_end(
        &mut self,
        now: Instant,
        peer: BotId,
        open_for: Option<Duration>,
        wait: Duration,
    ) {
        let backoff = self.backoffs.entry(peer).or_default();
        backoff.handle_end(now, open_for, wait, &mut self.random);

        // N-2: a target loses its place only if a dial has failed or must wait. After a lost link
        // it is dialled again, so an attacker that can break links cannot force a new draw.
        if backoff.is_unreachable {
            self.pools.values_mut().for_each(|pool| pool.vacate(&peer));
            self.bridge.retain(|target| *target != peer);
            self.search.retain(|target| *target != peer);
        }
    }

    /// Handles a dial that `peer` has refused because it still has a link with this bot.
    ///
    /// The peer then probes that link, and drops it at `probe_end` if it is dead. The backoff must
    /// not delay the next dial beyond that time (N-9.6).
    pub(crate) fn handle_duplicate(&mut self, now: Instant, peer: BotId, probe_end: Instant) {
        let backoff = self.backoffs.entry(peer).or_default();
        backoff.follow_probe(now, probe_end);
    }

    /// Fills the vacant places, replaces old targets, and returns the targets to dial now.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        peers: &BTreeMap<BotId, PeerState>,
    ) -> Vec<BotId> {
        let deadlines = if self.relies_on_parent(peers) {
            // N-6: the parent replaces all drawn targets.
            self.pools.values_mut().for_each(Pool::clear);
            self.bridge = Bridge::default();
            self.search = Search::default();
            Vec::new()
        } else {
            self.draw_targets(now, peers)
        };
        self.pools.retain(|_, pool| !pool.is_empty());

        // Each target that has neither a link nor a dial is dialled once its backoff has passed.
        let backoffs = &self.backoffs;
        let ready_at = |peer: &BotId| earliest_dial(backoffs, peers, peer);
        let can_dial = |peer: &BotId| self.is_candidate(peer) || self.pinned.contains(peer);
        let unlinked = self
            .targets()
            .filter(|peer| !peers.contains_key(peer) && can_dial(peer));
        let (due, waiting): (BTreeSet<_>, _) = unlinked.partition(|peer| ready_at(peer) <= now);

        self.wake_at = waiting.iter().map(ready_at).chain(deadlines).min();
        due.into_iter().collect()
    }

    /// Returns `true` if the bot is in hub mode and needs no other targets: it is the root, or its
    /// parent is linked or may yet be reached (N-6).
    fn relies_on_parent(&self, peers: &BTreeMap<BotId, PeerState>) -> bool {
        let Some(parent) = &self.parent else {
            return false;
        };
        let is_root = *parent == self.local_id;
        let is_linked = peers.get(parent) == Some(&PeerState::Linked);
        is_root || is_linked || (self.is_candidate(parent) && !self.is_unreachable(parent))
    }

    /// Draws the targets of the pools, of the search and of the bridge. Returns the times at which
    /// any of them has to be updated again.
    fn draw_targets(&mut self, now: Instant, peers: &BTreeMap<BotId, PeerState>) -> Vec<Instant> {
        let is_linked = |peer: &BotId| peers.get(peer) == Some(&PeerState::Linked);
        let backoffs = &self.backoffs;
        let ready_at = |peer: &BotId| earliest_dial(backoffs, peers, peer);
        let mut deadlines = Vec::new();

        // N-1 to N-3: the regular targets.
        for pool in self.pools.values_mut() {
            deadlines.extend(pool.fill(now, ready_at, is_linked, &mut self.random));
        }

        // A member that is in no pool cannot be dialled, so it remains a target only while linked.
        let pools = &self.pools;
        let may_stay =
            |peer: &BotId| is_linked(peer) || pools.values().any(|pool| pool.contains(peer));
        self.bridge.retain(may_stay);
        self.search.retain(may_stay);

        // N-7: the search is in one of three phases.
        if !peers.keys().any(is_linked) {
            // The bot has no link, so it draws among the members that are not targets yet.
            // `Pool::others` leaves out only that pool's own targets. The set merges the members
            // that are in several pools, and the filter removes the targets of any other kind.
            let members: BTreeSet<_> = pools.values().flat_map(Pool::others).copied().collect();
            let others = members
                .into_iter()
                .filter(|peer| !self.is_target(peer))
                .collect();
            deadlines.extend(self.search.fill(now, others, ready_at, &mut self.random));
        } else if pools.values().flat_map(Pool::targets).all(is_linked) {
            // All regular targets are linked, so those of the search are no longer needed.
            self.search = Search::default();
        } else {
            // The bot has a link, but a regular target has none yet. The search draws no more, and
            // lets its dials in progress continue. Of its targets for which `is_linked` holds, it
            // keeps at most four (N-7.1).
            self.search.stop(is_linked);
        }

        // N-5: members whose latest dial has failed may be across a partition. The bridge keeps
        // trying them, so that the two sides merge soon after it heals.
        let unreachable = backoffs
            .iter()
            .filter(|(peer, backoff)| backoff.is_unreachable && !peers.contains_key(peer))
            .map(|(peer, _)| *peer)
            .filter(|peer| self.is_candidate(peer) && !self.is_target(peer))
            .collect();
        let random = &mut self.random;
        deadlines.extend(
            self.bridge
                .fill(now, unreachable, ready_at, is_linked, random),
        );

        deadlines
    }

    /// Returns when [`Self::update`] is next due without an input.
    pub(crate) const fn wake_at(&self) -> Option<Instant> {
        self.wake_at
    }

    pub(crate) fn is_target(&self, peer: &BotId) -> bool {
        self.targets().any(|target| target == *peer)
    }

    /// Returns `true` if the owner has asked for a link with `peer`.
    pub(crate) fn is_requested(&self, peer: &BotId) -> bool {
        self.pinned.contains(peer) || self.parent == Some(*peer)
    }

    /// Returns `true` if the latest dial of `peer` has failed.
    pub(crate) fn is_unreachable(&self, peer: &BotId) -> bool {
        let backoff = self.backoffs.get(peer);
        backoff.is_some_and(|backoff| backoff.is_unreachable)
    }

    /// Returns when `peer` is dialled if it has no link, or `None` if it is no target.
    pub(crate) fn dial_at(&self, peer: &BotId) -> Option<Instant> {
        let backoff = self.backoffs.get(peer).filter(|_| self.is_target(peer));
        backoff.map(Backoff::dial_at)
    }

    /// Iterates over the targets of all kinds. One that several pools have drawn is repeated.
    fn targets(&self) -> impl Iterator<Item = BotId> {
        let drawn = self.pools.values().flat_map(Pool::targets);
        let listed = drawn
            .chain(self.search.targets())
            .chain(&self.pinned)
            .copied();
        listed.chain(self.bridge.targets()).chain(self.parent)
    }

    /// Returns `true` if `peer` is in a pool, which means that it can be dialled.
    fn is_candidate(&self, peer: &BotId) -> bool {
        self.pools.values().any(|pool| pool.contains(peer))
    }
}

/// Returns the time from which `peer` may be drawn or dialled. Its backoff does not apply while it
/// has a link or a dial in progress.
fn earliest_dial(
    backoffs: &BTreeMap<BotId, Backoff>,
    peers: &BTreeMap<BotId, PeerState>,
    peer: &BotId,
) -> Instant {
    match backoffs.get(peer) {
        Some(backoff) if !peers.contains_key(peer) => backoff.dial_at(),
        _ => Instant::ZERO,
    }
}
