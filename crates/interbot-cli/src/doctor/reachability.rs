//! Whether and how other bots can reach this one.
//!
//! The running bot dials its own addresses, because only it knows the proxy that it was started
//! with. The subcommand makes no connection except to the control socket.

use std::io;

use futures_util::future::join_all;
use hex::FromHex;
use interbot::CommunityId;
use interbot::address::is_private_address;
use interbot::client::Bot;
use interbot_host::{Address, transport};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::relays::RelayCheck;
use super::{Finding, Outcome};
use crate::config::TransportName;
use crate::error::{Result, invalid};
use crate::output::count;
use crate::run::{Network, relay};

/// The name of the JSON-RPC method.
pub(crate) const METHOD: &str = "check_reachability";

const NOT_CONNECTED: &str = "this bot is not connected to this relay";

/// What the owner of a bot that is not reachable from the internet can do.
const REMEDY: &str = if cfg!(feature = "iroh") {
    "forward a port and use --advertise, or ask a member with a public address for --serve-relay"
} else {
    "forward a port and use --advertise, or use a program with the feature `iroh` and a relay"
};

/// Dials each address that the bot advertises, and checks that the bot itself answers there.
///
/// The connections go through the bot's proxy, if it has one. The response can take 35 s, or 60 s
/// with a proxy. A firewall or router may treat connections from other computers differently.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CheckReachability {}

/// A bot's network settings, and the results of dialling its own addresses.
#[derive(Deserialize, Serialize, JsonSchema)]
pub(crate) struct Reachability {
    /// The addresses on which the bot was told to listen.
    listeners: Vec<String>,
    /// The URL of the bot's proxy without its credentials, or `None` if the bot dials directly.
    proxy: Option<String>,
    /// Why the bot cannot connect to its proxy, or `None` if it can or has none.
    proxy_error: Option<String>,
    /// One result for each advertised address.
    addresses: Vec<AddressCheck>,
    /// The relays that the bot runs, uses or has failed to use. If there are none, a relay that
    /// another member advertises takes their place.
    relays: Vec<RelayCheck>,
}

/// The result of dialling one of the bot's own addresses.
#[derive(Deserialize, Serialize, JsonSchema)]
struct AddressCheck {
    /// The advertised address.
    address: String,
    /// `false` for the address of a relay, and for an onion address if the bot has no proxy.
    is_dialled: bool,
    /// Why the dial failed, or `None` if it succeeded or was not made.
    error: Option<String>,
}

/// Executes [`CheckReachability`] in the running bot.
pub(crate) async fn check(bot: &Bot, network: &Network) -> Result<Reachability> {
    let status = bot.status().await?;
    let community = <[u8; 32]>::from_hex(&status.community).map_err(invalid)?;
    let community = CommunityId::from_bytes(community);
    let mut relays = network.relays.check().await;
    let probe = |address: String| async {
        if relay::is_relay(&address) {
            let check = relays.iter().find(|relay| relay.address == address);
            return AddressCheck {
                error: check.map_or(Some(NOT_CONNECTED.into()), |relay| relay.error.clone()),
                address,
                is_dialled: false,
            };
        }
        let result = transport::probe(community, bot.id(), &address, network.proxy.clone()).await;
        let is_dialled =
            !matches!(&result, Err(error) if error.kind() == io::ErrorKind::Unsupported);
        AddressCheck {
            address,
            is_dialled,
            error: result
                .err()
                .filter(|_| is_dialled)
                .map(|error| error.to_string()),
        }
    };
    let addresses = join_all(status.addresses.into_iter().map(probe)).await;
    if network.settings.uses(TransportName::Iroh) && relays.is_empty() {
        // Another member has supplied this address, so it is not dialled.
        let members = bot.members().await?.into_iter();
        let mut addresses = members.flat_map(|member| member.addresses);
        let known = addresses.find(|one| relay::is_relay(one));
        relays.extend(known.map(|address| RelayCheck {
            address,
            is_own: false,
            error: Some(format!("{NOT_CONNECTED}; to use it, add --relay")),
            blocked_udp_port: None,
        }));
    }
    let proxy_error = match &network.proxy {
        Some(proxy) => proxy.check().await.err().map(|error| error.to_string()),
        None => None,
    };
    Ok(Reachability {
        proxy_error,
        relays,
        listeners: network.listen.iter().map(ToString::to_string).collect(),
        proxy: network.proxy.as_ref().map(ToString::to_string),
        addresses,
    })
}

impl Reachability {
    /// Returns the checks of a bot to which `inbound_links` members are connected.
    pub(super) fn findings(&self, inbound_links: u64) -> Vec<(&'static str, Finding)> {
        let proxy = self.proxy.iter().map(|proxy| {
            let finding = match &self.proxy_error {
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
        let addresses = (self.addresses.iter())
            .filter(|one| !relay::is_relay(&one.address))
            .map(|one| ("address", one.finding(&self.listeners)));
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
        let public: Vec<_> = self.addresses.iter().filter(is_public).collect();
        let is_connected = |relay: &RelayCheck| !relay.is_own && relay.error.is_none();
        let works = |one: &&AddressCheck| {
            one.error.is_none() && (one.is_dialled || relay::is_relay(&one.address))
        };
        let remedy = match self.proxy {
            Some(_) => "to change that, set up an onion service and use --advertise",
            None => &format!("to change that, {REMEDY}"),
        };
        if self.addresses.is_empty() {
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

impl AddressCheck {
    fn finding(&self, listeners: &[String]) -> Finding {
        let address = &self.address;
        let is_onion = address.parse().is_ok_and(|url: Address| url.is_onion());
        let Some(error) = &self.error else {
            return match self.is_dialled {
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
}
