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
pub(crate) type Done<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// How often a story looks when no event tells it to.
const LOOK: Duration = Duration::from_millis(20);

/// Everybody who takes part, in the order in which they appear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    Ann,
    Bob,
    Cleo,
    Dan,
    Eve,
    Frank,
    /// Dan's owner with a new key.
    NewDan,
}

impl Who {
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

impl AsRef<str> for Who {
    fn as_ref(&self) -> &str {
        self.name()
    }
}

/// Runs inside a bot's host, with its node at hand.
type Command = Box<dyn FnOnce(&mut Node, Instant) -> Then + Send>;

/// A bot that runs.
struct Life {
    commands: mpsc::Sender<Command>,
    task: JoinHandle<()>,
}

struct Bot {
    identity: Identity,
    address: String,
    disk: MemoryStore,
    /// With the moment at which each came.
    events: Arc<Mutex<Vec<(Instant, Event)>>>,
    life: Option<Life>,
}

/// All bots, and what the story needs to watch them.
pub(crate) struct Cast {
    pub(crate) clock: HostClock,
    tls: Option<Tls>,
    bots: Vec<Bot>,
    /// Something happened somewhere.
    changed: Arc<Notify>,
    /// What the story is about now, for whoever reads that it failed.
    pub(crate) act: &'static str,
}

impl Cast {
    pub(crate) fn new(seed: u64, tls: Option<Tls>) -> Self {
        let bot = |who: Who| Bot {
            // Good for a demonstration, no secret at all.
            identity: Identity::from_seed(
                Sha256::digest(format!("community {seed} {}", who.name())).into(),
            ),
            address: String::new(),
            disk: MemoryStore::default(),
            events: Arc::default(),
            life: None,
        };
        let bots = Who::ALL.map(bot).into();
        Self {
            clock: HostClock::start(),
            tls,
            bots,
            changed: Arc::default(),
            act: "",
        }
    }

    fn bot(&self, who: Who) -> &Bot {
        &self.bots[who as usize]
    }

    pub(crate) fn id(&self, who: Who) -> BotId {
        self.identity(who).id()
    }

    pub(crate) fn identity(&self, who: Who) -> &Identity {
        &self.bot(who).identity
    }

    pub(crate) fn address(&self, who: Who) -> &str {
        &self.bot(who).address
    }

    pub(crate) const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    pub(crate) fn name(&self, key: &BotId) -> &'static str {
        Who::ALL
            .into_iter()
            .find(|who| self.id(*who) == *key)
            .map_or("a stranger", Who::name)
    }

    /// Names in place of the keys that the library prints.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let named = |text: String, who: Who| {
            let key = self.id(who);
            text.replace(&key.to_string(), who.name())
                .replace(&key.short(), who.name())
        };
        Who::ALL.into_iter().fold(text.to_owned(), named)
    }

    /// Starts a bot behind a new port, with the records that it has.
    pub(crate) fn start(&mut self, who: Who, config: Config) -> Done {
        self.start_with(who, config, |_, _| Ok::<_, std::convert::Infallible>(()))
    }

    /// The same, and something is done with its node first.
    pub(crate) fn start_with<E: std::error::Error + 'static>(
        &mut self,
        who: Who,
        mut config: Config,
        first: impl FnOnce(&mut Node, Instant) -> Result<(), E>,
    ) -> Done {
        config.prefer_aes = host::has_aes();
        let listener = host::listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
            .map_err(|e| format!("cannot listen on loopback: {e}"))?;
        let (clock, tls, changed) = (self.clock, self.tls.clone(), self.changed.clone());
        let bot = &mut self.bots[who as usize];
        bot.address = listener.local_addr()?.to_string();
        let (mut disk, events) = (bot.disk.clone(), bot.events.clone());
        let records = disk.read_all().expect("its records are in memory");
        let mut node = Node::restore(
            config,
            &bot.identity,
            host::random_seed(),
            clock.now(),
            records,
        )?;
        first(&mut node, clock.now())?;
        let (commands, receiver) = mpsc::channel::<Command>(16);
        let task = tokio::spawn(async move {
            let mut host = Host::new(node, clock, tls, disk);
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
        bot.life = Some(Life { commands, task });
        Ok(())
    }

    /// Stops a bot in order: its links hear goodbye.
    pub(crate) async fn stop(&mut self, who: Who) -> Done {
        if let Some(Life { commands, task }) = self.bots[who as usize].life.take() {
            drop(commands);
            task.await?;
        }
        Ok(())
    }

    /// Takes a bot's power away.
    pub(crate) async fn cut_off(&mut self, who: Who) {
        if let Some(Life { task, .. }) = self.bots[who as usize].life.take() {
            task.abort();
            let _ = task.await;
        }
    }

    /// Does something with a bot's node.
    pub(crate) async fn with<T: Send + 'static>(
        &self,
        who: Who,
        what: impl FnOnce(&mut Node, Instant) -> T + Send + 'static,
    ) -> Done<T> {
        let gone = || format!("{} is not running", who.name());
        let life = self.bot(who).life.as_ref().ok_or_else(gone)?;
        let (answer, answered) = oneshot::channel();
        let command = Box::new(move |node: &mut Node, now| {
            let _ = answer.send(what(node, now));
            Then::GoOn
        });
        life.commands.send(command).await.map_err(|_| gone())?;
        Ok(answered.await.map_err(|_| gone())?)
    }

    /// Reads a bot's ledger.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        who: Who,
        what: impl FnOnce(&Ledger) -> T + Send + 'static,
    ) -> Done<T> {
        let read = self.with(who, |node, _| node.ledger().map(what)).await?;
        Ok(read.ok_or_else(|| format!("{} has no ledger yet", who.name()))?)
    }

    /// A record as it is durable now.
    pub(crate) fn record(&self, who: Who, key: &str) -> Option<Bytes> {
        self.bot(who)
            .disk
            .clone()
            .get(&Bytes::copy_from_slice(key.as_bytes()))
            .ok()?
    }

    /// How many records are durable now.
    pub(crate) fn records(&self, who: Who) -> usize {
        self.bot(who)
            .disk
            .clone()
            .read_all()
            .map_or(0, |records| records.len())
    }

    /// The first event of a bot in which there is what is looked for, and when it came.
    pub(crate) fn saw<T>(
        &self,
        who: Who,
        mut pick: impl FnMut(&Event) -> Option<T>,
    ) -> Option<(Instant, T)> {
        let events = self
            .bot(who)
            .events
            .lock()
            .expect("nothing panics while it notes");
        events
            .iter()
            .find_map(|(at, event)| Some((*at, pick(event)?)))
    }

    /// The same from the end: the last one.
    pub(crate) fn saw_last<T>(
        &self,
        who: Who,
        mut pick: impl FnMut(&Event) -> Option<T>,
    ) -> Option<(Instant, T)> {
        let events = self
            .bot(who)
            .events
            .lock()
            .expect("nothing panics while it notes");
        events
            .iter()
            .rev()
            .find_map(|(at, event)| Some((*at, pick(event)?)))
    }

    /// Waits until `look` finds something.
    ///
    /// # Errors
    /// Names the act, what was waited for, and where everybody stands.
    pub(crate) async fn until<T>(
        &self,
        within: Duration,
        what: &str,
        mut look: impl AsyncFnMut() -> Done<Option<T>>,
    ) -> Done<T> {
        let end = tokio::time::Instant::now() + within;
        loop {
            if let Some(found) = look().await? {
                return Ok(found);
            }
            if tokio::time::Instant::now() >= end {
                return Err(format!(
                    "{}: waited {within:?} until {what}\n{}",
                    self.act,
                    self.standing().await
                )
                .into());
            }
            let _ = tokio::time::timeout(LOOK, self.changed.notified()).await;
        }
    }

    /// Waits until a bot's node shows something.
    pub(crate) async fn shows<T: Send + 'static>(
        &self,
        within: Duration,
        who: Who,
        what: &str,
        look: impl Fn(&Node) -> Option<T> + Clone + Send + 'static,
    ) -> Done<T> {
        let what = format!("{} {what}", who.name());
        let look = async || {
            let look = look.clone();
            self.with(who, move |node, _| look(node)).await
        };
        self.until(within, &what, look).await
    }

    /// Waits until all of them saw something.
    pub(crate) async fn all_saw(
        &self,
        within: Duration,
        whos: &[Who],
        what: &str,
        is_it: impl Fn(&Event) -> bool,
    ) -> Done {
        for who in whos {
            let what = format!("{} {what}", who.name());
            let look = async || Ok(self.saw(*who, |event| is_it(event).then_some(())));
            self.until(within, &what, look).await?;
        }
        Ok(())
    }

    /// Where everybody stands, for whoever looks for what went wrong.
    async fn standing(&self) -> String {
        let mut lines = Vec::new();
        for who in Who::ALL {
            let stands = self.with(who, |node, _| {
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
                let stands = ledger.or(data).unwrap_or_default();
                format!("{stands}, {open} links, {:?}", node.join_state())
            });
            if let Ok(stands) = stands.await {
                lines.push(format!("  {}: {stands}", who.name()));
            }
        }
        lines.join("\n")
    }
}
