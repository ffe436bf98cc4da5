//! A strict reader and a writer for the subset of deterministic CBOR (RFC 8949, section 4.2.1) that
//! messages use: unsigned integers, byte strings and arrays.
//!
//! General-purpose CBOR libraries accept several encodings of a value. This reader accepts only
//! the canonical one, as rule P-1 requires.

use bytes::{BufMut, BytesMut};

/// An error from decoding deterministic CBOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CborError {
    /// The input ends in the middle of a CBOR item.
    #[error("unexpected end of CBOR input")]
    UnexpectedEnd,
    /// A CBOR item has a different major type than expected.
    #[error("unexpected CBOR type")]
    TypeMismatch,
    /// An integer or length is not in its shortest form, or a length is indefinite.
    #[error("non-canonical CBOR encoding")]
    NonCanonical,
    /// An integer or length is outside the range that the message allows.
    #[error("CBOR value or length is out of range")]
    OutOfRange,
    /// The input continues after the end of the message.
    #[error("trailing bytes after CBOR message")]
    TrailingBytes,
}

// CBOR major types (RFC 8949, section 3.1).
const UINT: u8 = 0;
const BYTES: u8 = 2;
const ARRAY: u8 = 4;

/// A zero-copy reader for one message in deterministic CBOR.
#[derive(Clone, Copy, Debug)]
pub struct CborReader<'a>(&'a [u8]);

impl<'a> CborReader<'a> {
    /// Creates a CBOR reader at the start of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Reads an array header and returns the number of items that follow.
    ///
    /// # Errors
    ///
    /// Returns an error if the next item is truncated, is not canonical or is not an array.
    pub fn array(&mut self) -> Result<u64, CborError> {
        self.head(ARRAY)
    }

    /// Reads an unsigned integer.
    ///
    /// # Errors
    ///
    /// Returns an error if the next item is truncated, is not canonical or is not an unsigned
    /// integer.
    pub fn uint(&mut self) -> Result<u64, CborError> {
        self.head(UINT)
    }

    /// Reads an unsigned integer that fits in a `u8`.
    ///
    /// # Errors
    ///
    /// Fails like [`uint`](Self::uint), and with [`CborError::OutOfRange`] if the value exceeds
    /// 255.
    pub fn u8(&mut self) -> Result<u8, CborError> {
        u8::try_from(self.uint()?).map_err(|_| CborError::OutOfRange)
    }

    /// Reads a byte string.
    ///
    /// # Errors
    ///
    /// Returns an error if the next item is truncated, is not canonical or is not a byte string.
    pub fn bytes(&mut self) -> Result<&'a [u8], CborError> {
        let n = usize::try_from(self.head(BYTES)?).map_err(|_| CborError::UnexpectedEnd)?;
        let (head, rest) = self.0.split_at_checked(n).ok_or(CborError::UnexpectedEnd)?;
        self.0 = rest;
        Ok(head)
    }

    /// Reads a byte string of exactly `N` bytes.
    ///
    /// # Errors
    ///
    /// Fails like [`bytes`](Self::bytes), and with [`CborError::OutOfRange`] if the length is not
    /// `N`.
    pub fn byte_array<const N: usize>(&mut self) -> Result<&'a [u8; N], CborError> {
        self.bytes()?.try_into().map_err(|_| CborError::OutOfRange)
    }

    /// Checks that the whole input has been read.
    ///
    /// # Errors
    ///
    /// Returns [`CborError::TrailingBytes`] if any bytes remain.
    pub fn end(self) -> Result<(), CborError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(CborError::TrailingBytes)
        }
    }

    /// Reads the header of a CBOR item of the major type `major`, and returns the integer value or
    /// length that it encodes.
    fn head(&mut self, major: u8) -> Result<u64, CborError> {
        // The first byte has the major type in its upper three bits.
        let (&first, rest) = self.0.split_first().ok_or(CborError::UnexpectedEnd)?;
        if first >> 5 != major {
            return Err(CborError::TypeMismatch);
        }

        // Its lower five bits are the argument itself, or say that it follows in 1, 2, 4 or 8
        // bytes. `min` is the smallest argument that needs that form.
        let additional_info = first & 0x1f;
        let (value, min, rest) = match additional_info {
            0..=23 => (u64::from(additional_info), 0, rest),
            24..=27 => {
                let width = 1usize << (additional_info - 24);
                let (digits, rest) = rest
                    .split_at_checked(width)
                    .ok_or(CborError::UnexpectedEnd)?;
                let value = digits
                    .iter()
                    .fold(0, |value, digit| value << 8 | u64::from(*digit));
                let min = [24, 1 << 8, 1 << 16, 1 << 32][usize::from(additional_info - 24)];
                (value, min, rest)
            }
            // The rest are reserved, or mark an indefinite length.
            _ => return Err(CborError::NonCanonical),
        };

        // P-1: the argument must not fit in a shorter form.
        if value < min {
            return Err(CborError::NonCanonical);
        }

        self.0 = rest;
        Ok(value)
    }
}

/// A writer that appends deterministic CBOR to a buffer.
#[derive(Debug)]
pub struct CborWriter<'a>(pub &'a mut BytesMut);

impl CborWriter<'_> {
    /// Writes the header of an array of `n` items.
    pub fn array(&mut self, n: u64) -> &mut Self {
        self.head(ARRAY, n)
    }

    /// Writes an unsigned integer.
    pub fn uint(&mut self, value: u64) -> &mut Self {
        self.head(UINT, value)
    }

    /// Writes a byte string.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.head(BYTES, bytes.len() as u64);
        self.0.put_slice(bytes);
        self
    }

    /// Writes the header of a CBOR item of the major type `major`, encoding its integer value or
    /// length `value` in the shortest form.
    fn head(&mut self, major: u8, value: u64) -> &mut Self {
        let major = major << 5;
        match value {
            0..24 => self.0.put_u8(major | value as u8),
            24..0x100 => self.0.put_slice(&[major | 24, value as u8]),
            0x100..0x1_0000 => {
                self.0.put_u8(major | 25);
                self.0.put_u16(value as u16);
            }
            0x1_0000..0x1_0000_0000 => {
                self.0.put_u8(major | 26);
                self.0.put_u32(value as u32);
            }
            _ => {
                self.0.put_u8(major | 27);
                self.0.put_u64(value);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn non_canonical_cbor_is_rejected() {
        for wide in [
            &[0x18, 0][..],
            &[0x18, 23],
            &[0x19, 0, 255],
            &[0x1a, 0, 0, 255, 255],
            &[0x1b, 0, 0, 0, 0, 255, 255, 255, 255],
        ] {
            assert_eq!(
                CborReader::new(wide).uint(),
                Err(CborError::NonCanonical),
                "{wide:x?}"
            );
        }
        for indefinite in [0x1fu8, 0x1c, 0x1d, 0x1e] {
            assert_eq!(
                CborReader::new(&[indefinite]).uint(),
                Err(CborError::NonCanonical)
            );
        }
        assert_eq!(
            CborReader::new(&[0x5f, 0xff]).bytes(),
            Err(CborError::NonCanonical)
        );
        assert_eq!(
            CborReader::new(&[0x9f, 0xff]).array(),
            Err(CborError::NonCanonical)
        );
    }

    #[test]
    fn cbor_integers_are_encoded_in_shortest_form() {
        for (number, form) in [
            (0, &[0x00][..]),
            (23, &[0x17]),
            (24, &[0x18, 24]),
            (0xff, &[0x18, 255]),
            (0x100, &[0x19, 1, 0]),
            (0xffff, &[0x19, 255, 255]),
            (0x1_0000, &[0x1a, 0, 1, 0, 0]),
            (0xffff_ffff, &[0x1a, 255, 255, 255, 255]),
            (0x1_0000_0000, &[0x1b, 0, 0, 0, 1, 0, 0, 0, 0]),
            (u64::MAX, &[0x1b, 255, 255, 255, 255, 255, 255, 255, 255]),
        ] {
            let mut out = BytesMut::new();
            CborWriter(&mut out).uint(number);
            assert_eq!(&out[..], form, "{number:#x}");
            assert_eq!(CborReader::new(form).uint(), Ok(number), "{number:#x}");
        }
    }

    #[test]
    fn cbor_reader_checks_type_range_and_length() {
        assert_eq!(
            CborReader::new(&[0x20]).uint(),
            Err(CborError::TypeMismatch)
        );
        assert_eq!(
            CborReader::new(&[0x61, 0x61]).bytes(),
            Err(CborError::TypeMismatch)
        );
        assert_eq!(
            CborReader::new(&[0x42, 1]).bytes(),
            Err(CborError::UnexpectedEnd)
        );
        assert_eq!(
            CborReader::new(&[0x5b, 255, 255, 255, 255, 255, 255, 255, 255]).bytes(),
            Err(CborError::UnexpectedEnd)
        );
        assert_eq!(
            CborReader::new(&[0x19, 1, 0]).u8(),
            Err(CborError::OutOfRange)
        );
        assert_eq!(
            CborReader::new(&[0x41, 1]).byte_array::<2>(),
            Err(CborError::OutOfRange)
        );
        assert_eq!(CborReader::new(&[]).array(), Err(CborError::UnexpectedEnd));
        assert_eq!(CborReader::new(&[0]).end(), Err(CborError::TrailingBytes));
    }

    proptest! {
        #[test]
        fn cbor_encoding_round_trips_and_matches_independent_library(n: u64, small in 0u64..70_000, bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let mut out = BytesMut::new();
            CborWriter(&mut out).array(3).uint(n).uint(small).bytes(&bytes);
            let mut reader = CborReader::new(&out);
            prop_assert_eq!((reader.array(), reader.uint(), reader.uint(), reader.bytes()), (Ok(3), Ok(n), Ok(small), Ok(&bytes[..])));
            prop_assert_eq!(reader.end(), Ok(()));
            let value: ciborium::Value = ciborium::from_reader(&out[..]).expect("valid CBOR");
            prop_assert_eq!(value, ciborium::Value::Array([n.into(), small.into(), ciborium::Value::Bytes(bytes)].into()));
        }
    }
}
