//! Names of commands, and words for people.

use alloc::string::String;
use core::borrow::Borrow;
use core::fmt;

/// Most bytes of a command's name: it is typed.
pub const MAX_NAME: usize = 32;
/// Most bytes of words: they fit on a line of IRC with what stands before them.
pub const MAX_SHORT_TEXT: usize = 400;

/// The name of a command: a lower-case letter, then at most 31 of `a` … `z`, `0` … `9`, `.` and `-`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String"))]
pub struct CommandName(String);

/// A text that is no name of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a command's name is a lower-case letter, then at most 31 lower-case letters, digits, dots and hyphens"
)]
pub struct InvalidCommandName;

impl CommandName {
    /// Checks a name.
    ///
    /// # Errors
    /// [`InvalidCommandName`].
    pub fn new(name: &str) -> Result<Self, InvalidCommandName> {
        let is_good = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-');
        let begins_well = name.as_bytes().first().is_some_and(u8::is_ascii_lowercase);
        let is_name = begins_well && name.len() <= MAX_NAME && name.bytes().all(is_good);
        if is_name {
            Ok(Self(name.into()))
        } else {
            Err(InvalidCommandName)
        }
    }

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for CommandName {
    type Error = InvalidCommandName;

    fn try_from(name: String) -> Result<Self, InvalidCommandName> {
        Self::new(&name)
    }
}

impl Borrow<str> for CommandName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for CommandName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A line for people, of at most 400 bytes and without control characters: so that no bot can put a line of its own into
/// another's chat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(from = "String"))]
pub struct ShortText(String);

impl ShortText {
    /// Makes one of any text: control characters become spaces, and what is too long is cut off.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let mut sanitized = String::new();
        for character in text.chars().map(|character| {
            if character.is_control() {
                ' '
            } else {
                character
            }
        }) {
            if sanitized.len() + character.len_utf8() > MAX_SHORT_TEXT {
                break;
            }
            sanitized.push(character);
        }
        Self(sanitized)
    }

    /// Takes what is such a line already.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let text = core::str::from_utf8(bytes)
            .ok()
            .filter(|text| text.len() <= MAX_SHORT_TEXT)?;
        (!text.chars().any(char::is_control)).then(|| Self(text.into()))
    }

    /// The line.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for ShortText {
    fn from(text: String) -> Self {
        Self::new(&text)
    }
}

impl fmt::Display for ShortText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
