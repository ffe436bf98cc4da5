//! Passes on polls, each once, and returns the answers the way that the poll came.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

use super::root_query::{RootQuery, RootQueryId};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;
use crate::time::Now;

/// How long the way back is remembered: longer than any asker waits.
const ROUTE_LIFETIME: Duration = Duration::from_secs(60);
/// Most polls that are remembered: a thousand bots that all start within a minute.
const MAX_ROUTES: usize = 2_048;
/// A bot may ask twice in this span: once for what is new, once whether its result is right.
const QUERY_RATE_WINDOW: Duration = Duration::from_secs(10);
/// Polls of about now are told from old ones that somebody kept, by clocks that may differ so much.
const MAX_FRESH_SKEW_MS: u64 = 10 * 60 * 1000;
/// In a community with more members than this, a poll is answered by lot.
pub(super) const SAMPLING_THRESHOLD: usize = 32;
/// How many answer by lot, about: three quarters of the smallest community with lots, and enough that a third who lie
/// seldom outvote the others.
const SAMPLE_SIZE: u64 = 24;

#[derive(Debug)]
struct QueryRoute {
    requester: BotId,
    /// Nothing for an own one.
    upstream: Option<LinkId>,
    /// Who answered.
    reporters: BTreeSet<BotId>,
}

#[derive(Debug)]
struct Requester {
    newest: RootQuery,
    /// When its last two were taken, of those dated about now, and of others: whoever kept old ones and plays them again must
    /// not use up what a bot may ask.
    fresh: [Option<Instant>; 2],
    stale: [Option<Instant>; 2],
}

/// What was asked lately, by whom, and from where.
#[derive(Debug, Default)]
pub(super) struct QueryRouter {
    routes: BTreeMap<RootQueryId, QueryRoute>,
    order: VecDeque<(Instant, RootQueryId)>,
    requesters: BTreeMap<BotId, Requester>,
}

/// What is to be done with a poll.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum QueryCheck {
    /// It is new: once its signature is checked, take it.
    New,
    /// It came already, by another way.
    Duplicate,
    /// Its asker has signed a later one, this one: told to a bot whose clock went back, it gets on.
    Superseded(RootQuery),
    /// Its asker asks too often.
    RateLimited,
}

fn is_fresh(now: Now, query: &RootQuery) -> bool {
    now.wall.0.abs_diff(query.timestamp.0) <= MAX_FRESH_SKEW_MS
}

impl QueryRouter {
    pub(super) fn check(&self, now: Now, query: &RootQuery) -> QueryCheck {
        let requester = self.requesters.get(&query.requester);
        if self.routes.contains_key(&query.id())
            || requester.is_some_and(|requester| requester.newest.timestamp == query.timestamp)
        {
            return QueryCheck::Duplicate;
        }
        let Some(requester) = requester else {
            return QueryCheck::New;
        };
        if query.timestamp <= requester.newest.timestamp {
            return QueryCheck::Superseded(requester.newest);
        }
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

    /// Remembers a poll that is genuine, and from where it came.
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
        self.routes.insert(
            id,
            QueryRoute {
                requester: query.requester,
                upstream,
                reporters: BTreeSet::new(),
            },
        );
        self.order.push_back((now.instant, id));
    }

    /// The newest poll of a bot.
    pub(super) fn newest(&self, requester: &BotId) -> Option<&RootQuery> {
        self.requesters
            .get(requester)
            .map(|requester| &requester.newest)
    }

    /// Where a member's answer to a poll goes from here; nothing when the poll is not known or was answered by it.
    pub(super) fn report_next_hop(&self, query: &RootQueryId, member: &BotId) -> Option<NextHop> {
        let route = self
            .routes
            .get(query)
            .filter(|route| !route.reporters.contains(member) && *member != route.requester)?;
        Some(route.upstream.map_or(NextHop::Local, NextHop::Link))
    }

    /// Remembers that a member answered.
    pub(super) fn mark_reported(&mut self, query: &RootQueryId, member: BotId) {
        if let Some(route) = self.routes.get_mut(query) {
            route.reporters.insert(member);
        }
    }

    /// Forgets who is no member.
    pub(super) fn retain_members(&mut self, is_member: impl Fn(&BotId) -> bool) {
        self.requesters.retain(|requester, _| is_member(requester));
    }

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

/// Where an answer goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextHop {
    Local,
    Link(LinkId),
}

/// Whether a member answers a poll, in a community of so many. The asker's neighbours answer always.
pub(super) fn is_sampled(query: &RootQueryId, member: &BotId, members: usize) -> bool {
    if members <= SAMPLING_THRESHOLD {
        return true;
    }
    let hash = sha256(&[b"interbot lot 1\0", &query.0, member.as_bytes()]);
    let sample = hash
        .first_chunk()
        .map_or(0, |first| u64::from_be_bytes(*first));
    // The upper half of the product is the lot, stretched to 0 … members − 1.
    let rank = (u128::from(sample) * members as u128) >> 64;
    rank < u128::from(SAMPLE_SIZE)
}
