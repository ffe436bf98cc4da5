//! HEADs in the node: this bot's own status reports, and those of others.

use alloc::boxed::Box;

use bytes::Bytes;

use super::ledger::POSTS_A_SEARCH;
use super::{Machine, Machines, Start};
use crate::commands::CommandName;
use crate::data::replica::SyncState;
use crate::heads::{Card, CardError, HeadAction, HeadEvent, HeadMessage, Heads};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::link::{Capabilities, Fault};
use crate::neighbours::{Contact, MAX_ADDRESS};
use crate::node::Node;
use crate::node::config::Config;
use crate::node::interface::{Event, Input};
use crate::time::{Instant, Now};
use crate::wire::MessageKind;

/// HEADs in a message that cost as much as one post each: a signature to check.
const BYTES_A_HEAD: usize = 140;

pub(super) fn begin(config: &Config, start: &mut Start<'_>) -> Box<Heads> {
    // A damaged one is as good as none.
    let records = start.records.take(Heads::RECORD);
    let (crypto, record) = (start.crypto.rest.clone(), records.first().map(|(_, value)| value));
    Box::new(Heads::new(crypto, start.identity, config.community, start.seed("heads"), start.now, record))
}

pub(super) const MACHINE: Machine = Machine {
    link_up: |machines, now, link| machines.heads.handle_link_up(now, link.id, link.peer, link.is_own),
    link_down: |machines, now, link| machines.heads.handle_link_down(now, link),
    hear,
    next_message: |machines, _, link, out| {
        machines.heads.next_message(link).inspect(|message| message.encode(out)).is_some()
    },
    wake_at: |machines, _| machines.heads.wake_at(),
    tick: |node, now| {
        node.tell_data(now.instant);
        node.machines.heads.handle_tick(now);
    },
    persisted: |machines, now, write| machines.heads.persisted(now, write),
    act,
    ..Machine::new(&[MessageKind::Head])
};

fn hear(node: &mut Node, now: Now, link: LinkId, _: MessageKind, bytes: &Bytes) -> Result<usize, Fault> {
    let message = HeadMessage::decode(bytes).map_err(|_| Fault::BadMessage)?;
    let more = match &message {
        HeadMessage::Compare { .. } | HeadMessage::Parts { .. } | HeadMessage::Have { .. } => POSTS_A_SEARCH,
        HeadMessage::Ask(names) => names.len(),
        HeadMessage::AskCards(cards) => 2 * cards.len(),
        _ => 0,
    };
    node.machines.heads.handle_message(now, link, message).map_err(|_| Fault::BadSignature)?;
    Ok(bytes.len() / BYTES_A_HEAD + more)
}

fn act(node: &mut Node, now: Instant) -> bool {
    let Some(action) = node.machines.heads.poll() else { return false };
    match action {
        HeadAction::HasMessages(link) => drop(node.work.links.insert(link)),
        HeadAction::Differs(link) => {
            node.machines.neighbours.iter_mut().for_each(|neighbours| neighbours.handle_compared(now, link, true));
        }
        HeadAction::Persist { write, key, value } => node.write(MessageKind::Head, write, key, value),
        HeadAction::Notify(event) => {
            match &event {
                HeadEvent::Card { member } => node.read_card(now, member),
                HeadEvent::OldRecords { .. } => node.machines.live.forget_past(now),
                _ => {}
            }
            node.outbox.notify(Event::Head(Box::new(event)));
        }
    }
    true
}

impl Node {
    /// What every member said of itself last, to be read, with ages as of the latest input.
    #[must_use]
    pub fn heads(&self) -> &Heads {
        &self.machines.heads
    }

    /// Tells everybody something else about this bot.
    ///
    /// # Errors
    /// [`CardError`]; the old card stays.
    pub fn set_card(&mut self, now: Instant, card: &Card) -> Result<(), CardError> {
        let now = self.enter(now, |_| Input::SetCard(card.clone()));
        let done = card.to_bytes().map(|_| {
            self.card = card.clone();
            self.show_card(now);
        });
        self.end(now, done)
    }

    /// At the start: what this bot can do, and that it has room.
    pub(in crate::node) fn say_capabilities(&mut self, now: Instant) {
        let (both, [.., capabilities]) = (self.both(now), self.setup.facts().capabilities.bits().to_be_bytes());
        self.machines.heads.set_capabilities(both, capabilities);
        self.count_free_slots(now);
    }

    /// Where the shared data stand, for the next HEAD: the beginning of their root, by which bots see that they have the same, and whether
    /// this bot has all; zeros without data.
    pub(in crate::node) fn tell_data(&mut self, now: Instant) {
        let both = self.both(now);
        let Machines { heads, data, .. } = &mut self.machines;
        let status = data.as_mut().map(|data| data.status());
        let root = status.as_ref().map_or([0; 16], |status| core::array::from_fn(|at| status.root.0[at]));
        let is_synchronised = status.is_some_and(|status| matches!(status.state, SyncState::Synchronised { .. }));
        heads.set_data(both, root, is_synchronised);
    }

    pub(in crate::node) fn count_free_slots(&mut self, now: Instant) {
        let both = self.both(now);
        let free = match &self.machines.neighbours {
            _ if self.setup.facts().capabilities.has(Capabilities::CLIENT_ONLY) => 0,
            Some(neighbours) => neighbours.free().into(),
            None => self.limits.children.saturating_sub(self.links.children()),
        };
        self.machines.heads.set_free_slots(both, u8::try_from(free).unwrap_or(u8::MAX));
    }

    /// A member's card is another one: it says where it takes links, and what it offers.
    fn read_card(&mut self, now: Instant, member: &BotId) {
        let contact = self.contact(member);
        let Machines { heads, neighbours, commands, .. } = &mut self.machines;
        if let (Some(contact), Some(neighbours)) = (contact, neighbours) {
            neighbours.learn(now, contact);
        }
        let card = heads.card(member).unwrap_or_default();
        let names = card.offers.iter().filter_map(|offer| CommandName::new(&offer.name).ok());
        commands.set_offers_of(*member, names);
    }

    /// Where a member takes links, by its card.
    pub(super) fn contact(&self, member: &BotId) -> Option<Contact> {
        let heads = &self.machines.heads;
        let (card, seen) = (heads.card(member)?, heads.get(member)?);
        let address = card.endpoints.into_iter().find(|address| (1..=MAX_ADDRESS).contains(&address.len()))?;
        Some(Contact { id: *member, address, free: seen.head.state().free_slots })
    }
}
