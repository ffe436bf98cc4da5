//! What a community shares, and who may write it.
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::entry::is_valid_namespace;
use crate::identity::BotId;
use crate::time::UnixMillis;

/// Whose word holds in a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum MergePolicy {
    /// Each member has keys of its own, which the others read.
    PerAuthor,
    /// All members share the keys; the newest word holds.
    LastWriterWins,
    /// A value is in effect once so many current members have said it; of several the one that most said.
    Threshold(u32),
}

/// How much a member may write in a namespace. Its own bot keeps to it; the others bear twice as much, so that nobody is cut
/// short whose bot counts a little differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Quota {
    /// Keys.
    pub entries: u32,
    /// Bytes of all values together.
    pub bytes: u64,
    /// Writes in an hour.
    pub writes_per_hour: u32,
}

impl Default for Quota {
    /// 10,000 keys, 10 MiB, 10,000 writes an hour: what another program has collected over years moves in at once, and a member
    /// that uses twice as much costs each of the others 7 MB of memory.
    fn default() -> Self {
        Self {
            entries: 10_000,
            bytes: 10 * 1024 * 1024,
            writes_per_hour: 10_000,
        }
    }
}

/// What this bot makes of a namespace; the others need not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum LocalPolicy {
    /// What holds in the community holds here.
    #[default]
    Apply,
    /// The owner is told, and decides.
    Notify,
    /// It is carried for the others.
    Ignore,
}

/// Why a namespace cannot be declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NamespaceError {
    /// Its name is not a name.
    #[error("a namespace's name has 1 to 32 lower-case letters, digits and `-`")]
    InvalidName,
    /// The name is the store's own, or declared already.
    #[error("this namespace is there already")]
    AlreadyDeclared,
    /// More than 200.
    #[error("a community has at most 200 namespaces")]
    TooMany,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamespaceConfig {
    pub(super) name: String,
    pub(super) merge_policy: MergePolicy,
    pub(super) quota: Quota,
    pub(super) local_policy: LocalPolicy,
}

/// A declared namespace, by its place in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NamespaceId(pub(super) u8);

/// What a community shares: the same list in every bot, except for the modes.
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

/// Where members say what they have forgotten, under the names of namespaces: the store's own one.
pub(super) const FLOOR_NAMESPACE: &str = "floor";

/// More would be a sign that keys are meant; they are numbered with a byte.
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
        declared
            .into_iter()
            .try_fold(Self::default(), |all, (name, merge_policy, quota)| {
                all.declare(&name, merge_policy, quota)
            })
    }
}

impl Namespaces {
    /// Declares a namespace.
    ///
    /// # Errors
    /// [`NamespaceError`]; nothing is declared.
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

    /// What was declared, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, MergePolicy, Quota)> {
        let config = self.ids().map(|ns| self.config(ns));
        config.map(|config| (&config.name[..], config.merge_policy, config.quota))
    }

    /// All but the store's own.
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

    pub(super) fn find(&self, name: &str) -> Option<NamespaceId> {
        Some(NamespaceId(
            u8::try_from(self.search(name).ok()?).expect("there are few"),
        ))
    }

    pub(super) fn name(&self, ns: NamespaceId) -> &str {
        &self.config(ns).name
    }

    pub(super) fn config(&self, ns: NamespaceId) -> &NamespaceConfig {
        &self.0[usize::from(ns.0)]
    }

    /// Most entries of one author that others keep.
    pub(super) fn max_entries(&self, ns: NamespaceId) -> u32 {
        self.config(ns).quota.entries.saturating_mul(2)
    }

    fn search(&self, name: &str) -> Result<usize, usize> {
        self.0
            .binary_search_by(|config| config.name.as_str().cmp(name))
    }
}

/// What somebody's word counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthorStatus {
    /// A member of now.
    Member,
    /// It was one, and what it wrote up to this time counts.
    Former {
        /// The opening time of the certificate that removed it.
        until: UnixMillis,
    },
    /// Nobody that this bot knows.
    Unknown,
}

/// Who may write, and who could.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members(BTreeMap<BotId, AuthorStatus>);

impl Members {
    /// The members of now.
    pub fn new(current: impl IntoIterator<Item = BotId>) -> Self {
        Self(
            current
                .into_iter()
                .map(|bot| (bot, AuthorStatus::Member))
                .collect(),
        )
    }

    /// Adds one that was a member, unless it is one again.
    #[must_use]
    pub fn with_former(mut self, bot: BotId, until: UnixMillis) -> Self {
        self.0.entry(bot).or_insert(AuthorStatus::Former { until });
        self
    }

    /// What somebody's word counts.
    #[must_use]
    pub fn status(&self, bot: &BotId) -> AuthorStatus {
        self.0.get(bot).copied().unwrap_or(AuthorStatus::Unknown)
    }

    /// The members of now.
    pub fn current(&self) -> impl Iterator<Item = &BotId> {
        self.0
            .iter()
            .filter(|(_, status)| **status == AuthorStatus::Member)
            .map(|(bot, _)| bot)
    }
}
