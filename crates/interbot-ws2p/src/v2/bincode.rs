//! The subset of the bincode 1 serialisation format that is used by Dunitrust, the Rust
//! implementation of Duniter.
//!
//! Integers are little-endian with a fixed width, lengths have 64 bits, and variant indices have
//! 32. Unlike in plain bincode, each public key is followed by an extra byte.

use alloc::vec::Vec;
use core::fmt;

use serde::de::{self, Deserialize, DeserializeSeed, IntoDeserializer as _, Visitor};
use serde::ser::{self, Impossible, Serialize};

/// The serde struct name by which this bincode codec recognises public keys. The Dunitrust
/// implementation appends an extra byte to each key, which counts the leading zeros of its Base58
/// form. This codec writes 0 there, and ignores the byte when reading.
const PUBKEY_STRUCT: &str = "PubKey";

/// The input is malformed, or a value has an unsupported type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid bincode in WS2P version 2 message")]
pub(super) struct BincodeError;

impl ser::Error for BincodeError {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

impl de::Error for BincodeError {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

pub(super) fn to_vec(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    value
        .serialize(BincodeWriter(&mut out))
        .expect("messages contain only supported types");
    out
}

struct BincodeWriter<'a>(&'a mut Vec<u8>);

/// A bincode serialiser for a compound value, such as a struct or a tuple. It writes the elements,
/// followed by a fixed byte suffix.
struct CompoundWriter<'a>(&'a mut Vec<u8>, &'static [u8]);

macro_rules! write_numbers {
    ($($name:ident: $number:ty),*) => { $(
        fn $name(self, value: $number) -> Result<(), BincodeError> {
            self.0.extend(value.to_le_bytes());
            Ok(())
        }
    )* };
}

/// Generates serde serializer methods that return an error, for the data types that no WS2P message
/// uses.
macro_rules! unsupported {
    ($($name:ident($($argument:ty),*) -> $value:ty),* $(,)?) => { $(
        fn $name(self, $(_: $argument),*) -> Result<$value, BincodeError> {
            Err(BincodeError)
        }
    )* };
}

impl<'a> ser::Serializer for BincodeWriter<'a> {
    type Ok = ();
    type Error = BincodeError;
    type SerializeSeq = CompoundWriter<'a>;
    type SerializeTuple = CompoundWriter<'a>;
    type SerializeTupleStruct = Impossible<(), BincodeError>;
    type SerializeTupleVariant = Impossible<(), BincodeError>;
    type SerializeMap = Impossible<(), BincodeError>;
    type SerializeStruct = CompoundWriter<'a>;
    type SerializeStructVariant = CompoundWriter<'a>;

    write_numbers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);
    unsupported! {
        serialize_bool(bool) -> (),
        serialize_i8(i8) -> (),
        serialize_i16(i16) -> (),
        serialize_i32(i32) -> (),
        serialize_i64(i64) -> (),
        serialize_f32(f32) -> (),
        serialize_f64(f64) -> (),
        serialize_char(char) -> (),
        serialize_bytes(&[u8]) -> (),
        serialize_unit() -> (),
        serialize_unit_struct(&'static str) -> (),
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeTupleStruct,
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
            -> Self::SerializeTupleVariant,
        serialize_map(Option<usize>) -> Self::SerializeMap,
    }

    fn serialize_str(self, text: &str) -> Result<(), BincodeError> {
        self.0.extend((text.len() as u64).to_le_bytes());
        self.0.extend(text.bytes());
        Ok(())
    }

    fn serialize_none(self) -> Result<(), BincodeError> {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), BincodeError> {
        self.0.push(1);
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &str, index: u32, _: &str) -> Result<(), BincodeError> {
        self.serialize_u32(index)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &str,
        value: &T,
    ) -> Result<(), BincodeError> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        index: u32,
        _: &str,
        value: &T,
    ) -> Result<(), BincodeError> {
        self.0.extend(index.to_le_bytes());
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<CompoundWriter<'a>, BincodeError> {
        self.0
            .extend((length.ok_or(BincodeError)? as u64).to_le_bytes());
        Ok(CompoundWriter(self.0, &[]))
    }

    fn serialize_tuple(self, _: usize) -> Result<CompoundWriter<'a>, BincodeError> {
        Ok(CompoundWriter(self.0, &[]))
    }

    fn serialize_struct(self, name: &str, _: usize) -> Result<CompoundWriter<'a>, BincodeError> {
        Ok(CompoundWriter(
            self.0,
            if name == PUBKEY_STRUCT { &[0] } else { &[] },
        ))
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        index: u32,
        _: &str,
        _: usize,
    ) -> Result<CompoundWriter<'a>, BincodeError> {
        self.0.extend(index.to_le_bytes());
        Ok(CompoundWriter(self.0, &[]))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! impl_compound {
    ($($kind:ident: $add:ident($($name:ident)?)),*) => { $(
        impl ser::$kind for CompoundWriter<'_> {
            type Ok = ();
            type Error = BincodeError;

            fn $add<T: Serialize + ?Sized>(
                &mut self,
                $($name: &'static str,)?
                value: &T,
            ) -> Result<(), BincodeError> {
                value.serialize(BincodeWriter(self.0))
            }

            fn end(self) -> Result<(), BincodeError> {
                self.0.extend(self.1);
                Ok(())
            }
        }
    )* };
}

impl_compound!(
    SerializeSeq: serialize_element(),
    SerializeTuple: serialize_element(),
    SerializeStruct: serialize_field(_name),
    SerializeStructVariant: serialize_field(_name)
);

/// Decodes consecutive values from a slice.
pub(super) struct BincodeReader<'de>(pub(super) &'de [u8]);

impl<'de> BincodeReader<'de> {
    pub(super) fn next<T: Deserialize<'de>>(&mut self) -> Result<T, BincodeError> {
        T::deserialize(self)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], BincodeError> {
        let (first, rest) = self.0.split_first_chunk().ok_or(BincodeError)?;
        self.0 = rest;
        Ok(*first)
    }

    fn length(&mut self) -> Result<usize, BincodeError> {
        usize::try_from(u64::from_le_bytes(self.array()?)).map_err(|_| BincodeError)
    }
}

macro_rules! read_numbers {
    ($($name:ident: $visit:ident $number:ty),*) => { $(
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BincodeError> {
            visitor.$visit(<$number>::from_le_bytes(self.array()?))
        }
    )* };
}

impl<'de> de::Deserializer<'de> for &mut BincodeReader<'de> {
    type Error = BincodeError;

    read_numbers!(
        deserialize_u8: visit_u8 u8, deserialize_u16: visit_u16 u16, deserialize_u32: visit_u32 u32,
        deserialize_u64: visit_u64 u64, deserialize_identifier: visit_u32 u32
    );

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, BincodeError> {
        Err(BincodeError)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BincodeError> {
        let length = self.length()?;
        let (text, rest) = self.0.split_at_checked(length).ok_or(BincodeError)?;
        self.0 = rest;
        visitor.visit_borrowed_str(core::str::from_utf8(text).map_err(|_| BincodeError)?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BincodeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BincodeError> {
        match self.array()? {
            [0] => visitor.visit_none(),
            [1] => visitor.visit_some(self),
            _ => Err(BincodeError),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, BincodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, BincodeError> {
        let remaining = self.length()?;
        visitor.visit_seq(SeqReader {
            reader: self,
            remaining,
        })
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        remaining: usize,
        visitor: V,
    ) -> Result<V::Value, BincodeError> {
        visitor.visit_seq(SeqReader {
            reader: self,
            remaining,
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, BincodeError> {
        let value = visitor.visit_seq(SeqReader {
            reader: self,
            remaining: fields.len(),
        })?;
        if name == PUBKEY_STRUCT {
            self.array::<1>()?;
        }
        Ok(value)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, BincodeError> {
        visitor.visit_enum(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 f32 f64 char bytes byte_buf unit unit_struct tuple_struct map
        ignored_any
    }
}

struct SeqReader<'a, 'de> {
    reader: &'a mut BincodeReader<'de>,
    remaining: usize,
}

impl<'de> de::SeqAccess<'de> for SeqReader<'_, 'de> {
    type Error = BincodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, BincodeError> {
        let Some(remaining) = self.remaining.checked_sub(1) else {
            return Ok(None);
        };
        self.remaining = remaining;
        seed.deserialize(&mut *self.reader).map(Some)
    }
}

impl<'de> de::EnumAccess<'de> for &mut BincodeReader<'de> {
    type Error = BincodeError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Self), BincodeError> {
        let index = u32::from_le_bytes(self.array()?);
        Ok((seed.deserialize(index.into_deserializer())?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut BincodeReader<'de> {
    type Error = BincodeError;

    fn unit_variant(self) -> Result<(), BincodeError> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<T::Value, BincodeError> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        remaining: usize,
        visitor: V,
    ) -> Result<V::Value, BincodeError> {
        visitor.visit_seq(SeqReader {
            reader: self,
            remaining,
        })
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, BincodeError> {
        visitor.visit_seq(SeqReader {
            reader: self,
            remaining: fields.len(),
        })
    }
}
