//! Chooses the addresses at which a peer is dialled, and learns from the result (rule N-9).

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::Node;
use super::io::{DialAddress, Input};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::protocol::link::{CloseCode, CloseReason};
use crate::protocol::link_table::{LinkEntry, LinkPath, LinkPurpose};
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

impl Node {
    /// Returns the addresses in a member's bot info and how many more links the member accepts, or
    /// `None` if it advertises no usable address.
    pub(super) fn contact(&self, member: &BotId) -> Option<Contact> {
        let heads = &self.machines.heads;
        let addresses: AddressList = heads.info(member)?.endpoints.iter().collect();
        (!addresses.is_empty()).then_some(Contact {
            id: *member,
            addresses,
            free_slots: heads.get(member)?.head.state().free_slots,
        })
    }

    /// Returns `true` if this bot knows an address of `peer` that its host may be able to dial.
    pub(super) fn has_address(&self, peer: &BotId) -> bool {
        let known = self.known_addresses(peer);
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
    pub(super) fn known_addresses(&self, peer: &BotId) -> Vec<DialAddress> {
        let target = self.links.targets.get(peer).map(|target| &target.addresses);
        let given: AddressList = (target.into_iter().flat_map(AddressList::iter))
            .chain(self.owner_addresses(peer))
            .collect();
        let signed = (self.contact(peer).map(|contact| contact.addresses))
            .or_else(|| self.voter_addresses.get(peer).cloned());
        let stored = self
            .overlay()
            .and_then(|overlay| overlay.addresses_of(peer));
        let fallback = self.fallbacks.iter().find(|contact| contact.id == *peer);
        let other = match stored {
            Some((addresses, Origin::Member)) => Some(addresses),
            _ if signed.is_some() || !given.is_empty() => None,
            Some((addresses, _)) => Some(addresses),
            None => fallback.map(|contact| &contact.addresses),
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
    pub(super) fn choose_addresses(&mut self, link: LinkId, peer: &BotId) -> Vec<DialAddress> {
        let mut addresses = self.known_addresses(peer);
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
        if let Some(entry) = self.links.get_mut(link) {
            entry.addresses = addresses.iter().map(|one| one.address.clone()).collect();
        }
        addresses
    }

    /// Passes `contact` to the overlay's address book, unless the host cannot dial it.
    pub(super) fn add_contact(&mut self, now: Instant, contact: Contact, origin: Origin) {
        if self.is_diallable(&contact)
            && let Some(overlay) = &mut self.machines.overlay
        {
            overlay.add_contact(now, contact, origin);
        }
    }

    /// Handles a member's new bot info: stores its addresses, and ends the backoff if they differ
    /// from those that have failed (N-9.5).
    pub(super) fn adopt_signed_addresses(&mut self, now: Instant, member: &BotId) {
        let Some(contact) = self.contact(member) else {
            return;
        };
        if let Some(target) = self.links.targets.get_mut(member)
            && target.signed_addresses != contact.addresses
        {
            target.signed_addresses = contact.addresses.clone();
            target.advance_dial(now);
        }
        self.add_contact(now, contact, Origin::Member);
    }

    /// Passes the CONTACTS message from `link` to the overlay. Addresses that a member has signed
    /// take the place of what the sender says about them (N-9.2).
    pub(super) fn handle_contacts(&mut self, now: Instant, link: LinkId, contacts: Vec<Contact>) {
        let checked: Vec<_> = contacts
            .into_iter()
            .map(|contact| match self.contact(&contact.id) {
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
        if let Some(overlay) = &mut self.machines.overlay {
            overlay.handle_contacts(now, link, checked);
        }
    }

    /// Records the path that the host reports for `link`.
    pub(super) fn handle_path(&mut self, now: Instant, link: LinkId, path: LinkPath) {
        self.begin_input(now, |_| Input::Path(link, path.clone()));
        if let Some(entry) = self.links.get_mut(link) {
            entry.path = Some(path.into());
        }
    }

    /// Notes that the host has no transport for any address in the dial of `link` (N-9.4). Returns
    /// the peer, or `None` if the link is not being dialled, or is one of M-59.
    pub(super) fn mark_unsupported(&mut self, link: LinkId) -> Option<BotId> {
        let entry = self
            .links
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
    pub(super) fn replace_undiallable(&mut self, now: Instant, peer: &BotId) {
        if self.has_address(peer) {
            return;
        }
        let Some(overlay) = &mut self.machines.overlay else {
            return;
        };
        overlay.remove_contact(peer);
        // Starting after `peer` makes different bots choose different members.
        let next = (self.members.range(peer..).chain(self.members.range(..peer)))
            .filter(|member| **member != self.id())
            .filter(|member| {
                self.overlay()
                    .is_some_and(|overlay| !overlay.has_contact(member))
            })
            .find_map(|member| {
                self.contact(member)
                    .filter(|contact| self.is_diallable(contact))
            });
        if let Some(contact) = next {
            self.add_contact(now, contact, Origin::Member);
        }
    }

    /// Updates the dial history with a link that has ended for `reason`.
    pub(super) fn note_dial_result(
        &mut self,
        now: Instant,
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
            ) => {
                self.redial_after_probe(now, peer);
            }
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
    fn redial_after_probe(&mut self, now: Instant, peer: BotId) {
        let timeout = self.limits.link_timeouts.keepalive.probe_timeout;
        let history = self.dial_history.entry(peer).or_default();
        let at = *history
            .probe_ends_at
            .get_or_insert(now + timeout + PROBE_MARGIN);
        if at <= now {
            return;
        }
        if let Some(target) = self.links.targets.get_mut(&peer) {
            target.advance_dial(at);
        } else if let Some(overlay) = &mut self.machines.overlay {
            overlay.advance_dial(now, &peer, at);
        }
    }

    /// Probes all open links, because an address of this bot has disappeared (N-9.6).
    pub(super) fn probe_links(&mut self, now: Instant) {
        for id in self.links.ids_where(LinkEntry::is_open) {
            if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
                link.probe(now);
            }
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
