//! Counters: PN-counters (Shapiro et al., 2011) that survive a rollback of storage (E-13).
//!
//! In the published algorithm each replica keeps one running total. A bot that was restored from a
//! backup would overwrite its total with an older one, and lose increments. Here each run of a bot
//! adds to a *shard* of its own, with a random id. Garbage collection later folds old shards into
//! shard 0, the *base*.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::index::key_path;
use super::write::LocalWrite;
use super::{EntryStore, WriteError};
use crate::protocol::data::clock::is_future;
use crate::protocol::data::entry::CounterShard;
use crate::protocol::data::{EntryVersion, MergeKind, Namespace, SignedEntry};
use crate::time::UnixMillis;

/// Maximum number of one author's entries that count towards one counter (E-13.2). It bounds the
/// cost of a read and of a merge.
pub(super) const MAX_COUNTED_SHARDS: usize = 256;
/// Number of own entries for one counter at which this bot adds no further shard. The margin to
/// [`MAX_COUNTED_SHARDS`] allows for shards that the bot has lost locally.
pub(super) const MAX_OWN_SHARDS: usize = 192;
/// Number of own entries for one counter beyond which shards are folded regardless of their age.
const FOLD_THRESHOLD: usize = 32;

fn total_of(signed: &SignedEntry) -> i128 {
    signed.counter_shard().map_or(0, |shard| shard.total.into())
}

impl EntryStore {
    /// Returns the sum of all members' increments of the counter `key`.
    ///
    /// Returns 0 if the counter was never incremented, or if `namespace` does not hold counters.
    /// The sum saturates at the limits of `i64`.
    #[must_use]
    pub fn counter(&self, namespace: Namespace, key: &str) -> i64 {
        let sum = self.exact_total(namespace, key);
        i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX })
    }

    /// Iterates in key order over the counters whose keys start with `prefix`, as `(key, total)`.
    ///
    /// To continue a scan, pass the last key that it returned as `after`. The cost is proportional
    /// to the number of counters taken from the iterator.
    pub fn scan_counters(
        &self,
        namespace: Namespace,
        prefix: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&str, i64)> + use<'_> {
        let keys = self.scan_keys(namespace, prefix, after);
        keys.take_while(move |_| namespace.kind() == MergeKind::Counter)
            .map(move |key| (key, self.counter(namespace, key)))
    }

    /// Returns `true` if a member has added to the counter `key`, even if its total is 0.
    pub(crate) fn has_counter(&self, namespace: Namespace, key: &str) -> bool {
        let path = key_path(namespace, key, None);
        self.index.visible_under(&path).next().is_some()
    }

    fn exact_total(&self, namespace: Namespace, key: &str) -> i128 {
        let counted = self.index.visible_under(&key_path(namespace, key, None));
        counted.map(total_of).sum()
    }

    /// Adds `amount` to the counter `key`, in this bot's shard `shard_id`.
    ///
    /// `shard_id` must not be 0, and must be chosen at random whenever the bot starts.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError`], and changes nothing, if the counter would overflow, an argument is
    /// invalid, the quota is exhausted, or this bot cannot write at present.
    pub(crate) fn increment(
        &mut self,
        now: UnixMillis,
        namespace: Namespace,
        key: &str,
        shard_id: u64,
        amount: i64,
    ) -> Result<SignedEntry, WriteError> {
        if namespace.kind() != MergeKind::Counter {
            return Err(WriteError::WrongMergeKind);
        }
        self.check_writable(now, namespace, key)?;
        let path = key_path(namespace, key, Some(&self.local_id));
        let own: Vec<&SignedEntry> = self.index.visible_under(&path).collect();
        let find = |id| {
            own.iter()
                .find(|signed| signed.counter_shard().is_some_and(|shard| shard.id == id))
        };
        if find(0).is_some_and(|base| is_future(now, base.since())) {
            // The base would cover the new entry.
            return Err(WriteError::ClockBehind);
        }
        // A shard that was folded into the base is hidden, and so starts again at 0.
        let current = find(shard_id).map(|signed| total_of(signed));
        if current.is_none() && own.len() >= MAX_OWN_SHARDS {
            return Err(WriteError::TooManyShards);
        }
        let add = |total: i128| {
            i64::try_from(total + i128::from(amount)).map_err(|_| WriteError::CounterOverflow)
        };
        add(self.counter(namespace, key).into())?;
        let total = add(current.unwrap_or(0))?;
        let should_fold = current.is_none() && own.len() >= FOLD_THRESHOLD;
        let value = Some(
            CounterShard {
                id: shard_id,
                total,
            }
            .to_value(),
        );
        let write = LocalWrite {
            namespace,
            key,
            value,
            expiry: None,
            since: None,
        };
        let signed = self.commit(now, &write)?;
        if should_fold {
            self.request_collection();
        }
        Ok(signed)
    }

    /// Returns the write that folds this bot's old shards of the counter `key` into its base, or
    /// `None` if there is nothing to gain (E-13.3).
    ///
    /// A majority of the members must hold all entries up to the version `confirmed`.
    pub(super) fn fold<'a>(
        &self,
        now: UnixMillis,
        namespace: Namespace,
        key: &'a str,
        confirmed: EntryVersion,
    ) -> Option<LocalWrite<'a>> {
        let path = key_path(namespace, key, Some(&self.local_id));
        // Shards beyond `MAX_COUNTED_SHARDS` are hidden, and count again once they are folded.
        let own = self.index.under(&path).map(|stored| &stored.signed);
        let mut newest_first: Vec<&SignedEntry> = own
            .filter(|signed| !self.index.is_covered(signed))
            .collect();
        newest_first.sort_by_key(|signed| Reverse(signed.since()));
        let is_crowded = newest_first.len() > FOLD_THRESHOLD;
        let (_, last) = newest_first.iter().enumerate().find(|(index, signed)| {
            let is_old = self.is_past_retention(now, signed.since().time());
            signed.since() <= confirmed && (is_old || (is_crowded && *index >= FOLD_THRESHOLD / 2))
        })?;
        let folded = newest_first
            .iter()
            .filter(|signed| signed.since() <= last.since());
        let totals: Vec<i128> = folded.map(|signed| total_of(signed)).collect();
        let total = i64::try_from(totals.iter().sum::<i128>()).ok()?;
        (totals.len() > 1).then(|| LocalWrite {
            namespace,
            key,
            value: Some(CounterShard { id: 0, total }.to_value()),
            expiry: None,
            since: Some(last.since()),
        })
    }
}
