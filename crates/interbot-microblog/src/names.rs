//! Peer names.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::fmt;

use thiserror::Error;

/// The name of a peer: 1 to 255 bytes of UTF-8. Control characters are excluded, because servers
/// list one name per line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlogName(Arc<str>);

/// A string is not a valid [`BlogName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("invalid peer name: expected 1 to 255 bytes without control characters")]
pub struct BlogNameError;

impl BlogName {
    /// Validates a name.
    ///
    /// # Errors
    ///
    /// Returns [`BlogNameError`] if `name` is empty, exceeds 255 bytes, or contains a control
    /// character.
    pub fn new(name: &str) -> Result<Self, BlogNameError> {
        let is_valid = (1..=255).contains(&name.len()) && !name.chars().any(char::is_control);
        if is_valid {
            Ok(Self(name.into()))
        } else {
            Err(BlogNameError)
        }
    }

    /// Returns the name as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name percent-encoded as a URL path segment (RFC 3986).
    pub(super) fn escaped(&self) -> String {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        let escape = |byte| {
            if is_plain(byte) {
                char::from(byte).to_string()
            } else {
                format!("%{byte:02X}")
            }
        };
        self.0.bytes().map(escape).collect()
    }
}

impl fmt::Display for BlogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for BlogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}
