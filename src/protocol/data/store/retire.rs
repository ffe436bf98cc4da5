//! Moves entries between the Merkle tree and the history: when they are overwritten, and when a
//! change of the community's policy voids them or makes them valid again (E-3, E-4, E-11).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::history::{self, HistoryId, RetiredEntry};
use super::index::StoredEntry;
use super::{Admission, ChangeCause, EntryStore, Removal, StoreEvent};
use crate::identity::BotId;
use crate::protocol::data::{DataPolicy, EntryVersion, Namespace, SignedEntry, TreeKey};
use crate::time::UnixMillis;

/// Granularity in milliseconds of the timer that removes old entries from the history, so that one
/// wake-up removes many.
const PRUNE_INTERVAL_MS: u64 = 60 * 60 * 1000;

impl EntryStore {
    /// Applies the community's membership and quota.
    ///
    /// Entries that `policy` does not admit move to the history. Entries in the history that it
    /// admits, and that the tree has no newer version of, return to the tree. A policy without
    /// members stands for an unknown membership, and moves no entries.
    pub fn set_policy(&mut self, now: UnixMillis, policy: DataPolicy) {
        self.set_clock(now);
        if policy == self.policy {
            return;
        }
        let old = core::mem::replace(&mut self.policy, policy);
        if self.policy.members.is_empty() {
            return;
        }
        let mut purged: BTreeMap<BotId, u64> = BTreeMap::new();
        for author in self.index.authors() {
            let before = self.len();
            if !self.policy.members.contains(&author) {
                for tree_key in self.unauthorised_entries(&author) {
                    self.remove(&tree_key, Removal::Excluded);
                }
            }
            self.enforce_quota(&author, Removal::Excluded);
            if self.len() < before {
                purged.insert(author, (before - self.len()) as u64);
            }
        }
        self.reinstate(now);
        if !purged.is_empty() {
            self.recompute_newest();
            self.review_all();
        }
        self.report_changes(ChangeCause::Policy);
        for (author, entries) in purged {
            self.notify(StoreEvent::Purged { author, entries });
        }
        if old.voters != self.policy.voters && !old.members.is_empty() && !self.is_empty() {
            self.notify(StoreEvent::VotersChanged);
        }
        if old.members.len() == 1 && self.policy.members.len() > 1 {
            // A bot that catches up on the ledger only seemed to be alone.
            self.gc.has_synchronised = false;
        }
    }

    fn unauthorised_entries(&self, author: &BotId) -> Vec<TreeKey> {
        let marker = self.index.find(&self.marker_key(author));
        let entries = self.index.by_author(author).chain(marker);
        entries
            .filter(|signed| self.policy.authorise(signed).is_err())
            .map(|signed| self.index.hasher.tree_key_of(signed))
            .collect()
    }

    /// Returns to the tree every entry in the history that the store would accept from a peer
    /// (E-11.2).
    pub(super) fn reinstate(&mut self, now: UnixMillis) {
        let is_admitted = |signed: &SignedEntry| {
            self.admit(now, signed, &self.tree_entry(signed)) == Ok(Admission::Insert)
        };
        let candidates = self
            .history
            .iter()
            .filter(|(_, retired)| is_admitted(&retired.signed));
        let mut candidates: Vec<(HistoryId, RetiredEntry)> = candidates
            .map(|(id, retired)| (id, retired.clone()))
            .collect();
        // Markers and newer entries first, because they can rule out the others.
        candidates.sort_unstable_by_key(|(_, RetiredEntry { signed, hash, .. })| {
            Reverse((signed.namespace() == Namespace::GC, signed.version(), *hash))
        });
        for (id, retired) in candidates {
            let entry = self.tree_entry(&retired.signed);
            if self.admit(now, &retired.signed, &entry) == Ok(Admission::Insert) {
                let _ = self.insert(&retired.signed, entry);
                self.log.truncate();
                self.forget_retired(id);
            }
        }
    }

    fn recompute_newest(&mut self) {
        self.newest = [EntryVersion::default(); 2];
        for author in self.index.authors() {
            let newest = self.index.newest_version(&author);
            self.observe(&author, newest.max(self.marker_version(&author)));
        }
    }

    /// Adds an entry that is leaving the tree to the history, and enforces the history's size
    /// limits. `removal` is why the entry leaves.
    pub(super) fn retire(&mut self, stored: StoredEntry, removal: Removal) {
        let StoredEntry {
            signed,
            received_at,
        } = stored;
        let retired = RetiredEntry {
            hash: signed.hash(&self.community),
            signed: signed.clone(),
            received_at,
            retired_at: self.index.clock(),
            is_excluded: removal == Removal::Excluded,
        };
        self.persist_retired(&retired);
        self.history.insert(retired);
        let limit = history::author_limit(self.policy.capacity());
        while let Some(id) = self.history.next_eviction(&signed, limit) {
            self.forget_retired(id);
        }
    }

    pub(super) fn forget_retired(&mut self, id: HistoryId) {
        if let Some(retired) = self.history.remove(id) {
            self.unpersist_retired(&retired.hash);
        }
    }

    /// Removes the entries that have been in the history for longer than the retention period.
    pub(super) fn prune_history(&mut self, now: UnixMillis) {
        while self.next_prune().is_some_and(|at| at <= now)
            && let Some((_, id)) = self.history.oldest()
        {
            self.forget_retired(id);
        }
    }

    /// Returns when the oldest entry leaves the history. Returns `None` if the history is empty, or
    /// if the retention period is unknown because no policy has been set.
    pub(super) fn next_prune(&self) -> Option<UnixMillis> {
        let (retired_at, _) = self
            .history
            .oldest()
            .filter(|_| !self.policy.members.is_empty())?;
        let end = retired_at.0.checked_add(self.policy.retention_ms())?;
        end.checked_next_multiple_of(PRUNE_INTERVAL_MS)
            .map(UnixMillis)
    }
}
