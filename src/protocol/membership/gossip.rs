//! Gossip of the mempool and of consensus messages (rules M-35 to M-37).
//!
//! Peers with the same tip offer each other the ids of their items, and request those that they
//! lack, like `inv` and `getdata` in Bitcoin. Each link has one request in flight, and an item is
//! requested from one peer at a time. Every bot therefore receives an item about once, whatever the
//! topology and however slowly its peers respond. Links are reliable and every new link starts
//! with a full offer, so no retransmission timer is needed.
//!
//! Offers are subject to credit-based flow control, like the streams of HTTP/2, so a receiver never
//! has to discard one. Each [`GossipLane`] has its own credit and queue, which keeps consensus
//! messages from waiting behind other items.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use super::inventory::{Inventory, InventoryEntry};
use super::message::{
    GossipLane, ItemId, MAX_IDS_PER_MESSAGE, MembershipMessage, MembershipViolation, OFFER_WINDOW,
};
use crate::time::Instant;

/// The smallest credit that is worth a message (M-36).
const MIN_CREDIT: usize = OFFER_WINDOW / 4;
/// The shortest time for which a request keeps other links from asking for the same item (M-37).
const MIN_RESERVATION: Duration = Duration::from_millis(500);
/// A link asks for a reserved item once this multiple of its own last response time has passed.
const RESERVATION_FACTOR: u32 = 3;
/// The number of reservations for which an offer waits at most. Without this bound, malicious peers
/// that take turns could renew the reservation of an item forever (M-37).
const MAX_RESERVATIONS: u32 = 3;
/// The longest time for which an offer waits for other links, however slow its own link is. It must
/// be far below the longest timeout of consensus (M-37).
const MAX_DEFERRAL: Duration = Duration::from_secs(5);

/// A request for items that awaits its response.
struct PendingWant {
    offers: Vec<Offer>,
    sent_at: Instant,
    /// `false` while the request waits for room on the link.
    is_sent: bool,
}

/// An item that a peer has offered.
#[derive(Clone, Copy)]
struct Offer {
    id: ItemId,
    lane: GossipLane,
    received_at: Instant,
}

/// This bot's offers in one lane of a link.
#[derive(Default)]
struct OutboundLane {
    /// The number of the lane's inventory entries that have been considered for an offer.
    cursor: usize,
    /// The number of offered ids whose credit the peer has not returned.
    outstanding: usize,
}

impl OutboundLane {
    /// Returns the ids of the next `limit` or fewer `entries` that the peer needs, and adds them to
    /// `known`. The cursor stops at the next entry that the peer needs, even if `limit` is 0.
    fn take_ids(
        &mut self,
        entries: &[InventoryEntry],
        known: &mut BTreeSet<ItemId>,
        max_round: u32,
        limit: usize,
    ) -> Vec<ItemId> {
        let limit = limit.min(OFFER_WINDOW - self.outstanding);
        let mut ids = Vec::new();

        while let Some(entry) = entries.get(self.cursor) {
            if entry.round <= max_round && !known.contains(&entry.id) {
                if ids.len() == limit {
                    break;
                }
                known.insert(entry.id);
                ids.push(entry.id);
            }
            self.cursor += 1;
        }

        self.outstanding += ids.len();
        ids
    }
}

/// The peer's offers in one lane of a link.
#[derive(Default)]
struct InboundLane {
    /// The offers that wait to be requested.
    queue: VecDeque<Offer>,
    /// The number of offered ids whose credit this bot has not returned. It includes those in
    /// `queue` and in the request in flight.
    outstanding: usize,
}

/// The gossip state of one member link.
#[derive(Default)]
pub(super) struct GossipLink {
    outbound: [OutboundLane; GossipLane::ALL.len()],
    /// The ids that were offered in either direction, which need not be offered again.
    known: BTreeSet<ItemId>,
    /// `true` if the latest offer was marked complete, and the peer has not forgotten it since.
    has_sent_offer: bool,
    /// `true` if an offer may be sent now. Offers are paced, so that they cover several items.
    is_offer_due: bool,
    /// The peer's request that has yet to be answered.
    requested: Option<Vec<ItemId>>,

    inbound: [InboundLane; GossipLane::ALL.len()],
    /// `true` if the peer's latest offer was marked complete.
    has_received_offer: bool,
    want: Option<PendingWant>,
    /// The time of this bot's latest request on the link, or else the time at which it opened.
    last_want_at: Instant,
    /// The time that the peer took to answer the previous request.
    response_time: Duration,
}

impl GossipLink {
    /// Creates the state of a link that opens at `now`. It queues behind the older links, so that a
    /// peer gains nothing by reconnecting (M-37).
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last_want_at: now,
            ..Self::default()
        }
    }

    /// Forgets the offers in both directions, because this bot has a new tip and inventory. Credit
    /// belongs to the link, and is not reset.
    pub(super) fn reset(&mut self) {
        for lane in &mut self.inbound {
            lane.queue.clear();
        }
        self.has_received_offer = false;
        self.offer_again();
    }

    /// Starts offering the whole inventory again.
    pub(super) fn offer_again(&mut self) {
        self.known = self.queued().map(|offer| offer.id).collect();
        self.has_sent_offer = false;
        for lane in &mut self.outbound {
            lane.cursor = 0;
        }
    }

    /// Reconsiders the messages that were withheld because their round was too high for the peer.
    pub(super) const fn handle_new_round(&mut self) {
        self.outbound[GossipLane::Consensus as usize].cursor = 0;
    }

    /// Charges an offer of `count` ids to the peer's credit, whichever tip it is for (M-36).
    pub(super) const fn charge_offer(
        &mut self,
        lane: GossipLane,
        count: usize,
    ) -> Result<(), MembershipViolation> {
        let outstanding = &mut self.inbound[lane as usize].outstanding;
        if *outstanding + count > OFFER_WINDOW {
            return Err(MembershipViolation::FlowControl);
        }
        *outstanding += count;
        Ok(())
    }

    /// Queues the offered ids that this bot lacks. Call [`charge_offer`](Self::charge_offer) first.
    pub(super) fn handle_have(
        &mut self,
        now: Instant,
        lane: GossipLane,
        ids: Vec<ItemId>,
        is_complete: bool,
        inventory: &Inventory,
    ) {
        self.has_received_offer = is_complete;
        for id in ids {
            // The peer has every item that it offers, so none of them is offered back.
            if self.known.insert(id) && !inventory.contains(&id) {
                self.inbound[lane as usize].queue.push_back(Offer {
                    id,
                    lane,
                    received_at: now,
                });
            }
        }
    }

    /// Lets this bot offer `count` more ids in `lane` (M-36).
    pub(super) fn handle_credit(
        &mut self,
        lane: GossipLane,
        count: usize,
    ) -> Result<(), MembershipViolation> {
        let outstanding = &mut self.outbound[lane as usize].outstanding;
        *outstanding = outstanding
            .checked_sub(count)
            .ok_or(MembershipViolation::FlowControl)?;
        Ok(())
    }

    pub(super) fn handle_want(&mut self, ids: Vec<ItemId>) -> Result<(), MembershipViolation> {
        match self.requested.replace(ids) {
            None => Ok(()),
            Some(_) => Err(MembershipViolation::Unexpected),
        }
    }

    /// Completes the request in flight, and returns the ids that the response covers.
    pub(super) fn handle_response(
        &mut self,
        now: Instant,
        answered: usize,
    ) -> Result<Vec<ItemId>, MembershipViolation> {
        let is_expected = |want: &mut PendingWant| want.is_sent && answered <= want.offers.len();
        let want = self
            .want
            .take_if(is_expected)
            .ok_or(MembershipViolation::Unexpected)?;
        self.response_time = now.since(want.sent_at);

        // M-37.2: the ids that did not fit into the response are the next to be requested.
        let (answered, rest) = want.offers.split_at(answered);
        for offer in rest.iter().rev() {
            self.inbound[offer.lane as usize].queue.push_front(*offer);
        }
        Ok(answered.iter().map(|offer| offer.id).collect())
    }

    /// Forgets those of `ids` that this bot has not stored, which keeps `known` bounded.
    pub(super) fn forget_missing(&mut self, ids: &[ItemId], inventory: &Inventory) {
        for id in ids.iter().filter(|id| !inventory.contains(id)) {
            self.known.remove(id);
        }
    }

    /// Returns `true` if this bot has fetched everything that the peer holds for it (M-33).
    pub(super) fn is_reconciled(&self) -> bool {
        self.has_received_offer && self.want.is_none() && self.queued().next().is_none()
    }

    /// Returns `true` if there may be something to offer, and credit for it.
    pub(super) fn needs_offer(&self, inventory: &Inventory) -> bool {
        let has_credit = |lane| self.outbound[lane as usize].outstanding < OFFER_WINDOW;
        let mut unscanned = self.unscanned_lanes(inventory).peekable();
        let is_needed = match unscanned.peek() {
            // There are entries to consider, but only a lane with credit can offer them.
            Some(_) => unscanned.any(has_credit),
            // The peer still has to be told that nothing remains (M-36.4).
            None => !self.has_sent_offer,
        };
        is_needed && !self.is_offer_due
    }

    pub(super) const fn allow_offer(&mut self) {
        self.is_offer_due = true;
    }

    pub(super) fn has_message(&self) -> bool {
        self.is_offer_due
            || self.requested.is_some()
            || self.want.as_ref().is_some_and(|want| !want.is_sent)
            || self.due_credit().is_some()
    }

    /// Returns the next response, request, credit or offer. `peer_round` is the peer's consensus
    /// round, or `None` if the peer has a different tip and must not be offered anything.
    pub(super) fn next_message(
        &mut self,
        inventory: &Inventory,
        peer_round: Option<u32>,
    ) -> Option<MembershipMessage> {
        if let Some(ids) = self.requested.take() {
            return Some(inventory.respond(&ids));
        }

        if let Some(want) = self.want.as_mut().filter(|want| !want.is_sent) {
            want.is_sent = true;
            let ids = want.offers.iter().map(|offer| offer.id).collect();
            return Some(MembershipMessage::Want(ids));
        }

        if let Some((lane, count)) = self.due_credit() {
            self.inbound[lane as usize].outstanding -= count;
            return Some(MembershipMessage::Credit { lane, count });
        }

        if !core::mem::take(&mut self.is_offer_due) {
            return None;
        }

        // M-27: the peer accepts consensus messages up to one round above its own.
        self.next_offer(inventory, peer_round?.saturating_add(1))
    }

    /// Returns an offer from the first lane that has both new items and credit, or an empty offer
    /// if the peer has yet to learn that nothing remains (M-36).
    ///
    /// An offer is *complete* if nothing remains to be offered after it. Consensus messages above
    /// `max_round` are left out, because the peer would drop them (M-27).
    fn next_offer(&mut self, inventory: &Inventory, max_round: u32) -> Option<MembershipMessage> {
        // A HAVE has the ids of only one lane. The later lanes are still scanned, with a limit of
        // 0, so that their cursors skip what the peer does not need and `is_complete` is accurate.
        let mut offer = None;
        for lane in GossipLane::ALL {
            let limit = if offer.is_none() {
                MAX_IDS_PER_MESSAGE
            } else {
                0
            };
            let outbound = &mut self.outbound[lane as usize];
            let ids = outbound.take_ids(inventory.lane(lane), &mut self.known, max_round, limit);
            if !ids.is_empty() {
                offer = Some((lane, ids));
            }
        }

        // A starting peer waits for a complete offer before it signs (M-33). Unless the latest
        // offer was complete, one is therefore sent even if it is empty. Its lane is then
        // arbitrary.
        let is_complete = self.unscanned_lanes(inventory).next().is_none();
        let (lane, ids) = match offer {
            Some(offer) => offer,
            None if is_complete && !self.has_sent_offer => (GossipLane::Consensus, Vec::new()),
            None => return None,
        };

        // The rest of an incomplete offer follows without waiting for the next interval.
        self.has_sent_offer = is_complete;
        self.is_offer_due = !is_complete;
        Some(MembershipMessage::Have {
            lane,
            ids,
            is_complete,
        })
    }

    /// Returns the lanes of `inventory` with entries that have not been considered for an offer.
    fn unscanned_lanes(&self, inventory: &Inventory) -> impl Iterator<Item = GossipLane> {
        GossipLane::ALL
            .into_iter()
            .filter(|&lane| self.outbound[lane as usize].cursor < inventory.lane(lane).len())
    }

    /// Returns the first lane whose credit should be returned now, with the number of its offered
    /// ids that this bot has finished with (M-36).
    fn due_credit(&self) -> Option<(GossipLane, usize)> {
        GossipLane::ALL.into_iter().find_map(|lane| {
            let InboundLane { queue, outstanding } = &self.inbound[lane as usize];
            let in_flight = self.wanted().filter(|offer| offer.lane == lane).count();
            let count = outstanding - queue.len() - in_flight;
            (count >= MIN_CREDIT).then_some((lane, count))
        })
    }

    /// Returns the peer's offers that wait to be requested.
    fn queued(&self) -> impl Iterator<Item = &Offer> {
        self.inbound.iter().flat_map(|lane| &lane.queue)
    }

    /// Returns the peer's offers that the request in flight asks for.
    fn wanted(&self) -> impl Iterator<Item = &Offer> {
        self.want.iter().flat_map(|want| &want.offers)
    }
}

/// Starts a request on every idle link that has offered an item which this bot lacks (M-37).
///
/// Returns the earliest time at which a link may ask for an item that is reserved for another.
pub(super) fn schedule_requests<'a>(
    now: Instant,
    links: impl Iterator<Item = &'a mut GossipLink>,
    inventory: &Inventory,
) -> Option<Instant> {
    let mut links: Vec<&mut GossipLink> = links.collect();
    let can_request = links
        .iter()
        .any(|link| link.want.is_none() && link.queued().next().is_some());
    if !can_request {
        return None;
    }

    // A request in flight reserves its items, so that other links do not fetch them too. Each item
    // is reserved from the time of the latest request for it.
    let mut reserved: BTreeMap<ItemId, Instant> = BTreeMap::new();
    for want in links.iter().filter_map(|link| link.want.as_ref()) {
        for offer in &want.offers {
            let since = reserved.entry(offer.id).or_insert(want.sent_at);
            *since = want.sent_at.max(*since);
        }
    }

    // The link that was asked least recently chooses first. A peer that has just failed to deliver
    // an item thus goes last, and cannot reserve it again and again.
    links.sort_by_key(|link| link.last_want_at);

    let mut retry_at: Option<Instant> = None;
    for link in links.into_iter().filter(|link| link.want.is_none()) {
        // How long this link respects a reservation depends on its own response time. The peer that
        // holds the reservation, which may be slow or malicious, cannot influence that.
        let reservation = (RESERVATION_FACTOR * link.response_time).max(MIN_RESERVATION);

        // Each queued offer is discarded, left in the queue, or moved to the request `offers`.
        let mut offers = Vec::new();
        let mut keep_queued = |offer: &Offer| {
            if inventory.contains(&offer.id) {
                return false;
            }

            // Wait for another link's reservation to expire, but not beyond the offer's deadline.
            let deadline = offer.received_at + (MAX_RESERVATIONS * reservation).min(MAX_DEFERRAL);
            if let Some(&since) = reserved.get(&offer.id) {
                let until = deadline.min(since + reservation);
                if until > now {
                    retry_at = Some(retry_at.map_or(until, |at| at.min(until)));
                    return true;
                }
            }

            // The request is full, so the offer waits for the next one.
            if offers.len() >= MAX_IDS_PER_MESSAGE {
                return true;
            }
            reserved.insert(offer.id, now);
            offers.push(*offer);
            false
        };
        // The lanes are in order of priority, and a response covers the first ids of its request.
        for lane in &mut link.inbound {
            lane.queue.retain(&mut keep_queued);
        }

        if !offers.is_empty() {
            link.last_want_at = now;
            link.want = Some(PendingWant {
                offers,
                sent_at: now,
                is_sent: false,
            });
        }
    }
    retry_at
}
