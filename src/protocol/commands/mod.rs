//! At-most-once remote procedure calls between members.
//!
//! A member calls a named command on one member, on all members, or on any one member that has
//! registered it (see [`CallTarget`]). This module only delivers calls and their results; the
//! application executes them.
//!
//! The design follows classic at-most-once RPC (Birrell and Nelson, "Implementing Remote Procedure
//! Calls", 1984): the caller retransmits with exponential backoff, and the callee suppresses
//! duplicates with a table of results. The result also acknowledges the call. Here a call is
//! persisted before its command runs, so it runs at most once per bot despite duplication,
//! reordering, restarts and wrong clocks. Results are kept only in memory. A stateless [`Cookie`]
//! challenge keeps a delayed call from running after its caller has given up.
//!
//! Expired calls are evicted from the table. A caller's *horizon* is the latest expiry time among
//! its evicted calls. A call that expires no later may be a replay, and is refused (K-2).
//!
//! The entry point is [`Commands`]. Its messages travel on a direct link, or else in signed
//! [envelopes](crate::protocol::broadcast::Envelope), and it does not know which. Rules K-1 to K-9
//! of the [specification](crate::manual::network) define the protocol.

mod client;
mod dedup;
mod events;
mod limits;
mod message;
mod persist;
mod server;
#[cfg(test)]
mod tests;
mod text;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zeroize::Zeroizing;

pub(crate) use client::MAX_CALLS;
use client::OpenCall;
use dedup::DedupTable;
pub(crate) use events::{CallError, Invocation, RespondError};
pub use events::{
    CallRequest, CallTarget, CommandAction, CommandEvent, HandlerResult, InvocationId,
};
pub use limits::CommandLimits;
pub(crate) use message::{Call, CallStatus, MAX_CALL_TIMEOUT_MS, MAX_PAYLOAD};
pub use message::{CallId, CommandMessage, Cookie};
use server::RateLimits;
pub(crate) use text::InvalidCommandName;
pub use text::{CommandName, ShortText};

use crate::crypto::Random;
use crate::identity::BotId;
use crate::macros::{debug, redacted_debug, warn};
use crate::protocol::StateMachine;
use crate::protocol::writes::{AfterWrite, WriteSequence};
use crate::time::{Instant, Now, UnixMillis};

/// Maximum number of registered commands that are tracked for each other member.
pub(crate) const MAX_COMMANDS_PER_MEMBER: usize = 256;

/// How often expired entries are evicted from the deduplication table.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long the deduplication table keeps a call after its expiry time, in milliseconds. This
/// margin allows for clock skew between caller and callee.
const RETENTION_MS: u64 = 24 * 60 * 60 * 1000;

/// The state machine that makes this bot's calls and serves the calls of other members.
///
/// After each input, drain [`poll`](Self::poll). Call [`handle_timeout`](Self::handle_timeout) at
/// [`wake_at`](Self::wake_at).
pub struct Commands {
    local_id: BotId,
    random: Random,
    /// The secret key that authenticates the freshness cookies issued to callers. It changes at
    /// every start.
    cookie_secret: Zeroizing<[u8; 32]>,
    now: Now,
    members: BTreeSet<BotId>,
    /// The members that appear to be offline (H-11).
    offline: BTreeSet<BotId>,
    /// The commands that other members advertise.
    remote_commands: BTreeMap<BotId, BTreeSet<CommandName>>,
    /// The commands that this bot serves, each with its help text.
    registered: BTreeMap<CommandName, ShortText>,
    /// The limits on incoming calls.
    limits: CommandLimits,
    dedup: DedupTable,
    rate_limits: BTreeMap<BotId, RateLimits>,
    calls: BTreeMap<CallId, OpenCall>,
    /// The messages and events that wait for the writes before them (K-1).
    held: AfterWrite<CommandAction>,
    /// The storage keys of evicted calls, which wait for the horizon that covers them (K-2).
    deletions: AfterWrite<Bytes>,
    /// The invocations that the application is executing, with their deadlines.
    running: BTreeMap<InvocationId, Instant>,
    sweep_at: Instant,
    writes: WriteSequence,
    outbox: VecDeque<CommandAction>,
}

impl Commands {
    /// Creates the state machine for remote commands, without stored state.
    ///
    /// `seed` must be 32 random bytes that are generated anew at every start.
    #[must_use]
    pub fn new(local_id: BotId, seed: [u8; 32], now: Now) -> Self {
        let mut random = Random::derive(&seed, "command");
        Self {
            local_id,
            cookie_secret: random.secret(),
            random,
            now,
            members: BTreeSet::new(),
            offline: BTreeSet::new(),
            remote_commands: BTreeMap::new(),
            registered: BTreeMap::new(),
            limits: CommandLimits::default(),
            dedup: DedupTable::default(),
            rate_limits: BTreeMap::new(),
            calls: BTreeMap::new(),
            held: AfterWrite::default(),
            deletions: AfterWrite::default(),
            running: BTreeMap::new(),
            sweep_at: now.instant + SWEEP_INTERVAL,
            writes: WriteSequence::default(),
            outbox: VecDeque::new(),
        }
    }

    /// Creates the state machine from stored key-value items, which may come in any order.
    ///
    /// Items of other state machines are ignored. Results are not stored, so all calls that had
    /// started become [`CallStatus::Interrupted`]. This bot's own calls are not resumed.
    ///
    /// Also returns the keys of corrupted items. A call that was stored in such an item may run a
    /// second time.
    #[must_use]
    pub fn restore(
        local_id: BotId,
        seed: [u8; 32],
        now: Now,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let mut commands = Self::new(local_id, seed, now);
        let mut corrupted = Vec::new();
        for (key, value) in items {
            if !persist::is_command_key(&key) || value.is_empty() {
                continue;
            }
            if commands.restore_item(&key, &value).is_err() {
                let key = String::from_utf8_lossy(&key).into_owned();
                warn!(%key, "ignoring corrupted storage item");
                corrupted.push(key);
            }
        }
        (commands, corrupted)
    }

    /// Replaces the default limits on incoming calls.
    pub(crate) fn set_limits(&mut self, limits: CommandLimits) {
        self.limits = limits;
        self.dedup.max_bytes_per_caller = limits.max_stored_bytes_per_caller;
        self.dedup.max_total_bytes = limits.max_stored_bytes;
        self.rate_limits.clear();
    }

    /// Handles a message of the command protocol. The caller must have authenticated `from` as its
    /// author, by the link or by the signature of its envelope.
    ///
    /// A call is executed. Pass those that the owner does not allow to
    /// [`handle_forbidden_call`](Self::handle_forbidden_call) instead.
    pub fn handle_message(&mut self, now: Now, from: BotId, message: CommandMessage) {
        self.update_clock(now);
        if self.admit_message(from) {
            match message {
                CommandMessage::Call(call) => self.handle_call(from, call, true),
                CommandMessage::Ready { call, cookie } => self.handle_ready(from, call, cookie),
                CommandMessage::Status { call, status } => self.handle_status(from, call, status),
                CommandMessage::Query(call) => self.handle_query(from, call),
            }
        }
        self.process_due();
    }

    /// Handles a call whose command the owner does not let `from` run (K-5).
    pub(crate) fn handle_forbidden_call(&mut self, now: Now, from: BotId, call: Call) {
        self.update_clock(now);
        if self.admit_message(from) {
            self.handle_call(from, call, false);
        }
        self.process_due();
    }

    /// Processes the timers that are due. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        self.update_clock(now);
        self.process_due();
    }

    /// Reports that `write` and all earlier writes are durable, which releases the actions that
    /// waited for them.
    pub fn handle_persisted(&mut self, now: Now, write: u64) {
        self.update_clock(now);
        self.writes.confirm(write);
        self.process_due();
    }

    /// Replaces the set of community members. Only members can call commands and be called.
    pub fn set_members(&mut self, now: Now, members: impl IntoIterator<Item = BotId>) {
        self.update_clock(now);
        self.members = members.into_iter().collect();
        self.remote_commands
            .retain(|member, _| self.members.contains(member));
        self.rate_limits
            .retain(|member, _| self.members.contains(member));
        self.process_due();
    }

    /// Updates which members are online (H-11). Until this is called, all are.
    pub(crate) fn set_online(&mut self, now: Now, is_online: impl Fn(&BotId) -> bool) {
        self.update_clock(now);
        let members = self.members.iter().copied();
        let offline = members.filter(|member| !is_online(member)).collect();
        for member in core::mem::replace(&mut self.offline, offline) {
            if is_online(&member) {
                self.handle_return(member);
            }
        }
        self.process_due();
    }

    /// Returns `false` if `member` appears to be offline.
    pub(crate) fn is_online(&self, member: &BotId) -> bool {
        !self.offline.contains(member)
    }

    /// Replaces the commands that `member` advertises. [`CallTarget::Any`] calls go only to members
    /// that advertise the command.
    ///
    /// Only the first [`MAX_COMMANDS_PER_MEMBER`] names are kept. Does nothing for a non-member.
    pub fn set_remote_commands(
        &mut self,
        member: BotId,
        names: impl IntoIterator<Item = CommandName>,
    ) {
        if self.members.contains(&member) {
            let names = names.into_iter().take(MAX_COMMANDS_PER_MEMBER).collect();
            self.remote_commands.insert(member, names);
        }
    }

    /// Returns the next action, or `None` if the output queue is empty.
    pub fn poll(&mut self) -> Option<CommandAction> {
        self.outbox.pop_front()
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) should be called next.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        self.running
            .values()
            .copied()
            .chain(self.calls_wake_at())
            .fold(self.sweep_at, Instant::min)
    }

    /// Calls a command on other members, and returns the id of the call.
    ///
    /// Progress and results are reported by [`CommandEvent::Status`], followed by exactly one
    /// [`CommandEvent::Ended`].
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`], and sends nothing, if the request exceeds a limit or matches no
    /// other member.
    pub fn call(&mut self, now: Now, request: CallRequest) -> Result<CallId, CallError> {
        self.update_clock(now);
        let id = self.open_call(request)?;
        self.process_due();
        Ok(id)
    }

    /// Completes an incoming command call with its result, which is sent to the caller.
    ///
    /// # Errors
    ///
    /// Returns a [`RespondError`], and changes nothing, if the invocation is not running or the
    /// result is too large.
    pub fn respond(
        &mut self,
        now: Now,
        invocation: &InvocationId,
        result: HandlerResult,
    ) -> Result<(), RespondError> {
        self.update_clock(now);
        self.complete_invocation(invocation, result)?;
        self.process_due();
        Ok(())
    }

    /// Registers a command with one line of help text.
    pub fn register_command(&mut self, name: CommandName, help: &str) {
        self.registered.insert(name, ShortText::new(help));
    }

    /// Unregisters a command. Later calls of it get [`CallStatus::UnknownCommand`].
    pub(crate) fn unregister_command(&mut self, name: &str) {
        self.registered.remove(name);
    }

    /// Returns this bot's registered commands with their help texts, for advertising to members.
    pub(crate) fn registered_commands(&self) -> impl Iterator<Item = (&CommandName, &ShortText)> {
        self.registered.iter()
    }

    /// Returns `true` if `member` advertises the command `name`.
    #[must_use]
    pub(crate) fn has_remote_command(&self, member: &BotId, name: &str) -> bool {
        self.remote_commands
            .get(member)
            .is_some_and(|names| names.contains(name))
    }

    fn update_clock(&mut self, now: Now) {
        self.now = Now {
            instant: now.instant.max(self.now.instant),
            wall: now.wall,
        };
    }

    fn notify(&mut self, event: CommandEvent) {
        self.enqueue_after_writes(CommandAction::Notify(event));
    }

    fn send(&mut self, to: Option<BotId>, message: CommandMessage) {
        self.enqueue_after_writes(CommandAction::Send { to, message });
    }

    /// Holds back `action` until all storage writes issued so far are durable (K-1). A message that
    /// is already held back is not queued again.
    fn enqueue_after_writes(&mut self, action: CommandAction) {
        let is_duplicate = matches!(action, CommandAction::Send { .. })
            && self.held.iter().any(|queued| *queued == action);
        if !is_duplicate {
            self.held.push(self.writes.last(), action);
        }
    }

    /// Returns `true` if `action` would announce the start of an incoming call that has already
    /// ended.
    fn is_stale(&self, action: &CommandAction) -> bool {
        let id = match action {
            CommandAction::Notify(CommandEvent::Invocation(invocation)) => invocation.id,
            CommandAction::Send {
                to: Some(to),
                message:
                    CommandMessage::Status {
                        call,
                        status: CallStatus::Accepted,
                    },
            } => InvocationId {
                caller: *to,
                call: *call,
            },
            _ => return false,
        };
        !self.running.contains_key(&id)
    }

    fn persist(&mut self, key: Bytes, value: Bytes) {
        self.outbox.push_back(CommandAction::Persist {
            write: self.writes.issue(),
            key,
            value,
        });
    }

    /// Runs the timers that are due, and releases the actions whose writes are durable.
    fn process_due(&mut self) {
        let now = self.now.instant;

        // K-5: an invocation ends at its deadline if the application has not responded.
        while let Some((&id, _)) = self.running.iter().find(|(_, deadline)| **deadline <= now) {
            debug!(caller = %id.caller, "invocation expired without a response");
            self.running.remove(&id);
            self.expire_invocation(id);
        }

        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_INTERVAL;
            let expiry_limit = UnixMillis(self.now.wall.0.saturating_sub(RETENTION_MS));
            let evictions = self.dedup.sweep(expiry_limit);
            self.persist_evictions(evictions);
        }

        self.process_due_calls();
        self.release_durable_actions();
    }

    fn release_durable_actions(&mut self) {
        while let Some(key) = self.deletions.pop(self.writes.durable()) {
            self.persist(key, Bytes::new());
        }
        while let Some(action) = self.held.pop(self.writes.durable()) {
            // An invocation can expire while its write is still pending. The application must then
            // not start it, and the caller must not be told that it is running.
            if !self.is_stale(&action) {
                self.outbox.push_back(action);
            }
        }
    }
}

/// The node chooses the route of each command message, so this state machine ignores link events.
impl StateMachine for Commands {
    fn wake_at(&self, _: Now) -> Option<Instant> {
        Some(self.wake_at())
    }

    fn handle_timeout(&mut self, now: Now) {
        self.handle_timeout(now);
    }

    fn handle_persisted(&mut self, now: Now, write: u64) {
        self.handle_persisted(now, write);
    }
}

redacted_debug!(Commands: local_id);
