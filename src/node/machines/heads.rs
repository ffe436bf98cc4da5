//! HEADs in the node: this bot's own status reports, and those of others.

use alloc::boxed::Box;

use crate::node::start::Start;
use crate::node::{Config, Input, Node};
use crate::protocol::heads::{Card, CardError, Heads};
use crate::time::Instant;

pub(super) fn begin(config: &Config, start: &mut Start<'_>) -> Box<Heads> {
    // A damaged one is as good as none.
    let records = start.records.take(Heads::RECORD);
    let (crypto, record) = (
        start.crypto.rest.clone(),
        records.first().map(|(_, value)| value),
    );
    Box::new(Heads::new(
        crypto,
        start.identity,
        config.community,
        start.seed("heads"),
        start.now,
        record,
    ))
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
        let (clocks, [.., capabilities]) = (
            self.clocks(now),
            self.setup.facts().capabilities.bits().to_be_bytes(),
        );
        self.machines.heads.set_capabilities(clocks, capabilities);
        self.count_free_slots(now);
    }
}
