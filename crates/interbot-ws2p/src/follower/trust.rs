//! Decides whose blocks the node accepts (WS-37).
//!
//! The node applies no rule of the currency, so it cannot tell a valid block from one that a
//! stranger has made up. Proof of work does not help, because a block states its own difficulty,
//! and only those rules say whether that is the right one.

use alloc::collections::BTreeSet;
use alloc::string::String;

use interbot::LinkId;

use crate::{Document, PubKey, Ws2p};

#[derive(Default)]
pub(super) struct Trust {
    /// The addresses of the sources.
    sources: BTreeSet<String>,
}

impl Trust {
    pub(super) fn add_source(&mut self, url: &str) {
        self.sources.insert(url.into());
    }

    /// Returns whether `key` is known to be that of a source. Other links with that key are not
    /// trusted, because a stranger can relay a handshake.
    pub(super) fn is_source(&self, node: &Ws2p, key: PubKey) -> bool {
        let mut urls = node.peers.persistent_urls(key);
        urls.any(|url| self.sources.contains(url))
    }

    /// Returns whether `block`, which arrived on `link`, may be stored and relayed.
    pub(super) fn accepts(&self, node: &Ws2p, link: LinkId, block: &Document) -> bool {
        // The signature covers the block's number and parent only through the content hash.
        dialled_url(node, link).is_some_and(|url| self.sources.contains(url))
            || (node.access.is_member(&block.issuer()) && block.is_content_verified())
    }
}

fn dialled_url(node: &Ws2p, link: LinkId) -> Option<&str> {
    node.links.get(&link)?.url.as_deref()
}
