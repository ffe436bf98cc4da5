//! Garbage collection of tombstones and other obsolete entries (E-8 to E-10).
//!
//! Each author publishes a *GC floor* for each namespace: a signed version up to which all its
//! entries are void. Replicas remove those entries and never accept them again, so one floor
//! replaces any number of tombstones without risking resurrection. Before it raises the floor, the
//! author renews the entries that it still needs.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::EntryStore;
use crate::identity::BotId;
use crate::protocol::data::entry::{SignedEntry, Value};
use crate::protocol::data::ids::{EntryVersion, TreeKey};
use crate::protocol::data::namespace::{AuthorStatus, FLOOR_NAMESPACE, MergePolicy, NamespaceId};
use crate::time::UnixMillis;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// Minimum age in milliseconds of the entries that a garbage collection marker may void, measured
/// from the marker's own timestamp (E-9.2).
///
/// With this margin, a marker does not void later writes even if the clock is one day fast when the
/// marker is written and one day slow afterwards.
const MIN_FLOOR_AGE_MS: u64 = 2 * DAY_MS;
/// Number of obsolete entries that garbage collection tolerates before it re-signs older live
/// entries, which it must do to drop everything up to a given timestamp.
const RENEWAL_THRESHOLD: usize = 32;

/// Returns the version up to which a garbage collection marker voids its author's entries, or
/// `None` if `signed` is not a valid marker.
pub(super) fn validate_floor(signed: &SignedEntry) -> Option<EntryVersion> {
    let floor = decode_floor(signed.value())?;
    let is_old_enough = floor.time().0 + MIN_FLOOR_AGE_MS <= signed.version().time().0;
    (is_old_enough && signed.expiry().is_none()).then_some(floor)
}

fn decode_floor(value: Option<Value>) -> Option<EntryVersion> {
    let Some(Value::Inline(bytes)) = value else {
        return None;
    };
    Some(EntryVersion(u64::from_be_bytes(bytes[..].try_into().ok()?)))
}

impl EntryStore {
    /// Returns the version up to which `author` has declared its entries in a namespace void (its
    /// GC floor), if any.
    fn floor_of(&self, ns: NamespaceId, author: &BotId) -> Option<EntryVersion> {
        let tree_key =
            self.index
                .hasher
                .tree_key(FLOOR_NAMESPACE, author, self.index.namespaces.name(ns));
        decode_floor(self.index.find(&tree_key)?.value())
    }

    pub(super) fn is_below_floor(
        &self,
        ns: NamespaceId,
        author: &BotId,
        version: EntryVersion,
    ) -> bool {
        self.floor_of(ns, author)
            .is_some_and(|floor| version <= floor)
    }

    /// Removes the entries that `author` has declared void with a garbage collection marker, which
    /// are all those up to a given version (E-9.1).
    pub(super) fn remove_below_floor(
        &mut self,
        ns: NamespaceId,
        author: &BotId,
        cause: Option<EntryVersion>,
    ) {
        let Some(floor) = self.floor_of(ns, author) else {
            return;
        };
        let below = self
            .index
            .by_author(ns, author)
            .take_while(|stored| stored.version() <= floor);
        let below: Vec<TreeKey> = below
            .map(|signed| self.index.hasher.tree_key_of(signed))
            .collect();
        for tree_key in &below {
            self.remove(tree_key, cause);
        }
    }

    /// Garbage-collects this bot's obsolete entries, such as old tombstones. Does nothing if the
    /// last collection was less than a day ago.
    ///
    /// Call this only while more than half of the members have the same Merkle root as this bot
    /// (E-10). Otherwise the collection could void entries that this bot wrote but has lost
    /// locally.
    pub(crate) fn collect_garbage(&mut self, now: UnixMillis) {
        if self.last_gc.0.abs_diff(now.0) < DAY_MS
            || self.members.status(&self.local_id) != AuthorStatus::Member
        {
            return;
        }
        self.last_gc = now;
        let namespace_ids: Vec<NamespaceId> = self.index.namespaces.ids().collect();
        for ns in namespace_ids {
            self.collect_namespace(now, ns);
        }
    }

    /// Garbage-collects this bot's entries in one namespace by declaring all up to some version
    /// void. If old live entries prevent that and much garbage has accumulated, re-signs some of
    /// them with a newer version instead, so that a later call can proceed.
    fn collect_namespace(&mut self, now: UnixMillis, ns: NamespaceId) {
        let own = self.index.by_author(ns, &self.local_id);
        let (needed, garbage): (Vec<&SignedEntry>, Vec<&SignedEntry>) =
            own.partition(|stored| self.is_needed(now, ns, stored));
        let until = EntryVersion::at(UnixMillis(now.0.saturating_sub(MIN_FLOOR_AGE_MS)));
        let until = needed
            .first()
            .map_or(until, |first| first.version().min(until));
        if let Some(floor) = garbage
            .iter()
            .map(|stored| stored.version())
            .take_while(|version| *version < until)
            .last()
        {
            let key = String::from(self.index.namespaces.name(ns));
            let value = Value::Inline(Bytes::copy_from_slice(&floor.0.to_be_bytes()));
            if let Some(floors) = self.index.namespaces.find(FLOOR_NAMESPACE) {
                self.sign_and_insert(now, floors, &key, Some(&value), None, None);
            }
        } else if garbage.len() > RENEWAL_THRESHOLD.max(needed.len() / 2) {
            // E-8: old entries that are still needed block the floor, so renew the oldest quarter.
            let max_writes = self.index.namespaces.config(ns).quota.writes_per_hour as usize;
            let oldest = needed.iter().take((needed.len() / 4 + 1).min(max_writes));
            for old in oldest.map(|stored| stored.deep_clone()).collect::<Vec<_>>() {
                self.sign_and_insert(
                    now,
                    ns,
                    old.key(),
                    old.value().as_ref(),
                    old.expiry(),
                    Some(old.since()),
                );
            }
        }
    }

    /// Returns `true` if removing the entry would change the result of a read.
    fn is_needed(&self, now: UnixMillis, ns: NamespaceId, stored: &SignedEntry) -> bool {
        if self.index.namespaces.config(ns).merge_policy != MergePolicy::LastWriterWins {
            return !stored.is_deleted_at(now);
        }
        let writes = || self.index.by_key(ns, stored.key());
        writes().all(|other| other.lww_order() <= stored.lww_order())
            && writes().any(|other| !other.is_deleted_at(now))
    }
}
