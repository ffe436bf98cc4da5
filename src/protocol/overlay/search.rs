//! Further targets of a bot that has no link (N-7).
//!
//! A dial whose packets are lost holds its place in a pool for 30 s. If most members are behind
//! NATs or switched off, the pools alone would take minutes to find one that answers.

use alloc::vec::Vec;
use core::time::Duration;

use super::pool::TARGETS_PER_POOL;
use crate::crypto::Random;
use crate::identity::BotId;
use crate::time::Instant;

/// How long the drawn targets have to open a link. They usually do, which saves a handshake with
/// every other member.
const START_DELAY: Duration = Duration::from_secs(1);
/// The most members that a search dials at once. Each takes a socket for each of its addresses.
pub(super) const MAX_DIALS: usize = 20;

#[derive(Default)]
pub(super) struct Search {
    /// In random order.
    targets: Vec<BotId>,
    /// When the search starts or has started, or `None` while the bot has a link.
    start_at: Option<Instant>,
}

impl Search {
    pub(super) fn targets(&self) -> &[BotId] {
        &self.targets
    }

    pub(super) fn retain(&mut self, keep: impl FnMut(&BotId) -> bool) {
        self.targets.retain(keep);
    }

    /// Draws as many of `others` as may be dialled, among those whose `ready_at` has come. Returns
    /// when to call this again, if the bot still has no link.
    pub(super) fn fill(
        &mut self,
        now: Instant,
        others: Vec<BotId>,
        ready_at: impl Fn(&BotId) -> Instant,
        random: &mut Random,
    ) -> Option<Instant> {
        if others.is_empty() {
            return None;
        }

        let start_at = *self.start_at.get_or_insert(now + START_DELAY);
        if start_at > now {
            return Some(start_at);
        }

        let (mut ready, waiting): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|peer| ready_at(peer) <= now);
        while self.targets.len() < MAX_DIALS && !ready.is_empty() {
            let index = random.below(ready.len() as u64) as usize;
            self.targets.push(ready.swap_remove(index));
        }
        waiting.iter().map(ready_at).min()
    }

    /// Draws no more targets, and keeps only a few of those that have been reached.
    ///
    /// Dials in progress continue, so that the member which answers first cannot displace them.
    pub(super) fn stop(&mut self, is_linked: impl Fn(&BotId) -> bool) {
        self.start_at = None;
        let mut linked = 0;
        self.retain(|peer| {
            if !is_linked(peer) {
                return true;
            }
            linked += 1;
            linked <= TARGETS_PER_POOL
        });
    }
}
