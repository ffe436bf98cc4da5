//! Namespace ids. Each consists of a name and of the way in which concurrent writes merge.

use core::fmt;

/// Maximum length of a namespace name, in bytes.
const MAX_NAME_LEN: usize = 32;

/// How the writes of different members to the same key combine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum MergeKind {
    /// The most recent write or deletion by any member wins. Ties go to the greater author id.
    #[default]
    LastWriterWins = 0,
    /// Each member has its own value for each key.
    PerAuthor = 1,
    /// Each key holds the sum of all members' increments (a PN-counter).
    Counter = 2,
}

/// The name of a namespace is not 1 to 32 characters of `a-z 0-9 - _ . :`, or starts with `_`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid namespace name: expected 1 to 32 lower-case letters, digits, `-`, `_`, `.` or `:`, \
     and no `_` at the start"
)]
#[non_exhaustive]
pub struct InvalidNamespace;

/// Identifies a group of keys in the shared data, by a name and a [`MergeKind`].
///
/// Namespaces are not declared: one exists as soon as a member writes to it, and every member
/// replicates it. Authors sign the merge kind with each entry, so bots cannot disagree about it.
/// Two namespaces with the same name and different kinds are unrelated.
///
/// # Examples
///
/// ```
/// use interbot::api::MergeKind;
/// use interbot::internal::protocol::data::Namespace;
///
/// const FACTS: Namespace = Namespace::map("facts");
/// assert_eq!(Namespace::new(MergeKind::LastWriterWins, "facts"), Ok(FACTS));
/// assert_ne!(Namespace::per_author("facts"), FACTS);
/// assert!(Namespace::new(MergeKind::Counter, "Not Valid").is_err());
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Namespace {
    kind: MergeKind,
    /// The name, padded with zeros.
    name: [u8; MAX_NAME_LEN],
    len: u8,
}

impl Namespace {
    /// The reserved namespace of garbage collection markers (E-9). [`Namespace::new`] rejects its
    /// name.
    pub(crate) const GC: Self = Self::from_valid(MergeKind::PerAuthor, b"_gc");
    /// The reserved namespace of direct messages (X-5).
    pub const MAIL: Self = Self::from_valid(MergeKind::PerAuthor, b"_mail");
    /// The reserved namespace of the acknowledgements of direct messages (X-6).
    pub const ACK: Self = Self::from_valid(MergeKind::PerAuthor, b"_ack");

    /// Creates the id of the namespace with this merge kind and name.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidNamespace`] unless `name` is 1 to 32 characters of `a-z 0-9 - _ . :`,
    /// and does not start with `_`.
    pub const fn new(kind: MergeKind, name: &str) -> Result<Self, InvalidNamespace> {
        if is_valid_name(name.as_bytes()) {
            Ok(Self::from_valid(kind, name.as_bytes()))
        } else {
            Err(InvalidNamespace)
        }
    }

    /// Returns the id of the last-writer-wins namespace `name`.
    ///
    /// # Panics
    ///
    /// Panics if the name is invalid. Use [`Namespace::new`] for names that are not constants.
    #[must_use]
    pub const fn map(name: &str) -> Self {
        Self::from_constant(MergeKind::LastWriterWins, name)
    }

    /// Returns the id of the namespace `name` in which each member has its own values.
    ///
    /// # Panics
    ///
    /// Panics if the name is invalid. Use [`Namespace::new`] for names that are not constants.
    #[must_use]
    pub const fn per_author(name: &str) -> Self {
        Self::from_constant(MergeKind::PerAuthor, name)
    }

    /// Returns the id of the namespace of counters `name`.
    ///
    /// # Panics
    ///
    /// Panics if the name is invalid. Use [`Namespace::new`] for names that are not constants.
    #[must_use]
    pub const fn counter(name: &str) -> Self {
        Self::from_constant(MergeKind::Counter, name)
    }

    /// Returns how concurrent writes merge in this namespace.
    #[must_use]
    pub const fn kind(&self) -> MergeKind {
        self.kind
    }

    /// Returns the name of the namespace.
    #[must_use]
    pub fn name(&self) -> &str {
        core::str::from_utf8(self.name_bytes()).unwrap_or_default()
    }

    /// Returns `true` if the protocol itself uses the namespace, so that applications never see it.
    pub(crate) const fn is_reserved(&self) -> bool {
        self.name[0] == b'_'
    }

    pub(super) fn name_bytes(&self) -> &[u8] {
        &self.name[..self.len.into()]
    }

    /// Returns the two bytes that precede the name in an entry: the merge kind and the name's
    /// length.
    pub(super) const fn header(&self) -> [u8; 2] {
        [self.kind as u8, self.len]
    }

    /// Decodes a namespace id from the fields of an entry. Returns `None` if the merge kind is
    /// unknown or the name is invalid.
    pub(super) fn decode(kind: u8, name: &[u8]) -> Option<Self> {
        let kind = match kind {
            0 => MergeKind::LastWriterWins,
            1 => MergeKind::PerAuthor,
            2 => MergeKind::Counter,
            _ => return None,
        };
        let is_reserved = [Self::GC, Self::MAIL, Self::ACK]
            .iter()
            .any(|reserved| kind == reserved.kind && name == reserved.name_bytes());
        (is_reserved || is_valid_name(name)).then(|| Self::from_valid(kind, name))
    }

    const fn from_constant(kind: MergeKind, name: &str) -> Self {
        assert!(is_valid_name(name.as_bytes()), "invalid namespace name");
        Self::from_valid(kind, name.as_bytes())
    }

    const fn from_valid(kind: MergeKind, name: &[u8]) -> Self {
        let mut padded = [0; MAX_NAME_LEN];
        padded.split_at_mut(name.len()).0.copy_from_slice(name);
        Self {
            kind,
            name: padded,
            len: name.len() as u8,
        }
    }
}

const fn is_valid_name(mut name: &[u8]) -> bool {
    // A leading `_` marks the reserved namespaces.
    if matches!(name, [] | [b'_', ..]) || name.len() > MAX_NAME_LEN {
        return false;
    }
    while let [
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b':',
        rest @ ..,
    ] = name
    {
        name = rest;
    }
    name.is_empty()
}

impl fmt::Debug for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({})", self.kind, self.name())
    }
}
