//! Reads of the shared data.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::blobs::MissingBlobs;
use super::{Reply, invalid_argument};
use crate::api::text::format_time;
use crate::api::{self, Error, MergeKind, RequestId, Response};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::protocol::data::store::{PastKey, PastQuery, ResolvedValue, ScanCursor, WriteError};
use crate::protocol::data::{MAX_KEY_LEN, Namespace, SignedEntry, Value, is_valid_key};

/// Maximum number of items in a page.
const MAX_PAGE_ITEMS: u32 = 1_000;
/// Total size of the values, in bytes, at which a page ends.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// Separates the key from the author in the cursor of a per-author scan. No key contains it.
const CURSOR_SEPARATOR: char = '\t';

/// Returns the namespace of values with this name and kind.
pub(super) fn value_namespace(kind: MergeKind, name: &str) -> Result<Namespace, Error> {
    if kind == MergeKind::Counter {
        return Err(WriteError::WrongMergeKind.into());
    }
    Ok(Namespace::new(kind, name)?)
}

/// Returns the namespace whose values are endorsed, after checking the `threshold`.
pub(super) fn endorsed_namespace(name: &str, threshold: u32) -> Result<Namespace, Error> {
    if threshold == 0 {
        return Err(invalid_argument("the threshold must be at least 1"));
    }
    Ok(Namespace::new(MergeKind::PerAuthor, name)?)
}

pub(super) fn check_key(key: &str) -> Result<(), Error> {
    if is_valid_key(key) {
        Ok(())
    } else {
        Err(WriteError::InvalidKey.into())
    }
}

pub(super) fn check_prefix(prefix: &str) -> Result<(), Error> {
    if prefix.is_empty() || is_valid_key(prefix) {
        return Ok(());
    }
    Err(invalid_argument(format!(
        "invalid prefix: expected at most {MAX_KEY_LEN} bytes without control characters"
    )))
}

/// Returns the maximum number of items in a page that was requested with `limit`.
pub(super) fn page_limit(limit: Option<u32>) -> Result<usize, Error> {
    match limit.unwrap_or(MAX_PAGE_ITEMS) {
        limit @ 1..=MAX_PAGE_ITEMS => Ok(limit as usize),
        _ => Err(invalid_argument(format!(
            "the limit must be 1 to {MAX_PAGE_ITEMS}"
        ))),
    }
}

/// Takes the items of one page. Returns them, and the cursor of the last one if more follow.
pub(super) fn take_page<T>(
    items: impl Iterator<Item = T>,
    limit: Option<u32>,
    size: impl Fn(&T) -> usize,
    cursor: impl Fn(&T) -> String,
) -> Result<(Vec<T>, Option<String>), Error> {
    Ok(split_page(items, page_limit(limit)?, size, cursor))
}

fn split_page<T>(
    items: impl Iterator<Item = T>,
    limit: usize,
    size: impl Fn(&T) -> usize,
    cursor: impl Fn(&T) -> String,
) -> (Vec<T>, Option<String>) {
    let mut page = Vec::new();
    let mut bytes = 0;
    for item in items {
        if page.len() >= limit || bytes >= MAX_PAGE_BYTES {
            let next = page.last().map(cursor);
            return (page, next);
        }
        bytes += size(&item);
        page.push(item);
    }
    (page, None)
}

fn parse_cursor(kind: MergeKind, cursor: &str) -> Result<ScanCursor, Error> {
    if kind != MergeKind::PerAuthor {
        return Ok(ScanCursor::new(cursor, None));
    }
    let parts = cursor.split_once(CURSOR_SEPARATOR);
    parts
        .and_then(|(key, author)| Some(ScanCursor::new(key, Some(author.parse().ok()?))))
        .ok_or_else(|| invalid_argument("the cursor is not from a scan of this namespace"))
}

/// Returns whose value a request refers to: `author` or this bot in a per-author namespace, and
/// `None` in any other.
pub(super) fn value_author(
    core: &Core,
    namespace: Namespace,
    author: Option<BotId>,
) -> Option<BotId> {
    (namespace.kind() == MergeKind::PerAuthor).then(|| author.unwrap_or(core.id()))
}

/// Describes the endorsed value `resolved` of a key.
pub(super) fn endorsed_entry(
    core: &Core,
    namespace: Namespace,
    key: &str,
    resolved: ResolvedValue,
    missing: &mut MissingBlobs,
) -> api::EndorsedEntry {
    let endorsers = core
        .store()
        .endorsements(core.now().wall, namespace, key)
        .filter(|signed| signed.value().as_ref() == Some(&resolved.value))
        .map(|signed| core.members().named(signed.author()))
        .collect();
    api::EndorsedEntry {
        key: key.into(),
        value: missing.add(resolved.value),
        endorsers,
    }
}

pub(super) fn get(core: &Core, params: &api::Get) -> Result<Reply, Error> {
    let namespace = value_namespace(params.kind, &params.namespace)?;
    check_key(&params.key)?;
    let author = value_author(core, namespace, params.author);
    let mut missing = MissingBlobs::default();
    let signed = (core.store()).get_entry(core.now().wall, namespace, author.as_ref(), &params.key);
    let entry =
        signed.and_then(|signed| Some(describe(core, signed, signed.value()?, &mut missing)));
    Ok(Reply::Incomplete(Response::Get(entry), missing))
}

pub(super) fn scan(core: &Core, params: &api::Scan) -> Result<Reply, Error> {
    let namespace = value_namespace(params.kind, &params.namespace)?;
    check_prefix(&params.prefix)?;
    let after = match &params.cursor {
        Some(cursor) => Some(parse_cursor(params.kind, cursor)?),
        None => None,
    };

    // Select the keys of the page by the sizes of their values.
    let wall = core.now().wall;
    let entries = (core.store()).effective_entries(wall, namespace, &params.prefix, after.as_ref());
    let (found, next) = take_page(
        entries.filter_map(|signed| Some((signed, signed.value()?))),
        params.limit,
        |(_, value)| value.length(),
        |(signed, _)| match params.kind {
            MergeKind::PerAuthor => {
                format!("{}{CURSOR_SEPARATOR}{}", signed.key(), signed.author())
            }
            _ => signed.key().into(),
        },
    )?;

    // Values that are blobs are only noted here, and loaded before the response is sent.
    let mut missing = MissingBlobs::default();
    let items = found
        .into_iter()
        .map(|(signed, value)| describe(core, signed, value, &mut missing))
        .collect();
    Ok(Reply::Incomplete(
        Response::Scan(api::Page { items, next }),
        missing,
    ))
}

pub(super) fn history(
    core: &mut Core,
    id: RequestId,
    params: &api::History,
) -> Result<Reply, Error> {
    let namespace = value_namespace(params.kind, &params.namespace)?;
    check_key(&params.key)?;
    let now = core.now();
    core.replica()
        .read_history(now, id.0, namespace, params.author, &params.key);
    Ok(Reply::Later)
}

/// Returns the response to [`history`], once the store has read these entries.
pub(super) fn revisions(core: &Core, mut history: Vec<SignedEntry>) -> (Response, MissingBlobs) {
    let mut missing = MissingBlobs::default();
    // A renewal repeats an earlier write with the same `since` (E-8), and is not a revision.
    history.dedup_by_key(|signed| (signed.author(), signed.since()));
    let revisions = history.iter().map(|signed| {
        let author = core.members().named(signed.author());
        let written_at = signed.since().time();
        let entry = signed
            .value()
            .map(|value| describe(core, signed, value, &mut missing));
        api::Revision {
            author,
            written_at,
            entry,
        }
    });
    (Response::History(revisions.collect()), missing)
}

/// Describes the write `signed`, with this `value`.
pub(super) fn describe(
    core: &Core,
    signed: &SignedEntry,
    value: Value,
    missing: &mut MissingBlobs,
) -> api::Entry {
    api::Entry {
        key: signed.key().into(),
        value: missing.add(value),
        author: core.members().named(signed.author()),
        written_at: signed.since().time(),
        expires_at: signed.expiry(),
    }
}

pub(super) fn scan_past(
    core: &mut Core,
    id: RequestId,
    params: api::ScanPast,
) -> Result<Reply, Error> {
    let namespace = Namespace::new(params.kind, &params.namespace)?;
    check_prefix(&params.prefix)?;

    let now = core.now();
    let start = core.store().history_start(now.wall);
    if params.at < start {
        return Err(invalid_argument(format!(
            "the history reaches back only to {}",
            format_time(start)
        )));
    }

    let query = PastQuery {
        namespace,
        prefix: params.prefix,
        at: params.at,
        after: params.cursor,
        limit: MAX_PAGE_ITEMS as usize,
    };
    core.replica().read_past(now, id.0, query);
    Ok(Reply::Later)
}

/// Returns the response to [`scan_past`], once the store has read these keys.
pub(super) fn past_page(core: &Core, keys: Vec<PastKey>) -> (Response, MissingBlobs) {
    let size = |past: &PastKey| {
        let values = past.entries.iter().filter_map(SignedEntry::value);
        values.map(|value| value.length()).sum()
    };
    let limit = MAX_PAGE_ITEMS as usize;
    let (keys, next) = split_page(keys.into_iter(), limit, size, |past| past.key.clone());

    let mut items = Vec::new();
    let mut missing = MissingBlobs::default();
    for past in keys {
        // For a counter, report its total in place of the stored value.
        let total = (past.total).map(|total| Value::Inline(format!("{total}").into()));
        items.extend(past.entries.iter().filter_map(|signed| {
            let value = total.clone().or_else(|| signed.value())?;
            Some(api::PastEntry {
                entry: describe(core, signed, value, &mut missing),
                sequence: signed.since().counter().into(),
            })
        }));
    }
    (Response::ScanPast(api::Page { items, next }), missing)
}

pub(super) fn get_counter(core: &Core, params: &api::GetCounter) -> Result<Reply, Error> {
    let namespace = Namespace::new(MergeKind::Counter, &params.namespace)?;
    check_key(&params.key)?;
    let total = core.store().counter(namespace, &params.key);
    Ok(Reply::Now(Response::GetCounter(total)))
}

pub(super) fn scan_counters(core: &Core, params: &api::ScanCounters) -> Result<Reply, Error> {
    let namespace = Namespace::new(MergeKind::Counter, &params.namespace)?;
    check_prefix(&params.prefix)?;
    let counters = core
        .store()
        .scan_counters(namespace, &params.prefix, params.cursor.as_deref())
        .map(|(key, total)| api::CounterEntry {
            key: key.into(),
            total,
        });
    let (items, next) = take_page(counters, params.limit, |_| 0, |item| item.key.clone())?;
    Ok(Reply::Now(Response::ScanCounters(api::Page {
        items,
        next,
    })))
}

pub(super) fn get_endorsed(core: &Core, params: &api::GetEndorsed) -> Result<Reply, Error> {
    let namespace = endorsed_namespace(&params.namespace, params.threshold)?;
    check_key(&params.key)?;
    let wall = core.now().wall;
    let mut missing = MissingBlobs::default();
    let entry = core
        .store()
        .endorsed(wall, namespace, &params.key, params.threshold)
        .map(|value| endorsed_entry(core, namespace, &params.key, value, &mut missing));
    Ok(Reply::Incomplete(Response::GetEndorsed(entry), missing))
}

pub(super) fn scan_endorsed(core: &Core, params: &api::ScanEndorsed) -> Result<Reply, Error> {
    let namespace = endorsed_namespace(&params.namespace, params.threshold)?;
    check_prefix(&params.prefix)?;

    let wall = core.now().wall;
    let mut missing = MissingBlobs::default();
    let after = params.cursor.as_deref();
    let (found, next) = take_page(
        core.store()
            .scan_endorsed(wall, namespace, &params.prefix, after, params.threshold),
        params.limit,
        |(_, resolved)| resolved.value.length(),
        |(key, _)| String::from(*key),
    )?;

    let items = found
        .into_iter()
        .map(|(key, value)| endorsed_entry(core, namespace, key, value, &mut missing))
        .collect();
    let response = Response::ScanEndorsed(api::Page { items, next });
    Ok(Reply::Incomplete(response, missing))
}

pub(super) fn list_namespaces(core: &Core) -> Result<Reply, Error> {
    let mut namespaces: Vec<Namespace> = core.store().namespaces().collect();
    namespaces.sort_unstable();
    let infos = namespaces.iter().map(|namespace| api::NamespaceInfo {
        namespace: namespace.name().into(),
        kind: namespace.kind(),
    });
    Ok(Reply::Now(Response::ListNamespaces(infos.collect())))
}
