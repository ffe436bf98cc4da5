//! The invariants about the posts that one bot delivers to its application's subscriptions.
//!
//! A bot *accepts* a post when it comes out of the broadcast, and then *owes* it to each matching
//! subscription. A *gap* is a number of one author's posts that the bot has skipped, which it must
//! report to every subscription. A *run* lasts from one start of the bot to the next.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use core::time::Duration;

use super::posts::{Author, Order};
use super::{Invariant, Verdict};
use crate::api::{self, Request, RequestId};
use crate::identity::BotId;
use crate::node::Event;
use crate::protocol::broadcast::{MAX_POST_BODY, Post, PostDelivery, PostId};
use crate::sim::observation::SimObservation;

/// For at least this long after a start, a [subscription](api::Subscribe) begins with the posts of
/// that run.
const EARLY_PERIOD: Duration = Duration::from_secs(30);
/// The number of posts that are certain to fit the 4 MiB which a bot keeps for that.
const MIN_EARLY_POSTS: usize = (4 << 20) / MAX_POST_BODY;

#[derive(Default)]
struct Subscription {
    pattern: String,
    /// The number of the bot's subscriptions that had ended when this one opened.
    predecessors: u64,
    received: BTreeSet<PostId>,
    order: Order,
    owed: BTreeSet<PostId>,
    /// For each author, the number of skipped posts that have yet to be reported.
    owed_gaps: BTreeMap<BotId, u64>,
}

impl Subscription {
    fn matches(&self, post: &Post) -> bool {
        match self.pattern.strip_suffix('*') {
            Some(prefix) => post.topic().starts_with(prefix),
            None => post.topic() == self.pattern,
        }
    }

    fn expect(&mut self, post: &Post) {
        if self.matches(post) {
            self.owed.insert(post.id());
        }
    }
}

/// What is forgotten at a start.
#[derive(Default)]
struct Run {
    accepted: BTreeMap<PostId, Post>,
    /// The patterns of the requests to subscribe that have not been answered.
    requested: BTreeMap<RequestId, String>,
    open: BTreeMap<RequestId, Subscription>,
    /// The combined progress of the subscriptions that have ended, or `None` if none has ended.
    ended: Option<Order>,
    has_lost_storage: bool,
}

#[derive(Default)]
pub(super) struct Subscriptions {
    run: Run,
    /// The number of subscriptions that have ended, also by a crash.
    ended: u64,
    /// For each post of an ended subscription, how many others had ended before that one.
    consumed: BTreeMap<PostId, u64>,
    /// The combined progress of the subscriptions of earlier runs.
    earlier: Order,
}

impl Subscriptions {
    /// Ends the subscriptions of the previous run. A bot that has lost stored state may deliver any
    /// post again, so everything is forgotten then.
    pub(super) fn on_start(&mut self) {
        while let Some((_, subscription)) = self.run.open.pop_first() {
            self.on_end(subscription);
        }
        let run = core::mem::take(&mut self.run);
        self.earlier.merge(run.ended.unwrap_or_default());
        if run.has_lost_storage {
            *self = Self::default();
        }
    }

    /// Follows the subscriptions of `bot` and the posts that it accepts, and checks each delivery.
    ///
    /// `author` returns what the holder of a key has published, if it is honest. `uptime` is the
    /// age of the current run on the bot's own clock.
    pub(super) fn observe<'a>(
        &mut self,
        bot: usize,
        uptime: Duration,
        author: impl Fn(&BotId) -> Option<&'a Author>,
        seen: &SimObservation,
    ) -> Verdict {
        let run = &mut self.run;
        match seen {
            // A subscription opens only with a successful response, and has the id of its request.
            SimObservation::Request(id, Request::Subscribe(request)) => {
                run.requested.insert(*id, request.topic.clone());
            }
            SimObservation::Response(id, result) => {
                if let Some(pattern) = run.requested.remove(id)
                    && result.is_ok()
                {
                    self.on_open(*id, pattern, uptime);
                }
            }
            SimObservation::Protocol(Event::Broadcast(delivery)) => {
                return run.on_accepted(bot, delivery);
            }
            SimObservation::Delivery(id, api::Event::Post(post)) => {
                return self.on_post(bot, *id, author(&post.from.id), post);
            }
            // Only an unreported gap is a violation. Reporting more than is owed is not checked.
            SimObservation::Delivery(id, api::Event::PostGap { from, count }) => {
                if let Some(subscription) = run.open.get_mut(id)
                    && let Some(owed) = subscription.owed_gaps.get_mut(&from.id)
                {
                    *owed = owed.saturating_sub(*count);
                }
            }
            SimObservation::Delivery(id, api::Event::Ended) => {
                if let Some(subscription) = run.open.remove(id) {
                    self.on_end(subscription);
                }
            }
            // The loss shows only in the next run, so `on_start` acts on it.
            SimObservation::StorageLost => run.has_lost_storage = true,
            _ => {}
        }
        Ok(())
    }

    fn on_open(&mut self, id: RequestId, pattern: String, uptime: Duration) {
        let mut subscription = Subscription {
            pattern,
            predecessors: self.ended,
            order: self.earlier.clone(),
            ..Subscription::default()
        };

        // Soon after a start, a subscription also owes the posts that were accepted before it
        // opened. That is certain only if they all fit the bot's buffer, and no ended subscription
        // can have consumed them.
        let run = &mut self.run;
        if uptime < EARLY_PERIOD && run.accepted.len() <= MIN_EARLY_POSTS && run.ended.is_none() {
            for post in run.accepted.values() {
                subscription.expect(post);
            }
        }
        run.open.insert(id, subscription);
    }

    fn on_end(&mut self, subscription: Subscription) {
        for post in subscription.received {
            self.consumed.entry(post).or_insert(self.ended);
        }
        self.ended += 1;
        self.run
            .ended
            .get_or_insert_default()
            .merge(subscription.order);
    }

    /// Checks a post that `bot` has delivered to a subscription. `author` is `None` if the post's
    /// author is not honest.
    fn on_post(
        &mut self,
        bot: usize,
        subscription: RequestId,
        author: Option<&Author>,
        delivered: &api::Post,
    ) -> Verdict {
        // The bot must have accepted this very post, and the subscription must match its topic.
        let post = parse_id(delivered).and_then(|id| self.run.accepted.get(&id));
        let is_same = |post: &&Post| {
            post.topic() == delivered.topic && post.body() == delivered.body.as_bytes()
        };
        let Some(post) = post.filter(is_same) else {
            let message = format!("delivered a post that it had not received: {delivered:?}");
            return Invariant::Authentic.violated(bot, message);
        };
        let id = post.id();
        let subscription = self.run.open.get_mut(&subscription);
        let Some(subscription) = subscription.filter(|open| open.matches(post)) else {
            let message = format!("delivered {id:?} without a subscription to its topic");
            return Invariant::Authentic.violated(bot, message);
        };
        subscription.owed.remove(&id);

        // Subscriptions that are open at the same time each get the post. One that opened after
        // another had received the post and ended must not get it again. `consumer` is the position
        // of that other one in the order of ending. It is below `predecessors` if it had ended when
        // this one opened.
        let consumer = self.consumed.get(&id);
        let was_consumed = consumer.is_some_and(|consumer| *consumer < subscription.predecessors);
        if !subscription.received.insert(id) || was_consumed {
            return Invariant::AtMostOnce.violated(bot, format!("delivered {id:?} twice"));
        }

        // Nothing is promised about the order of the posts of a Byzantine author.
        match author {
            Some(author) => subscription.order.advance(bot, author, post),
            None => Ok(()),
        }
    }

    /// Checks that the open subscriptions have received what the bot has accepted for them.
    pub(super) fn check_complete(&self, bot: usize) -> Verdict {
        for subscription in self.run.open.values() {
            let missing = match subscription.owed.first() {
                Some(id) => format!("{id:?}"),
                None if subscription.owed_gaps.values().any(|count| *count > 0) => "a gap".into(),
                None => continue,
            };
            let pattern = &subscription.pattern;
            let message = format!("withholds {missing} from its subscription to {pattern:?}");
            return Invariant::CompleteDelivery.violated(bot, message);
        }
        Ok(())
    }
}

impl Run {
    fn on_accepted(&mut self, bot: usize, delivery: &PostDelivery) -> Verdict {
        for subscription in self.open.values_mut() {
            match delivery {
                PostDelivery::Post(post, _) => subscription.expect(post),
                PostDelivery::Gap { author, count } => {
                    let owed = subscription.owed_gaps.entry(*author).or_default();
                    *owed = owed.saturating_add(*count);
                }
            }
        }
        if let PostDelivery::Post(post, _) = delivery
            && self.accepted.insert(post.id(), post.clone()).is_some()
        {
            return Invariant::AtMostOnce.violated(bot, format!("accepted {:?} twice", post.id()));
        }
        Ok(())
    }
}

fn parse_id(post: &api::Post) -> Option<PostId> {
    let (incarnation, seq) = post.id.split_at_checked(16)?;
    Some(PostId {
        author: post.from.id,
        incarnation: u64::from_str_radix(incarnation, 16).ok()?,
        seq: u64::from_str_radix(seq, 16).ok()?,
    })
}
