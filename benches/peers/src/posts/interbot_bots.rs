//! The interbot side of the comparison with NATS: the bots of one community, running on the
//! tokio host.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use interbot::Identity;
use interbot::prelude::*;
use interbot_host::{Builder, MemoryStorage};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::delay::delayed_address;
use super::{Backend, Delivery, READ_PREFIX, Setting, System, TIMEOUT, temp_dir};

const ECHO: Command<u64, u64> = Command::new("echo");
/// Only the first receiver offers this command.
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

/// A running community of bots for the benchmark: one publishes posts, and the others receive them.
pub(super) struct Interbot {
    setting: Setting,
    author: Bot,
    receivers: Vec<Bot>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    _dir: TempDir,
}

impl Interbot {
    /// Creates the benchmark's community, admits the receiving bots, and waits until the publishing
    /// bot's posts reach all of them.
    pub(super) async fn start(setting: Setting) -> Self {
        let dir = temp_dir();
        let builder = |name: &str| {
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
                .and_then(|address| delayed_address(address, setting.delay))
                .expect("failed to start a proxy");
            builder
                .name(name)
                .listener(listener)
                .advertise(address.to_string())
        };
        let author = start(builder("author").create()).await;
        let (sender, deliveries) = mpsc::unbounded_channel();
        let mut receivers = Vec::new();
        for index in 0..setting.receivers {
            // Learners are admitted by the author's vote alone.
            let invitation = author
                .invite()
                .await
                .expect("failed to create an invitation");
            let mut builder =
                builder(&index.to_string()).command(ECHO, async |_, number| Ok(number));
            if index == 0 {
                builder = builder.command(SOLE_ECHO, async |_, number| Ok(number));
            }
            let receiver = start(builder.join(invitation)).await;
            let (mut posts, sender) = (receiver.topic::<String>(TOPIC).subscribe(), sender.clone());
            let facts = receiver.map::<String>(if index == 0 { "facts" } else { "unused" });
            let mut changes = facts.watch("");
            tokio::spawn(async move {
                loop {
                    let _ = sender.send(tokio::select! {
                        Some(post) = posts.next() => if post.is_ok() { Delivery::Post } else { continue },
                        Some(Ok(change)) = changes.next() => {
                            if change.key.starts_with(READ_PREFIX) {
                                assert!(matches!(facts.get(&change.key).await, Ok(Some(_))));
                            }
                            Delivery::Value
                        }
                        else => return,
                    });
                }
            });
            receivers.push(receiver);
        }
        let mut interbot = Self {
            setting,
            author,
            receivers,
            deliveries,
            _dir: dir,
        };
        interbot.wait_until_connected().await;
        interbot
    }

    /// Publishes probe posts until 20 in a row have reached all receiving bots, which shows that
    /// the network is ready for the benchmark.
    async fn wait_until_connected(&mut self) {
        let (started, mut consecutive) = (Instant::now(), 0);
        while consecutive < 20 {
            assert!(
                started.elapsed() < 2 * TIMEOUT,
                "posts do not reach all bots"
            );
            self.post(b"probe".to_vec()).await;
            tokio::time::sleep(Duration::from_millis(250)).await;
            let deliveries = std::iter::from_fn(|| self.deliveries.try_recv().ok()).count();
            consecutive = if deliveries == self.setting.receivers {
                consecutive + 1
            } else {
                0
            };
        }
    }

    /// Returns the time that the publishing bot takes to win an uncontested claim of `key`.
    pub(super) async fn time_claim(&self, key: &str) -> Duration {
        let started = Instant::now();
        let outcome = self.author.claim(TOPIC, key, TIMEOUT).await;
        let elapsed = started.elapsed();
        let claim = outcome.expect("failed to claim a task").won();
        let done = claim.expect("the task is new").done().await;
        done.expect("failed to complete a claim");
        // The floods that follow a claim must not overlap the next measurement.
        self.setting.settle().await;
        elapsed
    }

    pub(super) async fn stop(self) {
        for bot in self.receivers.iter().chain([&self.author]) {
            bot.stop().await.expect("failed to stop a bot");
        }
    }
}

impl System for Interbot {
    async fn post(&self, body: Vec<u8>) {
        // Like a NATS client, do not wait for the post to leave.
        let body = api::Json::encode(&text(body)).expect("a string is valid JSON");
        self.author.request(api::Publish::new(TOPIC, body)).detach();
    }

    async fn put(&self, key: &str, value: Vec<u8>) {
        self.author
            .map("facts")
            .put(key, &text(value))
            .await
            .expect("failed to write a value");
    }

    async fn call(&self, number: u64) -> u64 {
        self.author
            .call(ECHO, number)
            .on(self.receivers[0].id())
            .await
            .expect("the echo call failed")
    }

    async fn call_any(&self, number: u64) -> u64 {
        let result = self.author.call(SOLE_ECHO, number).await;
        result.expect("the echo call failed")
    }

    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery> {
        &mut self.deliveries
    }
}
