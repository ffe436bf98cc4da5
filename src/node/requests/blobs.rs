//! Completes responses and events with the large values (blobs) that are kept in storage.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use super::Reply;
use crate::api::{Error, ErrorKind, Json, RequestId, Response};
use crate::node::Node;
use crate::protocol::data::{Value, ValueHash};
use crate::time::Instant;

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

/// Returns the values in the response to a read, in order.
fn values_of(response: &mut Response) -> Vec<&mut Json> {
    match response {
        Response::Get(entry) => entry.iter_mut().map(|entry| &mut entry.value).collect(),
        Response::Scan(page) => page
            .items
            .iter_mut()
            .map(|entry| &mut entry.value)
            .collect(),
        Response::History(revisions) => {
            let entries = revisions
                .iter_mut()
                .flat_map(|revision| &mut revision.entry);
            entries.map(|entry| &mut entry.value).collect()
        }
        Response::GetEndorsed(entry) => entry.iter_mut().map(|entry| &mut entry.value).collect(),
        Response::ScanEndorsed(page) => page
            .items
            .iter_mut()
            .map(|entry| &mut entry.value)
            .collect(),
        _ => Vec::new(),
    }
}

/// The blobs that are being loaded for reads and watches.
#[derive(Default)]
pub(super) struct BlobLoads {
    responses: BTreeMap<RequestId, (Response, MissingBlobs)>,
    /// The reads and watches that have asked for each blob. Some may have ended since.
    waiters: BTreeMap<ValueHash, BTreeSet<RequestId>>,
}

impl BlobLoads {
    pub(super) fn remove(&mut self, id: RequestId) {
        self.responses.remove(&id);
    }

    /// Returns the number of reads that wait for blobs.
    pub(super) fn reads(&self) -> usize {
        self.responses.len()
    }
}

impl Node {
    /// Answers a read with `response` once the `missing` blobs have been loaded into it.
    pub(super) fn reply_with_blobs(
        &mut self,
        now: Instant,
        id: RequestId,
        response: Response,
        missing: MissingBlobs,
    ) -> Reply {
        if missing.is_empty() {
            return Reply::Now(response);
        }
        for hash in missing.iter() {
            self.load_blob_for(now, id, hash);
        }
        self.requests
            .blobs
            .responses
            .insert(id, (response, missing));
        Reply::Later
    }

    /// Starts to load a blob for the read or watch `id`.
    pub(super) fn load_blob_for(&mut self, now: Instant, id: RequestId, hash: ValueHash) {
        let waiters = self.requests.blobs.waiters.entry(hash).or_default();
        let is_loading = !waiters.is_empty();
        waiters.insert(id);
        if !is_loading {
            self.with_replica(now, |replica, now| replica.load_blob(now, hash));
        }
    }

    /// Passes a loaded blob to the reads and watches that wait for it. `blob` is `None` if neither
    /// storage nor a neighbour has it.
    pub(super) fn handle_blob(&mut self, now: Instant, hash: ValueHash, blob: Option<&Bytes>) {
        for id in self
            .requests
            .blobs
            .waiters
            .remove(&hash)
            .unwrap_or_default()
        {
            let Some((mut response, mut missing)) = self.requests.blobs.responses.remove(&id)
            else {
                self.complete_watch_events(now, id, hash, blob);
                continue;
            };
            let Some(blob) = blob else {
                let message = "a stored value is damaged, and no connected member has a copy";
                let error = Error::new(ErrorKind::Unavailable, message)
                    .with_hint("the value returns when a member that has it is online");
                self.finish(id, Err(error));
                continue;
            };
            missing.fill(values_of(&mut response), hash, blob);
            if missing.is_empty() {
                self.finish(id, Ok(response));
            } else {
                self.requests
                    .blobs
                    .responses
                    .insert(id, (response, missing));
            }
        }
    }
}
