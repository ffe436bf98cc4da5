//! Tracks messages that were announced but not received, and schedules GRAFTs for them (S-3.2).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::cache::PeerSet;
use super::message::{MAX_IDS, MessageId};
use super::peer::PeerSlots;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::time::Instant;

/// Per-peer limit on the tracked broadcast messages that the peer was the first to announce and
/// that have not arrived. Beyond it, new ids from that peer are ignored.
const MAX_OUTSTANDING: u16 = 512;
/// Minimum interval between batches of Plumtree GRAFT requests, so that this bot stays within its
/// peers' rate limit for GRAFTs (S-5.1).
const MIN_GRAFT_INTERVAL: Duration = Duration::from_millis(50);

/// A message that was announced by IHAVE and has not been received.
#[derive(Clone, Copy, Debug)]
pub(super) struct MissingMessage {
    /// When the message was first announced.
    pub(super) announced_at: Instant,
    /// Index in the peer table of the peer that announced the missing message first.
    pub(super) first_announcer: usize,
    /// Peers that announced the message.
    pub(super) holders: PeerSet,
    /// Peers from which the message has been requested with GRAFT.
    requested_from: PeerSet,
    /// When the last GRAFT for the message was sent, or `None` if there was none.
    pub(super) requested_at: Option<Instant>,
    /// When the next GRAFT for the message is due.
    request_at: Instant,
}

/// The messages that peers have announced and that this bot has not received.
#[derive(Debug, Default)]
pub(super) struct MissingSet {
    entries: BTreeMap<MessageId, MissingMessage>,
    /// When the next batch of GRAFTs is due, or `None` if no message is missing.
    request_at: Option<Instant>,
    /// Number of announced broadcast messages that this bot gave up on because no announcing peer
    /// supplied them.
    pub(super) missed: u64,
}

impl MissingSet {
    /// Handles an IHAVE from the peer in `slot` for a message that this bot lacks. The first such
    /// announcement starts the timer for requesting the message.
    pub(super) fn handle_announcement(
        &mut self,
        now: Instant,
        message_id: MessageId,
        slot: usize,
        peers: &mut PeerSlots,
    ) {
        let holders = PeerSet::single(slot);
        if let Some(missing) = self.entries.get_mut(&message_id) {
            missing.holders.insert(holders);
            return;
        }
        let Some(peer) = peers
            .get_mut(slot)
            .filter(|peer| peer.score.outstanding < MAX_OUTSTANDING)
        else {
            debug!(
                ?message_id,
                "ignoring announced id: too many outstanding for this peer"
            );
            return;
        };
        peer.score.outstanding += 1;
        let request_at = now + peer.graft_timeout();
        let missing = MissingMessage {
            announced_at: now,
            first_announcer: slot,
            holders,
            requested_from: PeerSet::default(),
            requested_at: None,
            request_at,
        };
        self.entries.insert(message_id, missing);
        self.request_at = Some(self.request_at.map_or(request_at, |at| at.min(request_at)));
    }

    pub(super) fn contains(&self, message_id: MessageId) -> bool {
        self.entries.contains_key(&message_id)
    }

    /// Stops tracking a missing message that has arrived, and returns its request state, or `None`
    /// if it was not missing.
    pub(super) fn remove(
        &mut self,
        message_id: MessageId,
        peers: &mut PeerSlots,
    ) -> Option<MissingMessage> {
        let missing = self.entries.remove(&message_id)?;
        if let Some(peer) = peers.get_mut(missing.first_announcer) {
            peer.score.outstanding -= 1;
        }
        if self.entries.is_empty() {
            // An emptied `BTreeMap` keeps its root node, and the set is empty most of the time.
            self.entries = BTreeMap::new();
            self.request_at = None;
        }
        Some(missing)
    }

    /// Stops waiting for all announced but unreceived messages, without counting them as lost in
    /// the statistics.
    pub(super) fn clear(&mut self, peers: &mut PeerSlots) {
        self.entries.clear();
        self.request_at = None;
        for (_, peer) in peers.iter_mut() {
            peer.score.outstanding = 0;
        }
    }

    /// Returns the ids of the missing broadcast messages that are due to be requested with GRAFT at
    /// `now`, grouped by the peer to ask.
    ///
    /// A message is abandoned once all its announcers have been asked and have timed out.
    pub(super) fn due_requests(
        &mut self,
        now: Instant,
        peers: &mut PeerSlots,
    ) -> BTreeMap<usize, Vec<MessageId>> {
        let mut requests = BTreeMap::new();
        if self.request_at.is_none_or(|at| now < at) {
            return requests;
        }
        let missed = &mut self.missed;
        self.entries.retain(|message_id, missing| {
            if now < missing.request_at {
                return true;
            }
            let Some(slot) = missing.next_candidate(peers) else {
                if let Some(peer) = peers.get_mut(missing.first_announcer) {
                    peer.score.outstanding -= 1;
                }
                debug!(?message_id, "abandoning message that no announcer supplied");
                *missed += 1;
                return false;
            };
            let ids: &mut Vec<MessageId> = requests.entry(slot).or_default();
            if ids.len() < MAX_IDS {
                ids.push(*message_id);
                missing.requested_from.insert(PeerSet::single(slot));
                missing.requested_at = Some(now);
                let timeout = peers
                    .get_mut(slot)
                    .map_or(MIN_GRAFT_INTERVAL, |peer| peer.graft_timeout());
                missing.request_at = now + timeout;
            }
            true
        });
        self.request_at = self
            .entries
            .values()
            .map(|missing| missing.request_at)
            .min()
            .map(|at| at.max(now + MIN_GRAFT_INTERVAL));
        requests
    }

    /// Removes the peer in `slot` from the peers that can supply each missing message.
    ///
    /// Messages that only this peer announced are abandoned. Those that it announced first pass to
    /// another announcer.
    pub(super) fn remove_peer(&mut self, slot: usize, peers: &mut PeerSlots) {
        self.entries.retain(|_, missing| {
            missing.holders.remove(PeerSet::single(slot));
            missing.requested_from.remove(PeerSet::single(slot));
            if missing.first_announcer == slot {
                let Some(next) = missing.holders.first() else {
                    return false;
                };
                missing.first_announcer = next;
                if let Some(peer) = peers.get_mut(next) {
                    peer.score.outstanding += 1;
                }
            }
            true
        });
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) const fn request_at(&self) -> Option<Instant> {
        self.request_at
    }
}

impl MissingMessage {
    /// Returns the link of the peer that announced this missing message, provided that no other
    /// peer announced it, the link is newly opened, and this bot also has an older link.
    ///
    /// In that case all established neighbours lack the
    /// message or are withholding it (N-6.5).
    pub(super) fn sole_new_announcer(&self, now: Instant, peers: &PeerSlots) -> Option<LinkId> {
        let has_old = peers.iter().any(|(_, peer)| !peer.is_new(now));
        let announcer = peers
            .iter()
            .find(|(slot, peer)| *slot == self.first_announcer && peer.is_new(now));
        announcer
            .filter(|_| has_old && self.holders == PeerSet::single(self.first_announcer))
            .map(|(_, peer)| peer.id)
    }

    /// Selects the next peer to ask for a missing broadcast message. The first peer that announced
    /// it is asked first, then the other announcers in order of their round-trip-based timeout.
    fn next_candidate(&self, peers: &PeerSlots) -> Option<usize> {
        if self.requested_at.is_none() {
            return Some(self.first_announcer);
        }
        let is_candidate = |slot: usize| {
            self.holders.intersects(PeerSet::single(slot))
                && !self.requested_from.intersects(PeerSet::single(slot))
        };
        peers
            .iter()
            .filter(|(slot, _)| is_candidate(*slot))
            .min_by_key(|(_, peer)| peer.graft_timeout())
            .map(|(slot, _)| slot)
    }
}
