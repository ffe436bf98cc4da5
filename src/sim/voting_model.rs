//! Simulates the bot owners who vote on admissions and removals, and checks the resulting
//! membership.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::invariants::{Invariant, Violation};
use super::network::{BotRef, Network, SIM_LABEL};
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, Identity};
use crate::node::{Event, Node};
use crate::protocol::join::Invitation;
use crate::protocol::ledger::{
    Ask, Certificate, Change, Founding, Genesis, Height, Ledger, LedgerEvent, Preset, Rules,
    StatementId, Vote,
};
use crate::time::Instant;

/// The time after which the simulator invites a bot again if it has still not joined the community.
const REINVITE_INTERVAL: Duration = Duration::from_secs(600);
/// How long an invitation to the simulated community stays valid.
const INVITATION_LIFETIME: Duration = Duration::from_secs(3600);

/// Settings for a simulation [`Scenario`](super::Scenario) in which members vote on admissions and
/// removals, instead of having a fixed member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct VotingConfig {
    /// Voting period of a proposal in seconds.
    pub window_seconds: u64,
    /// Number of simulated bots that join the community later by invitation. They have the highest
    /// bot indices, and all other bots are founding members.
    pub applicants: usize,
    /// Number of simulated founding members that lose their identity key. Each is voted out and
    /// replaced by one of the bots that join later.
    ///
    /// Ignored if the scenario has adversaries, because both count against the fault tolerance.
    pub lost_keys: usize,
    /// Number of times per simulation run that a member is voted out and then invited again within
    /// four weeks.
    pub removals: usize,
}

impl VotingConfig {
    /// Creates settings for simulated membership voting, with the given voting period and no
    /// planned admissions or removals.
    #[must_use]
    pub const fn new(window_seconds: u64) -> Self {
        Self {
            window_seconds,
            applicants: 0,
            lost_keys: 0,
            removals: 0,
        }
    }

    /// Returns the genesis block of the membership ledger, signed by all founding members.
    pub(super) fn genesis(&self, founders: &[Identity], crypto: &dyn CryptoProvider) -> Genesis {
        let params = Founding {
            rules: Rules::preset(Preset::Bft)
                .with_vote_window(Duration::from_secs(self.window_seconds)),
            nonce: [0; 16],
            text: Bytes::from_static(SIM_LABEL.as_bytes()),
            founders: founders.iter().map(Identity::id).collect(),
        };
        let signatures: Vec<_> = founders
            .iter()
            .map(|founder| (founder.id(), params.sign(&*founder.signer(crypto))))
            .collect();
        Genesis::new(params, &signatures, crypto).expect("all founders signed")
    }
}

/// The state of the simulated bot owners: which admissions and removals they intend to vote for,
/// and which removals they have seen take effect.
#[derive(Default)]
pub(super) struct VotingModel {
    /// The indices of the simulated bots that are to join the community later and have not been
    /// invited yet.
    applicants: BTreeSet<usize>,
    /// Bots that the simulated owners currently want to vote out of the community.
    to_remove: BTreeSet<usize>,
    /// Bots that the simulated owners wanted to vote out at any time during the run.
    ever_to_remove: BTreeSet<usize>,
    /// The simulated bots that are waiting to be admitted to the community, each with the time of
    /// its latest invitation, if any.
    joining: BTreeMap<usize, Option<Instant>>,
    /// The height up to which the membership ledger's blocks have been checked for member removals.
    checked_height: u64,
    /// Removals from the simulated community for which no member has yet produced a verifiable
    /// proof from its ledger. Each is given as proposal id and removed bot.
    unproven_removals: Vec<(StatementId, BotId)>,
    pub(super) violations: Vec<Violation>,
}

/// Returns `true` if the simulated `bot` is running and considers itself a member: its membership
/// ledger lists it, or it has no ledger.
pub(super) fn is_member(net: &Network, bot: BotRef) -> bool {
    let is_known = || {
        net.node(bot)
            .ledger()
            .is_some_and(|ledger| ledger.state().get(&net.id(bot)).is_some())
    };
    net.is_up(bot) && (net.hosts[bot.0].cold.config.ledger.is_none() || is_known())
}

/// Returns `true` if the simulated `bot` considers itself a member ([`is_member`]), and the most
/// up-to-date membership ledger among the running bots agrees.
///
/// The writes of a bot that has not yet learned of its removal are not expected to survive.
pub(super) fn is_current_member(net: &Network, bot: BotRef) -> bool {
    let ledgers = net
        .bots()
        .filter(|other| net.is_up(*other))
        .filter_map(|other| net.node(other).ledger());
    let newest = ledgers
        .map(Ledger::state)
        .max_by_key(|state| state.place().height);
    is_member(net, bot) && newest.is_none_or(|state| state.get(&net.id(bot)).is_some())
}

fn active_members(net: &Network) -> Vec<BotRef> {
    net.bots()
        .filter(|bot| is_member(net, *bot) && !net.hosts[bot.0].paused)
        .collect()
}

impl VotingModel {
    /// Creates the model of the simulated bot owners. `applicants` are the indices of the bots that
    /// will be invited to join later.
    pub(super) fn new(applicants: impl IntoIterator<Item = usize>) -> Self {
        Self {
            applicants: applicants.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn is_pending_applicant(&self, bot: usize) -> bool {
        self.applicants.contains(&bot)
    }

    /// Makes the simulated bot owners propose and vote for the removal of `bot` from the community.
    pub(super) fn request_removal(&mut self, bot: usize) {
        self.to_remove.insert(bot);
        self.ever_to_remove.insert(bot);
    }

    /// Returns `true` if the simulated community would still have a quorum of members able to vote
    /// after losing `bot`.
    pub(super) fn has_quorum_without(
        &self,
        net: &Network,
        bot: usize,
        dead: &BTreeSet<usize>,
    ) -> bool {
        let Some(ledger) = active_members(net)
            .first()
            .and_then(|first| net.node(*first).ledger())
        else {
            return false;
        };
        let can_sign = |index: usize| {
            net.is_up(BotRef(index))
                && net
                    .node(BotRef(index))
                    .ledger()
                    .is_some_and(Ledger::is_sure)
        };
        let is_available = |index: &usize| {
            *index != bot
                && !dead.contains(index)
                && !self.to_remove.contains(index)
                && can_sign(*index)
        };
        let voters = ledger
            .state()
            .voters()
            .iter()
            .filter_map(|key| net.index_by_id.get(key));
        voters.filter(|index| is_available(index)).count()
            >= ledger.state().numbers().quorum as usize
    }

    /// Returns `true` if some simulated member's ledger still lists a permanently crashed bot as a
    /// member.
    pub(super) fn has_dead_member(&self, net: &Network, dead: &BTreeSet<usize>) -> bool {
        let states = active_members(net)
            .into_iter()
            .filter_map(|bot| Some(net.node(bot).ledger()?.state()));
        let mut dead_members = states.flat_map(|state| {
            dead.iter()
                .filter(|index| state.get(&net.id(BotRef(**index))).is_some())
        });
        dead_members.next().is_some()
    }

    /// Makes the simulated bot owners invite `bot` to the community, and cancels any plan to vote
    /// it out.
    pub(super) fn request_admission(&mut self, bot: usize) {
        self.to_remove.remove(&bot);
        self.joining.entry(bot).or_default();
    }

    /// Makes the simulated bot owners aim for every bot to be a member, except those that have
    /// crashed permanently.
    pub(super) fn request_admission_of_all(&mut self, dead: &BTreeSet<usize>) {
        let returning: Vec<usize> = self
            .to_remove
            .difference(dead)
            .chain(&self.applicants)
            .copied()
            .collect();
        for bot in returning {
            self.request_admission(bot);
        }
    }

    /// Acts for the simulated owners: votes on open proposals, proposes pending member removals,
    /// and checks new blocks of the membership ledger.
    pub(super) fn run_owners(&mut self, net: &mut Network) {
        let members = active_members(net);
        for bot in &members {
            let proposals = net
                .node(*bot)
                .ledger()
                .map(|ledger| ledger.questions())
                .unwrap_or_default();
            for proposal in proposals {
                let vote = self.vote_on(net, &proposal.ask);
                if proposal.answer != Some(vote) {
                    // This fails if an earlier vote has already decided the proposal.
                    let _ = net.with_node(*bot, |node, now| node.vote(now, proposal.id, vote));
                }
            }
        }
        // A proposal to remove oneself takes effect without a vote, so pick another proposer.
        if let Some(first) = members.iter().find(|bot| !self.to_remove.contains(&bot.0)) {
            self.propose_removal(net, *first);
        }
        self.check_removals(net, &members);
    }

    fn vote_on(&self, net: &Network, kind: &Ask) -> Vote {
        match kind {
            Ask::Remove(key)
                if !net
                    .index_by_id
                    .get(key)
                    .is_some_and(|bot| self.to_remove.contains(bot)) =>
            {
                Vote::No
            }
            _ => Vote::Yes,
        }
    }

    fn propose_removal(&self, net: &mut Network, bot: BotRef) {
        let to_remove: Vec<BotId> = self
            .to_remove
            .iter()
            .map(|bot| net.id(BotRef(*bot)))
            .collect();
        net.with_node(bot, |node, now| {
            let Some(ledger) = node.ledger().filter(|ledger| !ledger.has_asked()) else {
                return;
            };
            let open = ledger.questions();
            let is_proposed = |key: &BotId| {
                open.iter()
                    .any(|proposal| proposal.ask == Ask::Remove(*key))
            };
            let subject = to_remove
                .into_iter()
                .find(|key| ledger.state().get(key).is_some() && !is_proposed(key));
            if let Some(subject) = subject {
                // This fails if the bot is still a learner. The next round retries.
                let _ = node.propose(now, Ask::Remove(subject), &b"not any more"[..]);
            }
        });
    }

    fn check_removals(&mut self, net: &Network, members: &[BotRef]) {
        let ledgers = || {
            members
                .iter()
                .filter_map(|bot| Some((*bot, net.node(*bot).ledger()?)))
        };
        for (bot, ledger) in ledgers() {
            for height in self.checked_height + 1..=ledger.state().place().height.0 {
                let certificate = ledger
                    .certificate(Height(height))
                    .map(|bytes| Certificate::from_bytes(bytes));
                let Some(Ok(certificate)) = certificate else {
                    continue;
                };
                self.checked_height = height;
                for decision in &certificate.header.decisions {
                    let Some(Change::Removed(key)) = &decision.change else {
                        continue;
                    };
                    self.unproven_removals.push((decision.question, *key));
                    if !net
                        .index_by_id
                        .get(key)
                        .is_some_and(|index| self.ever_to_remove.contains(index))
                    {
                        self.report(
                            net,
                            Invariant::MembershipIsVoted,
                            bot,
                            format!("{key:?} was removed against the owners' votes"),
                        );
                    }
                }
            }
        }
        self.unproven_removals.retain(|(proposal, key)| {
            let mut proofs = ledgers().filter_map(|(_, ledger)| ledger.explain(proposal));
            !proofs.any(|(_, proof)| {
                proof.ask == Ask::Remove(*key) && proof.tally.yes > proof.tally.no
            })
        });
    }

    /// Returns the simulated bots that are waiting to join the community and should be sent a new
    /// invitation now.
    pub(super) fn due_for_invitation(
        &mut self,
        net: &Network,
        dead: &BTreeSet<usize>,
    ) -> Vec<usize> {
        let is_out =
            |bot: &BotRef| net.is_up(*bot) && !net.hosts[bot.0].paused && !is_member(net, *bot);
        let out = net
            .bots()
            .filter(|bot| is_out(bot) && !self.to_remove.contains(&bot.0));
        for bot in out {
            self.joining.entry(bot.0).or_default();
        }
        self.joining
            .retain(|bot, _| !is_member(net, BotRef(*bot)) && !dead.contains(bot));
        let is_due =
            |at: &Option<Instant>| at.is_none_or(|at| net.now().since(at) >= REINVITE_INTERVAL);
        self.joining
            .iter()
            .filter(|(_, at)| is_due(at))
            .map(|(bot, _)| *bot)
            .collect()
    }

    /// Makes the simulated member `sponsor` create an invitation with which `bot` can join the
    /// community.
    pub(super) fn invite(
        &mut self,
        net: &mut Network,
        sponsor: BotRef,
        bot: usize,
    ) -> Option<Box<Invitation>> {
        let address = net.address(sponsor.0);
        let invitation = net
            .with_node(sponsor, |node: &mut Node, now| {
                node.invite(now, &address, None, INVITATION_LIFETIME)
            })
            .ok()?;
        self.applicants.remove(&bot);
        self.joining.insert(bot, Some(net.now()));
        Some(Box::new(invitation))
    }

    /// Tests that the membership ledger still makes progress, by proposing a change of the voting
    /// rules that all simulated owners will approve. Returns the proposed rules.
    pub(super) fn propose_final_amendment(&self, net: &mut Network) -> Option<Rules> {
        active_members(net).into_iter().find_map(|bot| {
            let rules = net.node(bot).ledger()?.state().rules().clone();
            let amended = Rules {
                least: rules.least + 1,
                ..rules
            };
            let result = net.with_node(bot, |node, now| {
                node.propose(now, Ask::Amend(amended.clone()), &b"the last one"[..])
            });
            result.ok().map(|_| amended)
        })
    }

    /// Checks at the end of a simulation run that the expected bots are members, and that all have
    /// adopted the voting rules `rules` from the run's final test proposal.
    pub(super) fn check_final_state(
        &mut self,
        net: &Network,
        rules: Option<Rules>,
        dead: &BTreeSet<usize>,
    ) {
        let honest: Vec<BotRef> = net.bots().filter(|bot| net.is_up(*bot)).collect();
        for bot in &honest {
            self.check_events(net, *bot);
            let Some(ledger) = net.node(*bot).ledger() else {
                self.report(
                    net,
                    Invariant::MembershipIsVoted,
                    *bot,
                    "the bot never joined".into(),
                );
                continue;
            };
            let state = ledger.state();
            if Some(state.rules()) != rules.as_ref() {
                self.report(
                    net,
                    Invariant::LedgerProgress,
                    *bot,
                    format!(
                        "the final amendment was not adopted; open proposals: {:?}",
                        ledger.questions()
                    ),
                );
            }
            for other in honest
                .iter()
                .filter(|other| state.get(&net.id(**other)).is_none())
            {
                self.report(
                    net,
                    Invariant::MembershipIsVoted,
                    *bot,
                    format!("bot {} is not in the member list", other.0),
                );
            }
            for gone in dead
                .iter()
                .filter(|gone| state.get(&net.id(BotRef(**gone))).is_some())
            {
                self.report(
                    net,
                    Invariant::LedgerProgress,
                    *bot,
                    format!("the lost key of bot {gone} is still a member"),
                );
            }
        }
        for (proposal, key) in core::mem::take(&mut self.unproven_removals) {
            self.report(
                net,
                Invariant::MembershipIsVoted,
                BotRef(0),
                format!("no member has a proof of proposal {proposal:?}, which removed {key:?}"),
            );
        }
    }

    fn check_events(&mut self, net: &Network, bot: BotRef) {
        let is_honest = |key: &BotId| {
            net.index_by_id
                .get(key)
                .is_some_and(|index| net.attack(BotRef(*index)).is_none())
        };
        for (_, event) in net.events(bot) {
            let Event::Ledger(event) = event else {
                continue;
            };
            match &**event {
                LedgerEvent::Forked(_) => self.report(
                    net,
                    Invariant::LedgerProgress,
                    bot,
                    "the ledger forked".to_string(),
                ),
                LedgerEvent::Contradicted(author) if is_honest(author) => {
                    self.report(
                        net,
                        Invariant::MembershipIsVoted,
                        bot,
                        format!("honest bot {author:?} equivocated"),
                    );
                }
                _ => {}
            }
        }
    }

    fn report(&mut self, net: &Network, invariant: Invariant, bot: BotRef, text: String) {
        self.violations.push(Violation {
            invariant,
            bot: bot.0,
            at: net.now(),
            message: text,
        });
    }
}
