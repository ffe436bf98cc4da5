//! The options of the transport.

use std::io;
#[cfg(feature = "relay")]
use std::net::SocketAddr;

use interbot::Identity;
use iroh::{RelayUrl, SecretKey};

#[cfg(feature = "relay")]
use crate::server::RelayServer;
use crate::table::HOME_RELAYS;
use crate::{IrohTransport, RelayAddress};

/// Configures and opens an [`IrohTransport`]. The [crate documentation](crate) has examples.
///
/// By default the transport uses only the relays that members run.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct IrohConfig {
    relays: Vec<RelayAddress>,
    is_dial_only: bool,
    #[cfg(feature = "relay")]
    serve: Option<SocketAddr>,
    #[cfg(feature = "relay")]
    public_address: Option<(String, u16)>,
}

impl IrohConfig {
    /// Returns the default configuration.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a relay that the bot prefers to those that it learns of. It may be in a private
    /// network, or belong to a third party.
    pub fn relay(mut self, address: RelayAddress) -> Self {
        self.relays.push(address);
        self
    }

    /// Adds the public relays that number 0, the maker of iroh, runs for development.
    ///
    /// They are rate limited, and see the ids and IP addresses of the bots that use them. Other
    /// members reach this bot through them only if they use them too.
    pub fn public_relays(mut self) -> Self {
        let urls: Vec<RelayUrl> = iroh::defaults::prod::default_relay_map().urls();
        let hosts = urls.iter().filter_map(|url| url.host_str());
        let addresses = hosts.filter_map(|host| format!("iroh://{host}").parse().ok());
        self.relays.extend::<Vec<RelayAddress>>(addresses.collect());
        self
    }

    /// Gives the bot no home relay. It advertises none, and contacts a relay only to dial a peer.
    ///
    /// Use this for the nodes of a [`Migration`](interbot_host::Migration). They have the key of
    /// the running bot, and a relay delivers packets only to the newest connection of a key.
    pub const fn dial_only(mut self) -> Self {
        self.is_dial_only = true;
        self
    }

    /// Returns `true` if `address` is a member's relay, or a third party's that has been added.
    #[must_use]
    pub fn allows(&self, address: &RelayAddress) -> bool {
        address.is_pinned() || self.relays.contains(address)
    }

    /// Runs a relay for the members and invited applicants, on both TCP and UDP at `address`. Port
    /// 0 chooses a free port.
    ///
    /// The relay's certificate is derived from the bot's key, so its pin never changes.
    #[cfg(feature = "relay")]
    pub const fn serve_relay(mut self, address: SocketAddr) -> Self {
        self.serve = Some(address);
        self
    }

    /// Sets the DNS name or IP address, and the port, at which other bots reach the relay that this
    /// bot [runs](Self::serve_relay).
    ///
    /// By default the bot advertises the computer's current IP address, and follows its changes.
    /// That is wrong behind a NAT router or in a container.
    #[cfg(feature = "relay")]
    pub fn advertise_relay(mut self, host: impl Into<String>, port: u16) -> Self {
        self.public_address = Some((host.into(), port));
        self
    }

    /// Opens the transport for the bot with the key `identity`. Call it from
    /// [`Builder::transport`](interbot_host::Builder::transport).
    ///
    /// # Errors
    ///
    /// Fails if the bot is to run a relay, and its port is unavailable or its advertised address is
    /// malformed.
    pub fn open(
        mut self,
        identity: &Identity,
    ) -> impl Future<Output = io::Result<IrohTransport>> + Send + use<> {
        let key = SecretKey::from_bytes(identity.seed());
        // Ignore configured relays whose pin names this bot as the operator. If it runs such a
        // relay, it would advertise that twice. If it does not, it would sign for another's.
        self.relays
            .retain(|relay| !relay.names_operator(&identity.id()));
        async move {
            #[cfg(feature = "relay")]
            let server = self
                .serve
                .map(|address| RelayServer::bind(&key, address, self.public_address))
                .transpose()?;
            Ok(IrohTransport::new(
                key,
                self.relays,
                if self.is_dial_only { 0 } else { HOME_RELAYS },
                #[cfg(feature = "relay")]
                server,
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_relays_are_added_only_on_request() {
        assert_eq!(IrohConfig::new().relays, []);
        let relays = IrohConfig::new().public_relays().relays;
        assert_eq!(
            relays.len(),
            iroh::defaults::prod::default_relay_map().len()
        );
    }
}
