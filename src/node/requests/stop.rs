//! Orderly shutdown.
//!
//! The node first *drains*: it finishes running commands and sends what it has queued. It then
//! *closes* its links, waits until its state is durable, answers all requests, and emits
//! [`Action::Stopped`].

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Awaited, Reply};
use crate::api::{Error, ErrorKind, RequestId, Response};
use crate::node::{Action, Node};
use crate::time::Instant;

/// Maximum time for which a stopping node drains.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of a node's shutdown.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum StopPhase {
    #[default]
    Running,
    /// The node drains until this time at the latest.
    Draining(Instant),
    /// The links are closed, and the node waits for its storage writes.
    Closing,
    Stopped,
}

impl StopPhase {
    pub(super) fn is_running(self) -> bool {
        self == Self::Running
    }

    pub(super) const fn wake_at(self) -> Option<Instant> {
        match self {
            Self::Draining(deadline) => Some(deadline),
            _ => None,
        }
    }
}

impl Node {
    /// Returns `true` if the node executes new requests. While it drains, it does so only for the
    /// sake of running commands.
    pub(super) fn accepts_requests(&self) -> bool {
        match self.requests.stop {
            StopPhase::Running => true,
            StopPhase::Draining(_) => self.requests.handlers.running() > 0,
            StopPhase::Closing | StopPhase::Stopped => false,
        }
    }

    pub(in crate::node) fn is_draining(&self) -> bool {
        matches!(self.requests.stop, StopPhase::Draining(_))
    }

    /// Returns `true` once the node has emitted [`Action::Stopped`].
    pub(in crate::node) fn has_stopped(&self) -> bool {
        self.requests.stop == StopPhase::Stopped
    }

    pub(super) fn on_stop(&mut self, now: Instant, id: RequestId) -> Reply {
        match self.requests.stop {
            StopPhase::Running => self.requests.stop = StopPhase::Draining(now + DRAIN_TIMEOUT),
            StopPhase::Stopped => return Reply::Now(Response::Stop(())),
            StopPhase::Draining(_) | StopPhase::Closing => {}
        }
        self.wait_for(id, Awaited::Stop, None)
    }

    /// Answers the requests that are held or wait for a commit, because the links are about to
    /// close.
    pub(in crate::node) fn begin_closing(&mut self) {
        if self.requests.is_in_use && !self.has_stopped() {
            self.requests.stop = StopPhase::Closing;
            for id in self.requests.held.ids() {
                self.finish(id, Err(Error::stopped()));
            }
            // A submission outlasts the shutdown, so its receipt is pending and not an error.
            for id in self
                .requests
                .awaiting(|event| matches!(event, Awaited::Commit(_)))
            {
                self.time_out(id);
            }
        }
    }

    /// Moves the shutdown to its next phase if the current one is complete. Returns `true` if the
    /// state machines may have new work.
    pub(in crate::node) fn advance_stop(&mut self, now: Instant) -> bool {
        let is_durable = self.last_durable_id == self.last_persist_id && !self.work.is_deferred;
        match self.requests.stop {
            StopPhase::Draining(deadline)
                if deadline <= now || (is_durable && self.is_drained()) =>
            {
                self.close_down(now);
                true
            }
            StopPhase::Closing if is_durable => {
                self.complete_stop();
                false
            }
            _ => false,
        }
    }

    /// Returns the number of this bot's posts that no other member has been sent.
    fn unsent_posts(&self) -> usize {
        if self.is_alone() {
            0
        } else {
            self.pending_posts()
        }
    }

    fn is_drained(&self) -> bool {
        let requests = &self.requests;
        let work = requests.handlers.running() + requests.held.posts() + requests.blobs.reads();
        work + self.unsent_posts() + self.pending_blobs() == 0
            && self
                .links
                .iter()
                .all(|(_, entry)| !entry.send_queue.has_backlog())
    }

    fn complete_stop(&mut self) {
        self.requests.stop = StopPhase::Stopped;
        let stops = self
            .requests
            .awaiting(|event| matches!(event, Awaited::Stop));
        for id in self.requests.pending.clone() {
            if stops.binary_search(&id).is_err() {
                self.finish(id, Err(Error::stopped()));
            }
        }
        for id in self
            .requests
            .subscriptions
            .keys()
            .copied()
            .collect::<Vec<_>>()
        {
            self.end_subscription(id);
        }
        let result = match self.unsent_posts() {
            0 => Ok(Response::Stop(())),
            count => {
                let message =
                    format!("the bot has stopped, but {count} of its posts reached no member");
                Err(Error::new(ErrorKind::Unavailable, message)
                    .with_hint("publish them again after the next start"))
            }
        };
        for id in stops {
            self.finish(id, result.clone());
        }
        self.outbox.push(Action::Stopped);
    }
}
