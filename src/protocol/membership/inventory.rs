//! The items that a bot offers to its peers at its current tip (rules M-36 and M-37).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::message::{
    GossipItem, GossipLane, ItemId, MAX_PAYLOAD_LEN, MembershipMessage, payload_part,
};

/// The id of an item in the [`Inventory`], with the condition for offering it.
pub(super) struct InventoryEntry {
    pub(super) id: ItemId,
    /// The round of a consensus message, and 0 for any other item.
    pub(super) round: u32,
}

/// The items that this bot offers to its peers. It only grows until the next block.
#[derive(Default)]
pub(super) struct Inventory {
    lanes: [Vec<InventoryEntry>; GossipLane::ALL.len()],
    encodings: BTreeMap<ItemId, Bytes>,
}

impl Inventory {
    /// Appends `item` to its lane, unless an item with the same id is present.
    pub(super) fn insert(&mut self, item: &GossipItem) {
        let id = item.id();
        if self.contains(&id) {
            return;
        }
        let round = match item {
            GossipItem::Consensus(message) => message.round(),
            _ => 0,
        };
        self.lanes[item.lane() as usize].push(InventoryEntry { id, round });
        self.encodings.insert(id, payload_part(item));
    }

    pub(super) fn contains(&self, id: &ItemId) -> bool {
        self.encodings.contains_key(id)
    }

    /// Returns the entries of `lane` in order of insertion.
    pub(super) fn lane(&self, lane: GossipLane) -> &[InventoryEntry] {
        &self.lanes[lane as usize]
    }

    /// Returns the response to a request for `ids`, which covers as many of them as fit.
    pub(super) fn respond(&self, ids: &[ItemId]) -> MembershipMessage {
        let mut items = Vec::new();
        let mut len = 0;
        let mut answered = 0;

        // M-37.2: an id counts as answered even if this bot no longer holds its item.
        for id in ids {
            if let Some(encoded) = self.encodings.get(id) {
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
