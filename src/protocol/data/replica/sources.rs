//! Prunes the flood of pushed entries to one tree for each author.
//!
//! As in Plumtree (Leitão et al., "Epidemic Broadcast Trees", 2007), a duplicate silences the link
//! that it came on. The roots that neighbours announce take the place of Plumtree's lazy messages.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::identity::BotId;
use crate::ids::LinkId;

/// A request to the neighbour on `link`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MuteRequest {
    pub(super) link: LinkId,
    pub(super) author: BotId,
    pub(super) is_muted: bool,
}

#[derive(Debug)]
struct Source {
    /// The link on which the author's entries are expected. It is never muted.
    link: LinkId,
    /// `true` if the author itself is on that link.
    is_direct: bool,
    muted: BTreeSet<LinkId>,
}

/// The links on which this bot wants each author's entries.
#[derive(Debug, Default)]
pub(super) struct PushSources(BTreeMap<BotId, Source>);

impl PushSources {
    /// Handles an entry of `author` that the member `sender` has pushed on `link`. `is_new` is
    /// `false` for a duplicate.
    ///
    /// Returns the request to send on `link`, if the author has to be muted or unmuted there.
    pub(super) fn on_push(
        &mut self,
        (link, sender): (LinkId, BotId),
        author: BotId,
        is_new: bool,
    ) -> Option<MuteRequest> {
        let is_direct = sender == author;
        let source = self.0.entry(author).or_insert_with(|| Source {
            link,
            is_direct,
            muted: BTreeSet::new(),
        });

        // A link with the author itself is the best source. Otherwise it is the link that was first
        // to deliver the latest entry. That neighbour had the entry before this bot, so the sources
        // lead back to the author and form no cycle.
        if is_direct || (is_new && !source.is_direct) {
            source.link = link;
            source.is_direct = is_direct;
        }

        let is_muted = link != source.link;
        let has_changed = if is_muted {
            source.muted.insert(link)
        } else {
            source.muted.remove(&link)
        };
        has_changed.then_some(MuteRequest {
            link,
            author,
            is_muted,
        })
    }

    /// Asks all neighbours for the entries of `author` again, because its source has failed.
    pub(super) fn reset(&mut self, author: BotId) -> Vec<MuteRequest> {
        let muted = self.0.remove(&author).into_iter();
        let unmute = |link| MuteRequest {
            link,
            author,
            is_muted: false,
        };
        muted.flat_map(|source| source.muted).map(unmute).collect()
    }

    /// Forgets a closed link. Returns the requests that unmute, on all other links, the authors
    /// whose source it was.
    pub(super) fn remove_link(&mut self, link: LinkId) -> Vec<MuteRequest> {
        let mut orphans = Vec::new();
        for (author, source) in &mut self.0 {
            source.muted.remove(&link);
            if source.link == link {
                orphans.push(*author);
            }
        }
        orphans
            .into_iter()
            .flat_map(|author| self.reset(author))
            .collect()
    }
}
