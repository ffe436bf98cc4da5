//! This bot's posts on their way out: first to the disk, then to a link.

use alloc::collections::{BTreeMap, VecDeque};

use super::message::Post;
use super::spread::SERVED;
use crate::time::Instant;

/// Posts that nobody was sent, and their bytes, are kept up to here: half of what may wait for a link.
const MAX_UNSENT: usize = 8_192;
const MAX_UNSENT_BYTES: usize = 512 * 1024;

#[derive(Default)]
pub(super) struct OwnPosts {
    /// They wait for the write that covers their number.
    unwritten: VecDeque<(u64, Post)>,
    unwritten_bytes: usize,
    /// No link has carried them yet: by number, and when they were published.
    unsent: BTreeMap<u64, (Instant, Post)>,
    unsent_bytes: usize,
}

impl OwnPosts {
    pub(super) fn add(&mut self, write: u64, post: Post) {
        self.unwritten_bytes += post.body().len();
        self.unwritten.push_back((write, post));
    }

    /// The next post whose number is durable; it may leave.
    pub(super) fn next_durable(&mut self, now: Instant, durable: u64) -> Option<Post> {
        self.unwritten
            .front()
            .filter(|(write, _)| *write <= durable)?;
        let (_, post) = self.unwritten.pop_front()?;
        self.unwritten_bytes -= post.body().len();
        self.unsent_bytes += post.body().len();
        self.unsent.insert(post.id().seq, (now, post.clone()));
        while (self.unsent.len() > MAX_UNSENT || self.unsent_bytes > MAX_UNSENT_BYTES)
            && let Some((_, (_, lost))) = self.unsent.pop_first()
        {
            self.unsent_bytes -= lost.body().len();
        }
        Some(post)
    }

    /// A link has carried the post with this number.
    pub(super) fn note_sent(&mut self, number: u64) {
        if let Some((_, post)) = self.unsent.remove(&number) {
            self.unsent_bytes -= post.body().len();
        }
    }

    /// The first one behind this number that was published longer ago than names are told: nobody will ask for it.
    pub(super) fn next_late(&self, now: Instant, behind: u64) -> Option<&Post> {
        let rest = self.unsent.range(behind + 1..);
        rest.map(|(_, (at, post))| (at, post))
            .find(|(at, _)| now.since(**at) >= SERVED)
            .map(|(_, post)| post)
    }

    /// How many wait for the disk, and their bytes.
    pub(super) fn unwritten(&self) -> (usize, usize) {
        (self.unwritten.len(), self.unwritten_bytes)
    }

    pub(super) fn unsent(&self) -> impl ExactSizeIterator<Item = &Post> {
        self.unsent.values().map(|(_, post)| post)
    }
}
