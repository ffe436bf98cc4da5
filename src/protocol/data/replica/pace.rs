//! When a download should try another neighbour that has the data too.
//!
//! Only a download shows how fast a link is. Trying a neighbour costs a few seconds, so it pays only
//! if the present one needs much longer than that.
//!
//! # Example
//!
//! Ann lacks 10,000 entries, and has a round trip of 0.5 s to Bob.
//!
//! 1. His first entry arrives after 1 s. TCP and the window need four more round trips to open, so
//!    nothing is decided before 3 s. Until then, a distant neighbour looks like a slow one.
//! 2. Each 1,000 entries earn him 1.5 s from then on, and he gets at least 2 s.
//! 3. If he has delivered 2,000 entries after 6 s and no more, his turn ends, and Ann tries Cleo.
//!    If he goes on delivering over 667 entries a second, it never does.

use core::time::Duration;

use crate::time::Instant;

/// A download that takes longer than this at its present pace tries the other neighbours.
const SHORT_DOWNLOAD: Duration = Duration::from_secs(15);
/// The round trips after the first entry in which TCP and the window open.
const OPENING_ROUND_TRIPS: u32 = 4;
/// The shortest turn after those round trips.
const MIN_TURN: Duration = Duration::from_secs(2);

/// How quickly a sync session delivers the entries that are expected of it.
#[derive(Debug, Default)]
pub(super) struct Pace {
    round_trip: Duration,
    /// The end of the [`OPENING_ROUND_TRIPS`], once an entry has arrived.
    opened_at: Option<Instant>,
    accepted: u64,
    /// By how many entries the neighbour was ahead at the start.
    announced: u64,
    /// The session's own estimate of all its entries, which includes overwritten ones.
    estimated: u64,
}

impl Pace {
    pub(super) fn new(round_trip: Duration, announced: u64) -> Self {
        Self {
            round_trip,
            announced,
            ..Self::default()
        }
    }

    /// Returns the number of entries from the session's link that the local store has accepted.
    pub(super) const fn accepted(&self) -> u64 {
        self.accepted
    }

    pub(super) const fn set_estimate(&mut self, entries: u64) {
        self.estimated = entries;
    }

    pub(super) fn on_entry_accepted(&mut self, now: Instant) {
        self.accepted += 1;
        self.opened_at
            .get_or_insert(now + OPENING_ROUND_TRIPS * self.round_trip);
    }

    /// Returns `true` if the session has run long enough for its link's speed to be compared.
    pub(super) fn is_known(&self, now: Instant) -> bool {
        self.opened_at.is_some_and(|at| at <= now)
    }

    /// Returns when the session falls behind unless it delivers more, or `None` before its first
    /// entry.
    pub(super) fn turn_ends_at(&self) -> Option<Instant> {
        let opened_at = self.opened_at?;
        let expected = self.announced.max(self.estimated).max(self.accepted);
        let per_mille = (1_000 * self.accepted / expected) as u32;
        Some(opened_at + MIN_TURN.max(SHORT_DOWNLOAD * per_mille / 1_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turn_begins_when_the_link_has_opened_and_grows_with_the_share_delivered() {
        // The example in the module's documentation.
        let at = Instant::from_millis;
        let mut pace = Pace::new(Duration::from_millis(500), 10_000);
        assert_eq!(pace.turn_ends_at(), None);

        pace.on_entry_accepted(at(1_000));
        assert!(!pace.is_known(at(2_999)) && pace.is_known(at(3_000)));
        assert_eq!(pace.turn_ends_at(), Some(at(5_000)));

        (1..2_000).for_each(|_| pace.on_entry_accepted(at(4_000)));
        assert_eq!(pace.turn_ends_at(), Some(at(6_000)));
        pace.set_estimate(12_000);
        assert_eq!(pace.turn_ends_at(), Some(at(5_490)));
    }
}
