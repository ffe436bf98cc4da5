//! Logs, counts and rankings. They are views of the store, and keep no index of their own.
//!
//! A *log* is the set of *records* whose keys have the prefix of one *scope*, followed by a
//! record's id. It is ordered by `since`, the version of a record's original write. A scan's cursor
//! is the position of the last record that it has returned.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;

use super::blobs::MissingBlobs;
use super::read::{check_prefix, page_limit, read_entry, take_page};
use super::{Reply, RequestContext, invalid_argument, write};
use crate::api::{self, Error, MergeKind, Response, record_key, record_prefix};
use crate::node::core::Core;
use crate::protocol::data::store::ValueChange;
use crate::protocol::data::{Namespace, SignedEntry, is_valid_key};

/// Crockford's base 32, which omits the letters that are mistaken for digits.
const ID_ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// Ids are random. A sequence number would be used again after a restored backup, and the new record
/// would then replace the old one.
const ID_LEN: usize = 8;
/// Maximum length of a scope in bytes. It leaves room for an id in the key.
const MAX_SCOPE_LEN: usize = 500;
/// Maximum number of logs whose order is kept for the scans in progress.
const MAX_SORTED_LOGS: usize = 4;
/// Maximum number of changes to a sorted log between two pages. After more, its scan has probably
/// been abandoned, so the order is discarded. A further page sorts the log again.
const MAX_CHANGES_PER_PAGE: usize = 100;

/// The records of one scope in a last-writer-wins namespace.
struct LogView<'a> {
    namespace: Namespace,
    scope: &'a str,
    prefix: String,
}

impl<'a> LogView<'a> {
    fn new(name: &str, scope: &'a str) -> Result<Self, Error> {
        if scope.len() > MAX_SCOPE_LEN || check_prefix(scope).is_err() {
            return Err(invalid_argument(format!(
                "invalid scope: expected at most {MAX_SCOPE_LEN} bytes without control characters"
            )));
        }
        Ok(Self {
            namespace: Namespace::new(MergeKind::LastWriterWins, name)?,
            scope,
            prefix: record_prefix(scope),
        })
    }

    fn key(&self, id: &str) -> Option<String> {
        record_key(self.scope, id).filter(|key| is_valid_key(key))
    }

    fn id<'e>(&self, signed: &'e SignedEntry) -> &'e str {
        &signed.key()[self.prefix.len()..]
    }

    /// Iterates over the records' entries.
    fn entries<'c>(&self, core: &'c Core) -> impl Iterator<Item = &'c SignedEntry> {
        core.store()
            .effective_entries(core.now().wall, self.namespace, &self.prefix)
            .filter(|signed| is_record_id(self.id(signed)))
    }

    fn positions<'c>(&self, core: &'c Core) -> impl Iterator<Item = LogPosition<'c>> {
        self.entries(core)
            .map(|signed| (signed.since().0, self.id(signed)))
    }

    /// Returns the version by which the record `id` is ordered in the log, or `None` if there is no
    /// such record.
    fn since(&self, core: &Core, id: &str) -> Option<u64> {
        let key = self.key(id)?;
        let mut entries = (core.store()).effective_entries(core.now().wall, self.namespace, &key);
        let signed = entries.next().filter(|signed| signed.key() == key)?;
        Some(signed.since().0)
    }

    /// Reads one page of the records at `positions`, and skips those that are no longer there.
    fn read_page<'p>(
        &self,
        core: &Core,
        positions: impl Iterator<Item = LogPosition<'p>>,
        limit: Option<u32>,
        missing: &mut MissingBlobs,
    ) -> Result<api::Page<api::LogRecord>, Error> {
        let store = core.store();
        let wall = core.now().wall;
        let current = positions.filter(|(since, id)| self.since(core, id) == Some(*since));
        let sizes = current.filter_map(|(since, id)| {
            let found = store.get(wall, self.namespace, None, &self.key(id)?)?;
            Some(((since, id), found.value.length()))
        });

        let (found, next) = take_page(
            sizes,
            limit,
            |(_, size)| *size,
            |((since, id), _)| format!("{since}/{id}"),
        )?;
        let items = found
            .iter()
            .filter_map(|((_, id), _)| self.read(core, id, missing))
            .collect();
        Ok(api::Page { items, next })
    }

    fn read(&self, core: &Core, id: &str, missing: &mut MissingBlobs) -> Option<api::LogRecord> {
        let entry = read_entry(core, self.namespace, None, &self.key(id)?, missing)?;
        Some(api::LogRecord {
            id: id.into(),
            value: entry.value,
            author: entry.author,
            written_at: entry.written_at,
            expires_at: entry.expires_at,
        })
    }

    /// Draws an id that belongs to no record which this bot knows, not even a removed one.
    fn new_id(&self, core: &mut Core) -> String {
        loop {
            let mut bytes = [0; ID_LEN];
            core.random().fill(&mut bytes);
            let digit = |byte: &u8| char::from(ID_ALPHABET[usize::from(byte % 32)]);
            let id: String = bytes.iter().map(digit).collect();
            let key = format!("{}{id}", self.prefix);
            let store = core.store();
            let wall = core.now().wall;
            if store.provenance(wall, self.namespace, None, &key).is_none() {
                return id;
            }
        }
    }
}

/// Returns `true` if `rest`, which follows a scope's prefix in a key, names a record of that scope.
/// Keys with a further `/` belong to other scopes.
fn is_record_id(rest: &str) -> bool {
    !rest.is_empty() && !rest.contains('/')
}

pub(super) fn append(cx: &mut RequestContext<'_>, params: api::Append) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let id = log.new_id(cx.core);
    let key = format!("{}{id}", log.prefix);
    let put = api::Put::new(params.namespace, key, params.value).with_ttl_ms(params.ttl_ms);
    write::put(cx, put)?;
    Ok(Reply::Durable(Response::Append(id)))
}

pub(super) fn remove_record(
    cx: &mut RequestContext<'_>,
    params: api::RemoveRecord,
) -> Result<Reply, Error> {
    let Some(key) = LogView::new(&params.namespace, &params.scope)?.key(&params.id) else {
        return Ok(Reply::Now(Response::RemoveRecord(false)));
    };
    let delete = api::Delete {
        namespace: params.namespace,
        kind: MergeKind::LastWriterWins,
        key,
    };
    let reply = write::delete(cx, &delete)?;
    let has_removed = matches!(reply, Reply::Durable(Response::Delete(true)));
    Ok(Reply::Durable(Response::RemoveRecord(has_removed)))
}

pub(super) fn get_record(core: &Core, params: &api::GetRecord) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let mut missing = MissingBlobs::default();
    let record = log.read(core, &params.id, &mut missing);
    Ok(Reply::Incomplete(Response::GetRecord(record), missing))
}

pub(super) fn random_record(core: &mut Core, params: &api::RandomRecord) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let count = log.entries(core).count() as u64;
    let index = core.random().below(count) as usize;
    let mut missing = MissingBlobs::default();
    let chosen = log.entries(core).nth(index);
    let record = chosen.and_then(|signed| log.read(core, log.id(signed), &mut missing));
    Ok(Reply::Incomplete(Response::RandomRecord(record), missing))
}

pub(super) fn count_records(core: &Core, params: &api::CountRecords) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let count = log.entries(core).count() as u64;
    Ok(Reply::Now(Response::CountRecords(count)))
}

/// The place of a record in its log: the version of its write, which a renewal keeps, and its id.
type LogPosition<'a> = (u64, &'a str);

fn borrow_position((since, id): &(u64, String)) -> LogPosition<'_> {
    (*since, id)
}

fn parse_position(cursor: &str) -> Result<LogPosition<'_>, Error> {
    let parts = cursor.split_once('/');
    parts
        .and_then(|(since, id)| Some((since.parse().ok()?, id)))
        .ok_or_else(|| invalid_argument("the cursor is not from a scan of a log"))
}

/// The positions of all records of a log, oldest first.
///
/// A position stays in the list when its record is removed or moves, so readers have to check it.
struct SortedLog {
    namespace: Namespace,
    prefix: String,
    positions: Vec<(u64, String)>,
    /// The ids of the records that were added or have moved since the last page.
    changed: Vec<String>,
}

impl SortedLog {
    fn new(core: &Core, log: &LogView<'_>) -> Self {
        let positions = log.positions(core).map(|(since, id)| (since, id.into()));
        let mut positions: Vec<_> = positions.collect();
        positions.sort_unstable();
        Self {
            namespace: log.namespace,
            prefix: log.prefix.clone(),
            positions,
            changed: Vec::new(),
        }
    }

    fn insert_changed(&mut self, core: &Core, log: &LogView<'_>) {
        for id in self.changed.drain(..) {
            let Some(position) = log.since(core, &id).map(|since| (since, id)) else {
                continue;
            };
            if let Err(index) = self.positions.binary_search(&position) {
                self.positions.insert(index, position);
            }
        }
    }
}

/// The order of the logs whose scans have more pages to read, most recently used first.
///
/// The store sorts records by their ids, so without it each page would examine the whole log.
#[derive(Default)]
pub(super) struct LogScans(VecDeque<SortedLog>);

impl LogScans {
    /// Reads one page of a log, in the order in which its records were written.
    pub(super) fn scan(&mut self, core: &Core, params: &api::ScanRecords) -> Result<Reply, Error> {
        let log = LogView::new(&params.namespace, &params.scope)?;
        let limit = page_limit(params.limit)?;
        let mut missing = MissingBlobs::default();
        let mut read_page = |positions: &mut dyn Iterator<Item = LogPosition<'_>>| {
            log.read_page(core, positions, params.limit, &mut missing)
        };

        let page = match params.cursor.as_deref().map(parse_position).transpose()? {
            // Most scans never ask for a second page. For the first one, selecting its records is
            // cheaper than sorting the whole log.
            None => {
                // The additional record shows whether another page follows.
                let first = smallest(log.positions(core), limit + 1, |a, b| {
                    if params.newest_first {
                        b.cmp(a)
                    } else {
                        a.cmp(b)
                    }
                });
                read_page(&mut first.into_iter())?
            }
            // For a later page, sort the log once, and find the cursor by binary search. A kept
            // order first has to catch up with the writes since the previous page. The page starts
            // beyond the cursor, whose record has been returned already.
            Some(cursor) => {
                let mut sorted = self
                    .take(&log)
                    .unwrap_or_else(|| SortedLog::new(core, &log));
                sorted.insert_changed(core, &log);

                let all = &sorted.positions;
                let page = if params.newest_first {
                    let end = all.partition_point(|other| borrow_position(other) < cursor);
                    read_page(&mut all[..end].iter().rev().map(borrow_position))?
                } else {
                    let start = all.partition_point(|other| borrow_position(other) <= cursor);
                    read_page(&mut all[start..].iter().map(borrow_position))?
                };

                // Keep the order only if the scan has another page to read.
                if page.next.is_some() {
                    self.0.push_front(sorted);
                    self.0.truncate(MAX_SORTED_LOGS);
                }
                page
            }
        };
        Ok(Reply::Incomplete(Response::ScanRecords(page), missing))
    }

    fn take(&mut self, log: &LogView<'_>) -> Option<SortedLog> {
        let is_match =
            |sorted: &SortedLog| sorted.namespace == log.namespace && sorted.prefix == log.prefix;
        self.0.remove(self.0.iter().position(is_match)?)
    }

    /// Notes a record that was added to a sorted log or has moved in it.
    pub(super) fn handle_change(&mut self, change: &ValueChange) {
        self.0.retain_mut(|sorted| {
            if sorted.namespace == change.namespace
                && let Some(id) = change.key.strip_prefix(&sorted.prefix[..])
                && is_record_id(id)
                && change.value.is_some()
            {
                sorted.changed.push(id.into());
            }
            sorted.changed.len() <= MAX_CHANGES_PER_PAGE
        });
    }
}

pub(super) fn count(core: &Core, params: &api::Count) -> Result<Reply, Error> {
    let namespace = Namespace::new(params.kind, &params.namespace)?;
    let store = core.store();
    let prefix = &params.prefix;
    check_prefix(prefix)?;
    let count = match params.kind {
        MergeKind::Counter => store.scan_counters(namespace, prefix, None).count(),
        _ => store
            .effective_entries(core.now().wall, namespace, prefix)
            .count(),
    };
    Ok(Reply::Now(Response::Count(count as u64)))
}

pub(super) fn top_counters(core: &Core, params: &api::TopCounters) -> Result<Reply, Error> {
    let namespace = Namespace::new(MergeKind::Counter, &params.namespace)?;
    check_prefix(&params.prefix)?;
    let counters = core.store().scan_counters(namespace, &params.prefix, None);
    let top = smallest(counters, page_limit(Some(params.limit))?, |a, b| {
        let by_total = if params.lowest {
            a.1.cmp(&b.1)
        } else {
            b.1.cmp(&a.1)
        };
        by_total.then(a.0.cmp(b.0))
    });
    let entries = top.into_iter().map(|(key, total)| api::CounterEntry {
        key: key.into(),
        total,
    });
    Ok(Reply::Now(Response::TopCounters(entries.collect())))
}

/// Returns the `count` smallest of `items` in order, without sorting the others.
fn smallest<T>(
    items: impl Iterator<Item = T>,
    count: usize,
    compare: impl Fn(&T, &T) -> Ordering,
) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    if items.len() > count {
        items.select_nth_unstable_by(count, &compare);
        items.truncate(count);
    }
    items.sort_unstable_by(compare);
    items
}
