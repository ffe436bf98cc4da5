//! Per-link state of HEAD gossip: what is waiting to be sent.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::info::BotInfoHash;
use super::info_cache::InfoCache;
use super::message::{HeadMessage, MAX_ANNOUNCED, MAX_HEADS_PER_MESSAGE, MAX_REQUESTED};
use super::table::{HeadTable, MemberIndex};
use crate::identity::BotId;
use crate::macros::debug;
use crate::time::Instant;

/// Maximum number of other messages, such as proofs, that are queued per link.
const MAX_QUEUED_MESSAGES: usize = 32;
/// Maximum number of INFO messages that are queued per link.
const MAX_QUEUED_INFO: usize = 1_024;

/// The members whose HEADs are to be sent, announced or requested on one link.
///
/// It holds indices instead of HEADs, and a HEAD is looked up only when the link has capacity. What
/// is sent is thus never outdated, and the queue cannot outgrow the member list.
#[derive(Default)]
pub(super) struct MemberQueue {
    /// The members that go into the next messages.
    pub(super) ready: BTreeSet<MemberIndex>,
    /// The members that wait for a timer.
    pub(super) waiting: BTreeSet<MemberIndex>,
}

impl MemberQueue {
    /// Makes the waiting members ready. Returns `false` if there were none.
    pub(super) fn release(&mut self) -> bool {
        let has_waiting = !self.waiting.is_empty();
        self.ready.append(&mut self.waiting);
        has_waiting
    }

    /// Removes ready members until `look_up` has yielded `max` items. Returns `None` if it has
    /// yielded none.
    fn take<T>(
        &mut self,
        max: usize,
        look_up: impl FnMut(MemberIndex) -> Option<T>,
    ) -> Option<Vec<T>> {
        let ready = core::iter::from_fn(|| self.ready.pop_first());
        let items: Vec<T> = ready.filter_map(look_up).take(max).collect();
        (!items.is_empty()).then_some(items)
    }
}

/// HEAD gossip state of one open link.
pub(super) struct HeadPeer {
    pub(super) id: BotId,
    /// The members whose HEADs are to be sent.
    pub(super) heads: MemberQueue,
    /// The members whose HEADs are to be announced.
    pub(super) announcements: MemberQueue,
    /// The members whose HEADs are to be requested.
    pub(super) requests: MemberQueue,
    /// The rate limit of each recent author on this link (H-6.4), as in the generic cell rate
    /// algorithm: the time from which its next HEAD would be accepted if no burst were allowed.
    pub(super) next_accept_at: BTreeMap<BotId, Instant>,
    messages: VecDeque<HeadMessage>,
    info_queue: VecDeque<BotInfoHash>,
}

impl HeadPeer {
    pub(super) fn new(id: BotId) -> Self {
        Self {
            id,
            heads: MemberQueue::default(),
            announcements: MemberQueue::default(),
            requests: MemberQueue::default(),
            next_accept_at: BTreeMap::new(),
            messages: VecDeque::new(),
            info_queue: VecDeque::new(),
        }
    }

    /// Notes that the peer has the stored HEAD of the member at `index`, or a newer one.
    pub(super) fn mark_as_known(&mut self, index: MemberIndex) {
        for queue in [&mut self.heads, &mut self.announcements] {
            queue.ready.remove(&index);
            queue.waiting.remove(&index);
        }
    }

    /// Translates the queued indices after a change of the member list.
    pub(super) fn remap(&mut self, remap: impl Fn(MemberIndex) -> Option<MemberIndex>) {
        for queue in [&mut self.heads, &mut self.announcements, &mut self.requests] {
            for indices in [&mut queue.ready, &mut queue.waiting] {
                *indices = indices.iter().filter_map(|index| remap(*index)).collect();
            }
        }
    }

    /// Queues a message for this peer, or drops it if the queue is full.
    pub(super) fn queue_message(&mut self, message: HeadMessage) {
        if self.messages.len() < MAX_QUEUED_MESSAGES {
            self.messages.push_back(message);
        } else {
            debug!(peer = %self.id, "dropping outgoing HEAD message: queue is full");
        }
    }

    /// Queues the bot info with this hash for sending, unless it is already queued or the queue is
    /// full.
    pub(super) fn queue_info(&mut self, hash: BotInfoHash) {
        if self.info_queue.len() < MAX_QUEUED_INFO && !self.info_queue.contains(&hash) {
            self.info_queue.push_back(hash);
        }
    }

    /// Returns the next message for this peer. The queues are served in this order: HEADs, requests
    /// for HEADs, announcements, other messages such as proofs, and bot info.
    pub(super) fn next_message(
        &mut self,
        now: Instant,
        table: &HeadTable,
        info_cache: &InfoCache,
    ) -> Option<HeadMessage> {
        let relayed = |index| Some(table.get(index)?.to_relayed(now));
        if let Some(heads) = self.heads.take(MAX_HEADS_PER_MESSAGE, relayed) {
            return Some(HeadMessage::Heads(heads));
        }

        if let Some(authors) = self
            .requests
            .take(MAX_REQUESTED, |index| table.member(index))
        {
            return Some(HeadMessage::GetHeads(authors));
        }

        // H-10.1: the HEAD of an incarnation that has equivocated is not announced. The peer may
        // hold a different one for good, and would then request a HEAD that it has to refuse.
        let announced_id = |index| match table.get(index) {
            Some(entry) if !entry.has_equivocated => Some(entry.id()),
            _ => None,
        };
        if let Some(ids) = self.announcements.take(MAX_ANNOUNCED, announced_id) {
            return Some(HeadMessage::Announce(ids));
        }

        if let Some(message) = self.messages.pop_front() {
            return Some(message);
        }

        // Skip bot info that has been evicted from the cache since it was queued.
        loop {
            let hash = self.info_queue.pop_front()?;
            if let Some(info) = info_cache.get(&hash) {
                return Some(HeadMessage::Info(info.clone()));
            }
        }
    }
}
