//! Orderly shutdown.
//!
//! The node first *drains*: it finishes running commands, sends what it has queued, and waits for
//! its latest post to arrive. It then *closes* its links, waits until its state is durable, answers
//! all requests, and emits [`Action::Stopped`].

use alloc::collections::BTreeSet;
use alloc::format;
use core::time::Duration;

use super::Reply;
use crate::api::{Error, ErrorKind, RequestId, Response};
#[cfg(doc)]
use crate::node::Action;
use crate::node::core::Core;
use crate::time::Instant;

/// Maximum time for which a stopping node drains.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of a node's shutdown.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum StopPhase {
    #[default]
    Running,
    /// The node drains until this time at the latest.
    Draining(Instant),
    /// The links are closed, and the node waits for its storage writes.
    Closing,
    Stopped,
}

#[derive(Default)]
pub(super) struct Stopping {
    phase: StopPhase,
    requests: BTreeSet<RequestId>,
    /// `true` if the links were closed before any had confirmed the latest post.
    had_posts_in_flight: bool,
}

impl Stopping {
    pub(super) fn is_running(&self) -> bool {
        self.phase == StopPhase::Running
    }

    pub(super) const fn is_draining(&self) -> bool {
        matches!(self.phase, StopPhase::Draining(_))
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.phase == StopPhase::Stopped
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        match self.phase {
            StopPhase::Draining(deadline) => Some(deadline),
            _ => None,
        }
    }

    pub(super) fn request(&mut self, now: Instant, id: RequestId) -> Reply {
        match self.phase {
            StopPhase::Running => self.phase = StopPhase::Draining(now + DRAIN_TIMEOUT),
            StopPhase::Stopped => return Reply::Now(Response::Stop(())),
            StopPhase::Draining(_) | StopPhase::Closing => {}
        }
        self.requests.insert(id);
        Reply::Later
    }

    /// Cancelling the request does not cancel the shutdown.
    pub(super) fn remove(&mut self, id: RequestId) {
        self.requests.remove(&id);
    }

    /// `unfinished` is the number of requests and invocations that draining waits for.
    pub(super) fn must_close(&self, core: &Core, unfinished: usize) -> bool {
        let StopPhase::Draining(deadline) = self.phase else {
            return false;
        };

        let has_work =
            || unfinished + unsent_posts(core) + core.machines().data.pending_blobs() > 0;
        let has_backlog = || {
            core.links()
                .iter()
                .any(|(_, entry)| entry.send_queue.has_backlog())
        };
        let is_drained =
            core.is_durable() && !has_work() && !has_backlog() && !has_posts_in_flight(core);
        is_drained || deadline <= core.now().instant
    }

    pub(super) fn begin_closing(&mut self, core: &Core) {
        self.had_posts_in_flight = has_posts_in_flight(core);
        self.phase = StopPhase::Closing;
    }

    /// Enters the last phase if the state is durable, and then returns the requests to stop with
    /// their result.
    pub(super) fn complete(
        &mut self,
        core: &Core,
    ) -> Option<(BTreeSet<RequestId>, Result<Response, Error>)> {
        if self.phase != StopPhase::Closing || !core.is_durable() {
            return None;
        }
        self.phase = StopPhase::Stopped;
        let result = match unsent_posts(core) {
            0 if self.had_posts_in_flight => {
                let message = "the bot has stopped, but no member has confirmed its latest posts";
                Err(Error::new(ErrorKind::Unavailable, message)
                    .with_hint("the line is slow or down, so they may be lost"))
            }
            0 => Ok(Response::Stop(())),
            count => {
                let message = format!(
                    "the bot has stopped, but at least {count} of its posts reached no member"
                );
                Err(Error::new(ErrorKind::Unavailable, message)
                    .with_hint("publish them again after the next start"))
            }
        };
        Some((core::mem::take(&mut self.requests), result))
    }
}

/// Returns the number of this bot's posts that no other member has been sent.
fn unsent_posts(core: &Core) -> usize {
    let machines = core.machines();
    if machines.is_alone() {
        0
    } else {
        machines.broadcast.pending_posts()
    }
}

fn has_posts_in_flight(core: &Core) -> bool {
    core.links().has_posts_in_flight(core.now().instant)
}
