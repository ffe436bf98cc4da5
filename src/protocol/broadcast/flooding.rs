//! Decides which posts are flooded on all links instead of following the tree (S-11).
//!
//! Flooding takes the fastest path to every member, and costs up to one copy per link and
//! direction. An author therefore *marks* only its small, occasional posts for it, and each relay
//! limits how many marks of one author it honours.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::message::{MAX_MARKED_BODY, Post};
use crate::identity::BotId;
use crate::time::Instant;
use crate::util::token_bucket::{Rate, TokenBucket};

/// The rate at which this bot marks its own posts.
const AUTHOR_RATE: Rate = Rate::new(2, 3);
/// The rate at which this bot floods the posts of one other member. It exceeds [`AUTHOR_RATE`],
/// because a link that stalls delivers an honest author's posts in a bunch.
const RELAY_RATE: Rate = Rate::new(4, 12);
/// How long this bot marks nothing after an unmarked post, for each KiB or part of one. In that
/// time, a KiB crosses about four of the slowest supported links (P-14).
const PAUSE_PER_KIB: Duration = Duration::from_millis(500);

/// The limits on flooding, for this bot's posts and for those of each other member.
pub(super) struct FloodLimits {
    own: TokenBucket,
    /// This bot marks no post before this time.
    paused_until: Instant,
    relayed: BTreeMap<BotId, TokenBucket>,
}

impl FloodLimits {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            own: TokenBucket::new(AUTHOR_RATE, now),
            paused_until: now,
            relayed: BTreeMap::new(),
        }
    }

    /// Counts a post that this bot is about to sign. Returns `true` if it is to be marked.
    pub(super) fn try_mark(&mut self, now: Instant, body_len: usize) -> bool {
        if body_len <= MAX_MARKED_BODY && now >= self.paused_until && self.own.try_consume(now) {
            return true;
        }

        // A marked post would overtake this one, and receivers wait only briefly for a predecessor
        // (P-7.1). Each post of a steady stream renews the pause, so the stream stays on the tree.
        let kibs = body_len.div_ceil(1024).max(1) as u32;
        self.paused_until = self.paused_until.max(now + PAUSE_PER_KIB * kibs);
        false
    }

    /// Counts a new, verified post of another member. Returns `true` if it is to be flooded.
    pub(super) fn try_flood(&mut self, now: Instant, post: &Post) -> bool {
        if !post.is_marked() {
            return false;
        }
        self.relayed
            .entry(post.id().author)
            .or_insert_with(|| TokenBucket::new(RELAY_RATE, now))
            .try_consume(now)
    }

    /// Forgets the authors that are not in `members`.
    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.relayed.retain(|author, _| members.contains(author));
    }
}
