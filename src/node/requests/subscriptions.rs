//! The life cycle of subscriptions, and the requests for posts.

use alloc::vec::Vec;

use super::{Reply, invalid_argument};
use crate::api::{self, Error, ErrorKind, Json, RequestId, Response};
use crate::identity::BotId;
use crate::node::{Action, Node};
use crate::protocol::broadcast::{MAX_TOPIC_LEN, Post, PublishError};
use crate::protocol::commands::CommandName;
use crate::time::Instant;

/// The source of a subscription's events.
pub(super) enum Subscription {
    /// The community and the bot itself.
    Events,
    /// Changes of shared data.
    Watch,
    /// Posts.
    Topic,
    /// The invocations of this command.
    Command(CommandName),
    /// The results of a call to all members.
    CallAll,
    /// Direct messages.
    Inbox,
    /// A claim, which is waiting or held.
    Claim,
}

impl Node {
    /// Answers the request `id` with `response`, and opens its subscription.
    pub(super) fn open_subscription(
        &mut self,
        id: RequestId,
        response: Response,
        subscription: Subscription,
    ) -> Reply {
        self.finish(id, Ok(response));
        self.requests.subscriptions.insert(id, subscription);
        Reply::Later
    }

    /// Emits an event of a subscription. Does nothing if the subscription has ended.
    pub(super) fn deliver(&mut self, subscription: RequestId, event: api::Event) {
        if self.requests.subscriptions.contains_key(&subscription) {
            self.outbox.push(Action::Deliver {
                subscription,
                event,
            });
        }
    }

    /// Ends a subscription with [`api::Event::Ended`]. Does nothing if it has ended already.
    pub(super) fn end_subscription(&mut self, id: RequestId) {
        self.deliver(id, api::Event::Ended);
        self.release_subscription(id);
    }

    /// Discards the state of a subscription, and undoes its effects on the state machines.
    pub(super) fn release_subscription(&mut self, id: RequestId) {
        let requests = &mut self.requests;
        match requests.subscriptions.remove(&id) {
            None => {}
            Some(Subscription::Events) => requests.feed.unsubscribe(id),
            Some(Subscription::Watch) => {
                requests.watchers.remove(&id);
            }
            Some(Subscription::Topic) => {
                requests.topics.remove(&id);
            }
            Some(Subscription::Command(name)) => self.remove_handler(id, &name),
            Some(Subscription::Inbox) => requests.inboxes.unsubscribe(id),
            Some(Subscription::Claim) => self.release_claim(id),
            Some(Subscription::CallAll) => {
                requests.awaited.remove(&id);
            }
        }
    }

    pub(super) fn on_cancel(&mut self, now: Instant, id: RequestId, target: RequestId) -> Reply {
        if target != id {
            let error = Error::new(ErrorKind::Cancelled, "the request was cancelled");
            self.finish(target, Err(error));
            self.abandon_invocations(now, target);
            self.end_subscription(target);
        }
        Reply::Now(Response::Cancel(()))
    }

    pub(super) fn on_publish(
        &mut self,
        now: Instant,
        params: &api::Publish,
    ) -> Result<Reply, Error> {
        self.require_membership()?;
        self.try_publish(now, &params.topic, params.body.as_bytes())?;
        Ok(Reply::Durable(Response::Publish(())))
    }

    pub(super) fn on_subscribe(
        &mut self,
        id: RequestId,
        params: api::Subscribe,
    ) -> Result<Reply, Error> {
        let len = params
            .topic
            .strip_suffix('*')
            .unwrap_or(&params.topic)
            .len();
        if len > MAX_TOPIC_LEN {
            return Err(invalid_argument(PublishError::TopicTooLong(len)));
        }
        self.requests.topics.insert(id, params.topic);
        Ok(self.open_subscription(id, Response::Subscribe(()), Subscription::Topic))
    }

    /// Passes a post to the subscriptions whose patterns match its topic.
    pub(super) fn deliver_post(&mut self, post: &Post) {
        let is_match = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => post.topic().starts_with(prefix),
            None => post.topic() == pattern,
        };
        let topics = self.requests.topics.iter();
        let matching = topics.filter(|(_, pattern)| is_match(pattern));
        for id in matching.map(|(id, _)| *id).collect::<Vec<_>>() {
            let post = api::Post {
                from: self.named(post.id().author),
                topic: post.topic().into(),
                body: Json::from_raw(post.body()),
            };
            self.deliver(id, api::Event::Post(post));
        }
    }

    /// Reports missed posts to all subscriptions to posts, because their topics are unknown.
    pub(super) fn deliver_post_gap(&mut self, author: BotId, count: u64) {
        for id in self.requests.topics.keys().copied().collect::<Vec<_>>() {
            let from = self.named(author);
            self.deliver(id, api::Event::PostGap { from, count });
        }
    }
}
