//! A correct bot that uses every feature, and records what it sees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use interbot::api::MemberRole;
use interbot::client::ClaimOutcome;
use interbot::prelude::*;
use interbot::sim::Sim;

use super::SECOND;
use super::schedule::{Files, Operation};

pub(super) const ECHO: Command<Serial, Serial> = Command::new("echo");

/// Identifies an operation, and makes its value distinct. Those of a script are below 31.
pub(super) type Serial = u32;

/// What all bots have seen. It survives their crashes.
#[derive(Default)]
pub(super) struct Record {
    next_serial: Serial,
    /// How often each bot has run each call.
    pub(super) calls: BTreeMap<(BotId, Serial), u32>,
    pub(super) messages: BTreeSet<(BotId, Serial)>,
    pub(super) posts: BTreeSet<(BotId, Serial)>,
    /// The bots that have won each task, and those that were named as its winners.
    pub(super) winners: BTreeSet<(u8, BotId)>,
    pub(super) named_winners: BTreeSet<(u8, BotId)>,
    /// The map and the counters of each bot, according to its change events.
    pub(super) watched_facts: BTreeMap<BotId, BTreeMap<String, String>>,
    pub(super) watched_totals: BTreeMap<(BotId, String), i64>,
}

#[derive(Clone, Default)]
pub(super) struct Application {
    record: Arc<Mutex<Record>>,
    operations: Arc<Gauge>,
    holders: Arc<Gauge>,
}

/// Counts the futures that have a clone of its `Arc`, and have neither ended nor been cancelled.
/// It is shared through a second `Arc`, whose clones do not count.
#[derive(Default)]
struct Gauge(Arc<()>);

impl Gauge {
    fn enter(&self) -> Arc<()> {
        self.0.clone()
    }

    fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl Application {
    pub(super) fn install(sim: &Sim) -> Self {
        let application = Self::default();
        sim.on_start(await_readiness);
        application.on_start(sim, Self::serve_calls);
        application.on_start(sim, Self::read_messages);
        application.on_start(sim, Self::read_posts);
        application.on_start(sim, Self::watch_facts);
        application.on_start(sim, Self::watch_totals);
        application.on_start(sim, Self::hold);
        application
    }

    fn on_start<F>(&self, sim: &Sim, task: fn(Self, Bot) -> F)
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        let application = self.clone();
        sim.on_start(move |bot| task(application.clone(), bot));
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }

    pub(super) fn open_operations(&self) -> usize {
        self.operations.count()
    }

    pub(super) fn holders(&self) -> usize {
        self.holders.count()
    }

    pub(super) fn next_serial(&self) -> Serial {
        let mut record = self.record();
        record.next_serial += 1;
        record.next_serial - 1
    }

    /// Starts an operation of the script. Its serial number is its position among those.
    pub(super) fn execute(
        self,
        bots: Vec<Bot>,
        bot: Bot,
        operation: Operation,
    ) -> impl Future<Output = Result<(), Error>> {
        let serial = self.next_serial();
        async move {
            let _open = self.operations.enter();
            self.request(&bots, &bot, operation, serial).await
        }
    }

    async fn request(
        &self,
        bots: &[Bot],
        bot: &Bot,
        operation: Operation,
        serial: Serial,
    ) -> Result<(), Error> {
        let id = |index: u8| bots[usize::from(index)].id().to_string();
        let text = |size: u8| format!("{serial}{}", "x".repeat(usize::from(size).pow(2)));
        let propose = async |change| bot.propose(change, "").await.map(drop);
        let facts = bot.map::<String>("facts");
        let quotes = bot.log::<Serial>("quotes");
        let karma = bot.counter("karma");

        // A read tells the simulator which value the next write must supersede.
        if let Operation::Put { key, .. } | Operation::Delete { key } = operation {
            facts.get(&key.to_string()).await?;
        }

        match operation {
            Operation::Put { key, size } => facts.put(&key.to_string(), &text(size)).await,
            Operation::PutExpiring { key, seconds } => {
                let ttl = SECOND * seconds.into();
                facts.put(&key.to_string(), &text(0)).ttl(ttl).await
            }
            Operation::PutOwn { key } => bot.per_author("own").put(&key.to_string(), &serial).await,
            Operation::PutFiles(files) => put_files(bot, files, serial).await,
            Operation::Delete { key } => facts.delete(&key.to_string()).await.map(drop),
            Operation::Append => quotes.append(&serial).await.map(drop),
            Operation::RemoveRecord => match quotes.random().await? {
                Some(record) => quotes.remove(&record.id).await.map(drop),
                None => Ok(()),
            },

            // Each increment has a digit of its own in base 4, which shows how often it counts.
            Operation::Increment => karma.add("digits", 4_i64.pow(serial)).await.map(drop),
            Operation::Cycle => match karma.get("cycle").await? {
                2.. => karma.delete("cycle").await.map(drop),
                _ => karma.add("cycle", 1).await.map(drop),
            },

            Operation::Publish { size } => bot.topic("news").publish(&(serial, text(size))).await,
            Operation::Send { to } => bot.send(id(to), &serial).await.map(drop),
            Operation::Call { to } => {
                assert_eq!(bot.call(ECHO, serial).on(id(to)).await?, serial);
                Ok(())
            }
            Operation::CallAll => bot.call_all(ECHO, serial).await.map(drop),
            Operation::Claim { task } => self.claim(bot, task).await.map(drop),

            Operation::Rename { member } => {
                propose(ProposedChange::rename(id(member), format!("name{serial}"))).await
            }
            Operation::SetRole {
                member,
                role,
                has_cutoff,
            } => {
                let has_cutoff = has_cutoff && role == MemberRole::Reader;
                let cutoff = has_cutoff.then_some(bot.now().await?.wall);
                propose(ProposedChange::set_role(id(member), role, cutoff)).await
            }
            Operation::Remove { member, has_cutoff } => {
                let cutoff = has_cutoff.then_some(bot.now().await?.wall);
                propose(ProposedChange::remove(id(member), cutoff)).await
            }
            Operation::Resign => bot.resign().await.map(drop),
            Operation::Leave => bot.leave().await.map(drop),
        }
    }

    /// Claims `task`, and completes it if `bot` wins. Returns the winner.
    pub(super) async fn claim(&self, bot: &Bot, task: u8) -> Result<BotId, Error> {
        match bot.claim("tasks", &task.to_string(), 5 * SECOND).await? {
            ClaimOutcome::Won(claim) => {
                self.record().winners.insert((task, bot.id()));
                bot.sleep(SECOND).await?;
                claim.done_for(10 * SECOND).await?;
                Ok(bot.id())
            }
            ClaimOutcome::DoneBy(winner) => {
                self.record().named_winners.insert((task, winner.id));
                Ok(winner.id)
            }
        }
    }

    async fn serve_calls(self, bot: Bot) -> Result<(), Error> {
        let id = bot.id();
        let echo = move |_, serial| {
            *self.record().calls.entry((id, serial)).or_default() += 1;
            async move { Ok(serial) }
        };

        bot.register(ECHO.allow_readers(), echo).await
    }

    async fn read_messages(self, bot: Bot) -> Result<(), Error> {
        let mut inbox = bot.inbox::<Serial>();
        while let Some(message) = inbox.next().await {
            let message = message?;
            self.record().messages.insert((bot.id(), message.body));
            bot.acknowledge(&message).detach();
        }
        Ok(())
    }

    async fn read_posts(self, bot: Bot) -> Result<(), Error> {
        let mut posts = bot.topic::<(Serial, String)>("news").subscribe();
        while let Some(post) = posts.next().await {
            if !post.as_ref().is_err_and(|it| it.kind == ErrorKind::PostGap) {
                self.record().posts.insert((bot.id(), post?.body.0));
            }
        }
        Ok(())
    }

    async fn watch_facts(self, bot: Bot) -> Result<(), Error> {
        loop {
            // A large value is unavailable while its copy is damaged and no other can be reached.
            match self.mirror_facts(&bot).await {
                Err(error) if error.kind == ErrorKind::Unavailable => {
                    bot.sleep(20 * SECOND).await?
                }
                result => return result,
            }
        }
    }

    async fn mirror_facts(&self, bot: &Bot) -> Result<(), Error> {
        let mut changes = bot.map::<String>("facts").watch("");
        let facts = read_facts(bot).await?;
        self.record().watched_facts.insert(bot.id(), facts);

        while let Some(change) = changes.next().await {
            let change = change?;
            let mut record = self.record();
            let facts = record.watched_facts.entry(bot.id()).or_default();
            match change.entry {
                Some(entry) => facts.insert(change.key, entry.value),
                None => facts.remove(&change.key),
            };
        }
        Ok(())
    }

    async fn watch_totals(self, bot: Bot) -> Result<(), Error> {
        let note = |key, total| self.record().watched_totals.insert((bot.id(), key), total);
        let karma = bot.counter("karma");
        let mut changes = karma.watch("");
        for key in ["digits", "cycle"] {
            note(key.into(), karma.get(key).await?);
        }

        while let Some(change) = changes.next().await {
            let change = change?;
            note(change.key, change.total);
        }
        Ok(())
    }

    async fn hold(self, bot: Bot) -> Result<(), Error> {
        let task = || async {
            let _held = self.holders.enter();
            std::future::pending::<Result<(), Error>>().await
        };

        // This fails while the bot is a reader or no member.
        while bot.hold("task", 30 * SECOND, task).await.is_err() {
            bot.sleep(20 * SECOND).await?;
        }
        Ok(())
    }
}

/// Lets the simulator see the instant at which `bot` becomes ready.
async fn await_readiness(bot: Bot) -> Result<(), Error> {
    // This fails while the bot is neither a member nor an applicant.
    while bot.ready().await.is_err() {
        bot.sleep(20 * SECOND).await?;
    }
    Ok(())
}

pub(super) async fn put_files(bot: &Bot, files: Files, serial: Serial) -> Result<(), Error> {
    let map = bot.map::<String>("files");
    for key in 0..files.count {
        let value = format!("{serial} {key} {}", "x".repeat(files.bytes_each));
        map.put(&key.to_string(), &value).await?;
    }
    Ok(())
}

pub(super) async fn read_facts(bot: &Bot) -> Result<BTreeMap<String, String>, Error> {
    let entries = bot.map("facts").scan("").collect_valid().await?;
    Ok(entries.into_iter().map(|it| (it.key, it.value)).collect())
}
