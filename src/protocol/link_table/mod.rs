//! The link table of a node.
//!
//! It holds each link with its send queue and rate limit. It implements sections 11.3 and 14 of the
//! [specification](crate::manual::protocol), together with the node's flow control.

mod broadcast_lane;
mod entry;
mod lifecycle;
pub(crate) mod limits;
mod path;
mod penalties;
mod send_queue;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

pub(crate) use entry::{LinkEntry, LinkStage, RestrictedLink};
pub(crate) use lifecycle::{AcceptError, DialError, OutputQueueFull};
pub use limits::Limits;
pub use path::LinkPath;
use penalties::Penalties;
pub(crate) use send_queue::Lane;

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::link::{Link, Side};
use crate::time::Instant;
use crate::util::timers::Deadlines;

/// A snapshot of the state of one link of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkInfo {
    /// The id by which the node and its host refer to this connection.
    pub link: LinkId,
    /// The authenticated peer, or the expected peer while dialling. `None` if the peer is not known
    /// yet.
    pub peer: Option<BotId>,
    /// The local bot's role on the link: client if it opened the connection, and server otherwise.
    pub side: Side,
    /// When the link opened, or `None` if the handshake is not complete.
    pub open_since: Option<Instant>,
    /// `true` if this is an eager Plumtree link, on which posts are pushed in full. `false` for a
    /// lazy link, which carries only flooded posts, and the ids of the others.
    pub is_eager: bool,
}

/// All links of a node.
#[derive(Default)]
pub(crate) struct LinkTable {
    /// The entries are boxed because they are large, and a `BTreeMap` allocates room for eleven
    /// values at a time.
    links: BTreeMap<LinkId, Box<LinkEntry>>,
    /// The links whose flow control and deadline have to be evaluated again.
    dirty: BTreeSet<LinkId>,
    deadlines: Deadlines<LinkId>,
    pub(crate) penalties: Penalties,
    /// The total number of encrypted bytes that were passed to the host for sending.
    pub(crate) sent_bytes: u64,
    /// The total number of encrypted bytes that the host has read from all links.
    pub(crate) received_bytes: u64,
    last_id: u64,
}

impl LinkTable {
    pub(crate) fn insert(&mut self, entry: LinkEntry) -> LinkId {
        self.last_id += 1;
        let id = LinkId(self.last_id);
        self.deadlines.set(id, entry.wake_at());
        self.links.insert(id, Box::new(entry));
        id
    }

    fn remove(&mut self, id: LinkId) -> Option<LinkEntry> {
        self.deadlines.set(id, None);
        self.links.remove(&id).map(|entry| *entry)
    }

    pub(crate) fn get(&self, id: LinkId) -> Option<&LinkEntry> {
        self.links.get(&id).map(Box::as_ref)
    }

    /// Also marks the link as dirty, because the caller may change its deadline or flow control.
    pub(crate) fn get_mut(&mut self, id: LinkId) -> Option<&mut LinkEntry> {
        let entry = self.links.get_mut(&id)?;
        self.dirty.insert(id);
        Some(entry)
    }

    /// Iterates in order of creation.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LinkId, &LinkEntry)> {
        self.links.iter().map(|(id, entry)| (*id, &**entry))
    }

    pub(crate) fn mark_all_dirty(&mut self) {
        self.dirty.extend(self.links.keys());
    }

    /// Calls `update` for each link that may have changed, and then recomputes its deadline.
    pub(crate) fn update_dirty(&mut self, mut update: impl FnMut(LinkId, &mut LinkEntry)) {
        while let Some(id) = self.dirty.pop_first() {
            if let Some(entry) = self.links.get_mut(&id) {
                update(id, entry);
                self.deadlines.set(id, entry.wake_at());
            }
        }
    }

    /// Collects the ids of the links that match `predicate`, so that the caller can modify the
    /// table.
    pub(crate) fn ids_where(&self, predicate: impl Fn(&LinkEntry) -> bool) -> Vec<LinkId> {
        self.iter()
            .filter(|(_, entry)| predicate(entry))
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns the earliest link deadline, or `None` if there is none.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    /// Returns the links whose deadline has been reached.
    pub(crate) fn due(&self, now: Instant) -> impl Iterator<Item = LinkId> {
        self.deadlines.due(now)
    }

    /// Returns the number of inbound streams whose handshake has not completed.
    pub(crate) fn pending_handshakes(&self) -> usize {
        self.iter()
            .filter(|(_, entry)| entry.is_pending_handshake())
            .count()
    }

    /// Selects the pending handshake to evict: the oldest in the older half that has not sent
    /// CONNECT, or else the oldest.
    ///
    /// A new stream has had no time to send CONNECT. If the table were full of handshakes that have
    /// stalled after theirs, each new stream would evict the previous one. The newer half is
    /// therefore exempt.
    pub(crate) fn oldest_pending_handshake(&self) -> Option<LinkId> {
        let pending = || {
            self.iter()
                .filter(|(_, entry)| entry.is_pending_handshake())
        };

        let mut older_half = pending().take(self.pending_handshakes().div_ceil(2));
        let silent =
            older_half.find(|(_, entry)| entry.link().is_some_and(Link::is_waiting_for_connect));
        let (id, _) = silent.or_else(|| pending().next())?;
        Some(id)
    }

    /// Returns the open member link with `peer` other than `of`, and whether this bot is its client
    /// or server (rules L-54 and L-55).
    ///
    /// A dial that has not opened does not count, because anyone can have accepted its stream.
    pub(crate) fn find_duplicate(&self, of: LinkId, peer: BotId) -> Option<(LinkId, Side)> {
        let is_duplicate = |entry: &LinkEntry| {
            entry.is_member_link() && entry.is_open() && entry.peer() == Some(peer)
        };
        self.iter()
            .find(|(id, entry)| *id != of && is_duplicate(entry))
            .map(|(id, entry)| (id, entry.side()))
    }
}
