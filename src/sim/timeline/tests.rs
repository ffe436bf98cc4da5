//! Tests of timeline filtering and Mermaid rendering.

use super::fixtures::*;
use super::scene::{Scene, SceneItem};
use super::*;

#[test]
fn sample_mermaid_matches_golden_file() {
    assert_golden("tests/golden/timeline.mmd", &sample_timeline().mermaid());
}

#[test]
fn hostile_text_is_escaped_in_mermaid() {
    let mermaid = hostile_timeline().mermaid();
    assert!(mermaid.contains(
        "title #60;script#62;alert#40;#34;1#34;#41;#60;/script#62; #38; #39;x#39;#59; #35;35#59;"
    ));
    for line in mermaid.lines() {
        let known = [
            "sequenceDiagram",
            "    title ",
            "    participant B",
            "    Note over B",
            "    B",
        ];
        assert!(known.iter().any(|start| line.starts_with(start)), "{line}");
        // Escaped text must contain no separator, comment or directive.
        let entities = line.matches('#').count();
        assert!(
            line.matches(':').count() <= 1 && line.matches(';').count() == entities,
            "{line}"
        );
        assert!(!line.contains(['%', '{', '}', '\u{0}']), "{line}");
    }
}

#[test]
fn cropping_diagram_to_time_range_keeps_in_flight_frames_and_ongoing_outages() {
    let part = sample_timeline().between(ms(95), ms(60_005));
    let expected = vec![
        event_at(95, 0, EventKind::Down),
        event_at(30_000, 0, EventKind::Up),
        frame(ms(60_000), 1, 2, "RECORD", Delivery::InFlight),
    ];
    assert_eq!(part.events, expected);
    assert_eq!(
        sample_timeline().between(Instant::ZERO, END),
        sample_timeline()
    );
}

#[test]
fn filtering_timeline_by_bot_keeps_frames_between_selected_bots() {
    let part = sample_timeline().select_lanes(&[1, 0, 1, 7]);
    assert_eq!(part.lanes, ["bob", "ann"]);
    assert_eq!(part.events[0], arrives(0, 1, 0, "CONNECT"));
    let to = |event: &TimelineEvent| {
        if let EventKind::Frame { to, .. } = event.kind {
            Some(to)
        } else {
            None
        }
    };
    assert!(
        part.events
            .iter()
            .all(|event| event.lane < 2 && to(event).is_none_or(|to| to < 2))
    );
    assert_eq!(part.events.len(), 7);
    assert_eq!(
        sample_timeline().select_lanes(&[0, 1, 2]),
        sample_timeline()
    );
}

#[test]
fn diagram_sorts_events_by_time() {
    let timeline = timeline_of(
        &["ann", "bob"],
        vec![arrives(50, 0, 1, "second"), arrives(0, 1, 0, "first")],
    );
    let scene = Scene::new(&timeline);
    let times: Vec<Instant> = scene.items.iter().map(SceneItem::at).collect();
    assert_eq!(times, [ms(0), ms(50)]);
}

#[test]
fn shortened_and_wrapped_text_fits_width() {
    assert_eq!(text::shorten("ann", 10.0, 50.0), "ann");
    let short = text::shorten("interbot1qqqqqqqqqqqqqqqqqqqqqqqqqqxyz", 10.0, 80.0);
    assert!(
        short.starts_with("interb") && short.ends_with("yz") && text::width(&short, 10.0) <= 80.0,
        "{short}"
    );
    assert_eq!(text::shorten("long name", 10.0, 0.0), "…");
    let lines = text::wrap(
        "one two threethreethreethree four five six seven eight",
        10.0,
        60.0,
        4,
    );
    assert_eq!((lines.len(), lines[0].as_str()), (4, "one two"));
    assert!(
        lines[3].ends_with('…') && lines.iter().all(|line| text::width(line, 10.0) <= 60.0),
        "{lines:?}"
    );
}
