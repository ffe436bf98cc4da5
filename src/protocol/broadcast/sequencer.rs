//! Posts: numbered, signed, checked, and shown once, in their author's order.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use core::{fmt, mem};

use super::message::{Post, PostId};
use super::plumtree::MessageId;
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::redacted_debug;
use crate::time::Instant;

/// Most posts and bytes of one author that wait for an earlier one: as many as neighbours name when
/// a link opens, and half of what they keep.
const MAX_BUFFERED_PER_AUTHOR: Usage = Usage {
    posts: 512,
    bytes: 2 << 20,
};
/// The same of all authors.
const MAX_BUFFERED_TOTAL: Usage = Usage {
    posts: 4_096,
    bytes: 8 << 20,
};
/// Most posts and bytes that wait for the disk; with more, links are not read.
const MAX_READY: Usage = Usage {
    posts: 8_192,
    bytes: 4 << 20,
};

/// What this bot must remember of its own posts, so that it never signs two with one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PostCounter {
    /// When the author started: see [`PostId::boot`].
    pub incarnation: u64,
    /// The number of the next post.
    pub next_seq: u64,
}

impl PostCounter {
    /// That of a start in this second since 1970. It goes on from what is known of the last one; if
    /// that is too old, its names are new all the same.
    #[must_use]
    pub fn resume(last: Option<Self>, now_secs: u64) -> Self {
        let (min_incarnation, next_seq) = last.map_or((0, 1), |last| {
            (last.incarnation.saturating_add(1), last.next_seq)
        });
        Self {
            incarnation: min_incarnation.max(now_secs),
            next_seq,
        }
    }
}

/// What a post that came is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PostVerdict {
    /// It is new: [take](ReorderBuffer::take) it, and pass it on to every link but the one it came
    /// from.
    New,
    /// It was taken before, came too late, or is this bot's own.
    Duplicate,
    /// Its author is no member that this bot knows.
    NonMember,
    /// Its signature does not verify: no honest bot passes such a post on.
    Forged,
}

/// The posts of one bot and of those it hears from.
pub struct PostSequencer {
    local_id: BotId,
    pub(super) community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    members: Arc<BTreeSet<BotId>>,
    pub(super) counter: PostCounter,
    /// Where the posts of others wait for their turn.
    pub reorder: ReorderBuffer,
}

impl PostSequencer {
    /// Starts with a counter, new or kept, and the marks that were written down.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        members: Arc<BTreeSet<BotId>>,
        counter: PostCounter,
        cursors: DeliveryCursors,
    ) -> Self {
        let signer = crypto.signer(identity.seed());
        Self {
            local_id: identity.id(),
            community,
            crypto,
            signer,
            members,
            counter,
            reorder: ReorderBuffer::new(cursors),
        }
    }

    /// Takes posts of these authors from now on.
    pub fn set_members(&mut self, members: Arc<BTreeSet<BotId>>) {
        self.members = members;
    }

    /// Whose posts are taken.
    pub(super) fn members(&self) -> &BTreeSet<BotId> {
        &self.members
    }

    /// A name for an own post. A recording lacks this bot's signatures, but neighbours ask by how
    /// they begin.
    pub(super) fn own_message_id(&self, post: &Post) -> MessageId {
        let mut signature = *post.signature();
        self.crypto.observe_random(&mut signature[..8]);
        MessageId::from_signature(&signature)
    }

    /// Tells that this bot is to count as started later than it thought.
    pub fn raise_incarnation(&mut self, incarnation: u64) {
        self.counter.incarnation = self.counter.incarnation.max(incarnation);
    }

    /// Numbers and signs a post; it may leave once [`PostSequencer::counter`] is durable.
    pub fn publish(&mut self, body: &[u8]) -> Post {
        let id = PostId {
            author: self.local_id,
            incarnation: self.counter.incarnation,
            seq: self.counter.next_seq,
        };
        self.counter.next_seq += 1;
        Post::new(id, body, &self.community, &*self.signer)
    }

    /// Whether a post is its author's own, by its signature.
    pub(super) fn verify(&self, post: &Post) -> bool {
        post.verify(&self.community, &*self.crypto)
    }

    /// Checks a post, cheapest test first.
    #[must_use]
    pub fn classify(&self, post: &Post) -> PostVerdict {
        let id = post.id();
        if id.author != self.local_id && !self.members.contains(&id.author) {
            PostVerdict::NonMember
        } else if id.author == self.local_id || self.reorder.is_seen(&id) {
            PostVerdict::Duplicate
        } else if self.verify(post) {
            PostVerdict::New
        } else {
            PostVerdict::Forged
        }
    }

    /// What must be durable before the posts that were published leave.
    #[must_use]
    pub const fn counter(&self) -> PostCounter {
        self.counter
    }

    /// The last post taken of each author.
    #[must_use]
    pub const fn cursors(&self) -> &DeliveryCursors {
        &self.reorder.cursors
    }
}

redacted_debug!(PostSequencer: local_id, counter);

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

struct ReceivedPost {
    post: Post,
    from: LinkId,
    received_at: Instant,
}

/// What is missing of an author.
struct AuthorGap {
    /// When something came last that others had waited for.
    progress_at: Instant,
    buffered: Usage,
}

/// Puts the posts of each author in order, and keeps them until it is written down that they were
/// taken.
pub struct ReorderBuffer {
    cursors: DeliveryCursors,
    /// Posts behind a gap.
    out_of_order: BTreeMap<PostId, ReceivedPost>,
    gaps: BTreeMap<BotId, AuthorGap>,
    out_of_order_usage: Usage,
    /// In order; the first of them are covered by the write that is under way.
    ready: VecDeque<ReceivedPost>,
    ready_usage: Usage,
    in_flight: usize,
}

impl ReorderBuffer {
    /// How long a post waits for those before it, since the last of them came: for a neighbour that
    /// is asked and is gone, and for the next one.
    pub const REORDER_TIMEOUT: Duration = Duration::from_secs(3);

    fn new(cursors: DeliveryCursors) -> Self {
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

    fn is_seen(&self, id: &PostId) -> bool {
        id.seq == 0
            || self.cursors.get(&id.author).is_some_and(|last| *id <= last)
            || self.out_of_order.contains_key(id)
    }

    /// Takes a post that is [new](PostVerdict::New); it is handed over when its turn has come, and
    /// that is written down.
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

    /// Tells the time: what did not come by now is given up. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.wake_at().is_some_and(|at| at <= now) {
            let authors: Vec<BotId> = self.gaps.keys().copied().collect();
            authors
                .into_iter()
                .for_each(|author| self.release(now, author));
        }
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.gaps
            .iter()
            .filter_map(|(author, gap)| self.deadline(self.buffered_ids(author).next()?, gap))
            .min()
    }

    /// What is to be written down next: the last post taken of each author of whom some wait.
    /// Nothing while a write is under way, so that the next one covers all that came meanwhile.
    #[must_use = "posts wait for this write"]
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

    /// Tells that what [`ReorderBuffer::write`] gave last is durable: these are the application's
    /// now, and where each came from.
    #[must_use = "these posts come once"]
    pub fn finish_write(&mut self) -> impl Iterator<Item = (Post, LinkId)> {
        let usage = &mut self.ready_usage;
        self.ready.drain(..mem::take(&mut self.in_flight)).map(
            |ReceivedPost { post, from, .. }| {
                usage.remove(&post);
                (post, from)
            },
        )
    }

    /// Whether so much waits for the disk that links are not to be read.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.ready_usage.exceeds(&MAX_READY)
    }

    /// An author that lost its records counts from 1 again.
    fn is_next(&self, id: &PostId) -> bool {
        id.seq == 1
            || self
                .cursors
                .get(&id.author)
                .is_some_and(|last| id.seq == last.seq.saturating_add(1))
    }

    /// What waits of an author, in its order.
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

    /// When this post, the first that waits of its author, is not to wait any longer.
    fn deadline(&self, first: &PostId, gap: &AuthorGap) -> Option<Instant> {
        Some(
            self.out_of_order
                .get(first)?
                .received_at
                .max(gap.progress_at)
                + Self::REORDER_TIMEOUT,
        )
    }

    /// Accepts what waits for nothing any more.
    fn release(&mut self, now: Instant, author: BotId) {
        while let Some(gap) = self.gaps.get(&author) {
            let Some(first) = self.buffered_ids(&author).next().copied() else {
                self.gaps.remove(&author);
                return;
            };
            let is_full = gap.buffered.exceeds(&MAX_BUFFERED_PER_AUTHOR)
                || self.out_of_order_usage.exceeds(&MAX_BUFFERED_TOTAL);
            if !is_full
                && !self.is_next(&first)
                && self
                    .deadline(&first, gap)
                    .is_some_and(|deadline| now < deadline)
            {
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

    fn mark_ready(&mut self, received: ReceivedPost) {
        self.cursors.advance(received.post.id());
        self.ready_usage.add(&received.post);
        self.ready.push_back(received);
    }
}

impl fmt::Debug for ReorderBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} posts behind gaps, {} for the disk",
            self.out_of_order.len(),
            self.ready.len()
        )
    }
}

/// The delivery cursor of each author: the id of the last post accepted from that author (P-7).
///
/// Posts at or below an author's cursor are never delivered again, even if they were never
/// received.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DeliveryCursors(BTreeMap<BotId, PostId>);

impl DeliveryCursors {
    /// Returns the cursor of `author`, or `None` if no post of that author was accepted.
    #[must_use]
    pub fn get(&self, author: &BotId) -> Option<PostId> {
        self.0.get(author).copied()
    }

    /// Moves the cursor of `id.author` forward to `id`.
    ///
    /// Returns `false` and changes nothing if the cursor is already at or beyond `id`.
    pub fn advance(&mut self, id: PostId) -> bool {
        let is_newer = self.get(&id.author).is_none_or(|cursor| id > cursor);
        if is_newer {
            self.0.insert(id.author, id);
        }
        is_newer
    }

    /// Iterates over all cursors, ordered by author id.
    pub fn iter(&self) -> impl Iterator<Item = PostId> {
        self.0.values().copied()
    }
}

impl fmt::Debug for DeliveryCursors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl FromIterator<PostId> for DeliveryCursors {
    fn from_iter<T: IntoIterator<Item = PostId>>(posts: T) -> Self {
        let mut cursors = Self::default();
        for post in posts {
            cursors.advance(post);
        }
        cursors
    }
}
