//! The encoding of application values.

use alloc::string::String;
use core::fmt;

use bytes::Bytes;

/// An application value, as JSON text in UTF-8.
///
/// The node stores and forwards these bytes without parsing them. A value from another member may
/// therefore be anything, and may not even be JSON.
///
/// In a JSON document, a `Json` appears as the value itself. Bytes that are not JSON appear as
/// `{"$invalid_json": "..."}`, with invalid UTF-8 replaced.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json(Bytes);

impl Json {
    /// The value `null`, which also encodes Rust's `()`.
    pub const NULL: Self = Self(Bytes::from_static(b"null"));

    /// Wraps JSON text without checking it.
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
}

#[cfg(feature = "serde")]
impl Json {
    /// Encodes a value without white space and with sorted keys. Equal values thus have equal
    /// bytes, which endorsements rely on.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidArgument`](super::ErrorKind::InvalidArgument) if JSON cannot represent the
    /// value, such as a map whose keys are structs.
    pub fn encode(value: &(impl serde::Serialize + ?Sized)) -> Result<Self, super::Error> {
        serde_json::to_value(value)
            .map(Self::from)
            .map_err(|error| {
                let message = alloc::format!("cannot encode the value as JSON: {error}");
                super::Error::new(super::ErrorKind::InvalidArgument, message)
            })
    }

    /// Decodes the value.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidValue`](super::ErrorKind::InvalidValue) if it is not the JSON form of a
    /// `T`.
    pub fn decode<T: serde::de::DeserializeOwned>(&self) -> Result<T, super::Error> {
        serde_json::from_slice(&self.0)
            .map_err(|error| super::Error::new(super::ErrorKind::InvalidValue, error))
    }
}

#[cfg(feature = "serde")]
impl From<serde_json::Value> for Json {
    fn from(mut value: serde_json::Value) -> Self {
        value.sort_all_objects();
        Self::from_raw(alloc::format!("{value}"))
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
        match serde_json::from_slice::<serde_json::Value>(&self.0) {
            Ok(value) => value.serialize(to),
            Err(_) => to.collect_map([("$invalid_json", String::from_utf8_lossy(&self.0))]),
        }
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Json {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            serde_json::Value::deserialize(from).map(Self::from)
        } else {
            Bytes::deserialize(from).map(Self)
        }
    }
}
