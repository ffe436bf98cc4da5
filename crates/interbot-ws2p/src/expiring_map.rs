//! A bounded map whose entries expire.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use interbot::Instant;

/// A map whose entries expire a fixed time after their insertion. When it is full, the oldest entry
/// is evicted.
#[derive(Clone, Debug)]
pub(crate) struct ExpiringMap<K, V> {
    ttl: Duration,
    capacity: usize,
    entries: BTreeMap<K, (Instant, V)>,
    /// The keys in insertion order.
    order: VecDeque<K>,
}

impl<K: Copy + Ord, V: Default> ExpiringMap<K, V> {
    /// Creates an empty map.
    pub(crate) const fn new(ttl: Duration, capacity: usize) -> Self {
        Self {
            ttl,
            capacity,
            entries: BTreeMap::new(),
            order: VecDeque::new(),
        }
    }

    /// Inserts `key` with a default value. Returns `false`, without renewing the entry, if it is
    /// present.
    pub(crate) fn insert(&mut self, now: Instant, key: K) -> bool {
        let is_new = self.inserted_at(now, &key).is_none();
        self.entry(now, key);
        is_new
    }

    /// Returns the value of `key`, inserting a default value if it is absent.
    pub(crate) fn entry(&mut self, now: Instant, key: K) -> &mut V {
        self.remove_expired(now);
        if !self.entries.contains_key(&key) {
            if self.order.len() >= self.capacity {
                self.remove_oldest();
            }
            self.order.push_back(key);
        }
        &mut self
            .entries
            .entry(key)
            .or_insert_with(|| (now, V::default()))
            .1
    }

    /// Returns when `key` was inserted, or `None` if it is absent or has expired.
    pub(crate) fn inserted_at(&mut self, now: Instant, key: &K) -> Option<Instant> {
        self.remove_expired(now);
        self.entries.get(key).map(|(since, _)| *since)
    }

    /// Removes `key`.
    pub(crate) fn remove(&mut self, key: &K) {
        if self.entries.remove(key).is_some() {
            self.order.retain(|other| other != key);
        }
    }

    fn remove_expired(&mut self, now: Instant) {
        while self
            .order
            .front()
            .and_then(|key| self.entries.get(key))
            .is_some_and(|(time, _)| *time + self.ttl <= now)
        {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        if let Some(key) = self.order.pop_front() {
            self.entries.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_entry_is_removed_on_expiry_or_overflow() {
        let (mut map, time) = (
            ExpiringMap::<u8, u8>::new(Duration::from_secs(60), 3),
            Instant::from_millis,
        );
        assert!(map.insert(time(0), 1) && !map.insert(time(59_000), 1));
        *map.entry(time(59_999), 1) += 5;
        assert_eq!(
            (
                *map.entry(time(59_999), 1),
                map.inserted_at(time(59_999), &1)
            ),
            (5, Some(time(0)))
        );
        assert_eq!(
            (
                map.inserted_at(time(60_000), &1),
                *map.entry(time(60_000), 1)
            ),
            (None, 0)
        );
        for key in 2..=4 {
            assert!(map.insert(time(60_001), key));
        }
        assert_eq!(
            [1, 2, 3, 4].map(|key| map.inserted_at(time(60_002), &key).is_some()),
            [false, true, true, true]
        );
        map.remove(&3);
        assert!(map.insert(time(60_003), 5) && map.inserted_at(time(60_003), &2).is_some());
    }
}
