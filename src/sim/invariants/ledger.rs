//! The safety properties of voting, which section 15 of the
//! [specification](crate::manual::membership) states.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::posts::PostModel;
use super::{Invariant, Subjects, Verdict};
use crate::api::{
    self, Checkpoint, Choice, InvitedRole, MemberRole, ProposalOutcome, ProposalSubject,
    ProposedChange, Request, Response,
};
use crate::identity::{BotId, CommunityId};
use crate::node::Event;
use crate::protocol::broadcast::PostDelivery;
use crate::protocol::link::LinkKind;
use crate::protocol::membership::{Change, Decision, Ledger, MembershipEvent, Proof, StatusCause};
use crate::sim::network::{BotRef, Network};
use crate::sim::observation::SimObservation;
use crate::time::Instant;

#[derive(Default)]
pub(super) struct LedgerModel {
    /// The block at each height of each community, with the bots that have it on their disks.
    blocks: BTreeMap<(CommunityId, u64), (Checkpoint, BTreeSet<usize>)>,
    /// The communities in which an owner has confirmed a recovery, which forks the ledger.
    recovered: BTreeSet<CommunityId>,
    /// The communities that voters have forked after losing their state, until a recovery.
    forked: BTreeSet<CommunityId>,
    /// The bots that have lost stored state since they last settled.
    amnesiac: BTreeSet<usize>,
    /// When each bot last lost stored state or its membership, or an owner proposed its key. That
    /// can admit a bot whose own application has been refused.
    interrupted_at: BTreeMap<usize, Instant>,
    /// When each bot last settled as a member.
    settled_at: BTreeMap<usize, Instant>,
    /// When each invitation was made.
    invited_at: BTreeMap<String, Instant>,
    /// The bots that may have contradicted themselves, because they have lost a block or it was
    /// decided while they were amnesiac, with the height of that block.
    excused: BTreeSet<(usize, u64)>,
    /// The bot and the proposal number of each request to vote yes.
    yes_votes: BTreeSet<(usize, u64)>,
    /// The bot and the change of each request to propose, which can be a yes vote too (M-63).
    proposed: Vec<(usize, ProposedChange)>,
    /// The bot and the role of each request to invite, which is a yes vote on the admission of
    /// whoever redeems the invitation (M-61).
    invited: Vec<(usize, MemberRole)>,
    /// When each bot executed the removal of each key. A crash can lose that block, so this covers
    /// only the bot's current run.
    removals: BTreeMap<(usize, BotId), Instant>,
}

impl LedgerModel {
    pub(super) fn on_start(&mut self, bot: usize) {
        self.removals.retain(|(other, _), _| *other != bot);
    }

    pub(super) fn on_settled<'a>(&mut self, now: Instant, bots: impl Iterator<Item = &'a usize>) {
        for bot in bots {
            self.settled_at.insert(*bot, now);
            self.amnesiac.remove(bot);
        }
    }

    pub(super) fn is_forked(&self, community: &CommunityId) -> bool {
        self.forked.contains(community)
    }

    fn interrupt(&mut self, net: &Network, key: &BotId) {
        let bot = net.index_of(key);
        self.interrupted_at.extend(bot.map(|bot| (bot, net.now())));
    }

    /// Returns `true` if something has happened after which `bot` may need a new invitation, even
    /// though `ledger` lists it. The cause must lie at that bot or its inviter, or be a recovery.
    pub(super) fn may_need_invitation(
        &self,
        net: &Network,
        subjects: &Subjects,
        ledger: &Ledger,
        bot: usize,
    ) -> bool {
        // Whatever happened before the bot last settled as a member is over.
        let settled_at = self.settled_at.get(&bot);
        let is_interrupted_since = |bot: usize, since| {
            self.interrupted_at
                .get(&bot)
                .is_some_and(|at| Some(at) >= since)
        };
        let is_on_other_branch = |own: &Ledger| own.branch() != ledger.branch();
        if is_interrupted_since(bot, settled_at)
            || net
                .node(BotRef(bot))
                .ledger()
                .is_some_and(is_on_other_branch)
        {
            return true;
        }
        let Some(invitation) = &subjects.bots[&bot].invitation else {
            return false;
        };

        // The inviter is Byzantine, or has since lost its state, its membership or its vote.
        let since = settled_at.max(self.invited_at.get(&invitation.to_string()));
        let inviter = invitation.inviter();
        let is_interrupted = subjects
            .honest(net, &inviter)
            .is_none_or(|inviter| is_interrupted_since(inviter, since));
        let height = invitation.checkpoint().height;
        let is_voter = |ledger: &Ledger| ledger.state().voters().contains(&inviter);
        let has_lost_vote =
            ledger.prefix(height).is_some_and(|it| is_voter(&it)) && !is_voter(ledger);

        let is_void = ledger.is_before_recovery(height);
        is_interrupted || (settled_at.is_none() && (has_lost_vote || is_void))
    }

    /// Updates the model with an observation of `bot`, and checks the invariants of the ledger.
    pub(super) fn observe(
        &mut self,
        net: &Network,
        subjects: &Subjects,
        posts: &PostModel,
        bot: usize,
        seen: &SimObservation,
    ) -> Verdict {
        match seen {
            // Record what the owner has asked for, so that `check_votes` can justify each yes.
            SimObservation::Request(_, Request::Vote(vote)) if vote.choice == Choice::Yes => {
                // A proposal is named by its number, or by a full id that starts with its number.
                // The forms are `7`, `#7` and `7:` with a hash.
                let number = vote.proposal.trim_start_matches('#').split(':').next();
                if let Some(number) = number.and_then(|number| number.parse().ok()) {
                    self.yes_votes.insert((bot, number));
                }
            }
            SimObservation::Request(_, Request::Propose(propose)) => {
                self.proposed.push((bot, propose.change.clone()));
                if let ProposedChange::Admit { bot: key, .. } = &propose.change {
                    self.interrupt(net, key);
                }
            }
            SimObservation::Response(_, Ok(Response::Invite(new))) => {
                self.invited_at.insert(new.invitation.clone(), net.now());
            }
            SimObservation::Request(_, Request::Invite(invite)) => {
                let role = match invite.role {
                    InvitedRole::Voter => MemberRole::Voter,
                    InvitedRole::Learner => MemberRole::Learner,
                    InvitedRole::Reader => MemberRole::Reader,
                    // This invitation admits nobody, so it is not a vote.
                    InvitedRole::Rejoin => return Ok(()),
                };
                self.invited.push((bot, role));
            }

            // Record what can excuse a fork or conflicting signatures. In a recovery, the owners
            // replace voters that are lost, and each confirms a checkpoint of the new ledger. A bot
            // that has lost stored state may have forgotten its blocks and what it has signed.
            SimObservation::Request(_, Request::ConfirmCheckpoint(_)) => {
                let community = subjects.bots[&bot].community;
                self.recovered.insert(community);
                self.forked.remove(&community);
            }
            SimObservation::StorageLost => {
                self.amnesiac.insert(bot);
                self.interrupted_at.insert(bot, net.now());
                for ((_, height), (_, holders)) in &mut self.blocks {
                    if holders.remove(&bot) {
                        self.excused.insert((bot, *height));
                    }
                }
            }

            // Nothing is promised about the ledger of a Byzantine bot.
            SimObservation::Protocol(Event::Membership(event)) if subjects.is_honest(net, bot) => {
                return self.on_event(net, subjects, bot, event);
            }

            // After a removal, the bot must refuse member links with the key, and the posts that
            // were first sent later. An earlier post may have been accepted before the removal and
            // be delivered after it. A post whose time of sending is unknown (`None`) passes too.
            SimObservation::Protocol(Event::LinkUp {
                peer,
                kind: LinkKind::Member,
                ..
            }) if self.removals.contains_key(&(bot, *peer)) => {
                let message = format!("opened a member link with the removed {peer:?}");
                return Invariant::Revocation.violated(bot, message);
            }
            SimObservation::Protocol(Event::Broadcast(PostDelivery::Post(post, _))) => {
                let id = post.id();
                if let Some(removed_at) = self.removals.get(&(bot, id.author))
                    && posts.sent_at(&id) > Some(*removed_at)
                {
                    let message = format!("delivered {id:?} of a removed member");
                    return Invariant::Revocation.violated(bot, message);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks an event of the ledger of the honest `bot`.
    fn on_event(
        &mut self,
        net: &Network,
        subjects: &Subjects,
        bot: usize,
        event: &MembershipEvent,
    ) -> Verdict {
        match event {
            MembershipEvent::Committed(block) => return self.on_block(net, subjects, bot, *block),
            MembershipEvent::CheckpointAdopted(block) => {
                // The checkpoint replaces the bot's ledger, so its earlier removals may no longer
                // hold. `on_start` does nothing but forget those.
                self.on_start(bot);
                return self.on_block(net, subjects, bot, *block);
            }
            MembershipEvent::Misbehaviour(evidence) if evidence.is_equivocation() => {
                // Equivocation is signing two conflicting messages at one height. An honest voter
                // may do that only if it has forgotten what it signed, or if a recovery has forked
                // the ledger. The violation is the voter's, and not that of `bot`, which has only
                // noticed it.
                let height = evidence.height();
                if let Some(voter) = subjects.honest(net, &evidence.voter())
                    && !self.amnesiac.contains(&voter)
                    && !self.excused.contains(&(voter, height))
                    && !self.recovered.contains(&subjects.bots[&bot].community)
                {
                    let message = format!("signed conflicting messages at height {height}");
                    return Invariant::LedgersAgree.violated(voter, message);
                }
            }

            MembershipEvent::Decided(decision) => {
                return self.check_votes(net, subjects, bot, decision);
            }
            // A member without a status has been removed. Any other change lifts its removal.
            MembershipEvent::MemberChanged {
                member,
                status: None,
                cause,
            } => {
                self.removals.insert((bot, *member), net.now());
                self.interrupt(net, member);
                // A proof is about a proposal. The other causes, such as leaving, have none.
                if let StatusCause::Decision(number) = cause {
                    let is_recovered = self.recovered.contains(&subjects.bots[&bot].community);
                    return check_removal(net, subjects, bot, (*member, *number), is_recovered);
                }
            }
            MembershipEvent::MemberChanged { member, .. } => {
                self.removals.remove(&(bot, *member));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that no bot has another block on its disk at the height of `block`.
    fn on_block(
        &mut self,
        net: &Network,
        subjects: &Subjects,
        bot: usize,
        block: Checkpoint,
    ) -> Verdict {
        let community = subjects.bots[&bot].community;
        let height = block.height;
        let amnesiac = self.amnesiac.iter().map(|bot| (*bot, height));
        self.excused.extend(amnesiac);

        let entry = self.blocks.entry((community, height));
        let (known, holders) = entry.or_insert((block, BTreeSet::new()));
        let rival = holders.first().copied().filter(|_| *known != block);
        *known = block;
        holders.insert(bot);

        let Some(rival) = rival else {
            return Ok(());
        };
        if self.recovered.contains(&community) || self.is_forked(&community) {
            return Ok(());
        }
        if self.have_too_many_forgotten(net, bot, height) {
            self.forked.insert(community);
            return Ok(());
        }

        let rival = subjects.name(rival);
        let message = format!("committed another block than {rival} at height {height}");
        Invariant::LedgersAgree.violated(bot, message)
    }

    /// Returns `true` if two quorums for `height` in the ledger of `bot` can overlap in nothing but
    /// voters that have forgotten what they signed.
    fn have_too_many_forgotten(&self, net: &Network, bot: usize, height: u64) -> bool {
        let ledger = net.node(BotRef(bot)).ledger();
        let Some(before) = ledger.and_then(|ledger| ledger.prefix(height.checked_sub(1)?)) else {
            return false;
        };

        let voters = before.state().voters();
        let forgetful = voters
            .iter()
            .filter_map(|voter| net.index_of(voter))
            .filter(|voter| self.excused.contains(&(*voter, height)));
        forgetful.count() + voters.len() >= 2 * before.state().thresholds().quorum
    }

    /// Checks that each honest bot whose yes has counted for a decided proposal was asked to.
    fn check_votes(
        &self,
        net: &Network,
        subjects: &Subjects,
        bot: usize,
        decision: &Decision,
    ) -> Verdict {
        // The ledger is needed to describe the proposal as an owner sees it, with the names by
        // which requests refer to members.
        let Some(ledger) = net.node(BotRef(bot)).ledger() else {
            return Ok(());
        };
        let proposal = api::text::describe_proposal(ledger, &decision.proposal, Some(decision));
        let number = proposal.number;

        // The author is exempt, because the command to propose includes a yes. So is a Byzantine
        // voter, which needs no request. Any other voter must have been told to vote yes, to invite
        // a bot with that role (M-61), or to propose the same change (M-63). A request to invite
        // names no key, so only the role can be compared.
        let voters = proposal
            .yes
            .iter()
            .filter(|voter| voter.id != proposal.author.id);
        let mut voters = voters.filter_map(|voter| subjects.honest(net, &voter.id));
        let has_agreed = |voter: usize| {
            let mut proposed = self.proposed.iter().filter(|(bot, _)| *bot == voter);
            let has_invited = matches!(&proposal.change, ProposalSubject::SetRole { role, .. }
                if self.invited.contains(&(voter, *role)));
            self.yes_votes.contains(&(voter, number))
                || has_invited
                || proposed.any(|(_, change)| asks_for(change, &proposal.change))
        };

        match voters.find(|voter| !has_agreed(*voter)) {
            None => Ok(()),
            Some(voter) => {
                let voter = subjects.name(voter);
                let message = format!("counted a yes on proposal {number} that {voter} never gave");
                Invariant::MembershipIsVoted.violated(bot, message)
            }
        }
    }
}

/// Returns `true` if an owner who proposes `change` asks for `subject`. The cutoff, the time after
/// which a removed or demoted member's entries are void, is not compared. Erring towards `true` can
/// only miss a violation, and never reports a false one.
fn asks_for(change: &ProposedChange, subject: &ProposalSubject) -> bool {
    // An owner names a member by its name, or by a prefix of its id.
    let denotes = |text: &str, bot: &api::NamedBot| {
        text.eq_ignore_ascii_case(&bot.name) || bot.id.to_string().starts_with(text)
    };

    // An admission, a change of role and a renaming all have the subject `SetRole`.
    match (change, subject) {
        (
            ProposedChange::Admit {
                bot: key,
                role: wanted,
                ..
            },
            ProposalSubject::SetRole { bot, role, .. },
        ) => {
            let is_wanted_role = match wanted {
                Some(wanted) => wanted == role,
                // The default is a learner or a reader, and never a voter.
                None => *role != MemberRole::Voter,
            };
            *key == bot.id && is_wanted_role
        }
        (
            ProposedChange::SetRole {
                member,
                role: wanted,
                ..
            },
            ProposalSubject::SetRole { bot, role, .. },
        ) => denotes(member, bot) && wanted == role,
        // The subject already has the new name, so the old one cannot be compared.
        (ProposedChange::Rename { name, .. }, ProposalSubject::SetRole { bot, .. }) => {
            *name == bot.name
        }
        (ProposedChange::Remove { member, .. }, ProposalSubject::Remove { bot, .. }) => {
            denotes(member, bot)
        }
        (ProposedChange::Amend { rules: wanted }, ProposalSubject::Amend { rules }) => {
            wanted == rules
        }
        _ => false,
    }
}

/// Checks that `bot` can prove a removal to somebody who knows only the community's id, and after
/// a recovery a checkpoint (M-56).
fn check_removal(
    net: &Network,
    subjects: &Subjects,
    bot: usize,
    (member, number): (BotId, u64),
    is_recovered: bool,
) -> Verdict {
    let ledger = net.node(BotRef(bot)).ledger();
    let checkpoint = ledger.map(|ledger| ledger.tip()).filter(|_| is_recovered);
    let file = ledger.and_then(|ledger| ledger.proof(number));
    let community = subjects.bots[&bot].community;
    let version = ledger.map_or(0, |ledger| ledger.version());
    let proof = file.and_then(|file| {
        Proof::verify_as(version, &file, community, checkpoint, &**net.crypto()).ok()
    });

    let is_proved = proof.as_ref().map(Proof::decision).is_some_and(|decision| {
        decision.outcome == ProposalOutcome::Passed
            && matches!(decision.proposal.change, Change::Remove { key, .. } if key == member)
    });
    if is_proved {
        return Ok(());
    }
    let message = format!("cannot prove the removal of {member:?} by proposal {number}");
    Invariant::MembershipIsVoted.violated(bot, message)
}
