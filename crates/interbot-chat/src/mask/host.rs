//! The host part of a mask: a wildcard pattern, or an address range in CIDR notation.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::glob;
use crate::case::CaseMapping;

/// Shorter prefixes cover so much of the address space that they count as matching all users.
const MIN_IPV4_PREFIX: u32 = 8;
const MIN_IPV6_PREFIX: u32 = 16;
/// Shorter prefixes cover more than one site, and are likely to include a hidden address.
const SITE_IPV4_PREFIX: u32 = 24;
const SITE_IPV6_PREFIX: u32 = 64;
/// The length of `::ffff:0:0/96`, the range to which IPv4 addresses are mapped.
const MAPPED_PREFIX: u32 = 96;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Host {
    pub(super) pattern: String,
    /// The addresses, if `pattern` is an address or a CIDR range.
    pub(super) range: Option<Range>,
}

/// A range of IPv6 addresses or IPv4-mapped addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    address: u128,
    prefix: u32,
}

impl Host {
    /// Returns `None` for a malformed range, such as `10.1/16`, which servers read in different
    /// ways.
    pub(super) fn parse(pattern: &str) -> Option<Self> {
        let range = match pattern.split_once('/') {
            Some((address, prefix))
                if is_numeric(address) && !prefix.contains(char::is_alphabetic) =>
            {
                let address = address.parse().ok()?;
                let prefix = prefix.parse().ok()?;
                Some(Range::new(address, Some(prefix))?)
            }
            _ => pattern
                .parse()
                .ok()
                .and_then(|address| Range::new(address, None)),
        };
        Some(Self {
            pattern: pattern.to_owned(),
            range,
        })
    }

    /// Returns `true` if this describes IP addresses, and not a host name or a cloak.
    pub(super) fn is_address(&self) -> bool {
        self.range.is_some()
            || self.is_address_pattern() && self.pattern.starts_with(|c: char| c.is_ascii_digit())
    }

    /// Returns `true` if this can match addresses in more than one IPv4 /24 or IPv6 /64.
    pub(super) fn is_wide(&self) -> bool {
        match self.range {
            Some(range) if range.overlaps(Range::IPV4) => {
                range.prefix < MAPPED_PREFIX + SITE_IPV4_PREFIX
            }
            Some(range) => range.prefix < SITE_IPV6_PREFIX,
            None => {
                // A pattern stays within one site if it spells out three octets or four groups
                // before its first wildcard.
                let fixed = self.pattern.split(['*', '?']).next().unwrap_or("");
                let is_one_site = fixed.matches('.').count() >= 3
                    || (fixed.matches(':').count() >= 4 && !fixed.contains("::"));
                self.is_address_pattern() && !is_one_site
            }
        }
    }

    /// Returns `true` if the pattern has a wildcard, and otherwise only characters of an address.
    fn is_address_pattern(&self) -> bool {
        let mut literals = self.pattern.chars().filter(|c| !"*?".contains(*c));
        glob::has_wildcard(&self.pattern)
            && (literals.clone().all(|c| c.is_ascii_digit() || c == '.')
                || literals.all(|c| c.is_ascii_hexdigit() || c == ':'))
    }

    /// Returns `true` if some host matches both.
    pub(super) fn intersects(&self, other: &Self, mapping: CaseMapping) -> bool {
        if glob::intersects(&self.pattern, &other.pattern, mapping) {
            return true;
        }
        match (self.range, other.range) {
            (Some(a), Some(b)) => a.overlaps(b),
            (Some(range), None) => range.intersects_pattern(&other.pattern),
            (None, Some(range)) => range.intersects_pattern(&self.pattern),
            (None, None) => false,
        }
    }
}

/// Distinguishes the address in `10.1/16` from the start of a cloak such as `user/1234`.
fn is_numeric(address: &str) -> bool {
    let is_ipv6 = address.contains(':');
    address
        .chars()
        .all(|c| c.is_ascii_digit() || ".:*?".contains(c) || is_ipv6 && c.is_ascii_hexdigit())
        && address.contains(|c: char| c == ':' || c.is_ascii_digit())
}

impl Range {
    const IPV4: Self = Self {
        address: Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().to_bits(),
        prefix: MAPPED_PREFIX,
    };

    fn new(address: IpAddr, prefix: Option<u8>) -> Option<Self> {
        let (address, offset) = match address {
            IpAddr::V4(address) => (address.to_ipv6_mapped(), MAPPED_PREFIX),
            IpAddr::V6(address) => (address, 0),
        };
        let prefix = prefix.map_or(128, |prefix| offset + u32::from(prefix));
        (prefix <= 128).then_some(Self {
            address: address.to_bits(),
            prefix,
        })
    }

    pub(super) fn is_broad(self) -> bool {
        if self.overlaps(Self::IPV4) {
            self.prefix < MAPPED_PREFIX + MIN_IPV4_PREFIX
        } else {
            self.prefix < MIN_IPV6_PREFIX
        }
    }

    fn overlaps(self, other: Self) -> bool {
        (self.address ^ other.address).leading_zeros() >= self.prefix.min(other.prefix)
    }

    /// Returns `true` if the wildcard `pattern` can match the text of an address in this range.
    fn intersects_pattern(self, pattern: &str) -> bool {
        let pattern = pattern.to_ascii_lowercase();
        let has_ipv4 = self.overlaps(Self::IPV4);
        let has_ipv6 = !has_ipv4 || self.prefix < MAPPED_PREFIX;
        (has_ipv4 && self.intersects_ipv4_pattern(pattern.as_bytes()))
            || (has_ipv6 && self.intersects_ipv6_pattern(&pattern))
    }

    /// Runs the pattern as a nondeterministic automaton over all values of each octet.
    fn intersects_ipv4_pattern(self, pattern: &[u8]) -> bool {
        if !pattern.iter().all(|byte| b"0123456789.*?".contains(byte)) {
            return false;
        }

        // In a CIDR range, each octet varies between its bounds independently of the others.
        let host_bits = u32::MAX
            .checked_shr(self.prefix.saturating_sub(MAPPED_PREFIX))
            .unwrap_or(0);
        let address = self.address as u32;
        let first = (address & !host_bits).to_be_bytes();
        let last = (address | host_bits).to_be_bytes();

        // The states are the positions in the pattern that the octets so far can lead to.
        let mut states = skip_stars(pattern, [0]);
        for octet in 0..4 {
            let dot = if octet == 0 { "" } else { "." };
            states = (first[octet]..=last[octet])
                .flat_map(|value| {
                    format!("{dot}{value}")
                        .bytes()
                        .fold(states.clone(), |states, byte| step(pattern, &states, byte))
                })
                .collect();
        }
        states.contains(&pattern.len())
    }

    /// Returns `true` if the lower-case `pattern` can match the text of an IPv6 address in this
    /// range.
    ///
    /// A single address is tried in the two spellings that servers use: the canonical one (RFC
    /// 5952), and that with all eight groups. A wider range has too many addresses to try, and `::`
    /// can stand for different groups in each. So only the groups before the pattern's first
    /// wildcard or `::` are compared, which errs towards `true`.
    ///
    /// That is the safe side for a ban: a bot refuses one that may match an owner or itself.
    /// `Mask::matches`, which recognises owners, never compares a range with a pattern.
    fn intersects_ipv6_pattern(self, pattern: &str) -> bool {
        if self.prefix == 128 {
            let address = Ipv6Addr::from_bits(self.address);
            let groups = address.segments().map(|group| format!("{group:x}"));
            return [address.to_string(), groups.join(":")]
                .iter()
                .any(|spelling| glob::intersects(pattern, spelling, CaseMapping::Ascii));
        }

        // A pattern with any other character, such as a host name's dot, cannot match an address.
        let is_address = pattern
            .chars()
            .all(|c| c.is_ascii_hexdigit() || ":*?".contains(c));
        if !is_address {
            return false;
        }
        // Without a wildcard the pattern is no address, or it would have been parsed as a range.
        let Some(wildcard) = pattern.find(['*', '?']) else {
            return false;
        };

        // The complete groups at the start define a range that contains all matching addresses.
        // Each has 16 bits, and an address has eight. The empty group of a `::` ends them.
        let complete = pattern[..wildcard]
            .rsplit_once(':')
            .map_or("", |(groups, _)| groups);
        let mut known = Self {
            address: 0,
            prefix: 0,
        };
        for group in complete
            .split(':')
            .map_while(|group| u16::from_str_radix(group, 16).ok())
            .take(8)
        {
            known.prefix += 16;
            known.address |= u128::from(group) << (128 - known.prefix);
        }
        self.overlaps(known)
    }
}

/// Returns the pattern positions that follow `states` after `byte`.
fn step(pattern: &[u8], states: &BTreeSet<usize>, byte: u8) -> BTreeSet<usize> {
    let next = states.iter().filter_map(|&at| match *pattern.get(at)? {
        b'*' => Some(at),
        expected => (expected == b'?' || expected == byte).then_some(at + 1),
    });
    skip_stars(pattern, next)
}

/// Adds the positions that are reached if stars match the empty text.
fn skip_stars(pattern: &[u8], states: impl IntoIterator<Item = usize>) -> BTreeSet<usize> {
    let stars = |at: usize| {
        pattern[at..]
            .iter()
            .take_while(|&&byte| byte == b'*')
            .count()
    };
    states
        .into_iter()
        .flat_map(|at| at..=at + stars(at))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn intersects(a: &str, b: &str) -> bool {
        let [a, b] = [a, b].map(|host| Host::parse(host).unwrap());
        assert_eq!(
            a.intersects(&b, CaseMapping::Ascii),
            b.intersects(&a, CaseMapping::Ascii)
        );
        a.intersects(&b, CaseMapping::Ascii)
    }

    #[test]
    fn ranges_intersect_addresses_ranges_and_patterns() {
        for (a, b, expected) in [
            ("192.0.2.0/24", "192.0.2.77", true),
            ("192.0.2.0/26", "192.0.2.77", false),
            ("192.0.2.9/16", "192.0.7.0/24", true),
            ("::ffff:c000:200/120", "192.0.2.77", true),
            ("192.0.2.64/26", "192.0.2.7?", true),
            ("192.0.2.128/25", "192.0.2.7?", false),
            ("192.0.2.0/24", "*.example", false),
            ("2001:db8::/32", "2001:DB8:0:0::1", true),
            ("2001:db8:0:0:0:0:0:1", "*::1", true),
            ("2001:db8::1", "2001:db8:0:0:*", true),
            ("2001:db8::1", "2001:db8:0:1:*", false),
            ("2001:db8::/32", "2001:db8:5:*", true),
            ("2001:db8::/32", "2001:db9:*", false),
            ("2001:db8::/32", "192.0.2.*", false),
            ("user/1234", "user/*", true),
        ] {
            assert_eq!(intersects(a, b), expected, "{a} {b}");
        }
    }

    #[test]
    fn malformed_range_is_rejected() {
        for host in [
            "0/0",
            "10.1/16",
            "1.2.3.4/33",
            "1.2.3.*/8",
            "::/129",
            "1.2.3.4/",
            "1.2.3.4/-1",
        ] {
            assert_eq!(Host::parse(host), None, "{host}");
        }
    }

    proptest! {
        #[test]
        fn ipv4_intersection_agrees_with_enumeration(start: u8, prefix in 26u32..=32, pattern in "(1\\.2\\.3\\.|\\*)[12*?]{1,3}") {
            let size = 1u32 << (32 - prefix);
            let first = u32::from(start) / size * size;
            let expected = (first..first + size).any(|last| glob::intersects(&pattern, &format!("1.2.3.{last}"), CaseMapping::Ascii));
            let range = Host::parse(&format!("1.2.3.{start}/{prefix}")).unwrap().range.unwrap();
            prop_assert_eq!(range.intersects_pattern(&pattern), expected);
        }
    }
}
