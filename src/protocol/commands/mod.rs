//! Commands are remote calls: a member calls, other members run the command, and their answers come back.
//!
//! The crate runs nothing: it delivers, and the host runs. A call runs at most once at each bot, however often, late or
//! disordered it comes, whoever restarts, and whatever the clocks say; of those who could run it ([`Target::Any`]) one does.
//! The host signs and carries messages, tells who signed what it hands in, stores records, and tells the time.

mod client;
mod dedup;
mod events;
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

pub use client::MAX_CALLS;
use client::OpenCall;
use dedup::DedupTable;
pub use events::{
    CallError, CallRequest, CallTarget, CommandAction, CommandEvent, CommandScope, HandlerResult,
    Invocation, InvocationId, Principal, RespondError,
};
pub use message::{
    Call, CallId, CallStatus, CommandMessage, Cookie, MAX_CALL_TIMEOUT_MS, MAX_COMMAND_MESSAGE,
    MAX_PAYLOAD,
};
use server::RateLimits;
pub use text::{CommandName, InvalidCommandName, MAX_NAME, MAX_SHORT_TEXT, ShortText};

use crate::crypto::Random;
use crate::identity::BotId;
use crate::macros::redacted_debug;
use crate::protocol::StateMachine;
use crate::time::{Instant, Now};

/// Most commands that are known of another member.
pub const MAX_COMMANDS_PER_MEMBER: usize = 256;

/// How often is looked what can be forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long after its end a call is remembered for a caller that makes no others: its clock may be as far off.
const RETENTION_MS: u64 = 24 * 60 * 60 * 1000;

/// One bot's part in the commands of its community.
///
/// ```
/// use interbot::protocol::commands::*;
/// use interbot::{Identity, Instant, Now, UnixMillis};
///
/// let [ann, bob] = [1, 2].map(|seed| Identity::from_seed([seed; 32]).id());
/// let now = Now { instant: Instant::ZERO, wall: UnixMillis(1_760_000_000_000) };
/// let mut bots = [ann, bob].map(|own| Commands::new(own, [7; 32], now));
/// bots.iter_mut().for_each(|bot| bot.set_members(now, [ann, bob]));
///
/// let uptime = CommandName::new("uptime")?;
/// bots[1].offer(uptime.clone(), "how long the bot has been running");
/// bots[1].allow(Who::Everybody, CommandScope::One(uptime.clone()));
/// let nothing = &[0xf6][..]; // null, in CBOR
/// let call = bots[0].call(now, Request::new(Target::One(bob), uptime, nothing))?;
///
/// let mut answers = Vec::new();
/// for _ in 0..10 {
///     for me in 0..2 {
///         while let Some(action) = bots[me].poll() {
///             match action {
///                 // SignedMessage, sent, and checked over there.
///                 CommandAction::Send { message, .. } => bots[1 - me].handle_message(now, [ann, bob][me], message),
///                 CommandAction::Persist { write, .. } => bots[me].persisted(now, write), // once it is stored
///                 CommandAction::Notify(CommandEvent::Run(run)) => {
///                     bots[me].finish(now, &run.id, Outcome::Done([0x18, 42][..].into()))?;
///                 }
///                 CommandAction::Notify(CommandEvent::Answer { answer, .. }) => answers.push(answer),
///                 CommandAction::Notify(_) => {}
///             }
///         }
///     }
/// }
/// assert_eq!(answers, [Answer::Accepted, Answer::Done([0x18, 42][..].into())]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Commands {
    local_id: BotId,
    random: Random,
    /// Makes passes. A new one at each start.
    cookie_secret: Zeroizing<[u8; 32]>,
    now: Now,
    members: BTreeSet<BotId>,
    /// What others offer.
    remote_commands: BTreeMap<BotId, BTreeSet<CommandName>>,
    /// What this bot offers, with a line of help each.
    registered: BTreeMap<CommandName, ShortText>,
    /// Who may run what here.
    grants: BTreeSet<(Principal, CommandScope)>,
    dedup: DedupTable,
    rate_limits: BTreeMap<BotId, RateLimits>,
    calls: BTreeMap<CallId, OpenCall>,
    /// What is done once that write is durable, and all before it.
    awaiting_durability: VecDeque<(u64, CommandAction)>,
    /// What the host runs, and until when.
    running: BTreeMap<InvocationId, Instant>,
    sweep_at: Instant,
    last_write: u64,
    durable_write: u64,
    outbox: VecDeque<CommandAction>,
}

impl Commands {
    /// Begins without records. `seed` is 32 random bytes, new ones at each start.
    #[must_use]
    pub fn new(local_id: BotId, seed: [u8; 32], now: Now) -> Self {
        let mut random = Random::derive(&seed, "command");
        Self {
            local_id,
            cookie_secret: random.secret(),
            random,
            now,
            members: BTreeSet::new(),
            remote_commands: BTreeMap::new(),
            registered: BTreeMap::new(),
            grants: BTreeSet::new(),
            dedup: DedupTable::default(),
            rate_limits: BTreeMap::new(),
            calls: BTreeMap::new(),
            awaiting_durability: VecDeque::new(),
            running: BTreeMap::new(),
            sweep_at: now.instant + SWEEP_INTERVAL,
            last_write: 0,
            durable_write: 0,
            outbox: VecDeque::new(),
        }
    }

    /// Goes on from the records that the host stored, in any order; those whose keys do not begin with `command/` are ignored.
    /// What ran when the bot stopped counts as interrupted. Own calls are not waited for any more.
    /// Returns besides the names of records that are damaged: a call that stood in one may run a second time.
    #[must_use]
    pub fn restore(
        local_id: BotId,
        seed: [u8; 32],
        now: Now,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let (mut commands, mut corrupted) = (Self::new(local_id, seed, now), Vec::new());
        for (key, value) in items {
            let is_ours = persist::is_command_key(&key) && !value.is_empty();
            if is_ours && commands.restore_item(&key, &value).is_err() {
                corrupted.push(String::from_utf8_lossy(&key).into_owned());
            }
        }
        (commands, corrupted)
    }

    // ---- what happened ----

    /// Takes a message that `from` signed for this community, however it came here.
    pub fn handle_message(&mut self, now: Now, from: BotId, message: CommandMessage) {
        self.update_clock(now);
        if self.admit_message(from) {
            match message {
                CommandMessage::Call(call) => self.handle_call(from, call),
                CommandMessage::Ready { call, cookie } => self.handle_ready(from, call, cookie),
                CommandMessage::Status { call, status } => self.handle_status(from, call, status),
                CommandMessage::Query(call) => self.handle_query(from, call),
            }
        }
        self.process_due();
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Now) {
        self.update_clock(now);
        self.process_due();
    }

    /// Tells that this write, and all before it, are durable: what waited for it goes on.
    pub fn handle_persisted(&mut self, now: Now, write: u64) {
        self.update_clock(now);
        self.durable_write = self.durable_write.max(write);
        self.process_due();
    }

    /// Tells who is a member now.
    pub fn set_members(&mut self, now: Now, members: impl IntoIterator<Item = BotId>) {
        self.update_clock(now);
        self.members = members.into_iter().collect();
        self.remote_commands
            .retain(|who, _| self.members.contains(who));
        self.rate_limits.retain(|who, _| self.members.contains(who));
        self.process_due();
    }

    /// Tells what a member offers, by its own word; of more than [`MAX_COMMANDS_PER_MEMBER`] commands the rest is left out.
    pub fn set_remote_commands(
        &mut self,
        member: BotId,
        names: impl IntoIterator<Item = CommandName>,
    ) {
        if self.members.contains(&member) {
            self.remote_commands.insert(
                member,
                names.into_iter().take(MAX_COMMANDS_PER_MEMBER).collect(),
            );
        }
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<CommandAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        let ends = self.running.values().copied();
        ends.chain(self.calls_wake_at())
            .fold(self.sweep_at, Instant::min)
    }

    // ---- what the host wishes ----

    /// Calls a command. What comes of it is told by [`CommandEvent::Answer`], and at the end once by [`CommandEvent::Ended`].
    ///
    /// # Errors
    /// [`CallError`]; nothing is changed.
    pub fn call(&mut self, now: Now, request: CallRequest) -> Result<CallId, CallError> {
        self.update_clock(now);
        let id = self.open_call(request)?;
        self.process_due();
        Ok(id)
    }

    /// Ends a run; the caller hears of it once it is durable.
    ///
    /// # Errors
    /// [`RespondError`]; nothing is changed.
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

    /// Offers a command, with a line of help. Nobody may run it until that is [allowed](Self::allow).
    pub fn register_command(&mut self, name: CommandName, help: &str) {
        self.registered.insert(name, ShortText::new(help));
    }

    /// Offers a command no longer.
    pub fn unregister_command(&mut self, name: &str) {
        self.registered.remove(name);
    }

    /// Gives a right. At the start nobody has any; they are not written down.
    pub fn grant(&mut self, principal: Principal, scope: CommandScope) {
        self.grants.insert((principal, scope));
    }

    /// Revokes a right that the same arguments gave: what everybody may, one still may.
    pub fn revoke(&mut self, principal: Principal, scope: CommandScope) {
        self.grants.remove(&(principal, scope));
    }

    // ---- what it knows ----

    /// What this bot offers, with the help: tell it to the others.
    pub fn registered_commands(&self) -> impl Iterator<Item = (&CommandName, &ShortText)> {
        self.registered.iter()
    }

    /// Whether another member offers a command, as far as is known.
    #[must_use]
    pub fn has_remote_command(&self, member: &BotId, name: &str) -> bool {
        self.remote_commands
            .get(member)
            .is_some_and(|names| names.contains(name))
    }

    // ---- inside ----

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

    /// Does something once all that was written by now is durable; what is to be said already, once.
    fn enqueue_after_writes(&mut self, action: CommandAction) {
        let is_send = matches!(action, CommandAction::Send { .. });
        if !is_send
            || self
                .awaiting_durability
                .iter()
                .all(|(_, held)| *held != action)
        {
            self.awaiting_durability
                .push_back((self.last_write, action));
        }
    }

    /// Whether it speaks of a run that is over: the last word on that one comes behind.
    fn is_stale(&self, action: &CommandAction) -> bool {
        let invocation = match action {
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
        !self.running.contains_key(&invocation)
    }

    fn persist(&mut self, key: Bytes, value: Bytes) {
        self.last_write += 1;
        self.outbox.push_back(CommandAction::Persist {
            write: self.last_write,
            key,
            value,
        });
    }

    /// Does what is due.
    fn process_due(&mut self) {
        let now = self.now.instant;
        while let Some(invocation) = self
            .running
            .iter()
            .find(|(_, until)| **until <= now)
            .map(|(invocation, _)| *invocation)
        {
            self.running.remove(&invocation);
            self.expire_invocation(invocation);
        }
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_INTERVAL;
            let by = crate::time::UnixMillis(self.now.wall.0.saturating_sub(RETENTION_MS));
            let forgotten = self.dedup.sweep(by);
            self.persist_evictions(forgotten);
        }
        self.process_due_calls();
        while self
            .awaiting_durability
            .front()
            .is_some_and(|(write, _)| *write <= self.durable_write)
        {
            match self.awaiting_durability.pop_front() {
                Some((_, CommandAction::Persist { key, value, .. })) => self.persist(key, value),
                // Its time was over before the disk was ready.
                Some((_, action)) if self.is_stale(&action) => {}
                action => self.outbox.extend(action.map(|(_, action)| action)),
            }
        }
    }
}

/// Commands travel in letters, and know of no links.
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
