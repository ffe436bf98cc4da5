//! Garbage collection of tombstones and other obsolete entries (E-8 to E-10, E-12).
//!
//! Each author publishes a signed *marker* with two versions:
//!
//! - Its *floor*. All its entries up to the floor are void. Replicas remove them and never accept
//!   them again, so one floor replaces any number of entries. Before it raises the floor, the
//!   author renews the entries that it still needs.
//! - Its *acknowledgement*. A majority holds everything that the author wrote up to this version. A
//!   tombstone that all members have acknowledged is causally stable (Baquero et al., "Making
//!   Operation-based CRDTs Operation-based", 2014): no older write can still arrive.
//!
//! An author keeps obsolete entries for the retention period, and the tombstones of
//! last-writer-wins keys indefinitely, unless it is *under pressure*: its entries exceed one and a
//! half times the quota. Acknowledgements are published only while some member is under pressure,
//! so an idle community writes nothing.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::index::{QuotaUsage, key_path};
use super::write::LocalWrite;
use super::{ChangeCause, EntryStore, Removal};
use crate::identity::BotId;
use crate::protocol::data::clock::is_future;
use crate::protocol::data::{EntryVersion, MergeKind, Namespace, SignedEntry, TreeKey, Value};
use crate::time::UnixMillis;

/// The key of each author's marker in the namespace [`Namespace::GC`].
pub(super) const MARKER_KEY: &str = "marker";

/// Interval between routine garbage collections, in milliseconds.
const GC_INTERVAL_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of entries that one garbage collection signs in each of its steps. It bounds the
/// time for which the collection blocks the node.
const MAX_WRITES_PER_STEP: usize = 1_024;
/// Minimum size in bytes of the garbage for which a routine collection renews entries.
const MIN_GARBAGE_BYTES: u64 = 4_096;

/// The contents of an author's garbage collection marker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Marker {
    /// The version up to which the author's entries are void (E-9), or 0 if none are.
    pub(super) floor: EntryVersion,
    /// The version up to which a majority holds all entries that the author holds (E-12).
    pub(super) acknowledged: EntryVersion,
    /// The version of the marker entry itself.
    pub(super) version: EntryVersion,
}

impl Marker {
    /// Returns the contents of an entry in [`Namespace::GC`], or `None` if it is not a valid
    /// marker.
    pub(super) fn decode(signed: &SignedEntry) -> Option<Self> {
        let (floor, acknowledged) = signed.inline_value()?.split_first_chunk()?;
        let marker = Self {
            floor: EntryVersion(u64::from_be_bytes(*floor)),
            acknowledged: EntryVersion(u64::from_be_bytes(acknowledged.try_into().ok()?)),
            version: signed.version(),
        };
        let is_valid = signed.key() == MARKER_KEY
            && signed.expiry().is_none()
            && signed.since() == marker.version
            && marker.floor.max(marker.acknowledged) < marker.version;
        is_valid.then_some(marker)
    }

    pub(super) fn to_value(self) -> Value {
        Value::Inline(
            [self.floor.0, self.acknowledged.0]
                .map(u64::to_be_bytes)
                .concat()
                .into(),
        )
    }
}

/// Decides when the store collects garbage.
#[derive(Debug, Default)]
pub(super) struct GcSchedule {
    last_run: UnixMillis,
    /// `true` if a collection is due before the routine interval has passed.
    is_requested: bool,
    /// `true` if the replica has yet to be told that a collection is waiting for the members to
    /// confirm the root.
    wants_confirmation: bool,
    /// For each author under pressure, the entries that it has added since it last caused a
    /// request.
    added: BTreeMap<BotId, QuotaUsage>,
}

impl EntryStore {
    pub(super) fn marker_key(&self, author: &BotId) -> TreeKey {
        self.index
            .hasher
            .tree_key(Namespace::GC, author, MARKER_KEY)
    }

    /// Returns `true` if the floor of the entry's author voids the entry (E-9.1).
    pub(super) fn is_below_floor(&self, signed: &SignedEntry) -> bool {
        let floor = self
            .index
            .marker(&signed.author())
            .unwrap_or_default()
            .floor;
        floor.0 > 0 && signed.version() <= floor && signed.namespace() != Namespace::GC
    }

    /// Removes the entries that `author`'s floor voids (E-9.1).
    pub(super) fn remove_below_floor(&mut self, author: &BotId, removal: Removal) {
        let below = self
            .index
            .by_author(author)
            .take_while(|signed| self.is_below_floor(signed));
        let below: Vec<TreeKey> = below
            .map(|signed| self.index.hasher.tree_key_of(signed))
            .collect();
        for tree_key in &below {
            self.remove(tree_key, removal);
        }
    }

    // ---- Scheduling ----

    /// Returns `true`, once, if the store wants to collect garbage soon. The caller should then
    /// have its root confirmed, and call [`collect_garbage`](Self::collect_garbage).
    pub(crate) fn take_confirmation_request(&mut self) -> bool {
        core::mem::take(&mut self.gc.wants_confirmation)
    }

    pub(super) fn request_collection(&mut self) {
        self.gc.wants_confirmation = true;
        self.gc.is_requested = true;
    }

    /// Requests a garbage collection if any member is under pressure.
    pub(super) fn request_collection_if_needed(&mut self) {
        if self
            .policy
            .members
            .iter()
            .any(|member| self.is_under_pressure(member))
        {
            self.request_collection();
        }
    }

    /// Requests a garbage collection if the new entry `signed` may allow one to make progress.
    pub(super) fn schedule_collection(&mut self, signed: &SignedEntry) {
        let author = signed.author();
        if signed.namespace() == Namespace::GC {
            if author != self.local_id && self.is_under_pressure(&self.local_id) {
                self.request_collection();
            }
            if !self.is_under_pressure(&author) {
                self.gc.added.remove(&author);
            }
        } else if self.is_under_pressure(&author) {
            let added = self
                .gc
                .added
                .get(&author)
                .map(|added| *added + QuotaUsage::of(signed));
            // Request a collection when the pressure begins, and then at regular steps.
            let added = added.filter(|added| !added.exceeds(self.policy.quota.scaled(1, 16)));
            self.gc.added.insert(author, added.unwrap_or_default());
            if added.is_none() {
                self.request_collection();
            }
        }
    }

    fn is_under_pressure(&self, author: &BotId) -> bool {
        self.index
            .total_usage(author)
            .exceeds(self.policy.quota.scaled(3, 2))
    }

    pub(super) fn is_past_retention(&self, now: UnixMillis, since: UnixMillis) -> bool {
        now.0.saturating_sub(since.0) >= self.policy.retention_ms()
    }

    // ---- Collection ----

    /// Collects this bot's obsolete entries, and acknowledges those of the other members. Does
    /// nothing unless a day has passed or the store has requested a collection.
    ///
    /// More than half of the members must have the same Merkle root as this bot at the cutoff
    /// `confirmed` (E-10). Otherwise the collection could void entries that this bot wrote but has
    /// lost locally.
    pub(crate) fn collect_garbage(&mut self, now: UnixMillis, confirmed: EntryVersion) {
        let is_due = self.gc.is_requested || self.gc.last_run.0.abs_diff(now.0) >= GC_INTERVAL_MS;
        // With a clock that is behind, new entries would not supersede the ones that they renew.
        if !is_due || !self.policy.members.contains(&self.local_id) || is_future(now, self.newest())
        {
            return;
        }
        self.set_clock(now);
        self.gc.last_run = now;
        self.gc.is_requested = false;
        self.gc.wants_confirmation = false;
        let confirmed = confirmed.min(self.newest());
        let old = self.index.marker(&self.local_id).unwrap_or_default();
        let mut marker = old;
        if self.others().any(|other| {
            self.is_under_pressure(other) && self.index.newest_version(other) > old.acknowledged
        }) {
            marker.acknowledged = confirmed.max(old.acknowledged);
        }
        // E-10.2: a floor must not overtake the entries that replace what it voids.
        let is_unconfirmed = |signed: &SignedEntry| {
            signed.since() < signed.version() && signed.version() > confirmed
        };
        let must_wait = self.index.by_author(&self.local_id).any(is_unconfirmed);
        let (floor, renewals) = if must_wait {
            (None, Vec::new())
        } else {
            self.plan(now, confirmed)
        };
        marker.floor = floor.unwrap_or(old.floor);
        if marker != old {
            let value = Some(marker.to_value());
            let write = LocalWrite {
                namespace: Namespace::GC,
                key: MARKER_KEY,
                value,
                expiry: None,
                since: None,
            };
            self.sign_and_insert(now, &write);
        }
        let last_issued = self.last_issued;
        for signed in renewals {
            self.sign_and_insert(now, &LocalWrite::renewal(&signed));
        }
        if !must_wait {
            self.shrink_entries(now, confirmed);
        }
        self.report_changes(ChangeCause::Repair);

        let has_new_marker = |other: &BotId| {
            self.index
                .marker(other)
                .is_some_and(|marker| marker.version > confirmed)
        };
        let may_progress = floor.is_some() || self.others().any(has_new_marker);
        if must_wait
            || self.last_issued != last_issued
            || (may_progress && self.is_under_pressure(&self.local_id))
        {
            self.request_collection();
        }
    }

    fn others(&self) -> impl Iterator<Item = &BotId> {
        self.policy
            .members
            .iter()
            .filter(|member| **member != self.local_id)
    }

    /// Returns the version to which this bot can raise its floor now, if any, and the entries to
    /// renew so that a later collection can raise it further.
    fn plan(
        &self,
        now: UnixMillis,
        confirmed: EntryVersion,
    ) -> (Option<EntryVersion>, Vec<SignedEntry>) {
        let stable = self
            .is_under_pressure(&self.local_id)
            .then(|| self.stable_version(confirmed));
        let target = self.policy.quota.scaled(5, 4);
        let mut usage = self.index.total_usage(&self.local_id);
        // The garbage that precedes every needed entry, and the needed entries.
        let (mut leading, mut needed): (Vec<EntryVersion>, Vec<&SignedEntry>) = Default::default();
        // The size of the garbage behind needed entries, and the bytes that renewing them sends.
        let (mut gain, mut cost, mut worthwhile) = (0, 0, 0);
        let own = self.index.by_author(&self.local_id);
        for signed in own.take_while(|signed| signed.version() <= confirmed) {
            // Collect early only as much as is necessary to relieve the pressure.
            let stable = stable.filter(|_| usage.exceeds(target));
            if !self.is_garbage(now, signed, stable) {
                cost += signed.bytes().len() as u64;
                needed.push(signed);
                continue;
            }
            usage = usage - QuotaUsage::of(signed);
            if needed.is_empty() {
                leading.push(signed.version());
                continue;
            }
            gain += signed.size();
            let is_worthwhile = match stable {
                Some(_) => 8 * gain >= cost,
                None => 2 * gain >= cost && gain >= MIN_GARBAGE_BYTES,
            };
            if is_worthwhile {
                worthwhile = needed.len();
            }
        }
        // After a rollback of storage, two entries of one author can have the same version.
        let is_clear = |version: &EntryVersion| {
            needed
                .first()
                .is_none_or(|first| *version < first.version())
        };
        let floor = leading.into_iter().rfind(is_clear);
        let renewals = needed.into_iter().take(worthwhile.min(MAX_WRITES_PER_STEP));
        (floor, renewals.cloned().collect())
    }

    /// Returns the version up to which every other member has acknowledged all entries (E-12).
    fn stable_version(&self, confirmed: EntryVersion) -> EntryVersion {
        let acknowledged = |member| match self.index.marker(member) {
            // Only a root that covers the marker shows that this bot has what the member had.
            Some(marker) if marker.version <= confirmed => marker.acknowledged,
            _ => EntryVersion(0),
        };
        self.others()
            .map(acknowledged)
            .fold(confirmed, EntryVersion::min)
    }

    /// Returns `true` if this bot's entry `signed` may be collected.
    ///
    /// `stable` is the version that all members have acknowledged if this bot is under pressure,
    /// and otherwise `None`.
    fn is_garbage(
        &self,
        now: UnixMillis,
        signed: &SignedEntry,
        stable: Option<EntryVersion>,
    ) -> bool {
        let (namespace, key) = (signed.namespace(), signed.key());
        let may_collect =
            |obsolete_since| stable.is_some() || self.is_past_retention(now, obsolete_since);
        if !self.index.is_hidden(signed) {
            // A base of 0 is obsolete once the shards that it covers are gone.
            return signed
                .counter_shard()
                .is_some_and(|shard| (shard.id, shard.total) == (0, 0))
                && self
                    .index
                    .under(&key_path(namespace, key, Some(&self.local_id)))
                    .count()
                    == 1
                && may_collect(signed.version().time());
        }
        if namespace.kind() == MergeKind::Counter && !self.index.is_covered(signed) {
            // E-10.3: the entry is beyond the limit of E-13.2, and has yet to be folded.
            return false;
        }
        if namespace.kind() != MergeKind::LastWriterWins {
            return may_collect(signed.expiry().unwrap_or_else(|| signed.since().time()));
        }
        let path = key_path(namespace, key, None);
        let hides_value = self.index.under(&path).any(|other| {
            other.signed.lww_order() < signed.lww_order() && !other.signed.is_deleted_at(now)
        });
        if hides_value && signed.is_deleted_at(now) {
            return false;
        }
        // Use the time of arrival, because the author of a later write could backdate it.
        let later = self
            .index
            .under(&path)
            .filter(|other| other.signed.lww_order() > signed.lww_order());
        match later.map(|other| other.received_at).min() {
            Some(hidden_since) => may_collect(hidden_since),
            None => stable.is_some_and(|stable| signed.since() <= stable),
        }
    }

    /// Replaces long-expired values of last-writer-wins keys by tombstones, and folds old counter
    /// shards.
    fn shrink_entries(&mut self, now: UnixMillis, confirmed: EntryVersion) {
        let is_dispensable = |expiry| self.is_past_retention(now, expiry);
        let mut expired = Vec::new();
        let mut counters: BTreeSet<(Namespace, String)> = BTreeSet::new();
        for signed in self.index.by_author(&self.local_id) {
            let namespace = signed.namespace();
            match namespace.kind() {
                MergeKind::Counter => {
                    counters.insert((namespace, signed.key().into()));
                }
                MergeKind::LastWriterWins if signed.expiry().is_some_and(is_dispensable) => {
                    expired.push(signed.clone());
                }
                MergeKind::LastWriterWins | MergeKind::PerAuthor => {}
            }
        }
        let tombstones = expired.iter().map(|signed| LocalWrite {
            value: None,
            expiry: None,
            ..LocalWrite::renewal(signed)
        });
        let bases = counters
            .iter()
            .filter_map(|(namespace, key)| self.fold(now, *namespace, key, confirmed));
        let writes = tombstones
            .take(MAX_WRITES_PER_STEP)
            .chain(bases.take(MAX_WRITES_PER_STEP));
        for write in writes.collect::<Vec<_>>() {
            if self.has_room_for(&write) {
                self.sign_and_insert(now, &write);
            }
        }
    }
}
