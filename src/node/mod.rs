//! The node: one bot, all its links, one ordered stream of outputs.
//!
//! Methods `handle_…` tell what happened; plain verbs are host requests; [`Node::poll`] says what to do, until it is idle.
//! Every input is processed at once, so two inputs without a poll between them are fine; polling is needed for progress, not
//! for correctness. The same inputs give the same outputs, byte for byte.
//!
//! Every method that changes the node is recorded as an [`Input`]. `links.rs` hands each message that comes by a link to its machine.
//! `machines/` has a file for each, with what the host wants of it, and the list of all. `drain.rs` does what they ask for, and `upkeep.rs` looks
//! after the links.
//!
//! So a post goes from [`Node::handle_bytes`] in `links.rs` to `protocol/link`, which opens the sealed record, and to `machines/live.rs`, which
//! decodes it. `protocol/live` checks it (`feeds.rs`), puts it in its author's order (`inbox.rs`) and passes it on (`spread/`). `drain.rs` has the
//! host store how far the author's posts were taken; after [`Node::persisted`], `machines/live.rs` makes it an [`Event::Post`].

mod config;
mod drain;
mod interface;
mod links;
mod machines;
mod monitor;
mod start;
mod upkeep;

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

pub use crate::ids::LinkId;
pub use crate::join::{InviteWishError, JoinState, Origin};
pub use crate::ledger::RestoreError;
pub use crate::links::{AcceptError, DialError, Limits, LinkInfo, Undrained};
pub use crate::live::PublishError;
pub use crate::record::Record;
pub use config::Config;
use drain::{Item, Outbox, Work};
pub use interface::*;
use machines::Machines;
pub use monitor::{MessageWay, Monitor};

use crate::brief::brief_debug;
use crate::budget::Budget;
use crate::crypto::Random;
use crate::heads::Card;
use crate::identity::BotId;
use crate::link::{Code, Setup, Strings};
use crate::links::Links;
use crate::sorted::SortedMap;
use crate::time::{Instant, UnixMillis, Wall};

/// One bot of a community.
pub struct Node {
    setup: Arc<Setup>,
    limits: Limits,
    members: Arc<BTreeSet<BotId>>,
    now: Instant,
    wall: Wall,
    random: Random,
    links: Links,
    handshakes: Budget,
    own_strings: Strings,
    peer_strings: SortedMap<BotId, Strings>,
    strings_key: Zeroizing<[u8; 32]>,
    machines: Machines,
    work: Work,
    outbox: Outbox,
    last_persist: u64,
    handshakes_done: u64,
    /// Whether the host was refused and waits for `Ready`.
    publish_refused: bool,
    /// Members that take this bot for a stranger: it asks them as one whether it was removed.
    strangers_to: BTreeSet<BotId>,
    /// The host's own card, to which the offers are added.
    card: Card,
    monitors: Vec<Arc<dyn Monitor>>,
}

impl Node {
    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Instant) {
        let now = self.enter(now, |_| Input::Timeout);
        self.tick_machines(now);
        self.run_timers(now);
        self.settle(now);
    }

    /// Tells that the record of this write, and of all before it, is durable.
    pub fn persisted(&mut self, now: Instant, id: PersistId) {
        let now = self.enter(now, |_| Input::Persisted(id));
        // More than was asked for is what an earlier start wrote.
        if id.0 <= self.last_persist {
            self.machines_persisted(now, id);
        }
        self.settle(now);
    }

    /// Sends own posts that nobody has asked for yet, as far as the links' windows have room; closes all links with `going away`, and dials nobody any more. The next start needs only
    /// what was stored by then.
    pub fn shut_down(&mut self, now: Instant) {
        let now = self.enter(now, |_| Input::ShutDown);
        self.work.is_ending = true;
        self.links.targets.clear();
        self.machines.live.hand_over();
        self.drain(now);
        // It would look for others; whom it knows is for the next start.
        if let Some((key, value)) = self.machines.neighbours.take().and_then(|neighbours| neighbours.into_record()) {
            self.persist(key, value);
        }
        let all: Vec<LinkId> = self.links.ids().collect();
        for id in all {
            self.close_link(now, id, Code::GoingAway);
        }
        self.settle(now);
    }

    /// Says what to do next.
    pub fn poll(&mut self) -> Output {
        let output = self.next_output();
        self.monitors.iter().for_each(|monitor| monitor.output(&output));
        output
    }

    /// Tells what people's clocks show now: the ledger measures its windows by it, and shared data are dated by it. Between two
    /// calls it goes on with the host's clock.
    pub fn set_wall_clock(&mut self, now: Instant, wall: UnixMillis) {
        let now = self.enter(now, |_| Input::SetWallClock(wall));
        self.set_wall(now, wall);
        self.settle(now);
    }

    /// This bot's id.
    #[must_use]
    pub fn id(&self) -> BotId {
        self.setup.id()
    }

    /// Counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats { live: self.machines.live.stats(), sent_bytes: self.links.sent_bytes, handshakes: self.handshakes_done }
    }

    /// The node's clock never goes back, whatever the host says, and stops before the end, where the deadlines are that never
    /// come.
    fn clock(&mut self, now: Instant) -> Instant {
        self.now = self.now.max(now).min(Instant::from_nanos(u64::MAX - 1));
        // Whoever reads the table sees ages as they are.
        self.machines.heads.tell_time(self.both(self.now));
        self.now
    }

    fn next_output(&mut self) -> Output {
        loop {
            match self.outbox.pop() {
                // The outbox itself may have been what was busy.
                None if self.tell_ready() => {}
                None => return Output::Idle { wake_at: self.wake_at() },
                Some(Item::Do(action)) => return Output::Do(*action),
                Some(Item::Send(id)) => {
                    if let Some(bytes) = self.links.take_output(id) {
                        return Output::Do(Action::Send { link: id, bytes });
                    }
                }
            }
        }
    }

    fn check_drained(&self) -> Result<(), Undrained> {
        if self.outbox.len() < self.limits.outbox { Ok(()) } else { Err(Undrained) }
    }
}

brief_debug!(Node: id(), stats());
