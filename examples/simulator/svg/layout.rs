//! The geometry of a sequence diagram.

use std::time::Duration;

use interbot::Instant;

use super::text::Rect;

/// The horizontal geometry of a sequence diagram, with one column per bot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Page {
    pub(super) column: f64,
    pub(super) left: f64,
    pub(super) width: f64,
    pub(super) font: f64,
    /// Whether the bot names above the diagram are rotated because the columns are too narrow for
    /// them.
    pub(super) slanted: bool,
}

impl Page {
    pub(super) fn new(lanes: usize) -> Self {
        let gaps = lanes.saturating_sub(1).max(1) as f64;
        // 50 lanes fit on a screen of 1,400 pixels, and two lanes are at most 400 pixels apart.
        let column = (1_100.0 / gaps).floor().clamp(24.0, 400.0);
        let slanted = column < 90.0;
        let left = if slanted {
            36.0
        } else {
            (column / 2.0).min(110.0)
        };
        let right = if slanted { 96.0 } else { left };
        let width = left + column * lanes.saturating_sub(1) as f64 + right;
        Self {
            column,
            left,
            width: width.max(440.0),
            font: if slanted { 10.0 } else { 12.0 },
            slanted,
        }
    }

    pub(super) fn x(&self, lane: usize) -> f64 {
        self.left + self.column * lane as f64
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Area {
    pub(super) left: f64,
    pub(super) right: f64,
    pub(super) top: f64,
    pub(super) bottom: f64,
}

impl Area {
    pub(super) fn intersects(&self, other: &Self) -> bool {
        self.left < other.right
            && other.left < self.right
            && self.top < other.bottom
            && other.top < self.bottom
    }

    pub(super) fn shifted_down(self, by: f64) -> Self {
        Self {
            top: self.top + by,
            bottom: self.bottom + by,
            ..self
        }
    }
}

#[derive(Debug)]
pub(super) struct Arrow {
    pub(super) item: usize,
    /// The index of this arrow among those drawn for one diagram element: a multicast has one arrow
    /// per recipient, and a group of periodic messages has one per distinct message.
    pub(super) head: usize,
    pub(super) from: (f64, f64),
    pub(super) to: (f64, f64),
}

#[derive(Debug)]
pub(super) struct LabelBox {
    pub(super) item: usize,
    pub(super) head: usize,
    pub(super) text: String,
    pub(super) area: Area,
    /// Whether the arrow's label is drawn to the left of the sender's lifeline, and right-aligned
    /// to it.
    pub(super) right_aligned: bool,
}

#[derive(Debug)]
pub(super) struct Note {
    pub(super) item: usize,
    pub(super) lines: Vec<String>,
    pub(super) area: Area,
}

#[derive(Debug)]
pub(super) struct Tick {
    pub(super) y: f64,
    pub(super) at: Instant,
    pub(super) text: String,
}

/// A period that the sequence diagram collapses into a band of fixed height, regardless of its
/// duration.
#[derive(Debug)]
pub(super) struct Fold {
    pub(super) top: f64,
    pub(super) bottom: f64,
    pub(super) length: Duration,
    /// `true` if this collapsed period of the sequence diagram contains periodic messages, such as
    /// keepalives, and `false` if it is idle.
    pub(super) run: bool,
}

impl Fold {
    /// Returns the rectangle of the horizontal band that marks a collapsed period in the sequence
    /// diagram. The band extends past both edges of an image of the given width.
    pub(super) const fn area(&self, width: f64) -> Rect {
        Rect(-5.0, self.top, width + 10.0, self.bottom - self.top)
    }
}

#[derive(Debug)]
pub(super) struct OutageBar {
    pub(super) lane: usize,
    pub(super) from: (f64, Option<Instant>),
    pub(super) to: (f64, Option<Instant>),
}

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) page: Page,
    pub(super) height: f64,
    pub(super) arrows: Vec<Arrow>,
    pub(super) labels: Vec<LabelBox>,
    pub(super) notes: Vec<Note>,
    pub(super) ticks: Vec<Tick>,
    pub(super) folds: Vec<Fold>,
    pub(super) outages: Vec<OutageBar>,
}
