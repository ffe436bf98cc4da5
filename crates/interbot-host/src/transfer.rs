//! Reads and writes whole namespaces, so that values keep their dates and logs their order.
//!
//! A [`Migration`](crate::Migration) and the program's `export` and `import` are built on this.

use std::collections::{HashMap, HashSet};

use interbot::UnixMillis;
use interbot::api::{
    self, BatchEntry, CounterEntry, Entry, Error, ErrorKind, Json, MergeKind, Method, Page,
    WriteMode,
};
pub use interbot::client::Requester;

use crate::control::Client;

/// Maximum number of entries in one request. Even with the largest values, the request stays below
/// the control socket's limit of 8 MiB.
const BATCH_LEN: usize = 100;

impl Requester for Client {
    fn request<M: Method>(&self, params: M) -> impl Future<Output = Result<M::Output, Error>> {
        Self::request(self, params)
    }
}

/// Reads all pages of a scan. `request` returns the request for a cursor.
///
/// # Errors
///
/// Returns the first error of a request.
pub async fn all_pages<T, M: Method<Output = Page<T>>>(
    bot: &impl Requester,
    request: impl Fn(Option<String>) -> M,
) -> Result<Vec<T>, Error> {
    let mut items = Vec::new();
    let mut cursor = None;
    loop {
        let page = bot.request(request(cursor)).await?;
        items.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            return Ok(items);
        }
    }
}

/// Reads all counters with a prefix, in the order of their keys.
///
/// # Errors
///
/// Fails like [`api::ScanCounters`].
pub async fn scan_counters(
    bot: &impl Requester,
    namespace: &str,
    prefix: &str,
) -> Result<Vec<CounterEntry>, Error> {
    let request = |cursor| {
        api::ScanCounters::new(namespace)
            .with_prefix(prefix)
            .with_cursor(cursor)
    };
    all_pages(bot, request).await
}

/// Reads all values with a prefix, in the order of their keys.
///
/// # Errors
///
/// Fails like [`api::Scan`].
pub async fn scan_entries(
    bot: &impl Requester,
    namespace: &str,
    kind: MergeKind,
    prefix: &str,
) -> Result<Vec<Entry>, Error> {
    let request = |cursor| {
        api::Scan::new(namespace)
            .with_kind(kind)
            .with_prefix(prefix)
            .with_cursor(cursor)
    };
    all_pages(bot, request).await
}

/// Reads all values with a prefix, oldest first. The records of each log are in its order.
///
/// # Errors
///
/// Fails like [`api::Scan`].
pub async fn export(
    bot: &impl Requester,
    namespace: &str,
    kind: MergeKind,
    prefix: &str,
) -> Result<Vec<Entry>, Error> {
    let mut entries = scan_entries(bot, namespace, kind, prefix).await?;

    // Dates do not order the records that a log got within one millisecond. Only a scan of the log
    // shows that order, so each scope in which two entries share a date is scanned once.
    let mut dates = HashSet::new();
    let mut logs = HashMap::<String, HashMap<String, usize>>::new();
    for entry in &entries {
        let (scope, _) = scope_and_id(&entry.key);
        let is_tied = kind == MergeKind::LastWriterWins && !dates.insert((scope, entry.written_at));
        if is_tied && !logs.contains_key(scope) {
            logs.insert(scope.into(), positions(bot, namespace, scope).await?);
        }
    }

    entries.sort_by_cached_key(|entry| {
        let (scope, id) = scope_and_id(&entry.key);
        let position = logs.get(scope).and_then(|log| log.get(id));
        (entry.written_at, position)
    });
    Ok(entries)
}

/// Like [`export`], but reads the values or counter totals that the bot had at the time `at`.
///
/// # Errors
///
/// Fails like [`api::ScanPast`].
pub async fn export_past(
    bot: &impl Requester,
    namespace: &str,
    kind: MergeKind,
    prefix: &str,
    at: UnixMillis,
) -> Result<Vec<Entry>, Error> {
    let request = |cursor| {
        api::ScanPast::new(namespace, at)
            .with_kind(kind)
            .with_prefix(prefix)
            .with_cursor(cursor)
    };
    let mut items = all_pages(bot, request).await?;
    items.sort_by_key(|past| (past.entry.written_at, past.sequence));
    Ok(items.into_iter().map(|past| past.entry).collect())
}

fn scope_and_id(key: &str) -> (&str, &str) {
    key.rsplit_once('/').unwrap_or(("", key))
}

/// Returns the position of each id in a log.
async fn positions(
    bot: &impl Requester,
    namespace: &str,
    scope: &str,
) -> Result<HashMap<String, usize>, Error> {
    let request = |cursor| {
        api::ScanRecords::new(namespace)
            .with_scope(scope)
            .with_cursor(cursor)
    };
    match all_pages(bot, request).await {
        // The namespace may be a map and not a log. What looks like the scope of a key can then be
        // too long to be one.
        Err(error) if error.kind == ErrorKind::InvalidArgument => Ok(HashMap::new()),
        records => Ok(records?.into_iter().map(|it| it.id).zip(0..).collect()),
    }
}

/// The order in which [`writable`] returns values. That of their dates can take a second scan.
pub(crate) enum Order {
    Key,
    Date,
}

/// Returns the values or totals that `bot` could write itself, and the number of the others, which
/// are the per-author values of other bots.
pub(crate) async fn writable(
    bot: &impl Requester,
    namespace: &str,
    kind: MergeKind,
    order: Order,
) -> Result<(Vec<BatchEntry>, u64), Error> {
    if kind == MergeKind::Counter {
        let counters = scan_counters(bot, namespace, "").await?;
        let totals = counters
            .into_iter()
            .map(|counter| BatchEntry::new(counter.key, Json::from_raw(counter.total.to_string())));
        return Ok((totals.collect(), 0));
    }

    let own = bot.request(api::GetStatus::new()).await?.bot.id;
    let entries = match order {
        Order::Key => scan_entries(bot, namespace, kind, "").await?,
        Order::Date => export(bot, namespace, kind, "").await?,
    };
    let (writable, others): (Vec<_>, Vec<_>) = entries
        .into_iter()
        .partition(|entry| kind != MergeKind::PerAuthor || entry.author.id == own);
    let values = writable.into_iter().map(|entry| {
        BatchEntry::new(entry.key, entry.value)
            .with_expires_at(entry.expires_at)
            .with_written_at(entry.written_at)
    });
    Ok((values.collect(), others.len() as u64))
}

/// Puts `entries` in the order in which [`import`] writes them.
fn sort(entries: &mut [BatchEntry]) {
    entries.sort_by_key(|entry| (entry.written_at.is_none(), entry.written_at));
}

/// Writes a batch of any size with distinct keys, and passes the report of each part to
/// `on_report`.
///
/// Entries are written in the order of their dates, then those without one, and otherwise as given.
/// Only a key that has neither a value nor a deletion keeps its date, and the others are new
/// writes. [`WriteMode::Overwrite`] skips a key that already has the same value and expiry.
///
/// # Errors
///
/// Fails like [`api::PutBatch`]. The parts that were reported have been written.
pub async fn import(
    bot: &impl Requester,
    mut batch: api::PutBatch,
    mut on_report: impl FnMut(api::BatchReport),
) -> Result<(), Error> {
    // Number the entries that share a date, so that the records of a log keep their order. The
    // numbers start at 1. An entry without a date needs none, because it is a new write.
    let mut entries = std::mem::take(&mut batch.entries);
    sort(&mut entries);
    for tied in entries.chunk_by_mut(|a, b| a.written_at == b.written_at) {
        for (entry, sequence) in tied.iter_mut().zip(1..) {
            entry.sequence = entry.written_at.map(|_| sequence);
        }
    }

    if batch.mode != WriteMode::Overwrite {
        return write(bot, &batch, &entries, on_report).await;
    }

    // Skip the keys that already have the same value and expiry. Normalising makes equal JSON
    // values equal as text.
    let (mut present, _) = writable(bot, &batch.namespace, batch.kind, Order::Key).await?;
    present.sort_by(|a, b| a.key.cmp(&b.key));
    let is_equal = |entry: &mut BatchEntry| {
        let Ok(index) = present.binary_search_by(|it| it.key.cmp(&entry.key)) else {
            return false;
        };
        let (old, new) = (&present[index].value, &entry.value);
        present[index].expires_at == entry.expires_at
            && (old == new || old.clone().normalised() == new.clone().normalised())
    };
    let mut report = api::BatchReport::default();
    report.skipped = entries.extract_if(.., is_equal).map(|it| it.key).collect();
    on_report(report);

    // The node refuses dates in a batch that overwrites. So the dated entries are first written in
    // a mode that only adds new keys, which keep their dates. `taken` collects the keys that it
    // skips, because they have a value or a deletion. They are not reported yet.
    let adding = batch.clone().with_mode(WriteMode::SkipExistingAndDeleted);
    // `sort` has put the dated entries first.
    let dated = entries.partition_point(|entry| entry.written_at.is_some());
    let mut taken = HashSet::new();
    write(bot, &adding, &entries[..dated], |mut report| {
        taken.extend(report.skipped.drain(..));
        on_report(report);
    })
    .await?;

    // The keys in `taken`, and the entries without a date, are then written as new values, without
    // dates.
    entries.retain_mut(|entry| {
        let was_dated = entry.written_at.take().is_some();
        !was_dated || taken.contains(&entry.key)
    });
    write(bot, &batch, &entries, on_report).await
}

/// Writes `entries` in parts, each with the other parameters of `batch`.
async fn write(
    bot: &impl Requester,
    batch: &api::PutBatch,
    entries: &[BatchEntry],
    mut on_report: impl FnMut(api::BatchReport),
) -> Result<(), Error> {
    for part in entries.chunks(BATCH_LEN) {
        let mut request = batch.clone();
        request.entries = part.to_vec();
        on_report(bot.request(request).await?);
    }
    Ok(())
}
