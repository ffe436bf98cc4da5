//! The total of each counter, so that counting, ranking and scanning counters visits no shard.
//!
//! Each counter with a visible shard has two items, which share its key: one in the order of the
//! keys, and one in that of the totals. Counting and ranking a whole namespace therefore does not
//! depend on its size. With a prefix, both pass the counters that have it.

use alloc::collections::{BTreeMap, BTreeSet, BinaryHeap};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::iter::{repeat_n, successors};
use core::ops::Bound;

use super::counter::sum_of;
use crate::protocol::data::{MAX_KEY_LEN, Namespace, SignedEntry};

/// The counters of one namespace.
#[derive(Default)]
struct Counters {
    by_key: BTreeMap<Arc<str>, i64>,
    by_total: BTreeSet<(Reverse<i64>, Arc<str>)>,
}

impl Counters {
    /// Sums up `shards`, which are all visible ones of the namespace in path order.
    fn of(shards: &[&SignedEntry]) -> Self {
        let mut by_key = Vec::new();
        let mut by_total = Vec::new();
        for shards in shards.chunk_by(|a, b| a.key() == b.key()) {
            let key = Arc::<str>::from(shards[0].key());
            let total = sum_of(shards.iter().copied()).unwrap_or(0);
            by_key.push((key.clone(), total));
            by_total.push((Reverse(total), key));
        }
        Self {
            by_key: by_key.into_iter().collect(),
            by_total: by_total.into_iter().collect(),
        }
    }

    fn highest_first(&self) -> impl Iterator<Item = (&str, i64)> {
        self.by_total.iter().map(|(total, key)| (&**key, total.0))
    }

    /// Equal totals are in the order of their keys here too, so this is no plain reversal.
    fn lowest_first(&self) -> impl Iterator<Item = (&str, i64)> {
        let start_of = |total| (total, Arc::<str>::from(""));
        let totals = successors(self.by_total.last(), move |(total, _)| {
            self.by_total.range(..start_of(*total)).next_back()
        });
        totals.flat_map(move |(total, _)| {
            let rest = self.by_total.range(start_of(*total)..);
            rest.take_while(move |(other, _)| other == total)
                .map(|(total, key)| (&**key, total.0))
        })
    }
}

#[derive(Default)]
pub(super) struct CounterTotals(BTreeMap<Namespace, Counters>);

impl CounterTotals {
    /// Sums up `shards`, which are all visible ones in path order.
    pub(super) fn of(shards: &[&SignedEntry]) -> Self {
        let namespaces = shards.chunk_by(|a, b| a.namespace() == b.namespace());
        let counters = namespaces.map(|shards| (shards[0].namespace(), Counters::of(shards)));
        Self(counters.collect())
    }

    /// Sets the total of a counter, or removes the counter if `total` is `None`.
    pub(super) fn set(&mut self, namespace: Namespace, key: &str, total: Option<i64>) {
        let counters = self.0.entry(namespace).or_default();
        if let Some((key, old)) = counters.by_key.remove_entry(key) {
            counters.by_total.remove(&(Reverse(old), key));
        }
        if let Some(total) = total {
            let key = Arc::<str>::from(key);
            counters.by_key.insert(key.clone(), total);
            counters.by_total.insert((Reverse(total), key));
        }
        if counters.by_key.is_empty() {
            self.0.remove(&namespace);
        }
    }

    pub(super) fn get(&self, namespace: Namespace, key: &str) -> Option<i64> {
        self.0.get(&namespace)?.by_key.get(key).copied()
    }

    /// Returns the number of counters that start with `prefix`.
    pub(super) fn count(&self, namespace: Namespace, prefix: &str) -> usize {
        match self.0.get(&namespace) {
            Some(counters) if prefix.is_empty() => counters.by_key.len(),
            _ => self.scan(namespace, prefix, None).count(),
        }
    }

    /// See [`EntryStore::top_counters`](super::EntryStore::top_counters).
    pub(super) fn top(
        &self,
        namespace: Namespace,
        prefix: &str,
        limit: usize,
        lowest: bool,
    ) -> Vec<(&str, i64)> {
        match self.0.get(&namespace).filter(|_| prefix.is_empty()) {
            Some(counters) if lowest => counters.lowest_first().take(limit).collect(),
            Some(counters) => counters.highest_first().take(limit).collect(),
            None => select_top(self.scan(namespace, prefix, None), limit, lowest),
        }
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
        let range = totals.map(|totals| {
            totals
                .by_key
                .range::<str, _>((start, Bound::Excluded(&*end)))
        });
        (range.unwrap_or_default()).map(|(key, total)| (&**key, *total))
    }
}

/// Returns the `limit` best of `counters`, which are in key order, starting with the best.
fn select_top<'a>(
    counters: impl Iterator<Item = (&'a str, i64)>,
    limit: usize,
    lowest: bool,
) -> Vec<(&'a str, i64)> {
    // The heap has the best counters so far, with the worst on top. Most others take only one
    // comparison with that, because a later key loses a tie.
    let mut best = BinaryHeap::<(i64, &str, i64)>::with_capacity(limit);
    for (key, total) in counters {
        // The complement reverses the order like a negation, but cannot overflow.
        let rank = if lowest { total } else { !total };
        if best.len() < limit {
            best.push((rank, key, total));
        } else if let Some(mut worst) = best.peek_mut()
            && rank < worst.0
        {
            *worst = (rank, key, total);
        }
    }

    let ranking = best.into_sorted_vec().into_iter();
    ranking.map(|(_, key, total)| (key, total)).collect()
}
