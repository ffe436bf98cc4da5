//! Commands in the node: what this bot offers and calls.

use alloc::boxed::Box;

use crate::node::start::StartContext;
use crate::node::{Input, Node};
use crate::protocol::commands::{
    CallError, CallId, CallRequest, CommandName, CommandScope, Commands, HandlerResult,
    InvocationId, Principal, RespondError, ShortText,
};
use crate::protocol::heads::{BotInfoError, CommandInfo};
use crate::time::Instant;

pub(super) fn init(start: &mut StartContext<'_>) -> Box<Commands> {
    let (seed, items) = (start.seed("commands"), start.stored.take(b"command/"));
    let (commands, damaged) = Commands::restore(start.identity.id(), seed, start.now, items);
    start.corrupted_keys.extend(damaged);
    Box::new(commands)
}

impl Node {
    /// Offers a command to the other members, with a line of help. Nobody may run it until that is [allowed](Self::allow).
    ///
    /// # Errors
    /// [`BotInfoError`] when the others cannot hear of it, or their card has no room for it; then it is not offered.
    pub fn register_command(
        &mut self,
        now: Instant,
        name: CommandName,
        help: &str,
    ) -> Result<(), BotInfoError> {
        let now = self.begin_input(now, |_| Input::RegisterCommand(name.clone(), help.into()));
        let result = self.try_register_command(now, name, help);
        self.finish_input(now, result)
    }

    fn try_register_command(
        &mut self,
        now: Instant,
        name: CommandName,
        help: &str,
    ) -> Result<(), BotInfoError> {
        let mut info = self.info_with_commands();
        info.commands.retain(|offer| offer.name != name.as_str());
        info.commands.push(CommandInfo {
            name: name.as_str().into(),
            help: ShortText::new(help).as_str().into(),
        });
        info.to_bytes()?;
        self.machines.commands.register_command(name, help);
        self.publish_info(now);
        Ok(())
    }

    /// Offers a command no longer.
    pub fn unregister_command(&mut self, now: Instant, name: &str) {
        let now = self.begin_input(now, |_| Input::UnregisterCommand(name.into()));
        self.machines.commands.unregister_command(name);
        self.publish_info(now);
        self.settle(now);
    }

    /// Lets others run commands. At each start nobody may run any.
    pub fn grant(&mut self, now: Instant, principal: Principal, scope: CommandScope) {
        self.begin_input(now, |_| Input::Grant(principal, scope.clone()));
        self.machines.commands.grant(principal, scope);
    }

    /// Revokes a right that the same arguments gave.
    pub fn revoke(&mut self, now: Instant, principal: Principal, scope: CommandScope) {
        self.begin_input(now, |_| Input::Revoke(principal, scope.clone()));
        self.machines.commands.revoke(principal, scope);
    }

    /// Has others run a command; the answers come as [`CommandEvent`](crate::protocol::commands::CommandEvent)s.
    ///
    /// # Errors
    /// [`CallError`]; nothing is changed.
    pub fn call(&mut self, now: Instant, request: CallRequest) -> Result<CallId, CallError> {
        let now = self.begin_input(now, |_| Input::Call(request.clone()));
        let clocks = self.clocks(now);
        let result = self.machines.commands.call(clocks, request);
        self.finish_input(now, result)
    }

    /// Ends a run that [`CommandEvent::Run`](crate::protocol::commands::CommandEvent::Run) began; the caller hears of it once it is durable.
    ///
    /// # Errors
    /// [`RespondError`]; nothing is changed.
    pub fn respond(
        &mut self,
        now: Instant,
        invocation: &InvocationId,
        outcome: HandlerResult,
    ) -> Result<(), RespondError> {
        let now = self.begin_input(now, |_| Input::Respond(*invocation, outcome.clone()));
        let clocks = self.clocks(now);
        let result = self.machines.commands.respond(clocks, invocation, outcome);
        self.finish_input(now, result)
    }

    /// Commands, to be read: what this bot offers, and what others do.
    #[must_use]
    pub fn commands(&self) -> &Commands {
        &self.machines.commands
    }
}
