//! Tracks messages that were announced but not received, and schedules GRAFTs for them (S-3.2).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::cache::{MAX_CACHE_ENTRIES, PeerSet};
use super::message::MessageId;
use super::peer::PeerSlots;
use crate::macros::debug;
use crate::time::Instant;

/// Per-peer limit on the tracked broadcast messages that the peer was the first to announce and
/// that have not arrived: as many as its cache holds. Beyond it, new ids from that peer are ignored
/// (S-5.1).
const MAX_OUTSTANDING: usize = MAX_CACHE_ENTRIES;
/// Minimum interval between batches of Plumtree GRAFT requests.
const MIN_GRAFT_INTERVAL: Duration = Duration::from_millis(50);
/// Extra time that a peer gets to supply a message, for each message that precedes it in the same
/// batch of requests (S-3.2).
const TIME_PER_REQUEST: Duration = Duration::from_millis(1);
/// Upper bound of that extra time, so that a peer cannot delay a message for long by announcing
/// many others.
const MAX_BATCH_TIME: Duration = Duration::from_secs(1);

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
    /// `true` if the message was the first of its batch of requests, so that its arrival measures
    /// the round-trip time.
    pub(super) is_first_of_batch: bool,
    /// When the next GRAFT for the message is due.
    request_at: Instant,
    /// Number of the announcement among all that were tracked. Messages that are due together are
    /// requested in this order.
    order: u64,
}

/// The messages that peers have announced and that this bot has not received.
#[derive(Debug, Default)]
pub(super) struct MissingSet {
    entries: BTreeMap<MessageId, MissingMessage>,
    /// The ids in `entries`, by the `request_at` and `order` of each.
    schedule: BTreeMap<(Instant, u64), MessageId>,
    /// Number of announcements that were ever tracked.
    announcements: u64,
    /// The earliest time for the next batch of GRAFTs.
    next_batch_at: Instant,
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
        // A further announcer is only noted as a fallback. The timer keeps running.
        if let Some(missing) = self.entries.get_mut(&message_id) {
            missing.holders.insert(holders);
            return;
        }

        // The message counts against its first announcer, so that a peer cannot grow the set
        // without bound by announcing ids that it never supplies (S-5.1).
        let peer = peers.get_mut(slot);
        let Some(peer) = peer.filter(|peer| peer.score.outstanding < MAX_OUTSTANDING) else {
            debug!(
                ?message_id,
                "ignoring announced id: too many outstanding for this peer"
            );
            return;
        };
        peer.score.outstanding += 1;

        // The message is probably on its way over an eager link, so wait before requesting it.
        let request_at = now + peer.graft_timeout();
        let missing = MissingMessage {
            announced_at: now,
            first_announcer: slot,
            holders,
            requested_from: PeerSet::default(),
            requested_at: None,
            is_first_of_batch: false,
            request_at,
            order: self.announcements,
        };
        self.announcements += 1;
        self.entries.insert(message_id, missing);
        self.schedule
            .insert((request_at, missing.order), message_id);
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
        self.schedule.remove(&(missing.request_at, missing.order));
        if let Some(peer) = peers.get_mut(missing.first_announcer) {
            peer.score.outstanding -= 1;
        }
        if self.entries.is_empty() {
            // An emptied `BTreeMap` keeps its root node, and the set is empty most of the time.
            self.entries = BTreeMap::new();
            self.schedule = BTreeMap::new();
        }
        Some(missing)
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
        let mut requests: BTreeMap<usize, Vec<MessageId>> = BTreeMap::new();
        if self.request_at().is_none_or(|at| now < at) {
            return requests;
        }
        self.next_batch_at = now + MIN_GRAFT_INTERVAL;

        // No `order` reaches `u64::MAX`, so the requests for exactly `now` count as due.
        let later = self.schedule.split_off(&(now, u64::MAX));
        let due = core::mem::replace(&mut self.schedule, later);
        for message_id in due.into_values() {
            let Some(missing) = self.entries.get_mut(&message_id) else {
                continue;
            };
            let Some(slot) = missing.next_candidate(peers) else {
                debug!(?message_id, "abandoning message that no announcer supplied");
                self.missed += 1;
                self.remove(message_id, peers);
                continue;
            };

            let ids = requests.entry(slot).or_default();
            // If this peer does not respond, `next_candidate` must choose another.
            missing.requested_from.insert(PeerSet::single(slot));
            missing.requested_at = Some(now);
            // Only the first message of a batch waits behind no other, so only its arrival measures
            // the round-trip time.
            missing.is_first_of_batch = ids.is_empty();

            // Schedule the request to the next announcer, in case this one does not respond. It
            // sends the messages in order, so the later ones of a batch get more time.
            let timeout = peers
                .get_mut(slot)
                .map_or(MIN_GRAFT_INTERVAL, |peer| peer.graft_timeout());
            let preceding = u32::try_from(ids.len()).unwrap_or(u32::MAX);
            let batch_time = (TIME_PER_REQUEST * preceding).min(MAX_BATCH_TIME);
            missing.request_at = now + timeout + batch_time;
            self.schedule
                .insert((missing.request_at, missing.order), message_id);

            ids.push(message_id);
        }
        requests
    }

    /// Removes the peer in `slot` from the peers that can supply each missing message.
    ///
    /// Messages that it announced first pass to another announcer that is below its limit (S-5.1),
    /// and are abandoned if there is none.
    pub(super) fn remove_peer(&mut self, slot: usize, peers: &mut PeerSlots) {
        self.entries.retain(|_, missing| {
            missing.holders.remove(PeerSet::single(slot));
            missing.requested_from.remove(PeerSet::single(slot));
            if missing.first_announcer == slot {
                let successor = peers.iter_mut().find(|(other, peer)| {
                    missing.holders.intersects(PeerSet::single(*other))
                        && peer.score.outstanding < MAX_OUTSTANDING
                });
                let Some((next, peer)) = successor else {
                    self.schedule.remove(&(missing.request_at, missing.order));
                    return false;
                };
                missing.first_announcer = next;
                peer.score.outstanding += 1;
            }
            true
        });
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns when the next batch of GRAFTs is due, or `None` if no message is missing.
    pub(super) fn request_at(&self) -> Option<Instant> {
        let ((at, _), _) = self.schedule.first_key_value()?;
        Some(self.next_batch_at.max(*at))
    }
}

impl MissingMessage {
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
