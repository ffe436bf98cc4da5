//! A reader for fixed binary layouts: sequences of big-endian integers and byte strings (rule L-1).

/// An error from decoding a binary layout: the input is too short, is too long or has an invalid
/// field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[error("malformed binary encoding")]
pub struct DecodeError;

/// A zero-copy reader for a fixed binary layout. Call [`end`](Self::end) to reject trailing bytes.
#[derive(Clone, Copy, Debug)]
pub struct FixedReader<'a>(&'a [u8]);

impl<'a> FixedReader<'a> {
    /// Creates a reader at the start of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Reads the next `N` bytes as an array.
    ///
    /// # Errors
    ///
    /// Returns an error if fewer than `N` bytes remain.
    pub fn array<const N: usize>(&mut self) -> Result<&'a [u8; N], DecodeError> {
        let (head, rest) = self.0.split_first_chunk().ok_or(DecodeError)?;
        self.0 = rest;
        Ok(head)
    }

    /// Reads the next `n` bytes as a slice.
    ///
    /// # Errors
    ///
    /// Returns an error if fewer than `n` bytes remain.
    pub fn bytes(&mut self, n: usize) -> Result<&'a [u8], DecodeError> {
        let (head, rest) = self.0.split_at_checked(n).ok_or(DecodeError)?;
        self.0 = rest;
        Ok(head)
    }

    /// Returns the bytes that have not been read yet.
    #[must_use]
    pub fn rest(self) -> &'a [u8] {
        self.0
    }

    /// Reads one byte.
    ///
    /// # Errors
    ///
    /// Returns an error if the input is exhausted.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.array::<1>()?[0])
    }

    /// Reads a boolean that is encoded as one byte, 0 or 1.
    ///
    /// # Errors
    ///
    /// Returns an error if the byte has another value or the input is exhausted.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError),
        }
    }

    /// Reads a big-endian `u16`.
    ///
    /// # Errors
    ///
    /// Returns an error if fewer than 2 bytes remain.
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        Ok(u16::from_be_bytes(*self.array()?))
    }

    /// Reads a big-endian `u32`.
    ///
    /// # Errors
    ///
    /// Returns an error if fewer than 4 bytes remain.
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from_be_bytes(*self.array()?))
    }

    /// Reads a big-endian `u64`.
    ///
    /// # Errors
    ///
    /// Returns an error if fewer than 8 bytes remain.
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        Ok(u64::from_be_bytes(*self.array()?))
    }

    /// Checks that the whole input has been read.
    ///
    /// # Errors
    ///
    /// Returns an error if any bytes remain.
    pub fn end(self) -> Result<(), DecodeError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(DecodeError)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_layout_reader_reads_fields_in_order_and_rejects_trailing_bytes() {
        let bytes = [1, 0, 2, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 9, 9];
        let mut r = FixedReader::new(&bytes);
        assert_eq!(
            (r.u8(), r.u16(), r.u32(), r.u64()),
            (Ok(1), Ok(2), Ok(3), Ok(4))
        );
        assert_eq!(r.end(), Err(DecodeError));
        assert_eq!(
            (r.bytes(3), r.bytes(2)),
            (Err(DecodeError), Ok(&[9, 9][..]))
        );
        assert_eq!((r.end(), r.u8()), (Ok(()), Err(DecodeError)));
    }
}
