//! Signed messages for the members that are online: posts to everybody, and letters, which carry commands, to one member or to all.
//!
//! [`Live`] is the machine. Its [`Feeds`] numbers and signs this bot's posts, checks those of others, and hands each over once, in its author's
//! order, when that is written down. Its [`Spread`] sees to it that one copy reaches everybody. A letter to one goes the way that its HEAD
//! came.

mod feeds;
mod letters;
mod message;
mod own;
mod records;
mod spread;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

pub use feeds::{Counter, Feeds, Inbox, Marks, PostVerdict};
use letters::Letters;
pub use message::{Letter, MAX_LETTER, MAX_POST_BODY, Post, PostId, Stamp};
use own::OwnPosts;
pub(crate) use records::BadRecord;
pub use spread::{LiveName, MAX_NAMES, Spread, SpreadAction, SpreadMessage, Turn};

use crate::crypto::{Crypto, Providers};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::brief_debug;
use crate::protocol::heads::{HeadVersion, Heads};
use crate::protocol::link::Fault;
use crate::protocol::{Machine, OpenLink};
use crate::time::{Instant, Now};

/// By how many HEADs of its author a letter may be behind: half an hour, or some seconds of one whose state changes all the time.
const BEHIND: u32 = 6;

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LiveAction {
    /// What [`Spread`] asks for.
    Spread(SpreadAction),
    /// Ask for this peer's messages with [`Live::next_message`] as long as its link has room.
    HasMessages(LinkId),
    /// Store the value in place of an older one with its key, then call [`Live::persisted`].
    Persist {
        /// Names this write; they grow.
        write: u64,
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// An own post is durable, and leaves.
    Published(PostId),
    /// Hand a post of another member to the application, and tell by which link it came.
    Post(Post, LinkId),
    /// A member wrote to this bot, or to all.
    Letter {
        /// Who.
        from: BotId,
        /// What.
        body: Bytes,
    },
    /// A live message spreads: this bot's own, or another one's.
    News {
        /// Whether it is this bot's.
        is_own: bool,
    },
}

/// Counters since the start; they only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct LiveStats {
    /// Posts of others handed to the application.
    pub posts: u64,
    /// Posts that came again, or were this bot's own; dropped.
    pub duplicates: u64,
    /// Posts of authors who are no members here; dropped.
    pub strangers: u64,
    /// Posts beyond an author's [`Limits::author_posts`](crate::node::Limits::author_posts), and letters to all beyond its limit; dropped.
    pub excess: u64,
    /// What neighbours told of and none of them gave.
    pub missed: u64,
}

/// Why a post is not published; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The body is too long.
    #[error("a post has at most {MAX_POST_BODY} bytes, this has {0}: split it")]
    TooLong(usize),
    /// Links or the disk are behind, or this bot said as much as it may for now ([`Limits::author_posts`](crate::node::Limits::author_posts)): wait for
    /// [`Event::Ready`](crate::Event::Ready).
    #[error("links or the disk are busy: wait until the node is ready again")]
    Busy,
}

/// An open link with a member.
struct MemberLink {
    peer: BotId,
    /// The number of the last own post that it was given because nobody will ask for it.
    given: u64,
}

/// One bot's part in what is live.
pub struct Live {
    own: BotId,
    feeds: Feeds,
    spread: Spread,
    letters: Letters,
    authors: Authors,
    /// What is taken of one author in ten seconds.
    author_posts: usize,
    ways: BTreeMap<LinkId, MemberLink>,
    own_posts: OwnPosts,
    /// The write that posts of others wait for.
    marks_write: Option<u64>,
    writes: u64,
    stats: LiveStats,
    outbox: VecDeque<LiveAction>,
}

impl Live {
    /// Begins without records, with one provider for all. `boot` is when this bot started, by its HEADs; `author_posts` is what is taken of one
    /// author in ten seconds.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        community: CommunityId,
        boot: u64,
        author_posts: usize,
    ) -> Self {
        Self::restore(
            Providers::new(crypto),
            identity,
            community,
            boot,
            author_posts,
            [],
        )
        .expect("without records none is damaged")
    }

    /// Goes on from the records that the host stored, in any order; those with other keys are ignored. `boot` is when this bot started, by its HEADs; `author_posts` is what is taken of one author in ten seconds.
    ///
    /// # Errors
    /// The key of a record that is damaged or another bot's.
    pub(crate) fn restore(
        crypto: Providers,
        identity: &Identity,
        community: CommunityId,
        boot: u64,
        author_posts: usize,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<Self, BadRecord> {
        let (counter, marks) = records::read(&identity.id(), records)?;
        let counter = Counter::begin(counter, boot);
        Ok(Self {
            own: identity.id(),
            feeds: Feeds::new(
                crypto.links,
                identity,
                community,
                Arc::default(),
                counter,
                marks,
            ),
            spread: Spread::default(),
            letters: Letters::new(crypto.rest, identity, community),
            authors: Authors::default(),
            author_posts,
            ways: BTreeMap::new(),
            own_posts: OwnPosts::default(),
            marks_write: None,
            writes: 0,
            stats: LiveStats::default(),
            outbox: VecDeque::new(),
        })
    }

    // ---- what happened ----

    /// Tells that a link to a member is open, and how long its first answer took.
    pub fn handle_link_up(
        &mut self,
        now: Instant,
        link: LinkId,
        peer: BotId,
        round_trip: Duration,
    ) {
        self.spread.handle_link_up(now, link, round_trip);
        self.ways.insert(link, MemberLink { peer, given: 0 });
        if self.own_posts.next_late(now, 0).is_some() {
            self.outbox.push_back(LiveAction::HasMessages(link));
        }
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Instant, link: LinkId) {
        self.spread.handle_link_down(now, link);
        self.ways.remove(&link);
    }

    /// Takes a post that came by a link.
    pub fn handle_post(&mut self, now: Instant, link: LinkId, post: Post) -> PostVerdict {
        let name = LiveName::of(post.signature());
        match self.feeds.judge(&post) {
            // Only what was passed over is new though it came before.
            PostVerdict::New if self.stats.excess == 0 || !self.spread.is_recent(name) => {
                if self.authors.count(now, post.id().origin, post.body().len()) > self.author_posts
                {
                    self.stats.excess += 1;
                    self.spread.ignore(now, name);
                } else {
                    self.spread(now, Some(link), name, post.message());
                    self.feeds.inbox.take(now, link, post);
                }
                PostVerdict::New
            }
            verdict @ (PostVerdict::New | PostVerdict::Duplicate) => {
                self.stats.duplicates += 1;
                // One that was taken before this start: whoever told of it was asked for it. A new one was passed over, as its author said
                // too much.
                let was_asked = verdict == PostVerdict::Duplicate && self.spread.is_wanted(name);
                if was_asked && self.feeds.is_genuine(&post) {
                    // Passed on, it would be served anew by each bot that starts again, and go round for long.
                    self.spread.ignore(now, name);
                } else {
                    self.spread.note_duplicate(now, link, name);
                }
                PostVerdict::Duplicate
            }
            PostVerdict::Stranger => {
                self.stats.strangers += 1;
                self.spread.note_untimely(now, link);
                PostVerdict::Stranger
            }
            PostVerdict::Forged => PostVerdict::Forged,
        }
    }

    /// Checks a letter, cheapest test first, hands it over if it is for this bot, and passes it on if it is for others.
    ///
    /// # Errors
    /// [`Fault::BadSignature`]: close the link.
    pub fn handle_letter(
        &mut self,
        now: Instant,
        link: LinkId,
        letter: &Letter,
        heads: &Heads,
    ) -> Result<(), Fault> {
        let (from, to, name) = (letter.from(), letter.to(), letter.name());
        if from == self.own {
            if to.is_none() {
                self.spread.note_duplicate(now, link, name);
            }
            return Ok(());
        }
        if !is_timely(heads, from, letter.stamp()) {
            self.spread.note_untimely(now, link);
            return Ok(());
        }
        if self.letters.is_known(letter) {
            if to.is_none() {
                self.spread.note_duplicate(now, link, name);
            }
            return Ok(());
        }
        if !self.letters.is_genuine(letter) {
            return Err(Fault::BadSignature);
        }
        if to.is_some_and(|to| to != self.own && !self.feeds.members().contains(&to)) {
            // There is no way to a stranger, so it would go everywhere.
            return Ok(());
        }
        let may_say = self.letters.note(now, letter);
        if !may_say || self.authors.count(now, from, letter.message().len()) > self.author_posts {
            self.stats.excess += 1;
            self.spread.ignore(now, name);
            return Ok(());
        }
        if to.is_none_or(|to| to == self.own) {
            self.outbox.push_back(LiveAction::Letter {
                from,
                body: letter.body(),
            });
        }
        if to != Some(self.own) {
            self.carry(now, Some(link), letter, 0, heads);
        }
        Ok(())
    }

    /// Takes a neighbour's message about what is live.
    pub fn handle_message(&mut self, now: Instant, link: LinkId, message: SpreadMessage) {
        self.spread.handle_message(now, link, message);
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Instant) {
        self.feeds.inbox.handle_tick(now);
        self.spread.handle_tick(now);
    }

    /// Tells that this write, and all before it, are durable: own posts leave, and those of others are shown.
    pub fn persisted(&mut self, now: Instant, write: u64) {
        while let Some(post) = self.own_posts.next_durable(now, write) {
            self.outbox.push_back(LiveAction::Published(post.id()));
            let name = self.feeds.name_of_own(&post);
            self.spread(now, None, name, post.message());
        }
        if self.marks_write.take_if(|marks| *marks <= write).is_some() {
            for (post, link) in self.feeds.inbox.written() {
                self.stats.posts += 1;
                self.outbox.push_back(LiveAction::Post(post, link));
            }
        }
    }

    /// Tells that a link has carried the own post with this number.
    pub fn note_sent(&mut self, number: u64) {
        self.own_posts.note_sent(number);
    }

    /// Tells who is a member now.
    pub fn set_members(&mut self, members: Arc<BTreeSet<BotId>>) {
        self.letters.retain_members(&members);
        self.feeds.set_members(members);
    }

    /// Tells that this bot does not know what it heard before its start: it asks for none of that.
    pub fn forget_past(&mut self, now: Instant) {
        self.spread.forget_past(now);
    }

    /// Sends live messages themselves on a link, or only their names.
    pub fn set_eager(&mut self, now: Instant, link: LinkId, is_eager: bool) {
        self.spread.set_eager(now, link, is_eager);
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<LiveAction> {
        self.outbox
            .pop_front()
            .or_else(|| self.spread.poll().map(LiveAction::Spread))
    }

    /// The next message for a peer whose link has room: an own post from the time when nobody was there, which nobody will ask for.
    pub fn next_message(&mut self, now: Instant, link: LinkId) -> Option<Post> {
        let way = self.ways.get_mut(&link)?;
        let post = self.own_posts.next_late(now, way.given)?.clone();
        way.given = post.id().seq;
        self.authors.count(now, self.own, post.body().len());
        Some(post)
    }

    /// Writes down up to where posts were taken, once for all that came since the last time: call it when an input is worked off. Whether
    /// there is something to poll.
    pub fn write_marks(&mut self) -> bool {
        for last in self.feeds.inbox.write() {
            self.marks_write = Some(self.persist(records::mark_record(&self.own, last)));
        }
        !self.outbox.is_empty()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.feeds
            .inbox
            .wake_at()
            .into_iter()
            .chain(self.spread.wake_at())
            .min()
    }

    // ---- what the owner wants ----

    /// Signs a post of at most [`MAX_POST_BODY`] bytes. It leaves once its number is durable.
    pub fn publish(&mut self, now: Instant, body: &[u8], boot: u64) -> PostId {
        self.authors.count(now, self.own, body.len());
        // It may have learned from others that its records are old.
        self.feeds.set_boot(boot);
        let post = self.feeds.publish(body);
        let id = post.id();
        let write = self.persist(records::counter_record(&self.own, self.feeds.counter()));
        self.own_posts.add(write, post);
        id
    }

    /// Sends the own posts of which neighbours have only heard the names: this bot will be gone when they ask.
    pub fn hand_over(&mut self) {
        if !self.ways.is_empty() {
            let names: Vec<LiveName> = self
                .own_posts
                .unsent()
                .map(|post| self.feeds.name_of_own(post))
                .collect();
            self.spread.give(&names);
        }
    }

    /// Signs a letter and sends it off; it may get lost.
    pub fn write_letter(&mut self, now: Instant, to: Option<BotId>, body: &[u8], heads: &Heads) {
        let HeadVersion { boot, seq } = heads.version();
        let (letter, times) = self.letters.write((boot, seq), to, body);
        self.authors.count(now, self.own, body.len());
        self.carry(now, None, &letter, times, heads);
    }

    // ---- what it knows ----

    /// Whether live messages themselves go over this link.
    #[must_use]
    pub fn is_eager(&self, link: LinkId) -> bool {
        self.spread.is_eager(link)
    }

    /// Whether so much waits for the disk that links are not to be read.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.feeds.inbox.is_full()
    }

    /// How many own posts wait for the disk, and the bytes of their bodies.
    #[must_use]
    pub fn unwritten(&self) -> (usize, usize) {
        self.own_posts.unwritten()
    }

    /// How many own posts no link has carried yet.
    #[must_use]
    pub fn unsent(&self) -> usize {
        self.own_posts.unsent().len()
    }

    /// When this bot, which said as much as it may, can go on. Others count in spans of their own, of which each meets two of
    /// this bot's: so it says half of what they take, and nothing is lost.
    #[must_use]
    pub fn silent_until(&self, now: Instant) -> Option<Instant> {
        self.authors
            .full_until(now, &self.own, self.author_posts / 2)
    }

    /// Counters.
    #[must_use]
    pub const fn stats(&self) -> LiveStats {
        LiveStats {
            missed: self.spread.missed(),
            ..self.stats
        }
    }

    /// The posts.
    #[must_use]
    pub const fn feeds(&self) -> &Feeds {
        &self.feeds
    }

    // ---- inside ----

    /// Spreads a live message that is new here.
    fn spread(&mut self, now: Instant, from: Option<LinkId>, name: LiveName, bytes: &Bytes) {
        self.spread.accept(now, from, name, bytes);
        self.outbox.push_back(LiveAction::News {
            is_own: from.is_none(),
        });
    }

    fn persist(&mut self, (key, value): (Bytes, Bytes)) -> u64 {
        self.writes += 1;
        self.outbox.push_back(LiveAction::Persist {
            write: self.writes,
            key,
            value,
        });
        self.writes
    }

    /// To all along the tree; to one the way that its HEAD came, and where none is known, along the tree too. What was said
    /// `times` before was perhaps kept back on that way, and takes another one besides.
    fn carry(
        &mut self,
        now: Instant,
        from: Option<LinkId>,
        letter: &Letter,
        times: usize,
        heads: &Heads,
    ) {
        let bytes = letter.message();
        let Some(to) = letter.to() else {
            return self.spread(now, from, letter.name(), bytes);
        };
        let links = || self.ways.iter().filter(|(link, _)| Some(**link) != from);
        let way_to = |peer: BotId| {
            links()
                .find(|(_, way)| way.peer == peer)
                .map(|(link, _)| *link)
        };
        let direct = way_to(to);
        let via = heads.get(&to).and_then(|seen| seen.via);
        let mut chosen: Vec<LinkId> = match direct.or_else(|| way_to(via?)) {
            Some(link) => [link].into(),
            None => links()
                .map(|(link, _)| *link)
                .filter(|link| self.spread.is_eager(*link))
                .collect(),
        };
        if times > 0 && direct.is_none() {
            let others: Vec<LinkId> = self
                .ways
                .keys()
                .filter(|link| !chosen.contains(link))
                .copied()
                .collect();
            chosen.extend(others.get(times % others.len().max(1)));
        }
        for link in chosen {
            let bytes = bytes.clone();
            self.outbox
                .push_back(LiveAction::Spread(SpreadAction::Pass { link, bytes }));
        }
    }
}

/// For which time an author's words are counted.
const SPAN: Duration = Duration::from_secs(10);

/// What each author said in the span that runs: every post and letter counts one, and one more for every KiB of it.
#[derive(Debug, Default)]
struct Authors {
    until: Instant,
    said: BTreeMap<BotId, usize>,
}

impl Authors {
    /// Counts a post or a letter, and tells how much its author said with it.
    fn count(&mut self, now: Instant, author: BotId, bytes: usize) -> usize {
        if now >= self.until {
            *self = Self {
                until: now + SPAN,
                said: BTreeMap::new(),
            };
        }
        let said = self.said.entry(author).or_default();
        *said += 1 + bytes / 1024;
        *said
    }

    /// When an author who said so much may go on.
    fn full_until(&self, now: Instant, author: &BotId, at_most: usize) -> Option<Instant> {
        let is_full =
            now < self.until && self.said.get(author).is_some_and(|said| *said >= at_most);
        is_full.then_some(self.until)
    }
}

/// Whether an author is a member and wrote this not long ago, going by its HEADs.
fn is_timely(heads: &Heads, from: BotId, stamp: Stamp) -> bool {
    let held = heads
        .get(&from)
        .map_or_else(HeadVersion::default, |seen| seen.head.version());
    let is_new = stamp.boot > held.boot;
    let is_recent = stamp.boot == held.boot && stamp.seq.saturating_add(BEHIND) >= held.seq;
    heads.members().binary_search(&from).is_ok() && (is_new || is_recent)
}

impl Machine for Live {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now.instant, link.id, link.peer, link.round_trip);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now.instant, link);
    }

    fn next_message(&mut self, now: Now, link: LinkId, out: &mut BytesMut) -> bool {
        self.next_message(now.instant, link)
            .inspect(|post| out.extend_from_slice(post.message()))
            .is_some()
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        self.wake_at()
    }

    fn handle_tick(&mut self, now: Now) {
        self.handle_tick(now.instant);
    }

    fn persisted(&mut self, now: Now, write: u64) {
        self.persisted(now.instant, write);
    }
}

brief_debug!(Live: feeds);
