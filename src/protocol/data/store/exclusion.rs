//! Removes the entries that a new policy does not admit (E-3, E-4.2), which can be all of a member.
//!
//! They leave the tree and the index at once, so no read and no root has a void entry. The rest of
//! the work is a *backlog*, which is done in steps so that it does not block the node: the entries
//! move to the history, their rows are deleted, and the changed values are reported.
//!
//! The backlog is not stored. A start finds the rows that remain, and excludes their entries again.
//! Whatever reads the history waits until the backlog is empty.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use super::changes::PendingChange;
use super::history::{EXCLUDED, MAX_TAIL_ENTRIES, RetiredEntry, ShelfId, pack};
use super::index::{EntrySlot, QuotaUsage, into_value_path};
use super::persist::Row;
use super::{ChangeCause, EntryStore, Removal};
use crate::identity::BotId;

/// Number of entries, and of changes, that one step handles.
pub(super) const EXCLUSION_STEP_ENTRIES: usize = 2_048;
/// Running time from the start of one step to the next. It must be well above what a step takes,
/// or else each call into the node finds another step due.
const STEP_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Default)]
pub(super) struct Backlog {
    /// The excluded entries that are not in the history yet, each with its row.
    entries: VecDeque<(Row, RetiredEntry)>,
    /// The changes that have not been reported, by path. There are no more than `entries`.
    pub(super) changes: BTreeMap<Vec<u8>, PendingChange>,
    next_step: Duration,
}

impl EntryStore {
    /// Removes the entries that are unauthorised (E-3) or over their author's limit (E-4.2) from
    /// the tree, and adds them to the backlog.
    pub(super) fn exclude_inadmissible_entries(&mut self) {
        let mut excluded = Vec::new();
        for author in self.index.authors() {
            let marker_key = self.marker_key(&author);
            let marker = self.index.find(&marker_key);
            if marker.is_some_and(|marker| self.policy.authorise(marker).is_err()) {
                self.remove(&marker_key, Removal::Excluded);
            }
            excluded.extend(self.inadmissible_entries(&author));
        }
        if excluded.is_empty() {
            return;
        }

        for signed in self.index.without_value(&excluded) {
            self.begin_change(&signed);
        }
        let Backlog {
            entries, changes, ..
        } = &mut self.backlog;
        changes.append(&mut self.pending_changes);

        // Any other entry is itself the earlier value of its key, which saves looking that up.
        let now = self.index.clock();
        let first = entries.len();
        entries.reserve(excluded.len());
        let tree_keys = self.index.remove_all(&excluded, |path, stored| {
            let earlier = || PendingChange::Value(Some(stored.signed.clone()));
            changes.entry(into_value_path(path)).or_insert_with(earlier);
            entries.push_back((stored.row, RetiredEntry::new(stored, now)));
        });
        // Adjacent rows share the pages of a database.
        entries.make_contiguous()[first..].sort_unstable_by_key(|(row, _)| *row);

        // An excluded entry must be in no root, not even an earlier one.
        for tree_key in &tree_keys {
            self.tree.remove(tree_key);
        }
        self.log.truncate();
    }

    /// Returns the slots of the entries of `author` that the policy does not admit, apart from its
    /// marker.
    fn inadmissible_entries(&self, author: &BotId) -> Vec<EntrySlot> {
        let limit = self.author_limit();
        let is_over_limit = self.index.total_usage(author).exceeds(limit);
        if self.policy.may_write(author) && !is_over_limit {
            return Vec::new();
        }

        // Of the authorised entries, the newest stay, as many as fit. If all fit, they can be read
        // in the order of their slots, in which they lie next to each other in memory.
        let mut slots: Vec<EntrySlot> = self.index.slots_of(author).rev().collect();
        if !is_over_limit {
            slots.sort_unstable();
        }
        let mut usage = QuotaUsage::default();
        slots.retain(|slot| {
            let signed = self.index.signed(*slot);
            if self.policy.authorise(signed).is_err() {
                return true;
            }
            usage = usage + QuotaUsage::of(signed);
            usage.exceeds(limit)
        });
        slots
    }

    /// Returns the running time until the next step, or `None` if the backlog is empty.
    pub(crate) fn next_exclusion_step(&self) -> Option<Duration> {
        let delay = (self.backlog.next_step).saturating_sub(self.notes.running_time());
        self.is_excluding().then_some(delay)
    }

    pub(super) fn is_excluding(&self) -> bool {
        !self.backlog.entries.is_empty()
    }

    /// Handles the next part of the backlog. If that is the last, starts the tasks that wait for it.
    pub(super) fn step_exclusion(&mut self) {
        let entries = &mut self.backlog.entries;
        let mut by_author = BTreeMap::<BotId, Vec<_>>::new();
        for (row, retired) in entries.drain(..entries.len().min(EXCLUSION_STEP_ENTRIES)) {
            let author = retired.signed.author();
            by_author.entry(author).or_default().push((row, retired));
        }
        if entries.is_empty() {
            entries.shrink_to_fit();
        }
        for (author, entries) in by_author {
            self.shelve_excluded(author, &entries);
        }

        // If an earlier value returns from the history at once, its key has only one event.
        let changes = core::iter::from_fn(|| self.backlog.changes.pop_first());
        (self.pending_changes).extend(changes.take(EXCLUSION_STEP_ENTRIES));
        self.run_recall();
        self.report_changes(ChangeCause::Policy);
        self.backlog.next_step = self.notes.running_time() + STEP_INTERVAL;
    }

    /// Adds excluded `entries` of `author` to the history, and deletes their rows.
    fn shelve_excluded(&mut self, author: BotId, mut entries: &[(Row, RetiredEntry)]) {
        // Each entry is stored in the history before its row is deleted, so that a crash cannot
        // lose it. Those that would only pass through the tail go straight into pages.
        let level = EXCLUDED;
        while entries.len() > MAX_TAIL_ENTRIES {
            let page = pack(entries.iter().map(|(_, retired)| retired.clone()));
            self.persist_page(ShelfId { author, level }, &page);
            let (packed, rest) = entries.split_at(page.len());
            for (row, _) in packed {
                self.unpersist_entry(*row);
            }
            entries = rest;
        }
        for (row, retired) in entries {
            let tree_key = self.index.hasher.tree_key_of(&retired.signed);
            self.shelve(level, tree_key, retired.clone());
            self.unpersist_entry(*row);
        }
    }
}
