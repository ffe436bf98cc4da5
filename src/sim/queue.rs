//! The events that the simulator has scheduled, in the order in which they happen.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;

use crate::time::Instant;

/// The simulator reports a livelock if it processes this many events without virtual time
/// advancing.
const MAX_EVENTS_PER_INSTANT: u64 = 10_000_000;

/// The scheduled events, each with its time.
#[derive(Default)]
pub(super) struct EventQueue {
    events: BinaryHeap<Reverse<(Instant, SimEvent)>>,
    /// Number of events processed without time advancing, used to detect livelocks.
    events_this_instant: u64,
}

impl EventQueue {
    pub(super) fn push(&mut self, at: Instant, event: SimEvent) {
        self.events.push(Reverse((at, event)));
    }

    /// Returns the time of the earliest event.
    pub(super) fn next_at(&self) -> Option<Instant> {
        self.events.peek().map(|Reverse((at, _))| *at)
    }

    /// Removes the earliest event.
    ///
    /// # Panics
    ///
    /// Panics if [`MAX_EVENTS_PER_INSTANT`] events in a row were not later than `now`.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Instant, SimEvent)> {
        let Reverse((at, event)) = self.events.pop()?;

        self.events_this_instant = if at > now {
            0
        } else {
            self.events_this_instant + 1
        };
        assert!(
            self.events_this_instant < MAX_EVENTS_PER_INSTANT,
            "livelock: virtual time does not advance beyond {now:?}"
        );
        Some((at, event))
    }
}

/// An event in the simulator's discrete-event queue.
///
/// The derived order breaks ties between simultaneous events, so a run does not depend on the order
/// in which they were scheduled. Indices are `u32` to keep the queue compact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SimEvent {
    WriteDone { bot: u32 },
    DialDone { bot: u32 },
    Timer { bot: u32 },
    Resume { bot: u32 },
    Arrival { stream: u32, side: u8 },
}

impl SimEvent {
    pub(super) fn write_done(bot: usize) -> Self {
        Self::WriteDone { bot: to_u32(bot) }
    }

    pub(super) fn dial_done(bot: usize) -> Self {
        Self::DialDone { bot: to_u32(bot) }
    }

    pub(super) fn timer(bot: usize) -> Self {
        Self::Timer { bot: to_u32(bot) }
    }

    pub(super) fn resume(bot: usize) -> Self {
        Self::Resume { bot: to_u32(bot) }
    }

    pub(super) fn arrival(stream: usize, side: usize) -> Self {
        Self::Arrival {
            stream: to_u32(stream),
            side: side as u8,
        }
    }
}

fn to_u32(index: usize) -> u32 {
    u32::try_from(index).expect("bot and stream indices fit in 32 bits")
}
