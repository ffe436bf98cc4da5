//! Decides when a bot offers a text to a channel again, after lines have failed there.
//!
//! A refusal does not tell whether the bot is muted, or a filter rejects that one text. So each
//! failure delays its own key, for twice as long as before, and adds to a pause of the channel. New
//! keys may skip one failure's share of that pause. A muted bot thus tries rarely, and the retries
//! of rejected texts never hold up a new one.

use std::collections::BTreeMap;
use std::time::Duration;

/// A key's first delay, and what each failure adds to the channel's pause.
const RETRY_DELAY: Duration = Duration::from_secs(45);
const MAX_DELAY: Duration = Duration::from_hours(24);
/// Beyond this number of failed keys, the one whose delay ends first is forgotten.
const MAX_KEYS: usize = 256;

#[derive(Default)]
pub(super) struct Backoff {
    paused_until: Duration,
    keys: BTreeMap<String, Retry>,
}

#[derive(Default)]
struct Retry {
    at: Duration,
    delay: Duration,
}

impl Backoff {
    pub(super) fn allows(&self, key: &str, now: Duration) -> bool {
        match self.keys.get(key) {
            Some(retry) => retry.at.max(self.paused_until) <= now,
            None => self.paused_until <= now + RETRY_DELAY,
        }
    }

    /// Ends the channel's pause, because the bot is not muted.
    pub(super) fn record_success(&mut self) {
        self.paused_until = Duration::ZERO;
    }

    /// Returns the key's new delay.
    pub(super) fn record_failure(&mut self, key: &str, now: Duration) -> Duration {
        self.paused_until = self.paused_until.max(now) + RETRY_DELAY;

        let previous = self.keys.remove(key).unwrap_or_default();
        if self.keys.len() >= MAX_KEYS
            && let Some((first, _)) = self.keys.iter().min_by_key(|(_, retry)| retry.at)
        {
            self.keys.remove(&first.clone());
        }
        let delay = (2 * previous.delay).clamp(RETRY_DELAY, MAX_DELAY);
        let at = now + delay;
        self.keys.insert(key.into(), Retry { at, delay });
        delay
    }
}
