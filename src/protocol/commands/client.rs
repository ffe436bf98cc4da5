//! This bot's own calls: whom it asks, how often, and with what result.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Commands;
use super::events::{CallError, CallRequest, CallTarget, CommandEvent};
use super::message::{
    Call, CallId, CallStatus, CommandMessage, Cookie, MAX_CALL_TIMEOUT_MS, MAX_PAYLOAD,
};
use crate::identity::BotId;
use crate::time::Instant;

/// Most calls that are waited for at a time.
pub const MAX_CALLS: usize = 256;

/// The first pause before a message is sent again; each is twice as long as the one before, up to half a minute.
const INITIAL_RETRY_INTERVAL: Duration = Duration::from_secs(2);
const MAX_BACKOFF_EXPONENT: u8 = 4;
/// How long one of those who could run a command is waited for before another is asked.
const NEXT_CANDIDATE_DELAY: Duration = Duration::from_secs(1);
/// Those who did not hear a call to all are asked again one after the other, not all at once.
const BROADCAST_RETRY_STAGGER: Duration = Duration::from_millis(10);
/// Passes that are used at once: a bot that gives more is answered as if it were silent.
const MAX_IMMEDIATE_COOKIE_RETRIES: u8 = 8;

/// A bot that is to answer.
#[derive(Clone, Debug)]
struct Callee {
    status: Option<CallStatus>,
    cookie: Option<Cookie>,
    cookie_retries: u8,
    /// How often a message went to it alone.
    attempts: u8,
    /// When the next one goes.
    send_at: Instant,
}

/// A call that is waited for.
#[derive(Clone, Debug)]
pub(super) struct OpenCall {
    call: Call,
    target: CallTarget,
    /// Of those who could, the one that was told to run it. No other ever is.
    chosen: Option<BotId>,
    callees: BTreeMap<BotId, Callee>,
    deadline: Instant,
    /// Whether all are still to be told.
    needs_broadcast: bool,
    /// When there is something to do.
    due_at: Instant,
}

impl Callee {
    fn is_pending(&self) -> bool {
        !self.status.as_ref().is_some_and(CallStatus::is_final)
    }
}

impl OpenCall {
    /// Looks anew when there is something to do.
    fn update_due_at(&mut self, now: Instant) {
        let next = self
            .callees
            .values()
            .filter(|callee| callee.is_pending())
            .map(|callee| callee.send_at)
            .min();
        self.due_at = next
            .filter(|_| !self.needs_broadcast)
            .map_or(now, |at| at.min(self.deadline));
    }

    /// What goes to one bot now.
    fn message_for(&self, to: BotId, callee: &Callee) -> CommandMessage {
        if callee.status == Some(CallStatus::Accepted) {
            return CommandMessage::Query(self.call.id);
        }
        let to = if self.target == CallTarget::All {
            None
        } else {
            Some(to)
        };
        CommandMessage::Call(Call {
            to,
            cookie: callee.cookie,
            ..self.call.clone()
        })
    }
}

impl Commands {
    pub(super) fn open_call(&mut self, request: CallRequest) -> Result<CallId, CallError> {
        let timeout_ms = u64::try_from(request.timeout.as_millis()).unwrap_or(u64::MAX);
        if request.arguments.len() > MAX_PAYLOAD {
            return Err(CallError::ArgumentsTooLarge);
        }
        if !(1..=MAX_CALL_TIMEOUT_MS).contains(&timeout_ms) {
            return Err(CallError::InvalidTimeout);
        }
        if self.calls.len() >= MAX_CALLS {
            return Err(CallError::TooManyCalls);
        }
        let callees = self.select_callees(&request);
        if callees.is_empty() {
            return Err(CallError::NoTarget);
        }
        let mut id = [0; 16];
        self.random.fill(&mut id);
        let id = CallId(id);
        let call = Call {
            id,
            to: None,
            created_at: self.now.wall,
            timeout_ms,
            needs_cookie: request.target == CallTarget::Any,
            name: request.name,
            arguments: request.arguments,
            cookie: None,
        };
        let deadline = self.now.instant + request.timeout;
        let (target, needs_broadcast, due_at) = (
            request.target,
            request.target == CallTarget::All,
            self.now.instant,
        );
        self.calls.insert(
            id,
            OpenCall {
                call,
                target,
                chosen: None,
                callees,
                deadline,
                needs_broadcast,
                due_at,
            },
        );
        Ok(id)
    }

    /// Who is to answer, and when each is written to.
    fn select_callees(&mut self, request: &CallRequest) -> BTreeMap<BotId, Callee> {
        let others = self
            .members
            .iter()
            .copied()
            .filter(|member| *member != self.local_id);
        let mut candidates: Vec<BotId> = match request.target {
            CallTarget::One(member) => others.filter(|other| *other == member).collect(),
            CallTarget::All => others.collect(),
            CallTarget::Any => others
                .filter(|member| self.has_remote_command(member, request.name.as_str()))
                .collect(),
        };
        let (first_delay, stagger) = match request.target {
            CallTarget::All => (INITIAL_RETRY_INTERVAL, BROADCAST_RETRY_STAGGER),
            CallTarget::One(_) => (Duration::ZERO, Duration::ZERO),
            CallTarget::Any => {
                for last in (1..candidates.len()).rev() {
                    let other = self.random.below(last as u64 + 1);
                    candidates.swap(last, usize::try_from(other).unwrap_or(last));
                }
                (Duration::ZERO, NEXT_CANDIDATE_DELAY)
            }
        };
        let mut at = self.now.instant + first_delay;
        let mut callees = BTreeMap::new();
        for member in candidates {
            callees.insert(
                member,
                Callee {
                    status: None,
                    cookie: None,
                    cookie_retries: 0,
                    attempts: 0,
                    send_at: at,
                },
            );
            at = at + stagger;
        }
        callees
    }

    pub(super) fn handle_ready(&mut self, from: BotId, id: CallId, cookie: Cookie) {
        let now = self.now.instant;
        let Some(open) = self.calls.get_mut(&id) else {
            return;
        };
        let Some(callee) = open.callees.get_mut(&from) else {
            return;
        };
        // Of a bot that accepted nothing else is wanted than its answer.
        if !callee.is_pending() || callee.status == Some(CallStatus::Accepted) {
            return;
        }
        callee.cookie = Some(cookie);
        if callee.cookie_retries < MAX_IMMEDIATE_COOKIE_RETRIES {
            callee.cookie_retries += 1;
            callee.send_at = now;
        }
        open.update_due_at(now);
        self.choose_callee(id, from);
    }

    /// Of those who could run a call, this one does.
    fn choose_callee(&mut self, id: CallId, member: BotId) {
        let Some(open) = self.calls.get_mut(&id) else {
            return;
        };
        if open.target != CallTarget::Any || open.chosen.is_some() {
            return;
        }
        open.chosen = Some(member);
        open.callees.retain(|other, _| *other == member);
        open.update_due_at(self.now.instant);
    }

    pub(super) fn handle_status(&mut self, from: BotId, id: CallId, status: CallStatus) {
        let now = self.now.instant;
        let Some(open) = self.calls.get_mut(&id) else {
            return;
        };
        let Some(callee) = open.callees.get_mut(&from) else {
            return;
        };
        let is_update = match &callee.status {
            None => true,
            // Messages overtake each other.
            Some(CallStatus::Accepted) => status.is_final(),
            Some(before) => !before.is_final() && *before != status,
        };
        if !is_update {
            return;
        }
        callee.status = Some(status.clone());
        let has_started = matches!(
            status,
            CallStatus::Accepted
                | CallStatus::Done(_)
                | CallStatus::Failed(_)
                | CallStatus::Interrupted
        );
        if open.target == CallTarget::Any && open.chosen.is_none() && !has_started {
            // Somebody else may be free.
            let next = open
                .callees
                .values_mut()
                .filter(|callee| callee.attempts == 0)
                .min_by_key(|callee| callee.send_at);
            if let Some(next) = next {
                next.send_at = now;
            }
        }
        open.update_due_at(now);
        if has_started {
            self.choose_callee(id, from);
        }
        self.notify(CommandEvent::Status {
            call: id,
            from,
            status,
        });
    }

    /// Ends what is over, and says what is due.
    pub(super) fn process_due_calls(&mut self) {
        let now = self.now.instant;
        let due = self.calls.iter().filter(|(_, open)| open.due_at <= now);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            let Some(mut open) = self.calls.remove(&id) else {
                continue;
            };
            if open.deadline <= now || !open.callees.values().any(Callee::is_pending) {
                let unfinished = open
                    .callees
                    .into_iter()
                    .filter(|(_, callee)| callee.is_pending());
                let unfinished = unfinished
                    .map(|(member, callee)| (member, callee.status))
                    .collect();
                self.notify(CommandEvent::Ended {
                    call: id,
                    unfinished,
                });
                continue;
            }
            if core::mem::take(&mut open.needs_broadcast) {
                self.send(None, CommandMessage::Call(open.call.clone()));
            }
            self.send_to_due_callees(&mut open);
            open.update_due_at(now);
            self.calls.insert(id, open);
        }
    }

    fn send_to_due_callees(&mut self, open: &mut OpenCall) {
        let now = self.now.instant;
        let due = open
            .callees
            .iter()
            .filter(|(_, callee)| callee.is_pending() && callee.send_at <= now);
        let due: Vec<BotId> = due.map(|(member, _)| *member).collect();
        for member in due {
            let Some(callee) = open.callees.get_mut(&member) else {
                continue;
            };
            let interval =
                INITIAL_RETRY_INTERVAL * (1 << callee.attempts.min(MAX_BACKOFF_EXPONENT));
            let jitter_ms = self
                .random
                .below(u64::try_from(interval.as_millis() / 4).unwrap_or(0));
            callee.send_at = now + interval + Duration::from_millis(jitter_ms);
            callee.attempts = callee.attempts.saturating_add(1);
            let message = open.message_for(member, &open.callees[&member]);
            self.send(Some(member), message);
        }
    }

    /// When one of the calls needs the time.
    pub(super) fn calls_wake_at(&self) -> Option<Instant> {
        self.calls.values().map(|open| open.due_at).min()
    }
}
