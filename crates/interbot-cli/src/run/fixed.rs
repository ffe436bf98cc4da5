//! Starting a bot with a fixed member list.

use std::path::Path;

use interbot::api::ErrorKind;
use interbot::client::Bot;
use interbot_host::transport::BuiltinTransport;
use interbot_host::{Builder, DataDir, read_key};

use super::input::MemberList;
use super::service::{Instance, Service};
use crate::config::Config;
use crate::error::Result;
use crate::output::Output;

/// Starts the bot in `community`, with the members in `file`. An error leaves the stored list as
/// it is.
pub(super) async fn start(service: &Service, file: &Path, community: &str) -> Result<Instance> {
    // The builder would create a missing key, which would not be on the list.
    crate::keys::require(&service.config.data_dir)?;

    let list = MemberList::read(file).map_err(|error| match error.kind {
        ErrorKind::NotFound => error.with_hint(format!(
            "every start needs the member list; put it there, or correct --members or `members` \
             in {}",
            service.config.file().display()
        )),
        _ => error,
    })?;
    service
        .start(with_members(service.builder(), community, list))
        .await
}

fn with_members(builder: Builder, community: &str, list: MemberList) -> Builder {
    let builder = builder
        .fixed_members(community, list.members)
        .configure(move |options| {
            options.former_members = list.former_members;
            options.quota = list.quota;
        });
    list.addresses
        .into_iter()
        .fold(builder, |builder, (id, address)| {
            builder.connect(id, address)
        })
}

/// Returns `true` if `data_dir` holds a community with voting.
pub(super) async fn has_voted_membership(data_dir: &Path) -> Result<bool> {
    // The node stays offline, because a stored list may name bots that the owner has since removed.
    // It has no control socket either, where a client would take it for the started bot.
    let identity = read_key(crate::keys::path(data_dir))?;
    let bot = Builder::with_storage(identity, DataDir::open(data_dir)?.storage()?)
        .disable_transport(BuiltinTransport::Tcp)
        .disable_transport(BuiltinTransport::WebSocket)
        .start()
        .await?;
    let status = bot.status().await;
    bot.stop().await?;
    Ok(!status?.has_fixed_members)
}

/// Warns if `bot` has a fixed member list, but no file from which a restart would read it.
pub(super) async fn warn_of_unsaved_list(bot: &Bot, config: &Config, output: Output) {
    let is_fixed = bot.status().await.is_ok_and(|it| it.has_fixed_members);
    if is_fixed && config.settings.members.is_none() {
        output.warning(&format!(
            "a start without --members misses any edit of the member list; set `members` and \
             `community` in {}",
            config.file().display()
        ));
    }
}
