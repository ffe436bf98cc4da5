//! Chooses the addresses at which a peer is dialled, and learns from the result (rule N-9).

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{LinkContext, LinkEnd, Links};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::node::DialAddress;
use crate::protocol::link::{CloseCode, CloseReason};
use crate::protocol::link_table::{LinkEntry, LinkPurpose};
use crate::protocol::overlay::{Contact, Origin};
use crate::time::Instant;
use crate::util::address_list::AddressList;

/// Time by which a redial follows the expected end of the peer's liveness probe (N-9.6).
const PROBE_MARGIN: Duration = Duration::from_millis(500);

/// What earlier dials have shown about the current addresses of one peer.
#[derive(Default)]
pub(super) struct DialHistory {
    /// The addresses for which the host has no transport.
    unsupported: Vec<String>,
    /// The addresses that accepted a connection, and then failed the handshake.
    suspects: Vec<String>,
    /// When the peer will have dropped the dead link because of which it refuses a new one.
    probe_ends_at: Option<Instant>,
}

impl Links {
    /// Returns `true` if this bot knows an address of `peer` that its host may be able to dial.
    pub(super) fn has_address(&self, cx: &LinkContext<'_>, peer: &BotId) -> bool {
        let known = self.known_addresses(cx, peer);
        known
            .iter()
            .any(|one| self.is_supported(peer, &one.address))
    }

    /// Returns `false` if the host has reported that it cannot dial this address of `peer`.
    fn is_supported(&self, peer: &BotId, address: &str) -> bool {
        let history = self.dial_history.get(peer);
        history.is_none_or(|history| history.unsupported.iter().all(|other| other != address))
    }

    /// Returns `true` unless the host has reported that it can dial no address of `contact`.
    fn is_diallable(&self, contact: &Contact) -> bool {
        let mut addresses = contact.addresses.iter();
        addresses.any(|address| self.is_supported(&contact.id, address))
    }

    /// Returns the addresses of `peer` that the owner has given and those that the peer has
    /// advertised. Returns second-hand addresses only if there are neither (N-9.1).
    pub(super) fn known_addresses(&self, cx: &LinkContext<'_>, peer: &BotId) -> Vec<DialAddress> {
        let target = self.table.targets.get(peer).map(|target| &target.addresses);
        let given: AddressList = (target.into_iter().flat_map(AddressList::iter))
            .chain(cx.settings.addresses_of(peer))
            .collect();
        let signed = (cx.machines.contact(peer).map(|contact| contact.addresses))
            .or_else(|| self.voter_addresses.get(peer).cloned());
        let other = match cx.machines.overlay.addresses_of(peer) {
            Some((addresses, Origin::Member)) => Some(addresses),
            _ if signed.is_some() || !given.is_empty() => None,
            Some((addresses, _)) => Some(addresses),
            None => self.restricted.fallback_addresses(peer),
        };
        let untrusted: AddressList = (signed.iter().chain(other))
            .flat_map(AddressList::iter)
            .filter(|address| !given.iter().any(|other| other == *address))
            .collect();
        [(given, false), (untrusted, true)]
            .iter()
            .flat_map(|(addresses, is_untrusted)| {
                addresses.iter().map(|address| DialAddress {
                    address: address.into(),
                    is_untrusted: *is_untrusted,
                })
            })
            .collect()
    }

    /// Returns the addresses for the dial of `link` to `peer`, and records them in the link table.
    pub(super) fn choose_addresses(
        &mut self,
        cx: &LinkContext<'_>,
        link: LinkId,
        peer: &BotId,
    ) -> Vec<DialAddress> {
        let mut addresses = self.known_addresses(cx, peer);
        if let Some(history) = self.dial_history.get_mut(peer) {
            // Forgetting the addresses that have changed bounds the history.
            let is_known = |address: &String| addresses.iter().any(|one| one.address == *address);
            history.unsupported.retain(is_known);
            history.suspects.retain(is_known);
            // The dial of a target proceeds in any case, so that the owner learns of the cause.
            omit_unless_all(&mut addresses, &history.unsupported);
            // N-9.3: a quick answer at a wrong address must not win every race.
            if !omit_unless_all(&mut addresses, &history.suspects) {
                history.suspects.clear();
            }
        }
        if let Some(entry) = self.table.get_mut(link) {
            entry.addresses = addresses.iter().map(|one| one.address.clone()).collect();
        }
        addresses
    }

    /// Passes `contact` to the overlay's address book, unless the host cannot dial it.
    pub(super) fn add_contact(&self, cx: &mut LinkContext<'_>, contact: Contact, origin: Origin) {
        if self.is_diallable(&contact) {
            cx.machines
                .overlay
                .add_contact(cx.now.instant, contact, origin);
        }
    }

    /// Handles a member's new bot info: stores its addresses, and ends the backoff if they differ
    /// from those that have failed (N-9.5).
    pub(in crate::node) fn adopt_signed_addresses(
        &mut self,
        cx: &mut LinkContext<'_>,
        member: &BotId,
    ) {
        self.voter_addresses.store(cx, member);
        let Some(contact) = cx.machines.contact(member) else {
            return;
        };
        if let Some(target) = self.table.targets.get_mut(member)
            && target.signed_addresses != contact.addresses
        {
            target.signed_addresses = contact.addresses.clone();
            target.advance_dial(cx.now.instant);
        }
        self.add_contact(cx, contact, Origin::Member);
    }

    /// Passes the CONTACTS message from `link` to the overlay. Addresses that a member has signed
    /// take the place of what the sender says about them (N-9.2).
    pub(in crate::node) fn handle_contacts(
        &self,
        cx: &mut LinkContext<'_>,
        link: LinkId,
        contacts: Vec<Contact>,
    ) {
        let checked: Vec<_> = contacts
            .into_iter()
            .map(|contact| match cx.machines.contact(&contact.id) {
                Some(Contact { addresses, .. }) => (
                    Contact {
                        addresses,
                        ..contact
                    },
                    Origin::Member,
                ),
                None => (contact, Origin::SecondHand),
            })
            .filter(|(contact, _)| self.is_diallable(contact))
            .collect();
        cx.machines
            .overlay
            .handle_contacts(cx.now.instant, link, checked);
    }

    /// Ends a dial for whose addresses the host has no transport (N-9.4).
    pub(in crate::node) fn handle_unsupported(
        &mut self,
        cx: &mut LinkContext<'_>,
        link: LinkId,
        cause: String,
    ) {
        let Some(peer) = self.mark_unsupported(link) else {
            return self.handle_stream_end(cx, link, Some(cause));
        };
        self.replace_undiallable(cx, &peer);
        let end = LinkEnd {
            reason: CloseReason::Unreachable,
            detail: Some(cause),
            // In a community with several transports this is normal, unless the owner has asked.
            is_routine: !self.table.targets.contains_key(&peer),
        };
        self.remove(cx, link, end);
    }

    /// Returns the peer, or `None` if the link is not being dialled, or is one of M-59.
    fn mark_unsupported(&mut self, link: LinkId) -> Option<BotId> {
        let entry = self
            .table
            .get(link)
            .filter(|entry| entry.link().is_none() && entry.purpose == LinkPurpose::General)?;
        let peer = entry.dialled?;
        debug!(%peer, "no transport for the addresses of peer");
        let history = self.dial_history.entry(peer).or_default();
        history
            .unsupported
            .retain(|old| !entry.addresses.contains(old));
        history.unsupported.extend_from_slice(&entry.addresses);
        Some(peer)
    }

    /// Gives the entry of `peer` in the address book to another member, if the host can dial no
    /// address of `peer` (N-9.4).
    fn replace_undiallable(&self, cx: &mut LinkContext<'_>, peer: &BotId) {
        if self.has_address(cx, peer) {
            return;
        }
        cx.machines.overlay.remove_contact(peer);
        let (machines, members) = (&*cx.machines, cx.machines.members());
        // Starting after `peer` makes different bots choose different members.
        let next = (members.range(peer..).chain(members.range(..peer)))
            .filter(|member| {
                **member != machines.local_id() && !machines.overlay.has_contact(member)
            })
            .find_map(|member| {
                machines
                    .contact(member)
                    .filter(|contact| self.is_diallable(contact))
            });
        if let Some(contact) = next {
            self.add_contact(cx, contact, Origin::Member);
        }
    }

    /// Updates the dial history with a link that has ended for `reason`.
    pub(super) fn note_dial_result(
        &mut self,
        cx: &mut LinkContext<'_>,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        let Some(peer) = entry.peer() else {
            return;
        };
        let history = self.dial_history.get_mut(&peer);
        match (reason, history) {
            (_, Some(history)) if entry.opened_at.is_some() => history.probe_ends_at = None,
            _ if entry.opened_at.is_some() || entry.dialled.is_none() => {}
            (
                CloseReason::Peer {
                    code: CloseCode::AlreadyConnected,
                    ..
                },
                _,
            ) => self.redial_after_probe(cx, peer),
            // N-9.3: the other addresses are no better, so the next dial includes all.
            (CloseReason::Unreachable, Some(history)) => history.suspects.clear(),
            (CloseReason::Unreachable | CloseReason::Local(_) | CloseReason::Peer { .. }, _) => {}
            (_, _) => {
                let history = self.dial_history.entry(peer).or_default();
                history.suspects.extend(entry.address().map(Into::into));
            }
        }
    }

    /// Keeps the backoff from delaying a redial beyond the liveness probe that `peer` has started
    /// by refusing a duplicate link (N-9.6).
    fn redial_after_probe(&mut self, cx: &mut LinkContext<'_>, peer: BotId) {
        let (now, timeout) = (
            cx.now.instant,
            self.limits.link_timeouts.keepalive.probe_timeout,
        );
        let history = self.dial_history.entry(peer).or_default();
        let at = *history
            .probe_ends_at
            .get_or_insert(now + timeout + PROBE_MARGIN);
        if at <= now {
            return;
        }
        match self.table.targets.get_mut(&peer) {
            Some(target) => target.advance_dial(at),
            None => cx.machines.overlay.advance_dial(now, &peer, at),
        }
    }
}

/// Removes those of `addresses` that are in `omitted`. If none would remain, removes nothing and
/// returns `false`.
fn omit_unless_all(addresses: &mut Vec<DialAddress>, omitted: &[String]) -> bool {
    let is_kept = |one: &DialAddress| !omitted.contains(&one.address);
    let has_rest = addresses.iter().any(is_kept);
    if has_rest {
        addresses.retain(is_kept);
    }
    has_rest
}
