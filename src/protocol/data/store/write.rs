//! Local writes and deletions, and recovery from a clock that was ahead (E-7).

use alloc::vec::Vec;

use super::deferred::{DeferredEntry, DeferredId, deferred_id};
use super::gc::{MARKER_KEY, Marker};
use super::index::{QuotaUsage, key_path};
use super::{ChangeCause, EntryStore, Removal, StoreAction, WriteError};
use crate::identity::BotId;
use crate::protocol::data::clock::{is_adoptable, is_future, next_version};
use crate::protocol::data::entry::{
    CounterShard, MAX_INLINE_LEN, MAX_VALUE_LEN, SignedEntry, UnsignedEntry, Value, entry_size,
    is_valid_key,
};
use crate::protocol::data::tree::TreeEntry;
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

    /// Returns the write of this bot's GC marker.
    pub(super) fn marker(floor: EntryVersion) -> Self {
        Self {
            namespace: Namespace::GC,
            key: MARKER_KEY,
            value: Some(Marker { floor }.to_value()),
            expiry: None,
            since: None,
        }
    }

    pub(super) fn usage(&self) -> QuotaUsage {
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
    /// If `since` is given and the tree has no entry for the key, the value is dated back to it
    /// (E-8). It is never dated later than a new write.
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
        since: Option<EntryVersion>,
    ) -> Result<SignedEntry, WriteError> {
        if namespace.kind() == MergeKind::Counter {
            return Err(WriteError::WrongMergeKind);
        }
        self.check_writable(now, namespace, key)?;
        check_value(&value)?;
        if expiry.is_some_and(|expiry| expiry <= now) {
            return Err(WriteError::AlreadyExpired);
        }
        // A backdated write that replaced an entry would do so before any cutoff.
        let since = since.filter(|_| {
            let author = (namespace.kind() == MergeKind::PerAuthor).then_some(&self.local_id);
            self.latest_write(&key_path(namespace, key, author))
                .is_none()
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
        self.check_writable(now, namespace, key)?;
        let exists = if namespace.kind() == MergeKind::Counter {
            let mut shards = self.index.visible_under(&key_path(namespace, key, None));
            if shards.any(|shard| is_future(now, shard.since())) {
                return Err(WriteError::ClockBehind);
            }
            self.has_counter(namespace, key)
        } else {
            let author = (namespace.kind() == MergeKind::PerAuthor).then_some(&self.local_id);
            self.get(now, namespace, author, key).is_some()
        };
        if !exists {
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
        let quota = self.policy.quota;
        let before = self.counted_usage();
        let after = before + self.counted_usage_of(write) - self.usage_freed_by(write);
        // A bot that is over its quota can still make a write that adds nothing.
        if after.entries > quota.max_entries.max(before.entries) {
            return Err(WriteError::EntryQuotaExceeded(quota.max_entries));
        }
        if after.bytes > quota.max_bytes.max(before.bytes) {
            return Err(WriteError::ByteQuotaExceeded(quota.max_bytes));
        }
        if !self.make_room(now, write) {
            return Err(if is_future(now, self.newest[0]) {
                WriteError::ClockBehind
            } else if before.entries >= quota.max_entries {
                WriteError::EntryQuotaExceeded(quota.max_entries)
            } else {
                WriteError::ByteQuotaExceeded(quota.max_bytes)
            });
        }
        let signed = self.sign_and_insert(now, write);
        self.report_changes(ChangeCause::LocalWrite);
        Ok(signed)
    }

    /// Returns what the entry of `write` will count against the quota. A tombstone counts only if
    /// it hides a value, which the value that it replaces is not.
    fn counted_usage_of(&self, write: &LocalWrite<'_>) -> QuotaUsage {
        let has_other_value = || {
            let rivals = self
                .index
                .under(&key_path(write.namespace, write.key, None));
            rivals.map(|stored| &stored.signed).any(|rival| {
                rival.author() != self.local_id && !rival.is_deleted_at(self.index.clock())
            })
        };
        let counts = write.value.is_some()
            || match write.namespace.kind() {
                MergeKind::LastWriterWins => has_other_value(),
                MergeKind::PerAuthor => false,
                MergeKind::Counter => true,
            };
        if counts {
            write.usage()
        } else {
            QuotaUsage::default()
        }
    }

    /// Returns the usage of the entries that count against the quota until `write` is made.
    fn usage_freed_by(&self, write: &LocalWrite<'_>) -> QuotaUsage {
        let tree_key = self.own_tree_key(write);
        let note = self.notes.get(&tree_key);
        let replaced = self.index.find(&tree_key);
        let replaced = replaced.filter(|_| note.is_none_or(|note| note.spare_rank.is_none()));
        let freed = replaced.map(QuotaUsage::of).unwrap_or_default();
        if write.namespace.kind() != MergeKind::Counter || write.value.is_some() {
            return freed;
        }
        let path = key_path(write.namespace, write.key, Some(&self.local_id));
        let shards = self.index.visible_under(&path);
        shards.fold(freed, |sum, shard| sum + QuotaUsage::of(shard))
    }

    /// Returns the greatest `since` among the entries that `write` must win against.
    fn latest_rival(&self, now: UnixMillis, write: &LocalWrite<'_>) -> EntryVersion {
        let (namespace, key) = (write.namespace, write.key);
        let since = |rival: &SignedEntry| Some(rival.since()).filter(|at| !is_future(now, *at));
        let latest = match namespace.kind() {
            MergeKind::PerAuthor => None,
            MergeKind::LastWriterWins => {
                let rivals = self.index.under(&key_path(namespace, key, None));
                rivals.filter_map(|stored| since(&stored.signed)).max()
            }
            // A tombstone must hide all shards. A shard must escape the tombstones and its base.
            MergeKind::Counter => {
                let author = write.value.is_some().then_some(&self.local_id);
                let shards = self.index.visible_under(&key_path(namespace, key, author));
                let deleted_at = Some(self.index.counter_deleted_at(namespace, key));
                let deleted_at = deleted_at.filter(|at| !is_future(now, *at));
                shards.filter_map(since).max().max(deleted_at)
            }
        };
        latest.unwrap_or_default()
    }

    /// Signs an entry of this bot, inserts it and queues it for the neighbours, without checking
    /// the quota.
    pub(super) fn sign_and_insert(
        &mut self,
        now: UnixMillis,
        write: &LocalWrite<'_>,
    ) -> SignedEntry {
        self.sign_above(now, write, self.latest_rival(now, write))
    }

    /// Like [`sign_and_insert`](Self::sign_and_insert), but the entry's version exceeds `lower`
    /// instead of those of its rivals.
    pub(super) fn sign_above(
        &mut self,
        now: UnixMillis,
        write: &LocalWrite<'_>,
        lower: EntryVersion,
    ) -> SignedEntry {
        let tree_key = self.own_tree_key(write);
        let old = self.signed_entry(&tree_key);
        if let Some(old) = old.as_ref().filter(|old| is_future(now, old.version())) {
            self.defer_superseded(old);
        }
        self.supersede_deferred(&tree_key);
        let last = old.map_or(EntryVersion::default(), |old| old.version());
        let version = next_version(
            now,
            [self.newest[0], self.newest[1], self.last_issued],
            [lower, last, self.index.floor(&self.local_id)],
        );
        if is_adoptable(now, version) {
            self.last_issued = version;
        }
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
        if !self.policy.may_write(&self.local_id) {
            return;
        }
        if future.namespace() == Namespace::GC {
            return self.supersede_marker(now, future);
        }
        let current = self.signed_entry(&self.index.hasher.tree_key_of(future));
        // Without a current entry, write a tombstone or an empty shard with `since` 0. It hides
        // `future` but no other write.
        let write = current.as_ref().map_or_else(
            || LocalWrite {
                value: future
                    .counter_shard()
                    .filter(|_| !future.is_tombstone())
                    .map(|shard| CounterShard { total: 0, ..shard }.to_value()),
                expiry: None,
                since: Some(EntryVersion(0)),
                ..LocalWrite::renewal(future)
            },
            LocalWrite::renewal,
        );
        if self.make_room(now, &write) {
            self.sign_above(now, &write, future.version());
            self.report_changes(ChangeCause::Repair);
        }
    }

    /// Returns `true` if this bot may have entries for [`redate`](Self::redate). Unlike
    /// [`future_writes`](Self::future_writes), this takes constant time.
    pub(crate) fn may_have_future_writes(&self, now: UnixMillis) -> bool {
        is_future(now, self.newest[0]) && self.policy.may_write(&self.local_id)
    }

    /// Iterates over this bot's entries, including its marker.
    fn own_entries(&self) -> impl Iterator<Item = &SignedEntry> {
        let marker = self.index.find(&self.marker_key(&self.local_id));
        self.index.by_author(&self.local_id).chain(marker)
    }

    /// Returns `true` if E-7.1 applies to the own entry `signed`, and E-7.3 does not spare it.
    fn needs_redating(&self, now: UnixMillis, signed: &SignedEntry) -> bool {
        is_future(now, signed.version())
            && !self.has_future_write(now, signed.namespace(), signed.key())
    }

    /// Iterates over the entries that [`redate`](Self::redate) would rewrite.
    pub(crate) fn future_writes(&self, now: UnixMillis) -> impl Iterator<Item = &SignedEntry> {
        let own = self.may_have_future_writes(now).then(|| self.own_entries());
        (own.into_iter().flatten()).filter(move |signed| self.needs_redating(now, signed))
    }

    /// Rewrites this bot's future entries with current versions, and returns their number (E-7.1).
    ///
    /// That cannot be undone, so the caller must know that the clock is right.
    pub(crate) fn redate(&mut self, now: UnixMillis) -> usize {
        self.set_clock(now);
        if !self.may_have_future_writes(now) {
            return 0;
        }
        let mut future: Vec<SignedEntry> = self.future_writes(now).cloned().collect();
        let count = future.len();
        let kept = self
            .own_entries()
            .filter(|signed| !self.needs_redating(now, signed));
        self.newest[0] = kept.map(SignedEntry::version).max().unwrap_or_default();
        // Rewrite the marker first, and keep each counter's base after the shards that it covers.
        future.sort_by_key(|signed| {
            let is_base = signed.counter_shard().is_some_and(CounterShard::is_base);
            (signed.namespace() != Namespace::GC, signed.since(), is_base)
        });
        for signed in future {
            if signed.namespace() == Namespace::GC && self.is_restored {
                // Any new floor could void the entries that this bot wrote after the backup.
                self.remove(&self.marker_key(&self.local_id), Removal::Discarded);
            } else if signed.namespace() == Namespace::GC {
                // A future floor would void the rewritten entries.
                let floor = Some(self.index.floor(&self.local_id));
                let floor = floor.filter(|floor| !is_future(now, *floor));
                self.write_marker(now, floor.unwrap_or(EntryVersion::at(now)));
            } else {
                self.sign_and_insert(now, &LocalWrite::renewal(&signed));
            }
        }
        self.unlog_retracted_changes(now);
        self.report_changes(ChangeCause::Repair);
        count
    }

    /// Returns `true` if the store has future entries of another author, and `signed` shows that
    /// the author's clock has been corrected since (E-7.5). Does not verify the signature.
    pub(super) fn shows_corrected_clock(
        &self,
        now: UnixMillis,
        signed: &SignedEntry,
        entry: &TreeEntry,
    ) -> bool {
        let author = signed.author();
        let is_ahead = |version| is_future(now, version);
        let has_future_entries = self.deferred.releasable(&author).next().is_some()
            || is_ahead(self.newest[1]) && is_ahead(self.newest_of(&author));
        // Only a future entry or a future floor may rule out `signed`.
        let is_news = || {
            let old = self.tree.get(&entry.key);
            old.is_none_or(|old| old.version < entry.version || is_ahead(old.version))
                && (!self.is_below_floor(signed) || is_ahead(self.index.floor(&author)))
                && !self.deferred.contains(&deferred_id(signed, entry.hash))
        };
        has_future_entries
            && author != self.local_id
            && !is_ahead(entry.version)
            && self.policy.authorise(signed).is_ok()
            && is_news()
            && !self.is_clock_behind(now)
    }

    /// Drops the future entries of another author (E-7.5). A sync session delivers those again that
    /// the author has not rewritten.
    pub(super) fn drop_future_entries(&mut self, now: UnixMillis, author: &BotId) {
        for id in Vec::from_iter(self.deferred.releasable(author).map(|(id, _)| *id)) {
            self.remove_deferred(&id);
        }
        if !is_future(now, self.newest_of(author)) {
            return;
        }
        let marker = self.index.find(&self.marker_key(author));
        let future: Vec<TreeKey> = (self.index.by_author(author).chain(marker))
            .filter(|signed| is_future(now, signed.version()))
            .map(|signed| self.index.hasher.tree_key_of(signed))
            .collect();
        for tree_key in &future {
            self.remove(tree_key, Removal::Future);
        }
        self.recompute_newest();
        self.review_all();
        self.unlog_retracted_changes(now);
        self.report_changes(ChangeCause::Repair);
    }

    /// Forgets the changes of the future entries that have left the tree. Every past root would
    /// otherwise revert their keys.
    fn unlog_retracted_changes(&mut self, now: UnixMillis) {
        self.log.retain(|version, key| {
            let current = self.tree.get(key);
            !is_future(now, version) || current.is_some_and(|entry| is_future(now, entry.version))
        });
    }

    /// Returns `true` if most other authors have entries that appear future-dated, which indicates
    /// that the local clock is slow (E-7.4).
    pub(crate) fn is_clock_behind(&self, now: UnixMillis) -> bool {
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
        let own = self.deferred.releasable(&self.local_id);
        let of_key = own
            .map(|(_, deferred)| deferred.signed.clone())
            .filter(|signed| self.index.hasher.tree_key_of(signed) == *tree_key);
        for signed in of_key.collect::<Vec<_>>() {
            self.defer_superseded(&signed);
        }
    }

    /// Returns `true` if `signed` is an entry that this bot wrote while its clock was fast, and has
    /// overwritten since the clock was corrected.
    ///
    /// This is detected by finding a deferred entry for the same key that is marked as overwritten
    /// and has at least the same version.
    pub(super) fn is_superseded(&self, signed: &SignedEntry) -> bool {
        let tree_key = |signed| self.index.hasher.tree_key_of(signed);
        let newest_first = self.deferred.superseded().rev();
        let mut later =
            newest_first.take_while(|((_, version, _), _)| *version >= signed.version());
        later.any(|(_, DeferredEntry { signed: other, .. })| {
            other.key() == signed.key() && tree_key(other) == tree_key(signed)
        })
    }

    /// Returns the tree key of the entry that `write` creates or replaces.
    pub(super) fn own_tree_key(&self, write: &LocalWrite<'_>) -> TreeKey {
        let shard = match &write.value {
            Some(Value::Inline(bytes)) => CounterShard::decode_exact(bytes).ok(),
            _ => None,
        };
        let shard = shard.map_or(CounterShard::TOMBSTONE, |shard| shard.id);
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
        if !self.policy.may_write(&self.local_id) {
            return Err(WriteError::NotAMember);
        }
        let would_lose = if namespace.kind() == MergeKind::Counter {
            is_future(now, self.index.counter_deleted_at(namespace, key))
        } else {
            self.has_future_write(now, namespace, key)
        };
        if would_lose || is_future(now, self.index.floor(&self.local_id)) {
            return Err(WriteError::ClockBehind);
        }
        Ok(())
    }

    /// Returns `true` if another author has a future-dated write to this last-writer-wins key or
    /// counter, which a local write made now would be ordered before.
    fn has_future_write(&self, now: UnixMillis, namespace: Namespace, key: &str) -> bool {
        let mut entries = self.index.under(&key_path(namespace, key, None));
        namespace.kind() != MergeKind::PerAuthor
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
