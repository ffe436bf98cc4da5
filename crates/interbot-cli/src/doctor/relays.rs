//! The condition of a bot's relays.

use interbot::client::Bot;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Finding;
use crate::config::{TransportName, is_relay};
use crate::error::Result;
use crate::run::Network;

/// The name of the JSON-RPC method.
pub(crate) const METHOD: &str = "check_relays";

pub(super) const NOT_CONNECTED: &str = "this bot is not connected to this relay";

/// Checks the relays that the bot runs, uses or has failed to use. If there are none, a relay that
/// another member advertises takes their place. The response can take 15 s.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CheckRelays {}

/// Executes [`CheckRelays`] in the running bot.
pub(crate) async fn check(bot: &Bot, network: &Network) -> Result<Vec<RelayCheck>> {
    let mut relays = network.relays.check().await;
    if network.settings.uses(TransportName::Iroh) && relays.is_empty() {
        // Suggest a relay that a member advertises. Its address comes from another member, so it is
        // only reported, and not dialled.
        let members = bot.members().await?.into_iter();
        let mut addresses = members.flat_map(|member| member.addresses);
        let known = addresses.find(|one| is_relay(one));
        relays.extend(known.map(|address| RelayCheck {
            address,
            is_own: false,
            error: Some(format!("{NOT_CONNECTED}; to use it, add --relay")),
            blocked_udp_port: None,
        }));
    }
    Ok(relays)
}

/// The condition of a relay that the bot runs, uses or has failed to use.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct RelayCheck {
    /// The relay's `iroh://` address.
    pub(crate) address: String,
    /// `true` if the bot runs this relay.
    pub(crate) is_own: bool,
    /// Why the bot is not connected to the relay, or `None` if it is. For its own relay: why it
    /// cannot reach the advertised address.
    pub(crate) error: Option<String>,
    /// The relay's UDP port, if only TCP works.
    pub(crate) blocked_udp_port: Option<u16>,
}

impl RelayCheck {
    pub(super) fn finding(&self) -> Finding {
        let address = &self.address;
        let finding = match (&self.error, self.blocked_udp_port) {
            (Some(error), _) => Finding::warning(format_args!("{address}: {error}")),
            (None, Some(port)) => Finding::warning(format_args!(
                "{address}: connected, but UDP to the relay's port {port} does not get through, so \
                 links between NATs stay relayed"
            )),
            (None, None) if self.is_own => {
                return Finding::ok(format_args!(
                    "{address}: this bot's relay answers from here"
                ))
                .advise("to test the firewall, ask another owner to run `interbot doctor`");
            }
            (None, None) => Finding::ok(format_args!("{address}: connected to this relay")),
        };
        match self.is_own {
            true => finding
                .advise("check --advertise, the firewall and port forwarding for both TCP and UDP"),
            false => finding,
        }
    }
}
