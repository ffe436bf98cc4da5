//! What waits to be sent to a neighbour.

use alloc::collections::{BTreeSet, VecDeque};

use super::info::BotInfoHash;
use super::info_cache::InfoCache;
use super::message::{HeadMessage, MAX_HEADS_PER_MESSAGE};
use super::table::{HeadTable, MemberIndex};
use crate::identity::BotId;
use crate::time::Instant;

/// Most messages besides HEADs and cards that wait: answers, of which a peer that reads needs one or two.
const MAX_QUEUED_MESSAGES: usize = 32;
/// Most cards that wait.
const MAX_QUEUED_INFO: usize = 1_024;

pub(super) struct HeadPeer {
    pub(super) id: BotId,
    pub(super) is_eager: bool,
    /// Members whose newest HEAD is to go there; what it is, is looked up when the link has room.
    pub(super) due: BTreeSet<MemberIndex>,
    /// The same, once their window is over.
    pub(super) delayed: BTreeSet<MemberIndex>,
    /// Whether this bot dialled: then it is the one who asks, again and again, whether both have the same.
    pub(super) is_initiator: bool,
    /// When it asks next.
    pub(super) digest_at: Option<Instant>,
    /// Whether it never asked.
    pub(super) is_first_round: bool,
    /// Questions in a row that found a difference: the next one follows soon, but ever later, as some differences last.
    pub(super) mismatch_streak: u32,
    pub(super) had_mismatch: bool,
    messages: VecDeque<HeadMessage>,
    info_queue: VecDeque<BotInfoHash>,
}

impl HeadPeer {
    pub(super) fn new(id: BotId, is_initiator: bool, now: Instant) -> Self {
        Self {
            id,
            is_eager: true,
            due: BTreeSet::new(),
            delayed: BTreeSet::new(),
            is_initiator,
            digest_at: Some(now),
            is_first_round: true,
            mismatch_streak: 0,
            had_mismatch: false,
            messages: VecDeque::new(),
            info_queue: VecDeque::new(),
        }
    }

    /// What is said to a peer that does not read is lost; the next comparison brings it up again.
    pub(super) fn queue_message(&mut self, message: HeadMessage) {
        if self.messages.len() < MAX_QUEUED_MESSAGES {
            self.messages.push_back(message);
        }
    }

    pub(super) fn queue_info(&mut self, hash: BotInfoHash) {
        if self.info_queue.len() < MAX_QUEUED_INFO && !self.info_queue.contains(&hash) {
            self.info_queue.push_back(hash);
        }
    }

    pub(super) fn next_message(
        &mut self,
        now: Instant,
        table: &HeadTable,
        info_cache: &InfoCache,
    ) -> Option<HeadMessage> {
        let mut relayed = alloc::vec::Vec::new();
        while relayed.len() < MAX_HEADS_PER_MESSAGE
            && let Some(index) = self.due.pop_first()
        {
            relayed.extend(table.get(index).map(|entry| entry.to_relayed(now)));
        }
        if !relayed.is_empty() {
            return Some(HeadMessage::Heads(relayed));
        }
        if let Some(message) = self.messages.pop_front() {
            return Some(message);
        }
        loop {
            let hash = self.info_queue.pop_front()?;
            if let Some(hash) = info_cache.get(&hash) {
                return Some(HeadMessage::Info(hash.clone()));
            }
        }
    }
}
