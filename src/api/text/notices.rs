//! Warnings about problems that the owner has to solve.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::{format_time, label};
use crate::api::rules::format_duration;
use crate::api::{NamedBot, Warning, WarningKind};
use crate::time::UnixMillis;

/// Formats the size of a clock offset, rounded to minutes, hours or days.
fn format_offset(seconds: i64) -> String {
    let seconds = seconds.unsigned_abs();
    let unit = match seconds {
        ..7_200 => 60,
        7_200..172_800 => 3_600,
        _ => 86_400,
    };
    format_duration(Duration::from_secs((seconds + unit / 2) / unit * unit))
}

pub(crate) fn inviter_unreachable(cause: &str) -> String {
    format!(
        "The inviter cannot be reached ({cause}). This bot keeps trying. Ask the inviter's owner \
         whether it is running, reachable at that address and still a member."
    )
}

/// Why a bot waits before it signs something that cannot be undone.
pub(crate) enum Pause {
    /// It is a restored sole voter, and has not heard from these members.
    Unheard(Vec<NamedBot>),
    /// It was restored or has lost data, and knows no other member.
    Alone,
    /// It stores this many entries that are dated in the future, and cannot tell whether its clock
    /// is slow now or was fast when it accepted them. `obstacle` is `None` if `resume` would redate
    /// them.
    Clock {
        entries: usize,
        latest: UnixMillis,
        now: UnixMillis,
        obstacle: Option<ClockObstacle>,
    },
}

/// Why `resume` would not redate the future entries now.
pub(crate) enum ClockObstacle {
    /// The other members say that this bot's clock is slow.
    Behind,
    /// The bot is also paused after a restore, and `resume` would end that pause instead.
    Restored,
}

impl Pause {
    /// The most members that the sentences name.
    const MAX_NAMED: usize = 8;
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unheard(members) => {
                let named = members.iter().take(Self::MAX_NAMED).map(label);
                let unnamed = members.len().saturating_sub(Self::MAX_NAMED);
                let more = (unnamed > 0).then(|| format!("{unnamed} more"));
                write!(
                    f,
                    "This bot is the only voter, and its state was restored or copied, so it may \
                     have forgotten its latest decisions. It makes no new ones until it is linked with \
                     all other members at once, and still waits for {}. Ask their owners to start \
                     them, or to run ``interbot doctor``. If they are gone for good, or nothing was \
                     decided since the backup or copy, run `interbot resume`; otherwise that can \
                     fork the community.",
                    named.chain(more).collect::<Vec<_>>().join(", ")
                )
            }
            Self::Alone => f.write_str(
                "This bot's state was restored, copied or partly lost, and lists no other member. \
                 In case others have joined, it collects no garbage and may refuse decisions until \
                 one of them connects. If it is still the only member, run `interbot resume`.",
            ),
            Self::Clock {
                entries,
                latest,
                now,
                obstacle,
            } => write!(
                f,
                "This computer's clock shows {}, but {entries} of the stored entries are dated \
                 later, up to {}. Either the clock is slow, or it was fast before. If it is wrong, \
                 correct it. If it is right, {}.",
                format_time(*now),
                format_time(*latest),
                match obstacle {
                    None =>
                        "run `interbot resume`, which dates this bot's entries to the present for \
                         good, and sets those of other members aside",
                    Some(ClockObstacle::Behind) =>
                        "the rest of the community is ahead of it, so ask the other owners to \
                         correct their clocks, and then run `interbot doctor`",
                    Some(ClockObstacle::Restored) =>
                        "run `interbot doctor` again once the wait for other members has ended",
                }
            ),
        }
    }
}

/// Why a bot needs a later release. The sentences never advise a recovery (M-68.4).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpgradeNeed {
    Outdated { version: u16 },
    Proposed { number: u64, version: u16 },
    Refused,
}

impl fmt::Display for UpgradeNeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outdated { version } => write!(
                f,
                "The community has moved to protocol version {version}, which this bot does not \
                 implement, so upgrade interbot and restart the bot. Until then it works alone, \
                 and exchanges nothing with the other members. It keeps its data."
            ),
            Self::Proposed { number, version } => write!(
                f,
                "Proposal {number} would move the community to protocol version {version}, which \
                 this bot does not implement, so upgrade interbot and restart the bot. Until then \
                 it cannot vote yes, and is cut off if the proposal passes. A voter that cannot \
                 upgrade in time, or finds no such release, should vote no."
            ),
            Self::Refused => f.write_str(
                "A connection has failed because the other side says that it needs another \
                 protocol version. Its identity could not be checked. Ask the other owners whether \
                 they use a later release, and if so, upgrade interbot.",
            ),
        }
    }
}

/// A problem that the node warns its owner of.
pub(crate) enum Notice {
    DamagedSettings,
    /// This many storage items were damaged.
    DamagedItems(usize),
    DamagedValue,
    /// The host has confirmed no write for this many seconds.
    UnconfirmedWrite(u64),
    /// The host has left a load unanswered for this many seconds.
    UnansweredLoad(u64),
    FutureWrite(NamedBot),
    /// The local clock is ahead by this many seconds, which may be negative.
    ClockAhead(i64),
    Diverged(NamedBot),
    /// The member has another value for the named setting.
    Mismatch(NamedBot, &'static str),
    ConflictingHeads(NamedBot),
    /// The voter has equivocated at this height.
    ConflictingBlocks(NamedBot, u64),
    /// The voter has signed both sides of a fork at this height.
    Fork(NamedBot, u64),
    /// Holds the member that reports it, unless this bot has proof.
    DuplicateIdentity(Option<NamedBot>),
    Rollback,
    /// Holds the sentences of each [`Pause`].
    Paused(String),
    Upgrade(UpgradeNeed),
    OtherBranch(NamedBot),
    /// This name in an allow list denotes no member.
    UnknownGrantee(String),
    /// This name in an allow list stands for the bot, which no longer has it.
    FormerGrantee(String, NamedBot),
}

impl Notice {
    pub(crate) const fn subject(&self) -> (WarningKind, Option<&NamedBot>) {
        match self {
            Self::DamagedSettings | Self::DamagedItems(_) | Self::DamagedValue => {
                (WarningKind::StorageCorrupted, None)
            }
            Self::UnconfirmedWrite(_) | Self::UnansweredLoad(_) => {
                (WarningKind::StorageStalled, None)
            }
            Self::FutureWrite(bot) => (WarningKind::ClockSkew, Some(bot)),
            Self::ClockAhead(_) => (WarningKind::ClockSkew, None),
            Self::Diverged(bot) => (WarningKind::DataDiverged, Some(bot)),
            Self::Mismatch(bot, _) => (WarningKind::ConfigurationMismatch, Some(bot)),
            Self::ConflictingHeads(bot) | Self::ConflictingBlocks(bot, _) | Self::Fork(bot, _) => {
                (WarningKind::Misbehaviour, Some(bot))
            }
            Self::DuplicateIdentity(_) => (WarningKind::DuplicateIdentity, None),
            Self::Rollback => (WarningKind::Rollback, None),
            Self::Upgrade(_) => (WarningKind::Upgrade, None),
            Self::Paused(_) => (WarningKind::Paused, None),
            Self::OtherBranch(bot) => (WarningKind::OtherBranch, Some(bot)),
            Self::UnknownGrantee(_) => (WarningKind::AllowList, None),
            Self::FormerGrantee(_, bot) => (WarningKind::AllowList, Some(bot)),
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DamagedSettings => {
                f.write_str("The stored addresses of other members were damaged. Check the disk.")
            }
            Self::DamagedItems(count) => write!(
                f,
                "{count} of this bot's stored items were damaged. Shared data is fetched again \
                 from the other members. Check the disk."
            ),
            Self::DamagedValue => f.write_str(
                "A stored value was damaged. It is fetched again from the other members. Check the \
                 disk.",
            ),
            Self::UnconfirmedWrite(secs) => write!(
                f,
                "This bot's storage has not confirmed a write for {secs} s. Writes, votes and an \
                 orderly stop wait for it. Check the disk. A custom host must answer \
                 `Action::Persist` with `Input::Persisted`."
            ),
            Self::UnansweredLoad(secs) => write!(
                f,
                "This bot's storage has not answered a read for {secs} s. Requests for that value \
                 wait for it. Check the disk. A custom host must answer `Action::Load` with \
                 `Input::Loaded`."
            ),
            Self::FutureWrite(bot) => write!(
                f,
                "A write of {} is dated in the future, so this bot has refused it. Check the \
                 clocks of both computers.",
                label(bot)
            ),
            Self::ClockAhead(seconds) => {
                let (direction, effect) = if *seconds > 0 {
                    (
                        "ahead of",
                        "They refuse what this bot writes, so its writes reach none of them",
                    )
                } else {
                    (
                        "behind",
                        "This bot refuses what they write, and its writes lose to theirs",
                    )
                };
                write!(
                    f,
                    "This computer's clock is about {} {direction} the rest of the community. \
                     {effect}. Correct the clock or, if it is right, tell the other owners.",
                    format_offset(*seconds),
                )
            }
            // The five minutes are the replica's `DIVERGENCE_REPORT_DELAY`.
            Self::Diverged(bot) => write!(
                f,
                "The shared data of {} has differed from this bot's for five minutes. Check the \
                 clocks and member lists of both bots, and whether their link is too slow for the \
                 writes.",
                label(bot)
            ),
            Self::Mismatch(bot, setting) => write!(
                f,
                "{} has a different {setting} than this bot. Configure the same on all bots.",
                label(bot)
            ),
            Self::ConflictingHeads(bot) => write!(
                f,
                "{} has signed conflicting status reports. Its key may be in use on two computers. \
                 Ask its owner.",
                label(bot)
            ),
            Self::ConflictingBlocks(bot, height) => write!(
                f,
                "{} has signed two conflicting blocks at height {height}. Its key may be stolen, \
                 run on two computers, or have been restored from a backup. Ask its owner.",
                label(bot)
            ),
            Self::Fork(bot, height) => write!(
                f,
                "The membership history has forked at height {height}, and {} is among the signers \
                 of both sides. It may have been misled. Agree with the other owners on a \
                 recovery.",
                label(bot)
            ),
            Self::DuplicateIdentity(reporter) => {
                f.write_str("Another process is running with this bot's key")?;
                if let Some(reporter) = reporter {
                    write!(f, ", according to {}", label(reporter))?;
                }
                f.write_str(". If the data directory was copied, stop one of the two bots.")
            }
            Self::OtherBranch(bot) => write!(
                f,
                "{} says that it is on another branch of the membership history, because only one \
                 of the two bots follows a recovery. They exchange no data. This bot's status has \
                 the details.",
                label(bot)
            ),
            Self::UnknownGrantee(name) => write!(
                f,
                "No single member was called {name:?} when that name first appeared in a command's \
                 allow list, so it grants nothing. Use the bot's id."
            ),
            Self::FormerGrantee(name, bot) => write!(
                f,
                "In the allow lists of this bot's commands, {name:?} still stands for {}. To allow \
                 the member that has this name now, use its id.",
                label(bot)
            ),
            Self::Upgrade(need) => need.fmt(f),
            Self::Paused(text) => f.write_str(text),
            Self::Rollback => f.write_str(
                "This bot's stored state is older than its last run, probably because it was \
                 restored from a backup. It catches up from the other members.",
            ),
        }
    }
}

impl From<Notice> for Warning {
    fn from(notice: Notice) -> Self {
        let (kind, member) = notice.subject();
        Self {
            kind,
            member: member.cloned(),
            message: notice.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_is_rounded_to_a_fitting_unit() {
        let offsets = [601, -10_799, 365 * 86_400 - 1];
        assert_eq!(offsets.map(format_offset), ["10m", "3h", "365d"]);
    }
}
