//! Posts and letters in the node: the host publishes them, as fast as links and the disk allow.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::node::start::StartContext;
use crate::node::{Config, Event, Input, Node, RestoreError};
use crate::protocol::broadcast::{Broadcast, MAX_POST_BODY, PostId, PublishError};
use crate::time::Instant;

pub(super) fn init(
    config: &Config,
    start: &mut StartContext<'_>,
    incarnation: u64,
) -> Result<Box<Broadcast>, RestoreError> {
    let (crypto, items) = (start.crypto.clone(), start.stored.take(b"posts/"));
    let author_posts = config.limits.max_author_posts;
    let broadcast = Broadcast::restore(
        crypto,
        start.identity,
        config.community,
        incarnation,
        author_posts,
        items,
    );
    broadcast
        .map(Box::new)
        .map_err(|(key, error)| RestoreError::of(key.as_bytes(), error))
}

impl Node {
    /// Signs a post and sends it to every linked bot, which pass it on; it leaves once its number is durable.
    ///
    /// Posts are live: bots that link up within two minutes still get them, later ones do not.
    ///
    /// # Errors
    /// [`PublishError`].
    pub fn publish(&mut self, now: Instant, body: &[u8]) -> Result<PostId, PublishError> {
        let now = self.begin_input(now, |_| Input::Publish(Bytes::copy_from_slice(body)));
        let id = self.try_publish(now, body);
        self.finish_input(now, id)
    }

    fn try_publish(&mut self, now: Instant, body: &[u8]) -> Result<PostId, PublishError> {
        if body.len() > MAX_POST_BODY {
            return Err(PublishError::TooLong(body.len()));
        }
        if self.is_publish_blocked() {
            self.publish_refused = true;
            return Err(PublishError::Busy);
        }
        let incarnation = self.incarnation();
        Ok(self.machines.broadcast.publish(now, body, incarnation))
    }

    /// How many of this bot's posts have left over no link yet: none was open, or they still wait to be written. Before
    /// [`Node::shut_down`], give them some seconds; the next peer gets them.
    #[must_use]
    pub fn pending_posts(&self) -> usize {
        self.machines.broadcast.pending_posts()
    }

    fn is_publish_blocked(&self) -> bool {
        let (posts, bytes) = self.machines.broadcast.unpersisted_posts();
        posts >= self.limits.max_unpersisted_posts
            || bytes >= self.limits.max_unpersisted_bytes
            || self.outbox.len() >= self.limits.max_queued_outputs
            || self.links.any_congested()
            || self
                .machines
                .broadcast
                .rate_limited_until(self.now)
                .is_some()
    }

    /// Tells a host whose post was refused that it may try again.
    pub(in crate::node) fn notify_publish_ready(&mut self) -> bool {
        let ready = self.publish_refused && !self.is_publish_blocked();
        if ready {
            self.publish_refused = false;
            self.outbox.notify(Event::PublishReady);
        }
        ready
    }
}
