//! The reorder buffer, which delivers each author's posts in order. A post is delivered only after
//! storage has marked it as delivered, so a crash cannot repeat it (P-7).

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;
use core::{fmt, mem};

use super::cursors::DeliveryCursors;
use super::message::{Post, PostId};
use super::plumtree::MAX_CACHE_ENTRIES;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// Limit for one author's buffered out-of-order posts. Above it, the buffer stops waiting for that
/// author's oldest missing posts.
///
/// This holds the contents of a neighbour's Plumtree cache, and the posts that arrive meanwhile.
const MAX_BUFFERED_PER_AUTHOR: Usage = Usage {
    posts: MAX_CACHE_ENTRIES,
    bytes: 8 << 20,
};
/// Limit for the buffered out-of-order posts of all authors together. Above it, the buffer stops
/// waiting for missing posts.
const MAX_BUFFERED_TOTAL: Usage = Usage {
    posts: 2 * MAX_CACHE_ENTRIES,
    bytes: 16 << 20,
};
/// Limit on received posts that await a storage write before they can be delivered. Above it, the
/// node stops reading from links.
const MAX_READY: Usage = Usage {
    posts: 8_192,
    bytes: 4 << 20,
};

/// A number of posts and the total size of their bodies in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    posts: usize,
    bytes: usize,
}

impl Usage {
    fn add(&mut self, post: &Post) {
        self.posts += 1;
        self.bytes += post.body().len();
    }

    fn remove(&mut self, post: &Post) {
        self.posts -= 1;
        self.bytes -= post.body().len();
    }

    const fn exceeds(&self, limit: &Self) -> bool {
        self.posts > limit.posts || self.bytes > limit.bytes
    }
}

/// A validated post, with the link and the time at which it arrived.
struct ReceivedPost {
    post: Post,
    from: LinkId,
    received_at: Instant,
}

/// State of an author that has out-of-order posts in the reorder buffer.
struct AuthorGap {
    /// When the wait for an author's missing posts last made progress: either when the wait began,
    /// or when one of the missing posts arrived.
    progress_at: Instant,
    buffered: Usage,
}

/// Per-author FIFO reorder buffer for received posts (P-7).
///
/// Holds each post until its author's earlier posts have arrived or timed out, and then until
/// storage has durably marked it as delivered.
pub struct ReorderBuffer {
    pub(super) cursors: DeliveryCursors,
    /// Posts that are waiting for an earlier post of the same author.
    out_of_order: BTreeMap<PostId, ReceivedPost>,
    gaps: BTreeMap<BotId, AuthorGap>,
    out_of_order_usage: Usage,
    /// Received posts that are in order, and will be delivered once a storage write has durably
    /// marked them as delivered.
    ready: VecDeque<ReceivedPost>,
    ready_usage: Usage,
    /// Number of posts at the front of `ready` that the in-flight storage write marks as delivered.
    in_flight: usize,
}

impl ReorderBuffer {
    /// How long an out-of-order post waits for its author's earlier posts. The wait restarts
    /// whenever one of those arrives (P-7).
    ///
    /// This allows for one GRAFT that times out and a retry with another neighbour.
    pub const REORDER_TIMEOUT: Duration = Duration::from_secs(3);

    pub(super) fn new(cursors: DeliveryCursors) -> Self {
        Self {
            cursors,
            out_of_order: BTreeMap::new(),
            gaps: BTreeMap::new(),
            out_of_order_usage: Usage::default(),
            ready: VecDeque::new(),
            ready_usage: Usage::default(),
            in_flight: 0,
        }
    }

    /// Returns `true` if the post `id` is already buffered, is not newer than its author's last
    /// accepted post, or has the invalid sequence number 0.
    pub(super) fn is_seen(&self, id: &PostId) -> bool {
        id.seq == 0
            || self.cursors.get(&id.author).is_some_and(|last| *id <= last)
            || self.out_of_order.contains_key(id)
    }

    /// Buffers a post that was classified as [new](super::PostVerdict::New) and arrived on link
    /// `from`.
    ///
    /// [`ReorderBuffer::finish_write`] yields the post once it is in order and durably marked as
    /// delivered.
    pub fn insert(&mut self, now: Instant, from: LinkId, post: Post) {
        let (id, author) = (post.id(), post.id().author);
        let received = ReceivedPost {
            post,
            from,
            received_at: now,
        };
        if !self.gaps.contains_key(&author) && self.is_next(&id) {
            return self.mark_ready(received);
        }
        let fills_gap = self
            .buffered_ids(&author)
            .next_back()
            .is_some_and(|last| id < *last);
        let gap = self.gaps.entry(author).or_insert(AuthorGap {
            progress_at: now,
            buffered: Usage::default(),
        });
        if fills_gap {
            gap.progress_at = now;
        }
        gap.buffered.add(&received.post);
        self.out_of_order_usage.add(&received.post);
        self.out_of_order.insert(id, received);
        self.release(now, author);
    }

    /// Stops waiting for missing posts whose reorder timeout has expired. Early or repeated calls
    /// are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.wake_at().is_some_and(|at| at <= now) {
            let authors: Vec<BotId> = self.gaps.keys().copied().collect();
            for author in authors {
                self.release(now, author);
            }
        }
    }

    /// Returns when the next reorder timeout expires, or `None` if no post is waiting for a
    /// predecessor.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.gaps
            .iter()
            .filter_map(|(author, gap)| self.deadline(self.buffered_ids(author).next()?, gap))
            .min()
    }

    /// Starts a storage write that marks all received in-order posts as delivered. Returns the data
    /// to persist: the id of each author's latest such post.
    ///
    /// Returns an empty list if no post is ready or a write is already in flight. The next write
    /// then covers all posts that arrived in the meantime.
    #[must_use = "posts are not delivered until these cursors are persisted"]
    pub fn begin_write(&mut self) -> Vec<PostId> {
        if self.in_flight > 0 || self.ready.is_empty() {
            return Vec::new();
        }
        self.in_flight = self.ready.len();
        let authors: BTreeSet<BotId> = self
            .ready
            .iter()
            .map(|received| received.post.id().author)
            .collect();
        authors
            .iter()
            .filter_map(|author| self.cursors.get(author))
            .collect()
    }

    /// Completes the write started by [`ReorderBuffer::begin_write`], and yields the posts to
    /// deliver with their arrival links.
    #[must_use = "these posts are yielded only once"]
    pub fn finish_write(&mut self) -> impl Iterator<Item = (Post, LinkId)> {
        let usage = &mut self.ready_usage;
        self.ready.drain(..mem::take(&mut self.in_flight)).map(
            |ReceivedPost { post, from, .. }| {
                usage.remove(&post);
                (post, from)
            },
        )
    }

    /// Returns `true` if so many posts are waiting for storage that the caller should stop reading
    /// from links.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.ready_usage.exceeds(&MAX_READY)
    }

    /// Returns `true` if the received post `id` can be delivered without waiting for an earlier
    /// post of the same author.
    ///
    /// A post with sequence number 1 never waits, because an author starts again from 1 after
    /// losing its stored state.
    fn is_next(&self, id: &PostId) -> bool {
        id.seq == 1
            || self
                .cursors
                .get(&id.author)
                .is_some_and(|last| id.seq == last.seq.saturating_add(1))
    }

    /// Iterates over the ids of the out-of-order posts of `author`, in ascending order.
    fn buffered_ids(&self, author: &BotId) -> impl DoubleEndedIterator<Item = &PostId> {
        let bound = |number| PostId {
            author: *author,
            incarnation: number,
            seq: number,
        };
        self.out_of_order
            .range(bound(0)..=bound(u64::MAX))
            .map(|(id, _)| id)
    }

    /// Returns when to stop waiting for the posts that precede `first`, an author's earliest post
    /// in the reorder buffer.
    fn deadline(&self, first: &PostId, gap: &AuthorGap) -> Option<Instant> {
        let received_at = self.out_of_order.get(first)?.received_at;
        Some(received_at.max(gap.progress_at) + Self::REORDER_TIMEOUT)
    }

    /// Moves the out-of-order posts of `author` to the delivery queue until it reaches one that
    /// must still wait for earlier posts. A timeout or a full buffer ends that wait.
    fn release(&mut self, now: Instant, author: BotId) {
        while let Some(gap) = self.gaps.get(&author) {
            let Some(first) = self.buffered_ids(&author).next().copied() else {
                self.gaps.remove(&author);
                return;
            };
            let is_full = gap.buffered.exceeds(&MAX_BUFFERED_PER_AUTHOR)
                || self.out_of_order_usage.exceeds(&MAX_BUFFERED_TOTAL);
            let is_waiting = !self.is_next(&first)
                && self
                    .deadline(&first, gap)
                    .is_some_and(|deadline| now < deadline);
            if is_waiting && !is_full {
                return;
            }
            let Some(received) = self.out_of_order.remove(&first) else {
                return;
            };
            self.out_of_order_usage.remove(&received.post);
            if let Some(gap) = self.gaps.get_mut(&author) {
                gap.buffered.remove(&received.post);
            }
            self.mark_ready(received);
        }
    }

    /// Makes a post its author's last accepted post, and queues it for delivery after the next
    /// storage write.
    fn mark_ready(&mut self, received: ReceivedPost) {
        self.cursors.advance(received.post.id());
        self.ready_usage.add(&received.post);
        self.ready.push_back(received);
    }
}

impl fmt::Debug for ReorderBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReorderBuffer")
            .field("out_of_order", &self.out_of_order.len())
            .field("ready", &self.ready.len())
            .finish_non_exhaustive()
    }
}
