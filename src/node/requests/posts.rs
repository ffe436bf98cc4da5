//! Publishing posts, and the subscriptions to topics.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Readiness, Reply, RequestContext};
use crate::api::{self, Error, Json, RequestId, Response};
use crate::identity::BotId;
use crate::protocol::broadcast::{MAX_POST_BODY, MAX_TOPIC_LEN, PostDelivery, PublishError};
use crate::protocol::writes::AfterWrite;
use crate::time::Instant;

/// For how long after the bot has become ready a new subscription still receives the *early posts*,
/// which are those that have arrived since the start.
const EARLY_PERIOD: Duration = Duration::from_secs(30);
/// For how long after the first of them the early posts are kept if the bot does not become ready.
const MAX_EARLY_AGE: Duration = Duration::from_secs(180);
/// Maximum total size of the early posts in bytes, which equals that of a neighbour's cache
/// (S-5.2). Older posts are replaced by a gap.
const MAX_EARLY_BYTES: usize = 4 << 20;
/// The least size that a kept post or gap counts as.
const MIN_EARLY_SIZE: usize = 256;

/// Publishes a post. There is no backpressure to check, because `held.rs` has delayed the request
/// until there was none.
pub(super) fn publish(cx: &mut RequestContext<'_>, params: &api::Publish) -> Result<Reply, Error> {
    cx.require_writer()?;
    check_topic(&params.topic)?;
    let body = params.body.as_bytes();
    if body.len() > MAX_POST_BODY {
        return Err(PublishError::TooLong(body.len()).into());
    }
    cx.core.publish(&params.topic, body);
    Ok(Reply::Now(Response::Publish(())))
}

const fn check_topic(topic: &str) -> Result<(), PublishError> {
    if topic.len() > MAX_TOPIC_LEN {
        return Err(PublishError::TopicTooLong(topic.len()));
    }
    Ok(())
}

/// Returns `true` if `delivery` is for subscriptions to `pattern`: a topic, or a prefix followed by
/// `*`. A gap is for all, because its topics are unknown.
fn is_match(pattern: &str, delivery: &PostDelivery) -> bool {
    match (delivery, pattern.strip_suffix('*')) {
        (PostDelivery::Gap { .. }, _) => true,
        (PostDelivery::Post(post, _), Some(prefix)) => post.topic().starts_with(prefix),
        (PostDelivery::Post(post, _), None) => post.topic() == pattern,
    }
}

fn event_of(cx: &RequestContext<'_>, delivery: &PostDelivery) -> api::Event {
    let from = cx.named(delivery.author());
    match delivery {
        PostDelivery::Post(post, _) => api::Event::Post(api::Post {
            id: format!("{:016x}{:016x}", post.id().incarnation, post.id().seq),
            from,
            topic: post.topic().into(),
            body: Json::from_raw(post.body()),
            sent_at: post.time(),
        }),
        &PostDelivery::Gap { count, .. } => api::Event::PostGap { from, count },
    }
}

/// The subscriptions to posts.
pub(super) struct Topics {
    patterns: BTreeMap<RequestId, String>,
    /// `None` once the [`EARLY_PERIOD`] is over.
    early: Option<EarlyPosts>,
    /// Events that wait for a write which has yet to be issued.
    unissued: Vec<(RequestId, api::Event)>,
    /// Early posts that wait for their cursors (P-7), and the events that came after them.
    undurable: AfterWrite<(RequestId, api::Event)>,
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            patterns: BTreeMap::new(),
            early: Some(EarlyPosts::default()),
            unissued: Vec::new(),
            undurable: AfterWrite::default(),
        }
    }
}

impl Topics {
    pub(super) fn subscribe(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: api::Subscribe,
    ) -> Result<Reply, Error> {
        check_topic(params.topic.strip_suffix('*').unwrap_or(&params.topic))?;

        // The new subscription starts with the early posts. Their cursors may not have been
        // written, because they had no subscriber. Write them first, so that a crash cannot cause a
        // second delivery (P-7).
        self.expire_early(cx.now());
        for delivery in self.early.iter().flat_map(EarlyPosts::iter) {
            if is_match(&params.topic, &delivery) {
                self.unissued.push((id, event_of(cx, &delivery)));
            }
        }
        if !self.unissued.is_empty() {
            cx.core.save_post_cursors();
        }

        self.patterns.insert(id, params.topic);
        Ok(cx.open_subscription(id, Response::Subscribe(())))
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        // A program that subscribes again must not receive the same posts again.
        if let (Some(pattern), Some(early)) = (self.patterns.remove(&id), &mut self.early) {
            early.discard(&pattern);
        }
    }

    pub(super) fn has_subscriber(&self, delivery: &PostDelivery) -> bool {
        self.patterns
            .values()
            .any(|pattern| is_match(pattern, delivery))
    }

    /// Passes a post or gap to the subscriptions that match it. If there is one, the caller must
    /// have waited until the author's cursor is durable (P-7).
    pub(super) fn deliver(&mut self, cx: &mut RequestContext<'_>, delivery: PostDelivery) {
        for (id, pattern) in &self.patterns {
            if !is_match(pattern, &delivery) {
                continue;
            }

            // To keep the order, queue the event behind any early posts that still wait. It needs
            // no write of its own, hence the number 0.
            let event = event_of(cx, &delivery);
            if !self.unissued.is_empty() {
                self.unissued.push((*id, event));
            } else if self.undurable.len() > 0 {
                self.undurable.push(0, (*id, event));
            } else {
                cx.deliver(*id, event);
            }
        }

        if let Some(early) = &mut self.early {
            early.expire_by(cx.now() + MAX_EARLY_AGE);
            early.push(delivery);
        }
    }

    /// Emits the events whose writes are durable. The core must be idle.
    pub(super) fn advance(&mut self, cx: &mut RequestContext<'_>, readiness: &Readiness) {
        if let Some(write) = cx.core.last_write() {
            for event in core::mem::take(&mut self.unissued) {
                self.undurable.push(write, event);
            }
        }
        while let Some((id, event)) = self.undurable.pop(cx.core.outbox().last_durable()) {
            cx.deliver(id, event);
        }

        if let Some(early) = &mut self.early
            && readiness.is_ready()
        {
            early.expire_by(cx.now() + EARLY_PERIOD);
        }
        self.expire_early(cx.now());
    }

    fn expire_early(&mut self, now: Instant) {
        self.early
            .take_if(|early| early.expires_at.is_some_and(|at| at <= now));
    }
}

/// The posts and gaps since the start. A bot catches up within moments, usually before its program
/// has subscribed.
#[derive(Default)]
struct EarlyPosts {
    /// For each author, the number of posts that no longer fit. They precede `deliveries`.
    evicted: BTreeMap<BotId, u64>,
    deliveries: VecDeque<PostDelivery>,
    bytes: usize,
    expires_at: Option<Instant>,
}

impl EarlyPosts {
    fn size(delivery: &PostDelivery) -> usize {
        delivery.body_len().max(MIN_EARLY_SIZE)
    }

    fn expire_by(&mut self, deadline: Instant) {
        self.expires_at = Some(self.expires_at.map_or(deadline, |at| at.min(deadline)));
    }

    fn push(&mut self, delivery: PostDelivery) {
        self.bytes += Self::size(&delivery);
        self.deliveries.push_back(delivery);
        while self.bytes > MAX_EARLY_BYTES
            && let Some(oldest) = self.deliveries.pop_front()
        {
            self.bytes -= Self::size(&oldest);
            let total = self.evicted.entry(oldest.author()).or_default();
            *total = total.saturating_add(match oldest {
                PostDelivery::Post(..) => 1,
                PostDelivery::Gap { count, .. } => count,
            });
        }
    }

    /// Discards what a subscription to `pattern` receives.
    fn discard(&mut self, pattern: &str) {
        self.evicted.clear();
        self.deliveries
            .retain(|delivery| !is_match(pattern, delivery));
        self.bytes = self.deliveries.iter().map(Self::size).sum();
    }

    fn iter(&self) -> impl Iterator<Item = PostDelivery> {
        let gaps = self.evicted.iter();
        gaps.map(|(&author, &count)| PostDelivery::Gap { author, count })
            .chain(self.deliveries.iter().cloned())
    }
}
