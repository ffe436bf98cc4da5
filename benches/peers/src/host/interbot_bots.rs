//! The interbot side of the comparison with NATS: eleven bots of one community, running on the
//! tokio host.

use std::time::{Duration, Instant};

use interbot_host::{Community, CommunityEvent};
use tokio::sync::mpsc;

use super::{BODY_LEN, Delivery, RECEIVERS, System, TIMEOUT, TempDir};

/// Measures how many 200-byte key-value entries a bot signs and persists per second in a bulk
/// import.
pub(super) async fn put_many() -> f64 {
    const ENTRIES: u32 = 50_000;
    let dir = TempDir::new("many");
    let open = Community::open(dir.path());
    let bot = open.found().start().await.expect("failed to start a bot");
    let start = Instant::now();
    let entries = (0..ENTRIES).map(|index| (format!("key{index}"), vec![b'v'; BODY_LEN]));
    let stored = bot
        .put_many("facts", entries, |_| {})
        .await
        .expect("the entries are within the quota");
    let seconds = start.elapsed().as_secs_f64();
    bot.stop().await.expect("failed to stop a bot");
    stored as f64 / seconds
}

/// A running community of bots for the benchmark: one publishes posts, and the others receive them.
pub(super) struct Interbot {
    author: Community,
    receivers: Vec<Community>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    _dir: TempDir,
}

impl Interbot {
    /// Creates the benchmark's community, admits the receiving bots, and waits until the publishing
    /// bot's posts reach all of them.
    pub(super) async fn start() -> Self {
        let dir = TempDir::new("storage");
        let open = |name: &str| Community::open(dir.path().join(name)).listen("127.0.0.1:0");
        let author = open("author")
            .found()
            .start()
            .await
            .expect("failed to start a bot");
        let (sender, deliveries) = mpsc::unbounded_channel();
        let mut receivers = Vec::new();
        for index in 0..RECEIVERS {
            let invitation = author
                .invite()
                .await
                .expect("failed to create an invitation")
                .to_string();
            let receiver = open(&index.to_string())
                .join(invitation)
                .start()
                .await
                .expect("failed to start a bot");
            let (bot, sender) = (receiver.clone(), sender.clone());
            tokio::spawn(async move {
                while let Some(event) = bot.next().await {
                    match event {
                        CommunityEvent::Post { .. } => {
                            let _ = sender.send(Delivery::Post);
                        }
                        CommunityEvent::Changed { namespace, key } if index == 0 => {
                            assert!(
                                bot.get(&namespace, &key)
                                    .await
                                    .is_ok_and(|value| value.is_some())
                            );
                            let _ = sender.send(Delivery::Value);
                        }
                        _ => {}
                    }
                }
            });
            receivers.push(receiver);
        }
        let echo = |_, number: u64| async move { Ok(number) };
        receivers[0]
            .offer("echo", echo)
            .await
            .expect("the command name is valid");
        let mut interbot = Self {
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
            consecutive = if deliveries == RECEIVERS {
                consecutive + 1
            } else {
                0
            };
        }
    }

    pub(super) async fn stop(self) {
        for bot in self.receivers.iter().chain([&self.author]) {
            bot.stop().await.expect("failed to stop a bot");
        }
    }
}

impl System for Interbot {
    async fn post(&self, body: Vec<u8>) {
        self.author.post(body).await.expect("failed to publish");
    }

    async fn put(&self, key: &str, value: Vec<u8>) {
        self.author
            .put("facts", key, value)
            .await
            .expect("failed to write a value");
    }

    async fn call(&self, number: u64) -> u64 {
        self.author
            .call_one(self.receivers[0].id(), "echo", &number)
            .await
            .expect("the echo call failed")
    }

    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery> {
        &mut self.deliveries
    }
}
