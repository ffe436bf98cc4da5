//! The host API for broadcast: publishing posts, subject to backpressure from links and storage.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::node::start::StartContext;
use crate::node::{Config, Event, Input, Node, RestoreError};
use crate::protocol::broadcast::{
    AuthorLimits, Broadcast, MAX_POST_BODY, MAX_TOPIC_LEN, PostId, PublishError,
};
use crate::protocol::link_table::limits::{MAX_UNPERSISTED_BYTES, MAX_UNPERSISTED_POSTS};
use crate::time::Instant;

/// Creates the broadcast state machine, and restores from storage this bot's post sequence number
/// and how far each author's posts have been delivered.
pub(super) fn init(
    config: &Config,
    start: &mut StartContext<'_>,
    incarnation: u64,
) -> Result<Box<Broadcast>, RestoreError> {
    let (crypto, items) = (start.crypto.clone(), start.stored.take(b"posts/"));
    let limits = AuthorLimits {
        messages: config.limits.max_author_posts,
        broadcast_envelopes: config.command_limits.broadcast_rate,
    };
    let broadcast = Broadcast::restore(
        start.now,
        crypto,
        start.identity,
        config.community,
        incarnation,
        limits,
        items,
    );
    broadcast
        .map(Box::new)
        .map_err(|(key, error)| RestoreError::of(key.as_bytes(), error))
}

impl Node {
    /// Signs a post with the empty topic and broadcasts it to all members that are online, and
    /// returns its id.
    ///
    /// The post is sent once its sequence number is durable, which [`Event::Published`] reports.
    /// Other members receive it as [`Event::Post`]. Posts are not stored: a member that reconnects
    /// within two minutes still receives the post. One that returns later, or that has crashed in
    /// between, gets an [`Event::PostGap`]. Use [`Node::put`] for data that must last.
    ///
    /// # Errors
    ///
    /// - [`PublishError::TooLong`] if `body` is longer than 64,512 bytes.
    /// - [`PublishError::Busy`] if all links are congested, storage or polling is behind, or this
    ///   bot has reached its rate limit. Retry after [`Event::PublishReady`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::{Action, CommunityId, Config, Event, Identity, Instant, Node};
    /// # use interbot::{Output, UnixMillis};
    /// # let config = Config::new(CommunityId::from_name("example"), [], UnixMillis(1 << 40));
    /// # let now = Instant::ZERO;
    /// # let mut node = Node::new(config, &Identity::from_seed([1; 32]), [2; 32], now);
    /// let post = node.publish(now, b"hello")?;
    ///
    /// let mut published = None;
    /// while let Output::Do(action) = node.poll() {
    ///     match action {
    ///         Action::Persist { id, .. } => node.handle_persisted(now, id),
    ///         Action::Notify(Event::Published { id }) => published = Some(id),
    ///         _ => {}
    ///     }
    /// }
    /// assert_eq!(published, Some(post));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(hidden)]
    pub fn publish(&mut self, now: Instant, body: &[u8]) -> Result<PostId, PublishError> {
        self.publish_on(now, "", body)
    }

    /// Publishes a post like [`Node::publish`], with a topic that receivers read from
    /// [`Post::topic`](crate::Post::topic).
    ///
    /// Topics need no declaration, and every member receives the posts of all topics. The order of
    /// an author's posts holds across topics.
    ///
    /// # Errors
    ///
    /// Returns [`PublishError::TopicTooLong`] if `topic` is longer than 64 bytes, and otherwise the
    /// errors of [`Node::publish`].
    #[doc(hidden)]
    pub fn publish_on(
        &mut self,
        now: Instant,
        topic: &str,
        body: &[u8],
    ) -> Result<PostId, PublishError> {
        let now = self.begin_input(now, |_| {
            Input::Publish(topic.into(), Bytes::copy_from_slice(body))
        });
        let id = self.try_publish(now, topic, body);
        self.finish_input(now, id)
    }

    /// Publishes a post through the broadcast state machine, unless the post is too large or
    /// backpressure blocks publishing.
    pub(in crate::node) fn try_publish(
        &mut self,
        now: Instant,
        topic: &str,
        body: &[u8],
    ) -> Result<PostId, PublishError> {
        if topic.len() > MAX_TOPIC_LEN {
            return Err(PublishError::TopicTooLong(topic.len()));
        }
        if body.len() > MAX_POST_BODY {
            return Err(PublishError::TooLong(body.len()));
        }
        if self.is_publish_blocked() {
            self.publish_refused = true;
            return Err(PublishError::Busy);
        }
        let (clocks, incarnation) = (self.clocks(now), self.incarnation());
        Ok(self
            .machines
            .broadcast
            .publish(clocks, topic, body, incarnation))
    }

    /// Returns the number of this bot's posts that have been persisted but not yet sent on any
    /// link.
    ///
    /// Such posts are sent on the next link that opens. A post is counted only from its
    /// [`Event::Published`] on. Before calling [`Node::shut_down`], confirm all writes and then
    /// wait a few seconds for the count to reach 0.
    #[must_use]
    #[doc(hidden)]
    pub fn pending_posts(&self) -> usize {
        self.machines.broadcast.pending_posts()
    }

    /// Returns `true` if this bot cannot publish a post now, because of slow storage, a full output
    /// queue, congestion on all links (P-10) or the per-author rate limit (P-15).
    pub(in crate::node) fn is_publish_blocked(&self) -> bool {
        let (posts, bytes) = self.machines.broadcast.unpersisted_posts();
        posts >= MAX_UNPERSISTED_POSTS
            || bytes >= MAX_UNPERSISTED_BYTES
            || self.outbox.len() >= self.limits.max_queued_outputs
            || self.links.all_congested()
            || self
                .machines
                .broadcast
                .rate_limited_until(self.now)
                .is_some()
    }

    /// Emits [`Event::PublishReady`] if `publish` has failed with `Busy` and is no longer blocked.
    /// Returns `true` if the event was emitted.
    pub(in crate::node) fn notify_publish_ready(&mut self) -> bool {
        let ready = self.publish_refused && !self.is_publish_blocked();
        if ready {
            self.publish_refused = false;
            self.outbox.notify(Event::PublishReady);
        }
        ready
    }
}
