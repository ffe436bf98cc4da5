//! WS2P version 2: binary messages, optionally inside the encryption layer PKSTL (WS-22 to WS-34).
//!
//! Version 2 is a draft that Dunitrust partly implemented and that was never deployed. Its links
//! share the limits, HEADs and documents of a [`Ws2p`](super::Ws2p) with version 1 links. Section
//! 3.1 of the [specification](crate::spec) lists which details are published and which were decided
//! here.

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
pub(crate) mod tests;

use alloc::vec::Vec;
use core::time::Duration;

pub use self::card::{Certifier, PeerCard};
pub use self::endpoint::EndpointV2;
pub(super) use self::message::Payload;
pub(super) use self::negotiation::ConnectKind;
pub use self::negotiation::KoReason;
pub(super) use self::request::ChainRequest;
pub use self::request::SyncTarget;
pub(super) use self::session::SessionV2;

/// A link is closed after this long without a received frame, as in Dunitrust.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The configuration of WS2P version 2. Start from [`V2Config::default`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct V2Config {
    /// The WS2P version 2 endpoints that this node advertises. Empty by default, for a node that
    /// does not listen.
    pub endpoints: Vec<EndpointV2>,
    /// Signatures with which third parties endorse this node, to be published along with its
    /// endpoints. If an endorser is a member of the currency, peers treat this node as belonging to
    /// a member.
    pub certifiers: Vec<Certifier>,
    /// This node's API features. Defaults to [`EndpointV2::LOW_BANDWIDTH`] and
    /// [`EndpointV2::BINCODE`].
    ///
    /// Add [`EndpointV2::DEFLATE`] only if the host supports WebSocket compression.
    pub features: u8,
    /// Whether to ask peers to push only chain tip announcements, and no blocks, transactions or
    /// other documents. Defaults to `false`.
    pub is_low_bandwidth: bool,
    /// Whether to dial without PKSTL, as Dunitrust requires. Defaults to `false`.
    ///
    /// PKSTL repeats its nonce, so a link is not confidential either way.
    pub dial_plaintext: bool,
    /// Whether to accept plaintext links, which omit PKSTL. Defaults to `false`.
    ///
    /// On such a link, an on-path attacker can relay the handshake and impersonate the peer.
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
    /// Returns two bit sets of network features, such as TLS and Tor: one for the links that this
    /// node dials, and one for those that it accepts. The node advertises them in its chain tip
    /// announcements (WS-34).
    pub(super) fn api_conf(&self, dials: bool) -> [u8; 2] {
        let accepts = self
            .endpoints
            .iter()
            .fold(0, |mask, endpoint| mask | endpoint.network());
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
