//! HEADs in the node: this bot's own status reports, and those of others.

use alloc::boxed::Box;

use crate::node::start::StartContext;
use crate::node::{Config, Input, Node};
use crate::protocol::heads::{BotInfo, BotInfoError, Heads};
use crate::time::Instant;

pub(super) fn init(config: &Config, start: &mut StartContext<'_>) -> Box<Heads> {
    // A damaged one is as good as none.
    let items = start.stored.take(Heads::STORAGE_KEY);
    let (crypto, item) = (
        start.crypto.other.clone(),
        items.first().map(|(_, value)| value),
    );
    Box::new(Heads::new(
        crypto,
        start.identity,
        config.community,
        start.seed("heads"),
        start.now,
        item,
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
    /// [`BotInfoError`]; the old card stays.
    pub fn set_info(&mut self, now: Instant, info: &BotInfo) -> Result<(), BotInfoError> {
        let now = self.begin_input(now, |_| Input::SetInfo(info.clone()));
        let result = info.to_bytes().map(|_| {
            self.info = info.clone();
            self.publish_info(now);
        });
        self.finish_input(now, result)
    }

    /// At the start: what this bot can do, and that it has room.
    pub(in crate::node) fn publish_capabilities(&mut self, now: Instant) {
        let (clocks, [.., capabilities]) = (
            self.clocks(now),
            self.handshake_config
                .params()
                .capabilities
                .bits()
                .to_be_bytes(),
        );
        self.machines.heads.set_capabilities(clocks, capabilities);
        self.update_free_slots(now);
    }
}
