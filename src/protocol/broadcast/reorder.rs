//! The reorder buffer, which releases each author's posts in order (P-7). Every post that a cursor
//! passes without delivering it is reported in a gap (P-19).

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;
use core::{fmt, mem};

use super::cursors::DeliveryCursors;
use super::message::{Post, PostId};
use super::plumtree::ANNOUNCE_PERIOD;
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

/// The longest time for which a post waits for its predecessors, even if they keep arriving (P-7).
/// Otherwise a neighbour could stall an author for hours by supplying old posts slowly.
const MAX_REORDER_WAIT: Duration = Duration::from_secs(120);

/// How long after a HEAD was signed the posts that it reports may still arrive (P-19). This exceeds
/// the time for which neighbours announce or queue a post.
const REPORTED_POSTS_TIMEOUT: Duration = Duration::from_secs(ANNOUNCE_PERIOD.as_secs() + 30);
/// Minimum time for which posts that a HEAD reports are awaited, after the HEAD or another post of
/// its author has arrived.
const MIN_REPORTED_POSTS_WAIT: Duration = Duration::from_secs(10);

/// What the reorder buffer hands to the application, in each author's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PostDelivery {
    /// A post, and the link on which it arrived. That may have been closed since.
    Post(Post, LinkId),
    /// Consecutive posts of one author that will never be delivered (P-19).
    Gap {
        /// The author of the posts.
        author: BotId,
        /// Number of posts, at least 1.
        count: u64,
    },
}

impl PostDelivery {
    pub(crate) const fn author(&self) -> BotId {
        match self {
            Self::Post(post, _) => post.id().author,
            Self::Gap { author, .. } => *author,
        }
    }

    pub(crate) fn body_len(&self) -> usize {
        match self {
            Self::Post(post, _) => post.body().len(),
            Self::Gap { .. } => 0,
        }
    }
}

/// The latest post that an author's HEAD reports, while it has not arrived.
struct ReportedPost {
    id: PostId,
    deadline: Instant,
    /// The author's delivery cursor when `deadline` was set.
    cursor: Option<PostId>,
}

/// A number of posts and the total size of their bodies in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    posts: usize,
    bytes: usize,
}

impl Usage {
    fn add(&mut self, body_len: usize) {
        self.posts += 1;
        self.bytes += body_len;
    }

    fn remove(&mut self, body_len: usize) {
        self.posts -= 1;
        self.bytes -= body_len;
    }

    const fn exceeds(&self, limit: &Self) -> bool {
        self.posts > limit.posts || self.bytes > limit.bytes
    }
}

/// A validated post, with the link on which and the time at which it arrived.
struct ReceivedPost {
    post: Post,
    /// `None` if the post must be skipped instead of delivered.
    from: Option<LinkId>,
    received_at: Instant,
}

/// State of an author that has out-of-order posts in the reorder buffer.
struct AuthorWait {
    /// When the wait for an author's missing posts last made progress: either when the wait began,
    /// or when one of the missing posts arrived.
    progress_at: Instant,
    /// The buffered posts that had the greatest id when they arrived, with their arrival times.
    /// Every other buffered post arrived after one of these, so the first has waited longest, and
    /// determines when [`MAX_REORDER_WAIT`] ends.
    arrivals: VecDeque<(PostId, Instant)>,
    buffered: Usage,
}

/// Per-author FIFO reorder buffer for received posts (P-7).
///
/// Holds each post until its author's earlier posts have arrived or timed out, and then
/// releases it in a batch, so that one write of the cursors can cover many posts.
pub struct ReorderBuffer {
    pub(super) cursors: DeliveryCursors,
    /// Posts that are waiting for an earlier post of the same author.
    out_of_order: BTreeMap<PostId, ReceivedPost>,
    waits: BTreeMap<BotId, AuthorWait>,
    out_of_order_usage: Usage,
    reported: BTreeMap<BotId, ReportedPost>,
    /// A time at or before the earliest deadline in `reported`, or `None` if that is empty.
    reported_due_at: Option<Instant>,
    /// Posts and gaps that are in order, and have not been delivered.
    ready: VecDeque<PostDelivery>,
    ready_usage: Usage,
    /// Number of posts at the front of `ready` that belong to the current batch.
    in_flight: usize,
}

impl ReorderBuffer {
    /// How long an out-of-order post waits for its author's earlier posts. The wait restarts
    /// whenever one of those arrives (P-7).
    ///
    /// On a slow path, the first GRAFT is sent after 2 s, and each can take 3 s to time out. This
    /// allows for two of them.
    pub(crate) const REORDER_TIMEOUT: Duration = Duration::from_secs(10);

    pub(super) fn new(cursors: DeliveryCursors) -> Self {
        Self {
            cursors,
            out_of_order: BTreeMap::new(),
            waits: BTreeMap::new(),
            out_of_order_usage: Usage::default(),
            reported: BTreeMap::new(),
            reported_due_at: None,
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
    /// [`ReorderBuffer::finish_batch`] yields the post once it is in order.
    pub fn insert(&mut self, now: Instant, from: LinkId, post: Post) {
        self.buffer(now, Some(from), post);
    }

    /// Buffers a [new](super::PostVerdict::New) post that may have been delivered in an earlier run
    /// (P-7.3). It takes its place in its author's order, but is reported as a gap.
    pub fn skip(&mut self, now: Instant, post: Post) {
        self.buffer(now, None, post);
    }

    /// Notes that a HEAD of age `age` reports `id` as its author's latest post. If that post does
    /// not arrive in time, the posts up to it are reported as a gap (P-19).
    pub(crate) fn await_reported(&mut self, now: Instant, id: PostId, age: Duration) {
        if self.distance(&id) == 0 {
            return;
        }

        let wait = REPORTED_POSTS_TIMEOUT.saturating_sub(age);
        let deadline = now + wait.max(MIN_REPORTED_POSTS_WAIT);
        let reported = ReportedPost {
            id,
            deadline,
            cursor: self.cursors.get(&id.author),
        };
        self.reported.insert(id.author, reported);
        self.reported_due_at = Some(self.reported_due_at.map_or(deadline, |at| at.min(deadline)));
    }

    /// Puts a new post in its author's order, and releases the posts that need not wait any more.
    /// `from` is `None` for a post that is to be skipped. Such a post may have been delivered in an
    /// earlier run, so it is reported as a gap instead (P-7.3).
    fn buffer(&mut self, now: Instant, from: Option<LinkId>, post: Post) {
        let id = post.id();
        let author = id.author;
        let received = ReceivedPost {
            post,
            from,
            received_at: now,
        };

        // The usual case: the post is the next of its author, and none is waiting.
        if !self.waits.contains_key(&author) && self.missing_before(&received.post) == 0 {
            return self.mark_ready(received);
        }

        // A post that precedes a buffered one is among those awaited. Its arrival is progress, and
        // restarts the reorder timeout. Any other post has the greatest id so far, and its arrival
        // starts its own `MAX_REORDER_WAIT`.
        let was_awaited = self
            .buffered_ids(&author)
            .next_back()
            .is_some_and(|last| id < *last);
        let wait = self.waits.entry(author).or_insert(AuthorWait {
            progress_at: now,
            arrivals: VecDeque::new(),
            buffered: Usage::default(),
        });
        if was_awaited {
            wait.progress_at = now;
        } else {
            wait.arrivals.push_back((id, now));
        }

        wait.buffered.add(received.post.body().len());
        self.out_of_order_usage.add(received.post.body().len());
        self.out_of_order.insert(id, received);
        self.release(now, author);
    }

    /// Stops waiting for missing posts whose reorder timeout has expired. Early or repeated calls
    /// are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.wake_at().is_some_and(|at| at <= now) {
            let authors: Vec<BotId> = self.waits.keys().copied().collect();
            for author in authors {
                self.release(now, author);
            }
        }
        if self.reported_due_at.is_some_and(|at| at <= now) {
            self.expire_reported(now);
        }
    }

    /// Gives up on the posts that HEADs have reported and that are overdue.
    fn expire_reported(&mut self, now: Instant) {
        for (author, mut reported) in mem::take(&mut self.reported) {
            let count = self.distance(&reported.id);
            if count == 0 {
                // The cursor has reached the reported post.
                continue;
            }

            if reported.deadline <= now {
                let cursor = self.cursors.get(&author);
                let is_arriving = cursor != reported.cursor || self.waits.contains_key(&author);
                if !is_arriving {
                    self.cursors.advance(reported.id);
                    self.push_gap(author, count);
                    continue;
                }
                // Advancing the cursor would discard the posts that are still on their way.
                reported.deadline = now + MIN_REPORTED_POSTS_WAIT;
                reported.cursor = cursor;
            }
            self.reported.insert(author, reported);
        }

        let deadlines = self.reported.values().map(|reported| reported.deadline);
        self.reported_due_at = deadlines.min();
    }

    /// Returns when the next reorder timeout expires, or `None` if no post is awaited.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.waits
            .iter()
            .filter_map(|(author, wait)| self.deadline(self.buffered_ids(author).next()?, wait))
            .chain(self.reported_due_at)
            .min()
    }

    /// Makes all posts and gaps that are in order the current batch, and returns the cursors of
    /// their authors.
    ///
    /// Returns an empty list if there are none, or if the previous batch is not finished.
    #[must_use = "these cursors must be persisted"]
    pub fn begin_batch(&mut self) -> Vec<PostId> {
        if self.in_flight > 0 || self.ready.is_empty() {
            return Vec::new();
        }
        self.in_flight = self.ready.len();
        let authors: BTreeSet<BotId> = self.ready.iter().map(PostDelivery::author).collect();
        authors
            .iter()
            .filter_map(|author| self.cursors.get(author))
            .collect()
    }

    /// Iterates over the current batch.
    pub(super) fn batch(&self) -> impl Iterator<Item = &PostDelivery> {
        self.ready.range(..self.in_flight)
    }

    /// Ends the current batch, and yields its posts and gaps.
    #[must_use = "these posts are yielded only once"]
    pub(crate) fn finish_batch(&mut self) -> impl Iterator<Item = PostDelivery> {
        let usage = &mut self.ready_usage;
        self.ready
            .drain(..mem::take(&mut self.in_flight))
            .inspect(|delivery| usage.remove(delivery.body_len()))
    }

    /// Returns `true` if so many posts are waiting for storage that the caller should stop reading
    /// from links.
    #[must_use]
    pub(crate) const fn is_full(&self) -> bool {
        self.ready_usage.exceeds(&MAX_READY)
    }

    /// Returns by how many sequence numbers `id` is ahead of its author's delivery cursor, or 0 if
    /// it is not ahead.
    fn distance(&self, id: &PostId) -> u64 {
        match self.cursors.get(&id.author) {
            Some(last) if last >= *id => 0,
            last => id.seq.saturating_sub(last.map_or(0, |last| last.seq)),
        }
    }

    /// Returns the number of posts between the delivery cursor of its author and `post` (P-7).
    fn missing_before(&self, post: &Post) -> u64 {
        let id = post.id();
        let by_seq = self.distance(&id).saturating_sub(1);
        match self.cursors.get(&id.author) {
            // After a crash or a restore from a backup, an author can repeat sequence numbers, so
            // they may understate the gap. The index counts the posts of the new incarnation.
            Some(last) if last.incarnation != id.incarnation => {
                by_seq.max(post.index().saturating_sub(1).into())
            }
            _ => by_seq,
        }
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
    fn deadline(&self, first: &PostId, wait: &AuthorWait) -> Option<Instant> {
        let received_at = self.out_of_order.get(first)?.received_at;
        let (_, oldest_at) = *wait.arrivals.front()?;
        let stalled_at = received_at.max(wait.progress_at) + Self::REORDER_TIMEOUT;
        Some(stalled_at.min(oldest_at + MAX_REORDER_WAIT))
    }

    /// Moves the out-of-order posts of `author` to the delivery queue until it reaches one that
    /// must still wait for earlier posts. A timeout or a full buffer ends that wait.
    fn release(&mut self, now: Instant, author: BotId) {
        while let Some(wait) = self.waits.get(&author) {
            let Some(first) = self.buffered_ids(&author).next().copied() else {
                self.waits.remove(&author);
                return;
            };

            // Waiting must not use unbounded memory. Above a limit, the post is released although
            // its predecessors may still arrive.
            let is_full = wait.buffered.exceeds(&MAX_BUFFERED_PER_AUTHOR)
                || self.out_of_order_usage.exceeds(&MAX_BUFFERED_TOTAL);
            let lacks_predecessors = self
                .out_of_order
                .get(&first)
                .is_some_and(|received| self.missing_before(&received.post) > 0);
            let is_waiting = lacks_predecessors
                && self
                    .deadline(&first, wait)
                    .is_some_and(|deadline| now < deadline);
            if is_waiting && !is_full {
                return;
            }

            // Any predecessors that are still missing become a gap.
            let Some(received) = self.out_of_order.remove(&first) else {
                return;
            };
            self.out_of_order_usage.remove(received.post.body().len());
            if let Some(wait) = self.waits.get_mut(&author) {
                wait.buffered.remove(received.post.body().len());
                // `MAX_REORDER_WAIT` must now count from the arrival of a post that still waits.
                if wait.arrivals.front().is_some_and(|(id, _)| *id == first) {
                    wait.arrivals.pop_front();
                }
            }
            self.mark_ready(received);
        }
    }

    /// Makes a post its author's last accepted post, and queues it for the next batch.
    fn mark_ready(&mut self, ReceivedPost { post, from, .. }: ReceivedPost) {
        // The gap covers the missing predecessors, and the post itself if it is to be skipped.
        let skipped = self.missing_before(&post) + u64::from(from.is_none());
        self.cursors.advance(post.id());
        if skipped > 0 {
            self.push_gap(post.id().author, skipped);
        }
        if let Some(from) = from {
            self.ready_usage.add(post.body().len());
            self.ready.push_back(PostDelivery::Post(post, from));
        }
    }

    /// Queues a gap for the next batch, merged with a preceding one if possible.
    fn push_gap(&mut self, author: BotId, count: u64) {
        // A gap in the current batch must not grow, because that batch's cursors are already taken.
        if self.ready.len() > self.in_flight
            && let Some(PostDelivery::Gap {
                author: last_author,
                count: total,
            }) = self.ready.back_mut()
            && *last_author == author
        {
            *total = total.saturating_add(count);
            return;
        }
        self.ready_usage.add(0);
        self.ready.push_back(PostDelivery::Gap { author, count });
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
