//! This bot's own commands: registration, allow lists and running invocations.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use super::calls::call_result;
use super::subscriptions::Subscription;
use super::{Awaited, Reply, millis};
use crate::api::{self, Allow, Error, ErrorKind, Json, RequestId, Response};
use crate::identity::BotId;
use crate::node::Node;
use crate::protocol::commands::{
    CallError, CallRequest, CallStatus, CommandName, CommandScope, HandlerResult, Invocation,
    InvocationId, MAX_CALLS, MAX_PAYLOAD, Principal, RespondError, ShortText,
};
use crate::time::Instant;

/// A command that the application has registered.
struct Registration {
    subscription: RequestId,
    allow: Allow,
    /// The grants that currently implement `allow`.
    grants: BTreeSet<Principal>,
}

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

/// The registered commands and their running invocations.
#[derive(Default)]
pub(super) struct Handlers {
    registered: BTreeMap<CommandName, Registration>,
    running: BTreeMap<u64, RunningInvocation>,
    last_invocation: u64,
}

impl Handlers {
    pub(super) fn contains(&self, command: &str) -> bool {
        self.registered.contains_key(command)
    }

    /// Returns the number of running invocations.
    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.running.values().map(|running| running.deadline).min()
    }

    /// Forgets the invocations whose callers have stopped waiting.
    pub(super) fn expire(&mut self, now: Instant) {
        self.running.retain(|_, running| running.deadline > now);
    }
}

fn failure(message: &str) -> HandlerResult {
    HandlerResult::Failed(ShortText::new(message))
}

impl Node {
    pub(super) fn on_register_command(
        &mut self,
        now: Instant,
        id: RequestId,
        params: api::RegisterCommand,
    ) -> Result<Reply, Error> {
        let name = CommandName::new(&params.name)?;
        self.try_register_command(now, name.clone(), &params.help)?;
        let registration = Registration {
            subscription: id,
            allow: params.allow,
            grants: BTreeSet::new(),
        };
        if let Some(old) = self
            .requests
            .handlers
            .registered
            .insert(name.clone(), registration)
        {
            self.revoke_all(&name, &old.grants);
            self.end_subscription(old.subscription);
        }
        self.update_grants();
        Ok(self.open_subscription(
            id,
            Response::RegisterCommand(()),
            Subscription::Command(name),
        ))
    }

    pub(super) fn on_unregister_command(&mut self, params: &api::UnregisterCommand) -> Reply {
        if let Some(registration) = self.requests.handlers.registered.get(params.name.as_str()) {
            self.end_subscription(registration.subscription);
        }
        Reply::Now(Response::UnregisterCommand(()))
    }

    /// Unregisters the command `name`, unless another subscription has registered it since.
    pub(super) fn remove_handler(&mut self, subscription: RequestId, name: &CommandName) {
        let registered = &mut self.requests.handlers.registered;
        if registered
            .get(name)
            .is_some_and(|current| current.subscription == subscription)
            && let Some(registration) = registered.remove(name)
        {
            self.revoke_all(name, &registration.grants);
            self.machines.commands.unregister_command(name.as_str());
            if !self.work.is_shutting_down {
                self.publish_info(self.now);
            }
        }
    }

    fn revoke_all(&mut self, name: &CommandName, grants: &BTreeSet<Principal>) {
        for principal in grants {
            self.machines
                .commands
                .revoke(*principal, CommandScope::Named(name.clone()));
        }
    }

    /// Evaluates the allow lists of all commands against the current members.
    pub(super) fn update_grants(&mut self) {
        let mut registered = core::mem::take(&mut self.requests.handlers.registered);
        for (name, registration) in &mut registered {
            self.revoke_all(name, &registration.grants);
            registration.grants = self.principals(&registration.allow);
            for principal in &registration.grants {
                self.machines
                    .commands
                    .grant(*principal, CommandScope::Named(name.clone()));
            }
        }
        self.requests.handlers.registered = registered;
    }

    fn principals(&self, allow: &Allow) -> BTreeSet<Principal> {
        match (allow, self.ledger()) {
            (Allow::Voters, Some(ledger)) => {
                ledger.state().voters().map(Principal::Member).collect()
            }
            (Allow::Members | Allow::Voters, _) => [Principal::AnyMember].into(),
            (Allow::Only(members), _) => {
                let members = members
                    .iter()
                    .filter_map(|text| self.member_by_id_or_name(text));
                members.map(Principal::Member).collect()
            }
        }
    }

    /// Passes another member's call to the subscription of its command.
    pub(super) fn handle_invocation(&mut self, now: Instant, invocation: Invocation) {
        let Invocation {
            id,
            name,
            arguments,
            deadline,
            ..
        } = invocation;
        let refusal = if !self.requests.stop.is_running() {
            "the bot is stopping"
        } else if self.requests.handlers.contains(name.as_str()) {
            let (recipient, arguments) = (ResultRecipient::Remote(id), Json::from_raw(arguments));
            return self.invoke(now, name, id.caller, recipient, arguments, deadline);
        } else if self
            .machines
            .commands
            .registered_commands()
            .any(|(other, _)| *other == name)
        {
            // The host has registered the command with `Node::register_command`, and responds.
            return;
        } else {
            "the command has just been unregistered"
        };
        let result = HandlerResult::Refused(ShortText::new(refusal));
        // An error means that the invocation has expired, which the caller learns anyway.
        let _ = self
            .machines
            .commands
            .respond(self.clocks(now), &id, result);
    }

    /// Runs one of this bot's commands for its own request `id`.
    pub(super) fn call_locally(
        &mut self,
        now: Instant,
        id: RequestId,
        request: CallRequest,
    ) -> Result<Reply, Error> {
        let handlers = &self.requests.handlers;
        if !handlers.contains(request.name.as_str()) {
            let status = Some(CallStatus::UnknownCommand);
            call_result(request.name.as_str(), &self.named(self.id()), status)?;
        }
        let running = handlers.running.values();
        if running
            .filter(|running| matches!(running.recipient, ResultRecipient::Local(_)))
            .count()
            >= MAX_CALLS
        {
            return Err(CallError::TooManyCalls.into());
        }
        let (deadline, arguments) = (now + request.timeout, Json::from_raw(request.arguments));
        self.invoke(
            now,
            request.name,
            self.id(),
            ResultRecipient::Local(id),
            arguments,
            deadline,
        );
        Ok(self.wait_for(id, Awaited::LocalCall, Some(deadline)))
    }

    fn invoke(
        &mut self,
        now: Instant,
        command: CommandName,
        caller: BotId,
        recipient: ResultRecipient,
        arguments: Json,
        deadline: Instant,
    ) {
        let caller = self.named(caller);
        let handlers = &mut self.requests.handlers;
        let Some(&Registration { subscription, .. }) = handlers.registered.get(&command) else {
            return;
        };
        handlers.last_invocation += 1;
        let invocation = api::Invocation {
            id: handlers.last_invocation,
            command: command.as_str().into(),
            caller,
            arguments,
            timeout_ms: millis(deadline.since(now)),
        };
        let running = RunningInvocation {
            command,
            recipient,
            subscription,
            deadline,
        };
        handlers.running.insert(invocation.id, running);
        self.deliver(subscription, api::Event::Invocation(invocation));
    }

    pub(super) fn on_respond(
        &mut self,
        now: Instant,
        params: api::Respond,
    ) -> Result<Reply, Error> {
        let result = params.result.into_bytes();
        if params.error.is_none() && result.len() > MAX_PAYLOAD {
            let error = Error::from(RespondError::ResultTooLarge);
            self.complete_invocation(now, params.invocation, failure(&error.message))?;
            return Err(error);
        }
        let result = params
            .error
            .map_or(HandlerResult::Done(result), |error| failure(&error));
        self.complete_invocation(now, params.invocation, result)?;
        Ok(Reply::Now(Response::Respond(())))
    }

    fn complete_invocation(
        &mut self,
        now: Instant,
        invocation: u64,
        result: HandlerResult,
    ) -> Result<(), Error> {
        let Some(running) = self.requests.handlers.running.remove(&invocation) else {
            let message = format!("invocation {invocation} is unknown, answered or timed out");
            return Err(Error::new(ErrorKind::NotFound, message));
        };
        match running.recipient {
            ResultRecipient::Remote(id) => {
                self.machines
                    .commands
                    .respond(self.clocks(now), &id, result)?
            }
            ResultRecipient::Local(id) => {
                let status = match result {
                    HandlerResult::Done(result) => CallStatus::Done(result),
                    HandlerResult::Failed(text) => CallStatus::Failed(text),
                    HandlerResult::Refused(text) => CallStatus::Refused(text),
                };
                self.finish_call(id, running.command.as_str(), self.id(), Some(status));
            }
        }
        Ok(())
    }

    /// Fails the running invocations of a cancelled subscription, so that their callers need not
    /// wait for a timeout.
    pub(super) fn abandon_invocations(&mut self, now: Instant, subscription: RequestId) {
        let running = self.requests.handlers.running.iter();
        let abandoned = running.filter(|(_, running)| running.subscription == subscription);
        for invocation in abandoned.map(|(id, _)| *id).collect::<Vec<_>>() {
            // An error means that the invocation has expired, which the caller learns anyway.
            let _ = self.complete_invocation(
                now,
                invocation,
                failure("the command's handler has stopped"),
            );
        }
    }
}
