//! The encoding of application values.

#[cfg(feature = "serde")]
mod finite;
#[cfg(all(test, feature = "serde"))]
mod tests;
mod text;

use alloc::string::String;
#[cfg(feature = "serde")]
use alloc::{borrow::Cow, boxed::Box};
use core::fmt;

use bytes::Bytes;
#[cfg(feature = "serde")]
use serde_json::value::RawValue;

use super::{Error, ErrorKind};

/// An application value, as JSON text in UTF-8.
///
/// The text is kept as it was written, except for white space between tokens. Numbers of any size
/// and precision therefore come back unchanged, and so does the order of an object's members. Only
/// a per-author namespace sorts the members, so that equal values count as one endorsement.
///
/// A value is *valid* if it is JSON (RFC 8259), has no lone surrogate, and is nested at most
/// [`MAX_DEPTH`](Self::MAX_DEPTH) levels deep. All constructors except
/// [`from_raw`](Self::from_raw) refuse other values. A member with a modified client can still send
/// any bytes, so values are checked again when they are decoded or serialised.
///
/// # Serialisation
///
/// With `serde_json`, a `Json` appears as the value itself, and an invalid one as
/// `{"$invalid_json": "..."}` with its text. A detour through `serde_json::Value` rounds numbers.
/// Like `serde_json`'s `RawValue`, a `Json` cannot be deserialised inside an untagged, internally
/// tagged or flattened type. In binary formats it is a byte string.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json(Bytes);

impl Json {
    /// The value `null`, which also encodes Rust's `()`.
    pub const NULL: Self = Self(Bytes::from_static(b"null"));

    /// The maximum number of arrays and objects that may enclose each other in a value.
    ///
    /// Common parsers stop at 128 levels. The rest is left for the messages that contain a value.
    pub const MAX_DEPTH: usize = 64;

    /// Checks JSON text, and removes the white space between its tokens.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidArgument`](ErrorKind::InvalidArgument) if the value is not valid.
    ///
    /// # Examples
    ///
    /// ```
    /// use interbot::api::Json;
    ///
    /// let value = Json::parse(r#"{ "id": 176272017118134884668447416916580492392 }"#)?;
    /// assert_eq!(value.to_string(), r#"{"id":176272017118134884668447416916580492392}"#);
    /// # Ok::<(), interbot::api::Error>(())
    /// ```
    pub fn parse(text: &str) -> Result<Self, Error> {
        text::compact(text.as_bytes())
            .map(Self::from_raw)
            .map_err(|error| Error::new(ErrorKind::InvalidArgument, error))
    }

    /// Wraps JSON text without checking it. No member can read a value that is not valid.
    pub fn from_raw(text: impl Into<Bytes>) -> Self {
        Self(text.into())
    }

    /// Returns the JSON text.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Converts the value into its JSON text.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Sorts the members of objects, and spells strings in one way, so that equal values have equal
    /// bytes. Numbers stay as they were written, and so does an invalid value.
    #[must_use]
    pub fn normalised(self) -> Self {
        text::normalise(&self.0).map_or(self, Self::from_raw)
    }
}

#[cfg(feature = "serde")]
impl Json {
    /// Encodes a value.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidArgument`](ErrorKind::InvalidArgument) if JSON cannot represent the value,
    /// such as a NaN, an infinity or a map whose keys are structs, or if it is nested too deeply.
    pub fn encode(value: &(impl serde::Serialize + ?Sized)) -> Result<Self, Error> {
        let text = finite::check(value)
            .and_then(|()| serde_json::to_string(value))
            .map_err(|error| {
                let message = alloc::format!("cannot encode the value as JSON: {error}");
                Error::new(ErrorKind::InvalidArgument, message)
            })?;
        Self::parse(&text)
    }

    /// Decodes the value.
    ///
    /// A `serde_json::Value` holds an integer beyond 64 bits only as the nearest float. To pass on
    /// a value of unknown shape, keep it as a `Json`.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidValue`](ErrorKind::InvalidValue) if it is not valid, or is not the JSON
    /// form of a `T`.
    pub fn decode<T: serde::de::DeserializeOwned>(&self) -> Result<T, Error> {
        let text = text::parse(&self.0)
            .and_then(text::compact_raw)
            .map_err(|error| Error::new(ErrorKind::InvalidValue, error))?;
        serde_json::from_str(&text).map_err(|error| Error::new(ErrorKind::InvalidValue, error))
    }
}

impl Default for Json {
    fn default() -> Self {
        Self::NULL
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&String::from_utf8_lossy(&self.0))
    }
}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Json").field(&self.0).finish()
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Json {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if !to.is_human_readable() {
            return to.serialize_bytes(&self.0);
        }
        // The value may come unchecked from another member. Compact it, because line breaks in it
        // would split a message of a line-delimited protocol.
        match text::parse(&self.0).and_then(|raw| Ok((raw, text::compact_raw(raw)?))) {
            Ok((raw, text)) if text.len() == raw.get().len() => raw.serialize(to),
            Ok((_, text)) => RawValue::from_string(text.into_owned())
                .map_err(serde::ser::Error::custom)?
                .serialize(to),
            Err(_) => to.collect_map([("$invalid_json", String::from_utf8_lossy(&self.0))]),
        }
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Json {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if !from.is_human_readable() {
            return Bytes::deserialize(from).map(Self);
        }
        let raw = Box::<RawValue>::deserialize(from)?;
        match text::compact_raw(&raw).map_err(serde::de::Error::custom)? {
            Cow::Owned(text) => Ok(Self::from_raw(text)),
            Cow::Borrowed(_) => Ok(Self::from_raw(Box::<str>::from(raw).into_string())),
        }
    }
}
