//! Starts, crashes and observes the bots of a scenario.

use std::fmt::Display;
use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use interbot::bytes::Bytes;
use interbot::prelude::*;
use interbot::{Identity, StorageItem};
use interbot_host::{Builder, MemoryStorage, Storage};
use sha2::{Digest, Sha256};

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The time limit for each step of a scenario, with a margin for a heavily loaded computer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);
/// How often a condition is checked while a scenario waits for it.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The key, storage and port of one bot, which survive its restarts.
pub(crate) struct Computer {
    pub(crate) name: String,
    pub(crate) address: String,
    key_seed: [u8; 32],
    storage: MemoryStorage,
    has_power: Arc<AtomicBool>,
    bot: Option<Bot>,
}

impl Computer {
    pub(crate) fn new(seed: u64, name: impl Into<String>) -> Self {
        let name = name.into();
        Self {
            // These keys are predictable. A real bot needs a random seed.
            key_seed: Sha256::digest(format!("community {seed} {name}")).into(),
            name,
            address: "127.0.0.1:0".into(),
            storage: MemoryStorage::default(),
            has_power: Arc::default(),
            bot: None,
        }
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity::from_seed(self.key_seed)
    }

    pub(crate) fn named(&self) -> NamedBot {
        NamedBot {
            id: self.identity().id(),
            name: self.name.clone(),
        }
    }

    /// Starts or restarts the bot, with the settings that `configure` adds.
    pub(crate) async fn start(&mut self, configure: impl FnOnce(Builder) -> Builder) -> Result {
        self.has_power.store(true, Ordering::Relaxed);
        let disk = Disk {
            items: self.storage.clone(),
            has_power: self.has_power.clone(),
        };
        let builder = Builder::with_storage(self.identity(), disk).name(&self.name);
        let bot = configure(builder.listen(&self.address)).start().await?;
        self.address = bot.status().await?.addresses.remove(0);
        self.bot = Some(bot);
        Ok(())
    }

    /// Ends the bot as a power failure would: its next write fails, and the host drops all
    /// connections without notice.
    pub(crate) async fn crash(&self) -> Result {
        self.has_power.store(false, Ordering::Relaxed);
        let write = self.map("crash").put("now", &true).await;
        ensure(
            write.is_err() && self.stopped().await.is_err(),
            "the bot has crashed",
        )
    }
}

impl Deref for Computer {
    type Target = Bot;

    fn deref(&self) -> &Bot {
        self.bot.as_ref().expect("the scenario has started the bot")
    }
}

/// A storage in memory that can lose power.
struct Disk {
    items: MemoryStorage,
    has_power: Arc<AtomicBool>,
}

impl Storage for Disk {
    fn load(&mut self) -> io::Result<Vec<StorageItem>> {
        self.items.load()
    }

    fn read(&mut self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.items.read(key)
    }

    fn write(&mut self, items: &[StorageItem]) -> io::Result<()> {
        if !self.has_power.load(Ordering::Relaxed) {
            return Err(io::Error::other("power failure"));
        }
        self.items.write(items)
    }
}

/// Prints the lines of a scenario, each with the elapsed time.
pub(crate) struct Log(Instant);

impl Log {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn line(&self, actor: impl Display, text: impl Display) {
        println!(
            "{:>6.1} s  {actor:<8}  {text}",
            self.0.elapsed().as_secs_f64()
        );
    }
}

/// Calls `probe` until it returns a value. Fails with `description` after [`TIMEOUT`].
pub(crate) async fn wait_for<T>(
    description: &str,
    mut probe: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        if let Some(value) = probe().await? {
            return Ok(value);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(format!("timed out waiting until {description}").into())
}

/// Like [`wait_for`], for a condition.
pub(crate) async fn wait_until(
    description: &str,
    mut condition: impl AsyncFnMut() -> Result<bool>,
) -> Result {
    wait_for(description, async || Ok(condition().await?.then_some(()))).await
}

/// Fails with `description` unless `condition` is true.
pub(crate) fn ensure(condition: bool, description: &str) -> Result {
    if condition {
        Ok(())
    } else {
        Err(format!("expected that {description}").into())
    }
}
