//! Calls from other members: whether they run here, and how they are answered.

use core::time::Duration;

use subtle::ConstantTimeEq as _;

use super::events::{CommandEvent, FinishError, Outcome, Run, RunId, Which, Who};
use super::memory::HeardCall;
use super::message::{Answer, Call, CallId, CommandMessage, MAX_VALUE, Pass};
use super::{CommandName, Commands};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::time::{Instant, Now};
use crate::util::token_bucket::{Budget, Rate};

/// New calls of one caller: more than people type, and each costs the disk two writes.
const CALLS: Rate = Rate {
    per_second: 2,
    burst: 40,
};
/// Messages of one member that are answered at all.
const MESSAGES: Rate = Rate {
    per_second: 20,
    burst: 400,
};
/// Most runs of one caller at a time, and of all: chosen because handlers work, and somebody else wants to call too.
pub(super) const RUNNING: (usize, usize) = (8, 64);
/// A call that seems younger than now is taken for one of now when it is this little.
const EARLY_MS: u64 = 60_000;
/// How far ahead of this bot's clock a call may be dated, so that a caller whose clock is wrong for an hour raises its horizon
/// by no more.
const AHEAD_MS: u64 = 24 * 60 * 60 * 1000;
/// How long a pass is good: longer than the longest pause between two messages of a caller.
const PASS: Duration = Duration::from_secs(60);

/// What a member may still cause.
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    calls: Budget,
    messages: Budget,
}

impl Allowance {
    fn new(now: Instant) -> Self {
        Self {
            calls: Budget::new(CALLS, now),
            messages: Budget::new(MESSAGES, now),
        }
    }
}

impl Commands {
    /// Whether a member's message is read at all.
    pub(super) fn admit(&mut self, from: BotId) -> bool {
        let now = self.now.instant;
        from != self.own
            && self.members.contains(&from)
            && self
                .callers
                .entry(from)
                .or_insert_with(|| Allowance::new(now))
                .messages
                .try_take(now)
    }

    pub(super) fn take_call(&mut self, from: BotId, call: Call) {
        if call.to.is_some_and(|to| to != self.own) {
            return;
        }
        if self.memory.get(&from, &call.id).is_some() {
            return self.say_stored(from, call.id);
        }
        if let Some(answer) = self.take_new(from, &call) {
            self.send(
                Some(from),
                CommandMessage::Answer {
                    call: call.id,
                    answer,
                },
            );
        }
    }

    /// Returns what can be said without writing anything down, as it promises nothing, or nothing that could change.
    fn take_new(&mut self, from: BotId, call: &Call) -> Option<Answer> {
        if call.until() <= self.memory.horizon(&from) {
            return Some(Answer::Late);
        }
        if call.made_at.0 > self.now.wall.0.saturating_add(AHEAD_MS) {
            return Some(Answer::ClocksApart);
        }
        let refusal = match (
            self.offers.contains_key(&call.name),
            self.may(from, &call.name),
        ) {
            // Everybody can read in the card what is offered.
            (false, _) => Some(Answer::NotOffered),
            (true, false) => Some(Answer::NotAllowed),
            (true, true) => None,
        };
        let has_pass = call
            .pass
            .is_some_and(|pass| self.is_own(&pass, &from, &call.id));
        let own = self.running.keys().filter(|run| run.caller == from).count();
        if refusal.is_none() && (own >= RUNNING.0 || self.running.len() >= RUNNING.1) {
            return Some(Answer::Busy);
        }
        if refusal.is_none() && !has_pass && (call.needs_pass || !is_timely(call, self.now)) {
            let pass = self.pass(&from, &call.id, self.now.instant);
            self.send(
                Some(from),
                CommandMessage::Ready {
                    call: call.id,
                    pass,
                },
            );
            return None;
        }
        let now = self.now.instant;
        let entry = HeardCall::new(call, refusal.unwrap_or(Answer::Accepted));
        let is_in_budget = self
            .callers
            .get_mut(&from)
            .is_some_and(|caller| caller.calls.try_take(now));
        if !is_in_budget || !self.find_room(&from, &entry) {
            return Some(Answer::Busy);
        }
        let (is_last, is_timely) = (entry.answer.is_last(), is_timely(call, self.now));
        let left = if is_timely {
            call.until().0 - self.now.wall.0
        } else {
            call.span_ms
        }
        .min(call.span_ms);
        self.write_run(from, call.id, entry);
        if !is_last {
            let (id, until) = (
                RunId {
                    caller: from,
                    call: call.id,
                },
                now + Duration::from_millis(left),
            );
            let (name, arguments) = (call.name.clone(), call.arguments.clone());
            self.running.insert(id, until);
            self.notify(CommandEvent::Run(Run {
                id,
                name,
                arguments,
                until,
            }));
        }
        self.say_stored(from, call.id);
        None
    }

    /// Whether a caller has the right to a command.
    fn may(&self, caller: BotId, name: &CommandName) -> bool {
        let rights = [Who::Everybody, Who::One(caller)]
            .map(|who| [(who, Which::All), (who, Which::One(name.clone()))]);
        rights
            .as_flattened()
            .iter()
            .any(|right| self.rights.contains(right))
    }

    fn find_room(&mut self, from: &BotId, entry: &HeardCall) -> bool {
        if !self.memory.has_room(from, entry) {
            let forgotten = self.memory.make_room(from, entry.made_at, entry);
            self.write_forgotten(forgotten);
        }
        self.memory.has_room(from, entry)
    }

    /// How an accepted call stands. What is not known any more was forgotten.
    pub(super) fn take_ask(&mut self, from: BotId, call: CallId) {
        if self.memory.get(&from, &call).is_some() {
            self.say_stored(from, call);
        } else {
            self.send(
                Some(from),
                CommandMessage::Answer {
                    call,
                    answer: Answer::Late,
                },
            );
        }
    }

    /// Says what is written down about a call.
    fn say_stored(&mut self, caller: BotId, call: CallId) {
        if let Some(answer) = self
            .memory
            .get(&caller, &call)
            .map(|entry| entry.answer.clone())
        {
            self.send(Some(caller), CommandMessage::Answer { call, answer });
        }
    }

    /// The host did not finish a run in its time.
    pub(super) fn end_late(&mut self, run: RunId) {
        if let Some(entry) = self.memory.get(&run.caller, &run.call) {
            let entry = HeardCall {
                answer: Answer::Late,
                ..entry.clone()
            };
            self.write_run(run.caller, run.call, entry);
        }
    }

    pub(super) fn end_run(&mut self, run: &RunId, outcome: Outcome) -> Result<(), FinishError> {
        let entry = self
            .memory
            .get(&run.caller, &run.call)
            .filter(|_| self.running.contains_key(run));
        let mut entry = entry.ok_or(FinishError::NotRunning)?.clone();
        entry.answer = match outcome {
            Outcome::Done(result) if result.len() > MAX_VALUE => return Err(FinishError::Result),
            Outcome::Done(result) => Answer::Done(result),
            Outcome::Failed(words) => Answer::Failed(words),
            Outcome::Refused(words) => Answer::Refused(words),
        };
        self.running.remove(run);
        self.write_run(run.caller, run.call, entry);
        self.say_stored(run.caller, run.call);
        Ok(())
    }

    /// Nothing has to be remembered of a pass: it holds when it was given, and a hash that only this bot can make.
    fn pass(&self, caller: &BotId, call: &CallId, at: Instant) -> Pass {
        let at = at.as_nanos().to_be_bytes();
        let hash = sha256(&[
            b"interbot pass\0",
            &self.secret[..],
            caller.as_bytes(),
            &call.0,
            &at,
        ]);
        let mut pass = [0; 24];
        pass[..8].copy_from_slice(&at);
        pass[8..].copy_from_slice(&hash[..16]);
        Pass(pass)
    }

    fn is_own(&self, pass: &Pass, caller: &BotId, call: &CallId) -> bool {
        let at = Instant::from_nanos(pass.0.first_chunk().map_or(0, |at| u64::from_be_bytes(*at)));
        let is_ours = self.pass(caller, call, at).0.ct_eq(&pass.0);
        at <= self.now.instant && self.now.instant <= at + PASS && is_ours.into()
    }
}

/// Whether a call is one of now, by this bot's clock. Any other may have been held back by somebody, so its caller is asked
/// whether it still waits.
fn is_timely(call: &Call, now: Now) -> bool {
    call.made_at.0 <= now.wall.0.saturating_add(EARLY_MS) && now.wall < call.until()
}
