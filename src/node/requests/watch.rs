//! Watches: subscriptions to changes of the shared data.
//!
//! An event carries its value, which may have to be loaded from storage first. Later events of the
//! same watch queue behind it, so that the application sees the changes in order.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;

use bytes::Bytes;

use super::blobs::{BlobLoads, MissingBlobs};
use super::read::{check_prefix, endorsed_entry, endorsed_namespace};
use super::{Reply, RequestContext};
use crate::api::{self, Error, Json, RequestId, Response};
use crate::protocol::data::store::{CounterChange, ValueChange};
use crate::protocol::data::{Namespace, ValueHash};

/// Maximum number of one watch's events that wait for blobs. Further events are dropped.
const MAX_QUEUED_EVENTS: usize = 16_384;
/// Number of events at the front of a watch's queue whose blobs are loaded. It bounds the memory
/// for values to 4 MiB per watch.
const LOAD_WINDOW: usize = 64;

#[derive(Default)]
pub(super) struct Watches(BTreeMap<RequestId, Watcher>);

impl Watches {
    pub(super) fn watch(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: api::Watch,
    ) -> Result<Reply, Error> {
        let namespace = Namespace::new(params.kind, &params.namespace)?;
        self.insert(id, namespace, params.prefix, None)?;
        Ok(cx.open_subscription(id, Response::Watch(())))
    }

    pub(super) fn watch_endorsed(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: api::WatchEndorsed,
    ) -> Result<Reply, Error> {
        let threshold = params.threshold;
        let wall = cx.core.now().wall;
        let namespace = endorsed_namespace(&params.namespace, threshold)?;
        let hashes = (cx.core.store())
            .scan_endorsed(wall, namespace, &params.prefix, None, threshold)
            .map(|(key, resolved)| (key.into(), resolved.value.hash()))
            .collect();
        self.insert(
            id,
            namespace,
            params.prefix,
            Some(EndorsedValues { threshold, hashes }),
        )?;
        Ok(cx.open_subscription(id, Response::WatchEndorsed(())))
    }

    fn insert(
        &mut self,
        id: RequestId,
        namespace: Namespace,
        prefix: String,
        endorsed: Option<EndorsedValues>,
    ) -> Result<(), Error> {
        check_prefix(&prefix)?;
        self.0.insert(
            id,
            Watcher {
                id,
                namespace,
                prefix,
                endorsed,
                queue: VecDeque::new(),
            },
        );
        Ok(())
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(&id);
    }

    fn covering(&mut self, namespace: Namespace, key: &str) -> impl Iterator<Item = &mut Watcher> {
        self.0.values_mut().filter(move |watcher| {
            watcher.namespace == namespace && key.starts_with(&watcher.prefix)
        })
    }

    pub(super) fn report_change(
        &mut self,
        cx: &mut RequestContext<'_>,
        loads: &mut BlobLoads,
        change: &ValueChange,
    ) {
        for watcher in self.covering(change.namespace, &change.key) {
            if watcher.endorsed.is_some() {
                watcher.report_endorsement(cx, loads, &change.key);
            } else {
                let mut missing = MissingBlobs::default();
                let event = describe_change(change, cx.named(change.author), &mut missing);
                watcher.report(cx, loads, api::Event::Changed(event), missing);
            }
        }
    }

    pub(super) fn report_counter_change(
        &mut self,
        cx: &mut RequestContext<'_>,
        change: &CounterChange,
    ) {
        for watcher in self.covering(change.namespace, &change.key) {
            let change = api::CounterChange {
                key: change.key.clone(),
                total: change.total,
                is_deleted: change.is_deleted,
                author: cx.named(change.author),
                cause: change.cause,
            };
            cx.deliver(watcher.id, api::Event::CounterChanged(change));
        }
    }

    /// Reports the endorsed values that a change of the voters has affected.
    pub(super) fn report_voter_change(
        &mut self,
        cx: &mut RequestContext<'_>,
        loads: &mut BlobLoads,
    ) {
        let wall = cx.core.now().wall;
        for watcher in self.0.values_mut() {
            let Some(EndorsedValues { threshold, hashes }) = &watcher.endorsed else {
                continue;
            };

            // Examine the keys that are endorsed now, and those that were until now.
            let keys: BTreeSet<String> = (cx.core.store())
                .scan_endorsed(wall, watcher.namespace, &watcher.prefix, None, *threshold)
                .map(|(key, _)| key.into())
                .chain(hashes.keys().cloned())
                .collect();
            for key in keys {
                watcher.report_endorsement(cx, loads, &key);
            }
        }
    }

    /// Puts a blob into the queued events of `id`, if that is a watch, and delivers those that are
    /// complete. If `blob` is `None`, the events that need it are reported as lost.
    pub(super) fn handle_blob(
        &mut self,
        cx: &mut RequestContext<'_>,
        loads: &mut BlobLoads,
        id: RequestId,
        hash: ValueHash,
        blob: Option<&Bytes>,
    ) {
        let Some(Watcher { queue, .. }) = self.0.get_mut(&id) else {
            return;
        };

        for queued in queue.iter_mut().take(LOAD_WINDOW) {
            let (event, missing) = queued;
            match blob {
                Some(blob) => missing.fill(value_of(event), hash, blob),
                None if missing.iter().any(|missing| missing == hash) => *queued = lost_event(),
                None => {}
            }
        }

        // Events are delivered in order, so stop at the first one that still lacks its blob.
        let complete = queue.iter().take_while(|(_, missing)| missing.is_empty());
        for (event, _) in queue.drain(..complete.count()) {
            cx.deliver(id, event);
        }

        // That has moved further events into the window. Load their blobs.
        let window = queue.iter().take(LOAD_WINDOW);
        for hash in window.flat_map(|(_, missing)| missing.iter()) {
            loads.load(cx.core, id, hash);
        }
    }
}

struct Watcher {
    id: RequestId,
    namespace: Namespace,
    prefix: String,
    /// `Some` if the watch reports endorsed values instead of individual writes.
    endorsed: Option<EndorsedValues>,
    queue: VecDeque<(api::Event, MissingBlobs)>,
}

/// The endorsed values that a watch has last seen.
struct EndorsedValues {
    threshold: u32,
    hashes: BTreeMap<String, ValueHash>,
}

impl Watcher {
    /// Reports the endorsed value of `key`, if it differs from the last one reported.
    fn report_endorsement(
        &mut self,
        cx: &mut RequestContext<'_>,
        loads: &mut BlobLoads,
        key: &str,
    ) {
        let Some(endorsed) = &mut self.endorsed else {
            return;
        };

        let store = cx.core.store();
        let wall = cx.core.now().wall;
        let resolved = store.endorsed(wall, self.namespace, key, endorsed.threshold);
        let hash = resolved.as_ref().map(|resolved| resolved.value.hash());
        let previous = match hash {
            Some(hash) => endorsed.hashes.insert(key.into(), hash),
            None => endorsed.hashes.remove(key),
        };
        if previous == hash {
            return;
        }

        let mut missing = MissingBlobs::default();
        let entry =
            resolved.map(|value| endorsed_entry(cx.core, self.namespace, key, value, &mut missing));
        let change = api::EndorsementChange {
            key: key.into(),
            entry,
        };
        self.report(cx, loads, api::Event::EndorsementChanged(change), missing);
    }

    /// Delivers an event, or queues it if it or an earlier one waits for a blob.
    fn report(
        &mut self,
        cx: &mut RequestContext<'_>,
        loads: &mut BlobLoads,
        event: api::Event,
        missing: MissingBlobs,
    ) {
        if self.queue.is_empty() && missing.is_empty() {
            return cx.deliver(self.id, event);
        }

        if self.queue.len() < LOAD_WINDOW
            && let Some(hash) = missing.iter().next()
        {
            loads.load(cx.core, self.id, hash);
        }

        // When the queue is full, a single `Lagged` event at its end counts the discarded events.
        if self.queue.len() < MAX_QUEUED_EVENTS {
            self.queue.push_back((event, missing));
        } else if let Some((api::Event::Lagged { count }, _)) = self.queue.back_mut() {
            *count += 1;
        } else {
            self.queue.push_back(lost_event());
        }
    }
}

fn describe_change(
    change: &ValueChange,
    author: api::NamedBot,
    missing: &mut MissingBlobs,
) -> api::ValueChange {
    let entry = change.value.clone().map(|value| api::Entry {
        key: change.key.clone(),
        value: missing.add(value),
        author: author.clone(),
        written_at: change.written_at,
        expires_at: change.expires_at,
    });
    api::ValueChange {
        key: change.key.clone(),
        entry,
        author,
        written_at: change.written_at,
        cause: change.cause,
    }
}

/// Returns the queue element that takes the place of one event.
fn lost_event() -> (api::Event, MissingBlobs) {
    (api::Event::Lagged { count: 1 }, MissingBlobs::default())
}

fn value_of(event: &mut api::Event) -> Option<&mut Json> {
    match event {
        api::Event::Changed(change) => Some(&mut change.entry.as_mut()?.value),
        api::Event::EndorsementChanged(change) => Some(&mut change.entry.as_mut()?.value),
        _ => None,
    }
}
