//! Commands in the node: what this bot offers and calls.

use alloc::boxed::Box;

use crate::node::start::Start;
use crate::node::{Input, Node};
use crate::protocol::commands::{
    CallError, CallId, CommandName, Commands, FinishError, Outcome, Request, RunId, Which, Who,
    Words,
};
use crate::protocol::heads::{CardError, Offer};
use crate::time::Instant;

pub(super) fn begin(start: &mut Start<'_>) -> Box<Commands> {
    let (seed, records) = (start.seed("commands"), start.records.take(b"command/"));
    let (commands, damaged) = Commands::restore(start.identity.id(), seed, start.now, records);
    start.damaged.extend(damaged);
    Box::new(commands)
}

impl Node {
    /// Offers a command to the other members, with a line of help. Nobody may run it until that is [allowed](Self::allow).
    ///
    /// # Errors
    /// [`CardError`] when the others cannot hear of it, or their card has no room for it; then it is not offered.
    pub fn offer(&mut self, now: Instant, name: CommandName, help: &str) -> Result<(), CardError> {
        let now = self.enter(now, |_| Input::Offer(name.clone(), help.into()));
        let done = self.try_offer(now, name, help);
        self.end(now, done)
    }

    fn try_offer(&mut self, now: Instant, name: CommandName, help: &str) -> Result<(), CardError> {
        let mut card = self.whole_card();
        card.offers.retain(|offer| offer.name != name.as_str());
        card.offers.push(Offer {
            name: name.as_str().into(),
            help: Words::new(help).as_str().into(),
        });
        card.to_bytes()?;
        self.machines.commands.offer(name, help);
        self.show_card(now);
        Ok(())
    }

    /// Offers a command no longer.
    pub fn withdraw_offer(&mut self, now: Instant, name: &str) {
        let now = self.enter(now, |_| Input::WithdrawOffer(name.into()));
        self.machines.commands.withdraw(name);
        self.show_card(now);
        self.settle(now);
    }

    /// Lets others run commands. At each start nobody may run any.
    pub fn allow(&mut self, now: Instant, who: Who, which: Which) {
        self.enter(now, |_| Input::Allow(who, which.clone()));
        self.machines.commands.allow(who, which);
    }

    /// Revokes a right that the same arguments gave.
    pub fn forbid(&mut self, now: Instant, who: Who, which: Which) {
        self.enter(now, |_| Input::Forbid(who, which.clone()));
        self.machines.commands.forbid(who, which);
    }

    /// Has others run a command; the answers come as [`CommandEvent`](crate::protocol::commands::CommandEvent)s.
    ///
    /// # Errors
    /// [`CallError`]; nothing is changed.
    pub fn call(&mut self, now: Instant, request: Request) -> Result<CallId, CallError> {
        let now = self.enter(now, |_| Input::Call(request.clone()));
        let clocks = self.clocks(now);
        let done = self.machines.commands.call(clocks, request);
        self.end(now, done)
    }

    /// Ends a run that [`CommandEvent::Run`](crate::protocol::commands::CommandEvent::Run) began; the caller hears of it once it is durable.
    ///
    /// # Errors
    /// [`FinishError`]; nothing is changed.
    pub fn finish(
        &mut self,
        now: Instant,
        run: &RunId,
        outcome: Outcome,
    ) -> Result<(), FinishError> {
        let now = self.enter(now, |_| Input::Finish(*run, outcome.clone()));
        let clocks = self.clocks(now);
        let done = self.machines.commands.finish(clocks, run, outcome);
        self.end(now, done)
    }

    /// Commands, to be read: what this bot offers, and what others do.
    #[must_use]
    pub fn commands(&self) -> &Commands {
        &self.machines.commands
    }
}
