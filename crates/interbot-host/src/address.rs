//! Checks addresses: whether they can be dialled, where they lead, and who has how many
//! connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZeroU16;

/// Why nobody can dial an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    /// This text is not a host and a port.
    #[error("`{0}` is no address that others can dial: write HOST:PORT, such as example.org:7700")]
    Form(String),
    /// One can only listen at this host, such as `0.0.0.0`.
    #[error(
        "{0} means every address of a machine, and leads nobody there: name the one at which others reach it"
    )]
    Unspecified(String),
}

/// Checks that a text names one machine and a port, such as `example.org:7700` or
/// `[2001:db8::7]:7700`. No name is looked up.
///
/// # Errors
/// [`AddressError`].
pub fn check_address(text: &str) -> Result<(), AddressError> {
    let form = || AddressError::Form(text.to_owned());
    let (host, _) = text
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<NonZeroU16>().is_ok())
        .ok_or_else(form)?;
    let is_odd =
        |letter: char| ",/@:[]".contains(letter) || letter.is_whitespace() || letter.is_control();
    let ip = match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        // Behind a `%` stands the interface.
        Some(inside) => Some(IpAddr::V6(
            inside
                .split_once('%')
                .map_or(inside, |(ip, _)| ip)
                .parse()
                .map_err(|_| form())?,
        )),
        None if host.is_empty() || host.contains(is_odd) => return Err(form()),
        None => host.parse().ok(),
    };
    if ip.is_some_and(|ip| ip.to_canonical().is_unspecified()) {
        Err(AddressError::Unspecified(host.to_owned()))
    } else {
        Ok(())
    }
}

/// Whether a bot connects there because another member says so. What means this machine, its own
/// wire or many at once is no way to a bot elsewhere, but may be one to a service that trusts its
/// neighbours. A bot whose owner keeps it on this machine, as in tests and demos, finds the others
/// there.
pub(super) fn is_believed(address: IpAddr, is_local: bool) -> bool {
    match address.to_canonical() {
        address if address.is_loopback() => is_local,
        IpAddr::V4(ip) => {
            !(ip.is_link_local() || ip.is_multicast() || ip.is_broadcast() || ip.octets()[0] == 0)
        }
        IpAddr::V6(ip) => !(ip.is_unicast_link_local() || ip.is_multicast() || ip.is_unspecified()),
    }
}

/// Which of these connections makes room for another: the oldest of the
/// [owner](interbot::util::address::owner) who has most. They are in the order in which they came.
pub(super) fn who_yields(owners: &[IpAddr]) -> Option<usize> {
    let mut counts = HashMap::<IpAddr, usize>::new();
    owners
        .iter()
        .for_each(|owner| *counts.entry(*owner).or_default() += 1);
    (0..owners.len())
        .rev()
        .max_by_key(|at| counts[&owners[*at]])
}

#[cfg(test)]
mod tests {
    use super::*;
    use interbot::util::address::source_prefix;

    #[test]
    fn others_dial_one_machine_at_one_port() {
        for good in [
            "example.org:7000",
            "192.0.2.7:1",
            "[2001:db8::7]:65535",
            "[fe80::1%lo]:7000",
            "süß.example:7000",
        ] {
            assert_eq!(check_address(good), Ok(()));
        }
        for wrong in [
            "",
            "nowhere",
            ":7000",
            "a:0",
            "a:65536",
            "a:1,b:2",
            "http://a:1",
            "a b:1",
            "id@a:1",
            "2001:db8::7",
        ] {
            assert_eq!(check_address(wrong), Err(AddressError::Form(wrong.into())));
        }
        for every in [
            "0.0.0.0:7000",
            "0.0.0.0:+1",
            "[::]:7000",
            "[::ffff:0.0.0.0]:7000",
        ] {
            assert!(
                matches!(check_address(every), Err(AddressError::Unspecified(_))),
                "{every}"
            );
        }
    }

    #[test]
    fn another_members_word_leads_nobody_into_its_own_machine() {
        let is_believed =
            |text: &str, is_local| super::is_believed(text.parse().unwrap(), is_local);
        for public in ["192.0.2.7", "10.0.0.7", "2001:db8::7", "fd00::7"] {
            assert!(
                is_believed(public, false) && is_believed(public, true),
                "{public}"
            );
        }
        for loopback in ["127.0.0.1", "127.8.8.8", "::1", "::ffff:127.0.0.1"] {
            assert!(
                !is_believed(loopback, false) && is_believed(loopback, true),
                "{loopback}"
            );
        }
        for odd in [
            "0.0.0.0",
            "0.1.2.3",
            "169.254.169.254",
            "224.0.0.1",
            "255.255.255.255",
            "::",
            "fe80::1",
            "ff02::1",
        ] {
            assert!(!is_believed(odd, false) && !is_believed(odd, true), "{odd}");
        }
    }

    #[test]
    fn whoever_has_most_connections_makes_room() {
        let all = |texts: &[&str]| {
            texts
                .iter()
                .map(|text| source_prefix(text.parse().unwrap()))
                .collect::<Vec<_>>()
        };
        assert_eq!(who_yields(&[]), None);
        assert_eq!(
            who_yields(&all(&["192.0.2.1", "192.0.2.2", "192.0.2.3"])),
            Some(0)
        );
        assert_eq!(
            who_yields(&all(&["192.0.2.1", "192.0.2.2", "::ffff:192.0.2.2"])),
            Some(1)
        );
        assert_eq!(
            who_yields(&all(&[
                "2001:db8::1",
                "192.0.2.1",
                "2001:db8:0:1::1",
                "2001:db8:0:1::2"
            ])),
            Some(2)
        );
    }
}
