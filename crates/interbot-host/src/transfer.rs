//! Reads and writes whole namespaces, so that values keep their dates and logs their order.
//!
//! A [`Migration`](crate::Migration) and the program's `export` and `import` are built on this.

use std::collections::{HashMap, HashSet};

use interbot::UnixMillis;
use interbot::api::{
    self, BatchEntry, CounterEntry, Entry, Error, ErrorKind, MergeKind, Method, Page, WriteMode,
};
use interbot::client::Bot;

use crate::control::Client;

/// Maximum number of entries in one request. Even with the largest values, the request stays below
/// the control socket's limit of 8 MiB.
const BATCH_LEN: usize = 100;

/// A bot in this process, or one behind its control socket.
pub trait Requester {
    /// Sends a request, and waits for its result.
    fn request<M: Method>(&self, params: M) -> impl Future<Output = Result<M::Output, Error>>;
}

impl Requester for Bot {
    fn request<M: Method>(&self, params: M) -> impl Future<Output = Result<M::Output, Error>> {
        Self::request(self, params)
    }
}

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
    let (mut items, mut cursor) = (Vec::new(), None);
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
    let request = |cursor| api::ScanCounters {
        namespace: namespace.into(),
        prefix: prefix.into(),
        cursor,
        ..Default::default()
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
    let request = |cursor| api::Scan {
        namespace: namespace.into(),
        kind,
        prefix: prefix.into(),
        cursor,
        ..Default::default()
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
    let (mut dates, mut logs) = (
        HashSet::new(),
        HashMap::<String, HashMap<String, usize>>::new(),
    );
    for entry in &entries {
        let (scope, _) = scope_and_id(entry);
        // Only a scan of the log shows the order within a millisecond.
        let is_tied = kind == MergeKind::LastWriterWins && !dates.insert((scope, entry.written_at));
        if is_tied && !logs.contains_key(scope) {
            logs.insert(scope.into(), positions(bot, namespace, scope).await?);
        }
    }
    entries.sort_by_cached_key(|entry| {
        let (scope, id) = scope_and_id(entry);
        (
            entry.written_at,
            logs.get(scope).and_then(|log| log.get(id)),
        )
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
    let request = |cursor| api::ScanPast {
        namespace: namespace.into(),
        kind,
        at,
        prefix: prefix.into(),
        cursor,
    };
    let mut items = all_pages(bot, request).await?;
    items.sort_by_key(|past| (past.entry.written_at, past.sequence));
    Ok(items.into_iter().map(|past| past.entry).collect())
}

fn scope_and_id(entry: &Entry) -> (&str, &str) {
    entry.key.rsplit_once('/').unwrap_or(("", &entry.key))
}

/// Returns the position of each id in a log.
async fn positions(
    bot: &impl Requester,
    namespace: &str,
    scope: &str,
) -> Result<HashMap<String, usize>, Error> {
    let request = |cursor| api::ScanRecords {
        namespace: namespace.into(),
        scope: scope.into(),
        cursor,
        ..Default::default()
    };
    match all_pages(bot, request).await {
        // The start of a map's key can be too long for a scope.
        Err(error) if error.kind == ErrorKind::InvalidArgument => Ok(HashMap::new()),
        records => Ok(records?.into_iter().map(|it| it.id).zip(0..).collect()),
    }
}

/// Writes a batch of any size, and passes the report of each part to `on_report`.
///
/// Entries with the same date keep their order. [`WriteMode::Overwrite`] makes new writes, in the
/// order of the dates.
///
/// # Errors
///
/// Fails like [`api::PutBatch`]. The parts that were reported have been written.
pub async fn import(
    bot: &impl Requester,
    mut batch: api::PutBatch,
    mut on_report: impl FnMut(api::BatchReport),
) -> Result<(), Error> {
    let mut entries: Vec<BatchEntry> = std::mem::take(&mut batch.entries);
    entries.sort_by_key(|entry| entry.written_at);
    for tied in entries.chunk_by_mut(|a, b| a.written_at == b.written_at) {
        for (entry, sequence) in tied.iter_mut().zip(1..) {
            match batch.mode {
                WriteMode::Overwrite => entry.written_at = None,
                _ => entry.sequence = Some(sequence),
            }
        }
    }
    for part in entries.chunks(BATCH_LEN) {
        let request = api::PutBatch {
            entries: part.to_vec(),
            ..batch.clone()
        };
        on_report(bot.request(request).await?);
    }
    Ok(())
}
