//! Classification of IP addresses, for per-source limits and for choosing addresses to advertise.

use core::net::{IpAddr, Ipv6Addr};

/// Returns the address prefix that counts as one source for connection and rate limits: the whole
/// IPv4 address, or the IPv6 /64.
pub fn source_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

/// Returns `true` if two addresses have the same [`source_prefix`].
///
/// Loopback addresses never match, so that per-source limits do not affect local testing.
pub fn share_source_prefix(one: IpAddr, other: IpAddr) -> bool {
    !one.to_canonical().is_loopback() && source_prefix(one) == source_prefix(other)
}

/// Returns `true` unless `address` is private, loopback, link-local or behind carrier-grade NAT.
pub fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10 is the shared address space for carrier-grade NAT (RFC 6598).
            let is_shared = ip.to_bits() >> 22 == 0x6440_0000 >> 22;
            !ip.is_private() && !is_shared && !ip.is_loopback() && !ip.is_link_local()
        }
        IpAddr::V6(ip) => !ip.is_unique_local() && !ip.is_loopback() && !ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_and_carrier_grade_nat_ip_addresses_are_not_public() {
        for (address, expected) in [
            ("100.63.255.255", true),
            ("100.64.0.0", false),
            ("::ffff:100.127.255.255", false),
            ("100.128.0.0", true),
            ("192.168.1.1", false),
            ("2001:db8::1", true),
            ("fd00::1", false),
        ] {
            assert_eq!(
                is_public(address.parse().expect("an address")),
                expected,
                "{address}"
            );
        }
    }
}
