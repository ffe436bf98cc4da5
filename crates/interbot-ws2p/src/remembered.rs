//! What happened lately, by name: forgotten after a while, and never more than a number of them.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use interbot::Instant;

/// Names of the last while, each with when it came first and something noted about it.
#[derive(Clone, Debug)]
pub(crate) struct Remembered<K, V> {
    span: Duration,
    most: usize,
    by_name: BTreeMap<K, (Instant, V)>,
    /// In the order in which they came.
    order: VecDeque<K>,
}

impl<K: Copy + Ord, V: Default> Remembered<K, V> {
    /// Remembers each name for `span`, at most `most` of them: the oldest make room.
    pub(crate) const fn new(span: Duration, most: usize) -> Self {
        Self {
            span,
            most,
            by_name: BTreeMap::new(),
            order: VecDeque::new(),
        }
    }

    /// Notes a name; false when it was there. Its time does not begin anew.
    pub(crate) fn insert(&mut self, now: Instant, name: K) -> bool {
        let is_new = self.since(now, &name).is_none();
        self.note(now, name);
        is_new
    }

    /// What is noted about a name, which is remembered from now on.
    pub(crate) fn note(&mut self, now: Instant, name: K) -> &mut V {
        self.forget(now);
        if !self.by_name.contains_key(&name) {
            if self.order.len() >= self.most {
                self.drop_first();
            }
            self.order.push_back(name);
        }
        &mut self
            .by_name
            .entry(name)
            .or_insert_with(|| (now, V::default()))
            .1
    }

    /// Since when a name is remembered.
    pub(crate) fn since(&mut self, now: Instant, name: &K) -> Option<Instant> {
        self.forget(now);
        self.by_name.get(name).map(|(since, _)| *since)
    }

    /// Forgets a name at once.
    pub(crate) fn remove(&mut self, name: &K) {
        if self.by_name.remove(name).is_some() {
            self.order.retain(|other| other != name);
        }
    }

    fn forget(&mut self, now: Instant) {
        while self
            .order
            .front()
            .and_then(|name| self.by_name.get(name))
            .is_some_and(|(at, _)| *at + self.span <= now)
        {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) {
        if let Some(name) = self.order.pop_front() {
            self.by_name.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_forgotten_after_its_time_or_when_others_need_the_room() {
        let (mut recent, at) = (
            Remembered::<u8, u8>::new(Duration::from_secs(60), 3),
            Instant::from_millis,
        );
        assert!(recent.insert(at(0), 1) && !recent.insert(at(59_000), 1));
        *recent.note(at(59_999), 1) += 5;
        assert_eq!(
            (*recent.note(at(59_999), 1), recent.since(at(59_999), &1)),
            (5, Some(at(0)))
        );
        assert_eq!(
            (recent.since(at(60_000), &1), *recent.note(at(60_000), 1)),
            (None, 0)
        );
        (2..=4).for_each(|name| assert!(recent.insert(at(60_001), name)));
        assert_eq!(
            [1, 2, 3, 4].map(|name| recent.since(at(60_002), &name).is_some()),
            [false, true, true, true]
        );
        recent.remove(&3);
        assert!(recent.insert(at(60_003), 5) && recent.since(at(60_003), &2).is_some());
    }
}
