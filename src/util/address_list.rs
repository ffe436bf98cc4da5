//! The bounded list of one bot's addresses, as it appears in CONTACTS and in invitations.

use alloc::boxed::Box;
use alloc::string::String;

/// The addresses of one bot in order of preference, without duplicates. Only the host knows their
/// syntax.
///
/// Collecting into a list skips the addresses that are invalid or do not fit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressList(Box<str>);

impl AddressList {
    /// Maximum number of addresses in a list.
    pub const MAX_COUNT: usize = 8;
    /// Maximum length of one address in bytes.
    pub const MAX_ADDRESS_LEN: usize = 255;
    /// Maximum length of the [encoded](Self::as_bytes) list in bytes.
    pub const MAX_LEN: usize = 768;

    /// Returns `true` if `address` has 1 to 255 printable ASCII characters, and no space.
    #[must_use]
    pub fn is_valid_address(address: &str) -> bool {
        (1..=Self::MAX_ADDRESS_LEN).contains(&address.len())
            && address.bytes().all(|byte| byte.is_ascii_graphic())
    }

    /// Decodes a list. Returns `None` if it is empty, has an invalid or repeated address, or
    /// exceeds a limit.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        // Collecting skips every address that is invalid, repeated or too much, so the input is a
        // valid list only if it comes out unchanged.
        let list = Self::from(core::str::from_utf8(bytes).ok()?);
        (!list.is_empty() && list.as_bytes() == bytes).then_some(list)
    }

    /// Returns the encoded list: the addresses, with one space between two.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Iterates over the addresses, the preferred one first.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split_terminator(' ')
    }

    /// Returns `true` if the list has no address.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: AsRef<str>> FromIterator<T> for AddressList {
    fn from_iter<I: IntoIterator<Item = T>>(addresses: I) -> Self {
        let mut joined = String::new();
        let mut count = 0;
        for address in addresses {
            let address = address.as_ref();
            let separator = if count == 0 { "" } else { " " };
            let fits = count < Self::MAX_COUNT
                && joined.len() + separator.len() + address.len() <= Self::MAX_LEN;
            if fits
                && Self::is_valid_address(address)
                && !joined.split(' ').any(|other| other == address)
            {
                joined.extend([separator, address]);
                count += 1;
            }
        }
        Self(joined.into())
    }
}

/// Collects the addresses that spaces separate in the text.
impl From<&str> for AddressList {
    fn from(text: &str) -> Self {
        text.split(' ').collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn collecting_skips_invalid_repeated_and_excess_addresses() {
        let long = "x".repeat(256);
        let list: AddressList = ["a", "", "b c", "é", "a", &long, "d"].into_iter().collect();
        assert_eq!(list.as_bytes(), b"a d");
        let many: AddressList = (0..20).map(|index| format!("{index}")).collect();
        assert_eq!(many.as_bytes(), b"0 1 2 3 4 5 6 7");
        assert_eq!(AddressList::default().iter().count(), 0);
    }

    #[test]
    fn decode_accepts_only_canonical_lists_within_the_limits() {
        let three = ["a", "b", "c"].map(|letter| letter.repeat(254)).join(" ");
        let (longest, too_long) = (format!("{three} ddd"), format!("{three} dddd"));
        assert_eq!(longest.len(), AddressList::MAX_LEN);
        for valid in ["a", "0 1 2 3 4 5 6 7", &longest] {
            assert!(AddressList::decode(valid.as_bytes()).is_some(), "{valid}");
        }
        let nine = "0 1 2 3 4 5 6 7 8";
        for invalid in ["", " a", "a ", "a  b", "a a", "a\n", nine, &too_long] {
            assert_eq!(AddressList::decode(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
