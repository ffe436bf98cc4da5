//! The watermark: only entries below it have had time to reach everybody, so only these are compared.

use core::time::Duration;

use crate::protocol::data::EntryVersion;
use crate::time::Instant;

/// Half of the time that an entry gets to reach everybody: a tree of a thousand bots has ten hops of a tenth of a second.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// The newest version that was here some moments ago. Versions and not clocks: those of some bots are wrong.
#[derive(Debug)]
pub(super) struct Watermark {
    /// The newest version now, and at the end of the last steps, the latest first.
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

    /// Follows the time; `newest` is what was there until now.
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

    /// Everything that is here is old: it came from somebody who had it for long.
    pub(super) fn reset(&mut self, newest: EntryVersion) {
        self.samples = [newest; 4];
    }

    /// What others have too, if they have everything: the newest version two to four seconds ago.
    pub(super) const fn cutoff(&self) -> EntryVersion {
        self.samples[1]
    }

    /// What everybody has who has everything, however late it looked: the newest version six to eight seconds ago.
    pub(super) const fn settled(&self) -> EntryVersion {
        self.samples[3]
    }
}
