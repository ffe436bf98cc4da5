//! The bounded table of the members' unexpired announcements (C-3, C-9).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::message::{TaskId, TaskState};
use crate::identity::BotId;
use crate::time::{Instant, UnixMillis};

/// Maximum number of announcements that a bot stores, of all members together. A full table takes
/// about 12 MB.
pub(crate) const MAX_STORED_ANNOUNCEMENTS: usize = 1 << 16;

/// A member's latest announcement for one task.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredClaim {
    pub(super) state: TaskState,
    pub(super) bid_at: UnixMillis,
    pub(super) expires_at: Instant,
}

impl StoredClaim {
    /// Returns the sort key of the announcement among those of its author. The least is evicted
    /// first: finished tasks before bids and leases, and then in the order of expiry.
    fn eviction_order(&self, task: TaskId) -> (bool, Instant, TaskId) {
        (self.state != TaskState::Done, self.expires_at, task)
    }
}

/// The latest announcement for each pair of task and member.
#[derive(Debug, Default)]
pub(super) struct ClaimTable {
    by_task: BTreeMap<(TaskId, BotId), StoredClaim>,
    /// Each member's announcements in [eviction order](StoredClaim::eviction_order).
    by_author: BTreeMap<BotId, BTreeSet<(bool, Instant, TaskId)>>,
    /// The members, ordered by their number of announcements.
    by_count: BTreeSet<(usize, BotId)>,
}

impl ClaimTable {
    pub(super) fn len(&self) -> usize {
        self.by_task.len()
    }

    /// Iterates over the announcements for `task` that have not expired at `now`.
    pub(super) fn get(
        &self,
        now: Instant,
        task: TaskId,
    ) -> impl Iterator<Item = (BotId, StoredClaim)> {
        let [first, last] = [0, 0xff].map(|byte| (task, BotId::from_bytes_unchecked([byte; 32])));
        self.by_task
            .range(first..=last)
            .filter(move |(_, stored)| stored.expires_at > now)
            .map(|((_, author), stored)| (*author, *stored))
    }

    /// Replaces the announcement of `author` for `task`. If the table is full, evicts an
    /// announcement of the member that has the most, so that a flood displaces only its author's.
    pub(super) fn insert(&mut self, now: Instant, task: TaskId, author: BotId, new: StoredClaim) {
        // C-3.2: a finished task stays finished, even if announcements are reordered.
        let old = self.by_task.get(&(task, author));
        let is_finished =
            old.is_some_and(|old| old.state == TaskState::Done && old.expires_at > now);
        if is_finished && new.state != TaskState::Done {
            return;
        }

        self.remove(task, author);
        if new.state == TaskState::Released {
            return;
        }
        self.by_task.insert((task, author), new);
        self.update_author(author, |claims| claims.insert(new.eviction_order(task)));

        if self.len() > MAX_STORED_ANNOUNCEMENTS
            && let Some(&(_, author)) = self.by_count.last()
            && let Some(&(_, _, task)) = self.by_author.get(&author).and_then(BTreeSet::first)
        {
            self.remove(task, author);
        }
    }

    /// Removes the announcements that have expired at `now`.
    pub(super) fn remove_expired(&mut self, now: Instant) {
        self.remove_where(|_, stored| stored.expires_at <= now);
    }

    /// Removes the announcements of the bots that are not in `members`.
    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.remove_where(|author, _| !members.contains(author));
    }

    fn remove_where(&mut self, is_obsolete: impl Fn(&BotId, &StoredClaim) -> bool) {
        let obsolete: Vec<(TaskId, BotId)> = self
            .by_task
            .iter()
            .filter(|((_, author), stored)| is_obsolete(author, stored))
            .map(|(key, _)| *key)
            .collect();
        for (task, author) in obsolete {
            self.remove(task, author);
        }
    }

    fn remove(&mut self, task: TaskId, author: BotId) {
        if let Some(old) = self.by_task.remove(&(task, author)) {
            self.update_author(author, |claims| claims.remove(&old.eviction_order(task)));
        }
    }

    /// Changes the index of `author`'s announcements, and keeps `by_count` consistent with it.
    fn update_author(
        &mut self,
        author: BotId,
        change: impl FnOnce(&mut BTreeSet<(bool, Instant, TaskId)>) -> bool,
    ) {
        let claims = self.by_author.entry(author).or_default();
        self.by_count.remove(&(claims.len(), author));
        change(claims);
        if claims.is_empty() {
            self.by_author.remove(&author);
        } else {
            self.by_count.insert((claims.len(), author));
        }
    }
}
