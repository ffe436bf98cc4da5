//! Live messages that neighbours named and that did not come yet.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::cache::PeerSet;
use super::message::{MAX_IDS, MessageId};
use super::peer::PeerSlots;
use crate::ids::LinkId;
use crate::time::Instant;

/// Names that one link may owe: what comes in a third of a second, at most.
const MAX_OUTSTANDING: u16 = 512;
/// Neighbours are asked in bursts, so that nobody has to ask one of them more often than is
/// allowed.
const MIN_GRAFT_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(super) struct MissingMessage {
    /// When its name came first, and on which link.
    pub(super) announced_at: Instant,
    pub(super) first_announcer: usize,
    /// Who has it.
    pub(super) holders: PeerSet,
    /// Who of them was asked for it, and when the last one was.
    requested_from: PeerSet,
    pub(super) requested_at: Option<Instant>,
    /// When the next one is asked.
    request_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct MissingSet {
    entries: BTreeMap<MessageId, MissingMessage>,
    /// Nobody is to be asked earlier.
    request_at: Option<Instant>,
    /// Those that nobody gave.
    pub(super) missed: u64,
}

impl MissingSet {
    /// Notes that a neighbour has a message that did not come yet.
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

    /// It came.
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

    /// None of them is wanted any more.
    pub(super) fn clear(&mut self, peers: &mut PeerSlots) {
        self.entries.clear();
        self.request_at = None;
        peers
            .iter_mut()
            .for_each(|(_, peer)| peer.score.outstanding = 0);
    }

    /// Whom to ask for what by now. What nobody has who was not asked is given up.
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
                *missed += 1;
                return false;
            };
            let ids: &mut Vec<MessageId> = requests.entry(slot).or_default();
            if ids.len() < MAX_IDS {
                ids.push(*message_id);
                missing.requested_from.insert(PeerSet::single(slot));
                missing.requested_at = Some(now);
                missing.request_at = now
                    + peers
                        .get_mut(slot)
                        .map_or(MIN_GRAFT_INTERVAL, |peer| peer.graft_timeout());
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

    /// A link is no more: what it alone told is given up, for the rest another one answers.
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
    /// The link that alone told of it, if it is new and others are not: all neighbours lack the
    /// message, or keep it back.
    pub(super) fn sole_new_announcer(&self, now: Instant, peers: &PeerSlots) -> Option<LinkId> {
        let has_old = peers.iter().any(|(_, peer)| !peer.is_new(now));
        let announcer = peers
            .iter()
            .find(|(slot, peer)| *slot == self.first_announcer && peer.is_new(now));
        announcer
            .filter(|_| has_old && self.holders == PeerSet::single(self.first_announcer))
            .map(|(_, peer)| peer.id)
    }

    /// The first one who told of it, then the nearest.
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
