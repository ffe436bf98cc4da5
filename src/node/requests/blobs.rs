//! Completes responses and events with the blobs that are kept in storage.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use super::RequestContext;
use crate::api::{Error, ErrorKind, Json, RequestId, Response};
use crate::node::core::Core;
use crate::protocol::data::{Value, ValueHash};

/// For each value of a response or event, in order: the hash of its blob if it is still missing.
#[derive(Clone, Default)]
pub(super) struct MissingBlobs(Vec<Option<ValueHash>>);

impl MissingBlobs {
    /// Adds the next value. Returns its contents, or a placeholder if it is a blob.
    pub(super) fn add(&mut self, value: Value) -> Json {
        let (json, missing) = match value {
            Value::Inline(bytes) => (Json::from_raw(bytes), None),
            Value::Blob { hash, .. } => (Json::NULL, Some(hash)),
        };
        self.0.push(missing);
        json
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = ValueHash> {
        self.0.iter().flatten().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Replaces the placeholders for the blob `hash` among `values`.
    pub(super) fn fill<'a>(
        &mut self,
        values: impl IntoIterator<Item = &'a mut Json>,
        hash: ValueHash,
        blob: &Bytes,
    ) {
        for (missing, value) in self.0.iter_mut().zip(values) {
            if missing.take_if(|missing| *missing == hash).is_some() {
                *value = Json::from_raw(blob.clone());
            }
        }
    }
}

/// Returns the values in the response to a read, in the order in which [`MissingBlobs::add`] has
/// recorded them, so that [`MissingBlobs::fill`] can replace their placeholders.
fn values_of(response: &mut Response) -> Vec<&mut Json> {
    match response {
        Response::Get(entry) => entry.iter_mut().map(|entry| &mut entry.value).collect(),
        Response::Scan(page) => page
            .items
            .iter_mut()
            .map(|entry| &mut entry.value)
            .collect(),
        Response::ScanPast(page) => page
            .items
            .iter_mut()
            .map(|past| &mut past.entry.value)
            .collect(),
        Response::History(revisions) => {
            let entries = revisions
                .iter_mut()
                .flat_map(|revision| &mut revision.entry);
            entries.map(|entry| &mut entry.value).collect()
        }
        Response::GetRecord(record) | Response::RandomRecord(record) => {
            record.iter_mut().map(|record| &mut record.value).collect()
        }
        Response::ScanRecords(page) => page
            .items
            .iter_mut()
            .map(|record| &mut record.value)
            .collect(),
        Response::GetEndorsed(entry) => entry.iter_mut().map(|entry| &mut entry.value).collect(),
        Response::ScanEndorsed(page) => page
            .items
            .iter_mut()
            .map(|entry| &mut entry.value)
            .collect(),
        // No other response has stored values, so none can wait for a blob.
        _ => Vec::new(),
    }
}

/// The reads and watches that have asked for each blob. Some may have ended since.
#[derive(Default)]
pub(super) struct BlobLoads(BTreeMap<ValueHash, BTreeSet<RequestId>>);

impl BlobLoads {
    pub(super) fn load(&mut self, core: &mut Core, id: RequestId, hash: ValueHash) {
        let now = core.now();
        let waiters = self.0.entry(hash).or_default();
        if waiters.is_empty() {
            core.replica().load_blob(now, hash);
        }
        waiters.insert(id);
    }

    pub(super) fn take_waiters(&mut self, hash: ValueHash) -> BTreeSet<RequestId> {
        self.0.remove(&hash).unwrap_or_default()
    }
}

/// The responses to reads that wait for blobs.
#[derive(Default)]
pub(super) struct IncompleteReads(BTreeMap<RequestId, (Response, MissingBlobs)>);

impl IncompleteReads {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(&id);
    }

    /// Answers a read with `response` once the `missing` blobs have been loaded into it.
    pub(super) fn finish_with_blobs(
        &mut self,
        cx: &mut RequestContext<'_>,
        loads: &mut BlobLoads,
        id: RequestId,
        response: Response,
        missing: MissingBlobs,
    ) {
        if missing.is_empty() {
            return cx.finish(id, Ok(response));
        }
        for hash in missing.iter() {
            loads.load(cx.core, id, hash);
        }
        self.0.insert(id, (response, missing));
    }

    /// Passes a blob to `id`, if that is a read. `blob` is `None` if neither storage nor a
    /// neighbour has it.
    pub(super) fn handle_blob(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        hash: ValueHash,
        blob: Option<&Bytes>,
    ) {
        let Some((mut response, mut missing)) = self.0.remove(&id) else {
            return;
        };
        let Some(blob) = blob else {
            let message = "a stored value is damaged, and no connected member has a copy";
            let error = Error::new(ErrorKind::Unavailable, message)
                .with_hint("the value returns when a member that has it is online");
            return cx.finish(id, Err(error));
        };
        missing.fill(values_of(&mut response), hash, blob);
        if missing.is_empty() {
            cx.finish(id, Ok(response));
        } else {
            self.0.insert(id, (response, missing));
        }
    }
}
