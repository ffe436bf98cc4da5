//! What a community shares, and who may write it.
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::header::is_namespace;
use crate::identity::BotId;
use crate::time::UnixMillis;

/// Whose word holds in a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Rule {
    /// Each member has keys of its own, which the others read.
    Own,
    /// All members share the keys; the newest word holds.
    Shared,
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
pub enum Mode {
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
    Name,
    /// The name is the store's own, or declared already.
    #[error("this namespace is there already")]
    Taken,
    /// More than 200.
    #[error("a community has at most 200 namespaces")]
    TooMany,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Declared {
    pub(super) name: String,
    pub(super) rule: Rule,
    pub(super) budget: Quota,
    pub(super) mode: Mode,
}

/// A declared namespace, by its place in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Space(pub(super) u8);

/// What a community shares: the same list in every bot, except for the modes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(
        try_from = "Vec<(String, Rule, Quota)>",
        into = "Vec<(String, Rule, Quota)>"
    )
)]
pub struct Namespaces(Vec<Declared>);

/// Where members say what they have forgotten, under the names of namespaces: the store's own one.
pub(super) const FLOOR: &str = "floor";

/// More would be a sign that keys are meant; they are numbered with a byte.
const MAX_NAMESPACES: usize = 200;

impl Default for Namespaces {
    fn default() -> Self {
        let budget = Quota {
            entries: MAX_NAMESPACES as u32,
            bytes: 0,
            writes_per_hour: 0,
        };
        Self(
            [Declared {
                name: FLOOR.into(),
                rule: Rule::Own,
                budget,
                mode: Mode::Ignore,
            }]
            .into(),
        )
    }
}

impl From<Namespaces> for Vec<(String, Rule, Quota)> {
    fn from(declared: Namespaces) -> Self {
        declared
            .iter()
            .map(|(name, rule, budget)| (name.into(), rule, budget))
            .collect()
    }
}

impl TryFrom<Vec<(String, Rule, Quota)>> for Namespaces {
    type Error = NamespaceError;

    fn try_from(declared: Vec<(String, Rule, Quota)>) -> Result<Self, NamespaceError> {
        declared
            .into_iter()
            .try_fold(Self::default(), |all, (name, rule, budget)| {
                all.declare(&name, rule, budget)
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
        rule: Rule,
        budget: Quota,
    ) -> Result<Self, NamespaceError> {
        if !is_namespace(name.as_bytes()) {
            return Err(NamespaceError::Name);
        }
        let Err(at) = self.place(name) else {
            return Err(NamespaceError::Taken);
        };
        if self.0.len() > MAX_NAMESPACES {
            return Err(NamespaceError::TooMany);
        }
        self.0.insert(
            at,
            Declared {
                name: name.into(),
                rule,
                budget,
                mode: Mode::Apply,
            },
        );
        Ok(self)
    }

    /// What was declared, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Rule, Quota)> {
        let declared = self.spaces().map(|space| self.declared(space));
        declared.map(|declared| (&declared.name[..], declared.rule, declared.budget))
    }

    /// All but the store's own.
    pub(super) fn spaces(&self) -> impl Iterator<Item = Space> {
        (0..)
            .map(Space)
            .zip(&self.0)
            .filter(|(_, declared)| declared.name != FLOOR)
            .map(|(space, _)| space)
    }

    pub(super) fn set_mode(&mut self, name: &str, mode: Mode) {
        if let Ok(at) = self.place(name) {
            self.0[at].mode = mode;
        }
    }

    pub(super) fn find(&self, name: &str) -> Option<Space> {
        Some(Space(
            u8::try_from(self.place(name).ok()?).expect("there are few"),
        ))
    }

    pub(super) fn name(&self, space: Space) -> &str {
        &self.declared(space).name
    }

    pub(super) fn declared(&self, space: Space) -> &Declared {
        &self.0[usize::from(space.0)]
    }

    /// Most entries of one author that others keep.
    pub(super) fn most(&self, space: Space) -> u32 {
        self.declared(space).budget.entries.saturating_mul(2)
    }

    fn place(&self, name: &str) -> Result<usize, usize> {
        self.0
            .binary_search_by(|declared| declared.name.as_str().cmp(name))
    }
}

/// What somebody's word counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStanding {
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
pub struct Members(BTreeMap<BotId, MemberStanding>);

impl Members {
    /// The members of now.
    pub fn new(current: impl IntoIterator<Item = BotId>) -> Self {
        Self(
            current
                .into_iter()
                .map(|who| (who, MemberStanding::Member))
                .collect(),
        )
    }

    /// Adds one that was a member, unless it is one again.
    #[must_use]
    pub fn with_former(mut self, who: BotId, until: UnixMillis) -> Self {
        self.0
            .entry(who)
            .or_insert(MemberStanding::Former { until });
        self
    }

    /// What somebody's word counts.
    #[must_use]
    pub fn standing(&self, who: &BotId) -> MemberStanding {
        self.0.get(who).copied().unwrap_or(MemberStanding::Unknown)
    }

    /// The members of now.
    pub fn current(&self) -> impl Iterator<Item = &BotId> {
        self.0
            .iter()
            .filter(|(_, standing)| **standing == MemberStanding::Member)
            .map(|(who, _)| who)
    }
}
