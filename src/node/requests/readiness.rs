//! How far a bot has come since its start or its admission, and the requests that wait for that.

use core::time::Duration;

use super::{Reply, RequestContext, Waiting, timed_out};
use crate::api::{self, Error, ErrorKind, MemberStatus, RequestId, Response};
use crate::node::core::Core;
use crate::protocol::data::replica::SyncState;
use crate::time::Instant;

/// How long a restarted member tries to reach another one before it is ready with its stored data.
const OFFLINE_READY_DELAY: Duration = Duration::from_secs(10);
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
    /// When a restarted member that has not linked stops waiting for the others.
    offline_at: Option<Instant>,
    waiters: Waiting<()>,
}

impl Readiness {
    pub(super) fn new(core: &Core, is_restart: bool) -> Self {
        let may_start_offline = is_restart && core.machines().is_member();
        Self {
            offline_at: may_start_offline.then(|| core.now().instant + OFFLINE_READY_DELAY),
            ..Self::default()
        }
    }

    pub(super) fn is_ready(&self, core: &Core) -> bool {
        // M-14: a new voter takes up its vote one block after its admission.
        let is_activating =
            core.machines().own_status() == Some(MemberStatus::Candidate) && core.can_decide();
        core.machines().is_member() && self.has_synchronised && !is_activating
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

    /// Follows this bot's membership, and answers the waiters if it is ready or cannot become
    /// ready.
    pub(super) fn advance(&mut self, cx: &mut RequestContext<'_>) {
        let machines = cx.core.machines();
        if machines.is_member() {
            self.member_since.get_or_insert(cx.now());
            self.has_synchronised |= machines.is_alone();
        } else {
            (self.member_since, self.has_linked, self.has_synchronised) = (None, false, false);
        }
        if self.waiters.is_empty() {
            return;
        }
        let result = if self.is_ready(cx.core) {
            Ok(Response::Ready(()))
        } else if !machines.is_applying()
            && let Err(error) = cx.require_membership()
        {
            Err(error)
        } else {
            return;
        };
        for (id, ()) in self.waiters.take_where(|()| true) {
            cx.finish(id, result.clone());
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.offline_at
            .into_iter()
            .chain(self.waiters.wake_at())
            .min()
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut RequestContext<'_>) {
        if self.offline_at.take_if(|at| *at <= cx.now()).is_some() {
            self.has_synchronised |= !self.has_linked;
        }
        for (id, ()) in self.waiters.take_due(cx.now()) {
            cx.finish(id, Err(self.timeout_error(cx)));
        }
    }

    fn timeout_error(&self, cx: &RequestContext<'_>) -> Error {
        let members = cx.core.machines().members();
        match cx.require_membership() {
            Err(error) => Error {
                kind: ErrorKind::Timeout,
                ..error
            },
            Ok(()) if self.has_synchronised => {
                timed_out("this bot is a member, but has not taken up its vote yet")
            }
            Ok(())
                if members
                    .iter()
                    .any(|member| cx.core.links().is_linked(member)) =>
            {
                timed_out("this bot is a member, but is still synchronising the shared data")
            }
            Ok(())
                if members
                    .iter()
                    .any(|member| cx.core.machines().is_on_other_branch(member)) =>
            {
                timed_out("the members that this bot has reached are on another branch")
                    .with_hint("read this bot's status")
            }
            Ok(()) => timed_out("this bot is a member, but has not reached any other member")
                .with_hint("check that another member is running, and that its address is current"),
        }
    }
}
