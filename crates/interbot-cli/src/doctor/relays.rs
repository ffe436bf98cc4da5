//! The condition of a bot's relays.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Finding, Outcome};

/// The condition of a relay that the bot runs, uses or has failed to use.
#[derive(Deserialize, Serialize, JsonSchema)]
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
        let advice = match self.is_own {
            true => "; check --advertise, the firewall and port forwarding for both TCP and UDP",
            false => "",
        };
        let (outcome, message) = match (&self.error, self.blocked_udp_port) {
            (Some(error), _) => (Outcome::Warning, format!("{error}{advice}")),
            (None, Some(port)) => (
                Outcome::Warning,
                format!(
                    "connected, but UDP to the relay's port {port} does not get through, so links \
                     between NATs stay relayed{advice}"
                ),
            ),
            (None, None) if self.is_own => (
                Outcome::Ok,
                "this bot's relay answers from here; to test the firewall, run `interbot doctor` \
                 on another member"
                    .into(),
            ),
            (None, None) => (Outcome::Ok, "connected to this relay".into()),
        };
        (outcome, format!("{}: {message}", self.address))
    }
}
