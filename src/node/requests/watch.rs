//! Watches: subscriptions to changes of the shared data.
//!
//! An event carries its value, which may have to be loaded from storage first. Later events of the
//! same watch queue behind it, so that the application sees the changes in order.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Reply;
use super::blobs::MissingBlobs;
use super::read::{check_prefix, endorsed_namespace};
use super::subscriptions::Subscription;
use crate::api::{self, Error, Json, RequestId, Response};
use crate::node::Node;
use crate::protocol::data::store::{CounterChange, ValueChange};
use crate::protocol::data::{Namespace, ValueHash};
use crate::time::Instant;

/// Maximum number of one watch's events that wait for blobs. Further events are dropped.
const MAX_QUEUED_EVENTS: usize = 16_384;
/// Number of events at the front of a watch's queue whose blobs are loaded. It bounds the memory
/// for values to 4 MiB per watch.
const LOAD_WINDOW: usize = 64;

/// The state of one watch.
pub(super) struct Watcher {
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
    fn push(&mut self, event: api::Event, missing: MissingBlobs) {
        if self.queue.len() < MAX_QUEUED_EVENTS {
            self.queue.push_back((event, missing));
        } else if let Some((api::Event::Lagged { count }, _)) = self.queue.back_mut() {
            *count += 1;
        } else {
            self.queue.push_back(lost_event());
        }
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

impl Node {
    pub(super) fn on_watch(&mut self, id: RequestId, params: api::Watch) -> Result<Reply, Error> {
        let namespace = Namespace::new(params.kind, &params.namespace)?;
        self.add_watcher(id, namespace, params.prefix, None)?;
        Ok(self.open_subscription(id, Response::Watch(()), Subscription::Watch))
    }

    pub(super) fn on_watch_endorsed(
        &mut self,
        now: Instant,
        id: RequestId,
        params: api::WatchEndorsed,
    ) -> Result<Reply, Error> {
        let threshold = params.threshold;
        let namespace = endorsed_namespace(&params.namespace, threshold)?;
        let hashes = self
            .store()?
            .scan_endorsed(
                self.wall_clock.at(now),
                namespace,
                &params.prefix,
                None,
                threshold,
            )
            .map(|(key, resolved)| (key.into(), resolved.value.hash()))
            .collect();
        let endorsed = EndorsedValues { threshold, hashes };
        self.add_watcher(id, namespace, params.prefix, Some(endorsed))?;
        Ok(self.open_subscription(id, Response::WatchEndorsed(()), Subscription::Watch))
    }

    fn add_watcher(
        &mut self,
        id: RequestId,
        namespace: Namespace,
        prefix: String,
        endorsed: Option<EndorsedValues>,
    ) -> Result<(), Error> {
        check_prefix(&prefix)?;
        self.store()?;
        let watcher = Watcher {
            namespace,
            prefix,
            endorsed,
            queue: VecDeque::new(),
        };
        self.requests.watchers.insert(id, watcher);
        Ok(())
    }

    /// Returns the watches that cover a key, and for each whether it reports endorsed values.
    fn watchers_of(&self, namespace: Namespace, key: &str) -> Vec<(RequestId, bool)> {
        let watchers = self.requests.watchers.iter();
        watchers
            .filter(|(_, watcher)| {
                watcher.namespace == namespace && key.starts_with(&watcher.prefix)
            })
            .map(|(id, watcher)| (*id, watcher.endorsed.is_some()))
            .collect()
    }

    pub(super) fn report_value_change(&mut self, now: Instant, change: &ValueChange) {
        for (id, is_endorsed) in self.watchers_of(change.namespace, &change.key) {
            if is_endorsed {
                self.report_endorsement(now, id, &change.key);
            } else {
                let mut missing = MissingBlobs::default();
                let event = self.describe_value_change(change, &mut missing);
                self.queue_watch_event(now, id, api::Event::Changed(event), missing);
            }
        }
    }

    fn describe_value_change(
        &self,
        change: &ValueChange,
        missing: &mut MissingBlobs,
    ) -> api::ValueChange {
        let author = self.named(change.author);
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

    pub(super) fn report_counter_change(&mut self, change: &CounterChange) {
        for (id, _) in self.watchers_of(change.namespace, &change.key) {
            let change = api::CounterChange {
                key: change.key.clone(),
                total: change.total,
                author: self.named(change.author),
                cause: change.cause,
            };
            self.deliver(id, api::Event::CounterChanged(change));
        }
    }

    /// Reports the endorsed values that a change of the voters has affected.
    pub(super) fn report_voter_change(&mut self, now: Instant) {
        let wall = self.wall_clock.at(now);
        let mut candidates = BTreeSet::<(RequestId, String)>::new();
        for (id, watcher) in &self.requests.watchers {
            let (Some(endorsed), Some(store)) = (&watcher.endorsed, self.data()) else {
                continue;
            };
            let current = store
                .scan_endorsed(
                    wall,
                    watcher.namespace,
                    &watcher.prefix,
                    None,
                    endorsed.threshold,
                )
                .map(|(key, _)| key);
            let previous = endorsed.hashes.keys().map(String::as_str);
            candidates.extend(current.chain(previous).map(|key| (*id, key.into())));
        }
        for (id, key) in candidates {
            self.report_endorsement(now, id, &key);
        }
    }

    /// Reports the endorsed value of `key` to a watch, if it differs from the last one reported.
    fn report_endorsement(&mut self, now: Instant, id: RequestId, key: &str) {
        let wall = self.wall_clock.at(now);
        let (
            Some(replica),
            Some(Watcher {
                namespace,
                endorsed: Some(endorsed),
                ..
            }),
        ) = (&self.machines.data, self.requests.watchers.get_mut(&id))
        else {
            return;
        };
        let namespace = *namespace;
        let resolved = replica
            .store()
            .endorsed(wall, namespace, key, endorsed.threshold);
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
            resolved.map(|value| self.endorsed_entry(wall, namespace, key, value, &mut missing));
        let change = api::EndorsementChange {
            key: key.into(),
            entry,
        };
        self.queue_watch_event(now, id, api::Event::EndorsementChanged(change), missing);
    }

    fn queue_watch_event(
        &mut self,
        now: Instant,
        id: RequestId,
        event: api::Event,
        missing: MissingBlobs,
    ) {
        let Some(watcher) = self.requests.watchers.get_mut(&id) else {
            return;
        };
        if watcher.queue.is_empty() && missing.is_empty() {
            return self.deliver(id, event);
        }
        let hash = missing
            .iter()
            .next()
            .filter(|_| watcher.queue.len() < LOAD_WINDOW);
        watcher.push(event, missing);
        if let Some(hash) = hash {
            self.load_blob_for(now, id, hash);
        }
    }

    /// Puts a loaded blob into the queued events of a watch, and delivers those that are complete.
    /// If `blob` is `None`, the events that need it are reported as lost.
    pub(super) fn complete_watch_events(
        &mut self,
        now: Instant,
        id: RequestId,
        hash: ValueHash,
        blob: Option<&Bytes>,
    ) {
        let Some(watcher) = self.requests.watchers.get_mut(&id) else {
            return;
        };
        for queued in watcher.queue.iter_mut().take(LOAD_WINDOW) {
            let (event, missing) = queued;
            match blob {
                Some(blob) => missing.fill(value_of(event), hash, blob),
                None if missing.iter().any(|missing| missing == hash) => *queued = lost_event(),
                None => {}
            }
        }
        let complete = watcher
            .queue
            .iter()
            .take_while(|(_, missing)| missing.is_empty())
            .count();
        let events: Vec<_> = watcher.queue.drain(..complete).collect();
        let window = watcher.queue.iter().take(LOAD_WINDOW);
        let hashes: Vec<ValueHash> = window.flat_map(|(_, missing)| missing.iter()).collect();
        for (event, _) in events {
            self.deliver(id, event);
        }
        for hash in hashes {
            self.load_blob_for(now, id, hash);
        }
    }
}
