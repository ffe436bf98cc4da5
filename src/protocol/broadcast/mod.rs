//! Authenticated broadcast to the members that are online.
//!
//! There are two kinds of message, both signed by their author:
//!
//! - A [`Post`] goes to all members. Delivery is at most once and FIFO per author, also across
//!   crashes, because the author's delivery cursor is persisted before the post reaches a
//!   subscription. Posts that are not delivered are reported as gaps.
//! - An [`Envelope`] carries a command message or claims to one member or to all. Delivery is best
//!   effort.
//!
//! [`Plumtree`] disseminates broadcasts, except that claims and small, occasional posts are flooded
//! on all links. An envelope for one member uses the direct link if there is one, and otherwise the
//! reverse path of that member's latest HEAD.
//!
//! A *HEAD* is a member's signed status report, which is gossiped to all members. An *incarnation*
//! numbers one run of a bot between two restarts. A *delivery cursor* is the position up to which
//! an author's posts have been delivered or skipped.
//!
//! The entry point is [`Broadcast`]. Rules S-1 to S-11 of the [network
//! specification](crate::manual::network) define dissemination and envelopes. Rules P-2 to P-8,
//! P-15 and P-19 of the [wire protocol](crate::manual::protocol) define posts.

mod cursors;
mod envelope;
mod flooding;
mod message;
mod outgoing;
mod persist;
mod plumtree;
mod reorder;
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

pub use cursors::DeliveryCursors;
use envelope::EnvelopeState;
use flooding::FloodLimits;
pub use message::{Envelope, EnvelopeSeq, MAX_POST_BODY, MAX_TOPIC_LEN, Post, PostId};
use outgoing::OutgoingPosts;
pub(crate) use persist::BadStorageItem;
use plumtree::ANNOUNCE_PERIOD;
pub use plumtree::{MessageId, Plumtree, PlumtreeAction, PlumtreeMessage};
pub use reorder::PostDelivery;
pub(crate) use sequencer::PostVerdict;
pub use sequencer::{PostCounter, PostSequencer};

use crate::crypto::CryptoProvider;
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::{debug, redacted_debug, trace};
use crate::protocol::writes::WriteSequence;
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now};
use crate::util::token_bucket::Rate;

/// An envelope is dropped if its author has published more HEADs than this since signing it
/// (S-7.2). Six take about half an hour, or a few seconds if the author's state changes constantly.
const MAX_HEAD_LAG: u32 = 6;
/// How long a change of the post counter or of a cursor may stay unsaved if no delivery depends on
/// it. This is well below [`ANNOUNCE_PERIOD`], so after a crash the neighbours still have the posts
/// beyond the stored cursors, and these are not reported as a gap.
const SAVE_DELAY: Duration = Duration::from_secs(30);

/// An output of [`Broadcast`]. The enum is exhaustive because the caller must handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BroadcastAction {
    /// An action of the [`Plumtree`] broadcast tree that the caller must perform, such as
    /// forwarding a message.
    Plumtree(PlumtreeAction),
    /// Posts are waiting for this link. Call [`Broadcast::next_message`] while the link has
    /// capacity.
    HasMessages(LinkId),
    /// Store `value` under `key`, replacing any previous value, then call
    /// [`Broadcast::handle_persisted`].
    Persist {
        /// Id of the write, to pass to [`Broadcast::handle_persisted`]. Ids increase with each
        /// write.
        write: u64,
        /// Key of the storage item.
        key: Bytes,
        /// Value of the storage item.
        value: Bytes,
    },
    /// Deliver another member's post, or a gap in its posts, to the application.
    Deliver(PostDelivery),
    /// Deliver the body of an envelope that is addressed to this bot or to all members.
    Envelope {
        /// The author of the envelope.
        from: BotId,
        /// The body of the envelope.
        body: Bytes,
        /// `true` if the envelope is addressed to this bot alone, so that its body is encrypted
        ///
        is_sealed: bool,
    },
}

/// Cumulative counters of the broadcast protocol since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BroadcastStats {
    /// Number of posts from other members that were delivered to the application.
    pub posts: u64,
    /// Number of posts from other members that were reported in gaps instead of being delivered.
    pub skipped: u64,
    /// Number of posts that were dropped because they were duplicates or this bot's own posts. A
    /// small, occasional post normally arrives on several links.
    pub duplicates: u64,
    /// Number of posts that were dropped because their author is not a known member.
    pub non_members: u64,
    /// Number of posts and envelopes that were dropped because their author exceeded a rate limit.
    pub rate_limited: u64,
    /// Number of broadcast messages that neighbours announced by id but did not supply on request.
    pub missed: u64,
}

/// The reason why a post was not published. A failed attempt has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The post's body exceeds [`MAX_POST_BODY`]. Holds the body's length in bytes. Split the body
    /// into several posts.
    #[error("post body of {0} bytes exceeds the limit of {MAX_POST_BODY} bytes")]
    TooLong(usize),
    /// The post's topic exceeds [`MAX_TOPIC_LEN`]. Holds the topic's length in bytes.
    #[error("topic of {0} bytes exceeds the limit of {MAX_TOPIC_LEN} bytes")]
    TopicTooLong(usize),
}

/// The rate limits that [`Broadcast`] applies to each author.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AuthorLimits {
    /// Number of posts and envelopes that are accepted in 10 seconds, where each full KiB counts as
    /// one more message (P-15).
    pub messages: usize,
    /// Rate limit for envelopes that are addressed to all members (S-7.6).
    pub broadcast_envelopes: Rate,
}

/// What the newest HEAD of an author says about its posts and envelopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AuthorStatus {
    /// The incarnation in the HEAD.
    pub incarnation: u64,
    /// The sequence number of the HEAD.
    pub head_seq: u32,
    /// The sequence number of the author's latest post, or 0 if it has published none.
    pub last_post: u64,
    /// The estimated time since the HEAD was signed.
    pub age: Duration,
}

impl AuthorStatus {
    /// Returns an id at or above those of all posts that `author` had published when it signed the
    /// HEAD, and below those of its later posts.
    const fn reported_post(&self, author: BotId) -> PostId {
        PostId {
            author,
            incarnation: self.incarnation,
            seq: self.last_post,
        }
    }

    /// Returns `true` if the author has signed so many HEADs since an envelope that it is dropped
    /// (S-7.2).
    fn outdates(&self, envelope: EnvelopeSeq) -> bool {
        let last_valid = envelope.head_seq.saturating_add(MAX_HEAD_LAG);
        (envelope.incarnation, last_valid) < (self.incarnation, self.head_seq)
    }
}

/// A peer sent an envelope with an invalid signature. An honest peer never does, so the caller must
/// close the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("envelope has an invalid signature")]
pub(crate) struct ForgedEnvelope;

/// Broadcast state of an open link to a member.
struct MemberLink {
    peer: BotId,
    /// Progress of sending this bot's backlog (its posts that no link has carried yet) on this
    /// link: the sequence number of the last such post handed out.
    last_backlog_seq: u64,
}

/// The broadcast state machine, which publishes, validates, forwards and delivers application posts
/// and signed command messages (envelopes).
pub(crate) struct Broadcast {
    local_id: BotId,
    sequencer: PostSequencer,
    /// When this run began, if it began without stored state.
    empty_start: Option<Instant>,
    plumtree: Plumtree,
    flood_limits: FloodLimits,
    envelopes: EnvelopeState,
    author_rates: AuthorRates,
    /// Maximum number of broadcasts that are accepted from one author per [`RATE_WINDOW`]. Each KiB
    /// of a body counts as one more broadcast (rule P-15).
    author_rate_limit: usize,
    links: BTreeMap<LinkId, MemberLink>,
    outgoing: OutgoingPosts,
    /// The cursors that are ahead of the stored ones.
    unsaved_cursors: DeliveryCursors,
    /// The stored sequence number of this bot's next post, or `None` if there is none.
    saved_next_seq: Option<u64>,
    /// When to save the counter and the cursors, or `None` if they are saved.
    save_at: Option<Instant>,
    /// The write for which a batch of received posts waits.
    cursor_write: Option<u64>,
    writes: WriteSequence,
    stats: BroadcastStats,
    outbox: VecDeque<BroadcastAction>,
}

impl Broadcast {
    /// Creates a broadcast state machine without stored state.
    ///
    /// `incarnation` is the incarnation in this bot's HEADs.
    #[cfg(test)]
    pub(crate) fn new(
        now: Now,
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        incarnation: u64,
        limits: AuthorLimits,
    ) -> Self {
        Self::restore(now, crypto, identity, community, incarnation, limits, [])
            .expect("restoring from no storage items cannot fail")
    }

    /// Restores a broadcast state machine from storage items, which may be in any order.
    ///
    /// Items with unrelated keys are ignored. `incarnation` is the one in this bot's HEADs.
    ///
    /// # Errors
    ///
    /// Returns the key of the first item that is corrupted or belongs to another bot, with the
    /// cause.
    pub(crate) fn restore(
        now: Now,
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        incarnation: u64,
        limits: AuthorLimits,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<Self, BadStorageItem> {
        let (saved_next_seq, cursors) = persist::read(&identity.id(), items)?;
        let counter = PostCounter {
            incarnation,
            // Posts are numbered from 1, because 0 in a HEAD means that there is none.
            next_seq: saved_next_seq.unwrap_or(1),
        };
        let mut broadcast = Self {
            empty_start: saved_next_seq.is_none().then_some(now.instant),
            local_id: identity.id(),
            sequencer: PostSequencer::new(
                crypto.clone(),
                identity,
                community,
                // The set of members, which is empty until `set_members` is called.
                Arc::default(),
                counter,
                cursors,
            ),
            plumtree: Plumtree::default(),
            flood_limits: FloodLimits::new(now.instant),
            envelopes: EnvelopeState::new(crypto, identity, community, limits.broadcast_envelopes),
            author_rates: AuthorRates::default(),
            author_rate_limit: limits.messages,
            links: BTreeMap::new(),
            outgoing: OutgoingPosts::default(),
            unsaved_cursors: DeliveryCursors::default(),
            saved_next_seq,
            save_at: None,
            cursor_write: None,
            writes: WriteSequence::default(),
            stats: BroadcastStats::default(),
            outbox: VecDeque::new(),
        };

        // A start without a stored counter counts as a loss of the cursors, after which older posts
        // are skipped (P-7.3). Store the counter now, so that the next run trusts its cursors.
        broadcast.save();
        Ok(broadcast)
    }

    /// Handles a newly opened link to the member `peer`. `rtt` is the round-trip time of the
    /// handshake.
    pub(crate) fn handle_link_up(
        &mut self,
        now: Instant,
        link: LinkId,
        peer: BotId,
        rtt: Duration,
    ) {
        self.plumtree.handle_link_up(now, link, rtt);
        let member_link = MemberLink {
            peer,
            last_backlog_seq: 0,
        };
        self.links.insert(link, member_link);

        // Of this bot's unsent posts, the recent ones are sent at once. Those that are too old to
        // be announced are the backlog, which is sent as the link has room (P-5).
        self.push_pending(now, link);
        if self.outgoing.next_backlog(now, 0).is_some() {
            self.outbox.push_back(BroadcastAction::HasMessages(link));
        }
    }

    /// Handles the closing of a link by discarding its broadcast state.
    pub(crate) fn handle_link_down(&mut self, now: Instant, link: LinkId) {
        self.plumtree.handle_link_down(now, link);
        self.links.remove(&link);
    }

    /// Validates a post received on `link` (P-6). A new post is forwarded and queued for delivery.
    ///
    /// The caller must close the link if the result is [`PostVerdict::Forged`].
    pub(crate) fn handle_post(&mut self, clocks: Now, link: LinkId, post: Post) -> PostVerdict {
        let now = clocks.instant;
        let message_id = post.message_id();
        let author = post.id().author;
        let verdict = self.sequencer.classify(&post);

        // A post that was dropped for the rate limit has not advanced the delivery cursor, so a
        // second copy is classified as new. Only the Plumtree cache can recognise that copy. It
        // need not be searched if no post has ever been dropped.
        let was_rate_limited = verdict == PostVerdict::New
            && self.stats.rate_limited > 0
            && self.plumtree.is_cached(message_id);

        match verdict {
            PostVerdict::New if !was_rate_limited => {
                self.handle_new_post(clocks, link, message_id, post);
                PostVerdict::New
            }
            PostVerdict::New | PostVerdict::Duplicate => {
                trace!(?link, %author, "dropping duplicate post");
                self.stats.duplicates += 1;

                // A post that was delivered before a restart is not in the cache, so Plumtree
                // requests it when a neighbour announces it. That copy must not prune the link.
                // `classify` has not verified it, and the message id depends only on the signature.
                // Without the check here, a forged duplicate could carry the signature of a missing
                // post and stop the requests for that.
                let was_requested =
                    verdict == PostVerdict::Duplicate && self.plumtree.is_missing(message_id);
                if was_requested && self.sequencer.verify(&post) {
                    // Do not forward the post. Otherwise each restarted bot would renew its
                    // lifetime in the caches, and it could circulate indefinitely.
                    self.plumtree.ignore(now, message_id);
                } else {
                    self.plumtree.handle_duplicate(now, link, message_id);
                }
                PostVerdict::Duplicate
            }
            PostVerdict::NonMember => {
                debug!(?link, %author, "dropping post from non-member");
                self.stats.non_members += 1;
                PostVerdict::NonMember
            }
            PostVerdict::Forged => {
                debug!(?link, %author, "rejecting post with invalid signature");
                PostVerdict::Forged
            }
        }
    }

    /// Forwards a valid, new post and queues it for delivery, unless its author exceeds the rate
    /// limit (P-15).
    fn handle_new_post(&mut self, clocks: Now, link: LinkId, message_id: MessageId, post: Post) {
        let now = clocks.instant;
        let author = post.id().author;

        let usage = self.author_rates.charge(now, author, post.body().len());
        if usage > self.author_rate_limit {
            debug!(?link, %author, "dropping post: author exceeds rate limit");
            self.stats.rate_limited += 1;
            // Otherwise Plumtree would request the post again when a neighbour announces it.
            self.plumtree.ignore(now, message_id);
            return;
        }

        // A marked post above its author's limit is not dropped, because an honest author's posts
        // also arrive all at once when a partition heals (S-11.5).
        if self.flood_limits.try_flood(now, &post) {
            self.flood(now, Some(link), &post);
        } else {
            self.plumtree
                .broadcast(now, Some(link), message_id, post.message());
        }

        if self.may_be_repeat(clocks, &post) {
            trace!(?link, %author, "skipping post from before the first start");
            self.sequencer.reorder.skip(now, post);
        } else {
            self.sequencer.reorder.insert(now, link, post);
        }
    }

    /// Validates an envelope received on `link` (S-7), then delivers it, forwards it, or both.
    ///
    /// `status` is that of the envelope's author, if a HEAD of it is known. `via` is the neighbour
    /// that delivered the newest HEAD of the recipient.
    ///
    /// # Errors
    ///
    /// Returns [`ForgedEnvelope`] if the signature is invalid. The caller must close the link.
    pub(crate) fn handle_envelope(
        &mut self,
        now: Instant,
        link: LinkId,
        envelope: &Envelope,
        status: Option<AuthorStatus>,
        via: Option<BotId>,
    ) -> Result<(), ForgedEnvelope> {
        let from = envelope.author();
        let to = envelope.recipient();
        let message_id = envelope.message_id();

        // S-7.1: this bot's own envelope has come back, so the link closes a cycle in the tree.
        if from == self.local_id {
            trace!(?link, "dropping own envelope");
            if envelope.is_broadcast() {
                self.plumtree.handle_duplicate(now, link, message_id);
            }
            return Ok(());
        }

        // S-7.1, S-7.2: the author must be a member, and the envelope must not be stale.
        if !self.sequencer.members().contains(&from)
            || status.is_some_and(|status| status.outdates(envelope.seq()))
        {
            debug!(?link, %from, "dropping stale or non-member envelope");
            return Ok(());
        }

        // S-7.3: a replay is dropped before the costly check of the signature. If Plumtree carried
        // it, it is a duplicate, which shows that the link is redundant.
        if self.envelopes.is_replay(envelope) {
            trace!(?link, %from, "dropping duplicate envelope");
            if envelope.is_broadcast() {
                self.plumtree.handle_duplicate(now, link, message_id);
            }
            return Ok(());
        }

        if !self.envelopes.verify(envelope) {
            debug!(?link, %from, "rejecting envelope with invalid signature");
            return Err(ForgedEnvelope);
        }

        // S-7.5: there is no route to a non-member, so forwarding would flood the envelope.
        if to.is_some_and(|to| to != self.local_id && !self.sequencer.members().contains(&to)) {
            debug!(?link, %from, "dropping envelope addressed to non-member");
            return Ok(());
        }

        // S-7.6: calls to all members have a rate limit of their own, and every envelope counts
        // towards its author's limit for posts. An envelope above a limit is still marked as seen,
        // so that its further copies are dropped as replays.
        let within_broadcast_rate = self.envelopes.mark_seen(now, envelope);
        let len = envelope.message().len();
        let within_limits = within_broadcast_rate
            && self.author_rates.charge(now, from, len) <= self.author_rate_limit;
        if !within_limits {
            debug!(?link, %from, "dropping envelope: author exceeds rate limit");
            self.stats.rate_limited += 1;
            // Otherwise Plumtree would request the envelope when a neighbour announces it.
            self.plumtree.ignore(now, message_id);
            return Ok(());
        }

        // An envelope for all members is both delivered and forwarded.
        if to.is_none_or(|to| to == self.local_id) {
            self.outbox.push_back(BroadcastAction::Envelope {
                from,
                body: envelope.body(),
                is_sealed: to.is_some(),
            });
        }
        if to != Some(self.local_id) {
            self.route_envelope(now, Some(link), envelope, via);
        }
        Ok(())
    }

    /// Handles a new HEAD of `author`. The posts that it reports become a gap unless they arrive in
    /// time (P-19).
    pub(crate) fn handle_posts_reported(
        &mut self,
        now: Instant,
        author: BotId,
        status: AuthorStatus,
    ) {
        let id = status.reported_post(author);
        self.sequencer.reorder.await_reported(now, id, status.age);
    }

    /// Handles a Plumtree control message (GRAFT, PRUNE or IHAVE) received on `link`.
    pub(crate) fn handle_message(&mut self, now: Instant, link: LinkId, message: PlumtreeMessage) {
        let is_graft = matches!(message, PlumtreeMessage::Graft { .. });
        self.plumtree.handle_message(now, link, message);
        if is_graft {
            self.push_pending(now, link);
        }
    }

    /// Runs the broadcast timers that are due at `now`. Early or repeated calls are harmless.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.sequencer.reorder.handle_timeout(now);
        self.plumtree.handle_timeout(now);
        if self.save_at.is_some_and(|at| at <= now) {
            self.save();
        }
    }

    /// Handles confirmation that the write with id `write` and all earlier writes are durable.
    ///
    /// Delivers the received posts that were waiting for those writes.
    pub(crate) fn handle_persisted(&mut self, write: u64) {
        if self.cursor_write.take_if(|id| *id <= write).is_some() {
            self.deliver_batch();
        }
    }

    /// Handles confirmation that the local post with sequence number `seq` was sent on some link.
    pub(crate) fn handle_post_sent(&mut self, seq: u64) {
        self.outgoing.mark_sent(seq);
    }

    /// Replaces the set of members whose posts and envelopes are accepted.
    pub(crate) fn set_members(&mut self, members: Arc<BTreeSet<BotId>>) {
        self.envelopes.retain_members(&members);
        self.flood_limits.retain_members(&members);
        self.sequencer.set_members(members);
    }

    /// Writes the post counter and the delivery cursors that have changed.
    ///
    /// Call this before shutdown, and before a post that had no subscription is given to one.
    pub(crate) fn save(&mut self) {
        self.save_at = None;
        let next_seq = self.sequencer.counter().next_seq;
        if self.saved_next_seq.replace(next_seq) != Some(next_seq) {
            self.persist(persist::counter_item(&self.local_id, next_seq));
        }
        for cursor in core::mem::take(&mut self.unsaved_cursors).iter() {
            self.persist(persist::cursor_item(&self.local_id, cursor));
        }
    }

    /// Returns the next broadcast action, or `None` if there is none.
    pub(crate) fn poll(&mut self) -> Option<BroadcastAction> {
        self.outbox
            .pop_front()
            .or_else(|| self.plumtree.poll().map(BroadcastAction::Plumtree))
    }

    /// Returns the next post to send on `link` from this bot's backlog of posts that no link has
    /// carried yet, or `None` if there is none.
    ///
    /// The backlog holds only posts that are too old to be announced to a new neighbour, so no
    /// neighbour would request them (P-5).
    pub(crate) fn next_message(&mut self, now: Instant, link: LinkId) -> Option<Post> {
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

    /// Starts to deliver the posts and gaps that are in order, as one batch. If any of them
    /// `has_subscriber`, the batch waits until its cursors are durable (P-7).
    ///
    /// Call this after processing each input. Returns `true` if there are actions to
    /// [`poll`](Self::poll).
    pub(crate) fn release_posts(
        &mut self,
        now: Instant,
        has_subscriber: impl Fn(&PostDelivery) -> bool,
    ) -> bool {
        let cursors = self.sequencer.reorder.begin_batch();
        if cursors.is_empty() {
            return false;
        }

        for cursor in cursors {
            self.unsaved_cursors.advance(cursor);
        }

        // A post that a subscriber has seen must not be delivered again after a crash, so its
        // cursor is stored first. Without a subscriber, the write can wait.
        if self.sequencer.reorder.batch().any(has_subscriber) {
            self.save();
            self.cursor_write = Some(self.writes.last());
        } else {
            self.save_at.get_or_insert(now + SAVE_DELAY);
            self.deliver_batch();
        }
        true
    }

    /// Returns when [`Broadcast::handle_timeout`] is next due, or `None` if no timer is running.
    #[must_use]
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let deadlines = [
            self.sequencer.reorder.wake_at(),
            self.plumtree.wake_at(),
            self.save_at,
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Signs and broadcasts a post.
    ///
    /// `topic` must not exceed [`MAX_TOPIC_LEN`] bytes, and `body` [`MAX_POST_BODY`] bytes.
    /// `incarnation` is that of this bot's HEADs, and must be durable (P-4).
    pub(crate) fn publish(
        &mut self,
        now: Now,
        topic: &str,
        body: &[u8],
        incarnation: u64,
    ) -> PostId {
        self.author_rates
            .charge(now.instant, self.local_id, body.len());

        // H-8: the incarnation increases at run time if the bot detects that it lost its state.
        self.sequencer.raise_incarnation(incarnation);
        let is_marked = self.flood_limits.try_mark(now.instant, body.len());
        let post = self.sequencer.sign_next(now.wall, topic, body, is_marked);
        let id = post.id();
        self.save_at.get_or_insert(now.instant + SAVE_DELAY);

        if is_marked {
            self.flood(now.instant, None, &post);
        } else {
            self.plumtree
                .broadcast(now.instant, None, post.message_id(), post.message());
        }
        self.outgoing.push(now.instant, post);
        id
    }

    /// Sends this bot's posts in full to all neighbours that have so far received only their ids
    /// (S-2.3).
    ///
    /// Call this before shutdown, because a stopped bot cannot serve GRAFT requests.
    pub(crate) fn flush_own_posts(&mut self) {
        if !self.links.is_empty() {
            let ids: Vec<MessageId> = self.outgoing.unsent().map(Post::message_id).collect();
            self.plumtree.push_to_all(&ids);
        }
    }

    /// Signs and sends an envelope to `to`, or to all members if `to` is `None`. Delivery is best
    /// effort.
    ///
    /// `head_version` is the incarnation and the sequence number of this bot's latest HEAD. `via`
    /// is the neighbour that delivered the newest HEAD of `to`.
    pub(crate) fn send_envelope(
        &mut self,
        now: Instant,
        to: Option<BotId>,
        body: &[u8],
        head_version: (u64, u32),
        via: Option<BotId>,
    ) {
        let envelope = self.envelopes.sign(head_version, to, body);
        self.author_rates.charge(now, self.local_id, body.len());
        self.route_envelope(now, None, &envelope, via);
    }

    /// Returns `true` if `link` is open and is an eager Plumtree link, which carries full broadcast
    /// messages instead of only their ids.
    #[must_use]
    pub(crate) fn is_eager(&self, link: LinkId) -> bool {
        self.plumtree.is_eager(link)
    }

    /// Returns `true` if so many received posts are waiting for storage that the caller should stop
    /// reading from links.
    #[must_use]
    pub(crate) const fn is_full(&self) -> bool {
        self.sequencer.reorder.is_full()
    }

    /// Returns the number of local posts that have not been sent on any link.
    #[must_use]
    pub(crate) fn pending_posts(&self) -> usize {
        self.outgoing.unsent().len()
    }

    /// Returns when this bot may publish again at the latest, or `None` if it may now. It waits for
    /// its links to carry its earlier posts (P-10), and for its rate limit.
    ///
    /// Receivers enforce the per-author limit in fixed 10-second windows. Their windows are not
    /// aligned with ours, so one of theirs can overlap two of ours. We therefore send at most half
    /// of the limit per window, which keeps receivers from dropping our posts (P-15).
    #[must_use]
    pub(crate) fn blocked_until(&self, now: Instant) -> Option<Instant> {
        // Without a link, nothing could carry the earlier posts, so the application does not wait.
        let backlog = if self.links.is_empty() {
            None
        } else {
            self.outgoing.full_until(now)
        };
        let limit = self.author_rate_limit / 2;
        let rate_limited = self.author_rates.limited_until(now, &self.local_id, limit);
        rate_limited.max(backlog)
    }

    /// Returns the cumulative broadcast counters.
    #[must_use]
    pub(crate) const fn stats(&self) -> BroadcastStats {
        BroadcastStats {
            missed: self.plumtree.missed(),
            ..self.stats
        }
    }

    /// Returns the post sequencer, which numbers this bot's posts and tracks the last post accepted
    /// from each author.
    #[must_use]
    pub(crate) const fn sequencer(&self) -> &PostSequencer {
        &self.sequencer
    }

    /// Floods a new post (S-11.3). `from` is the link on which it arrived, or `None` if this bot
    /// wrote it.
    fn flood(&mut self, now: Instant, from: Option<LinkId>, post: &Post) {
        let targets = self.links_to_flood(from, post.id().author);
        self.plumtree
            .flood(now, &targets, post.message_id(), post.message());
    }

    /// Returns all links except `from` and those to `author`.
    fn links_to_flood(&self, from: Option<LinkId>, author: BotId) -> Vec<LinkId> {
        self.links
            .iter()
            .filter(|(link, member_link)| Some(**link) != from && member_link.peer != author)
            .map(|(link, _)| *link)
            .collect()
    }

    /// Returns `true` if this bot may have delivered `post` before it lost its stored state, and
    /// the neighbours have merely announced it again (P-7.3).
    fn may_be_repeat(&self, now: Now, post: &Post) -> bool {
        let Some(started_at) = self.empty_start else {
            return false;
        };
        let uptime = now.instant.since(started_at);
        let age = Duration::from_millis(now.wall.0.saturating_sub(post.time().0));

        // The wall clock counts whole milliseconds, so an age can be up to one too high.
        let predates_start = age > uptime + Duration::from_millis(1);
        uptime < ANNOUNCE_PERIOD && predates_start
    }

    /// Sends this bot's recent unsent posts, oldest first, on a link that has become eager (P-10).
    ///
    /// The link carries the next posts in full. If the earlier ones were only announced, they could
    /// arrive so much later that receivers have stopped waiting for them.
    fn push_pending(&mut self, now: Instant, link: LinkId) {
        let pending = self.outgoing.pending(now);
        let mut ids: Vec<_> = pending.map(Post::message_id).collect();
        ids.reverse();
        self.plumtree.push(link, &ids);
    }

    fn deliver_batch(&mut self) {
        for delivery in self.sequencer.reorder.finish_batch() {
            match delivery {
                PostDelivery::Post(..) => self.stats.posts += 1,
                PostDelivery::Gap { author, count } => {
                    debug!(%author, count, "posts were not delivered");
                    self.stats.skipped = self.stats.skipped.saturating_add(count);
                }
            }
            self.outbox.push_back(BroadcastAction::Deliver(delivery));
        }
    }

    fn persist(&mut self, (key, value): (Bytes, Bytes)) {
        let write = self.writes.issue();
        self.outbox
            .push_back(BroadcastAction::Persist { write, key, value });
    }

    /// Routes an envelope towards its recipient (S-8).
    ///
    /// `from` is the link on which the envelope arrived, or `None` for a local one.
    fn route_envelope(
        &mut self,
        now: Instant,
        from: Option<LinkId>,
        envelope: &Envelope,
        via: Option<BotId>,
    ) {
        let bytes = envelope.message();
        if envelope.is_broadcast() {
            // S-8.1: calls to all members follow the tree.
            return self
                .plumtree
                .broadcast(now, from, envelope.message_id(), bytes);
        }

        let targets = match envelope.recipient() {
            Some(to) => self.links_towards(to, from, envelope.is_retransmission(), via),
            // Claims are flooded, because they must arrive within the bidding window, and the
            // repair of a broken tree can take longer (C-2.2).
            None => self.links_to_flood(from, envelope.author()),
        };

        for link in targets {
            let bytes = bytes.clone();
            self.outbox
                .push_back(BroadcastAction::Plumtree(PlumtreeAction::Forward {
                    link,
                    bytes,
                }));
        }
    }

    /// Returns the links on which to send an envelope for the member `to`. `from` is as in
    /// [`Self::route_envelope`].
    fn links_towards(
        &self,
        to: BotId,
        from: Option<LinkId>,
        is_retransmission: bool,
        via: Option<BotId>,
    ) -> Vec<LinkId> {
        let links = || self.links.iter().filter(|(link, _)| Some(**link) != from);
        let link_to = |peer: BotId| {
            links()
                .find(|(_, member_link)| member_link.peer == peer)
                .map(|(link, _)| *link)
        };

        // S-8.2: prefer the direct link, then the reverse path of the recipient's HEAD, then all
        // links.
        if let Some(link) = link_to(to) {
            return [link].into();
        }
        // A member that relays HEADs fastest is on all reverse paths, and can withhold envelopes. A
        // retransmission therefore does not use the reverse path (S-8.3).
        if !is_retransmission && let Some(link) = via.and_then(link_to) {
            return [link].into();
        }
        links().map(|(link, _)| *link).collect()
    }
}

/// Length of the fixed time window in which each author's broadcast messages are counted for rate
/// limiting (P-15).
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// Fixed-window rate counters for the posts and envelopes of each author.
///
/// A message costs 1, plus 1 for each full KiB of its size.
#[derive(Debug, Default)]
struct AuthorRates {
    window_end: Instant,
    usage: BTreeMap<BotId, usize>,
}

impl AuthorRates {
    /// Charges `author` for a message of `bytes` bytes, and returns the author's total cost in the
    /// current window.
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

    /// Returns the end of the current rate limit window if `author` has reached `limit` in it, and
    /// `None` otherwise.
    fn limited_until(&self, now: Instant, author: &BotId, limit: usize) -> Option<Instant> {
        let is_full =
            now < self.window_end && self.usage.get(author).is_some_and(|usage| *usage >= limit);
        is_full.then_some(self.window_end)
    }
}

impl StateMachine for Broadcast {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now.instant, link.id, link.peer, link.round_trip);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now.instant, link);
    }

    fn next_message(&mut self, now: Now, link: LinkId, out: &mut BytesMut) -> bool {
        let Some(post) = self.next_message(now.instant, link) else {
            return false;
        };
        out.extend_from_slice(post.message());
        true
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        self.wake_at()
    }

    fn handle_timeout(&mut self, now: Now) {
        self.handle_timeout(now.instant);
    }

    fn handle_persisted(&mut self, _: Now, write: u64) {
        self.handle_persisted(write);
    }
}

redacted_debug!(Broadcast: sequencer);
