//! Which part of the community a bot is in: every part is named after one member, its root, who shows that it lives.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::message::RootHeartbeat;
use crate::identity::BotId;
use crate::time::Instant;

/// How often a root shows that it lives.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// After three beats that did not come there is no such root.
const ROOT_TIMEOUT: Duration = Duration::from_secs(200);

/// A root and its latest beat, as far as one bot knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) heartbeat: RootHeartbeat,
    updated_at: Instant,
    /// The last beat of this bot's own.
    local_count: u32,
    /// The members that were roots and fell silent, and how far they came: nobody can revive them but they themselves.
    expired_roots: BTreeMap<BotId, u32>,
}

impl Partition {
    /// A partition of one.
    pub(super) const fn new(local_id: BotId, now: Instant) -> Self {
        Self {
            heartbeat: RootHeartbeat::new(local_id, 0),
            updated_at: now,
            local_count: 0,
            expired_roots: BTreeMap::new(),
        }
    }

    /// Whether a neighbour's partition is to be preferred: one with people to one without, else the one with the lower root.
    pub(super) fn prefers(&self, heartbeat: &RootHeartbeat) -> bool {
        (heartbeat.count == 0, heartbeat.root) < (self.heartbeat.count == 0, self.heartbeat.root)
    }

    /// Whether that root may still live.
    pub(super) fn is_root_alive(&self, heartbeat: &RootHeartbeat) -> bool {
        self.expired_roots
            .get(&heartbeat.root)
            .is_none_or(|last| heartbeat.count > *last)
    }

    /// Takes a root over, or its next beat.
    pub(super) fn follow(&mut self, now: Instant, heartbeat: RootHeartbeat) {
        if heartbeat.root != self.heartbeat.root || heartbeat.count > self.heartbeat.count {
            (self.heartbeat, self.updated_at) = (heartbeat, now);
        }
    }

    /// The root was not heard for too long.
    pub(super) fn expire_root(&mut self) {
        self.expired_roots
            .insert(self.heartbeat.root, self.heartbeat.count);
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.expired_roots.retain(|root, _| members.contains(root));
    }

    /// Names the partition after this bot, or shows that it lives.
    pub(super) fn become_root(&mut self, now: Instant, local_id: BotId, is_alone: bool) {
        if !is_alone {
            self.local_count = self.local_count.saturating_add(1);
        }
        self.heartbeat = RootHeartbeat::new(local_id, if is_alone { 0 } else { self.local_count });
        self.updated_at = now;
    }

    /// Others may know of an earlier life of this bot, which its next beat is to be above.
    pub(super) fn raise_counter(&mut self, count: u32) {
        self.local_count = self.local_count.max(count);
    }

    /// When the root's next beat is due, here or from afar.
    pub(super) fn due_at(&self, local_id: &BotId) -> Instant {
        self.updated_at
            + if self.heartbeat.root == *local_id {
                HEARTBEAT_INTERVAL
            } else {
                ROOT_TIMEOUT
            }
    }
}
