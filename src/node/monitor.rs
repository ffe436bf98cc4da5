//! Observers of a node.

use core::fmt;

use bytes::Bytes;

use super::Node;
use super::config::Config;
use super::io::{Input, Output};
use crate::crypto::CryptoProviders;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::storage::StorageItem;
use crate::time::Instant;

/// Hears all that a node is told and answers, in order, and may stand between it and its crypto. A recorder and a tracer are such.
///
/// Each watches one start of one node. It is called inside the node's methods: one that is slow makes the node slow.
pub trait Monitor: fmt::Debug + Send + Sync {
    /// A node starts with this configuration and these records, if any. It is given these providers of crypto, and uses from now on what is
    /// returned.
    fn on_start(
        &self,
        _node: BotId,
        _now: Instant,
        _config: &Config,
        _items: Option<&[StorageItem]>,
        providers: CryptoProviders,
    ) -> CryptoProviders {
        providers
    }

    /// An input, before it is worked off. Bytes that no link takes are left out.
    fn on_input(&self, _now: Instant, _input: &Input) {}

    /// What the last input came to, where it can be refused.
    fn on_result(&self, _result: Result<&dyn fmt::Debug, &dyn fmt::Display>) {}

    /// What the node said when it was polled.
    fn on_output(&self, _output: &Output) {}

    /// A message that this bot read, or wrote, inside the sealed records of an open link. Some hold what only members may read, or the token
    /// of an invitation that is still good.
    fn on_message(
        &self,
        _link: LinkId,
        _peer: Option<BotId>,
        _direction: Direction,
        _message: &Bytes,
    ) {
    }

    /// The host reads something before the next input, and what that takes of crypto is none of the node's work.
    fn on_inspect(&self) {}

    /// The node is dropped.
    fn on_drop(&self) {}
}

impl Drop for Node {
    fn drop(&mut self) {
        self.monitors.iter().for_each(|monitor| monitor.on_drop());
    }
}

/// Where a message goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To this bot.
    Inbound,
    /// To the peer; it waits for room on the link.
    Outbound,
}
