//! The addresses that the members have signed, in storage (rule M-60).
//!
//! HEADs are not stored, so after a restart these are all that a bot knows besides the addresses
//! from its owner.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::LinkContext;
use crate::identity::BotId;
use crate::node::open::StartContext;
use crate::protocol::heads::HeadVersion;
use crate::protocol::overlay::Contact;
use crate::storage;
use crate::util::address_list::AddressList;
use crate::wire::Codec;

/// Prefix of the keys of the storage items, of which there is one per member.
const KEY_PREFIX: &str = "addresses/";
/// Number of bytes of a member's id in its storage key, which has no room for the whole id.
const KEY_ID_LEN: usize = 16;

/// The addresses of each member, with the version of the HEAD that announced them.
pub(super) struct AddressBook(BTreeMap<BotId, (HeadVersion, AddressList)>);

impl AddressBook {
    /// A corrupted item is treated as missing.
    pub(super) fn restore(start: &mut StartContext<'_>) -> Self {
        let local_id = start.identity.id();
        let items = start.stored.take(KEY_PREFIX.as_bytes()).into_iter();
        let bodies = items.flat_map(|(key, value)| storage::decode_item(&local_id, &key, &value));
        Self(bodies.filter_map(|body| decode(&body)).collect())
    }

    /// The list is empty if the member has withdrawn its addresses.
    pub(super) fn get(&self, member: &BotId) -> Option<&AddressList> {
        self.0.get(member).map(|(_, addresses)| addresses)
    }

    /// Stores the addresses in the bot info of `member`. Returns `true` if they have changed.
    pub(super) fn adopt_signed(&mut self, cx: &mut LinkContext<'_>, member: BotId) -> bool {
        let heads = &cx.machines.heads;
        let (Some(info), Some(entry)) = (heads.info(&member), heads.get(&member)) else {
            return false;
        };
        let version = entry.head.version();
        let addresses = info.endpoints.iter().collect();

        let is_new = match self.0.get(&member) {
            None => !AddressList::is_empty(&addresses),
            // HEADs are not stored, so after a restart of this bot a third member could replay an
            // old HEAD with obsolete addresses. A HEAD that is not newer counts only if it came
            // from its author, which may have lost its storage and gone back to a lower version.
            Some((stored, old)) => {
                *old != addresses && (*stored < version || entry.via == Some(member))
            }
        };

        // Unsigned addresses have the lowest version. Once a HEAD confirms them, they need the same
        // protection against a replay.
        let stored_version = self.0.get(&member).map(|(version, _)| *version);
        if is_new || stored_version == Some(HeadVersion::default()) {
            self.store(cx, member, version, addresses);
        }
        is_new
    }

    /// Stores addresses that the inviter has reported, until the member's own arrive (M-54).
    pub(super) fn adopt_unsigned(&mut self, cx: &mut LinkContext<'_>, contact: Contact) {
        if cx.is_member(&contact.id) && !self.0.contains_key(&contact.id) {
            self.store(cx, contact.id, HeadVersion::default(), contact.addresses);
        }
    }

    /// Deletes the addresses of former members. A bot that is no member itself keeps all, because
    /// it may be admitted again.
    pub(super) fn retain_members(&mut self, cx: &mut LinkContext<'_>) {
        self.0.retain(|member, _| {
            let is_kept = cx.is_member(member) || !cx.machines.is_member();
            if !is_kept {
                cx.outbox.persist(item_key(member), Bytes::new());
            }
            is_kept
        });
    }

    fn store(
        &mut self,
        cx: &mut LinkContext<'_>,
        member: BotId,
        version: HeadVersion,
        addresses: AddressList,
    ) {
        let key = item_key(&member);
        let body = encode(member, version, &addresses);
        let value = storage::encode_item(&cx.machines.local_id(), &key, &body);
        cx.outbox.persist(key, value);
        self.0.insert(member, (version, addresses));
    }
}

fn item_key(member: &BotId) -> Bytes {
    storage::item_key(KEY_PREFIX, &member.as_bytes()[..KEY_ID_LEN])
}

fn encode(member: BotId, version: HeadVersion, addresses: &AddressList) -> Vec<u8> {
    [&(member, version).encoded()[..], addresses.as_bytes()].concat()
}

fn decode(body: &[u8]) -> Option<(BotId, (HeadVersion, AddressList))> {
    let ((member, version), addresses) = Codec::decode_prefix(body).ok()?;
    let addresses = AddressList::decode(addresses).unwrap_or_default();
    Some((member, (version, addresses)))
}
