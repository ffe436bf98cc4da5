//! Plumtree: epidemic broadcast trees (Leitão, Pereira and Rodrigues, SRDS 2007).
//!
//! Each link is *eager* or *lazy*, with the same mode at both ends. Eager links carry messages, and
//! lazy links carry only their ids (IHAVE). A duplicate makes a link lazy (PRUNE), so the eager
//! links converge to a spanning tree. If an announced message does not arrive in time, the bot
//! requests it and makes that link eager (GRAFT).
//!
//! A peer is identified by its *slot*, its index in the table of open links. The *holders* of a
//! message are the peers that are known to have it.
//!
//! This implementation differs from the paper as follows:
//!
//! - Link modes are versioned, so that both ends agree after concurrent changes (S-4).
//! - The GRAFT timeout derives from each link's round-trip time (S-3.2).
//! - Tree optimisation compares arrival times instead of hop counts (S-10).
//! - A message can be flooded on all links, which leaves the tree as it is (S-11).
//!
//! The entry point is [`Plumtree`]. The caller validates and deduplicates messages. The rule
//! numbers refer to the [specification](crate::manual::network).

mod cache;
mod message;
mod missing;
mod peer;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

pub(crate) use cache::{ANNOUNCE_PERIOD, MAX_CACHE_ENTRIES};
use cache::{MessageCache, PeerSet};
pub(crate) use message::MAX_IDS;
#[cfg(test)]
pub(crate) use message::ModeVersion;
pub use message::{MessageId, PlumtreeMessage};
use missing::{MissingMessage, MissingSet};
use peer::{PeerSlots, PlumtreePeer};

use crate::ids::LinkId;
use crate::time::Instant;

/// Minimum interval between batches of Plumtree IHAVE announcements. After an idle period, the
/// first message id is announced immediately (S-2.2).
const IHAVE_INTERVAL: Duration = Duration::from_millis(50);
/// If an IHAVE on a lazy link arrives this much earlier than the full message on an eager link, the
/// lazy link replaces the eager one in the tree (S-10).
const OPTIMIZATION_THRESHOLD: Duration = Duration::from_millis(50);

/// An output of [`Plumtree`]. The enum is exhaustive because the caller must handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "ignoring an action can prevent a broadcast from reaching other members"]
pub enum PlumtreeAction {
    /// Send an encoded post or envelope unchanged.
    Forward {
        /// The link on which to send the post or envelope.
        link: LinkId,
        /// The encoded post or envelope.
        bytes: Bytes,
    },
    /// Send a Plumtree control message.
    Send {
        /// The link on which to send the control message.
        link: LinkId,
        /// The GRAFT, PRUNE or IHAVE to send.
        message: PlumtreeMessage,
    },
}

/// State machine for one bot's part of a Plumtree broadcast tree.
#[derive(Debug, Default)]
pub struct Plumtree {
    now: Instant,
    peers: PeerSlots,
    cache: MessageCache,
    missing: MissingSet,
    /// When the last batch of IHAVEs was sent.
    last_ihave_at: Option<Instant>,
    outbox: VecDeque<PlumtreeAction>,
}

impl Plumtree {
    /// Adds a link in eager mode and announces the recent messages on it (S-1).
    ///
    /// `rtt` is the initial round-trip time sample, from the handshake.
    pub fn handle_link_up(&mut self, now: Instant, link_id: LinkId, rtt: Duration) {
        self.advance_time(now);
        let slot = self.peers.insert(PlumtreePeer::new(link_id, rtt));
        self.cache.evict(self.now);
        // The slot may have belonged to another peer, which the cache still lists as a holder.
        self.cache.remove_holder(PeerSet::single(slot));

        let ids: Vec<MessageId> = self
            .cache
            .newest(MAX_CACHE_ENTRIES, |entry| entry.is_announceable(self.now))
            .collect();
        // S-1.2: the first IHAVE signals Plumtree support, so it is sent even if it is empty.
        let (first, rest) = ids.split_at(ids.len().min(MAX_IDS));
        for ids in core::iter::once(first).chain(rest.chunks(MAX_IDS)) {
            self.send(link_id, PlumtreeMessage::IHave { ids: ids.into() });
        }
    }

    /// Removes a closed link, and abandons the missing messages that only its peer announced.
    pub fn handle_link_down(&mut self, now: Instant, link_id: LinkId) {
        self.advance_time(now);
        if let Some(slot) = self.peers.remove(link_id) {
            self.missing.remove_peer(slot, &mut self.peers);
        }
    }

    /// Handles a GRAFT, PRUNE or IHAVE received on a link. Messages on unknown links are ignored.
    pub fn handle_message(&mut self, now: Instant, link_id: LinkId, message: PlumtreeMessage) {
        self.advance_time(now);
        let Some(slot) = self.peers.slot_of(link_id) else {
            return;
        };
        let Some(peer) = self.peers.get_mut(slot) else {
            return;
        };

        // Any control message shows that the peer implements Plumtree (S-1.3). GRAFT makes the link
        // eager (`true`) and PRUNE makes it lazy, unless a later change supersedes that (S-4).
        peer.supports_lazy_push = true;
        match message {
            PlumtreeMessage::Graft { version, ids } => {
                peer.merge_mode(version, true);
                self.serve(slot, link_id, &ids);
            }
            PlumtreeMessage::Prune { version } => peer.merge_mode(version, false),
            PlumtreeMessage::IHave { ids } => {
                for message_id in ids {
                    // A message that is cached need not be announced back to this peer. Any other
                    // is requested from it, unless it arrives in time.
                    let is_cached = self.cache.add_holder(message_id, PeerSet::single(slot));
                    if !is_cached {
                        self.missing.handle_announcement(
                            self.now,
                            message_id,
                            slot,
                            &mut self.peers,
                        );
                    }
                }
            }
        }
    }

    /// Handles a duplicate broadcast message by pruning the link on which it arrived (S-3.1),
    /// unless this bot has flooded the message (S-11.4).
    pub fn handle_duplicate(&mut self, now: Instant, link_id: LinkId, message_id: MessageId) {
        self.advance_time(now);
        let Some(slot) = self.peers.slot_of(link_id) else {
            return;
        };
        // The caller detects duplicates by post id. If the message id is unknown, the author may
        // have signed two different posts with that post id, which does not make this link
        // redundant.
        let Some(entry) = self.cache.get_mut(message_id) else {
            return;
        };
        if !entry.is_flooded {
            self.prune(slot);
        }
    }

    /// Sends the GRAFTs and IHAVEs that are due and evicts expired messages. Early or repeated
    /// calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance_time(now);
        for (slot, ids) in self.missing.due_requests(self.now, &mut self.peers) {
            for ids in ids.chunks(MAX_IDS) {
                self.graft(slot, ids.to_vec());
            }
        }
        self.flush_ihaves();
        self.cache.evict(self.now);
    }

    /// Forwards a new, validated message on eager links and announces it on lazy links (S-2).
    ///
    /// `from` is the link on which the message arrived, or `None` if this bot is the author.
    /// `bytes` is forwarded unchanged.
    pub fn broadcast(
        &mut self,
        now: Instant,
        from: Option<LinkId>,
        message_id: MessageId,
        bytes: &Bytes,
    ) {
        self.advance_time(now);
        let from = from.and_then(|link_id| self.peers.slot_of(link_id));

        // The sender has the message, and so has every peer that has announced it.
        let missing = self.missing.remove(message_id, &mut self.peers);
        let mut holders = missing.map(|missing| missing.holders).unwrap_or_default();
        if let Some(from) = from {
            holders.insert(PeerSet::single(from));
        }

        // Send it on the eager links to the other peers (S-2.1).
        let mut sent_to_all = true;
        for (slot, peer) in self.peers.iter_mut() {
            let is_sender = Some(slot) == from;
            let slot = PeerSet::single(slot);
            if is_sender || holders.intersects(slot) {
                continue;
            }
            if peer.is_eager() {
                holders.insert(slot);
                self.outbox.push_back(PlumtreeAction::Forward {
                    link: peer.id,
                    bytes: bytes.clone(),
                });
            } else {
                sent_to_all = false;
            }
        }

        // The peers on lazy links get its id, from the cache (S-2.2). `unannounced` counts back
        // from the newest entry. If it was above 0, `insert` has already extended it to this
        // message.
        self.cache
            .insert(self.now, message_id, bytes.clone(), holders);
        if !sent_to_all {
            self.cache.unannounced = self.cache.unannounced.max(1);
            self.flush_ihaves();
        }

        // The message was announced before it arrived, so the announcer may have the faster link.
        if let (Some(from), Some(missing)) = (from, missing) {
            self.optimize_tree(from, missing);
        }
    }

    /// Forwards a new, validated message on `links` whatever their mode, except to peers that have
    /// announced it (S-11.3). The peers on all other links must have the message.
    pub(crate) fn flood(
        &mut self,
        now: Instant,
        links: &[LinkId],
        message_id: MessageId,
        bytes: &Bytes,
    ) {
        self.advance_time(now);
        let missing = self.missing.remove(message_id, &mut self.peers);
        let announcers = missing.map(|missing| missing.holders).unwrap_or_default();

        for (slot, peer) in self.peers.iter() {
            if links.contains(&peer.id) && !announcers.intersects(PeerSet::single(slot)) {
                self.outbox.push_back(PlumtreeAction::Forward {
                    link: peer.id,
                    bytes: bytes.clone(),
                });
            }
        }

        // A peer that links later catches up from the cache (S-1.2).
        self.cache
            .insert_flooded(self.now, message_id, bytes.clone());
    }

    /// Sends the given cached messages on a link, unless its peer has them.
    pub(crate) fn push(&mut self, link_id: LinkId, ids: &[MessageId]) {
        if let Some(slot) = self.peers.slot_of(link_id) {
            self.serve(slot, link_id, ids);
        }
    }

    /// Sends the given cached messages to every peer that lacks them, as if each had sent GRAFT.
    pub(crate) fn push_to_all(&mut self, ids: &[MessageId]) {
        let peers: Vec<(usize, LinkId)> = self
            .peers
            .iter()
            .map(|(slot, peer)| (slot, peer.id))
            .collect();
        for (slot, link_id) in peers {
            self.serve(slot, link_id, ids);
        }
    }

    /// Marks a broadcast message as known without forwarding it, so that it is neither requested
    /// from peers nor sent to them.
    pub fn ignore(&mut self, now: Instant, message_id: MessageId) {
        self.advance_time(now);
        self.missing.remove(message_id, &mut self.peers);
        self.cache
            .insert(self.now, message_id, Bytes::new(), PeerSet::ALL);
    }

    /// Returns `true` if a peer has announced the message and it has not been received.
    #[must_use]
    pub(crate) fn is_missing(&self, message_id: MessageId) -> bool {
        self.missing.contains(message_id)
    }

    /// Returns `true` if the message was broadcast or ignored recently enough to still be cached.
    #[must_use]
    pub fn is_cached(&self, message_id: MessageId) -> bool {
        self.cache.contains(message_id)
    }

    /// Returns the number of announced messages that no announcer supplied on request.
    #[must_use]
    pub const fn missed(&self) -> u64 {
        self.missing.missed
    }

    /// Returns the next Plumtree action, or `None` if there is none.
    pub fn poll(&mut self) -> Option<PlumtreeAction> {
        self.outbox.pop_front()
    }

    /// Returns when [`Plumtree::handle_timeout`] is next due, or `None` if no timer is running.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        let ihave_at = self
            .last_ihave_at
            .filter(|_| self.cache.unannounced > 0)
            .map(|at| at + IHAVE_INTERVAL);
        [ihave_at, self.missing.request_at(), self.cache.evict_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns `true` if the link is open and carries full messages, not only their ids.
    #[must_use]
    pub(crate) fn is_eager(&self, link_id: LinkId) -> bool {
        self.peers
            .iter()
            .any(|(_, peer)| peer.id == link_id && peer.is_eager())
    }

    /// Makes the Plumtree link of the peer in `slot` eager and requests the messages `ids` from
    /// that peer, sending GRAFT only if necessary (S-3.3).
    fn graft(&mut self, slot: usize, ids: Vec<MessageId>) {
        let Some(peer) = self.peers.get_mut(slot) else {
            return;
        };
        let has_no_effect = peer.is_eager() && ids.is_empty();
        if !peer.supports_lazy_push || has_no_effect {
            return;
        }

        let link_id = peer.id;
        let version = if peer.is_eager() {
            peer.mode_version()
        } else {
            peer.set_mode(true)
        };
        self.send(link_id, PlumtreeMessage::Graft { version, ids });
    }

    /// Makes the Plumtree link of the peer in `slot` lazy by sending PRUNE, unless the link is
    /// already lazy or the peer does not support lazy push.
    fn prune(&mut self, slot: usize) {
        let Some(peer) = self.peers.get_mut(slot) else {
            return;
        };
        if peer.supports_lazy_push && peer.is_eager() {
            let link_id = peer.id;
            let version = peer.set_mode(false);
            self.send(link_id, PlumtreeMessage::Prune { version });
        }
    }

    /// Applies Plumtree's tree optimisation, which swaps a slow eager link for a faster lazy one,
    /// after an announced message has arrived from the peer at index `from`.
    ///
    /// If the message was requested with GRAFT, this only samples the round-trip time. If it
    /// arrived unrequested, well after another peer announced it, the announcer's link becomes
    /// eager and the sender's link lazy (S-10).
    fn optimize_tree(&mut self, from: usize, missing: MissingMessage) {
        if let Some(requested_at) = missing.requested_at {
            // The delay is a round trip only if this peer was asked first, and sent no other
            // requested message before this one.
            let is_sample = missing.first_announcer == from && missing.is_first_of_batch;
            if is_sample && let Some(peer) = self.peers.get_mut(from) {
                peer.score.rtt.update(self.now.since(requested_at));
            }
        } else if self.now.since(missing.announced_at) > OPTIMIZATION_THRESHOLD
            && self.peers.get_mut(missing.first_announcer).is_some()
        {
            self.graft(missing.first_announcer, Vec::new());
            self.prune(from);
        }
    }

    /// Sends the cached messages among `ids` to the peer in `slot` (S-3.4).
    ///
    /// Each message crosses a link once at most, which bounds amplification.
    fn serve(&mut self, slot: usize, link_id: LinkId, ids: &[MessageId]) {
        for message_id in ids {
            let Some(entry) = self.cache.get_mut(*message_id) else {
                continue;
            };
            if entry.bytes.is_empty() {
                // Only the id is cached.
                continue;
            }
            if entry.holders.intersects(PeerSet::single(slot)) {
                // The peer has the message, or it is already in flight.
                continue;
            }

            entry.holders.insert(PeerSet::single(slot));
            let bytes = entry.bytes.clone();
            self.outbox.push_back(PlumtreeAction::Forward {
                link: link_id,
                bytes,
            });
        }
    }

    /// Sends IHAVE for newly cached broadcast messages to the peers that lack them, at most once
    /// per [`IHAVE_INTERVAL`] (S-2.2).
    fn flush_ihaves(&mut self) {
        let is_too_soon = self
            .last_ihave_at
            .is_some_and(|at| self.now < at + IHAVE_INTERVAL);
        if self.cache.unannounced == 0 || is_too_soon {
            return;
        }
        self.last_ihave_at = Some(self.now);

        // Peers to which a message was sent in full count as its holders, and do not get its id.
        for (slot, peer) in self.peers.iter() {
            // A peer that has sent no control message may not implement Plumtree. Its link stays
            // eager, so it needs no ids (S-1.3).
            if !peer.supports_lazy_push {
                continue;
            }
            let slot = PeerSet::single(slot);
            let mut unannounced = self.cache.newest(self.cache.unannounced, |entry| {
                !entry.holders.intersects(slot)
            });
            loop {
                let ids: SmallVec<_, _> = unannounced.by_ref().take(MAX_IDS).collect();
                if ids.is_empty() {
                    break;
                }
                let message = PlumtreeMessage::IHave { ids };
                self.outbox.push_back(PlumtreeAction::Send {
                    link: peer.id,
                    message,
                });
            }
        }

        self.cache.unannounced = 0;
    }

    fn send(&mut self, link_id: LinkId, message: PlumtreeMessage) {
        self.outbox.push_back(PlumtreeAction::Send {
            link: link_id,
            message,
        });
    }

    /// Advances Plumtree's clock to `now`, never moving it backwards.
    fn advance_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }
}
