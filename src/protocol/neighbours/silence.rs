//! Notices when no live messages come: all neighbours may keep them back, so others are asked.

use core::time::Duration;

use crate::time::Instant;

/// Shorter silences are none.
const SHORT: Duration = Duration::from_secs(10);
/// Where they are usual, or when it is too late, nobody could tell what he heard last: it is served for two minutes.
const LONG: Duration = Duration::from_secs(60);
/// Whoever was told that there is nothing believes it for so long.
const CALM: Duration = Duration::from_secs(240);
/// A silence is so many times as long as what is usual.
const TIMES: u32 = 4;
/// A question that nobody answered by then is dropped: who had heard something would still name it.
const OPEN: Duration = Duration::from_secs(180);
/// So many who have nothing new show that there is nothing.
const AGREED: u8 = 5;
/// Most who are asked about one silence: as many as fit in that time.
const ASKED: u8 = 60;

#[derive(Debug, Default)]
pub(super) struct SilenceWatch {
    heard_at: Option<Instant>,
    /// The usual time between two live messages.
    gap: Duration,
    /// After a silence that meant nothing, the next one may last longer.
    calm_until: Instant,
    is_noticed: bool,
    /// How many are still to be asked.
    asks: u8,
    agreed: u8,
}

impl SilenceWatch {
    /// Somebody else's live message came.
    pub(super) fn end(&mut self, now: Instant) {
        let gap = self.heard_at.map_or(LONG, |at| now.since(at).min(LONG));
        self.gap = if self.heard_at.is_none() {
            gap
        } else {
            (self.gap * 7 + gap) / 8
        };
        self.heard_at = Some(now);
        (self.is_noticed, self.asks, self.agreed) = (false, 0, 0);
    }

    /// When it is too long.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let heard_at = self.heard_at.filter(|_| !self.is_noticed)?;
        let at = (heard_at + (self.gap * TIMES).max(SHORT)).max(self.calm_until);
        Some(at).filter(|at| at.since(heard_at) <= LONG)
    }

    /// Whether it just became too long: others are to be asked.
    pub(super) fn begins(&mut self, now: Instant) -> bool {
        let begins = self.due_at().is_some_and(|at| at <= now);
        let is_late = self.heard_at.is_some_and(|at| now.since(at) > LONG + SHORT);
        if begins {
            (self.is_noticed, self.asks) = (true, if is_late { 0 } else { ASKED });
        }
        begins && !is_late
    }

    /// Whether one more is to be asked soon.
    pub(super) fn ask(&mut self, now: Instant) -> bool {
        if self.heard_at.is_none_or(|at| now.since(at) > OPEN) {
            self.asks = 0;
        }
        let asks = self.asks > 0;
        self.asks = self.asks.saturating_sub(1);
        asks
    }

    /// Somebody who knows what is live has nothing new.
    pub(super) fn agree(&mut self, now: Instant) {
        if self.asks > 0 {
            self.agreed += 1;
            if self.agreed == AGREED {
                (self.asks, self.calm_until) = (0, now + CALM);
            }
        }
    }
}
