//! Timed lists of operations and faults for simulation runs: their random generation, and the
//! minimisation of a list that makes a run fail.

use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use super::data_model::DataKey;
use super::host::FaultPoint;
use super::path::Latency;
use super::random_index;
use super::voting_model::VotingConfig;
use crate::crypto::Random;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// An operation or fault that a [`Schedule`] applies to the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum ScheduleStep {
    /// Makes a simulated bot publish a post. Skipped if the bot is down, suspended or blocked by
    /// backpressure.
    Publish {
        /// Index of the simulated bot that publishes the post.
        bot: usize,
        /// Size of the post body in bytes.
        bytes: usize,
    },
    /// Crashes a bot.
    Crash {
        /// Index of the simulated bot to crash.
        bot: usize,
        /// When the injected crash happens, relative to the bot's next disk write.
        point: FaultPoint,
    },
    /// Restarts a simulated bot from its stored state and redials its peers. If the bot is still
    /// running because an injected crash has not triggered yet, this only cancels that crash.
    Restart {
        /// Index of the simulated bot to restart.
        bot: usize,
    },
    /// Shuts a bot down gracefully.
    Stop {
        /// Index of the simulated bot to shut down.
        bot: usize,
    },
    /// Partitions the simulated network into the given groups of bots. All unlisted bots form one
    /// more group.
    Partition {
        /// The indices of the bots in each partition.
        partitions: Vec<Vec<usize>>,
    },
    /// Blocks network traffic in one direction between two bots.
    Block {
        /// Index of the bot whose outgoing traffic is blocked.
        from: usize,
        /// Index of the bot that no longer receives the blocked traffic.
        to: usize,
    },
    /// Removes all network partitions and one-way traffic blocks.
    Heal,
    /// Suspends a bot's simulated host for a while, like a sleeping laptop.
    Pause {
        /// Index of the simulated bot to suspend.
        bot: usize,
        /// How long the simulated host stays suspended, in milliseconds.
        ms: u64,
    },
    /// Makes the monotonic clock of a simulated host jump forwards or backwards.
    JumpClock {
        /// Index of the simulated bot whose clock jumps.
        bot: usize,
        /// Size of the clock jump in milliseconds. Negative values go backwards.
        ms: i64,
    },
    /// Sets the drift of a host's monotonic clock.
    SetDrift {
        /// Index of the simulated bot whose clock drifts.
        bot: usize,
        /// The clock's drift in parts per million. A positive value makes it run fast.
        ppm: i32,
    },
    /// Sets the network latency between all bots.
    SetLatency {
        /// The new latency distribution.
        latency: Latency,
    },
    /// Sets the write latency of all disks.
    SetDiskLatency {
        /// Time for a write to become durable, in milliseconds.
        ms: u64,
    },
    /// Crashes a simulated bot permanently. If membership is decided by voting, the crash is
    /// skipped when the remaining voters would not form a quorum.
    Kill {
        /// Index of the simulated bot to crash permanently.
        bot: usize,
    },
    /// Blocks traffic to the listed bots from all other bots. The reverse direction stays open.
    BlockInbound {
        /// Indices of the simulated bots whose incoming traffic is blocked.
        bots: Vec<usize>,
    },
    /// Resets a random selection of the open simulated connections, losing the bytes in flight.
    BreakLinks {
        /// Probability that each open stream is reset, in percent.
        percent: u32,
    },
    /// Sets a simulated host's wall clock to a wrong time. The host's monotonic clock and timers
    /// are unaffected.
    SetClockOffset {
        /// Index of the simulated bot whose wall clock is changed.
        bot: usize,
        /// Offset of the wall clock from the correct time in milliseconds. 0 corrects the clock.
        ms: i64,
    },
    /// Makes a bot write a unique value to the replicated store. Skipped unless the scenario has a
    /// `writes` workload and the bot is a running member.
    Put {
        /// Index of the simulated bot that writes the value.
        bot: usize,
        /// The key to write in the replicated store.
        key: DataKey,
        /// Size in bytes of the value to write to the replicated store. Values over 1 KiB are
        /// stored and transferred separately, as blobs.
        bytes: usize,
    },
    /// Makes a bot delete a value from the replicated store, if it exists. Skipped under the same
    /// conditions as [`Put`](Self::Put).
    Delete {
        /// Index of the simulated bot that deletes the value.
        bot: usize,
        /// The key to delete from the replicated store.
        key: DataKey,
    },
    /// Simulates a full disk, so that none of a bot's writes becomes durable for a while.
    FillDisk {
        /// Index of the simulated bot whose disk is full.
        bot: usize,
        /// How long the simulated disk stays full, in milliseconds.
        ms: u64,
    },
    /// Takes a backup of a bot's stored state.
    BackUpDisk {
        /// Index of the simulated bot whose disk is backed up.
        bot: usize,
    },
    /// Crashes a bot and replaces its stored state with the latest [backup](Self::BackUpDisk).
    ReplaceDisk {
        /// Index of the simulated bot whose disk is replaced.
        bot: usize,
        /// If `true`, the simulated bot loses its backup as well as its disk, and is left with no
        /// stored state.
        backup_lost: bool,
    },
    /// Restarts a bot at a new address. Dials to its previous address fail.
    ChangeAddress {
        /// Index of the simulated bot that moves to a new address.
        bot: usize,
    },
    /// Makes the simulated owners of the other bots propose and vote for a member's removal.
    /// Requires a scenario with membership voting, and is skipped if the remaining voters would not
    /// form a quorum.
    Remove {
        /// Index of the simulated bot to vote out of the community.
        bot: usize,
    },
    /// Makes a simulated member invite a new or previously removed bot to the community. Requires a
    /// scenario with membership voting.
    Invite {
        /// Index of the simulated bot to invite to the community.
        bot: usize,
    },
}

impl ScheduleStep {
    /// Returns the indices of all bots that this step refers to.
    pub(super) fn bots(&self) -> Vec<usize> {
        match self {
            Self::Publish { bot, .. }
            | Self::Crash { bot, .. }
            | Self::Restart { bot }
            | Self::Stop { bot }
            | Self::Pause { bot, .. }
            | Self::JumpClock { bot, .. }
            | Self::SetDrift { bot, .. }
            | Self::Kill { bot }
            | Self::SetClockOffset { bot, .. }
            | Self::Put { bot, .. }
            | Self::Delete { bot, .. }
            | Self::FillDisk { bot, .. }
            | Self::BackUpDisk { bot }
            | Self::ReplaceDisk { bot, .. }
            | Self::ChangeAddress { bot }
            | Self::Remove { bot }
            | Self::Invite { bot } => [*bot].into(),
            Self::BlockInbound { bots } => bots.clone(),
            Self::Block { from, to } => [*from, *to].into(),
            Self::Partition { partitions } => partitions.iter().flatten().copied().collect(),
            Self::Heal
            | Self::SetLatency { .. }
            | Self::SetDiskLatency { .. }
            | Self::BreakLinks { .. } => Vec::new(),
        }
    }
}

/// A [`ScheduleStep`] and the time at which it is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimedStep {
    /// When the operation or fault is applied, in milliseconds after the end of the simulation's
    /// warm-up phase.
    pub at_ms: u64,
    /// The operation or fault to apply to the simulated network.
    #[serde(rename = "do")]
    pub step: ScheduleStep,
}

/// The number of faults of each kind to inject at random times. All default to 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Faults {
    /// Number of crashes at a random [`FaultPoint`], each followed by a restart within 30 seconds.
    pub crashes: u32,
    /// Number of splits of the network into two partitions, for up to a minute.
    pub partitions: u32,
    /// Number of times that traffic between two bots is blocked in one direction, for up to a
    /// minute.
    pub blocks: u32,
    /// Number of times per simulation run that a host is suspended, for up to two minutes each.
    pub pauses: u32,
    /// Number of times that a host's monotonic clock jumps, by up to an hour forwards or five
    /// minutes backwards.
    ///
    /// A node's timers stall until a clock that stepped back has caught up, so allow enough
    /// settling time.
    pub clock_jumps: u32,
    /// Number of changes of a host's clock rate, by up to ±10 %.
    pub drifts: u32,
    /// Number of simulated bots that all crash at one random instant and never restart.
    pub permanent_crashes: u32,
    /// Number of rolling restarts of all bots, five seconds apart.
    pub rolling_restarts: u32,
    /// Number of asymmetric partitions in which a random half of the bots receives nothing from the
    /// rest, for up to a minute.
    pub one_way_partitions: u32,
    /// Number of times that a random 15% of all open connections are reset.
    pub link_breaks: u32,
    /// Number of times that a simulated host's wall clock is permanently set wrong. Each error is
    /// at most ±11 hours, so any two hosts differ by less than a day.
    pub clock_offsets: u32,
    /// Number of times that a simulated host's wall clock is set wrong by minutes, hours or years,
    /// and corrected within three days.
    pub temporary_clock_offsets: u32,
    /// Number of times per simulation run that a bot is shut down for one to five weeks.
    pub long_outages: u32,
    /// Number of times that a bot writes a key while it is cut off, and is then offline for two to
    /// six months. Meanwhile another bot overwrites and deletes that key.
    pub long_absences: u32,
    /// Number of times that a bot is restored from a backup that is at most a minute old, after it
    /// has received a post and written a key.
    pub recent_backup_restores: u32,
    /// Number of times that a bot's disk is full, for up to an hour.
    pub full_disks: u32,
    /// Number of disk failures followed by a restore from a backup of random age.
    pub backup_restores: u32,
    /// Number of times per simulation run that a bot loses its disk and has no backup.
    pub lost_disks: u32,
    /// Number of times per simulation run that a bot moves to a new network address.
    pub address_changes: u32,
}

/// The distribution from which the times of a scenario's random operations and faults are drawn.
pub(super) struct StepTimes {
    duration_ms: u64,
    /// The sorted start times of the periods within which a simulation's random operations and
    /// faults must happen. Empty if they can happen at any time.
    window_starts: Vec<u64>,
    window_ms: u64,
}

impl StepTimes {
    pub(super) fn new(
        duration_ms: u64,
        activity_windows: Option<ActivityWindows>,
        rng: &mut Random,
    ) -> Self {
        let ActivityWindows { count, seconds } =
            activity_windows.unwrap_or(ActivityWindows::new(0, 0));
        let mut window_starts: Vec<u64> = (0..count).map(|_| rng.below(duration_ms)).collect();
        window_starts.sort_unstable();
        Self {
            duration_ms,
            window_starts,
            window_ms: seconds * 1000,
        }
    }

    pub(super) fn sample(&self, rng: &mut Random) -> u64 {
        if self.window_starts.is_empty() {
            return rng.below(self.duration_ms);
        }
        let window = random_index(rng, self.window_starts.len());
        self.window_starts[window] + rng.below(self.window_ms)
    }

    /// Picks a time for a simulated operation or fault, within the first period of activity that
    /// starts at or after `at`. Returns `at` if there is no such period.
    fn sample_after(&self, at: u64, rng: &mut Random) -> u64 {
        let next = self
            .window_starts
            .get(self.window_starts.partition_point(|window| *window < at));
        next.map_or(at, |window| window + rng.below(self.window_ms))
    }
}

/// Confines a simulation's workload and faults to short periods of activity, between which all
/// hosts are suspended.
///
/// Suspended hosts generate no events, which makes it cheap to simulate months.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ActivityWindows {
    /// Number of periods of activity, which are placed at random times in the simulation run.
    pub count: u32,
    /// Length in seconds of each period of activity in the simulation. It is also how long the
    /// hosts keep running after an operation or fault before they are suspended.
    pub seconds: u64,
}

impl ActivityWindows {
    /// Creates a configuration that confines a simulation's workload and faults to `count` periods
    /// of `seconds` seconds each.
    #[must_use]
    pub const fn new(count: u32, seconds: u64) -> Self {
        Self { count, seconds }
    }
}

/// The operations and faults of one simulation run, in chronological order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Schedule {
    /// The steps of the schedule. Steps with equal times are applied in list order.
    pub steps: Vec<TimedStep>,
}

impl Schedule {
    /// Sorts the steps by time, preserving the order of simultaneous steps.
    pub fn sort(&mut self) {
        self.steps.sort_by_key(|step| step.at_ms);
    }

    pub(super) fn push(&mut self, at_ms: u64, step: ScheduleStep) {
        self.steps.push(TimedStep { at_ms, step });
    }

    /// Appends random faults for a network of `bots` bots.
    pub(super) fn add_faults(
        &mut self,
        faults: &Faults,
        bots: usize,
        times: &StepTimes,
        rng: &mut Random,
    ) {
        let random_bot = |rng: &mut Random| random_index(rng, bots);
        for _ in 0..faults.crashes {
            let (bot, at) = (random_bot(rng), times.sample(rng));
            let points = [
                FaultPoint::Now,
                FaultPoint::BeforePersist,
                FaultPoint::AfterPersist,
                FaultPoint::TornWrite,
            ];
            let point = points[random_index(rng, points.len())];
            self.push(at, ScheduleStep::Crash { bot, point });
            self.push(at + rng.below(30_000), ScheduleStep::Restart { bot });
        }
        for _ in 0..faults.partitions {
            let at = times.sample(rng);
            let partition = (0..bots).filter(|_| rng.below(2) == 0).collect();
            self.push(
                at,
                ScheduleStep::Partition {
                    partitions: [partition].into(),
                },
            );
            self.push(at + rng.below(60_000), ScheduleStep::Heal);
        }
        for _ in 0..faults.blocks {
            let (from, to, at) = (random_bot(rng), random_bot(rng), times.sample(rng));
            // A block needs two distinct bots.
            if bots > 1 {
                self.push(
                    at,
                    ScheduleStep::Block {
                        from,
                        to: if to == from { (to + 1) % bots } else { to },
                    },
                );
                self.push(at + rng.below(60_000), ScheduleStep::Heal);
            }
        }
        for _ in 0..faults.pauses {
            self.push(
                times.sample(rng),
                ScheduleStep::Pause {
                    bot: random_bot(rng),
                    ms: rng.below(120_000),
                },
            );
        }
        for _ in 0..faults.clock_jumps {
            let ms = i64::try_from(rng.below(3_900_000)).unwrap_or(0) - 300_000;
            self.push(
                times.sample(rng),
                ScheduleStep::JumpClock {
                    bot: random_bot(rng),
                    ms,
                },
            );
        }
        for _ in 0..faults.drifts {
            let ppm = i32::try_from(rng.below(200_000)).unwrap_or(0) - 100_000;
            self.push(
                times.sample(rng),
                ScheduleStep::SetDrift {
                    bot: random_bot(rng),
                    ppm,
                },
            );
        }
        if faults.permanent_crashes > 0 {
            let (mut alive, at) = ((0..bots).collect::<Vec<_>>(), times.sample(rng));
            for _ in 0..faults.permanent_crashes {
                let bot = alive.swap_remove(random_index(rng, alive.len()));
                self.push(at, ScheduleStep::Kill { bot });
            }
        }
        for _ in 0..faults.rolling_restarts {
            let mut at = times.sample(rng);
            for bot in 0..bots {
                self.push(at, ScheduleStep::Stop { bot });
                self.push(at + rng.below(5_000), ScheduleStep::Restart { bot });
                at += 5_000;
            }
        }
        for _ in 0..faults.one_way_partitions {
            let at = times.sample(rng);
            self.push(
                at,
                ScheduleStep::BlockInbound {
                    bots: (0..bots).filter(|_| rng.below(2) == 0).collect(),
                },
            );
            self.push(at + rng.below(60_000), ScheduleStep::Heal);
        }
        for _ in 0..faults.link_breaks {
            self.push(times.sample(rng), ScheduleStep::BreakLinks { percent: 15 });
        }
        for _ in 0..faults.clock_offsets {
            let ms = i64::try_from(rng.below(22 * 3_600_000)).unwrap_or(0) - 11 * 3_600_000;
            self.push(
                times.sample(rng),
                ScheduleStep::SetClockOffset {
                    bot: random_bot(rng),
                    ms,
                },
            );
        }
        for _ in 0..faults.temporary_clock_offsets {
            let (bot, at) = (random_bot(rng), times.sample(rng));
            let magnitudes = [HOUR_MS / 2, 14 * HOUR_MS, 20 * 365 * DAY_MS];
            let max = magnitudes[random_index(rng, magnitudes.len())];
            let ms = rng.below(max).cast_signed();
            // Offsets of years model a dead clock battery, which only sets a clock back.
            let is_behind = max > 14 * HOUR_MS || rng.below(2) == 0;
            self.push(
                at,
                ScheduleStep::SetClockOffset {
                    bot,
                    ms: if is_behind { -ms } else { ms },
                },
            );
            // The clock is corrected within minutes (by NTP) or days (by the owner).
            let within = if rng.below(2) == 0 {
                300_000
            } else {
                3 * DAY_MS
            };
            let corrected_at = at + rng.below(within);
            self.push(
                times.sample_after(corrected_at, rng),
                ScheduleStep::SetClockOffset { bot, ms: 0 },
            );
        }
        for _ in 0..faults.long_outages {
            let (bot, at) = (random_bot(rng), times.sample(rng));
            self.push(at, ScheduleStep::Stop { bot });
            let back_at = at + 7 * DAY_MS + rng.below(28 * DAY_MS);
            self.push(
                times.sample_after(back_at, rng),
                ScheduleStep::Restart { bot },
            );
        }
        for _ in 0..faults.full_disks {
            self.push(
                times.sample(rng),
                ScheduleStep::FillDisk {
                    bot: random_bot(rng),
                    ms: rng.below(3_600_000),
                },
            );
        }
        for backup_lost in (0..faults.backup_restores)
            .map(|_| false)
            .chain((0..faults.lost_disks).map(|_| true))
        {
            let (bot, one, other) = (random_bot(rng), times.sample(rng), times.sample(rng));
            let (backup_at, at) = (one.min(other), one.max(other));
            if !backup_lost {
                self.push(backup_at, ScheduleStep::BackUpDisk { bot });
            }
            self.push(at, ScheduleStep::ReplaceDisk { bot, backup_lost });
            self.push(at + rng.below(60_000), ScheduleStep::Restart { bot });
        }
        for _ in 0..faults.address_changes {
            self.push(
                times.sample(rng),
                ScheduleStep::ChangeAddress {
                    bot: random_bot(rng),
                },
            );
        }
        for _ in 0..faults.recent_backup_restores {
            self.add_recent_backup_restore(bots, times, rng);
        }
        // Absences come last, because they cancel the restarts that follow other faults.
        for _ in 0..faults.long_absences {
            self.add_long_absence(bots, times, rng);
        }
    }

    /// Appends one of [`Faults::recent_backup_restores`].
    fn add_recent_backup_restore(&mut self, bots: usize, times: &StepTimes, rng: &mut Random) {
        let (bot, at) = (random_index(rng, bots), times.sample(rng));
        let (key, bytes) = (DataKey::Shared(0), 100);
        self.push(at, ScheduleStep::BackUpDisk { bot });
        self.push(at + 100, ScheduleStep::Put { bot, key, bytes });
        let author = (bot + 1) % bots;
        self.push(at + 100, ScheduleStep::Publish { bot: author, bytes });
        let failed_at = at + 1_000 + rng.below(59_000);
        self.push(
            failed_at,
            ScheduleStep::ReplaceDisk {
                bot,
                backup_lost: false,
            },
        );
        self.push(
            failed_at + 3_000 + rng.below(10_000),
            ScheduleStep::Restart { bot },
        );
    }

    /// Appends one of [`Faults::long_absences`], and removes the restarts that would end it early.
    fn add_long_absence(&mut self, bots: usize, times: &StepTimes, rng: &mut Random) {
        let (bot, at) = (random_index(rng, bots), times.sample(rng));
        let back_at = times.sample_after(at + 60 * DAY_MS + rng.below(120 * DAY_MS), rng);
        self.steps.retain(|timed| {
            timed.step != ScheduleStep::Restart { bot } || !(at..back_at).contains(&timed.at_ms)
        });
        // The random workload does not use this key, so the deletion stays its latest write.
        let (key, bytes) = (DataKey::Shared(u32::MAX - bot as u32), 100);
        let partitions = [[bot].into()].into();
        self.push(at, ScheduleStep::Partition { partitions });
        self.push(at + 40_000, ScheduleStep::Put { bot, key, bytes });
        self.push(at + 41_000, ScheduleStep::Stop { bot });
        self.push(at + 42_000, ScheduleStep::Heal);
        let (other, later) = ((bot + 1) % bots, times.sample_after(at + 2 * DAY_MS, rng));
        self.push(
            later,
            ScheduleStep::Put {
                bot: other,
                key,
                bytes,
            },
        );
        self.push(later + 1_000, ScheduleStep::Delete { bot: other, key });
        self.push(back_at, ScheduleStep::Restart { bot });
    }

    /// Makes each bot that crashes permanently write a value of `bytes` bytes just before, so that
    /// other members may learn of the write but never receive its value.
    pub(super) fn add_final_writes(&mut self, bytes: usize, rng: &mut Random) {
        for TimedStep { at_ms, step } in self.steps.clone() {
            if let ScheduleStep::Kill { bot } = step {
                let key = DataKey::Shared(0);
                let at = at_ms.saturating_sub(1 + rng.below(300));
                self.push(at, ScheduleStep::Put { bot, key, bytes });
            }
        }
    }

    /// Appends random membership changes to the simulation's schedule: invitations for the bots in
    /// `applicants`, and lost identity keys and removals among the `honest` founding members.
    pub(super) fn add_membership_changes(
        &mut self,
        voting: &VotingConfig,
        honest: &[usize],
        applicants: Range<usize>,
        times: &StepTimes,
        rng: &mut Random,
    ) {
        let mut alive = honest.to_vec();
        for (number, bot) in applicants.enumerate() {
            let at = times.sample(rng);
            if number < voting.lost_keys && alive.len() > 1 {
                let lost = alive.swap_remove(random_index(rng, alive.len()));
                self.push(at, ScheduleStep::Kill { bot: lost });
                self.push(at + rng.below(300_000), ScheduleStep::Remove { bot: lost });
            }
            self.push(at + rng.below(300_000), ScheduleStep::Invite { bot });
        }
        for _ in 0..voting.removals {
            let (bot, at) = (alive[random_index(rng, alive.len())], times.sample(rng));
            self.push(at, ScheduleStep::Remove { bot });
            let back_at = at + rng.below(28 * DAY_MS);
            self.push(
                times.sample_after(back_at, rng),
                ScheduleStep::Invite { bot },
            );
        }
    }

    /// Minimises a failing fault schedule: returns the smallest schedule found for which the
    /// predicate `fails` still returns `true`.
    ///
    /// Removes chunks of decreasing size, as in ddmin (Zeller and Hildebrandt, "Simplifying and
    /// Isolating Failure-Inducing Input", 2002), and then rounds the times. `fails` is called at
    /// most `max_runs` times.
    #[must_use]
    pub(super) fn shrink(&self, max_runs: usize, mut fails: impl FnMut(&Self) -> bool) -> Self {
        let (mut best, mut runs_left) = (self.clone(), max_runs);
        let mut still_fails = |candidate: &Self, runs_left: &mut usize| {
            *runs_left = runs_left.saturating_sub(1);
            fails(candidate)
        };
        let mut chunk = best.steps.len().div_ceil(2);
        while chunk > 0 && runs_left > 0 {
            let (mut from, mut smaller) = (0, false);
            while from < best.steps.len() && runs_left > 0 {
                let mut candidate = best.clone();
                candidate
                    .steps
                    .drain(from..(from + chunk).min(best.steps.len()));
                if still_fails(&candidate, &mut runs_left) {
                    (best, smaller) = (candidate, true);
                } else {
                    from += chunk;
                }
            }
            if !smaller || chunk > best.steps.len() {
                chunk /= 2;
            }
        }
        for unit in [10_000, 1_000, 100, 10] {
            for index in 0..best.steps.len() {
                let mut candidate = best.clone();
                candidate.steps[index].at_ms -= candidate.steps[index].at_ms % unit;
                candidate.sort();
                if candidate != best && runs_left > 0 && still_fails(&candidate, &mut runs_left) {
                    best = candidate;
                }
            }
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_fault_schedule_keeps_only_steps_needed_to_fail() {
        let mut schedule = Schedule::default();
        for n in 0..100 {
            schedule.push(
                n * 137,
                ScheduleStep::Publish {
                    bot: 1,
                    bytes: n as usize,
                },
            );
        }
        let contains = |schedule: &Schedule, bytes| {
            schedule.steps.iter().any(
                |step| matches!(step.step, ScheduleStep::Publish { bytes: b, .. } if b == bytes),
            )
        };
        let mut runs = 0;
        let small = schedule.shrink(1_000, |schedule| {
            runs += 1;
            contains(schedule, 17) && contains(schedule, 83)
        });
        let times: Vec<u64> = small.steps.iter().map(|step| step.at_ms).collect();
        assert_eq!(
            (small.steps.len(), times),
            (2, [0, 10_000].into()),
            "{small:?}"
        );
        assert!(runs < 200, "{runs}");
        assert_eq!(schedule.shrink(0, |_| true), schedule);
    }

    #[test]
    fn random_faults_are_deterministic_and_target_existing_bots() {
        let faults = Faults {
            crashes: 9,
            partitions: 3,
            blocks: 3,
            pauses: 3,
            clock_jumps: 3,
            drifts: 3,
            permanent_crashes: 2,
            rolling_restarts: 1,
            one_way_partitions: 3,
            link_breaks: 3,
            clock_offsets: 3,
            temporary_clock_offsets: 3,
            long_outages: 3,
            long_absences: 3,
            recent_backup_restores: 3,
            full_disks: 3,
            backup_restores: 3,
            lost_disks: 3,
            address_changes: 3,
        };
        let generate = |seed| {
            let mut schedule = Schedule::default();
            let rng = &mut Random::derive(&[seed; 32], "schedule");
            let times = StepTimes::new(60_000, None, rng);
            schedule.add_faults(&faults, 5, &times, rng);
            schedule
        };
        assert_eq!(generate(1), generate(1));
        assert_ne!(generate(1), generate(2));
        assert!(
            generate(1)
                .steps
                .iter()
                .flat_map(|step| step.step.bots())
                .all(|bot| bot < 5)
        );
        let text = serde_json::to_string(&generate(1)).expect("schedule serialises");
        assert_eq!(
            serde_json::from_str::<Schedule>(&text).expect("schedule round-trips"),
            generate(1)
        );
    }
}
