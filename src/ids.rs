//! [`LinkId`], and a macro that defines hash-based ids.

use core::fmt;

/// Identifies one connection of a node. A node never reuses a link id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LinkId(pub u64);

impl fmt::Debug for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "link#{}", self.0)
    }
}

/// Defines a newtype for a hash that serves as an id, 32 bytes long unless a length is given.
///
/// The `Debug` output shows only the first four bytes.
macro_rules! hash_id {
    ($(#[$doc:meta])* $name:ident) => {
        hash_id! { $(#[$doc])* $name, 32 }
    };
    ($(#[$doc:meta])* $name:ident, $len:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        pub struct $name(#[cfg_attr(feature = "serde", serde(with = "crate::ids::as_bytes"))] pub [u8; $len]);

        impl Ord for $name {
            /// Compares the bytes in lexicographic order.
            #[inline]
            fn cmp(&self, other: &Self) -> core::cmp::Ordering {
                // The first bytes of two hashes nearly always differ, which saves a call of `memcmp`.
                let start = |id: &Self| id.0.first_chunk().copied().map(u64::from_be_bytes);
                start(self).cmp(&start(other)).then_with(|| self.0.cmp(&other.0))
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }

        impl core::fmt::Debug for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                let short = u32::from_be_bytes([self.0[0], self.0[1], self.0[2], self.0[3]]);
                write!(f, "{}({short:08x}…)", stringify!($name))
            }
        }
    };
}

pub(crate) use hash_id;

/// Serialises a byte array as one byte string instead of a sequence, for `#[serde(with)]`.
#[cfg(feature = "serde")]
pub(crate) mod as_bytes {
    use bytes::Bytes;
    use serde::de::{Deserialize, Deserializer, Error};
    use serde::ser::Serializer;

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, const N: usize>(
        from: D,
    ) -> Result<[u8; N], D::Error> {
        let bytes = Bytes::deserialize(from)?;
        bytes[..]
            .try_into()
            .map_err(|_| D::Error::invalid_length(bytes.len(), &"a fixed number of bytes"))
    }
}
