//! Restricted links, on which one end is not known to be a member (rules L-18 and M-46 to M-48).
//!
//! They carry only block sync and joining. An applicant opens one to its inviter, and so does a bot
//! that a peer has refused as a non-member, in order to learn whether it was removed. A member link
//! becomes one when a block removes either end.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::Node;
use super::machines::MachineId;
use super::start::StartContext;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::protocol::link::{
    CloseCode, CloseReason, HandshakeConfig, Link, LinkKind, PeerError, PeerParams,
};
use crate::protocol::link_table::{DialState, DialTarget, LinkEntry, LinkPurpose, RestrictedLink};
use crate::protocol::membership::SlotPriority;
use crate::protocol::overlay::{Contact, MAX_CONTACTS, Origin, OverlayMessage};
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

/// Restores the members that an applicant dials if its inviter is unreachable. A corrupted item is
/// treated as missing.
pub(super) fn restore_fallbacks(start: &mut StartContext<'_>) -> VecDeque<Contact> {
    let item = start.stored.take(FALLBACKS_KEY).pop();
    let body =
        item.and_then(|(key, value)| storage::decode_item(&start.identity.id(), &key, &value).ok());
    match body.map(|body| OverlayMessage::decode(&body)) {
        Some(Ok(OverlayMessage::Contacts(contacts))) => contacts.into(),
        _ => VecDeque::new(),
    }
}

impl Node {
    /// Starts to keep a restricted link with `peer`, which has these `addresses`.
    pub(super) fn connect_restricted(&mut self, now: Instant, peer: BotId, addresses: Vec<String>) {
        let addresses: AddressList = addresses.into_iter().collect();
        if addresses.is_empty() {
            return;
        }
        let linked = self
            .links
            .iter()
            .filter(|(_, entry)| entry.purpose == LinkPurpose::General)
            .find(|(_, entry)| entry.is_open() && entry.peer() == Some(peer));
        let state = linked.map_or(DialState::Waiting(now), |(id, _)| DialState::Linked(id));
        self.links
            .targets
            .insert(peer, DialTarget::new(addresses, state));
        self.restricted_target = Some(peer);
        self.dial_targets(now);
    }

    /// Closes the link that [`Node::connect_restricted`] keeps. If both ends are members by now,
    /// the peer is redialled as a member.
    pub(super) fn release_restricted(&mut self, now: Instant) {
        let Some(peer) = self.restricted_target.take() else {
            return;
        };
        if !self.members.contains(&peer) {
            self.links.targets.remove(&peer);
        }
        let fallbacks = core::mem::take(&mut self.fallbacks);
        if !fallbacks.is_empty() {
            self.persist(Bytes::from_static(FALLBACKS_KEY), Bytes::new());
        }
        for contact in fallbacks {
            self.add_contact(now, contact, Origin::SecondHand);
        }
        for id in self
            .links
            .ids_where(|entry| entry.restricted.is_some() && entry.dialled == Some(peer))
        {
            self.close_restricted(now, id);
        }
    }

    /// Sends the addresses of some other members on an inbound restricted link, if the peer is an
    /// applicant or a member (M-54).
    pub(super) fn send_fallbacks(&mut self, now: Instant, id: LinkId) {
        let is_expected = |entry: &&LinkEntry| {
            entry
                .restricted
                .as_ref()
                .is_some_and(|link| link.priority >= SlotPriority::Learner as u8)
        };
        let Some(peer) = self
            .links
            .get(id)
            .filter(is_expected)
            .and_then(LinkEntry::peer)
        else {
            return;
        };
        let others = self
            .present_members()
            .into_iter()
            .filter(|member| ![self.id(), peer].contains(member));
        let contacts: Vec<Contact> = others
            .filter_map(|member| self.contact(&member))
            .take(MAX_CONTACTS)
            .collect();
        if !contacts.is_empty() {
            self.send_encoded(now, id, |out| {
                OverlayMessage::Contacts(contacts).encode(out)
            });
        }
    }

    /// Handles an overlay message on the outbound restricted link with `peer`. An applicant stores
    /// the contacts that its inviter sends, and any other bot ignores them (M-54).
    pub(super) fn handle_fallbacks(
        &mut self,
        peer: Option<BotId>,
        bytes: &Bytes,
    ) -> Result<(), PeerError> {
        let Ok(OverlayMessage::Contacts(mut contacts)) = OverlayMessage::decode(bytes) else {
            return Err(PeerError::BadMessage);
        };
        if self.join_state().is_none() || !peer.is_some_and(|peer| self.is_restricted_target(&peer))
        {
            return Ok(());
        }
        contacts.retain(|contact| {
            contact.id != self.id() && BotId::from_bytes(*contact.id.as_bytes()).is_ok()
        });
        if !contacts.is_empty() && self.fallbacks != contacts {
            self.fallbacks = contacts.clone().into();
            let mut body = BytesMut::new();
            OverlayMessage::Contacts(contacts).encode(&mut body);
            let value = storage::encode_item(&self.id(), FALLBACKS_KEY, &body);
            self.persist(Bytes::from_static(FALLBACKS_KEY), value);
        }
        Ok(())
    }

    /// Dials the next of an applicant's fallback members, unless it has a link with one (M-54).
    fn dial_fallback(&mut self, now: Instant) {
        let is_linked = self
            .links
            .iter()
            .any(|(_, entry)| entry.peer().is_some_and(|peer| self.is_fallback(&peer)));
        let Some(&Contact { id: peer, .. }) = self.fallbacks.front().filter(|_| !is_linked) else {
            return;
        };
        self.fallbacks.rotate_left(1);
        if self.has_address(&peer) {
            self.start_dial(now, peer);
        }
    }

    fn is_fallback(&self, peer: &BotId) -> bool {
        self.restricted_target.is_some() && self.fallbacks.iter().any(|contact| contact.id == *peer)
    }

    /// Closes a restricted link that has served its purpose, and redials a member without delay.
    pub(super) fn close_restricted(&mut self, now: Instant, id: LinkId) {
        let peer = self.links.get(id).and_then(LinkEntry::peer);
        let Some(member) = peer.filter(|peer| self.members.contains(peer)) else {
            return self.close_link(now, id, CloseCode::UnknownMember);
        };
        self.close_link(now, id, CloseCode::Replaced);
        if let Some(DialTarget {
            state: DialState::Waiting(at),
            ..
        }) = self.links.targets.get_mut(&member)
        {
            *at = now;
            self.dial_targets(now);
        }
    }

    /// Turns an open member link into a restricted one, which is closed after a few seconds (M-48).
    ///
    /// For all other state machines, the link is gone at once.
    pub(super) fn demote_link(&mut self, now: Instant, id: LinkId) {
        let clocks = self.clocks(now);
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        debug!(link = ?id, peer = ?entry.peer(), "restricting the link of a non-member");
        entry.restricted = Some(RestrictedLink::demoted(now));
        for &machine in MachineId::ALL
            .iter()
            .filter(|machine| **machine != MachineId::Membership)
        {
            if let Some(machine) = self.machines.get(machine) {
                machine.handle_link_down(clocks, id);
            }
        }
        if let Some(membership) = &mut self.machines.membership {
            membership.restrict_link(clocks, id);
        }
        self.update_free_slots(now);
    }

    /// Returns whether this bot dials `peer` as a member or asks for a restricted link.
    pub(super) fn outbound_link_kind(&self, peer: &BotId) -> LinkKind {
        if self.is_restricted_target(peer)
            || self.is_fallback(peer)
            || self.rejected_by.contains(peer)
        {
            LinkKind::Restricted
        } else {
            LinkKind::Member
        }
    }

    pub(super) fn is_restricted_target(&self, peer: &BotId) -> bool {
        self.restricted_target == Some(*peer)
    }

    /// Returns the handshake configuration for an outbound link with `peer`. An applicant includes
    /// the hash of its invitation token as a credential, and a consensus link its slot (M-58.2).
    pub(super) fn handshake_config_for(
        &self,
        kind: LinkKind,
        purpose: LinkPurpose,
        peer: &BotId,
    ) -> Arc<HandshakeConfig> {
        let credentials = match (purpose, &self.machines.membership) {
            (LinkPurpose::Consensus(slot), _) => Bytes::copy_from_slice(&[slot]),
            (_, Some(membership)) if kind == LinkKind::Restricted => {
                membership.credentials_for(peer)
            }
            _ => return self.handshake_config.clone(),
        };
        let params = PeerParams {
            credentials,
            ..self.handshake_config.params().clone()
        };
        let config = self.handshake_config.with_params(params);
        Arc::new(config.expect("a token hash or a slot fits the credentials"))
    }

    /// Finds a slot for the inbound restricted link `id`, by closing another such link if necessary
    /// (M-57). `credentials` are those of the peer's handshake. Returns `false` if there is no
    /// slot.
    pub(super) fn claim_restricted_slot(
        &mut self,
        now: Instant,
        id: LinkId,
        peer: BotId,
        credentials: &[u8],
        priority: SlotPriority,
    ) -> bool {
        let is_slot = |entry: &LinkEntry| {
            entry.dialled.is_none()
                && entry.is_open()
                && entry
                    .restricted
                    .as_ref()
                    .is_some_and(|link| !link.is_demoted)
        };
        // An invitation has one slot, however many keys its holder creates.
        let has_same_claim = |entry: &LinkEntry| {
            let proof = entry.link().and_then(Link::peer);
            let has_same_token = priority == SlotPriority::Invited
                && proof.is_some_and(|proof| proof.params.credentials == credentials);
            has_same_token || entry.peer() == Some(peer)
        };
        for old in self
            .links
            .ids_where(|entry| is_slot(entry) && has_same_claim(entry))
        {
            self.close_link(now, old, CloseCode::Replaced);
        }
        let slots = self.links.iter().filter(|(_, entry)| is_slot(entry));
        let is_shared = |rank: u8| rank < SlotPriority::Invited as u8;
        let slots: Vec<_> = slots
            .filter_map(|(id, entry)| {
                Some((entry.restricted.as_ref()?.priority, entry.opened_at?, id))
            })
            .filter(|(rank, ..)| is_shared(*rank))
            .collect();
        let rank = priority as u8;
        if is_shared(rank) && slots.len() >= self.limits.max_restricted_links {
            let must_yield = |&(other, opened_at, _): &(u8, Instant, LinkId)| {
                other < rank || (other == rank && now.since(opened_at) >= SLOT_GRACE)
            };
            let Some((.., evicted)) = slots.into_iter().min().filter(must_yield) else {
                return false;
            };
            self.close_link(now, evicted, CloseCode::LowerPriority);
        }
        if let Some(link) = self
            .links
            .touch(id)
            .and_then(|entry| entry.restricted.as_mut())
        {
            link.priority = rank;
        }
        true
    }

    /// Decides how to dial the peer of a closed link next time, in a community with a ledger.
    pub(super) fn plan_restricted_redial(
        &mut self,
        now: Instant,
        peer: BotId,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        // M-47: a bot that was removed while it was offline cannot open a member link to learn of
        // it. Neither can a new member that the peer has not heard of yet.
        let is_refused = matches!(
            reason,
            CloseReason::Peer {
                code: CloseCode::UnknownMember,
                ..
            }
        );
        if is_refused && entry.restricted.is_none() && self.members.contains(&peer) {
            self.rejected_by.insert(peer);
        } else {
            self.rejected_by.remove(&peer);
        }
        if !self.is_restricted_target(&peer) || entry.dialled.is_none() {
            return;
        }
        let Some(target) = self.links.targets.get_mut(&peer) else {
            return;
        };
        if entry.opened_at.is_none() {
            self.dial_fallback(now);
        } else if let DialState::Waiting(at) = &mut target.state {
            // Restricted links have a limited lifetime and volume, so this is not a failure.
            target.failures = 0;
            *at = now + REDIAL_DELAY;
        }
    }
}
