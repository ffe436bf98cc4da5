//! What is asked of a server over HTTPS, and what it answers.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

use super::key::BlogPublicKey;
use super::names::BlogName;

/// Most addresses that are tried of one server or peer.
const MAX_ADDRESSES: usize = 8;
/// Most names that are taken from a server's list.
const MAX_NAMES: usize = 10_000;

/// A request that the host sends to the server, as it stands in its methods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlogRequest {
    /// With which key the server signs, if it does.
    ServerKey,
    /// Where the server takes datagrams.
    UdpAddress,
    /// Registers a name with its key.
    Register {
        /// The name.
        name: BlogName,
        /// Its key.
        key: BlogPublicKey,
    },
    /// Who is there.
    Peers,
    /// Where a peer is, and its key.
    Peer(BlogName),
}

impl BlogRequest {
    /// `GET` or `POST`.
    #[must_use]
    pub const fn method(&self) -> &'static str {
        if let Self::Register { .. } = self {
            "POST"
        } else {
            "GET"
        }
    }

    /// The path below the server's address, with a `/` at its beginning.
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

    /// What to send with it, as `application/json`.
    #[must_use]
    pub fn body(&self) -> Option<String> {
        let Self::Register { name, key } = self else {
            return None;
        };
        Some(json!({ "name": name.as_str(), "key": key.to_string() }).to_string())
    }
}

/// What a server says of a peer.
pub(super) struct PeerListing {
    /// Nothing for a peer that signs nothing.
    pub(super) key: Option<BlogPublicKey>,
    /// At least one.
    pub(super) addresses: Vec<SocketAddr>,
}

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

pub(super) fn read_addresses(body: &[u8]) -> Option<Vec<SocketAddr>> {
    addresses(&serde_json::from_slice(body).ok()?)
}

/// Those that can be somebody's; nothing when there are none.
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

/// The names of a list, less those that are none.
pub(super) fn read_names(body: &[u8]) -> Vec<BlogName> {
    let lines = body
        .split(|byte| *byte == b'\n')
        .filter_map(|line| core::str::from_utf8(line).ok());
    lines
        .filter_map(|line| BlogName::new(line.trim_end_matches('\r')).ok())
        .take(MAX_NAMES)
        .collect()
}
