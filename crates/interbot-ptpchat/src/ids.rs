//! Identifiers of nodes, channels and messages (PT-3).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::cmp::Ordering;
use core::fmt;

use interbot::internal::crypto::sha256;

/// Maximum length of a node's name in bytes. The reference implementation has no limit.
pub(super) const MAX_NAME_LEN: usize = 32;

/// The id of a node, a channel or a message.
///
/// A GUID is never zero, which the reference client sends for an unset id. GUIDs are ordered like
/// their text forms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(u128);

impl Guid {
    /// Creates a version 4 GUID from random bytes.
    ///
    /// ptpchat's reference server overwrites the version and variant bits of every id that it
    /// reads, so it would corrupt a GUID of any other version.
    #[must_use]
    pub const fn from_random(bytes: [u8; 16]) -> Self {
        let random = u128::from_be_bytes(bytes);
        Self(random & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62)
    }

    /// Derives a node's id from its Ed25519 key, so that no other key can claim the id (PT-18).
    pub(super) fn from_public_key(key: &[u8; 32]) -> Self {
        let hash = sha256(&[b"interbot ptpchat node\0", key]);
        Self::from_random(
            *hash
                .first_chunk()
                .expect("SHA-256 output is longer than 16 bytes"),
        )
    }

    /// Derives the initial id of a channel (PT-15).
    ///
    /// The smallest id wins when channels merge, but a node of the first dialect never changes its
    /// own. So this id is the same at all nodes, and larger than nearly every random one.
    pub(super) fn for_channel(name: &str, is_closed: bool) -> Self {
        let hash = sha256(&[
            b"interbot ptpchat channel\0",
            &[u8::from(is_closed)],
            name.as_bytes(),
        ]);
        let mut bytes = [0xff; 16];
        bytes[4..].copy_from_slice(&hash[..12]);
        Self::from_random(bytes)
    }

    /// Parses a GUID in any of the five .NET formats: `N` (digits), `D` (hyphens), `B` (braces),
    /// `P` (parentheses) or `X` (hexadecimal fields).
    ///
    /// Returns `None` if `text` is malformed or the GUID is zero.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let within = |open, close| text.strip_prefix(open)?.strip_suffix(close);

        let mut digits = String::new();
        if let Some(numbers) = within("{0x", "}}") {
            for (index, number) in numbers.splitn(12, ',').enumerate() {
                let width = [8, 4, 4].get(index).copied().unwrap_or(2);
                let number = number
                    .trim()
                    .trim_start_matches('{')
                    .trim_start_matches("0x");
                digits += &format!("{number:0>width$}");
            }
        } else {
            let bare = within("{", "}")
                .or_else(|| within("(", ")"))
                .unwrap_or(text);
            let has_hyphens = bare.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
            digits = if has_hyphens {
                bare.replace('-', "")
            } else {
                bare.to_string()
            };
        }

        let is_valid = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        u128::from_str_radix(&digits, 16)
            .ok()
            .filter(|number| is_valid && *number != 0)
            .map(Self)
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |from: u32, digits: u32| {
            self.0 >> (128 - 4 * (from + digits)) & ((1 << (4 * digits)) - 1)
        };
        write!(
            f,
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            part(0, 8),
            part(8, 4),
            part(12, 4),
            part(16, 4),
            part(20, 12)
        )
    }
}

impl fmt::Debug for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A node's id and name. Comparisons use only the id.
#[derive(Clone, Debug)]
pub struct ChatNode {
    /// The node's id.
    pub id: Guid,
    /// The node's name in ASCII letters and digits, or an empty string if it is not known.
    pub name: Arc<str>,
}

impl ChatNode {
    /// Pairs a node id with a display name. Returns `None` unless `name` is at most 32 ASCII
    /// letters and digits.
    pub(super) fn new(id: Guid, name: &str) -> Option<Self> {
        let is_name = name.len() <= MAX_NAME_LEN && name.bytes().all(|c| c.is_ascii_alphanumeric());
        is_name.then(|| Self {
            id,
            name: name.into(),
        })
    }

    /// Parses `name@guid` or a bare GUID.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.trim().split_once('@') {
            Some(("", _)) => None,
            Some((name, id)) => Self::new(Guid::parse(id)?, name),
            None => Self::new(Guid::parse(text)?, ""),
        }
    }
}

/// Formats the node as `name@guid`, or as a bare GUID if it has no name.
impl fmt::Display for ChatNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.name.is_empty() { "" } else { "@" };
        write!(f, "{}{separator}{}", self.name, self.id)
    }
}

impl PartialEq for ChatNode {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for ChatNode {}

impl PartialOrd for ChatNode {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ChatNode {
    fn cmp(&self, other: &Self) -> Ordering {
        self.id.cmp(&other.id)
    }
}
