//! The invariants about the life cycle and the rate limit of a link.
//!
//! A *member link* is one between two members. A bot has at most one with each peer, and only such
//! links carry posts.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;

use super::{Invariant, Verdict};
use crate::api::Request;
use crate::identity::BotId;
use crate::node::{Event, LinkId};
use crate::protocol::broadcast::PostDelivery;
use crate::protocol::link::LinkKind;
use crate::protocol::membership::MembershipEvent;
use crate::sim::network::{BotRef, Network};
use crate::sim::observation::SimObservation;
use crate::time::Instant;
use crate::util::token_bucket::Rate;

/// How many bursts a link may carry beyond its rate. Its token bucket starts with one, and it is
/// closed at a deficit of four more (P-9).
const MAX_BURSTS: u64 = 5;

struct ObservedLink {
    peer: BotId,
    opened_at: Instant,
    /// The same instant on the host's clock.
    opened_at_local: Instant,
    posts: u64,
    /// `false` once either end has been removed. The link stays open for a few seconds (M-48).
    is_member_link: bool,
}

/// The links of one run of a bot.
struct BotLinks {
    rate: Rate,
    open: BTreeMap<LinkId, ObservedLink>,
    closed: BTreeSet<LinkId>,
}

impl BotLinks {
    fn member_link(&self, peer: &BotId) -> Option<&ObservedLink> {
        let mut open = self.open.values();
        open.find(|link| link.is_member_link && link.peer == *peer)
    }
}

#[derive(Default)]
pub(super) struct LinkModel {
    bots: BTreeMap<usize, BotLinks>,
    /// The number of requests for a permanent link, on all bots. `check_degree` allows one more
    /// link for each.
    pub(super) pinned: usize,
}

impl LinkModel {
    pub(super) fn on_start(&mut self, bot: usize, rate: Rate) {
        let links = BotLinks {
            rate,
            open: BTreeMap::new(),
            closed: BTreeSet::new(),
        };
        self.bots.insert(bot, links);
    }

    /// Follows the links of `bot`, and checks their life cycle and the rate of their posts.
    pub(super) fn observe(&mut self, net: &Network, bot: usize, seen: &SimObservation) -> Verdict {
        // `Connect` asks for a permanent link. The count never falls, so it is an upper bound.
        if let SimObservation::Request(_, Request::Connect(_)) = seen {
            self.pinned += 1;
        }
        let SimObservation::Protocol(event) = seen else {
            return Ok(());
        };
        let Some(links) = self.bots.get_mut(&bot) else {
            return Ok(());
        };

        let inconsistent = |message| Invariant::LinkConsistency.violated(bot, message);
        match event {
            // A link id is used only once in a run. This and the check of `LinkDown` apply to links
            // of every kind, while `open` has only those that opened as member links.
            Event::LinkUp { link, .. } if links.closed.contains(link) => {
                return inconsistent(format!("opened {link:?} after closing it"));
            }
            Event::LinkUp {
                link,
                peer,
                kind: LinkKind::Member,
                ..
            } => {
                if links.member_link(peer).is_some() {
                    return inconsistent(format!("opened a second link with {peer:?}"));
                }
                let state = ObservedLink {
                    peer: *peer,
                    opened_at: net.now(),
                    opened_at_local: net.local_time(bot),
                    posts: 0,
                    is_member_link: true,
                };
                links.open.insert(*link, state);
            }
            Event::LinkDown { link, .. } => {
                links.open.remove(link);
                if !links.closed.insert(*link) {
                    return inconsistent(format!("closed {link:?} twice"));
                }
            }
            Event::Membership(event) => {
                if let MembershipEvent::MemberChanged { member, status, .. } = **event
                    && status.is_none()
                {
                    let is_self = member == net.id(BotRef(bot));
                    for link in links.open.values_mut() {
                        link.is_member_link &= !is_self && link.peer != member;
                    }
                }
            }
            // A post is delivered only once the bot has durably recorded its position in its
            // author's sequence. Its link may have closed by then, which is no violation.
            Event::Broadcast(PostDelivery::Post(_, link)) if !links.closed.contains(link) => {
                let Some(state) = links.open.get_mut(link) else {
                    return inconsistent(format!("got a post on the unopened {link:?}"));
                };
                return state.count_post(net, bot, *link, links.rate);
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns since when both bots have had their present member link, if they have one.
    pub(super) fn linked_since(&self, net: &Network, one: usize, other: usize) -> Option<Instant> {
        let since = |bot: usize, peer: usize| {
            let peer = net.id(BotRef(peer));
            Some(self.bots.get(&bot)?.member_link(&peer)?.opened_at)
        };
        Some(since(one, other)?.max(since(other, one)?))
    }
}

impl ObservedLink {
    /// Counts a post that `bot` has received on this link, and checks the total against `rate`.
    fn count_post(&mut self, net: &Network, bot: usize, link: LinkId, rate: Rate) -> Verdict {
        self.posts += 1;

        // The bot refills its token bucket by its own clock, which may be wrong. Use the greater
        // of the two ages, rounded up.
        let local_age = net.local_time(bot).since(self.opened_at_local);
        let true_age = net.now().since(self.opened_at);
        let seconds = local_age.max(true_age).as_secs() + 1;

        let limit = MAX_BURSTS * u64::from(rate.burst) + u64::from(rate.per_second) * seconds;
        if self.posts > limit {
            let message = format!("got over {limit} posts on {link:?} in {seconds} s");
            return Invariant::RateLimited.violated(bot, message);
        }
        Ok(())
    }
}
