//! Queues for local posts that are not durable yet or have not been sent yet.

use alloc::collections::BTreeMap;

use super::message::Post;
use super::plumtree::ANNOUNCE_PERIOD;
use crate::macros::debug;
use crate::protocol::writes::AfterWrite;
use crate::time::Instant;

/// Maximum number of this bot's posts that may wait for their first transmission. Above it, the
/// oldest are dropped.
const MAX_UNSENT: usize = 8_192;
/// Maximum total body size of unsent local posts in bytes.
const MAX_UNSENT_BYTES: usize = 512 * 1024;

/// The queues that hold this bot's posts between publication and their first transmission.
#[derive(Default)]
pub(super) struct OutgoingPosts {
    /// The posts whose sequence numbers are not durable yet (P-4).
    unpersisted: AfterWrite<Post>,
    unpersisted_bytes: usize,
    /// This bot's posts that are ready to send but have not gone out on any link, by sequence
    /// number, each with the time at which it became ready.
    unsent: BTreeMap<u64, (Instant, Post)>,
    unsent_bytes: usize,
}

impl OutgoingPosts {
    /// Queues a post that may be sent once the write with id `write` is durable.
    pub(super) fn push(&mut self, write: u64, post: Post) {
        self.unpersisted_bytes += post.body().len();
        self.unpersisted.push(write, post);
    }

    /// Releases this bot's oldest post that is waiting for storage, and returns it, if the id of
    /// the storage write that it waits for is at most `durable`.
    ///
    /// The post is retained until [`Self::mark_sent`] is called or the limits for unsent posts
    /// evict it.
    pub(super) fn pop_durable(&mut self, now: Instant, durable: u64) -> Option<Post> {
        let post = self.unpersisted.pop(durable)?;
        self.unpersisted_bytes -= post.body().len();
        self.unsent_bytes += post.body().len();
        self.unsent.insert(post.id().seq, (now, post.clone()));
        while (self.unsent.len() > MAX_UNSENT || self.unsent_bytes > MAX_UNSENT_BYTES)
            && let Some((_, (_, evicted))) = self.unsent.pop_first()
        {
            debug!(
                seq = evicted.id().seq,
                "dropping unsent post: backlog is full"
            );
            self.unsent_bytes -= evicted.body().len();
        }
        Some(post)
    }

    /// Removes the post with sequence number `seq` from the unsent posts.
    pub(super) fn mark_sent(&mut self, seq: u64) {
        if let Some((_, post)) = self.unsent.remove(&seq) {
            self.unsent_bytes -= post.body().len();
        }
    }

    /// Returns this bot's first unsent post with a sequence number above `after_seq` that is too
    /// old for Plumtree to announce on a new link, and must therefore be sent in full (P-5).
    pub(super) fn next_backlog(&self, now: Instant, after_seq: u64) -> Option<&Post> {
        self.unsent
            .range(after_seq + 1..)
            .find(|(_, (published_at, _))| now.since(*published_at) >= ANNOUNCE_PERIOD)
            .map(|(_, (_, post))| post)
    }

    /// Returns the number and total body size in bytes of the posts that are waiting for storage.
    pub(super) fn unpersisted(&self) -> (usize, usize) {
        (self.unpersisted.len(), self.unpersisted_bytes)
    }

    /// Iterates over this bot's posts that are ready to send but have not gone out on any link,
    /// oldest first.
    pub(super) fn unsent(&self) -> impl ExactSizeIterator<Item = &Post> {
        self.unsent.values().map(|(_, post)| post)
    }
}
