//! The `Node` methods for the overlay (automatic neighbour selection), and the code that opens the
//! connections which the overlay requests.

use alloc::boxed::Box;
use alloc::string::String;

use crate::identity::BotId;
use crate::macros::trace;
use crate::node::start::StartContext;
use crate::node::{Config, Input, Node};
use crate::protocol::overlay::{Contact, Origin, Overlay};
use crate::time::Instant;
use crate::util::address_list::AddressList;

/// Creates the overlay and restores its address book. Returns `None` if the overlay is disabled.
pub(super) fn init(config: &mut Config, start: &mut StartContext<'_>) -> Option<Box<Overlay>> {
    let (own_id, settings) = (start.identity.id(), config.overlay.take()?);
    let has_address = settings.address.is_some();
    let overlay = Overlay::new(
        own_id,
        settings,
        start.seed("neighbours"),
        start.now.instant,
    );
    let mut overlay = overlay.with_signing(start.identity, config.community, start.crypto.clone());
    if !has_address {
        overlay.set_addresses(config.info.endpoints.iter().collect());
    }
    overlay.init_heartbeat_counter(start.now.wall);
    for (key, value) in start.stored.take(b"overlay/") {
        overlay.restore(&key, &value);
    }
    Some(Box::new(overlay))
}

impl Node {
    /// Returns read access to this bot's neighbours and their roles, or `None` if the overlay is
    /// disabled.
    #[must_use]
    #[doc(hidden)]
    pub fn overlay(&self) -> Option<&Overlay> {
        self.machines.overlay.as_deref()
    }

    /// Adds a member's address to those from the owner, and to the overlay's address book.
    ///
    /// The [overlay](crate::Config::with_overlay) needs one address to bootstrap from, and learns
    /// further ones from its peers. The call is ignored if the overlay is disabled, if `address` is
    /// invalid, or if `peer` is not a member. An applicant should therefore repeat
    /// it after its admission.
    #[doc(hidden)]
    pub fn add_peer_address(&mut self, now: Instant, peer: BotId, address: impl Into<String>) {
        let address = address.into();
        let now = self.begin_input(now, |_| Input::AddPeerAddress(peer, address.clone()));
        if AddressList::is_valid_address(&address) && self.members.contains(&peer) {
            let contact = Contact {
                id: peer,
                addresses: address.as_str().into(),
                free_slots: 1,
            };
            self.add_owner_address(peer, address);
            self.add_contact(now, contact, Origin::Owner);
        }
        self.settle(now);
    }

    /// Returns `false` if `peer` is a dial target, penalised, not a member or already linked, or if
    /// it has no address that the host can dial.
    pub(in crate::node) fn may_dial(&self, now: Instant, peer: BotId) -> bool {
        !self.links.targets.contains_key(&peer)
            && self.links.penalties.remaining(now, &peer).is_none()
            && self.members.contains(&peer)
            && !self
                .links
                .iter()
                .any(|(_, entry)| entry.is_member_link() && entry.peer() == Some(peer))
            && self.has_address(&peer)
    }

    /// Makes one attempt to connect to a peer that the overlay has selected, without retrying on
    /// failure.
    ///
    /// The dial is reported as failed at once unless [`Node::may_dial`] allows it.
    pub(in crate::node) fn dial_once(&mut self, now: Instant, peer: BotId) {
        if !self.may_dial(now, peer) {
            trace!(%peer, "skipping overlay dial");
            if let Some(overlay) = &mut self.machines.overlay {
                overlay.handle_dial_failed(now, peer);
            }
            return;
        }
        self.start_dial(now, peer);
    }
}
