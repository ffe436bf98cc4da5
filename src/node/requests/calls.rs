//! Outgoing command calls.
//!
//! A *provider* of a command is another member whose bot info lists it. A callee reports
//! *statuses*, of which a final one is a result, a failure or a refusal.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Handlers, Reply, RequestContext};
use crate::api::{self, Error, ErrorKind, Json, RequestId, Response};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::protocol::commands::{
    CallError, CallId, CallRequest, CallStatus, CallTarget, CommandName, MAX_CALL_TIMEOUT_MS,
    MAX_PAYLOAD,
};

/// How long a call waits for results by default, in milliseconds.
pub(super) const DEFAULT_CALL_TIMEOUT_MS: u64 = 30_000;

/// The calls of other members' commands that have not ended.
#[derive(Default)]
pub(super) struct Calls(BTreeMap<CallId, PendingCall>);

struct PendingCall {
    request: RequestId,
    command: String,
    /// `true` for a call to all members, whose results are the events of a subscription.
    is_to_all: bool,
    /// The latest final status of a call to one member.
    last: Option<(BotId, CallStatus)>,
}

impl Calls {
    /// Calls a command on the named member or, if none is named, on any member that offers it.
    pub(super) fn call(
        &mut self,
        cx: &mut RequestContext<'_>,
        handlers: &mut Handlers,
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
        cx.require_membership()?;

        // Choose between a remote call and this bot's own handler. A call without a named callee
        // goes to another member if one is online. The empty arms keep the target `Any`, which lets
        // the state machine choose among the providers.
        let callee = member.map(|member| cx.core.members().find(&member));
        match callee.transpose()? {
            Some(callee) if cx.core.machines().is_reader(&callee) => {
                let message = format!("{} is a reader, and offers no commands", cx.named(callee));
                return Err(Error::new(ErrorKind::UnknownCommand, message));
            }
            Some(callee) if callee != cx.core.id() => request.target = CallTarget::One(callee),
            None if providers(cx.core, &command).any(|one| is_online(cx.core, one)) => {}
            None if !is_offered(cx.core, &command) => {
                let message = format!("no member has registered the command `{command}`");
                return Err(Error::new(ErrorKind::UnknownCommand, message)
                    .with_hint("check its name. A member that has been offline since this bot started may offer it"));
            }
            // Only members that seem to be offline offer the command. They may still be reachable,
            // so the call is tried anyway (K-9.2).
            None if !is_offered_locally(cx.core, &command) => {}
            // This bot is the named callee, or the only provider that is online.
            _ => return handlers.call_locally(cx, id, request),
        }

        // M-68.3: an outdated bot has no member link, so it would only wait for the timeout.
        super::upgrade::require_current(cx.core)?;
        self.start(cx.core, id, request)?;
        Ok(Reply::Later)
    }

    pub(super) fn call_all(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: api::CallAll,
    ) -> Result<Reply, Error> {
        let request = call_request(
            CallTarget::All,
            &params.command,
            params.arguments,
            params.timeout_ms,
        )?;
        cx.require_membership()?;

        let has_callees = match self.start(cx.core, id, request) {
            Ok(()) => true,
            Err(CallError::NoTarget) => false,
            Err(error) => return Err(error.into()),
        };
        cx.open_subscription(id, Response::CallAll(()));

        // The call awaits only the members that are online (K-9.1). Report the others at once.
        let offline = providers(cx.core, &params.command).filter(|one| !is_online(cx.core, one));
        for provider in offline.copied().collect::<Vec<_>>() {
            let from = cx.named(provider);
            let error = offline_error(&params.command, &from);
            deliver_result(cx, id, from, Err(error));
        }

        if !has_callees {
            cx.end_subscription(id);
        }
        Ok(Reply::Later)
    }

    fn start(
        &mut self,
        core: &mut Core,
        id: RequestId,
        request: CallRequest,
    ) -> Result<(), CallError> {
        let pending = PendingCall {
            request: id,
            command: request.name.as_str().into(),
            is_to_all: request.target == CallTarget::All,
            last: None,
        };
        let now = core.now();
        self.0.insert(core.commands().call(now, request)?, pending);
        Ok(())
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.retain(|_, pending| pending.request != id);
    }

    pub(super) fn handle_status(
        &mut self,
        cx: &mut RequestContext<'_>,
        call: CallId,
        from: BotId,
        status: CallStatus,
    ) {
        if !status.is_final() {
            return;
        }
        let Some(pending) = self.0.get_mut(&call) else {
            return;
        };

        if !pending.is_to_all {
            // If this callee has declined, another one may still run the command (K-4). The request
            // is therefore answered only when the call ends.
            pending.last = Some((from, status));
        } else if status != CallStatus::UnknownCommand && !cx.core.machines().is_reader(&from) {
            // A call to all members also reaches those that do not offer the command. Their
            // responses are not reported.
            pending.report(cx, from, Some(status));
        }
    }

    /// Answers the request of a call that has ended, or ends its subscription.
    ///
    /// `unfinished` are the callees that have reported no final status. If they `are_offline`, none
    /// of them has run the command.
    pub(super) fn handle_end(
        &mut self,
        cx: &mut RequestContext<'_>,
        call: CallId,
        unfinished: Vec<(BotId, Option<CallStatus>)>,
        are_offline: bool,
    ) {
        let Some(pending) = self.0.remove(&call) else {
            return;
        };

        // The final results of a call to all members have been delivered already. Report the
        // unfinished callees too, except those from which no result was to be expected: readers,
        // which offer no commands, and silent ones whose bot info lacks the command. Without its
        // bot info, a callee may offer it.
        if pending.is_to_all {
            for (callee, status) in unfinished {
                let machines = cx.core.machines();
                let may_offer = machines.heads.info(&callee).is_none()
                    || machines
                        .commands
                        .has_remote_command(&callee, &pending.command);
                if (status.is_some() || may_offer) && !machines.is_reader(&callee) {
                    pending.report(cx, callee, status);
                }
            }
            return cx.end_subscription(pending.request);
        }

        // The request has only one answer, so the error names just the first offline callee.
        if are_offline && let Some((callee, _)) = unfinished.first() {
            let error = offline_error(&pending.command, &cx.named(*callee))
                .with_hint("the command has not run, so you can call it again later");
            return cx.finish(pending.request, Err(error));
        }

        // An unfinished callee may have run the command, so it takes precedence over one that has
        // declined. Among the unfinished ones, prefer one that has reported any status.
        let last = pending.last.map(|(from, status)| (from, Some(status)));
        let furthest = unfinished
            .into_iter()
            .max_by_key(|(_, status)| status.is_some());
        // A call has at least one callee, so the default is only a safeguard. It yields a timeout.
        let (callee, status) = furthest.or(last).unwrap_or((cx.core.id(), None));
        cx.finish(
            pending.request,
            call_reply(&pending.command, cx.named(callee), status),
        );
    }
}

impl PendingCall {
    /// Reports the last status of one callee of a call to all members.
    fn report(&self, cx: &mut RequestContext<'_>, callee: BotId, status: Option<CallStatus>) {
        let from = cx.named(callee);
        let result = call_result(&self.command, &from, status);
        deliver_result(cx, self.request, from, result);
    }
}

fn deliver_result(
    cx: &mut RequestContext<'_>,
    request: RequestId,
    from: api::NamedBot,
    result: Result<Json, Error>,
) {
    let (result, error) = match result {
        Ok(result) => (result, None),
        Err(error) => (Json::NULL, Some(error)),
    };
    cx.deliver(
        request,
        api::Event::CallResult {
            from,
            result,
            error,
        },
    );
}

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

/// Returns the other members that advertise `command`.
fn providers<'a>(core: &'a Core, command: &str) -> impl Iterator<Item = &'a BotId> {
    let machines = core.machines();
    machines.members().iter().filter(move |member| {
        **member != core.id() && machines.commands.has_remote_command(member, command)
    })
}

fn is_online(core: &Core, member: &BotId) -> bool {
    core.machines().commands.is_online(member)
}

fn is_offered_locally(core: &Core, command: &str) -> bool {
    let mut own = core.machines().commands.registered_commands();
    own.any(|(name, _)| name.as_str() == command)
}

/// Returns `true` if any member, including this bot, is known to have registered `command`.
pub(super) fn is_offered(core: &Core, command: &str) -> bool {
    is_offered_locally(core, command) || providers(core, command).next().is_some()
}

/// Returns the answer to a call to one member.
pub(super) fn call_reply(
    command: &str,
    from: api::NamedBot,
    status: Option<CallStatus>,
) -> Result<Response, Error> {
    let result = call_result(command, &from, status)?;
    Ok(Response::Call(api::CallReply { from, result }))
}

fn offline_error(command: &str, callee: &api::NamedBot) -> Error {
    let message = format!("`{command}` on {callee}: the bot is offline");
    Error::new(ErrorKind::Unavailable, message)
}

/// Converts the last status that a callee has reported, if any, into the result of the call.
fn call_result(
    command: &str,
    callee: &api::NamedBot,
    status: Option<CallStatus>,
) -> Result<Json, Error> {
    use ErrorKind::*;
    let (kind, reason) = match &status {
        Some(CallStatus::Done(result)) => return Ok(Json::from_raw(result.clone())),
        Some(CallStatus::Failed(text)) => (CommandFailed, text.as_str()),
        Some(CallStatus::Refused(text)) => (Unavailable, text.as_str()),
        Some(CallStatus::Interrupted) => (
            CommandFailed,
            "the bot restarted before its result arrived, and may have run the command",
        ),
        Some(CallStatus::UnknownCommand) => (UnknownCommand, "the command is not registered"),
        Some(CallStatus::NotAllowed) => (PermissionDenied, "this bot is not allowed to call it"),
        Some(CallStatus::Busy) => (Busy, "the bot is running too many commands"),
        Some(CallStatus::ClockSkew) => {
            (ClockSkew, "the two bots' clocks are more than a day apart")
        }
        Some(CallStatus::Accepted | CallStatus::Expired) => {
            (Timeout, "the command did not finish in time")
        }
        None => (Timeout, "no result arrived in time, and it may have run"),
    };
    Err(Error::new(
        kind,
        format!("`{command}` on {callee}: {reason}"),
    ))
}
