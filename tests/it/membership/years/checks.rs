//! The properties that a run checks in addition to the invariants of the harness.

use interbot::internal::protocol::membership::{MembershipEvent, MembershipMessage};
use interbot::membership::{Choice, Decision, ProposalOutcome};

use super::*;

/// Returns `true` if the command to propose `own` is a yes vote on `open`. The owners give no
/// cutoff, so any default one of the last voting period will do (M-63.2).
fn is_same(own: &Change, open: &Change) -> bool {
    let (Change::Remove { cutoff: now, .. }, Change::Remove { cutoff, .. }) = (own, open) else {
        return own == open;
    };
    let [period, slack] = [7 * DAY, 10 * MINUTE].map(|time| time.as_millis() as u64);
    own.subject() == open.subject() && (now.0 - period - slack..=now.0 + slack).contains(&cutoff.0)
}

impl World {
    /// Checks and discards the new events of all bots. Returns `true` if there was a block that no
    /// bot had committed before.
    pub(super) fn check_events(&mut self) -> bool {
        let mut has_new_block = false;
        for bot in 0..self.community.bots.len() {
            for event in std::mem::take(&mut self.community.bots[bot].events) {
                match event {
                    MembershipEvent::Proposed(proposal) => {
                        self.opened_at
                            .entry(proposal.id)
                            .or_insert(self.community.net.now());
                    }
                    MembershipEvent::Decided(decision)
                        if self.decided.insert(decision.proposal.id) =>
                    {
                        self.check_decision(&decision);
                    }

                    MembershipEvent::Misbehaviour(evidence) => {
                        assert!(!self.is_honest(&evidence.voter()), "{evidence:?}");
                        self.count("equivocation");
                    }
                    MembershipEvent::Committed(block) => has_new_block |= self.blocks.insert(block),
                    _ => {}
                }
            }
        }
        has_new_block
    }

    /// Checks consent and the length of the voting period.
    fn check_decision(&mut self, decision: &Decision) {
        let Decision {
            proposal,
            outcome,
            tally,
            ..
        } = decision;
        self.count(outcome.name());
        let mut honest_yes = 0;
        for (voter, vote) in &proposal.votes {
            if vote.choice == Choice::Yes && self.is_honest(voter) {
                // Only an automatic proposal has a reason. All others include their author's vote.
                let is_endorsed = *voter == proposal.author && proposal.reason.is_empty();
                let is_second_invitation = self.invitations.iter().any(|(inviter, applicant)| {
                    inviter == voter && proposal.change.subject() == Some(*applicant)
                });
                let is_commanded = self.approvals.contains(&(*voter, proposal.id));
                let is_second_proposal = (self.proposed.iter())
                    .any(|(author, change)| author == voter && is_same(change, &proposal.change));
                assert!(
                    is_commanded || is_endorsed || is_second_invitation || is_second_proposal,
                    "{voter:?} did not vote for {decision:?}"
                );
                honest_yes += 1;
            }
        }
        let is_passed = matches!(
            outcome,
            ProposalOutcome::Passed | ProposalOutcome::Inapplicable
        );
        assert!(
            !is_passed || (honest_yes > 0 && tally.yes > tally.no),
            "passed without consent: {decision:?}"
        );
        let is_early = 100 * tally.yes >= 66 * tally.thresholds.voters;
        if *outcome == ProposalOutcome::Rejected || (is_passed && !is_early) {
            let elapsed = self.community.net.now() - self.opened_at[&proposal.id];
            assert!(
                elapsed >= 7 * DAY,
                "decided after {elapsed:?}: {decision:?}"
            );
            if is_passed {
                self.count("passed at the end of the period");
            }
        }
    }

    /// Returns the honest members that can reach `bot` and are on its branch, if they include a
    /// quorum.
    fn quorum_around(&self, bot: usize) -> Option<Vec<usize>> {
        let (community, state) = (&self.community, self.community.state(bot));
        let mut group = self.members();
        group.retain(|&other| {
            !community.net.is_partitioned(bot, other)
                && community.state(other).branch() == state.branch()
                && state.member(&community.id(other)).is_some()
        });
        let is_voter = |other: &&usize| state.voter_index(&community.id(**other)).is_some();
        (group.iter().filter(is_voter).count() >= state.thresholds().quorum).then_some(group)
    }

    /// Checks that a connected quorum of honest voters has committed all commands of their
    /// owners, whatever the adversary has done, and counts the days without such a quorum.
    pub(super) fn check_liveness(&mut self) {
        let lagging = |world: &Self| {
            let reference = world.most_advanced(world.checkpoint)?;
            let tip = world.community.ledger(reference).tip();
            let mut group = world.quorum_around(reference)?;
            group.retain(|&bot| {
                let now = world.community.now(bot).instant;
                let health = world.community.machine(bot).health(now, &BTreeSet::new());
                world.community.ledger(bot).tip() != tip
                    || health.is_some_and(|health| {
                        health.pending_submissions > 0 || !health.can_decide()
                    })
            });
            Some(group)
        };
        // A voting period may happen to end at this moment.
        if lagging(self).is_some_and(|bots| !bots.is_empty()) {
            self.run(5 * MINUTE);
        }
        let Some(bots) = lagging(self) else {
            self.days_without_quorum += 1;
            return;
        };
        self.days_without_quorum = 0;
        assert!(
            bots.is_empty(),
            "no progress at {bots:?} on day {}:\n{}",
            self.day,
            self.describe()
        );
    }

    fn describe(&self) -> String {
        let lines = self.community.honest().map(|bot| {
            let (id, machine) = (self.community.id(bot), self.community.machine(bot));
            let health = machine.health(self.community.now(bot).instant, &BTreeSet::new());
            format!("bot {bot} {id:?}: {machine:?}, {health:?}\n")
        });
        lines.collect()
    }

    /// Empties the inboxes of the malicious bots. Returns each pair of a malicious bot and an
    /// honest one that has removed it, with the height of the removal.
    pub(super) fn revoked_links(&mut self) -> BTreeMap<(usize, usize), u64> {
        let mut revoked = BTreeMap::new();
        for attacker in self.malicious.clone() {
            let script = self.community.script(attacker);
            script.inbox.clear();
            script.items.clear();
            for bot in self.community.honest() {
                let mut former = self.community.state(bot).former_members();
                if let Some((_, former)) =
                    former.find(|(key, _)| *key == self.community.id(attacker))
                {
                    revoked.insert((attacker, bot), former.height);
                }
            }
        }
        revoked
    }

    /// Checks that the `revoked` links have carried nothing about blocks after the removal (M-47).
    pub(super) fn check_revocation(&mut self, revoked: &BTreeMap<(usize, usize), u64>) {
        for (&(attacker, bot), &height) in revoked {
            let mut messages = 0;
            for (_, message) in self
                .community
                .script(attacker)
                .inbox
                .iter()
                .filter(|(from, _)| *from == bot)
            {
                let is_allowed = match message {
                    MembershipMessage::Status { tip, .. } => tip.height <= height,
                    MembershipMessage::GetBlocks { .. } => true,
                    _ => false,
                };
                assert!(is_allowed, "bot {bot} sent {message:?} to a removed member");
                messages += 1;
            }
            if messages > 0 {
                self.count("revoked link");
            }
        }
    }
}
