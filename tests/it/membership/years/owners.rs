//! What the honest owners do: propose, vote, invite, recover and follow checkpoints.

use interbot::internal::protocol::membership::{Bootstrap, InvitationOptions, Token};
use interbot::membership::{Change, Choice, MembershipState, ProposalRecord};

use super::*;

impl World {
    /// Returns the running voters whose owners take an interest.
    fn active_voters(&self) -> Vec<usize> {
        let mut bots = self.members();
        bots.retain(|bot| {
            !self.owners[bot].is_idle
                && self
                    .community
                    .state(*bot)
                    .is_voter(&self.community.id(*bot))
        });
        bots
    }

    /// Returns `true` if at most f voters are malicious after the removal of `key`.
    fn is_safe_to_remove(&self, state: &MembershipState, key: BotId) -> bool {
        let rest: Vec<BotId> = state
            .voters()
            .iter()
            .copied()
            .filter(|voter| *voter != key)
            .collect();
        rest.len() > 3 * rest.iter().filter(|voter| !self.is_honest(voter)).count()
    }

    fn approves(&self, state: &MembershipState, proposal: &ProposalRecord) -> bool {
        match proposal.change {
            _ if proposal.reason == HOSTILE_REASON => false,
            Change::Remove { key, .. } => {
                self.unwanted == Some(key) && self.is_safe_to_remove(state, key)
            }
            _ => true,
        }
    }

    /// Lets each active owner vote on about half of the open proposals.
    pub(super) fn vote(&mut self) {
        for bot in self.active_voters() {
            let state = self.community.state(bot).clone();
            for proposal in state.proposals() {
                let is_approved = self.approves(&state, proposal);
                let choice = if is_approved { Choice::Yes } else { Choice::No };
                // This fails if the owner has cast the same vote before.
                if self.chance(2)
                    && self
                        .community
                        .call(bot, |machine, now| machine.vote(now, proposal.id, choice))
                        .is_ok()
                    && is_approved
                {
                    self.approvals.insert((self.community.id(bot), proposal.id));
                }
            }
        }
    }

    /// Sometimes proposes the removal of a dead or malicious member, or an amendment.
    pub(super) fn propose(&mut self) {
        let voters = self.active_voters();
        let Some(bot) = self.pick(&voters).filter(|_| self.chance(8)) else {
            return;
        };
        let state = self.community.state(bot).clone();
        if self
            .most_advanced(self.checkpoint)
            .map(|bot| self.community.ledger(bot).tip())
            == Some(state.tip())
        {
            let dead = self.owners.iter().filter(|(_, owner)| owner.is_dead);
            let mut candidates: Vec<usize> = dead.map(|(bot, _)| *bot).collect();
            if self.chance(15) {
                candidates.extend(&self.malicious);
            }
            let candidates = candidates.into_iter().map(|bot| self.community.id(bot));
            self.unwanted =
                self.unwanted.into_iter().chain(candidates).find(|key| {
                    state.member(key).is_some() && self.is_safe_to_remove(&state, *key)
                });
        }
        let change = match self
            .unwanted
            .filter(|key| self.is_safe_to_remove(&state, *key))
        {
            Some(key) => Change::Remove {
                key,
                cutoff: self.community.now(bot).wall,
            },
            None => {
                let mut rules = Rules::default();
                rules.max_entries += u64::from(self.day);
                Change::Amend(rules)
            }
        };
        // This fails if the bot has no free slot, or has not noticed an earlier removal.
        let result = self
            .community
            .call(bot, |machine, now| machine.propose(now, change.clone(), ""));
        if result.is_ok() {
            self.proposed.push((self.community.id(bot), change));
        }
    }

    /// Sometimes invites a living bot that is not a member, or a new one in place of a dead one.
    pub(super) fn invite(&mut self) {
        let mut inviters = self.active_voters();
        inviters.retain(|bot| self.community.state(*bot).branch() == self.checkpoint.id);
        let Some(inviter) = self.pick(&inviters).filter(|_| self.chance(8)) else {
            return;
        };
        if self.living().len() < self.size {
            let bot = self.community.add_bot();
            // The checks assume that no honest bot bridges a partition.
            let mut other_side: Vec<usize> = self.owners.keys().copied().collect();
            other_side.retain(|other| self.community.net.is_partitioned(inviter, *other));
            self.community.partition(&[bot], &other_side);
            self.owners.insert(bot, Owner::default());
            self.community.start(bot);
        }
        let is_outside = |bot: &usize| {
            self.community.net.is_up(*bot)
                && self
                    .community
                    .state(inviter)
                    .member(&self.community.id(*bot))
                    .is_none()
        };
        let Some(applicant) = self.living().into_iter().find(is_outside) else {
            return;
        };
        let token = Token::from_bytes(u128::from(self.day).to_be_bytes());
        let mut options = InvitationOptions::new("address");
        options.role = Some(interbot::membership::MemberRole::Voter);
        let Ok(invitation) = self
            .community
            .call(inviter, |machine, now| machine.invite(now, token, &options))
        else {
            return;
        };
        self.invitations
            .insert((self.community.id(inviter), self.community.id(applicant)));
        let checkpoint = invitation.checkpoint();
        self.community.bots[applicant].bootstrap = Bootstrap::Invitation {
            invitation: Box::new(invitation),
            name: String::new(),
            reason: String::new(),
        };
        self.community.start(applicant);
        self.run(MINUTE);
        // Confirmation is needed only if the applicant is a member on another branch.
        let _ = self.community.call(applicant, |machine, now| {
            machine.confirm_checkpoint(now, checkpoint)
        });
    }

    /// Recovers the community after days without a quorum. If `is_fickle`, owners occasionally
    /// recover without need, and two of them may do so independently.
    pub(super) fn recover_if_needed(&mut self, is_fickle: bool) {
        let is_needed = self.days_without_quorum >= DAYS_UNTIL_RECOVERY;
        if !(is_needed || is_fickle && self.chance(300)) {
            return;
        }
        let mut members = self.members();
        self.community.net.rng.shuffle(&mut members);
        let Some(checkpoint) = members.first().and_then(|bot| self.recover(*bot, &members)) else {
            return;
        };
        (self.checkpoint, self.unwanted, self.days_without_quorum) = (checkpoint, None, 0);

        self.count("recovery");
        for owner in self.owners.values_mut() {
            owner.rival = None;
        }
        let dissenters = &members[members.len().div_ceil(2)..];
        if is_fickle
            && self.chance(2)
            && let Some(rival) = dissenters
                .first()
                .and_then(|bot| self.recover(*bot, dissenters))
        {
            for &bot in dissenters {
                self.owner(bot).rival =
                    Some((rival, self.day + 1 + self.below(DAYS_UNTIL_RECOVERY - 2)));
            }
            self.count("competing recovery");
        }
    }

    /// Makes the members among `bots` the voters on the bot `owner`, together with as many
    /// malicious members as they can tolerate.
    fn recover(&mut self, owner: usize, bots: &[usize]) -> Option<Checkpoint> {
        let state = self.community.state(owner);
        let members = |bots: &[usize]| -> Vec<BotId> {
            let keys = bots.iter().map(|bot| self.community.id(*bot));
            keys.filter(|key| state.member(key).is_some()).collect()
        };
        let mut voters = members(bots);
        let tolerated = (voters.len() - 1) / 2;
        voters.extend(members(&self.malicious).into_iter().take(tolerated));
        self.community.call(owner, |machine, now| {
            let checkpoint = machine
                .prepare_recovery(voters.into_iter().collect(), None)
                .ok()?
                .checkpoint;
            machine
                .confirm_checkpoint(now, checkpoint)
                .ok()
                .map(|()| checkpoint)
        })
    }

    /// Lets each owner fetch and confirm the recovery of their choice, unless their bot has it.
    pub(super) fn follow_checkpoints(&mut self) {
        for bot in self.community.honest().collect::<Vec<_>>() {
            let day = self.day;
            self.owner(bot).rival.take_if(|(_, until)| *until <= day);
            let checkpoint = self.owners[&bot]
                .rival
                .map_or(self.checkpoint, |(rival, _)| rival);
            if !self.community.ledger(bot).contains(checkpoint)
                && let Some(source) = self.most_advanced(checkpoint)
            {
                let source = Some((self.community.id(source), "address".into()));
                self.community
                    .call(bot, |machine, now| {
                        machine.fetch_checkpoint(now, checkpoint, source)
                    })
                    .expect("the checkpoint is new");
                self.run(2 * MINUTE);
                // This fails if no source was reachable. The owner then tries again the next day.
                let _ = self.community.call(bot, |machine, now| {
                    machine.confirm_checkpoint(now, checkpoint)
                });
                // Peers can link with the bot again only after they have seen its old links close.
                self.run(SECOND);
            }
        }
    }
}
