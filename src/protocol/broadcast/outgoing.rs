//! This bot's posts that no link has carried yet.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::message::Post;
use super::plumtree::ANNOUNCE_PERIOD;
use crate::macros::debug;
use crate::time::Instant;

/// Maximum number of this bot's posts that may wait for their first transmission. Above it, the
/// oldest are dropped.
const MAX_UNSENT: usize = 8_192;
/// Maximum total body size of unsent local posts in bytes.
const MAX_UNSENT_BYTES: usize = 512 * 1024;
/// Size in bytes of the unsent posts at which the application has to wait (P-10).
const MAX_PENDING_BYTES: usize = 64 * 1024;
/// How long an unsent post counts towards [`MAX_PENDING_BYTES`]. A neighbour on a lazy link need
/// never request it.
const PENDING_PERIOD: Duration = Duration::from_secs(30);

/// Holds this bot's posts between publication and their first transmission.
#[derive(Default)]
pub(super) struct OutgoingPosts {
    /// The posts by sequence number, each with the time of its publication.
    unsent: BTreeMap<u64, (Instant, Post)>,
    unsent_bytes: usize,
}

impl OutgoingPosts {
    /// Retains `post` until [`Self::mark_sent`] is called or the limits evict it.
    pub(super) fn push(&mut self, now: Instant, post: Post) {
        self.unsent_bytes += post.body().len();
        self.unsent.insert(post.id().seq, (now, post));
        while (self.unsent.len() > MAX_UNSENT || self.unsent_bytes > MAX_UNSENT_BYTES)
            && let Some((_, (_, evicted))) = self.unsent.pop_first()
        {
            debug!(
                seq = evicted.id().seq,
                "dropping unsent post: backlog is full"
            );
            self.unsent_bytes -= evicted.body().len();
        }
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

    /// Returns until when the application has to wait if no post is sent, or `None` if it need not
    /// wait because the recent posts amount to less than [`MAX_PENDING_BYTES`].
    pub(super) fn full_until(&self, now: Instant) -> Option<Instant> {
        // Going from the newest post backwards, find the one that reaches the limit. There is room
        // again once that one stops counting.
        let mut bytes = 0;
        let (published_at, _) = self.unsent.values().rev().find(|(_, post)| {
            bytes += post.message().len();
            bytes >= MAX_PENDING_BYTES
        })?;
        Some(*published_at + PENDING_PERIOD).filter(|until| *until > now)
    }

    /// Iterates over the recent posts, newest first, up to twice [`MAX_PENDING_BYTES`]. A bot with
    /// links never has more, because its application has to wait.
    pub(super) fn pending(&self, now: Instant) -> impl Iterator<Item = &Post> {
        let mut bytes = 0;
        let posts = self.unsent.values().rev();
        posts.map_while(move |(published_at, post)| {
            let is_pending = bytes < 2 * MAX_PENDING_BYTES && now < *published_at + PENDING_PERIOD;
            bytes += post.message().len();
            is_pending.then_some(post)
        })
    }

    /// Iterates over the posts, oldest first.
    pub(super) fn unsent(&self) -> impl ExactSizeIterator<Item = &Post> {
        self.unsent.values().map(|(_, post)| post)
    }
}
