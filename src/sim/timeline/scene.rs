//! Prepares an event timeline for drawing as a sequence diagram: validates and sorts the events,
//! merges repeated ones, and limits their number.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Delivery, EventKind, Severity, Timeline, TimelineEvent};
use crate::time::Instant;

/// Maximum number of message arrows in a sequence diagram. A diagram of this size is dozens of
/// screens long.
pub const MAX_FRAMES: usize = 2_000;
/// Maximum number of notes, shutdowns and restarts in a sequence diagram.
pub const MAX_OTHER_EVENTS: usize = 2_000;
/// The minimum number of repetitions at which a sequence diagram draws a periodic frame, such as a
/// keepalive, as a single arrow.
const MIN_RUN_LENGTH: usize = 4;

/// A group of identical network frames that one bot sent to several bots at the same instant. The
/// sequence diagram draws them with one shared label.
#[derive(Debug)]
pub struct FanOut<'a> {
    /// The time at which the frames were sent.
    pub at: Instant,
    /// Index of the sending bot's column in the sequence diagram.
    pub lane: usize,
    /// The text with which the sequence diagram labels the frames' arrows.
    pub label: &'a str,
    /// Size of each frame in bytes.
    pub bytes: usize,
    /// Whether the frames are retransmissions.
    pub retransmit: bool,
    /// One pair per recipient of the frame: the recipient's column in the sequence diagram, and
    /// whether and when the frame arrived.
    pub targets: Vec<(usize, Delivery)>,
}

/// A frame, such as a keepalive, that one bot sent periodically to another.
#[derive(Debug)]
pub struct RepeatedFrame<'a> {
    /// Index of the sending bot's column in the sequence diagram.
    pub lane: usize,
    /// Index of the receiving bot's column in the sequence diagram.
    pub to: usize,
    /// The text with which the sequence diagram labels the repeated frame's arrow.
    pub label: &'a str,
    /// Size of each frame in bytes.
    pub bytes: usize,
    /// Number of times that the frame was sent.
    pub count: usize,
}

/// One element of a diagram, which may stand for several timeline events.
#[derive(Debug)]
#[allow(
    missing_docs,
    reason = "the fields mirror those of `TimelineEvent` and `EventKind`"
)]
pub enum SceneItem<'a> {
    /// A diagram element for one network frame, or for identical frames that a bot sent to several
    /// bots at once.
    FanOut(FanOut<'a>),
    /// A period that contains only periodic frames, such as keepalives, and is drawn collapsed.
    Run {
        from: Instant,
        to: Instant,
        frames: Vec<RepeatedFrame<'a>>,
    },
    /// A text note in a bot's column of the sequence diagram.
    Note {
        at: Instant,
        lane: usize,
        text: &'a str,
        severity: Severity,
    },
    /// A bot crashed or stopped.
    Down { at: Instant, lane: usize },
    /// A bot restarted.
    Up { at: Instant, lane: usize },
}

impl SceneItem<'_> {
    /// Returns the time at which this diagram element starts.
    #[must_use]
    pub fn at(&self) -> Instant {
        match self {
            Self::FanOut(FanOut { at, .. }) | Self::Run { from: at, .. } => *at,
            Self::Note { at, .. } | Self::Down { at, .. } | Self::Up { at, .. } => *at,
        }
    }
}

/// The elements of the sequence diagram for a [`Timeline`], with traffic statistics that also count
/// the events which are not drawn.
#[derive(Debug)]
pub struct Scene<'a> {
    /// The elements to draw in the sequence diagram, in chronological order.
    pub items: Vec<SceneItem<'a>>,
    /// The median transit time of a frame, which sets the time scale of the diagram.
    pub typical_transit: Duration,
    /// Total number of frames sent in the timeline, including those that are not drawn.
    pub frames: usize,
    /// Total size of all frames in bytes.
    pub bytes: u128,
    /// Number of lost frames.
    pub lost: usize,
    /// Number of retransmitted frames.
    pub retransmitted: usize,
    /// Number of network frames left out of the sequence diagram because it is limited to
    /// [`MAX_FRAMES`] arrows.
    pub frames_omitted: usize,
    /// The send time of the first frame that was left out of the diagram because of its size limit.
    pub first_omitted_at: Option<Instant>,
    /// Number of notes, shutdowns and restarts left out of the sequence diagram because it is
    /// limited to [`MAX_OTHER_EVENTS`] of them.
    pub others_omitted: usize,
    /// Number of timeline events that are not drawn because they refer to a lane (bot) that does
    /// not exist.
    pub invalid_lane_events: usize,
    /// The first and last instant of the timeline, or `None` if it has no valid events.
    pub range: Option<(Instant, Instant)>,
}

/// The diagram collapses idle periods that are longer than this multiple of the median frame
/// transit time.
const IDLE_TRANSITS: u32 = 6;

impl<'a> Scene<'a> {
    /// Converts the events of `timeline` into the elements of a sequence diagram.
    #[must_use]
    pub fn new(timeline: &'a Timeline) -> Self {
        let lanes = timeline.lanes.len();
        let exists = |event: &&TimelineEvent| {
            event.lane < lanes && !matches!(event.kind, EventKind::Frame { to, .. } if to >= lanes)
        };
        let mut events: Vec<&TimelineEvent> = timeline.events.iter().filter(exists).collect();
        events.sort_by_key(|event| event.at);
        let mut scene = Scene {
            items: Vec::new(),
            typical_transit: typical_transit(&events),
            frames: 0,
            bytes: 0,
            lost: 0,
            retransmitted: 0,
            frames_omitted: 0,
            first_omitted_at: None,
            others_omitted: 0,
            invalid_lane_events: timeline.events.len() - events.len(),
            range: None,
        };
        for event in &events {
            scene.count(event);
        }
        let runs = find_runs(&events, scene.idle_threshold());
        scene.build_items(&events, &runs);
        scene
    }

    /// Returns the duration above which the diagram collapses an idle period.
    #[must_use]
    pub fn idle_threshold(&self) -> Duration {
        self.typical_transit.saturating_mul(IDLE_TRANSITS)
    }

    fn count(&mut self, event: &TimelineEvent) {
        let mut last = event.at;
        if let EventKind::Frame {
            bytes,
            delivery,
            retransmit,
            ..
        } = &event.kind
        {
            self.frames += 1;
            self.bytes += *bytes as u128;
            self.lost += usize::from(*delivery == Delivery::Lost);
            self.retransmitted += usize::from(*retransmit);
            if let Delivery::Arrived(at) = delivery {
                last = last.max(*at);
            }
        }
        let (from, to) = self.range.unwrap_or((event.at, last));
        self.range = Some((from, to.max(last)));
    }

    fn build_items(&mut self, events: &[&'a TimelineEvent], runs: &[(usize, usize)]) {
        let (mut drawn, mut others, mut next) = (0, 0, 0);
        let mut runs = runs.iter().copied().peekable();
        while let Some(event) = events.get(next) {
            if let Some((from, to)) = runs.next_if(|(from, _)| *from == next) {
                let mut frames = group_repeated(&events[from..to]);
                next = to;
                let rest = frames.split_off(frames.len().min(MAX_FRAMES - drawn));
                if !rest.is_empty() {
                    self.omit_frames(event.at, rest.iter().map(|repeated| repeated.count).sum());
                }
                if !frames.is_empty() {
                    drawn += frames.len();
                    self.items.push(SceneItem::Run {
                        from: event.at,
                        to: events[to - 1].at,
                        frames,
                    });
                }
                continue;
            }
            next += 1;
            let at = event.at;
            let lane = event.lane;
            if let EventKind::Frame {
                to,
                label,
                bytes,
                delivery,
                retransmit,
            } = &event.kind
            {
                if drawn >= MAX_FRAMES {
                    self.omit_frames(at, 1);
                    continue;
                }
                drawn += 1;
                let fan = FanOut {
                    at,
                    lane,
                    label,
                    bytes: *bytes,
                    retransmit: *retransmit,
                    targets: vec![(*to, *delivery)],
                };
                match self.items.last_mut() {
                    Some(SceneItem::FanOut(last)) if last.can_merge(&fan) => {
                        last.targets.push((*to, *delivery))
                    }
                    _ => self.items.push(SceneItem::FanOut(fan)),
                }
            } else if others >= MAX_OTHER_EVENTS {
                self.others_omitted += 1;
            } else {
                others += 1;
                self.items.push(match &event.kind {
                    EventKind::Note { text, severity } => SceneItem::Note {
                        at,
                        lane,
                        text,
                        severity: *severity,
                    },
                    EventKind::Down => SceneItem::Down { at, lane },
                    EventKind::Up | EventKind::Frame { .. } => SceneItem::Up { at, lane },
                });
            }
        }
    }

    fn omit_frames(&mut self, at: Instant, frames: usize) {
        self.first_omitted_at.get_or_insert(at);
        self.frames_omitted += frames;
    }
}

impl FanOut<'_> {
    /// Returns `true` if `other` is an identical network frame, sent at the same time to another
    /// bot, so that the sequence diagram can draw both with one label.
    fn can_merge(&self, other: &FanOut<'_>) -> bool {
        let to = other.targets.first().map(|(to, _)| *to);
        (self.at, self.lane, self.label, self.bytes, self.retransmit)
            == (
                other.at,
                other.lane,
                other.label,
                other.bytes,
                other.retransmit,
            )
            && self.targets.iter().all(|(head, _)| Some(*head) != to)
            && to != Some(self.lane)
    }
}

/// Returns the duration that sets a sequence diagram's time scale: the median transit time of its
/// frames, or failing that the median gap between events, or 1 ns.
fn typical_transit(events: &[&TimelineEvent]) -> Duration {
    let transit = |event: &&TimelineEvent| match event.kind {
        EventKind::Frame {
            delivery: Delivery::Arrived(at),
            ..
        } => Some(at.since(event.at)),
        _ => None,
    };
    let median = |spans: &mut dyn Iterator<Item = Duration>| {
        let mut spans: Vec<Duration> = spans.filter(|duration| !duration.is_zero()).collect();
        spans.sort_unstable();
        spans.get(spans.len() / 2).copied()
    };
    let gaps = &mut events.windows(2).map(|pair| pair[1].at.since(pair[0].at));
    median(&mut events.iter().filter_map(transit))
        .or_else(|| median(gaps))
        .unwrap_or(Duration::from_nanos(1))
}

type FrameKey<'a> = (usize, usize, &'a str, usize);

/// Returns the key by which a sequence diagram groups repeated network frames: sender, receiver,
/// label and size. Returns `None` for other events, and for undelivered or retransmitted frames.
fn frame_key<'a>(event: &&'a TimelineEvent) -> Option<FrameKey<'a>> {
    match &event.kind {
        EventKind::Frame {
            to,
            label,
            bytes,
            delivery: Delivery::Arrived(_),
            retransmit: false,
        } => Some((event.lane, *to, label, *bytes)),
        _ => None,
    }
}

fn group_repeated<'a>(events: &[&'a TimelineEvent]) -> Vec<RepeatedFrame<'a>> {
    let mut all: Vec<RepeatedFrame<'a>> = Vec::new();
    let mut indices: BTreeMap<FrameKey<'_>, usize> = BTreeMap::new();
    for (lane, to, label, bytes) in events.iter().filter_map(frame_key) {
        let index = *indices.entry((lane, to, label, bytes)).or_insert(all.len());
        match all.get_mut(index) {
            Some(repeated) => repeated.count += 1,
            None => all.push(RepeatedFrame {
                lane,
                to,
                label,
                bytes,
                count: 1,
            }),
        }
    }
    all
}

/// Returns the index ranges of `events` that consist only of periodic frames, such as keepalives.
///
/// Splits the events at each non-periodic one and examines the pieces again, because a frame may be
/// too rare within a piece to count as periodic.
fn find_runs(events: &[&TimelineEvent], idle: Duration) -> Vec<(usize, usize)> {
    let mut found = Vec::new();
    let mut open = vec![(0, events.len())];
    while let Some((from, to)) = open.pop() {
        let piece = &events[from..to];
        let mut seen: BTreeMap<FrameKey<'_>, (usize, Instant, Instant)> = BTreeMap::new();
        for event in piece {
            if let Some(key) = frame_key(event) {
                let (count, _, last) = seen.entry(key).or_insert((0, event.at, event.at));
                (*count, *last) = (*count + 1, event.at);
            }
        }
        let repeats = |event: &&TimelineEvent| {
            frame_key(event)
                .and_then(|key| seen.get(&key))
                .is_some_and(|(count, first, last)| {
                    let times = u32::try_from(*count - 1).unwrap_or(u32::MAX);
                    *count >= MIN_RUN_LENGTH && last.since(*first) > idle.saturating_mul(times)
                })
        };
        if !piece.is_empty() && piece.iter().all(repeats) {
            found.push((from, to));
            continue;
        }
        let mut start = None;
        for (index, event) in piece.iter().enumerate() {
            match (repeats(event), start) {
                (true, None) => start = Some(from + index),
                (false, Some(begin)) => {
                    open.push((begin, from + index));
                    start = None;
                }
                _ => {}
            }
        }
        if let Some(begin) = start {
            open.push((begin, to));
        }
    }
    found.sort_unstable();
    found
}
