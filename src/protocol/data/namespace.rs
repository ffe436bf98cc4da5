//! Namespace declarations (merge policies and quotas), and the set of authorised authors.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::entry::is_valid_namespace;
use crate::identity::BotId;
use crate::time::UnixMillis;

/// How a read of the replicated key-value store combines the values that different members wrote
/// under the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum MergePolicy {
    /// A merge policy under which each member has its own value for each key, so a read must
    /// specify whose value it wants.
    PerAuthor,
    /// The most recent write or deletion by any member wins. Ties go to the greater author id.
    LastWriterWins,
    /// A merge policy under which a value takes effect once at least this many current members have
    /// written that same value under the key.
    ///
    /// If several values qualify, the one with the most authors wins, and then the one with the
    /// smallest hash.
    Threshold(u32),
}

/// Limits on what each member may write in one namespace (rule E-4 of the
/// [specification](crate::manual::data)).
///
/// A bot enforces the quota on its own writes. It accepts up to twice as much from other members,
/// which leaves room for tombstones and for differences in accounting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Quota {
    /// Maximum number of keys for which one member may have a value in the namespace. Defaults to
    /// 10,000.
    pub entries: u32,
    /// Maximum total length of one member's values in the namespace, in bytes. Defaults to 10 MiB.
    pub bytes: u64,
    /// Maximum number of writes per hour by one member in the namespace. Defaults to 10,000.
    pub writes_per_hour: u32,
}

impl Quota {
    /// Creates a quota of `entries` keys, `bytes` bytes of values and `writes_per_hour` writes.
    #[must_use]
    pub const fn new(entries: u32, bytes: u64, writes_per_hour: u32) -> Self {
        Self {
            entries,
            bytes,
            writes_per_hour,
        }
    }
}

impl Default for Quota {
    /// Returns a quota of 10,000 keys, 10 MiB and 10,000 writes per hour.
    ///
    /// That is enough to import a long-running bot's database at once. A member that reaches twice
    /// the entry limit costs every other member about 7 MB of memory.
    fn default() -> Self {
        Self {
            entries: 10_000,
            bytes: 10 * 1024 * 1024,
            writes_per_hour: 10_000,
        }
    }
}

/// How the local bot reacts to changes in a namespace of the shared data. The policy is not
/// replicated and does not affect the Merkle root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum LocalPolicy {
    /// Emits change events for the namespace, and advises the application to enforce its values
    /// (for example, to apply a shared ban) without asking the owner.
    #[default]
    Apply,
    /// Emit change events for the namespace, but leave it to the bot's owner to act on the values.
    Notify,
    /// Replicate the namespace's entries for other members, but emit no change events.
    Ignore,
}

/// Error returned by [`Namespaces::declare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NamespaceError {
    /// The namespace name is not 1 to 32 lower-case ASCII letters, digits and `-`.
    #[error("invalid namespace name: expected 1 to 32 lower-case letters, digits or `-`")]
    InvalidName,
    /// The namespace name is already declared, or is the reserved name `floor`.
    #[error("namespace is already declared or reserved")]
    AlreadyDeclared,
    /// The limit of 200 namespaces has been reached.
    #[error("limit of 200 namespaces reached")]
    TooMany,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamespaceConfig {
    pub(super) name: String,
    pub(super) merge_policy: MergePolicy,
    pub(super) quota: Quota,
    pub(super) local_policy: LocalPolicy,
}

/// Index of a namespace in [`Namespaces`], which is sorted by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NamespaceId(pub(super) u8);

/// The namespaces that a community replicates, each with a [`MergePolicy`] and a [`Quota`].
///
/// All members must declare the same namespaces. A bot drops entries in namespaces that it has not
/// declared, so its root would never match the others'. The default is an empty set.
///
/// # Examples
///
/// ```
/// use interbot::{MergePolicy, Namespaces, Quota};
///
/// let namespaces = Namespaces::default()
///     .declare("facts", MergePolicy::LastWriterWins, Quota::default())?
///     .declare("bans", MergePolicy::Threshold(2), Quota::new(1_000, 64 * 1024, 100))?;
/// assert_eq!(namespaces.iter().count(), 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(
        try_from = "Vec<(String, MergePolicy, Quota)>",
        into = "Vec<(String, MergePolicy, Quota)>"
    )
)]
pub struct Namespaces(Vec<NamespaceConfig>);

/// Reserved namespace for garbage collection markers. In it, an author declares for each other
/// namespace a version up to which that author's entries are void.
pub(super) const FLOOR_NAMESPACE: &str = "floor";

/// Maximum number of declared namespaces. A [`NamespaceId`] must fit in one byte.
const MAX_NAMESPACES: usize = 200;

impl Default for Namespaces {
    fn default() -> Self {
        let quota = Quota {
            entries: MAX_NAMESPACES as u32,
            bytes: 0,
            writes_per_hour: 0,
        };
        Self(
            [NamespaceConfig {
                name: FLOOR_NAMESPACE.into(),
                merge_policy: MergePolicy::PerAuthor,
                quota,
                local_policy: LocalPolicy::Ignore,
            }]
            .into(),
        )
    }
}

impl From<Namespaces> for Vec<(String, MergePolicy, Quota)> {
    fn from(declared: Namespaces) -> Self {
        declared
            .iter()
            .map(|(name, merge_policy, quota)| (name.into(), merge_policy, quota))
            .collect()
    }
}

impl TryFrom<Vec<(String, MergePolicy, Quota)>> for Namespaces {
    type Error = NamespaceError;

    fn try_from(declared: Vec<(String, MergePolicy, Quota)>) -> Result<Self, NamespaceError> {
        let mut namespaces = Self::default();
        for (name, merge_policy, quota) in declared {
            namespaces = namespaces.declare(&name, merge_policy, quota)?;
        }
        Ok(namespaces)
    }
}

impl Namespaces {
    /// Adds a namespace with the given merge policy and per-member quota.
    ///
    /// # Errors
    ///
    /// Returns [`NamespaceError`] if the name is invalid or already declared, or if 200 namespaces
    /// are declared already.
    pub fn declare(
        mut self,
        name: &str,
        merge_policy: MergePolicy,
        quota: Quota,
    ) -> Result<Self, NamespaceError> {
        if !is_valid_namespace(name.as_bytes()) {
            return Err(NamespaceError::InvalidName);
        }
        let Err(index) = self.search(name) else {
            return Err(NamespaceError::AlreadyDeclared);
        };
        // The list also contains the reserved namespace.
        if self.0.len() > MAX_NAMESPACES {
            return Err(NamespaceError::TooMany);
        }
        self.0.insert(
            index,
            NamespaceConfig {
                name: name.into(),
                merge_policy,
                quota,
                local_policy: LocalPolicy::Apply,
            },
        );
        Ok(self)
    }

    /// Iterates over the name, merge policy and quota of each declared namespace, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, MergePolicy, Quota)> {
        self.ids()
            .map(|ns| self.config(ns))
            .map(|config| (&config.name[..], config.merge_policy, config.quota))
    }

    /// Iterates over the ids of all namespaces except the reserved [`FLOOR_NAMESPACE`].
    pub(super) fn ids(&self) -> impl Iterator<Item = NamespaceId> {
        (0..)
            .map(NamespaceId)
            .zip(&self.0)
            .filter(|(_, config)| config.name != FLOOR_NAMESPACE)
            .map(|(ns, _)| ns)
    }

    pub(super) fn set_local_policy(&mut self, name: &str, policy: LocalPolicy) {
        if let Ok(index) = self.search(name) {
            self.0[index].local_policy = policy;
        }
    }

    /// Returns the id of the namespace `name`, or `None` if it is not declared.
    pub(super) fn find(&self, name: &str) -> Option<NamespaceId> {
        Some(NamespaceId(
            u8::try_from(self.search(name).ok()?).expect("namespace index fits in a u8"),
        ))
    }

    pub(super) fn name(&self, ns: NamespaceId) -> &str {
        &self.config(ns).name
    }

    pub(super) fn config(&self, ns: NamespaceId) -> &NamespaceConfig {
        &self.0[usize::from(ns.0)]
    }

    /// Returns the maximum number of entries, including tombstones, that a replica keeps per author
    /// in a namespace (E-4.2).
    pub(super) fn max_entries(&self, ns: NamespaceId) -> u32 {
        self.config(ns).quota.entries.saturating_mul(2)
    }

    fn search(&self, name: &str) -> Result<usize, usize> {
        self.0
            .binary_search_by(|config| config.name.as_str().cmp(name))
    }
}

/// Membership status of an author, which determines whether its entries are accepted (E-3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthorStatus {
    /// The author is a current member.
    Member,
    /// The author was removed from the community at the time `until`. Replicas accept only its
    /// entries dated at most one day after that.
    Former {
        /// The timestamp of the membership ledger block that removed the author from the community.
        until: UnixMillis,
    },
    /// The author is neither a current nor a former member. Its entries are rejected.
    Unknown,
}

/// The current and former members of a community, which are the bots whose entries the replicated
/// key-value store may accept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members(BTreeMap<BotId, AuthorStatus>);

impl Members {
    /// Creates a set of current members, with no former members.
    pub fn new(current: impl IntoIterator<Item = BotId>) -> Self {
        Self(
            current
                .into_iter()
                .map(|bot| (bot, AuthorStatus::Member))
                .collect(),
        )
    }

    /// Adds a former member that was removed at `until`. Has no effect if the bot is already in the
    /// set.
    #[must_use]
    pub fn with_former(mut self, bot: BotId, until: UnixMillis) -> Self {
        self.0.entry(bot).or_insert(AuthorStatus::Former { until });
        self
    }

    /// Returns the membership status of `bot`.
    #[must_use]
    pub fn status(&self, bot: &BotId) -> AuthorStatus {
        self.0.get(bot).copied().unwrap_or(AuthorStatus::Unknown)
    }

    /// Iterates over the current members in ascending order of id.
    pub fn current(&self) -> impl Iterator<Item = &BotId> {
        self.0
            .iter()
            .filter(|(_, status)| **status == AuthorStatus::Member)
            .map(|(bot, _)| bot)
    }
}
