//! What the host knows about the route of a link.

use alloc::string::String;
use core::time::Duration;

/// The route that the stream of a link takes, which the host reports in
/// [`Input::Path`](crate::Input::Path).
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct LinkPath {
    /// The name of the transport, such as `tcp`.
    pub transport: String,
    /// The one of the dialled addresses that has connected, or `None` for an inbound link.
    pub address: Option<String>,
    /// `true` if the packets pass through a relay.
    pub is_relayed: bool,
    /// The transport's estimate of the round-trip time, or `None` if it has none.
    pub round_trip: Option<Duration>,
}

impl LinkPath {
    /// Describes a direct path over `transport`, without an address or a round-trip time.
    #[must_use]
    pub fn new(transport: impl Into<String>) -> Self {
        Self {
            transport: transport.into(),
            address: None,
            is_relayed: false,
            round_trip: None,
        }
    }
}
