//! Sample event timelines for testing the sequence diagram renderer.

use super::{Delivery, EventKind, Instant, Severity, Timeline, TimelineEvent};

pub(super) const END: Instant = Instant::from_nanos(u64::MAX);
pub(super) const HOSTILE_TEXT: &str = "<script>alert(\"1\")</script> & 'x'; #35; %%{init: {}}%% style: x:y#z; end\n[a] (b) {c} -->> B0: \u{202e}\u{0}\u{b}";

pub(super) fn ms(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

pub(super) fn frame(
    at: Instant,
    lane: usize,
    to: usize,
    label: &str,
    delivery: Delivery,
) -> TimelineEvent {
    TimelineEvent {
        at,
        lane,
        kind: EventKind::Frame {
            to,
            label: label.into(),
            bytes: 24,
            delivery,
            retransmit: false,
        },
    }
}

pub(super) fn arrives(at: u64, lane: usize, to: usize, label: &str) -> TimelineEvent {
    frame(ms(at), lane, to, label, Delivery::Arrived(ms(at + 10)))
}

pub(super) fn note(at: u64, lane: usize, text: &str, severity: Severity) -> TimelineEvent {
    TimelineEvent {
        at: ms(at),
        lane,
        kind: EventKind::Note {
            text: text.into(),
            severity,
        },
    }
}

pub(super) fn event_at(at: u64, lane: usize, kind: EventKind) -> TimelineEvent {
    TimelineEvent {
        at: ms(at),
        lane,
        kind,
    }
}

pub(super) fn timeline_of(lanes: &[&str], events: Vec<TimelineEvent>) -> Timeline {
    Timeline {
        title: "Sample".into(),
        lanes: lanes.iter().map(|name| (*name).into()).collect(),
        events,
    }
}

/// Returns a test fixture for the diagram renderers: a timeline that contains every kind of event.
pub(super) fn sample_timeline() -> Timeline {
    let mut retransmission = frame(ms(70), 1, 2, "RECORD", Delivery::Arrived(ms(80)));
    if let EventKind::Frame { retransmit, .. } = &mut retransmission.kind {
        *retransmit = true;
    }
    let mut events = vec![
        arrives(0, 0, 1, "CONNECT"),
        note(10, 1, "tag is good", Severity::Success),
        arrives(10, 1, 0, "CONNECT+ACK"),
        arrives(30, 1, 0, "RECORD"),
        arrives(30, 1, 2, "RECORD"),
        frame(ms(45), 1, 2, "RECORD", Delivery::Lost),
        retransmission,
        event_at(90, 0, EventKind::Down),
        note(90, 0, "crash; its disk was slow", Severity::Error),
        event_at(30_000, 0, EventKind::Up),
    ];
    for round in 0..12 {
        events.push(arrives(60_000 + 20_000 * round, 1, 2, "RECORD"));
        events.push(arrives(60_300 + 20_000 * round, 2, 1, "RECORD"));
    }
    events.push(note(400_000, 2, "the end", Severity::Info));
    events.push(frame(ms(400_000), 0, 2, "RECORD", Delivery::InFlight));
    timeline_of(&["ann", "bob", "cid"], events)
}

/// Returns a test fixture for checking that diagram renderers escape text: a timeline whose title,
/// bot names, labels and notes all contain [`HOSTILE_TEXT`].
pub(super) fn hostile_timeline() -> Timeline {
    let events = vec![
        arrives(0, 0, 1, HOSTILE_TEXT),
        note(9, 1, HOSTILE_TEXT, Severity::Error),
        event_at(10, 0, EventKind::Down),
        note(11, 2, "", Severity::Info),
        arrives(12, 2, 0, ""),
    ];
    Timeline {
        title: HOSTILE_TEXT.into(),
        ..timeline_of(&[HOSTILE_TEXT, "end", ""], events)
    }
}

/// Compares `actual` with a golden file, which `INTERBOT_WRITE_GOLDEN=1` regenerates.
pub(super) fn assert_golden(relative_path: &str, actual: &str) {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(relative_path);
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, actual).expect("golden file is writable");
    }
    let expected = std::fs::read_to_string(&path).expect("golden file is readable");
    assert!(
        expected.replace("\r\n", "\n") == actual,
        "{relative_path} is stale: review the change and rerun with INTERBOT_WRITE_GOLDEN=1"
    );
}
