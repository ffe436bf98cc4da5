//! Classification of IP addresses, for per-source limits and for choosing addresses to advertise.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns the address prefix that counts as one source for connection and rate limits: the whole
/// IPv4 address, or the IPv6 /64.
pub fn source_prefix(address: IpAddr) -> IpAddr {
    let [.., narrowest] = source_networks(address);
    narrowest
}

/// Returns the networks that contain `address`, widest first: the IPv4 /16, /24 and /32, or the
/// IPv6 /32, /48 and /64. They approximate a provider, a site and a host.
pub fn source_networks(address: IpAddr) -> [IpAddr; 3] {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            [16, 8, 0].map(|low| Ipv4Addr::from_bits(ip.to_bits() >> low << low).into())
        }
        IpAddr::V6(ip) => {
            [96, 80, 64].map(|low| Ipv6Addr::from_bits(ip.to_bits() >> low << low).into())
        }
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

/// Returns `true` if the host of `address` is in the domain `localhost`, or an IP address that is
/// not [public](is_public). `address` is a URL or `HOST:PORT`. Names are not resolved.
#[must_use]
pub fn is_private_address(address: &str) -> bool {
    // Strip the scheme, the port and the path. An IPv6 literal is in brackets, and may have a zone
    // after `%`.
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = match rest.strip_prefix('[') {
        Some(literal) => literal.split([']', '%']).next(),
        None => rest.split([':', '/']).next(),
    };
    let Some(host) = host else {
        return false;
    };

    let top_level = host.trim_end_matches('.').rsplit('.').next();
    let is_localhost = top_level.is_some_and(|label| label.eq_ignore_ascii_case("localhost"));
    is_localhost || host.parse().is_ok_and(|ip| !is_public(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_private_only_if_its_host_is() {
        for private in [
            "10.0.0.1:1",
            "tcp://LocalHost:1",
            "ws://a.localhost.",
            "ws://192.168.1.1/a",
            "tcp://[fe80::1%lo]:1",
        ] {
            assert!(is_private_address(private), "{private}");
        }
        for other in [
            "",
            "192.0.2.1:1",
            "ws://a.example/10.0.0.1",
            "iroh://[2001:db8::1]:1/pin",
        ] {
            assert!(!is_private_address(other), "{other}");
        }
    }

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
