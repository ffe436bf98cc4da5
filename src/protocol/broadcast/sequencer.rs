//! Numbers and signs local posts (P-3, P-4), and validates received posts (P-6).

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use super::cursors::DeliveryCursors;
use super::message::{Post, PostHeader, PostId};
use super::reorder::ReorderBuffer;
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::macros::redacted_debug;
use crate::time::UnixMillis;

/// The numbers in the id of this bot's next post (P-3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PostCounter {
    /// The incarnation number, which increases with every restart, that this bot puts in new posts.
    /// See [`PostId::incarnation`].
    pub incarnation: u64,
    /// The sequence number of the next local post.
    pub next_seq: u64,
}

/// The result of validating a received post (P-6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PostVerdict {
    /// The post is valid and new. [Insert](ReorderBuffer::insert) it for delivery and forward it.
    New,
    /// The post was already accepted, is older than its author's last accepted post, or is this
    /// bot's own.
    Duplicate,
    /// The post's author is not a known member.
    NonMember,
    /// The post's signature is invalid. An honest peer never forwards such a post.
    Forged,
}

/// Numbers and signs local posts, and validates and orders the posts of other members.
pub struct PostSequencer {
    local_id: BotId,
    pub(super) community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    members: Arc<BTreeSet<BotId>>,
    pub(super) counter: PostCounter,
    /// Number of posts that this bot has signed in its current incarnation.
    pub(super) signed: u32,
    /// Received posts that are not delivered yet, because they await earlier posts of their author
    /// or the storage write that marks them as delivered.
    pub reorder: ReorderBuffer,
}

impl PostSequencer {
    /// Creates a post sequencer that accepts posts from `members`, given the local post counter and
    /// the last accepted post of each author.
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
            signed: 0,
            reorder: ReorderBuffer::new(cursors),
        }
    }

    /// Replaces the set of authors whose posts are accepted.
    pub fn set_members(&mut self, members: Arc<BTreeSet<BotId>>) {
        self.members = members;
    }

    /// Returns the set of authors whose posts are accepted.
    pub(super) fn members(&self) -> &BTreeSet<BotId> {
        &self.members
    }

    /// Raises the incarnation (restart) number that this bot puts in its future posts to
    /// `incarnation`. A lower value has no effect.
    pub(crate) fn raise_incarnation(&mut self, incarnation: u64) {
        if incarnation > self.counter.incarnation {
            self.counter.incarnation = incarnation;
            self.signed = 0;
        }
    }

    /// Numbers and signs a post that is not marked for flooding.
    ///
    /// `time` is the wall clock. `topic` must not exceed [`MAX_TOPIC_LEN`](super::MAX_TOPIC_LEN)
    /// bytes.
    pub fn sign(&mut self, time: UnixMillis, topic: &str, body: &[u8]) -> Post {
        self.sign_next(time, topic, body, false)
    }

    /// Like [`Self::sign`], but marks the post for flooding (S-11). Receivers reject it if `body`
    /// exceeds 1 KiB.
    pub fn sign_marked(&mut self, time: UnixMillis, topic: &str, body: &[u8]) -> Post {
        self.sign_next(time, topic, body, true)
    }

    pub(super) fn sign_next(
        &mut self,
        time: UnixMillis,
        topic: &str,
        body: &[u8],
        is_marked: bool,
    ) -> Post {
        let id = PostId {
            author: self.local_id,
            incarnation: self.counter.incarnation,
            seq: self.counter.next_seq,
        };
        self.counter.next_seq += 1;
        self.signed = self.signed.saturating_add(1);

        let header = PostHeader::new(id, self.signed, time, topic, is_marked);
        Post::new(header, topic, body, &self.community, &*self.signer)
    }

    /// Returns `true` if the post carries a valid signature of its author.
    pub(super) fn verify(&self, post: &Post) -> bool {
        post.verify(&self.community, &*self.crypto)
    }

    /// Validates a received post without changing state, running the cheapest checks first (P-6).
    #[must_use]
    pub(crate) fn classify(&self, post: &Post) -> PostVerdict {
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

    /// Returns the numbers in the id of this bot's next post.
    #[must_use]
    pub const fn counter(&self) -> PostCounter {
        self.counter
    }
}

redacted_debug!(PostSequencer: local_id, counter);
