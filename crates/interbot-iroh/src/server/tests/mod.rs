//! Whole bots with relays on loopback. The program's tests in network namespaces cover NATs.

mod admission;
mod choice;
mod community;
mod hostile;
mod protocol;

use std::net::SocketAddr;
use std::time::Duration;

use interbot::Identity;
use interbot::prelude::*;
use interbot_host::transport::BuiltinTransport;
use interbot_host::{Builder, DataDir};
use tokio::time::{sleep, timeout};

use crate::{IrohConfig, RelayAddress};

/// How long anything may take on a loaded computer.
const DEADLINE: Duration = Duration::from_secs(90);

/// A temporary directory with the data directories of a test's bots.
struct Bots(tempfile::TempDir);

impl Bots {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Returns a builder for the bot `name`, which can also use TCP.
    fn with_tcp(&self, name: &str, config: IrohConfig) -> Builder {
        let builder = Builder::new(self.0.path().join(name)).name(name);
        builder.transport(|identity| config.open(identity))
    }

    /// Returns a builder for the bot `name`, whose only transport is iroh.
    fn builder(&self, name: &str, config: IrohConfig) -> Builder {
        self.with_tcp(name, config)
            .disable_transport(BuiltinTransport::Tcp)
    }

    /// Starts `ann`, which founds a community and runs a relay.
    async fn founder(&self) -> (Bot, RelayAddress) {
        let ann = ready(self.builder("ann", serving(0)).create()).await;
        let relay = relays(&ann).await.remove(0);
        (ann, relay)
    }

    /// Starts the learner `name`, which `inviter` invites.
    async fn learner(&self, name: &str, config: IrohConfig, inviter: &Bot) -> Bot {
        ready(self.builder(name, config).join(invite(inviter, None).await)).await
    }

    /// Returns the key of the bot `name`, which must have stopped.
    fn identity(&self, name: &str) -> Identity {
        let dir = DataDir::open(self.0.path().join(name)).unwrap();
        dir.identity().duplicate()
    }
}

fn serving(port: u16) -> IrohConfig {
    IrohConfig::new().serve_relay(SocketAddr::from(([127, 0, 0, 1], port)))
}

async fn ready(builder: Builder) -> Bot {
    let bot = builder.start().await.unwrap();
    bot.ready_within(DEADLINE).await.unwrap();
    bot
}

/// Returns an invitation for a learner, so that the founder remains the only voter.
async fn invite(inviter: &Bot, lifetime_ms: Option<u64>) -> String {
    let role = api::InvitedRole::Learner;
    let request = api::Invite::new()
        .with_role(role)
        .with_lifetime_ms(lifetime_ms);
    let invitation = eventually(async || inviter.request(request.clone()).await.ok());
    invitation.await.invitation
}

/// Returns the relays that `bot` advertises.
async fn relays(bot: &Bot) -> Vec<RelayAddress> {
    let addresses = bot.status().await.unwrap().addresses;
    addresses.iter().filter_map(|it| it.parse().ok()).collect()
}

/// Waits until `bot` has an open link with `peer` that satisfies `condition`.
async fn link(bot: &Bot, peer: &Bot, condition: fn(&api::Peer) -> bool) -> api::Peer {
    let is_open = |it: &api::Peer| it.bot.id == peer.id() && it.state == api::LinkState::Open;
    eventually(async || {
        let mut links = bot.peers().await.unwrap().into_iter();
        links.find(|link| is_open(link) && condition(link))
    })
    .await
}

/// Checks that `reader` receives a value that `writer` writes under `key`.
async fn assert_replicates(writer: &Bot, reader: &Bot, key: &str) {
    let value = key.repeat(50_000 / key.len());
    writer.map("facts").put(key, &value).await.unwrap();
    let read = eventually(async || reader.map::<String>("facts").get(key).await.ok()?).await;
    assert!(read == value);
}

/// Waits until `bot` warns about `relay`, and returns the message.
async fn warning(bot: &Bot, relay: &RelayAddress) -> String {
    let mut events = bot.events();
    eventually(async || match events.next().await.unwrap().unwrap() {
        Event::Warning(it) if it.message.contains(&relay.to_string()) => Some(it.message),
        _ => None,
    })
    .await
}

/// Calls `probe` until it returns a value, and panics after [`DEADLINE`].
async fn eventually<T>(mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let attempts = async {
        loop {
            if let Some(value) = probe().await {
                break value;
            }
            sleep(Duration::from_millis(25)).await;
        }
    };
    timeout(DEADLINE, attempts).await.expect("timed out")
}
