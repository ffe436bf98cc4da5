//! Which part of the community a bot is in: every part is named after one member, its root, who shows that it lives.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::message::Beat;
use crate::identity::BotId;
use crate::time::Instant;

/// How often a root shows that it lives.
const PACE: Duration = Duration::from_secs(60);
/// After three beats that did not come there is no such root.
const SILENCE: Duration = Duration::from_secs(200);

/// A root and its latest beat, as far as one bot knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) beat: Beat,
    heard_at: Instant,
    /// The last beat of this bot's own.
    own_beat: u32,
    /// The members that were roots and fell silent, and how far they came: nobody can revive them but they themselves.
    silent: BTreeMap<BotId, u32>,
}

impl Partition {
    /// A partition of one.
    pub(super) const fn new(own: BotId, now: Instant) -> Self {
        Self {
            beat: Beat::new(own, 0),
            heard_at: now,
            own_beat: 0,
            silent: BTreeMap::new(),
        }
    }

    /// Whether a neighbour's partition is to be preferred: one with people to one without, else the one with the lower root.
    pub(super) fn is_before(&self, beat: &Beat) -> bool {
        (beat.count == 0, beat.root) < (self.beat.count == 0, self.beat.root)
    }

    /// Whether that root may still live.
    pub(super) fn is_live(&self, beat: &Beat) -> bool {
        self.silent
            .get(&beat.root)
            .is_none_or(|last| beat.count > *last)
    }

    /// Takes a root over, or its next beat.
    pub(super) fn follow(&mut self, now: Instant, beat: Beat) {
        if beat.root != self.beat.root || beat.count > self.beat.count {
            (self.beat, self.heard_at) = (beat, now);
        }
    }

    /// The root was not heard for too long.
    pub(super) fn give_up(&mut self) {
        self.silent.insert(self.beat.root, self.beat.count);
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.silent.retain(|root, _| members.contains(root));
    }

    /// Names the partition after this bot, or shows that it lives.
    pub(super) fn lead(&mut self, now: Instant, own: BotId, is_alone: bool) {
        if !is_alone {
            self.own_beat = self.own_beat.saturating_add(1);
        }
        self.beat = Beat::new(own, if is_alone { 0 } else { self.own_beat });
        self.heard_at = now;
    }

    /// Others may know of an earlier life of this bot, which its next beat is to be above.
    pub(super) fn remember(&mut self, count: u32) {
        self.own_beat = self.own_beat.max(count);
    }

    /// When the root's next beat is due, here or from afar.
    pub(super) fn due_at(&self, own: &BotId) -> Instant {
        self.heard_at
            + if self.beat.root == *own {
                PACE
            } else {
                SILENCE
            }
    }
}
