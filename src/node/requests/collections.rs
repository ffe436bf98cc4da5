//! Logs, counts and rankings. They are views of the store, and keep no state or index of their own.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;

use super::blobs::MissingBlobs;
use super::read::{check_prefix, page_limit, read_entry, take_page};
use super::{Reply, RequestContext, invalid_argument, write};
use crate::api::{self, Error, MergeKind, Response, record_key, record_prefix};
use crate::node::core::Core;
use crate::protocol::data::{Namespace, SignedEntry, is_valid_key};

/// Crockford's base 32, which omits the letters that are mistaken for digits.
const ID_ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// Ids are random. A sequence number would be used again after a restored backup, and the new record
/// would then replace the old one.
const ID_LEN: usize = 8;
/// Maximum length of a scope in bytes. It leaves room for an id in the key.
const MAX_SCOPE_LEN: usize = 500;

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

    /// Iterates over the records' entries. Keys with a further `/` belong to other scopes.
    fn entries<'c>(&self, core: &'c Core) -> impl Iterator<Item = &'c SignedEntry> {
        core.store()
            .effective_entries(core.now().wall, self.namespace, &self.prefix)
            .filter(|signed| {
                let id = self.id(signed);
                !id.is_empty() && !id.contains('/')
            })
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
            let (store, wall) = (core.store(), core.now().wall);
            if store.provenance(wall, self.namespace, None, &key).is_none() {
                return id;
            }
        }
    }
}

pub(super) fn append(cx: &mut RequestContext<'_>, params: api::Append) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let id = log.new_id(cx.core);
    let put = api::Put {
        key: format!("{}{id}", log.prefix),
        namespace: params.namespace,
        value: params.value,
        ttl_ms: params.ttl_ms,
        ..api::Put::default()
    };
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

fn parse_position(cursor: &str) -> Result<LogPosition<'_>, Error> {
    let parts = cursor.split_once('/');
    parts
        .and_then(|(since, id)| Some((since.parse().ok()?, id)))
        .ok_or_else(|| invalid_argument("the cursor is not from a scan of a log"))
}

pub(super) fn scan_records(core: &Core, params: &api::ScanRecords) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let after = params.cursor.as_deref().map(parse_position).transpose()?;
    let compare = |a: &LogPosition<'_>, b: &LogPosition<'_>| {
        if params.newest_first {
            b.cmp(a)
        } else {
            a.cmp(b)
        }
    };
    let remaining = log
        .entries(core)
        .map(|signed| ((signed.since().0, log.id(signed)), signed))
        .filter(|(position, _)| after.is_none_or(|after| compare(position, &after).is_gt()));
    // The additional record shows whether another page follows.
    let first = smallest(remaining, page_limit(params.limit)? + 1, |a, b| {
        compare(&a.0, &b.0)
    });
    let (found, next) = take_page(
        first.into_iter(),
        params.limit,
        |(_, signed)| signed.value().map_or(0, |value| value.length()),
        |((since, id), _)| format!("{since}/{id}"),
    )?;
    let mut missing = MissingBlobs::default();
    let items = found
        .iter()
        .filter_map(|((_, id), _)| log.read(core, id, &mut missing))
        .collect();
    let response = Response::ScanRecords(api::Page { items, next });
    Ok(Reply::Incomplete(response, missing))
}

pub(super) fn count(core: &Core, params: &api::Count) -> Result<Reply, Error> {
    let namespace = Namespace::new(params.kind, &params.namespace)?;
    let (store, prefix) = (core.store(), &params.prefix);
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
