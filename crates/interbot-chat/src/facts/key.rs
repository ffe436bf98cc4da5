//! The rule for the keys of factoids and karma.

use std::fmt;
use std::str::FromStr;

use interbot::data::MAX_KEY_LEN;
use serde::{Deserialize, Serialize};

use crate::case::{CaseMapping, fold};
use crate::text;

/// Separates a channel from a key in the store. No [`Key`] contains two spaces in a row.
pub(crate) const CHANNEL_SEPARATOR: &str = "  ";

/// The key of a factoid or a karma score.
///
/// A key may contain any character. IRC formatting is removed, and each run of white space becomes
/// one space. Two keys are equal if they are a canonical caseless match (Unicode Standard, D145).
/// `Display` shows the original spelling.
///
/// ```
/// # use interbot_chat::Key;
/// assert_eq!("Straße  +=".parse::<Key>()?, "STRASSE +=".parse::<Key>()?);
/// # Ok::<(), interbot_chat::InvalidKey>(())
/// ```
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(inline, description = "A key of at most 512 bytes. Case is ignored.")
)]
pub struct Key {
    spelling: String,
    folded: String,
}

/// The reason why a text is not a [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidKey {
    /// The text has only white space and formatting.
    #[error("the key is empty")]
    Empty,
    /// The case-folded text has this number of bytes, which is more than [`MAX_KEY_LEN`].
    #[error("the key has {0} bytes, and the limit is {MAX_KEY_LEN}")]
    TooLong(usize),
}

impl Key {
    /// Returns the case-folded form in NFC, under which the value is stored.
    #[must_use]
    pub fn folded(&self) -> &str {
        &self.folded
    }
}

/// Whose factoids or karma a key refers to: those of one channel, or by default the common ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyScope {
    /// The text that precedes each stored key.
    prefix: String,
}

impl KeyScope {
    pub(crate) fn new(channel: Option<&str>) -> Self {
        // All bots must derive the same prefix, but their settings can name different case
        // mappings. So a fixed one is used.
        let prefix = channel.map(|name| CaseMapping::Rfc1459.fold(name) + CHANNEL_SEPARATOR);
        Self {
            prefix: prefix.unwrap_or_default(),
        }
    }

    /// Splits a stored key into its scope and the rest.
    pub(crate) fn split(stored_key: &str) -> (Self, &str) {
        match stored_key.rsplit_once(CHANNEL_SEPARATOR) {
            Some((channel, key)) => (Self::new(Some(channel)), key),
            None => (Self::default(), stored_key),
        }
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the key under which the value of `key` is stored.
    pub(crate) fn stored(&self, key: &Key) -> String {
        format!("{}{}", self.prefix, key.folded)
    }

    /// Returns the folded key in `stored_key`, or `None` if that belongs to another scope.
    pub(crate) fn strip<'a>(&self, stored_key: &'a str) -> Option<&'a str> {
        let key = stored_key.strip_prefix(&self.prefix)?;
        (!key.contains(CHANNEL_SEPARATOR)).then_some(key)
    }
}

impl FromStr for Key {
    type Err = InvalidKey;

    fn from_str(input: &str) -> Result<Self, InvalidKey> {
        let spelling = text::plain(input)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        let folded = fold(&spelling);
        match folded.len() {
            0 => Err(InvalidKey::Empty),
            1..=MAX_KEY_LEN => Ok(Self { spelling, folded }),
            len => Err(InvalidKey::TooLong(len)),
        }
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.folded == other.folded
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.spelling)
    }
}

impl TryFrom<String> for Key {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, InvalidKey> {
        text.parse()
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        key.spelling
    }
}

impl From<InvalidKey> for interbot::api::Error {
    fn from(error: InvalidKey) -> Self {
        crate::invalid(error)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn spellings_of_one_word_are_equal() {
        for (a, b) in [
            ("OpenTea", "OPENTEA"),
            ("ΟΔΟΣ", "οδος"),
            ("caf\u{e9}", "CAFE\u{301}"),
            ("a \t b", "\x02A\x02 B "),
        ] {
            assert_eq!(a.parse::<Key>().unwrap(), b.parse::<Key>().unwrap());
        }
        assert_ne!("+".parse::<Key>(), "+=".parse::<Key>());
    }

    #[test]
    fn empty_and_long_keys_are_rejected() {
        assert_eq!(" \x02 ".parse::<Key>(), Err(InvalidKey::Empty));
        assert_eq!(
            "ü".repeat(257).parse::<Key>(),
            Err(InvalidKey::TooLong(514))
        );
    }

    proptest! {
        #[test]
        fn folded_form_denotes_the_same_key(input in "\\PC{1,12}") {
            if let Ok(key) = input.parse::<Key>() {
                prop_assert_eq!(key.folded().parse::<Key>(), Ok(key));
            }
        }
    }
}
