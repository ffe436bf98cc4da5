//! The syntax of the addresses that bots dial and listen on.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::{fmt, io};

use interbot::api::{Error, ErrorKind};

/// The URL schemes, with their default ports.
const SCHEMES: [(&str, Option<u16>); 4] = [
    ("tcp", None),
    ("ws", Some(80)),
    ("wss", Some(443)),
    ("iroh", Some(443)),
];

/// An address at which a bot can be dialled.
///
/// | URL | transport |
/// | --- | --- |
/// | `tcp://HOST:PORT`, or just `HOST:PORT` | TCP with TLS |
/// | `ws://HOST[:PORT][/PATH]` | WebSocket |
/// | `wss://HOST[:PORT][/PATH]` | WebSocket over HTTPS |
/// | `iroh://HOST[:PORT]...` | QUIC, with the crate `interbot-iroh` |
///
/// `HOST` is a DNS name in ASCII, an IPv4 address, or an IPv6 address in brackets.
///
/// # Examples
///
/// ```
/// let address: interbot_host::Address = "Bot.example.org:7700".parse()?;
/// assert_eq!(address.to_string(), "tcp://bot.example.org:7700");
/// # Ok::<(), interbot::api::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    scheme: &'static str,
    /// In lower case. An IPv6 address has its brackets and its zone, which keeps its case.
    host: String,
    port: u16,
    path: String,
}

impl Address {
    /// Parses the syntax, and permits port 0 and unspecified hosts.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("tcp", text));
        let (scheme, default_port) = SCHEMES
            .into_iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(scheme))?;

        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        // If the authority ends with a bracket, its last colon is part of an IPv6 address.
        // Without a port the scheme's default applies, and `tcp` has none.
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, default_port?),
        };

        // TCP has no path, and a WebSocket URL no fragment (RFC 6455, section 3). The rest of an
        // `iroh://` URL is left to that transport.
        let is_path_valid = match scheme {
            _ if path.is_empty() => true,
            "tcp" => false,
            "ws" | "wss" => path.starts_with('/') && !path.contains('#'),
            _ => true,
        };
        // A URL must escape spaces, control characters and everything outside ASCII.
        if !is_path_valid || !path.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }

        Some(Self {
            scheme,
            host: normalise_host(host)?,
            port,
            path: path.into(),
        })
    }

    /// Returns `tcp`, `ws`, `wss` or `iroh`.
    #[must_use]
    pub const fn scheme(&self) -> &'static str {
        self.scheme
    }

    /// Returns the name or IP address, without the brackets and zone of an IPv6 address.
    #[must_use]
    pub fn host(&self) -> &str {
        let host = self.host.trim_matches(['[', ']']);
        host.split_once('%').map_or(host, |(ip, _zone)| ip)
    }

    /// Returns the port, which may be the scheme's default.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns all that follows the host and port, such as `/bot`. It may be empty.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns `true` if the host is the name of a Tor onion service (RFC 7686).
    #[must_use]
    pub fn is_onion(&self) -> bool {
        self.top_level_label() == "onion"
    }

    /// Returns the `HOST:PORT` to pass to the system's resolver.
    ///
    /// # Errors
    ///
    /// Fails for an onion name, which must never be sent to DNS (RFC 7686, section 2).
    pub fn lookup_name(&self) -> io::Result<String> {
        if self.is_onion() {
            let message = "an onion address can be dialled only through a Tor proxy";
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        Ok(self.authority())
    }

    /// Returns `HOST:PORT`.
    pub(crate) fn authority(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Returns the host, if it is an IP address.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host().parse().ok().map(|ip: IpAddr| ip.to_canonical())
    }

    /// Returns the part of the host after its last dot, disregarding trailing dots.
    pub(crate) fn top_level_label(&self) -> &str {
        let name = self.host().trim_end_matches('.');
        name.rsplit_once('.').map_or(name, |(_, label)| label)
    }

    /// Returns `true` if the host is a loopback address, or a name for one (RFC 6761, section 6.3).
    pub(crate) fn is_loopback(&self) -> bool {
        self.top_level_label() == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }
}

/// Returns `host` in lower case, or `None` if it is malformed.
///
/// A name may contain only letters, digits, `-`, `_` and `.`. If escapes were allowed, a resolver
/// could decode them, and send an onion name to DNS that this module has not recognised as one.
fn normalise_host(host: &str) -> Option<String> {
    let is_name = |name: &str| {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        !name.is_empty() && name.chars().all(is_valid)
    };
    let Some(literal) = host.strip_prefix('[') else {
        return is_name(host).then(|| host.to_ascii_lowercase());
    };

    // An IPv6 address, with an optional zone after `%`.
    let literal = literal.strip_suffix(']')?;
    let (ip, zone) = literal.split_at(literal.find('%').unwrap_or(literal.len()));
    let ip: Ipv6Addr = ip.parse().ok()?;
    let is_zone_valid = zone.strip_prefix('%').is_none_or(is_name);
    is_zone_valid.then(|| format!("[{ip}{zone}]"))
}

fn invalid(text: &str, problem: &str, hint: &str) -> Error {
    let message = format!("`{}` {problem}", text.escape_debug());
    Error::new(ErrorKind::InvalidArgument, message).with_hint(hint)
}

impl FromStr for Address {
    type Err = Error;

    /// Fails with [`ErrorKind::InvalidArgument`] if `text` is malformed, or has an unknown scheme,
    /// port 0, or an unspecified host such as `0.0.0.0`.
    fn from_str(text: &str) -> Result<Self, Error> {
        match Self::parse(text).filter(|address| address.port != 0) {
            None => Err(invalid(
                text,
                "is not an address that other bots can dial",
                "write HOST:PORT, such as example.org:7700, or a URL that starts with tcp://, \
                 ws://, wss:// or iroh://",
            )),
            Some(address) if address.ip().is_some_and(|ip| ip.is_unspecified()) => Err(invalid(
                text,
                "is valid only for listening",
                "give the name or IP address at which other bots reach this computer",
            )),
            Some(address) => Ok(address),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.host)?;
        if !SCHEMES.contains(&(self.scheme, Some(self.port))) {
            write!(f, ":{}", self.port)?;
        }
        f.write_str(&self.path)
    }
}

/// An address on which a bot accepts connections: `IP:PORT`, `tcp://IP:PORT`, `ws://IP:PORT[/PATH]`
/// or `wss://IP:PORT[/PATH]`.
///
/// The IP address may be unspecified, and port 0 chooses a free port. A WebSocket listener without
/// a path accepts every path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListenAddress {
    /// `tcp`, `ws` or `wss`.
    pub scheme: &'static str,
    /// The IP address and port to bind.
    pub socket: SocketAddr,
    /// The path of a WebSocket listener, such as `/bot`. It may be empty.
    pub path: String,
}

impl FromStr for ListenAddress {
    type Err = Error;

    /// Fails with [`ErrorKind::InvalidArgument`] if `text` is malformed, or its host is a name.
    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let address = Address::parse(text)?;
            if address.scheme == "iroh" || address.path.contains('?') {
                return None;
            }
            Some(Self {
                scheme: address.scheme,
                socket: address.authority().parse().ok()?,
                path: address.path,
            })
        };
        let hint = "write IP:PORT, such as 0.0.0.0:7700, or ws://IP:PORT or wss://IP:PORT";
        parse().ok_or_else(|| invalid(text, "is not an address to listen on", hint))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.socket, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_address_is_normalised() {
        for (text, expected) in [
            ("Example.org:7000", "tcp://example.org:7000"),
            ("TCP://192.0.2.7:1", "tcp://192.0.2.7:1"),
            ("[2001:DB8::7]:65535", "tcp://[2001:db8::7]:65535"),
            ("[fe80::1%Lo]:7000", "tcp://[fe80::1%Lo]:7000"),
            ("ws://[::1]", "ws://[::1]"),
            ("ws://a:443/Bot?x=1", "ws://a:443/Bot?x=1"),
            ("wss://a:443/", "wss://a/"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn invalid_address_is_refused_by_name() {
        let invalid = "name :1 a:0 a:65536 a:1,b:2 http://a:1 2001:db8::7 tcp://a tcp://a:1/b \
                       ws:// ws://u@a ws://a?b ws://a/#b ws://a/é [::1:1 [::1%]:1 é:1 \
                       0.0.0.0:1 ws://[::] [::ffff:0.0.0.0]:1";
        for text in invalid.split(' ').chain(["", "a b:1", "ws://a/b c"]) {
            let error = text.parse::<Address>().unwrap_err();
            assert!(error.message.contains(text), "{text}: {error}");
        }
        r"a.onio\110:1".parse::<Address>().unwrap_err();
    }

    #[test]
    fn onion_name_in_any_spelling_has_no_lookup_name() {
        let lookup_name = |text: &str| text.parse::<Address>().unwrap().lookup_name().ok();
        for onion in ["a.onion:1", "A.ONION.:1", "wss://b.a.Onion..", "onion:1"] {
            assert_eq!(lookup_name(onion), None, "{onion}");
        }
        assert_eq!(lookup_name("wss://onion.org/b").unwrap(), "onion.org:443");
    }

    #[test]
    fn listen_address_needs_an_ip_address() {
        let parse = |text: &str| Some(text.parse::<ListenAddress>().ok()?.to_string());
        assert_eq!(parse("[::]:0").unwrap(), "tcp://[::]:0");
        assert_eq!(parse("wss://0.0.0.0/b").unwrap(), "wss://0.0.0.0:443/b");
        for invalid in ["7700", "localhost:1", "iroh://[::]:1", "ws://[::]/a?b"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
