//! Carries counters over exactly once, however many bots make the same move.
//!
//! Each bot that moves writes a [`Record`] of the total that it saw in the old community, and of
//! how much it has added in the new one. The author of the highest-ranking record of a counter
//! keeps the sum of all additions equal to its total. Bots that move concurrently each add the
//! whole total at first, and one of them takes its addition back when it sees the other records.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{FutureExt, join_all};
use interbot::api::{CounterEntry, Entry, Error};
use interbot::client::{Bot, PerAuthor};
use serde::{Deserialize, Serialize};

/// The per-author namespace of the records, which are keyed by the old community and the counter.
pub(super) const JOURNAL: &str = "migrated-counters";
/// The number of counters that are written concurrently, so that they share a flush of the disk.
pub(super) const BATCH_LEN: usize = 100;
/// Changes of the journal are collected for this long before it is read again.
const RELOAD_DELAY: Duration = Duration::from_secs(1);

/// What one bot has carried over of one counter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    namespace: String,
    key: String,
    /// The counter's total in the old community when the bot moved.
    total: i64,
    /// The sum of what the bot has added to the counter in the new community.
    added: i64,
    /// Greater than the rank of each record that the bot knew when it moved. Ties go to the greater
    /// bot id.
    rank: u64,
}

fn journal(bot: &Bot) -> PerAuthor<Record> {
    bot.per_author(JOURNAL)
}

/// Adds the part of `counter`, from the old `community`, that no bot has carried over yet.
pub(super) async fn carry_over(
    bot: &Bot,
    community: &str,
    namespace: &str,
    counter: &CounterEntry,
) -> Result<(), Error> {
    let name = format!("{community}/{namespace}/{}", counter.key);
    let id = &blake3::hash(name.as_bytes()).to_hex()[..32];
    let known = journal(bot).get_all(id).collect_valid().await?;
    let ranks = known.iter().map(|entry| entry.value.rank);
    let record = Record {
        namespace: namespace.into(),
        key: counter.key.clone(),
        total: counter.total,
        added: own_record(bot, &known).map_or(0, |own| own.added),
        rank: ranks.max().map_or(0, |rank| rank.saturating_add(1)),
    };
    settle(bot, id, record, &known).await
}

fn own_record<'a>(bot: &Bot, records: &'a [Entry<Record>]) -> Option<&'a Record> {
    let own = records.iter().find(|entry| entry.author.id == bot.id());
    own.map(|entry| &entry.value)
}

/// Adds the difference between the total in `record` and the additions in the `known` records of
/// the counter, and stores `record` as this bot's.
async fn settle(
    bot: &Bot,
    id: &str,
    mut record: Record,
    known: &[Entry<Record>],
) -> Result<(), Error> {
    let additions = known.iter().map(|entry| entry.value.added);
    let missing = additions.fold(record.total, i64::saturating_sub);
    if missing == 0 {
        return Ok(());
    }
    record.added = record.added.saturating_add(missing);
    // The two requests are sent together, so that they are written in one batch.
    let added = bot.counter(&record.namespace).add(&record.key, missing);
    let recorded = journal(bot).put(id, &record).await;
    // If only one has succeeded, undo it. If that fails too, the first error is the one to report.
    match (added.await, recorded, own_record(bot, known)) {
        (Ok(_), Ok(()), _) => Ok(()),
        (Ok(_), Err(error), _) => {
            let counters = bot.counter(&record.namespace);
            let _ = counters.add(&record.key, missing.saturating_neg()).await;
            Err(error)
        }
        (Err(error), _, Some(previous)) => {
            let _ = journal(bot).put(id, previous).await;
            Err(error)
        }
        (Err(error), _, None) => {
            let _ = journal(bot).delete(id).await;
            Err(error)
        }
    }
}

/// Corrects the counters that `bot` and other bots have carried over concurrently. Runs until the
/// bot stops, or returns at once if it has carried over none.
pub(crate) async fn reconcile(bot: Bot) -> Result<(), Error> {
    let records = journal(&bot).scan("").collect_valid().await?;
    if own_record(&bot, &records).is_none() {
        return Ok(());
    }
    drop(records);
    // A bot that was restored from a backup must first receive its own later corrections.
    bot.ready().await?;
    let mut changes = journal(&bot).watch("");
    loop {
        let mut counters = BTreeMap::<String, Vec<_>>::new();
        for entry in journal(&bot).scan("").collect_valid().await? {
            counters.entry(entry.key.clone()).or_default().push(entry);
        }
        let mut corrections = Vec::new();
        for (id, known) in &counters {
            if let Some(top) = known.iter().max_by_key(|it| (it.value.rank, it.author.id))
                && top.author.id == bot.id()
            {
                corrections.push(settle(&bot, id, top.value.clone(), known));
            }
        }
        while !corrections.is_empty() {
            // A correction that fails is tried again after the next change or restart.
            join_all(corrections.split_off(corrections.len().saturating_sub(BATCH_LEN))).await;
        }
        if changes.next().await.is_none() {
            return Ok(());
        }
        bot.sleep(RELOAD_DELAY).await?;
        while let Some(Some(_)) = changes.next().now_or_never() {}
    }
}
