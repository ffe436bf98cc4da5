//! Renders the events of a simulation run as an HTML sequence diagram, with one column per bot and
//! time running downwards.

use std::fmt::Write as _;

use interbot::sim::timeline::scene::{Scene, SceneItem};
use interbot::sim::timeline::{Delivery, Severity, Timeline};

use super::layout::{Fold, Layout, Page};
use super::layout_builder::lay_out;
use super::shapes::{
    LineEnd, arrow, class, frame, frame_label, note_box, note_text, outage_bar, severity_icon,
};
use super::style::{Colour, SHARED, css};
use super::text::{
    Anchor, Point, Px, count, duration, escape_tooltip, escape_xml, exact_instant, grouped,
    instant, one_line, rounded_duration, shorten, width,
};

const COLOURS: [Colour; 17] = [
    (".lane", "stroke", "#b4bbc4", "#4d5661"),
    (".lane.fifth", "stroke", "#7f8994", "#7d8792"),
    (".again", "stroke", "#8a5200", "#e3b341"),
    (".open", "stroke", "#5c6570", "#a3adb8"),
    (".head", "fill", "#1f5fa8", "#6cb0f5"),
    (".again .head", "fill", "#8a5200", "#e3b341"),
    (".fold", "fill", "#f3f4f6", "#1f242a"),
    (".fold", "stroke", "#c9ced5", "#3c444d"),
    (".good .box", "fill", "#e9f6ec", "#12261a"),
    (".good .box", "stroke", "#2c7a3f", "#56c271"),
    (".plain .box", "fill", "#f3f4f6", "#23282f"),
    (".plain .box", "stroke", "#8b949e", "#7d8792"),
    (".wrong .box", "fill", "#fdeceb", "#331614"),
    (".wrong .box", "stroke", "#c0271d", "#ff7b72"),
    (".good .sign", "stroke", "#2c7a3f", "#56c271"),
    (".plain .sign", "stroke", "#5c6570", "#a3adb8"),
    (".wrong .sign", "stroke", "#c0271d", "#ff7b72"),
];

/// Theme-independent SVG styles. A halo (an outline in the background colour) keeps a label
/// readable where a line crosses it.
const SVG_CSS: &str = "\
svg{display:block}
.halo{paint-order:stroke;stroke-width:3.5px;stroke-linejoin:round}
.arrow{fill:none;stroke-width:1.3px}
.narrow .arrow{stroke-width:1px}
.again{stroke-dasharray:5 3}
.again .head,.cross,.dot{stroke-dasharray:none}
.head{stroke:none}
.cross{stroke-width:1.8px}
.hit{stroke:transparent;stroke-width:9px;stroke-dasharray:none}
.lane{stroke-width:1px}
.fold{stroke-dasharray:2 3}
.box{stroke-width:1px}
.plain .box{stroke-dasharray:3 2}
.wrong .box{stroke-width:2px}
.sign{fill:none;stroke-width:1.8px;stroke-linecap:round}
.outage{stroke-dasharray:3 2}
.tick{stroke-width:1px}
";

const PAGE_CSS: &str = "\
html{color-scheme:light dark}
body{margin:0;background:#fff;color:#1c2127;font:14px/1.45 Helvetica,Arial,\"Liberation Sans\",\"DejaVu Sans\",sans-serif}
header,footer{padding:12px 20px;max-width:900px}
h1{font-size:20px;margin:4px 0}
p{margin:4px 0}
.left-out{border-left:4px solid #c0271d;padding-left:8px;font-weight:bold}
.key{display:flex;flex-wrap:wrap;gap:2px 22px;list-style:none;margin:8px 0 0;padding:0}
.key li{display:flex;align-items:center;gap:7px}
.chart{display:grid;width:max-content;margin:0 0 20px 8px}
.corner,.names,.times{background:#fff;position:sticky}
.corner{top:0;left:0;z-index:3}
.names{top:0;z-index:2;border-bottom:1px solid #b4bbc4}
.times{left:0;z-index:1}
@media (prefers-color-scheme:dark){
body,.corner,.names,.times{background:#15181c}
body{color:#e4e8ec}
.names{border-color:#4d5661}
.left-out{border-color:#ff7b72}
}
@media print{.corner,.names,.times{position:static}}
";

/// Renders `timeline` as a self-contained HTML sequence diagram.
///
/// The time axis is not linear: busy moments are stretched until no labels overlap, and idle
/// periods and periodic frames are folded. Tooltips show exact times and sizes.
pub(crate) fn html(timeline: &Timeline) -> String {
    let scene = Scene::new(timeline);
    let layout = lay_out(&scene, timeline.lanes.len());
    let heading = if timeline.title.trim().is_empty() {
        "Simulation run".into()
    } else {
        escape_tooltip(&one_line(&timeline.title))
    };
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n<title>{heading}</title>\n\
         <style>\n{PAGE_CSS}{}{}</style>\n</head>\n<body>\n<header>\n<h1>{heading}</h1>\n\
         <p>{}</p>\n",
        css("svg", &[&SHARED, &COLOURS]),
        halo() + SVG_CSS,
        summary(timeline, &scene)
    );
    for notice in omission_notices(&scene) {
        let _ = writeln!(out, "<p class=\"left-out\">{notice}</p>");
    }
    out += &legend(&scene, &layout);
    out += "</header>\n";
    if !timeline.lanes.is_empty() {
        out += &chart(timeline, &scene, &layout);
    }
    out += "</body>\n</html>\n";
    out
}

/// Returns the CSS that gives the outline around each text label the colour of its background.
fn halo() -> String {
    css(
        "svg",
        &[&[
            (".halo", "stroke", "#ffffff", "#15181c"),
            (".good .halo", "stroke", "#e9f6ec", "#12261a"),
            (".plain .halo", "stroke", "#f3f4f6", "#23282f"),
            (".wrong .halo", "stroke", "#fdeceb", "#331614"),
        ]],
    )
}

fn summary(timeline: &Timeline, scene: &Scene<'_>) -> String {
    let mut parts = Vec::from([count(timeline.lanes.len(), "bot")]);
    if scene.frames > 0 {
        parts.push(format!(
            "{} of {} bytes",
            count(scene.frames, "frame"),
            grouped(scene.bytes)
        ));
    }
    if scene.retransmitted > 0 {
        parts.push(format!(
            "{} retransmitted",
            grouped(scene.retransmitted as u128)
        ));
    }
    if scene.lost > 0 {
        parts.push(format!("{} lost", grouped(scene.lost as u128)));
    }
    parts.push(match scene.range {
        None => "no events".into(),
        Some((from, to)) if from == to => format!("all at {}", instant(from)),
        Some((from, to)) => format!("from {} to {}", instant(from), instant(to)),
    });
    parts.join(" · ")
}

fn omission_notices(scene: &Scene<'_>) -> Vec<String> {
    let mut out = Vec::new();
    if let Some(from) = scene.first_omitted_at {
        out.push(format!(
            "Omitted: {}, starting at {}.",
            count(scene.frames_omitted, "frame"),
            instant(from)
        ));
    }
    if scene.others_omitted > 0 {
        out.push(format!(
            "Omitted: {} over the limit.",
            count(scene.others_omitted, "other event")
        ));
    }
    if scene.invalid_lane_events > 0 {
        out.push(format!(
            "Omitted: {} with an invalid lane.",
            count(scene.invalid_lane_events, "event")
        ));
    }
    out
}

/// Returns a legend of the symbols that occur in the diagram.
fn legend(scene: &Scene<'_>, layout: &Layout) -> String {
    let swatch = |width_px: u8, inside: &str, caption: &str| {
        format!("<li><svg width=\"{width_px}\" height=\"16\">{inside}</svg>{caption}</li>\n")
    };
    let sample = |inside: &str, caption: &str| swatch(44, inside, caption);
    let fans = || {
        scene.items.iter().filter_map(|item| {
            if let SceneItem::FanOut(fan) = item {
                Some(fan)
            } else {
                None
            }
        })
    };
    let has =
        |delivery: Delivery| fans().any(|fan| fan.targets.iter().any(|(_, end)| *end == delivery));
    let noted = |severity: Severity| {
        scene
            .items
            .iter()
            .any(|item| matches!(item, SceneItem::Note { severity: this, .. } if *this == severity))
    };
    let mut out = String::new();
    if scene.frames > 0 {
        out += &sample(
            &arrow((2.0, 5.0), (42.0, 11.0), LineEnd::Arrived, false),
            "arrived",
        );
    }
    if fans().any(|fan| fan.retransmit) {
        out += &sample(
            &arrow((2.0, 5.0), (42.0, 11.0), LineEnd::Arrived, true),
            "retransmitted",
        );
    }
    if has(Delivery::Lost) {
        out += &sample(
            &arrow((2.0, 5.0), (36.0, 10.0), LineEnd::Lost, false),
            "lost",
        );
    }
    if has(Delivery::InFlight) {
        out += &sample(
            &arrow((2.0, 5.0), (36.0, 10.0), LineEnd::InFlight, false),
            "in flight at the end",
        );
    }
    if layout.folds.iter().any(|fold| !fold.run) {
        out += &sample(
            "<rect class=\"fold\" x=\"1\" y=\"3\" width=\"42\" height=\"10\"/>",
            "folded: idle",
        );
    }
    if layout.folds.iter().any(|fold| fold.run) {
        let inside = "<rect class=\"fold\" x=\"1\" y=\"1\" width=\"42\" height=\"14\"/>";
        out += &sample(
            &(inside.to_owned() + &arrow((3.0, 8.0), (41.0, 8.0), LineEnd::Arrived, false)),
            "folded: periodic frames",
        );
    }
    if !layout.outages.is_empty() {
        out += &swatch(
            12,
            "<rect class=\"outage\" x=\"1\" y=\"1\" width=\"10\" height=\"14\"/>",
            "down",
        );
    }
    for (severity, caption) in [
        (Severity::Success, "success"),
        (Severity::Info, "note"),
        (Severity::Error, "error"),
    ] {
        if noted(severity) {
            let inside = format!(
                "<g class=\"{}\"><rect class=\"box\" x=\"1\" y=\"1\" width=\"22\" height=\"14\" \
                 rx=\"3\"/>{}</g>",
                class(severity),
                severity_icon(severity, 12.0, 8.0)
            );
            out += &swatch(24, &inside, caption);
        }
    }
    if out.is_empty() {
        out
    } else {
        format!("<ul class=\"key\">\n{out}</ul>\n")
    }
}

fn chart(timeline: &Timeline, scene: &Scene<'_>, layout: &Layout) -> String {
    let page = &layout.page;
    let fold_text = |fold: &Fold| format!("⋮ {}", rounded_duration(fold.length));
    let texts = layout.ticks.iter().map(|tick| width(&tick.text, 11.0));
    let texts = texts.chain(
        layout
            .folds
            .iter()
            .map(|fold| width(&fold_text(fold), 11.0)),
    );
    let axis = texts.fold(40.0, f64::max) + 20.0;
    let (names, height) = lane_names(timeline, page);
    let mut out = format!(
        "<div class=\"chart\" style=\"grid-template-columns:{}px {}px\">\n<div class=\"corner\">\
         </div>\n<div class=\"names\">{}{names}</svg></div>\n<div class=\"times\">{}",
        Px(axis),
        Px(page.width),
        open_svg(page.width, height),
        open_svg(axis, layout.height),
    );
    for fold in &layout.folds {
        let (area, anchor_point) = (
            fold.area(axis),
            Anchor(axis - 12.0, fold.top + (fold.bottom - fold.top) / 2.0 + 4.0),
        );
        let _ = writeln!(
            out,
            "<rect class=\"fold\" {area}/><text class=\"dim halo\" font-size=\"11\" \
             font-style=\"italic\" text-anchor=\"end\" {anchor_point}>{}</text>",
            fold_text(fold)
        );
    }
    for tick in &layout.ticks {
        let (tooltip, caption) = (exact_instant(tick.at), &tick.text);
        let (from, anchor_point) = (Point(axis - 7.0, tick.y), Anchor(axis - 12.0, tick.y + 4.0));
        let _ = writeln!(
            out,
            "<g><title>{tooltip}</title><path class=\"axis tick\" d=\"M{from}h6\"/>\
             <text class=\"dim halo\" font-size=\"11\" text-anchor=\"end\" \
             {anchor_point}>{caption}</text></g>"
        );
    }
    let narrow = if page.slanted {
        " class=\"narrow\""
    } else {
        ""
    };
    let _ = write!(
        out,
        "</svg></div>\n<div{narrow}>{}",
        open_svg(page.width, layout.height)
    );
    drawing(&mut out, timeline, scene, layout);
    out += "</svg></div>\n</div>\n";
    out
}

fn open_svg(width: f64, height: f64) -> String {
    format!(
        "<svg width=\"{0}\" height=\"{1}\" viewBox=\"0 0 {0} {1}\">\n",
        Px(width),
        Px(height)
    )
}

fn lane_names(timeline: &Timeline, page: &Page) -> (String, f64) {
    let shown: Vec<String> = timeline
        .lanes
        .iter()
        .map(|name| {
            let max_width = if page.slanted {
                110.0
            } else {
                page.column.min(230.0) - 14.0
            };
            shorten(name, 12.0, max_width)
        })
        .collect();
    let longest = shown
        .iter()
        .map(|name| width(name, 12.0))
        .fold(0.0, f64::max);
    let height = if page.slanted {
        (longest * 0.71 + 16.0).ceil()
    } else {
        28.0
    };
    let mut out = String::new();
    for (lane, (name, short)) in timeline.lanes.iter().zip(&shown).enumerate() {
        let (x, y) = (page.x(lane), height - 8.0);
        let position = if page.slanted {
            format!(
                "transform=\"translate({} {}) rotate(-45)\"",
                Px(x + 3.0),
                Px(y + 3.0)
            )
        } else {
            format!(
                "{} text-anchor=\"middle\" font-weight=\"bold\"",
                Anchor(x, y)
            )
        };
        let _ = writeln!(
            out,
            "<g><title>{}</title><text font-size=\"12\" {position}>{}</text></g>",
            escape_tooltip(name),
            escape_xml(short)
        );
    }
    (out, height)
}

/// Draws the sequence diagram back to front: collapsed periods, lifelines, boxes, arrows and text.
fn drawing(out: &mut String, timeline: &Timeline, scene: &Scene<'_>, layout: &Layout) {
    let page = &layout.page;
    for fold in &layout.folds {
        let caption = if fold.run {
            "periodic frames for"
        } else {
            "idle for"
        };
        let (area, length) = (fold.area(page.width), duration(fold.length));
        let _ = writeln!(
            out,
            "<rect class=\"fold\" {area}><title>{caption} {length}</title></rect>"
        );
    }
    for (lane, name) in timeline.lanes.iter().enumerate() {
        // Emphasise every fifth lane to help with counting.
        let fifth = if page.slanted && lane % 5 == 0 {
            " fifth"
        } else {
            ""
        };
        let path = format!("d=\"M{} 0V{}\"", Px(page.x(lane)), Px(layout.height));
        let _ = writeln!(
            out,
            "<g><title>{}</title><path class=\"lane{fifth}\" {path}/><path class=\"hit\" {path}/>\
             </g>",
            escape_tooltip(name)
        );
    }
    for fold in layout.folds.iter().filter(|fold| !fold.run) {
        // Mark the discontinuity in time on each lane.
        for lane in 0..timeline.lanes.len() {
            let from = Point(page.x(lane) - 4.0, (fold.top + fold.bottom) / 2.0);
            let _ = write!(out, "<path class=\"paper\" d=\"M{from}l8 -4v5l-8 4z\"/>");
        }
        out.push('\n');
    }
    for outage in &layout.outages {
        outage_bar(out, timeline, page, outage);
    }
    for note in &layout.notes {
        note_box(out, scene, note);
    }
    for arrow in &layout.arrows {
        frame(out, timeline, scene, arrow);
    }
    for label in &layout.labels {
        frame_label(out, timeline, scene, page, label);
    }
    for note in &layout.notes {
        note_text(out, scene, page, note);
    }
}
