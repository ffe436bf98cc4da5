//! The queue of new entries to push to neighbours. All neighbours share it, each with its own
//! cursor. Also the rate limits on what enters that queue.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

use bytes::Bytes;

use super::message::{DataMessage, MAX_PAYLOAD_LEN};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::data::SignedEntry;
use crate::time::Instant;
use crate::util::token_bucket::{Rate, TokenBucket};

/// Maximum number of entries queued for pushing to neighbours, a few seconds' worth in a busy
/// community. A neighbour that falls further behind needs a sync session.
const MAX_QUEUED_ENTRIES: usize = 4_096;
/// Maximum total size in bytes of the entries and values that are queued for pushing to neighbours.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;
/// Rate limit on the new entries of one author that this bot accepts when neighbours push them
/// . Sync sessions deliver the rest.
const AUTHOR_RATE: Rate = Rate {
    per_second: 500,
    burst: 50_000,
};
/// Rate limit on pushing this bot's own entries. A bulk write travels faster in sync
/// sessions, which batch the entries and are paced by the receiver.
const OWN_PUSH_RATE: Rate = Rate {
    per_second: AUTHOR_RATE.per_second,
    burst: 2_048,
};
/// Time after a write beyond [`OWN_PUSH_RATE`] in which no own entry is pushed. Without the pause,
/// each new token would let one entry of a bulk write through. The neighbours would then have a
/// recent entry, and look up to date although they lack most of the write.
const BULK_WRITE_PAUSE: Duration = Duration::from_millis(500);
/// Rate limit on forwarding entries that were received in sync sessions to the other neighbours.
///
/// The limit suffices for what one bot wrote while it was offline. For larger amounts, the
/// neighbours run their own sync sessions, which is cheaper if they already have most of the
/// entries.
const SYNCED_PUSH_RATE: Rate = Rate {
    per_second: 8,
    burst: 64,
};

/// The rate limits on the entries that are pushed to neighbours.
#[derive(Debug)]
pub(super) struct PushLimits {
    authors: BTreeMap<BotId, TokenBucket>,
    synced: TokenBucket,
    own: TokenBucket,
    own_paused_until: Instant,
}

impl PushLimits {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            authors: BTreeMap::new(),
            synced: TokenBucket::new(SYNCED_PUSH_RATE, now),
            own: TokenBucket::new(OWN_PUSH_RATE, now),
            own_paused_until: now,
        }
    }

    pub(super) fn is_within_author_rate(&mut self, now: Instant, author: BotId) -> bool {
        self.author_bucket(now, author).consume(now, 0).is_none()
    }

    /// Counts an accepted entry. Duplicates and forgeries must cost their alleged author nothing.
    pub(super) fn charge_author(&mut self, now: Instant, author: BotId) {
        self.author_bucket(now, author).consume(now, 1);
    }

    /// Counts an entry from a sync session, or returns `false` if too many have been pushed.
    pub(super) fn try_charge_synced(&mut self, now: Instant) -> bool {
        self.synced.try_consume(now)
    }

    /// Counts an entry of this bot. Returns `false` if it is part of a bulk write.
    pub(super) fn try_charge_own(&mut self, now: Instant) -> bool {
        if !self.own.try_consume(now) {
            self.own_paused_until = now + BULK_WRITE_PAUSE;
        }
        self.own_paused_until <= now
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.authors.retain(|author, _| members.contains(author));
    }

    fn author_bucket(&mut self, now: Instant, author: BotId) -> &mut TokenBucket {
        self.authors
            .entry(author)
            .or_insert_with(|| TokenBucket::new(AUTHOR_RATE, now))
    }
}

#[derive(Debug)]
struct QueuedEntry {
    signed: SignedEntry,
    value: Bytes,
    from: Option<LinkId>,
    /// The write that must be durable before this entry is pushed.
    needs_write: u64,
}

impl QueuedEntry {
    fn size(&self) -> usize {
        self.signed.bytes().len() + self.value.len()
    }
}

/// The queue of recently accepted entries that are to be pushed to the neighbours, oldest first.
#[derive(Debug, Default)]
pub(super) struct PushQueue {
    /// Position of the oldest entry still in the push queue, counted over all entries ever queued.
    /// Each neighbour's read position is counted the same way.
    first: u64,
    items: VecDeque<QueuedEntry>,
    bytes: usize,
}

/// The result of polling for the next message to send to a neighbour.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    Message(DataMessage),
    /// No message is ready to be sent.
    Idle,
    /// The neighbour fell so far behind that entries left the push queue before it received them.
    /// Send it the local root, so that it catches up by a sync session.
    Lagged,
}

impl PushQueue {
    /// Queues a new entry for pushing to all neighbours except `from`.
    ///
    /// The blob is omitted if it does not fit in the same message. The receiver then requests it.
    pub(super) fn push(
        &mut self,
        signed: SignedEntry,
        blob: Option<&Bytes>,
        from: Option<LinkId>,
        needs_write: u64,
    ) {
        let blob = blob.filter(|blob| signed.bytes().len() + blob.len() <= MAX_PAYLOAD_LEN);
        let item = QueuedEntry {
            signed,
            value: blob.cloned().unwrap_or_default(),
            from,
            needs_write,
        };
        self.bytes += item.size();
        self.items.push_back(item);

        // A slow neighbour must not grow the queue. It finds that it has lagged when it next reads.
        while self.items.len() > MAX_QUEUED_ENTRIES || self.bytes > MAX_QUEUED_BYTES {
            self.drop_first();
        }
    }

    /// Returns the position just past the newest entry in the push queue.
    pub(super) fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    /// Advances `cursor` past the entries that came from `link`, or whose authors are `muted`.
    /// Returns `true` if it has passed any of the latter.
    pub(super) fn skip_unwanted(
        &self,
        cursor: &mut u64,
        link: LinkId,
        muted: &BTreeSet<BotId>,
    ) -> bool {
        let mut has_muted = false;
        while let Some(item) = self.get(*cursor) {
            let is_echo = item.from == Some(link);
            let is_muted = !is_echo && muted.contains(&item.signed.author());
            if !is_echo && !is_muted {
                break;
            }
            has_muted |= is_muted;
            *cursor += 1;
        }
        has_muted
    }

    /// Returns the entry at `cursor` once it may be sent, and advances `cursor` past it.
    pub(super) fn next(&self, cursor: &mut u64, durable: u64) -> Outgoing {
        if *cursor < self.first {
            *cursor = self.first;
            return Outgoing::Lagged;
        }
        let Some(item) = self.get(*cursor).filter(|item| item.needs_write <= durable) else {
            return Outgoing::Idle;
        };
        *cursor += 1;
        Outgoing::Message(DataMessage::Entry {
            signed: item.signed.bytes().clone(),
            value: item.value.clone(),
        })
    }

    /// Removes all entries before the position `cursor` from the push queue.
    pub(super) fn truncate_before(&mut self, cursor: u64) {
        while self.first < cursor && !self.items.is_empty() {
            self.drop_first();
        }
    }

    fn get(&self, cursor: u64) -> Option<&QueuedEntry> {
        let index = usize::try_from(cursor.checked_sub(self.first)?).ok()?;
        self.items.get(index)
    }

    fn drop_first(&mut self) {
        if let Some(item) = self.items.pop_front() {
            self.bytes -= item.size();
            self.first += 1;
        }
    }
}
