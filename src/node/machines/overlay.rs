//! Neighbours in the node: whom this bot dials by itself, and whom it lets go.

use alloc::boxed::Box;
use alloc::string::String;

use crate::identity::BotId;
use crate::node::start::StartContext;
use crate::node::{Action, Config, Input, Node};
use crate::protocol::overlay::{Contact, MAX_ADDRESS_LEN, Overlay};
use crate::time::Instant;

pub(super) fn init(config: &mut Config, start: &mut StartContext<'_>) -> Option<Box<Overlay>> {
    let (own_id, wanted) = (start.identity.id(), config.overlay.take()?);
    let overlay = Overlay::new(own_id, wanted, start.seed("neighbours"), start.now.instant);
    let mut overlay =
        overlay.with_signing(start.identity, config.community, start.crypto.other.clone());
    overlay.init_heartbeat_counter(start.now.wall);
    start
        .stored
        .take(b"overlay/")
        .iter()
        .for_each(|(key, value)| overlay.restore(key, value));
    Some(Box::new(overlay))
}

impl Node {
    /// Whom this bot is linked with and why, to be read; nothing in a bot that dials only whom it
    /// is told to.
    #[must_use]
    pub fn overlay(&self) -> Option<&Overlay> {
        self.machines.overlay.as_deref()
    }

    /// Tells where a member takes links: a bot that [finds its neighbours
    /// itself](crate::Config::with_overlay) needs one address to begin with. Others have no use for
    /// it, and whoever is no member is passed over: a newcomer is told again once it is one.
    pub fn add_peer_address(&mut self, now: Instant, peer: BotId, address: impl Into<String>) {
        let address = address.into();
        let now = self.begin_input(now, |_| Input::AddPeerAddress(peer, address.clone()));
        if (1..=MAX_ADDRESS_LEN).contains(&address.len()) {
            let contact = Contact {
                id: peer,
                address,
                free_slots: 1,
            };
            self.machines
                .overlay
                .iter_mut()
                .for_each(|overlay| overlay.add_contact(now, contact.clone()));
        }
        self.settle(now);
    }

    /// Opens a link, and does not try again when that fails: the machine knows whom to ask next.
    pub(in crate::node) fn dial_once(&mut self, now: Instant, peer: BotId, address: String) {
        let is_needless = self.links.targets.contains_key(&peer)
            || self.links.penalties.remaining(now, &peer).is_some()
            || !self.members.contains(&peer)
            || self
                .links
                .iter()
                .any(|(_, entry)| entry.applicant.is_none() && entry.peer() == Some(peer));
        if is_needless {
            return self
                .machines
                .overlay
                .iter_mut()
                .for_each(|overlay| overlay.handle_dial_failed(now, peer));
        }
        let link = self.links.dial(now, peer, &self.limits, &mut self.random);
        self.outbox.push(Action::Dial {
            link,
            peer,
            address,
            untrusted_address: true,
        });
    }
}
