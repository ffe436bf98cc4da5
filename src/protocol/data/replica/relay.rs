//! Passes on polls, each once, and returns the answers the way that the poll came.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

use super::poll::{Poll, PollId};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;
use crate::time::Now;

/// How long the way back is remembered: longer than any asker waits.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Most polls that are remembered: a thousand bots that all start within a minute.
const MAX_POLLS: usize = 2_048;
/// A bot may ask twice in this span: once for what is new, once whether its result is right.
const PAUSE: Duration = Duration::from_secs(10);
/// Polls of about now are told from old ones that somebody kept, by clocks that may differ so much.
const FRESH_MS: u64 = 10 * 60 * 1000;
/// In a community with more members than this, a poll is answered by lot.
pub(super) const ALL_ANSWER: usize = 32;
/// How many answer by lot, about: three quarters of the smallest community with lots, and enough that a third who lie
/// seldom outvote the others.
const DRAWN: u64 = 24;

#[derive(Debug)]
struct Passed {
    asker: BotId,
    /// Nothing for an own one.
    back: Option<LinkId>,
    /// Who answered.
    claims: BTreeSet<BotId>,
}

#[derive(Debug)]
struct Requester {
    newest: Poll,
    /// When its last two were taken, of those dated about now, and of others: whoever kept old ones and plays them again must
    /// not use up what a bot may ask.
    fresh: [Option<Instant>; 2],
    stale: [Option<Instant>; 2],
}

/// What was asked lately, by whom, and from where.
#[derive(Debug, Default)]
pub(super) struct Relay {
    polls: BTreeMap<PollId, Passed>,
    order: VecDeque<(Instant, PollId)>,
    askers: BTreeMap<BotId, Requester>,
}

/// What is to be done with a poll.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// It is new: once its signature is checked, take it.
    New,
    /// It came already, by another way.
    Known,
    /// Its asker has signed a later one, this one: told to a bot whose clock went back, it gets on.
    Old(Poll),
    /// Its asker asks too often.
    Often,
}

fn is_fresh(now: Now, poll: &Poll) -> bool {
    now.wall.0.abs_diff(poll.at.0) <= FRESH_MS
}

impl Relay {
    pub(super) fn look(&self, now: Now, poll: &Poll) -> Admission {
        let asker = self.askers.get(&poll.asker);
        if self.polls.contains_key(&poll.id())
            || asker.is_some_and(|asker| asker.newest.at == poll.at)
        {
            return Admission::Known;
        }
        let Some(asker) = asker else {
            return Admission::New;
        };
        if poll.at <= asker.newest.at {
            return Admission::Old(asker.newest);
        }
        let times = if is_fresh(now, poll) {
            &asker.fresh
        } else {
            &asker.stale
        };
        match times[0] {
            Some(before) if now.instant.since(before) < PAUSE => Admission::Often,
            _ => Admission::New,
        }
    }

    /// Remembers a poll that is genuine, and from where it came.
    pub(super) fn take(&mut self, now: Now, poll: &Poll, back: Option<LinkId>) {
        self.forget_old(now.instant);
        let asker = self.askers.entry(poll.asker).or_insert(Requester {
            newest: *poll,
            fresh: [None; 2],
            stale: [None; 2],
        });
        asker.newest = *poll;
        let times = if is_fresh(now, poll) {
            &mut asker.fresh
        } else {
            &mut asker.stale
        };
        *times = [times[1], Some(now.instant)];
        let id = poll.id();
        self.polls.insert(
            id,
            Passed {
                asker: poll.asker,
                back,
                claims: BTreeSet::new(),
            },
        );
        self.order.push_back((now.instant, id));
    }

    /// The newest poll of a bot.
    pub(super) fn newest(&self, asker: &BotId) -> Option<&Poll> {
        self.askers.get(asker).map(|asker| &asker.newest)
    }

    /// Where a member's answer to a poll goes from here; nothing when the poll is not known or was answered by it.
    pub(super) fn way_of_claim(&self, poll: &PollId, member: &BotId) -> Option<NextHop> {
        let passed = self
            .polls
            .get(poll)
            .filter(|passed| !passed.claims.contains(member) && *member != passed.asker)?;
        Some(passed.back.map_or(NextHop::Here, NextHop::Link))
    }

    /// Remembers that a member answered.
    pub(super) fn take_claim(&mut self, poll: &PollId, member: BotId) {
        if let Some(passed) = self.polls.get_mut(poll) {
            passed.claims.insert(member);
        }
    }

    /// Forgets who is no member.
    pub(super) fn keep(&mut self, is_member: impl Fn(&BotId) -> bool) {
        self.askers.retain(|asker, _| is_member(asker));
    }

    fn forget_old(&mut self, now: Instant) {
        let is_old = |(at, _): &(Instant, PollId)| now.since(*at) >= REMEMBERED;
        while self.order.front().is_some_and(is_old) || self.order.len() >= MAX_POLLS {
            let Some((_, id)) = self.order.pop_front() else {
                break;
            };
            self.polls.remove(&id);
        }
    }
}

/// Where an answer goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextHop {
    Here,
    Link(LinkId),
}

/// Whether a member answers a poll, in a community of so many. The asker's neighbours answer always.
pub(super) fn is_drawn(poll: &PollId, member: &BotId, members: usize) -> bool {
    if members <= ALL_ANSWER {
        return true;
    }
    let hash = sha256(&[b"interbot lot 1\0", &poll.0, member.as_bytes()]);
    let lot = hash
        .first_chunk()
        .map_or(0, |first| u64::from_be_bytes(*first));
    // The upper half of the product is the lot, stretched to 0 … members − 1.
    let place = (u128::from(lot) * members as u128) >> 64;
    place < u128::from(DRAWN)
}
