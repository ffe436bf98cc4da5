//! A scenario: a community, what goes wrong in it, and what must hold all the same; plain data, for a file or a test.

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

/// Who dials whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum SimTopology {
    /// A tree whose bots have so many children.
    Tree {
        /// How many.
        children: usize,
    },
    /// Everybody dials the first.
    Star,
    /// Each dials the one before.
    Chain,
    /// A chain whose ends are linked.
    Ring,
    /// Nobody is told whom to dial: each bot knows one other at its start, announces itself, and finds its place in a tree.
    Hub,
    /// The same, in a graph without a middle.
    PeerToPeer,
}

impl SimTopology {
    /// Whom the bot at this place dials.
    pub(super) fn dial_target(self, index: usize, bots: usize) -> Option<usize> {
        match self {
            Self::Tree { children } => (index > 0).then(|| (index - 1) / children.max(1)),
            Self::Star => (index > 0).then_some(0),
            Self::Chain => index.checked_sub(1),
            Self::Ring => (bots > 1).then(|| (index + bots - 1) % bots),
            Self::Hub | Self::PeerToPeer => None,
        }
    }

    /// What bots make by themselves, where they do.
    pub(super) fn overlay_topology(self) -> Option<Topology> {
        match self {
            Self::Hub => Some(Topology::Hub),
            Self::PeerToPeer => Some(Topology::PeerToPeer),
            _ => None,
        }
    }
}

/// Posts at random times, of random honest bots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PostWorkload {
    /// How many in all.
    pub count: u32,
    /// Size of each body.
    pub bytes: usize,
}

/// Values that random honest bots put, change and delete, at random times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WriteWorkload {
    /// How many in all; every third one deletes.
    pub count: u32,
    /// How many keys each has of its own, and how many all share.
    pub keys: u32,
    /// Longest value.
    pub bytes: usize,
}

/// What people write to the bots' programs, at random times, each to a random honest bot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChatWorkload {
    /// How many texts in all.
    pub count: u32,
    /// The texts, of which each time one is drawn.
    pub texts: Vec<String>,
}

/// A hostile member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdversarySpec {
    /// Its place.
    pub bot: usize,
    /// What it does.
    pub attack: Attack,
}

/// A defect that is put into the simulator on purpose, to see whether it is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum InjectedBug {
    /// Hosts say that a record is durable before it is.
    AckBeforeDurable,
    /// A machine panics at the third step.
    Panic,
}

/// What is simulated, for how long, and what must hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// What it is about, for people.
    #[serde(default)]
    pub description: String,
    /// How many bots, liars included.
    pub bots: usize,
    /// Who dials whom.
    pub topology: SimTopology,
    /// What all lines are like.
    #[serde(default)]
    pub path: PathConfig,
    /// Milliseconds until a write is durable.
    #[serde(default = "default_disk_ms")]
    pub disk_ms: u64,
    /// For how long things happen; steps of the schedule may come later.
    pub seconds: u64,
    /// For how long nothing goes wrong any more before the checks are made.
    #[serde(default = "default_settle_seconds")]
    pub settle_seconds: u64,
    /// Posts at random times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub posts: Option<PostWorkload>,
    /// How many posts a second a bot takes from a link; what a node takes by itself when it is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_message_rate: Option<u32>,
    /// Shared data; without it bots share none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<WriteWorkload>,
    /// What the bots' programs share, as in [`Config::data`](crate::Config::data).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Namespaces>,
    /// What people write to the bots' programs, where [there are any](super::Network::set_app).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chat: Option<ChatWorkload>,
    /// Members by vote, who find their neighbours themselves; without it all are members all the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voting: Option<VotingConfig>,
    /// When everything happens that does so at random times; at any time when it is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity_windows: Option<ActivityWindows>,
    /// Faults at random times.
    #[serde(default)]
    pub faults: Faults,
    /// What happens in every run.
    #[serde(default)]
    pub schedule: Schedule,
    /// Hostile members.
    #[serde(default)]
    pub adversaries: Vec<AdversarySpec>,
    /// What must hold.
    pub invariants: Vec<Invariant>,
    /// Real signatures and ciphers, in place of [`InsecureCrypto`](super::InsecureCrypto).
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

/// Why a scenario cannot be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}` is {value}: {reason}")]
#[non_exhaustive]
pub struct ScenarioError {
    /// What is wrong, as it is named in the file.
    pub key: String,
    /// What it says.
    pub value: String,
    /// What may stand there.
    pub reason: String,
}

impl Scenario {
    /// Most bots of a scenario; a million of idle ones fit 16 GiB.
    pub const MAX_BOTS: usize = 1_000_000;
    /// Longest time, in seconds: a year.
    pub const MAX_SECONDS: u64 = 366 * 24 * 3600;

    /// An honest tree of so many bots in which nothing goes wrong; everything can be changed.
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

    /// A year of so many founders, ordinary owners who post, vote, and share what they know: laptops sleep and crash, disks fill up, die and
    /// come back from old copies, clocks are wrong for days, addresses change, keys get lost, newcomers come, and people go on holiday.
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

    /// The same, and the last founder lies about what all share. Nobody votes there: of three or four voters, one that is silent for ever is as
    /// many as they bear, and others lose their disks.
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

    /// Checks that every value makes sense.
    ///
    /// # Errors
    /// [`ScenarioError`], with the key, the value and what is allowed.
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

    /// Checks a schedule that is to be run in place of this scenario's own.
    ///
    /// # Errors
    /// [`ScenarioError`], as from [`Scenario::validate`].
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
                // An empty battery sets a clock back to the year of its machine.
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

    /// Everything that happens in the run of this seed: the fixed steps, posts and faults.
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
            // A liar would forget what it brings again.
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
        // An equivocator lies by publishing.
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
            // Who is still on holiday comes back when everything has to settle.
            schedule.steps.retain(|step| step.at_ms < duration_ms);
        }
        schedule.sort();
        schedule
    }

    /// How many bots are there from the start.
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
