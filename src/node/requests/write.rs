//! Writes of the shared data.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use super::read::{check_key, value_author, value_namespace};
use super::{Reply, RequestContext, invalid_argument, quota};
use crate::api::{self, Error, ErrorKind, Json, MergeKind, RequestId, Response, WriteMode};
use crate::protocol::data::store::{EntryStore, WriteError};
use crate::protocol::data::{EntryVersion, MAX_VALUE_LEN, Namespace};
use crate::time::UnixMillis;

/// Maximum number of entries in a batch. The node does nothing else while it signs them.
const MAX_BATCH_ENTRIES: usize = 1_000;

/// What a batch writes under one key.
enum BatchWrite {
    Value(Bytes),
    Increment(i64),
}

impl BatchWrite {
    /// Checks what can be checked of `entry` without writing it.
    fn new(
        store: &EntryStore,
        namespace: Namespace,
        entry: &api::BatchEntry,
    ) -> Result<Self, Error> {
        check_key(&entry.key)?;
        if namespace.kind() != MergeKind::Counter {
            let value = stored_bytes(namespace, entry.value.clone());
            if value.len() > MAX_VALUE_LEN {
                return Err(WriteError::ValueTooLarge.into());
            }
            return Ok(Self::Value(value));
        }

        // A batch gives the total of a counter, which is written as the difference from the present
        // total.
        if entry.expires_at.is_some() {
            return Err(invalid_argument("a counter cannot expire"));
        }
        let total: i64 = serde_json::from_slice(entry.value.as_bytes())
            .map_err(|_| invalid_argument("the total of a counter must be a 64-bit integer"))?;
        let amount = total.checked_sub(store.counter(namespace, &entry.key));
        Ok(Self::Increment(amount.ok_or(WriteError::CounterOverflow)?))
    }
}

/// Returns the version to which `entry` is dated back, if it has a date.
fn original_version(entry: &api::BatchEntry) -> Option<EntryVersion> {
    let time = entry.written_at?.min(EntryVersion(u64::MAX).time());
    let sequence = entry.sequence.unwrap_or(0).into();
    Some(EntryVersion(
        EntryVersion::at(time).0.saturating_add(sequence),
    ))
}

/// Returns the bytes to store. Endorsements compare the values of different authors bytewise.
fn stored_bytes(namespace: Namespace, value: Json) -> Bytes {
    match namespace.kind() {
        MergeKind::PerAuthor => value.normalised().into_bytes(),
        _ => value.into_bytes(),
    }
}

pub(super) fn put(cx: &mut RequestContext<'_>, params: api::Put) -> Result<Reply, Error> {
    let namespace = value_namespace(params.kind, &params.namespace)?;
    let now = cx.core.now();
    let expiry = match (params.ttl_ms, params.expires_at) {
        (Some(_), Some(_)) => {
            return Err(invalid_argument(
                "`ttl_ms` and `expires_at` exclude each other",
            ));
        }
        (Some(ttl), None) => Some(UnixMillis(now.wall.0.saturating_add(ttl))),
        (None, expiry) => expiry,
    };

    cx.require_writer()?;
    let value = stored_bytes(namespace, params.value);
    cx.core
        .replica()
        .put(now, namespace, &params.key, value, expiry)?;
    Ok(Reply::Durable(Response::Put(())))
}

/// Writes the entries of a batch one by one, and reports which were written, skipped or rejected.
///
/// An entry that is rejected does not stop the others. A dry run checks them without writing.
pub(super) fn put_batch(
    cx: &mut RequestContext<'_>,
    params: api::PutBatch,
) -> Result<Reply, Error> {
    let namespace = Namespace::new(params.kind, &params.namespace)?;
    if params.entries.len() > MAX_BATCH_ENTRIES {
        let message = format!("a batch has at most {MAX_BATCH_ENTRIES} entries");
        return Err(Error::new(ErrorKind::TooLarge, message));
    }
    // `written_at` dates an entry back, for example in an import. That is allowed only for the
    // value of a new key (E-8). A backdated overwrite could precede its author's cutoff, and so
    // survive the removal of that author.
    let is_dated = |entry: &api::BatchEntry| entry.written_at.is_some();
    if params.mode == WriteMode::Overwrite && params.entries.iter().any(is_dated) {
        return Err(
            invalid_argument("a batch that overwrites cannot have `written_at`")
                .with_hint("omit the dates, or choose a `mode` that skips existing keys"),
        );
    }
    cx.require_writer()?;

    let now = cx.core.now();
    // In a per-author namespace, only this bot's own value counts as existing. `None` selects this
    // bot as the author.
    let author = value_author(cx.core, namespace, None);
    let mut report = api::BatchReport::default();
    // The keys that a dry run would have written so far. They count as existing, so that a key
    // which occurs twice is reported as in a real run.
    let mut planned = BTreeSet::<String>::new();

    for entry in params.entries {
        let store = cx.core.store();
        let key = &entry.key;

        let exists = || {
            planned.contains(key)
                || match params.kind {
                    MergeKind::Counter => store.has_counter(namespace, key),
                    _ => store
                        .get(now.wall, namespace, author.as_ref(), key)
                        .is_some(),
                }
        };
        let is_skipped = match params.mode {
            WriteMode::Overwrite => false,
            WriteMode::SkipExisting => exists(),
            // A deleted or expired key has no value, but its provenance, the list of its signed
            // entries, is not empty until they are garbage-collected.
            WriteMode::SkipExistingAndDeleted => {
                exists()
                    || store
                        .provenance(now.wall, namespace, author.as_ref(), key)
                        .is_some()
            }
        };
        // An entry that has already expired could never be read, so it is skipped in every mode.
        let has_expired = entry.expires_at.is_some_and(|expiry| expiry <= now.wall);
        if is_skipped || has_expired {
            report.skipped.push(entry.key);
            continue;
        }

        let result = match BatchWrite::new(store, namespace, &entry) {
            Err(error) => Err(error),
            Ok(_) if params.dry_run => {
                planned.insert(key.clone());
                Ok(())
            }
            Ok(BatchWrite::Value(value)) => {
                let since = original_version(&entry);
                let replica = cx.core.replica();
                let written =
                    replica.put_dated(now, namespace, key, value, entry.expires_at, since);
                written.map_err(Error::from)
            }
            Ok(BatchWrite::Increment(amount)) => {
                let written = cx.core.replica().increment(now, namespace, key, amount);
                written.map_err(Error::from)
            }
        };
        match result {
            Ok(()) => report.written += 1,
            Err(error) => report.rejected.push(api::RejectedEntry {
                key: entry.key,
                error: quota::explain(cx.core, error),
            }),
        }
    }
    Ok(Reply::Durable(Response::PutBatch(report)))
}

pub(super) fn delete(cx: &mut RequestContext<'_>, params: &api::Delete) -> Result<Reply, Error> {
    let namespace = Namespace::new(params.kind, &params.namespace)?;
    cx.require_writer()?;
    let now = cx.core.now();
    let has_deleted = match cx.core.replica().delete(now, namespace, &params.key) {
        Ok(()) => true,
        Err(WriteError::NotFound) => false,
        Err(error) => return Err(error.into()),
    };
    Ok(Reply::Durable(Response::Delete(has_deleted)))
}

pub(super) fn increment(
    cx: &mut RequestContext<'_>,
    params: &api::Increment,
) -> Result<Reply, Error> {
    let namespace = Namespace::new(MergeKind::Counter, &params.namespace)?;
    cx.require_writer()?;
    let now = cx.core.now();
    cx.core
        .replica()
        .increment(now, namespace, &params.key, params.amount)?;
    let total = cx.core.store().counter(namespace, &params.key);
    Ok(Reply::Durable(Response::Increment(total)))
}

pub(super) fn purge_history(
    cx: &mut RequestContext<'_>,
    id: RequestId,
    params: &api::PurgeHistory,
) -> Result<Reply, Error> {
    // After a recovery, the history can hold entries of a key that the ledger does not know.
    let author = match params.member.parse() {
        Ok(author) => author,
        Err(_) => cx.core.members().find_current_or_former(&params.member)?,
    };
    let now = cx.core.now();
    cx.core.replica().purge_history(now, id.0, author);
    Ok(Reply::Later)
}
