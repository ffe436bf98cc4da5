//! How far a bot has come since its start or its admission, and the requests that wait for that.
//!
//! A member is *ready* once it has the shared data and, if it was admitted as a voter, its vote, or
//! once it has given up waiting for them.

use core::time::Duration;

use super::{Reply, RequestContext, Waiting, timed_out};
use crate::api::{self, Error, ErrorKind, MemberStatus, RequestId, Response};
use crate::identity::BotId;
use crate::protocol::data::replica::SyncState;
use crate::time::Instant;

/// The time without progress in synchronising after which a member is ready with the data it has.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a member is ready in any case. A neighbour can feign progress for ever.
const MAX_WAIT: Duration = Duration::from_secs(600);
/// How long after a start or an admission requests wait for the first links.
const FIRST_LINKS_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Readiness {
    /// When this bot started or was admitted, or `None` if it is not a member.
    member_since: Option<Instant>,
    /// `true` once a link with another member has been open.
    has_linked: bool,
    /// `true` once the replica has been synchronised. A later partition does not reset this.
    has_synchronised: bool,
    /// `has_linked` and the progress of the download, and when either last changed.
    progress: Option<((bool, u64), Instant)>,
    is_ready: bool,
    waiters: Waiting<()>,
}

impl Readiness {
    pub(super) const fn is_ready(&self) -> bool {
        self.is_ready
    }

    pub(super) const fn has_linked(&self) -> bool {
        self.has_linked
    }

    /// Returns the time after which this bot no longer expects that its first links are about to
    /// open, or `None` if it is not a member.
    pub(super) fn first_links_deadline(&self) -> Option<Instant> {
        Some(self.member_since? + FIRST_LINKS_WAIT)
    }

    pub(super) const fn handle_link_up(&mut self) {
        self.has_linked = true;
    }

    pub(super) const fn handle_sync_state(&mut self, state: SyncState) {
        self.has_synchronised |= matches!(state, SyncState::Synchronised { confirmations: 1.. });
    }

    pub(super) fn wait(
        &mut self,
        cx: &RequestContext<'_>,
        id: RequestId,
        params: &api::Ready,
    ) -> Reply {
        let timeout = params.timeout_ms.map(Duration::from_millis);
        self.waiters
            .wait(id, (), timeout.map(|timeout| cx.now() + timeout))
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.waiters.remove(id);
    }

    /// Updates whether this bot is ready, and answers the waiters if it is or cannot become so.
    pub(super) fn advance(&mut self, cx: &mut RequestContext<'_>) {
        let machines = cx.core.machines();
        if !machines.is_member() {
            // Start over, so that an admission is treated like a start.
            *self = Self {
                waiters: core::mem::take(&mut self.waiters),
                ..Self::default()
            };
        } else if !self.is_ready {
            self.member_since.get_or_insert(cx.now());

            // A large download takes long, but unreachable members must not keep the application
            // waiting. The bot therefore gives up after `STALL_TIMEOUT` without a first link or
            // more data, and after `MAX_WAIT` in any case.
            let progress = (self.has_linked, machines.data.progress());
            if self.progress.is_none_or(|(last, _)| last != progress) {
                self.progress = Some((progress, cx.now()));
            }

            // The only member has nobody to synchronise with.
            let has_data = self.has_synchronised || machines.is_alone();
            // A new voter takes up its vote one block after its admission (M-14). That is worth
            // waiting for only if a quorum is there to commit the block.
            let is_activating =
                machines.own_status() == Some(MemberStatus::Candidate) && cx.core.can_decide();
            // An outdated bot has no member links, so it will never synchronise (M-68.3).
            let has_given_up =
                machines.is_outdated() || self.deadline().is_some_and(|at| at <= cx.now());
            self.is_ready = (has_data && !is_activating) || has_given_up;
        }

        if self.waiters.is_empty() {
            return;
        }
        let result = if self.is_ready {
            Ok(Response::Ready(()))
        } else if !machines.is_applying()
            && let Err(error) = cx.require_membership()
        {
            // Only an applicant can still become a member, so any other non-member would wait in
            // vain.
            Err(error)
        } else {
            return;
        };
        for (id, ()) in self.waiters.take_where(|()| true) {
            cx.finish(id, result.clone());
        }
    }

    /// Returns when this member stops waiting for the others, or `None` if it does not wait.
    fn deadline(&self) -> Option<Instant> {
        let (_, progress_at) = self.progress.filter(|_| !self.is_ready)?;
        Some((progress_at + STALL_TIMEOUT).min(self.member_since? + MAX_WAIT))
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.deadline()
            .into_iter()
            .chain(self.waiters.wake_at())
            .min()
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut RequestContext<'_>) {
        for (id, ()) in self.waiters.take_due(cx.now()) {
            cx.finish(id, Err(self.timeout_error(cx)));
        }
    }

    /// Returns the error for a waiter that has timed out. It names the step that is still missing.
    fn timeout_error(&self, cx: &RequestContext<'_>) -> Error {
        if let Err(error) = cx.require_membership() {
            return Error {
                kind: ErrorKind::Timeout,
                ..error
            };
        }
        if self.has_synchronised {
            return timed_out("this bot is a member, but has not taken up its vote yet");
        }

        let machines = cx.core.machines();
        let members = machines.members();
        let is_linked = |member: &BotId| cx.core.links().is_linked(member);
        let is_on_other_branch = |member: &BotId| machines.is_on_other_branch(member);
        if members.iter().any(is_linked) {
            timed_out("this bot is a member, but is still synchronising the shared data")
        } else if members.iter().any(is_on_other_branch) {
            timed_out("the members that this bot has reached are on another branch")
                .with_hint("read this bot's status")
        } else {
            timed_out("this bot is a member, but has not reached any other member")
                .with_hint("check that another member is running, and that its address is current")
        }
    }
}
