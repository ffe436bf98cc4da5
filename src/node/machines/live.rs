//! Posts and letters in the node: the host publishes them, as fast as links and the disk allow.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::node::start::Start;
use crate::node::{Config, Event, Input, Node, RestoreError};
use crate::protocol::live::{Live, MAX_POST_BODY, PostId, PublishError};
use crate::time::Instant;

pub(super) fn begin(
    config: &Config,
    start: &mut Start<'_>,
    boot: u64,
) -> Result<Box<Live>, RestoreError> {
    let (crypto, records) = (start.crypto.clone(), start.records.take(b"posts/"));
    let author_posts = config.limits.author_posts;
    let live = Live::restore(
        crypto,
        start.identity,
        config.community,
        boot,
        author_posts,
        records,
    );
    live.map(Box::new)
        .map_err(|(key, why)| RestoreError::of(key.as_bytes(), why))
}

impl Node {
    /// Signs a post and sends it to every linked bot, which pass it on; it leaves once its number is durable.
    ///
    /// Posts are live: bots that link up within two minutes still get them, later ones do not.
    ///
    /// # Errors
    /// [`PublishError`].
    pub fn publish(&mut self, now: Instant, body: &[u8]) -> Result<PostId, PublishError> {
        let now = self.enter(now, |_| Input::Publish(Bytes::copy_from_slice(body)));
        let id = self.take_post(now, body);
        self.end(now, id)
    }

    fn take_post(&mut self, now: Instant, body: &[u8]) -> Result<PostId, PublishError> {
        if body.len() > MAX_POST_BODY {
            return Err(PublishError::TooLong(body.len()));
        }
        if self.is_busy() {
            self.publish_refused = true;
            return Err(PublishError::Busy);
        }
        let boot = self.boot();
        Ok(self.machines.live.publish(now, body, boot))
    }

    /// How many of this bot's posts have left over no link yet: none was open, or they still wait to be written. Before
    /// [`Node::shut_down`], give them some seconds; the next peer gets them.
    #[must_use]
    pub fn unsent(&self) -> usize {
        self.machines.live.unsent()
    }

    fn is_busy(&self) -> bool {
        let (posts, bytes) = self.machines.live.unwritten();
        posts >= self.limits.unpersisted_posts
            || bytes >= self.limits.unpersisted_bytes
            || self.outbox.len() >= self.limits.outbox
            || self.links.any_congested()
            || self.machines.live.silent_until(self.now).is_some()
    }

    /// Tells a host whose post was refused that it may try again.
    pub(in crate::node) fn tell_ready(&mut self) -> bool {
        let ready = self.publish_refused && !self.is_busy();
        if ready {
            self.publish_refused = false;
            self.outbox.notify(Event::Ready);
        }
        ready
    }
}
