//! Per-link state of HEAD gossip: send queues and the anti-entropy schedule.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::info::BotInfoHash;
use super::info_cache::InfoCache;
use super::message::{HeadMessage, MAX_HEADS_PER_MESSAGE};
use super::table::{HeadTable, MemberIndex};
use crate::identity::BotId;
use crate::macros::debug;
use crate::time::Instant;

/// Maximum number of gossip control messages, such as anti-entropy digests and requests, that are
/// queued per link. A responsive peer needs one or two.
const MAX_QUEUED_MESSAGES: usize = 32;
/// Maximum number of INFO messages that are queued per link.
const MAX_QUEUED_INFO: usize = 1_024;

/// HEAD gossip state of one open link.
pub(super) struct HeadPeer {
    pub(super) id: BotId,
    pub(super) is_eager: bool,
    /// The members whose HEADs are to be sent. Each HEAD is looked up only when the link has
    /// capacity, so it is never outdated.
    pub(super) due: BTreeSet<MemberIndex>,
    /// Members whose newest HEAD is being held back briefly, to be relayed on this link in a batch.
    pub(super) delayed: BTreeSet<MemberIndex>,
    /// `true` if this bot dialled the link and therefore starts the periodic anti-entropy rounds
    /// (H-15.2).
    pub(super) is_initiator: bool,
    /// When the next anti-entropy round is due on this link, or `None` if none is scheduled.
    pub(super) digest_at: Option<Instant>,
    /// `true` until this bot has sent its first anti-entropy digest on this link while the link is
    /// eager (carries pushed gossip).
    pub(super) is_first_round: bool,
    /// Number of consecutive anti-entropy rounds with a mismatch. Determines the retry backoff
    /// (H-15.3).
    pub(super) mismatch_streak: u32,
    /// `true` if the current anti-entropy round has found a mismatch.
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

    /// Queues a gossip message for this peer, or drops it if the queue is full. The next
    /// anti-entropy round repairs the loss.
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

    /// Returns the next message for this peer: first HEADs, then control messages, then bot info.
    pub(super) fn next_message(
        &mut self,
        now: Instant,
        table: &HeadTable,
        info_cache: &InfoCache,
    ) -> Option<HeadMessage> {
        let mut relayed = Vec::new();
        while relayed.len() < MAX_HEADS_PER_MESSAGE
            && let Some(index) = self.due.pop_first()
        {
            if let Some(entry) = table.get(index) {
                relayed.push(entry.to_relayed(now));
            }
        }
        if !relayed.is_empty() {
            return Some(HeadMessage::Heads(relayed));
        }
        if let Some(message) = self.messages.pop_front() {
            return Some(message);
        }
        loop {
            let hash = self.info_queue.pop_front()?;
            if let Some(info) = info_cache.get(&hash) {
                return Some(HeadMessage::Info(info.clone()));
            }
        }
    }
}
