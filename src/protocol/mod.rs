//! The protocol between bots: a state machine each for links, joining, posts, HEADs, neighbours, shared data, commands, votes, and networks of
//! clusters. Each can be used and tested alone.
//!
//! They are alike. `handle_link_up`, `handle_link_down`, `handle_message` and `handle_tick` tell what happened, and when by the clock that the
//! machine goes by: the host's (`Instant`), people's (`UnixMillis`), or both (`Now`). `persisted` tells which writes are durable. Afterwards
//! `poll` says what to do until it has nothing more, and `wake_at` when to tell the time again. Where a machine says `HasMessages` of a link,
//! `next_message` gives them once the link has room. A promise is sent only after its write is durable. A machine without timers or records, such
//! as the two of joining, lacks those methods; one link is driven by `step`, and is told the time like a node, by `handle_timeout`. [`live`] writes
//! down once for all posts of one input, when `persist_cursors` is called after it.
//!
//! A machine's `message.rs` has its messages and their `decode`. The router in `node/machines/mod.rs` calls it, and carries out what the
//! machines ask for; `README.md` there says how to add one.

pub mod broadcast;
pub mod commands;
pub mod data;
pub mod heads;
pub mod join;
pub mod ledger;
pub mod link;
pub(crate) mod link_table;
pub mod overlay;

use core::time::Duration;

use bytes::BytesMut;

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::{Instant, Now};

/// What a node tells and asks all its machines alike. Each passes it on to its own method of that name, with the clock and the facts that it
/// needs, and leaves out what it has no use for. Messages and actions have a type for each machine, so the router calls `handle_message` and `poll`.
pub(crate) trait StateMachine {
    /// A link with a member is open; the ledger also hears of those with applicants.
    fn handle_link_up(&mut self, _now: Now, _link: &OpenLink) {}

    /// A link is closed, perhaps one that it never heard of.
    fn handle_link_down(&mut self, _now: Now, _link: LinkId) {}

    /// Writes its next message for a link that has room; whether there was one.
    fn next_message(&mut self, _now: Now, _link: LinkId, _out: &mut BytesMut) -> bool {
        false
    }

    /// When it wants to be told the time.
    fn wake_at(&self, _now: Now) -> Option<Instant> {
        None
    }

    /// Tells it the time, sometimes before its deadline.
    fn handle_timeout(&mut self, _now: Now) {}

    /// This write of its own, and all before it, are durable.
    fn handle_persisted(&mut self, _now: Now, _write: u64) {}
}

/// An open link, as machines hear of it.
pub(crate) struct OpenLink {
    pub(crate) id: LinkId,
    pub(crate) peer: BotId,
    /// Whether this bot dialled.
    pub(crate) is_outbound: bool,
    /// Whether the host wants it, whatever happens.
    pub(crate) is_pinned: bool,
    /// How long its first answer took.
    pub(crate) round_trip: Duration,
}
