//! Whether and how other bots can reach this one.
//!
//! The running bot dials its own addresses, because only it knows the proxy that it was started
//! with. The subcommand makes no connection except to the control socket.

use interbot::address::is_private_address;
use interbot::api::ErrorKind;
use interbot_host::Address;
use interbot_host::control::{self, AddressCheck, Client};
use serde_json::json;

use super::{Facts, Finding};
use crate::config::is_relay;
use crate::error::Result;
use crate::output::count;
use crate::run::relay::RelayCheck;
use crate::run::rpc::{CHECK_RELAYS, NOT_CONNECTED};

/// What the owner of a bot that is not reachable from the internet can do.
const REMEDY: &str = if cfg!(feature = "iroh") {
    "forward a port and set `advertise`, or ask a member with a public address for --serve-relay"
} else {
    "forward a port and set `advertise`, or use a program with the feature `iroh` and a relay"
};

/// The results of a bot's attempts to reach its own addresses and its relays.
#[derive(Clone, Debug)]
pub(crate) struct Reachability {
    own: control::Reachability,
    relays: Vec<RelayCheck>,
}

impl Reachability {
    /// Makes the bot dial itself, which can take a minute.
    pub(crate) async fn check(client: &Client) -> Result<Self> {
        let (own, relays) = tokio::join!(
            client.call::<control::Reachability>("check_reachability", json!({})),
            client.call::<Vec<RelayCheck>>(CHECK_RELAYS, json!({})),
        );
        let mut own = own?;
        let relays = match relays {
            // A bot that is embedded in a Rust program lacks the method.
            Err(error) if error.kind == ErrorKind::InvalidArgument => {
                let relays = Vec::new();
                return Ok(Self { own, relays });
            }
            relays => relays?,
        };

        // `check_reachability` does not dial a relay's address, and so reports no error for it. Use
        // the result of the relay's own check instead.
        for one in &mut own.addresses {
            if is_relay(&one.address) {
                let check = relays.iter().find(|relay| relay.address == one.address);
                one.error = match check {
                    Some(relay) => relay.error.clone(),
                    None => Some(NOT_CONNECTED.into()),
                };
            }
        }
        Ok(Self { own, relays })
    }

    /// Returns the check of the bot's proxy, if it has one.
    pub(super) fn proxy(&self) -> Option<Finding> {
        let proxy = self.own.proxy.as_ref()?;
        Some(match &self.own.proxy_error {
            None => Finding::ok(format_args!("all outbound connections go through {proxy}")),
            Some(error) => Finding::failed(error)
                .advise("start the proxy, or correct --proxy and `proxy` in config.toml"),
        })
    }

    /// Returns the checks of the bot's addresses and relays.
    pub(super) fn findings(&self, facts: &Facts) -> Vec<(&'static str, Finding)> {
        let addresses = (self.own.addresses.iter())
            .filter(|one| !is_relay(&one.address))
            .map(|one| ("address", address_finding(one, &self.own.listeners)));
        let relays = self.relays.iter().map(|one| ("relay", one.finding()));
        let summary = ("reachability", self.summary(facts));
        addresses.chain(relays).chain([summary]).collect()
    }

    /// Says whether bots on the internet can reach this one. Without a public address they cannot,
    /// even if a member nearby has connected. With one, the strongest evidence decides: an inbound
    /// link, then a connection to a relay, and then an address that works from here.
    fn summary(&self, facts: &Facts) -> Finding {
        let is_public = |one: &&AddressCheck| !is_private_address(&one.address);
        let public: Vec<_> = self.own.addresses.iter().filter(is_public).collect();
        // Reaching its own relay shows little, because a firewall may treat other computers
        // differently. That relay counts only as an address that works from here.
        let is_connected = |relay: &RelayCheck| !relay.is_own && relay.error.is_none();
        // An address that was not dialled has no error either. For a relay, `check` has supplied
        // the result.
        let works =
            |one: &&AddressCheck| one.error.is_none() && (one.is_dialled || is_relay(&one.address));
        let inbound_links = facts.links().filter(|peer| !peer.is_outbound).count() as u64;

        if public.is_empty() {
            let message = match self.own.addresses.is_empty() {
                true => "this bot only dials, so it cannot invite and needs a reachable member",
                false => "this bot is not reachable from the internet",
            };
            // A bot with a proxy cannot use a relay, and a forwarded port would reveal its IP
            // address.
            let remedy = match self.own.proxy {
                Some(_) => "set up an onion service and set `advertise`",
                None if self.own.listeners.is_empty() => {
                    "set `listen` in this bot's settings, as in 0.0.0.0:7700"
                }
                None => REMEDY,
            };
            // Most bots at home or in a local network have no public address. That is no problem
            // as long as they have a link.
            let finding = match facts.links().next() {
                Some(_) => Finding::ok(format_args!("linked with members, although {message}")),
                None => Finding::warning(message),
            };
            finding.advise(format_args!("to change that, {remedy}"))
        } else if inbound_links > 0 {
            let members = count(inbound_links, "member has", "members have");
            Finding::ok(format_args!("{members} connected to this bot"))
        } else if self.relays.iter().any(is_connected) {
            Finding::ok("members can reach this bot through its relay")
        } else if public.iter().any(works) {
            Finding::ok("probably reachable, but no member has connected to this bot")
                .advise("if none can, check the firewall")
        } else {
            Finding::warning(
                "no public address works from here, and no member has connected to this bot",
            )
        }
    }
}

/// Reports the bot's attempt to dial one of its own addresses. `listeners` are the URLs on which it
/// listens.
fn address_finding(check: &AddressCheck, listeners: &[String]) -> Finding {
    let address = &check.address;
    let is_onion = address.parse().is_ok_and(|url: Address| url.is_onion());
    let Some(error) = &check.error else {
        // Either the attempt has succeeded, or the bot could not make one. Only for an onion
        // address is there an option that would let it.
        return match (check.is_dialled, is_onion) {
            (true, _) => Finding::ok(format_args!("{address}: this bot answers there")),
            (false, true) => Finding::warning(format_args!(
                "{address}: not checked, because dialling through Tor needs --proxy"
            )),
            (false, false) => Finding::ok(format_args!(
                "{address}: not checked, because its transport is not built in"
            )),
        };
    };

    // The attempt has failed. The advice names the listeners that this address should lead to: the
    // ws:// and wss:// ones for a WebSocket address, and the TCP ones for any other.
    let is_websocket = |url: &str| url.starts_with("ws");
    let listeners = listeners.iter().map(String::as_str);
    let listeners = listeners.filter(|url| is_websocket(url) == is_websocket(address));
    let listeners = listeners.collect::<Vec<_>>().join(" or ");

    let advice = if listeners.is_empty() {
        "this bot does not listen, so set `listen`".into()
    } else if is_onion {
        format!("check that Tor is online, and forwards the service to {listeners}")
    } else if is_websocket(address) {
        format!("check that this address leads to {listeners}")
    } else {
        format!(
            "check `advertise`, the firewall and port forwarding to {listeners}; some routers \
             forward only connections from outside"
        )
    };
    // This is only a warning, because an address that fails from here may work from outside.
    Finding::warning(format_args!("{address}: {error}")).advise(advice)
}
