//! The posts of others on their way to the application: each once, and in its author's order.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::marks::Marks;
use super::message::{Post, PostId};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// Most posts and bytes of one author that wait for an earlier one: as many as neighbours name when a link opens, and half of what
/// they keep.
const MAX_EARLY: Amount = Amount { posts: 512, bytes: 2 << 20 };
/// The same of all authors.
const MAX_ALL_EARLY: Amount = Amount { posts: 4_096, bytes: 8 << 20 };
/// Most posts and bytes that wait for the disk; with more, links are not read.
const MAX_READY: Amount = Amount { posts: 8_192, bytes: 4 << 20 };

#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    posts: usize,
    bytes: usize,
}

impl Amount {
    fn add(&mut self, post: &Post) {
        self.posts += 1;
        self.bytes += post.body().len();
    }

    fn remove(&mut self, post: &Post) {
        self.posts -= 1;
        self.bytes -= post.body().len();
    }

    const fn is_above(&self, most: &Self) -> bool {
        self.posts > most.posts || self.bytes > most.bytes
    }
}

struct Arrived {
    post: Post,
    from: LinkId,
    at: Instant,
}

/// What is missing of an author.
struct AuthorGap {
    /// When something came last that others had waited for.
    filled_at: Instant,
    held: Amount,
}

/// Puts the posts of each author in order, and keeps them until it is written down that they were taken.
pub struct Inbox {
    pub(super) marks: Marks,
    /// Posts behind a gap.
    early: BTreeMap<PostId, Arrived>,
    gaps: BTreeMap<BotId, AuthorGap>,
    all_early: Amount,
    /// In order; the first of them are covered by the write that is under way.
    ready: VecDeque<Arrived>,
    held: Amount,
    covered: usize,
}

impl Inbox {
    /// How long a post waits for those before it, since the last of them came: for a neighbour that is asked and is gone, and for the
    /// next one.
    pub const PATIENCE: Duration = Duration::from_secs(3);

    pub(super) fn new(marks: Marks) -> Self {
        Self {
            marks,
            early: BTreeMap::new(),
            gaps: BTreeMap::new(),
            all_early: Amount::default(),
            ready: VecDeque::new(),
            held: Amount::default(),
            covered: 0,
        }
    }

    pub(super) fn is_seen(&self, id: &PostId) -> bool {
        id.seq == 0 || self.marks.get(&id.origin).is_some_and(|last| *id <= last) || self.early.contains_key(id)
    }

    /// Takes a post that is [new](super::PostVerdict::New); it is handed over when its turn has come, and that is written down.
    pub fn take(&mut self, now: Instant, from: LinkId, post: Post) {
        let (id, author) = (post.id(), post.id().origin);
        let arrived = Arrived { post, from, at: now };
        if !self.gaps.contains_key(&author) && self.is_next(&id) {
            return self.accept(arrived);
        }
        let is_late = self.of(&author).next_back().is_some_and(|last| id < *last);
        let gap = self.gaps.entry(author).or_insert(AuthorGap { filled_at: now, held: Amount::default() });
        if is_late {
            gap.filled_at = now;
        }
        gap.held.add(&arrived.post);
        self.all_early.add(&arrived.post);
        self.early.insert(id, arrived);
        self.release(now, author);
    }

    /// Tells the time: what did not come by now is given up. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Instant) {
        if self.wake_at().is_some_and(|at| at <= now) {
            let authors: Vec<BotId> = self.gaps.keys().copied().collect();
            authors.into_iter().for_each(|author| self.release(now, author));
        }
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.gaps.iter().filter_map(|(author, gap)| self.due(self.of(author).next()?, gap)).min()
    }

    /// What is to be written down next: the last post taken of each author of whom some wait. Nothing while a write is under way,
    /// so that the next one covers all that came meanwhile.
    #[must_use = "posts wait for this write"]
    pub fn write(&mut self) -> Vec<PostId> {
        if self.covered > 0 || self.ready.is_empty() {
            return Vec::new();
        }
        self.covered = self.ready.len();
        let authors: BTreeSet<BotId> = self.ready.iter().map(|arrived| arrived.post.id().origin).collect();
        authors.iter().filter_map(|author| self.marks.get(author)).collect()
    }

    /// Tells that what [`Inbox::write`] gave last is durable: these are the application's now, and where each came from.
    #[must_use = "these posts come once"]
    pub fn written(&mut self) -> impl Iterator<Item = (Post, LinkId)> {
        let held = &mut self.held;
        self.ready.drain(..core::mem::take(&mut self.covered)).map(|Arrived { post, from, .. }| {
            held.remove(&post);
            (post, from)
        })
    }

    /// Whether so much waits for the disk that links are not to be read.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.held.is_above(&MAX_READY)
    }

    /// An author that lost its records counts from 1 again.
    fn is_next(&self, id: &PostId) -> bool {
        id.seq == 1 || self.marks.get(&id.origin).is_some_and(|last| id.seq == last.seq.saturating_add(1))
    }

    /// What waits of an author, in its order.
    fn of(&self, author: &BotId) -> impl DoubleEndedIterator<Item = &PostId> {
        let end = |number| PostId { origin: *author, boot: number, seq: number };
        self.early.range(end(0)..=end(u64::MAX)).map(|(id, _)| id)
    }

    /// When this post, the first that waits of its author, is not to wait any longer.
    fn due(&self, first: &PostId, gap: &AuthorGap) -> Option<Instant> {
        Some(self.early.get(first)?.at.max(gap.filled_at) + Self::PATIENCE)
    }

    /// Accepts what waits for nothing any more.
    fn release(&mut self, now: Instant, author: BotId) {
        while let Some(gap) = self.gaps.get(&author) {
            let Some(first) = self.of(&author).next().copied() else {
                self.gaps.remove(&author);
                return;
            };
            let is_full = gap.held.is_above(&MAX_EARLY) || self.all_early.is_above(&MAX_ALL_EARLY);
            if !is_full && !self.is_next(&first) && self.due(&first, gap).is_some_and(|due| now < due) {
                return;
            }
            let Some(arrived) = self.early.remove(&first) else { return };
            self.all_early.remove(&arrived.post);
            if let Some(gap) = self.gaps.get_mut(&author) {
                gap.held.remove(&arrived.post);
            }
            self.accept(arrived);
        }
    }

    fn accept(&mut self, arrived: Arrived) {
        self.marks.take(arrived.post.id());
        self.held.add(&arrived.post);
        self.ready.push_back(arrived);
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} posts behind gaps, {} for the disk", self.early.len(), self.ready.len())
    }
}
