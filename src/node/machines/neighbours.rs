//! Neighbours in the node: whom this bot dials by itself, and whom it lets go.

use alloc::boxed::Box;
use alloc::string::String;

use crate::identity::BotId;
use crate::node::start::Start;
use crate::node::{Action, Config, Input, Node};
use crate::protocol::neighbours::{Contact, MAX_ADDRESS, Neighbours};
use crate::time::Instant;

pub(super) fn begin(config: &mut Config, start: &mut Start<'_>) -> Option<Box<Neighbours>> {
    let (own, wanted) = (start.identity.id(), config.neighbours.take()?);
    let neighbours = Neighbours::new(own, wanted, start.seed("neighbours"), start.now.instant);
    let mut neighbours =
        neighbours.signing(start.identity, config.community, start.crypto.rest.clone());
    neighbours.outdo_past(start.now.wall);
    start
        .records
        .take(b"neighbours/")
        .iter()
        .for_each(|(key, value)| neighbours.restore(key, value));
    Some(Box::new(neighbours))
}

impl Node {
    /// Whom this bot is linked with and why, to be read; nothing in a bot that dials only whom it is told to.
    #[must_use]
    pub fn neighbours(&self) -> Option<&Neighbours> {
        self.machines.neighbours.as_deref()
    }

    /// Tells where a member takes links: a bot that [finds its neighbours itself](crate::Config::finding_neighbours) needs one address to begin
    /// with. Others have no use for it, and whoever is no member is passed over: a newcomer is told again once it is one.
    pub fn introduce(&mut self, now: Instant, peer: BotId, address: impl Into<String>) {
        let address = address.into();
        let now = self.enter(now, |_| Input::Introduce(peer, address.clone()));
        if (1..=MAX_ADDRESS).contains(&address.len()) {
            let contact = Contact {
                id: peer,
                address,
                free: 1,
            };
            self.machines
                .neighbours
                .iter_mut()
                .for_each(|neighbours| neighbours.learn(now, contact.clone()));
        }
        self.settle(now);
    }

    /// Opens a link, and does not try again when that fails: the machine knows whom to ask next.
    pub(super) fn dial_once(&mut self, now: Instant, peer: BotId, address: String) {
        let is_needless = self.links.targets.contains_key(&peer)
            || self.links.penalties.rest(now, &peer).is_some()
            || !self.members.contains(&peer)
            || self
                .links
                .iter()
                .any(|(_, entry)| entry.applicant.is_none() && entry.peer() == Some(peer));
        if is_needless {
            return self
                .machines
                .neighbours
                .iter_mut()
                .for_each(|neighbours| neighbours.handle_dial_failed(now, peer));
        }
        let link = self.links.dial(now, peer, &self.limits, &mut self.random);
        self.outbox.push(Action::Dial {
            link,
            peer,
            address,
            is_hearsay: true,
        });
    }
}
