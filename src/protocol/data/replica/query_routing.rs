//! Deduplication and rate limiting of root queries, and reverse-path routing of their reports (R-10
//! to R-13).

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

use super::query_messages::{RootQuery, RootQueryId};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::{Instant, Now};

/// How long the reverse path of a query is remembered. It is longer than any requester waits for
/// responses.
const ROUTE_LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of queries whose reverse path is remembered, enough for 1,000 bots that start
/// within a minute.
const MAX_ROUTES: usize = 2_048;
/// Time window in which a member may flood two root queries: one to find differences and one to
/// confirm the result.
const QUERY_RATE_WINDOW: Duration = Duration::from_secs(10);
/// Maximum difference in milliseconds between a query's timestamp and the local wall clock. A query
/// outside this range is treated as a possible replay.
const MAX_FRESH_SKEW_MS: u64 = 10 * 60 * 1000;
/// Community size above which only a random sample of the members responds to a root query.
pub(super) const SAMPLING_THRESHOLD: usize = 32;
/// Expected number of members that are sampled to respond to a root query in a large community. It
/// is large enough that a Byzantine third rarely forms the majority of a sample.
const SAMPLE_SIZE: u64 = 24;

/// The reverse path of one root query, along which the responses are routed.
#[derive(Debug)]
struct QueryRoute {
    requester: BotId,
    /// The link on which the query arrived, or `None` for this bot's own query.
    upstream: Option<LinkId>,
    /// The members whose reports have been seen, for dropping duplicates.
    reporters: BTreeSet<BotId>,
}

#[derive(Debug)]
struct Requester {
    newest: RootQuery,
    /// Arrival times of a member's last two queries with a current timestamp, for rate limiting.
    /// Stale queries are counted separately, so that replays cannot exhaust the limit.
    fresh: [Option<Instant>; 2],
    stale: [Option<Instant>; 2],
}

/// Reverse-path routing table of recent root queries, with a rate limit per requester.
#[derive(Debug, Default)]
pub(super) struct QueryRouter {
    routes: BTreeMap<RootQueryId, QueryRoute>,
    order: VecDeque<(Instant, RootQueryId)>,
    requesters: BTreeMap<BotId, Requester>,
}

/// The result of [`QueryRouter::check`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum QueryCheck {
    /// The query is new. Accept it if its signature is valid.
    New,
    /// The query has already arrived by another path.
    Duplicate,
    /// The received query is outdated: holds a newer query from the same requester. The newer one
    /// is sent back, so that a requester whose clock went backwards can choose a greater timestamp.
    Superseded(RootQuery),
    /// The requester has exceeded its rate limit.
    RateLimited,
}

fn is_fresh(now: Now, query: &RootQuery) -> bool {
    now.wall.0.abs_diff(query.timestamp.0) <= MAX_FRESH_SKEW_MS
}

impl QueryRouter {
    /// Checks whether a received root query is a duplicate, outdated or over its rate limit (R-10.2
    /// to ), without changing any state.
    pub(super) fn check(&self, now: Now, query: &RootQuery) -> QueryCheck {
        if self.routes.contains_key(&query.id()) {
            return QueryCheck::Duplicate;
        }
        let Some(requester) = self.requesters.get(&query.requester) else {
            return QueryCheck::New;
        };

        // Routes expire, but the requester's newest query is kept, so older ones cannot be
        // replayed. A requester's timestamps strictly increase, so an equal one is no new
        // query.
        if query.timestamp == requester.newest.timestamp {
            return QueryCheck::Duplicate;
        }
        if query.timestamp < requester.newest.timestamp {
            return QueryCheck::Superseded(requester.newest);
        }

        // Two queries are allowed in each window, so the last but one must be outside it. Queries
        // whose timestamp is far from the local clock are counted separately, so that replays of
        // old ones cannot use up the requester's limit.
        let times = if is_fresh(now, query) {
            &requester.fresh
        } else {
            &requester.stale
        };
        match times[0] {
            Some(before) if now.instant.since(before) < QUERY_RATE_WINDOW => {
                QueryCheck::RateLimited
            }
            _ => QueryCheck::New,
        }
    }

    /// Stores the reverse path of a verified query, and counts it against the requester's rate
    /// limit.
    pub(super) fn insert(&mut self, now: Now, query: &RootQuery, upstream: Option<LinkId>) {
        self.expire_routes(now.instant);

        let requester = self.requesters.entry(query.requester).or_insert(Requester {
            newest: *query,
            fresh: [None; 2],
            stale: [None; 2],
        });
        requester.newest = *query;
        let times = if is_fresh(now, query) {
            &mut requester.fresh
        } else {
            &mut requester.stale
        };
        *times = [times[1], Some(now.instant)];

        let id = query.id();
        let route = QueryRoute {
            requester: query.requester,
            upstream,
            reporters: BTreeSet::new(),
        };
        self.routes.insert(id, route);
        self.order.push_back((now.instant, id));
    }

    pub(super) fn newest(&self, requester: &BotId) -> Option<&RootQuery> {
        self.requesters
            .get(requester)
            .map(|requester| &requester.newest)
    }

    /// Returns the next hop on the reverse path for `member`'s response to a query.
    ///
    /// Returns `None` if the query is unknown, or if `member` is its requester or has already
    /// reported.
    pub(super) fn report_next_hop(&self, query: &RootQueryId, member: &BotId) -> Option<NextHop> {
        let route = self.routes.get(query)?;
        if route.reporters.contains(member) || *member == route.requester {
            return None;
        }
        Some(route.upstream.map_or(NextHop::Local, NextHop::Link))
    }

    /// Notes that `member` has reported, so that duplicates are dropped.
    pub(super) fn mark_reported(&mut self, query: &RootQueryId, member: BotId) {
        if let Some(route) = self.routes.get_mut(query) {
            route.reporters.insert(member);
        }
    }

    pub(super) fn retain_members(&mut self, is_member: impl Fn(&BotId) -> bool) {
        self.requesters.retain(|requester, _| is_member(requester));
    }

    /// Removes the expired routes, and also the oldest one if the table is full.
    fn expire_routes(&mut self, now: Instant) {
        let is_old = |(at, _): &(Instant, RootQueryId)| now.since(*at) >= ROUTE_LIFETIME;
        while self.order.front().is_some_and(is_old) || self.order.len() >= MAX_ROUTES {
            let Some((_, id)) = self.order.pop_front() else {
                break;
            };
            self.routes.remove(&id);
        }
    }
}

/// Where the reports for a query go: to this bot if it is the requester, and otherwise to the link
/// on which the query arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextHop {
    Local,
    Link(LinkId),
}

/// Returns `true` if `member` is in the pseudo-random sample that must report. `members` is the
/// community's size.
///
/// The requester's neighbours report even if they are not sampled.
pub(super) fn is_sampled(query: &RootQueryId, member: &BotId, members: usize) -> bool {
    if members <= SAMPLING_THRESHOLD {
        return true;
    }
    let hash = sha256(&[b"interbot report sample 1\0", &query.0, member.as_bytes()]);
    let sample = hash
        .first_chunk()
        .map_or(0, |first| u64::from_be_bytes(*first));
    // Multiply-shift maps the 64-bit sample uniformly to `0..members`.
    let rank = (u128::from(sample) * members as u128) >> 64;
    rank < u128::from(SAMPLE_SIZE)
}
