//! The node: one bot, all its links, one ordered stream of outputs.
//!
//! Methods `handle_…` tell what happened; plain verbs are host requests; [`Node::poll`] says what
//! to do, until it is idle. Every input is processed at once, so two inputs without a poll between
//! them are fine; polling is needed for progress, not for correctness. The same inputs give the
//! same outputs, byte for byte.
//!
//! Every method that changes the node is recorded as an [`Input`]. `links.rs` takes what comes by a
//! link, and `upkeep.rs` looks after the links. `machines/mod.rs` is the router: it decodes
//! messages for their machines, and carries out what machines ask for. `drain.rs` is the loop that
//! runs it, with the deadlines, the writes and the outputs. The other files of `machines/` have the
//! host's methods, machine by machine.
//!
//! # A post's way
//! From the stream to the disk:
//! 1. `node/links.rs`: [`Node::handle_bytes`] calls `read_link`, which gives the bytes to their
//!    link.
//! 2. `protocol/link/mod.rs`: `Link::step` waits for a whole frame, and gives it to `take_record`.
//! 3. `protocol/link/records.rs`: `Opener::open` decrypts it, and `Plaintext::decode` finds a
//!    message inside.
//! 4. `node/links.rs` again: `on_message` charges the link's budget, and reads the message's kind
//!    from its first number.
//! 5. `node/machines/mod.rs`: `hear` chooses decoder and machine by that kind.
//! 6. `protocol/live/message.rs`: `Post::decode` reads the post.
//! 7. `protocol/live/mod.rs`: `handle_post` has it checked, and counts it against its author's
//!    limit.
//! 8. `protocol/live/feeds.rs`: `PostSequencer::judge` is that check. `ReorderBuffer::take` queues
//!    the post in its author's order.
//! 9. `node/drain.rs`: `settle` ends every input. It calls `Live::persist_cursors`, and the host
//!    gets an [`Action::Persist`] with the author's *mark*, the id of its last post taken. So no
//!    post is shown twice, also after a crash.
//!
//! From the disk to the event, through the same files:
//! 1. [`Node::persisted`] calls `Live::persisted`, which takes the post from
//!    `ReorderBuffer::written` and queues a `BroadcastAction::Post`.
//! 2. The loop, `drain`, calls the router's `act`, and `on_broadcast_action` makes an
//!    [`Event::Post`] of it. [`Node::poll`] gives that out.
//!
//! These eight files call helpers that pass nothing on by themselves: `wire` for frames, CBOR and
//! kinds, `crypto`, and `live/records.rs` for a mark's bytes. The copy for other bots branches off
//! in `handle_post`, into `live/spread/`.

mod config;
mod drain;
mod flow_control;
mod io;
mod links;
mod machines;
mod monitor;
mod propagate;
mod router;
mod start;
#[cfg(all(test, feature = "sim"))]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

pub use crate::ids::LinkId;
pub use crate::protocol::broadcast::PublishError;
pub use crate::protocol::join::{InviteWishError, JoinState, Origin};
pub use crate::protocol::ledger::RestoreError;
pub use crate::protocol::link_table::{AcceptError, DialError, Limits, LinkInfo, OutputQueueFull};
pub use crate::storage::StorageItem;
pub use config::Config;
use drain::{Outbox, PendingWork};
pub use io::*;
use machines::{MachineId, Machines};
pub use monitor::{Direction, Monitor};

use crate::crypto::Random;
use crate::identity::BotId;
use crate::macros::redacted_debug;
use crate::protocol::heads::BotInfo;
use crate::protocol::link::{ChallengeCache, CloseCode, HandshakeConfig};
use crate::protocol::link_table::LinkTable;
use crate::time::{Instant, UnixMillis, WallClock};
use crate::util::token_bucket::TokenBucket;

/// One bot of a community.
pub struct Node {
    handshake_config: Arc<HandshakeConfig>,
    limits: Limits,
    members: Arc<BTreeSet<BotId>>,
    now: Instant,
    wall_clock: WallClock,
    random: Random,
    links: LinkTable,
    handshake_limiter: TokenBucket,
    sent_challenges: ChallengeCache,
    received_challenges: BTreeMap<BotId, ChallengeCache>,
    challenge_cache_key: Zeroizing<[u8; 32]>,
    machines: Machines,
    work: PendingWork,
    outbox: Outbox,
    last_persist_id: u64,
    completed_handshakes: u64,
    /// Whether the host was refused and waits for `Ready`.
    publish_refused: bool,
    /// Members that take this bot for a stranger: it asks them as one whether it was removed.
    rejected_by: BTreeSet<BotId>,
    /// The host's own card, to which the offers are added.
    info: BotInfo,
    monitors: Vec<Arc<dyn Monitor>>,
}

impl Node {
    /// Sends own posts that nobody has asked for yet, as far as the links' windows have room;
    /// closes all links with `going away`, and dials nobody any more. The next start needs only
    /// what was stored by then.
    pub fn shut_down(&mut self, now: Instant) {
        let now = self.begin_input(now, |_| Input::ShutDown);
        self.work.is_shutting_down = true;
        self.links.targets.clear();
        self.machines.broadcast.flush_own_posts();
        self.drain(now);
        // It would look for others; whom it knows is for the next start.
        if let Some((key, value)) = self
            .machines
            .overlay
            .take()
            .and_then(|overlay| overlay.into_storage_item())
        {
            self.persist(key, value);
        }
        let all: Vec<LinkId> = self.links.ids().collect();
        for id in all {
            self.close_link(now, id, CloseCode::GoingAway);
        }
        self.settle(now);
    }

    /// Tells what people's clocks show now: the ledger measures its windows by it, and shared data
    /// are dated by it. Between two calls it goes on with the host's clock.
    pub fn set_wall_clock(&mut self, now: Instant, wall: UnixMillis) {
        let now = self.begin_input(now, |_| Input::SetWallClock(wall));
        self.wall_clock = WallClock {
            sampled_at: now,
            sample: wall,
        };
        MachineId::ALL
            .iter()
            .for_each(|id| self.dispatch_timeout(self.clocks(now), *id));
        self.settle(now);
    }

    /// This bot's id.
    #[must_use]
    pub fn id(&self) -> BotId {
        self.handshake_config.id()
    }

    /// Counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            broadcast: self.machines.broadcast.stats(),
            sent_bytes: self.links.sent_bytes,
            handshakes: self.completed_handshakes,
        }
    }

    /// The node's clock never goes back, whatever the host says, and stops before the end, where
    /// the deadlines are that never come.
    fn advance_clock(&mut self, now: Instant) -> Instant {
        self.now = self.now.max(now).min(Instant::from_nanos(u64::MAX - 1));
        // Whoever reads the table sees ages as they are.
        self.machines.heads.advance_time(self.clocks(self.now));
        self.now
    }

    fn check_output_capacity(&self) -> Result<(), OutputQueueFull> {
        if self.outbox.len() < self.limits.max_queued_outputs {
            Ok(())
        } else {
            Err(OutputQueueFull)
        }
    }
}

redacted_debug!(Node: id(), stats());
