//! Plumtree's message cache, which holds recent broadcast messages for serving GRAFT requests, and
//! tracks which peers have each message (S-5).

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use bytes::Bytes;

use super::message::MessageId;
use crate::time::Instant;

/// How long after its arrival a broadcast message is still announced by id to newly linked peers
/// (S-1, S-5).
///
/// This exceeds the time needed to detect a dead link and replace it.
pub(crate) const ANNOUNCE_PERIOD: Duration = Duration::from_secs(120);
/// How long a broadcast message stays in the Plumtree cache. This exceeds [`ANNOUNCE_PERIOD`], so
/// that an id that a peer announces late is still recognised.
const CACHE_TTL: Duration = Duration::from_secs(180);
/// Minimum interval between evictions of expired messages, which are batched to amortise their
/// cost.
const MIN_EVICTION_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum total size in bytes of the messages in the Plumtree cache (S-5.2). Above it, only the
/// ids of the oldest messages are kept.
pub(super) const MAX_CACHE_BYTES: usize = 4 << 20;
/// Maximum number of messages in the Plumtree cache, which counts each as at least 256 bytes of
/// [`MAX_CACHE_BYTES`].
pub(crate) const MAX_CACHE_ENTRIES: usize = MAX_CACHE_BYTES / 256;

/// A set of peers, stored as a bit mask of their slots in [`PeerSlots`](super::peer::PeerSlots).
///
/// Every cached message has one. A `BTreeSet` would take more memory than a short post does, and
/// more with each peer: see the test `overhead_per_message_does_not_grow_with_the_peers`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PeerSet(u128);

impl PeerSet {
    /// Returns the peer set that contains only the peer at index `slot` of the peer table.
    ///
    /// Slots from 128 upwards yield the empty set, so such peers are never tracked and may receive
    /// redundant messages.
    pub(super) fn single(slot: usize) -> Self {
        if slot < u128::BITS as usize {
            Self(1 << slot)
        } else {
            Self(0)
        }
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

/// A cached broadcast message and the peers that are known to have it.
#[derive(Debug)]
pub(super) struct CacheEntry {
    id: MessageId,
    accepted_at: Instant,
    /// Peers that have sent or announced the message, or to which it was sent.
    pub(super) holders: PeerSet,
    /// Empty if the message must not be forwarded, or if only its id was kept to save memory.
    pub(super) bytes: Bytes,
    /// `true` if this bot has flooded the message, and thus expects duplicates (S-11.4).
    pub(super) is_flooded: bool,
}

impl CacheEntry {
    /// Returns `true` if the message is recent enough to be announced on a new link.
    pub(super) fn is_announceable(&self, now: Instant) -> bool {
        now.since(self.accepted_at) < ANNOUNCE_PERIOD
    }
}

/// A FIFO cache of broadcast messages, bounded by age, count and total size.
#[derive(Debug, Default)]
pub(super) struct MessageCache {
    /// The cached messages in order of arrival.
    entries: VecDeque<CacheEntry>,
    /// For each cached message, its index in `entries` plus `evicted`, wrapping on overflow.
    positions: BTreeMap<MessageId, usize>,
    /// Number of entries that were ever evicted, wrapping on overflow.
    evicted: usize,
    /// How many of the newest messages may still have to be announced on lazy links.
    pub(super) unannounced: usize,
    /// Total size of the cached messages in bytes.
    bytes: usize,
    /// How many of the oldest cached broadcast messages have had their bytes discarded, keeping
    /// only their ids, to respect [`MAX_CACHE_BYTES`].
    stripped: usize,
    evict_at: Option<Instant>,
}

impl MessageCache {
    /// Adds a message that is not in the cache yet, after evicting expired and excess entries.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        message_id: MessageId,
        bytes: Bytes,
        holders: PeerSet,
    ) {
        self.evict(now);

        // The unannounced messages are counted from the newest, so the range has to grow in order
        // to keep covering them.
        if self.unannounced > 0 {
            self.unannounced += 1;
        }

        self.bytes += bytes.len();
        self.positions
            .insert(message_id, self.evicted.wrapping_add(self.entries.len()));
        self.entries.push_back(CacheEntry {
            id: message_id,
            accepted_at: now,
            holders,
            bytes,
            is_flooded: false,
        });
        self.evict_at.get_or_insert(now + CACHE_TTL);
    }

    /// Like [`Self::insert`], for a message that this bot has flooded, so that no peer lacks it.
    pub(super) fn insert_flooded(&mut self, now: Instant, message_id: MessageId, bytes: Bytes) {
        self.insert(now, message_id, bytes, PeerSet::ALL);
        if let Some(entry) = self.entries.back_mut() {
            entry.is_flooded = true;
        }
    }

    pub(super) fn contains(&self, message_id: MessageId) -> bool {
        self.positions.contains_key(&message_id)
    }

    pub(super) fn get_mut(&mut self, message_id: MessageId) -> Option<&mut CacheEntry> {
        self.position(message_id)
            .and_then(|index| self.entries.get_mut(index))
    }

    /// Marks the peer in `slot` as having a broadcast message that it announced. Returns `true` if
    /// the message is in the cache.
    ///
    /// The mark only serves to avoid announcing the message to that peer, so it is skipped once
    /// this bot has announced the message.
    pub(super) fn add_holder(&mut self, message_id: MessageId, slot: PeerSet) -> bool {
        let Some(index) = self.position(message_id) else {
            return false;
        };
        let is_unannounced = index + self.unannounced >= self.entries.len();
        if is_unannounced && let Some(entry) = self.entries.get_mut(index) {
            entry.holders.insert(slot);
        }
        true
    }

    /// Returns the ids of the cached messages that are among the newest `count` and match `filter`,
    /// oldest first.
    ///
    /// Entries without message bytes are skipped, because they cannot be served.
    pub(super) fn newest(
        &self,
        count: usize,
        filter: impl Fn(&CacheEntry) -> bool,
    ) -> impl Iterator<Item = MessageId> {
        let first = self.entries.len().saturating_sub(count);
        self.entries
            .range(first..)
            .filter(move |entry| !entry.bytes.is_empty() && filter(entry))
            .map(|entry| entry.id)
    }

    /// Forgets which cached broadcast messages the peer in `slot` has, so that its index in the
    /// peer table can be reused.
    pub(super) fn remove_holder(&mut self, slot: PeerSet) {
        for entry in &mut self.entries {
            entry.holders.remove(slot);
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    #[cfg(test)]
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns when expired messages are next due for eviction, or `None` if the cache is empty.
    pub(super) const fn evict_at(&self) -> Option<Instant> {
        self.evict_at
    }

    /// Evicts expired messages if that is due, and the oldest messages if the cache exceeds a
    /// limit.
    pub(super) fn evict(&mut self, now: Instant) {
        let is_due = self.evict_at.is_some_and(|at| at <= now);
        if !is_due && self.entries.len() < MAX_CACHE_ENTRIES && self.bytes <= MAX_CACHE_BYTES {
            return;
        }

        // Remove the expired entries, and make room for one more.
        while let Some(oldest) = self.entries.front()
            && (now.since(oldest.accepted_at) >= CACHE_TTL
                || self.entries.len() >= MAX_CACHE_ENTRIES)
        {
            // `evicted` is the position of the oldest entry. `insert` does not check that an id is
            // new, so `positions` may refer to a later entry with the same id, and must then keep
            // it.
            if self.positions.get(&oldest.id) == Some(&self.evicted) {
                self.positions.remove(&oldest.id);
            }
            self.bytes -= oldest.bytes.len();
            self.entries.pop_front();
            self.evicted = self.evicted.wrapping_add(1);
            self.stripped = self.stripped.saturating_sub(1);
        }

        // Over the size limit, the oldest entries lose their bytes. Their ids stay, so that the
        // messages are still recognised and not requested again.
        while self.bytes > MAX_CACHE_BYTES
            && let Some(entry) = self.entries.get_mut(self.stripped)
        {
            self.bytes -= core::mem::take(&mut entry.bytes).len();
            self.stripped += 1;
        }

        if self.entries.len() < self.entries.capacity() / 4 {
            // Release the memory that a burst of messages allocated. Leaving room for twice the
            // entries keeps the next insertions from allocating again.
            self.entries.shrink_to(self.entries.len() * 2);
        }

        // Wake up when the oldest remaining entry expires, but not so soon that each message gets a
        // timeout of its own.
        if is_due {
            self.evict_at = self
                .entries
                .front()
                .map(|oldest| (oldest.accepted_at + CACHE_TTL).max(now + MIN_EVICTION_INTERVAL));
        }
    }

    fn position(&self, message_id: MessageId) -> Option<usize> {
        let position = self.positions.get(&message_id)?;
        Some(position.wrapping_sub(self.evicted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overhead_per_message_does_not_grow_with_the_peers() {
        let mut cache = MessageCache::default();
        let memory = allocation_counter::measure(|| {
            for number in 0..MAX_CACHE_ENTRIES {
                let mut signature = [0; 64];
                signature[..8].copy_from_slice(&(number as u64).to_be_bytes());
                let mut holders = PeerSet::default();
                for slot in 0..20 {
                    holders.insert(PeerSet::single(slot));
                }
                cache.insert(
                    Instant::ZERO,
                    MessageId::from_signature(&signature),
                    Bytes::new(),
                    holders,
                );
            }
        });
        let per_message = memory.bytes_current / cache.entries.len() as i64;
        assert!(per_message <= 128, "{per_message}");
    }
}
