//! This bot's posts on their way out: first to the disk, then to a link.

use alloc::collections::{BTreeMap, VecDeque};

use super::message::Post;
use super::plumtree::ANNOUNCE_PERIOD;
use crate::time::Instant;

/// Posts that nobody was sent, and their bytes, are kept up to here: half of what may wait for a link.
const MAX_UNSENT: usize = 8_192;
const MAX_UNSENT_BYTES: usize = 512 * 1024;

#[derive(Default)]
pub(super) struct OutgoingPosts {
    /// They wait for the write that covers their number.
    unpersisted: VecDeque<(u64, Post)>,
    unpersisted_bytes: usize,
    /// No link has carried them yet: by number, and when they were published.
    unsent: BTreeMap<u64, (Instant, Post)>,
    unsent_bytes: usize,
}

impl OutgoingPosts {
    pub(super) fn push(&mut self, write: u64, post: Post) {
        self.unpersisted_bytes += post.body().len();
        self.unpersisted.push_back((write, post));
    }

    /// The next post whose number is durable; it may leave.
    pub(super) fn pop_durable(&mut self, now: Instant, durable: u64) -> Option<Post> {
        self.unpersisted
            .front()
            .filter(|(write, _)| *write <= durable)?;
        let (_, post) = self.unpersisted.pop_front()?;
        self.unpersisted_bytes -= post.body().len();
        self.unsent_bytes += post.body().len();
        self.unsent.insert(post.id().seq, (now, post.clone()));
        while (self.unsent.len() > MAX_UNSENT || self.unsent_bytes > MAX_UNSENT_BYTES)
            && let Some((_, (_, evicted))) = self.unsent.pop_first()
        {
            self.unsent_bytes -= evicted.body().len();
        }
        Some(post)
    }

    /// A link has carried the post with this number.
    pub(super) fn mark_sent(&mut self, seq: u64) {
        if let Some((_, post)) = self.unsent.remove(&seq) {
            self.unsent_bytes -= post.body().len();
        }
    }

    /// The first one behind this number that was published longer ago than names are told: nobody will ask for it.
    pub(super) fn next_backlog(&self, now: Instant, after_seq: u64) -> Option<&Post> {
        let rest = self.unsent.range(after_seq + 1..);
        rest.map(|(_, (published_at, post))| (published_at, post))
            .find(|(published_at, _)| now.since(**published_at) >= ANNOUNCE_PERIOD)
            .map(|(_, post)| post)
    }

    /// How many wait for the disk, and their bytes.
    pub(super) fn unpersisted(&self) -> (usize, usize) {
        (self.unpersisted.len(), self.unpersisted_bytes)
    }

    pub(super) fn unsent(&self) -> impl ExactSizeIterator<Item = &Post> {
        self.unsent.values().map(|(_, post)| post)
    }
}
