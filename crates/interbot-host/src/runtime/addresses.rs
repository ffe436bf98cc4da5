//! The choice of the addresses that a bot advertises.

use std::net::SocketAddr;
use std::sync::Arc;

use interbot::address::AddressList;

use crate::transport::Transport;

/// The transports of a bot, and what it knows about its own addresses.
pub(super) struct Network {
    pub(super) transports: Arc<[Arc<dyn Transport>]>,
    /// The addresses to which the built-in listeners are bound.
    pub(super) listeners: Vec<SocketAddr>,
    /// The addresses that the owner chose to advertise. They come before those of the transports.
    pub(super) advertised: Vec<String>,
    /// The latest addresses of the transports that are not fallbacks, from when they had any. A
    /// fallback's addresses lead through an intermediary, such as a relay.
    pub(super) direct: Vec<String>,
    /// What the bot tells its peers, as of the last check: `advertised`, followed by the addresses
    /// of the transports.
    pub(super) addresses: Vec<String>,
    /// `true` if the bot has the capability `MOBILE`.
    pub(super) is_mobile: bool,
}

impl Network {
    /// Updates [`addresses`](Self::addresses), and returns `true` if they have changed.
    pub(super) fn refresh_addresses(&mut self) -> bool {
        let addresses = |is_fallback| {
            self.transports
                .iter()
                .filter(move |transport| transport.is_fallback() == is_fallback)
                .flat_map(|transport| transport.addresses())
        };

        let direct: Vec<_> = addresses(false).collect();
        // If the direct transports have no address at all, the network is probably down. Their last
        // addresses are then the best guess, and stay advertised.
        if !direct.is_empty() {
            self.direct = direct;
        }

        // Peers try the addresses in order, so the owner's come first and the fallbacks last.
        let discovered = self.direct.iter().cloned().chain(addresses(true));
        let all: AddressList = self.advertised.iter().cloned().chain(discovered).collect();

        // An `AddressList` silently omits what exceeds its limits. That is acceptable for
        // discovered addresses only. The owner's are all passed on, so that the node can report an
        // error if there are too many.
        let mut current = self.advertised.clone();
        let rest = all
            .iter()
            .filter(|one| !self.advertised.iter().any(|other| other == one));
        current.extend(rest.map(String::from));

        let has_changed = current != self.addresses;
        if has_changed {
            self.addresses = current;
        }
        has_changed
    }
}
