//! Simulated owners in communities that vote: what they want, and what must come of it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::checks::{Check, Failure};
use super::network::{BotRef, Network};
use crate::crypto::Crypto;
use crate::identity::{BotId, Identity};
use crate::node::{Event, Node};
use crate::protocol::join::Invitation;
use crate::protocol::ledger::{
    Ask, Certificate, Change, Founding, Genesis, Height, Ledger, LedgerEvent, Preset, Rules,
    StatementId, Vote,
};
use crate::time::Instant;

/// How long an owner waits for a bot that is to come in, before somebody invites it anew.
const PATIENCE: Duration = Duration::from_secs(600);
/// How long an invitation is good.
const GOOD_FOR: Duration = Duration::from_secs(3600);

/// Members by vote, in place of a list that all were given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Votes {
    /// How long a question waits for answers, in seconds.
    pub window_seconds: u64,
    /// How many of the bots, the last ones, are invited later; all others found the community.
    pub newcomers: usize,
    /// How many of them come because a founder lost its key: the others remove the old one. None beside liars, as a community bears only
    /// so many that are gone.
    pub lost_keys: usize,
    /// How many times the members remove somebody, and invite it again some weeks later.
    pub removals: usize,
}

impl Votes {
    /// What the founders sign.
    pub(super) fn genesis(&self, founders: &[Identity], crypto: &dyn Crypto) -> Genesis {
        let founding = Founding {
            rules: Rules::preset(Preset::Village)
                .with_vote_window(Duration::from_secs(self.window_seconds)),
            nonce: [0; 16],
            text: Bytes::from_static(b"lab"),
            founders: founders.iter().map(Identity::id).collect(),
        };
        let signatures: Vec<_> = founders
            .iter()
            .map(|it| (it.id(), founding.sign(&*it.signer(crypto))))
            .collect();
        Genesis::new(founding, &signatures, crypto).expect("all founders signed")
    }
}

/// All owners: what they want, and what they saw.
#[derive(Default)]
pub(super) struct Owners {
    /// Bots that did not come yet.
    newcomers: BTreeSet<usize>,
    /// Whom the others want out.
    unwanted: BTreeSet<usize>,
    /// The same, at any time.
    ever_unwanted: BTreeSet<usize>,
    /// Bots on their way in, and when each was invited last.
    coming: BTreeMap<usize, Option<Instant>>,
    /// The newest height that was looked at.
    seen: u64,
    /// Who went, by which question, and nobody has proved yet that it was voted.
    unproved: Vec<(StatementId, BotId)>,
    pub(super) failures: Vec<Failure>,
}

/// Whether a bot that is up knows itself as a member; where nobody votes all are.
pub(super) fn is_member(net: &Network, bot: BotRef) -> bool {
    let is_known = || {
        net.node(bot)
            .ledger()
            .is_some_and(|ledger| ledger.state().get(&net.id(bot)).is_some())
    };
    net.is_up(bot) && (net.hosts[bot.0].rest.config.ledger.is_none() || is_known())
}

/// The same, by the newest height that anybody has: what a bot writes without knowing that it is out does not count.
pub(super) fn is_counted(net: &Network, bot: BotRef) -> bool {
    let ledgers = net
        .bots()
        .filter(|other| net.is_up(*other))
        .filter_map(|other| net.node(other).ledger());
    let newest = ledgers
        .map(Ledger::state)
        .max_by_key(|state| state.place().height);
    is_member(net, bot) && newest.is_none_or(|state| state.get(&net.id(bot)).is_some())
}

fn members(net: &Network) -> Vec<BotRef> {
    net.bots()
        .filter(|bot| is_member(net, *bot) && !net.hosts[bot.0].paused)
        .collect()
}

impl Owners {
    /// These bots come later.
    pub(super) fn awaiting(newcomers: impl IntoIterator<Item = usize>) -> Self {
        Self {
            newcomers: newcomers.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn awaits(&self, bot: usize) -> bool {
        self.newcomers.contains(&bot)
    }

    /// The others want a member out.
    pub(super) fn reject(&mut self, bot: usize) {
        self.unwanted.insert(bot);
        self.ever_unwanted.insert(bot);
    }

    /// Whether the others could still decide something if this one were gone, too: those who know what they have signed.
    pub(super) fn can_spare(&self, net: &Network, bot: usize, dead: &BTreeSet<usize>) -> bool {
        let Some(ledger) = members(net)
            .first()
            .and_then(|first| net.node(*first).ledger())
        else {
            return false;
        };
        let is_sure = |at: usize| {
            net.is_up(BotRef(at)) && net.node(BotRef(at)).ledger().is_some_and(Ledger::is_sure)
        };
        let is_there = |at: &usize| {
            *at != bot && !dead.contains(at) && !self.unwanted.contains(at) && is_sure(*at)
        };
        let voters = ledger
            .state()
            .voters()
            .iter()
            .filter_map(|key| net.places.get(key));
        voters.filter(|at| is_there(at)).count() >= ledger.state().numbers().quorum as usize
    }

    /// Whether somebody is a member still whose key is lost.
    pub(super) fn mourn(&self, net: &Network, dead: &BTreeSet<usize>) -> bool {
        let states = members(net)
            .into_iter()
            .filter_map(|bot| Some(net.node(bot).ledger()?.state()));
        let mut still = states.flat_map(|state| {
            dead.iter()
                .filter(|at| state.get(&net.id(BotRef(**at))).is_some())
        });
        still.next().is_some()
    }

    /// They want a bot in.
    pub(super) fn welcome(&mut self, bot: usize) {
        self.unwanted.remove(&bot);
        self.coming.entry(bot).or_default();
    }

    /// In the end everybody is welcome whose key is not lost.
    pub(super) fn make_peace(&mut self, dead: &BTreeSet<usize>) {
        let back: Vec<usize> = self
            .unwanted
            .difference(dead)
            .chain(&self.newcomers)
            .copied()
            .collect();
        back.into_iter().for_each(|bot| self.welcome(bot));
    }

    /// Owners look at their bots: they answer what they are asked, ask what they want, and see who went.
    pub(super) fn look(&mut self, net: &mut Network) {
        let members = members(net);
        for bot in &members {
            let questions = net
                .node(*bot)
                .ledger()
                .map(|ledger| ledger.questions())
                .unwrap_or_default();
            for question in questions {
                let answer = self.answer(net, &question.ask);
                if question.answer != Some(answer) {
                    // It may be decided by the answer before.
                    let _ = net.with(*bot, |node, now| node.vote(now, question.id, answer));
                }
            }
        }
        // Who asks for its own removal leaves.
        if let Some(first) = members.iter().find(|bot| !self.unwanted.contains(&bot.0)) {
            self.ask(net, *first);
        }
        self.look_who_went(net, &members);
    }

    fn answer(&self, net: &Network, ask: &Ask) -> Vote {
        match ask {
            Ask::Remove(key)
                if !net
                    .places
                    .get(key)
                    .is_some_and(|bot| self.unwanted.contains(bot)) =>
            {
                Vote::No
            }
            _ => Vote::Yes,
        }
    }

    fn ask(&self, net: &mut Network, bot: BotRef) {
        let unwanted: Vec<BotId> = self
            .unwanted
            .iter()
            .map(|bot| net.id(BotRef(*bot)))
            .collect();
        net.with(bot, |node, now| {
            let Some(ledger) = node.ledger().filter(|ledger| !ledger.has_asked()) else {
                return;
            };
            let open = ledger.questions();
            let is_asked = |key: &BotId| {
                open.iter()
                    .any(|question| question.ask == Ask::Remove(*key))
            };
            let subject = unwanted
                .into_iter()
                .find(|key| ledger.state().get(key).is_some() && !is_asked(key));
            if let Some(subject) = subject {
                // Who has no vote yet cannot ask; the next minute somebody else does.
                let _ = node.propose(now, Ask::Remove(subject), &b"not any more"[..]);
            }
        });
    }

    fn look_who_went(&mut self, net: &Network, members: &[BotRef]) {
        let ledgers = || {
            members
                .iter()
                .filter_map(|bot| Some((*bot, net.node(*bot).ledger()?)))
        };
        for (bot, ledger) in ledgers() {
            for height in self.seen + 1..=ledger.state().place().height.0 {
                let certificate = ledger
                    .certificate(Height(height))
                    .map(|bytes| Certificate::from_bytes(bytes));
                let Some(Ok(certificate)) = certificate else {
                    continue;
                };
                self.seen = height;
                for decision in &certificate.header.decisions {
                    let Some(Change::Removed(key)) = &decision.change else {
                        continue;
                    };
                    self.unproved.push((decision.question, *key));
                    if !net
                        .places
                        .get(key)
                        .is_some_and(|at| self.ever_unwanted.contains(at))
                    {
                        self.fail(
                            net,
                            Check::Voted,
                            bot,
                            format!("{key:?} is out, and no owner wanted that"),
                        );
                    }
                }
            }
        }
        self.unproved.retain(|(question, key)| {
            let mut proofs = ledgers().filter_map(|(_, ledger)| ledger.explain(question));
            !proofs.any(|(_, why)| why.ask == Ask::Remove(*key) && why.tally.yes > why.tally.no)
        });
    }

    /// Who is to get an invitation now.
    pub(super) fn uninvited(&mut self, net: &Network, dead: &BTreeSet<usize>) -> Vec<usize> {
        let is_out =
            |bot: &BotRef| net.is_up(*bot) && !net.hosts[bot.0].paused && !is_member(net, *bot);
        let out = net
            .bots()
            .filter(|bot| is_out(bot) && !self.unwanted.contains(&bot.0));
        for bot in out {
            self.coming.entry(bot.0).or_default();
        }
        self.coming
            .retain(|bot, _| !is_member(net, BotRef(*bot)) && !dead.contains(bot));
        let is_due = |at: &Option<Instant>| at.is_none_or(|at| net.now().since(at) >= PATIENCE);
        self.coming
            .iter()
            .filter(|(_, at)| is_due(at))
            .map(|(bot, _)| *bot)
            .collect()
    }

    /// A member makes a line for a bot.
    pub(super) fn invite(
        &mut self,
        net: &mut Network,
        by: BotRef,
        bot: usize,
    ) -> Option<Box<Invitation>> {
        let address = net.address(by.0);
        let line = net
            .with(by, |node: &mut Node, now| {
                node.invite(now, &address, None, GOOD_FOR)
            })
            .ok()?;
        self.newcomers.remove(&bot);
        self.coming.insert(bot, Some(net.now()));
        Some(Box::new(line))
    }

    /// A question to which everybody says yes: the community is to go on deciding.
    pub(super) fn ask_last(&self, net: &mut Network) -> Option<Rules> {
        members(net).into_iter().find_map(|bot| {
            let rules = net.node(bot).ledger()?.state().rules().clone();
            let other = Rules {
                least: rules.least + 1,
                ..rules
            };
            let asked = net.with(bot, |node, now| {
                node.propose(now, Ask::Amend(other.clone()), &b"the last one"[..])
            });
            asked.ok().map(|_| other)
        })
    }

    /// What must hold in the end.
    pub(super) fn examine(&mut self, net: &Network, rules: Option<Rules>, dead: &BTreeSet<usize>) {
        let honest: Vec<BotRef> = net.bots().filter(|bot| net.is_up(*bot)).collect();
        for bot in &honest {
            self.examine_events(net, *bot);
            let Some(ledger) = net.node(*bot).ledger() else {
                self.fail(net, Check::Voted, *bot, "it never came in".into());
                continue;
            };
            let state = ledger.state();
            if Some(state.rules()) != rules.as_ref() {
                self.fail(
                    net,
                    Check::Decided,
                    *bot,
                    format!("the last question is open: {:?}", ledger.questions()),
                );
            }
            for other in honest
                .iter()
                .filter(|other| state.get(&net.id(**other)).is_none())
            {
                self.fail(
                    net,
                    Check::Voted,
                    *bot,
                    format!("bot {} is no member", other.0),
                );
            }
            for gone in dead
                .iter()
                .filter(|gone| state.get(&net.id(BotRef(**gone))).is_some())
            {
                self.fail(
                    net,
                    Check::Decided,
                    *bot,
                    format!("the lost key of bot {gone} is still a member"),
                );
            }
        }
        for (question, key) in core::mem::take(&mut self.unproved) {
            self.fail(
                net,
                Check::Voted,
                BotRef(0),
                format!("nobody can prove {question:?}, which put {key:?} out"),
            );
        }
    }

    fn examine_events(&mut self, net: &Network, bot: BotRef) {
        let is_honest = |key: &BotId| {
            net.places
                .get(key)
                .is_some_and(|at| net.lie(BotRef(*at)).is_none())
        };
        for (_, event) in net.events(bot) {
            let Event::Ledger(event) = event else {
                continue;
            };
            match &**event {
                LedgerEvent::Forked(_) => {
                    self.fail(net, Check::Decided, bot, "it knows two stories".to_string())
                }
                LedgerEvent::Contradicted(who) if is_honest(who) => {
                    self.fail(
                        net,
                        Check::Voted,
                        bot,
                        format!("{who:?}, which is honest, contradicts itself"),
                    );
                }
                _ => {}
            }
        }
    }

    fn fail(&mut self, net: &Network, check: Check, bot: BotRef, text: String) {
        self.failures.push(Failure {
            check,
            bot: bot.0,
            at: net.now(),
            text,
        });
    }
}
