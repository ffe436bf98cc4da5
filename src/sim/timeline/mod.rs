//! Event timelines of simulation runs, and their rendering as Mermaid sequence diagrams.
//!
//! A [`Timeline`] is plain data. Rendering is deterministic and escapes all text. Events that do
//! not fit in a diagram are omitted and counted in a final note.
//!
//! ```
//! use interbot::Instant;
//! use interbot::sim::timeline::{Delivery, EventKind, Timeline, TimelineEvent};
//!
//! let kind = EventKind::Frame {
//!     to: 1,
//!     label: "CONNECT".into(),
//!     bytes: 91,
//!     delivery: Delivery::Arrived(Instant::from_millis(10)),
//!     retransmit: false,
//! };
//! let timeline = Timeline {
//!     title: "A dial".into(),
//!     lanes: vec!["ann".into(), "bob".into()],
//!     events: vec![TimelineEvent { at: Instant::ZERO, lane: 0, kind }],
//! };
//! assert_eq!(
//!     timeline.mermaid(),
//!     "sequenceDiagram\n    title A dial\n    participant B0 as ann\n    \
//!      participant B1 as bob\n    B0->>B1: CONNECT, 91 B\n"
//! );
//! ```

#[cfg(test)]
mod fixtures;
mod mermaid;
pub mod scene;
#[cfg(test)]
mod tests;
pub mod text;

use alloc::string::String;
use alloc::vec::Vec;

use crate::time::Instant;

/// The events of a simulation run, prepared for a sequence diagram with one column (lane) per bot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// The title of the diagram, which may be empty.
    pub title: String,
    /// The name of each lane (a bot's column in the sequence diagram).
    pub lanes: Vec<String>,
    /// The events in chronological order. Simultaneous events are in causal order.
    pub events: Vec<TimelineEvent>,
}

/// One event of a [`Timeline`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimelineEvent {
    /// The time of the event in the sequence diagram. For a network frame, this is the time at
    /// which it was sent.
    pub at: Instant,
    /// The bot at which the event happened, as an index into [`Timeline::lanes`]. Events with an
    /// invalid index are counted but not drawn.
    pub lane: usize,
    /// What happened at the bot: a sent frame, a note, a shutdown or a restart.
    pub kind: EventKind,
}

/// The kinds of [`TimelineEvent`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The bot sent a frame of bytes to another bot.
    Frame {
        /// Index of the receiving bot's column in the sequence diagram.
        to: usize,
        /// The label of the network frame's arrow in the sequence diagram, such as `CONNECT`.
        label: String,
        /// Size of the frame in bytes.
        bytes: usize,
        /// Whether the network frame reached its receiver, and if so, when.
        delivery: Delivery,
        /// Whether the frame is a retransmission.
        retransmit: bool,
    },
    /// A text note in a bot's column of the sequence diagram.
    Note {
        /// The text of the note, which a diagram may truncate.
        text: String,
        /// The severity of the note, which selects its icon and colour.
        severity: Severity,
    },
    /// The bot crashed or stopped.
    Down,
    /// The bot restarted.
    Up,
}

/// What became of a network frame shown in a sequence diagram: it arrived, was lost, or is still in
/// flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Delivery {
    /// The network frame arrived at the given time. If that is before the send time, the diagram
    /// uses the send time.
    Arrived(Instant),
    /// The network frame was sent but never reached its receiver.
    Lost,
    /// The frame was still in flight at the end of the timeline.
    InFlight,
}

/// The severity of a note in a sequence diagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Severity {
    /// The note in the sequence diagram reports a success, such as a link that opened.
    Success,
    /// The note in the sequence diagram is informational, and reports neither success nor failure.
    #[default]
    Info,
    /// The note in the sequence diagram reports a fault or failure.
    Error,
}

/// The lifetime of a link as one of its endpoints observed it.
#[derive(Clone, Debug)]
pub struct LinkLifetime {
    /// Index of the bot that observed the link opening and closing.
    pub bot: usize,
    /// Index of the bot at the other end of the link.
    pub peer: usize,
    /// When the link opened.
    pub from: Instant,
    /// When and why the link closed, or `None` if it is still open.
    pub to: Option<(Instant, String)>,
}

impl Timeline {
    /// Renders the timeline as a Mermaid `sequenceDiagram`.
    ///
    /// Lost frames end in a cross, retransmissions are dotted, and frames in flight have an open
    /// arrowhead. Idle periods become notes. The output stays below Mermaid's default limit of
    /// 50,000 characters.
    #[must_use]
    pub fn mermaid(&self) -> String {
        mermaid::render(self)
    }

    /// Returns the part of the timeline from `from` to `to`, inclusive.
    ///
    /// Frames are selected by departure time, and those that arrive after `to` become in flight. A
    /// bot that is down at `from` gets an [`EventKind::Down`] event at that time.
    #[must_use]
    pub fn between(&self, from: Instant, to: Instant) -> Self {
        let mut down: Vec<bool> = self.lanes.iter().map(|_| false).collect();
        for event in self.events.iter().filter(|event| event.at < from) {
            if let (Some(down), EventKind::Down | EventKind::Up) =
                (down.get_mut(event.lane), &event.kind)
            {
                *down = event.kind == EventKind::Down;
            }
        }
        let still_down = down.iter().enumerate().filter(|(_, down)| **down);
        let mut events: Vec<TimelineEvent> = still_down
            .map(|(lane, _)| TimelineEvent {
                at: from,
                lane,
                kind: EventKind::Down,
            })
            .collect();
        for event in self
            .events
            .iter()
            .filter(|event| event.at >= from && event.at <= to)
        {
            let mut event = event.clone();
            if let EventKind::Frame { delivery, .. } = &mut event.kind
                && matches!(delivery, Delivery::Arrived(at) if *at > to)
            {
                *delivery = Delivery::InFlight;
            }
            events.push(event);
        }
        Self {
            title: self.title.clone(),
            lanes: self.lanes.clone(),
            events,
        }
    }

    /// Returns a copy of the timeline that shows only the given bots, in the given order, and the
    /// frames exchanged between them.
    ///
    /// Invalid and repeated lane indices are ignored.
    #[must_use]
    pub fn select_lanes(&self, lanes: &[usize]) -> Self {
        let mut indices: Vec<Option<usize>> = self.lanes.iter().map(|_| None).collect();
        let mut names = Vec::new();
        for lane in lanes {
            if let (Some(index @ None), Some(name)) =
                (indices.get_mut(*lane), self.lanes.get(*lane))
            {
                *index = Some(names.len());
                names.push(name.clone());
            }
        }
        let index = |lane: usize| indices.get(lane).copied().flatten();
        let events = self.events.iter().filter_map(|event| {
            let mut event = TimelineEvent {
                lane: index(event.lane)?,
                ..event.clone()
            };
            if let EventKind::Frame { to, .. } = &mut event.kind {
                *to = index(*to)?;
            }
            Some(event)
        });
        Self {
            title: self.title.clone(),
            lanes: names,
            events: events.collect(),
        }
    }
}
