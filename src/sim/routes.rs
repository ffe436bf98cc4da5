//! Where the addresses of a [`Network`] lead, and which of them a host can dial.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::network::{BotRef, Network};
use super::queue::SimEvent;
use crate::node::{DialAddress, Input, LinkId};
use crate::protocol::link::ChannelBinding;
use crate::protocol::link_table::LinkPath;
use crate::time::Instant;

/// How often a dial repeats a connection request that was lost, as TCP repeats its SYN.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What happens to a connection to an address. See [`Network::set_route`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AddressRoute {
    /// It reaches this bot, and is refused while the bot is down. A partition, a block or a pause
    /// makes it [unreachable](Self::Unreachable).
    To(BotRef),
    /// It opens, but nobody answers.
    Silent,
    /// It is refused.
    Refused,
    /// Its packets are lost, as at a NAT or on the way to a computer that is switched off. The dial
    /// times out after 30 s, unless the route changes before that.
    Unreachable,
}

/// A dial that the host has not completed yet.
pub(super) struct PendingDial {
    pub(super) done_at: Instant,
    pub(super) link: LinkId,
    /// The addresses that the host has a transport for, in order.
    addresses: Vec<String>,
}

impl Network {
    /// Sets where later dials of `address` lead.
    ///
    /// By default the current [address](Self::address) of each bot leads to it, and all others are
    /// unreachable. A dial connects to the first of its addresses that accepts.
    pub fn set_route(&mut self, address: impl Into<String>, route: AddressRoute) {
        self.disturb();
        self.topology.set_route(address.into(), route);
    }

    /// Lets the host of `bot` dial only URLs with one of `schemes`, such as `tcp`. It reports a dial
    /// without such an address as [unsupported](Input::Unsupported).
    pub fn set_transports(&mut self, bot: BotRef, schemes: &[&str]) {
        let prefixes = schemes.iter().map(|scheme| format!("{scheme}://"));
        self.hosts[bot.0].cold.transports = Some(prefixes.collect());
    }

    /// Returns the addresses of each dial of `bot` since its latest start. Under a
    /// [`Sim`](super::Sim), no history is kept.
    #[must_use]
    pub fn dials(&self, bot: BotRef) -> &[Vec<DialAddress>] {
        &self.hosts[bot.0].cold.dials
    }

    /// Returns the route of `address` in the absence of faults.
    fn route(&self, address: &str) -> AddressRoute {
        if let Some(route) = self.topology.route(address) {
            return route;
        }
        match self.bot_at(address) {
            Some(bot) => AddressRoute::To(bot),
            None => AddressRoute::Unreachable,
        }
    }

    /// Returns the bot whose current [address](Self::address) is `address`.
    fn bot_at(&self, address: &str) -> Option<BotRef> {
        let bot = BotRef(address.split('/').next()?.parse().ok()?);
        (bot.0 < self.hosts.len() && self.address(bot) == address).then_some(bot)
    }

    /// Returns the route of `address` from `bot`, under the current faults.
    fn route_from(&self, bot: usize, address: &str) -> AddressRoute {
        match self.route(address) {
            AddressRoute::To(BotRef(peer))
                if peer >= self.hosts.len()
                    || !self.topology.is_reachable(bot, peer)
                    || !self.topology.is_reachable(peer, bot)
                    || self.hosts[peer].paused =>
            {
                AddressRoute::Unreachable
            }
            route => route,
        }
    }

    /// Starts a dial, which takes one latency of the path to the first bot among `addresses`.
    pub(super) fn start_dial(&mut self, bot: usize, link: LinkId, addresses: Vec<DialAddress>) {
        let host = &mut self.hosts[bot].cold;
        let is_supported = |address: &String| {
            let prefixes = host.transports.as_deref();
            prefixes.is_none_or(|all| all.iter().any(|prefix| address.starts_with(prefix)))
        };
        let all = addresses.iter().map(|one| one.address.clone());
        let supported: Vec<_> = all.filter(is_supported).collect();
        if !self.observations.has_sim() {
            host.dials.push(addresses);
        }

        let path = supported.iter().find_map(|one| match self.route(one) {
            AddressRoute::To(peer) => Some(self.topology.path(bot, peer.0)),
            AddressRoute::Silent | AddressRoute::Refused | AddressRoute::Unreachable => None,
        });
        let latency = path.map_or(self.topology.default_latency(), |path| path.latency);
        let done_at = self.now + latency.sample(&mut self.rng);
        self.continue_dial(bot, done_at, link, supported);
    }

    fn continue_dial(
        &mut self,
        bot: usize,
        done_at: Instant,
        link: LinkId,
        addresses: Vec<String>,
    ) {
        self.hosts[bot].cold.pending_dials.push(PendingDial {
            done_at,
            link,
            addresses,
        });
        self.schedule(done_at, SimEvent::dial_done(bot));
    }

    /// Connects to the first address of `dial` that accepts, and tells `bot` the outcome. If there
    /// is none and one has not answered, the dial continues until the bot gives up.
    pub(super) fn finish_dial(&mut self, bot: usize, dial: PendingDial) {
        let PendingDial {
            link, addresses, ..
        } = dial;

        // The search opens the stream as a side effect. `connect` fails if the peer is down or
        // refuses. A silent address accepts too, but no stream lies behind it.
        let winner = addresses
            .iter()
            .find(|one| match self.route_from(bot, one) {
                AddressRoute::To(peer) => self.connect(bot, link, peer.0),
                AddressRoute::Silent => true,
                AddressRoute::Refused | AddressRoute::Unreachable => false,
            });

        // Nothing tells a host that its packets are lost, so it retries until the node gives up.
        let is_lost = |one: &String| self.route_from(bot, one) == AddressRoute::Unreachable;
        if winner.is_none() && addresses.iter().any(is_lost) {
            return self.continue_dial(bot, self.now + RETRY_INTERVAL, link, addresses);
        }

        let outcome = match (winner, addresses.first()) {
            (Some(address), _) => {
                // Like a real host, tell the node which transport and address the link uses.
                let mut path = LinkPath::new("sim");
                path.address = Some(address.to_string());
                self.input(bot, Input::Path(link, path));
                // A simulated stream has no TLS session to bind the handshake to.
                Input::Dialled(link, ChannelBinding::None)
            }
            // No address was unreachable, so all have refused. The message names only the first.
            (None, Some(first)) => Input::Failed(link, format!("{first} refused the connection")),
            // `start_dial` has removed the addresses that the host has no transport for, and none
            // is left.
            (None, None) => Input::Unsupported(link, "no transport".into()),
        };
        self.input(bot, outcome);
        self.drain(bot);
    }
}
