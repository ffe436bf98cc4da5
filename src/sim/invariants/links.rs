//! The invariants about the life cycle and the rate limit of a link.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;

use super::{Invariant, Verdict};
use crate::api::Request;
use crate::identity::BotId;
use crate::node::{Event, LinkId};
use crate::protocol::broadcast::PostDelivery;
use crate::protocol::link::LinkKind;
use crate::sim::network::{BotRef, Network};
use crate::sim::observation::SimObservation;
use crate::time::Instant;
use crate::util::token_bucket::Rate;

/// A link has one burst at first, and may run into a debt of four more (P-9).
const MAX_BURSTS: u64 = 5;

struct ObservedLink {
    peer: BotId,
    opened_at: Instant,
    /// The same instant on the host's clock.
    opened_at_local: Instant,
    posts: u64,
}

/// The links of one run of a bot.
struct BotLinks {
    rate: Rate,
    open: BTreeMap<LinkId, ObservedLink>,
    closed: BTreeSet<LinkId>,
}

#[derive(Default)]
pub(super) struct LinkModel {
    bots: BTreeMap<usize, BotLinks>,
    /// The number of requests for a permanent link, on all bots.
    pub(super) pinned: usize,
}

impl LinkModel {
    pub(super) fn on_start(&mut self, bot: usize, rate: Rate) {
        let (open, closed) = Default::default();
        self.bots.insert(bot, BotLinks { rate, open, closed });
    }

    pub(super) fn observe(&mut self, net: &Network, bot: usize, seen: &SimObservation) -> Verdict {
        if let SimObservation::Request(_, Request::Connect(_)) = seen {
            self.pinned += 1;
        }
        let (SimObservation::Protocol(event), Some(links)) = (seen, self.bots.get_mut(&bot)) else {
            return Ok(());
        };
        let inconsistent = |message| Invariant::LinkConsistency.violated(bot, message);
        match event {
            Event::LinkUp { link, .. } if links.closed.contains(link) => {
                return inconsistent(format!("opened {link:?} after closing it"));
            }
            Event::LinkUp {
                link,
                peer,
                kind: LinkKind::Member,
                ..
            } => {
                if links.open.values().any(|other| other.peer == *peer) {
                    return inconsistent(format!("opened a second link with {peer:?}"));
                }
                let state = ObservedLink {
                    peer: *peer,
                    opened_at: net.now(),
                    opened_at_local: net.local_time(bot),
                    posts: 0,
                };
                links.open.insert(*link, state);
            }
            Event::LinkDown { link, .. } => {
                links.open.remove(link);
                if !links.closed.insert(*link) {
                    return inconsistent(format!("closed {link:?} twice"));
                }
            }
            // A post is delivered once its cursor is durable, and its link may be closed by then.
            Event::Broadcast(PostDelivery::Post(_, link)) if !links.closed.contains(link) => {
                let Some(state) = links.open.get_mut(link) else {
                    return inconsistent(format!("got a post on the unopened {link:?}"));
                };
                state.posts += 1;
                let age = net.local_time(bot).since(state.opened_at_local);
                let seconds = age.max(net.now().since(state.opened_at)).as_secs() + 1;
                let Rate { per_second, burst } = links.rate;
                let limit = MAX_BURSTS * u64::from(burst) + u64::from(per_second) * seconds;
                if state.posts > limit {
                    let message = format!("got over {limit} posts on {link:?} in {seconds} s");
                    return Invariant::RateLimited.violated(bot, message);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns since when both bots have had their present member link, if they have one.
    pub(super) fn linked_since(&self, net: &Network, one: usize, other: usize) -> Option<Instant> {
        let since = |bot: usize, peer: usize| {
            let peer = net.id(BotRef(peer));
            let mut open = self.bots.get(&bot)?.open.values();
            Some(open.find(|link| link.peer == peer)?.opened_at)
        };
        Some(since(one, other)?.max(since(other, one)?))
    }
}
