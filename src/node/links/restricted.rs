//! Restricted links, on which one end is not known to be a member (rules L-18 and M-46 to M-48).
//!
//! They carry only block sync and joining. An applicant opens one to its inviter, and so does a bot
//! that a peer has refused as a non-member, in order to learn whether it was removed. A member link
//! becomes one when a block removes either end, or makes this bot outdated (M-68).
//!
//! The *target* of this file is the one peer with which the bot keeps a restricted link: its
//! inviter, or the *source* from which the owner has told it to download the ledger of a
//! checkpoint.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::{LinkContext, Links};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::node::open::StartContext;
use crate::protocol::link::{CloseCode, CloseReason, Link, PeerError};
use crate::protocol::link_table::{LinkEntry, RestrictedLink};
use crate::protocol::membership::SlotPriority;
use crate::protocol::overlay::{Contact, Contacts};
use crate::storage;
use crate::time::Instant;
use crate::util::address_list::AddressList;

/// How long a restricted link keeps its slot against a peer of the same priority.
const SLOT_GRACE: Duration = Duration::from_secs(15);
/// The delay before the inviter or the source of a checkpoint is redialled after a link has ended
/// normally. It is short, so that an applicant learns of its admission within seconds (M-54).
const REDIAL_DELAY: Duration = Duration::from_secs(1);
/// The storage key of the CONTACTS message that an applicant has received from its inviter.
const FALLBACKS_KEY: &[u8] = b"join/contacts";

/// The peers that this bot asks for a restricted link when it dials them.
pub(super) struct RestrictedDials {
    /// The inviter or the source of a checkpoint, with which this bot keeps a link.
    target: Option<BotId>,
    /// The latest target, with the addresses that the owner has given for it.
    given: Option<Contact>,
    /// The members that an applicant dials if its inviter is unreachable, the next one first.
    fallbacks: VecDeque<Contact>,
    /// The members that have refused this bot as a non-member. One of the two ledgers is behind,
    /// and can catch up on a restricted link (M-47).
    rejected_by: BTreeSet<BotId>,
}

impl RestrictedDials {
    /// A corrupted item is treated as missing.
    pub(super) fn restore(start: &mut StartContext<'_>) -> Self {
        let local_id = start.identity.id();
        let item = start.stored.take(FALLBACKS_KEY).pop();
        let body = item.and_then(|(key, value)| storage::decode_item(&local_id, &key, &value).ok());
        let fallbacks = match body.map(|body| Contacts::decode(&body)) {
            Some(Ok(Contacts(contacts))) => contacts.into(),
            _ => VecDeque::new(),
        };
        Self {
            target: None,
            given: None,
            fallbacks,
            rejected_by: BTreeSet::new(),
        }
    }

    pub(super) fn includes(&self, peer: &BotId) -> bool {
        self.is_target(peer) || self.is_fallback(peer) || self.rejected_by.contains(peer)
    }

    pub(super) fn is_target(&self, peer: &BotId) -> bool {
        self.target == Some(*peer)
    }

    fn is_fallback(&self, peer: &BotId) -> bool {
        self.target.is_some() && self.fallback_addresses(peer).is_some()
    }

    pub(super) fn given_addresses(&self, peer: &BotId) -> impl Iterator<Item = &str> {
        let given = self.given.iter().filter(move |given| given.id == *peer);
        given.flat_map(|given| given.addresses.iter())
    }

    pub(super) fn fallback_addresses(&self, peer: &BotId) -> Option<&AddressList> {
        let contact = self.fallbacks.iter().find(|contact| contact.id == *peer)?;
        Some(&contact.addresses)
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.rejected_by.retain(|peer| members.contains(peer));
    }

    /// Handles CONTACTS on the outbound restricted link with `peer`. An applicant stores
    /// the contacts that its inviter sends, and any other bot ignores them (M-54).
    pub(super) fn handle_fallbacks(
        &mut self,
        cx: &mut LinkContext<'_>,
        peer: Option<BotId>,
        bytes: &Bytes,
    ) -> Result<(), PeerError> {
        let Ok(Contacts(mut contacts)) = Contacts::decode(bytes) else {
            return Err(PeerError::BadMessage);
        };

        let is_applicant = cx.machines.join_state().is_some();
        let is_from_inviter = peer.is_some_and(|peer| self.is_target(&peer));
        if !is_applicant || !is_from_inviter {
            return Ok(());
        }

        let local_id = cx.machines.local_id();
        contacts.retain(|contact| {
            contact.id != local_id && BotId::from_bytes(*contact.id.as_bytes()).is_ok()
        });

        if !contacts.is_empty() && self.fallbacks != contacts {
            self.fallbacks = contacts.clone().into();
            let mut body = BytesMut::new();
            Contacts(contacts).encode(&mut body);
            let value = storage::encode_item(&local_id, FALLBACKS_KEY, &body);
            cx.outbox.persist(Bytes::from_static(FALLBACKS_KEY), value);
        }
        Ok(())
    }
}

impl Links {
    pub(in crate::node) fn is_restricted_target(&self, peer: &BotId) -> bool {
        self.restricted.is_target(peer)
    }

    /// Starts to keep a restricted link with `peer`, which has these `addresses`.
    pub(in crate::node) fn connect_restricted(
        &mut self,
        cx: &mut LinkContext<'_>,
        peer: BotId,
        addresses: Vec<String>,
    ) {
        let addresses: AddressList = addresses.into_iter().collect();
        if addresses.is_empty() {
            return;
        }
        self.restricted.given = Some(Contact {
            id: peer,
            addresses,
        });
        if let Some(previous) = self.restricted.target.replace(peer) {
            self.update_candidate(cx, previous);
        }
        self.retry_now(cx, peer);
    }

    /// Closes the link that [`Self::connect_restricted`] keeps. If both ends are members by now,
    /// the peer is redialled as a member.
    pub(in crate::node) fn release_restricted(&mut self, cx: &mut LinkContext<'_>) {
        let Some(peer) = self.restricted.target.take() else {
            return;
        };

        // The fallbacks are no longer needed as such. Their addresses move to the address book,
        // where they serve until the members' own signed addresses arrive.
        if !self.restricted.fallbacks.is_empty() {
            cx.outbox
                .persist(Bytes::from_static(FALLBACKS_KEY), Bytes::new());
        }
        while let Some(contact) = self.restricted.fallbacks.pop_front() {
            let member = contact.id;
            self.address_book.adopt_unsigned(cx, contact);
            self.update_candidate(cx, member);
        }

        let is_kept_link =
            |entry: &LinkEntry| entry.restricted.is_some() && entry.dialled == Some(peer);
        for id in self.table.ids_where(is_kept_link) {
            self.close_restricted(cx, id);
        }
        self.retry_now(cx, peer);
    }

    /// Sends the addresses of some other members on an inbound restricted link, if the peer is an
    /// applicant or a member (M-54).
    pub(super) fn send_fallbacks(&mut self, cx: &LinkContext<'_>, id: LinkId) {
        // An outdated bot no longer follows the ledger, so it would reveal the addresses to a peer
        // that has since been removed (M-68.3).
        if cx.machines.is_outdated() {
            return;
        }

        // Only an inbound link has the priority of its peer, and any other has the lowest.
        // Strangers and former members rank below `Learner` too, and must not learn where the
        // members are. All other members and the holders of invitations have at least that rank.
        let Some(entry) = self.table.get(id) else {
            return;
        };
        let restricted = entry.restricted.as_ref();
        let is_expected =
            restricted.is_some_and(|link| link.priority >= SlotPriority::Learner as u8);
        if !is_expected {
            return;
        }
        let Some(peer) = entry.peer() else {
            return;
        };

        // The applicant dials these if its inviter is unreachable, so offer members that are online
        // and have an address.
        let contacts: Vec<Contact> = (cx.machines.present_members().iter())
            .filter(|member| ![cx.machines.local_id(), peer].contains(member))
            .filter_map(|&id| Some((id, self.address_book.get(&id)?.clone())))
            .filter(|(_, addresses)| !addresses.is_empty())
            .map(|(id, addresses)| Contact { id, addresses })
            .take(Contacts::MAX_LEN)
            .collect();
        if !contacts.is_empty() {
            let message = Contacts(contacts);
            self.send_encoded(cx.now.instant, id, |out| message.encode(out));
        }
    }

    /// Dials the next of an applicant's fallback members, unless it has a link with one (M-54).
    fn dial_fallback(&mut self, cx: &mut LinkContext<'_>) {
        let is_fallback = |peer| self.restricted.is_fallback(&peer);
        let is_linked = self
            .iter()
            .any(|(_, entry)| entry.peer().is_some_and(is_fallback));
        if is_linked || self.is_shutting_down {
            return;
        }

        let Some(&Contact { id: peer, .. }) = self.restricted.fallbacks.front() else {
            return;
        };
        self.restricted.fallbacks.rotate_left(1);
        self.start_dial(cx, peer);
    }

    /// Closes a restricted link that has served its purpose.
    pub(in crate::node) fn close_restricted(&mut self, cx: &mut LinkContext<'_>, id: LinkId) {
        let peer = self.table.get(id).and_then(LinkEntry::peer);
        let code = match peer {
            _ if cx.machines.is_outdated() => CloseCode::Version,
            Some(peer) if cx.is_member(&peer) => CloseCode::Replaced,
            _ => CloseCode::UnknownMember,
        };
        self.close(cx, id, code);
    }

    /// Turns an open member link into a restricted one, which is closed after a few seconds (M-48).
    pub(super) fn demote(&mut self, cx: &mut LinkContext<'_>, id: LinkId) {
        let Some(entry) = self.table.get_mut(id) else {
            return;
        };
        debug!(link = ?id, peer = ?entry.peer(), "restricting a member link");
        entry.restricted = Some(RestrictedLink::demoted(cx.now.instant));
        cx.machines.restrict_link(cx.now, id);
    }

    /// On an outdated bot, restricts the member link `id` as it opens (M-68.3). The peer may still
    /// need the block that has raised the version.
    pub(super) fn restrict_if_outdated(&mut self, cx: &mut LinkContext<'_>, id: LinkId) {
        let Some(entry) = self.table.get_mut(id) else {
            return;
        };
        if !cx.machines.is_outdated() || !entry.is_member_link() {
            return;
        }
        entry.restricted = Some(RestrictedLink::demoted(cx.now.instant));

        // A demoted link needs no slot, and does not count as a duplicate, so a peer could open any
        // number of them. Keep only its newest.
        let peer = entry.peer();
        let is_alike = |entry: &LinkEntry| {
            entry.peer() == peer
                && entry
                    .restricted
                    .as_ref()
                    .is_some_and(|link| link.is_demoted)
        };
        for other in self.table.ids_where(is_alike) {
            if other != id {
                self.close(cx, other, CloseCode::Replaced);
            }
        }
    }

    /// Finds a slot for the inbound restricted link `id`, by closing another such link if necessary
    /// (M-57). `credentials` are those of the peer's handshake. Returns `false` if there is no
    /// slot.
    ///
    /// A peer with the priority [`SlotPriority::Invited`] or a higher one has a reserved slot. All
    /// others compete for a limited number of shared slots.
    pub(super) fn claim_restricted_slot(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        peer: BotId,
        credentials: &[u8],
        priority: SlotPriority,
    ) -> bool {
        // The new link replaces an older one of the same key. It also replaces one that has
        // presented the same invitation, whose holder could otherwise take a slot with every key
        // that it creates.
        let has_same_claim = |entry: &LinkEntry| {
            let proof = entry.link().and_then(Link::peer);
            let has_same_token = priority == SlotPriority::Invited
                && proof.is_some_and(|proof| proof.params.credentials == credentials);
            has_same_token || entry.peer() == Some(peer)
        };
        let is_replaced = |entry: &LinkEntry| occupies_slot(entry) && has_same_claim(entry);
        for old in self.table.ids_where(is_replaced) {
            self.close(cx, old, CloseCode::Replaced);
        }

        let rank = priority as u8;
        if needs_shared_slot(rank) && !self.free_shared_slot(cx, rank) {
            return false;
        }

        if let Some(entry) = self.table.get_mut(id)
            && let Some(link) = &mut entry.restricted
        {
            link.priority = rank;
        }
        true
    }

    /// Makes sure that a shared slot is free for a peer whose [`SlotPriority`] is `rank`, by
    /// closing another link if necessary. Returns `false` if no link has to yield to that peer.
    fn free_shared_slot(&mut self, cx: &mut LinkContext<'_>, rank: u8) -> bool {
        let occupied = self.table.iter().filter(|(_, entry)| occupies_slot(entry));
        let shared: Vec<(u8, Instant, LinkId)> = occupied
            .filter_map(|(id, entry)| {
                Some((entry.restricted.as_ref()?.priority, entry.opened_at?, id))
            })
            .filter(|(rank, ..)| needs_shared_slot(*rank))
            .collect();
        if shared.len() < self.limits.max_restricted_links {
            return true;
        }

        // The candidate for eviction is the oldest link of the lowest priority. It yields to a
        // higher priority at once, and to an equal one after its grace period.
        let Some((other_rank, opened_at, evicted)) = shared.into_iter().min() else {
            return false;
        };
        let is_grace_over = cx.now.instant.since(opened_at) >= SLOT_GRACE;
        let must_yield = other_rank < rank || (other_rank == rank && is_grace_over);
        if must_yield {
            self.close(cx, evicted, CloseCode::LowerPriority);
        }
        must_yield
    }

    /// Decides how to dial the peer of a closed link next time, in a community with a ledger.
    pub(super) fn plan_restricted_redial(
        &mut self,
        cx: &mut LinkContext<'_>,
        peer: BotId,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        // If a member refuses this bot as unknown, either this bot was removed while it was
        // offline, or the peer has not heard of its admission yet. No member link can open to
        // settle that, so the next dial asks for a restricted one (M-47). After any other end,
        // including that of the restricted link, the next dial asks for a member link again.
        let is_refused = matches!(
            reason,
            CloseReason::Peer {
                code: CloseCode::UnknownMember,
                ..
            }
        );
        if is_refused && entry.restricted.is_none() && cx.is_member(&peer) {
            self.restricted.rejected_by.insert(peer);
        } else {
            self.restricted.rejected_by.remove(&peer);
        }

        // The rest concerns only dials to the inviter or to the source of a checkpoint.
        if !self.is_restricted_target(&peer) || entry.dialled.is_none() {
            return;
        }
        if entry.opened_at.is_none() {
            // The dial has failed. An applicant can follow the ledger at another member meanwhile.
            self.dial_fallback(cx);
        } else {
            // Restricted links have a limited lifetime and volume, so the end of an open one is not
            // a failure, and must not lengthen the backoff.
            self.overlay
                .reset_backoff(peer, cx.now.instant + REDIAL_DELAY);
        }
    }
}

/// Returns `true` for an open inbound restricted link. A demoted member link takes no slot.
fn occupies_slot(entry: &LinkEntry) -> bool {
    let restricted = entry.restricted.as_ref();
    entry.dialled.is_none() && entry.is_open() && restricted.is_some_and(|link| !link.is_demoted)
}

/// Returns `true` if a peer whose [`SlotPriority`] is `rank` has no reserved slot.
const fn needs_shared_slot(rank: u8) -> bool {
    rank < SlotPriority::Invited as u8
}
