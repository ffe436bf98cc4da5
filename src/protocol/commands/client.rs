//! The calling side of remote commands: selects callees, retransmits with backoff, and collects
//! statuses (K-4, K-6, K-9).
//!
//! `Busy` and `ClockSkew` refuse only one attempt, and another copy of the call may still run. The
//! caller therefore counts each callee's *unanswered* attempts, and reports such a refusal as the
//! outcome only if there are none (K-6.4).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Commands;
use super::events::{CallError, CallRequest, CallTarget, CommandEvent};
use super::message::{
    Call, CallId, CallStatus, CommandMessage, Cookie, MAX_CALL_TIMEOUT_MS, MAX_PAYLOAD,
};
use crate::identity::BotId;
use crate::macros::trace;
use crate::time::Instant;

/// Maximum number of outgoing remote command calls that can be in progress at the same time.
pub(crate) const MAX_CALLS: usize = 256;

/// The delay before a call is first retransmitted. It doubles with each further attempt.
const INITIAL_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of times that the retransmission interval of a call doubles, which caps the
/// interval at 32 seconds.
const MAX_BACKOFF_EXPONENT: u8 = 4;
/// How long a [`CallTarget::Any`] call waits for a candidate's response before it also tries the
/// next candidate.
const NEXT_CANDIDATE_DELAY: Duration = Duration::from_secs(1);
/// How long a call waits for a sign of life if all its candidates appear to be offline (K-9). That
/// leaves time for one retransmission, and for a lost link to be dialled again.
const OFFLINE_WAIT: Duration = Duration::from_secs(3);
/// Delay between the retransmissions of a [`CallTarget::All`] call to each member, so that they are
/// not sent at once.
const BROADCAST_RETRY_STAGGER: Duration = Duration::from_millis(10);
/// How many READY messages from one callee trigger an immediate retransmission of the call. After
/// that the normal backoff applies, so that a callee cannot make us retransmit in a tight loop.
const MAX_IMMEDIATE_COOKIE_RETRIES: u8 = 8;

/// The state of an outgoing call at one of its callees.
#[derive(Clone, Debug)]
struct Callee {
    /// The latest status that this callee reported for the call.
    status: Option<CallStatus>,
    /// The number of CALL messages to this callee that it has not declined or answered with READY.
    unanswered: u8,
    /// The latest freshness cookie that this callee issued, which retransmissions of the call echo.
    cookie: Option<Cookie>,
    cookie_retries: u8,
    /// The number of unicast messages sent to this callee for the call, which determines the
    /// backoff.
    attempts: u8,
    /// When the call is next sent or retransmitted to this callee.
    send_at: Instant,
}

impl Callee {
    /// Returns `true` until this callee has reported a final status for the call.
    fn is_pending(&self) -> bool {
        !self.status.as_ref().is_some_and(CallStatus::is_final)
    }

    /// Returns the status to report if the call ends now, while this callee is pending.
    ///
    /// `Busy` and `ClockSkew` describe only one attempt. While another is unanswered, the callee
    /// may have accepted that one without saying so, and the outcome is unknown (K-6.4).
    fn outcome(self) -> Option<CallStatus> {
        self.status
            .filter(|status| *status == CallStatus::Accepted || self.unanswered == 0)
    }
}

#[derive(Clone, Debug)]
pub(super) struct OpenCall {
    call: Call,
    target: CallTarget,
    /// The member selected to run a call that needs a cookie. The selection never changes.
    chosen: Option<BotId>,
    callees: BTreeMap<BotId, Callee>,
    deadline: Instant,
    /// When the call ends early, for as long as all its callees are offline and silent (K-9).
    give_up_at: Option<Instant>,
    /// `true` until the initial broadcast of a [`CallTarget::All`] call has been sent.
    needs_broadcast: bool,
    /// When the outgoing call next needs attention, to be retransmitted or ended.
    due_at: Instant,
}

impl OpenCall {
    fn ends_at(&self) -> Instant {
        self.give_up_at
            .map_or(self.deadline, |at| at.min(self.deadline))
    }

    /// Recomputes when this outgoing call next needs attention. If no callee's result is pending,
    /// that is now, so that the call ends.
    fn update_due_at(&mut self, now: Instant) {
        let next_send = self
            .callees
            .values()
            .filter(|callee| callee.is_pending())
            .map(|callee| callee.send_at)
            .min();
        self.due_at = match next_send {
            Some(send_at) if !self.needs_broadcast => send_at.min(self.ends_at()),
            _ => now,
        };
    }

    /// Returns the message to retransmit to `to`: QUERY if it has accepted the call, and otherwise
    /// the CALL itself.
    fn message_for(&self, to: BotId, callee: &Callee) -> CommandMessage {
        if callee.status == Some(CallStatus::Accepted) {
            return CommandMessage::Query(self.call.id);
        }
        CommandMessage::Call(Call {
            to: (self.target != CallTarget::All).then_some(to),
            cookie: callee.cookie,
            ..self.call.clone()
        })
    }
}

impl Commands {
    /// Validates `request` and registers it as an outgoing call, which `process_due_calls` then
    /// sends.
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

        // Choose the callees. A member that appears to be offline may still be reachable, so the
        // offline ones are asked if there is nobody else (K-9). A call to all members awaits only
        // those that are online.
        let (online, offline): (Vec<_>, _) = self
            .candidates(&request)
            .partition(|member| self.is_online(member));
        let are_offline = online.is_empty() && request.target != CallTarget::All;
        let candidates = if are_offline { offline } else { online };
        if candidates.is_empty() {
            return Err(CallError::NoTarget);
        }

        // With a cookie, a candidate runs the call only after this bot has selected it. That keeps
        // several candidates from all running it (K-4), and lets this bot give up on offline ones
        // in the knowledge that it has not run (K-9).
        let has_choice = request.target == CallTarget::Any && candidates.len() > 1;
        let needs_cookie = has_choice || are_offline;

        let (first_delay, stagger) = match request.target {
            // The broadcast goes out first, so every unicast is a retransmission.
            CallTarget::All => (INITIAL_RETRY_INTERVAL, BROADCAST_RETRY_STAGGER),
            // Offline candidates are asked all at once, and online ones one after another.
            _ if are_offline => (Duration::ZERO, Duration::ZERO),
            _ => (Duration::ZERO, NEXT_CANDIDATE_DELAY),
        };
        let callees = self.schedule_callees(candidates, first_delay, stagger);

        let mut id = CallId([0; 16]);
        self.random.fill(&mut id.0);
        let call = Call {
            id,
            // `message_for` fills in the recipient and the cookie for each callee.
            to: None,
            created_at: self.now.wall,
            timeout_ms,
            needs_cookie,
            name: request.name,
            arguments: request.arguments,
            cookie: None,
        };
        let open = OpenCall {
            call,
            target: request.target,
            chosen: None,
            callees,
            deadline: self.now.instant + request.timeout,
            give_up_at: are_offline.then(|| self.now.instant + OFFLINE_WAIT),
            needs_broadcast: request.target == CallTarget::All,
            due_at: self.now.instant,
        };
        self.calls.insert(id, open);
        Ok(id)
    }

    /// Returns the members that `request` addresses, whether they are online or not.
    fn candidates(&self, request: &CallRequest) -> impl Iterator<Item = BotId> {
        self.members
            .iter()
            .copied()
            .filter(|member| *member != self.local_id)
            .filter(|member| match request.target {
                CallTarget::One(target) => *member == target,
                CallTarget::All => true,
                CallTarget::Any => self.has_remote_command(member, request.name.as_str()),
            })
    }

    /// Gives each candidate, in random order, the time at which the call is first sent to it
    /// individually.
    fn schedule_callees(
        &mut self,
        mut candidates: Vec<BotId>,
        first_delay: Duration,
        stagger: Duration,
    ) -> BTreeMap<BotId, Callee> {
        // A Fisher-Yates shuffle spreads the load over the candidates.
        for last in (1..candidates.len()).rev() {
            let other = self.random.below(last as u64 + 1);
            candidates.swap(last, usize::try_from(other).unwrap_or(last));
        }

        let mut send_at = self.now.instant + first_delay;
        let mut callees = BTreeMap::new();
        for member in candidates {
            let callee = Callee {
                status: None,
                unanswered: 0,
                cookie: None,
                cookie_retries: 0,
                attempts: 0,
                send_at,
            };
            callees.insert(member, callee);
            send_at = send_at + stagger;
        }
        callees
    }

    /// Awaits a member that has come online, and retransmits to it without the backoff.
    pub(super) fn handle_return(&mut self, member: BotId) {
        let now = self.now.instant;
        for open in self.calls.values_mut() {
            if let Some(callee) = open.callees.get_mut(&member)
                && callee.is_pending()
            {
                callee.send_at = now;
                open.give_up_at = None;
                open.update_due_at(now);
            }
        }
    }

    /// Handles a callee's READY message by scheduling a retransmission of the call that echoes
    /// `cookie` (K-3).
    pub(super) fn handle_ready(&mut self, from: BotId, id: CallId, cookie: Cookie) {
        let now = self.now.instant;
        let Some(open) = self.calls.get_mut(&id) else {
            trace!(%from, "dropping READY for unknown call");
            return;
        };
        let Some(callee) = open.callees.get_mut(&from) else {
            trace!(%from, "dropping READY from member that is not a callee");
            return;
        };
        // READY asks whether to run the call. If the callee has accepted or ended it, this READY
        // answers an earlier attempt and was overtaken.
        if !callee.is_pending() || callee.status == Some(CallStatus::Accepted) {
            trace!(%from, "dropping outdated READY");
            return;
        }

        // The callee is evidently reachable, so the call no longer ends early (K-9).
        open.give_up_at = None;
        // READY answers one attempt, which has not run the call.
        callee.unanswered = callee.unanswered.saturating_sub(1);
        callee.cookie = Some(cookie);
        // Echo the cookie at once, but only a few times. Otherwise a callee could make this bot
        // retransmit in a tight loop.
        if callee.cookie_retries < MAX_IMMEDIATE_COOKIE_RETRIES {
            callee.cookie_retries += 1;
            callee.send_at = now;
        }
        open.update_due_at(now);

        // Of several candidates, the first to send READY runs the call (K-4.3).
        self.choose_callee(id, from);
    }

    /// Selects `member` to run a call that needs a cookie, unless a member was already selected.
    fn choose_callee(&mut self, id: CallId, member: BotId) {
        let Some(open) = self.calls.get_mut(&id) else {
            return;
        };
        if !open.call.needs_cookie || open.chosen.is_some() {
            return;
        }
        // K-4: there is no failover, because a silent callee may still have run the call.
        open.chosen = Some(member);
        open.callees.retain(|other, _| *other == member);
        open.update_due_at(self.now.instant);
    }

    /// Handles a callee's STATUS message, and emits an event if it advances the call's state at
    /// that callee.
    pub(super) fn handle_status(&mut self, from: BotId, id: CallId, status: CallStatus) {
        let now = self.now.instant;
        let Some(open) = self.calls.get_mut(&id) else {
            trace!(%from, "dropping STATUS for unknown call");
            return;
        };
        let Some(callee) = open.callees.get_mut(&from) else {
            trace!(%from, "dropping STATUS from member that is not a callee");
            return;
        };

        // Each refusal answers one attempt, even if it repeats the previous status (K-6.4).
        if matches!(status, CallStatus::Busy | CallStatus::ClockSkew) {
            callee.unanswered = callee.unanswered.saturating_sub(1);
        }

        let is_update = match &callee.status {
            None => true,
            // Messages can be reordered, so a `Busy` after `Accepted` is the older of the two.
            Some(CallStatus::Accepted) => status.is_final(),
            // A final status stands. `Busy` and `ClockSkew` give way to any other status.
            Some(previous) => !previous.is_final() && *previous != status,
        };
        if !is_update {
            trace!(%from, "dropping duplicate or outdated STATUS");
            return;
        }

        callee.status = Some(status.clone());
        // A reachable callee may yet run the call, so it must not end early (K-9).
        if callee.is_pending() {
            open.give_up_at = None;
        }

        // Only a call that needs a cookie selects one of its candidates. If none is selected yet,
        // one that has started the call is the choice. One that has declined gives way to the next
        // untried one, without the usual delay (K-4).
        let has_started = matches!(
            status,
            CallStatus::Accepted
                | CallStatus::Done(_)
                | CallStatus::Failed(_)
                | CallStatus::Interrupted
        );
        if open.call.needs_cookie && open.chosen.is_none() && !has_started {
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

    /// Ends the calls that are complete or have timed out, and sends the messages that are due.
    pub(super) fn process_due_calls(&mut self) {
        let now = self.now.instant;
        let due: Vec<CallId> = self
            .calls
            .iter()
            .filter(|(_, open)| open.due_at <= now)
            .map(|(id, _)| *id)
            .collect();

        for id in due {
            // Take the call out of the map, so that `self` can be borrowed while it is updated.
            let Some(mut open) = self.calls.remove(&id) else {
                continue;
            };
            let is_complete = !open.callees.values().any(Callee::is_pending);
            if is_complete || open.ends_at() <= now {
                self.end_call(id, open);
                continue;
            }

            // A call to all members is broadcast once (the recipient `None`), which is the first
            // attempt at each callee. Retransmissions are sent individually (K-6.2).
            if core::mem::take(&mut open.needs_broadcast) {
                self.send(None, CommandMessage::Call(open.call.clone()));
                for callee in open.callees.values_mut() {
                    callee.unanswered = 1;
                }
            }
            self.send_to_due_callees(&mut open);
            open.update_due_at(now);
            self.calls.insert(id, open);
        }
    }

    /// Tells the application that a call has ended, and which callees have reported no final
    /// status.
    fn end_call(&mut self, id: CallId, open: OpenCall) {
        let unfinished = open
            .callees
            .into_iter()
            .filter(|(_, callee)| callee.is_pending())
            .map(|(member, callee)| (member, callee.outcome()))
            .collect();
        self.notify(CommandEvent::Ended {
            call: id,
            unfinished,
            are_offline: open.give_up_at.is_some(),
        });
    }

    /// Sends or retransmits the call to each pending callee that is due, and schedules the next
    /// attempt.
    fn send_to_due_callees(&mut self, open: &mut OpenCall) {
        let now = self.now.instant;
        let due: Vec<BotId> = open
            .callees
            .iter()
            .filter(|(_, callee)| callee.is_pending() && callee.send_at <= now)
            .map(|(member, _)| *member)
            .collect();

        for member in due {
            let Some(callee) = open.callees.get_mut(&member) else {
                continue;
            };

            // K-6: exponential backoff with up to 25% jitter.
            let interval =
                INITIAL_RETRY_INTERVAL * (1 << callee.attempts.min(MAX_BACKOFF_EXPONENT));
            let max_jitter_ms = u64::try_from(interval.as_millis() / 4).unwrap_or(0);
            let jitter = Duration::from_millis(self.random.below(max_jitter_ms));
            callee.send_at = now + interval + jitter;

            callee.attempts = callee.attempts.saturating_add(1);
            callee.unanswered = callee.unanswered.saturating_add(1);
            let message = open.message_for(member, &open.callees[&member]);
            self.send(Some(member), message);
        }
    }

    /// Returns when the next outgoing call is due, or `None` if there is no call.
    pub(super) fn calls_wake_at(&self) -> Option<Instant> {
        self.calls.values().map(|open| open.due_at).min()
    }
}
