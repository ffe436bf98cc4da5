//! Commands are remote calls: a member calls, other members run the command, and their answers come back.
//!
//! The crate runs nothing: it delivers, and the host runs. A call runs at most once at each bot, however often, late or
//! disordered it comes, whoever restarts, and whatever the clocks say; of those who could run it ([`Target::Any`]) one does.
//! The host signs and carries messages, tells who signed what it hands in, stores records, and tells the time.

mod calls;
mod events;
mod memory;
mod message;
mod records;
mod runs;
#[cfg(test)]
mod tests;
mod text;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zeroize::Zeroizing;

pub use calls::MAX_CALLS;
use calls::OpenCall;
pub use events::{
    CallError, CommandAction, CommandEvent, FinishError, Outcome, Request, Run, RunId, Target,
    Which, Who,
};
use memory::Memory;
pub use message::{
    Answer, Call, CallId, CommandMessage, MAX_COMMAND_MESSAGE, MAX_SPAN_MS, MAX_VALUE, Pass,
};
use runs::Allowance;
pub use text::{CommandName, MAX_NAME, MAX_WORDS, NameError, Words};

use crate::crypto::Random;
use crate::identity::BotId;
use crate::macros::brief_debug;
use crate::protocol::Machine;
use crate::time::{Instant, Now};

/// Most commands that are known of another member.
pub const MAX_OFFERS: usize = 256;

/// How often is looked what can be forgotten.
const SWEEP: Duration = Duration::from_secs(3_600);
/// How long after its end a call is remembered for a caller that makes no others: its clock may be as far off.
const KEEP_MS: u64 = 24 * 60 * 60 * 1000;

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
/// bots[1].allow(Who::Everybody, Which::One(uptime.clone()));
/// let nothing = &[0xf6][..]; // null, in CBOR
/// let call = bots[0].call(now, Request::new(Target::One(bob), uptime, nothing))?;
///
/// let mut answers = Vec::new();
/// for _ in 0..10 {
///     for me in 0..2 {
///         while let Some(action) = bots[me].poll() {
///             match action {
///                 // Signed, sent, and checked over there.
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
    own: BotId,
    random: Random,
    /// Makes passes. A new one at each start.
    secret: Zeroizing<[u8; 32]>,
    now: Now,
    members: BTreeSet<BotId>,
    /// What others offer.
    offered: BTreeMap<BotId, BTreeSet<CommandName>>,
    /// What this bot offers, with a line of help each.
    offers: BTreeMap<CommandName, Words>,
    /// Who may run what here.
    rights: BTreeSet<(Who, Which)>,
    memory: Memory,
    callers: BTreeMap<BotId, Allowance>,
    calls: BTreeMap<CallId, OpenCall>,
    /// What is done once that write is durable, and all before it.
    held: VecDeque<(u64, CommandAction)>,
    /// What the host runs, and until when.
    running: BTreeMap<RunId, Instant>,
    sweep_at: Instant,
    writes: u64,
    durable: u64,
    outbox: VecDeque<CommandAction>,
}

impl Commands {
    /// Begins without records. `seed` is 32 random bytes, new ones at each start.
    #[must_use]
    pub fn new(own: BotId, seed: [u8; 32], now: Now) -> Self {
        let mut random = Random::child(&seed, "command");
        Self {
            own,
            secret: random.secret(),
            random,
            now,
            members: BTreeSet::new(),
            offered: BTreeMap::new(),
            offers: BTreeMap::new(),
            rights: BTreeSet::new(),
            memory: Memory::default(),
            callers: BTreeMap::new(),
            calls: BTreeMap::new(),
            held: VecDeque::new(),
            running: BTreeMap::new(),
            sweep_at: now.instant + SWEEP,
            writes: 0,
            durable: 0,
            outbox: VecDeque::new(),
        }
    }

    /// Goes on from the records that the host stored, in any order; those whose keys do not begin with `command/` are ignored.
    /// What ran when the bot stopped counts as interrupted. Own calls are not waited for any more.
    /// Returns besides the names of records that are damaged: a call that stood in one may run a second time.
    #[must_use]
    pub fn restore(
        own: BotId,
        seed: [u8; 32],
        now: Now,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let (mut commands, mut damaged) = (Self::new(own, seed, now), Vec::new());
        for (key, value) in records {
            let is_ours = records::is_ours(&key) && !value.is_empty();
            if is_ours && commands.restore_record(&key, &value).is_err() {
                damaged.push(String::from_utf8_lossy(&key).into_owned());
            }
        }
        (commands, damaged)
    }

    // ---- what happened ----

    /// Takes a message that `from` signed for this community, however it came here.
    pub fn handle_message(&mut self, now: Now, from: BotId, message: CommandMessage) {
        self.tell_time(now);
        if self.admit(from) {
            match message {
                CommandMessage::Call(call) => self.take_call(from, call),
                CommandMessage::Ready { call, pass } => self.take_ready(from, call, pass),
                CommandMessage::Answer { call, answer } => self.take_answer(from, call, answer),
                CommandMessage::Ask(call) => self.take_ask(from, call),
            }
        }
        self.settle();
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Now) {
        self.tell_time(now);
        self.settle();
    }

    /// Tells that this write, and all before it, are durable: what waited for it goes on.
    pub fn persisted(&mut self, now: Now, write: u64) {
        self.tell_time(now);
        self.durable = self.durable.max(write);
        self.settle();
    }

    /// Tells who is a member now.
    pub fn set_members(&mut self, now: Now, members: impl IntoIterator<Item = BotId>) {
        self.tell_time(now);
        self.members = members.into_iter().collect();
        self.offered.retain(|who, _| self.members.contains(who));
        self.callers.retain(|who, _| self.members.contains(who));
        self.settle();
    }

    /// Tells what a member offers, by its own word; of more than [`MAX_OFFERS`] commands the rest is left out.
    pub fn set_offers_of(&mut self, member: BotId, names: impl IntoIterator<Item = CommandName>) {
        if self.members.contains(&member) {
            self.offered
                .insert(member, names.into_iter().take(MAX_OFFERS).collect());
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
    pub fn call(&mut self, now: Now, request: Request) -> Result<CallId, CallError> {
        self.tell_time(now);
        let id = self.open_call(request)?;
        self.settle();
        Ok(id)
    }

    /// Ends a run; the caller hears of it once it is durable.
    ///
    /// # Errors
    /// [`FinishError`]; nothing is changed.
    pub fn finish(&mut self, now: Now, run: &RunId, outcome: Outcome) -> Result<(), FinishError> {
        self.tell_time(now);
        self.end_run(run, outcome)?;
        self.settle();
        Ok(())
    }

    /// Offers a command, with a line of help. Nobody may run it until that is [allowed](Self::allow).
    pub fn offer(&mut self, name: CommandName, help: &str) {
        self.offers.insert(name, Words::new(help));
    }

    /// Offers a command no longer.
    pub fn withdraw(&mut self, name: &str) {
        self.offers.remove(name);
    }

    /// Gives a right. At the start nobody has any; they are not written down.
    pub fn allow(&mut self, who: Who, which: Which) {
        self.rights.insert((who, which));
    }

    /// Revokes a right that the same arguments gave: what everybody may, one still may.
    pub fn forbid(&mut self, who: Who, which: Which) {
        self.rights.remove(&(who, which));
    }

    // ---- what it knows ----

    /// What this bot offers, with the help: tell it to the others.
    pub fn offers(&self) -> impl Iterator<Item = (&CommandName, &Words)> {
        self.offers.iter()
    }

    /// Whether another member offers a command, as far as is known.
    #[must_use]
    pub fn does_offer(&self, member: &BotId, name: &str) -> bool {
        self.offered
            .get(member)
            .is_some_and(|names| names.contains(name))
    }

    // ---- inside ----

    fn tell_time(&mut self, now: Now) {
        self.now = Now {
            instant: now.instant.max(self.now.instant),
            wall: now.wall,
        };
    }

    fn notify(&mut self, event: CommandEvent) {
        self.hold(CommandAction::Notify(event));
    }

    fn send(&mut self, to: Option<BotId>, message: CommandMessage) {
        self.hold(CommandAction::Send { to, message });
    }

    /// Does something once all that was written by now is durable; what is to be said already, once.
    fn hold(&mut self, action: CommandAction) {
        let is_said = matches!(action, CommandAction::Send { .. });
        if !is_said || self.held.iter().all(|(_, held)| *held != action) {
            self.held.push_back((self.writes, action));
        }
    }

    /// Whether it speaks of a run that is over: the last word on that one comes behind.
    fn is_stale(&self, action: &CommandAction) -> bool {
        let run = match action {
            CommandAction::Notify(CommandEvent::Run(run)) => run.id,
            CommandAction::Send {
                to: Some(to),
                message:
                    CommandMessage::Answer {
                        call,
                        answer: Answer::Accepted,
                    },
            } => RunId {
                caller: *to,
                call: *call,
            },
            _ => return false,
        };
        !self.running.contains_key(&run)
    }

    fn persist(&mut self, key: Bytes, value: Bytes) {
        self.writes += 1;
        self.outbox.push_back(CommandAction::Persist {
            write: self.writes,
            key,
            value,
        });
    }

    /// Does what is due.
    fn settle(&mut self) {
        let now = self.now.instant;
        while let Some(run) = self
            .running
            .iter()
            .find(|(_, until)| **until <= now)
            .map(|(run, _)| *run)
        {
            self.running.remove(&run);
            self.end_late(run);
        }
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP;
            let by = crate::time::UnixMillis(self.now.wall.0.saturating_sub(KEEP_MS));
            let forgotten = self.memory.sweep(by);
            self.write_forgotten(forgotten);
        }
        self.tick_calls();
        while self
            .held
            .front()
            .is_some_and(|(write, _)| *write <= self.durable)
        {
            match self.held.pop_front() {
                Some((_, CommandAction::Persist { key, value, .. })) => self.persist(key, value),
                // Its time was over before the disk was ready.
                Some((_, action)) if self.is_stale(&action) => {}
                action => self.outbox.extend(action.map(|(_, action)| action)),
            }
        }
    }
}

/// Commands travel in letters, and know of no links.
impl Machine for Commands {
    fn wake_at(&self, _: Now) -> Option<Instant> {
        Some(self.wake_at())
    }

    fn handle_tick(&mut self, now: Now) {
        self.handle_tick(now);
    }

    fn persisted(&mut self, now: Now, write: u64) {
        self.persisted(now, write);
    }
}

brief_debug!(Commands: own);
