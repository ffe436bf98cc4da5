//! The watermark: a slightly delayed entry version, used as the cutoff at which Merkle roots are
//! compared.
//!
//! Only entries below the watermark have had time to reach all members, so roots are compared
//! there.

use core::time::Duration;

use crate::protocol::data::EntryVersion;
use crate::time::Instant;

/// Interval at which the store's newest version is sampled: half of the time allowed for an entry
/// to reach all members. A network of 1,000 bots has about ten hops of 100 ms.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Recent samples of the newest entry version in the store, used to tell which entries have had
/// time to propagate.
///
/// Sampling versions instead of the wall clock makes the watermark robust against clock skew.
#[derive(Debug)]
pub(super) struct Watermark {
    /// The store's newest entry version at each of the last four sampling times, most recent first.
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

    /// Samples the store's newest entry version for each sampling time up to `now`. `newest` is
    /// that version before the current input.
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

    /// Sets the whole sampled version history to `newest`, after a sync session has delivered
    /// entries that need no more time to propagate.
    pub(super) fn reset(&mut self, newest: EntryVersion) {
        self.samples = [newest; 4];
    }

    /// Returns the newest version as of two to four seconds ago, which synchronised members should
    /// also have.
    pub(super) const fn cutoff(&self) -> EntryVersion {
        self.samples[1]
    }

    /// Returns the newest version as of six to eight seconds ago, which even members with a lagging
    /// cutoff should have.
    pub(super) const fn settled(&self) -> EntryVersion {
        self.samples[3]
    }
}
