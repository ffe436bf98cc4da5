//! Declarative scenarios: a community, its workload, its faults and the invariants to check.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::adversary::Attack;
use super::data_model::DataKey;
use super::invariants::Invariant;
use super::path::{Latency, PathConfig};
use super::schedule::{ActivityWindows, Faults, Schedule, ScheduleStep, StepTimes};
use super::voting_model::VotingConfig;
use crate::crypto::Random;
use crate::protocol::data::Namespaces;
use crate::protocol::overlay::Topology;

/// How the bots of a [`Scenario`] are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum SimTopology {
    /// A static tree in which each bot dials its parent.
    Tree {
        /// Number of children per bot, from 1 to 32.
        children: usize,
    },
    /// Every bot dials bot 0. Limited to 33 bots.
    Star,
    /// Every bot dials its predecessor.
    Chain,
    /// A chain in which bot 0 also dials the last bot.
    Ring,
    /// The overlay in hub mode. Each bot starts with the address of one peer, and the bots form a
    /// spanning tree themselves.
    Hub,
    /// The overlay in p2p mode. Each bot starts with the address of one peer, and the bots form a
    /// mesh themselves.
    PeerToPeer,
}

impl SimTopology {
    /// Returns the bot that bot `index` dials in a static topology of `bots` bots.
    pub(super) fn dial_target(self, index: usize, bots: usize) -> Option<usize> {
        match self {
            Self::Tree { children } => (index > 0).then(|| (index - 1) / children.max(1)),
            Self::Star => (index > 0).then_some(0),
            Self::Chain => index.checked_sub(1),
            Self::Ring => (bots > 1).then(|| (index + bots - 1) % bots),
            Self::Hub | Self::PeerToPeer => None,
        }
    }

    /// Returns the overlay mode, or `None` for a static topology.
    pub(super) fn overlay_topology(self) -> Option<Topology> {
        match self {
            Self::Hub => Some(Topology::Hub),
            Self::PeerToPeer => Some(Topology::PeerToPeer),
            _ => None,
        }
    }
}

/// Posts that random honest bots publish at random times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PostWorkload {
    /// Total number of posts.
    pub count: u32,
    /// Size of each post body in bytes.
    pub bytes: usize,
}

/// Puts and deletes that random honest bots make at random times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WriteWorkload {
    /// Total number of writes. On average, one in three is a delete.
    pub count: u32,
    /// Number of keys per author in the per-author namespace, and in total in the shared one.
    pub keys: u32,
    /// Maximum size of a value in bytes.
    pub bytes: usize,
}

/// Messages that users send to the [`App`](super::App) of random honest bots at random times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChatWorkload {
    /// Total number of messages.
    pub count: u32,
    /// The texts from which each message is chosen at random.
    pub texts: Vec<String>,
}

/// Makes one bot of a [`Scenario`] Byzantine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdversarySpec {
    /// Index of the bot.
    pub bot: usize,
    /// The attack that the bot carries out.
    pub attack: Attack,
}

/// A deliberate bug in the simulated hosts, used to test that the invariants detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum InjectedBug {
    /// Hosts acknowledge a write before it is durable.
    AckBeforeDurable,
    /// The third step of the schedule panics.
    Panic,
}

/// A description of a randomised test: a community, its workload, its faults and its invariants.
///
/// A run has three phases:
///
/// 1. The bots start and connect.
/// 2. The steps of the [`Schedule`] are applied.
/// 3. Faults are lifted, the network settles, and the invariants are checked.
///
/// A scenario can be built in code, starting from [`Scenario::new`], or deserialised. See the
/// [module documentation](super) for examples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// A free-form description.
    #[serde(default)]
    pub description: String,
    /// Number of bots, including adversaries and applicants.
    pub bots: usize,
    /// How the bots of a [`Scenario`] are connected.
    pub topology: SimTopology,
    /// The network path between any two bots.
    #[serde(default)]
    pub path: PathConfig,
    /// Time for a write to become durable, in milliseconds. Defaults to 1.
    #[serde(default = "default_disk_ms")]
    pub disk_ms: u64,
    /// Length in seconds of the period in which random steps start. Follow-up steps, such as the
    /// restart after a crash, may come later.
    pub seconds: u64,
    /// Length in seconds of the fault-free period before the invariants are checked. Defaults to
    /// 900.
    #[serde(default = "default_settle_seconds")]
    pub settle_seconds: u64,
    /// Random posts, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub posts: Option<PostWorkload>,
    /// Messages per second that a bot accepts on each link, or `None` for the node's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_message_rate: Option<u32>,
    /// Random writes to two built-in namespaces. Cannot be combined with `namespaces`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<WriteWorkload>,
    /// The namespaces that all bots replicate, for use by an [`App`](super::App).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Namespaces>,
    /// Random user messages. Ignored if the bots have no [`App`](super::App).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chat: Option<ChatWorkload>,
    /// Enables join/leave voting, which requires an overlay topology. If `None`, the member list is
    /// static.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voting: Option<VotingConfig>,
    /// Confines random steps to short windows. If `None`, they can happen at any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity_windows: Option<ActivityWindows>,
    /// Faults to inject at random times.
    #[serde(default)]
    pub faults: Faults,
    /// Fixed steps that are part of every run.
    #[serde(default)]
    pub schedule: Schedule,
    /// The Byzantine bots.
    #[serde(default)]
    pub adversaries: Vec<AdversarySpec>,
    /// The invariants to check. Must not be empty.
    pub invariants: Vec<Invariant>,
    /// Whether to use real cryptography instead of [`InsecureCrypto`](super::InsecureCrypto).
    #[serde(default)]
    pub real_crypto: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) injected_bug: Option<InjectedBug>,
}

const fn default_disk_ms() -> u64 {
    1
}

const fn default_settle_seconds() -> u64 {
    900
}

/// An invalid value in a [`Scenario`] or [`Schedule`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}` is {value}: {reason}")]
#[non_exhaustive]
pub struct ScenarioError {
    /// Path of the field in the serialised form, such as `faults.crashes`.
    pub key: String,
    /// The invalid value.
    pub value: String,
    /// The constraint that the value violates.
    pub reason: String,
}

impl Scenario {
    /// Maximum number of bots. A million idle bots fit in 16 GiB of memory.
    pub const MAX_BOTS: usize = 1_000_000;
    /// Maximum length of a phase in seconds (366 days).
    pub const MAX_SECONDS: u64 = 366 * 24 * 3600;

    /// Creates a fault-free scenario of `bots` honest bots in a binary tree.
    ///
    /// The bots publish 20 posts in 60 seconds, and [`Invariant::DEFAULT`] is checked.
    #[must_use]
    pub fn new(bots: usize) -> Self {
        Self {
            description: String::new(),
            bots,
            topology: SimTopology::Tree { children: 2 },
            path: PathConfig::default(),
            disk_ms: default_disk_ms(),
            seconds: 60,
            settle_seconds: default_settle_seconds(),
            posts: Some(PostWorkload {
                count: 20,
                bytes: 100,
            }),
            link_message_rate: None,
            writes: None,
            namespaces: None,
            chat: None,
            voting: None,
            activity_windows: None,
            faults: Faults::default(),
            schedule: Schedule::default(),
            adversaries: Vec::new(),
            invariants: Invariant::DEFAULT.to_vec(),
            real_crypto: false,
            injected_bug: None,
        }
    }

    /// Creates a one-year soak test of a community with `founders` founding members.
    ///
    /// The members post, write and vote. They suffer crashes, pauses, full and lost disks, restores
    /// from backup, wrong clocks, address changes, lost keys and outages of several weeks. For
    /// every ten founders, rounded up, two applicants join.
    #[must_use]
    pub fn soak(founders: usize) -> Self {
        let per_founder = u32::try_from(founders).unwrap_or(u32::MAX);
        let tenth = founders.div_ceil(10);
        Self {
            description: "A year of ordinary owners: nothing that somebody wrote is lost, comes back, or is said twice, and nobody is out \
                    without a vote."
                .into(),
            topology: SimTopology::Hub,
            path: PathConfig { latency: Latency::Uniform { min_ms: 10, max_ms: 100 }, ..PathConfig::default() },
            seconds: 365 * 24 * 3600,
            settle_seconds: 2 * 3600,
            posts: Some(PostWorkload { count: 20 * per_founder, bytes: 100 }),
            writes: Some(WriteWorkload { count: 30 * per_founder, keys: 4, bytes: 100 }),
            voting: Some(VotingConfig { window_seconds: 1200, applicants: 2 * tenth, lost_keys: tenth, removals: tenth }),
            activity_windows: Some(ActivityWindows { count: 60, seconds: 600 }),
            faults: Faults {
                crashes: 4 * per_founder,
                partitions: 4,
                pauses: per_founder,
                rolling_restarts: 2,
                link_breaks: 4,
                temporary_clock_offsets: per_founder,
                long_outages: per_founder,
                full_disks: per_founder,
                backup_restores: per_founder.div_ceil(2),
                lost_disks: per_founder.div_ceil(2),
                address_changes: per_founder,
                ..Faults::default()
            },
            invariants: [
                Invariant::NoLostWrites,
                Invariant::NoResurrection,
                Invariant::DataConverges,
                Invariant::MembershipIsVoted,
                Invariant::LedgerProgress,
                Invariant::AtMostOnce,
                Invariant::FifoOrder,
                Invariant::Authentic,
                Invariant::Recovers,
            ]
            .into(),
            ..Self::new(founders + 2 * tenth)
        }
    }

    /// Turns the last founder into an [`Attack::DataReplayer`], and removes voting and applicants.
    ///
    /// Voting is removed because the adversary never votes. In a small community that exhausts the
    /// fault tolerance, so one lost disk would stop the ledger.
    #[must_use]
    pub fn with_byzantine_member(mut self) -> Self {
        self.bots = self.founders();
        self.voting = None;
        self.invariants.retain(|invariant| {
            !matches!(
                invariant,
                Invariant::MembershipIsVoted | Invariant::LedgerProgress
            )
        });
        self.adversaries.push(AdversarySpec {
            bot: self.bots - 1,
            attack: Attack::DataReplayer,
        });
        self
    }

    /// Checks that all values are in range and consistent with each other.
    ///
    /// # Errors
    ///
    /// Returns a [`ScenarioError`] for the first invalid value.
    pub fn validate(&self) -> Result<(), ScenarioError> {
        let check_range = |key: &str, value: u64, min: u64, max: u64| {
            let reason = || format!("allowed is {min} to {max}");
            if (min..=max).contains(&value) {
                Ok(())
            } else {
                Err(invalid(key, value, reason()))
            }
        };
        let check_bot = |key: &str, value: usize| {
            check_range(key, value as u64, 0, self.bots.saturating_sub(1) as u64)
        };
        check_range("bots", self.bots as u64, 1, Self::MAX_BOTS as u64)?;
        check_range("seconds", self.seconds, 1, Self::MAX_SECONDS)?;
        check_range("settle_seconds", self.settle_seconds, 0, Self::MAX_SECONDS)?;
        check_range("disk_ms", self.disk_ms, 0, 60_000)?;
        check_range(
            "line.capacity_bytes",
            self.path.capacity_bytes as u64,
            1,
            1 << 30,
        )?;
        validate_latency("line.latency", self.path.latency)?;
        if let Some(rate) = self.path.bytes_per_second {
            check_range(
                "line.bytes_per_second",
                u64::from(rate),
                1,
                u64::from(u32::MAX),
            )?;
        }
        if let SimTopology::Tree { children } = self.topology {
            check_range("shape.tree.children", children as u64, 1, 32)?;
        }
        if let (SimTopology::Star, true) = (self.topology, self.bots > 33) {
            return Err(invalid(
                "shape",
                "star",
                "a bot takes 32 children, so a star has at most 33 bots".to_string(),
            ));
        }
        if let Some(posts) = self.posts {
            check_range("posts.count", u64::from(posts.count), 0, 1_000_000)?;
            check_range(
                "posts.bytes",
                posts.bytes as u64,
                0,
                crate::protocol::broadcast::MAX_POST_BODY as u64,
            )?;
        }
        if let Some(writes) = self.writes {
            check_range("writes.count", u64::from(writes.count), 0, 1_000_000)?;
            check_range("writes.keys", u64::from(writes.keys), 1, 1_000)?;
            check_range(
                "writes.bytes",
                writes.bytes as u64,
                0,
                crate::protocol::data::MAX_VALUE_LEN as u64,
            )?;
            if self.namespaces.is_some() {
                return Err(invalid(
                    "data",
                    "given",
                    "`writes` brings its own namespaces: leave out one of the two".into(),
                ));
            }
        }
        for invariant in &self.invariants {
            let (is_applicable, requires) = match invariant {
                Invariant::NoLostWrites | Invariant::NoResurrection => {
                    (self.writes.is_some(), "`writes`")
                }
                Invariant::DataConverges => (
                    self.writes.is_some() || self.namespaces.is_some(),
                    "`data` or `writes`",
                ),
                Invariant::MembershipIsVoted | Invariant::LedgerProgress => {
                    (self.voting.is_some(), "`votes`")
                }
                _ => continue,
            };
            if !is_applicable {
                return Err(invalid(
                    "checks",
                    format!("{invariant:?}"),
                    format!("this one takes {requires}"),
                ));
            }
        }
        if let Some(chat) = &self.chat {
            check_range("chat.count", u64::from(chat.count), 0, 1_000_000)?;
            check_range("chat.texts", chat.texts.len() as u64, 1, 1_000_000)?;
        }
        if let Some(voting) = self.voting {
            if self.topology.overlay_topology().is_none() {
                let reason =
                    "with votes bots find their neighbours themselves: hub or peer_to_peer"
                        .to_string();
                return Err(invalid("shape", format!("{:?}", self.topology), reason));
            }
            check_range(
                "votes.window_seconds",
                voting.window_seconds,
                1,
                366 * 86_400,
            )?;
            check_range(
                "votes.newcomers",
                voting.applicants as u64,
                0,
                self.bots.saturating_sub(1) as u64,
            )?;
            check_range(
                "votes.lost_keys",
                voting.lost_keys as u64,
                0,
                voting.applicants as u64,
            )?;
            check_range("votes.removals", voting.removals as u64, 0, 10_000)?;
        }
        if let Some(activity_windows) = self.activity_windows {
            check_range(
                "sittings.count",
                u64::from(activity_windows.count),
                1,
                10_000,
            )?;
            check_range("sittings.seconds", activity_windows.seconds, 1, 24 * 3600)?;
        }
        let faults = &self.faults;
        for (name, count) in [
            ("crashes", faults.crashes),
            ("partitions", faults.partitions),
            ("blocks", faults.blocks),
            ("pauses", faults.pauses),
            ("clock_jumps", faults.clock_jumps),
            ("drifts", faults.drifts),
            ("rolling_restarts", faults.rolling_restarts),
            ("one_way", faults.one_way_partitions),
            ("breaks", faults.link_breaks),
            ("wrong_dates", faults.clock_offsets),
            ("wrong_clocks", faults.temporary_clock_offsets),
            ("holidays", faults.long_outages),
            ("full_disks", faults.full_disks),
            ("old_copies", faults.backup_restores),
            ("lost_disks", faults.lost_disks),
            ("moves", faults.address_changes),
        ] {
            check_range(&format!("faults.{name}"), u64::from(count), 0, 10_000)?;
        }
        check_range(
            "faults.deaths",
            u64::from(faults.permanent_crashes),
            0,
            self.bots.saturating_sub(1) as u64,
        )?;
        if let Some(rate) = self.link_message_rate {
            check_range("posts_budget", u64::from(rate), 1, 1_000_000)?;
        }
        if self.invariants.is_empty() {
            return Err(invalid(
                "checks",
                "empty",
                "name at least one check, or nothing is looked at".to_string(),
            ));
        }
        for (index, adversary) in self.adversaries.iter().enumerate() {
            check_bot(&format!("liars[{index}].bot"), adversary.bot)?;
            if adversary.bot >= self.founders() {
                return Err(invalid(
                    &format!("liars[{index}].bot"),
                    adversary.bot,
                    "liars are founders".to_string(),
                ));
            }
            let key = |name: &str| format!("liars[{index}].lie.{name}");
            match adversary.attack {
                Attack::Flooder { posts_per_second } => {
                    check_range(
                        &key("flooder.posts_per_second"),
                        u64::from(posts_per_second),
                        1,
                        10_000,
                    )?;
                }
                Attack::SelectiveForwarder { drops_one_in } => {
                    check_range(
                        &key("selective_forwarder.drops_one_in"),
                        u64::from(drops_one_in),
                        1,
                        u64::from(u32::MAX),
                    )?;
                }
                Attack::ClockOffset { days } => {
                    check_range(
                        &key("wrong_date.days"),
                        days.unsigned_abs().into(),
                        0,
                        10_000,
                    )?;
                }
                Attack::DuplicateIdentity { of } => {
                    check_bot(&key("second_life.of"), of)?;
                    if self.attack_of(of).is_some() {
                        let reason = "the first life is honest".to_string();
                        return Err(invalid(&key("second_life.of"), of, reason));
                    }
                }
                Attack::Sybil { links } => {
                    check_range(&key("sybil.links"), links.into(), 1, 1_000)?
                }
                _ => {}
            }
            if self.adversaries[..index]
                .iter()
                .any(|other| other.bot == adversary.bot)
            {
                let reason = "a bot tells one lie".to_string();
                return Err(invalid(
                    &format!("liars[{index}].bot"),
                    adversary.bot,
                    reason,
                ));
            }
        }
        if self.adversaries.len() == self.bots {
            return Err(invalid(
                "liars",
                self.bots,
                "at least one bot is honest, or nothing can be checked".to_string(),
            ));
        }
        self.validate_schedule(&self.schedule)
    }

    /// Checks that all steps of `schedule` are valid for this scenario.
    pub fn validate_schedule(&self, schedule: &Schedule) -> Result<(), ScenarioError> {
        for (index, step) in schedule.steps.iter().enumerate() {
            let key = |name: &str| format!("schedule[{index}].{name}");
            if step.at_ms > Self::MAX_SECONDS * 1000 {
                return Err(invalid(
                    &key("at_ms"),
                    step.at_ms,
                    format!("allowed is 0 to {}", Self::MAX_SECONDS * 1000),
                ));
            }
            if let Some(bot) = step.step.bots().into_iter().find(|bot| *bot >= self.bots) {
                let reason = format!("allowed is 0 to {}", self.bots.saturating_sub(1));
                return Err(invalid(&key("do.bot"), bot, reason));
            }
            let check_magnitude = |name: &str, value: i64, max: i64| {
                let reason = format!("allowed is {} to {max}", if value < 0 { -max } else { 0 });
                if value.unsigned_abs() <= max.unsigned_abs() {
                    Ok(())
                } else {
                    Err(invalid(&key(name), value, reason))
                }
            };
            let max_ms = (Self::MAX_SECONDS * 1000).cast_signed();
            let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
            match &step.step {
                ScheduleStep::JumpClock { ms, .. } => {
                    check_magnitude("do.jump_clock.ms", *ms, max_ms)?
                }
                // A dead clock battery can set the clock back by decades.
                ScheduleStep::SetClockOffset { ms, .. } => {
                    check_magnitude("do.misdate.ms", *ms, 50 * max_ms)?
                }
                ScheduleStep::BreakLinks { percent } => {
                    check_magnitude("do.break.percent", i64::from(*percent), 100)?
                }
                ScheduleStep::SetDrift { ppm, .. } => {
                    check_magnitude("do.drift.ppm", i64::from(*ppm), 900_000)?
                }
                ScheduleStep::Pause { ms, .. } => {
                    check_magnitude("do.pause.ms", signed(*ms), max_ms)?
                }
                ScheduleStep::FillDisk { ms, .. } => {
                    check_magnitude("do.fill.ms", signed(*ms), max_ms)?
                }
                ScheduleStep::Put { bytes, .. } => check_magnitude(
                    "do.put.bytes",
                    signed(*bytes as u64),
                    crate::protocol::data::MAX_VALUE_LEN as i64,
                )?,
                ScheduleStep::SetDiskLatency { ms } => {
                    check_magnitude("do.disk.ms", signed(*ms), 60_000)?
                }
                ScheduleStep::Block { from, to } if from == to => {
                    return Err(invalid(
                        &key("do.block.to"),
                        to,
                        "a bot has no line to itself".to_string(),
                    ));
                }
                ScheduleStep::Partition { partitions } => {
                    let mut seen = alloc::collections::BTreeSet::new();
                    if let Some(duplicate) =
                        partitions.iter().flatten().find(|bot| !seen.insert(**bot))
                    {
                        return Err(invalid(
                            &key("do.partition"),
                            duplicate,
                            "a bot is in one partition".to_string(),
                        ));
                    }
                }
                ScheduleStep::SetLatency { latency } => {
                    validate_latency(&key("do.latency.line"), *latency)?
                }
                ScheduleStep::Publish { bytes, .. }
                    if *bytes > crate::protocol::broadcast::MAX_POST_BODY =>
                {
                    let reason = format!(
                        "allowed is 0 to {}",
                        crate::protocol::broadcast::MAX_POST_BODY
                    );
                    return Err(invalid(&key("do.publish.bytes"), bytes, reason));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Generates the schedule for `seed`: the fixed steps, plus the random workload and faults.
    ///
    /// The scenario must be [valid](Self::validate).
    #[must_use]
    pub fn generate_schedule(&self, seed: u64) -> Schedule {
        let mut seed_bytes = [0x5c; 32];
        seed_bytes[..8].copy_from_slice(&seed.to_be_bytes());
        let rng = &mut Random::derive(&seed_bytes, "scenario");
        let (mut schedule, duration_ms) = (self.schedule.clone(), self.seconds * 1000);
        let times = StepTimes::new(duration_ms, self.activity_windows, rng);
        schedule.add_faults(&self.faults, self.bots, &times, rng);
        let honest: Vec<usize> = (0..self.bots)
            .filter(|bot| self.attack_of(*bot).is_none())
            .collect();
        if let (Some(posts), false) = (self.posts, honest.is_empty()) {
            for _ in 0..posts.count {
                let bot = honest[usize::try_from(rng.below(honest.len() as u64)).unwrap_or(0)];
                schedule.push(
                    times.sample(rng),
                    ScheduleStep::Publish {
                        bot,
                        bytes: posts.bytes,
                    },
                );
            }
        }
        if let Some(writes) = self.writes {
            // Spare adversaries from faults: a crash would erase the entries that they replay.
            schedule
                .steps
                .retain(|step| step.step.bots().iter().all(|bot| honest.contains(bot)));
            for _ in 0..writes.count {
                let bot = honest[usize::try_from(rng.below(honest.len() as u64)).unwrap_or(0)];
                let number = u32::try_from(rng.below(writes.keys.into())).unwrap_or(0);
                let key = if rng.below(2) == 0 {
                    DataKey::PerAuthor(number)
                } else {
                    DataKey::Shared(number)
                };
                let bytes = usize::try_from(rng.below(writes.bytes as u64 + 1)).unwrap_or(0);
                let act = if rng.below(3) == 0 {
                    ScheduleStep::Delete { bot, key }
                } else {
                    ScheduleStep::Put { bot, key, bytes }
                };
                schedule.push(times.sample(rng), act);
            }
        }
        if let (Some(chat), false) = (&self.chat, honest.is_empty()) {
            for _ in 0..chat.count {
                let [bot, text] = [honest.len(), chat.texts.len()]
                    .map(|of| usize::try_from(rng.below(of as u64)).unwrap_or(0));
                schedule.push(
                    times.sample(rng),
                    ScheduleStep::SendText {
                        bot: honest[bot],
                        text: chat.texts[text].clone(),
                    },
                );
            }
        }
        // An equivocator attacks only when it publishes.
        for adversary in self
            .adversaries
            .iter()
            .filter(|adversary| adversary.attack == Attack::Equivocator)
        {
            for _ in 0..self.posts.map_or(0, |posts| posts.count.div_ceil(4)) {
                schedule.push(
                    rng.below(duration_ms),
                    ScheduleStep::Publish {
                        bot: adversary.bot,
                        bytes: 16,
                    },
                );
            }
        }
        if let Some(voting) = self.voting {
            let founders: Vec<usize> = honest
                .iter()
                .copied()
                .filter(|bot| *bot < self.founders())
                .collect();
            let voting = if self.adversaries.is_empty() {
                voting
            } else {
                VotingConfig {
                    lost_keys: 0,
                    ..voting
                }
            };
            schedule.add_membership_changes(
                &voting,
                &founders,
                self.founders()..self.bots,
                &times,
                rng,
            );
        }
        if self.activity_windows.is_some() {
            // Bots in a long outage are restarted by the settling phase instead.
            schedule.steps.retain(|step| step.at_ms < duration_ms);
        }
        schedule.sort();
        schedule
    }

    /// Returns the number of bots that are members from the start.
    pub(super) fn founders(&self) -> usize {
        self.bots
            - self
                .voting
                .map_or(0, |voting| voting.applicants.min(self.bots))
    }

    pub(super) fn attack_of(&self, bot: usize) -> Option<Attack> {
        self.adversaries
            .iter()
            .find(|adversary| adversary.bot == bot)
            .map(|adversary| adversary.attack)
    }
}

fn invalid(key: &str, value: impl ToString, reason: String) -> ScenarioError {
    ScenarioError {
        key: key.to_string(),
        value: value.to_string(),
        reason,
    }
}

fn validate_latency(key: &str, latency: Latency) -> Result<(), ScenarioError> {
    const MAX_MS: u64 = 600_000;
    let (values, ordered) = match latency {
        Latency::Fixed { ms } => ([ms, 0], true),
        Latency::Uniform { min_ms, max_ms } => ([min_ms, max_ms], min_ms <= max_ms),
        Latency::LongTail {
            ms,
            rare_ms,
            one_in,
        } => ([ms, rare_ms], one_in > 0),
    };
    if let Some(ms) = values.into_iter().find(|ms| *ms > MAX_MS) {
        return Err(invalid(
            key,
            format!("{ms} ms"),
            format!("allowed is at most {MAX_MS} ms"),
        ));
    }
    if !ordered {
        let reason = "min_ms is at most max_ms, and one_in at least 1".to_string();
        return Err(invalid(key, format!("{latency:?}"), reason));
    }
    Ok(())
}
