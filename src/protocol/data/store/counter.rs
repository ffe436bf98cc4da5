//! Counters: PN-counters (Shapiro et al., 2011) that survive a rollback of storage (E-13).
//!
//! In the published algorithm each replica keeps one running total. A bot that was restored from a
//! backup would overwrite its total with an older one, and lose increments. Here each run of a bot
//! adds to a *shard* of its own, with a random id, and later folds the shards of earlier runs into
//! shard 0, the *base*.
//!
//! A tombstone deletes a counter by hiding all older shards. As in Riak's maps, a bot that adds to
//! a shard before it has seen the tombstone keeps that shard's whole total.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::gc::STEP_ENTRIES;
use super::index::key_path;
use super::write::LocalWrite;
use super::{ChangeCause, EntryStore, WriteError};
use crate::protocol::data::clock::is_future;
use crate::protocol::data::entry::CounterShard;
use crate::protocol::data::{MergeKind, Namespace, SignedEntry};
use crate::time::UnixMillis;

/// Maximum number of one author's entries that count towards one counter (E-13.2). It bounds the
/// cost of a read and of a merge.
pub(super) const MAX_COUNTED_SHARDS: usize = 256;
/// Number of effective shards of one counter at which this bot adds to its newest one instead of
/// starting another (E-13.3).
pub(super) const MAX_OWN_SHARDS: usize = 32;

/// The range of the ids of the shards that this run has started.
///
/// One id is not enough. A shard that a tombstone hides counts again if the tombstone's author is
/// removed, so it must not be overwritten, and the next increment starts another.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardIds {
    first: u64,
    last: u64,
}

impl ShardIds {
    pub(super) const fn new(random: u64) -> Self {
        // This avoids the ids of the base and of the tombstone, and leaves room to count up.
        let first = random % (1 << 63) + 1;
        Self { first, last: first }
    }

    fn includes(self, signed: &SignedEntry) -> bool {
        let shard = signed.counter_shard();
        shard.is_some_and(|shard| (self.first..=self.last).contains(&shard.id))
    }
}

fn is_base(signed: &SignedEntry) -> bool {
    signed.counter_shard().is_some_and(CounterShard::is_base)
}

fn total_of(signed: &SignedEntry) -> i128 {
    signed.counter_shard().map_or(0, |shard| shard.total.into())
}

/// Returns the sum of `shards`, which saturates at the limits of `i64`, or `None` if there are none.
pub(super) fn sum_of<'a>(shards: impl Iterator<Item = &'a SignedEntry>) -> Option<i64> {
    let sum = shards.map(total_of).reduce(|sum, total| sum + total)?;
    Some(i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX }))
}

impl EntryStore {
    /// Returns the sum of all members' increments of the counter `key`.
    ///
    /// Returns 0 if the counter does not exist, or if `namespace` does not hold counters.
    /// The sum saturates at the limits of `i64`.
    #[must_use]
    pub fn counter(&self, namespace: Namespace, key: &str) -> i64 {
        self.index.totals.get(namespace, key).unwrap_or(0)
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
        self.index.totals.scan(namespace, prefix, after)
    }

    /// Returns the `limit` counters with the highest or the `lowest` totals among those that start
    /// with `prefix`, as `(key, total)`. Equal totals are ordered by key.
    pub(crate) fn top_counters(
        &self,
        namespace: Namespace,
        prefix: &str,
        limit: usize,
        lowest: bool,
    ) -> Vec<(&str, i64)> {
        self.index.totals.top(namespace, prefix, limit, lowest)
    }

    /// Returns `true` if a member has added to the counter `key` since it was last deleted, even if
    /// its total is 0.
    pub(crate) fn has_counter(&self, namespace: Namespace, key: &str) -> bool {
        self.index.totals.get(namespace, key).is_some()
    }

    /// Chooses the shards to which this run adds. `random` must differ at every start.
    pub(crate) const fn choose_shards(&mut self, random: u64) {
        self.shard_ids = ShardIds::new(random);
    }

    /// Adds `amount` to the counter `key`.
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
        amount: i64,
    ) -> Result<SignedEntry, WriteError> {
        if namespace.kind() != MergeKind::Counter {
            return Err(WriteError::WrongMergeKind);
        }
        self.check_writable(now, namespace, key)?;

        let shard = match self.shard_to_continue(now, namespace, key)? {
            Some(shard) => shard,
            None => self.start_shard(namespace, key),
        };

        // Neither the counter as a whole nor this shard may overflow.
        let add = |total: i64| total.checked_add(amount).ok_or(WriteError::CounterOverflow);
        add(self.counter(namespace, key))?;
        let total = add(shard.total)?;

        let write = LocalWrite {
            namespace,
            key,
            value: Some(CounterShard { total, ..shard }.to_value()),
            expiry: None,
            since: None,
        };
        self.commit(now, &write)
    }

    /// Returns the existing shard to which an increment of the counter `key` adds, or `None` if it
    /// has to start a new one (E-13.3).
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::ClockBehind`] if this bot's base is a future entry. It would cover any
    /// shard that is written now, and the increment would be lost.
    fn shard_to_continue(
        &self,
        now: UnixMillis,
        namespace: Namespace,
        key: &str,
    ) -> Result<Option<CounterShard>, WriteError> {
        let path = key_path(namespace, key, Some(&self.local_id));
        let own: Vec<&SignedEntry> = self.index.visible_under(&path).collect();
        let has_future_base = own
            .iter()
            .any(|signed| is_base(signed) && is_future(now, signed.since()));
        if has_future_base {
            return Err(WriteError::ClockBehind);
        }

        // Only this run's shard is certain to have its latest total. But a bot that keeps
        // restarting without folding must not pile up shards, so at the limit it adds to the
        // newest.
        let shards = || own.iter().filter(|signed| !is_base(signed));
        let mut current = shards().find(|signed| self.shard_ids.includes(signed));
        if current.is_none() && shards().count() >= MAX_OWN_SHARDS {
            current = shards().next();
        }
        Ok(current.and_then(|signed| signed.counter_shard()))
    }

    /// Returns an empty shard of this run that replaces no entry of the counter `key`.
    fn start_shard(&mut self, namespace: Namespace, key: &str) -> CounterShard {
        let id = self.shard_ids.last;
        let tree_key = (self.index.hasher).shard_key(namespace, &self.local_id, key, id);
        if self.index.find(&tree_key).is_some() {
            self.shard_ids.last += 1;
        }
        CounterShard {
            id: self.shard_ids.last,
            total: 0,
        }
    }

    /// Folds the shards of earlier runs, as far as one step allows. Returns `true` if counters may
    /// remain to be folded.
    pub(super) fn fold_counters(&mut self, now: UnixMillis) -> bool {
        let counters = self.counters_to_fold();
        let mut folded = 0;
        for (namespace, key) in &counters {
            if let Some(write) = self.fold(now, *namespace, key)
                && self.make_room(now, &write)
            {
                self.sign_and_insert(now, &write);
                self.report_changes(ChangeCause::Repair);
                folded += 1;
            }
            if folded == STEP_ENTRIES {
                return true;
            }
        }
        false
    }

    /// Returns the counters in which folding would reduce the number of this bot's shards.
    fn counters_to_fold(&self) -> Vec<(Namespace, String)> {
        // Count the effective shards of earlier runs, including the base.
        let mut old_shards: BTreeMap<(Namespace, &str), usize> = BTreeMap::new();
        for signed in self.index.visible_under(&[MergeKind::Counter as u8]) {
            if signed.author() == self.local_id && !self.shard_ids.includes(signed) {
                *old_shards
                    .entry((signed.namespace(), signed.key()))
                    .or_default() += 1;
            }
        }

        // Folding leaves two of them: the base and the newest.
        old_shards
            .into_iter()
            .filter(|(_, count)| *count > 2)
            .map(|((namespace, key), _)| (namespace, key.into()))
            .collect()
    }

    /// Returns the write of a base that replaces this bot's shards of earlier runs, except for the
    /// newest, with their sum. Returns `None` if the counter cannot be folded (E-13.4).
    ///
    /// A base *covers* its author's shards up to its own `since`, which then no longer count.
    fn fold<'a>(
        &self,
        now: UnixMillis,
        namespace: Namespace,
        key: &'a str,
    ) -> Option<LocalWrite<'a>> {
        // Take the present base and every shard that it does not cover. That includes those which
        // are hidden for being beyond `MAX_COUNTED_SHARDS`: they count again once they are folded.
        let path = key_path(namespace, key, Some(&self.local_id));
        let own = self.index.under(&path).map(|stored| &stored.signed);
        let shards: Vec<&SignedEntry> = own
            .filter(|signed| !signed.is_tombstone() && !self.index.is_covered(signed))
            .collect();

        // The newest shard of another run may belong to a second process with this bot's key. If
        // that added to the shard after it was folded, its total would count twice. So the base
        // reaches only up to the shard before it.
        let old = shards.iter().filter(|old| !self.shard_ids.includes(old));
        let old_dates = old.map(|signed| signed.since());
        let newest = old_dates.clone().max()?;
        let since = old_dates.filter(|since| *since < newest).max()?;

        // A base in the future would cover the increments that are made until then.
        if is_future(now, since) {
            return None;
        }

        // A shard that a tombstone hides counts again if the tombstone's author is removed. A base
        // cannot follow that: it would include the shard's total for good, or lose it for good.
        if shards
            .iter()
            .any(|signed| self.index.is_deleted_shard(signed))
        {
            return None;
        }

        let covered = shards.iter().filter(|signed| signed.since() <= since);
        let total = covered.map(|signed| total_of(signed)).sum::<i128>();
        let base = CounterShard {
            id: CounterShard::BASE,
            // A sum beyond `i64` cannot be stored in a base, so the shards stay as they are.
            total: total.try_into().ok()?,
        };
        Some(LocalWrite {
            namespace,
            key,
            value: Some(base.to_value()),
            expiry: None,
            since: Some(since),
        })
    }
}
