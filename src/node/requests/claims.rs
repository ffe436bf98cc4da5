//! Claims on tasks. A claim's ticket is the id of its request, and it lasts as long as the
//! subscription.

use core::time::Duration;

use super::{Reply, RequestContext, Waiting};
use crate::api::{self, Error, RequestId, Response};
use crate::node::core::Core;
use crate::protocol::claims::{ClaimUpdate, TaskId, Ticket};
use crate::time::Instant;

/// The claims that the application has to renew. Each has a deadline once it is won.
#[derive(Default)]
pub(super) struct Renewals(Waiting<Renewal>);

struct Renewal {
    task: TaskId,
    lease: Duration,
    is_won: bool,
}

impl Renewals {
    pub(super) fn renew(&mut self, cx: &RequestContext<'_>, params: &api::RenewClaim) -> Response {
        let task = TaskId::new(&params.group, &params.key);
        let mut won = self
            .0
            .take_where(|claim| claim.is_won && claim.task == task);
        let Some((id, claim)) = won.pop() else {
            return Response::RenewClaim(false);
        };
        self.start_lease(cx.now(), id, claim);
        Response::RenewClaim(true)
    }

    pub(super) fn handle_update(&mut self, now: Instant, ticket: Ticket, update: ClaimUpdate) {
        let id = RequestId(ticket.0);
        if let Some(mut claim) = self.0.remove(id)
            && update == ClaimUpdate::Won
        {
            claim.is_won = true;
            self.start_lease(now, id, claim);
        }
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(id);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.0.wake_at()
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut RequestContext<'_>) {
        for (id, _) in self.0.take_due(cx.now()) {
            release(cx.core, id);
            handle_update(cx, Ticket(id.0), ClaimUpdate::Lost(None));
        }
    }

    fn start_lease(&mut self, now: Instant, id: RequestId, claim: Renewal) {
        let deadline = now + claim.lease;
        self.0.wait(id, claim, Some(deadline));
    }
}

pub(super) fn claim(
    cx: &mut RequestContext<'_>,
    renewals: &mut Renewals,
    id: RequestId,
    params: &api::Claim,
) -> Result<Reply, Error> {
    cx.require_writer()?;
    let now = cx.core.now();
    let task = TaskId::new(&params.group, &params.key);
    let lease = Duration::from_millis(params.lease_ms);
    cx.core.claims().claim(now, task, Ticket(id.0), lease)?;
    if params.needs_renewal {
        let claim = Renewal {
            task,
            lease,
            is_won: false,
        };
        renewals.0.wait(id, claim, None);
    }
    Ok(Reply::Later)
}

pub(super) fn complete(
    cx: &mut RequestContext<'_>,
    params: &api::CompleteClaim,
) -> Result<Reply, Error> {
    // A bot that is leaving may still report work that it has done, so that nobody repeats it.
    cx.refuse_reader()?;
    let now = cx.core.now();
    let task = TaskId::new(&params.group, &params.key);
    let retention = params
        .retention_ms
        .map_or(api::CompleteClaim::DEFAULT_RETENTION, Duration::from_millis);
    cx.core.claims().finish(now, task, retention)?;
    Ok(Reply::Now(Response::CompleteClaim(())))
}

pub(super) fn winner(core: &Core, params: &api::GetClaimWinner) -> Response {
    let task = TaskId::new(&params.group, &params.key);
    let winner = core.machines().claims.winner(core.now().instant, task);
    Response::GetClaimWinner(winner.map(|id| core.members().named(id)))
}

/// Withdraws the bid or passes on the task, if `id` is a claim that has not ended.
pub(super) fn release(core: &mut Core, id: RequestId) {
    let now = core.now();
    core.claims().release(now, Ticket(id.0));
}

pub(super) fn handle_update(cx: &mut RequestContext<'_>, ticket: Ticket, update: ClaimUpdate) {
    let id = RequestId(ticket.0);
    let result = |cx: &RequestContext<'_>, is_won, winner| {
        let winner = cx.named(winner);
        Response::Claim(api::ClaimResult { is_won, winner })
    };
    match update {
        ClaimUpdate::Won => {
            // The subscription stays open while the claim is held. Any other update ends it.
            cx.open_subscription(id, result(cx, true, cx.core.id()));
            return;
        }
        ClaimUpdate::AlreadyDone(winner) => _ = cx.open_subscription(id, result(cx, false, winner)),
        ClaimUpdate::Aborted => {
            let error = cx.require_writer().err().unwrap_or_else(Error::stopped);
            cx.finish(id, Err(error));
        }
        ClaimUpdate::Lost(winner) => {
            let winner = winner.map(|winner| cx.named(winner));
            cx.deliver(id, api::Event::ClaimLost { winner });
        }
        ClaimUpdate::Finished => {}
    }
    cx.end_subscription(id);
}
