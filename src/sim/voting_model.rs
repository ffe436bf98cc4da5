//! Simulated owners in communities that vote: what they want, and what must come of it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::invariants::{Invariant, Violation};
use super::network::{BotRef, Network};
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, Identity};
use crate::node::{Event, Node};
use crate::protocol::join::Invitation;
use crate::protocol::ledger::{
    Ask, Certificate, Change, Founding, Genesis, Height, Ledger, LedgerEvent, Preset, Rules,
    StatementId, Vote,
};
use crate::time::Instant;

/// How long an owner waits for a bot that is to come in, before somebody invites it anew.
const REINVITE_INTERVAL: Duration = Duration::from_secs(600);
/// How long an invitation is good.
const INVITATION_LIFETIME: Duration = Duration::from_secs(3600);

/// Members by vote, in place of a list that all were given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VotingConfig {
    /// How long a question waits for answers, in seconds.
    pub window_seconds: u64,
    /// How many of the bots, the last ones, are invited later; all others found the community.
    pub applicants: usize,
    /// How many of them come because a founder lost its key: the others remove the old one. None beside liars, as a community bears only
    /// so many that are gone.
    pub lost_keys: usize,
    /// How many times the members remove somebody, and invite it again some weeks later.
    pub removals: usize,
}

impl VotingConfig {
    /// What the founders sign.
    pub(super) fn genesis(&self, founders: &[Identity], crypto: &dyn CryptoProvider) -> Genesis {
        let params = Founding {
            rules: Rules::preset(Preset::Village)
                .with_vote_window(Duration::from_secs(self.window_seconds)),
            nonce: [0; 16],
            text: Bytes::from_static(b"lab"),
            founders: founders.iter().map(Identity::id).collect(),
        };
        let signatures: Vec<_> = founders
            .iter()
            .map(|founder| (founder.id(), params.sign(&*founder.signer(crypto))))
            .collect();
        Genesis::new(params, &signatures, crypto).expect("all founders signed")
    }
}

/// All owners: what they want, and what they saw.
#[derive(Default)]
pub(super) struct VotingModel {
    /// Bots that did not come yet.
    applicants: BTreeSet<usize>,
    /// Whom the others want out.
    to_remove: BTreeSet<usize>,
    /// The same, at any time.
    ever_to_remove: BTreeSet<usize>,
    /// Bots on their way in, and when each was invited last.
    joining: BTreeMap<usize, Option<Instant>>,
    /// The newest height that was looked at.
    checked_height: u64,
    /// Who went, by which question, and nobody has proved yet that it was voted.
    unproven_removals: Vec<(StatementId, BotId)>,
    pub(super) violations: Vec<Violation>,
}

/// Whether a bot that is up knows itself as a member; where nobody votes all are.
pub(super) fn is_member(net: &Network, bot: BotRef) -> bool {
    let is_known = || {
        net.node(bot)
            .ledger()
            .is_some_and(|ledger| ledger.state().get(&net.id(bot)).is_some())
    };
    net.is_up(bot) && (net.hosts[bot.0].cold.config.ledger.is_none() || is_known())
}

/// The same, by the newest height that anybody has: what a bot writes without knowing that it is out does not count.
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
    /// These bots come later.
    pub(super) fn new(applicants: impl IntoIterator<Item = usize>) -> Self {
        Self {
            applicants: applicants.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn is_pending_applicant(&self, bot: usize) -> bool {
        self.applicants.contains(&bot)
    }

    /// The others want a member out.
    pub(super) fn request_removal(&mut self, bot: usize) {
        self.to_remove.insert(bot);
        self.ever_to_remove.insert(bot);
    }

    /// Whether the others could still decide something if this one were gone, too: those who know what they have signed.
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

    /// Whether somebody is a member still whose key is lost.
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

    /// They want a bot in.
    pub(super) fn request_admission(&mut self, bot: usize) {
        self.to_remove.remove(&bot);
        self.joining.entry(bot).or_default();
    }

    /// In the end everybody is welcome whose key is not lost.
    pub(super) fn request_admission_of_all(&mut self, dead: &BTreeSet<usize>) {
        let returning: Vec<usize> = self
            .to_remove
            .difference(dead)
            .chain(&self.applicants)
            .copied()
            .collect();
        returning
            .into_iter()
            .for_each(|bot| self.request_admission(bot));
    }

    /// Owners look at their bots: they answer what they are asked, ask what they want, and see who went.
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
                    // It may be decided by the answer before.
                    let _ = net.with_node(*bot, |node, now| node.vote(now, proposal.id, vote));
                }
            }
        }
        // Who asks for its own removal leaves.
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
                // Who has no vote yet cannot ask; the next minute somebody else does.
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
                            format!("{key:?} is out, and no owner wanted that"),
                        );
                    }
                }
            }
        }
        self.unproven_removals.retain(|(proposal, key)| {
            let mut proofs = ledgers().filter_map(|(_, ledger)| ledger.explain(proposal));
            !proofs.any(|(_, why)| why.ask == Ask::Remove(*key) && why.tally.yes > why.tally.no)
        });
    }

    /// Who is to get an invitation now.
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

    /// A member makes a line for a bot.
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

    /// A question to which everybody says yes: the community is to go on deciding.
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

    /// What must hold in the end.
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
                    "it never came in".into(),
                );
                continue;
            };
            let state = ledger.state();
            if Some(state.rules()) != rules.as_ref() {
                self.report(
                    net,
                    Invariant::LedgerProgress,
                    *bot,
                    format!("the last question is open: {:?}", ledger.questions()),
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
                    format!("bot {} is no member", other.0),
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
                format!("nobody can prove {proposal:?}, which put {key:?} out"),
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
                    "it knows two stories".to_string(),
                ),
                LedgerEvent::Contradicted(author) if is_honest(author) => {
                    self.report(
                        net,
                        Invariant::MembershipIsVoted,
                        bot,
                        format!("{author:?}, which is honest, contradicts itself"),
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
