//! [`Node`], the sans-IO state machine of one bot, with its configuration, inputs and outputs.
//!
//! A host opens a [`Node`], passes it inputs and requests, and executes the [`Action`]s that
//! [`Node::poll`] returns. The [host guide](crate::manual::host) lists the host's obligations.
//!
//! # Source layout
//!
//! | file | content |
//! | --- | --- |
//! | `options.rs`, `open.rs` | [`Options`], and the decision whether to create, join or resume |
//! | `requests/` | The requests of the [`api`](crate::api) |
//! | `config.rs`, `start.rs` | [`Config`], and the construction of a node from it and from stored state |
//! | `io.rs` | [`Input`], [`Output`], [`Action`] and [`Event`] |
//! | `links.rs` | Accepting, dialling, admitting peers, and reading from links |
//! | `addresses.rs` | The choice of the addresses at which a peer is dialled |
//! | `restricted.rs` | Links with applicants and former members |
//! | `consensus_links.rs`, `voter_addresses.rs` | Links with the validators that bypass the overlay, and their addresses |
//! | `flow_control.rs` | Backpressure, link timers, and closing links |
//! | `router.rs` | Passes messages to the state machines and executes their actions |
//! | `propagate.rs` | Passes state, such as the member list, from one state machine to another |
//! | `drain.rs` | The loop that runs the router, the output queue, writes and deadlines |
//! | `machines/` | The synchronous methods of each state machine, and a guide to adding one |
//!
//! # Life of an inbound post
//!
//! From the stream to storage:
//!
//! 1. [`Node::handle_bytes`] passes the bytes to their link. `Link::step` reassembles a frame,
//!    decrypts it and returns the message inside.
//! 2. `on_message` in `links.rs` charges the link's rate limit and reads the message kind.
//! 3. `dispatch_message` in `router.rs` decodes the post and calls `Broadcast::handle_post`, which
//!    verifies it, forwards it with Plumtree and puts it in the author's reorder buffer.
//! 4. `settle` in `drain.rs`, which ends every input, calls `Broadcast::persist_cursors`. The host
//!    receives an [`Action::Persist`] with the author's delivery cursor.
//!
//! From storage to the application:
//!
//! 1. [`Node::handle_persisted`] notifies the broadcast state machine, which releases the post.
//! 2. `on_broadcast_action` in `router.rs` queues an [`Event::Post`].
//! 3. `handle_event` in `requests/events.rs` queues an [`Action::Deliver`] for each subscription to
//!    the post's topic, and [`Node::poll`] returns it.
//!
//! Because the cursor is durable before the post is delivered, no post is delivered twice, even
//! after a crash (rule P-7 of the [wire protocol](crate::manual::protocol)).

// Declared first, so that the constructors lead the documentation of `Node`.
mod open;

mod addresses;
mod config;
mod consensus_links;
mod drain;
mod flow_control;
mod io;
mod links;
mod machines;
mod monitor;
mod options;
mod propagate;
mod requests;
mod restricted;
mod router;
mod start;
#[cfg(all(test, feature = "sim"))]
mod tests;
mod voter_addresses;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

pub use crate::ids::LinkId;
pub use crate::protocol::broadcast::PublishError;
pub use crate::protocol::link_table::{
    AcceptError, DialError, Limits, LinkInfo, LinkPath, OutputQueueFull,
};
pub use crate::storage::{RestoreError, StorageItem};
use addresses::DialHistory;
pub use config::Config;
use consensus_links::ConsensusTimers;
use drain::{Outbox, PendingWork};
pub use io::{Action, DialAddress, Event, Input, Output, PersistId, Stats};
use machines::{MachineId, Machines};
pub use monitor::{Direction, Monitor};
pub use options::{Options, Start};
use requests::Requests;
pub use requests::Roster;
pub use requests::Settings;
use voter_addresses::VoterAddresses;

use crate::crypto::{HpkeSealer, Random};
use crate::identity::{BotId, CommunityId};
use crate::macros::redacted_debug;
use crate::protocol::data::mailbox::Mailbox;
use crate::protocol::heads::{BotInfo, HeadVersion};
use crate::protocol::link::{Capabilities, ChallengeCache, CloseCode, HandshakeConfig};
use crate::protocol::link_table::LinkTable;
use crate::protocol::overlay::Contact;
use crate::time::{Instant, Now, UnixMillis, WallClock};
use crate::util::token_bucket::TokenBucket;

/// The difference in milliseconds between the host's wall clock and the node's extrapolation above
/// which the node adopts the former. That runs all timers, so jitter must not trigger it.
const MAX_WALL_CLOCK_ERROR_MS: u64 = 100;

/// The state of one bot: its links, broadcast, HEAD gossip, overlay, membership, shared data,
/// commands and claims.
///
/// A node performs no I/O and reads no clock. A *host* [opens](Self::open) it, and drives it in a
/// loop:
///
/// 1. Pass in what has happened: [`accept`](Self::accept) for a new inbound stream,
///    [`handle`](Self::handle) for any other [`Input`], and [`request`](Self::request) for a
///    request of the application. The node processes each call at once.
/// 2. Call [`poll`](Self::poll) and execute each [`Action`], in order, until the node returns
///    [`Output::Idle`].
/// 3. Wait for I/O or a request. If the deadline in [`Output::Idle`] passes first, pass
///    [`Input::Timeout`].
///
/// The loop ends with [`Action::Stopped`]. The [host guide](crate::manual::host) lists all
/// obligations of a host.
///
/// Polling is needed for progress, not for correctness, so several inputs may be passed between two
/// polls. A node is deterministic: the same options, seed and inputs produce the same outputs, byte
/// for byte. If the monotonic time in [`Now`] is earlier than in a previous call, the node uses the
/// previous value. The wall clock may jump in either direction.
///
/// An invalid request is answered with an error. A protocol violation by a peer closes that peer's
/// link. No input or request causes a panic.
///
/// # Examples
///
/// A blocking host has one thread that owns the node, and waits for other threads or the next
/// deadline.
///
/// ```
/// use std::sync::mpsc::{Receiver, RecvTimeoutError};
/// use std::time::Duration;
///
/// use interbot::{Action, Input, Node, Now, Output, api};
///
/// enum Message {
///     Io(Input),
///     Request(api::Request),
/// }
///
/// fn run(
///     mut node: Node,
///     now: impl Fn() -> Now,
///     messages: Receiver<Message>,
///     mut execute: impl FnMut(Action),
/// ) -> Result<(), api::Error> {
///     loop {
///         let wake_at = loop {
///             match node.poll() {
///                 Output::Do(Action::Stopped) => return Ok(()),
///                 Output::Do(action) => execute(action),
///                 Output::Idle { wake_at } => break wake_at,
///             }
///         };
///         let timeout = wake_at.map_or(Duration::MAX, |deadline| deadline.since(now().instant));
///         match messages.recv_timeout(timeout) {
///             Ok(Message::Io(input)) => node.handle(now(), input)?,
///             Ok(Message::Request(request)) => _ = node.request(now(), request),
///             Err(RecvTimeoutError::Timeout) => node.handle(now(), Input::Timeout)?,
///             Err(RecvTimeoutError::Disconnected) => return Err(api::Error::stopped()),
///         }
///     }
/// }
/// # let now = || Now { instant: interbot::Instant::ZERO, wall: interbot::UnixMillis(1 << 40) };
/// # let mut options = interbot::Options::default();
/// # options.start = interbot::Start::Fixed { community: "example".into(), members: Vec::new() };
/// # let node = Node::open(options, &interbot::Identity::from_seed([1; 32]), [2; 32], now(), [])?;
/// # let (sender, messages) = std::sync::mpsc::channel();
/// # sender.send(Message::Request(api::Stop {}.into())).unwrap();
/// # run(node, now, messages, |action| {
/// #     if let Action::Persist { id, .. } = action {
/// #         sender.send(Message::Io(Input::Persisted(id))).unwrap();
/// #     }
/// # })?;
/// # Ok::<(), api::Error>(())
/// ```
///
/// The [crate documentation](crate) connects two nodes.
pub struct Node {
    /// The identity key and the parameters that this bot presents in handshakes.
    handshake_config: Arc<HandshakeConfig>,
    community: CommunityId,
    limits: Limits,
    /// The ids of the community's current members. If a ledger decides membership, the set is empty
    /// while this bot is not a member itself.
    members: Arc<BTreeSet<BotId>>,
    /// The latest monotonic time that the host has passed to the node.
    now: Instant,
    wall_clock: WallClock,
    random: Random,
    links: LinkTable,
    /// What earlier dials have shown about the addresses of each peer (N-9).
    dial_history: BTreeMap<BotId, DialHistory>,
    /// Limits the rate of inbound handshakes (L-17).
    handshake_limiter: TokenBucket,
    /// The random handshake challenges that this bot recently sent to any server, kept to avoid
    /// reusing one (L-24).
    sent_challenges: ChallengeCache,
    /// The random handshake challenges that each member recently sent to this bot, kept to detect
    /// reuse (L-24).
    received_challenges: BTreeMap<BotId, ChallengeCache>,
    /// The secret key with which received handshake challenges are hashed before they are cached.
    challenge_cache_key: Zeroizing<[u8; 32]>,
    /// Encrypts the calls and direct messages for one member.
    sealer: HpkeSealer,
    /// The index of the direct messages for this bot.
    mailbox: Mailbox,
    machines: Machines,
    requests: Box<Requests>,
    work: PendingWork,
    outbox: Outbox,
    /// The id of the latest storage write that the node has requested with [`Action::Persist`].
    last_persist_id: u64,
    /// The id of the latest storage write that the host has confirmed.
    last_durable_id: u64,
    completed_handshakes: u64,
    /// `true` if a `publish` call has failed with `Busy`, and the node has yet to emit
    /// [`Event::PublishReady`] to signal that it can be retried.
    publish_refused: bool,
    /// Peers that refused a link because they do not consider this bot a member. This bot asks
    /// them for a restricted link, on which the two synchronise their ledgers.
    rejected_by: BTreeSet<BotId>,
    /// The version of each member's latest HEAD at the time when its link with this bot was last
    /// lost. The member counts as offline until a newer HEAD arrives.
    departed: BTreeMap<BotId, HeadVersion>,
    /// The inviter or checkpoint source with which this bot keeps a restricted link.
    restricted_target: Option<BotId>,
    /// The members that this bot dials while it is applying, if its inviter is unreachable. The
    /// first is the next to try.
    fallbacks: VecDeque<Contact>,
    consensus_timers: ConsensusTimers,
    voter_addresses: VoterAddresses,
    /// The metadata (version, addresses, features) that this bot advertises, as supplied by the
    /// host and before the names of registered commands are added.
    info: BotInfo,
    monitors: Vec<Arc<dyn Monitor>>,
}

impl Node {
    /// Shuts the node down gracefully.
    ///
    /// The node pushes its recent posts to all neighbours as far as the send windows allow,
    /// persists its address book, closes every link with [`CloseCode::GoingAway`] and stops
    /// dialling. Poll until the node is idle before dropping it. The next start needs only the
    /// stored state. If it follows within five minutes, the bot receives the posts of the last two
    /// minutes that it missed.
    ///
    /// To avoid losing recent posts and blobs, first wait a few seconds for
    /// [`pending_posts`](Self::pending_posts) and [`pending_blobs`](Self::pending_blobs) to reach
    /// 0.
    #[doc(hidden)]
    pub fn shut_down(&mut self, now: Instant) {
        let now = self.begin_input(now, |_| Input::ShutDown);
        self.close_down(now);
        self.settle(now);
    }

    /// Implements [`Node::shut_down`], except for the final run of the state machines.
    fn close_down(&mut self, now: Instant) {
        if self.has_stopped() {
            return;
        }
        self.begin_closing();
        self.work.is_shutting_down = true;
        self.links.targets.clear();
        let clocks = self.clocks(now);
        if let Some(membership) = &mut self.machines.membership {
            membership.shut_down(clocks);
        }
        self.machines.claims.shut_down(clocks);
        // S-2: push own posts over lazy links too, because this bot cannot answer a GRAFT later.
        self.machines.broadcast.flush_own_posts();
        self.machines.heads.report_last_post(self.clocks(now));
        self.drain(now);
        // Remove the overlay, which would otherwise dial replacements for the links closed below.
        if let Some(overlay) = self.machines.overlay.take()
            && let Some((key, value)) = overlay.into_storage_item()
        {
            self.persist(key, value);
        }
        let all: Vec<LinkId> = self.links.ids().collect();
        for id in all {
            self.close_link(now, id, CloseCode::GoingAway);
        }
        let clocks = self.clocks(now);
        let Machines {
            broadcast, heads, ..
        } = &mut self.machines;
        broadcast.persist_shutdown(clocks, heads.is_previous_run_confirmed());
    }

    /// Sets the wall clock, which timestamps shared data and limits invitations.
    ///
    /// Between two calls, the node advances the wall clock by the elapsed monotonic time. Call this
    /// method about once a minute, and immediately after the system clock was set or the computer
    /// was suspended.
    #[doc(hidden)]
    pub fn set_wall_clock(&mut self, now: Instant, wall: UnixMillis) {
        let now = self.begin_input(now, |_| Input::SetWallClock(wall));
        let previous = self.wall_clock.at(now);
        self.wall_clock = WallClock {
            sampled_at: now,
            sample: wall,
        };
        let clocks = self.clocks(now);
        self.machines.heads.handle_clock_set(clocks, previous);
        for &id in MachineId::ALL {
            self.dispatch_timeout(self.clocks(now), id);
        }
        self.settle(now);
    }

    /// Adopts the host's wall clock if it has been set since the node last read it.
    fn follow_wall_clock(&mut self, now: Now) {
        let error = self.wall_clock.at(now.instant).0.abs_diff(now.wall.0);
        // An outdated reading says nothing about the present.
        if error > MAX_WALL_CLOCK_ERROR_MS && now.instant >= self.now && !self.has_stopped() {
            self.set_wall_clock(now.instant, now.wall);
        }
    }

    /// Returns this bot's id, which is its public identity key.
    #[must_use]
    pub fn id(&self) -> BotId {
        self.handshake_config.id()
    }

    /// Returns the node's traffic counters since its start.
    #[must_use]
    #[doc(hidden)]
    pub fn stats(&self) -> Stats {
        Stats {
            broadcast: self.machines.broadcast.stats(),
            sent_bytes: self.links.sent_bytes,
            received_bytes: self.links.received_bytes,
            handshakes: self.completed_handshakes,
        }
    }

    /// Advances the node's monotonic clock to `now`, unless that would move it backwards, and
    /// returns the resulting time.
    ///
    /// The clock never decreases. It also stays below the maximum `Instant`, so that a deadline
    /// which saturated there never fires.
    fn advance_clock(&mut self, now: Instant) -> Instant {
        self.now = self.now.max(now).min(Instant::from_nanos(u64::MAX - 1));
        // Keep the ages that `Node::heads` reports current.
        self.machines.heads.advance_time(self.clocks(self.now));
        self.now
    }

    /// Returns `true` if this bot is configured not to accept inbound links.
    fn is_client_only(&self) -> bool {
        let capabilities = self.handshake_config.params().capabilities;
        capabilities.contains(Capabilities::CLIENT_ONLY)
    }

    /// Returns an error if [`Limits::max_queued_outputs`] outputs are queued because the host has
    /// not polled them.
    fn check_output_capacity(&self) -> Result<(), OutputQueueFull> {
        if self.outbox.len() < self.limits.max_queued_outputs {
            Ok(())
        } else {
            Err(OutputQueueFull)
        }
    }
}

redacted_debug!(Node: id(), stats());
