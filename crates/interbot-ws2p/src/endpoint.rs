//! Where a node can be dialled: the lines `WS2P …` and `WS2PTOR …` of its peer document.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use super::text::{ParseError, Ws2pId};

/// One address of a node.
///
/// ```
/// use interbot_ws2p::Endpoint;
///
/// let endpoint: Endpoint = "WS2P 2 e66254bf g1.duniter.org 443 ws2p".parse()?;
/// assert_eq!(endpoint.url(), "wss://g1.duniter.org:443/ws2p");
/// # Ok::<(), interbot_ws2p::Malformed>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Whether it is reached through Tor (`WS2PTOR`).
    pub is_tor: bool,
    /// The highest version of the protocol that is spoken there; nothing means 1.
    pub version: Option<u32>,
    /// Which node of its key it is.
    pub node: Ws2pId,
    /// A name, an IPv4 or an IPv6 address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The path, as it stands in the line; empty when there is none.
    pub path: String,
}

/// Longer lines are none: a host's name has at most 253 letters.
pub(super) const MAX_ENDPOINT_LEN: usize = 512;

impl Endpoint {
    /// What to dial: TLS on port 443, else none.
    #[must_use]
    pub fn url(&self) -> String {
        url(
            self.port == 443,
            &self.host,
            self.port,
            self.path.strip_prefix(' ').unwrap_or(&self.path),
        )
    }

    /// Reads what follows the optional version.
    fn parse_address(is_tor: bool, version: Option<u32>, rest: &str) -> Option<Self> {
        let mut parts = rest.splitn(4, ' ');
        let (node, host, port) = (parts.next()?.parse().ok()?, parts.next()?, parts.next()?);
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

/// The address of a WebSocket.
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
        && (is_tor || host.starts_with(|byte: char| byte.is_ascii_lowercase() || byte == '_'));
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
            // A WS2PID of digits alone looks like a version until the next word is read.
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
            .ok_or(ParseError("a WS2P endpoint"))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_tor { "WS2PTOR " } else { "WS2P " })?;
        self.version
            .map_or(Ok(()), |version| write!(f, "{version} "))?;
        write!(f, "{} {} {}", self.node, self.host, self.port)?;
        if self.path.is_empty() {
            Ok(())
        } else {
            write!(f, " {}", self.path)
        }
    }
}

/// What a node can reach, and how it says so in its HEADs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reachability {
    /// Only endpoints in clear; `OC`.
    #[default]
    Clearnet,
    /// Endpoints in clear directly, those of Tor through Tor; `OTM`.
    Mixed,
    /// Everything through Tor; `OTA`.
    AllThroughTor,
    /// Only endpoints of Tor; `OTS`.
    TorOnly,
}

impl Reachability {
    /// The endpoint to dial of several: Tor before clear, the highest version first.
    #[must_use]
    pub fn choose(self, endpoints: &[Endpoint]) -> Option<&Endpoint> {
        let best = |is_tor| {
            let all = endpoints
                .iter()
                .rev()
                .filter(move |endpoint| endpoint.is_tor == is_tor);
            all.max_by_key(|endpoint| endpoint.version.unwrap_or(1))
        };
        self.select(best)
    }

    /// What is reached through Tor before what is reached in clear, as far as this node can. `best` is told whether it is through Tor.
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
