//! The canonical binary encoding of everything that is signed, hashed or stored (rules M-1 to M-3).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::identity::BotId;
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// Maximum length of a member's name, in bytes of UTF-8.
pub const MAX_NAME_LEN: usize = 32;
/// Maximum length of a proposal's reason and of a community's description, in bytes of UTF-8.
pub const MAX_REASON_LEN: usize = 256;

/// An Ed25519 signature.
pub type Signature = [u8; 64];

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
        impl $crate::protocol::membership::codec::Codec for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                $($crate::protocol::membership::codec::Codec::encode(&self.$field, out);)+
            }

            fn decode(
                reader: &mut $crate::wire::FixedReader<'_>,
            ) -> Result<Self, $crate::wire::DecodeError> {
                Ok(Self { $($field: $crate::protocol::membership::codec::Codec::decode(reader)?),+ })
            }
        }
    };
}

/// Implements [`Codec`] for an enum as a tag byte followed by the variant's fields.
///
/// Each variant is written as a pattern that binds all its fields, in the order of their encoding.
macro_rules! enum_codec {
    ($name:ty { $($tag:literal => $variant:ident $({ $($field:ident),+ })? $(($inner:ident))?),+ $(,)? }) => {
        impl $crate::protocol::membership::codec::Codec for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                match self {
                    $(Self::$variant $({ $($field),+ })? $(($inner))? => {
                        out.push($tag);
                        $($($crate::protocol::membership::codec::Codec::encode($field, out);)+)?
                        $($crate::protocol::membership::codec::Codec::encode($inner, out);)?
                    })+
                }
            }

            fn decode(
                reader: &mut $crate::wire::FixedReader<'_>,
            ) -> Result<Self, $crate::wire::DecodeError> {
                match reader.u8()? {
                    $($tag => {
                        $($(let $field = $crate::protocol::membership::codec::Codec::decode(reader)?;)+)?
                        $(let $inner = $crate::protocol::membership::codec::Codec::decode(reader)?;)?
                        Ok(Self::$variant $({ $($field),+ })? $(($inner))?)
                    })+
                    _ => Err($crate::wire::DecodeError),
                }
            }
        }
    };
}

pub(super) use {enum_codec, struct_codec};

/// Implements [`Codec`] for big-endian unsigned integers.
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

integer_codec!(u8, u16, u32, u64);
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
/// and `is_valid_key` guards every way into that list.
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

/// Returns the bytes to sign or hash: the `domain` separator, a zero byte, `context` and `content`.
pub(super) fn with_domain(domain: &str, context: &[u8], content: &impl Codec) -> Vec<u8> {
    let mut bytes = [domain.as_bytes(), &[0], context].concat();
    content.encode(&mut bytes);
    bytes
}

/// Returns `true` if `key` is a canonical Ed25519 point of prime order (M-2).
pub(super) fn is_valid_key(key: &BotId) -> bool {
    BotId::from_bytes(*key.as_bytes()).is_ok()
}

/// Returns `true` for control characters, line separators and bidirectional overrides, with which
/// a text could forge the lines around it when it is displayed (M-3).
fn is_forbidden(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns `true` if `text` has at most `max_len` bytes and no forbidden character (M-3).
pub(super) fn is_valid_text(text: &str, max_len: usize) -> bool {
    text.len() <= max_len && !text.contains(is_forbidden)
}

/// Makes `text` valid, by replacing forbidden characters with spaces and truncating it to `max_len`
/// bytes.
pub(super) fn sanitise_text(text: &str, max_len: usize) -> String {
    let mut clean = text.replace(is_forbidden, " ");
    while clean.len() > max_len {
        clean.pop();
    }
    clean
}
