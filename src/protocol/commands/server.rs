//! The serving side: admits, deduplicates and responds to incoming calls (K-1 to K-5).

use core::time::Duration;

use subtle::ConstantTimeEq as _;

use super::dedup::DedupEntry;
use super::events::{CommandEvent, HandlerResult, Invocation, InvocationId, RespondError};
use super::message::{Call, CallId, CallStatus, CommandMessage, Cookie, MAX_PAYLOAD};
use super::{CommandLimits, Commands};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::macros::debug;
use crate::time::{Instant, Now, UnixMillis};
use crate::util::token_bucket::TokenBucket;

/// How far ahead of our clock a call may be dated, in milliseconds, and still run without a cookie
/// exchange to prove its freshness.
const MAX_FRESH_SKEW_MS: u64 = 60_000;
/// Maximum time in milliseconds by which a call may be dated ahead of the local clock. It bounds
/// how long a caller is locked out after its fast clock is corrected.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 60 * 60 * 1000;
/// How long a freshness cookie that was issued to a caller stays valid. This exceeds a caller's
/// longest retransmission interval.
const COOKIE_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(super) struct RateLimits {
    calls: TokenBucket,
    messages: TokenBucket,
}

impl RateLimits {
    fn new(limits: &CommandLimits, now: Instant) -> Self {
        Self {
            calls: TokenBucket::new(limits.call_rate, now),
            messages: TokenBucket::new(limits.message_rate(), now),
        }
    }
}

impl Commands {
    /// Returns `true` if `from` is another member and is within its message rate limit (K-5).
    pub(super) fn admit_message(&mut self, from: BotId) -> bool {
        if from == self.local_id || !self.members.contains(&from) {
            debug!(%from, "dropping command message: sender is not another member");
            return false;
        }
        let now = self.now.instant;
        let limits = self
            .rate_limits
            .entry(from)
            .or_insert_with(|| RateLimits::new(&self.limits, now));
        let is_admitted = limits.messages.try_consume(now);
        if !is_admitted {
            debug!(%from, "dropping command message: rate limit exceeded");
        }
        is_admitted
    }

    /// Handles a CALL message, in which another member asks this bot to run a command.
    pub(super) fn handle_call(&mut self, from: BotId, call: Call, is_allowed: bool) {
        if call.to.is_some_and(|to| to != self.local_id) {
            // K-8: a call must not run on a bot that its caller did not address.
            debug!(%from, "dropping CALL addressed to another bot");
        } else if self.dedup.get(&from, &call.id).is_some() {
            // K-1: a duplicate gets the stored status.
            self.send_stored_status(from, call.id);
        } else if let Some(status) = self.handle_new_call(from, &call, is_allowed) {
            debug!(%from, command = %call.name, ?status, "rejecting CALL");
            self.send_status(from, call.id, status);
        }
    }

    /// Handles a call that is not in the deduplication table.
    ///
    /// Returns `None` if a response has been queued. Otherwise returns a status that is safe to
    /// send without persisting it, because it is not final or can be derived again from the stored
    /// state.
    fn handle_new_call(
        &mut self,
        from: BotId,
        call: &Call,
        is_allowed: bool,
    ) -> Option<CallStatus> {
        // K-2: the call may have run and been evicted.
        if call.expires_at() <= self.dedup.horizon(&from) {
            return Some(CallStatus::Expired);
        }

        // K-3: a call from far in the future would raise the caller's horizon, and lock it out.
        // Two bots that run the same program can share an absurd clock.
        let wall = self.now.wall.min(UnixMillis::LATEST_PLAUSIBLE);
        if call.created_at.0 > wall.0 + MAX_CLOCK_SKEW_MS {
            return Some(CallStatus::ClockSkew);
        }

        // Decide whether the call runs (K-5). Registered commands are public, so `UnknownCommand`
        // reveals nothing to a caller without permission.
        let status = if !self.registered.contains_key(&call.name) {
            CallStatus::UnknownCommand
        } else if !is_allowed {
            CallStatus::NotAllowed
        } else {
            CallStatus::Accepted
        };
        let will_run = status == CallStatus::Accepted;
        if will_run && self.is_at_concurrency_limit(from) {
            return Some(CallStatus::Busy);
        }

        // The caller may be choosing among several callees (K-4), or may have given up on a call
        // that was delayed (K-3). It must then echo a cookie, to confirm that it wants this bot to
        // run the call now.
        let needs_cookie = call.needs_cookie || !is_fresh(call, self.now);
        if will_run && needs_cookie && !self.has_valid_cookie(&from, call) {
            let ready = CommandMessage::Ready {
                call: call.id,
                cookie: self.make_cookie(&from, &call.id, self.now.instant),
            };
            self.send(Some(from), ready);
            return None;
        }

        // A denial is stored too. It promises that the call never runs, even if a copy arrives
        // after the command has been registered or the caller has been allowed (K-1.1).
        let entry = DedupEntry::new(call, status);
        // Every stored call costs a write and room in the table, so denials count against these
        // limits too. `Busy` is not final, and the caller tries again (K-5.2).
        let is_within_rate = self
            .rate_limits
            .get_mut(&from)
            .is_some_and(|limits| limits.calls.try_consume(self.now.instant));
        if !is_within_rate || !self.ensure_capacity(&from, &entry) {
            return Some(CallStatus::Busy);
        }

        // K-1: the event or the denial below is held back until this write is durable.
        self.store_call(from, call.id, entry);
        if will_run {
            self.start_invocation(from, call);
        } else {
            self.send_stored_status(from, call.id);
        }
        None
    }

    fn start_invocation(&mut self, caller: BotId, call: &Call) {
        // If the clocks disagree, the remaining time is unknown, so allow the full timeout.
        let remaining_ms = if is_fresh(call, self.now) {
            (call.expires_at().0 - self.now.wall.0).min(call.timeout_ms)
        } else {
            call.timeout_ms
        };

        let invocation = Invocation {
            id: InvocationId {
                caller,
                call: call.id,
            },
            name: call.name.clone(),
            arguments: call.arguments.clone(),
            deadline: self.now.instant + Duration::from_millis(remaining_ms),
        };
        self.running.insert(invocation.id, invocation.deadline);
        self.notify(CommandEvent::Invocation(invocation));
    }

    fn is_at_concurrency_limit(&self, caller: BotId) -> bool {
        let running_for_caller = self.running.keys().filter(|id| id.caller == caller).count();
        running_for_caller >= self.limits.max_running_per_caller
            || self.running.len() >= self.limits.max_running
    }

    /// Returns `true` if `entry` fits in the deduplication table, evicting entries if necessary.
    fn ensure_capacity(&mut self, caller: &BotId, entry: &DedupEntry) -> bool {
        if !self.dedup.has_capacity(caller, entry) {
            let evictions = self.dedup.evict_for(caller, entry);
            self.persist_evictions(evictions);
        }
        self.dedup.has_capacity(caller, entry)
    }

    /// Handles a QUERY message, in which a caller asks for the status of its earlier call.
    pub(super) fn handle_query(&mut self, from: BotId, call: CallId) {
        if self.dedup.get(&from, &call).is_some() {
            self.send_stored_status(from, call);
        } else {
            // K-6: only accepted calls are queried, so this one has been evicted.
            self.send_status(from, call, CallStatus::Expired);
        }
    }

    fn send_status(&mut self, caller: BotId, call: CallId, status: CallStatus) {
        self.send(Some(caller), CommandMessage::Status { call, status });
    }

    fn send_stored_status(&mut self, caller: BotId, call: CallId) {
        if let Some(entry) = self.dedup.get(&caller, &call) {
            self.send_status(caller, call, entry.status.clone());
        }
    }

    /// Records [`CallStatus::Expired`] for an invocation that passed its deadline.
    pub(super) fn expire_invocation(&mut self, id: InvocationId) {
        if let Some(entry) = self.dedup.get(&id.caller, &id.call) {
            let entry = DedupEntry {
                status: CallStatus::Expired,
                ..entry.clone()
            };
            self.dedup.insert(id.caller, id.call, entry);
        }
    }

    /// Sends the result of a running invocation, and keeps it in memory for retransmissions.
    pub(super) fn complete_invocation(
        &mut self,
        id: &InvocationId,
        result: HandlerResult,
    ) -> Result<(), RespondError> {
        let mut entry = match self.dedup.get(&id.caller, &id.call) {
            Some(entry) if self.running.contains_key(id) => entry.clone(),
            _ => return Err(RespondError::NotRunning),
        };
        entry.status = match result {
            HandlerResult::Done(value) if value.len() > MAX_PAYLOAD => {
                return Err(RespondError::ResultTooLarge);
            }
            HandlerResult::Done(value) => CallStatus::Done(value),
            HandlerResult::Failed(text) => CallStatus::Failed(text),
            HandlerResult::Refused(text) => CallStatus::Refused(text),
        };

        self.running.remove(id);
        self.dedup.insert(id.caller, id.call, entry);
        self.send_stored_status(id.caller, id.call);
        Ok(())
    }

    /// Creates an anti-replay cookie for a call: the time of issue (8 bytes), then a keyed hash (16
    /// bytes) of that time, the caller and the call. Verifying it needs only the key.
    fn make_cookie(&self, caller: &BotId, call: &CallId, issued_at: Instant) -> Cookie {
        let issued_at = issued_at.as_nanos().to_be_bytes();
        let hash = sha256(&[
            b"interbot cookie\0",
            &self.cookie_secret[..],
            caller.as_bytes(),
            &call.0,
            &issued_at,
        ]);
        let mut cookie = [0; 24];
        cookie[..8].copy_from_slice(&issued_at);
        cookie[8..].copy_from_slice(&hash[..16]);
        Cookie(cookie)
    }

    /// Returns `true` if `call` carries an unexpired cookie that this bot issued for it.
    fn has_valid_cookie(&self, caller: &BotId, call: &Call) -> bool {
        let Some(Cookie(cookie)) = call.cookie else {
            return false;
        };
        let nanos = cookie.first_chunk().copied().map_or(0, u64::from_be_bytes);
        let issued_at = Instant::from_nanos(nanos);
        let expected = self.make_cookie(caller, &call.id, issued_at);
        let is_authentic: bool = expected.0.ct_eq(&cookie).into();
        is_authentic && (issued_at..=issued_at + COOKIE_LIFETIME).contains(&self.now.instant)
    }
}

/// Returns `true` if `call` is current by this bot's wall clock. Any other call may have been
/// delayed or replayed by a relay, so it needs a cookie (K-3).
fn is_fresh(call: &Call, now: Now) -> bool {
    call.created_at.0 <= now.wall.0.saturating_add(MAX_FRESH_SKEW_MS)
        && now.wall < call.expires_at()
}
