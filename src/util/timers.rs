//! A set of timers, addressed by key.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::time::Instant;

/// A map from keys to deadlines that can return the earliest deadline in logarithmic time.
#[derive(Clone, Debug)]
pub struct Deadlines<K> {
    by_key: BTreeMap<K, Instant>,
    /// The same timers as in the map `by_key`, ordered by deadline so that the earliest is found
    /// quickly.
    by_time: BTreeSet<(Instant, K)>,
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self {
            by_key: BTreeMap::new(),
            by_time: BTreeSet::new(),
        }
    }
}

impl<K: Copy + Ord> Deadlines<K> {
    /// Sets the deadline of `key`, or removes it if `deadline` is `None`.
    pub fn set(&mut self, key: K, deadline: Option<Instant>) {
        let previous = match deadline {
            Some(deadline) => self.by_key.insert(key, deadline),
            None => self.by_key.remove(&key),
        };
        if previous == deadline {
            return;
        }

        if let Some(previous) = previous {
            self.by_time.remove(&(previous, key));
        }
        if let Some(deadline) = deadline {
            self.by_time.insert((deadline, key));
        }
    }

    /// Returns the deadline of `key`, or `None` if it has none.
    pub fn get(&self, key: K) -> Option<Instant> {
        self.by_key.get(&key).copied()
    }

    /// Returns the earliest deadline, or `None` if no deadline is set.
    #[must_use]
    pub fn earliest(&self) -> Option<Instant> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Returns the keys whose deadline is at or before `now`, in key order.
    pub fn due(&self, now: Instant) -> impl Iterator<Item = K> {
        let keys: BTreeSet<K> = self
            .by_time
            .iter()
            .take_while(|(deadline, _)| *deadline <= now)
            .map(|(_, key)| *key)
            .collect();
        keys.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn timer_set_agrees_with_reference_map(
            changes in prop::collection::vec((0_u8..6, prop::option::of(0_u64..20)), 0..60),
            now in 0_u64..20,
        ) {
            let (mut deadlines, mut map) = (Deadlines::default(), BTreeMap::new());
            for (key, at) in changes {
                let at = at.map(Instant::from_nanos);
                deadlines.set(key, at);
                match at {
                    Some(at) => map.insert(key, at),
                    None => map.remove(&key),
                };
                prop_assert_eq!(deadlines.earliest(), map.values().min().copied());
                prop_assert_eq!(deadlines.get(key), map.get(&key).copied());
            }
            let now = Instant::from_nanos(now);
            let due: Vec<u8> = map.iter().filter(|(_, at)| **at <= now).map(|(key, _)| *key).collect();
            prop_assert_eq!(deadlines.due(now).collect::<Vec<_>>(), due);
        }
    }
}
