//! Delays requests that will become possible in a moment.
//!
//! A program typically issues requests right after it has started its bot. At that time the bot has
//! no links, and may be about to be admitted. A held request is executed when its obstacle is gone.
//! If that takes too long, it is executed anyway, and fails with the error that names the obstacle.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::calls::DEFAULT_CALL_TIMEOUT_MS;
use super::millis;
use crate::api::{self, InvitedRole, MemberStatus, ProposalId, Request, RequestId};
use crate::node::Node;
use crate::time::Instant;

/// How long a request waits for this bot's admission, for its vote, or for a block of the ledger.
const MEMBERSHIP_WAIT: Duration = Duration::from_secs(10);
/// How long after a start or an admission requests wait for the first links.
const FIRST_LINKS_WAIT: Duration = Duration::from_secs(5);
/// How long a call waits for a member to advertise its command. A member announces a change within
/// one second (H-3.3).
const ADVERTISEMENT_WAIT: Duration = Duration::from_secs(3);
/// The interval at which posts are retried while the host has not polled the output queue.
const OUTPUT_RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of held requests that are neither posts nor writes. Each is examined after every
/// input.
const MAX_UNORDERED: usize = 256;

/// A class of requests that are held together.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HoldLane {
    /// Posts, which are executed in order.
    Posts,
    /// Writes of shared data, which are executed in order.
    Writes,
    /// Other requests that only a member can make.
    Unordered,
}

/// Returns the lane of `request`, or `None` if it is never held.
const fn lane(request: &Request) -> Option<HoldLane> {
    match request {
        Request::Publish(_) => Some(HoldLane::Posts),
        Request::Put(_)
        | Request::PutBatch(_)
        | Request::Delete(_)
        | Request::Increment(_)
        | Request::SendMessage(_)
        | Request::Acknowledge(_) => Some(HoldLane::Writes),
        Request::Call(_)
        | Request::CallAll(_)
        | Request::Claim(_)
        | Request::Connect(_)
        | Request::Invite(_)
        | Request::Propose(_)
        | Request::Vote(_)
        | Request::Resign(_)
        | Request::Leave(_) => Some(HoldLane::Unordered),
        _ => None,
    }
}

/// The held requests of each [`HoldLane`], with the times of their arrival.
#[derive(Default)]
pub(super) struct HeldRequests([BTreeMap<RequestId, (Instant, Request)>; 3]);

impl HeldRequests {
    pub(super) fn remove(&mut self, id: RequestId) -> Option<(Instant, Request)> {
        self.0.iter_mut().find_map(|lane| lane.remove(&id))
    }

    pub(super) fn ids(&self) -> Vec<RequestId> {
        self.0.iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Returns the number of posts that are held.
    pub(super) fn posts(&self) -> usize {
        self.0[HoldLane::Posts as usize].len()
    }

    /// Returns the requests that no earlier request is ordered before.
    fn candidates(&self) -> impl Iterator<Item = (&RequestId, &(Instant, Request))> {
        let [posts, writes, unordered] = &self.0;
        posts
            .iter()
            .take(1)
            .chain(writes.iter().take(1))
            .chain(unordered)
    }
}

impl Node {
    /// Executes a new request, unless it has to be held.
    pub(super) fn execute_or_hold(&mut self, now: Instant, id: RequestId, request: Request) {
        if let Some(lane) = lane(&request) {
            let held = self.requests.held.0[lane as usize].len();
            let has_obstacle = || self.hold_until(now, now, &request).is_some();
            let is_held = match lane {
                HoldLane::Posts | HoldLane::Writes => held > 0 || has_obstacle(),
                HoldLane::Unordered => held < MAX_UNORDERED && has_obstacle(),
            };
            if is_held {
                self.requests.held.0[lane as usize].insert(id, (now, request));
                return;
            }
        }
        self.execute_and_answer(now, id, request);
    }

    /// Executes the held requests that are first in their lanes and need not wait any longer.
    /// Returns `true` if there were any.
    pub(super) fn release_held(&mut self, now: Instant) -> bool {
        let candidates = self.requests.held.candidates();
        let deadlines: Vec<_> = candidates
            .map(|(id, (since, request))| (*id, self.hold_until(now, *since, request)))
            .collect();
        let mut has_released = false;
        for (id, deadline) in deadlines {
            self.requests.timeouts.set(id, deadline);
            if deadline.is_none()
                && let Some((since, mut request)) = self.requests.held.remove(id)
            {
                if let Request::Call(api::Call { timeout_ms, .. })
                | Request::CallAll(api::CallAll { timeout_ms, .. }) = &mut request
                {
                    let total = timeout_ms.unwrap_or(DEFAULT_CALL_TIMEOUT_MS);
                    *timeout_ms = Some(total.saturating_sub(millis(now.since(since))).max(1));
                }
                self.execute_and_answer(now, id, request);
                has_released = true;
            }
        }
        has_released
    }

    /// Returns the latest time until which a request that arrived at `since` is held, or `None` if
    /// it can be executed now.
    fn hold_until(&self, now: Instant, since: Instant, request: &Request) -> Option<Instant> {
        let mut until = self.start_up_obstacle(since, request);
        if let Request::Call(api::Call {
            timeout_ms: Some(timeout),
            ..
        })
        | Request::CallAll(api::CallAll {
            timeout_ms: Some(timeout),
            ..
        }) = request
        {
            until = until.map(|until| until.min(since + Duration::from_millis(*timeout)));
        }
        let until = until.filter(|until| *until > now && self.requests.stop.is_running());
        match request {
            Request::Publish(_) => until.or_else(|| self.backpressure_obstacle(now)),
            _ => until,
        }
    }

    /// Returns until when `request` waits for this bot's admission, links or peers, or `None` if it
    /// lacks none of these.
    fn start_up_obstacle(&self, since: Instant, request: &Request) -> Option<Instant> {
        let membership_deadline = since + MEMBERSHIP_WAIT;
        if !self.is_member() {
            let is_applying = self.join_state().is_some_and(|state| !state.is_failure());
            return is_applying.then_some(membership_deadline);
        }
        match request {
            Request::Publish(_) | Request::Claim(_)
                if !self.requests.readiness.has_linked && !self.is_alone() =>
            {
                self.first_links_deadline()
            }
            Request::Call(call) if call.member.is_none() && !self.is_offered(&call.command) => {
                let deadline = Some(since + ADVERTISEMENT_WAIT).max(self.first_links_deadline());
                deadline.filter(|_| !self.is_alone())
            }
            // M-14: a new voter takes up its vote one block after its admission.
            Request::Invite(_) | Request::Propose(_) | Request::Vote(_)
                if self.own_status() == Some(MemberStatus::Candidate) =>
            {
                Some(membership_deadline)
            }
            Request::Invite(invite) if invite.role != InvitedRole::Rejoin => self
                .first_links_deadline()
                .filter(|_| self.has_ledger() && !self.can_decide()),
            // A bare number is never held: the owner cannot have read that proposal (M-50).
            Request::Vote(vote) => {
                let number = vote.proposal.parse::<ProposalId>().ok()?.number;
                let ledger = self.ledger()?;
                let is_known =
                    ledger.state().proposal(number).is_some() || ledger.decision(number).is_some();
                (!is_known).then_some(membership_deadline)
            }
            _ => None,
        }
    }

    /// Returns when to retry a post that backpressure blocks, or `None` if nothing blocks it.
    fn backpressure_obstacle(&self, now: Instant) -> Option<Instant> {
        if !self.is_publish_blocked() {
            return None;
        }
        if self.check_output_capacity().is_err() {
            return Some(now + OUTPUT_RETRY_INTERVAL);
        }
        // Congestion of links or storage ends with an input.
        let rate_limit = self.machines.broadcast.rate_limited_until(now);
        Some(rate_limit.unwrap_or(now + Duration::MAX))
    }

    /// Returns the time after which this bot no longer expects that its first links are about to
    /// open, or `None` if it is not a member.
    pub(super) fn first_links_deadline(&self) -> Option<Instant> {
        Some(self.requests.readiness.member_since? + FIRST_LINKS_WAIT)
    }
}
