//! Eleven bots of one community on the ready host.

use std::time::{Duration, Instant};

use interbot_host::{Community, CommunityEvent, MergePolicy, Quota};
use tokio::sync::mpsc;

use super::{BODY, Folder, Heard, OTHERS, PATIENCE, Side};

/// Entries of 200 bytes that a bot takes in within a second, signed and durable.
pub(super) async fn put_many() -> f64 {
    const ENTRIES: u32 = 50_000;
    let records = Folder::new("many");
    let quota = Quota::new(ENTRIES, 1 << 30, ENTRIES);
    let open =
        Community::open(records.path()).share_by("facts", MergePolicy::LastWriterWins, quota);
    let bot = open.found().start().await.expect("a new folder");
    let start = Instant::now();
    let entries = (0..ENTRIES).map(|at| (format!("key{at}"), vec![b'v'; BODY]));
    let kept = bot
        .put_many("facts", entries, |_| {})
        .await
        .expect("there is room");
    let took = start.elapsed().as_secs_f64();
    bot.stop().await.expect("the records can be written");
    kept as f64 / took
}

pub(super) struct Village {
    author: Community,
    others: Vec<Community>,
    heard: mpsc::UnboundedReceiver<Heard>,
    _records: Folder,
}

impl Village {
    pub(super) async fn start() -> Self {
        let records = Folder::new("records");
        let open = |name: &str| {
            Community::open(records.path().join(name))
                .listen("127.0.0.1:0")
                .share("facts")
        };
        let author = open("author").found().start().await.expect("a new folder");
        let (tell, heard) = mpsc::unbounded_channel();
        let mut others = Vec::new();
        for at in 0..OTHERS {
            let invitation = author.invite().await.expect("it listens").to_string();
            let other = open(&at.to_string())
                .join(invitation)
                .start()
                .await
                .expect("a new folder");
            let (bot, tell) = (other.clone(), tell.clone());
            tokio::spawn(async move {
                while let Some(event) = bot.next().await {
                    match event {
                        CommunityEvent::Post { .. } => drop(tell.send(Heard::Post)),
                        CommunityEvent::Changed { namespace, key } if at == 0 => {
                            assert!(
                                bot.get(&namespace, &key)
                                    .await
                                    .is_ok_and(|value| value.is_some())
                            );
                            let _ = tell.send(Heard::Value);
                        }
                        _ => {}
                    }
                }
            });
            others.push(other);
        }
        let echo = |_, number: u64| async move { Ok(number) };
        others[0].offer("echo", echo).await.expect("a good name");
        let mut village = Self {
            author,
            others,
            heard,
            _records: records,
        };
        village.settle().await;
        village
    }

    /// Waits until posts reach all, for some time.
    async fn settle(&mut self) {
        let (began, mut whole) = (Instant::now(), 0);
        while whole < 20 {
            assert!(
                began.elapsed() < 2 * PATIENCE,
                "posts do not reach all bots"
            );
            self.post(b"are you there?".to_vec()).await;
            tokio::time::sleep(Duration::from_millis(250)).await;
            let heard = std::iter::from_fn(|| self.heard.try_recv().ok()).count();
            whole = if heard == OTHERS { whole + 1 } else { 0 };
        }
    }

    pub(super) async fn stop(self) {
        for bot in self.others.iter().chain([&self.author]) {
            bot.stop().await.expect("the records can be written");
        }
    }
}

impl Side for Village {
    async fn post(&self, body: Vec<u8>) {
        self.author.post(body).await.expect("it is short");
    }

    async fn put(&self, key: &str, value: Vec<u8>) {
        self.author
            .put("facts", key, value)
            .await
            .expect("there is room");
    }

    async fn call(&self, number: u64) -> u64 {
        self.author
            .call_one(self.others[0].id(), "echo", &number)
            .await
            .expect("it is offered")
    }

    fn heard(&mut self) -> &mut mpsc::UnboundedReceiver<Heard> {
        &mut self.heard
    }
}
