//! Tests of the SVG and HTML diagram renderer. Set `INTERBOT_WRITE_GOLDEN=1` to regenerate the
//! golden file.

#[path = "../../../src/sim/timeline/fixtures.rs"]
mod fixtures;

use std::time::Duration;

use interbot::Instant;
use interbot::sim::timeline::scene::{MAX_FRAMES, Scene};
use interbot::sim::timeline::{Delivery, EventKind, Severity, Timeline, TimelineEvent};
use proptest::prelude::*;

use self::fixtures::*;
use super::layout::{Area, Layout};
use super::layout_builder::lay_out;
use super::{LinkSpan, Outage, Series, convergence, html, link_map, text};

/// Asserts that tags are balanced and that text contains no unescaped `<`, `>` or `&`.
fn assert_well_formed(markup: &str) {
    let mut open: Vec<&str> = Vec::new();
    // Skip style sheets, which are not markup.
    let mut markup = markup.to_owned();
    while let (Some(from), Some(to)) = (markup.find("<style>"), markup.find("</style>")) {
        markup.replace_range(from..to + "</style>".len(), "");
    }
    let mut rest = markup.strip_prefix("<!DOCTYPE html>").unwrap_or(&markup);
    while let Some(start) = rest.find('<') {
        assert_text(&rest[..start]);
        let end = start + rest[start..].find('>').expect("unterminated tag");
        let tag = &rest[start + 1..end];
        assert!(
            tag.matches('"').count().is_multiple_of(2) && !tag.contains("inf"),
            "<{tag}>"
        );
        let name = tag
            .split([' ', '/'])
            .find(|part| !part.is_empty())
            .expect("empty tag");
        if tag.starts_with('/') {
            assert_eq!(open.pop(), Some(name));
        } else if !tag.ends_with('/') && name != "meta" {
            open.push(name);
        }
        rest = &rest[end + 1..];
    }
    assert_text(rest);
    assert!(open.is_empty(), "{open:?}");
    let forbidden = |c: char| c.is_control() && c != '\n';
    assert!(!markup.contains(forbidden) && !markup.contains('\u{202e}'));
    assert!(!markup.contains("NaN") && !markup.contains("<script"));
}

fn assert_text(text: &str) {
    assert!(!text.contains('>'), "{text}");
    for (index, _) in text.match_indices('&') {
        let known = ["&amp;", "&lt;", "&gt;", "&quot;", "&#39;"];
        assert!(
            known.iter().any(|entity| text[index..].starts_with(entity)),
            "{text}"
        );
    }
}

fn laid_out<T>(timeline: &Timeline, inspect: impl FnOnce(&Scene<'_>, &Layout) -> T) -> T {
    let scene = Scene::new(timeline);
    inspect(&scene, &lay_out(&scene, timeline.lanes.len()))
}

#[test]
fn sample_html_matches_golden_file() {
    assert_golden("svg/sample.html", &html(&sample_timeline()));
}

#[test]
fn hostile_text_is_escaped_in_html_and_svg() {
    let hostile = hostile_timeline();
    let page = html(&hostile);
    assert_well_formed(&page);
    assert!(page.contains("&lt;script&gt;alert(&quot;1&quot;)&lt;/script&gt; &amp; &#39;x&#39;"));
    let links = [LinkSpan {
        a: 0,
        b: 1,
        from: ms(0),
        to: Some(ms(1)),
        close_reason: HOSTILE_TEXT.into(),
    }];
    assert_well_formed(&link_map(
        HOSTILE_TEXT,
        &hostile.lanes,
        &links,
        &[Outage {
            lane: 0,
            from: ms(0),
            to: None,
        }],
        ms(5),
    ));
    assert_well_formed(&convergence(
        HOSTILE_TEXT,
        &[Series {
            name: HOSTILE_TEXT.into(),
            points: vec![(ms(1), 0.5)],
        }],
    ));
}

#[test]
fn diagram_without_data_renders_placeholder() {
    for lanes in [&[][..], &["ann"], &["ann", "bob"]] {
        let page = html(&timeline_of(lanes, vec![]));
        assert_well_formed(&page);
        assert!(page.contains("no events"));
        assert!(
            timeline_of(lanes, vec![])
                .mermaid()
                .contains("Note over B0")
        );
    }
    for plot in [convergence("", &[]), convergence("x", &[Series::default()])] {
        assert_well_formed(&plot);
        assert!(plot.contains("no data"));
    }
    let map = link_map("", &[], &[], &[], Instant::ZERO);
    assert_well_formed(&map);
    assert!(map.contains("no links"));
}

#[test]
fn timeline_with_extreme_timestamps_renders() {
    for instants in [
        [Instant::ZERO; 3],
        [END; 3],
        [ms(5); 3],
        [Instant::ZERO, ms(1), END],
    ] {
        let [first, next, last] = instants;
        let mut events = vec![
            frame(first, 0, 1, "a", Delivery::Arrived(next)),
            frame(next, 1, 0, "b", Delivery::Arrived(first)),
        ];
        events.push(frame(last, 0, 0, "c", Delivery::Arrived(last)));
        events.push(TimelineEvent {
            at: last,
            lane: 0,
            kind: EventKind::Up,
        });
        let timeline = timeline_of(&["ann", "bob"], events);
        assert_well_formed(&html(&timeline));
        assert!(timeline.mermaid().starts_with("sequenceDiagram"));
        let series = Series {
            name: "s".into(),
            points: vec![(last, f64::NAN), (first, 0.2), (next, f64::INFINITY)],
        };
        assert_well_formed(&convergence("", &[series]));
        let link = LinkSpan {
            a: 0,
            b: 1,
            from: last,
            to: Some(first),
            close_reason: "?".into(),
        };
        assert_well_formed(&link_map(
            "",
            &timeline.lanes,
            &[link],
            &[Outage {
                lane: 1,
                from: last,
                to: Some(next),
            }],
            next,
        ));
    }
}

/// Generates a random sequence diagram event at `at` milliseconds, for property tests. A generated
/// message may be addressed to a bot that does not exist.
fn any_event_kind(at: u64, lanes: usize) -> impl Strategy<Value = EventKind> {
    let delivery = prop_oneof![
        4 => (0..40_u64).prop_map(move |later| Delivery::Arrived(ms(at + later))),
        1 => Just(Delivery::Lost),
        1 => Just(Delivery::InFlight),
    ];
    let frame = (
        0..lanes + 1,
        "[A-Z+ ]{0,24}",
        0..9_999_999_usize,
        delivery,
        any::<bool>(),
    )
        .prop_map(
            |(to, label, bytes, delivery, retransmit)| EventKind::Frame {
                to,
                label,
                bytes,
                delivery,
                retransmit,
            },
        );
    let note = "[a-z é]{0,90}".prop_map(|text| EventKind::Note {
        text,
        severity: Severity::Info,
    });
    prop_oneof![8 => frame, 2 => note, 1 => Just(EventKind::Down), 1 => Just(EventKind::Up)]
}

fn any_timeline() -> impl Strategy<Value = Timeline> {
    let lanes = prop_oneof![Just(1_usize), Just(2), Just(3), Just(12), Just(50)];
    lanes.prop_flat_map(|lanes| {
        let time = prop_oneof![8 => 0..60_u64, 1 => Just(100_000_u64)];
        let event = time.prop_flat_map(move |at| {
            (0..lanes, any_event_kind(at, lanes))
                .prop_map(move |(lane, kind)| event_at(at, lane, kind))
        });
        prop::collection::vec(event, 0..120).prop_map(move |events| Timeline {
            title: String::new(),
            lanes: (0..lanes)
                .map(|lane| format!("bot {lane} with a long name"))
                .collect(),
            events,
        })
    })
}

/// Asserts that no text in the diagram overlaps other text or a collapsed idle period, and that
/// time runs downwards.
fn assert_valid_layout(layout: &Layout) {
    let labels = layout.labels.iter().map(|label| label.area);
    let texts: Vec<Area> = labels
        .chain(layout.notes.iter().map(|note| note.area))
        .collect();
    for (index, text) in texts.iter().enumerate() {
        assert!(text.left >= 0.0 && text.right <= layout.page.width);
        assert!(text.bottom <= layout.height);
        assert!(
            texts[..index].iter().all(|other| !other.intersects(text)),
            "{text:?}"
        );
        for fold in layout.folds.iter().filter(|fold| !fold.run) {
            assert!(text.bottom <= fold.top || text.top >= fold.bottom);
        }
    }
    for pair in layout.ticks.windows(2) {
        assert!(pair[0].y < pair[1].y && pair[0].at <= pair[1].at);
    }
    assert!(layout.arrows.iter().all(|arrow| arrow.from.1 <= arrow.to.1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn diagram_layout_has_no_overlaps_and_monotonic_time(timeline in any_timeline()) {
        assert_well_formed(&html(&timeline));
        prop_assert_eq!(html(&timeline), html(&timeline.clone()));
        laid_out(&timeline, |_, layout| assert_valid_layout(layout));
    }
}

#[test]
fn diagram_collapses_repeated_keepalives() {
    let page = html(&sample_timeline());
    assert_eq!(page.matches("RECORD, 24 B × 12</text>").count(), 2);
    assert!(page.contains("12 times RECORD, 24 bytes each\nbob → cid\nbetween 60s and 280.3s"));
    assert!(
        sample_timeline()
            .mermaid()
            .contains("B1->>B2: RECORD, 24 B × 12\n    B2->>B1: RECORD, 24 B × 12\n")
    );
    laid_out(&sample_timeline(), |scene, layout| {
        assert_eq!(
            (
                scene.frames,
                layout.folds.iter().filter(|fold| fold.run).count()
            ),
            (31, 1)
        );
    });
    // Frames are not folded if they are dense, or if a loss interrupts them.
    let dense = timeline_of(
        &["ann", "bob"],
        (0..12).map(|at| arrives(at * 11, 0, 1, "RECORD")).collect(),
    );
    let mut broken: Vec<TimelineEvent> = (0..7)
        .map(|at| arrives(at * 20_000, 0, 1, "RECORD"))
        .collect();
    broken[3] = frame(ms(60_000), 0, 1, "RECORD", Delivery::Lost);
    for timeline in [dense, timeline_of(&["ann", "bob"], broken)] {
        laid_out(&timeline, |scene, layout| {
            assert_eq!(layout.arrows.len(), scene.frames)
        });
    }
}

#[test]
fn frames_sent_to_several_bots_share_one_diagram_label() {
    let hub = timeline_of(
        &["hub", "a", "b", "c"],
        (1..4).map(|to| arrives(0, 0, to, "RECORD")).collect(),
    );
    laid_out(&hub, |_, layout| {
        assert_eq!((layout.labels.len(), layout.arrows.len()), (1, 3));
        assert_eq!(layout.labels[0].text, "RECORD, 24 B → 3");
    });
    let twice = timeline_of(
        &["a", "b"],
        vec![arrives(0, 0, 1, "RECORD"), arrives(0, 0, 1, "RECORD")],
    );
    laid_out(&twice, |_, layout| {
        assert_eq!((layout.labels.len(), layout.arrows.len()), (2, 2))
    });
}

#[test]
fn diagram_reports_number_of_omitted_events() {
    let count = MAX_FRAMES as u64 + 25;
    let mut many = timeline_of(
        &["ann", "bob"],
        (0..count).map(|at| arrives(at, 0, 1, "RECORD")).collect(),
    );
    many.events.push(arrives(1, 0, 9, "RECORD"));
    many.events
        .push(note(9_999, 1, "still here", Severity::Success));
    let page = html(&many);
    assert!(page.contains("Omitted: 25 frames, starting at 2s."));
    assert!(page.contains("Omitted: 1 event with an invalid lane."));
    assert!(page.contains("still here"));
    laid_out(&many, |_, layout| {
        assert_eq!(layout.arrows.len(), MAX_FRAMES)
    });
    let mermaid = many.mermaid();
    assert!(mermaid.len() < 50_000);
    let drawn = mermaid.matches("->>").count();
    let expected = format!(
        "Note over B0,B1: {} events omitted\n",
        text::grouped(many.events.len() as u128 - drawn as u128)
    );
    assert!(mermaid.ends_with(&expected), "{expected}");
    let curves: Vec<Series> = (0..43)
        .map(|_| Series {
            name: "s".into(),
            points: vec![(ms(1), 1.0)],
        })
        .collect();
    assert!(convergence("", &curves).contains("Omitted: 3 more curves"));
    let stray = LinkSpan {
        a: 0,
        b: 7,
        from: ms(0),
        to: None,
        close_reason: String::new(),
    };
    assert!(link_map("", &many.lanes, &[stray], &[], ms(1)).contains("Omitted: 1 link, 0 outages"));
}

#[test]
fn diagram_collapses_idle_period_and_shows_its_duration() {
    let timeline = timeline_of(
        &["ann", "bob"],
        vec![arrives(0, 0, 1, "a"), arrives(20_010, 1, 0, "b")],
    );
    laid_out(&timeline, |_, layout| {
        assert_eq!(layout.folds.len(), 1);
        assert!(layout.height < 250.0);
    });
    assert!(html(&timeline).contains("⋮ 20s</text>"));
    assert!(timeline.mermaid().contains("Note over B0,B1: 20s later"));
}

#[test]
fn diagram_shows_bot_as_initially_down_if_restart_has_no_earlier_crash() {
    let timeline = timeline_of(
        &["ann", "bob"],
        vec![
            event_at(5, 1, EventKind::Up),
            event_at(9, 0, EventKind::Down),
            event_at(10, 0, EventKind::Down),
        ],
    );
    let page = html(&timeline);
    assert!(page.contains("bob was down from the beginning to 5ms"));
    assert!(page.contains("ann was down from 9ms to the end"));
    assert_eq!(
        page.matches("<rect class=\"outage\"").count(),
        3,
        "two outages and one legend entry"
    );
}

#[test]
fn plot_labels_curve_with_time_of_reaching_100_percent_or_with_final_percentage() {
    let done = Series {
        name: "done".into(),
        points: vec![(ms(0), 0.0), (ms(40), 1.0), (ms(50), 1.0)],
    };
    let stuck = Series {
        name: "stuck".into(),
        points: vec![(ms(0), 0.0), (ms(40), 0.98)],
    };
    let plot = convergence("", &[done, stuck]);
    assert!(
        plot.contains(">done: complete at 40ms</text>") && plot.contains(">stuck: 98 %</text>")
    );
}

#[test]
fn link_chart_shows_one_row_per_bot_pair_with_close_reason() {
    let lanes: Vec<String> = ["ann", "bob", "cid"].map(String::from).into();
    let link = |a, b, from, to: Option<u64>, end: &str| LinkSpan {
        a,
        b,
        from: ms(from),
        to: to.map(ms),
        close_reason: end.into(),
    };
    let links = [
        link(0, 1, 0, Some(300), "silence"),
        link(1, 0, 700, None, ""),
        link(2, 1, 0, None, ""),
        link(1, 2, 500, None, ""),
    ];
    let outage = Outage {
        lane: 1,
        from: ms(300),
        to: Some(ms(700)),
    };
    let map = link_map("", &lanes, &links, &[outage], ms(1_000));
    assert_well_formed(&map);
    assert_eq!(
        (
            map.matches(">ann – bob</text>").count(),
            map.matches(">bob – cid</text>").count()
        ),
        (1, 1)
    );
    assert_eq!(
        (
            map.matches("class=\"bar\"").count(),
            map.matches("class=\"still\"").count()
        ),
        (4, 3)
    );
    assert!(
        map.contains("ann – bob\nfrom 0ns to 300ms (300ms)\nsilence</title>")
            && map.contains(">silence</text>")
    );
    assert_eq!(
        (
            map.matches("class=\"outage\"").count(),
            map.matches("class=\"downbar\"").count()
        ),
        (2, 1)
    );
    assert!(map.contains(">bob down</text>"));
}

#[test]
fn durations_and_sizes_are_formatted() {
    let duration = |nanos: u64| text::duration(Duration::from_nanos(nanos));
    let durations = [
        0,
        999,
        1_500,
        12_500_000,
        1_250_000_000,
        581_250_000_000,
        7_203_000_000_000,
        97_200_000_000_000,
    ];
    assert_eq!(
        durations.map(duration),
        [
            "0ns",
            "999ns",
            "1.5µs",
            "12.5ms",
            "1.25s",
            "9m 41s 250ms",
            "2h 3s",
            "1day 3h"
        ]
    );
    let rounded = [19_940_123_456, 999_999_999, 581_250_000_000]
        .map(|nanos| text::rounded_duration(Duration::from_nanos(nanos)));
    assert_eq!(rounded, ["19.9s", "1s", "581s"]);
    assert_eq!(
        text::tick_labels(&[ms(1_000), Instant::from_nanos(1_000_020_000)]),
        ["1s", "+20µs"]
    );
    assert_eq!(
        [91, 9_999, 12_345, 10_000_000].map(text::byte_size),
        ["91 B", "9,999 B", "12.3 kB", "10 MB"]
    );
}
