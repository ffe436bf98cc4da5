//! Waits until the neighbours have this bot's data, which they accept only from a member.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Readiness, Reply, RequestContext};
use crate::api::{self, Error, NamedBot, RequestId};
use crate::time::Instant;

/// How long a departure waits for the neighbours. The rest of its time is left for the commit.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Replications(BTreeMap<RequestId, Replication>);

#[derive(Clone, Copy)]
pub(super) struct Replication {
    pub(super) requested_at: Instant,
    deadline: Instant,
    /// `true` if the bot leaves afterwards.
    pub(super) is_departure: bool,
}

impl Replications {
    pub(super) fn replicate(
        &mut self,
        cx: &RequestContext<'_>,
        id: RequestId,
        params: &api::ReplicateData,
    ) -> Result<Reply, Error> {
        cx.require_membership()?;
        let timeout = Duration::from_millis(params.timeout_ms);
        Ok(self.wait(cx.now(), id, timeout, false))
    }

    pub(super) fn prepare_departure(
        &mut self,
        cx: &RequestContext<'_>,
        id: RequestId,
    ) -> Result<Reply, Error> {
        cx.ledger()?;
        Ok(self.wait(cx.now(), id, DEPARTURE_TIMEOUT, true))
    }

    fn wait(
        &mut self,
        now: Instant,
        id: RequestId,
        timeout: Duration,
        is_departure: bool,
    ) -> Reply {
        let replication = Replication {
            requested_at: now,
            deadline: now + timeout,
            is_departure,
        };
        self.0.insert(id, replication);
        Reply::Later
    }

    /// Schedules the sessions that the requests still need. Removes a request that need not or
    /// cannot wait any longer, and returns it with the members that may lack data.
    pub(super) fn pop_finished(
        &mut self,
        cx: &mut RequestContext<'_>,
        readiness: &Readiness,
        is_stopping: bool,
    ) -> Option<(RequestId, Replication, Vec<NamedBot>)> {
        let (id, replication, unconfirmed) = self.0.iter().find_map(|(id, replication)| {
            let now = cx.core.now();
            let replica = cx.core.replica();
            let unconfirmed = replica.replicate(now, replication.requested_at);
            let expects_links = readiness.first_links_deadline() > Some(now.instant);
            let has_links = replica.has_neighbours() || expects_links;
            let may_wait = has_links && now.instant < replication.deadline && !is_stopping;
            (unconfirmed.is_empty() || !may_wait).then_some((*id, *replication, unconfirmed))
        })?;

        self.0.remove(&id);
        Some((id, replication, cx.core.members().all_named(&unconfirmed)))
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(&id);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.0.values().map(|it| it.deadline).min()
    }
}
