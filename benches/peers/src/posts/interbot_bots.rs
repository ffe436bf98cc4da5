//! The interbot side of the comparison: the bots of one community, running on the tokio host.

use std::net::TcpListener;
use std::time::Instant;

use interbot::Identity;
use interbot::prelude::*;
use interbot_host::{Builder, MemoryStorage};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::delay::Wire;
use super::{
    Backend, Broadcast, Delivery, READ_PREFIX, Services, Setting, TIMEOUT, micros, temp_dir,
    wait_until_connected,
};

const ECHO: Command<u64, u64> = Command::new("echo");
/// Only the responder offers this command.
const SOLE_ECHO: Command<u64, u64> = Command::new("sole-echo");
const TOPIC: &str = "bench";

async fn start(builder: Builder) -> Bot {
    let bot = builder.start().await.expect("failed to start a bot");
    bot.ready_within(TIMEOUT).await.expect("a bot is not ready");
    bot
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).expect("the benchmark's values are ASCII")
}

/// Returns the builder of a bot, and the address at which the others reach it over `wire`.
fn builder(setting: Setting, wire: &Wire, dir: &TempDir, name: &str) -> (Builder, String) {
    let builder = match setting.backend {
        Backend::Redb => Builder::new(dir.path().join(name)),
        Backend::Memory => {
            let identity = Identity::from_seed(blake3::hash(name.as_bytes()).into());
            Builder::with_storage(identity, MemoryStorage::default())
        }
    };

    let listener = TcpListener::bind("127.0.0.1:0").expect("failed to listen");
    let address = listener
        .local_addr()
        .and_then(|address| wire.address_of(address))
        .expect("failed to start a proxy");
    let builder = builder
        .name(name)
        .listener(listener)
        .advertise(address.to_string());
    (builder, address.to_string())
}

/// Reports each post that `bot` receives from another member.
fn report_posts(bot: &Bot, deliveries: mpsc::UnboundedSender<Delivery>) {
    let mut posts = bot.topic::<String>(TOPIC).subscribe();
    tokio::spawn(async move {
        while let Some(post) = posts.next().await {
            if post.is_ok() {
                let _ = deliveries.send(Delivery::Post);
            }
        }
    });
}

/// Reports each value that `bot` receives, after reading it if its key asks for that.
fn report_values(bot: &Bot, deliveries: mpsc::UnboundedSender<Delivery>) {
    let facts = bot.map::<String>("facts");
    let mut changes = facts.watch("");
    tokio::spawn(async move {
        while let Some(Ok(change)) = changes.next().await {
            if change.key.starts_with(READ_PREFIX) {
                assert!(matches!(facts.get(&change.key).await, Ok(Some(_))));
            }
            let _ = deliveries.send(Delivery::Value);
        }
    });
}

/// A running community of bots for the benchmark.
pub(super) struct Interbot {
    setting: Setting,
    /// The founder, the responder, and then the other members.
    bots: Vec<Bot>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    wire: Wire,
    _dir: TempDir,
}

impl Interbot {
    /// Creates the community, admits its members, and waits until their posts reach all others.
    pub(super) async fn start(setting: Setting) -> Self {
        let wire = Wire::new(setting.delay);
        let dir = temp_dir();
        let (founder, address) = builder(setting, &wire, &dir, "founder");
        let mut bots = vec![start(founder.create()).await];
        let mut addresses = vec![address];

        for index in 1..setting.nodes {
            // Learners are admitted by the founder's vote alone.
            let invitation = bots[0].invite().await;
            let invitation = invitation.expect("failed to create an invitation");
            let (builder, address) = builder(setting, &wire, &dir, &index.to_string());
            addresses.push(address);

            let mut builder = builder.command(ECHO, async |_, number| Ok(number));
            if index == 1 {
                builder = builder.command(SOLE_ECHO, async |_, number| Ok(number));
            }
            bots.push(start(builder.join(invitation)).await);
        }

        let (sender, deliveries) = mpsc::unbounded_channel();
        for bot in &bots {
            report_posts(bot, sender.clone());
        }
        report_values(&bots[1], sender);

        let mut interbot = Self {
            setting,
            bots,
            deliveries,
            wire,
            _dir: dir,
        };
        wait_until_connected(&mut interbot, setting).await;
        if setting.links_every_pair {
            interbot.link_every_pair(&addresses).await;
        }
        interbot
    }

    /// Adds the links that the overlay has not chosen. `addresses` has the order of the bots.
    async fn link_every_pair(&self, addresses: &[String]) {
        for (index, bot) in self.bots.iter().enumerate() {
            for (earlier, address) in self.bots[..index].iter().zip(addresses) {
                let linked = bot.connect(earlier.id(), address).await;
                linked.expect("failed to link two bots");
            }
        }
    }

    /// Returns the number of open links in the community.
    pub(super) async fn links(&self) -> usize {
        let mut links = 0;
        for bot in &self.bots {
            let peers = bot.peers().await.expect("the bot is running");
            links += peers
                .iter()
                .filter(|peer| peer.is_outbound && peer.open_ms.is_some())
                .count();
        }
        links
    }

    /// Returns the microseconds that the bot with the index `claimant` takes to win an uncontested
    /// claim of `key`.
    pub(super) async fn time_claim(&self, claimant: usize, key: &str) -> f64 {
        let started = Instant::now();
        let outcome = self.bots[claimant].claim(TOPIC, key, TIMEOUT).await;
        let elapsed = micros(started);
        let claim = outcome.expect("failed to claim a task").won();
        let done = claim.expect("the task is new").done().await;
        done.expect("failed to complete a claim");
        // The floods that follow a claim must not overlap the next measurement.
        self.setting.settle().await;
        elapsed
    }

    pub(super) async fn stop(self) {
        for bot in &self.bots {
            bot.stop().await.expect("failed to stop a bot");
        }
    }
}

impl Broadcast for Interbot {
    async fn post(&self, author: usize, body: Vec<u8>) {
        // Like a NATS client, do not wait for the post to leave.
        let body = api::Json::encode(&text(body)).expect("a string is valid JSON");
        self.bots[author]
            .request(api::Publish::new(TOPIC, body))
            .detach();
    }

    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery> {
        &mut self.deliveries
    }

    fn wire(&self) -> &Wire {
        &self.wire
    }
}

impl Services for Interbot {
    async fn put(&self, key: &str, value: Vec<u8>) {
        self.bots[0]
            .map("facts")
            .put(key, &text(value))
            .await
            .expect("failed to write a value");
    }

    async fn call(&self, number: u64) -> u64 {
        self.bots[0]
            .call(ECHO, number)
            .on(self.bots[1].id())
            .await
            .expect("the echo call failed")
    }

    async fn call_any(&self, number: u64) -> u64 {
        let result = self.bots[0].call(SOLE_ECHO, number).await;
        result.expect("the echo call failed")
    }
}
