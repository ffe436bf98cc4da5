//! Local writes and deletions, and recovery from a clock that was ahead (E-7).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::deferred::{DeferredEntry, DeferredId, deferred_id};
use super::{EntryStore, StoreAction, WriteError};
use crate::identity::BotId;
use crate::protocol::data::clock::{is_future, next_version};
use crate::protocol::data::entry::{
    MAX_INLINE_LEN, MAX_VALUE_LEN, SignedEntry, UnsignedEntry, Value, is_valid_key,
};
use crate::protocol::data::ids::EntryVersion;
use crate::protocol::data::namespace::{AuthorStatus, FLOOR_NAMESPACE, MergePolicy, NamespaceId};
use crate::time::UnixMillis;

const HOUR_MS: u64 = 60 * 60 * 1000;

impl EntryStore {
    /// Writes a value under `key` as a new signed entry. Queues the action that persists the entry,
    /// and then the one that pushes it to the neighbours ([`StoreAction::Announce`]).
    ///
    /// # Errors
    ///
    /// Returns [`WriteError`], and changes nothing, if an argument is invalid, the quota is
    /// exhausted, or this bot cannot write at present.
    pub(crate) fn write(
        &mut self,
        now: UnixMillis,
        namespace: &str,
        key: &str,
        value: Value,
        expiry: Option<UnixMillis>,
    ) -> Result<SignedEntry, WriteError> {
        let ns = self.check_writable(now, namespace, key)?;
        check_value(&value)?;
        if expiry.is_some_and(|expiry| expiry <= now) {
            return Err(WriteError::AlreadyExpired);
        }
        let quota = self.index.namespaces.config(ns).quota;
        let usage = self.index.usage(ns, &self.local_id);
        let old = self.own_entry(ns, key);
        let exists = old.as_ref().is_some_and(|old| old.value().is_some());
        let live = usage.entries - usage.tombstones + u32::from(!exists);
        let bytes =
            usage.bytes - old.as_ref().map_or(0, SignedEntry::value_length) + value.length() as u64;
        let total = usage.entries + u32::from(old.is_none());
        let max = self.index.namespaces.max_entries(ns);
        if live > quota.entries {
            return Err(WriteError::EntryQuotaExceeded(quota.entries));
        }
        if bytes > quota.bytes {
            return Err(WriteError::ByteQuotaExceeded(quota.bytes));
        }
        if total > max {
            return Err(WriteError::TombstoneQuotaExceeded(max));
        }
        self.count_write(now, ns, quota.writes_per_hour)?;
        Ok(self.sign_and_insert(now, ns, key, Some(&value), expiry, None))
    }

    /// Signs and inserts a tombstone for `key`.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::NotFound`] if the key has no value, and other variants as for
    /// [`write`](Self::write). Nothing is changed.
    pub(crate) fn delete(
        &mut self,
        now: UnixMillis,
        namespace: &str,
        key: &str,
    ) -> Result<SignedEntry, WriteError> {
        let ns = self.check_writable(now, namespace, key)?;
        let old = self.own_entry(ns, key);
        let exists = match &old {
            Some(old) if old.value().is_some() => true,
            _ => self.resolve(now, ns, None, key).is_some(),
        };
        if !exists {
            return Err(WriteError::NotFound);
        }
        let max = self.index.namespaces.max_entries(ns);
        if old.is_none() && self.index.usage(ns, &self.local_id).entries >= max {
            return Err(WriteError::TombstoneQuotaExceeded(max));
        }
        // E-4.1: peers accept twice the quota, so a bot that has used up its writes can still
        // delete.
        let max = self.index.namespaces.config(ns).quota.writes_per_hour;
        self.count_write(now, ns, max.saturating_mul(2))?;
        Ok(self.sign_and_insert(now, ns, key, None, None, None))
    }

    /// Signs an entry of this bot, inserts it and queues it for the neighbours, without checking
    /// the quota.
    ///
    /// If an existing value is being re-signed, `since` is the version of the original write (E-8).
    pub(super) fn sign_and_insert(
        &mut self,
        now: UnixMillis,
        ns: NamespaceId,
        key: &str,
        value: Option<&Value>,
        expiry: Option<UnixMillis>,
        since: Option<EntryVersion>,
    ) -> SignedEntry {
        let old = self.own_entry(ns, key);
        if let Some(old) = old.as_ref().filter(|old| is_future(now, old.version())) {
            self.defer_superseded(old);
        }
        self.supersede_deferred(ns, key);
        let last = old.map_or(EntryVersion::default(), |old| old.version());
        let version = next_version(
            now,
            [self.newest[0], self.newest[1], self.last_issued, last],
        );
        self.last_issued = version;
        let namespace = self.index.namespaces.name(ns);
        let since = since.unwrap_or(version).min(version);
        let unsigned = UnsignedEntry {
            author: self.local_id,
            version,
            since,
            expiry,
            namespace,
            key,
            value,
        };
        let signed = unsigned.sign(&self.community, &*self.signer);
        let entry = self.tree_entry(&signed);
        self.insert(ns, &signed, entry);
        self.outbox.push_back(StoreAction::Announce(signed.clone()));
        signed
    }

    /// Rewrites the current state of a key with a version greater than that of the future-dated
    /// entry `future`, so that this entry cannot win (E-7.2).
    ///
    /// `future` is an entry of this bot that it has overwritten locally, but that other bots are
    /// applying now that its timestamp is due.
    pub(super) fn supersede(&mut self, now: UnixMillis, future: &SignedEntry) {
        let Some(ns) = self.index.namespaces.find(future.namespace()) else {
            return;
        };
        if self.members.status(&self.local_id) != AuthorStatus::Member {
            return;
        }
        self.newest[0] = self.newest[0].max(future.version());
        let current = self.own_entry(ns, future.key());
        // Without a current entry, write a tombstone with `since` 0. It hides `future` but no other
        // author's write.
        let (value, expiry, since) = current.map_or((None, None, EntryVersion(0)), |signed| {
            (signed.value(), signed.expiry(), signed.since())
        });
        self.sign_and_insert(now, ns, future.key(), value.as_ref(), expiry, Some(since));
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
            .filter(|stored| stored.author() == self.local_id);
        let (future, current): (Vec<&SignedEntry>, Vec<&SignedEntry>) = own.partition(|signed| {
            let ns = self.index.namespaces.find(signed.namespace());
            is_future(now, signed.version())
                && ns.is_none_or(|ns| !self.has_future_write(now, ns, signed.key()))
        });
        self.newest[0] = current
            .iter()
            .map(|stored| stored.version())
            .max()
            .unwrap_or_default();
        let future: Vec<SignedEntry> = future.into_iter().map(SignedEntry::deep_clone).collect();
        for signed in future {
            match self.index.namespaces.find(signed.namespace()) {
                Some(ns) if signed.namespace() != FLOOR_NAMESPACE => {
                    self.sign_and_insert(
                        now,
                        ns,
                        signed.key(),
                        signed.value().as_ref(),
                        signed.expiry(),
                        Some(signed.since()),
                    );
                }
                // No other bot has accepted a future floor (E-9.2), so it can simply be removed.
                _ => self.remove(&self.index.hasher.tree_key_of(&signed), None),
            }
        }
    }

    /// Returns `true` if most other authors have entries that appear future-dated, which indicates
    /// that the local clock is slow (E-7.4).
    fn is_clock_behind(&self, now: UnixMillis) -> bool {
        if !is_future(now, self.newest[1]) {
            return false;
        }
        let mut others: BTreeMap<BotId, bool> = BTreeMap::new();
        for (ns, author) in self.index.authors() {
            if author == self.local_id {
                continue;
            }
            *others.entry(author).or_default() |=
                is_future(now, self.index.newest_version(ns, &author));
        }
        2 * others.values().filter(|is_ahead| **is_ahead).count() > others.len()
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

    /// Holds back a future-dated entry until it is due, and persists it. If another held-back entry
    /// is evicted to make room, deletes that one from storage.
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

    /// Marks this bot's held-back, future-dated entries for `key` as overwritten, so that they
    /// never take effect.
    fn supersede_deferred(&mut self, ns: NamespaceId, key: &str) {
        let namespace = self.index.namespaces.name(ns);
        let of_key = self.deferred.by_author_mut(&self.local_id);
        let of_key = of_key.filter(|(_, deferred)| {
            deferred.signed.key() == key && deferred.signed.namespace() == namespace
        });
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
    /// This is detected by finding a held-back entry for the same key that is marked as overwritten
    /// and has at least the same version.
    pub(super) fn is_superseded(&self, signed: &SignedEntry) -> bool {
        self.deferred
            .iter()
            .any(|((author, version, _), deferred)| {
                let is_same = deferred.signed.key() == signed.key()
                    && deferred.signed.namespace() == signed.namespace();
                deferred.is_superseded
                    && *author == signed.author()
                    && *version >= signed.version()
                    && is_same
            })
    }

    fn own_entry(&self, ns: NamespaceId, key: &str) -> Option<SignedEntry> {
        self.signed_entry(&self.index.hasher.tree_key(
            self.index.namespaces.name(ns),
            &self.local_id,
            key,
        ))
    }

    /// Runs the checks that writes and deletions share, and returns the id of the namespace.
    fn check_writable(
        &self,
        now: UnixMillis,
        namespace: &str,
        key: &str,
    ) -> Result<NamespaceId, WriteError> {
        let ns = self
            .index
            .namespaces
            .find(namespace)
            .filter(|_| namespace != FLOOR_NAMESPACE)
            .ok_or(WriteError::UnknownNamespace)?;
        if !is_valid_key(key) {
            return Err(WriteError::InvalidKey);
        }
        if self.members.status(&self.local_id) != AuthorStatus::Member {
            return Err(WriteError::NotAMember);
        }
        if self.is_below_floor(ns, &self.local_id, EntryVersion::at(now))
            || self.has_future_write(now, ns, key)
        {
            return Err(WriteError::ClockBehind);
        }
        Ok(ns)
    }

    /// Returns `true` if another author has a future-dated write to this last-writer-wins key,
    /// which would win against a local write made now.
    fn has_future_write(&self, now: UnixMillis, ns: NamespaceId, key: &str) -> bool {
        let is_future_write = |stored: &SignedEntry| {
            stored.author() != self.local_id && is_future(now, stored.since())
        };
        self.index.namespaces.config(ns).merge_policy == MergePolicy::LastWriterWins
            && self.index.by_key(ns, key).any(is_future_write)
    }

    /// Counts a local write against the namespace's hourly rate limit. Fails if `max` writes were
    /// already made in the current one-hour window.
    fn count_write(
        &mut self,
        now: UnixMillis,
        ns: NamespaceId,
        max: u32,
    ) -> Result<(), WriteError> {
        let (since, count) = self.write_windows.entry(ns).or_insert((now, 0));
        if !(since.0..since.0.saturating_add(HOUR_MS)).contains(&now.0) {
            *since = now;
            *count = 0;
        }
        if *count >= max {
            return Err(WriteError::WriteRateExceeded(max));
        }
        *count += 1;
        Ok(())
    }
}

/// Checks the size of a value to be written: at most 1,024 bytes if it is embedded in its entry,
/// and 1,025 to 65,024 bytes if it is a separate blob.
pub(super) fn check_value(value: &Value) -> Result<(), WriteError> {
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
