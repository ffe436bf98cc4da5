//! Simulates the bot owners who vote on admissions and removals, and checks the resulting
//! membership.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::invariants::{Invariant, Violation};
use super::network::{BotRef, Network, SIM_LABEL};
use super::voting_invariants::membership_events;
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, Identity};
use crate::node::Node;
use crate::protocol::membership::{
    Change, Choice, Genesis, Invitation, InvitationOptions, Ledger, MembershipEvent, NextStep,
    Rules, StatusCause,
};
use crate::time::{Instant, UnixMillis};

/// The time after which the simulator invites a bot again if it has still not joined the community.
const REINVITE_INTERVAL: Duration = Duration::from_secs(600);
/// How long an invitation to the simulated community stays valid.
const INVITATION_LIFETIME: Duration = Duration::from_secs(3600);

/// Settings for a simulation [`Scenario`](super::Scenario) in which members vote on admissions and
/// removals, instead of having a fixed member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct VotingConfig {
    /// The community's voting period in seconds. Defaults to seven days.
    ///
    /// The simulated owners vote within a minute, so most proposals pass long before it ends. Only
    /// online time counts, so use a short period to exercise suspensions and rejections in a
    /// scenario with [`ActivityWindows`](super::ActivityWindows).
    pub voting_period_seconds: u64,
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

impl Default for VotingConfig {
    /// Returns settings with the default voting period, and no planned admissions or removals.
    fn default() -> Self {
        Self {
            voting_period_seconds: Rules::default().voting_period.as_secs(),
            applicants: 0,
            lost_keys: 0,
            removals: 0,
        }
    }
}

impl VotingConfig {
    /// Returns the genesis block of the membership ledger, signed by all founding members.
    pub(super) fn genesis(&self, founders: &[Identity], crypto: &dyn CryptoProvider) -> Genesis {
        let rules = Rules {
            voting_period: Duration::from_secs(self.voting_period_seconds),
            ..Rules::default()
        };
        let founders: Vec<(&Identity, &str)> =
            founders.iter().map(|founder| (founder, "")).collect();
        Genesis::create(rules, [0; 16], SIM_LABEL, &founders, crypto)
            .expect("the scenario has been validated")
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
    pub(super) violations: Vec<Violation>,
}

/// Returns `true` if the simulated `bot` is running and considers itself a member: its membership
/// ledger lists it, or it has no ledger.
pub(super) fn is_member(net: &Network, bot: BotRef) -> bool {
    let is_known = || {
        net.node(bot)
            .ledger()
            .is_some_and(|ledger| ledger.state().member(&net.id(bot)).is_some())
    };
    net.is_up(bot) && (net.hosts[bot.0].cold.config.membership.is_none() || is_known())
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
        .max_by_key(|state| state.tip().height);
    is_member(net, bot) && newest.is_none_or(|state| state.member(&net.id(bot)).is_some())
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
                    .health()
                    .is_some_and(|health| health.next_step == NextStep::None)
        };
        let is_available = |index: &usize| {
            *index != bot
                && !dead.contains(index)
                && !self.to_remove.contains(index)
                && can_sign(*index)
        };
        let voters = ledger
            .state()
            .validators()
            .iter()
            .filter_map(|key| net.index_by_id.get(key));
        voters.filter(|index| is_available(index)).count() >= ledger.state().thresholds().quorum
    }

    /// Returns `true` if some simulated member's ledger still lists a permanently crashed bot as a
    /// member.
    pub(super) fn has_dead_member(&self, net: &Network, dead: &BTreeSet<usize>) -> bool {
        let states = active_members(net)
            .into_iter()
            .filter_map(|bot| Some(net.node(bot).ledger()?.state()));
        let mut dead_members = states.flat_map(|state| {
            dead.iter()
                .filter(|index| state.member(&net.id(BotRef(**index))).is_some())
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

    /// Acts for the simulated owners: votes on open proposals, and proposes the pending removals.
    pub(super) fn run_owners(&mut self, net: &mut Network) {
        let members = active_members(net);
        for bot in &members {
            let Some(ledger) = net.node(*bot).ledger() else {
                continue;
            };
            let proposals = ledger.state().proposals();
            let votes: Vec<_> = proposals
                .map(|proposal| (proposal.id, self.vote_on(net, &proposal.change)))
                .collect();
            for (proposal, choice) in votes {
                // This fails if the bot has no vote, or has cast this one before.
                if net.is_up(*bot) {
                    let _ = net.with_node(*bot, |node, now| node.vote(now, proposal, choice));
                }
            }
        }
        // A crash that was waiting for a write may have been triggered by a vote.
        let members = active_members(net);
        let is_voter = |bot: BotRef| {
            net.node(bot)
                .ledger()
                .is_some_and(|ledger| ledger.state().is_voter(&net.id(bot)))
        };
        if let Some(first) = members
            .iter()
            .find(|bot| !self.to_remove.contains(&bot.0) && is_voter(**bot))
        {
            self.propose_removal(net, *first);
        }
    }

    fn vote_on(&self, net: &Network, change: &Change) -> Choice {
        let is_wanted = |key| {
            net.index_by_id
                .get(key)
                .is_some_and(|bot| self.to_remove.contains(bot))
        };
        match change {
            Change::Remove { key, .. } if !is_wanted(key) => Choice::No,
            _ => Choice::Yes,
        }
    }

    fn propose_removal(&self, net: &mut Network, bot: BotRef) {
        let node = net.node(bot);
        let is_idle = node
            .health()
            .is_some_and(|health| health.pending_submissions == 0);
        let Some(state) = node.ledger().map(Ledger::state).filter(|_| is_idle) else {
            return;
        };
        let is_proposed = |key: BotId| {
            state
                .proposals()
                .any(|proposal| proposal.change.subject() == Some(key))
        };
        let mut keys = self.to_remove.iter().map(|bot| net.id(BotRef(*bot)));
        if let Some(key) = keys.find(|key| state.member(key).is_some() && !is_proposed(*key)) {
            // The data model expects the entries of a removed member to stay valid.
            let change = Change::Remove {
                key,
                cutoff: UnixMillis(u64::MAX),
            };
            // This fails if the bot has no free proposal slot. The next round retries.
            let _ = net.with_node(bot, |node, now| {
                node.propose(now, change, "simulated removal")
            });
        }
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
        let address = net.address(sponsor);
        let invitation = net
            .with_node(sponsor, |node: &mut Node, now| {
                node.invite(
                    now,
                    &InvitationOptions {
                        lifetime: INVITATION_LIFETIME,
                        ..InvitationOptions::new(address)
                    },
                )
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
            let rules = *net.node(bot).ledger()?.state().rules();
            let amended = Rules {
                max_entries: rules.max_entries + 1,
                ..rules
            };
            let result = net.with_node(bot, |node, now| {
                node.propose(now, Change::Amend(amended), "final amendment")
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
            self.check_removals(net, *bot);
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
                        state.proposals().collect::<Vec<_>>()
                    ),
                );
            }
            for other in honest
                .iter()
                .filter(|other| state.member(&net.id(**other)).is_none())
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
                .filter(|gone| state.member(&net.id(BotRef(**gone))).is_some())
            {
                self.report(
                    net,
                    Invariant::LedgerProgress,
                    *bot,
                    format!("the lost key of bot {gone} is still a member"),
                );
            }
        }
    }

    /// Checks that `bot` has executed only those removals that the simulated owners voted for.
    fn check_removals(&mut self, net: &Network, bot: BotRef) {
        for (_, event) in membership_events(net, bot) {
            let MembershipEvent::MemberChanged {
                member,
                status: None,
                cause,
            } = event
            else {
                continue;
            };
            let was_requested = net
                .index_by_id
                .get(member)
                .is_some_and(|index| self.ever_to_remove.contains(index));
            if !was_requested || !matches!(cause, StatusCause::Decision(_)) {
                let text = format!("{member:?} was removed against the owners' votes");
                self.report(net, Invariant::MembershipIsVoted, bot, text);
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
