//! What happens in a run and when, as plain data: to be drawn from a seed, kept in a file, and made smaller.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use super::host::FaultPoint;
use super::line::Latency;
use super::values::Key;
use super::votes::Votes;
use crate::crypto::Random;

const DAY_MS: u64 = 24 * 3_600_000;

/// One thing that is done to the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Act {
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
    Drift {
        /// Its place.
        bot: usize,
        /// How much.
        ppm: i32,
    },
    /// All lines have another latency.
    Latency {
        /// Which.
        line: Latency,
    },
    /// All disks have another latency.
    Disk {
        /// Milliseconds until a write is durable.
        ms: u64,
    },
    /// A bot crashes and never comes back.
    Die {
        /// Its place.
        bot: usize,
    },
    /// These hear none of the others, who hear them.
    Deafen {
        /// Their places.
        bots: Vec<usize>,
    },
    /// Some open links break, and lose what is under way.
    Break {
        /// How many of a hundred.
        percent: u32,
    },
    /// A host is wrong about the date from now on; its timers do not notice.
    Misdate {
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
        key: Key,
        /// Length of the value; more than 32 travel apart from their entry.
        bytes: usize,
    },
    /// A bot deletes what is under a key, if there is anything.
    Delete {
        /// Its place.
        bot: usize,
        /// The key.
        key: Key,
    },
    /// Somebody writes to a bot's program; to one that is down nobody can.
    Tell {
        /// Its place.
        bot: usize,
        /// What.
        text: String,
    },
    /// A disk is full: nothing becomes durable on it for a while.
    Fill {
        /// Whose.
        bot: usize,
        /// For how long.
        ms: u64,
    },
    /// A disk is copied.
    Copy {
        /// Whose.
        bot: usize,
    },
    /// A disk dies, and with it the bot. What was [copied](Self::Copy) last is on the next one.
    Replace {
        /// Whose.
        bot: usize,
        /// Whether the copy is lost, too.
        is_empty: bool,
    },
    /// A bot starts anew at another address; nobody is there any more at the old one.
    Move {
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

impl Act {
    /// The bots that it names.
    pub(super) fn bots(&self) -> Vec<usize> {
        match self {
            Self::Publish { bot, .. }
            | Self::Crash { bot, .. }
            | Self::Restart { bot }
            | Self::Stop { bot }
            | Self::Pause { bot, .. }
            | Self::JumpClock { bot, .. }
            | Self::Drift { bot, .. }
            | Self::Die { bot }
            | Self::Misdate { bot, .. }
            | Self::Put { bot, .. }
            | Self::Delete { bot, .. }
            | Self::Tell { bot, .. }
            | Self::Fill { bot, .. }
            | Self::Copy { bot }
            | Self::Replace { bot, .. }
            | Self::Move { bot }
            | Self::Remove { bot }
            | Self::Invite { bot } => [*bot].into(),
            Self::Deafen { bots } => bots.clone(),
            Self::Block { from, to } => [*from, *to].into(),
            Self::Partition { partitions } => partitions.iter().flatten().copied().collect(),
            Self::Heal | Self::Latency { .. } | Self::Disk { .. } | Self::Break { .. } => {
                Vec::new()
            }
        }
    }
}

/// An act and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimedAct {
    /// Milliseconds after the bots had time to link up.
    pub at_ms: u64,
    /// What is done.
    #[serde(rename = "do")]
    pub act: Act,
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
    pub deaths: u32,
    /// Times that all bots are stopped and started again, one after the other.
    pub rolling_restarts: u32,
    /// Times that one half does not hear the other, for up to a minute.
    pub one_way: u32,
    /// Times that 15 % of the links break.
    pub breaks: u32,
    /// Hosts that are wrong about the date, by up to eleven hours: so two are less than a day apart.
    pub wrong_dates: u32,
    /// Clocks that are wrong for up to three days, and then set right: by minutes, by hours, or by years.
    pub wrong_clocks: u32,
    /// Machines that are switched off for one to five weeks.
    pub holidays: u32,
    /// Disks that are full for up to an hour.
    pub full_disks: u32,
    /// Disks that die; in their place comes a copy of any age.
    pub old_copies: u32,
    /// Disks that die without a copy.
    pub lost_disks: u32,
    /// Bots that get another address.
    pub moves: u32,
}

/// When things happen.
pub(super) struct ActTimes {
    span_ms: u64,
    /// The beginnings of all sittings, and how long each is; none when anything happens at any time.
    sittings: Vec<u64>,
    sitting_ms: u64,
}

impl ActTimes {
    pub(super) fn new(span_ms: u64, sittings: Option<Sittings>, random: &mut Random) -> Self {
        let Sittings { count, seconds } = sittings.unwrap_or(Sittings {
            count: 0,
            seconds: 0,
        });
        let mut sittings: Vec<u64> = (0..count).map(|_| random.below(span_ms)).collect();
        sittings.sort_unstable();
        Self {
            span_ms,
            sittings,
            sitting_ms: seconds * 1000,
        }
    }

    pub(super) fn any(&self, random: &mut Random) -> u64 {
        if self.sittings.is_empty() {
            return random.below(self.span_ms);
        }
        let sitting = usize::try_from(random.below(self.sittings.len() as u64)).unwrap_or(0);
        self.sittings[sitting] + random.below(self.sitting_ms)
    }

    /// At this time, or when somebody sits down to it next.
    fn from(&self, at: u64, random: &mut Random) -> u64 {
        let next = self
            .sittings
            .get(self.sittings.partition_point(|sitting| *sitting < at));
        next.map_or(at, |sitting| sitting + random.below(self.sitting_ms))
    }
}

/// Owners sit down to their bots now and then, and in between all machines sleep. So months pass quickly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sittings {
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
    pub steps: Vec<TimedAct>,
}

impl Schedule {
    /// Brings the steps into the order of their times.
    pub fn sort(&mut self) {
        self.steps.sort_by_key(|step| step.at_ms);
    }

    pub(super) fn push(&mut self, at_ms: u64, act: Act) {
        self.steps.push(TimedAct { at_ms, act });
    }

    /// Adds random faults of `bots` bots.
    pub(super) fn add_faults(
        &mut self,
        faults: &Faults,
        bots: usize,
        times: &ActTimes,
        random: &mut Random,
    ) {
        let place = |random: &mut Random| usize::try_from(random.below(bots as u64)).unwrap_or(0);
        for _ in 0..faults.crashes {
            let (bot, at) = (place(random), times.any(random));
            let points = [
                FaultPoint::Now,
                FaultPoint::BeforePersist,
                FaultPoint::AfterPersist,
                FaultPoint::TornRecord,
            ];
            let point = points[usize::try_from(random.below(4)).unwrap_or(0)];
            self.push(at, Act::Crash { bot, point });
            self.push(at + random.below(30_000), Act::Restart { bot });
        }
        for _ in 0..faults.partitions {
            let at = times.any(random);
            let partition = (0..bots).filter(|_| random.below(2) == 0).collect();
            self.push(
                at,
                Act::Partition {
                    partitions: [partition].into(),
                },
            );
            self.push(at + random.below(60_000), Act::Heal);
        }
        for _ in 0..faults.blocks {
            let (from, to, at) = (place(random), place(random), times.any(random));
            // A bot alone has nobody to be cut off from.
            if bots > 1 {
                self.push(
                    at,
                    Act::Block {
                        from,
                        to: if to == from { (to + 1) % bots } else { to },
                    },
                );
                self.push(at + random.below(60_000), Act::Heal);
            }
        }
        for _ in 0..faults.pauses {
            self.push(
                times.any(random),
                Act::Pause {
                    bot: place(random),
                    ms: random.below(120_000),
                },
            );
        }
        for _ in 0..faults.clock_jumps {
            let ms = i64::try_from(random.below(3_900_000)).unwrap_or(0) - 300_000;
            self.push(
                times.any(random),
                Act::JumpClock {
                    bot: place(random),
                    ms,
                },
            );
        }
        for _ in 0..faults.drifts {
            let ppm = i32::try_from(random.below(200_000)).unwrap_or(0) - 100_000;
            self.push(
                times.any(random),
                Act::Drift {
                    bot: place(random),
                    ppm,
                },
            );
        }
        if faults.deaths > 0 {
            let (mut left, at) = ((0..bots).collect::<Vec<_>>(), times.any(random));
            for _ in 0..faults.deaths {
                let lot = random.below(left.len() as u64);
                self.push(
                    at,
                    Act::Die {
                        bot: left.swap_remove(usize::try_from(lot).unwrap_or(0)),
                    },
                );
            }
        }
        for _ in 0..faults.rolling_restarts {
            let mut at = times.any(random);
            for bot in 0..bots {
                self.push(at, Act::Stop { bot });
                self.push(at + random.below(5_000), Act::Restart { bot });
                at += 5_000;
            }
        }
        for _ in 0..faults.one_way {
            let at = times.any(random);
            self.push(
                at,
                Act::Deafen {
                    bots: (0..bots).filter(|_| random.below(2) == 0).collect(),
                },
            );
            self.push(at + random.below(60_000), Act::Heal);
        }
        for _ in 0..faults.breaks {
            self.push(times.any(random), Act::Break { percent: 15 });
        }
        for _ in 0..faults.wrong_dates {
            let ms = i64::try_from(random.below(22 * 3_600_000)).unwrap_or(0) - 11 * 3_600_000;
            self.push(
                times.any(random),
                Act::Misdate {
                    bot: place(random),
                    ms,
                },
            );
        }
        for _ in 0..faults.wrong_clocks {
            let (bot, at, hours) = (place(random), times.any(random), 3_600_000);
            let most = [hours / 2, 14 * hours, 20 * 365 * 24 * hours]
                [usize::try_from(random.below(3)).unwrap_or(0)];
            let ms = random.below(most).cast_signed();
            // An empty battery sets a clock back by years; nothing sets one ahead by so much.
            let is_back = most > 14 * hours || random.below(2) == 0;
            self.push(
                at,
                Act::Misdate {
                    bot,
                    ms: if is_back { -ms } else { ms },
                },
            );
            // Sooner or later somebody looks at the clock, or the network does.
            let within = if random.below(2) == 0 {
                300_000
            } else {
                3 * DAY_MS
            };
            let right_at = at + random.below(within);
            self.push(times.from(right_at, random), Act::Misdate { bot, ms: 0 });
        }
        for _ in 0..faults.holidays {
            let (bot, at) = (place(random), times.any(random));
            self.push(at, Act::Stop { bot });
            let back_at = at + 7 * DAY_MS + random.below(28 * DAY_MS);
            self.push(times.from(back_at, random), Act::Restart { bot });
        }
        for _ in 0..faults.full_disks {
            self.push(
                times.any(random),
                Act::Fill {
                    bot: place(random),
                    ms: random.below(3_600_000),
                },
            );
        }
        for is_empty in (0..faults.old_copies)
            .map(|_| false)
            .chain((0..faults.lost_disks).map(|_| true))
        {
            let (bot, one, other) = (place(random), times.any(random), times.any(random));
            let (copied_at, at) = (one.min(other), one.max(other));
            if !is_empty {
                self.push(copied_at, Act::Copy { bot });
            }
            self.push(at, Act::Replace { bot, is_empty });
            self.push(at + random.below(60_000), Act::Restart { bot });
        }
        for _ in 0..faults.moves {
            self.push(times.any(random), Act::Move { bot: place(random) });
        }
    }

    /// Adds what `honest` founders and the `newcomers` behind them live through.
    pub(super) fn add_votes(
        &mut self,
        votes: &Votes,
        honest: &[usize],
        newcomers: Range<usize>,
        times: &ActTimes,
        random: &mut Random,
    ) {
        let mut left = honest.to_vec();
        let lot = |left: &[usize], random: &mut Random| {
            usize::try_from(random.below(left.len() as u64)).unwrap_or(0)
        };
        for (number, bot) in newcomers.enumerate() {
            let at = times.any(random);
            if number < votes.lost_keys && left.len() > 1 {
                let old = left.swap_remove(lot(&left, random));
                self.push(at, Act::Die { bot: old });
                self.push(at + random.below(300_000), Act::Remove { bot: old });
            }
            self.push(at + random.below(300_000), Act::Invite { bot });
        }
        for _ in 0..votes.removals {
            let (bot, at) = (left[lot(&left, random)], times.any(random));
            self.push(at, Act::Remove { bot });
            let back_at = at + random.below(28 * DAY_MS);
            self.push(times.from(back_at, random), Act::Invite { bot });
        }
    }

    /// The smallest schedule found that still fails, by leaving out ever smaller parts (ddmin, Zeller and Hildebrandt 2002)
    /// and then making the times round. `fails` is asked at most `tries` times.
    #[must_use]
    pub fn shrink(&self, tries: usize, mut fails: impl FnMut(&Self) -> bool) -> Self {
        let (mut best, mut left) = (self.clone(), tries);
        let mut still_fails = |candidate: &Self, left: &mut usize| {
            *left = left.saturating_sub(1);
            fails(candidate)
        };
        let mut part = best.steps.len().div_ceil(2);
        while part > 0 && left > 0 {
            let (mut from, mut smaller) = (0, false);
            while from < best.steps.len() && left > 0 {
                let mut candidate = best.clone();
                candidate
                    .steps
                    .drain(from..(from + part).min(best.steps.len()));
                if still_fails(&candidate, &mut left) {
                    (best, smaller) = (candidate, true);
                } else {
                    from += part;
                }
            }
            if !smaller || part > best.steps.len() {
                part /= 2;
            }
        }
        for unit in [10_000, 1_000, 100, 10] {
            for at in 0..best.steps.len() {
                let mut candidate = best.clone();
                candidate.steps[at].at_ms -= candidate.steps[at].at_ms % unit;
                candidate.sort();
                if candidate != best && left > 0 && still_fails(&candidate, &mut left) {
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
    fn a_schedule_shrinks_to_what_fails() {
        let mut schedule = Schedule::default();
        for n in 0..100 {
            schedule.push(
                n * 137,
                Act::Publish {
                    bot: 1,
                    bytes: n as usize,
                },
            );
        }
        let needs = |schedule: &Schedule, bytes| {
            schedule
                .steps
                .iter()
                .any(|step| matches!(step.act, Act::Publish { bytes: b, .. } if b == bytes))
        };
        let mut asked = 0;
        let small = schedule.shrink(1_000, |schedule| {
            asked += 1;
            needs(schedule, 17) && needs(schedule, 83)
        });
        let bytes: Vec<u64> = small.steps.iter().map(|step| step.at_ms).collect();
        assert_eq!(
            (small.steps.len(), bytes),
            (2, [0, 10_000].into()),
            "{small:?}"
        );
        assert!(asked < 200, "{asked}");
        assert_eq!(schedule.shrink(0, |_| true), schedule);
    }

    #[test]
    fn random_faults_repeat_and_name_bots_that_exist() {
        let faults = Faults {
            crashes: 9,
            partitions: 3,
            blocks: 3,
            pauses: 3,
            clock_jumps: 3,
            drifts: 3,
            deaths: 2,
            rolling_restarts: 1,
            one_way: 3,
            breaks: 3,
            wrong_dates: 3,
            wrong_clocks: 3,
            holidays: 3,
            full_disks: 3,
            old_copies: 3,
            lost_disks: 3,
            moves: 3,
        };
        let draw = |seed| {
            let mut schedule = Schedule::default();
            let random = &mut Random::child(&[seed; 32], "schedule");
            let times = ActTimes::new(60_000, None, random);
            schedule.add_faults(&faults, 5, &times, random);
            schedule
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        assert!(
            draw(1)
                .steps
                .iter()
                .flat_map(|step| step.act.bots())
                .all(|bot| bot < 5)
        );
        let text = serde_json::to_string(&draw(1)).expect("plain data");
        assert_eq!(
            serde_json::from_str::<Schedule>(&text).expect("its own text"),
            draw(1)
        );
    }
}
