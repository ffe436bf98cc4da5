//! Delivery cursors: the id of the last post accepted from each author, which ensures that no post
//! is delivered twice (P-7).

use alloc::collections::BTreeMap;
use core::fmt;

use super::message::PostId;
use crate::identity::BotId;

/// The delivery cursor of each author: the id of the last post accepted from that author (P-7).
///
/// Posts at or below an author's cursor are never delivered again, even if they were never
/// received.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DeliveryCursors(BTreeMap<BotId, PostId>);

impl DeliveryCursors {
    /// Returns the id of the last post accepted from `author`, or `None` if there was none.
    #[must_use]
    pub fn get(&self, author: &BotId) -> Option<PostId> {
        self.0.get(author).copied()
    }

    /// Advances the delivery cursor of `id.author`, so that `id` is that author's last accepted
    /// post.
    ///
    /// Returns `false` and changes nothing if the cursor is already at or beyond `id`.
    pub fn advance(&mut self, id: PostId) -> bool {
        let is_newer = self.get(&id.author).is_none_or(|cursor| id > cursor);
        if is_newer {
            self.0.insert(id.author, id);
        }
        is_newer
    }

    /// Iterates over the id of each author's last accepted post, ordered by author id.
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
