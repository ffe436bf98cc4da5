//! The bots of a story: each a whole node behind a socket of its own, with its records in memory.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use interbot::protocol::ledger::Ledger;
use interbot::{BotId, Config, Event, Identity, Instant, Node};
use interbot_host::{self as host, Host, HostClock, MemoryStore, RecordStore, Then, Tls};
use sha2::{Digest, Sha256};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;

/// What goes wrong is told in words.
pub(crate) type Result<T = (), E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// How often a story looks when no event tells it to.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Everybody who takes part, in the order in which they appear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Character {
    Ann,
    Bob,
    Cleo,
    Dan,
    Eve,
    Frank,
    /// Dan's owner with a new key.
    NewDan,
}

impl Character {
    pub(crate) const ALL: [Self; 7] = [
        Self::Ann,
        Self::Bob,
        Self::Cleo,
        Self::Dan,
        Self::Eve,
        Self::Frank,
        Self::NewDan,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ann => "ann",
            Self::Bob => "bob",
            Self::Cleo => "cleo",
            Self::Dan => "dan",
            Self::Eve => "eve",
            Self::Frank => "frank",
            Self::NewDan => "new dan",
        }
    }
}

impl AsRef<str> for Character {
    fn as_ref(&self) -> &str {
        self.name()
    }
}

/// Runs inside a bot's host, with its node at hand.
type Command = Box<dyn FnOnce(&mut Node, Instant) -> Then + Send>;

/// A bot that runs.
struct Running {
    commands: mpsc::Sender<Command>,
    task: JoinHandle<()>,
}

struct Bot {
    identity: Identity,
    address: String,
    storage: MemoryStore,
    /// With the moment at which each came.
    events: Arc<Mutex<Vec<(Instant, Event)>>>,
    running: Option<Running>,
}

/// All bots, and what the story needs to watch them.
pub(crate) struct Harness {
    pub(crate) clock: HostClock,
    tls: Option<Tls>,
    bots: Vec<Bot>,
    /// Something happened somewhere.
    changed: Arc<Notify>,
    /// What the story is about now, for whoever reads that it failed.
    pub(crate) phase: &'static str,
}

impl Harness {
    pub(crate) fn new(seed: u64, tls: Option<Tls>) -> Self {
        let new_bot = |bot: Character| Bot {
            // Good for a demonstration, no secret at all.
            identity: Identity::from_seed(
                Sha256::digest(format!("community {seed} {}", bot.name())).into(),
            ),
            address: String::new(),
            storage: MemoryStore::default(),
            events: Arc::default(),
            running: None,
        };
        let bots = Character::ALL.map(new_bot).into();
        Self {
            clock: HostClock::start(),
            tls,
            bots,
            changed: Arc::default(),
            phase: "",
        }
    }

    fn bot(&self, bot: Character) -> &Bot {
        &self.bots[bot as usize]
    }

    pub(crate) fn id(&self, bot: Character) -> BotId {
        self.identity(bot).id()
    }

    pub(crate) fn identity(&self, bot: Character) -> &Identity {
        &self.bot(bot).identity
    }

    pub(crate) fn address(&self, bot: Character) -> &str {
        &self.bot(bot).address
    }

    pub(crate) const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    pub(crate) fn name(&self, key: &BotId) -> &'static str {
        Character::ALL
            .into_iter()
            .find(|bot| self.id(*bot) == *key)
            .map_or("a stranger", Character::name)
    }

    /// Names in place of the keys that the library prints.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let replace_id = |text: String, bot: Character| {
            let key = self.id(bot);
            text.replace(&key.to_string(), bot.name())
                .replace(&key.short(), bot.name())
        };
        Character::ALL.into_iter().fold(text.to_owned(), replace_id)
    }

    /// Starts a bot behind a new port, with the records that it has.
    pub(crate) fn start(&mut self, bot: Character, config: Config) -> Result {
        self.start_with(bot, config, |_, _| Ok::<_, std::convert::Infallible>(()))
    }

    /// The same, and something is done with its node first.
    pub(crate) fn start_with<E: std::error::Error + 'static>(
        &mut self,
        bot: Character,
        mut config: Config,
        init: impl FnOnce(&mut Node, Instant) -> Result<(), E>,
    ) -> Result {
        config.prefer_aes = host::has_aes();
        let listener = host::listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
            .map_err(|e| format!("cannot listen on loopback: {e}"))?;
        let (clock, tls, changed) = (self.clock, self.tls.clone(), self.changed.clone());
        let bot = &mut self.bots[bot as usize];
        bot.address = listener.local_addr()?.to_string();
        let (mut storage, events) = (bot.storage.clone(), bot.events.clone());
        let items = storage.read_all().expect("its records are in memory");
        let mut node = Node::restore(
            config,
            &bot.identity,
            host::random_seed(),
            clock.now(),
            items,
        )?;
        init(&mut node, clock.now())?;
        let (commands, receiver) = mpsc::channel::<Command>(16);
        let task = tokio::spawn(async move {
            let mut host = Host::new(node, clock, tls, storage);
            let on_event = |_: &mut Node, now: Instant, event: Event, _| {
                events
                    .lock()
                    .expect("nothing panics while it notes")
                    .push((now, event));
                changed.notify_one();
                Then::GoOn
            };
            host.run(
                Some(listener),
                receiver,
                on_event,
                |node: &mut Node, now, command: Command| command(node, now),
            )
            .await
            .expect("its records are in memory");
        });
        bot.running = Some(Running { commands, task });
        Ok(())
    }

    /// Stops a bot in order: its links hear goodbye.
    pub(crate) async fn stop(&mut self, bot: Character) -> Result {
        if let Some(Running { commands, task }) = self.bots[bot as usize].running.take() {
            drop(commands);
            task.await?;
        }
        Ok(())
    }

    /// Takes a bot's power away.
    pub(crate) async fn crash(&mut self, bot: Character) {
        if let Some(Running { task, .. }) = self.bots[bot as usize].running.take() {
            task.abort();
            let _ = task.await;
        }
    }

    /// Does something with a bot's node.
    pub(crate) async fn with_node<T: Send + 'static>(
        &self,
        bot: Character,
        f: impl FnOnce(&mut Node, Instant) -> T + Send + 'static,
    ) -> Result<T> {
        let not_running = || format!("{} is not running", bot.name());
        let running = self.bot(bot).running.as_ref().ok_or_else(not_running)?;
        let (result_tx, result_rx) = oneshot::channel();
        let command = Box::new(move |node: &mut Node, now| {
            let _ = result_tx.send(f(node, now));
            Then::GoOn
        });
        running
            .commands
            .send(command)
            .await
            .map_err(|_| not_running())?;
        Ok(result_rx.await.map_err(|_| not_running())?)
    }

    /// Reads a bot's ledger.
    pub(crate) async fn with_ledger<T: Send + 'static>(
        &self,
        bot: Character,
        f: impl FnOnce(&Ledger) -> T + Send + 'static,
    ) -> Result<T> {
        let result = self.with_node(bot, |node, _| node.ledger().map(f)).await?;
        Ok(result.ok_or_else(|| format!("{} has no ledger yet", bot.name()))?)
    }

    /// A record as it is durable now.
    pub(crate) fn storage_item(&self, bot: Character, key: &str) -> Option<Bytes> {
        self.bot(bot)
            .storage
            .clone()
            .get(&Bytes::copy_from_slice(key.as_bytes()))
            .ok()?
    }

    /// How many records are durable now.
    pub(crate) fn item_count(&self, bot: Character) -> usize {
        self.bot(bot)
            .storage
            .clone()
            .read_all()
            .map_or(0, |items| items.len())
    }

    /// The first event of a bot in which there is what is looked for, and when it came.
    pub(crate) fn first_event<T>(
        &self,
        bot: Character,
        mut filter: impl FnMut(&Event) -> Option<T>,
    ) -> Option<(Instant, T)> {
        let events = self
            .bot(bot)
            .events
            .lock()
            .expect("nothing panics while it notes");
        events
            .iter()
            .find_map(|(at, event)| Some((*at, filter(event)?)))
    }

    /// The same from the end: the last one.
    pub(crate) fn last_event<T>(
        &self,
        bot: Character,
        mut filter: impl FnMut(&Event) -> Option<T>,
    ) -> Option<(Instant, T)> {
        let events = self
            .bot(bot)
            .events
            .lock()
            .expect("nothing panics while it notes");
        events
            .iter()
            .rev()
            .find_map(|(at, event)| Some((*at, filter(event)?)))
    }

    /// Waits until `look` finds something.
    ///
    /// # Errors
    /// Names the act, what was waited for, and where everybody stands.
    pub(crate) async fn wait_until<T>(
        &self,
        timeout: Duration,
        description: &str,
        mut probe: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            if let Some(found) = probe().await? {
                return Ok(found);
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(format!(
                    "{}: waited {timeout:?} until {description}\n{}",
                    self.phase,
                    self.status_report().await
                )
                .into());
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, self.changed.notified()).await;
        }
    }

    /// Waits until a bot's node shows something.
    pub(crate) async fn wait_for_state<T: Send + 'static>(
        &self,
        timeout: Duration,
        bot: Character,
        description: &str,
        probe: impl Fn(&Node) -> Option<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let description = format!("{} {description}", bot.name());
        let probe = async || {
            let probe = probe.clone();
            self.with_node(bot, move |node, _| probe(node)).await
        };
        self.wait_until(timeout, &description, probe).await
    }

    /// Waits until all of them saw something.
    pub(crate) async fn wait_for_event(
        &self,
        timeout: Duration,
        bots: &[Character],
        description: &str,
        predicate: impl Fn(&Event) -> bool,
    ) -> Result {
        for bot in bots {
            let description = format!("{} {description}", bot.name());
            let probe = async || Ok(self.first_event(*bot, |event| predicate(event).then_some(())));
            self.wait_until(timeout, &description, probe).await?;
        }
        Ok(())
    }

    /// Where everybody stands, for whoever looks for what went wrong.
    async fn status_report(&self) -> String {
        let mut lines = Vec::new();
        for bot in Character::ALL {
            let status = self.with_node(bot, |node, _| {
                let open = node.links().filter(|link| link.open_since.is_some()).count();
                let data = node.data_status().map(|data| format!("{} entries, {:?}", data.entries, data.state));
                let ledger = node.ledger().map(|ledger| {
                    let (view, is_sealing) = ledger.view();
                    let (height, voters) = (ledger.state().place().height.0, ledger.state().voters().len());
                    let (questions, is_sure) = (ledger.questions().len(), ledger.is_sure());
                    format!(
                        "height {height}, {voters} voters, {questions} questions, view {} ({is_sealing}), signs: {is_sure}",
                        view.0
                    )
                });
                let status = ledger.or(data).unwrap_or_default();
                format!("{status}, {open} links, {:?}", node.join_state())
            });
            if let Ok(status) = status.await {
                lines.push(format!("  {}: {status}", bot.name()));
            }
        }
        lines.join("\n")
    }
}
