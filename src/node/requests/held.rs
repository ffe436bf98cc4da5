//! Delays requests that will become possible in a moment.
//!
//! A program typically issues requests right after it has started its bot. At that time the bot has
//! no links, and may be about to be admitted. A held request is executed when its obstacle is gone.
//! If that takes too long, it is executed anyway, and fails with the error that names the obstacle.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::calls::{DEFAULT_CALL_TIMEOUT_MS, is_offered};
use super::{Readiness, Stopping, millis, pause};
use crate::api::{self, InvitedRole, MemberStatus, ProposalId, Request, RequestId};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::time::Instant;

/// How long a request waits for this bot's admission, for its vote, or for a block of the ledger.
const MEMBERSHIP_WAIT: Duration = Duration::from_secs(10);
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
        | Request::Append(_)
        | Request::RemoveRecord(_)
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

#[derive(Default)]
pub(super) struct HeldRequests {
    /// The requests of each [`HoldLane`], with the times of their arrival.
    lanes: [BTreeMap<RequestId, (Instant, Request)>; 3],
    /// When the first of them has to be examined again.
    wake_at: Option<Instant>,
}

impl HeldRequests {
    /// Holds a new request, or returns it if it can be executed now.
    pub(super) fn hold(
        &mut self,
        core: &Core,
        readiness: &Readiness,
        stop: &Stopping,
        id: RequestId,
        request: Request,
    ) -> Option<Request> {
        let Some(lane) = lane(&request) else {
            return Some(request);
        };

        let now = core.now().instant;
        let held = &mut self.lanes[lane as usize];
        let has_obstacle = || hold_until(core, readiness, stop, now, &request).is_some();
        let is_held = match lane {
            // To keep the order, a request also waits behind any earlier one in its lane.
            HoldLane::Posts | HoldLane::Writes => !held.is_empty() || has_obstacle(),
            HoldLane::Unordered => held.len() < MAX_UNORDERED && has_obstacle(),
        };
        if !is_held {
            return Some(request);
        }

        held.insert(id, (now, request));
        None
    }

    /// Removes and returns the requests that need not wait any longer.
    ///
    /// Of the posts and of the writes, only the oldest is examined. The node calls this again after
    /// executing it, which releases the next.
    pub(super) fn release(
        &mut self,
        core: &Core,
        readiness: &Readiness,
        stop: &Stopping,
    ) -> Vec<(RequestId, Request)> {
        let [posts, writes, unordered] = &self.lanes;
        let deadlines: Vec<_> = (posts.iter().take(1))
            .chain(writes.iter().take(1))
            .chain(unordered)
            .map(|(id, (since, request))| (*id, hold_until(core, readiness, stop, *since, request)))
            .collect();
        self.wake_at = deadlines.iter().filter_map(|(_, deadline)| *deadline).min();

        let mut released = Vec::new();
        for (id, deadline) in deadlines {
            if deadline.is_none()
                && let Some((since, mut request)) = self.remove(id)
            {
                // The wait counts towards a call's timeout.
                if let Request::Call(api::Call { timeout_ms, .. })
                | Request::CallAll(api::CallAll { timeout_ms, .. }) = &mut request
                {
                    let total = timeout_ms.unwrap_or(DEFAULT_CALL_TIMEOUT_MS);
                    let waited = millis(core.now().instant.since(since));
                    // A timeout of 0 would be refused as an invalid argument.
                    *timeout_ms = Some(total.saturating_sub(waited).max(1));
                }
                released.push((id, request));
            }
        }
        released
    }

    pub(super) fn remove(&mut self, id: RequestId) -> Option<(Instant, Request)> {
        self.lanes.iter_mut().find_map(|lane| lane.remove(&id))
    }

    pub(super) fn ids(&self) -> Vec<RequestId> {
        self.lanes
            .iter()
            .flat_map(BTreeMap::keys)
            .copied()
            .collect()
    }

    pub(super) fn posts(&self) -> usize {
        self.lanes[HoldLane::Posts as usize].len()
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.wake_at
    }
}

/// Returns the latest time until which a request that arrived at `since` is held, or `None` if it
/// can be executed now.
fn hold_until(
    core: &Core,
    readiness: &Readiness,
    stop: &Stopping,
    since: Instant,
    request: &Request,
) -> Option<Instant> {
    let mut until = start_up_obstacle(core, readiness, since, request);

    // A call does not wait for longer than its own timeout.
    if let Request::Call(api::Call { timeout_ms, .. })
    | Request::CallAll(api::CallAll { timeout_ms, .. }) = request
        && let Some(timeout) = timeout_ms
    {
        until = until.map(|until| until.min(since + Duration::from_millis(*timeout)));
    }

    // The wait for a start-up obstacle ends at its deadline, or when the bot begins to stop. A post
    // still waits for backpressure, which has no such limit.
    let until = until.filter(|until| *until > core.now().instant && stop.is_running());
    match request {
        Request::Publish(_) => until.or_else(|| backpressure_obstacle(core)),
        _ => until,
    }
}

/// Returns until when `request`, which arrived at `since`, waits for this bot's admission, links or
/// peers, or `None` if it lacks none of these. The time may have passed already.
fn start_up_obstacle(
    core: &Core,
    readiness: &Readiness,
    since: Instant,
    request: &Request,
) -> Option<Instant> {
    let machines = core.machines();
    let membership_deadline = since + MEMBERSHIP_WAIT;

    // An applicant may be admitted at any moment. Any other non-member has nothing to wait for.
    if !machines.is_member() {
        return machines.is_applying().then_some(membership_deadline);
    }

    // A bot that has just started takes the other members for offline, until it has linked and
    // received their HEADs. A call waits for that, instead of failing (K-9). A member that counts
    // as online already needs no such wait, and neither does this bot itself.
    let is_unheard = |member: &BotId| {
        let has_news = readiness.has_linked() && machines.heads.get(member).is_some();
        *member != core.id() && !has_news && !machines.commands.is_online(member)
    };

    match request {
        // An outdated bot opens no member links, so waiting would not help (M-68.3).
        _ if machines.is_outdated() => None,
        // A sole voter that was restored from a backup refuses requests that need a block, until it
        // is linked with all other members (M-33). A bot that is the only member expects no links,
        // so it waits neither here nor below.
        _ if pause::refuses(core, request) => readiness
            .first_links_deadline()
            .filter(|_| !machines.is_alone()),
        // Without a link, no other member would receive the post, or the bid for the claim.
        Request::Publish(_) | Request::Claim(_)
            if !readiness.has_linked() && !machines.is_alone() =>
        {
            readiness.first_links_deadline()
        }
        // A member may be about to advertise the command, or its bot info may arrive with the first
        // links. Wait for whichever takes longer.
        Request::Call(call) if call.member.is_none() && !is_offered(core, &call.command) => {
            let deadline = Some(since + ADVERTISEMENT_WAIT).max(readiness.first_links_deadline());
            deadline.filter(|_| !machines.is_alone())
        }
        // Wait for news of a named callee. If the name is not found, execution reports that at
        // once.
        Request::Call(call) => {
            let callee = core.members().find(call.member.as_ref()?).ok()?;
            readiness
                .first_links_deadline()
                .filter(|_| is_unheard(&callee))
        }
        Request::CallAll(_) if machines.members().iter().any(is_unheard) => {
            readiness.first_links_deadline()
        }
        // These requests need this bot's vote, which a new voter takes up one block after its
        // admission (M-14).
        Request::Invite(_) | Request::Propose(_) | Request::Vote(_)
            if machines.own_status() == Some(MemberStatus::Candidate) =>
        {
            Some(membership_deadline)
        }
        // An invitation needs a quorum to admit the applicant, and the first links may bring one.
        // An invitation to rejoin admits nobody, so it needs none.
        Request::Invite(invite) if invite.role != InvitedRole::Rejoin => readiness
            .first_links_deadline()
            .filter(|_| machines.is_voted() && !core.can_decide()),
        // A vote can name a proposal whose block has not arrived yet. It waits only if it gives the
        // full id. A bare number could come to denote a proposal that the owner has never read
        // (M-50).
        Request::Vote(vote) => {
            let number = vote.proposal.parse::<ProposalId>().ok()?.number;
            let ledger = machines.ledger()?;
            let is_known =
                ledger.state().proposal(number).is_some() || ledger.decision(number).is_some();
            (!is_known).then_some(membership_deadline)
        }
        _ => None,
    }
}

/// Returns when to retry a post that backpressure blocks, or `None` if nothing blocks it.
fn backpressure_obstacle(core: &Core) -> Option<Instant> {
    let now = core.now().instant;
    if !core.is_publish_blocked() {
        return None;
    }
    if core.outbox().is_full() {
        return Some(now + OUTPUT_RETRY_INTERVAL);
    }
    // Without a deadline from broadcast, the post waits for the host to confirm a write. That is an
    // input, after which held requests are examined anyway, so no timer is needed.
    let deadline = core.machines().broadcast.blocked_until(now);
    Some(deadline.unwrap_or(now + Duration::MAX))
}
