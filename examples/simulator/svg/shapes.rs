//! The shapes of a sequence diagram: arrows, labels, notes and outage bars.

use std::fmt::Write as _;

use interbot::sim::timeline::scene::{FanOut, RepeatedFrame, Scene, SceneItem};
use interbot::sim::timeline::{Delivery, Severity, Timeline};

use super::layout::{Arrow, LabelBox, Note, OutageBar, Page};
use super::text::{
    Anchor, Point, Px, Rect, count, duration, escape_tooltip, escape_xml, exact_instant, one_line,
    shorten,
};

pub(super) fn outage_bar(out: &mut String, timeline: &Timeline, page: &Page, outage: &OutageBar) {
    let name = timeline
        .lanes
        .get(outage.lane)
        .map(String::as_str)
        .unwrap_or_default();
    let from = outage.from.1.map_or("the beginning".into(), exact_instant);
    let to = outage.to.1.map_or("the end".into(), exact_instant);
    let width_px = if page.slanted { 8.0 } else { 12.0 };
    let height_px = (outage.to.0 - outage.from.0).max(1.0);
    let area = Rect(
        page.x(outage.lane) - width_px / 2.0,
        outage.from.0,
        width_px,
        height_px,
    );
    let tooltip = escape_tooltip(&format!("{name} was down from {from} to {to}"));
    let _ = writeln!(
        out,
        "<rect class=\"outage\" {area}><title>{tooltip}</title></rect>"
    );
}

pub(super) fn class(severity: Severity) -> &'static str {
    match severity {
        Severity::Success => "good",
        Severity::Info => "plain",
        Severity::Error => "wrong",
    }
}

/// Returns the SVG icon (check mark, dash or cross) for the severity of a diagram note, so that
/// severities can be distinguished without colour.
pub(super) fn severity_icon(severity: Severity, x: f64, y: f64) -> String {
    let (x, y, path) = match severity {
        Severity::Success => (x - 4.0, y, "l3 3.5l5.5 -7"),
        Severity::Info => (x - 3.0, y, "h6"),
        Severity::Error => (x - 3.5, y - 3.5, "l7 7m0 -7l-7 7"),
    };
    format!("<path class=\"sign\" d=\"M{}{path}\"/>", Point(x, y))
}

pub(super) fn note_box(out: &mut String, scene: &Scene<'_>, note: &Note) {
    let Some(SceneItem::Note {
        at, text, severity, ..
    }) = scene.items.get(note.item)
    else {
        return;
    };
    let (class, tooltip) = (
        class(*severity),
        escape_tooltip(&format!("{}: {text}", exact_instant(*at))),
    );
    let area = Rect(
        note.area.left,
        note.area.top,
        note.area.right - note.area.left,
        note.area.bottom - note.area.top,
    );
    let _ = writeln!(
        out,
        "<g class=\"{class}\"><title>{tooltip}</title><rect class=\"box\" {area} rx=\"3\"/></g>"
    );
}

pub(super) fn note_text(out: &mut String, scene: &Scene<'_>, page: &Page, note: &Note) {
    let Some(SceneItem::Note {
        at, text, severity, ..
    }) = scene.items.get(note.item)
    else {
        return;
    };
    let area = note.area;
    let _ = write!(
        out,
        "<g class=\"{}\"><title>{}</title>{}<text class=\"halo\" font-size=\"{}\">",
        class(*severity),
        escape_tooltip(&format!("{}: {text}", exact_instant(*at))),
        severity_icon(*severity, area.left + 12.0, area.top + 10.0),
        Px(page.font)
    );
    for (index, line) in note.lines.iter().enumerate() {
        let anchor_point = Anchor(area.left + 23.0, area.top + 14.0 + 14.0 * index as f64);
        let _ = write!(out, "<tspan {anchor_point}>{}</tspan>", escape_xml(line));
    }
    *out += "</text></g>\n";
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum LineEnd {
    Arrived,
    Lost,
    InFlight,
}

pub(super) fn frame(out: &mut String, timeline: &Timeline, scene: &Scene<'_>, placed: &Arrow) {
    let Some(item) = scene.items.get(placed.item) else {
        return;
    };
    let (end, retransmit) = match item {
        SceneItem::FanOut(FanOut {
            targets: heads,
            retransmit,
            ..
        }) => match heads.get(placed.head) {
            Some((_, Delivery::Lost)) => (LineEnd::Lost, *retransmit),
            Some((_, Delivery::InFlight)) => (LineEnd::InFlight, *retransmit),
            _ => (LineEnd::Arrived, *retransmit),
        },
        _ => (LineEnd::Arrived, false),
    };
    let drawn = arrow(placed.from, placed.to, end, retransmit);
    let _ = writeln!(
        out,
        "<g><title>{}</title>{drawn}</g>",
        escape_tooltip(&item_tooltip(timeline, item, Some(placed.head)))
    );
}

/// Returns the SVG line for one message in a sequence diagram. The line ends in an arrowhead if the
/// message arrived, a cross if it was lost, or a ring if it is still in flight.
pub(super) fn arrow(from: (f64, f64), to: (f64, f64), end: LineEnd, retransmit: bool) -> String {
    let hook = from.0 == to.0;
    // A frame to the sender's own lane is drawn as a loop.
    let path = if hook {
        format!("M{}h26V{}h-26", Point(from.0, from.1), Px(to.1))
    } else {
        format!("M{}L{}", Point(from.0, from.1), Point(to.0, to.1))
    };
    let (across, fall) = if hook {
        (-1.0, 0.0)
    } else {
        (to.0 - from.0, to.1 - from.1)
    };
    let length = (across * across + fall * fall).sqrt().max(0.1);
    let (ux, uy) = (across / length, fall / length);
    let end_path = match end {
        LineEnd::Arrived => {
            let corner =
                |half: f64| Point(to.0 - ux * 8.0 - uy * half, to.1 - uy * 8.0 + ux * half);
            let (tip, left, right) = (Point(to.0, to.1), corner(3.2), corner(-3.2));
            format!("<path class=\"head\" d=\"M{tip}L{left}L{right}z\"/>")
        }
        LineEnd::Lost => {
            format!(
                "<path class=\"cross bad\" d=\"M{}l10 10m0 -10l-10 10\"/>",
                Point(to.0 - 5.0, to.1 - 5.0)
            )
        }
        LineEnd::InFlight => {
            format!(
                "<circle class=\"dot paper\" cx=\"{}\" cy=\"{}\" r=\"3.5\"/>",
                Px(to.0),
                Px(to.1)
            )
        }
    };
    let class = match (end, retransmit) {
        (LineEnd::Lost, false) => "bad",
        (LineEnd::Lost, true) => "bad again",
        (LineEnd::InFlight, false) => "open",
        (LineEnd::InFlight, true) => "open again",
        (LineEnd::Arrived, false) => "line",
        (LineEnd::Arrived, true) => "line again",
    };
    format!(
        "<g class=\"arrow {class}\"><path class=\"hit\" d=\"{path}\"/>\
         <path d=\"{path}\"/>{end_path}</g>"
    )
}

pub(super) fn frame_label(
    out: &mut String,
    timeline: &Timeline,
    scene: &Scene<'_>,
    page: &Page,
    label: &LabelBox,
) {
    let Some(item) = scene.items.get(label.item) else {
        return;
    };
    let head = if matches!(item, SceneItem::FanOut(fan) if fan.targets.len() > 1) {
        None
    } else {
        Some(label.head)
    };
    let (x, anchor) = if label.right_aligned {
        (label.area.right, " text-anchor=\"end\"")
    } else {
        (label.area.left, "")
    };
    let class = if matches!(item, SceneItem::Down { .. }) {
        "halo badtext"
    } else {
        "halo"
    };
    let (font, anchor_point) = (Px(page.font), Anchor(x, label.area.bottom - 3.0));
    let (tooltip, caption) = (
        escape_tooltip(&item_tooltip(timeline, item, head)),
        escape_xml(&label.text),
    );
    let _ = writeln!(
        out,
        "<g><title>{tooltip}</title><text class=\"{class}\" font-size=\"{font}\"{anchor} \
         {anchor_point}>{caption}</text></g>"
    );
}

/// Returns the tooltip text that fully describes one element of the sequence diagram.
fn item_tooltip(timeline: &Timeline, item: &SceneItem<'_>, head: Option<usize>) -> String {
    let name = |lane: usize| {
        timeline
            .lanes
            .get(lane)
            .map(|name| shorten(name, 12.0, 300.0))
            .unwrap_or_default()
    };
    match item {
        SceneItem::FanOut(FanOut {
            at,
            lane,
            label,
            bytes,
            retransmit,
            targets: heads,
        }) => {
            let again = if *retransmit { ", retransmitted" } else { "" };
            let (label, bytes, from) = (one_line(label), count(*bytes, "byte"), name(*lane));
            match head.and_then(|head| heads.get(head)) {
                None => format!(
                    "{label}, {bytes}{again}\n{from} → {} at {}",
                    count(heads.len(), "bot"),
                    exact_instant(*at)
                ),
                Some((to, delivery)) => {
                    let end = match delivery {
                        Delivery::Arrived(end) => {
                            format!(
                                "arrived at {} ({} later)",
                                exact_instant(*end),
                                duration(end.since(*at))
                            )
                        }
                        Delivery::Lost => "lost".into(),
                        Delivery::InFlight => "in flight at the end".into(),
                    };
                    format!(
                        "{label}, {bytes}{again}\n{from} → {}\nsent at {}, {end}",
                        name(*to),
                        exact_instant(*at)
                    )
                }
            }
        }
        SceneItem::Run { from, to, frames } => match head.and_then(|head| frames.get(head)) {
            Some(RepeatedFrame {
                lane,
                to: other,
                label,
                bytes,
                count: times,
            }) => format!(
                "{times} times {}, {} each\n{} → {}\nbetween {} and {}",
                one_line(label),
                count(*bytes, "byte"),
                name(*lane),
                name(*other),
                exact_instant(*from),
                exact_instant(*to)
            ),
            None => String::new(),
        },
        SceneItem::Note { at, text, .. } => format!("{}: {text}", exact_instant(*at)),
        SceneItem::Down { at, lane } => {
            format!("{} went down at {}", name(*lane), exact_instant(*at))
        }
        SceneItem::Up { at, lane } => format!("{} came up at {}", name(*lane), exact_instant(*at)),
    }
}
