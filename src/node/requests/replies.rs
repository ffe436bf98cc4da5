//! Responses and subscription events.
//!
//! A request is *pending* until [`RequestContext::finish`] answers it. Only that method emits
//! [`Action::Respond`], and only for a pending request, so each is answered exactly once.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::RequestContext;
use super::blobs::MissingBlobs;
use crate::api::{self, Error, RequestId, Response};
use crate::node::Action;
use crate::protocol::writes::AfterWrite;
use crate::time::Instant;
use crate::util::timers::Deadlines;

/// How a request that its handler has accepted is answered.
pub(super) enum Reply {
    /// At once.
    Now(Response),
    /// When all storage writes that have been caused so far are durable.
    Durable(Response),
    /// When these blobs have been loaded into the response.
    Incomplete(Response, MissingBlobs),
    /// The handler has answered the request, or arranged for that.
    Later,
}

#[derive(Default)]
pub(super) struct Replies {
    last_id: u64,
    pending: BTreeSet<RequestId>,
    subscriptions: BTreeSet<RequestId>,
    /// Responses that wait for writes which the state machines have yet to issue.
    unissued: Vec<(RequestId, Response)>,
    undurable: AfterWrite<(RequestId, Response)>,
}

impl Replies {
    /// Returns the id of a new pending request.
    pub(super) fn begin(&mut self) -> RequestId {
        self.last_id += 1;
        self.pending.insert(RequestId(self.last_id));
        RequestId(self.last_id)
    }

    pub(super) const fn total(&self) -> u64 {
        self.last_id
    }

    pub(super) const fn pending(&self) -> &BTreeSet<RequestId> {
        &self.pending
    }

    pub(super) const fn subscriptions(&self) -> &BTreeSet<RequestId> {
        &self.subscriptions
    }

    /// Returns the pending requests, followed by the subscriptions.
    pub(super) fn ids(&self) -> Vec<RequestId> {
        self.pending
            .iter()
            .chain(&self.subscriptions)
            .copied()
            .collect()
    }

    /// Returns the number of requests that occupy memory. A cancelled write is no longer pending,
    /// but its response stays queued until the write is durable.
    pub(super) fn backlog(&self) -> usize {
        self.pending
            .len()
            .max(self.unissued.len() + self.undurable.len())
    }
}

impl RequestContext<'_> {
    /// Answers a request, unless it has been answered already.
    pub(super) fn finish(&mut self, id: RequestId, result: Result<Response, Error>) {
        if self.replies.pending.remove(&id) {
            self.core.push(Action::Respond { id, result });
        }
    }

    /// Answers a request once all writes that have been caused so far are durable.
    pub(super) fn finish_when_durable(&mut self, id: RequestId, response: Response) {
        self.replies.unissued.push((id, response));
    }

    /// Sends the responses whose writes are durable. The core must be idle.
    pub(super) fn release_durable(&mut self) {
        // The new responses may depend on postponed writes, so pass those to the host. Then let
        // each response wait for the latest write, which covers all earlier ones.
        if !self.replies.unissued.is_empty() {
            self.core.flush();
        }
        if let Some(write) = self.core.last_write() {
            for response in self.replies.unissued.drain(..) {
                self.replies.undurable.push(write, response);
            }
        }

        let durable = self.core.outbox().last_durable();
        while let Some((id, response)) = self.replies.undurable.pop(durable) {
            self.finish(id, Ok(response));
        }
    }

    /// Answers the pending request `id` with `response`, and opens its subscription.
    pub(super) fn open_subscription(&mut self, id: RequestId, response: Response) -> Reply {
        if self.replies.pending.contains(&id) {
            self.finish(id, Ok(response));
            self.replies.subscriptions.insert(id);
        }
        Reply::Later
    }

    /// Emits an event of a subscription, unless it has ended.
    pub(super) fn deliver(&mut self, subscription: RequestId, event: api::Event) {
        if self.replies.subscriptions.contains(&subscription) {
            self.core.push(Action::Deliver {
                subscription,
                event,
            });
        }
    }

    /// Ends a subscription with [`api::Event::Ended`], unless it has ended already.
    pub(super) fn end_subscription(&mut self, id: RequestId) {
        self.deliver(id, api::Event::Ended);
        self.replies.subscriptions.remove(&id);
    }
}

/// Pending requests, each with what it waits for and an optional deadline.
pub(super) struct Waiting<T> {
    requests: BTreeMap<RequestId, T>,
    deadlines: Deadlines<RequestId>,
}

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Self {
            requests: BTreeMap::new(),
            deadlines: Deadlines::default(),
        }
    }
}

impl<T> Waiting<T> {
    pub(super) fn wait(&mut self, id: RequestId, awaited: T, deadline: Option<Instant>) -> Reply {
        self.requests.insert(id, awaited);
        self.deadlines.set(id, deadline);
        Reply::Later
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn remove(&mut self, id: RequestId) -> Option<T> {
        self.deadlines.set(id, None);
        self.requests.remove(&id)
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    pub(super) fn take_due(&mut self, now: Instant) -> Vec<(RequestId, T)> {
        self.take(self.deadlines.due(now).collect())
    }

    pub(super) fn take_where(&mut self, predicate: impl Fn(&T) -> bool) -> Vec<(RequestId, T)> {
        let matching = self
            .requests
            .iter()
            .filter(|(_, awaited)| predicate(awaited));
        self.take(matching.map(|(id, _)| *id).collect())
    }

    fn take(&mut self, ids: Vec<RequestId>) -> Vec<(RequestId, T)> {
        ids.into_iter()
            .filter_map(|id| Some((id, self.remove(id)?)))
            .collect()
    }
}
