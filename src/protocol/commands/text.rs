//! Validated string types: command names, and short single-line texts.

use alloc::string::String;
use core::borrow::Borrow;
use core::fmt;

/// Maximum length of a [`CommandName`] in bytes.
pub(crate) const MAX_NAME: usize = 32;
/// Maximum length of a [`ShortText`] in bytes, chosen to fit in an IRC message with its prefix.
pub(crate) const MAX_SHORT_TEXT: usize = 400;

/// The name of a command, which matches `[a-z][a-z0-9.-]{0,31}`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandName(String);

/// The error for a string that is not a valid [`CommandName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid command name: expected a lower-case letter followed by at most 31 lower-case letters, \
     digits, dots or hyphens"
)]
pub struct InvalidCommandName;

impl CommandName {
    /// Validates `name` as a command name.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidCommandName`] unless `name` matches `[a-z][a-z0-9.-]{0,31}`.
    pub fn new(name: &str) -> Result<Self, InvalidCommandName> {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-');
        let starts_with_letter = name.as_bytes().first().is_some_and(u8::is_ascii_lowercase);
        if starts_with_letter && name.len() <= MAX_NAME && name.bytes().all(is_allowed) {
            Ok(Self(name.into()))
        } else {
            Err(InvalidCommandName)
        }
    }

    /// Returns the name as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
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

/// One line of human-readable text, with at most 400 bytes and no control characters.
///
/// Bots often repeat such text in a chat. Without line breaks, a remote bot cannot use it to inject
/// chat protocol commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShortText(String);

impl ShortText {
    /// Sanitises `text` by replacing control characters with spaces and truncating it to 400 bytes
    /// at a character boundary.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let mut sanitized = String::new();
        for character in text.chars().map(|c| if c.is_control() { ' ' } else { c }) {
            if sanitized.len() + character.len_utf8() > MAX_SHORT_TEXT {
                break;
            }
            sanitized.push(character);
        }
        Self(sanitized)
    }

    /// Parses received or stored bytes. Returns `None` unless they are already sanitised UTF-8.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let text = core::str::from_utf8(bytes).ok()?;
        let is_valid = text.len() <= MAX_SHORT_TEXT && !text.chars().any(char::is_control);
        is_valid.then(|| Self(text.into()))
    }

    /// Returns the text as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ShortText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
