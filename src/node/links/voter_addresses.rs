//! The addresses that voters and candidates have signed, in storage (rule M-60).
//!
//! HEADs are not stored, and other members can evict or replace entries of the overlay's address
//! book. After a restart, these are the only addresses of the validators that no third member has
//! had a chance to influence.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::LinkContext;
use crate::identity::BotId;
use crate::node::open::StartContext;
use crate::protocol::heads::HeadVersion;
use crate::storage;
use crate::util::address_list::AddressList;
use crate::wire::Codec;

/// Prefix of the keys of the storage items, of which there is one per voter.
const KEY_PREFIX: &str = "voters/addresses/";
/// Number of bytes of a voter's id in its storage key, which has room for no more than 23.
const KEY_ID_LEN: usize = 16;

/// The addresses of each voter and candidate, with the version of the HEAD that announced them.
pub(super) struct VoterAddresses(BTreeMap<BotId, (HeadVersion, AddressList)>);

impl VoterAddresses {
    /// Restores the addresses from storage. A corrupted item is treated as missing.
    pub(super) fn restore(start: &mut StartContext<'_>) -> Self {
        let local_id = start.identity.id();
        let items = start.stored.take(KEY_PREFIX.as_bytes()).into_iter();
        let bodies = items.flat_map(|(key, value)| storage::decode_item(&local_id, &key, &value));
        Self(bodies.filter_map(|body| decode(&body)).collect())
    }

    /// Returns the addresses that `voter` has signed last, or `None` if none are known.
    pub(super) fn get(&self, voter: &BotId) -> Option<&AddressList> {
        self.0.get(voter).map(|(_, addresses)| addresses)
    }

    /// Stores the addresses in the bot info of `member`, if it is a voter or candidate.
    pub(super) fn store(&mut self, cx: &mut LinkContext<'_>, member: &BotId) {
        let machines = &*cx.machines;
        if *member == machines.local_id() || !machines.has_reserved_slot(member) {
            return;
        }
        let (Some(contact), Some(entry)) = (machines.contact(member), machines.heads.get(member))
        else {
            return;
        };
        let (version, addresses) = (entry.head.version(), contact.addresses);
        // After a restart of this bot, a third member can replay an older HEAD. The author itself
        // can have gone back to a lower version, by losing its storage.
        let is_current = |stored: &HeadVersion| *stored < version || entry.via == Some(*member);
        match self.0.get(member) {
            Some((stored, old)) if *old == addresses || !is_current(stored) => return,
            _ => {}
        }
        let (key, body) = (item_key(member), encode(member, version, &addresses));
        let value = storage::encode_item(&machines.local_id(), &key, &body);
        cx.outbox.persist(key, value);
        self.0.insert(*member, (version, addresses));
    }

    /// Deletes the addresses of bots that are no longer voters or candidates, and stores those of
    /// new ones.
    pub(super) fn update_voters(&mut self, cx: &mut LinkContext<'_>) {
        let Some(ledger) = cx.machines.ledger() else {
            return;
        };
        self.0.retain(|voter, _| {
            let is_kept = cx.machines.has_reserved_slot(voter);
            if !is_kept {
                cx.outbox.persist(item_key(voter), Bytes::new());
            }
            is_kept
        });
        let members = ledger.state().members().map(|(key, _)| key);
        let unknown: Vec<BotId> = members.filter(|key| !self.0.contains_key(key)).collect();
        for member in unknown {
            self.store(cx, &member);
        }
    }
}

fn item_key(voter: &BotId) -> Bytes {
    storage::item_key(KEY_PREFIX, &voter.as_bytes()[..KEY_ID_LEN])
}

fn encode(voter: &BotId, version: HeadVersion, addresses: &AddressList) -> Vec<u8> {
    [&(*voter, version).encoded()[..], addresses.as_bytes()].concat()
}

fn decode(body: &[u8]) -> Option<(BotId, (HeadVersion, AddressList))> {
    let ((voter, version), addresses) = Codec::decode_prefix(body).ok()?;
    Some((voter, (version, AddressList::decode(addresses)?)))
}
