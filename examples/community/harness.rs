//! Runs and observes the bots of a demo scenario. Each bot is a complete node with its own loopback
//! listener and in-memory storage.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot::membership::Ledger;
use interbot::{BotId, Config, Event, Identity, Instant, Node};
use interbot_host::{self as host, Host, HostClock, MemoryStore, RecordStore, Then, Tls};
use sha2::{Digest, Sha256};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;

/// The result of a step of a demo scenario. The error is a boxed trait object, because errors are
/// only ever printed.
pub(crate) type Result<T = (), E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// How often the demo rechecks a condition that it is waiting for, if no bot emits an event in the
/// meantime.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The named bots that take part in the demo scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Character {
    Ann,
    Bob,
    Cleo,
    Dan,
    Eve,
    Frank,
    /// The bot with a new key that replaces the demo member Dan after he has lost his key.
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

/// A closure that the demo sends to a bot's async task, to be run there with access to the bot's
/// node.
type Command = Box<dyn FnOnce(&mut Node, Instant) -> Then + Send>;

/// The handles with which the demo controls a running bot's async task.
struct Running {
    commands: mpsc::Sender<Command>,
    task: JoinHandle<()>,
}

/// The state that the demo keeps for one bot across that bot's restarts.
struct Bot {
    identity: Identity,
    address: String,
    storage: MemoryStore,
    /// All events that this bot's node has emitted, each with the time of emission.
    events: Arc<Mutex<Vec<(Instant, Event)>>>,
    running: Option<Running>,
}

/// The bots of a demo scenario, with methods to start, stop and observe them.
pub(crate) struct Harness {
    pub(crate) clock: HostClock,
    tls: Option<Tls>,
    bots: Vec<Bot>,
    /// Wakes the waiting demo script whenever any bot emits an event.
    changed: Arc<Notify>,
    /// The title of the demo scenario's current phase, for error messages.
    pub(crate) phase: &'static str,
}

impl Harness {
    /// Creates the demo harness and derives all bots' key pairs from `seed`, without starting any
    /// bot.
    pub(crate) fn new(seed: u64, tls: Option<Tls>) -> Self {
        let new_bot = |bot: Character| Bot {
            // These keys are predictable. A real bot needs a random seed.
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

    /// Replaces the full and abbreviated bot ids in `text` with the demo bots' human-readable
    /// names.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let replace_id = |text: String, bot: Character| {
            let key = self.id(bot);
            text.replace(&key.to_string(), bot.name())
                .replace(&key.short(), bot.name())
        };
        Character::ALL.into_iter().fold(text.to_owned(), replace_id)
    }

    /// Starts a bot on a new port, restoring any state that it has stored.
    pub(crate) fn start(&mut self, bot: Character, config: Config) -> Result {
        self.start_with(bot, config, |_, _| Ok::<_, std::convert::Infallible>(()))
    }

    /// Starts a bot like [`Self::start`], and calls `init` on its node before the host runs it.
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
        let items = storage.read_all().expect("in-memory storage cannot fail");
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
                    .expect("the event log is not poisoned")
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
            .expect("in-memory storage cannot fail");
        });
        bot.running = Some(Running { commands, task });
        Ok(())
    }

    /// Shuts a bot down gracefully, so that its peers receive a close message.
    pub(crate) async fn stop(&mut self, bot: Character) -> Result {
        if let Some(Running { commands, task }) = self.bots[bot as usize].running.take() {
            drop(commands);
            task.await?;
        }
        Ok(())
    }

    /// Aborts a bot's task without a shutdown, as in a power failure.
    pub(crate) async fn crash(&mut self, bot: Character) {
        if let Some(Running { task, .. }) = self.bots[bot as usize].running.take() {
            task.abort();
            let _ = task.await;
        }
    }

    /// Calls `f` on a running bot's node, and returns the result.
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

    /// Calls `f` on a running bot's ledger, and returns the result.
    pub(crate) async fn with_ledger<T: Send + 'static>(
        &self,
        bot: Character,
        f: impl FnOnce(&Ledger) -> T + Send + 'static,
    ) -> Result<T> {
        let result = self.with_node(bot, |node, _| node.ledger().map(f)).await?;
        Ok(result.ok_or_else(|| format!("{} has no ledger yet", bot.name()))?)
    }

    /// Returns the number of key-value pairs in a bot's persistent storage.
    pub(crate) fn item_count(&self, bot: Character) -> usize {
        self.bot(bot)
            .storage
            .clone()
            .read_all()
            .map_or(0, |items| items.len())
    }

    /// Finds a bot's first event for which `filter` returns `Some`, and returns the event's time
    /// and the filter's output.
    pub(crate) fn first_event<T>(
        &self,
        bot: Character,
        mut filter: impl FnMut(&Event) -> Option<T>,
    ) -> Option<(Instant, T)> {
        let events = self
            .bot(bot)
            .events
            .lock()
            .expect("the event log is not poisoned");
        events
            .iter()
            .find_map(|(at, event)| Some((*at, filter(event)?)))
    }

    /// Finds a bot's latest event for which `filter` returns `Some`, and returns the event's time
    /// and the filter's output.
    pub(crate) fn last_event<T>(
        &self,
        bot: Character,
        mut filter: impl FnMut(&Event) -> Option<T>,
    ) -> Option<(Instant, T)> {
        let events = self
            .bot(bot)
            .events
            .lock()
            .expect("the event log is not poisoned");
        events
            .iter()
            .rev()
            .find_map(|(at, event)| Some((*at, filter(event)?)))
    }

    /// Calls `probe` repeatedly until it returns `Some`, and returns that value.
    ///
    /// # Errors
    ///
    /// Fails if `probe` fails or `timeout` expires. A timeout error contains the current phase,
    /// `description` and the status of every running bot.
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
                    "{}: timed out after {timeout:?} waiting until {description}\n{}",
                    self.phase,
                    self.status_report().await
                )
                .into());
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, self.changed.notified()).await;
        }
    }

    /// Waits until `probe` returns `Some` for a bot's node, and returns that value.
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

    /// Waits until each of `bots` has emitted an event that satisfies `predicate`.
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

    /// Returns one line of diagnostics for each running bot.
    async fn status_report(&self) -> String {
        let mut lines = Vec::new();
        for bot in Character::ALL {
            if let Ok(status) = self.with_node(bot, |node, _| describe(node)).await {
                lines.push(format!("  {}: {status}", bot.name()));
            }
        }
        lines.join("\n")
    }
}

/// Summarises a node's state in one line for diagnostics: its membership ledger or data store, its
/// links, and its progress in joining the community.
fn describe(node: &mut Node) -> String {
    let state = if let Some(ledger) = node.ledger() {
        let (height, proposals) = (ledger.tip().height, ledger.state().proposals().count());
        format!(
            "height {height}, {proposals} proposals, {:?}",
            node.health()
        )
    } else if let Some(data) = node.data_status() {
        format!("{} entries, {:?}", data.entries, data.state)
    } else {
        String::new()
    };
    let open_links = node
        .links()
        .filter(|link| link.open_since.is_some())
        .count();
    format!("{state}, {open_links} links, {:?}", node.join_state())
}
