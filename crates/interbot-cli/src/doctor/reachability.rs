//! Whether and how other bots can reach this one.
//!
//! The running bot dials its own addresses, because only it knows the proxy that it was started
//! with. The subcommand makes no connection except to the control socket.

use interbot::address::is_private_address;
use interbot::api::ErrorKind;
use interbot_host::Address;
use interbot_host::control::{self, AddressCheck, Client};
use serde_json::json;

use super::relays::{self, NOT_CONNECTED, RelayCheck};
use super::{Finding, Outcome};
use crate::error::Result;
use crate::output::count;
use crate::run::relay;

/// What the owner of a bot that is not reachable from the internet can do.
const REMEDY: &str = if cfg!(feature = "iroh") {
    "forward a port and use --advertise, or ask a member with a public address for --serve-relay"
} else {
    "forward a port and use --advertise, or use a program with the feature `iroh` and a relay"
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
            client.call::<Vec<RelayCheck>>(relays::METHOD, json!({})),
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
        for one in &mut own.addresses {
            if relay::is_relay(&one.address) {
                let check = relays.iter().find(|relay| relay.address == one.address);
                one.error = check.map_or(Some(NOT_CONNECTED.into()), |relay| relay.error.clone());
            }
        }
        Ok(Self { own, relays })
    }

    /// Returns the checks of a bot to which `inbound_links` members are connected.
    pub(super) fn findings(&self, inbound_links: u64) -> Vec<(&'static str, Finding)> {
        let proxy = self.own.proxy.iter().map(|proxy| {
            let finding = match &self.own.proxy_error {
                None => (
                    Outcome::Ok,
                    format!("all outbound connections go through {proxy}"),
                ),
                Some(error) => (
                    Outcome::Failed,
                    format!("{error}; start the proxy, or correct --proxy"),
                ),
            };
            ("proxy", finding)
        });
        let addresses = (self.own.addresses.iter())
            .filter(|one| !relay::is_relay(&one.address))
            .map(|one| ("address", address_finding(one, &self.own.listeners)));
        let summary = ("reachability", self.summary(inbound_links));
        let relays = self.relays.iter().map(|one| ("relay", one.finding()));
        proxy
            .chain(addresses)
            .chain(relays)
            .chain([summary])
            .collect()
    }

    fn summary(&self, inbound_links: u64) -> Finding {
        let is_public = |one: &&AddressCheck| !is_private_address(&one.address);
        let public: Vec<_> = self.own.addresses.iter().filter(is_public).collect();
        let is_connected = |relay: &RelayCheck| !relay.is_own && relay.error.is_none();
        let works = |one: &&AddressCheck| {
            one.error.is_none() && (one.is_dialled || relay::is_relay(&one.address))
        };
        let remedy = match self.own.proxy {
            Some(_) => "to change that, set up an onion service and use --advertise",
            None => &format!("to change that, {REMEDY}"),
        };
        if self.own.addresses.is_empty() {
            let problem = "this bot only dials, so it cannot invite and needs a reachable member";
            (Outcome::Warning, format!("{problem}; {remedy}"))
        } else if public.is_empty() && inbound_links > 0 {
            // A community in one local network needs no more.
            let message =
                "members have connected to this bot, but it advertises only private addresses";
            (Outcome::Ok, format!("{message}; {remedy}"))
        } else if public.is_empty() {
            (
                Outcome::Warning,
                format!("this bot is not reachable from the internet; {remedy}"),
            )
        } else if inbound_links > 0 {
            let members = count(inbound_links, "member has", "members have");
            (Outcome::Ok, format!("{members} connected to this bot"))
        } else if self.relays.iter().any(is_connected) {
            (
                Outcome::Ok,
                "members can reach this bot through its relay".into(),
            )
        } else if public.iter().any(works) {
            let message = "probably reachable, but no member has connected to this bot; if none \
                           can, check the firewall";
            (Outcome::Ok, message.into())
        } else {
            let message =
                "no public address works from here, and no member has connected to this bot";
            (Outcome::Warning, message.into())
        }
    }
}

fn address_finding(check: &AddressCheck, listeners: &[String]) -> Finding {
    let address = &check.address;
    let is_onion = address.parse().is_ok_and(|url: Address| url.is_onion());
    let Some(error) = &check.error else {
        return match check.is_dialled {
            true => (Outcome::Ok, format!("{address}: this bot answers there")),
            false => (
                Outcome::Warning,
                format!("{address}: not checked, because dialling through Tor needs --proxy"),
            ),
        };
    };
    let is_websocket = |url: &str| url.starts_with("ws");
    let listeners = listeners.iter().map(String::as_str);
    let listeners = listeners.filter(|url| is_websocket(url) == is_websocket(address));
    let listeners = listeners.collect::<Vec<_>>().join(" or ");
    let advice = if listeners.is_empty() {
        "this bot does not listen, so add --listen".into()
    } else if is_onion {
        format!("check that Tor is online, and forwards the service to {listeners}")
    } else if is_websocket(address) {
        format!("check that this address leads to {listeners}")
    } else {
        format!(
            "check --advertise, the firewall and port forwarding to {listeners}; some routers \
                 forward only connections from outside"
        )
    };
    (Outcome::Warning, format!("{address}: {error}; {advice}"))
}
