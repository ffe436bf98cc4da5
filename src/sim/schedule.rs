//! What happens in a run and when, as plain data: to be drawn from a seed, kept in a file, and made smaller.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use super::data_model::DataKey;
use super::host::FaultPoint;
use super::path::Latency;
use super::voting_model::VotingConfig;
use crate::crypto::Random;

const DAY_MS: u64 = 24 * 3_600_000;

/// One thing that is done to the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum ScheduleStep {
    /// A bot publishes a post; one that is down or busy does not.
    Publish {
        /// Its place.
        bot: usize,
        /// Size of the body.
        bytes: usize,
    },
    /// A bot crashes.
    Crash {
        /// Its place.
        bot: usize,
        /// Where.
        point: FaultPoint,
    },
    /// A bot starts again from its records and makes its wishes; one that is up is not touched.
    Restart {
        /// Its place.
        bot: usize,
    },
    /// A bot is stopped in order.
    Stop {
        /// Its place.
        bot: usize,
    },
    /// The network falls into partitions; who is not named is in one more.
    Partition {
        /// The places of the bots on each.
        partitions: Vec<Vec<usize>>,
    },
    /// One direction carries nothing.
    Block {
        /// Whose bytes.
        from: usize,
        /// Who misses them.
        to: usize,
    },
    /// All partitions and blocks end.
    Heal,
    /// A machine stands still.
    Pause {
        /// Its place.
        bot: usize,
        /// For how long.
        ms: u64,
    },
    /// A host's clock jumps, forward or back.
    JumpClock {
        /// Its place.
        bot: usize,
        /// By how much.
        ms: i64,
    },
    /// A host's clock gains so many millionths, or loses them.
    SetDrift {
        /// Its place.
        bot: usize,
        /// How much.
        ppm: i32,
    },
    /// All lines have another latency.
    SetLatency {
        /// Which.
        latency: Latency,
    },
    /// All disks have another latency.
    SetDiskLatency {
        /// Milliseconds until a write is durable.
        ms: u64,
    },
    /// A bot crashes and never comes back.
    Kill {
        /// Its place.
        bot: usize,
    },
    /// These hear none of the others, who hear them.
    BlockInbound {
        /// Their places.
        bots: Vec<usize>,
    },
    /// Some open links break, and lose what is under way.
    BreakLinks {
        /// How many of a hundred.
        percent: u32,
    },
    /// A host is wrong about the date from now on; its timers do not notice.
    SetClockOffset {
        /// Its place.
        bot: usize,
        /// By how much; with 0 it is set right.
        ms: i64,
    },
    /// A bot puts another value under a key; one that is down does not.
    Put {
        /// Its place.
        bot: usize,
        /// The key.
        key: DataKey,
        /// Length of the value; more than 32 travel apart from their entry.
        bytes: usize,
    },
    /// A bot deletes what is under a key, if there is anything.
    Delete {
        /// Its place.
        bot: usize,
        /// The key.
        key: DataKey,
    },
    /// Somebody writes to a bot's program; to one that is down nobody can.
    SendText {
        /// Its place.
        bot: usize,
        /// What.
        text: String,
    },
    /// A disk is full: nothing becomes durable on it for a while.
    FillDisk {
        /// Whose.
        bot: usize,
        /// For how long.
        ms: u64,
    },
    /// A disk is copied.
    BackUpDisk {
        /// Whose.
        bot: usize,
    },
    /// A disk dies, and with it the bot. What was [copied](Self::BackUpDisk) last is on the next one.
    ReplaceDisk {
        /// Whose.
        bot: usize,
        /// Whether the copy is lost, too.
        backup_lost: bool,
    },
    /// A bot starts anew at another address; nobody is there any more at the old one.
    ChangeAddress {
        /// Its place.
        bot: usize,
    },
    /// In a community that votes, the others want a member out from now on.
    Remove {
        /// Whom.
        bot: usize,
    },
    /// There, a member invites a bot: one that is new, or was removed.
    Invite {
        /// Whom.
        bot: usize,
    },
}

impl ScheduleStep {
    /// The bots that it names.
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
            | Self::SendText { bot, .. }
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

/// An act and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimedStep {
    /// Milliseconds after the bots had time to link up.
    pub at_ms: u64,
    /// What is done.
    #[serde(rename = "do")]
    pub step: ScheduleStep,
}

/// How much of what goes wrong, at random times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Faults {
    /// Bots that crash, at any fault point, and start again within half a minute.
    pub crashes: u32,
    /// Times that the network falls into two, for up to a minute.
    pub partitions: u32,
    /// Directions that carry nothing, for up to a minute.
    pub blocks: u32,
    /// Machines that stand still, for up to two minutes.
    pub pauses: u32,
    /// Clocks that jump: up to an hour forward, up to five minutes back. A node stands still until a clock that jumped back has
    /// caught up, so back is dearer than forward.
    pub clock_jumps: u32,
    /// Clocks that are wrong by up to a tenth.
    pub drifts: u32,
    /// Bots that crash at one time and never come back.
    pub permanent_crashes: u32,
    /// Times that all bots are stopped and started again, one after the other.
    pub rolling_restarts: u32,
    /// Times that one half does not hear the other, for up to a minute.
    pub one_way_partitions: u32,
    /// Times that 15 % of the links break.
    pub link_breaks: u32,
    /// Hosts that are wrong about the date, by up to eleven hours: so two are less than a day apart.
    pub clock_offsets: u32,
    /// Clocks that are wrong for up to three days, and then set right: by minutes, by hours, or by years.
    pub temporary_clock_offsets: u32,
    /// Machines that are switched off for one to five weeks.
    pub long_outages: u32,
    /// Disks that are full for up to an hour.
    pub full_disks: u32,
    /// Disks that die; in their place comes a copy of any age.
    pub backup_restores: u32,
    /// Disks that die without a copy.
    pub lost_disks: u32,
    /// Bots that get another address.
    pub address_changes: u32,
}

/// When things happen.
pub(super) struct StepTimes {
    duration_ms: u64,
    /// The beginnings of all sittings, and how long each is; none when anything happens at any time.
    window_starts: Vec<u64>,
    window_ms: u64,
}

impl StepTimes {
    pub(super) fn new(
        duration_ms: u64,
        activity_windows: Option<ActivityWindows>,
        rng: &mut Random,
    ) -> Self {
        let ActivityWindows { count, seconds } = activity_windows.unwrap_or(ActivityWindows {
            count: 0,
            seconds: 0,
        });
        let mut activity_windows: Vec<u64> = (0..count).map(|_| rng.below(duration_ms)).collect();
        activity_windows.sort_unstable();
        Self {
            duration_ms,
            window_starts: activity_windows,
            window_ms: seconds * 1000,
        }
    }

    pub(super) fn sample(&self, rng: &mut Random) -> u64 {
        if self.window_starts.is_empty() {
            return rng.below(self.duration_ms);
        }
        let window = usize::try_from(rng.below(self.window_starts.len() as u64)).unwrap_or(0);
        self.window_starts[window] + rng.below(self.window_ms)
    }

    /// At this time, or when somebody sits down to it next.
    fn sample_after(&self, at: u64, rng: &mut Random) -> u64 {
        let next = self
            .window_starts
            .get(self.window_starts.partition_point(|window| *window < at));
        next.map_or(at, |window| window + rng.below(self.window_ms))
    }
}

/// Owners sit down to their bots now and then, and in between all machines sleep. So months pass quickly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActivityWindows {
    /// How often.
    pub count: u32,
    /// For how many seconds things happen; so long after the last one the machines fall asleep.
    pub seconds: u64,
}

/// What happens, in the order of its time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Schedule {
    /// The steps; those of one time are done in this order.
    pub steps: Vec<TimedStep>,
}

impl Schedule {
    /// Brings the steps into the order of their times.
    pub fn sort(&mut self) {
        self.steps.sort_by_key(|step| step.at_ms);
    }

    pub(super) fn push(&mut self, at_ms: u64, step: ScheduleStep) {
        self.steps.push(TimedStep { at_ms, step });
    }

    /// Adds random faults of `bots` bots.
    pub(super) fn add_faults(
        &mut self,
        faults: &Faults,
        bots: usize,
        times: &StepTimes,
        rng: &mut Random,
    ) {
        let random_bot = |rng: &mut Random| usize::try_from(rng.below(bots as u64)).unwrap_or(0);
        for _ in 0..faults.crashes {
            let (bot, at) = (random_bot(rng), times.sample(rng));
            let points = [
                FaultPoint::Now,
                FaultPoint::BeforePersist,
                FaultPoint::AfterPersist,
                FaultPoint::TornWrite,
            ];
            let point = points[usize::try_from(rng.below(4)).unwrap_or(0)];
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
            // A bot alone has nobody to be cut off from.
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
                let index = rng.below(alive.len() as u64);
                self.push(
                    at,
                    ScheduleStep::Kill {
                        bot: alive.swap_remove(usize::try_from(index).unwrap_or(0)),
                    },
                );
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
            let (bot, at, hours) = (random_bot(rng), times.sample(rng), 3_600_000);
            let max = [hours / 2, 14 * hours, 20 * 365 * 24 * hours]
                [usize::try_from(rng.below(3)).unwrap_or(0)];
            let ms = rng.below(max).cast_signed();
            // An empty battery sets a clock back by years; nothing sets one ahead by so much.
            let is_behind = max > 14 * hours || rng.below(2) == 0;
            self.push(
                at,
                ScheduleStep::SetClockOffset {
                    bot,
                    ms: if is_behind { -ms } else { ms },
                },
            );
            // Sooner or later somebody looks at the clock, or the network does.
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
    }

    /// Adds what `honest` founders and the `newcomers` behind them live through.
    pub(super) fn add_membership_changes(
        &mut self,
        voting: &VotingConfig,
        honest: &[usize],
        applicants: Range<usize>,
        times: &StepTimes,
        rng: &mut Random,
    ) {
        let mut alive = honest.to_vec();
        let random_index = |alive: &[usize], rng: &mut Random| {
            usize::try_from(rng.below(alive.len() as u64)).unwrap_or(0)
        };
        for (number, bot) in applicants.enumerate() {
            let at = times.sample(rng);
            if number < voting.lost_keys && alive.len() > 1 {
                let lost = alive.swap_remove(random_index(&alive, rng));
                self.push(at, ScheduleStep::Kill { bot: lost });
                self.push(at + rng.below(300_000), ScheduleStep::Remove { bot: lost });
            }
            self.push(at + rng.below(300_000), ScheduleStep::Invite { bot });
        }
        for _ in 0..voting.removals {
            let (bot, at) = (alive[random_index(&alive, rng)], times.sample(rng));
            self.push(at, ScheduleStep::Remove { bot });
            let back_at = at + rng.below(28 * DAY_MS);
            self.push(
                times.sample_after(back_at, rng),
                ScheduleStep::Invite { bot },
            );
        }
    }

    /// The smallest schedule found that still fails, by leaving out ever smaller parts (ddmin, Zeller and Hildebrandt 2002)
    /// and then making the times round. `fails` is asked at most `tries` times.
    #[must_use]
    pub fn shrink(&self, max_runs: usize, mut fails: impl FnMut(&Self) -> bool) -> Self {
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
    fn shrink_keeps_only_steps_needed_to_fail() {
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
        let bytes: Vec<u64> = small.steps.iter().map(|step| step.at_ms).collect();
        assert_eq!(
            (small.steps.len(), bytes),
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
        let text = serde_json::to_string(&generate(1)).expect("plain data");
        assert_eq!(
            serde_json::from_str::<Schedule>(&text).expect("its own text"),
            generate(1)
        );
    }
}
