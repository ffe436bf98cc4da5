//! Decides whose blocks the node accepts (WS-37).
//!
//! The node applies no rule of the currency, so it cannot tell a valid block from one that a
//! stranger has made up. Proof of work does not help, because a block states its own difficulty,
//! and only those rules say whether that is the right one.

use std::collections::BTreeSet;

use interbot::LinkId;
use interbot_ws2p::{Document, PubKey};

pub(crate) struct Trust {
    /// The keys that the operator has named. Nothing that a peer sends changes them.
    members: BTreeSet<PubKey>,
    /// The links that were dialled to an address that the operator has named.
    links: BTreeSet<LinkId>,
}

impl Trust {
    pub(crate) fn new(members: BTreeSet<PubKey>) -> Self {
        Self {
            members,
            links: BTreeSet::new(),
        }
    }

    pub(crate) fn add_link(&mut self, link: LinkId) {
        self.links.insert(link);
    }

    pub(crate) fn remove_link(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    /// Returns whether `block`, which arrived on `link`, may be stored and relayed.
    pub(crate) fn accepts(&self, link: LinkId, block: &Document) -> bool {
        // The signature covers the block's number and parent only through the content hash.
        self.links.contains(&link)
            || (self.members.contains(&block.issuer()) && block.is_content_verified())
    }
}
