//! Claims on tasks. A claim lasts as long as its subscription.

use core::time::Duration;

use super::Reply;
use super::subscriptions::Subscription;
use crate::api::{self, Error, RequestId, Response};
use crate::node::Node;
use crate::protocol::claims::{ClaimUpdate, TaskId, Ticket};
use crate::time::Instant;

impl Node {
    pub(super) fn on_claim(
        &mut self,
        now: Instant,
        id: RequestId,
        params: &api::Claim,
    ) -> Result<Reply, Error> {
        self.require_membership()?;
        let (clocks, task) = (self.clocks(now), TaskId::new(&params.group, &params.key));
        let lease = Duration::from_millis(params.lease_ms);
        self.machines
            .claims
            .claim(clocks, task, Ticket(id.0), lease)?;
        // The subscription starts before the response, so that cancelling withdraws the bid.
        self.requests.subscriptions.insert(id, Subscription::Claim);
        Ok(Reply::Later)
    }

    pub(super) fn on_complete_claim(
        &mut self,
        now: Instant,
        params: &api::CompleteClaim,
    ) -> Result<Reply, Error> {
        let (clocks, task) = (self.clocks(now), TaskId::new(&params.group, &params.key));
        let retention = params
            .retention_ms
            .map_or(api::CompleteClaim::DEFAULT_RETENTION, Duration::from_millis);
        self.machines.claims.finish(clocks, task, retention)?;
        Ok(Reply::Now(Response::CompleteClaim(())))
    }

    /// Passes the task of the claim `id` to the next claimant, unless the claim has ended.
    pub(super) fn release_claim(&mut self, id: RequestId) {
        let clocks = self.clocks(self.now);
        self.machines.claims.release(clocks, Ticket(id.0));
    }

    /// Turns a change of a claim into the response or the last events of its subscription.
    pub(in crate::node) fn on_claim_update(&mut self, ticket: Ticket, update: ClaimUpdate) {
        let id = RequestId(ticket.0);
        match update {
            ClaimUpdate::Won => return self.finish(id, Ok(Response::Claim(true))),
            ClaimUpdate::AlreadyDone => self.finish(id, Ok(Response::Claim(false))),
            ClaimUpdate::Aborted => {
                let error = self
                    .require_membership()
                    .err()
                    .unwrap_or_else(Error::stopped);
                self.finish(id, Err(error));
            }
            ClaimUpdate::Lost => self.deliver(id, api::Event::ClaimLost),
            ClaimUpdate::Finished => {}
        }
        self.end_subscription(id);
    }
}
