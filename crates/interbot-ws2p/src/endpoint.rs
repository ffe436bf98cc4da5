//! WS2P version 1 endpoints: the network addresses that a Duniter node advertises in the `WS2P` and
//! `WS2PTOR` lines of its signed peer document (WS-4).

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use crate::text::{ParseError, Ws2pId};

/// An address at which a node accepts version 1 links.
///
/// # Examples
///
/// ```
/// use interbot_ws2p::Endpoint;
///
/// let endpoint: Endpoint = "WS2P 2 e66254bf g1.duniter.org 443 ws2p".parse()?;
/// assert_eq!(endpoint.url(), "wss://g1.duniter.org:443/ws2p");
/// # Ok::<(), interbot_ws2p::ParseError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Whether this is a Tor endpoint (`WS2PTOR`).
    pub is_tor: bool,
    /// The highest protocol version that the endpoint supports. `None` means 1.
    pub version: Option<u32>,
    /// The id (WS2PID) of the node at this endpoint, which distinguishes nodes that share a key.
    pub node: Ws2pId,
    /// A host name, an IPv4 address, or an IPv6 address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The request path as written in the endpoint line, or an empty string.
    pub path: String,
}

/// Maximum length of an endpoint line in bytes. A host name has at most 253.
pub(super) const MAX_ENDPOINT_LEN: usize = 512;

impl Endpoint {
    /// Returns the WebSocket URL, with the scheme `wss` on port 443 and `ws` otherwise.
    #[must_use]
    pub fn url(&self) -> String {
        url(
            self.port == 443,
            &self.host,
            self.port,
            self.path.strip_prefix(' ').unwrap_or(&self.path),
        )
    }

    /// Parses the node id, host, port and path from the text form of an advertised WS2P endpoint.
    fn parse_address(is_tor: bool, version: Option<u32>, rest: &str) -> Option<Self> {
        let mut parts = rest.splitn(4, ' ');
        let node = parts.next()?.parse().ok()?;
        let host = parts.next()?;
        let port = parts.next()?;
        let is_port = port.bytes().all(|digit| digit.is_ascii_digit());
        let port = port.parse().ok().filter(|_| is_port)?;
        let path = parts.next();

        let is_valid = is_host(host, is_tor) && path != Some("");
        is_valid.then(|| Self {
            is_tor,
            version,
            node,
            host: host.into(),
            port,
            path: path.unwrap_or_default().into(),
        })
    }
}

/// Formats a WebSocket URL.
pub(super) fn url(is_tls: bool, host: &str, port: u16, path: &str) -> String {
    let scheme = if is_tls { "wss" } else { "ws" };
    let (open, close) = if host.contains(':') {
        ("[", "]")
    } else {
        ("", "")
    };
    let slash = if path.is_empty() || path.starts_with('/') {
        ""
    } else {
        "/"
    };
    format!("{scheme}://{open}{host}{close}:{port}{slash}{path}")
}

fn is_host(host: &str, is_tor: bool) -> bool {
    let has_only = |is_allowed: fn(u8) -> bool| !host.is_empty() && host.bytes().all(is_allowed);
    let is_name = has_only(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
        && (is_tor || host.starts_with(|c: char| c.is_ascii_lowercase() || c == '_'));
    is_name
        || has_only(|byte| matches!(byte, b'0'..=b'9' | b'.'))
        || has_only(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b':'))
}

impl FromStr for Endpoint {
    type Err = ParseError;

    fn from_str(line: &str) -> Result<Self, ParseError> {
        let read = |line: &str| {
            let (api, rest) = line.split_once(' ')?;
            let is_tor = matches!(api, "WS2PTOR");
            if !is_tor && api != "WS2P" {
                return None;
            }

            // A WS2PID of decimal digits looks like a version, so try both readings.
            let versioned = rest.split_once(' ').and_then(|(version, rest)| {
                let is_version = version.bytes().all(|digit| digit.is_ascii_digit())
                    && !version.starts_with('0');
                let version = version.parse().ok().filter(|_| is_version)?;
                Self::parse_address(is_tor, Some(version), rest)
            });
            versioned.or_else(|| Self::parse_address(is_tor, None, rest))
        };

        let is_short = line.len() <= MAX_ENDPOINT_LEN && super::text::is_single_line(line);
        read(line)
            .filter(|_| is_short)
            .ok_or(ParseError("WS2P endpoint"))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_tor { "WS2PTOR " } else { "WS2P " })?;
        if let Some(version) = self.version {
            write!(f, "{version} ")?;
        }
        write!(f, "{} {} {}", self.node, self.host, self.port)?;
        if self.path.is_empty() {
            Ok(())
        } else {
            write!(f, " {}", self.path)
        }
    }
}

/// Whether a node can dial clearnet endpoints, Tor endpoints or both. The node advertises this in
/// its chain tip announcements (HEADs).
///
/// The host is responsible for routing connections through Tor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reachability {
    /// The node dials only clearnet (non-Tor) endpoints. Advertised as `OCA`.
    #[default]
    Clearnet,
    /// The node dials clearnet endpoints directly, and Tor endpoints through Tor. Advertised as
    /// `OTM`.
    Mixed,
    /// The node dials all endpoints through Tor. Advertised as `OTA`.
    AllThroughTor,
    /// The node dials only Tor endpoints. Advertised as `OTS`.
    TorOnly,
}

impl Reachability {
    /// Returns the endpoint to dial, or `None` if none is reachable.
    ///
    /// Tor endpoints are preferred, and then the highest version.
    #[must_use]
    pub fn choose(self, endpoints: &[Endpoint]) -> Option<&Endpoint> {
        let best = |is_tor| {
            let candidates = endpoints
                .iter()
                .rev()
                .filter(move |endpoint| endpoint.is_tor == is_tor);
            candidates.max_by_key(|endpoint| endpoint.version.unwrap_or(1))
        };
        self.select(best)
    }

    /// Selects a peer's endpoint to dial, preferring Tor over clearnet among the networks that this
    /// node can reach. The closure `best` returns the peer's best Tor endpoint if passed `true`,
    /// and its best clearnet endpoint if passed `false`.
    pub(super) fn select<T>(self, best: impl Fn(bool) -> Option<T>) -> Option<T> {
        let through_tor = best(true).filter(|_| self != Self::Clearnet);
        through_tor.or_else(|| best(false).filter(|_| self != Self::TorOnly))
    }

    pub(super) const fn api_suffix(self) -> &'static str {
        match self {
            Self::Clearnet => "OCA",
            Self::Mixed => "OTM",
            Self::AllThroughTor => "OTA",
            Self::TorOnly => "OTS",
        }
    }
}
