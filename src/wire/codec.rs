//! The canonical binary encoding of what is signed, hashed or stored (M-1).
//!
//! A layout is declared once, as a struct with `struct_codec!` or an enum with `enum_codec!`, so
//! that its encoder and its decoder cannot disagree.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::fixed::{DecodeError, FixedReader};
use crate::identity::BotId;
use crate::time::UnixMillis;

/// A type with exactly one valid binary encoding per value (M-1).
pub trait Codec: Sized {
    /// Appends the encoding of this value to `out`.
    fn encode(&self, out: &mut Vec<u8>);

    /// Reads one value from `reader`.
    ///
    /// # Errors
    ///
    /// Returns an error if the input is truncated, is not canonical or has a field out of range.
    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError>;

    /// Returns the encoding of this value.
    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    /// Decodes a value from the start of `bytes`, and returns it with the bytes that follow.
    ///
    /// # Errors
    ///
    /// Fails like [`decode`](Self::decode).
    fn decode_prefix(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let mut reader = FixedReader::new(bytes);
        Ok((Self::decode(&mut reader)?, reader.rest()))
    }

    /// Decodes a value that fills `bytes` exactly.
    ///
    /// # Errors
    ///
    /// Fails like [`decode`](Self::decode), and if any bytes remain.
    fn decode_exact(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = FixedReader::new(bytes);
        let value = Self::decode(&mut reader)?;
        reader.end()?;
        Ok(value)
    }
}

/// Implements [`Codec`] for a struct as the concatenation of the listed fields.
macro_rules! struct_codec {
    ($name:ty { $($field:tt),+ $(,)? }) => {
        impl $crate::wire::Codec for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                $($crate::wire::Codec::encode(&self.$field, out);)+
            }

            fn decode(
                reader: &mut $crate::wire::FixedReader<'_>,
            ) -> Result<Self, $crate::wire::DecodeError> {
                Ok(Self { $($field: $crate::wire::Codec::decode(reader)?),+ })
            }
        }
    };
}

/// Implements [`Codec`] for an enum as a tag byte followed by the variant's fields.
///
/// Each variant is written as a pattern that binds all its fields, in the order of their encoding.
macro_rules! enum_codec {
    ($name:ty { $($tag:literal => $variant:ident $({ $($field:ident),+ })? $(($inner:ident))?),+ $(,)? }) => {
        impl $crate::wire::Codec for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                match self {
                    $(Self::$variant $({ $($field),+ })? $(($inner))? => {
                        out.push($tag);
                        $($($crate::wire::Codec::encode($field, out);)+)?
                        $($crate::wire::Codec::encode($inner, out);)?
                    })+
                }
            }

            fn decode(
                reader: &mut $crate::wire::FixedReader<'_>,
            ) -> Result<Self, $crate::wire::DecodeError> {
                match reader.u8()? {
                    $($tag => {
                        $($(let $field = $crate::wire::Codec::decode(reader)?;)+)?
                        $(let $inner = $crate::wire::Codec::decode(reader)?;)?
                        Ok(Self::$variant $({ $($field),+ })? $(($inner))?)
                    })+
                    _ => Err($crate::wire::DecodeError),
                }
            }
        }
    };
}

pub(crate) use {enum_codec, struct_codec};

/// Implements [`Codec`] for big-endian integers.
macro_rules! integer_codec {
    ($($integer:ty),+) => {$(
        impl Codec for $integer {
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }

            fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
                Ok(Self::from_be_bytes(*reader.array()?))
            }
        }
    )+};
}

integer_codec!(u8, u16, u32, u64, u128, i64);
struct_codec!(UnixMillis { 0 });

impl Codec for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        reader.bool()
    }
}

impl<const N: usize> Codec for [u8; N] {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        reader.array().copied()
    }
}

/// A duration is encoded in whole milliseconds.
impl Codec for Duration {
    fn encode(&self, out: &mut Vec<u8>) {
        u64::try_from(self.as_millis())
            .unwrap_or(u64::MAX)
            .encode(out);
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        reader.u64().map(Self::from_millis)
    }
}

/// Decoding does not validate the key. M-2: a key counts only if it is found in the member list,
/// and every way into that list validates it.
impl Codec for BotId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.as_bytes().encode(out);
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self::from_bytes_unchecked(*reader.array()?))
    }
}

impl<T: Codec> Codec for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_some().encode(out);
        if let Some(value) = self {
            value.encode(out);
        }
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        reader.bool()?.then(|| T::decode(reader)).transpose()
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok((A::decode(reader)?, B::decode(reader)?))
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        for element in &self[..encode_len(self.len(), out)] {
            element.encode(out);
        }
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        // Collecting results reserves nothing, so memory grows with the input, not with the count.
        (0..reader.u16()?).map(|_| T::decode(reader)).collect()
    }
}

/// A map is encoded as a list of pairs in strictly ascending order of key.
impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn encode(&self, out: &mut Vec<u8>) {
        for (key, value) in self.iter().take(encode_len(self.len(), out)) {
            key.encode(out);
            value.encode(out);
        }
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let pairs = Vec::<(K, V)>::decode(reader)?;
        if !pairs.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(DecodeError);
        }
        Ok(pairs.into_iter().collect())
    }
}

impl Codec for String {
    fn encode(&self, out: &mut Vec<u8>) {
        let len = encode_len(self.len(), out);
        out.extend_from_slice(&self.as_bytes()[..len]);
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let len = usize::from(reader.u16()?);
        let text = core::str::from_utf8(reader.bytes(len)?).map_err(|_| DecodeError)?;
        Ok(text.into())
    }
}

/// Appends the 16-bit length prefix of a list or string, and returns the length that it states.
///
/// The length saturates. Every valid list or string is far shorter than that.
fn encode_len(len: usize, out: &mut Vec<u8>) -> usize {
    let len = u16::try_from(len).unwrap_or(u16::MAX);
    len.encode(out);
    usize::from(len)
}
