//! Broadcast of live messages: everybody gets one copy.
//!
//! Links are *eager* or *lazy*, the same at both ends. Live messages themselves go over the eager ones, which come to form a
//! tree: whoever gets a message twice makes the later link lazy. Over the lazy ones go only names; who hears of a message that
//! does not come asks for it, and the link that has it is eager again. This is Plumtree (Leitão, Pereira and Rodrigues, 2007) with
//! patience measured for each link.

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

pub(crate) use cache::ANNOUNCE_PERIOD;
use cache::{MessageCache, PeerSet};
pub use message::{MAX_IDS, MessageId, ModeVersion, PlumtreeMessage};
use missing::{MissingMessage, MissingSet};
use peer::{PeerSlots, PlumtreePeer};

use crate::ids::LinkId;
use crate::time::Instant;

/// Names are told at once, and then no sooner than after this: what comes in between goes in one message.
const IHAVE_INTERVAL: Duration = Duration::from_millis(50);
/// How much earlier a name has to come than its message for the link to take its place.
const OPTIMIZATION_THRESHOLD: Duration = Duration::from_millis(50);
/// Most bytes that one question brings, give or take a message; the rest is told again (INV12).
const MAX_GRAFT_RESPONSE_BYTES: usize = 64 * 1024;

/// Most names that are told when a link opens: as many as a peer may owe.
const MAX_INITIAL_IDS: usize = 512;

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a message that is not sent reaches nobody behind that link"]
pub enum PlumtreeAction {
    /// Send a live message on, as it was accepted.
    Forward {
        /// To whom.
        link: LinkId,
        /// The message.
        bytes: Bytes,
    },
    /// Send a message of this machine.
    Send {
        /// To whom.
        link: LinkId,
        /// The message.
        message: PlumtreeMessage,
    },
    /// Live messages take another way now: HEADs are to follow them, and links that carry them are to be kept.
    ModeChanged {
        /// On which link.
        link: LinkId,
        /// Whether the messages themselves go over it, and not only their names.
        is_eager: bool,
    },
    /// The peer, whose link is new, named the latest live messages that it has.
    BacklogAnnounced {
        /// Who.
        link: LinkId,
        /// Whether this bot lacks one: then the link is to stay until it came.
        has_missing: bool,
    },
    /// The peer, whose link is new, gave a live message that no other told of: all neighbours are cut off, or keep it back.
    SoleSource {
        /// Who.
        link: LinkId,
    },
    /// The peer kept a live message back: let somebody else take its place.
    Withholding {
        /// Who.
        link: LinkId,
        /// How often it did, on this link.
        offences: u8,
    },
}

/// One bot's part in the spreading of live messages.
#[derive(Debug, Default)]
pub struct Plumtree {
    now: Instant,
    peers: PeerSlots,
    cache: MessageCache,
    missing: MissingSet,
    /// When names were told last.
    last_ihave_at: Option<Instant>,
    /// Until nobody has anything any more from before this bot's start, if it does not know what it heard then.
    skip_backlog_until: Instant,
    outbox: VecDeque<PlumtreeAction>,
}

impl Plumtree {
    // ---- what happened ----

    /// Tells that a link to a member is open, and how long its first answer took.
    pub fn handle_link_up(&mut self, now: Instant, link_id: LinkId, rtt: Duration) {
        self.advance_time(now);
        let slot = self.peers.insert(PlumtreePeer::new(link_id, self.now, rtt));
        self.cache.evict(self.now);
        self.cache.remove_holder(PeerSet::single(slot));
        let ids: Vec<MessageId> = self
            .cache
            .newest(MAX_INITIAL_IDS, |entry| entry.is_announceable(self.now))
            .collect();
        // The first message shows that this bot knows more than live messages, and may be empty.
        let (first, rest) = ids.split_at(ids.len().min(MAX_IDS));
        for ids in core::iter::once(first).chain(rest.chunks(MAX_IDS)) {
            self.send(link_id, PlumtreeMessage::IHave { ids: ids.into() });
        }
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Instant, link_id: LinkId) {
        self.advance_time(now);
        if let Some(slot) = self.peers.remove(link_id) {
            self.missing.remove_peer(slot, &mut self.peers);
        }
    }

    /// Takes a peer's message.
    pub fn handle_message(&mut self, now: Instant, link_id: LinkId, message: PlumtreeMessage) {
        self.advance_time(now);
        let Some(slot) = self.peers.slot_of(link_id) else {
            return;
        };
        let Some(peer) = self.peers.get_mut(slot) else {
            return;
        };
        peer.supports_lazy_push = true;
        match message {
            PlumtreeMessage::Graft { version, ids } => {
                if peer.merge_mode(version, true) {
                    self.outbox.push_back(PlumtreeAction::ModeChanged {
                        link: link_id,
                        is_eager: true,
                    });
                }
                if !ids.is_empty() && peer.allow_graft(self.now) {
                    self.serve(slot, link_id, &ids);
                }
            }
            PlumtreeMessage::Prune { version, duplicate } => {
                if peer.merge_mode(version, false) {
                    self.outbox.push_back(PlumtreeAction::ModeChanged {
                        link: link_id,
                        is_eager: false,
                    });
                }
                if let Some(offences) =
                    duplicate.and_then(|message_id| peer.confirm_withholding(message_id))
                {
                    self.outbox.push_back(PlumtreeAction::Withholding {
                        link: link_id,
                        offences,
                    });
                }
            }
            PlumtreeMessage::IHave { ids } => {
                let (has_ids, mut has_missing) = (!ids.is_empty(), false);
                if !peer.allow_ihave(self.now, ids.len()) {
                    return;
                }
                let is_backlog = self.now < self.skip_backlog_until && peer.is_new(self.now);
                for message_id in ids {
                    // What is from before this start was perhaps heard.
                    if !self.cache.add_holder(message_id, PeerSet::single(slot)) && !is_backlog {
                        has_missing = true;
                        self.missing.handle_announcement(
                            self.now,
                            message_id,
                            slot,
                            &mut self.peers,
                        );
                    }
                }
                if has_ids
                    && self
                        .peers
                        .get_mut(slot)
                        .is_some_and(|peer| peer.is_new(self.now))
                {
                    self.outbox.push_back(PlumtreeAction::BacklogAnnounced {
                        link: link_id,
                        has_missing,
                    });
                }
            }
        }
    }

    /// Tells that a live message came that was there before: the link is not the usual way of what is live.
    pub fn handle_duplicate(&mut self, now: Instant, link_id: LinkId, message_id: MessageId) {
        self.advance_time(now);
        let Some(slot) = self.peers.slot_of(link_id) else {
            return;
        };
        if let Some(peer) = self.peers.get_mut(slot) {
            peer.clear_suspicion(message_id);
        }
        // An author who signed two messages as one gave each half of the community another: that shows nothing about this link.
        let Some(entry) = self.cache.get_mut(message_id) else {
            return;
        };
        // What was ignored went nowhere.
        let was_sent = !entry.bytes.is_empty() && entry.holders.intersects(PeerSet::single(slot));
        self.prune(slot, was_sent.then_some(message_id));
    }

    /// Tells that a live message came which this bot does not take, though it may later: its author is no member here yet, or its
    /// time has not come. The neighbour keeps nothing back when that message comes from somebody else.
    pub fn handle_premature(&mut self, now: Instant, link_id: LinkId) {
        self.advance_time(now);
        if let Some(peer) = self
            .peers
            .slot_of(link_id)
            .and_then(|slot| self.peers.get_mut(slot))
        {
            peer.exempt(self.now);
        }
    }

    /// Tells that this bot does not know what it heard before its start. So nothing comes twice, it asks for none of what neighbours
    /// have from before.
    pub fn skip_backlog(&mut self, now: Instant) {
        self.advance_time(now);
        self.skip_backlog_until = self.now + ANNOUNCE_PERIOD;
        self.missing.clear(&mut self.peers);
    }

    /// Makes a link eager or lazy, for reasons of the host's own.
    pub fn set_eager(&mut self, now: Instant, link_id: LinkId, is_eager: bool) {
        self.advance_time(now);
        let Some(slot) = self.peers.slot_of(link_id) else {
            return;
        };
        if is_eager {
            self.graft(slot, Vec::new());
        } else {
            self.prune(slot, None);
        }
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance_time(now);
        for (slot, ids) in self.missing.due_requests(self.now, &mut self.peers) {
            self.graft(slot, ids);
        }
        self.flush_ihaves();
        self.cache.evict(self.now);
    }

    // ---- what the router wants ----

    /// Spreads a live message that is new and genuine, this bot's own ones too: `bytes` as they are to be passed on.
    pub fn broadcast(
        &mut self,
        now: Instant,
        from: Option<LinkId>,
        message_id: MessageId,
        bytes: &Bytes,
    ) {
        self.advance_time(now);
        let from = from.and_then(|link_id| self.peers.slot_of(link_id));
        let missing = self.missing.remove(message_id, &mut self.peers);
        let mut holders = missing.map(|missing| missing.holders).unwrap_or_default();
        from.into_iter()
            .for_each(|from| holders.insert(PeerSet::single(from)));
        let was_requested = missing.is_some_and(|missing| missing.requested_at.is_some());
        let served_by_announcer =
            missing.filter(|missing| was_requested && from == Some(missing.first_announcer));
        let sole_source = served_by_announcer
            .and_then(|missing| missing.sole_new_announcer(self.now, &self.peers));
        self.outbox
            .extend(sole_source.map(|link_id| PlumtreeAction::SoleSource { link: link_id }));
        let mut sent_to_all = true;
        for (slot, peer) in self
            .peers
            .iter_mut()
            .filter(|(slot, _)| Some(*slot) != from)
        {
            let slot = PeerSet::single(slot);
            if holders.intersects(slot) {
                continue;
            }
            if peer.is_eager() {
                holders.insert(slot);
                if was_requested {
                    peer.suspect(self.now, message_id);
                }
                self.outbox.push_back(PlumtreeAction::Forward {
                    link: peer.id,
                    bytes: bytes.clone(),
                });
            } else {
                sent_to_all = false;
            }
        }
        self.cache
            .insert(self.now, message_id, bytes.clone(), holders);
        if !sent_to_all {
            self.cache.unannounced = self.cache.unannounced.max(1);
            self.flush_ihaves();
        }
        if let (Some(from), Some(missing)) = (from, missing) {
            self.optimize_tree(from, missing);
        }
    }

    /// Gives these live messages to all who do not have them, as if they had asked: 64 KiB to each, and names for the rest.
    pub fn push_to_all(&mut self, ids: &[MessageId]) {
        let peers: Vec<(usize, LinkId)> = self
            .peers
            .iter()
            .map(|(slot, peer)| (slot, peer.id))
            .collect();
        peers
            .into_iter()
            .for_each(|(slot, link_id)| self.serve(slot, link_id, ids));
    }

    /// Takes note of a live message that is not to spread: nobody is asked for it again, and nobody gets it from here.
    pub fn ignore(&mut self, now: Instant, message_id: MessageId) {
        self.advance_time(now);
        self.missing.remove(message_id, &mut self.peers);
        self.cache
            .insert(self.now, message_id, Bytes::new(), PeerSet::ALL);
    }

    /// Whether neighbours told of a live message that did not come yet.
    #[must_use]
    pub fn is_missing(&self, message_id: MessageId) -> bool {
        self.missing.contains(message_id)
    }

    /// Whether this message was accepted or ignored in the last minutes.
    #[must_use]
    pub fn is_cached(&self, message_id: MessageId) -> bool {
        self.cache.contains(message_id)
    }

    /// Live messages that neighbours told of and none of them gave.
    #[must_use]
    pub const fn missed(&self) -> u64 {
        self.missing.missed
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<PlumtreeAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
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

    /// Whether live messages themselves go over this link.
    #[must_use]
    pub fn is_eager(&self, link_id: LinkId) -> bool {
        self.peers
            .iter()
            .any(|(_, peer)| peer.id == link_id && peer.is_eager())
    }

    // ---- eager and lazy ----

    fn graft(&mut self, slot: usize, ids: Vec<MessageId>) {
        let Some(peer) = self.peers.get_mut(slot) else {
            return;
        };
        if peer.supports_lazy_push && !(peer.is_eager() && ids.is_empty()) {
            let (is_eager, link_id) = (peer.is_eager(), peer.id);
            let version = if is_eager {
                peer.mode_version()
            } else {
                peer.set_mode(true)
            };
            self.send(link_id, PlumtreeMessage::Graft { version, ids });
            if !is_eager {
                self.outbox.push_back(PlumtreeAction::ModeChanged {
                    link: link_id,
                    is_eager: true,
                });
            }
        }
    }

    fn prune(&mut self, slot: usize, duplicate: Option<MessageId>) {
        let Some(peer) = self.peers.get_mut(slot) else {
            return;
        };
        if peer.supports_lazy_push && peer.is_eager() {
            let (version, link_id) = (peer.set_mode(false), peer.id);
            self.send(link_id, PlumtreeMessage::Prune { version, duplicate });
            self.outbox.push_back(PlumtreeAction::ModeChanged {
                link: link_id,
                is_eager: false,
            });
        }
    }

    /// A lazy link was clearly faster than the eager one: they change places.
    fn optimize_tree(&mut self, from: usize, missing: MissingMessage) {
        if let Some(requested_at) = missing.requested_at {
            if let Some(peer) = self
                .peers
                .get_mut(from)
                .filter(|_| missing.first_announcer == from)
            {
                peer.score.rtt.update(self.now.since(requested_at));
            }
        } else if self.now.since(missing.announced_at) > OPTIMIZATION_THRESHOLD
            && self
                .peers
                .get_mut(missing.first_announcer)
                .is_some_and(|peer| peer.is_reliable() && !peer.is_new(self.now))
        {
            self.graft(missing.first_announcer, Vec::new());
            self.prune(from, None);
        }
    }

    // ---- names ----

    fn serve(&mut self, slot: usize, link_id: LinkId, ids: &[MessageId]) {
        let mut remaining = MAX_GRAFT_RESPONSE_BYTES;
        let mut rest = Vec::new();
        for message_id in ids {
            let Some(entry) = self
                .cache
                .get_mut(*message_id)
                .filter(|entry| !entry.bytes.is_empty())
            else {
                continue;
            };
            if entry.holders.intersects(PeerSet::single(slot)) {
                // It is on its way already.
                continue;
            }
            if remaining == 0 {
                rest.push(*message_id);
                continue;
            }
            remaining = remaining.saturating_sub(entry.bytes.len());
            entry.holders.insert(PeerSet::single(slot));
            let bytes = entry.bytes.clone();
            self.outbox.push_back(PlumtreeAction::Forward {
                link: link_id,
                bytes,
            });
        }
        if !rest.is_empty() {
            self.send(link_id, PlumtreeMessage::IHave { ids: rest.into() });
        }
    }

    fn flush_ihaves(&mut self) {
        if self.cache.unannounced == 0
            || self
                .last_ihave_at
                .is_some_and(|at| self.now < at + IHAVE_INTERVAL)
        {
            return;
        }
        self.last_ihave_at = Some(self.now);
        for (slot, peer) in self
            .peers
            .iter()
            .filter(|(_, peer)| peer.supports_lazy_push)
        {
            let slot = PeerSet::single(slot);
            let mut unannounced = self.cache.newest(self.cache.unannounced, |entry| {
                !entry.holders.intersects(slot)
            });
            loop {
                let ids: SmallVec<_> = unannounced.by_ref().take(MAX_IDS).collect();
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

    fn advance_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }
}
