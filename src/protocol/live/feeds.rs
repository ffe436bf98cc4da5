//! Posts: numbered, signed, checked, and shown once, in their author's order.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use core::{fmt, mem};

use super::message::{Post, PostId};
use super::spread::LiveName;
use crate::crypto::{Crypto, Signer, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::brief_debug;
use crate::time::Instant;

/// Most posts and bytes of one author that wait for an earlier one: as many as neighbours name when a link opens, and half of what
/// they keep.
const MAX_EARLY: Amount = Amount {
    posts: 512,
    bytes: 2 << 20,
};
/// The same of all authors.
const MAX_ALL_EARLY: Amount = Amount {
    posts: 4_096,
    bytes: 8 << 20,
};
/// Most posts and bytes that wait for the disk; with more, links are not read.
const MAX_READY: Amount = Amount {
    posts: 8_192,
    bytes: 4 << 20,
};

/// What this bot must remember of its own posts, so that it never signs two with one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counter {
    /// When the author started: see [`PostId::boot`].
    pub boot: u64,
    /// The number of the next post.
    pub next: u64,
}

impl Counter {
    /// That of a start in this second since 1970. It goes on from what is known of the last one; if that is too
    /// old, its names are new all the same.
    #[must_use]
    pub fn begin(last: Option<Self>, second: u64) -> Self {
        let (least, next) = last.map_or((0, 1), |last| (last.boot.saturating_add(1), last.next));
        Self {
            boot: least.max(second),
            next,
        }
    }
}

/// What a post that came is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PostVerdict {
    /// It is new: [take](Inbox::take) it, and pass it on to every link but the one it came from.
    New,
    /// It was taken before, came too late, or is this bot's own.
    Duplicate,
    /// Its author is no member that this bot knows.
    Stranger,
    /// Its signature does not verify: no honest bot passes such a post on.
    Forged,
}

/// The posts of one bot and of those it hears from.
pub struct Feeds {
    own: BotId,
    pub(super) community: CommunityId,
    crypto: Arc<dyn Crypto>,
    signer: Box<dyn Signer>,
    members: Arc<BTreeSet<BotId>>,
    pub(super) counter: Counter,
    /// Where the posts of others wait for their turn.
    pub inbox: Inbox,
}

impl Feeds {
    /// Starts with a counter, new or kept, and the marks that were written down.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        community: CommunityId,
        members: Arc<BTreeSet<BotId>>,
        counter: Counter,
        marks: Marks,
    ) -> Self {
        let signer = crypto.signer(identity.seed());
        let secret = sha256(&[b"interbot marks\0", identity.seed()]);
        let (words, _) = secret.as_chunks::<8>();
        let marks = marks.with_secret([words[0], words[1]].map(u64::from_le_bytes));
        Self {
            own: identity.id(),
            community,
            crypto,
            signer,
            members,
            counter,
            inbox: Inbox::new(marks),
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

    /// A name for an own post. A recording lacks this bot's signatures, but neighbours ask by how they begin.
    pub(super) fn name_of_own(&self, post: &Post) -> LiveName {
        let mut signature = *post.signature();
        self.crypto.drawn(&mut signature[..8]);
        LiveName::of(&signature)
    }

    /// Tells that this bot is to count as started later than it thought.
    pub fn set_boot(&mut self, boot: u64) {
        self.counter.boot = self.counter.boot.max(boot);
    }

    /// Numbers and signs a post; it may leave once [`Feeds::counter`] is durable.
    pub fn publish(&mut self, body: &[u8]) -> Post {
        let id = PostId {
            origin: self.own,
            boot: self.counter.boot,
            seq: self.counter.next,
        };
        self.counter.next += 1;
        Post::new(id, body, &self.community, &*self.signer)
    }

    /// Whether a post is its author's own, by its signature.
    pub(super) fn is_genuine(&self, post: &Post) -> bool {
        post.is_genuine(&self.community, &*self.crypto)
    }

    /// Checks a post, cheapest test first.
    #[must_use]
    pub fn judge(&self, post: &Post) -> PostVerdict {
        let id = post.id();
        if id.origin != self.own && !self.members.contains(&id.origin) {
            PostVerdict::Stranger
        } else if id.origin == self.own || self.inbox.is_seen(&id) {
            PostVerdict::Duplicate
        } else if self.is_genuine(post) {
            PostVerdict::New
        } else {
            PostVerdict::Forged
        }
    }

    /// What must be durable before the posts that were published leave.
    #[must_use]
    pub const fn counter(&self) -> Counter {
        self.counter
    }

    /// The last post taken of each author.
    #[must_use]
    pub const fn marks(&self) -> &Marks {
        &self.inbox.marks
    }
}

brief_debug!(Feeds: own, counter);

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
    marks: Marks,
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

    fn new(marks: Marks) -> Self {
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

    fn is_seen(&self, id: &PostId) -> bool {
        id.seq == 0
            || self.marks.get(&id.origin).is_some_and(|last| *id <= last)
            || self.early.contains_key(id)
    }

    /// Takes a post that is [new](PostVerdict::New); it is handed over when its turn has come, and that is written down.
    pub fn take(&mut self, now: Instant, from: LinkId, post: Post) {
        let (id, author) = (post.id(), post.id().origin);
        let arrived = Arrived {
            post,
            from,
            at: now,
        };
        if !self.gaps.contains_key(&author) && self.is_next(&id) {
            return self.accept(arrived);
        }
        let is_late = self.of(&author).next_back().is_some_and(|last| id < *last);
        let gap = self.gaps.entry(author).or_insert(AuthorGap {
            filled_at: now,
            held: Amount::default(),
        });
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
            .filter_map(|(author, gap)| self.due(self.of(author).next()?, gap))
            .min()
    }

    /// What is to be written down next: the last post taken of each author of whom some wait. Nothing while a write is under way,
    /// so that the next one covers all that came meanwhile.
    #[must_use = "posts wait for this write"]
    pub fn write(&mut self) -> Vec<PostId> {
        if self.covered > 0 || self.ready.is_empty() {
            return Vec::new();
        }
        self.covered = self.ready.len();
        let authors: BTreeSet<BotId> = self
            .ready
            .iter()
            .map(|arrived| arrived.post.id().origin)
            .collect();
        authors
            .iter()
            .filter_map(|author| self.marks.get(author))
            .collect()
    }

    /// Tells that what [`Inbox::write`] gave last is durable: these are the application's now, and where each came from.
    #[must_use = "these posts come once"]
    pub fn written(&mut self) -> impl Iterator<Item = (Post, LinkId)> {
        let held = &mut self.held;
        self.ready
            .drain(..mem::take(&mut self.covered))
            .map(|Arrived { post, from, .. }| {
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
        id.seq == 1
            || self
                .marks
                .get(&id.origin)
                .is_some_and(|last| id.seq == last.seq.saturating_add(1))
    }

    /// What waits of an author, in its order.
    fn of(&self, author: &BotId) -> impl DoubleEndedIterator<Item = &PostId> {
        let end = |number| PostId {
            origin: *author,
            boot: number,
            seq: number,
        };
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
            if !is_full
                && !self.is_next(&first)
                && self.due(&first, gap).is_some_and(|due| now < due)
            {
                return;
            }
            let Some(arrived) = self.early.remove(&first) else {
                return;
            };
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
        write!(
            f,
            "{} posts behind gaps, {} for the disk",
            self.early.len(),
            self.ready.len()
        )
    }
}

/// The last post that was taken of each author. Everything up to it is over, whether it ever came or not.
///
/// A hash table, because every post that comes is looked up in it, and most come more than once. Its order shows nowhere.
#[derive(Clone, Default)]
pub struct Marks {
    /// As many as a power of two, at most three quarters of them taken; an author is at the place that its hash says, or at
    /// the next free one.
    places: Vec<Option<PostId>>,
    authors: usize,
    secret: [u64; 2],
}

impl Marks {
    /// The same, with places that nobody who does not know the secret can foresee, so that authors cannot choose ids that
    /// all want the same.
    pub(super) fn with_secret(mut self, secret: [u64; 2]) -> Self {
        self.secret = secret;
        let places = self.places.len();
        self.spread_over(places);
        self
    }

    /// The last post that was taken of this author.
    #[must_use]
    pub fn get(&self, author: &BotId) -> Option<PostId> {
        self.places.get(self.place(author)).copied().flatten()
    }

    /// Takes a post; false, and no change, when it is not after the last one of its author.
    pub fn take(&mut self, id: PostId) -> bool {
        let mut place = self.place(&id.origin);
        if let Some(last) = self.places.get_mut(place).and_then(Option::as_mut) {
            let is_new = id > *last;
            *last = id.max(*last);
            return is_new;
        }
        if (self.authors + 1) * 4 > self.places.len() * 3 {
            self.spread_over((self.places.len() * 2).max(8));
            place = self.place(&id.origin);
        }
        self.authors += 1;
        self.places[place] = Some(id);
        true
    }

    /// All of them, by author.
    pub fn iter(&self) -> impl Iterator<Item = PostId> {
        let mut all: Vec<PostId> = self.places.iter().copied().flatten().collect();
        all.sort_unstable();
        all.into_iter()
    }

    /// Where an author is, or would be.
    fn place(&self, id: &BotId) -> usize {
        let (words, _) = id.as_bytes().as_chunks::<8>();
        let word = |at: usize| u64::from_le_bytes(words[at]) ^ self.secret[at];
        let product = u128::from(word(0)) * u128::from(word(1));
        let last = self.places.len().wrapping_sub(1);
        let mut place = (product as u64 ^ (product >> 64) as u64) as usize & last;
        while self
            .places
            .get(place)
            .copied()
            .flatten()
            .is_some_and(|last| last.origin != *id)
        {
            place = (place + 1) & last;
        }
        place
    }

    fn spread_over(&mut self, places: usize) {
        let authors = mem::replace(&mut self.places, (0..places).map(|_| None).collect());
        for last in authors.into_iter().flatten() {
            let place = self.place(&last.origin);
            self.places[place] = Some(last);
        }
    }
}

impl fmt::Debug for Marks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl PartialEq for Marks {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Marks {}

impl FromIterator<PostId> for Marks {
    fn from_iter<T: IntoIterator<Item = PostId>>(posts: T) -> Self {
        let mut marks = Self::default();
        for post in posts {
            marks.take(post);
        }
        marks
    }
}
