//! The JSON-RPC methods that the program adds to those of every bot.
//!
//! [`interbot_host::control`] has the server and the client, and `RPC.md` describes the protocol.

mod chat;

use interbot_host::control::Methods;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::doctor::relays::{self, CheckRelays};
use crate::run::{Migrator, Network};

pub(crate) fn register(methods: &mut Methods, migrator: &Migrator, network: &Network) {
    let network = network.clone();
    methods.add(relays::METHOD, move |session, _: CheckRelays| {
        let network = network.clone();
        async move { relays::check(session.bot(), &network).await }
    });
    let applicant = migrator.clone();
    methods.add("migrate", move |_, Migrate { invitation }| {
        applicant.begin(&invitation)
    });
    let reporter = migrator.clone();
    methods.add("migration_report", move |_, _: MigrationReport| {
        std::future::ready(Ok(reporter.report()))
    });
    chat::register(methods, migrator.clone());
}

/// Applies to another community, and moves the bot there once it is admitted. A former member can
/// also apply to its own community again.
///
/// Only a community's sole member takes data along, and not as a reader. The old state stays on
/// disk; `interbot help migrate` says how to export it.
///
/// The response comes when the application has started, and tells the owner what becomes of the
/// data. The bot keeps working in its community until the move, and then restarts, also if the move
/// fails. If it was started with `--rpc`, the program instead exits with status 75, and its parent
/// should start it again.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Migrate {
    /// An invitation from a member of the community.
    invitation: String,
}

/// Returns sentences for the owner about the outcome of the latest migration, or about what delays
/// it. The result is `None` if there is nothing to report.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MigrationReport {}
