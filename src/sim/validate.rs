//! Range and consistency checks for simulation scenarios and their fault schedules.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::Display;
use core::ops::RangeInclusive;

use super::adversary::Attack;
use super::invariants::Invariant;
use super::path::Latency;
use super::scenario::{Scenario, SimTopology};
use super::schedule::{Schedule, ScheduleStep, TimedStep};
use crate::protocol::broadcast::MAX_POST_BODY;
use crate::protocol::data::MAX_VALUE_LEN;
use crate::protocol::membership::MAX_VOTERS;

/// Maximum number of bots in a scenario. A million idle bots fit in 16 GiB of memory.
const MAX_BOTS: usize = 1_000_000;
/// Maximum length of a phase of a scenario in seconds (366 days).
const MAX_SECONDS: u64 = 366 * 24 * 3600;
const MAX_MS: u64 = MAX_SECONDS * 1000;
/// Maximum time for a simulated write to become durable.
const MAX_DISK_MS: u64 = 60_000;
/// Maximum one-way latency of a simulated path.
const MAX_LATENCY_MS: u64 = 600_000;

/// An invalid value in a [`Scenario`] or [`Schedule`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid `{key}` ({value}): {reason}")]
#[non_exhaustive]
pub struct ScenarioError {
    /// Path of the invalid field in the serialised scenario, such as `faults.crashes`.
    pub key: String,
    /// The rejected value of the scenario field, as text.
    pub value: String,
    /// The constraint that the value violates.
    pub reason: String,
}

impl Scenario {
    /// Checks that all values of the scenario are in range and consistent with each other.
    ///
    /// # Errors
    ///
    /// Returns a [`ScenarioError`] for the first invalid value.
    pub fn validate(&self) -> Result<(), ScenarioError> {
        check_range("bots", self.bots, 1..=MAX_BOTS)?;
        check_range("seconds", self.seconds, 1..=MAX_SECONDS)?;
        check_range("settle_seconds", self.settle_seconds, 0..=MAX_SECONDS)?;
        check_range("disk_ms", self.disk_ms, 0..=MAX_DISK_MS)?;
        self.validate_network()?;
        self.validate_workload()?;
        self.validate_invariants()?;
        self.validate_voting()?;
        self.validate_faults()?;
        self.validate_adversaries()?;
        self.validate_schedule(&self.schedule)
    }

    fn validate_network(&self) -> Result<(), ScenarioError> {
        check_range("path.capacity_bytes", self.path.capacity_bytes, 1..=1 << 30)?;
        check_latency("path.latency", self.path.latency)?;
        if let Some(rate) = self.path.bytes_per_second {
            check_range("path.bytes_per_second", rate, 1..=u32::MAX)?;
        }
        if let Some(rate) = self.link_message_rate {
            check_range("link_message_rate", rate, 1..=1_000_000)?;
        }
        // By default a node accepts 32 inbound links.
        match self.topology {
            SimTopology::Tree { children } => {
                check_range("topology.tree.children", children, 1..=32)
            }
            SimTopology::Star if self.bots > 33 => {
                invalid("topology", "star", "supports at most 33 bots")
            }
            _ => Ok(()),
        }
    }

    fn validate_workload(&self) -> Result<(), ScenarioError> {
        if let Some(posts) = self.posts {
            check_range("posts.count", posts.count, 0..=1_000_000)?;
            check_range("posts.bytes", posts.bytes, 0..=MAX_POST_BODY)?;
        }
        if let Some(writes) = self.writes {
            check_range("writes.count", writes.count, 0..=1_000_000)?;
            check_range("writes.keys", writes.keys, 1..=1_000)?;
            check_range("writes.bytes", writes.bytes, 0..=MAX_VALUE_LEN)?;
        }
        if let Some(windows) = self.activity_windows {
            check_range("activity_windows.count", windows.count, 1..=10_000)?;
            check_range("activity_windows.seconds", windows.seconds, 1..=24 * 3600)?;
        }
        Ok(())
    }

    /// Rejects a simulation scenario that lists an invariant which it cannot exercise, so that the
    /// check would pass vacuously.
    fn validate_invariants(&self) -> Result<(), ScenarioError> {
        if self.invariants.is_empty() {
            return invalid("invariants", "empty", "at least one invariant is required");
        }
        for invariant in &self.invariants {
            let (is_applicable, reason) = match invariant {
                Invariant::NoLostWrites | Invariant::NoResurrection => {
                    (self.writes.is_some(), "requires `writes`")
                }
                Invariant::DataConverges => (
                    self.writes.is_some() || self.data.is_some(),
                    "requires `data` or `writes`",
                ),
                _ if Invariant::VOTING.contains(invariant) => {
                    (self.voting.is_some(), "requires `voting`")
                }
                _ => continue,
            };
            if !is_applicable {
                return invalid("invariants", format!("{invariant:?}"), reason);
            }
        }
        Ok(())
    }

    fn validate_voting(&self) -> Result<(), ScenarioError> {
        let Some(voting) = self.voting else {
            return Ok(());
        };
        if self.topology.overlay_topology().is_none() {
            let reason = "voting requires `hub` or `peer_to_peer`";
            return invalid("topology", format!("{:?}", self.topology), reason);
        }
        check_range(
            "voting.voting_period_seconds",
            voting.voting_period_seconds,
            1..=MAX_SECONDS,
        )?;
        check_range("voting.applicants", voting.applicants, 0..=self.bots - 1)?;
        if self.bots > MAX_VOTERS {
            let reason = format!("voting supports at most {MAX_VOTERS} bots");
            return invalid("bots", self.bots, &reason);
        }
        check_range("voting.lost_keys", voting.lost_keys, 0..=voting.applicants)?;
        check_range("voting.removals", voting.removals, 0..=10_000)
    }

    fn validate_faults(&self) -> Result<(), ScenarioError> {
        let faults = &self.faults;
        for (name, count) in [
            ("crashes", faults.crashes),
            ("partitions", faults.partitions),
            ("blocks", faults.blocks),
            ("pauses", faults.pauses),
            ("clock_jumps", faults.clock_jumps),
            ("drifts", faults.drifts),
            ("rolling_restarts", faults.rolling_restarts),
            ("one_way_partitions", faults.one_way_partitions),
            ("link_breaks", faults.link_breaks),
            ("clock_offsets", faults.clock_offsets),
            ("temporary_clock_offsets", faults.temporary_clock_offsets),
            ("long_outages", faults.long_outages),
            ("long_absences", faults.long_absences),
            ("recent_backup_restores", faults.recent_backup_restores),
            ("full_disks", faults.full_disks),
            ("backup_restores", faults.backup_restores),
            ("lost_disks", faults.lost_disks),
            ("address_changes", faults.address_changes),
        ] {
            check_range(&format!("faults.{name}"), count, 0..=10_000)?;
        }
        let killed = faults.permanent_crashes as usize;
        check_range("faults.permanent_crashes", killed, 0..=self.bots - 1)
    }

    fn validate_adversaries(&self) -> Result<(), ScenarioError> {
        let mut seen = BTreeSet::new();
        for (index, adversary) in self.adversaries.iter().enumerate() {
            let bot_key = format!("adversaries[{index}].bot");
            self.check_bot(&bot_key, adversary.bot)?;
            if adversary.bot >= self.founders() {
                return invalid(&bot_key, adversary.bot, "an adversary must be a founder");
            }
            let key = |name: &str| format!("adversaries[{index}].attack.{name}");
            match adversary.attack {
                Attack::Flooder { posts_per_second } => {
                    check_range(
                        &key("flooder.posts_per_second"),
                        posts_per_second,
                        1..=10_000,
                    )?;
                }
                Attack::SelectiveForwarder { drops_one_in } => {
                    check_range(
                        &key("selective_forwarder.drops_one_in"),
                        drops_one_in,
                        1..=u32::MAX,
                    )?;
                }
                Attack::ClockOffset { days } => {
                    check_range(&key("clock_offset.days"), days, -10_000..=10_000)?;
                }
                Attack::DuplicateIdentity { of } => {
                    let key = key("duplicate_identity.of");
                    self.check_bot(&key, of)?;
                    if self.attack_of(of).is_some() {
                        return invalid(&key, of, "must refer to an honest bot");
                    }
                }
                Attack::Sybil { links } => check_range(&key("sybil.links"), links, 1..=1_000)?,
                _ => {}
            }
            if !seen.insert(adversary.bot) {
                return invalid(&bot_key, adversary.bot, "the bot is listed twice");
            }
        }
        if self.adversaries.len() == self.bots {
            return invalid("adversaries", self.bots, "at least one bot must be honest");
        }
        Ok(())
    }

    /// Checks that all steps of `schedule` are valid for this scenario.
    pub(super) fn validate_schedule(&self, schedule: &Schedule) -> Result<(), ScenarioError> {
        for (index, timed) in schedule.steps.iter().enumerate() {
            self.validate_step(timed).map_err(|mut error| {
                error.key = format!("schedule[{index}].{}", error.key);
                error
            })?;
        }
        Ok(())
    }

    fn validate_step(&self, timed: &TimedStep) -> Result<(), ScenarioError> {
        check_range("at_ms", timed.at_ms, 0..=MAX_MS)?;
        for bot in timed.step.bots() {
            self.check_bot("do.bot", bot)?;
        }
        let year_ms = MAX_MS.cast_signed();
        match timed.step {
            ScheduleStep::Publish { bytes, .. } => {
                check_range("do.publish.bytes", bytes, 0..=MAX_POST_BODY)
            }
            ScheduleStep::Put { bytes, .. } => {
                check_range("do.put.bytes", bytes, 0..=MAX_VALUE_LEN)
            }
            ScheduleStep::JumpClock { ms, .. } => {
                check_range("do.jump_clock.ms", ms, -year_ms..=year_ms)
            }
            // A dead clock battery can set the clock back by decades.
            ScheduleStep::SetClockOffset { ms, .. } => {
                check_range("do.set_clock_offset.ms", ms, -50 * year_ms..=50 * year_ms)
            }
            ScheduleStep::SetDrift { ppm, .. } => {
                check_range("do.set_drift.ppm", ppm, -900_000..=900_000)
            }
            ScheduleStep::Pause { ms, .. } => check_range("do.pause.ms", ms, 0..=MAX_MS),
            ScheduleStep::FillDisk { ms, .. } => check_range("do.fill_disk.ms", ms, 0..=MAX_MS),
            ScheduleStep::SetDiskLatency { ms } => {
                check_range("do.set_disk_latency.ms", ms, 0..=MAX_DISK_MS)
            }
            ScheduleStep::SetLatency { latency } => {
                check_latency("do.set_latency.latency", latency)
            }
            ScheduleStep::BreakLinks { percent } => {
                check_range("do.break_links.percent", percent, 0..=100)
            }
            ScheduleStep::Block { from, to } if from == to => {
                invalid("do.block.to", to, "must differ from `from`")
            }
            ScheduleStep::Partition { ref partitions } => {
                let mut seen = BTreeSet::new();
                for &bot in partitions.iter().flatten() {
                    if !seen.insert(bot) {
                        return invalid("do.partition", bot, "the bot is listed twice");
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_bot(&self, key: &str, bot: usize) -> Result<(), ScenarioError> {
        check_range(key, bot, 0..=self.bots - 1)
    }
}

fn invalid(key: &str, value: impl Display, reason: &str) -> Result<(), ScenarioError> {
    Err(ScenarioError {
        key: key.into(),
        value: value.to_string(),
        reason: reason.into(),
    })
}

fn check_range<T: Display + PartialOrd>(
    key: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), ScenarioError> {
    if range.contains(&value) {
        return Ok(());
    }
    let reason = format!("must be between {} and {}", range.start(), range.end());
    invalid(key, value, &reason)
}

fn check_latency(key: &str, latency: Latency) -> Result<(), ScenarioError> {
    let reason = match latency {
        Latency::Uniform { min_ms, max_ms } if min_ms > max_ms => {
            "`min_ms` must not exceed `max_ms`"
        }
        Latency::LongTail { one_in: 0, .. } => "`one_in` must be at least 1",
        Latency::Fixed { ms } | Latency::Uniform { max_ms: ms, .. } => {
            return check_range(key, ms, 0..=MAX_LATENCY_MS);
        }
        Latency::LongTail { ms, rare_ms, .. } => {
            return check_range(key, ms.max(rare_ms), 0..=MAX_LATENCY_MS);
        }
    };
    invalid(key, format!("{latency:?}"), reason)
}
