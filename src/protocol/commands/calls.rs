//! This bot's own calls: whom it asks, how often, and with what result.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Commands;
use super::events::{CallError, CommandEvent, Request, Target};
use super::message::{Answer, Call, CallId, CommandMessage, MAX_SPAN_MS, MAX_VALUE, Pass};
use crate::identity::BotId;
use crate::time::Instant;

/// Most calls that are waited for at a time.
pub const MAX_CALLS: usize = 256;

/// The first pause before a message is sent again; each is twice as long as the one before, up to half a minute.
const PAUSE: Duration = Duration::from_secs(2);
const LONGEST_DOUBLING: u8 = 4;
/// How long one of those who could run a command is waited for before another is asked.
const NEXT: Duration = Duration::from_secs(1);
/// Those who did not hear a call to all are asked again one after the other, not all at once.
const APART: Duration = Duration::from_millis(10);
/// Passes that are used at once: a bot that gives more is answered as if it were silent.
const PASSES: u8 = 8;

/// A bot that is to answer.
#[derive(Clone, Debug)]
struct Callee {
    answer: Option<Answer>,
    pass: Option<Pass>,
    passes: u8,
    /// How often a message went to it alone.
    times: u8,
    /// When the next one goes.
    at: Instant,
}

/// A call that is waited for.
#[derive(Clone, Debug)]
pub(super) struct OpenCall {
    call: Call,
    target: Target,
    /// Of those who could, the one that was told to run it. No other ever is.
    chosen: Option<BotId>,
    asked: BTreeMap<BotId, Callee>,
    deadline: Instant,
    /// Whether all are still to be told.
    is_untold: bool,
    /// When there is something to do.
    due_at: Instant,
}

impl Callee {
    fn is_waited_for(&self) -> bool {
        !self.answer.as_ref().is_some_and(Answer::is_last)
    }
}

impl OpenCall {
    /// Looks anew when there is something to do.
    fn plan(&mut self, now: Instant) {
        let next = self
            .asked
            .values()
            .filter(|asked| asked.is_waited_for())
            .map(|asked| asked.at)
            .min();
        self.due_at = next
            .filter(|_| !self.is_untold)
            .map_or(now, |at| at.min(self.deadline));
    }

    /// What goes to one bot now.
    fn message(&self, to: BotId, asked: &Callee) -> CommandMessage {
        if asked.answer == Some(Answer::Accepted) {
            return CommandMessage::Ask(self.call.id);
        }
        let to = if self.target == Target::All {
            None
        } else {
            Some(to)
        };
        CommandMessage::Call(Call {
            to,
            pass: asked.pass,
            ..self.call.clone()
        })
    }
}

impl Commands {
    pub(super) fn open_call(&mut self, request: Request) -> Result<CallId, CallError> {
        let span_ms = u64::try_from(request.within.as_millis()).unwrap_or(u64::MAX);
        if request.arguments.len() > MAX_VALUE {
            return Err(CallError::Arguments);
        }
        if !(1..=MAX_SPAN_MS).contains(&span_ms) {
            return Err(CallError::Span);
        }
        if self.calls.len() >= MAX_CALLS {
            return Err(CallError::TooMany);
        }
        let asked = self.whom_to_ask(&request);
        if asked.is_empty() {
            return Err(CallError::Nobody);
        }
        let mut id = [0; 16];
        self.random.fill(&mut id);
        let id = CallId(id);
        let call = Call {
            id,
            to: None,
            made_at: self.now.wall,
            span_ms,
            needs_pass: request.target == Target::Any,
            name: request.name,
            arguments: request.arguments,
            pass: None,
        };
        let deadline = self.now.instant + request.within;
        let (target, is_untold, due_at) = (
            request.target,
            request.target == Target::All,
            self.now.instant,
        );
        self.calls.insert(
            id,
            OpenCall {
                call,
                target,
                chosen: None,
                asked,
                deadline,
                is_untold,
                due_at,
            },
        );
        Ok(id)
    }

    /// Who is to answer, and when each is written to.
    fn whom_to_ask(&mut self, request: &Request) -> BTreeMap<BotId, Callee> {
        let others = self.members.iter().copied().filter(|who| *who != self.own);
        let mut whom: Vec<BotId> = match request.target {
            Target::One(who) => others.filter(|other| *other == who).collect(),
            Target::All => others.collect(),
            Target::Any => others
                .filter(|who| self.does_offer(who, request.name.as_str()))
                .collect(),
        };
        let (first, apart) = match request.target {
            Target::All => (PAUSE, APART),
            Target::One(_) => (Duration::ZERO, Duration::ZERO),
            Target::Any => {
                for last in (1..whom.len()).rev() {
                    let other = self.random.below(last as u64 + 1);
                    whom.swap(last, usize::try_from(other).unwrap_or(last));
                }
                (Duration::ZERO, NEXT)
            }
        };
        let mut at = self.now.instant + first;
        let mut asked = BTreeMap::new();
        for who in whom {
            asked.insert(
                who,
                Callee {
                    answer: None,
                    pass: None,
                    passes: 0,
                    times: 0,
                    at,
                },
            );
            at = at + apart;
        }
        asked
    }

    pub(super) fn take_ready(&mut self, from: BotId, id: CallId, pass: Pass) {
        let now = self.now.instant;
        let Some(open) = self.calls.get_mut(&id) else {
            return;
        };
        let Some(asked) = open.asked.get_mut(&from) else {
            return;
        };
        // Of a bot that accepted nothing else is wanted than its answer.
        if !asked.is_waited_for() || asked.answer == Some(Answer::Accepted) {
            return;
        }
        asked.pass = Some(pass);
        if asked.passes < PASSES {
            asked.passes += 1;
            asked.at = now;
        }
        open.plan(now);
        self.choose(id, from);
    }

    /// Of those who could run a call, this one does.
    fn choose(&mut self, id: CallId, who: BotId) {
        let Some(open) = self.calls.get_mut(&id) else {
            return;
        };
        if open.target != Target::Any || open.chosen.is_some() {
            return;
        }
        open.chosen = Some(who);
        open.asked.retain(|other, _| *other == who);
        open.plan(self.now.instant);
    }

    pub(super) fn take_answer(&mut self, from: BotId, id: CallId, answer: Answer) {
        let now = self.now.instant;
        let Some(open) = self.calls.get_mut(&id) else {
            return;
        };
        let Some(asked) = open.asked.get_mut(&from) else {
            return;
        };
        let is_news = match &asked.answer {
            None => true,
            // Messages overtake each other.
            Some(Answer::Accepted) => answer.is_last(),
            Some(before) => !before.is_last() && *before != answer,
        };
        if !is_news {
            return;
        }
        asked.answer = Some(answer.clone());
        let has_begun = matches!(
            answer,
            Answer::Accepted | Answer::Done(_) | Answer::Failed(_) | Answer::Interrupted
        );
        if open.target == Target::Any && open.chosen.is_none() && !has_begun {
            // Somebody else may be free.
            let next = open
                .asked
                .values_mut()
                .filter(|asked| asked.times == 0)
                .min_by_key(|asked| asked.at);
            if let Some(next) = next {
                next.at = now;
            }
        }
        open.plan(now);
        if has_begun {
            self.choose(id, from);
        }
        self.notify(CommandEvent::Answer {
            call: id,
            from,
            answer,
        });
    }

    /// Ends what is over, and says what is due.
    pub(super) fn tick_calls(&mut self) {
        let now = self.now.instant;
        let due = self.calls.iter().filter(|(_, open)| open.due_at <= now);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            let Some(mut open) = self.calls.remove(&id) else {
                continue;
            };
            if open.deadline <= now || !open.asked.values().any(Callee::is_waited_for) {
                let missing = open
                    .asked
                    .into_iter()
                    .filter(|(_, asked)| asked.is_waited_for());
                let missing = missing.map(|(who, asked)| (who, asked.answer)).collect();
                self.notify(CommandEvent::Ended { call: id, missing });
                continue;
            }
            if core::mem::take(&mut open.is_untold) {
                self.send(None, CommandMessage::Call(open.call.clone()));
            }
            self.write_to(&mut open);
            open.plan(now);
            self.calls.insert(id, open);
        }
    }

    fn write_to(&mut self, open: &mut OpenCall) {
        let now = self.now.instant;
        let due = open
            .asked
            .iter()
            .filter(|(_, asked)| asked.is_waited_for() && asked.at <= now);
        let due: Vec<BotId> = due.map(|(who, _)| *who).collect();
        for who in due {
            let Some(asked) = open.asked.get_mut(&who) else {
                continue;
            };
            let pause = PAUSE * (1 << asked.times.min(LONGEST_DOUBLING));
            let more = self
                .random
                .below(u64::try_from(pause.as_millis() / 4).unwrap_or(0));
            asked.at = now + pause + Duration::from_millis(more);
            asked.times = asked.times.saturating_add(1);
            let message = open.message(who, &open.asked[&who]);
            self.send(Some(who), message);
        }
    }

    /// When one of the calls needs the time.
    pub(super) fn calls_wake_at(&self) -> Option<Instant> {
        self.calls.values().map(|open| open.due_at).min()
    }
}
