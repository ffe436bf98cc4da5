//! This bot's own commands: their subscriptions and running invocations.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::calls::call_reply;
use super::{Reply, RequestContext, millis, timed_out};
use crate::api::{self, Error, ErrorKind, Json, RequestId, Response};
use crate::node::core::Core;
use crate::protocol::commands::{
    CallError, CallRequest, CallStatus, CommandName, HandlerResult, Invocation, InvocationId,
    MAX_CALLS, MAX_PAYLOAD, RespondError, ShortText,
};
use crate::time::Instant;

/// The recipient of an invocation's result.
#[derive(Clone, Copy)]
enum ResultRecipient {
    Remote(InvocationId),
    /// A request of this bot's own application.
    Local(RequestId),
}

/// An invocation that the application has not answered yet.
struct RunningInvocation {
    command: CommandName,
    recipient: ResultRecipient,
    subscription: RequestId,
    deadline: Instant,
}

#[derive(Default)]
pub(super) struct Handlers {
    subscriptions: BTreeMap<CommandName, RequestId>,
    running: BTreeMap<u64, RunningInvocation>,
    last_invocation: u64,
}

impl Handlers {
    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    pub(super) fn register(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: api::RegisterCommand,
    ) -> Result<Reply, Error> {
        let name = CommandName::new(&params.name)?;
        cx.core
            .register_command(name.clone(), &params.help, params.allow)?;
        if let Some(replaced) = self.subscriptions.insert(name, id) {
            cx.end_subscription(replaced);
        }
        Ok(cx.open_subscription(id, Response::RegisterCommand(())))
    }

    pub(super) fn unregister(
        &mut self,
        cx: &mut RequestContext<'_>,
        params: &api::UnregisterCommand,
    ) -> Reply {
        if let Some((name, subscription)) = self.subscriptions.remove_entry(params.name.as_str()) {
            cx.end_subscription(subscription);
            cx.core.unregister_command(&name);
        }
        Reply::Now(Response::UnregisterCommand(()))
    }

    /// Unregisters the command whose subscription is `id`, if there is one.
    pub(super) fn remove(&mut self, core: &mut Core, id: RequestId) {
        self.subscriptions.retain(|name, subscription| {
            if *subscription == id {
                core.unregister_command(name);
            }
            *subscription != id
        });
    }

    /// Passes another member's call to the subscription of its command.
    pub(super) fn handle_invocation(
        &mut self,
        cx: &mut RequestContext<'_>,
        invocation: Invocation,
        is_running: bool,
    ) {
        let refusal = match self.subscriptions.get(&invocation.name) {
            _ if !is_running => "the bot is stopping",
            None => "the command has just been unregistered",
            Some(&subscription) => {
                let running = RunningInvocation {
                    command: invocation.name,
                    recipient: ResultRecipient::Remote(invocation.id),
                    subscription,
                    deadline: invocation.deadline,
                };
                return self.invoke(cx, running, invocation.arguments);
            }
        };

        let now = cx.core.now();
        let result = HandlerResult::Refused(ShortText::new(refusal));
        // An error means that the invocation has expired, which the caller learns anyway.
        let _ = cx.core.commands().respond(now, &invocation.id, result);
    }

    /// Runs one of this bot's commands for its own request `id`.
    pub(super) fn call_locally(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        request: CallRequest,
    ) -> Result<Reply, Error> {
        let Some(&subscription) = self.subscriptions.get(&request.name) else {
            let callee = cx.named(cx.core.id());
            let status = CallStatus::UnknownCommand;
            return call_reply(request.name.as_str(), callee, Some(status)).map(Reply::Now);
        };

        let is_local =
            |running: &&RunningInvocation| matches!(running.recipient, ResultRecipient::Local(_));
        if self.running.values().filter(is_local).count() >= MAX_CALLS {
            return Err(CallError::TooManyCalls.into());
        }

        let running = RunningInvocation {
            command: request.name,
            recipient: ResultRecipient::Local(id),
            subscription,
            deadline: cx.now() + request.timeout,
        };
        self.invoke(cx, running, request.arguments);
        Ok(Reply::Later)
    }

    fn invoke(
        &mut self,
        cx: &mut RequestContext<'_>,
        running: RunningInvocation,
        arguments: Bytes,
    ) {
        self.last_invocation += 1;
        let invocation = api::Invocation {
            id: self.last_invocation,
            command: running.command.as_str().into(),
            caller: cx.named(match running.recipient {
                ResultRecipient::Remote(id) => id.caller,
                ResultRecipient::Local(_) => cx.core.id(),
            }),
            arguments: Json::from_raw(arguments),
            timeout_ms: millis(running.deadline.since(cx.now())),
        };
        cx.deliver(running.subscription, api::Event::Invocation(invocation));
        self.running.insert(self.last_invocation, running);
    }

    pub(super) fn respond(
        &mut self,
        cx: &mut RequestContext<'_>,
        params: api::Respond,
    ) -> Result<Reply, Error> {
        let result = params.result.into_bytes();
        // A result that is too large fails both the invocation and this request, so that the caller
        // does not wait for its timeout.
        if params.error.is_none() && result.len() > MAX_PAYLOAD {
            let error = Error::from(RespondError::ResultTooLarge);
            self.complete(cx, params.invocation, failure(&error.message))?;
            return Err(error);
        }

        let result = match params.error {
            Some(error) => failure(&error),
            None => HandlerResult::Done(result),
        };
        self.complete(cx, params.invocation, result)?;
        Ok(Reply::Now(Response::Respond(())))
    }

    fn complete(
        &mut self,
        cx: &mut RequestContext<'_>,
        invocation: u64,
        result: HandlerResult,
    ) -> Result<(), Error> {
        let Some(running) = self.running.remove(&invocation) else {
            let message = format!("invocation {invocation} is unknown, answered or timed out");
            return Err(Error::new(ErrorKind::NotFound, message));
        };

        let now = cx.core.now();
        match running.recipient {
            ResultRecipient::Remote(id) => cx.core.commands().respond(now, &id, result)?,
            ResultRecipient::Local(id) => {
                let status = match result {
                    HandlerResult::Done(result) => CallStatus::Done(result),
                    HandlerResult::Failed(text) => CallStatus::Failed(text),
                    HandlerResult::Refused(text) => CallStatus::Refused(text),
                };
                let callee = cx.named(cx.core.id());
                cx.finish(
                    id,
                    call_reply(running.command.as_str(), callee, Some(status)),
                );
            }
        }
        Ok(())
    }

    /// Fails the running invocations of a cancelled subscription, so that their callers need not
    /// wait for a timeout.
    pub(super) fn abandon_invocations(
        &mut self,
        cx: &mut RequestContext<'_>,
        subscription: RequestId,
    ) {
        let abandoned = self
            .running
            .iter()
            .filter(|(_, running)| running.subscription == subscription);
        for invocation in abandoned.map(|(id, _)| *id).collect::<Vec<_>>() {
            // An error means that the invocation has expired, which the caller learns anyway.
            let _ = self.complete(cx, invocation, failure("the command's handler has stopped"));
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.running.values().map(|running| running.deadline).min()
    }

    /// Forgets the invocations whose callers have stopped waiting.
    pub(super) fn handle_timeout(&mut self, cx: &mut RequestContext<'_>) {
        self.running.retain(|_, running| {
            let has_expired = running.deadline <= cx.now();
            if has_expired && let ResultRecipient::Local(id) = running.recipient {
                cx.finish(id, Err(timed_out("the command did not finish in time")));
            }
            !has_expired
        });
    }
}

fn failure(message: &str) -> HandlerResult {
    HandlerResult::Failed(ShortText::new(message))
}
