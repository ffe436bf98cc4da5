//! Validation, filtering and discovery of `HOST:PORT` addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::num::NonZeroU16;

use interbot::api::{Error, ErrorKind};
use interbot::util::address::is_public;

/// Maximum number of IP addresses that are tried for one name that a peer supplied. It bounds the
/// connections that a Byzantine member can direct at third parties.
const MAX_UNTRUSTED_CANDIDATES: usize = 4;

/// Checks that other bots could dial `address`, such as `example.org:7700` or `[2001:db8::7]:7700`.
/// Names are not resolved.
///
/// # Errors
///
/// Fails with [`ErrorKind::InvalidArgument`] if `address` is not a host and a non-zero port, or if
/// the host is unspecified, such as `0.0.0.0`.
pub fn check_address(address: &str) -> Result<(), Error> {
    let invalid = |problem, hint| {
        let message = format!("`{}` {problem}", address.escape_debug());
        Err(Error::new(ErrorKind::InvalidArgument, message).with_hint(hint))
    };
    match host(address) {
        None => invalid(
            "is not an address that other bots can dial",
            "write HOST:PORT, such as example.org:7700",
        ),
        Some(host)
            if host
                .parse()
                .is_ok_and(|ip: IpAddr| ip.to_canonical().is_unspecified()) =>
        {
            invalid(
                "is valid only for listening",
                "give the name or IP address at which other bots reach this computer",
            )
        }
        Some(_) => Ok(()),
    }
}

/// Returns `true` if `address` cannot be reached from the internet, because its host is `localhost`
/// or a private, loopback, link-local or carrier-grade NAT address. Names are not resolved.
#[must_use]
pub fn is_private_address(address: &str) -> bool {
    host(address)
        .is_some_and(|host| host == "localhost" || host.parse().is_ok_and(|ip| !is_public(ip)))
}

/// Returns the host of `address`, without the brackets and zone of an IPv6 address, or `None` if
/// `address` is not `HOST:PORT`.
pub(crate) fn host(address: &str) -> Option<&str> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse::<NonZeroU16>().ok()?;
    if let Some(literal) = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        let ip = literal.split_once('%').map_or(literal, |(ip, _zone)| ip);
        return ip.parse::<Ipv6Addr>().is_ok().then_some(ip);
    }
    let is_invalid = |c: char| ",/@:[]".contains(c) || c.is_whitespace() || c.is_control();
    (!host.is_empty() && !host.contains(is_invalid)).then_some(host)
}

/// Returns the IP address from which this computer currently reaches other networks, preferring
/// IPv4, or `None` if it has no such route. No packet is sent.
#[must_use]
pub fn local_ip() -> Option<IpAddr> {
    // The destinations are documentation addresses (RFC 5737, RFC 3849), so they take the default
    // route.
    let source = |local: IpAddr, remote: IpAddr| {
        let socket = UdpSocket::bind((local, 0)).ok()?;
        socket.connect((remote, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    source(
        Ipv4Addr::UNSPECIFIED.into(),
        Ipv4Addr::new(192, 0, 2, 1).into(),
    )
    .or_else(|| {
        source(
            Ipv6Addr::UNSPECIFIED.into(),
            Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
        )
    })
}

/// Returns the address at which other bots can reach a listener that is bound to `local`.
///
/// If `local` is unspecified, such as `0.0.0.0:7700`, this is the [`local_ip`]. Returns `None` if
/// the computer has no address that the listener serves.
#[must_use]
pub fn reachable_address(local: SocketAddr) -> Option<SocketAddr> {
    if !local.ip().is_unspecified() {
        return Some(local);
    }
    let ip = local_ip().filter(|ip| ip.is_ipv4() || local.is_ipv6())?;
    Some(SocketAddr::new(ip, local.port()))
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
    /// Like [`Untrusted`](Self::Untrusted), but permits loopback addresses. For a bot that listens
    /// on loopback itself, as in tests.
    UntrustedLocal,
}

impl AddressFilter {
    /// Returns the filter for an [`Action::Dial`](interbot::Action::Dial) with this
    /// `untrusted_address` flag, on a bot whose listener is bound to `listener`.
    #[must_use]
    pub fn for_dial(untrusted_address: bool, listener: Option<SocketAddr>) -> Self {
        match (untrusted_address, listener) {
            (false, _) => Self::Trusted,
            (true, Some(local)) if local.ip().is_loopback() => Self::UntrustedLocal,
            (true, _) => Self::Untrusted,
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
        let (mut permitted, mut family_counts) = (Vec::new(), [0, 0]);
        for address in resolved
            .into_iter()
            .filter(|address| self.permits(address.ip()))
        {
            let rank = &mut family_counts[usize::from(address.is_ipv4())];
            permitted.push((*rank, address));
            *rank += 1;
        }
        if permitted.is_empty() {
            let message = "another member supplied this address, and it is local or reserved";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        // Sort by the rank within the address family. The resolver's order breaks ties.
        permitted.sort_by_key(|(rank, _)| *rank);
        if self != Self::Trusted {
            permitted.truncate(MAX_UNTRUSTED_CANDIDATES);
        }
        Ok(permitted.into_iter().map(|(_, address)| address).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_address_accepts_only_one_dialable_host_and_port() {
        for valid in [
            "example.org:7000",
            "192.0.2.7:1",
            "[2001:db8::7]:65535",
            "[fe80::1%lo]:7000",
        ] {
            assert!(check_address(valid).is_ok(), "{valid}");
        }
        let malformed = [
            "",
            "name",
            ":1",
            "a:0",
            "a:65536",
            "a:1,b:2",
            "http://a:1",
            "a b:1",
            "2001:db8::7",
        ];
        for invalid in malformed
            .into_iter()
            .chain(["0.0.0.0:1", "[::]:1", "[::ffff:0.0.0.0]:1"])
        {
            assert!(check_address(invalid).is_err(), "{invalid}");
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
