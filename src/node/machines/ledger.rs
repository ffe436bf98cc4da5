//! The `Node` methods for managing membership: proposals and votes if a ledger decides it, and
//! otherwise replacing the fixed member list.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use bytes::Bytes;

use crate::identity::BotId;
use crate::node::{Input, Node};
use crate::protocol::ledger::{Ask, GovernanceError, Health, Ledger, StatementId, Vote};
use crate::time::{Instant, UnixMillis};

impl Node {
    /// Returns read access to the membership ledger: members, rules, open proposals and past
    /// decisions.
    ///
    /// Returns `None` if the member list is fixed, or if this bot is an applicant that has not
    /// received the genesis yet.
    #[must_use]
    pub fn ledger(&self) -> Option<&Ledger> {
        // Reading the ledger can verify signatures, which a recording must not attribute to the
        // node.
        for monitor in &self.monitors {
            monitor.on_inspect();
        }
        self.machines.ledger.as_deref()
    }

    /// Returns whether enough voting members are online to reach a quorum, and which voters are
    /// missing. Returns `None` if there is no membership ledger.
    #[must_use]
    pub fn health(&self) -> Option<Health> {
        Some(self.ledger()?.health(|voter| self.presence(voter)))
    }

    /// Proposes to admit a member, remove a member or amend the rules, and returns the id of the
    /// proposal.
    ///
    /// `reason` is UTF-8 text of at most 2,048 bytes for the voters. The proposal counts as this
    /// bot's vote in favour, and is sent once it is durable. A member has at most one open
    /// proposal, so a new one replaces the previous one.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no ledger, the ledger has forked, this bot is not a member,
    /// `reason` is invalid, or the proposal is not valid in the current ledger state.
    pub fn propose(
        &mut self,
        now: Instant,
        kind: Ask,
        reason: impl Into<Bytes>,
    ) -> Result<StatementId, GovernanceError> {
        let reason = reason.into();
        let now = self.begin_input(now, |_| Input::Propose(kind.clone(), reason.clone()));
        let result = self.with_ledger(now, |ledger, now| ledger.propose(now, kind, reason));
        self.finish_input(now, result)
    }

    /// Withdraws this bot's open proposal.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no ledger, this bot is not a member, or it has no open
    /// proposal.
    pub fn withdraw_proposal(&mut self, now: Instant) -> Result<(), GovernanceError> {
        let now = self.begin_input(now, |_| Input::WithdrawProposal);
        let result = self.withdraw_own_proposal(now);
        self.finish_input(now, result)
    }

    /// Votes on an open proposal. A later vote replaces an earlier one until the proposal is
    /// decided.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no ledger, this bot is not a member, or the proposal is not
    /// open.
    pub fn vote(
        &mut self,
        now: Instant,
        proposal: StatementId,
        vote: Vote,
    ) -> Result<(), GovernanceError> {
        let now = self.begin_input(now, |_| Input::Vote(proposal, vote));
        let result = self.with_ledger(now, |ledger, now| ledger.vote(now, &proposal, vote));
        self.finish_input(now, result)
    }

    /// Calls the closure `request` with the membership ledger and the wall-clock time, or fails if
    /// this node has no ledger.
    fn with_ledger<R>(
        &mut self,
        now: Instant,
        request: impl FnOnce(&mut Ledger, UnixMillis) -> Result<R, GovernanceError>,
    ) -> Result<R, GovernanceError> {
        let wall = self.wall_clock.at(now);
        let ledger = self
            .machines
            .ledger
            .as_mut()
            .ok_or(GovernanceError::NoLedger)?;
        request(ledger, wall)
    }

    /// Replaces the fixed member list, and closes the links of peers that are no longer on it.
    ///
    /// The list is not replicated, so call this method on every bot. It has no effect if membership
    /// is decided by a ledger.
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
