//! Calls from other members: whether they run here, and how they are answered.

use core::time::Duration;

use subtle::ConstantTimeEq as _;

use super::dedup::DedupEntry;
use super::events::{
    CommandEvent, CommandScope, HandlerResult, Invocation, InvocationId, Principal, RespondError,
};
use super::message::{Call, CallId, CallStatus, CommandMessage, Cookie, MAX_PAYLOAD};
use super::{CommandName, Commands};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::time::{Instant, Now};
use crate::util::token_bucket::{Rate, TokenBucket};

/// New calls of one caller: more than people type, and each costs the disk two writes.
const CALL_RATE: Rate = Rate {
    per_second: 2,
    burst: 40,
};
/// Messages of one member that are answered at all.
const MESSAGE_RATE: Rate = Rate {
    per_second: 20,
    burst: 400,
};
/// Most runs of one caller at a time, and of all: chosen because handlers work, and somebody else
/// wants to call too.
pub(super) const RUNNING: (usize, usize) = (8, 64);
/// A call that seems younger than now is taken for one of now when it is this little.
const MAX_FRESH_SKEW_MS: u64 = 60_000;
/// How far ahead of this bot's clock a call may be dated, so that a caller whose clock is wrong for
/// an hour raises its horizon by no more.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 60 * 60 * 1000;
/// How long a pass is good: longer than the longest pause between two messages of a caller.
const COOKIE_LIFETIME: Duration = Duration::from_secs(60);

/// What a member may still cause.
#[derive(Clone, Debug)]
pub(super) struct RateLimits {
    calls: TokenBucket,
    messages: TokenBucket,
}

impl RateLimits {
    fn new(now: Instant) -> Self {
        Self {
            calls: TokenBucket::new(CALL_RATE, now),
            messages: TokenBucket::new(MESSAGE_RATE, now),
        }
    }
}

impl Commands {
    /// Whether a member's message is read at all.
    pub(super) fn admit_message(&mut self, from: BotId) -> bool {
        let now = self.now.instant;
        from != self.local_id
            && self.members.contains(&from)
            && self
                .rate_limits
                .entry(from)
                .or_insert_with(|| RateLimits::new(now))
                .messages
                .try_consume(now)
    }

    pub(super) fn handle_call(&mut self, from: BotId, call: Call) {
        if call.to.is_some_and(|to| to != self.local_id) {
            return;
        }
        if self.dedup.get(&from, &call.id).is_some() {
            return self.send_stored_status(from, call.id);
        }
        if let Some(status) = self.handle_new_call(from, &call) {
            self.send(
                Some(from),
                CommandMessage::Status {
                    call: call.id,
                    status,
                },
            );
        }
    }

    /// Returns what can be said without writing anything down, as it promises nothing, or nothing
    /// that could change.
    fn handle_new_call(&mut self, from: BotId, call: &Call) -> Option<CallStatus> {
        if call.expires_at() <= self.dedup.horizon(&from) {
            return Some(CallStatus::Expired);
        }
        if call.created_at.0 > self.now.wall.0.saturating_add(MAX_CLOCK_SKEW_MS) {
            return Some(CallStatus::ClockSkew);
        }
        let refusal = match (
            self.registered.contains_key(&call.name),
            self.is_granted(from, &call.name),
        ) {
            // Everybody can read in the card what is offered.
            (false, _) => Some(CallStatus::UnknownCommand),
            (true, false) => Some(CallStatus::NotAllowed),
            (true, true) => None,
        };
        let has_cookie = call
            .cookie
            .is_some_and(|cookie| self.is_valid_cookie(&cookie, &from, &call.id));
        let running_for_caller = self
            .running
            .keys()
            .filter(|invocation| invocation.caller == from)
            .count();
        if refusal.is_none() && (running_for_caller >= RUNNING.0 || self.running.len() >= RUNNING.1)
        {
            return Some(CallStatus::Busy);
        }
        if refusal.is_none() && !has_cookie && (call.needs_cookie || !is_fresh(call, self.now)) {
            let cookie = self.make_cookie(&from, &call.id, self.now.instant);
            self.send(
                Some(from),
                CommandMessage::Ready {
                    call: call.id,
                    cookie,
                },
            );
            return None;
        }
        let now = self.now.instant;
        let entry = DedupEntry::new(call, refusal.unwrap_or(CallStatus::Accepted));
        let is_within_rate = self
            .rate_limits
            .get_mut(&from)
            .is_some_and(|caller| caller.calls.try_consume(now));
        if !is_within_rate || !self.ensure_capacity(&from, &entry) {
            return Some(CallStatus::Busy);
        }
        let (is_final, is_timely) = (entry.status.is_final(), is_fresh(call, self.now));
        let remaining_ms = if is_timely {
            call.expires_at().0 - self.now.wall.0
        } else {
            call.timeout_ms
        }
        .min(call.timeout_ms);
        self.store_call(from, call.id, entry);
        if !is_final {
            let (id, deadline) = (
                InvocationId {
                    caller: from,
                    call: call.id,
                },
                now + Duration::from_millis(remaining_ms),
            );
            let (name, arguments) = (call.name.clone(), call.arguments.clone());
            self.running.insert(id, deadline);
            self.notify(CommandEvent::Invocation(Invocation {
                id,
                name,
                arguments,
                deadline,
            }));
        }
        self.send_stored_status(from, call.id);
        None
    }

    /// Whether a caller has the right to a command.
    fn is_granted(&self, caller: BotId, name: &CommandName) -> bool {
        let rights = [Principal::AnyMember, Principal::Member(caller)].map(|who| {
            [
                (who, CommandScope::All),
                (who, CommandScope::Named(name.clone())),
            ]
        });
        rights
            .as_flattened()
            .iter()
            .any(|right| self.grants.contains(right))
    }

    fn ensure_capacity(&mut self, from: &BotId, entry: &DedupEntry) -> bool {
        if !self.dedup.has_capacity(from, entry) {
            let evictions = self.dedup.evict_for(from, entry.created_at, entry);
            self.persist_evictions(evictions);
        }
        self.dedup.has_capacity(from, entry)
    }

    /// How an accepted call stands. What is not known any more was forgotten.
    pub(super) fn handle_query(&mut self, from: BotId, call: CallId) {
        if self.dedup.get(&from, &call).is_some() {
            self.send_stored_status(from, call);
        } else {
            self.send(
                Some(from),
                CommandMessage::Status {
                    call,
                    status: CallStatus::Expired,
                },
            );
        }
    }

    /// Says what is written down about a call.
    fn send_stored_status(&mut self, caller: BotId, call: CallId) {
        if let Some(status) = self
            .dedup
            .get(&caller, &call)
            .map(|entry| entry.status.clone())
        {
            self.send(Some(caller), CommandMessage::Status { call, status });
        }
    }

    /// The host did not finish a run in its time.
    pub(super) fn expire_invocation(&mut self, invocation: InvocationId) {
        if let Some(entry) = self.dedup.get(&invocation.caller, &invocation.call) {
            let entry = DedupEntry {
                status: CallStatus::Expired,
                ..entry.clone()
            };
            self.store_call(invocation.caller, invocation.call, entry);
        }
    }

    pub(super) fn complete_invocation(
        &mut self,
        invocation: &InvocationId,
        outcome: HandlerResult,
    ) -> Result<(), RespondError> {
        let entry = self
            .dedup
            .get(&invocation.caller, &invocation.call)
            .filter(|_| self.running.contains_key(invocation));
        let mut entry = entry.ok_or(RespondError::NotRunning)?.clone();
        entry.status = match outcome {
            HandlerResult::Done(result) if result.len() > MAX_PAYLOAD => {
                return Err(RespondError::ResultTooLarge);
            }
            HandlerResult::Done(result) => CallStatus::Done(result),
            HandlerResult::Failed(text) => CallStatus::Failed(text),
            HandlerResult::Refused(text) => CallStatus::Refused(text),
        };
        self.running.remove(invocation);
        self.store_call(invocation.caller, invocation.call, entry);
        self.send_stored_status(invocation.caller, invocation.call);
        Ok(())
    }

    /// Nothing has to be remembered of a pass: it holds when it was given, and a hash that only
    /// this bot can make.
    fn make_cookie(&self, caller: &BotId, call: &CallId, at: Instant) -> Cookie {
        let at = at.as_nanos().to_be_bytes();
        let hash = sha256(&[
            b"interbot cookie\0",
            &self.cookie_secret[..],
            caller.as_bytes(),
            &call.0,
            &at,
        ]);
        let mut cookie = [0; 24];
        cookie[..8].copy_from_slice(&at);
        cookie[8..].copy_from_slice(&hash[..16]);
        Cookie(cookie)
    }

    fn is_valid_cookie(&self, cookie: &Cookie, caller: &BotId, call: &CallId) -> bool {
        let at = Instant::from_nanos(
            cookie
                .0
                .first_chunk()
                .map_or(0, |at| u64::from_be_bytes(*at)),
        );
        let is_ours = self.make_cookie(caller, call, at).0.ct_eq(&cookie.0);
        at <= self.now.instant && self.now.instant <= at + COOKIE_LIFETIME && is_ours.into()
    }
}

/// Whether a call is one of now, by this bot's clock. Any other may have been held back by
/// somebody, so its caller is asked whether it still waits.
fn is_fresh(call: &Call, now: Now) -> bool {
    call.created_at.0 <= now.wall.0.saturating_add(MAX_FRESH_SKEW_MS)
        && now.wall < call.expires_at()
}
