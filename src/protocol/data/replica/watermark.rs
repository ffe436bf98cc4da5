//! The watermark: an entry timestamp from a few seconds ago. Replicas compare Merkle roots over the
//! writes up to it, so that writes still in flight cause no mismatch.

use core::time::Duration;

use crate::protocol::data::{EntryVersion, MAX_AHEAD_MS};
use crate::time::{Instant, UnixMillis};

/// Interval at which the timestamp of the store's newest entry is sampled. It is half the time
/// allowed for a write to reach all members, which takes ten hops of 100 ms among 1,000 bots.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// How far in the future an as-of date may lie. Entries further ahead are already accepted
/// by some bots and still refused by others.
const MAX_AS_OF_AHEAD_MS: u64 = MAX_AHEAD_MS / 2;

/// Recent samples of the latest date in the store, used to tell which entries have had
/// time to propagate.
///
/// Sampling dates instead of the wall clock makes the watermark robust against clock skew.
#[derive(Debug)]
pub(super) struct Watermark {
    /// The store's latest date at each of the last four sampling times, most recent first.
    samples: [EntryVersion; 4],
    sampled_at: Instant,
}

impl Watermark {
    pub(super) fn new(newest: EntryVersion, now: Instant) -> Self {
        Self {
            samples: [newest; 4],
            sampled_at: now,
        }
    }

    /// Adds `newest`, the timestamp of the store's newest entry before the current input, to the
    /// sample history once for each sampling interval that has elapsed by `now`.
    pub(super) fn advance(&mut self, now: Instant, newest: EntryVersion) {
        let steps = now.since(self.sampled_at).as_millis() / SAMPLE_INTERVAL.as_millis();
        if steps == 0 {
            return;
        }
        for _ in 0..steps.min(4) {
            self.samples.rotate_right(1);
            self.samples[0] = newest;
        }
        self.sampled_at = now;
    }

    /// Raises the watermark to `newest` at once. This is for entries that travel in sync sessions:
    /// they are not in flight as pushes, so there is nothing to wait for.
    pub(super) fn reset(&mut self, newest: EntryVersion) {
        self.samples = [newest; 4];
    }

    /// Returns the as-of date for queries and periodic announcements: the one that was the
    /// latest two to four seconds ago. Synchronised members should have all entries up to it.
    pub(super) fn as_of(&self, wall: UnixMillis) -> EntryVersion {
        self.samples[1].min(max_as_of(wall))
    }

    /// Returns the date that was the latest six to eight seconds ago. Even members that lag
    /// slightly should have all entries up to it.
    pub(super) fn settled(&self, wall: UnixMillis) -> EntryVersion {
        self.samples[3].min(EntryVersion::at(wall))
    }
}

/// Returns the latest permitted as-of date, which allows for a few minutes of clock skew.
pub(super) const fn max_as_of(wall: UnixMillis) -> EntryVersion {
    EntryVersion::at(UnixMillis(wall.0.saturating_add(MAX_AS_OF_AHEAD_MS)))
}
