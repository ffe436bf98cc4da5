//! Waits until the neighbours have this bot's data.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::{Readiness, Reply, RequestContext};
use crate::api::{self, Error, RequestId, Response};
use crate::protocol::data::replica::Holding;
use crate::time::Instant;

/// The data for which each request waits, and its deadline.
#[derive(Default)]
pub(super) struct Replications(BTreeMap<RequestId, (Holding, Instant)>);

impl Replications {
    pub(super) fn replicate(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: &api::ReplicateData,
    ) -> Result<Reply, Error> {
        cx.require_membership()?;
        let now = cx.now();
        let deadline = now + Duration::from_millis(params.timeout_ms);
        let holding = cx.core.replica().holding(now);
        self.0.insert(id, (holding, deadline));
        Ok(Reply::Later)
    }

    /// Answers the requests that need not or cannot wait any longer.
    pub(super) fn advance(
        &mut self,
        cx: &mut RequestContext<'_>,
        readiness: &Readiness,
        is_stopping: bool,
    ) {
        let now = cx.core.now();
        let expects_links = readiness.first_links_deadline() > Some(now.instant);

        self.0.retain(|id, (holding, deadline)| {
            let replica = cx.core.replica();
            let missing = replica.replicate(now, holding).missing;
            let has_links = replica.has_neighbours() || expects_links;
            if !missing.is_empty() && has_links && now.instant < *deadline && !is_stopping {
                return true;
            }

            let missing = cx.core.members().all_named(&missing);
            cx.finish(*id, Ok(Response::ReplicateData(missing)));
            false
        });
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(&id);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.0.values().map(|(_, deadline)| *deadline).min()
    }
}
