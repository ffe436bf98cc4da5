//! Local writes and deletions, and recovery from a clock that was ahead (E-7).

use alloc::vec::Vec;

use super::deferred::{DeferredEntry, DeferredId, deferred_id};
use super::index::{QuotaUsage, key_path};
use super::{ChangeCause, EntryStore, Removal, StoreAction, WriteError};
use crate::protocol::data::clock::{is_future, next_version};
use crate::protocol::data::entry::{
    CounterShard, MAX_INLINE_LEN, MAX_VALUE_LEN, SignedEntry, UnsignedEntry, Value, entry_size,
    is_valid_key,
};
use crate::protocol::data::{EntryVersion, MergeKind, Namespace, TreeKey};
use crate::time::UnixMillis;
use crate::wire::Codec;

/// The contents of an entry that this bot is about to sign.
#[derive(Clone, Debug)]
pub(super) struct LocalWrite<'a> {
    pub(super) namespace: Namespace,
    pub(super) key: &'a str,
    /// The value to write, or `None` for a tombstone.
    pub(super) value: Option<Value>,
    pub(super) expiry: Option<UnixMillis>,
    /// The version of the original write if the entry is a renewal or an import (E-8), or `None`
    /// for a new write.
    pub(super) since: Option<EntryVersion>,
}

impl<'a> LocalWrite<'a> {
    /// Returns the write that renews `signed` (E-8).
    pub(super) fn renewal(signed: &'a SignedEntry) -> Self {
        Self {
            namespace: signed.namespace(),
            key: signed.key(),
            value: signed.value(),
            expiry: signed.expiry(),
            since: Some(signed.since()),
        }
    }

    fn usage(&self) -> QuotaUsage {
        QuotaUsage {
            entries: 1,
            bytes: entry_size(self.namespace, self.key, self.value.as_ref()),
        }
    }
}

impl EntryStore {
    #[cfg(test)]
    pub(crate) fn write(
        &mut self,
        now: UnixMillis,
        namespace: Namespace,
        key: &str,
        value: Value,
        expiry: Option<UnixMillis>,
    ) -> Result<SignedEntry, WriteError> {
        self.write_dated(now, namespace, key, value, expiry, None)
    }

    /// Writes a value under `key` as a new signed entry. Queues the action that persists the entry,
    /// and then the one that pushes it to the neighbours ([`StoreAction::Announce`]).
    ///
    /// If `written_at` is given, the value is dated back to it, as far as it still wins over the
    /// entries in the tree (E-8).
    ///
    /// # Errors
    ///
    /// Returns [`WriteError`], and changes nothing, if an argument is invalid, the quota is
    /// exhausted, or this bot cannot write at present.
    pub(crate) fn write_dated(
        &mut self,
        now: UnixMillis,
        namespace: Namespace,
        key: &str,
        value: Value,
        expiry: Option<UnixMillis>,
        written_at: Option<UnixMillis>,
    ) -> Result<SignedEntry, WriteError> {
        if namespace.kind() == MergeKind::Counter {
            return Err(WriteError::WrongMergeKind);
        }
        self.check_writable(now, namespace, key)?;
        check_value(&value)?;
        if expiry.is_some_and(|expiry| expiry <= now) {
            return Err(WriteError::AlreadyExpired);
        }
        let since = written_at.map(|written_at| {
            let author = (namespace.kind() == MergeKind::PerAuthor).then_some(&self.local_id);
            let latest = self.latest_write(&key_path(namespace, key, author));
            let after_latest = EntryVersion(latest.map_or(0, |latest| latest.since().0) + 1);
            EntryVersion::at(written_at.min(now)).max(after_latest)
        });
        self.commit(
            now,
            &LocalWrite {
                namespace,
                key,
                value: Some(value),
                expiry,
                since,
            },
        )
    }

    /// Writes this bot's value under `key` again with another expiry, even if it has expired.
    pub(crate) fn set_expiry(
        &mut self,
        now: UnixMillis,
        namespace: Namespace,
        key: &str,
        expiry: UnixMillis,
    ) -> Result<SignedEntry, WriteError> {
        let own = self.latest_write(&key_path(namespace, key, Some(&self.local_id)));
        let value = own
            .and_then(SignedEntry::value)
            .ok_or(WriteError::NotFound)?;
        self.write_dated(now, namespace, key, value, Some(expiry), None)
    }

    /// Signs and inserts a tombstone for `key`.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::NotFound`] if the key has no value, and other variants as for
    /// [`write_dated`](Self::write_dated). Nothing is changed.
    pub(crate) fn delete(
        &mut self,
        now: UnixMillis,
        namespace: Namespace,
        key: &str,
    ) -> Result<SignedEntry, WriteError> {
        if namespace.kind() == MergeKind::Counter {
            return Err(WriteError::WrongMergeKind);
        }
        self.check_writable(now, namespace, key)?;
        let author = (namespace.kind() == MergeKind::PerAuthor).then_some(&self.local_id);
        if self.get(now, namespace, author, key).is_none() {
            return Err(WriteError::NotFound);
        }
        self.commit(
            now,
            &LocalWrite {
                namespace,
                key,
                value: None,
                expiry: None,
                since: None,
            },
        )
    }

    /// Checks a write of the application against the quota (E-4.1), makes it, and reports the
    /// change.
    pub(super) fn commit(
        &mut self,
        now: UnixMillis,
        write: &LocalWrite<'_>,
    ) -> Result<SignedEntry, WriteError> {
        if write.value.is_some() {
            let old = self.index.find(&self.own_tree_key(write));
            let old = old
                .filter(|old| self.index.is_visible(old))
                .map(QuotaUsage::of);
            let before = self.index.visible_usage(&self.local_id);
            let after = before + write.usage() - old.unwrap_or_default();
            // After the quota was lowered, a write that adds nothing still succeeds.
            let quota = self.policy.quota;
            if after.entries > quota.max_entries.max(before.entries) {
                return Err(WriteError::EntryQuotaExceeded(quota.max_entries));
            }
            if after.bytes > quota.max_bytes.max(before.bytes) {
                return Err(WriteError::ByteQuotaExceeded(quota.max_bytes));
            }
        }
        if !self.has_room_for(write) {
            return Err(WriteError::GarbageLimitExceeded);
        }
        let signed = self.sign_and_insert(now, write);
        self.report_changes(ChangeCause::LocalWrite);
        Ok(signed)
    }

    /// Returns `true` if `write` would evict none of this bot's entries (E-4.3).
    pub(super) fn has_room_for(&self, write: &LocalWrite<'_>) -> bool {
        let old = self
            .index
            .find(&self.own_tree_key(write))
            .map(QuotaUsage::of);
        let after =
            self.index.total_usage(&self.local_id) + write.usage() - old.unwrap_or_default();
        !after.exceeds(self.author_limit())
    }

    /// Signs an entry of this bot, inserts it and queues it for the neighbours, without checking
    /// the quota.
    pub(super) fn sign_and_insert(
        &mut self,
        now: UnixMillis,
        write: &LocalWrite<'_>,
    ) -> SignedEntry {
        let tree_key = self.own_tree_key(write);
        let old = self.signed_entry(&tree_key);
        if let Some(old) = old
            .as_ref()
            .filter(|old| is_future(now, old.version()) && old.namespace() != Namespace::GC)
        {
            self.defer_superseded(old);
        }
        self.supersede_deferred(&tree_key);
        let last = old.map_or(EntryVersion::default(), |old| old.version());
        let floor = self.index.marker(&self.local_id).unwrap_or_default().floor;
        let version = next_version(
            now,
            [
                self.newest[0],
                self.newest[1],
                self.last_issued,
                last,
                floor,
            ],
        );
        self.last_issued = version;
        let unsigned = UnsignedEntry {
            author: self.local_id,
            version,
            since: write.since.unwrap_or(version).min(version),
            expiry: write.expiry,
            namespace: write.namespace,
            key: write.key,
            value: write.value.as_ref(),
        };
        let signed = unsigned.sign(&self.community, &*self.signer);
        let _ = self.insert(&signed, self.tree_entry(&signed));
        self.outbox.push_back(StoreAction::Announce(signed.clone()));
        signed
    }

    /// Rewrites the current state of a key with a version greater than that of the future-dated
    /// entry `future`, so that this entry cannot win (E-7.2).
    ///
    /// `future` is an entry of this bot that it has overwritten locally, but that other bots are
    /// applying now that its timestamp is due.
    pub(super) fn supersede(&mut self, now: UnixMillis, future: &SignedEntry) {
        if !self.policy.members.contains(&self.local_id) {
            return;
        }
        self.newest[0] = self.newest[0].max(future.version());
        let current = self.signed_entry(&self.index.hasher.tree_key_of(future));
        // Without a current entry, write a tombstone or an empty shard with `since` 0. It hides
        // `future` but no other write.
        let write = current.as_ref().map_or_else(
            || LocalWrite {
                value: future
                    .counter_shard()
                    .map(|shard| CounterShard { total: 0, ..shard }.to_value()),
                expiry: None,
                since: Some(EntryVersion(0)),
                ..LocalWrite::renewal(future)
            },
            LocalWrite::renewal,
        );
        self.sign_and_insert(now, &write);
        self.report_changes(ChangeCause::Repair);
    }

    /// Rewrites this bot's future-dated entries with current versions, after the local clock has
    /// been set back (E-7.1).
    pub(super) fn repair_future_writes(&mut self, now: UnixMillis) {
        if !is_future(now, self.newest[0]) || self.is_clock_behind(now) {
            return;
        }
        let own = self
            .index
            .iter()
            .filter(|signed| signed.author() == self.local_id);
        let (future, current): (Vec<&SignedEntry>, Vec<&SignedEntry>) = own.partition(|signed| {
            is_future(now, signed.version())
                && !self.has_future_write(now, signed.namespace(), signed.key())
        });
        self.newest[0] = current
            .iter()
            .map(|signed| signed.version())
            .max()
            .unwrap_or_default();
        let mut future: Vec<SignedEntry> = future.into_iter().cloned().collect();
        // Remove the marker first, and keep each counter's base after the shards that it covers.
        future.sort_by_key(|signed| {
            let is_base = signed.counter_shard().is_some_and(|shard| shard.id == 0);
            (signed.namespace() != Namespace::GC, signed.since(), is_base)
        });
        for signed in future {
            if signed.namespace() == Namespace::GC {
                // No other bot has accepted a future marker (E-9.2), so it can simply be removed.
                self.remove(&self.marker_key(&self.local_id), Removal::Discarded);
            } else {
                self.sign_and_insert(now, &LocalWrite::renewal(&signed));
            }
        }
        self.report_changes(ChangeCause::Repair);
    }

    /// Returns `true` if most other authors have entries that appear future-dated, which indicates
    /// that the local clock is slow (E-7.4).
    fn is_clock_behind(&self, now: UnixMillis) -> bool {
        if !is_future(now, self.newest[1]) {
            return false;
        }
        let mut others = self.index.authors();
        others.retain(|author| *author != self.local_id);
        let ahead = others
            .iter()
            .filter(|author| is_future(now, self.index.newest_version(author)));
        2 * ahead.count() > others.len()
    }

    /// Remembers a future-dated entry of this bot before overwriting it. Peers will apply the old
    /// entry when it becomes due, so this bot must then write the key again.
    fn defer_superseded(&mut self, signed: &SignedEntry) {
        let deferred = DeferredEntry {
            signed: signed.clone(),
            is_superseded: true,
        };
        self.insert_deferred(deferred_id(signed, signed.hash(&self.community)), deferred);
    }

    /// Defers and persists an entry, and deletes any other that is evicted to make room.
    pub(super) fn insert_deferred(&mut self, id: DeferredId, deferred: DeferredEntry) {
        self.persist_deferred(&id, &deferred);
        if let Some(evicted) = self.deferred.insert(id, deferred) {
            self.unpersist_deferred(&evicted);
        }
    }

    pub(super) fn remove_deferred(&mut self, id: &DeferredId) -> Option<DeferredEntry> {
        let deferred = self.deferred.remove(id)?;
        self.unpersist_deferred(id);
        Some(deferred)
    }

    /// Marks this bot's deferred entries under `tree_key` as overwritten, so that they never take
    /// effect.
    fn supersede_deferred(&mut self, tree_key: &TreeKey) {
        let of_key = self.deferred.by_author_mut(&self.local_id);
        let of_key = of_key
            .filter(|(_, deferred)| self.index.hasher.tree_key_of(&deferred.signed) == *tree_key);
        let mut changed = Vec::new();
        for (id, deferred) in of_key.filter(|(_, deferred)| !deferred.is_superseded) {
            deferred.is_superseded = true;
            changed.push((*id, deferred.clone()));
        }
        for (id, deferred) in &changed {
            self.persist_deferred(id, deferred);
        }
    }

    /// Returns `true` if `signed` is an entry that this bot wrote while its clock was fast, and has
    /// overwritten since the clock was corrected.
    ///
    /// This is detected by finding a deferred entry for the same key that is marked as overwritten
    /// and has at least the same version.
    pub(super) fn is_superseded(&self, signed: &SignedEntry) -> bool {
        let tree_key = |signed| self.index.hasher.tree_key_of(signed);
        self.deferred.iter().any(|((_, version, _), deferred)| {
            deferred.is_superseded
                && *version >= signed.version()
                && tree_key(&deferred.signed) == tree_key(signed)
        })
    }

    /// Returns the tree key of the entry that `write` creates or replaces.
    fn own_tree_key(&self, write: &LocalWrite<'_>) -> TreeKey {
        let shard = match &write.value {
            Some(Value::Inline(bytes)) => CounterShard::decode_exact(bytes).ok(),
            _ => None,
        };
        let shard = shard.map_or(0, |shard| shard.id);
        self.index
            .hasher
            .shard_key(write.namespace, &self.local_id, write.key, shard)
    }

    /// Advances the store's clock to `now`, and runs the checks that all local writes share.
    pub(super) fn check_writable(
        &mut self,
        now: UnixMillis,
        namespace: Namespace,
        key: &str,
    ) -> Result<(), WriteError> {
        self.set_clock(now);
        if !is_valid_key(key) {
            return Err(WriteError::InvalidKey);
        }
        if !self.policy.members.contains(&self.local_id) {
            return Err(WriteError::NotAMember);
        }
        let floor = self.index.marker(&self.local_id).unwrap_or_default().floor;
        if is_future(now, floor) || self.has_future_write(now, namespace, key) {
            return Err(WriteError::ClockBehind);
        }
        Ok(())
    }

    /// Returns `true` if another author has a future-dated write to this last-writer-wins key,
    /// which would win against a local write made now.
    fn has_future_write(&self, now: UnixMillis, namespace: Namespace, key: &str) -> bool {
        let mut entries = self.index.under(&key_path(namespace, key, None));
        namespace.kind() == MergeKind::LastWriterWins
            && entries.any(|stored| {
                stored.signed.author() != self.local_id && is_future(now, stored.signed.since())
            })
    }
}

/// Checks the size of a value to be written: at most 1,024 bytes if it is embedded in its entry,
/// and 1,025 to 65,024 bytes if it is a separate blob.
fn check_value(value: &Value) -> Result<(), WriteError> {
    let is_valid = match value {
        Value::Inline(bytes) => bytes.len() <= MAX_INLINE_LEN,
        Value::Blob { length, .. } => {
            (MAX_INLINE_LEN + 1..=MAX_VALUE_LEN).contains(&(*length as usize))
        }
    };
    if is_valid {
        Ok(())
    } else {
        Err(WriteError::ValueTooLarge)
    }
}
