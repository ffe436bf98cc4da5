//! Runs a simulation scenario: sets up the network, applies the scheduled workload and faults, and
//! checks the invariants.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::data_model::{DataKey, DataModel};
use super::host::{FaultPoint, RestartOutcome};
use super::invariants::{Invariant, PublishHistory, Violation, check_invariants};
use super::network::{BotRef, Network, SIM_LABEL};
use super::panics::catch_panic;
use super::random_index;
use super::scenario::{InjectedBug, Scenario};
use super::schedule::{Schedule, ScheduleStep};
use super::validate::ScenarioError;
use super::voting_model::{VotingModel, is_current_member, is_member};
use crate::crypto::{CryptoProvider, InsecureCrypto, RustCrypto};
use crate::identity::{CommunityId, Identity};
use crate::node::{Config, Event};
use crate::protocol::broadcast::{MAX_POST_BODY, PostId};
use crate::protocol::heads::BotInfo;
use crate::protocol::link::Capabilities;
use crate::protocol::membership::Bootstrap;
use crate::protocol::overlay::{OverlayConfig, Topology};
use crate::time::Instant;
use crate::util::token_bucket::Rate;

/// Maximum number of simulation runs spent on minimising one failing schedule.
const MAX_SHRINK_RUNS: usize = 300;
/// When the simulator skips a long idle gap by suspending all hosts, each host wakes at a random
/// time within this period before the gap ends.
const RESUME_SPREAD: Duration = Duration::from_secs(120);
/// The time that simulated bots in a static topology get to connect before workload and faults
/// begin.
const WARM_UP: Duration = Duration::from_secs(20);
/// The time that simulated bots get to connect before workload and faults begin, if they use the
/// overlay and so must first discover and persist addresses.
const OVERLAY_WARM_UP: Duration = Duration::from_secs(120);
/// Interval at which the simulated bot owners vote on membership proposals and issue invitations.
const OWNER_INTERVAL: Duration = Duration::from_secs(60);
/// The time allowed for the final proposal of a run to pass. All honest owners vote for it, so it
/// does not wait for the end of its voting period.
const DECISION_TIMEOUT: Duration = Duration::from_secs(600);
/// The time allowed for a final test post from each bot to reach all other bots, when a simulation
/// run checks recovery from its faults.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of running a [`Scenario`].
#[derive(Debug)]
#[non_exhaustive]
pub struct RunReport {
    /// The network in its final state.
    pub net: Network,
    /// The simulation time at which the warm-up phase ended. The times of the scheduled operations
    /// and faults are relative to it.
    pub started: Instant,
    /// The violated invariants. Empty if the run passed.
    pub violations: Vec<Violation>,
    /// Counts of the posts, deliveries, links and shutdowns in the simulation run.
    pub stats: RunStats,
}

/// Counts of the posts, deliveries, links and shutdowns in one simulation run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunStats {
    /// Number of posts published by honest bots.
    pub published: usize,
    /// Number of post deliveries at honest bots.
    pub delivered: usize,
    /// Number of link-up events at honest bots. A link between two of them counts twice.
    pub links_opened: usize,
    /// Number of crashes, graceful stops and disk replacements.
    pub shutdowns: usize,
    /// Number of restarts at which corrupted stored state was discarded.
    pub discarded_states: usize,
}

impl Scenario {
    /// Runs the scenario with the workload and faults generated from the random `seed`.
    ///
    /// # Errors
    ///
    /// Returns an error if the scenario is [invalid](Self::validate). Violated invariants are not
    /// errors, and are reported in [`RunReport::violations`].
    pub fn run(&self, seed: u64) -> Result<RunReport, ScenarioError> {
        self.validate()?;
        self.run_schedule(seed, &self.generate_schedule(seed), |_| {})
    }

    /// Runs the scenario with the given schedule, such as one returned by [`shrink`](Self::shrink).
    ///
    /// `prepare` is called before any bot is added. Use it to enable logging or recording.
    ///
    /// # Errors
    ///
    /// Returns an error if the scenario or the schedule is invalid.
    pub fn run_schedule(
        &self,
        seed: u64,
        schedule: &Schedule,
        prepare: impl FnOnce(&mut Network),
    ) -> Result<RunReport, ScenarioError> {
        self.validate()?;
        self.validate_schedule(schedule)?;
        let mut runner = Runner::new(self, seed, prepare);
        // Report a panic as a violation, so that it can be shrunk and its log survives.
        let result = catch_panic(|| {
            runner.warm_up();
            runner.apply_schedule(schedule);
            runner.settle();
            runner.collect_violations()
        });
        let violations = result.unwrap_or_else(|message| {
            let violation = Violation {
                invariant: Invariant::NoPanic,
                bot: 0,
                at: runner.net.now(),
                message,
            };
            [violation].into()
        });
        Ok(runner.finish(violations))
    }

    /// Shrinks a failing schedule to a small one that violates the same invariant.
    ///
    /// This reruns the scenario about 300 times at most. A schedule that passes is returned
    /// unchanged.
    ///
    /// # Errors
    ///
    /// Returns an error if the scenario or the schedule is invalid.
    pub fn shrink(&self, seed: u64, schedule: &Schedule) -> Result<Schedule, ScenarioError> {
        let report = self.run_schedule(seed, schedule, |_| {})?;
        let Some(invariant) = report
            .violations
            .first()
            .map(|violation| violation.invariant)
        else {
            return Ok(schedule.clone());
        };
        Ok(schedule.shrink(MAX_SHRINK_RUNS, |candidate| {
            self.run_schedule(seed, candidate, |_| {})
                .is_ok_and(|report| {
                    report
                        .violations
                        .iter()
                        .any(|other| other.invariant == invariant)
                })
        }))
    }
}

/// The state of one run of a scenario.
struct Runner<'a> {
    scenario: &'a Scenario,
    net: Network,
    started: Instant,
    dials: Vec<(BotRef, BotRef)>,
    /// The bootstrap peer of each bot, if the overlay is enabled.
    contacts: BTreeMap<usize, BotRef>,
    dead: BTreeSet<usize>,
    /// The simulated bots whose disk was replaced. They must be given a peer's current address at
    /// their next start, to rejoin the overlay.
    replaced_disks: BTreeSet<usize>,
    published: PublishHistory,
    data_model: DataModel,
    /// The model of the simulated bot owners who vote on membership. `None` if the scenario has a
    /// fixed member list.
    voting_model: Option<VotingModel>,
    stats: RunStats,
}

impl<'a> Runner<'a> {
    fn new(scenario: &'a Scenario, seed: u64, prepare: impl FnOnce(&mut Network)) -> Self {
        let mut net = Network::new(seed);
        net.enable_fast_mode();
        if scenario.real_crypto {
            net.set_crypto(RustCrypto);
        }
        net.set_default_path(scenario.path);
        net.set_disk_latency(Duration::from_millis(scenario.disk_ms));
        net.ack_before_durable = scenario.injected_bug == Some(InjectedBug::AckBeforeDurable);
        prepare(&mut net);
        let ids = (0..scenario.bots).map(|index| Network::identity_of(index).id());
        let mut config = Config::new(CommunityId::from_name(SIM_LABEL), ids, Network::START_TIME);
        config.capabilities = Capabilities::NONE;
        if let Some(per_second) = scenario.link_message_rate {
            config.limits.link_message_rate = Rate {
                per_second,
                burst: 2 * per_second,
            };
        }
        if scenario.writes.is_some() || scenario.data.is_some() {
            config = config.with_data(scenario.data.unwrap_or_default());
        }
        let crypto: &dyn CryptoProvider = if scenario.real_crypto {
            &RustCrypto
        } else {
            &InsecureCrypto
        };
        let founders: Vec<Identity> = (0..scenario.founders()).map(Network::identity_of).collect();
        let genesis = scenario
            .voting
            .map(|voting| voting.genesis(&founders, crypto));
        if let Some(genesis) = &genesis {
            config.community = genesis.community();
        }
        let topology = scenario.topology.overlay_topology();
        for index in 0..scenario.bots {
            let mut config = config.clone();
            if let (Some(genesis), None) = (&genesis, scenario.attack_of(index)) {
                config.membership = Some(Bootstrap::Genesis(Box::new(genesis.clone())));
            }
            let config = if let Some(topology) = topology {
                with_overlay_discovery(config, index, topology)
            } else {
                config
            };
            match scenario.attack_of(index) {
                Some(attack) => net.add_adversary(config, attack),
                None => net.add_bot(config),
            };
            if index >= scenario.founders() {
                net.power_off(index);
            }
        }
        let dial = |index| {
            Some((
                BotRef(index),
                BotRef(scenario.topology.dial_target(index, scenario.bots)?),
            ))
        };
        let mut runner = Self {
            scenario,
            started: net.now(),
            net,
            dials: (0..scenario.bots).filter_map(dial).collect(),
            contacts: BTreeMap::new(),
            dead: BTreeSet::new(),
            replaced_disks: BTreeSet::new(),
            published: PublishHistory::default(),
            data_model: DataModel::default(),
            voting_model: scenario
                .voting
                .map(|_| VotingModel::new(scenario.founders()..scenario.bots)),
            stats: RunStats::default(),
        };
        if topology.is_some() {
            runner.assign_contacts();
        }
        runner
    }

    /// Runs the simulation's warm-up phase, in which the bots connect before the first scheduled
    /// step.
    fn warm_up(&mut self) {
        for bot in 0..self.scenario.bots {
            self.configure_peers(bot, true);
        }
        let duration = match self.scenario.topology.overlay_topology() {
            Some(_) => OVERLAY_WARM_UP,
            None => WARM_UP,
        };
        self.net.run_for(duration);
        self.started = self.net.now();
    }

    /// Assigns each honest simulated bot a bootstrap peer, chosen at random among the honest bots
    /// with a lower index.
    ///
    /// Adversaries do not run discovery, so they dial up to two earlier honest bots instead.
    fn assign_contacts(&mut self) {
        let mut known = Vec::new();
        for bot in 0..self.scenario.bots {
            let mut pick = || known.get(random_index(&mut self.net.rng, known.len()));
            if self.scenario.attack_of(bot).is_some() {
                let targets: BTreeSet<BotRef> =
                    [pick(), pick()].into_iter().flatten().copied().collect();
                self.dials
                    .extend(targets.into_iter().map(|to| (BotRef(bot), to)));
            } else {
                if let Some(&to) = pick() {
                    self.contacts.insert(bot, to);
                }
                known.push(BotRef(bot));
            }
        }
    }

    /// Configures whom a starting simulated bot connects to: its statically assigned peers and, if
    /// it has no stored addresses, its bootstrap peer.
    fn configure_peers(&mut self, bot: usize, is_new: bool) {
        for &(from, to) in &self.dials {
            if from.0 == bot {
                self.net.dial(from, to);
            }
        }
        if is_new && let Some(&to) = self.contacts.get(&bot) {
            self.add_peer_address(bot, to);
        }
    }

    /// Adds the current address of the simulated bot `to` to the address book of `bot`.
    fn add_peer_address(&mut self, bot: usize, to: BotRef) {
        let (peer, address) = (self.net.id(to), self.net.address(to));
        if self.net.is_up(BotRef(bot)) && bot != to.0 {
            self.net.with_node(BotRef(bot), |node, now| {
                node.add_peer_address(now, peer, address)
            });
        }
    }

    /// Picks a random running member other than `bot`, from which `bot` can get a bootstrap address
    /// or an invitation in the simulation.
    ///
    /// The choice is random because a bot may not know yet that it was removed. A retry then has a
    /// chance of picking a real member.
    fn random_member(&mut self, bot: usize) -> Option<BotRef> {
        let is_candidate = |other: &BotRef| {
            other.0 != bot && is_member(&self.net, *other) && !self.net.hosts[other.0].paused
        };
        let candidates: Vec<BotRef> = self.net.bots().filter(is_candidate).collect();
        let index = random_index(&mut self.net.rng, candidates.len());
        candidates.get(index).copied()
    }

    fn apply_schedule(&mut self, schedule: &Schedule) {
        let start = self.started;
        for (step_index, step) in schedule.steps.iter().enumerate() {
            let due = start + Duration::from_millis(step.at_ms);
            self.run_until(due);
            self.apply_step(step_index, &step.step);
        }
        self.run_until(start + Duration::from_secs(self.scenario.seconds));
    }

    /// Advances the simulation to the time `end`. If the scenario confines activity to short
    /// windows and `end` is far away, all hosts are suspended in between.
    fn run_until(&mut self, end: Instant) {
        if let Some(activity_windows) = self.scenario.activity_windows {
            let pause_at = self.net.now() + Duration::from_secs(activity_windows.seconds);
            if pause_at + 2 * RESUME_SPREAD < end {
                self.run_with_owners_until(pause_at);
                self.data_model.observe_all(&mut self.net);
                for bot in self.net.bots() {
                    let early =
                        Duration::from_millis(self.net.rng.below(RESUME_SPREAD.as_millis() as u64));
                    if self.net.hosts[bot.0].actor.is_some() {
                        self.net.pause(bot, end.since(pause_at) - early);
                    }
                }
                return self.net.run_until(end);
            }
        }
        self.run_with_owners_until(end);
    }

    /// Advances the simulation to the time `end`. If membership is decided by voting, the simulated
    /// bot owners periodically cast votes and issue invitations on the way.
    fn run_with_owners_until(&mut self, end: Instant) {
        while self.voting_model.is_some() && self.net.now() < end {
            self.net.run_until(end.min(self.net.now() + OWNER_INTERVAL));
            self.run_owners();
        }
        self.net.run_until(end);
    }

    fn run_owners(&mut self) {
        let Some(model) = &mut self.voting_model else {
            return;
        };
        model.run_owners(&mut self.net);
        for bot in model.due_for_invitation(&self.net, &self.dead) {
            self.invite(bot);
        }
    }

    /// Restarts `bot` with an invitation from a random member.
    fn invite(&mut self, bot: usize) {
        let (Some(member), Some(model)) = (self.random_member(bot), &mut self.voting_model) else {
            return;
        };
        let Some(invitation) = model.invite(&mut self.net, member, bot) else {
            return;
        };
        if self.net.is_up(BotRef(bot)) {
            self.net.stop(BotRef(bot));
        }
        let bootstrap = Bootstrap::Invitation {
            invitation,
            name: format!("bot{bot}"),
            reason: "simulated applicant".into(),
        };
        self.net.set_bootstrap(BotRef(bot), bootstrap);
        self.restart(bot);
    }

    fn apply_step(&mut self, step_index: usize, step: &ScheduleStep) {
        assert!(
            step_index < 2 || self.scenario.injected_bug != Some(InjectedBug::Panic),
            "injected panic"
        );
        match step {
            // Skip faults that exceed what the ledger is designed to tolerate.
            ScheduleStep::Kill { bot } | ScheduleStep::Remove { bot }
                if !self.has_quorum_without(*bot) => {}
            ScheduleStep::ReplaceDisk { .. } if self.has_dead_member() => {}
            ScheduleStep::Crash {
                bot,
                point: FaultPoint::TornWrite,
            } if self.has_dead_member() => self.net.crash(BotRef(*bot)),
            ScheduleStep::Publish { bot, bytes } => {
                let mut body = format!("{step_index}:").into_bytes();
                body.resize((*bytes).max(body.len()), b'.');
                body.truncate(MAX_POST_BODY);
                self.publish(*bot, body);
            }
            ScheduleStep::Crash { bot, point } => {
                self.net.crash_at(BotRef(*bot), *point);
                self.stats.shutdowns += 1;
            }
            ScheduleStep::Restart { bot } => self.restart(*bot),
            ScheduleStep::Stop { bot } => {
                if self.net.hosts[*bot].actor.is_some() {
                    self.net.stop(BotRef(*bot));
                    self.stats.shutdowns += 1;
                }
            }
            ScheduleStep::Partition { partitions } => {
                let partitions: Vec<Vec<BotRef>> = partitions
                    .iter()
                    .map(|partition| partition.iter().map(|bot| BotRef(*bot)).collect())
                    .collect();
                let partitions: Vec<&[BotRef]> = partitions.iter().map(Vec::as_slice).collect();
                self.net.partition(&partitions);
            }
            ScheduleStep::Block { from, to } => {
                self.net.set_blocked(BotRef(*from), BotRef(*to), true)
            }
            ScheduleStep::Heal => self.net.heal(),
            ScheduleStep::Pause { bot, ms } => {
                self.net.pause(BotRef(*bot), Duration::from_millis(*ms))
            }
            ScheduleStep::JumpClock { bot, ms } => self.net.jump_clock(BotRef(*bot), *ms),
            ScheduleStep::SetDrift { bot, ppm } => self.net.set_drift(BotRef(*bot), *ppm),
            ScheduleStep::SetLatency { latency } => self.net.set_latency_distribution(*latency),
            ScheduleStep::SetDiskLatency { ms } => {
                self.net.set_disk_latency(Duration::from_millis(*ms))
            }
            ScheduleStep::Kill { bot } => {
                self.net.crash(BotRef(*bot));
                self.dead.insert(*bot);
                self.data_model.replace_disk(*bot, false);
                self.stats.shutdowns += 1;
            }
            ScheduleStep::BlockInbound { bots } => {
                for from in self.net.bots().filter(|from| !bots.contains(&from.0)) {
                    for to in bots {
                        self.net.set_blocked(from, BotRef(*to), true);
                    }
                }
            }
            ScheduleStep::BreakLinks { percent } => self.net.break_links(*percent),
            ScheduleStep::SetClockOffset { bot, ms } => {
                self.net.set_clock_offset(BotRef(*bot), *ms)
            }
            ScheduleStep::Put { bot, key, bytes } => self.write(*bot, *key, Some(*bytes)),
            ScheduleStep::Delete { bot, key } => self.write(*bot, *key, None),
            ScheduleStep::FillDisk { bot, ms } => {
                self.net.fill_disk(BotRef(*bot), Duration::from_millis(*ms))
            }
            ScheduleStep::BackUpDisk { bot } => {
                self.data_model.back_up_disk(&mut self.net, *bot);
                self.net.back_up_disk(BotRef(*bot));
            }
            ScheduleStep::ReplaceDisk { bot, backup_lost } => {
                self.data_model.observe_all(&mut self.net);
                self.data_model.replace_disk(*bot, !backup_lost);
                self.net.replace_disk(BotRef(*bot), *backup_lost);
                self.replaced_disks.insert(*bot);
                self.stats.shutdowns += 1;
            }
            ScheduleStep::ChangeAddress { bot } => self.change_address(*bot),
            ScheduleStep::Remove { bot } => {
                if let Some(model) = &mut self.voting_model {
                    model.request_removal(*bot);
                }
            }
            ScheduleStep::Invite { bot } => {
                if let Some(model) = &mut self.voting_model {
                    model.request_admission(*bot);
                }
                self.run_owners();
            }
        }
        if !matches!(step, ScheduleStep::Publish { .. })
            && let Some(&bot) = step.bots().first()
        {
            self.net.annotate(BotRef(bot), format!("{step:?}"));
        }
    }

    fn write(&mut self, bot: usize, key: DataKey, bytes: Option<usize>) {
        if self.scenario.writes.is_some()
            && is_current_member(&self.net, BotRef(bot))
            && !self.net.hosts[bot].paused
        {
            // Record which writes have replicated before this one can supersede them.
            self.data_model.observe_all(&mut self.net);
            self.data_model.write(&mut self.net, bot, key, bytes);
        }
    }

    /// Restarts the simulated `bot` at a new network address, and gives that address to the bots
    /// that are configured to dial it.
    fn change_address(&mut self, bot: usize) {
        let was_up = self.net.hosts[bot].actor.is_some();
        self.apply_step(0, &ScheduleStep::Stop { bot });
        self.net.change_address(BotRef(bot));
        if was_up {
            self.restart(bot);
        }
        for &(from, to) in &self.dials {
            if to.0 == bot && self.net.hosts[from.0].actor.is_some() {
                self.net.dial(from, to);
            }
        }
    }

    fn publish(&mut self, bot: usize, body: Vec<u8>) -> Option<PostId> {
        let host = &self.net.hosts[bot];
        if host.actor.is_none() || host.paused {
            return None;
        }
        let honest = self.scenario.attack_of(bot).is_none();
        let id = match self.net.publish(BotRef(bot), &body) {
            Ok(id) => id,
            Err(error) => {
                if honest {
                    self.published
                        .rejected
                        .push((self.net.now(), bot, error.to_string()));
                }
                return None;
            }
        };
        if honest {
            let body = Bytes::from(body);
            self.published
                .order
                .insert(body.clone(), self.stats.published);
            self.published.posts.entry(id).or_default().push(body);
            self.stats.published += 1;
        }
        Some(id)
    }

    fn restart(&mut self, bot: usize) {
        // Cancel a crash whose fault point has not been reached.
        self.net.hosts[bot].cold.crash_at = None;
        if self.net.hosts[bot].actor.is_some()
            || self.dead.contains(&bot)
            || self.is_pending_applicant(bot)
        {
            return;
        }
        let is_torn = core::mem::take(&mut self.net.hosts[bot].cold.has_torn_write);
        let is_new = matches!(
            self.net.restart(BotRef(bot)),
            RestartOutcome::StateDiscarded(_)
        );
        if is_new || is_torn {
            self.data_model.replace_disk(bot, false);
        }
        let needs_address =
            self.replaced_disks.remove(&bot) || (is_new && self.voting_model.is_some());
        if needs_address && let Some(member) = self.random_member(bot) {
            self.add_peer_address(bot, member);
        }
        self.stats.discarded_states += usize::from(is_new);
        self.configure_peers(bot, is_new);
    }

    fn has_quorum_without(&self, bot: usize) -> bool {
        let model = self
            .voting_model
            .as_ref()
            .filter(|_| !self.dead.contains(&bot));
        model.is_none_or(|model| model.has_quorum_without(&self.net, bot, &self.dead))
    }

    /// Returns `true` if a simulated bot that has crashed permanently has not been voted out of the
    /// community yet.
    fn has_dead_member(&self) -> bool {
        self.voting_model
            .as_ref()
            .is_some_and(|model| model.has_dead_member(&self.net, &self.dead))
    }

    fn is_pending_applicant(&self, bot: usize) -> bool {
        self.voting_model
            .as_ref()
            .is_some_and(|model| model.is_pending_applicant(bot))
    }

    /// Finishes a simulation run: lifts all faults, waits for convergence, makes every honest bot
    /// publish a test post, and compares the replicated data and the membership with their
    /// reference models.
    fn settle(&mut self) {
        self.net.heal();
        for bot in 0..self.scenario.bots {
            self.net.set_drift(BotRef(bot), 0);
            self.restart(bot);
            self.net.fill_disk(BotRef(bot), Duration::ZERO);
            self.net.resume(BotRef(bot));
            if self.scenario.activity_windows.is_some() {
                self.net.set_clock_offset(BotRef(bot), 0);
            }
        }
        if !self.contacts.is_empty() && self.scenario.activity_windows.is_some() {
            // Every stored address may have become stale during a long outage.
            let members = self.net.bots().filter(|bot| is_member(&self.net, *bot));
            let members: Vec<BotRef> = members.take(2).collect();
            for member in members {
                for bot in 0..self.scenario.bots {
                    self.add_peer_address(bot, member);
                }
            }
        }
        if let Some(model) = &mut self.voting_model {
            model.request_admission_of_all(&self.dead);
        }
        self.run_with_owners_until(
            self.net.now() + Duration::from_secs(self.scenario.settle_seconds),
        );
        if let Some(model) = &mut self.voting_model {
            let rules = model.propose_final_amendment(&mut self.net);
            self.run_with_owners_until(self.net.now() + DECISION_TIMEOUT);
            if let Some(model) = &mut self.voting_model {
                model.check_final_state(&self.net, rules, &self.dead);
            }
        }
        for bot in 0..self.scenario.bots {
            if self.scenario.attack_of(bot).is_some() || self.dead.contains(&bot) {
                continue;
            }
            match self.publish(bot, format!("last post of {bot}").into_bytes()) {
                Some(id) => {
                    self.published.probes.insert(bot, id);
                }
                None => {
                    self.published.rejected_probes.insert(bot);
                }
            }
        }
        self.net.run_for(PROBE_TIMEOUT);
        if self.scenario.writes.is_some() {
            self.data_model.check_final_state(&mut self.net);
        }
        if self.scenario.writes.is_some() || self.scenario.data.is_some() {
            self.data_model.compare_roots(&mut self.net);
        }
    }

    /// Returns the violations of the invariants that the scenario selects: those found in the bots'
    /// event histories, and those found by the reference models of data and membership.
    fn collect_violations(&mut self) -> Vec<Violation> {
        let selected = &self.scenario.invariants;
        let mut violations = check_invariants(&self.net, selected, &self.published, &self.dials);
        violations.append(&mut self.data_model.violations);
        if let Some(model) = &mut self.voting_model {
            violations.append(&mut model.violations);
        }
        violations.retain(|violation| selected.contains(&violation.invariant));
        violations
    }

    fn finish(mut self, violations: Vec<Violation>) -> RunReport {
        for bot in self
            .net
            .bots()
            .filter(|bot| self.net.attack(*bot).is_none())
        {
            for (_, event) in self.net.events(bot) {
                self.stats.delivered += usize::from(matches!(event, Event::Post { .. }));
                self.stats.links_opened += usize::from(matches!(event, Event::LinkUp { .. }));
            }
        }
        RunReport {
            net: self.net,
            started: self.started,
            violations,
            stats: self.stats,
        }
    }
}

/// Enables the overlay for the bot at `index`, and announces its address.
fn with_overlay_discovery(config: Config, index: usize, topology: Topology) -> Config {
    let address = index.to_string();
    let info = BotInfo {
        software: SIM_LABEL.into(),
        endpoints: [address.clone()].into(),
        ..BotInfo::default()
    };
    let overlay = OverlayConfig {
        topology,
        address: Some(address),
        children: 3,
        ..OverlayConfig::default()
    };
    config
        .with_info(&info)
        .expect("the bot info is within the size limit")
        .with_overlay(overlay)
}
