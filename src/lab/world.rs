//! Runs a scenario, and checks what came of it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::checks::{Check, Failure, Published, examine};
use super::host::{FaultPoint, Restart};
use super::log::Logged;
use super::network::{BotRef, Network};
use super::scenario::{Planted, Scenario, ScenarioError};
use super::schedule::{Act, Schedule};
use super::values::{Key, Values, namespaces};
use super::votes::{Owners, is_counted, is_member};
use crate::crypto::{Crypto, Pure, ToyCrypto};
use crate::identity::{CommunityId, Identity};
use crate::node::{Config, Event, Origin};
use crate::protocol::heads::Card;
use crate::protocol::ledger::Journal;
use crate::protocol::link::Capabilities;
use crate::protocol::neighbours::{NeighbourConfig, Topology};
use crate::time::Instant;
use crate::util::token_bucket::Rate;

/// How long before the next thing happens the first machines wake up.
const WAKING: Duration = Duration::from_secs(120);
/// Time to link up before the first step.
const WARM_UP: Duration = Duration::from_secs(20);
/// The same for those who have to find each other first, and to store whom they found.
const FIRST_MEETING: Duration = Duration::from_secs(120);
/// How often owners look at their bots.
const A_MINUTE: Duration = Duration::from_secs(60);
/// Time for the last posts to arrive.
const LAST_POSTS: Duration = Duration::from_secs(60);

/// What came of a run.
#[derive(Debug)]
pub struct RunReport {
    /// The network as it was left.
    pub net: Network,
    /// When the schedule began: the times of its steps count from here.
    pub started: Instant,
    /// What did not hold; empty is good.
    pub failures: Vec<Failure>,
    /// What was counted.
    pub figures: Figures,
}

/// What was counted in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Figures {
    /// Posts that honest bots published.
    pub published: usize,
    /// Copies of posts that applications of honest bots were handed.
    pub delivered: usize,
    /// Links that opened, counted at both ends.
    pub links: usize,
    /// Crashes, and stops in order.
    pub ends: usize,
    /// Restarts without records, because these were damaged.
    pub from_nothing: usize,
}

impl Scenario {
    /// Runs the scenario with this seed.
    ///
    /// # Errors
    /// [`ScenarioError`], when it makes no sense.
    pub fn run(&self, seed: u64) -> Result<RunReport, ScenarioError> {
        self.validate()?;
        self.run_schedule(seed, &self.draw(seed), |_| {})
    }

    /// Runs it with another schedule, such as one that was made smaller, on a network that the closure may prepare.
    ///
    /// # Errors
    /// [`ScenarioError`], when it or the schedule makes no sense.
    pub fn run_schedule(
        &self,
        seed: u64,
        schedule: &Schedule,
        prepare: impl FnOnce(&mut Network),
    ) -> Result<RunReport, ScenarioError> {
        self.validate()?;
        self.check_schedule(schedule)?;
        let mut world = World::new(self, seed, prepare);
        let mut failures = Vec::new();
        // A panic is a finding like any other: with its seed, its schedule and what was recorded so far.
        let played = catch_panic(|| {
            world.begin();
            world.play(schedule);
            world.settle();
            let mut found = examine(&world.net, &self.checks, &world.published, &world.dials);
            let models = world
                .values
                .failures
                .drain(..)
                .chain(world.owners.iter_mut().flat_map(|it| it.failures.drain(..)));
            found.extend(models.filter(|failure| self.checks.contains(&failure.check)));
            found
        });
        match played {
            Ok(found) => failures.extend(found),
            Err(text) => {
                failures.push(Failure {
                    check: Check::Survives,
                    bot: 0,
                    at: world.net.now(),
                    text,
                });
            }
        }
        Ok(world.finish(failures))
    }

    /// Makes a schedule that fails as small as possible; the failure stays of the same kind.
    ///
    /// # Errors
    /// [`ScenarioError`], when it or the schedule makes no sense.
    pub fn shrink(&self, seed: u64, schedule: &Schedule) -> Result<Schedule, ScenarioError> {
        let first = self
            .run_schedule(seed, schedule, |_| {})?
            .failures
            .first()
            .map(|failure| failure.check);
        Ok(schedule.shrink(300, |candidate| {
            let run = self.run_schedule(seed, candidate, |_| {});
            run.is_ok_and(|run| {
                first.is_some()
                    && run
                        .failures
                        .iter()
                        .any(|failure| Some(failure.check) == first)
            })
        }))
    }
}

struct World<'a> {
    scenario: &'a Scenario,
    net: Network,
    started: Instant,
    dials: Vec<(BotRef, BotRef)>,
    /// Whom each bot knows at its very first start, where bots find their neighbours themselves.
    contacts: BTreeMap<usize, BotRef>,
    dead: BTreeSet<usize>,
    /// Bots that have to be told anew where the others are.
    replaced: BTreeSet<usize>,
    published: Published,
    values: Values,
    /// Where members are by vote.
    owners: Option<Owners>,
    figures: Figures,
}

impl<'a> World<'a> {
    fn new(scenario: &'a Scenario, seed: u64, prepare: impl FnOnce(&mut Network)) -> Self {
        let mut net = Network::new(seed);
        net.run_fast();
        if scenario.real_crypto {
            net.set_crypto(Pure);
        }
        net.set_line(scenario.line);
        net.set_disk_latency(Duration::from_millis(scenario.disk_ms));
        net.confirm_early = scenario.planted == Some(Planted::ConfirmsEarly);
        prepare(&mut net);
        let ids = (0..scenario.bots).map(|at| Network::identity_of(at).id());
        let mut config = Config::new(CommunityId::from_name("lab"), ids, Network::DATE);
        config.capabilities = Capabilities::NONE;
        if let Some(per_second) = scenario.posts_budget {
            config.limits.posts = Rate {
                per_second,
                burst: 2 * per_second,
            };
        }
        if scenario.writes.is_some() {
            config = config.sharing(namespaces());
        }
        if let Some(data) = &scenario.data {
            config = config.sharing(data.clone());
        }
        let crypto: &dyn Crypto = if scenario.real_crypto {
            &Pure
        } else {
            &ToyCrypto
        };
        let founders: Vec<Identity> = (0..scenario.founders()).map(Network::identity_of).collect();
        let genesis = scenario.votes.map(|votes| votes.genesis(&founders, crypto));
        if let Some(genesis) = &genesis {
            config.community = genesis.founding().community();
        }
        let topology = scenario.shape.topology();
        for at in 0..scenario.bots {
            let mut config = config.clone();
            if let (Some(genesis), None) = (&genesis, scenario.lie_of(at)) {
                let origin = Origin::Genesis {
                    genesis: Box::new(genesis.clone()),
                    journal: Journal::New,
                };
                config.ledger = Some(origin);
            }
            let config = if let Some(topology) = topology {
                sociable(config, at, topology)
            } else {
                config
            };
            match scenario.lie_of(at) {
                Some(lie) => net.add_liar(config, lie),
                None => net.add(config),
            };
            if let Some(Origin::Genesis { journal, .. }) = &mut net.hosts[at].rest.config.ledger {
                // Whoever starts again without records may have said something.
                *journal = Journal::Lost;
            }
            if at >= scenario.founders() {
                net.power_off(at);
            }
        }
        let dial = |at| Some((BotRef(at), BotRef(scenario.shape.dials(at, scenario.bots)?)));
        let mut world = Self {
            scenario,
            started: net.now(),
            net,
            dials: (0..scenario.bots).filter_map(dial).collect(),
            contacts: BTreeMap::new(),
            dead: BTreeSet::new(),
            replaced: BTreeSet::new(),
            published: Published::default(),
            values: Values::default(),
            owners: scenario
                .votes
                .map(|_| Owners::awaiting(scenario.founders()..scenario.bots)),
            figures: Figures::default(),
        };
        if topology.is_some() {
            world.make_contacts();
        }
        world
    }

    /// Lets the bots link up.
    fn begin(&mut self) {
        (0..self.scenario.bots).for_each(|bot| self.instruct(bot, true));
        self.net
            .run_for(if self.scenario.shape.topology().is_some() {
                FIRST_MEETING
            } else {
                WARM_UP
            });
        self.started = self.net.now();
    }

    /// Each honest bot but the first knows an earlier one, and liars, who find nobody, dial two.
    fn make_contacts(&mut self) {
        let mut known = Vec::new();
        for bot in 0..self.scenario.bots {
            let mut one = || {
                known.get(
                    usize::try_from(self.net.random.below(known.len().max(1) as u64)).unwrap_or(0),
                )
            };
            if self.scenario.lie_of(bot).is_some() {
                let both: BTreeSet<BotRef> =
                    [one(), one()].into_iter().flatten().copied().collect();
                self.dials
                    .extend(both.into_iter().map(|to| (BotRef(bot), to)));
            } else {
                self.contacts.extend(one().map(|to| (bot, *to)));
                known.push(BotRef(bot));
            }
        }
    }

    /// What an owner tells a bot that starts; whom it knew before stands in its records.
    fn instruct(&mut self, bot: usize, is_new: bool) {
        for (from, to) in self
            .dials
            .clone()
            .into_iter()
            .filter(|(from, _)| from.0 == bot)
        {
            self.net.dial(from, to);
        }
        if let Some(to) = self.contacts.get(&bot).copied().filter(|_| is_new) {
            self.introduce(bot, to);
        }
    }

    /// An owner tells a bot where another one is now.
    fn introduce(&mut self, bot: usize, to: BotRef) {
        let (peer, address) = (self.net.id(to), self.net.address(to.0));
        if self.net.is_up(BotRef(bot)) && bot != to.0 {
            self.net
                .with(BotRef(bot), |node, now| node.introduce(now, peer, address));
        }
    }

    /// Somebody whom an owner can ask where the others are, or for an invitation. It may not know yet that it is no member any more: so
    /// each time somebody else is asked.
    fn friend(&mut self, bot: usize) -> Option<BotRef> {
        let is_friend = |other: &BotRef| {
            other.0 != bot && is_member(&self.net, *other) && !self.net.hosts[other.0].paused
        };
        let friends: Vec<BotRef> = self.net.bots().filter(is_friend).collect();
        friends
            .get(usize::try_from(self.net.random.below(friends.len() as u64)).unwrap_or(0))
            .copied()
    }

    fn play(&mut self, schedule: &Schedule) {
        let start = self.started;
        for (number, step) in schedule.steps.iter().enumerate() {
            let at = start + Duration::from_millis(step.at_ms);
            self.run_until(at);
            self.act(number, &step.act);
        }
        self.run_until(start + Duration::from_secs(self.scenario.seconds));
    }

    /// Between two sittings all machines sleep; they wake one after the other before the next.
    fn run_until(&mut self, end: Instant) {
        if let Some(sittings) = self.scenario.sittings {
            let asleep_at = self.net.now() + Duration::from_secs(sittings.seconds);
            if asleep_at + 2 * WAKING < end {
                self.live_until(asleep_at);
                self.values.look_around(&mut self.net);
                for bot in self.net.bots() {
                    let early =
                        Duration::from_millis(self.net.random.below(WAKING.as_millis() as u64));
                    if self.net.hosts[bot.0].actor.is_some() {
                        self.net.pause(bot, end.since(asleep_at) - early);
                    }
                }
                return self.net.run_until(end);
            }
        }
        self.live_until(end);
    }

    /// Every minute owners look at their bots, where there is something to vote on.
    fn live_until(&mut self, end: Instant) {
        while self.owners.is_some() && self.net.now() < end {
            self.net.run_until(end.min(self.net.now() + A_MINUTE));
            self.let_owners_look();
        }
        self.net.run_until(end);
    }

    fn let_owners_look(&mut self) {
        let Some(owners) = &mut self.owners else {
            return;
        };
        owners.look(&mut self.net);
        let uninvited = owners.uninvited(&self.net, &self.dead);
        uninvited.into_iter().for_each(|bot| self.invite(bot));
    }

    /// A bot starts with a line of a member.
    fn invite(&mut self, bot: usize) {
        let (Some(friend), Some(owners)) = (self.friend(bot), &mut self.owners) else {
            return;
        };
        let Some(invitation) = owners.invite(&mut self.net, friend, bot) else {
            return;
        };
        if self.net.is_up(BotRef(bot)) {
            self.net.stop(BotRef(bot));
        }
        let origin = Origin::Invitation {
            invitation,
            words: Bytes::from_static(b"let me in"),
        };
        self.net.hosts[bot].rest.config.ledger = Some(origin);
        self.restart(bot);
    }

    fn act(&mut self, number: usize, act: &Act) {
        assert!(
            number < 2 || self.scenario.planted != Some(Planted::Panics),
            "a planted panic"
        );
        match act {
            // Nobody can help a community of which too many are gone for good.
            Act::Die { bot } | Act::Remove { bot } if !self.can_spare(*bot) => {}
            Act::Replace { .. } if self.mourns() => {}
            Act::Crash {
                bot,
                point: FaultPoint::TornRecord,
            } if self.mourns() => self.net.crash(BotRef(*bot)),
            Act::Publish { bot, bytes } => {
                let mut body = format!("{number}:").into_bytes();
                body.resize((*bytes).max(body.len()), b'.');
                body.truncate(crate::protocol::live::MAX_POST_BODY);
                self.publish(*bot, body);
            }
            Act::Crash { bot, point } => {
                self.net.crash_at(BotRef(*bot), *point);
                self.figures.ends += 1;
            }
            Act::Restart { bot } => self.restart(*bot),
            Act::Stop { bot } => {
                if self.net.hosts[*bot].actor.is_some() {
                    self.net.stop(BotRef(*bot));
                    self.figures.ends += 1;
                }
            }
            Act::Partition { partitions } => {
                let partitions: Vec<Vec<BotRef>> = partitions
                    .iter()
                    .map(|partition| partition.iter().map(|bot| BotRef(*bot)).collect())
                    .collect();
                self.net.partition(
                    &partitions
                        .iter()
                        .map(|partition| &partition[..])
                        .collect::<Vec<_>>(),
                );
            }
            Act::Block { from, to } => self.net.set_blocked(BotRef(*from), BotRef(*to), true),
            Act::Heal => self.net.heal(),
            Act::Pause { bot, ms } => self.net.pause(BotRef(*bot), Duration::from_millis(*ms)),
            Act::JumpClock { bot, ms } => self.net.jump_clock(BotRef(*bot), *ms),
            Act::Drift { bot, ppm } => self.net.set_drift(BotRef(*bot), *ppm),
            Act::Latency { line } => self.net.set_latency_to(*line),
            Act::Disk { ms } => self.net.set_disk_latency(Duration::from_millis(*ms)),
            Act::Die { bot } => {
                self.net.crash(BotRef(*bot));
                self.dead.insert(*bot);
                self.values.lose(*bot, false);
                self.figures.ends += 1;
            }
            Act::Deafen { bots } => {
                for (from, to) in self
                    .net
                    .bots()
                    .flat_map(|from| bots.iter().map(move |to| (from, BotRef(*to))))
                {
                    if !bots.contains(&from.0) {
                        self.net.set_blocked(from, to, true);
                    }
                }
            }
            Act::Break { percent } => self.net.break_links(*percent),
            Act::Misdate { bot, ms } => self.net.misdate(BotRef(*bot), *ms),
            Act::Put { bot, key, bytes } => self.write(*bot, *key, Some(*bytes)),
            Act::Delete { bot, key } => self.write(*bot, *key, None),
            Act::Tell { bot, text } => {
                let host = &self.net.hosts[*bot];
                if self.net.is_up(BotRef(*bot)) && !host.paused && host.program.is_some() {
                    self.net.tell(BotRef(*bot), text);
                }
            }
            Act::Fill { bot, ms } => self.net.fill_disk(BotRef(*bot), Duration::from_millis(*ms)),
            Act::Copy { bot } => {
                self.values.copy(&mut self.net, *bot);
                self.net.copy_disk(BotRef(*bot));
            }
            Act::Replace { bot, is_empty } => {
                self.values.look_around(&mut self.net);
                self.values.lose(*bot, !is_empty);
                self.net.replace_disk(BotRef(*bot), *is_empty);
                self.replaced.insert(*bot);
                self.figures.ends += 1;
            }
            Act::Move { bot } => self.relocate(*bot),
            Act::Remove { bot } => self
                .owners
                .iter_mut()
                .for_each(|owners| owners.reject(*bot)),
            Act::Invite { bot } => {
                self.owners
                    .iter_mut()
                    .for_each(|owners| owners.welcome(*bot));
                self.let_owners_look();
            }
        }
        if let (false, Some(bot)) = (matches!(act, Act::Publish { .. }), act.bots().first()) {
            let (bot, text) = (*bot, format!("{act:?}"));
            self.net.note(Logged::Note {
                bot,
                text,
                good: None,
            });
        }
    }

    fn write(&mut self, bot: usize, key: Key, bytes: Option<usize>) {
        if self.scenario.writes.is_some()
            && is_counted(&self.net, BotRef(bot))
            && !self.net.hosts[bot].paused
        {
            // What has spread by now counts, whatever becomes of it.
            self.values.look_around(&mut self.net);
            self.values.write(&mut self.net, bot, key, bytes);
        }
    }

    /// Whoever was told to dial it is told where it is now.
    fn relocate(&mut self, bot: usize) {
        let was_up = self.net.hosts[bot].actor.is_some();
        self.act(0, &Act::Stop { bot });
        self.net.relocate(BotRef(bot));
        if was_up {
            self.restart(bot);
        }
        for (from, to) in self.dials.clone().into_iter().filter(|(_, to)| to.0 == bot) {
            if self.net.hosts[from.0].actor.is_some() {
                self.net.dial(from, to);
            }
        }
    }

    fn publish(&mut self, bot: usize, body: Vec<u8>) -> Option<crate::protocol::live::PostId> {
        let host = &self.net.hosts[bot];
        if host.actor.is_none() || host.paused {
            return None;
        }
        let honest = self.scenario.lie_of(bot).is_none();
        let id = match self.net.publish(BotRef(bot), &body) {
            Ok(id) => id,
            Err(error) => {
                if honest {
                    self.published
                        .refused
                        .push((self.net.now(), bot, error.to_string()));
                }
                return None;
            }
        };
        if honest {
            let body = Bytes::from(body);
            self.published
                .order
                .insert(body.clone(), self.figures.published);
            self.published.posts.entry(id).or_default().push(body);
            self.figures.published += 1;
        }
        Some(id)
    }

    fn restart(&mut self, bot: usize) {
        // A crash that waits for its point has not come; it will not come any more.
        self.net.hosts[bot].rest.crash_at = None;
        if self.net.hosts[bot].actor.is_some()
            || self.dead.contains(&bot)
            || self.is_yet_to_come(bot)
        {
            return;
        }
        let is_torn = core::mem::take(&mut self.net.hosts[bot].rest.is_torn);
        let is_new = matches!(self.net.restart(BotRef(bot)), Restart::FromNothing(_));
        if is_new || is_torn {
            self.values.lose(bot, false);
        }
        if self.replaced.remove(&bot) || is_new && self.owners.is_some() {
            self.friend(bot)
                .into_iter()
                .for_each(|friend| self.introduce(bot, friend));
        }
        self.figures.from_nothing += usize::from(is_new);
        self.instruct(bot, is_new);
    }

    fn can_spare(&self, bot: usize) -> bool {
        let owners = self.owners.as_ref().filter(|_| !self.dead.contains(&bot));
        owners.is_none_or(|owners| owners.can_spare(&self.net, bot, &self.dead))
    }

    /// Whether a key is lost, and the others have not removed it yet.
    fn mourns(&self) -> bool {
        self.owners
            .as_ref()
            .is_some_and(|owners| owners.mourn(&self.net, &self.dead))
    }

    fn is_yet_to_come(&self, bot: usize) -> bool {
        self.owners
            .as_ref()
            .is_some_and(|owners| owners.awaits(bot))
    }

    /// Ends all faults, waits, and lets everybody say a last word.
    fn settle(&mut self) {
        self.net.heal();
        for bot in 0..self.scenario.bots {
            self.net.set_drift(BotRef(bot), 0);
            self.restart(bot);
            self.net.fill_disk(BotRef(bot), Duration::ZERO);
            self.net.wake(BotRef(bot));
            if self.scenario.sittings.is_some() {
                self.net.misdate(BotRef(bot), 0);
            }
        }
        if !self.contacts.is_empty() && self.scenario.sittings.is_some() {
            // All may have moved while nobody was there.
            for friend in self
                .net
                .bots()
                .filter(|bot| is_member(&self.net, *bot))
                .take(2)
                .collect::<Vec<_>>()
            {
                (0..self.scenario.bots).for_each(|bot| self.introduce(bot, friend));
            }
        }
        if let Some(owners) = &mut self.owners {
            owners.make_peace(&self.dead);
        }
        self.live_until(self.net.now() + Duration::from_secs(self.scenario.settle_seconds));
        if let (Some(owners), Some(votes)) = (&mut self.owners, self.scenario.votes) {
            let rules = owners.ask_last(&mut self.net);
            self.live_until(self.net.now() + Duration::from_secs(2 * votes.window_seconds));
            self.owners
                .iter_mut()
                .for_each(|owners| owners.examine(&self.net, rules.clone(), &self.dead));
        }
        for bot in 0..self.scenario.bots {
            if self.scenario.lie_of(bot).is_some() || self.dead.contains(&bot) {
                continue;
            }
            match self.publish(bot, format!("last post of {bot}").into_bytes()) {
                Some(id) => {
                    self.published.probes.insert(bot, id);
                }
                None => {
                    self.published.mute.insert(bot);
                }
            }
        }
        self.net.run_for(LAST_POSTS);
        if self.scenario.writes.is_some() {
            self.values.examine(&mut self.net);
        }
        if self.scenario.writes.is_some() || self.scenario.data.is_some() {
            self.values.compare_roots(&mut self.net);
        }
    }

    fn finish(mut self, failures: Vec<Failure>) -> RunReport {
        for bot in self.net.bots().filter(|bot| self.net.lie(*bot).is_none()) {
            for (_, event) in self.net.events(bot) {
                self.figures.delivered += usize::from(matches!(event, Event::Post { .. }));
                self.figures.links += usize::from(matches!(event, Event::LinkUp { .. }));
            }
        }
        RunReport {
            net: self.net,
            started: self.started,
            failures,
            figures: self.figures,
        }
    }
}

/// What it returns, or the words of its panic.
pub(super) fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<&str>().map(ToString::to_string);
        text.or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "a panic".into())
    })
}

/// A bot that announces itself and finds its neighbours.
fn sociable(config: Config, at: usize, topology: Topology) -> Config {
    let address = at.to_string();
    let card = Card {
        software: "lab".into(),
        endpoints: [address.clone()].into(),
        ..Card::default()
    };
    let wanted = NeighbourConfig {
        topology,
        address: Some(address),
        children: 3,
        ..NeighbourConfig::default()
    };
    config
        .announcing(&card)
        .expect("a short card")
        .finding_neighbours(wanted)
}
