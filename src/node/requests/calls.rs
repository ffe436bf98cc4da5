//! Outgoing command calls.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::subscriptions::Subscription;
use super::{Awaited, Reply};
use crate::api::{self, Error, ErrorKind, Json, RequestId, Response};
use crate::identity::BotId;
use crate::node::Node;
use crate::protocol::commands::{
    CallError, CallId, CallRequest, CallStatus, CallTarget, CommandName, MAX_CALL_TIMEOUT_MS,
    MAX_PAYLOAD,
};
use crate::time::Instant;

/// How long a call waits for results by default, in milliseconds.
pub(super) const DEFAULT_CALL_TIMEOUT_MS: u64 = 30_000;

/// Validates the parameters that calls to one and to all members have in common.
fn call_request(
    target: CallTarget,
    command: &str,
    arguments: Json,
    timeout_ms: Option<u64>,
) -> Result<CallRequest, Error> {
    let timeout_ms = timeout_ms.unwrap_or(DEFAULT_CALL_TIMEOUT_MS);
    if !(1..=MAX_CALL_TIMEOUT_MS).contains(&timeout_ms) {
        return Err(CallError::InvalidTimeout.into());
    }
    if arguments.as_bytes().len() > MAX_PAYLOAD {
        return Err(CallError::ArgumentsTooLarge.into());
    }
    let mut request = CallRequest::new(target, CommandName::new(command)?, arguments.into_bytes());
    request.timeout = Duration::from_millis(timeout_ms);
    Ok(request)
}

impl Node {
    /// Returns `true` if another member is known to have registered `command`.
    fn is_offered_remotely(&self, command: &str) -> bool {
        let commands = &self.machines.commands;
        let mut others = self.members.iter().filter(|member| **member != self.id());
        others.any(|member| commands.has_remote_command(member, command))
    }

    /// Returns `true` if any member, including this bot, is known to have registered `command`.
    pub(super) fn is_offered(&self, command: &str) -> bool {
        self.requests.handlers.contains(command) || self.is_offered_remotely(command)
    }

    pub(super) fn on_call(
        &mut self,
        now: Instant,
        id: RequestId,
        params: api::Call,
    ) -> Result<Reply, Error> {
        let api::Call {
            command,
            arguments,
            member,
            timeout_ms,
        } = params;
        let mut request = call_request(CallTarget::Any, &command, arguments, timeout_ms)?;
        self.require_membership()?;
        let callee = member.map(|member| self.find_member(&member)).transpose()?;
        match callee {
            Some(callee) if callee != self.id() => request.target = CallTarget::One(callee),
            None if self.is_offered_remotely(&command) => {}
            None if !self.is_offered(&command) => {
                let message = format!("no member has registered the command `{command}`");
                return Err(Error::new(ErrorKind::UnknownCommand, message)
                    .with_hint("check its name, and that a member which offers it is online"));
            }
            _ => return self.call_locally(now, id, request),
        }
        let call = self.machines.commands.call(self.clocks(now), request)?;
        Ok(self.wait_for(
            id,
            Awaited::Call {
                call,
                command,
                status: None,
            },
            None,
        ))
    }

    pub(super) fn on_call_all(
        &mut self,
        now: Instant,
        id: RequestId,
        params: api::CallAll,
    ) -> Result<Reply, Error> {
        let api::CallAll {
            command,
            arguments,
            timeout_ms,
        } = params;
        let request = call_request(CallTarget::All, &command, arguments, timeout_ms)?;
        self.require_membership()?;
        let call = match self.machines.commands.call(self.clocks(now), request) {
            Err(CallError::NoTarget) => None,
            call => Some(call?),
        };
        self.open_subscription(id, Response::CallAll(()), Subscription::CallAll);
        let Some(call) = call else {
            self.end_subscription(id);
            return Ok(Reply::Later);
        };
        Ok(self.wait_for(
            id,
            Awaited::Call {
                call,
                command,
                status: None,
            },
            None,
        ))
    }

    /// Returns the request that made `call` and the name of its command, unless it has ended.
    fn find_call(&self, call: CallId) -> Option<(RequestId, String)> {
        self.requests
            .awaited
            .iter()
            .find_map(|(id, awaited)| match awaited {
                Awaited::Call {
                    call: other,
                    command,
                    ..
                } if *other == call => Some((*id, command.clone())),
                _ => None,
            })
    }

    pub(super) fn handle_call_status(&mut self, call: CallId, from: BotId, status: CallStatus) {
        let Some((id, command)) = self.find_call(call).filter(|_| status.is_final()) else {
            return;
        };
        if self.requests.subscriptions.contains_key(&id) {
            if status != CallStatus::UnknownCommand {
                self.deliver_call_result(id, &command, from, Some(status));
            }
        } else if let Some(Awaited::Call { status: last, .. }) = self.requests.awaited.get_mut(&id)
        {
            // K-4: if this callee has declined, another one may still run the command.
            *last = Some((from, status));
        }
    }

    /// Handles the end of a call. `unfinished` are the callees that have reported no final status.
    pub(super) fn handle_call_end(
        &mut self,
        call: CallId,
        unfinished: Vec<(BotId, Option<CallStatus>)>,
    ) {
        let Some((id, command)) = self.find_call(call) else {
            return;
        };
        if self.requests.subscriptions.contains_key(&id) {
            for (callee, status) in unfinished {
                let may_offer = self.machines.heads.info(&callee).is_none()
                    || self.machines.commands.has_remote_command(&callee, &command);
                if status.is_some() || may_offer {
                    self.deliver_call_result(id, &command, callee, status);
                }
            }
            return self.end_subscription(id);
        }
        let last = match self.requests.awaited.remove(&id) {
            Some(Awaited::Call { status, .. }) => status.map(|(from, status)| (from, Some(status))),
            _ => None,
        };
        let furthest = unfinished
            .into_iter()
            .max_by_key(|(_, status)| status.is_some());
        let (callee, status) = furthest.or(last).unwrap_or((self.id(), None));
        self.finish_call(id, &command, callee, status);
    }

    /// Answers a call to one member with the last status that `callee` has reported.
    pub(super) fn finish_call(
        &mut self,
        id: RequestId,
        command: &str,
        callee: BotId,
        status: Option<CallStatus>,
    ) {
        let from = self.named(callee);
        let result = call_result(command, &from, status);
        self.finish(
            id,
            result.map(|result| Response::Call(api::CallReply { from, result })),
        );
    }

    fn deliver_call_result(
        &mut self,
        id: RequestId,
        command: &str,
        callee: BotId,
        status: Option<CallStatus>,
    ) {
        let from = self.named(callee);
        let (result, error) = match call_result(command, &from, status) {
            Ok(result) => (result, None),
            Err(error) => (Json::NULL, Some(error)),
        };
        self.deliver(
            id,
            api::Event::CallResult {
                from,
                result,
                error,
            },
        );
    }
}

/// Converts the last status that a callee has reported, if any, into the result of the call.
pub(super) fn call_result(
    command: &str,
    callee: &api::NamedBot,
    status: Option<CallStatus>,
) -> Result<Json, Error> {
    use ErrorKind::*;
    let (kind, reason) = match &status {
        Some(CallStatus::Done(result)) => return Ok(Json::from_raw(result.clone())),
        Some(CallStatus::Failed(text)) => (CommandFailed, text.as_str()),
        Some(CallStatus::Refused(text)) => (Unavailable, text.as_str()),
        Some(CallStatus::Interrupted) => {
            (CommandFailed, "the bot stopped while it ran the command")
        }
        Some(CallStatus::UnknownCommand) => (UnknownCommand, "the command is not registered"),
        Some(CallStatus::NotAllowed) => (PermissionDenied, "this bot is not allowed to call it"),
        Some(CallStatus::Busy) => (Busy, "the bot is running too many commands"),
        Some(CallStatus::ClockSkew) => {
            (ClockSkew, "the two bots' clocks are more than a day apart")
        }
        Some(CallStatus::Accepted | CallStatus::Expired) => {
            (Timeout, "the command did not finish in time")
        }
        None => (Timeout, "the bot did not respond in time"),
    };
    Err(Error::new(
        kind,
        format!("`{command}` on {callee}: {reason}"),
    ))
}
