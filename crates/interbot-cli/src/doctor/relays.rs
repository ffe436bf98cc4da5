//! The condition of a bot's relays.

use super::Finding;
use crate::run::relay::RelayCheck;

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
                .advise("to test the firewall, ask another owner to run ``interbot doctor``");
            }
            (None, None) => Finding::ok(format_args!("{address}: connected to this relay")),
        };
        match self.is_own {
            true => finding
                .advise("check `advertise`, the firewall and port forwarding for both TCP and UDP"),
            false => finding,
        }
    }
}
