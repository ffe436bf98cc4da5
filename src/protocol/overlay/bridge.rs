//! One further target, drawn from the members that could not be reached (N-5).
//!
//! Each side of a partition fills its pools from its own members. The replacement of old targets
//! would merge the sides only after their posts have left the caches.

use alloc::vec::Vec;
use core::time::Duration;

use crate::crypto::Random;
use crate::identity::BotId;
use crate::time::Instant;
use crate::util::backoff;

/// The longest time between two draws.
const DRAW_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Bridge {
    /// The latest member that was drawn and has been reached.
    linked: Option<BotId>,
    /// The member that is being dialled.
    drawn: Option<BotId>,
    draw_at: Option<Instant>,
}

impl Bridge {
    pub(super) fn targets(&self) -> impl Iterator<Item = BotId> {
        self.linked.into_iter().chain(self.drawn)
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&BotId) -> bool) {
        self.linked = self.linked.filter(&keep);
        self.drawn = self.drawn.filter(&keep);
    }

    /// Draws one of the `unreachable` members if that is due, among those whose `ready_at` has
    /// come. Returns when to call this again.
    pub(super) fn fill(
        &mut self,
        now: Instant,
        mut unreachable: Vec<BotId>,
        ready_at: impl Fn(&BotId) -> Instant,
        is_linked: impl Fn(&BotId) -> bool,
        random: &mut Random,
    ) -> Option<Instant> {
        // A drawn member that has been reached replaces the previous one.
        if let Some(reached) = self.drawn.take_if(|peer| is_linked(peer)) {
            self.linked = Some(reached);
        }

        // Only one member is dialled at a time.
        if unreachable.is_empty() || self.drawn.is_some() {
            return None;
        }

        // If all of them are still in their backoff, this draw yields nobody.
        if self.draw_at.take_if(|at| *at <= now).is_some() {
            unreachable.retain(|peer| ready_at(peer) <= now);
            let index = random.below(unreachable.len().max(1) as u64);
            self.drawn = unreachable.get(index as usize).copied();
        }

        let next = || now + backoff::at_most(DRAW_INTERVAL, random);
        Some(*self.draw_at.get_or_insert_with(next))
    }
}
