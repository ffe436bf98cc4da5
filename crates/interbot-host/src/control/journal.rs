//! The recent events of a bot, for clients that were not subscribed when they happened.

use std::collections::VecDeque;
use std::time::SystemTime;

use interbot::UnixMillis;
use interbot::api::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of events that are kept.
const CAPACITY: usize = 200;

/// Lists up to 200 events of the `events` subscription since the bot started, newest first.
///
/// An event that has recurred is listed once. The progress of synchronisation is omitted.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RecentEvents {}

/// An event, and its time.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct PastEvent {
    /// When the event last occurred.
    pub occurred_at: UnixMillis,
    /// The event.
    pub event: Event,
}

/// The events, newest first.
#[derive(Default)]
pub(super) struct Journal(VecDeque<PastEvent>);

impl Journal {
    pub(super) fn record(&mut self, event: Event) {
        if matches!(event, Event::SyncChanged(_) | Event::SyncProgress { .. }) {
            return;
        }

        // A recurring event replaces its earlier occurrence. Otherwise the failed dials of one
        // absent member would displace everything else.
        self.0.retain(|past| past.event != event);
        self.0.truncate(CAPACITY - 1);
        self.0.push_front(PastEvent {
            occurred_at: SystemTime::now().into(),
            event,
        });
    }

    pub(super) fn events(&self) -> Vec<PastEvent> {
        self.0.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_is_bounded_and_lists_a_repeated_event_once() {
        let mut journal = Journal::default();
        for count in (0..1_000).chain([998; 1_000]) {
            journal.record(Event::Lagged { count });
        }
        let events: Vec<_> = journal.0.into_iter().map(|past| past.event).collect();
        let expected = [998, 999].into_iter().chain((800..998).rev());
        let expected: Vec<_> = expected.map(|count| Event::Lagged { count }).collect();
        assert_eq!(events, expected);
    }
}
