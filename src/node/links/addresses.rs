//! Chooses the addresses at which a peer is dialled, and learns from the result (rule N-9).

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::{LinkContext, LinkEnd, Links};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::node::DialAddress;
use crate::protocol::link::CloseReason;
use crate::protocol::link_table::LinkEntry;
use crate::protocol::overlay::PoolId;
use crate::util::address_list::AddressList;

/// What earlier dials have shown about the current addresses of one peer.
#[derive(Default)]
pub(super) struct DialHistory {
    /// The addresses for which the host has no transport.
    unsupported: Vec<String>,
    /// The addresses that accepted a connection, and then failed the handshake.
    suspects: Vec<String>,
}

impl Links {
    /// Returns the pools in which the member `peer` can be drawn (N-1).
    pub(super) fn pools_of(&self, cx: &LinkContext<'_>, peer: &BotId) -> BTreeSet<PoolId> {
        let history = self.dial_history.get(peer);
        let unsupported = history.map_or(&[][..], |history| &history.unsupported);
        let mut pools: BTreeSet<_> = (self.known_addresses(cx, peer).iter())
            .filter(|one| !unsupported.contains(&one.address))
            .map(|one| PoolId::of_address(&one.address))
            .collect();

        // Voters also draw from a pool of voters, so that learners cannot separate them.
        let machines = &*cx.machines;
        if !pools.is_empty() && machines.may_vote(peer) && machines.may_vote(&machines.local_id()) {
            pools.insert(PoolId::Voters);
        }
        pools
    }

    /// Returns the addresses of `peer` that the owner has given, and those that the peer has signed
    /// (N-9.1).
    fn known_addresses(&self, cx: &LinkContext<'_>, peer: &BotId) -> Vec<DialAddress> {
        let given: AddressList = (self.restricted.given_addresses(peer))
            .chain(cx.settings.addresses_of(peer))
            .collect();

        // Addresses that other bots have supplied are untrusted, and come after the owner's.
        let signed = self.address_book.get(peer);
        let untrusted: AddressList = (signed.into_iter())
            .chain(self.restricted.fallback_addresses(peer))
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
            // Forget the addresses that the peer no longer has, so that the history stays bounded.
            let is_known = |address: &String| addresses.iter().any(|one| one.address == *address);
            history.unsupported.retain(is_known);
            history.suspects.retain(is_known);

            // A pinned peer is dialled even if the host supports none of its addresses, so that the
            // owner learns why there is no link.
            omit_unless_all(&mut addresses, &history.unsupported);

            // The host keeps the first stream that opens, so a wrong address that answers quickly
            // would win every time. Omit those that have failed a handshake, and start over if all
            // have (N-9.3).
            if !omit_unless_all(&mut addresses, &history.suspects) {
                history.suspects.clear();
            }
        }

        if let Some(entry) = self.table.get_mut(link) {
            entry.addresses = addresses.iter().map(|one| one.address.clone()).collect();
        }
        addresses
    }

    /// Stores the addresses in a member's new bot info, and ends its backoff if they have changed
    /// (N-9.5).
    pub(in crate::node) fn adopt_signed_addresses(
        &mut self,
        cx: &mut LinkContext<'_>,
        member: BotId,
    ) {
        if member != cx.machines.local_id() && self.address_book.adopt_signed(cx, member) {
            self.overlay.handle_new_addresses(cx.now.instant, member);
            self.update_candidate(cx, member);
        }
    }

    /// Returns `true` if the address book has an entry for `member`.
    #[cfg(feature = "sim")]
    pub(in crate::node) fn has_address_of(&self, member: &BotId) -> bool {
        self.address_book.get(member).is_some()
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
        self.update_candidate(cx, peer);
        let end = LinkEnd {
            reason: CloseReason::Unreachable,
            detail: Some(cause),
            // This is normal in a community with several transports. It is reported only if the
            // owner has asked for a link with this peer.
            is_routine: !self.overlay.is_requested(&peer),
        };
        self.remove(cx, link, end);
    }

    /// Records that the host supports none of the addresses of this dial. Returns the peer, or
    /// `None` if the link is not being dialled.
    fn mark_unsupported(&mut self, link: LinkId) -> Option<BotId> {
        let entry = self
            .table
            .get(link)
            .filter(|entry| entry.link().is_none())?;
        let peer = entry.dialled?;
        debug!(%peer, "no transport for the addresses of peer");
        let history = self.dial_history.entry(peer).or_default();
        history
            .unsupported
            .retain(|old| !entry.addresses.contains(old));
        history.unsupported.extend_from_slice(&entry.addresses);
        Some(peer)
    }

    /// Updates the dial history with a dial of `peer` that has failed for `reason`.
    pub(super) fn note_failed_dial(
        &mut self,
        peer: BotId,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        match reason {
            // The addresses that are not suspect have failed too, so the next dial includes the
            // suspects again (N-9.3).
            CloseReason::Unreachable => {
                if let Some(history) = self.dial_history.get_mut(&peer) {
                    history.suspects.clear();
                }
            }
            // This bot has given up, or the real peer has refused. The address is not at fault.
            CloseReason::Local(_) | CloseReason::Peer { .. } => {}
            // The stream has opened, but the handshake has failed: another host may have answered.
            _ => {
                let history = self.dial_history.entry(peer).or_default();
                history.suspects.extend(entry.address().map(Into::into));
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
