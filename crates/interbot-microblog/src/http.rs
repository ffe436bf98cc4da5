//! The HTTPS requests to the rendezvous server, and the parsing of its responses.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

use super::key::BlogPublicKey;
use super::names::BlogName;

/// Maximum number of addresses used for one server or peer.
const MAX_ADDRESSES: usize = 8;
/// Maximum number of peer names read from the rendezvous server's list of peers.
const MAX_NAMES: usize = 10_000;

/// An HTTPS request to the rendezvous server. The host builds it from [`method`](Self::method),
/// [`path`](Self::path) and [`body`](Self::body).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlogRequest {
    /// Fetches the server's public key, if it has one.
    ServerKey,
    /// Fetches the server's UDP addresses.
    UdpAddress,
    /// Registers a peer name and its public key with the rendezvous server.
    Register {
        /// The name to register.
        name: BlogName,
        /// The public key to bind to the name.
        key: BlogPublicKey,
    },
    /// Fetches the names of all listed peers.
    Peers,
    /// Fetches the addresses and the key of one peer.
    Peer(BlogName),
}

impl BlogRequest {
    /// The length in bytes up to which the host should accept the body of a response. The server
    /// cuts its list of peers to this length, which is enough for 4,096 of the longest names.
    pub const MAX_RESPONSE_LEN: usize = 1 << 20;

    /// Returns the HTTP method: `GET` or `POST`.
    #[must_use]
    pub const fn method(&self) -> &'static str {
        if let Self::Register { .. } = self {
            "POST"
        } else {
            "GET"
        }
    }

    /// Returns the path relative to the server's base URL, with a leading `/`.
    #[must_use]
    pub fn path(&self) -> String {
        match self {
            Self::ServerKey => "/server-key".to_string(),
            Self::UdpAddress => "/udp-address".to_string(),
            Self::Register { .. } => "/register".to_string(),
            Self::Peers => "/peers".to_string(),
            Self::Peer(name) => format!("/peers/{}", name.escaped()),
        }
    }

    /// Returns the `application/json` body, or `None` if the request has none.
    #[must_use]
    pub fn body(&self) -> Option<String> {
        let Self::Register { name, key } = self else {
            return None;
        };
        Some(json!({ "name": name.as_str(), "key": key.to_string() }).to_string())
    }
}

/// A peer's addresses and public key, as the rendezvous server lists them.
pub(super) struct PeerListing {
    /// The peer's public key, or `None` if it does not sign.
    pub(super) key: Option<BlogPublicKey>,
    /// The peer's addresses. Never empty.
    pub(super) addresses: Vec<SocketAddr>,
}

/// Parses the response to `GET /peers/NAME`. Returns `None` if it is malformed or has no usable
/// address.
pub(super) fn read_peer(body: &[u8]) -> Option<PeerListing> {
    let peer: Value = serde_json::from_slice(body).ok()?;
    let key = match peer["key"].as_str().unwrap_or_default() {
        "" => None,
        text => Some(BlogPublicKey::from_text(text)?),
    };
    Some(PeerListing {
        key,
        addresses: addresses(&peer["addresses"])?,
    })
}

/// Parses the response to `GET /udp-address`. Returns `None` if it has no usable address.
pub(super) fn read_addresses(body: &[u8]) -> Option<Vec<SocketAddr>> {
    addresses(&serde_json::from_slice(body).ok()?)
}

/// Returns the usable unicast addresses in a JSON list, or `None` if there are none.
fn addresses(list: &Value) -> Option<Vec<SocketAddr>> {
    let parse_entry = |entry: &Value| {
        let ip = entry["ip"].as_str()?.parse::<IpAddr>().ok()?.to_canonical();
        let port = u16::try_from(entry["port"].as_u64()?)
            .ok()
            .filter(|port| *port != 0)?;
        let is_usable = !ip.is_unspecified() && !ip.is_multicast() && ip != IpAddr::from([255; 4]);
        is_usable.then(|| SocketAddr::new(ip, port))
    };

    let mut addresses: Vec<SocketAddr> = list.as_array()?.iter().filter_map(parse_entry).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses.truncate(MAX_ADDRESSES);
    (!addresses.is_empty()).then_some(addresses)
}

/// Parses a list with one name per line, and skips invalid names.
pub(super) fn read_names(body: &[u8]) -> Vec<BlogName> {
    let lines = body
        .split(|byte| *byte == b'\n')
        .filter_map(|line| core::str::from_utf8(line).ok());
    lines
        .filter_map(|line| BlogName::new(line.trim_end_matches('\r')).ok())
        .take(MAX_NAMES)
        .collect()
}
