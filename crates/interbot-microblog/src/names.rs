//! Peer names.

use alloc::sync::Arc;
use core::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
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
    pub(super) fn escaped(&self) -> impl fmt::Display {
        const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
            .remove(b'-')
            .remove(b'.')
            .remove(b'_')
            .remove(b'~');
        utf8_percent_encode(&self.0, RESERVED)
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
