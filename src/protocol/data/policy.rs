//! The rules that a community sets for its shared data: who may write, and how much.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::SignedEntry;
use super::store::RejectReason;
use crate::identity::BotId;
use crate::time::UnixMillis;

/// Minimum time for which overwritten and deleted values stay recoverable (E-11).
const MIN_RETENTION: Duration = Duration::from_hours(30 * 24);

/// Limits on what each member may keep in the shared data, over all namespaces (rule E-4 of the
/// [specification](crate::manual::data)).
///
/// A member's current values count, and so do its deletions for as long as they hide a value. Its
/// values that are deleted, expired or overwritten do not. Replicas hold up to twice the quota for
/// each member, which leaves room for those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Quota {
    /// Maximum number of one member's entries. Defaults to 100,000.
    pub max_entries: u64,
    /// Maximum total size of one member's entries, in bytes. An entry's size is that of its key and
    /// value plus about 130 bytes. Defaults to 256 MiB.
    pub max_bytes: u64,
}

impl Quota {
    /// Creates a quota of `max_entries` entries and `max_bytes` bytes for each member.
    #[must_use]
    pub const fn new(max_entries: u64, max_bytes: u64) -> Self {
        Self {
            max_entries,
            max_bytes,
        }
    }

    /// Returns the greater of each of the two limits.
    fn max(self, other: Self) -> Self {
        Self::new(
            self.max_entries.max(other.max_entries),
            self.max_bytes.max(other.max_bytes),
        )
    }

    /// Returns both limits multiplied by `numerator / denominator`, rounded down.
    pub(super) const fn scaled(self, numerator: u64, denominator: u64) -> Self {
        Self {
            max_entries: self.max_entries.saturating_mul(numerator) / denominator,
            max_bytes: self.max_bytes.saturating_mul(numerator) / denominator,
        }
    }
}

impl Default for Quota {
    fn default() -> Self {
        Self::new(100_000, 256 * 1024 * 1024)
    }
}

/// Which of its entries a bot has lost by becoming a reader or a former member (E-3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalCutoff {
    /// All of its entries are void.
    VoidsAll,
    /// The entries that it first wrote after this time are void.
    VoidsAfter(UnixMillis),
}

impl RemovalCutoff {
    /// Converts from the form that the ledger and the settings use, in which 0 voids all entries.
    #[must_use]
    pub const fn from_time(time: UnixMillis) -> Self {
        match time {
            UnixMillis(0) => Self::VoidsAll,
            _ => Self::VoidsAfter(time),
        }
    }

    /// The inverse of [`from_time`](Self::from_time).
    pub(super) const fn to_time(self) -> UnixMillis {
        match self {
            Self::VoidsAll => UnixMillis(0),
            Self::VoidsAfter(time) => time,
        }
    }

    fn voids(self, signed: &SignedEntry) -> bool {
        match self {
            Self::VoidsAll => true,
            // A renewal gives an old value a new version, but keeps its `since`. Comparing `since`
            // spares the values that were merely renewed after the cutoff (E-8).
            Self::VoidsAfter(time) => signed.since().time() > time,
        }
    }
}

/// How a community's members and quota are decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Governance {
    /// Each bot's configuration fixes them.
    #[default]
    Fixed,
    /// The voters decide them.
    Voted {
        /// The time that the community takes to decide on a removal.
        voting_period: Duration,
    },
}

/// Everything that the shared data needs to know about the community's membership and rules.
///
/// Replicas converge if their policies are equal. Any field may change at any time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataPolicy {
    /// The limits on what each member may keep in the shared data.
    pub quota: Quota,
    /// The highest limits that the community has ever had, or `None` if it has no ledger. Replicas
    /// keep room for them, so that lowering the quota evicts nothing (E-4.2).
    pub highest_quota: Option<Quota>,
    /// The current members. They may write, unless they are readers.
    pub members: BTreeSet<BotId>,
    /// The members that may not write, each with a cutoff like that of a former member (E-3).
    pub readers: BTreeMap<BotId, RemovalCutoff>,
    /// The members whose endorsements count.
    pub voters: BTreeSet<BotId>,
    /// The former members, each with the cutoff of its removal (E-3). Ignored for a bot that is
    /// also in [`members`](Self::members).
    ///
    /// All entries of a former member without a cutoff remain valid.
    pub former_members: BTreeMap<BotId, Option<RemovalCutoff>>,
    /// How the members and the quota are decided.
    pub governance: Governance,
}

impl DataPolicy {
    /// Creates the policy of a community with a fixed member list, in which every member counts as
    /// a voter.
    pub fn fixed(members: impl IntoIterator<Item = BotId>, quota: Quota) -> Self {
        let members: BTreeSet<BotId> = members.into_iter().collect();
        Self {
            quota,
            voters: members.clone(),
            members,
            governance: Governance::Fixed,
            ..Self::default()
        }
    }

    /// Returns the quota by which the size of the tree is measured: Q in E-4.2.
    pub(super) fn capacity(&self) -> Quota {
        match self.highest_quota {
            Some(highest) => self.quota.max(highest),
            None => self.quota,
        }
    }

    /// Returns `true` if the members and the quota are known, and come from this bot's
    /// configuration.
    pub(super) fn has_fixed_members(&self) -> bool {
        self.governance == Governance::Fixed && !self.members.is_empty()
    }

    /// Returns `true` if `bot` is a current or former member.
    pub(super) fn is_known(&self, bot: &BotId) -> bool {
        self.members.contains(bot) || self.former_members.contains_key(bot)
    }

    /// Returns `true` if `bot` is a member other than a reader.
    pub(super) fn may_write(&self, bot: &BotId) -> bool {
        self.members.contains(bot) && !self.readers.contains_key(bot)
    }

    /// Checks that the author of `signed` was allowed to write it (E-3).
    pub(super) fn authorise(&self, signed: &SignedEntry) -> Result<(), RejectReason> {
        let author = signed.author();
        if self.may_write(&author) {
            return Ok(());
        }

        let cutoff = if let Some(cutoff) = self.readers.get(&author) {
            Some(*cutoff)
        } else if let Some(cutoff) = self.former_members.get(&author) {
            *cutoff
        } else {
            return Err(RejectReason::UnknownAuthor);
        };
        if cutoff.is_some_and(|cutoff| cutoff.voids(signed)) {
            return Err(RejectReason::AfterCutoff);
        }
        Ok(())
    }

    /// Returns the time for which overwritten and deleted values stay recoverable: 30 days, or four
    /// voting periods if that is longer (E-10.1, E-11).
    pub(super) fn retention(&self) -> Duration {
        match self.governance {
            Governance::Fixed => MIN_RETENTION,
            Governance::Voted { voting_period } => {
                voting_period.saturating_mul(4).max(MIN_RETENTION)
            }
        }
    }

    /// Returns the [retention period](Self::retention) in milliseconds.
    pub(super) fn retention_ms(&self) -> u64 {
        u64::try_from(self.retention().as_millis()).unwrap_or(u64::MAX)
    }
}
