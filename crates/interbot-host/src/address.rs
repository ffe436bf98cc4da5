//! Validation, filtering and discovery of addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use interbot::api::Error;

use crate::Address;

/// Maximum number of IP addresses that are tried for one name that a peer supplied. It bounds the
/// connections that a Byzantine member can direct at third parties.
const MAX_UNTRUSTED_CANDIDATES: usize = 4;

/// Checks that `address` is a valid [`Address`], which other bots could dial. Names are not
/// resolved.
///
/// # Errors
///
/// Fails with [`InvalidArgument`](interbot::api::ErrorKind::InvalidArgument) otherwise.
pub fn check_address(address: &str) -> Result<(), Error> {
    address.parse::<Address>().map(drop)
}

/// Returns the IP address from which this computer currently reaches `remote`. No packet is sent.
fn source_ip(unspecified: impl Into<IpAddr>, remote: impl Into<IpAddr>) -> Option<IpAddr> {
    let socket = UdpSocket::bind((unspecified.into(), 0)).ok()?;
    socket.connect((remote.into(), 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Returns the addresses at which other bots can reach a listener that is bound to `local`.
///
/// For `0.0.0.0`, that is the IPv4 address from which this computer currently reaches other
/// networks. For `[::]`, its IPv6 address follows, and the listener must have `IPV6_V6ONLY` off. An
/// address family without a route to other networks is omitted.
#[must_use]
pub fn reachable_addresses(local: SocketAddr) -> Vec<SocketAddr> {
    if !local.ip().is_unspecified() {
        return vec![local];
    }
    // The destinations are documentation addresses (RFC 5737, RFC 3849), so they take the default
    // route.
    let v4 = source_ip(Ipv4Addr::UNSPECIFIED, [192, 0, 2, 1]);
    // A router can announce a route without a prefix, which leaves only a link-local address.
    let v6 = source_ip(Ipv6Addr::UNSPECIFIED, [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1])
        .filter(|ip| local.is_ipv6() && AddressFilter::Untrusted.permits(*ip));
    let ips = v4.into_iter().chain(v6);
    ips.map(|ip| SocketAddr::new(ip, local.port())).collect()
}

/// Returns the first of the [`reachable_addresses`], for a caller that can announce only one.
#[must_use]
pub fn reachable_address(local: SocketAddr) -> Option<SocketAddr> {
    reachable_addresses(local).into_iter().next()
}

/// The IP addresses that a dial may connect to.
///
/// A Byzantine member could advertise an address that makes every bot connect to a service that
/// trusts its own computer or link, such as a cloud's metadata service (server-side request
/// forgery). So addresses from peers are filtered, after their names have been resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressFilter {
    /// Permits everything. For an address that the bot's owner supplied.
    Trusted,
    /// Permits no loopback, link-local, multicast, broadcast or unspecified address.
    Untrusted,
    /// Like [`Untrusted`](Self::Untrusted), but permits loopback addresses. For a bot that can be
    /// reached only on loopback itself, as in tests.
    UntrustedLocal,
}

impl AddressFilter {
    /// Returns the filter for an [`Action::Dial`](interbot::Action::Dial) with this
    /// `is_untrusted` flag, on a bot that is bound to `listeners` and currently has the
    /// `advertised` addresses.
    ///
    /// Untrusted loopback addresses are permitted only if both lists consist of loopback addresses
    /// and are not empty. A bot behind a reverse proxy, an onion service or a relay may listen on
    /// loopback too, but has remote peers.
    #[must_use]
    pub fn for_dial(is_untrusted: bool, listeners: &[SocketAddr], advertised: &[String]) -> Self {
        let is_loopback = |url: &String| Address::parse(url).is_some_and(|url| url.is_loopback());
        let is_local = !listeners.is_empty()
            && !advertised.is_empty()
            && listeners.iter().all(|local| local.ip().is_loopback())
            && advertised.iter().all(is_loopback);
        match (is_untrusted, is_local) {
            (false, _) => Self::Trusted,
            (true, true) => Self::UntrustedLocal,
            (true, false) => Self::Untrusted,
        }
    }

    /// Returns `true` if a dial may connect to `ip`.
    #[must_use]
    pub fn permits(self, ip: IpAddr) -> bool {
        match ip.to_canonical() {
            _ if self == Self::Trusted => true,
            ip if ip.is_loopback() => self == Self::UntrustedLocal,
            IpAddr::V4(ip) => {
                !(ip.is_link_local()
                    || ip.is_multicast()
                    || ip.is_broadcast()
                    || ip.octets()[0] == 0)
            }
            IpAddr::V6(ip) => {
                !(ip.is_unicast_link_local() || ip.is_multicast() || ip.is_unspecified())
            }
        }
    }

    /// Checks an address that a proxy will resolve, as far as that is possible without resolving
    /// it.
    ///
    /// # Errors
    ///
    /// Fails with [`io::ErrorKind::PermissionDenied`] if the host is an IP address that is not
    /// permitted, or `localhost`, or a number that the proxy may read as an IP address, such as
    /// `127.1` or `0x7f000001`.
    pub fn check_unresolved(self, address: &Address) -> io::Result<()> {
        let label = address.top_level_label();
        let is_permitted = match address.ip() {
            Some(ip) => self.permits(ip),
            None if address.is_loopback() => self.permits(Ipv4Addr::LOCALHOST.into()),
            None => self == Self::Trusted || !label.starts_with(|c: char| c.is_ascii_digit()),
        };
        if is_permitted {
            Ok(())
        } else {
            Err(not_permitted())
        }
    }

    /// Returns the permitted results of a name lookup, in the order in which to try them: IPv6 and
    /// IPv4 alternate (RFC 8305, section 4). Unless the filter is [`Trusted`](Self::Trusted), there
    /// are at most four.
    ///
    /// # Errors
    ///
    /// Fails with [`io::ErrorKind::PermissionDenied`] if no address is permitted.
    pub fn select(
        self,
        resolved: impl IntoIterator<Item = SocketAddr>,
    ) -> io::Result<Vec<SocketAddr>> {
        // Rank each permitted address within its family.
        let mut permitted = Vec::new();
        let mut family_counts = [0, 0];
        for address in resolved
            .into_iter()
            .filter(|address| self.permits(address.ip()))
        {
            let rank = &mut family_counts[usize::from(address.is_ipv4())];
            permitted.push((*rank, address));
            *rank += 1;
        }
        if permitted.is_empty() {
            return Err(not_permitted());
        }

        // Sorting by rank interleaves the families. The sort is stable, so the resolver's order
        // breaks ties.
        permitted.sort_by_key(|(rank, _)| *rank);
        if self != Self::Trusted {
            permitted.truncate(MAX_UNTRUSTED_CANDIDATES);
        }
        Ok(permitted.into_iter().map(|(_, address)| address).collect())
    }
}

fn not_permitted() -> io::Error {
    let message = "another member supplied this address, and it is local or reserved";
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bot_that_is_reachable_just_on_loopback_dials_untrusted_loopback() {
        use AddressFilter::{Trusted, Untrusted, UntrustedLocal};
        for (listen, advertised, expected) in [
            (
                "127.0.0.1:1",
                "tcp://127.0.0.1:1 localhost:1",
                UntrustedLocal,
            ),
            ("127.0.0.1:1", "wss://example.org", Untrusted),
            ("127.0.0.1:1", "a.onion:1", Untrusted),
            ("127.0.0.1:1", "127.0.0.1:1 iroh://192.0.2.1", Untrusted),
            ("127.0.0.1:1", "", Untrusted),
            ("127.0.0.1:1 0.0.0.0:2", "localhost:1", Untrusted),
            ("", "localhost:1", Untrusted),
        ] {
            let listeners = Vec::from_iter(listen.split_whitespace().map(|it| it.parse().unwrap()));
            let addresses = Vec::from_iter(advertised.split_whitespace().map(String::from));
            let filter =
                |is_untrusted| AddressFilter::for_dial(is_untrusted, &listeners, &addresses);
            assert_eq!(
                [true, false].map(filter),
                [expected, Trusted],
                "{listen}; {advertised}"
            );
        }
    }

    #[test]
    fn untrusted_filter_refuses_local_hosts_before_a_proxy_resolves_them() {
        let check = |filter: AddressFilter, host: &str| {
            filter
                .check_unresolved(&format!("{host}:1").parse().unwrap())
                .is_ok()
        };
        let local = "127.0.0.1 [::ffff:7f00:1] 169.254.169.254 LocalHost. a.localhost 127.1 \
                     0x7f000001 2130706433 0177.0.0.1 127.0.0.1.";
        for host in local.split(' ') {
            assert!(!check(AddressFilter::Untrusted, host), "{host}");
            assert!(check(AddressFilter::Trusted, host), "{host}");
        }
        for host in ["192.0.2.7", "1.example.org", "2a.onion"] {
            assert!(check(AddressFilter::Untrusted, host), "{host}");
        }
    }

    #[test]
    fn untrusted_filters_refuse_local_and_reserved_addresses() {
        use AddressFilter::{Trusted, Untrusted, UntrustedLocal};
        let reserved = [
            "0.0.0.0",
            "0.1.2.3",
            "169.254.169.254",
            "224.0.0.1",
            "255.255.255.255",
            "::",
            "fe80::1",
            "ff02::1",
        ];
        for (addresses, expected) in [
            (
                &["192.0.2.7", "10.0.0.7", "2001:db8::7", "fd00::7"][..],
                [true, true, true],
            ),
            (
                &["127.0.0.1", "127.8.8.8", "::1", "::ffff:127.0.0.1"],
                [true, true, false],
            ),
            (&reserved, [true, false, false]),
        ] {
            for address in addresses {
                let permits = |filter: AddressFilter| filter.permits(address.parse().unwrap());
                assert_eq!(
                    [Trusted, UntrustedLocal, Untrusted].map(permits),
                    expected,
                    "{address}"
                );
            }
        }
    }

    #[test]
    fn select_for_an_untrusted_name_filters_interleaves_and_truncates() {
        let parse = |all: &[&str]| -> Vec<SocketAddr> {
            all.iter().map(|text| text.parse().unwrap()).collect()
        };
        let resolved = parse(&[
            "[::1]:1",
            "[fd00::1]:1",
            "[fd00::2]:1",
            "[fd00::3]:1",
            "[fd00::4]:1",
            "10.0.0.1:1",
        ]);
        assert_eq!(
            AddressFilter::Untrusted.select(resolved).unwrap(),
            parse(&["[fd00::1]:1", "10.0.0.1:1", "[fd00::2]:1", "[fd00::3]:1"])
        );
        AddressFilter::Untrusted
            .select(parse(&["127.0.0.1:22"]))
            .unwrap_err();
    }
}
