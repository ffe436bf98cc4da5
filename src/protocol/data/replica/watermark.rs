//! The watermark: only entries below it have had time to reach everybody, so only these are compared.

use core::time::Duration;

use crate::protocol::data::EntryVersion;
use crate::time::Instant;

/// Half of the time that an entry gets to reach everybody: a tree of a thousand bots has ten hops of a tenth of a second.
const STEP: Duration = Duration::from_secs(2);

/// The newest version that was here some moments ago. Versions and not clocks: those of some bots are wrong.
#[derive(Debug)]
pub(super) struct Watermark {
    /// The newest version now, and at the end of the last steps, the latest first.
    marks: [EntryVersion; 4],
    at: Instant,
}

impl Watermark {
    pub(super) fn new(newest: EntryVersion, now: Instant) -> Self {
        Self {
            marks: [newest; 4],
            at: now,
        }
    }

    /// Follows the time; `newest` is what was there until now.
    pub(super) fn follow(&mut self, now: Instant, newest: EntryVersion) {
        let steps = now.since(self.at).as_millis() / STEP.as_millis();
        if steps == 0 {
            return;
        }
        for _ in 0..steps.min(4) {
            self.marks.rotate_right(1);
            self.marks[0] = newest;
        }
        self.at = now;
    }

    /// Everything that is here is old: it came from somebody who had it for long.
    pub(super) fn jump(&mut self, newest: EntryVersion) {
        self.marks = [newest; 4];
    }

    /// What others have too, if they have everything: the newest version two to four seconds ago.
    pub(super) const fn cut(&self) -> EntryVersion {
        self.marks[1]
    }

    /// What everybody has who has everything, however late it looked: the newest version six to eight seconds ago.
    pub(super) const fn settled(&self) -> EntryVersion {
        self.marks[3]
    }
}
