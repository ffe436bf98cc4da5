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
        self.monitors
            .iter()
            .for_each(|monitor| monitor.on_inspect());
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
        kind: Ask,
        reason: impl Into<Bytes>,
    ) -> Result<StatementId, WishError> {
        let reason = reason.into();
        let now = self.begin_input(now, |_| Input::Propose(kind.clone(), reason.clone()));
        let result = self.with_ledger(now, |ledger, now| ledger.propose(now, kind, reason));
        self.finish_input(now, result)
    }

    /// Takes this bot's question back.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn withdraw_proposal(&mut self, now: Instant) -> Result<(), WishError> {
        let now = self.begin_input(now, |_| Input::WithdrawProposal);
        let result = self.withdraw_own_proposal(now);
        self.finish_input(now, result)
    }

    /// Answers a question; the last answer before it is decided counts.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn vote(
        &mut self,
        now: Instant,
        proposal: StatementId,
        vote: Vote,
    ) -> Result<(), WishError> {
        let now = self.begin_input(now, |_| Input::Vote(proposal, vote));
        let result = self.with_ledger(now, |ledger, now| ledger.vote(now, &proposal, vote));
        self.finish_input(now, result)
    }

    fn with_ledger<R>(
        &mut self,
        now: Instant,
        request: impl FnOnce(&mut Ledger, UnixMillis) -> Result<R, WishError>,
    ) -> Result<R, WishError> {
        let wall = self.wall_clock.at(now);
        request(
            self.machines.ledger.as_mut().ok_or(WishError::NoLedger)?,
            wall,
        )
    }

    /// Says who is a member from now on, where each owner decides and nobody votes; links with others are closed. Where there are
    /// votes, they decide, and nothing changes.
    pub fn set_members(&mut self, now: Instant, members: impl IntoIterator<Item = BotId>) {
        let members: BTreeSet<BotId> = members.into_iter().collect();
        let now = self.begin_input(now, |_| Input::SetMembers(members.clone()));
        if !self.has_ledger() {
            self.members = Arc::new(members);
            self.work.members_changed = true;
        }
        self.settle(now);
    }
}
