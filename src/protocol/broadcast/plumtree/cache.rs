//! The live messages of the last three minutes: what neighbours may ask for, and who has it.

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;

use super::message::MessageId;
use crate::time::Instant;

/// How long a new neighbour is told of a message: longer than it takes to find that a link is gone, and to have another one.
pub(crate) const ANNOUNCE_PERIOD: Duration = Duration::from_secs(120);
/// How long it is known: longer than anybody tells of it.
const CACHE_TTL: Duration = Duration::from_secs(180);
/// Old ones are forgotten together, no more often than this: to look at the oldest with each message costs more than it.
const MIN_EVICTION_INTERVAL: Duration = Duration::from_secs(30);
/// Most bytes kept.
pub(super) const MAX_CACHE_BYTES: usize = 4 << 20;
/// Most messages known: as many as fit in [`MAX_BYTES`] with 500 bytes each.
const MAX_CACHE_ENTRIES: usize = 8_192;

/// Links, by their places.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PeerSet(u128);

impl PeerSet {
    /// One place. Those beyond the 128th are in no set: what is remembered of other links to save bytes is not of them.
    pub(super) fn single(slot: usize) -> Self {
        Self(
            u32::try_from(slot)
                .ok()
                .and_then(|slot| 1_u128.checked_shl(slot))
                .unwrap_or(0),
        )
    }

    pub(super) fn first(self) -> Option<usize> {
        usize::try_from(self.0.trailing_zeros())
            .ok()
            .filter(|_| self.0 != 0)
    }

    pub(super) const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) const ALL: Self = Self(u128::MAX);

    pub(super) const fn insert(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub(super) const fn remove(&mut self, other: Self) {
        self.0 &= !other.0;
    }
}

#[derive(Debug)]
pub(super) struct CacheEntry {
    accepted_at: Instant,
    /// Links whose other end has it or will have it.
    pub(super) holders: PeerSet,
    /// Empty when it goes nowhere.
    pub(super) bytes: Bytes,
}

impl CacheEntry {
    /// Whether a new neighbour is told of it.
    pub(super) fn is_announceable(&self, now: Instant) -> bool {
        now.since(self.accepted_at) < ANNOUNCE_PERIOD
    }
}

#[derive(Debug, Default)]
pub(super) struct MessageCache {
    /// In the order in which they were accepted. Names stand apart, as all of them are looked through for one that is told: a few cache
    /// lines, where a map would take as many, and work with each message.
    ids: VecDeque<MessageId>,
    entries: VecDeque<CacheEntry>,
    /// How many there are from the first on of which lazy links are to be told.
    pub(super) unannounced: usize,
    bytes: usize,
    /// How many of the first are known by name only, as there were too many bytes.
    stripped: usize,
    evict_at: Option<Instant>,
}

impl MessageCache {
    /// Adds a message that is not known.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        message_id: MessageId,
        bytes: Bytes,
        holders: PeerSet,
    ) {
        self.evict(now);
        self.unannounced += usize::from(self.unannounced > 0);
        self.bytes += bytes.len();
        self.ids.push_back(message_id);
        self.entries.push_back(CacheEntry {
            accepted_at: now,
            holders,
            bytes,
        });
        self.evict_at.get_or_insert(now + CACHE_TTL);
    }

    pub(super) fn contains(&self, message_id: MessageId) -> bool {
        self.ids.contains(&message_id)
    }

    pub(super) fn get_mut(&mut self, message_id: MessageId) -> Option<&mut CacheEntry> {
        self.position(message_id)
            .and_then(|index| self.entries.get_mut(index))
    }

    /// Notes that a link's other end has a message, if that is known. Once all were told of it, nothing depends on that.
    pub(super) fn add_holder(&mut self, message_id: MessageId, slot: PeerSet) -> bool {
        let index = self.position(message_id);
        if let Some(entry) = index
            .filter(|index| index + self.unannounced >= self.entries.len())
            .and_then(|index| self.entries.get_mut(index))
        {
            entry.holders.insert(slot);
        }
        index.is_some()
    }

    /// Those of the newest so many that are meant, the oldest first, but for those that go nowhere.
    pub(super) fn newest(
        &self,
        count: usize,
        filter: impl Fn(&CacheEntry) -> bool,
    ) -> impl Iterator<Item = MessageId> {
        let first = self.entries.len().saturating_sub(count);
        let newest = self.ids.range(first..).zip(self.entries.range(first..));
        newest
            .filter(move |(_, entry)| !entry.bytes.is_empty() && filter(entry))
            .map(|(message_id, _)| *message_id)
    }

    /// A link's place is free for another one.
    pub(super) fn remove_holder(&mut self, slot: PeerSet) {
        self.entries
            .iter_mut()
            .for_each(|entry| entry.holders.remove(slot));
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    #[cfg(test)]
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// When there is something to forget.
    pub(super) const fn evict_at(&self) -> Option<Instant> {
        self.evict_at
    }

    /// Forgets what is old or too much.
    pub(super) fn evict(&mut self, now: Instant) {
        let is_due = self.evict_at.is_some_and(|at| at <= now);
        if !is_due && self.entries.len() < MAX_CACHE_ENTRIES && self.bytes <= MAX_CACHE_BYTES {
            return;
        }
        while self.entries.front().is_some_and(|entry| {
            now.since(entry.accepted_at) >= CACHE_TTL || self.entries.len() >= MAX_CACHE_ENTRIES
        }) {
            self.ids.pop_front();
            self.bytes -= self
                .entries
                .pop_front()
                .map_or(0, |entry| entry.bytes.len());
            self.stripped = self.stripped.saturating_sub(1);
        }
        while self.bytes > MAX_CACHE_BYTES
            && let Some(entry) = self.entries.get_mut(self.stripped)
        {
            self.bytes -= core::mem::take(&mut entry.bytes).len();
            self.stripped += 1;
        }
        if self.entries.len() < self.entries.capacity() / 4 {
            // What a flood took is given back.
            self.entries.shrink_to(self.entries.len() * 2);
            self.ids.shrink_to(self.entries.len() * 2);
        }
        if is_due {
            self.evict_at = self
                .entries
                .front()
                .map(|oldest| (oldest.accepted_at + CACHE_TTL).max(now + MIN_EVICTION_INTERVAL));
        }
    }

    fn position(&self, message_id: MessageId) -> Option<usize> {
        // Most names are told of what just came.
        self.ids.iter().rposition(|known| *known == message_id)
    }
}
