//! Gossip of the mempool and of consensus messages (rules M-35 to M-37).
//!
//! Peers with the same tip offer each other the ids of their items, and request those that they
//! lack, like `inv` and `getdata` in Bitcoin. Each link has one request in flight, and an item is
//! requested from one peer at a time. Every bot therefore receives an item about once, whatever the
//! topology and however slowly its peers respond. Links are reliable and every new link starts
//! with a full offer, so no retransmission timer is needed.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::message::{
    GossipItem, ItemId, MAX_IDS_PER_MESSAGE, MAX_PAYLOAD_LEN, MembershipMessage,
    MembershipViolation, payload_part,
};
use crate::time::Instant;

/// Maximum number of offered ids that wait to be requested, per link (M-36).
const MAX_OFFERED: usize = 4096;
/// The shortest time for which a request keeps other links from asking for the same item (M-37).
const MIN_RESERVATION: Duration = Duration::from_millis(500);
/// A link asks for a reserved item once this multiple of its own last response time has passed.
const RESERVATION_FACTOR: u32 = 3;
/// The number of reservations for which an offer waits at most. Without this bound, malicious peers
/// that take turns could renew the reservation of an item forever (M-37).
const MAX_RESERVATIONS: u32 = 3;

/// An item in the [`Inventory`].
struct InventoryEntry {
    id: ItemId,
    encoded: Bytes,
    /// The round of a consensus message, and 0 for any other item.
    round: u32,
}

/// The items that this bot offers to its peers. It only grows until the next block.
#[derive(Default)]
pub(super) struct Inventory {
    entries: Vec<InventoryEntry>,
    positions: BTreeMap<ItemId, usize>,
}

impl Inventory {
    pub(super) fn insert(&mut self, item: &GossipItem) {
        let id = item.id();
        if self.contains(&id) {
            return;
        }
        let round = match item {
            GossipItem::Consensus(message) => message.round(),
            _ => 0,
        };
        self.positions.insert(id, self.entries.len());
        self.entries.push(InventoryEntry {
            id,
            encoded: payload_part(item),
            round,
        });
    }

    pub(super) fn contains(&self, id: &ItemId) -> bool {
        self.positions.contains_key(id)
    }

    /// Returns the response to a request for `ids`, which covers as many of them as fit.
    fn respond(&self, ids: &[ItemId]) -> MembershipMessage {
        let (mut items, mut len, mut answered) = (Vec::new(), 0, 0);
        for id in ids {
            if let Some(&position) = self.positions.get(id) {
                let encoded = &self.entries[position].encoded;
                len += encoded.len();
                if len > MAX_PAYLOAD_LEN {
                    break;
                }
                items.push(encoded.clone());
            }
            answered += 1;
        }
        MembershipMessage::Items { answered, items }
    }
}

/// A request for items that awaits its response.
struct PendingWant {
    ids: Vec<ItemId>,
    sent_at: Instant,
    /// `false` while the request waits for room on the link.
    is_sent: bool,
}

/// An item that a peer has offered.
struct Offer {
    id: ItemId,
    received_at: Instant,
}

/// The gossip state of one member link.
#[derive(Default)]
pub(super) struct GossipLink {
    /// The number of inventory entries that have been considered for an offer to the peer.
    cursor: usize,
    /// The ids that were offered in either direction, which need not be offered again.
    known: BTreeSet<ItemId>,
    /// `true` once a complete offer was sent, since the peer last forgot the offers.
    has_sent_offer: bool,
    /// `true` if an offer may be sent now. Offers are paced, so that they cover several items.
    is_offer_due: bool,
    /// The peer's request that has yet to be answered.
    requested: Option<Vec<ItemId>>,

    /// The items that the peer has offered and that this bot may still need.
    offered: VecDeque<Offer>,
    /// `true` if offers were discarded because `offered` was full.
    has_overflowed: bool,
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

    /// Forgets the offers in both directions, because this bot has a new tip and inventory.
    pub(super) fn reset(&mut self) {
        self.offered.clear();
        self.has_overflowed = false;
        self.has_received_offer = false;
        self.offer_again();
    }

    /// Starts offering the whole inventory again.
    pub(super) fn offer_again(&mut self) {
        self.known = self.offered.iter().map(|offer| offer.id).collect();
        self.has_sent_offer = false;
        self.rescan();
    }

    /// Reconsiders the items that were withheld because their round was too high for the peer.
    pub(super) const fn rescan(&mut self) {
        self.cursor = 0;
    }

    /// Queues the offered ids that this bot lacks (M-36).
    pub(super) fn handle_have(
        &mut self,
        now: Instant,
        ids: Vec<ItemId>,
        is_complete: bool,
        inventory: &Inventory,
    ) {
        self.has_received_offer = is_complete;
        for id in ids {
            if inventory.contains(&id) {
                self.known.insert(id);
            } else if self.offered.len() >= MAX_OFFERED {
                self.has_overflowed = true;
            } else if self.known.insert(id) {
                self.offered.push_back(Offer {
                    id,
                    received_at: now,
                });
            }
        }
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
        let is_expected = |want: &mut PendingWant| want.is_sent && answered <= want.ids.len();
        let PendingWant {
            mut ids, sent_at, ..
        } = self
            .want
            .take_if(is_expected)
            .ok_or(MembershipViolation::Unexpected)?;
        self.response_time = now.since(sent_at);
        for id in ids.drain(answered..).rev() {
            self.offered.push_front(Offer {
                id,
                received_at: sent_at,
            });
        }
        Ok(ids)
    }

    /// Forgets those of `ids` that this bot has not stored, which keeps `known` bounded.
    pub(super) fn forget_missing(&mut self, ids: &[ItemId], inventory: &Inventory) {
        for id in ids.iter().filter(|id| !inventory.contains(id)) {
            self.known.remove(id);
        }
    }

    /// Returns `true` once, when the peer should repeat the offers that did not fit.
    pub(super) fn take_overflow(&mut self) -> bool {
        self.offered.is_empty() && self.want.is_none() && core::mem::take(&mut self.has_overflowed)
    }

    /// Returns `true` if this bot has fetched everything that the peer holds for it (M-33).
    pub(super) fn is_reconciled(&self) -> bool {
        self.has_received_offer
            && !self.has_overflowed
            && self.offered.is_empty()
            && self.want.is_none()
    }

    /// Returns `true` if there may be something to offer.
    pub(super) fn needs_offer(&self, inventory: &Inventory) -> bool {
        !self.is_offer_due && (!self.has_sent_offer || self.cursor < inventory.entries.len())
    }

    pub(super) const fn allow_offer(&mut self) {
        self.is_offer_due = true;
    }

    pub(super) fn has_message(&self) -> bool {
        self.is_offer_due
            || self.requested.is_some()
            || self.want.as_ref().is_some_and(|want| !want.is_sent)
    }

    /// Returns the next response, request or offer. `peer_round` is the peer's consensus round, or
    /// `None` if the peer has a different tip and must not be offered anything.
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
            return Some(MembershipMessage::Want(want.ids.clone()));
        }
        if !core::mem::take(&mut self.is_offer_due) {
            return None;
        }
        let max_round = peer_round?.saturating_add(1);
        let mut ids = Vec::new();
        while let Some(entry) = inventory.entries.get(self.cursor)
            && ids.len() < MAX_IDS_PER_MESSAGE
        {
            self.cursor += 1;
            if entry.round <= max_round && self.known.insert(entry.id) {
                ids.push(entry.id);
            }
        }
        let is_complete = self.cursor == inventory.entries.len();
        let is_needed = !ids.is_empty() || !self.has_sent_offer;
        (self.has_sent_offer, self.is_offer_due) = (is_complete, !is_complete);
        is_needed.then_some(MembershipMessage::Have { ids, is_complete })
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
    if links
        .iter()
        .all(|link| link.want.is_some() || link.offered.is_empty())
    {
        return None;
    }
    let mut reserved: BTreeMap<ItemId, Instant> = BTreeMap::new();
    for want in links.iter().filter_map(|link| link.want.as_ref()) {
        for id in &want.ids {
            let since = reserved.entry(*id).or_insert(want.sent_at);
            *since = want.sent_at.max(*since);
        }
    }
    // A peer that has just failed to deliver an item goes last, so it cannot keep that item away.
    links.sort_by_key(|link| link.last_want_at);
    let mut retry_at: Option<Instant> = None;
    for link in links.into_iter().filter(|link| link.want.is_none()) {
        // The delay depends on this link's speed, which the slow or malicious peer cannot
        // influence.
        let reservation = (RESERVATION_FACTOR * link.response_time).max(MIN_RESERVATION);
        let mut ids = Vec::new();
        link.offered.retain(|Offer { id, received_at }| {
            if inventory.contains(id) {
                return false;
            }
            let deadline = *received_at + MAX_RESERVATIONS * reservation;
            match reserved
                .get(id)
                .map(|since| deadline.min(*since + reservation))
            {
                Some(until) if until > now => {
                    retry_at = Some(retry_at.map_or(until, |at| at.min(until)))
                }
                _ if ids.len() < MAX_IDS_PER_MESSAGE => {
                    reserved.insert(*id, now);
                    ids.push(*id);
                    return false;
                }
                _ => {}
            }
            true
        });
        if !ids.is_empty() {
            link.last_want_at = now;
            link.want = Some(PendingWant {
                ids,
                sent_at: now,
                is_sent: false,
            });
        }
    }
    retry_at
}
