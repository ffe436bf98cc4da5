//! Publishing posts, and the subscriptions to topics.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::{Reply, RequestContext};
use crate::api::{self, Error, Json, RequestId, Response};
use crate::identity::BotId;
use crate::protocol::broadcast::{MAX_POST_BODY, MAX_TOPIC_LEN, Post, PublishError};

/// The request has been held for as long as there was backpressure.
pub(super) fn publish(cx: &mut RequestContext<'_>, params: &api::Publish) -> Result<Reply, Error> {
    cx.require_membership()?;
    check_topic(&params.topic)?;
    let body = params.body.as_bytes();
    if body.len() > MAX_POST_BODY {
        return Err(PublishError::TooLong(body.len()).into());
    }
    cx.core.publish(&params.topic, body);
    Ok(Reply::Durable(Response::Publish(())))
}

const fn check_topic(topic: &str) -> Result<(), PublishError> {
    if topic.len() > MAX_TOPIC_LEN {
        return Err(PublishError::TopicTooLong(topic.len()));
    }
    Ok(())
}

/// The pattern of each subscription to posts: a topic, or a prefix followed by `*`.
#[derive(Default)]
pub(super) struct Topics(BTreeMap<RequestId, String>);

impl Topics {
    pub(super) fn subscribe(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: api::Subscribe,
    ) -> Result<Reply, Error> {
        check_topic(params.topic.strip_suffix('*').unwrap_or(&params.topic))?;
        self.0.insert(id, params.topic);
        Ok(cx.open_subscription(id, Response::Subscribe(())))
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(&id);
    }

    pub(super) fn deliver_post(&self, cx: &mut RequestContext<'_>, post: &Post) {
        let is_match = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => post.topic().starts_with(prefix),
            None => post.topic() == pattern,
        };
        for (id, _) in self.0.iter().filter(|(_, pattern)| is_match(pattern)) {
            let post = api::Post {
                from: cx.named(post.id().author),
                topic: post.topic().into(),
                body: Json::from_raw(post.body()),
            };
            cx.deliver(*id, api::Event::Post(post));
        }
    }

    /// Reports missed posts to all subscriptions, because their topics are unknown.
    pub(super) fn deliver_gap(&self, cx: &mut RequestContext<'_>, author: BotId, count: u64) {
        for id in self.0.keys() {
            let from = cx.named(author);
            cx.deliver(*id, api::Event::PostGap { from, count });
        }
    }
}
