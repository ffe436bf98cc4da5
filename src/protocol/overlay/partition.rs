//! Tracks the root of this bot's partition, and its heartbeat (N-1).

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::message::RootHeartbeat;
use crate::identity::BotId;
use crate::time::Instant;

/// Interval at which the root issues a new heartbeat (N-1.1).
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Time without a new heartbeat, a little over three heartbeat intervals, after which the root is
/// presumed dead (N-1.4).
const ROOT_TIMEOUT: Duration = Duration::from_secs(200);

/// The latest heartbeat of the current root, and the former roots that have timed out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) heartbeat: RootHeartbeat,
    updated_at: Instant,
    /// The highest heartbeat counter that this bot may have used as the root.
    local_count: u32,
    /// The last counter of each root that timed out. Only a heartbeat with a greater counter
    /// revives it, so replays cannot.
    expired_roots: BTreeMap<BotId, u32>,
}

impl Partition {
    /// Creates the state of a network partition that consists of this bot alone.
    pub(super) const fn new(local_id: BotId, now: Instant) -> Self {
        Self {
            heartbeat: RootHeartbeat::new(local_id, 0),
            updated_at: now,
            local_count: 0,
            expired_roots: BTreeMap::new(),
        }
    }

    /// Returns `true` if the issuer of `heartbeat` is preferred to the current root (N-1.5).
    ///
    /// A root with neighbours beats one without. Otherwise the lower id wins.
    pub(super) fn prefers(&self, heartbeat: &RootHeartbeat) -> bool {
        (heartbeat.count == 0, heartbeat.root) < (self.heartbeat.count == 0, self.heartbeat.root)
    }

    /// Returns `true` unless the issuer of `heartbeat` timed out after this or a greater counter
    /// (N-1.4).
    pub(super) fn is_root_alive(&self, heartbeat: &RootHeartbeat) -> bool {
        self.expired_roots
            .get(&heartbeat.root)
            .is_none_or(|last| heartbeat.count > *last)
    }

    /// Adopts `heartbeat` if it is from a different root, or is a newer one from the current root.
    pub(super) fn follow(&mut self, now: Instant, heartbeat: RootHeartbeat) {
        if heartbeat.root != self.heartbeat.root || heartbeat.count > self.heartbeat.count {
            self.heartbeat = heartbeat;
            self.updated_at = now;
        }
    }

    /// Marks the current root as timed out, and remembers its latest heartbeat counter.
    pub(super) fn expire_root(&mut self) {
        self.expired_roots
            .insert(self.heartbeat.root, self.heartbeat.count);
    }

    /// Forgets the timed-out roots that are no longer in `members`.
    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.expired_roots.retain(|root, _| members.contains(root));
    }

    /// Makes this bot the root and issues a new heartbeat. The heartbeat's counter is 0 if the bot
    /// has no neighbours (N-1.1).
    pub(super) fn become_root(&mut self, now: Instant, local_id: BotId, is_alone: bool) {
        if !is_alone {
            self.local_count = self.local_count.saturating_add(1);
        }
        self.heartbeat = RootHeartbeat::new(local_id, if is_alone { 0 } else { self.local_count });
        self.updated_at = now;
    }

    /// Makes this bot's next heartbeat exceed `count`, which it may have used before a restart
    /// (N-1.2).
    pub(super) fn raise_counter(&mut self, count: u32) {
        self.local_count = self.local_count.max(count);
    }

    /// Returns when the next heartbeat is due if this bot is the root, and otherwise when the
    /// current root times out.
    pub(super) fn due_at(&self, local_id: &BotId) -> Instant {
        if self.heartbeat.root == *local_id {
            self.updated_at + HEARTBEAT_INTERVAL
        } else {
            self.updated_at + ROOT_TIMEOUT
        }
    }
}
