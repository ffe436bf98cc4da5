//! Version 2 endpoints, which list network features, API features and addresses (WS-32).

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::net::{Ipv4Addr, Ipv6Addr};
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::endpoint::{MAX_ENDPOINT_LEN, url};
use crate::text::ParseError;

/// A WS2P version 2 network endpoint, as a node advertises it in its signed
/// [`PeerCard`](super::PeerCard).
///
/// # Examples
///
/// ```
/// use interbot_ws2p::EndpointV2;
///
/// let endpoint: EndpointV2 = "WS2P V2 S 0x7 5.135.188.170 g1.dunitrust.org 443 ws2p".parse()?;
/// assert_eq!(endpoint.url().as_deref(), Some("wss://g1.dunitrust.org:443/ws2p"));
/// # Ok::<(), interbot_ws2p::ParseError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointV2 {
    /// The name of the API, such as `WS2P`.
    pub api: String,
    /// The version of the API, or 0 if unspecified.
    pub version: u16,
    /// A bit set of network features. The first byte has [`HTTP`](Self::HTTP),
    /// [`WEBSOCKET`](Self::WEBSOCKET), [`TLS`](Self::TLS) and [`TOR`](Self::TOR).
    pub network_features: Vec<u8>,
    /// A bit set of API features: [`DEFLATE`](Self::DEFLATE),
    /// [`LOW_BANDWIDTH`](Self::LOW_BANDWIDTH) and [`BINCODE`](Self::BINCODE).
    pub api_features: Vec<u8>,
    /// The host name.
    pub domain: Option<String>,
    /// The IPv4 address.
    pub ip_v4: Option<Ipv4Addr>,
    /// The IPv6 address.
    pub ip_v6: Option<Ipv6Addr>,
    /// The TCP port.
    pub port: u16,
    /// The request path, without a leading slash.
    pub path: Option<String>,
}

impl EndpointV2 {
    /// Network feature: the endpoint uses HTTP.
    pub const HTTP: u8 = 1;
    /// Network feature: the endpoint uses WebSockets.
    pub const WEBSOCKET: u8 = 2;
    /// Network feature: the endpoint uses TLS.
    pub const TLS: u8 = 4;
    /// Network feature: the endpoint is reached through Tor.
    pub const TOR: u8 = 8;
    /// API feature: the node supports WebSocket compression.
    pub const DEFLATE: u8 = 1;
    /// API feature: the node supports low-bandwidth peers.
    pub const LOW_BANDWIDTH: u8 = 2;
    /// API feature: the node accepts bincode in addition to CBOR.
    pub const BINCODE: u8 = 4;

    const NETWORK_KEYWORDS: [(u8, &str); 4] = [
        (Self::HTTP, "HTTP"),
        (Self::WEBSOCKET, "WS"),
        (Self::TLS, "S"),
        (Self::TOR, "TOR"),
    ];

    /// Returns the WebSocket URL, or `None` if the endpoint has no host.
    ///
    /// The host is the domain, else the IPv4 address, else the IPv6 address. The scheme is `wss` if
    /// the endpoint has the TLS feature or port 443.
    #[must_use]
    pub fn url(&self) -> Option<String> {
        let address = || {
            self.ip_v4
                .map(|ip| ip.to_string())
                .or_else(|| self.ip_v6.map(|ip| ip.to_string()))
        };
        let host = self.domain.clone().or_else(address)?;
        let is_tls = self.port == 443 || self.network() & Self::TLS != 0;
        Some(url(
            is_tls,
            &host,
            self.port,
            self.path.as_deref().unwrap_or_default(),
        ))
    }

    pub(super) fn network(&self) -> u8 {
        self.network_features.first().copied().unwrap_or_default()
    }

    /// Returns whether this is a WS2P version 2 endpoint without unknown network features.
    pub(super) fn is_supported(&self) -> bool {
        let known = Self::NETWORK_KEYWORDS
            .iter()
            .fold(0, |mask, (bit, _)| mask | bit);
        let has_unknown_features = self.network_features.iter().skip(1).any(|byte| *byte != 0)
            || self.network() & !known != 0;
        self.api == "WS2P" && self.version == 2 && !has_unknown_features
    }

    fn parse(line: &str) -> Option<Self> {
        let has_only = |token: &str, others: &str| {
            !token.is_empty()
                && token
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };

        let mut tokens = line.split(' ').peekable();
        let api = tokens
            .next()
            .filter(|api| has_only(api, "_") && !api.contains(|c: char| c.is_ascii_lowercase()))?;
        let mut endpoint = Self {
            api: api.into(),
            ..Self::default()
        };
        if let Some(version) = tokens
            .peek()
            .and_then(|token| token.strip_prefix('V')?.parse().ok())
        {
            endpoint.version = version;
            tokens.next();
        }

        let mut network = 0;
        for (bit, keyword) in Self::NETWORK_KEYWORDS {
            if tokens.next_if_eq(&keyword).is_some() {
                network |= bit;
            }
        }
        if network != 0 {
            endpoint.network_features.push(network);
        }

        if let Some(digits) = tokens.next_if(|token| token.starts_with("0x")) {
            // The first byte may be written with a single digit.
            let padding = "0".repeat(digits.len() % 2);
            endpoint.api_features = hex::decode(padding + &digits[2..]).ok()?;
        }

        if let Some(ip) = tokens.peek().and_then(|token| token.parse().ok()) {
            endpoint.ip_v4 = Some(ip);
            tokens.next();
        }
        if let Some(ip) = tokens
            .peek()
            .and_then(|token| token.strip_prefix('[')?.strip_suffix(']')?.parse().ok())
        {
            endpoint.ip_v6 = Some(ip);
            tokens.next();
        }
        let is_number = |token: &&str| token.bytes().all(|digit| digit.is_ascii_digit());
        endpoint.domain = tokens
            .next_if(|token| !is_number(token) && has_only(token, "-_."))
            .map(Into::into);
        endpoint.port = tokens.next()?.parse().ok()?;
        endpoint.path = tokens.next().map(Into::into);

        let is_valid = endpoint
            .path
            .as_ref()
            .is_none_or(|path| has_only(path, "-_."))
            && tokens.next().is_none();
        // WS-32: accept only the canonical text.
        (is_valid && line.len() <= MAX_ENDPOINT_LEN && endpoint.to_string() == line)
            .then_some(endpoint)
    }
}

impl FromStr for EndpointV2 {
    type Err = ParseError;

    fn from_str(line: &str) -> Result<Self, ParseError> {
        Self::parse(line).ok_or(ParseError("version 2 endpoint"))
    }
}

impl fmt::Display for EndpointV2 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.api)?;
        if self.version > 0 {
            write!(f, " V{}", self.version)?;
        }

        for (_, token) in Self::NETWORK_KEYWORDS
            .iter()
            .filter(|(bit, _)| self.network() & bit != 0)
        {
            write!(f, " {token}")?;
        }
        match &self.api_features[..] {
            features if features.iter().all(|byte| *byte == 0) => {}
            [byte @ ..16] => write!(f, " 0x{byte:x}")?,
            features => write!(f, " 0x{}", hex::encode(features))?,
        }

        if let Some(ip) = self.ip_v4 {
            write!(f, " {ip}")?;
        }
        if let Some(ip) = self.ip_v6 {
            write!(f, " [{ip}]")?;
        }
        if let Some(domain) = &self.domain {
            write!(f, " {domain}")?;
        }
        write!(f, " {}", self.port)?;
        if let Some(path) = &self.path {
            write!(f, " {path}")?;
        }
        Ok(())
    }
}
