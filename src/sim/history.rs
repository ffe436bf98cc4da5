//! Turns the event log of a simulated network into a timeline or a Mermaid sequence diagram.

use alloc::format;
use alloc::string::{String, ToString};
use core::ops::{Bound, RangeBounds};

use super::log::LogEntry;
use super::network::{BotRef, Network};
use super::timeline::{EventKind, Timeline, TimelineEvent};
use crate::time::Instant;

impl Network {
    /// Renders the logged events in the time range `range` as a [Mermaid] sequence diagram.
    ///
    /// The diagram is empty unless [`enable_log`](Self::enable_log) was called. Mermaid limits a
    /// diagram to 50,000 characters, so choose a short range of a long run. Events that do not fit
    /// are counted in a final note.
    ///
    /// [Mermaid]: https://mermaid.js.org/syntax/sequenceDiagram.html
    #[must_use]
    pub fn mermaid(&self, title: &str, range: impl RangeBounds<Instant>) -> String {
        let from = match range.start_bound() {
            Bound::Included(at) => at.as_nanos(),
            Bound::Excluded(at) => at.as_nanos().saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(at) => at.as_nanos(),
            Bound::Excluded(at) => at.as_nanos().saturating_sub(1),
            Bound::Unbounded => u64::MAX,
        };
        self.timeline(title)
            .between(Instant::from_nanos(from), Instant::from_nanos(to))
            .mermaid()
    }

    /// Returns the logged events as a timeline with one lane per bot.
    #[must_use]
    #[doc(hidden)]
    pub fn timeline(&self, title: &str) -> Timeline {
        let entries = self.log.iter().flat_map(|log| &log.entries);
        Timeline {
            title: title.to_string(),
            lanes: self.bots().map(|bot| self.lane_name(bot)).collect(),
            events: entries
                .map(|(at, entry)| timeline_event(*at, entry))
                .collect(),
        }
    }

    /// Returns when each link of the simulation run opened and closed. A link is listed once for
    /// each of its two bots that saw it open.
    #[doc(hidden)]
    #[must_use]
    pub fn link_lifetimes(&self) -> &[super::timeline::LinkLifetime] {
        self.log.as_ref().map_or(&[], |log| &log.links)
    }

    fn lane_name(&self, bot: BotRef) -> String {
        let Some(attack) = self.attack(bot) else {
            return format!("bot {}", bot.0);
        };
        // Show the name of the variant without its fields.
        let attack = format!("{attack:?}").to_lowercase();
        let name = attack.split(' ').next().unwrap_or_default();
        format!("bot {}, {name}", bot.0)
    }
}

fn timeline_event(at: Instant, entry: &LogEntry) -> TimelineEvent {
    let (lane, kind) = match entry.clone() {
        LogEntry::Frames {
            from,
            to,
            label,
            bytes,
            delivery,
        } => {
            let kind = EventKind::Frame {
                to,
                label,
                bytes,
                delivery,
                retransmit: false,
            };
            (from, kind)
        }
        LogEntry::Note {
            bot,
            text,
            severity,
        } => (bot, EventKind::Note { text, severity }),
        LogEntry::Down(bot) => (bot, EventKind::Down),
        LogEntry::Up(bot) => (bot, EventKind::Up),
    };
    TimelineEvent { at, lane, kind }
}
