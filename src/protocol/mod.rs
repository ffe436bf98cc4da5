//! The protocol state machines: links, broadcast, HEAD gossip, overlay, membership, shared data,
//! commands and claims.
//!
//! Each state machine is sans-IO and can be used and tested on its own. They never call each other;
//! the router in `node/core/router.rs` connects them. The methods below are the router's interface,
//! on which the public one in [`machine`](crate::machine) is built.
//!
//! # Conventions
//!
//! | method | purpose |
//! | --- | --- |
//! | `handle_link_up`, `handle_link_down` | Report that a link has opened or closed. |
//! | `handle_message` | Passes in a decoded message. The codec is in the module's `message.rs`. |
//! | `handle_timeout` | Fires the timers that are due. |
//! | `handle_persisted` | Reports that a write, and all earlier ones, are durable. |
//! | `poll` | Returns the next action. Call it after each input until it returns `None`. |
//! | `wake_at` | Returns the next deadline. |
//! | `next_message` | Returns a link's next message. Call it after a `HasMessages` action, whenever the link has room. |
//!
//! An input takes the clock that the state machine needs: monotonic (`Instant`), wall clock
//! (`UnixMillis`) or both (`Now`). A message that depends on a write is released only after that
//! write is durable. A state machine without timers or storage omits the corresponding methods.
//!
//! A state machine numbers its writes when it requests them, and the node when it passes them to
//! the host. The two orders differ, because the node polls by priority and postpones bulk writes.
//!
//! There are exceptions. A [`link`] is driven by `step`, and the [`overlay`] by `update`.
//! [`broadcast`] batches its writes, so `release_posts` must be called after each input.

#[cfg(feature = "node")]
pub(crate) mod broadcast;
#[cfg(feature = "node")]
pub(crate) mod claims;
#[cfg(feature = "node")]
pub(crate) mod commands;
pub(crate) mod data;
pub(crate) mod heads;
pub(crate) mod link;
#[cfg(feature = "node")]
pub(crate) mod link_table;
pub(crate) mod membership;
#[cfg(feature = "node")]
pub(crate) mod overlay;
pub(crate) mod writes;

use core::time::Duration;

use bytes::BytesMut;

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::{Instant, Now};

/// The inputs that the node delivers to all its state machines in the same way.
///
/// An implementation forwards each call to the inherent method for that input, and omits the calls
/// that it does not need. Messages and actions have a different type in each state machine, so the
/// router calls `handle_message` and `poll` directly.
pub(crate) trait StateMachine {
    /// Reports that a link with a member has opened.
    fn handle_link_up(&mut self, _now: Now, _link: &OpenLink) {}

    /// Reports that a link has closed. The link may never have been reported as open.
    fn handle_link_down(&mut self, _now: Now, _link: LinkId) {}

    /// Appends the next message for a link to `out`. Returns `false` if there is none.
    fn next_message(&mut self, _now: Now, _link: LinkId, _out: &mut BytesMut) -> bool {
        false
    }

    /// Returns the time at which `handle_timeout` must be called, or `None` if no timer is armed.
    fn wake_at(&self, _now: Now) -> Option<Instant> {
        None
    }

    /// Fires the timers that are due. The node may call this before the deadline.
    fn handle_timeout(&mut self, _now: Now) {}

    /// Reports that the state machine's write number `write`, and all earlier ones, are durable.
    fn handle_persisted(&mut self, _now: Now, _write: u64) {}
}

/// The properties of a newly opened link, as reported to the state machines.
pub(crate) struct OpenLink {
    pub(crate) id: LinkId,
    pub(crate) peer: BotId,
    /// The round-trip time that was measured during the handshake.
    pub(crate) round_trip: Duration,
}
