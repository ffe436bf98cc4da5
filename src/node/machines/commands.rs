//! The host API for commands, which are at-most-once remote procedure calls between members.

use alloc::boxed::Box;

use crate::node::start::StartContext;
use crate::node::{Config, Input, Node};
use crate::protocol::commands::{
    CallError, CallId, CallRequest, CommandName, CommandScope, Commands, HandlerResult,
    InvocationId, Principal, RespondError, ShortText,
};
use crate::protocol::heads::{BotInfoError, CommandInfo};
use crate::time::Instant;

/// Creates the state machine for remote command calls, and restores from storage the table with
/// which it detects duplicate calls.
pub(super) fn init(config: &Config, start: &mut StartContext<'_>) -> Box<Commands> {
    let (seed, items) = (start.seed("commands"), start.stored.take(b"command/"));
    let (mut commands, corrupted) = Commands::restore(start.identity.id(), seed, start.now, items);
    commands.set_limits(config.command_limits);
    start.corrupted_keys.extend(corrupted);
    Box::new(commands)
}

impl Node {
    /// Registers a command that other members can call on this bot, and advertises it with one line
    /// of help text.
    ///
    /// No member can call the command until [`Node::grant`] permits it. Calls arrive as
    /// [`CommandEvent::Invocation`](crate::CommandEvent::Invocation). Registrations are not
    /// persisted, so repeat them at every start.
    ///
    /// # Errors
    ///
    /// Returns an error if the command does not fit into this bot's advertised info. The command is
    /// then not registered.
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::{CommunityId, Config, Identity, Instant, Node, UnixMillis};
    /// use interbot::{CommandEvent, CommandName, CommandScope, Event, HandlerResult, Principal};
    /// # let config = Config::new(CommunityId::from_name("example"), [], UnixMillis(1 << 40));
    /// # let now = Instant::ZERO;
    /// # let mut node = Node::new(config, &Identity::from_seed([1; 32]), [2; 32], now);
    ///
    /// let echo = CommandName::new("echo")?;
    /// node.register_command(now, echo.clone(), "returns its arguments")?;
    /// node.grant(now, Principal::AnyMember, CommandScope::Named(echo));
    ///
    /// // Call this for every `Action::Notify`.
    /// fn on_event(node: &mut Node, now: Instant, event: Event) {
    ///     if let Event::Command(event) = event
    ///         && let CommandEvent::Invocation(call) = *event
    ///     {
    ///         let result = HandlerResult::Done(call.arguments);
    ///         if let Err(error) = node.respond(now, &call.id, result) {
    ///             eprintln!("cannot respond: {error}");
    ///         }
    ///     }
    /// }
    /// # on_event(&mut node, now, Event::PublishReady);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(hidden)]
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

    /// Registers a remotely callable command, unless adding it would make this bot's advertised
    /// metadata exceed its size limit.
    pub(in crate::node) fn try_register_command(
        &mut self,
        now: Instant,
        name: CommandName,
        help: &str,
    ) -> Result<(), BotInfoError> {
        let mut info = self.info_with_commands();
        info.commands
            .retain(|command| command.name != name.as_str());
        info.commands.push(CommandInfo {
            name: name.as_str().into(),
            help: ShortText::new(help).as_str().into(),
        });
        info.to_bytes()?;
        self.machines.commands.register_command(name, help);
        self.publish_info(now);
        Ok(())
    }

    /// Removes a registered command and stops advertising it. Does nothing if no command has this
    /// name.
    #[doc(hidden)]
    pub fn unregister_command(&mut self, now: Instant, name: &str) {
        let now = self.begin_input(now, |_| Input::UnregisterCommand(name.into()));
        self.machines.commands.unregister_command(name);
        self.publish_info(now);
        self.settle(now);
    }

    /// Permits the caller `principal` to invoke the commands in `scope` on this bot. Permissions
    /// are not persisted, so they must be granted again after a restart.
    #[doc(hidden)]
    pub fn grant(&mut self, now: Instant, principal: Principal, scope: CommandScope) {
        self.begin_input(now, |_| Input::Grant(principal, scope.clone()));
        self.machines.commands.grant(principal, scope);
    }

    /// Revokes a permission to call commands on this bot, which [`Node::grant`] added with the same
    /// arguments.
    ///
    /// This does not deny access: a member that is covered by another grant can still call the
    /// command.
    #[doc(hidden)]
    pub fn revoke(&mut self, now: Instant, principal: Principal, scope: CommandScope) {
        self.begin_input(now, |_| Input::Revoke(principal, scope.clone()));
        self.machines.commands.revoke(principal, scope);
    }

    /// Calls a command on one member, on all members, or on any one member that has registered it.
    ///
    /// The node retransmits the call until it has a final status or times out, and each bot
    /// executes it at most once. Progress and results arrive as
    /// [`CommandEvent`](crate::CommandEvent)s with the returned id.
    ///
    /// # Errors
    ///
    /// Returns an error if the arguments exceed 16 KiB, the timeout is out of range, no member
    /// matches the target, or too many calls are pending.
    #[doc(hidden)]
    pub fn call(&mut self, now: Instant, request: CallRequest) -> Result<CallId, CallError> {
        let now = self.begin_input(now, |_| Input::Call(request.clone()));
        let clocks = self.clocks(now);
        let result = self.machines.commands.call(clocks, request);
        self.finish_input(now, result)
    }

    /// Sends the result of a command that another member called on this bot, as reported by
    /// [`CommandEvent::Invocation`](crate::CommandEvent::Invocation).
    ///
    /// The result is sent to the caller once it is durable.
    ///
    /// # Errors
    ///
    /// Returns an error if the invocation is unknown, already completed or past its deadline, or if
    /// the result exceeds 16 KiB.
    #[doc(hidden)]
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

    /// Returns read access to the commands that this bot and the other members have registered.
    #[must_use]
    #[doc(hidden)]
    pub fn commands(&self) -> &Commands {
        &self.machines.commands
    }
}
