//! Neighbours in the node: whom this bot dials by itself, and whom it lets go.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Machine, OpenLink, Start};
use crate::heads::{Freshness, Seen};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::link::{Code, Fault};
use crate::neighbours::{Contact, MAX_ADDRESS, NeighbourAction, NeighbourMessage, Neighbours, Parting};
use crate::node::Node;
use crate::node::config::Config;
use crate::node::interface::{Action, Input};
use crate::time::{Instant, Now};
use crate::wire::MessageKind;

/// What a message costs its sender, in posts: some hundred a second are far more than an honest neighbour has to say.
const POSTS_A_MESSAGE: usize = 20;

pub(super) fn begin(config: &mut Config, start: &mut Start<'_>) -> Option<Box<Neighbours>> {
    let (own, wanted) = (start.identity.id(), config.neighbours.take()?);
    let neighbours = Neighbours::new(own, wanted, start.seed("neighbours"), start.now.instant);
    let mut neighbours = neighbours.signing(start.identity, config.community, start.crypto.rest.clone());
    neighbours.outdo_past(start.now.wall);
    start.records.take(b"neighbours/").iter().for_each(|(key, value)| neighbours.restore(key, value));
    Some(Box::new(neighbours))
}

pub(super) const MACHINE: Machine = Machine {
    link_up: |machines, now, link| {
        let &OpenLink { id, peer, is_own, is_fixed, .. } = link;
        machines.neighbours.iter_mut().for_each(|it| it.handle_link_up(now.instant, id, peer, is_own, is_fixed));
    },
    link_down: |machines, now, link| {
        machines.neighbours.iter_mut().for_each(|neighbours| neighbours.handle_link_down(now.instant, link));
    },
    hear,
    wake_at: |machines, _| Some(machines.neighbours.as_ref()?.wake_at()),
    tick: |node, now| node.machines.neighbours.iter_mut().for_each(|it| it.handle_tick(now.instant)),
    act,
    ..Machine::new(&[MessageKind::Neighbour])
};

fn hear(node: &mut Node, now: Now, link: LinkId, _: MessageKind, bytes: &Bytes) -> Result<usize, Fault> {
    let message = NeighbourMessage::decode(bytes).map_err(|_| Fault::BadMessage)?;
    // A bot that dials only whom it is told to has no use for it.
    if let Some(neighbours) = &mut node.machines.neighbours {
        if !neighbours.is_genuine(&message) {
            return Err(Fault::BadSignature);
        }
        neighbours.handle_message(now.instant, link, message);
    }
    Ok(POSTS_A_MESSAGE)
}

fn act(node: &mut Node, now: Instant) -> bool {
    let Some(action) = node.machines.neighbours.as_mut().and_then(|neighbours| neighbours.poll()) else { return false };
    match action {
        NeighbourAction::Dial { peer, address } => node.dial_once(now, peer, address),
        NeighbourAction::DialSilent { turn } => node.dial_silent(now, turn),
        NeighbourAction::Close { link, why: Parting::Unreliable } => {
            node.close_entry(now, link, Fault::Unreliable.into(), true);
        }
        NeighbourAction::Close { link, why } => {
            node.close_link(now, link, if why == Parting::Full { Code::Full } else { Code::OtherBranch });
        }
        NeighbourAction::Send { link, message } => node.send_encoded(now, link, |out| message.encode(out)),
        NeighbourAction::SetEager { link, is_eager } => node.machines.live.set_eager(now, link, is_eager),
        NeighbourAction::Persist { key, value } => drop(node.persist(key, value)),
    }
    true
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
            let contact = Contact { id: peer, address, free: 1 };
            self.machines.neighbours.iter_mut().for_each(|neighbours| neighbours.learn(now, contact.clone()));
        }
        self.settle(now);
    }

    /// Opens a link, and does not try again when that fails: the machine knows whom to ask next.
    fn dial_once(&mut self, now: Instant, peer: BotId, address: String) {
        let is_needless = self.links.targets.contains_key(&peer)
            || self.links.penalties.rest(now, &peer).is_some()
            || !self.members.contains(&peer)
            || self.links.iter().any(|(_, entry)| entry.applicant.is_none() && entry.peer() == Some(peer));
        if is_needless {
            return self.machines.neighbours.iter_mut().for_each(|neighbours| neighbours.handle_dial_failed(now, peer));
        }
        let link = self.links.dial(now, peer, &self.limits, &mut self.random);
        self.outbox.push(Action::Dial { link, peer, address, is_hearsay: true });
    }

    fn dial_silent(&mut self, now: Instant, turn: usize) {
        let is_silent = |seen: &Seen| seen.freshness() == Freshness::Silent;
        let silent: Vec<BotId> = self.machines.heads.iter().filter(is_silent).map(|seen| seen.head.origin()).collect();
        let Some(member) = silent.get(turn % silent.len().max(1)) else { return };
        if let Some(Contact { id, address, .. }) = self.contact(member) {
            self.dial_once(now, id, address);
        }
    }
}
