//! Version 2: binary messages, sealed by PKSTL. It was specified as the successor of version 1 and begun by Dunitrust, and no network
//! ever spoke it. A link of either version is one among all others of the same [`Ws2p`](super::Ws2p): it takes a place, hears HEADs and
//! documents, and has its requests answered. The manual's page says what of this is published, what is inferred, and what is ours.

mod bincode;
mod card;
mod endpoint;
mod head;
mod links;
mod message;
mod negotiation;
mod pkstl;
mod request;
mod session;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::time::Duration;

pub use card::{Certifier, PeerCard};
pub use endpoint::EndpointV2;
pub(super) use message::Payload;
pub(super) use negotiation::ConnectKind;
pub use negotiation::KoReason;
pub(super) use request::ChainRequest;
pub use request::SyncTarget;
pub(super) use session::SessionV2;

/// A link on which a peer said nothing for so long is closed, by Dunitrust.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// What a node says of itself in version 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct V2Config {
    /// Where others can dial this node, for its peer card; empty when they cannot.
    pub endpoints: Vec<EndpointV2>,
    /// Who vouches for it. A card that a member vouches for is kept as one of a member's.
    pub certifiers: Vec<Certifier>,
    /// What it supports, as bits: [`EndpointV2::DEFLATE`] only if the host's WebSockets compress.
    pub features: u8,
    /// Whether its line is slow: its peers then send it HEADs and answers, and no documents.
    pub is_low_bandwidth: bool,
    /// Whether it dials without the secure layer, as Dunitrust's nodes expect it.
    pub dial_plaintext: bool,
    /// Whether others may dial it so. Then somebody who stands between two nodes can take the place of one at the other.
    pub accept_plaintext: bool,
}

impl Default for V2Config {
    fn default() -> Self {
        let features = EndpointV2::LOW_BANDWIDTH | EndpointV2::BINCODE;
        Self {
            endpoints: Vec::new(),
            certifiers: Vec::new(),
            features,
            is_low_bandwidth: false,
            dial_plaintext: false,
            accept_plaintext: false,
        }
    }
}

impl V2Config {
    /// Which links it makes and accepts, for its HEADs: bits as in an endpoint. The drafts leave their meaning open.
    pub(super) fn api_conf(&self, dials: bool) -> [u8; 2] {
        let accepts = self
            .endpoints
            .iter()
            .fold(0, |all, endpoint| all | endpoint.network());
        [
            if dials {
                EndpointV2::WEBSOCKET | EndpointV2::TLS
            } else {
                0
            },
            accepts,
        ]
    }
}
