//! The JSON-RPC methods that the program adds to those of every bot.
//!
//! [`interbot_host::control`] has the server and the client, and `RPC.md` describes the protocol.

mod chat;

use interbot::client::Bot;
use interbot_host::control::Methods;
use schemars::JsonSchema;
use serde::Deserialize;

use super::relay::RelayCheck;
use super::{Migrator, Network};
use crate::config::{TransportName, is_relay};
use crate::error::Result;

/// The name of the method that [`CheckRelays`] describes.
pub(crate) const CHECK_RELAYS: &str = "check_relays";

pub(crate) const NOT_CONNECTED: &str = "this bot is not connected to this relay";

pub(super) fn register(methods: &mut Methods, migrator: &Migrator, network: &Network) {
    let network = network.clone();
    methods.add(CHECK_RELAYS, move |session, _: CheckRelays| {
        let network = network.clone();
        async move { check_relays(session.bot(), &network).await }
    });
    let applicant = migrator.clone();
    methods.add("migrate", move |_, Migrate { invitation, force }| {
        applicant.begin(&invitation, force)
    });
    let reporter = migrator.clone();
    methods.add("migration_report", move |_, _: MigrationReport| {
        std::future::ready(Ok(reporter.report()))
    });
    chat::register(methods, migrator.clone());
}

/// Checks the relays that the bot runs, uses or has failed to use. If there are none, a relay that
/// another member advertises takes their place. The response can take over 15 s.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CheckRelays {}

/// Executes [`CheckRelays`] in the running bot.
async fn check_relays(bot: &Bot, network: &Network) -> Result<Vec<RelayCheck>> {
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

/// Applies to another community, and moves the bot there once it is admitted. A former member can
/// also apply to its own community again.
///
/// Only a community's sole member takes data along, and not as a reader. The old state stays on
/// disk; `interbot help migrate` says how to export it.
///
/// The response comes when the application has started, and tells the owner what becomes of the
/// data. The bot keeps working in its community until it is admitted, refuses writes while it
/// leaves, and then restarts, also if the move fails. If it was started with `--rpc`, the program
/// instead exits with status 75, and its parent should start it again.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Migrate {
    /// An invitation from a member of the community.
    invitation: String,
    /// If `true`, the bot moves even if no member of its old community has confirmed its data.
    /// Otherwise the move then fails, like `leave`.
    #[serde(default)]
    force: bool,
}

/// Returns sentences for the owner about the outcome of the latest migration, or about what delays
/// it. The result is `None` if there is nothing to report.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MigrationReport {}
