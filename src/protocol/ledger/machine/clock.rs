//! The ledger's own clock: setting the wall clock cannot make it run backwards or far ahead.

use crate::time::UnixMillis;

/// Milliseconds since the ledger began, as far as it lived through them: at each tick the wall
/// clock's step, but never less than nothing and never more than one window. It goes on across
/// restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Clock {
    pub(super) wall: UnixMillis,
    pub(super) elapsed: u64,
    /// What was written last.
    pub(super) saved: u64,
}

impl Clock {
    pub(super) fn tick(&mut self, wall: UnixMillis, window_ms: u64) {
        let step = wall.0.saturating_sub(self.wall.0).min(window_ms);
        self.elapsed = self.elapsed.saturating_add(step);
        self.wall = wall;
    }

    pub(super) const fn age(&self, since: u64) -> u64 {
        self.elapsed.saturating_sub(since)
    }
}
