//! Logs, counts and rankings. They are views of the store.
//!
//! A *log* is the set of *records* whose keys have the prefix of one *scope*, followed by a
//! record's id. It is ordered by `since`, the version of a record's original write. A scan's cursor
//! is the position of the last record that it has returned.

use alloc::format;
use alloc::string::String;

use super::blobs::MissingBlobs;
use super::read::{check_prefix, describe, page_limit, take_page};
use super::{Reply, RequestContext, invalid_argument, write};
use crate::api::{self, Error, MergeKind, Response, record_key, record_prefix};
use crate::node::core::Core;
use crate::protocol::data::store::Records;
use crate::protocol::data::{Namespace, SignedEntry, Value, is_valid_key};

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

    fn position<'e>(&self, signed: &'e SignedEntry) -> LogPosition<'e> {
        (signed.since().0, self.id(signed))
    }

    fn records<'c>(&self, core: &'c mut Core) -> Records<'c> {
        let now = core.now();
        core.replica().records(now, self.namespace, &self.prefix)
    }

    fn describe(
        &self,
        core: &Core,
        signed: &SignedEntry,
        value: Value,
        missing: &mut MissingBlobs,
    ) -> api::LogRecord {
        let entry = describe(core, signed, value, missing);
        api::LogRecord {
            id: self.id(signed).into(),
            value: entry.value,
            author: entry.author,
            written_at: entry.written_at,
            expires_at: entry.expires_at,
        }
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
    let record = log.key(&params.id).and_then(|key| {
        let signed = (core.store()).get_entry(core.now().wall, log.namespace, None, &key)?;
        Some(log.describe(core, signed, signed.value()?, &mut missing))
    });
    Ok(Reply::Incomplete(Response::GetRecord(record), missing))
}

pub(super) fn random_record(core: &mut Core, params: &api::RandomRecord) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let count = log.records(core).len();
    let position = core.random().below(count as u64) as usize;

    let chosen = log.records(core).get(position).cloned();
    let mut missing = MissingBlobs::default();
    let record =
        chosen.and_then(|signed| Some(log.describe(core, &signed, signed.value()?, &mut missing)));
    Ok(Reply::Incomplete(Response::RandomRecord(record), missing))
}

pub(super) fn count_records(core: &mut Core, params: &api::CountRecords) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let records = log.records(core);
    Ok(Reply::Now(Response::CountRecords(records.len() as u64)))
}

/// The place of a record in its log: the version of its write, which a renewal keeps, and its id.
type LogPosition<'a> = (u64, &'a str);

fn parse_position(cursor: &str) -> Result<LogPosition<'_>, Error> {
    let parts = cursor.split_once('/');
    parts
        .and_then(|(since, id)| Some((since.parse().ok()?, id)))
        .ok_or_else(|| invalid_argument("the cursor is not from a scan of a log"))
}

/// Reads one page of a log, in the order in which its records were written.
pub(super) fn scan_records(core: &mut Core, params: &api::ScanRecords) -> Result<Reply, Error> {
    let log = LogView::new(&params.namespace, &params.scope)?;
    let cursor = params.cursor.as_deref().map(parse_position).transpose()?;
    let records = log.records(core);

    // The page starts beyond the cursor, whose record has been returned already.
    let mut unread = match cursor {
        None => 0..records.len(),
        Some(cursor) if params.newest_first => {
            0..records.partition_point(|signed| log.position(signed) < cursor)
        }
        Some(cursor) => {
            records.partition_point(|signed| log.position(signed) <= cursor)..records.len()
        }
    };
    let entries = core::iter::from_fn(|| {
        let position = if params.newest_first {
            unread.next_back()
        } else {
            unread.next()
        };
        let signed = records.get(position?)?;
        Some((signed.clone(), signed.value()?))
    });

    let (found, next) = take_page(
        entries,
        params.limit,
        |(_, value)| value.length(),
        |(signed, _)| format!("{}/{}", signed.since().0, log.id(signed)),
    )?;
    let mut missing = MissingBlobs::default();
    let items = found
        .into_iter()
        .map(|(signed, value)| log.describe(core, &signed, value, &mut missing))
        .collect();
    let response = Response::ScanRecords(api::Page { items, next });
    Ok(Reply::Incomplete(response, missing))
}

pub(super) fn count(core: &mut Core, params: &api::Count) -> Result<Reply, Error> {
    let namespace = Namespace::new(params.kind, &params.namespace)?;
    check_prefix(&params.prefix)?;
    // This hides the values that have expired since the last input.
    let now = core.now();
    core.replica().handle_timeout(now);
    let count = core.store().count(namespace, &params.prefix);
    Ok(Reply::Now(Response::Count(count as u64)))
}

pub(super) fn top_counters(core: &Core, params: &api::TopCounters) -> Result<Reply, Error> {
    let namespace = Namespace::new(MergeKind::Counter, &params.namespace)?;
    check_prefix(&params.prefix)?;
    let limit = page_limit(Some(params.limit))?;

    let ranking = (core.store()).top_counters(namespace, &params.prefix, limit, params.lowest);
    let entries = ranking.into_iter().map(|(key, total)| api::CounterEntry {
        key: key.into(),
        total,
    });
    Ok(Reply::Now(Response::TopCounters(entries.collect())))
}
