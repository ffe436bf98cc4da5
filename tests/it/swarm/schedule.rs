//! What a seed draws.

use std::fmt::Debug;
use std::mem::discriminant;
use std::time::Duration;

use interbot::api::{InvitedRole, MemberRole};
use interbot::sim::{Fault, FaultPoint, Script, ScriptAction, ScriptStep, strategies};
use proptest::prelude::{Just, Strategy, prop_oneof};
use proptest::sample::{Index, select};
use serde::{Deserialize, Serialize};

use super::MINUTE;

const MAX_BOTS: u8 = 14;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Schedule {
    pub(super) founders: usize,
    pub(super) has_fixed_members: bool,
    /// The roles of the bots that the first founder invites.
    pub(super) invited: Vec<InvitedRole>,
    /// `true` if the script starts while the invited bots are still applying.
    pub(super) starts_during_vote: bool,
    pub(super) topology: Topology,
    /// The bandwidth of each connection, or `None` if it is unlimited.
    pub(super) bytes_per_second: Option<u32>,
    pub(super) shared_line: Option<SharedLine>,
    /// What the first founder writes before it invites anybody.
    pub(super) files: Option<Files>,
    pub(super) recovery: Recovery,
    pub(super) script: Script<Operation>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Topology {
    Mesh,
    /// Only the first founder has an address.
    OneListener,
    /// The first founder is the parent of all others.
    Parent,
}

/// A line that all connections of one bot share, with this bandwidth in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SharedLine {
    pub(super) bot: u8,
    pub(super) bytes_per_second: u32,
}

/// Large values, which take minutes on a slow line.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Files {
    pub(super) count: usize,
    pub(super) bytes_each: usize,
}

/// When the owners recover the community, with open invitations.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Recovery {
    Never,
    AfterScript,
    BeforeScript,
}

/// A `size` is the square root of a number of bytes. `to` and `member` are indices of bots. With
/// `has_cutoff`, a removal or a demotion to a reader has the cutoff `now` instead of the default.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Operation {
    Publish {
        size: u8,
    },
    Put {
        key: u8,
        size: u8,
    },
    PutExpiring {
        key: u8,
        seconds: u8,
    },
    PutOwn {
        key: u8,
    },
    PutFiles(Files),
    Delete {
        key: u8,
    },
    Append,
    RemoveRecord,
    Increment,
    /// Deletes a second counter if it has reached 2, and otherwise increments it.
    Cycle,
    Send {
        to: u8,
    },
    Call {
        to: u8,
    },
    CallAll,
    Claim {
        task: u8,
    },
    Rename {
        member: u8,
    },
    SetRole {
        member: u8,
        role: MemberRole,
        has_cutoff: bool,
    },
    Remove {
        member: u8,
        has_cutoff: bool,
    },
    Resign,
    Leave,
}

impl Schedule {
    pub(super) fn faults(&self) -> impl Iterator<Item = (usize, Fault)> {
        self.script
            .steps
            .iter()
            .filter_map(|step| match step.action {
                ScriptAction::Fault(fault) => Some((step.bot.into(), fault)),
                ScriptAction::Run(_) => None,
            })
    }

    pub(super) fn loses_state(&self, bot: usize) -> bool {
        self.faults()
            .any(|(victim, fault)| victim == bot && is_loss(fault))
    }

    pub(super) fn loses_any_state(&self) -> bool {
        self.faults().any(|(_, fault)| is_loss(fault))
    }

    /// Returns `true` if the script has `bot` leave, or proposes to remove it or make it a reader.
    pub(super) fn may_exclude(&self, bot: usize) -> bool {
        self.script.steps.iter().any(|step| {
            let subject = match step.action {
                ScriptAction::Run(Operation::Leave) => step.bot,
                ScriptAction::Run(
                    Operation::Remove { member, .. }
                    | Operation::SetRole {
                        member,
                        role: MemberRole::Reader,
                        ..
                    },
                ) => member,
                _ => return false,
            };
            usize::from(subject) == bot
        })
    }

    /// Returns `true` if `bot` may need a new invitation after the script.
    pub(super) fn may_end_outside(&self, bot: usize) -> bool {
        // "An application to join can fail if the inviter loses its vote or its state." If another
        // voter departs instead of voting, it takes the whole voting period (M-18).
        let is_interrupted = self.may_lose_voter() || self.may_last_a_week();
        let may_fail = self.loses_state(0) || (self.starts_during_vote && is_interrupted);
        self.may_exclude(bot) || self.loses_state(bot) || (bot >= self.founders && may_fail)
    }

    fn may_lose_voter(&self) -> bool {
        use Operation::{Leave, Remove, Resign, SetRole};
        self.script.steps.iter().any(|step| {
            matches!(
                step.action,
                ScriptAction::Run(Leave | Resign | Remove { .. } | SetRole { .. })
            )
        })
    }

    /// Returns `true` if invitations and direct messages, which last for seven days, can expire.
    /// One day is allowed for wrong clocks.
    pub(super) fn may_last_a_week(&self) -> bool {
        let hours = self.faults().map(|(_, fault)| match fault {
            Fault::FastForward { hours } => u32::from(hours),
            _ => 0,
        });
        hours.sum::<u32>() >= 6 * 24
    }

    /// Returns the time within which an invited bot must be ready.
    pub(super) fn join_time(&self) -> Duration {
        let puts_files =
            |step: &ScriptStep<_>| matches!(step.action, ScriptAction::Run(Operation::PutFiles(_)));
        if self.files.is_some() || self.script.steps.iter().any(puts_files) {
            // `ready` waits for a download for up to ten minutes.
            12 * MINUTE
        } else {
            2 * MINUTE
        }
    }

    /// Makes the independently drawn parts fit together.
    fn normalise(mut self) -> Self {
        if self.has_fixed_members {
            self.invited.clear();
            self.recovery = Recovery::Never;
        }
        if self.invited.is_empty() {
            self.founders = self.founders.max(2);
        }

        let bots = (self.founders + self.invited.len()) as u8;
        for step in &mut self.script.steps {
            step.bot %= bots;
            if let ScriptAction::Run(
                Operation::Send { to: index }
                | Operation::Call { to: index }
                | Operation::Rename { member: index }
                | Operation::SetRole { member: index, .. }
                | Operation::Remove { member: index, .. },
            ) = &mut step.action
            {
                *index %= bots;
            }
        }

        // Every stream needs "at least 8 kB/s".
        if let Some(line) = &mut self.shared_line {
            line.bot %= bots;
            line.bytes_per_second = line.bytes_per_second.max(8_000 * u32::from(bots - 1));
        }
        // "At least one member needs a public address."
        if self.topology == Topology::OneListener && self.may_exclude(0) {
            self.topology = Topology::Mesh;
        }
        // An empty disk would put a bot on the old branch, and the script could not settle.
        if self.recovery == Recovery::BeforeScript && self.loses_any_state() {
            self.recovery = Recovery::AfterScript;
        }
        self
    }
}

fn is_loss(fault: Fault) -> bool {
    matches!(
        fault,
        Fault::LoseDisk | Fault::RestoreBackup | Fault::Crash(FaultPoint::TornWrite)
    )
}

/// Draws a schedule with at most a few large values.
pub(super) fn light() -> impl Strategy<Value = Schedule> {
    use InvitedRole::{Learner, Reader, Voter};

    // Large communities are rare, because their cost grows quadratically.
    let founders = prop_oneof![24 => 1..=3_usize, 7 => 4..=5_usize, 1 => 6..=12_usize];
    let invited = proptest::collection::vec(select(&[Learner, Voter, Reader][..]), 0..=2);
    let topology = prop_oneof![
        3 => Just(Topology::Mesh),
        2 => Just(Topology::OneListener),
        1 => Just(Topology::Parent),
    ];
    let recovery = prop_oneof![
        6 => Just(Recovery::Never),
        1 => Just(Recovery::AfterScript),
        1 => Just(Recovery::BeforeScript),
    ];
    let flags = [0.15, 0.4].map(proptest::bool::weighted);
    let line = proptest::option::weighted(0.2, slow_line());

    // A sample of each decides which kinds the script has.
    let samples = (sample(operation()), sample(strategies::any_fault())).no_shrink();
    let script = samples.prop_flat_map(|(operations, faults)| {
        let operation = of_kinds(operation(), operations);
        strategies::script_with_faults(
            MAX_BOTS,
            operation,
            of_kinds(strategies::any_fault(), faults),
        )
    });

    let parts = (recovery, topology, (flags, line), script, invited, founders);
    parts.prop_map(
        |(recovery, topology, settings, script, invited, founders)| {
            let ([has_fixed_members, starts_during_vote], bytes_per_second) = settings;
            let schedule = Schedule {
                founders,
                has_fixed_members,
                invited,
                starts_during_vote,
                topology,
                bytes_per_second,
                shared_line: None,
                files: None,
                recovery,
                script,
            };
            schedule.normalise()
        },
    )
}

/// Draws a schedule in which bots download megabytes over slow lines, which also stall.
pub(super) fn heavy() -> impl Strategy<Value = Schedule> {
    let stall = (0..20_000_u16, 0..MAX_BOTS, 1_000..8_000_u16)
        .prop_map(|(after_ms, bot, ms)| fault_step(after_ms, bot, Fault::Pause { ms }));
    let stalls = proptest::collection::vec(stall, 0..=3);
    let files_before_joins = proptest::option::of(files());
    let shared_line = (0..MAX_BOTS, slow_line()).prop_map(|(bot, bytes_per_second)| SharedLine {
        bot,
        bytes_per_second,
    });

    let parts = (
        light(),
        slow_line(),
        files_before_joins,
        absence(),
        stalls,
        proptest::option::of(shared_line),
    );
    parts.prop_map(
        |(mut schedule, line, files, absence, stalls, shared_line)| {
            schedule.bytes_per_second = Some(line);
            schedule.shared_line = shared_line;
            schedule.files = files;

            // The other operations and faults then meet the downloads.
            let steps = absence.into_iter().chain(stalls);
            schedule.script.steps.splice(..0, steps);
            schedule.normalise()
        },
    )
}

fn slow_line() -> impl Strategy<Value = u32> {
    8_000..=100_000_u32
}

fn files() -> impl Strategy<Value = Files> {
    (500_000..=3_000_000_usize, 2_000..=65_000_usize).prop_map(|(total, bytes_each)| Files {
        count: total / bytes_each,
        bytes_each,
    })
}

/// Draws the steps in which up to two bots miss some files, and then return or are restored.
fn absence() -> impl Strategy<Value = Vec<ScriptStep<Operation>>> {
    let faults = [
        (Fault::Stop, Fault::Restart),
        (Fault::Partition, Fault::Heal),
        (Fault::BackUp, Fault::RestoreBackup),
    ];
    let absentees = proptest::collection::vec((0..MAX_BOTS, select(faults.to_vec())), 0..=2);

    let parts = (absentees, 0..MAX_BOTS, files(), 0..60_000_u16);
    parts.prop_map(|(absentees, author, files, mut absence_ms)| {
        let mut steps = Vec::new();
        for &(bot, (departure, _)) in &absentees {
            steps.push(fault_step(0, bot, departure));
        }
        steps.push(ScriptStep {
            after_ms: 0,
            bot: author,
            action: ScriptAction::Run(Operation::PutFiles(files)),
        });
        for &(bot, (_, arrival)) in &absentees {
            steps.push(fault_step(std::mem::take(&mut absence_ms), bot, arrival));
        }
        steps
    })
}

const fn fault_step(after_ms: u16, bot: u8, fault: Fault) -> ScriptStep<Operation> {
    ScriptStep {
        after_ms,
        bot,
        action: ScriptAction::Fault(fault),
    }
}

fn sample<T: Debug>(strategy: impl Strategy<Value = T>) -> impl Strategy<Value = Vec<T>> {
    proptest::collection::vec(strategy, 1..=10)
}

/// Restricts `strategy` to the variants of an enum that occur in `sample`.
fn of_kinds<T: Debug>(
    strategy: impl Strategy<Value = T>,
    sample: Vec<T>,
) -> impl Strategy<Value = T> {
    let kinds: Vec<_> = sample.iter().map(discriminant).collect();
    strategy.prop_filter("another kind", move |value| {
        kinds.contains(&discriminant(value))
    })
}

fn operation() -> impl Strategy<Value = Operation> {
    use MemberRole::{Learner, Reader, Voter};
    use Operation::*;

    let size = prop_oneof![3 => 0..16_u8, 1 => 16..=250_u8];
    let role = select(&[Learner, Voter, Reader][..]);
    let arguments = (0..3_u8, size, 0..MAX_BOTS, role);
    let kind = proptest::arbitrary::any::<Index>().no_shrink();
    (kind, arguments).prop_map(|(kind, (key, size, member, role))| {
        let has_cutoff = key == 2;
        *kind.get(&[
            Publish { size },
            Put { key, size },
            PutExpiring {
                key,
                seconds: size + 1,
            },
            PutOwn { key },
            Delete { key },
            Append,
            RemoveRecord,
            Increment,
            Cycle,
            Send { to: member },
            Call { to: member },
            CallAll,
            Claim { task: key },
            Rename { member },
            SetRole {
                member,
                role,
                has_cutoff,
            },
            Remove { member, has_cutoff },
            Resign,
            Leave,
        ])
    })
}

#[test]
fn lost_disk_excuses_only_its_own_bot_and_those_that_it_has_invited() {
    for (victim, excused) in [(0, vec![0, 2, 3]), (1, vec![1]), (2, vec![2])] {
        let schedule = Schedule {
            founders: 2,
            has_fixed_members: false,
            invited: vec![InvitedRole::Learner; 2],
            starts_during_vote: true,
            topology: Topology::Mesh,
            bytes_per_second: None,
            shared_line: None,
            files: None,
            recovery: Recovery::Never,
            script: Script {
                seed: 0,
                steps: vec![fault_step(0, victim, Fault::LoseDisk)],
            },
        };
        let found = Vec::from_iter((0..4).filter(|bot| schedule.may_end_outside(*bot)));
        assert_eq!(found, excused);
    }
}
