//! Signed messages for the members that are online: posts to everybody, and letters, which carry commands, to one member or to all.
//!
//! [`Live`] is the machine. Its [`PostSequencer`] numbers and signs this bot's posts, checks those of others, and hands each over once, in its author's
//! order, when that is written down. Its [`Spread`] sees to it that one copy reaches everybody. A letter to one goes the way that its HEAD
//! came.

mod envelope;
mod message;
mod outgoing;
mod persist;
mod plumtree;
mod sequencer;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use envelope::EnvelopeState;
pub use message::{Envelope, EnvelopeSeq, MAX_ENVELOPE_BODY, MAX_POST_BODY, Post, PostId};
use outgoing::OutgoingPosts;
pub(crate) use persist::BadStorageItem;
pub use plumtree::{MAX_IDS, MessageId, ModeVersion, Plumtree, PlumtreeAction, PlumtreeMessage};
pub use sequencer::{DeliveryCursors, PostCounter, PostSequencer, PostVerdict, ReorderBuffer};

use crate::crypto::{CryptoProvider, CryptoProviders};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::redacted_debug;
use crate::protocol::heads::{HeadVersion, Heads};
use crate::protocol::link::PeerError;
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now};

/// By how many HEADs of its author a letter may be behind: half an hour, or some seconds of one whose state changes all the time.
const MAX_HEAD_LAG: u32 = 6;

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BroadcastAction {
    /// What [`Spread`] asks for.
    Plumtree(PlumtreeAction),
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
    Envelope {
        /// Who.
        from: BotId,
        /// What.
        body: Bytes,
    },
    /// A live message spreads: this bot's own, or another one's.
    Activity {
        /// Whether it is this bot's.
        is_local: bool,
    },
}

/// Counters since the start; they only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct BroadcastStats {
    /// Posts of others handed to the application.
    pub posts: u64,
    /// Posts that came again, or were this bot's own; dropped.
    pub duplicates: u64,
    /// Posts of authors who are no members here; dropped.
    pub non_members: u64,
    /// Posts beyond an author's [`Limits::author_posts`](crate::node::Limits::author_posts), and letters to all beyond its limit; dropped.
    pub rate_limited: u64,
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
    last_backlog_seq: u64,
}

/// One bot's part in what is live.
pub struct Broadcast {
    local_id: BotId,
    sequencer: PostSequencer,
    plumtree: Plumtree,
    envelopes: EnvelopeState,
    author_rates: AuthorRates,
    /// What is taken of one author in ten seconds.
    author_rate_limit: usize,
    links: BTreeMap<LinkId, MemberLink>,
    outgoing: OutgoingPosts,
    /// The write that posts of others wait for.
    cursor_write: Option<u64>,
    last_write: u64,
    stats: BroadcastStats,
    outbox: VecDeque<BroadcastAction>,
}

impl Broadcast {
    /// Begins without records, with one provider for all. `boot` is when this bot started, by its HEADs; `author_posts` is what is taken of one
    /// author in ten seconds.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        incarnation: u64,
        author_rate_limit: usize,
    ) -> Self {
        Self::restore(
            CryptoProviders::new(crypto),
            identity,
            community,
            incarnation,
            author_rate_limit,
            [],
        )
        .expect("without records none is damaged")
    }

    /// Goes on from the records that the host stored, in any order; those with other keys are ignored. `boot` is when this bot started, by its HEADs; `author_posts` is what is taken of one author in ten seconds.
    ///
    /// # Errors
    /// The key of a record that is damaged or another bot's.
    pub(crate) fn restore(
        crypto: CryptoProviders,
        identity: &Identity,
        community: CommunityId,
        incarnation: u64,
        author_rate_limit: usize,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<Self, BadStorageItem> {
        let (counter, cursors) = persist::read(&identity.id(), items)?;
        let counter = PostCounter::resume(counter, incarnation);
        Ok(Self {
            local_id: identity.id(),
            sequencer: PostSequencer::new(
                crypto.links,
                identity,
                community,
                Arc::default(),
                counter,
                cursors,
            ),
            plumtree: Plumtree::default(),
            envelopes: EnvelopeState::new(crypto.other, identity, community),
            author_rates: AuthorRates::default(),
            author_rate_limit,
            links: BTreeMap::new(),
            outgoing: OutgoingPosts::default(),
            cursor_write: None,
            last_write: 0,
            stats: BroadcastStats::default(),
            outbox: VecDeque::new(),
        })
    }

    // ---- what happened ----

    /// Tells that a link to a member is open, and how long its first answer took.
    pub fn handle_link_up(&mut self, now: Instant, link: LinkId, peer: BotId, rtt: Duration) {
        self.plumtree.handle_link_up(now, link, rtt);
        self.links.insert(
            link,
            MemberLink {
                peer,
                last_backlog_seq: 0,
            },
        );
        if self.outgoing.next_backlog(now, 0).is_some() {
            self.outbox.push_back(BroadcastAction::HasMessages(link));
        }
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Instant, link: LinkId) {
        self.plumtree.handle_link_down(now, link);
        self.links.remove(&link);
    }

    /// Takes a post that came by a link.
    pub fn handle_post(&mut self, now: Instant, link: LinkId, post: Post) -> PostVerdict {
        let message_id = MessageId::from_signature(post.signature());
        match self.sequencer.classify(&post) {
            // Only what was passed over is new though it came before.
            PostVerdict::New
                if self.stats.rate_limited == 0 || !self.plumtree.is_cached(message_id) =>
            {
                if self
                    .author_rates
                    .charge(now, post.id().author, post.body().len())
                    > self.author_rate_limit
                {
                    self.stats.rate_limited += 1;
                    self.plumtree.ignore(now, message_id);
                } else {
                    self.disseminate(now, Some(link), message_id, post.message());
                    self.sequencer.reorder.insert(now, link, post);
                }
                PostVerdict::New
            }
            verdict @ (PostVerdict::New | PostVerdict::Duplicate) => {
                self.stats.duplicates += 1;
                // One that was taken before this start: whoever told of it was asked for it. A new one was passed over, as its author said
                // too much.
                let was_requested =
                    verdict == PostVerdict::Duplicate && self.plumtree.is_missing(message_id);
                if was_requested && self.sequencer.verify(&post) {
                    // Passed on, it would be served anew by each bot that starts again, and go round for long.
                    self.plumtree.ignore(now, message_id);
                } else {
                    self.plumtree.handle_duplicate(now, link, message_id);
                }
                PostVerdict::Duplicate
            }
            PostVerdict::NonMember => {
                self.stats.non_members += 1;
                self.plumtree.handle_premature(now, link);
                PostVerdict::NonMember
            }
            PostVerdict::Forged => PostVerdict::Forged,
        }
    }

    /// Checks a letter, cheapest test first, hands it over if it is for this bot, and passes it on if it is for others.
    ///
    /// # Errors
    /// [`PeerError::BadSignature`]: close the link.
    pub fn handle_envelope(
        &mut self,
        now: Instant,
        link: LinkId,
        envelope: &Envelope,
        heads: &Heads,
    ) -> Result<(), PeerError> {
        let (from, to, message_id) = (
            envelope.author(),
            envelope.recipient(),
            envelope.message_id(),
        );
        if from == self.local_id {
            if to.is_none() {
                self.plumtree.handle_duplicate(now, link, message_id);
            }
            return Ok(());
        }
        if !is_current(heads, from, envelope.seq()) {
            self.plumtree.handle_premature(now, link);
            return Ok(());
        }
        if self.envelopes.is_replay(envelope) {
            if to.is_none() {
                self.plumtree.handle_duplicate(now, link, message_id);
            }
            return Ok(());
        }
        if !self.envelopes.verify(envelope) {
            return Err(PeerError::BadSignature);
        }
        if to.is_some_and(|to| to != self.local_id && !self.sequencer.members().contains(&to)) {
            // There is no way to a stranger, so it would go everywhere.
            return Ok(());
        }
        let within_rate = self.envelopes.mark_seen(now, envelope);
        if !within_rate
            || self
                .author_rates
                .charge(now, from, envelope.message().len())
                > self.author_rate_limit
        {
            self.stats.rate_limited += 1;
            self.plumtree.ignore(now, message_id);
            return Ok(());
        }
        if to.is_none_or(|to| to == self.local_id) {
            self.outbox.push_back(BroadcastAction::Envelope {
                from,
                body: envelope.body(),
            });
        }
        if to != Some(self.local_id) {
            self.route_envelope(now, Some(link), envelope, 0, heads);
        }
        Ok(())
    }

    /// Takes a neighbour's message about what is live.
    pub fn handle_message(&mut self, now: Instant, link: LinkId, message: PlumtreeMessage) {
        self.plumtree.handle_message(now, link, message);
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.sequencer.reorder.handle_timeout(now);
        self.plumtree.handle_timeout(now);
    }

    /// Tells that this write, and all before it, are durable: own posts leave, and those of others are shown.
    pub fn handle_persisted(&mut self, now: Instant, write: u64) {
        while let Some(post) = self.outgoing.pop_durable(now, write) {
            self.outbox.push_back(BroadcastAction::Published(post.id()));
            let message_id = self.sequencer.own_message_id(&post);
            self.disseminate(now, None, message_id, post.message());
        }
        if self
            .cursor_write
            .take_if(|cursor_write| *cursor_write <= write)
            .is_some()
        {
            for (post, link) in self.sequencer.reorder.finish_write() {
                self.stats.posts += 1;
                self.outbox.push_back(BroadcastAction::Post(post, link));
            }
        }
    }

    /// Tells that a link has carried the own post with this number.
    pub fn handle_post_sent(&mut self, seq: u64) {
        self.outgoing.mark_sent(seq);
    }

    /// Tells who is a member now.
    pub fn set_members(&mut self, members: Arc<BTreeSet<BotId>>) {
        self.envelopes.retain_members(&members);
        self.sequencer.set_members(members);
    }

    /// Tells that this bot does not know what it heard before its start: it asks for none of that.
    pub fn skip_backlog(&mut self, now: Instant) {
        self.plumtree.skip_backlog(now);
    }

    /// Sends live messages themselves on a link, or only their names.
    pub fn set_eager(&mut self, now: Instant, link: LinkId, is_eager: bool) {
        self.plumtree.set_eager(now, link, is_eager);
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<BroadcastAction> {
        self.outbox
            .pop_front()
            .or_else(|| self.plumtree.poll().map(BroadcastAction::Plumtree))
    }

    /// The next message for a peer whose link has room: an own post from the time when nobody was there, which nobody will ask for.
    pub fn next_message(&mut self, now: Instant, link: LinkId) -> Option<Post> {
        let member_link = self.links.get_mut(&link)?;
        let post = self
            .outgoing
            .next_backlog(now, member_link.last_backlog_seq)?
            .clone();
        member_link.last_backlog_seq = post.id().seq;
        self.author_rates
            .charge(now, self.local_id, post.body().len());
        Some(post)
    }

    /// Writes down up to where posts were taken, once for all that came since the last time: call it when an input is worked off. Whether
    /// there is something to poll.
    pub fn persist_cursors(&mut self) -> bool {
        for cursor in self.sequencer.reorder.begin_write() {
            self.cursor_write = Some(self.persist(persist::cursor_item(&self.local_id, cursor)));
        }
        !self.outbox.is_empty()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.sequencer
            .reorder
            .wake_at()
            .into_iter()
            .chain(self.plumtree.wake_at())
            .min()
    }

    // ---- what the owner wants ----

    /// Signs a post of at most [`MAX_POST_BODY`] bytes. It leaves once its number is durable.
    pub fn publish(&mut self, now: Instant, body: &[u8], incarnation: u64) -> PostId {
        self.author_rates.charge(now, self.local_id, body.len());
        // It may have learned from others that its records are old.
        self.sequencer.raise_incarnation(incarnation);
        let post = self.sequencer.publish(body);
        let id = post.id();
        let write = self.persist(persist::counter_item(
            &self.local_id,
            self.sequencer.counter(),
        ));
        self.outgoing.push(write, post);
        id
    }

    /// Sends the own posts of which neighbours have only heard the names: this bot will be gone when they ask.
    pub fn flush_own_posts(&mut self) {
        if !self.links.is_empty() {
            let ids: Vec<MessageId> = self
                .outgoing
                .unsent()
                .map(|post| self.sequencer.own_message_id(post))
                .collect();
            self.plumtree.push_to_all(&ids);
        }
    }

    /// Signs a letter and sends it off; it may get lost.
    pub fn send_envelope(&mut self, now: Instant, to: Option<BotId>, body: &[u8], heads: &Heads) {
        let HeadVersion { incarnation, seq } = heads.version();
        let (envelope, retries) = self.envelopes.sign((incarnation, seq), to, body);
        self.author_rates.charge(now, self.local_id, body.len());
        self.route_envelope(now, None, &envelope, retries, heads);
    }

    // ---- what it knows ----

    /// Whether live messages themselves go over this link.
    #[must_use]
    pub fn is_eager(&self, link: LinkId) -> bool {
        self.plumtree.is_eager(link)
    }

    /// Whether so much waits for the disk that links are not to be read.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.sequencer.reorder.is_full()
    }

    /// How many own posts wait for the disk, and the bytes of their bodies.
    #[must_use]
    pub fn unpersisted_posts(&self) -> (usize, usize) {
        self.outgoing.unpersisted()
    }

    /// How many own posts no link has carried yet.
    #[must_use]
    pub fn pending_posts(&self) -> usize {
        self.outgoing.unsent().len()
    }

    /// When this bot, which said as much as it may, can go on. Others count in spans of their own, of which each meets two of
    /// this bot's: so it says half of what they take, and nothing is lost.
    #[must_use]
    pub fn rate_limited_until(&self, now: Instant) -> Option<Instant> {
        self.author_rates
            .limited_until(now, &self.local_id, self.author_rate_limit / 2)
    }

    /// Counters.
    #[must_use]
    pub const fn stats(&self) -> BroadcastStats {
        BroadcastStats {
            missed: self.plumtree.missed(),
            ..self.stats
        }
    }

    /// The posts.
    #[must_use]
    pub const fn sequencer(&self) -> &PostSequencer {
        &self.sequencer
    }

    // ---- inside ----

    /// Spreads a live message that is new here.
    fn disseminate(
        &mut self,
        now: Instant,
        from: Option<LinkId>,
        message_id: MessageId,
        bytes: &Bytes,
    ) {
        self.plumtree.broadcast(now, from, message_id, bytes);
        self.outbox.push_back(BroadcastAction::Activity {
            is_local: from.is_none(),
        });
    }

    fn persist(&mut self, (key, value): (Bytes, Bytes)) -> u64 {
        self.last_write += 1;
        self.outbox.push_back(BroadcastAction::Persist {
            write: self.last_write,
            key,
            value,
        });
        self.last_write
    }

    /// To all along the tree; to one the way that its HEAD came, and where none is known, along the tree too. What was said
    /// `times` before was perhaps kept back on that way, and takes another one besides.
    fn route_envelope(
        &mut self,
        now: Instant,
        from: Option<LinkId>,
        envelope: &Envelope,
        retries: usize,
        heads: &Heads,
    ) {
        let bytes = envelope.message();
        let Some(to) = envelope.recipient() else {
            return self.disseminate(now, from, envelope.message_id(), bytes);
        };
        let links = || self.links.iter().filter(|(link, _)| Some(**link) != from);
        let link_to = |peer: BotId| {
            links()
                .find(|(_, member_link)| member_link.peer == peer)
                .map(|(link, _)| *link)
        };
        let direct = link_to(to);
        let via = heads.get(&to).and_then(|entry| entry.via);
        let mut targets: Vec<LinkId> = match direct.or_else(|| link_to(via?)) {
            Some(link) => [link].into(),
            None => links()
                .map(|(link, _)| *link)
                .filter(|link| self.plumtree.is_eager(*link))
                .collect(),
        };
        if retries > 0 && direct.is_none() {
            let others: Vec<LinkId> = self
                .links
                .keys()
                .filter(|link| !targets.contains(link))
                .copied()
                .collect();
            targets.extend(others.get(retries % others.len().max(1)));
        }
        for link in targets {
            let bytes = bytes.clone();
            self.outbox
                .push_back(BroadcastAction::Plumtree(PlumtreeAction::Forward {
                    link,
                    bytes,
                }));
        }
    }
}

/// For which time an author's words are counted.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// What each author said in the span that runs: every post and letter counts one, and one more for every KiB of it.
#[derive(Debug, Default)]
struct AuthorRates {
    window_end: Instant,
    usage: BTreeMap<BotId, usize>,
}

impl AuthorRates {
    /// Counts a post or a letter, and tells how much its author said with it.
    fn charge(&mut self, now: Instant, author: BotId, bytes: usize) -> usize {
        if now >= self.window_end {
            *self = Self {
                window_end: now + RATE_WINDOW,
                usage: BTreeMap::new(),
            };
        }
        let usage = self.usage.entry(author).or_default();
        *usage += 1 + bytes / 1024;
        *usage
    }

    /// When an author who said so much may go on.
    fn limited_until(&self, now: Instant, author: &BotId, limit: usize) -> Option<Instant> {
        let is_full =
            now < self.window_end && self.usage.get(author).is_some_and(|usage| *usage >= limit);
        is_full.then_some(self.window_end)
    }
}

/// Whether an author is a member and wrote this not long ago, going by its HEADs.
fn is_current(heads: &Heads, from: BotId, envelope_seq: EnvelopeSeq) -> bool {
    let latest = heads
        .get(&from)
        .map_or_else(HeadVersion::default, |entry| entry.head.version());
    let is_new = envelope_seq.incarnation > latest.incarnation;
    let is_recent = envelope_seq.incarnation == latest.incarnation
        && envelope_seq.head_seq.saturating_add(MAX_HEAD_LAG) >= latest.seq;
    heads.members().binary_search(&from).is_ok() && (is_new || is_recent)
}

impl StateMachine for Broadcast {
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

    fn handle_timeout(&mut self, now: Now) {
        self.handle_timeout(now.instant);
    }

    fn handle_persisted(&mut self, now: Now, write: u64) {
        self.handle_persisted(now.instant, write);
    }
}

redacted_debug!(Broadcast: sequencer);
