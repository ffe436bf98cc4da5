//! The `Node` methods for the gossip protocol that spreads each member's signed status report
//! (HEAD) and advertised metadata.

use alloc::boxed::Box;

use crate::node::start::StartContext;
use crate::node::{Config, Input, Node};
use crate::protocol::heads::{BotInfo, BotInfoError, Heads};
use crate::time::Instant;

/// Creates the state machine that gossips signed status reports (HEADs). Corrupted stored state is
/// treated as missing.
pub(super) fn init(config: &Config, start: &mut StartContext<'_>) -> Box<Heads> {
    let items = start.stored.take(Heads::STORAGE_KEY);
    let item = items.first().map(|(_, value)| value);
    Box::new(Heads::new(
        start.crypto.clone(),
        start.identity,
        config.community,
        start.seed("heads"),
        start.now,
        item,
    ))
}

impl Node {
    /// Returns read access to the latest signed status report (HEAD) and advertised metadata of
    /// every member. The age of each report is computed as of the node's latest input.
    #[must_use]
    #[doc(hidden)]
    pub fn heads(&self) -> &Heads {
        &self.machines.heads
    }

    /// Replaces the software version, addresses and features that this bot advertises to all
    /// members.
    ///
    /// The list of commands in `info` is replaced by the commands from [`Node::register_command`].
    ///
    /// # Errors
    ///
    /// Returns an error if a text or list in `info`, or its total size, exceeds the protocol's
    /// limits. The previous info then stays in effect.
    #[doc(hidden)]
    pub fn set_info(&mut self, now: Instant, info: &BotInfo) -> Result<(), BotInfoError> {
        let now = self.begin_input(now, |_| Input::SetInfo(info.clone()));
        let result = info.to_bytes().map(|_encoded| ());
        if result.is_ok() {
            self.info = info.clone();
            self.publish_info(now);
        }
        self.finish_input(now, result)
    }

    /// Sets the capability flags and the number of free link slots for this bot's first status
    /// report (HEAD).
    pub(in crate::node) fn publish_capabilities(&mut self, now: Instant) {
        let clocks = self.clocks(now);
        // A HEAD has room for only the low byte of the capabilities.
        let capabilities = self.handshake_config.params().capabilities;
        let [.., low_byte] = capabilities.bits().to_be_bytes();
        self.machines.heads.set_capabilities(clocks, low_byte);
        self.update_free_slots(now);
    }
}
