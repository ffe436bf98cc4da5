//! Declarative simulation scenarios: a community of bots, a workload, the faults to inject and the
//! invariants to check.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::adversary::Attack;
use super::data_model::DataKey;
use super::invariants::Invariant;
use super::path::{Latency, PathConfig};
use super::random_index;
use super::schedule::{ActivityWindows, Faults, Schedule, ScheduleStep, StepTimes};
use super::voting_model::VotingConfig;
use crate::crypto::Random;
use crate::protocol::data::Quota;
use crate::protocol::overlay::Topology;

/// How the bots of a [`Scenario`] are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum SimTopology {
    /// A static tree in which each bot dials its parent.
    Tree {
        /// Number of children per bot in the simulated tree topology, from 1 to 32.
        children: usize,
    },
    /// A star topology in which every bot dials bot 0. Limited to 33 bots.
    Star,
    /// A line topology in which every bot dials the bot with the previous index.
    Chain,
    /// A ring topology in which every bot dials the bot with the previous index, and bot 0 dials
    /// the last bot.
    Ring,
    /// A self-organising tree topology (the overlay's hub mode). Each bot starts with the address
    /// of one peer, and the bots form a spanning tree themselves.
    Hub,
    /// A self-organising mesh topology (the overlay's p2p mode). Each bot starts with the address
    /// of one peer, and the bots choose their neighbours themselves.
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

/// A simulated workload of broadcast posts, which random honest bots publish at random times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PostWorkload {
    /// Total number of posts to publish in one simulation run.
    pub count: u32,
    /// Size of each post body in bytes.
    pub bytes: usize,
}

impl PostWorkload {
    /// Creates a workload of `count` posts of `bytes` bytes each.
    #[must_use]
    pub const fn new(count: u32, bytes: usize) -> Self {
        Self { count, bytes }
    }
}

/// A simulated workload of puts and deletes in the replicated store, which random honest bots
/// perform at random times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WriteWorkload {
    /// Total number of writes to the replicated store in one simulation run. On average, one in
    /// three is a delete.
    pub count: u32,
    /// Number of distinct keys that the simulated workload uses in each of its two namespaces: one
    /// where each bot has its own values, and one that all bots share.
    pub keys: u32,
    /// Maximum size of a value in bytes.
    pub bytes: usize,
}

impl WriteWorkload {
    /// Creates a workload of `count` writes to `keys` keys, with values of up to `bytes` bytes.
    #[must_use]
    pub const fn new(count: u32, keys: u32, bytes: usize) -> Self {
        Self { count, keys, bytes }
    }
}

/// Specifies that one bot of a simulation [`Scenario`] is Byzantine, and which attack it carries
/// out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AdversarySpec {
    /// Index of the bot that becomes Byzantine.
    pub bot: usize,
    /// The attack that the bot carries out.
    pub attack: Attack,
}

impl AdversarySpec {
    /// Makes the bot with index `bot` carry out `attack`.
    #[must_use]
    pub const fn new(bot: usize, attack: Attack) -> Self {
        Self { bot, attack }
    }
}

/// A deliberate bug in the simulated hosts, used to test that the invariants detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum InjectedBug {
    /// Injected bug: the simulated hosts acknowledge a disk write before it is durable.
    AckBeforeDurable,
    /// Injected bug: the simulator panics at the third step of the schedule.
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
#[non_exhaustive]
pub struct Scenario {
    /// A free-form description of the scenario.
    #[serde(default)]
    pub description: String,
    /// Total number of simulated bots, including Byzantine ones and those that join later.
    pub bots: usize,
    /// How the bots are connected.
    pub topology: SimTopology,
    /// The latency and bandwidth of the simulated network between any two bots.
    #[serde(default)]
    pub path: PathConfig,
    /// Time for a write to become durable, in milliseconds. Defaults to 1.
    #[serde(default = "default_disk_ms")]
    pub disk_ms: u64,
    /// Length in seconds of the simulation phase in which random operations and faults are started.
    /// Follow-up steps, such as the restart after a crash, may come later.
    pub seconds: u64,
    /// Length in seconds of the fault-free period before the invariants are checked. Defaults to
    /// 900.
    #[serde(default = "default_settle_seconds")]
    pub settle_seconds: u64,
    /// The workload of posts that random bots publish at random times, or `None` for no posts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub posts: Option<PostWorkload>,
    /// Messages per second that a bot accepts on each link, or `None` for the node's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_message_rate: Option<u32>,
    /// A workload of random puts and deletes in two built-in namespaces of the replicated store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<WriteWorkload>,
    /// Enables the replicated store with this quota. With
    /// `writes`, the store is always enabled, and the quota defaults to [`Quota::default`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Quota>,
    /// Makes the simulated members vote on admissions and removals, which requires an overlay
    /// topology. If `None`, the member list is fixed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voting: Option<VotingConfig>,
    /// Confines the random workload and faults to short time windows. If `None`, they can happen at
    /// any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity_windows: Option<ActivityWindows>,
    /// Faults to inject at random times.
    #[serde(default)]
    pub faults: Faults,
    /// Operations and faults at fixed times, which every run applies in addition to the random
    /// ones.
    #[serde(default)]
    pub schedule: Schedule,
    /// The bots of the scenario that are Byzantine, each with its attack.
    #[serde(default)]
    pub adversaries: Vec<AdversarySpec>,
    /// The invariants to check at the end of each simulation run. Must not be empty.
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

impl Scenario {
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
            posts: Some(PostWorkload::new(20, 100)),
            link_message_rate: None,
            writes: None,
            data: None,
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
    /// from backup, wrong clocks, address changes, lost keys and outages of weeks or months.
    /// Members that lose their keys leave for good in the middle of a write. For every ten
    /// founders, rounded up, two applicants join.
    #[must_use]
    pub fn soak(founders: usize) -> Self {
        let per_founder = u32::try_from(founders).unwrap_or(u32::MAX);
        let tenth = founders.div_ceil(10);
        Self {
            description: "One year of crashes, disk failures and membership changes.".into(),
            topology: SimTopology::Hub,
            path: PathConfig::new(Latency::Uniform {
                min_ms: 10,
                max_ms: 100,
            }),
            seconds: 365 * 24 * 3600,
            settle_seconds: 2 * 3600,
            posts: Some(PostWorkload::new(20 * per_founder, 100)),
            writes: Some(WriteWorkload::new(30 * per_founder, 4, 3_000)),
            voting: Some(VotingConfig {
                applicants: 2 * tenth,
                lost_keys: tenth,
                removals: tenth,
                ..VotingConfig::default()
            }),
            activity_windows: Some(ActivityWindows {
                count: 60,
                seconds: 600,
            }),
            faults: Faults {
                crashes: 4 * per_founder,
                partitions: 4,
                pauses: per_founder,
                rolling_restarts: 2,
                link_breaks: 4,
                temporary_clock_offsets: per_founder,
                long_outages: per_founder,
                long_absences: per_founder.div_ceil(5),
                recent_backup_restores: per_founder.div_ceil(2),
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
                Invariant::LedgersAgree,
                Invariant::LedgerProgress,
                Invariant::Revocation,
                Invariant::AtMostOnce,
                Invariant::FifoOrder,
                Invariant::Authentic,
                Invariant::Recovers,
            ]
            .into(),
            ..Self::new(founders + 2 * tenth)
        }
    }

    /// Makes the scenario's last founding member Byzantine, with the attack
    /// [`Attack::DataReplayer`]. Membership becomes fixed: there is no voting, and no bot joins
    /// later.
    ///
    /// Voting is removed because the adversary never votes. In a small community that exhausts the
    /// fault tolerance, so one lost disk would stop the ledger.
    #[must_use]
    #[doc(hidden)]
    pub fn with_byzantine_member(mut self) -> Self {
        self.bots = self.founders();
        self.voting = None;
        // Without votes no key is lost, so let one author leave for good in this way.
        self.faults.permanent_crashes = u32::from(self.bots > 3);
        self.invariants
            .retain(|invariant| !Invariant::VOTING.contains(invariant));
        self.adversaries
            .push(AdversarySpec::new(self.bots - 1, Attack::DataReplayer));
        self
    }

    /// Generates the list of timed operations and faults for one simulation run: the scenario's
    /// fixed steps, plus random ones derived from `seed`.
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
        if let Some(posts) = self.posts
            && !honest.is_empty()
        {
            for _ in 0..posts.count {
                let bot = honest[random_index(rng, honest.len())];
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
                let bot = honest[random_index(rng, honest.len())];
                let number = u32::try_from(rng.below(writes.keys.into())).unwrap_or(0);
                let key = if rng.below(2) == 0 {
                    DataKey::PerAuthor(number)
                } else {
                    DataKey::Shared(number)
                };
                let bytes = random_index(rng, writes.bytes + 1);
                let step = if rng.below(3) == 0 {
                    ScheduleStep::Delete { bot, key }
                } else {
                    ScheduleStep::Put { bot, key, bytes }
                };
                schedule.push(times.sample(rng), step);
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
        if let Some(writes) = self.writes {
            schedule.add_final_writes(writes.bytes, rng);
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
        let applicants = self.voting.map_or(0, |voting| voting.applicants);
        self.bots.saturating_sub(applicants)
    }

    pub(super) fn attack_of(&self, bot: usize) -> Option<Attack> {
        self.adversaries
            .iter()
            .find(|adversary| adversary.bot == bot)
            .map(|adversary| adversary.attack)
    }
}
