//! The ledger in the node: the owner's questions and votes, and who is a member.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use bytes::Bytes;

use crate::identity::BotId;
use crate::node::{Input, Node};
use crate::protocol::ledger::{Ask, Health, Ledger, StatementId, Vote, WishError};
use crate::time::{Instant, UnixMillis};

impl Node {
    /// The ledger, to be read: questions, members, rules, what would happen if, why something was decided. Nothing without one,
    /// and for an applicant whose inviter has not answered yet.
    #[must_use]
    pub fn ledger(&self) -> Option<&Ledger> {
        // What is read there, and what that takes of crypto, is no part of a recording.
        self.monitors.iter().for_each(|monitor| monitor.look());
        self.machines.ledger.as_deref()
    }

    /// Whether the community can decide anything now, whom it waits for, and what to do; nothing without a ledger.
    #[must_use]
    pub fn health(&self) -> Option<Health> {
        Some(self.ledger()?.health(|voter| self.presence(voter)))
    }

    /// Asks all members something; it takes this bot's last question back, and leaves once it is durable.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn propose(
        &mut self,
        now: Instant,
        ask: Ask,
        words: impl Into<Bytes>,
    ) -> Result<StatementId, WishError> {
        let words = words.into();
        let now = self.enter(now, |_| Input::Propose(ask.clone(), words.clone()));
        let asked = self.in_ledger(now, |ledger, now| ledger.propose(now, ask, words));
        self.end(now, asked)
    }

    /// Takes this bot's question back.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn withdraw(&mut self, now: Instant) -> Result<(), WishError> {
        let now = self.enter(now, |_| Input::Withdraw);
        let done = self.withdraw_question(now);
        self.end(now, done)
    }

    /// Answers a question; the last answer before it is decided counts.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn vote(
        &mut self,
        now: Instant,
        question: StatementId,
        answer: Vote,
    ) -> Result<(), WishError> {
        let now = self.enter(now, |_| Input::Vote(question, answer));
        let done = self.in_ledger(now, |ledger, now| ledger.vote(now, &question, answer));
        self.end(now, done)
    }

    fn in_ledger<R>(
        &mut self,
        now: Instant,
        wish: impl FnOnce(&mut Ledger, UnixMillis) -> Result<R, WishError>,
    ) -> Result<R, WishError> {
        let wall = self.wall.at(now);
        wish(
            self.machines.ledger.as_mut().ok_or(WishError::NoLedger)?,
            wall,
        )
    }

    /// Says who is a member from now on, where each owner decides and nobody votes; links with others are closed. Where there are
    /// votes, they decide, and nothing changes.
    pub fn set_members(&mut self, now: Instant, members: impl IntoIterator<Item = BotId>) {
        let members: BTreeSet<BotId> = members.into_iter().collect();
        let now = self.enter(now, |_| Input::SetMembers(members.clone()));
        if !self.has_ledger() {
            self.members = Arc::new(members);
            self.work.are_members_new = true;
        }
        self.settle(now);
    }
}
