//! The total of each counter, so that counting, ranking and scanning counters visits no shard.
//!
//! It has one item for each counter with a visible shard. The totals lie next to each other in
//! memory, and a scan that needs no keys reads nothing else.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::iter::repeat_n;
use core::ops::Bound;

use super::counter::sum_of;
use crate::protocol::data::{MAX_KEY_LEN, Namespace, SignedEntry};

#[derive(Default)]
pub(super) struct CounterTotals(BTreeMap<Namespace, BTreeMap<Box<str>, i64>>);

impl CounterTotals {
    /// Sums up `shards`, which are all visible ones in path order.
    pub(super) fn of(shards: &[&SignedEntry]) -> Self {
        let namespaces = shards.chunk_by(|a, b| a.namespace() == b.namespace());
        let totals = namespaces.map(|shards| {
            let counters = shards.chunk_by(|a, b| a.key() == b.key());
            let totals = counters.filter_map(|shards| {
                Some((shards[0].key().into(), sum_of(shards.iter().copied())?))
            });
            (shards[0].namespace(), totals.collect())
        });
        Self(totals.collect())
    }

    /// Sets the total of a counter, or removes the counter if `total` is `None`.
    pub(super) fn set(&mut self, namespace: Namespace, key: &str, total: Option<i64>) {
        let totals = self.0.entry(namespace).or_default();
        match total {
            Some(total) => totals.insert(key.into(), total),
            None => totals.remove(key),
        };
        if totals.is_empty() {
            self.0.remove(&namespace);
        }
    }

    pub(super) fn get(&self, namespace: Namespace, key: &str) -> Option<i64> {
        self.0.get(&namespace)?.get(key).copied()
    }

    /// Iterates in key order over the counters after the key `after` that start with `prefix`.
    pub(super) fn scan(
        &self,
        namespace: Namespace,
        prefix: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&str, i64)> + use<'_> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        // This is longer than a key can be, and follows all that start with the prefix.
        let greatest = repeat_n(char::MAX, MAX_KEY_LEN / char::MAX.len_utf8() + 1);
        let end: String = prefix.chars().chain(greatest).collect();

        // `BTreeMap::range` panics if the bounds are reversed.
        let totals = self.0.get(&namespace).filter(|_| after < Some(&end));
        let range = totals.map(|totals| totals.range::<str, _>((start, Bound::Excluded(&*end))));
        (range.unwrap_or_default()).map(|(key, total)| (&**key, *total))
    }
}
